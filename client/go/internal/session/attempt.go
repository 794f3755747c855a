package session

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"slices"
	"time"

	"quorus.invalid/go/internal/lease"
	"quorus.invalid/go/quorusv1"
)

// overdueAfter is how long after its grace period a function may still run without a warning.
const overdueAfter = time.Second

var errEnded = fmt.Errorf("%w: its function has returned", ErrLeaseLost)

// Attempt is how a running attempt reports to the cluster. Its methods may be called concurrently.
type Attempt struct {
	session *session
	task    *quorusv1.Task
	lease   string
	execute func() *quorusv1.TaskOutcome
	stop    func(cause error)
	answers chan *quorusv1.JournalAnswer

	// The mutex of the session guards the rest.
	slots int
	// cause says why the attempt must stop.
	cause     error
	overdueAt time.Duration
	// overdue says that the function goes on without a lease, so nodes don't count its slots.
	overdue     bool
	usage       map[string]float64
	checkpoints int
	pending     []pending
}

type pending struct {
	number int
	done   chan<- error
}

func (s *session) onTask(now time.Duration, task *quorusv1.Task) {
	name := string(task.Lease)
	if !s.table.Task(now, name, milliseconds(task.HeartbeatTimeoutMs)) {
		return
	}
	if s.draining {
		s.table.Release(name)
		return
	}
	a := &Attempt{session: s, task: task, lease: name, slots: min(max(int(task.Slots), 1), s.Concurrency), overdueAt: lease.Never}
	a.answers = make(chan *quorusv1.JournalAnswer, 1)
	a.execute, a.stop = s.Accept(task, a)
	s.live[name] = a
	s.waiting = append(s.waiting, a)
	s.startWaiting()
}

func (s *session) startWaiting() {
	for len(s.waiting) > 0 && s.waiting[0].slots <= s.freeSlots {
		a := s.waiting[0]
		s.waiting = slices.Delete(s.waiting, 0, 1)
		s.freeSlots -= a.slots
		go a.run()
	}
}

func (a *Attempt) run() {
	s := a.session
	// The process may have been paused since the task arrived. Then this stops the attempt before it begins.
	s.update(func(time.Duration) {})
	outcome := a.execute()
	s.update(func(time.Duration) {
		delete(s.live, a.lease)
		a.cause = errEnded
		a.settle(math.MaxInt, errEnded)
		outcome.Lease, outcome.Usage = a.task.Lease, a.usage
		s.table.Ended(outcome)
		s.freeSlots += a.slots
		if a.overdue {
			s.overdueSlots -= a.slots
			s.sendCapacity()
		}
		s.startWaiting()
	})
}

// askToStop ignores all but the first cause, except that a lost lease replaces the others.
func (a *Attempt) askToStop(cause error, grace time.Duration) {
	s := a.session
	isLost := errors.Is(cause, ErrLeaseLost)
	if a.cause != nil && (!isLost || errors.Is(a.cause, ErrLeaseLost)) {
		return
	}
	a.cause, a.overdueAt = cause, s.now()+grace+overdueAfter
	a.stop(cause)
	if isLost {
		a.settle(math.MaxInt, cause)
	}
	// It needs no slots to report that it has stopped.
	if i := slices.Index(s.waiting, a); i >= 0 {
		s.waiting, a.slots = slices.Delete(s.waiting, i, i+1), 0
		go a.run()
	}
}

func (s *session) lookAtAttempts(now time.Duration) {
	for _, a := range s.live {
		if a.overdueAt > now {
			continue
		}
		a.overdueAt = lease.Never
		a.log(slog.LevelWarn, "a function goes on although its context has ended, and keeps its slots", a.cause)
		if errors.Is(a.cause, ErrLeaseLost) {
			a.overdue = true
			s.overdueSlots += a.slots
			s.sendCapacity()
		}
	}
}

func (a *Attempt) log(level slog.Level, message string, cause error) {
	a.session.log(level, message, "run", a.task.RunId, "step", a.task.Step, "attempt", a.task.Attempt, "cause", cause)
}

// settle ends the waits for checkpoints. A newer one replaces one that was not sent yet, so its result counts for both.
func (a *Attempt) settle(upTo int, err error) {
	for len(a.pending) > 0 && a.pending[0].number <= upTo {
		a.pending[0].done <- err
		a.pending = a.pending[1:]
	}
}

// Store sends a checkpoint or an append to the journal, and waits for its acknowledgement.
func (a *Attempt) Store(ctx context.Context, value *quorusv1.Payload, journal *quorusv1.JournalAppend) error {
	done := make(chan error, 1)
	a.session.update(func(now time.Duration) {
		if errors.Is(a.cause, ErrLeaseLost) {
			done <- a.cause
			return
		}
		a.checkpoints++
		a.pending = append(a.pending, pending{a.checkpoints, done})
		a.session.table.Checkpoint(now, a.lease, lease.Checkpoint{Number: a.checkpoints, Value: value, Journal: journal})
	})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Answers has the newest answer to a poll that was not read yet.
func (a *Attempt) Answers() <-chan *quorusv1.JournalAnswer { return a.answers }

func (s *session) onAnswer(answer *quorusv1.JournalAnswer) {
	a := s.live[string(answer.Lease)]
	if a == nil {
		return
	}
	select {
	case unread := <-a.answers:
		if unread.Offset > answer.Offset {
			answer = unread
		}
	default:
	}
	a.answers <- answer
}

// Log adds a line of valid UTF-8 to the log of the step.
func (a *Attempt) Log(line string) {
	a.session.update(func(now time.Duration) { a.session.table.Log(now, a.lease, time.Now(), line) })
}

// Progress reports a sign of progress.
func (a *Attempt) Progress() {
	a.session.update(func(now time.Duration) { a.session.table.Progress(now, a.lease) })
}

// AddUsage adds to what the attempt has used.
func (a *Attempt) AddUsage(unit string, amount float64) {
	a.session.update(func(now time.Duration) {
		// A copy, because messages that are being sent have the old map.
		total := map[string]float64{}
		maps.Copy(total, a.usage)
		total[unit] = min(total[unit]+amount, math.MaxFloat64)
		a.usage = total
		a.session.table.Usage(now, a.lease, total)
	})
}
