// Package session is the part of a worker that talks to the cluster. It keeps a stream to one node,
// applies the rules of leases, and starts and stops attempts. It knows nothing about their values.
//
// One mutex guards all state. Nothing that can block happens while it is held, so no task can delay a heartbeat.
package session

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorus.invalid/go/internal/conn"
	"quorus.invalid/go/internal/lease"
	"quorus.invalid/go/quorusv1"
)

const (
	// stopTime is what attempts have to stop after the shutdown grace.
	stopTime = 5 * time.Second
	// flushTime is further time for nodes to acknowledge the last outcomes.
	flushTime = 3 * time.Second
	// lateTaskTime is for tasks that were leased before the cluster knew of the stop. They are released.
	lateTaskTime = 300 * time.Millisecond
	// closeTime is for the node to see the end of the stream.
	closeTime = time.Second
	// nameTime is how long the worker asks for the prefix of its name before it warns.
	nameTime = 3 * time.Second
	// lookEvery is how often the worker looks at the clock, so that it can tell a pause from a quiet time.
	lookEvery = 200 * time.Millisecond
	// A shorter time without running than minPause never counts as a pause.
	minPause = 2 * time.Second
)

// The package quorus exports and explains these errors.
var (
	ErrCancelled = errors.New("the attempt was asked to stop")
	ErrLeaseLost = errors.New("the lease of the attempt has ended")
	ErrShutdown  = errors.New("the worker is stopping")
)

// Config describes a worker.
type Config struct {
	Nodes *conn.Nodes
	// Name may be empty.
	Name              string
	Queues, TaskTypes []string
	Labels            map[string]string
	Concurrency       int
	ShutdownGrace     time.Duration
	Logger            *slog.Logger
	// Accept prepares an attempt. It and stop must not block. execute is called once, in a goroutine of its own.
	Accept func(*quorusv1.Task, *Attempt) (execute func() *quorusv1.TaskOutcome, stop func(cause error))
	// Registered is called each time a node accepts the worker. It must not block.
	Registered func(name string)
}

// trouble is logged once until it is over.
type trouble int

const (
	outage trouble = iota
	refusal
	silence
)

type session struct {
	Config
	// Whoever knows the incarnation can take the worker's tasks.
	incarnation string
	began       time.Time
	lines       chan func()
	// finished is closed when the worker must end, with failure as the reason.
	finished chan struct{}

	mu      sync.Mutex
	failure error
	table   *lease.Table
	link    *link
	number  uint64
	timer   *time.Timer
	timerAt time.Duration
	awakeAt time.Duration
	// The first deadline of a lease assumes that its task arrived within maxPause.
	maxPause time.Duration
	draining bool
	// drained is true once no task is expected any more.
	drained bool
	stopped bool
	// Once a node has accepted the worker, its configuration is valid, and a later refusal is not final.
	wasAccepted bool
	told        [3]bool
	// silentStreams counts the streams in a row that fell silent soon.
	silentStreams int

	// live has the attempts that have not ended, also those whose lease is over.
	live map[string]*Attempt
	// Nodes count slots, too. But they may send more tasks when the worker changes its node,
	// or when a function goes on after its lease has ended. Those tasks are waiting.
	waiting                 []*Attempt
	freeSlots, overdueSlots int
}

// Run works until ctx ends, and then stops gracefully. It returns an error if the cluster refuses the worker.
func Run(ctx context.Context, config Config) error {
	s := &session{
		Config: config, incarnation: rand.Text(), began: time.Now(), lines: make(chan func(), 256), finished: make(chan struct{}),
		timer: time.NewTimer(lease.Never), timerAt: lease.Never, maxPause: lease.Never,
		live: map[string]*Attempt{}, freeSlots: config.Concurrency,
	}
	s.table = lease.NewTable((*actions)(s))
	defer s.timer.Stop()
	defer s.writeLog()()
	err := s.Nodes.Prepare(ctx)
	if err == nil && s.Name == "" {
		s.Name, err = s.defaultName(ctx)
	}
	if ctx.Err() != nil {
		return nil
	}
	if err != nil {
		return err
	}
	streams, cancel := context.WithCancel(context.Background())
	defer cancel()
	disconnected := make(chan struct{})
	go func() {
		defer close(disconnected)
		s.stayConnected(streams)
	}()
	s.keepTime(ctx)
	if s.end() {
		select {
		case <-disconnected:
		case <-time.After(closeTime):
		}
	}
	cancel()
	<-disconnected
	if s.failure == nil {
		s.log(slog.LevelInfo, "the worker has stopped")
	}
	return s.failure
}

// defaultName asks the cluster, because a key may demand a prefix.
func (s *session) defaultName(ctx context.Context) (string, error) {
	host, _ := os.Hostname()
	name := fmt.Sprintf("%s-%d-%s", host, os.Getpid(), strings.ToLower(rand.Text()[:4]))
	for s.Nodes.HasCredentials() {
		var me quorusv1.WhoAmIResponse
		limits := conn.Limits{Timeout: nameTime, Idempotent: true}
		switch err := s.Nodes.Call(ctx, quorusv1.AccessService_WhoAmI_FullMethodName, &quorusv1.WhoAmIRequest{}, &me, limits); {
		case err == nil && !strings.HasPrefix(name, me.NamePrefix):
			return strings.TrimRight(me.NamePrefix, "-") + "-" + name, nil
		case err == nil || status.Code(err) == codes.Unimplemented:
			return name, nil
		case !errors.Is(err, conn.ErrUnavailable) || conn.IsLasting(err) || !conn.Sleep(ctx, lookEvery):
			return "", err
		default:
			s.tell(outage, "waiting for a node", "error", err)
		}
	}
	return name, nil
}

func (s *session) now() time.Duration { return time.Since(s.began) }

// keepTime returns when the worker must end.
func (s *session) keepTime(ctx context.Context) {
	looks := time.NewTicker(lookEvery)
	defer looks.Stop()
	shutdown := ctx.Done()
	var lateTasksOver, graceOver, timeOver <-chan time.Time
	for {
		select {
		case <-s.finished:
			return
		case <-timeOver:
			return
		case <-shutdown:
			shutdown, lateTasksOver, graceOver = nil, time.After(lateTaskTime), time.After(s.ShutdownGrace)
			s.update(func(time.Duration) { s.drain() })
		case <-lateTasksOver:
			s.update(func(time.Duration) { s.drained = true })
		case <-graceOver:
			timeOver = time.After(stopTime + flushTime)
			s.update(func(time.Duration) {
				for _, a := range s.live {
					a.askToStop(ErrShutdown, stopTime)
				}
			})
		case <-s.timer.C:
			s.update(func(time.Duration) { s.timerAt = lease.Never })
		case <-looks.C:
			s.Nodes.Refresh()
			s.update(func(now time.Duration) {
				s.lookAtLink(now)
				s.lookAtAttempts(now)
			})
		}
	}
}

// update changes the state. What is due comes first, so nothing acts on a lease that has ended during a pause.
func (s *session) update(change func(now time.Duration)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.now()
	if pause := now - s.awakeAt; pause > s.maxPause && s.link != nil {
		// Tasks may have waited in the stream beyond their leases. The next stream brings those again that are valid.
		s.log(slog.LevelWarn, "the worker was paused, connecting again", "pause", pause.Round(time.Second))
		s.leave(nil, nil)
	}
	s.awakeAt = now
	if s.table.NextTick() <= now && !s.stopped {
		s.table.Tick(now)
	}
	change(now)
	if s.drained && s.table.Len() == 0 && len(s.live) == 0 {
		s.finish(nil)
	}
	// A timer that fires too early does no harm, and is cheaper than a new one for each message.
	if at := s.table.NextTick(); at < s.timerAt && !s.stopped {
		s.timerAt = at
		s.timer.Reset(at - now)
	}
}

func (s *session) drain() {
	s.draining, s.drained = true, !s.wasAccepted
	s.log(slog.LevelInfo, "the worker is stopping, and takes no more tasks", "attempts", len(s.live))
	s.sendCapacity()
	for len(s.waiting) > 0 {
		s.waiting[0].askToStop(ErrShutdown, stopTime)
	}
}

func (s *session) finish(failure error) {
	if !s.stopped {
		s.stopped, s.failure = true, failure
		close(s.finished)
	}
}

// end stops the attempts that are left. It reports whether there is a stream, which it begins to close.
func (s *session) end() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.finish(nil)
	if s.failure == nil && len(s.live)+s.table.Len() > 0 {
		s.log(slog.LevelWarn, "the worker waits no longer", "functions", len(s.live), "leases", s.table.Len())
	}
	for _, a := range s.live {
		a.askToStop(fmt.Errorf("%w: the worker has stopped", ErrLeaseLost), 0)
	}
	if s.link == nil || !s.link.registered {
		return false
	}
	s.link.closing = true
	s.link.wake()
	return true
}

// writeLog calls the logger in a goroutine of its own, because it may block. The result writes the last lines.
func (s *session) writeLog() (flush func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		for write := <-s.lines; write != nil; write = <-s.lines {
			write()
		}
	}()
	return func() {
		s.lines <- nil
		<-done
	}
}

// log drops the line if too many are waiting.
func (s *session) log(level slog.Level, message string, args ...any) {
	select {
	case s.lines <- func() { s.Logger.Log(context.Background(), level, message, args...) }:
	default:
	}
}

func (s *session) tell(t trouble, message string, args ...any) {
	level := slog.LevelWarn
	if s.told[t] {
		level = slog.LevelDebug
	}
	s.told[t] = true
	s.log(level, message, args...)
}

func milliseconds(ms uint64) time.Duration { return time.Duration(min(ms, 1<<40)) * time.Millisecond }

// actions carries out what the rules of leases say.
type actions session

func (s *actions) SendHeartbeat(h *quorusv1.Heartbeat) {
	s.link.send(&quorusv1.WorkRequest{Message: &quorusv1.WorkRequest_Heartbeat{Heartbeat: h}})
}

func (s *actions) SendOutcome(o *quorusv1.TaskOutcome) {
	s.link.send(&quorusv1.WorkRequest{Message: &quorusv1.WorkRequest_Outcome{Outcome: o}})
}

func (s *actions) Cancel(lease, why string, grace time.Duration) {
	if a := s.live[lease]; a != nil {
		a.askToStop(fmt.Errorf("%w: %s", ErrCancelled, why), grace)
	}
}

func (s *actions) Stop(lease string, lost bool, grace time.Duration) {
	a := s.live[lease]
	if a == nil {
		return
	}
	level, cause := slog.LevelInfo, ErrLeaseLost
	if !lost {
		level, cause = slog.LevelWarn, fmt.Errorf("%w: no node renewed it in time", ErrLeaseLost)
	}
	a.log(level, "an attempt is stopped", cause)
	a.askToStop(cause, grace)
}

func (s *actions) Committed(lease string, number int) {
	if a := s.live[lease]; a != nil {
		a.settle(number, nil)
	}
}

func (s *actions) Refused(lease string, number int, why string) {
	if a := s.live[lease]; a != nil {
		a.settle(number, errors.New(why))
	}
}

func (s *actions) LeaveNode() { (*session)(s).moveOn() }

func (s *actions) Postponed(bytes int) {
	s.Logger.Warn(fmt.Sprintf("a checkpoint or an outcome of %d bytes was lost with two streams, so a proxy may refuse it. It is tried again between other tasks. "+
		"Raise the limit of the proxy; in nginx, set `client_max_body_size 0`", bytes))
}
