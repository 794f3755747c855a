package conn

import (
	"context"
	"crypto/rand"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"quorus.invalid/go/internal/payload"
)

const (
	// tryTime limits one try.
	tryTime = 10 * time.Second
	// A refused call is not repeated with less than minTryTime, because the outcome of a try that is cut off is unknown.
	minTryTime = 2 * time.Second
	// If a try has no answer for silenceTime, its node is compared with the others.
	silenceTime = 500 * time.Millisecond
	// watchSilenceTime is the same for a watch that is open.
	watchSilenceTime = 2 * time.Second
)

// The caller of these methods must be able to rely on a refusal.
var starts = []string{"StartRun", "StartDryRun", "SignalWithStartRun"}

// Limits apply to a call with all its tries.
type Limits struct {
	Timeout time.Duration
	// Idempotent is false if a try that may have taken effect must not be repeated.
	Idempotent bool
}

// Call makes one call, with as many tries as it needs. If a try gets no answer, the next node is asked.
// If a node is busy and names a delay, it is asked again after that. Any other answer is final.
func (n *Nodes) Call(ctx context.Context, method string, request, reply proto.Message, limits Limits, options ...grpc.CallOption) error {
	encoded, err := encode(request)
	if err != nil {
		return err
	}
	id, count := rand.Text(), 0
	return n.repeat(ctx, limits, slices.Contains(starts, path.Base(method)), func(ctx context.Context, node *Node) error {
		// With this, the cluster refuses a try that arrives after a later one.
		ctx = metadata.AppendToOutgoingContext(ctx, "quorus-try", fmt.Sprintf("%s.%d", id, count))
		count++
		return node.invoke(ctx, method, encoded, reply, options...)
	})
}

// encode finds the mistakes that gRPC would report like a broken connection.
// The result has the request as unknown fields, so no try encodes it again.
func encode(request proto.Message) (proto.Message, error) {
	data, err := proto.Marshal(request)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", payload.ErrInvalid, err)
	}
	if len(data) > maxMessageBytes {
		message := fmt.Sprintf("the request has %d bytes, and was not sent: a request may have 8 MiB, and each value in it 2 MiB; "+
			"store the data elsewhere, and pass a reference to it", len(data))
		return nil, &APIError{Code: codes.InvalidArgument, Reason: "PAYLOAD_TOO_LARGE", Message: message}
	}
	encoded := &emptypb.Empty{}
	encoded.ProtoReflect().SetUnknown(data)
	return encoded, nil
}

func (n *Nodes) repeat(ctx context.Context, limits Limits, isStart bool, ask func(context.Context, *Node) error) error {
	t := n.newTries(ctx, limits)
	defer t.end()
	t.isStart = isStart
	if err := t.begin(); err != nil {
		return err
	}
	for {
		err := t.try(ask)
		if err == nil {
			return nil
		}
		if err = t.failed(err); err != nil {
			return err
		}
	}
}

// tries are those of one call or watch: which node is asked, and when it is time to give up.
type tries struct {
	nodes  *Nodes
	limits Limits
	// ctx is that of the caller, and also ends when the nodes are closed.
	ctx      context.Context
	end      func()
	rotation Rotation
	node     *Node
	// deadline is zero while a watch has its stream.
	deadline                          time.Time
	count, lasting                    int
	best                              *APIError
	isStart, mayHaveStarted, hasToken bool
}

// overtaken is the cause with which a try ends if its node is silent while another one serves.
type overtaken struct{ by *Node }

func (overtaken) Error() string { return "another node serves" }

func (n *Nodes) newTries(ctx context.Context, limits Limits) *tries {
	ctx, cancel := context.WithCancel(ctx)
	detach := context.AfterFunc(n.ctx, cancel)
	end := func() {
		detach()
		cancel()
	}
	return &tries{nodes: n, limits: limits, ctx: ctx, end: end, deadline: time.Now().Add(limits.Timeout)}
}

// interruption is nil unless the caller has given up, or the nodes are closed.
func (t *tries) interruption() error {
	// gRPC may notice the deadline a moment before the context does.
	if deadline, ok := t.ctx.Deadline(); ok && time.Until(deadline) <= 0 {
		<-t.ctx.Done()
	}
	switch err := t.ctx.Err(); {
	case t.nodes.ctx.Err() != nil:
		return ErrClosed
	case err != nil && t.best != nil:
		return fmt.Errorf("%w; before that: %w", err, t.givenUp(t.best))
	default:
		return err
	}
}

func (t *tries) begin() error {
	if err := t.interruption(); err != nil {
		return err
	}
	err := t.nodes.Prepare(t.ctx)
	if interruption := t.interruption(); interruption != nil {
		return interruption
	}
	t.node = t.nodes.first()
	return err
}

func (t *tries) timeForTry() time.Duration {
	if t.deadline.IsZero() {
		return tryTime
	}
	return max(min(tryTime, time.Until(t.deadline)), time.Millisecond)
}

func (t *tries) try(ask func(context.Context, *Node) error) error {
	ctx, leave := context.WithCancelCause(t.ctx)
	defer leave(nil)
	if t.limits.Idempotent {
		defer t.guard(ctx, leave, silenceTime)()
	}
	limited, cancel := context.WithTimeout(ctx, t.timeForTry())
	defer cancel()
	err := ask(limited, t.node)
	if err == nil {
		t.nodes.prefer(t.node)
		t.nodes.budget.succeeded(t.hasToken)
		return nil
	}
	return explain(ctx, err)
}

// explain returns the cause of ctx in place of the cancellation that it led to.
func explain(ctx context.Context, err error) error {
	if failure, ok := err.(*APIError); ok && failure.fromTransport && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// guard calls leave if the node is silent while another one serves. It looks at each interval until ctx ends.
// The result saves the first look.
func (t *tries) guard(ctx context.Context, leave context.CancelCauseFunc, interval time.Duration) (stop func() bool) {
	nodes, node := t.nodes, t.node
	return time.AfterFunc(interval, func() {
		for ok := ctx.Err() == nil; ok && len(nodes.All()) > 1; ok = Sleep(ctx, interval) {
			if node.hasAnsweredSince(time.Now().Add(-interval / 2)) {
				continue
			}
			if other := nodes.otherThan(ctx, node); other != nil {
				leave(overtaken{other})
			}
		}
	}).Stop
}

// failed waits until the next try is due. It returns an error if there must be none.
func (t *tries) failed(err error) error {
	if interruption := t.interruption(); interruption != nil {
		return interruption
	}
	other, isOvertaken := err.(overtaken)
	if isOvertaken {
		err = Broken("%s did not answer in time", t.node.Address)
		t.node.Disconnect()
	}
	failure, ok := err.(*APIError)
	if !ok {
		return err
	}
	t.count++
	t.mayHaveStarted = t.mayHaveStarted || t.isStart && failure.mayHaveActed()
	// The next try of a start that may have had an effect is the only way to find out, so it needs no token.
	t.hasToken = failure.isBusy() && !t.mayHaveStarted
	pause := failure.RetryAfter
	switch {
	case failure.isBusy():
		t.nodes.prefer(t.node)
	case failure.Code == codes.Unavailable:
		t.nodes.NoteFailure()
		if t.node, pause = t.rotation.Next(t.nodes.All(), t.node); isOvertaken {
			t.node = other.by
		}
	case t.mayHaveStarted && failure.Reason != "RUN_EXISTS" && failure.Reason != "REQUEST_ID_REUSED":
		return t.givenUp(failure)
	default:
		return failure
	}
	if t.lasting++; !IsLasting(failure) {
		t.lasting = 0
	}
	if t.best == nil || failure.significance() >= t.best.significance() {
		t.best = failure
	}
	if !t.limits.Idempotent && failure.mayHaveActed() {
		t.nodes.moveOn(t.node)
		return t.givenUp(failure)
	}
	if t.lasting >= len(t.nodes.All()) {
		return t.givenUp(t.best)
	}
	return t.wait(pause)
}

func (t *tries) wait(pause time.Duration) error {
	if t.deadline.IsZero() {
		t.deadline = time.Now().Add(t.limits.Timeout)
	}
	until := t.deadline
	if t.hasToken {
		until = until.Add(-min(minTryTime, t.limits.Timeout/4))
	}
	for ; pause < time.Until(until); pause = max(pause, firstPause) {
		if !Sleep(t.ctx, pause) {
			return t.interruption()
		}
		if !t.hasToken || t.nodes.budget.take() {
			return nil
		}
	}
	return t.givenUp(t.best)
}

func (t *tries) givenUp(last *APIError) *APIError {
	result := *last
	if t.mayHaveStarted && !last.mayHaveActed() {
		message := "an earlier try may have started the run; repeat the start with the same request id. Another try failed: "
		result = APIError{Code: codes.Unavailable, Reason: "OUTCOME_UNKNOWN", Message: message + last.Error()}
	}
	var addresses []string
	for _, node := range t.nodes.All() {
		addresses = append(addresses, node.Address)
	}
	result.Message = fmt.Sprintf("no answer from %s (tries: %d): %s", strings.Join(addresses, ", "), t.count, result.Message)
	result.gaveUp = true
	return &result
}
