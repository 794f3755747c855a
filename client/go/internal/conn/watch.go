package conn

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"quorus.invalid/go/quorusv1"
)

// Settled is the age from which a stream counts as a success. If younger ones counted,
// a node that closes each stream would get no rest.
const Settled = 2 * time.Second

// maxQuiet is how long a stream may bring nothing. Nodes send a part in 20 s, and a proxy keeps the stream of a frozen node open.
const maxQuiet = 30 * time.Second

// IsFinal reports whether a run with this status has ended.
func IsFinal(status quorusv1.RunStatus) bool {
	return status >= quorusv1.RunStatus_RUN_STATUS_SUCCEEDED && status <= quorusv1.RunStatus_RUN_STATUS_TERMINATED
}

// Watch follows a run until its end. After a failure, the stream is opened again after the last event,
// so each event comes once and in order. timeout is the longest time without any node.
func (n *Nodes) Watch(ctx context.Context, first *quorusv1.WatchRunRequest, timeout time.Duration) iter.Seq2[*quorusv1.WatchRunResponse, error] {
	return func(yield func(*quorusv1.WatchRunResponse, error) bool) {
		request := proto.CloneOf(first)
		request.KeepAlive = true
		t := n.newTries(ctx, Limits{Timeout: timeout, Idempotent: true})
		defer t.end()
		err := t.begin()
		for err == nil {
			if err = t.watch(request, yield); err == nil {
				return
			}
			err = t.failed(err)
		}
		yield(nil, err)
	}
}

// watch reads one stream. It returns nil if the run has ended, or the caller wants no more.
func (t *tries) watch(request *quorusv1.WatchRunRequest, yield func(*quorusv1.WatchRunResponse, error) bool) error {
	encoded, err := encode(request)
	if err != nil {
		return err
	}
	ctx, leave := context.WithCancelCause(t.ctx)
	defer leave(nil)
	var stream *Stream
	err = t.try(func(opening context.Context, node *Node) (err error) {
		// The limits of the try apply only until the node has accepted the stream.
		defer context.AfterFunc(opening, func() { leave(Broken("%s did not answer in time", node.Address)) })()
		if stream, err = node.Open(ctx, quorusv1.RunService_WatchRun_FullMethodName); err != nil {
			return err
		}
		stream.Send(encoded)
		if stream.CloseSend(); !stream.accepted() {
			return stream.Receive(&quorusv1.WatchRunResponse{})
		}
		return nil
	})
	if stream != nil {
		defer stream.Close()
	}
	if err != nil {
		return err
	}
	defer t.guard(ctx, leave, watchSilenceTime)()
	quiet := time.AfterFunc(maxQuiet, func() { leave(Broken("the stream has fallen silent")) })
	// The first part may be large, and has no time limit.
	quiet.Stop()
	for openedAt := time.Now(); ; quiet.Reset(maxQuiet) {
		item := &quorusv1.WatchRunResponse{}
		err := stream.Receive(item)
		if quiet.Stop(); err != nil {
			if time.Since(openedAt) >= Settled {
				t.answered(true)
			}
			return explain(ctx, err)
		}
		item.Events = slices.DeleteFunc(item.Events, func(e *quorusv1.HistoryEvent) bool { return e.Sequence < request.FromSequence })
		if count := len(item.Events); count > 0 {
			request.FromSequence = item.Events[count-1].Sequence + 1
		}
		t.answered(len(item.Events) > 0)
		run := item.Run
		if run == nil && len(item.Events) == 0 {
			continue
		}
		if request.RunUid == "" {
			request.RunUid = run.GetRunUid()
		}
		if run != nil && run.RunUid != request.RunUid {
			return fmt.Errorf("run `%s` has been replaced by another run with the same id", run.RunId)
		}
		if !yield(item, nil) || run != nil && IsFinal(run.Status) && request.FromSequence > run.Sequence {
			return nil
		}
	}
}

// answered starts the count anew. Only progress ends the pauses.
func (t *tries) answered(hasProgressed bool) {
	t.deadline, t.best, t.count, t.lasting = time.Time{}, nil, 0, 0
	if hasProgressed {
		t.rotation = Rotation{}
	}
}
