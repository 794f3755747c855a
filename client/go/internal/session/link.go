package session

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"quorus.invalid/go/internal/conn"
	"quorus.invalid/go/quorusv1"
)

const (
	// openTime is for a node to accept a stream and answer the registration.
	openTime      = 5 * time.Second
	maxDoublings  = 5
	maxBatchBytes = 1 << 20
)

// link is one stream. The mutex of the session guards its fields.
type link struct {
	node   *conn.Node
	ctx    context.Context
	cancel context.CancelFunc
	ready  chan struct{}
	// helpers are the goroutines that end with the stream.
	helpers sync.WaitGroup

	outbox                          []*quorusv1.WorkRequest
	registered, closing             bool
	openedAt, registeredAt, heardAt time.Duration
	aliveInterval                   time.Duration
	// Looks are counted, not time. So a worker that did not run itself reads its stream before it blames the node.
	emptyLooks int
	moving     bool
	searching  bool

	// These are set when the link is left. There is no error if the worker has left the node itself.
	err  error
	next *conn.Node
}

// send drops the message if there is no stream: all that matters is sent again on the next one.
func (l *link) send(request *quorusv1.WorkRequest) {
	if l != nil && l.registered {
		l.outbox = append(l.outbox, request)
		l.wake()
	}
}

func (l *link) wake() {
	select {
	case l.ready <- struct{}{}:
	default:
	}
}

// leave gives up the current stream, and reads no more of it. next may be nil.
func (s *session) leave(err error, next *conn.Node) {
	s.link.err, s.link.next = err, next
	s.link.cancel()
	s.link = nil
	s.table.Disconnected()
}

// stayConnected keeps one stream to one node at a time, and goes to the next node when it breaks.
func (s *session) stayConnected(ctx context.Context) {
	// Workers that start together spread over all nodes.
	nearest := s.Nodes.Nearest()
	node := nearest[rand.N(len(nearest))]
	var rotation conn.Rotation
	// lasting counts the nodes in a row with an error that waiting does not repair.
	lasting := 0
	for {
		l := &link{node: node, ready: make(chan struct{}, 1)}
		l.ctx, l.cancel = context.WithCancel(ctx)
		err := s.serve(l)
		stopped := false
		s.update(func(time.Duration) {
			if s.link == l {
				s.leave(err, nil)
			}
			if lasting++; !conn.IsLasting(l.err) {
				lasting = 0
			}
			if l.err != nil && !s.stopped {
				s.onFailure(l.err, lasting)
			}
			stopped = s.stopped
		})
		l.cancel()
		l.helpers.Wait()
		node.Disconnect()
		if l.registered && s.now()-l.registeredAt >= conn.Settled {
			rotation = conn.Rotation{}
		}
		s.Nodes.NoteFailure()
		var pause time.Duration
		if node, pause = rotation.Next(s.Nodes.All(), node); l.next != nil {
			node = l.next
		}
		if stopped || !conn.Sleep(ctx, pause) {
			return
		}
	}
}

func (s *session) onFailure(err error, lasting int) {
	code := codes.InvalidArgument
	if failure, ok := errors.AsType[*conn.APIError](err); ok {
		code = failure.Code
	}
	isRefusal := code == codes.InvalidArgument || code == codes.PermissionDenied || code == codes.Unimplemented
	switch {
	// A key that was revoked does not come back.
	case code == codes.Unauthenticated, !s.wasAccepted && (isRefusal || lasting >= len(s.Nodes.All())):
		s.finish(err)
	case isRefusal || lasting > 0:
		s.tell(refusal, "the node refuses the worker, trying the next one", "error", err)
	case strings.Contains(err.Error(), conn.ProxyAnswered):
		s.tell(refusal, "no connection, trying the next node", "error", err)
	default:
		s.tell(outage, "no connection, trying the next node", "error", err)
	}
}

// serve opens a stream, and reads it until it ends.
func (s *session) serve(l *link) error {
	s.update(func(now time.Duration) { s.link, l.openedAt = l, now })
	stream, err := l.node.Open(l.ctx, quorusv1.WorkerService_Work_FullMethodName)
	if err != nil {
		return err
	}
	defer stream.Close()
	var register *quorusv1.RegisterWorker
	s.update(func(time.Duration) { register = s.registration() })
	stream.Send(&quorusv1.WorkRequest{Message: &quorusv1.WorkRequest_Register{Register: register}})
	l.helpers.Go(func() { s.write(l, stream) })
	for {
		var response quorusv1.WorkResponse
		if err := stream.Receive(&response); err != nil {
			return err
		}
		s.update(func(now time.Duration) { s.onResponse(now, l, &response) })
	}
}

func (s *session) registration() *quorusv1.RegisterWorker {
	capacity := s.Concurrency
	if s.draining {
		// It can say 0 only after it is registered. Until then, a lease that it holds takes this slot.
		capacity = 1
	}
	s.number++
	return &quorusv1.RegisterWorker{
		Name: s.Name, Incarnation: s.incarnation, Session: s.number, Queues: s.Queues, TaskTypes: s.TaskTypes,
		Capacity: uint32(capacity), Labels: s.Labels, Held: s.table.Inventory(),
		Batches: true, FollowsLeaders: true, WatchesNode: true, ReadsJournals: true,
	}
}

// write sends the outbox. Messages that have gathered meanwhile travel together.
func (s *session) write(l *link, stream *conn.Stream) {
	for {
		select {
		case <-l.ready:
		case <-l.ctx.Done():
			return
		}
		s.mu.Lock()
		requests, registered, closing := l.outbox, l.registered, l.closing
		l.outbox = nil
		s.mu.Unlock()
		for len(requests) > 0 {
			message, count := requests[0], 1
			// The registration must come alone.
			if registered {
				count = batchLength(requests)
			}
			if count > 1 {
				message = &quorusv1.WorkRequest{Message: &quorusv1.WorkRequest_Batch{Batch: &quorusv1.WorkRequestBatch{Requests: requests[:count]}}}
			}
			if !stream.Send(message) {
				return
			}
			requests = requests[count:]
		}
		if closing {
			stream.CloseSend()
			return
		}
	}
}

// batchLength returns how many of the first requests fit into one message, at least 1.
func batchLength(requests []*quorusv1.WorkRequest) int {
	if len(requests) > 1 {
		size := 0
		for i, request := range requests {
			if size += proto.Size(request); size > maxBatchBytes {
				return max(i, 1)
			}
		}
	}
	return len(requests)
}

func (s *session) onResponse(now time.Duration, l *link, response *quorusv1.WorkResponse) {
	if batch := response.GetBatch(); batch != nil {
		for _, one := range batch.Responses {
			s.onResponse(now, l, one)
		}
		return
	}
	if s.link != l || s.stopped || l.registered == (response.GetRegistered() != nil) {
		return
	}
	l.heardAt, l.emptyLooks = now, 0
	switch m := response.Message.(type) {
	case *quorusv1.WorkResponse_Registered:
		s.onRegistered(now, m.Registered)
	case *quorusv1.WorkResponse_Task:
		s.onTask(now, m.Task)
	case *quorusv1.WorkResponse_HeartbeatAck:
		s.noteAnswer()
		s.table.HeartbeatAck(now, m.HeartbeatAck)
	case *quorusv1.WorkResponse_OutcomeAck:
		s.noteAnswer()
		if !m.OutcomeAck.Accepted {
			s.log(slog.LevelWarn, "an outcome was refused", "error", m.OutcomeAck.Message)
		}
		s.table.OutcomeAck(string(m.OutcomeAck.Lease))
	case *quorusv1.WorkResponse_Cancel:
		s.table.Cancel(now, string(m.Cancel.Lease), m.Cancel.Reason, milliseconds(m.Cancel.GraceMs))
	case *quorusv1.WorkResponse_CheckpointRefused:
		refused := m.CheckpointRefused
		s.table.CheckpointRefused(string(refused.Lease), refused.HeartbeatId, refused.Message)
	case *quorusv1.WorkResponse_Journal:
		s.onAnswer(m.Journal)
	case *quorusv1.WorkResponse_Drain:
		s.log(slog.LevelInfo, "the node stops or is cut off, connecting to another one", "node", l.node.Address)
		s.leave(nil, nil)
	case *quorusv1.WorkResponse_BetterNode:
		s.moveTo(s.Nodes.NearestAt(m.BetterNode.Address))
	}
}

func (s *session) noteAnswer() {
	if s.told[silence] {
		s.told[silence] = false
		s.log(slog.LevelInfo, "the worker goes on", "node", s.link.node.Address)
	}
}

func (s *session) onRegistered(now time.Duration, m *quorusv1.WorkerRegistered) {
	l := s.link
	l.registered, l.registeredAt, l.aliveInterval = true, now, milliseconds(m.AliveIntervalMs)
	// A node accepts workers also while it can't answer heartbeats.
	level := slog.LevelInfo
	if s.told[silence] {
		level = slog.LevelDebug
	}
	s.log(level, "the worker is registered", "worker", s.Name, "node", m.Node, "queues", s.Queues)
	s.wasAccepted, s.told[outage], s.told[refusal] = true, false, false
	s.Registered(s.Name)
	if s.draining || s.overdueSlots > 0 {
		s.sendCapacity()
	}
	s.maxPause = max(milliseconds(m.LeaseMs)/4, minPause)
	s.table.Registered(now, milliseconds(m.LeaseMs), milliseconds(m.HeartbeatIntervalMs))
}

func (s *session) sendCapacity() {
	capacity := max(s.Concurrency-s.overdueSlots, 0)
	if s.draining {
		capacity = 0
	}
	s.link.send(&quorusv1.WorkRequest{Message: &quorusv1.WorkRequest_Capacity{Capacity: &quorusv1.SetCapacity{Capacity: uint32(capacity)}}})
}

// moveTo opens the next stream at this node, if it serves. node may be nil.
func (s *session) moveTo(node *conn.Node) {
	l := s.link
	if node == nil || node == l.node || l.moving || s.draining {
		return
	}
	l.moving = true
	l.helpers.Go(func() {
		serves := node.Serves(l.ctx)
		if !serves {
			conn.Sleep(l.ctx, conn.Settled)
		}
		s.update(func(time.Duration) {
			if l.moving = false; serves && s.link == l && !s.stopped {
				s.leave(nil, node)
			}
		})
	})
}

// moveOn opens the next stream at the next node that answers. The stream stays until that node is found: perhaps only one
// shard has no leader, and the leases of the others are still renewed here.
func (s *session) moveOn() {
	l := s.link
	if l == nil || l.searching {
		return
	}
	l.searching = true
	s.tell(silence, "heartbeats are not answered: the node hangs, or a shard has no leader. Trying the others")
	l.helpers.Go(func() {
		next := conn.NextThatAnswers(l.ctx, s.Nodes.All(), l.node)
		s.update(func(time.Duration) {
			if s.link == l && !s.stopped {
				s.leave(nil, next)
			}
		})
	})
}

// lookAtLink leaves a node that is silent or far away.
func (s *session) lookAtLink(now time.Duration) {
	l := s.link
	if l == nil {
		return
	}
	if !l.registered {
		if now-l.openedAt >= openTime {
			s.leave(conn.Broken("%s does not answer", l.node.Address), nil)
		}
		return
	}
	isYoung := l.heardAt-l.registeredAt < conn.Settled
	if !isYoung {
		s.silentStreams = 0
	}
	l.emptyLooks++
	if l.aliveInterval > 0 && time.Duration(l.emptyLooks)*lookEvery > 3*l.aliveInterval<<min(s.silentStreams, maxDoublings) {
		// One large task on a slow link looks like this, too. So each young stream that ends here doubles the patience.
		if isYoung {
			s.silentStreams++
		}
		s.leave(conn.Broken("%s has sent no sign of life", l.node.Address), nil)
	} else if nearest := s.Nodes.Nearest(); !isYoung && !slices.Contains(nearest, l.node) {
		s.moveTo(nearest[0])
	}
}
