package core_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	quorus "quorus.invalid/go"
	"quorus.invalid/go/quorusv1"
)

// scriptedNode lets a test play the node's side of each stream.
type scriptedNode struct {
	quorusv1.UnimplementedWorkerServiceServer
	streams chan *script
}

type script struct {
	quorusv1.WorkerService_WorkServer
	t   testing.TB
	end chan error
	// unread has the rest of a batch.
	unread []*quorusv1.WorkRequest
}

func (n scriptedNode) Work(stream quorusv1.WorkerService_WorkServer) error {
	s := &script{WorkerService_WorkServer: stream, end: make(chan error, 1)}
	n.streams <- s
	select {
	case err := <-s.end:
		return err
	case <-stream.Context().Done():
		return nil
	}
}

func (n scriptedNode) accept(t testing.TB) (*script, *quorusv1.RegisterWorker) {
	s := <-n.streams
	s.t = t
	register := next(s, (*quorusv1.WorkRequest).GetRegister)
	registered := &quorusv1.WorkerRegistered{LeaseMs: 3_600_000, HeartbeatIntervalMs: 600_000, Batches: true}
	ok(t, s.Send(&quorusv1.WorkResponse{Message: &quorusv1.WorkResponse_Registered{Registered: registered}}))
	return s, register
}

func (s *script) sendTask(lease string) {
	task := &quorusv1.Task{Lease: []byte(lease), Type: "stubborn"}
	ok(s.t, s.Send(&quorusv1.WorkResponse{Message: &quorusv1.WorkResponse_Task{Task: task}}))
}

// next returns the next message, which must be of this kind.
func next[T any](s *script, kind func(*quorusv1.WorkRequest) *T) *T {
	s.t.Helper()
	if len(s.unread) == 0 {
		message, err := s.Recv()
		ok(s.t, err)
		if s.unread = message.GetBatch().GetRequests(); s.unread == nil {
			s.unread = append(s.unread, message)
		}
	}
	request := s.unread[0]
	if s.unread = s.unread[1:]; kind(request) == nil {
		s.t.Fatalf("got %v", request)
	}
	return kind(request)
}

func TestAFunctionWithoutALeaseKeepsItsSlotAndReportsNothing(t *testing.T) {
	t.Parallel()
	node, server, listener := scriptedNode{streams: make(chan *script, 8)}, grpc.NewServer(), listen(t)
	quorusv1.RegisterWorkerServiceServer(server, node)
	go server.Serve(listener)
	defer server.Stop()

	began, mayEnd := make(chan context.Context, 2), make(chan struct{})
	task := quorus.NewTask("stubborn", func(ctx context.Context, _ any) (any, error) {
		began <- ctx
		<-mayEnd
		return nil, nil
	})
	config := quorus.WorkerConfig{Config: cluster.Config(), Logger: slog.New(slog.DiscardHandler)}
	config.Endpoints = []string{listener.Addr().String()}
	worker, err := quorus.NewWorker(config, task)
	ok(t, err)
	ended := make(chan error, 1)
	go func() { ended <- worker.Run(t.Context()) }()

	first, _ := node.accept(t)
	first.sendTask("a")
	ctx := <-began
	first.end <- status.Error(codes.Unavailable, "gone")
	second, register := node.accept(t)
	if register.Session != 2 || len(register.Held) != 1 {
		t.Errorf("got %v", register)
	}
	heartbeat := next(second, (*quorusv1.WorkRequest).GetHeartbeat)
	lost := &quorusv1.HeartbeatAck{Id: heartbeat.Id, Lost: heartbeat.Leases}
	ok(t, second.Send(&quorusv1.WorkResponse{Message: &quorusv1.WorkResponse_HeartbeatAck{HeartbeatAck: lost}}))
	second.sendTask("a")
	second.sendTask("b")
	if next(second, (*quorusv1.WorkRequest).GetCapacity).Capacity != 0 || len(began) > 0 {
		t.Error("the slot is not taken")
	}
	if err := quorus.Checkpoint(ctx, 1); !errors.Is(err, quorus.ErrLeaseLost) || !errors.Is(context.Cause(ctx), quorus.ErrLeaseLost) {
		t.Errorf("got %v, and the cause %v", err, context.Cause(ctx))
	}
	close(mayEnd)
	if next(second, (*quorusv1.WorkRequest).GetCapacity).Capacity != 1 {
		t.Error("the slot is not free")
	}
	if outcome := next(second, (*quorusv1.WorkRequest).GetOutcome); string(outcome.Lease) != "b" {
		t.Errorf("got %v", outcome)
	}
	second.end <- status.Error(codes.Unauthenticated, "the key was revoked")
	if err := <-ended; !errors.Is(err, quorus.ErrUnauthenticated) {
		t.Errorf("got %v", err)
	}
}

// BenchmarkWorker measures a task without work. The node's side of the stream is included.
func BenchmarkWorker(b *testing.B) {
	const slots, batchLength = 1024, 32
	node, server, listener := scriptedNode{streams: make(chan *script, 8)}, grpc.NewServer(), listen(b)
	quorusv1.RegisterWorkerServiceServer(server, node)
	go server.Serve(listener)
	defer server.Stop()
	config := quorus.WorkerConfig{Config: cluster.Config(), Concurrency: slots, Logger: slog.New(slog.DiscardHandler)}
	config.Endpoints = []string{listener.Addr().String()}
	worker, err := quorus.NewWorker(config, quorus.NewTask("bench", func(_ context.Context, v quorus.Value) (quorus.Value, error) { return v, nil }))
	ok(b, err)
	go worker.Run(b.Context())
	s, _ := node.accept(b)
	var batch []*quorusv1.WorkResponse
	flush := func() {
		ok(b, s.Send(&quorusv1.WorkResponse{Message: &quorusv1.WorkResponse_Batch{Batch: &quorusv1.WorkResponseBatch{Responses: batch}}}))
		batch = nil
	}
	b.ReportAllocs()
	for sent, open := 0, 0; b.Loop(); sent++ {
		task := &quorusv1.Task{Lease: fmt.Append(nil, sent), Type: "bench", AttemptTimeoutMs: 60_000, Input: &quorusv1.Payload{Data: []byte(`{"n":1}`)}}
		batch = append(batch, &quorusv1.WorkResponse{Message: &quorusv1.WorkResponse_Task{Task: task}})
		if open++; sent%batchLength == 0 {
			flush()
		}
		for open >= slots {
			request, err := s.Recv()
			ok(b, err)
			for _, one := range append(request.GetBatch().GetRequests(), request) {
				if outcome := one.GetOutcome(); outcome != nil {
					ack := &quorusv1.OutcomeAck{Lease: outcome.Lease, Accepted: true}
					batch = append(batch, &quorusv1.WorkResponse{Message: &quorusv1.WorkResponse_OutcomeAck{OutcomeAck: ack}})
					open--
				}
			}
		}
	}
}
