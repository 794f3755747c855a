package quorus

import (
	"context"
	"fmt"
	"iter"
	"math"
	"time"

	"google.golang.org/grpc/codes"

	"quorus.invalid/go/internal/payload"
	"quorus.invalid/go/quorusv1"
)

// afterAllEvents is later than each sequence, so a watch from here gets only the end of the run.
const afterAllEvents = math.MaxUint64

// A Run reads and changes one run. It is safe for concurrent use.
//
// Result, Wait and Watch have no time limit while a node answers. Give their context a deadline for one.
type Run struct {
	client  *Client
	id, uid string
}

// A RunError says that a run failed, was cancelled or was terminated.
type RunError struct {
	// Run is the ended run. Its Failure is nil if it was stopped without one.
	Run *RunInfo
}

func (e *RunError) Error() string {
	what, why := "was "+string(e.Run.Status), e.Run.Proto.GetStoppedBy().GetReason()
	if e.Run.Status == RunFailed {
		what = "failed"
	}
	if failure := e.Run.Failure; failure != nil {
		why = joinTexts(failure.Type, failure.Message)
	}
	return joinTexts(fmt.Sprintf("run `%s` %s", e.Run.ID, what), why)
}

// ID returns the id of the run.
func (r *Run) ID() string { return r.id }

// UID tells the run from others that had its id. It is empty unless the handle comes from a start.
func (r *Run) UID() string { return r.uid }

// Result waits for the end of the run, and stores its output in the variable that output points to.
// With a nil output, it only waits. A workflow without an output returns null.
//
// The error is a [RunError] if the run did not succeed, and [ErrPermissionDenied] if the key may not see data of runs.
func (r *Run) Result(ctx context.Context, output any) error {
	run, err := r.ended(ctx)
	if err != nil {
		return err
	}
	if run.Status != quorusv1.RunStatus_RUN_STATUS_SUCCEEDED {
		info, err := r.whole(ctx, run)
		if err != nil {
			return err
		}
		return &RunError{info}
	}
	if output == nil {
		return nil
	}
	return r.decode(ctx, run.Output, output)
}

// Wait waits for the end of the run, and returns it with any status.
func (r *Run) Wait(ctx context.Context) (*RunInfo, error) {
	run, err := r.ended(ctx)
	if err != nil {
		return nil, err
	}
	return r.whole(ctx, run)
}

// Describe returns the run as it is now, with all steps and values.
func (r *Run) Describe(ctx context.Context) (*RunInfo, error) {
	run, err := r.read(ctx, r.uid, "")
	if err != nil {
		return nil, err
	}
	return r.whole(ctx, run)
}

// Watch yields each event once and in order until the run ends, also if nodes fail meanwhile. An error ends it.
func (r *Run) Watch(ctx context.Context) iter.Seq2[*Event, error] { return r.WatchFrom(ctx, 1) }

// WatchFrom is like [Run.Watch], and begins with the event that has this sequence.
func (r *Run) WatchFrom(ctx context.Context, sequence uint64) iter.Seq2[*Event, error] {
	return func(yield func(*Event, error) bool) {
		for message, err := range r.events(ctx, sequence) {
			var event *Event
			if err == nil {
				event, err = r.client.event(ctx, message)
			}
			if !yield(event, err) || err != nil {
				return
			}
		}
	}
}

// Logs returns the lines that the attempts of the run wrote.
func (r *Run) Logs(ctx context.Context) (*Logs, error) { return r.StepLogs(ctx, "", 0) }

// StepLogs returns the lines of one step. The attempt 0 means all attempts.
func (r *Run) StepLogs(ctx context.Context, step string, attempt int) (*Logs, error) {
	request := &quorusv1.GetRunLogsRequest{Namespace: r.client.namespace, RunUid: r.uid, Step: step, Attempt: uint32(attempt)}
	if r.uid == "" {
		run, err := r.read(ctx, "", "")
		if err != nil {
			return nil, err
		}
		request.RunUid = run.RunUid
	}
	var reply quorusv1.GetRunLogsResponse
	if err := r.client.call(ctx, quorusv1.LogService_GetRunLogs_FullMethodName, request, &reply); err != nil {
		return nil, err
	}
	logs := &Logs{Truncated: reply.Truncated, MissingNodes: reply.MissingNodes}
	for _, line := range reply.Lines {
		logs.Lines = append(logs.Lines, LogLine{line.Step, int(line.Attempt), time.UnixMilli(line.TimeMs), line.Stream, line.Text})
	}
	return logs, nil
}

// Signal sends a signal. A nil value means none.
func (r *Run) Signal(ctx context.Context, name string, value any) error {
	return r.SignalOnce(ctx, "", name, value)
}

// SignalOnce is like [Run.Signal], and safe to repeat: a second signal with the same id is the same signal.
func (r *Run) SignalOnce(ctx context.Context, id, name string, value any) error {
	if id == "" {
		id = newID()
	}
	c := r.client
	encoded, err := c.payload(value, id)
	if err != nil {
		return err
	}
	request := &quorusv1.SignalRunRequest{Namespace: c.namespace, RunId: r.id, Principal: c.principal, Name: name, SignalId: id, Payload: encoded}
	return c.call(ctx, quorusv1.LifecycleService_SignalRun_FullMethodName, request, &quorusv1.SignalRunResponse{})
}

// Approve approves a step that waits for approvals. The reason may be empty.
func (r *Run) Approve(ctx context.Context, step, reason string) error {
	return r.decide(ctx, step, reason, false, nil)
}

// ApproveWith is like [Run.Approve], with the values that the step asks for. They are never encrypted.
func (r *Run) ApproveWith(ctx context.Context, step, reason string, values any) error {
	encoded, err := payload.Encode(values)
	if err != nil {
		return err
	}
	return r.decide(ctx, step, reason, false, encoded)
}

// Reject rejects a step that waits for approvals. The step then fails.
func (r *Run) Reject(ctx context.Context, step, reason string) error {
	return r.decide(ctx, step, reason, true, nil)
}

func (r *Run) decide(ctx context.Context, step, reason string, reject bool, values *quorusv1.Payload) error {
	c := r.client
	request := &quorusv1.ApproveStepRequest{
		Namespace: c.namespace, RunId: r.id, Principal: c.principal, Step: step, Reason: reason, Reject: reject, RequestId: newID(),
		Values: values,
	}
	return c.call(ctx, quorusv1.LifecycleService_ApproveStep_FullMethodName, request, &quorusv1.ApproveStepResponse{})
}

// A CancelOption is an option of [Run.Cancel].
type CancelOption func(*quorusv1.CancelRunRequest)

// WithoutCompensation undoes nothing, also not in child runs.
func WithoutCompensation() CancelOption {
	return func(r *quorusv1.CancelRunRequest) { r.NoCompensate = true }
}

// Cancel asks the attempts of the run to stop, and compensates its steps. It does not wait for that.
func (r *Run) Cancel(ctx context.Context, reason string, options ...CancelOption) error {
	c := r.client
	request := &quorusv1.CancelRunRequest{Namespace: c.namespace, RunId: r.id, Principal: c.principal, Reason: reason}
	for _, option := range options {
		option(request)
	}
	return c.call(ctx, quorusv1.RunService_CancelRun_FullMethodName, request, &quorusv1.CancelRunResponse{})
}

// Terminate ends the run at once, without compensation.
func (r *Run) Terminate(ctx context.Context, reason string) error {
	c := r.client
	request := &quorusv1.TerminateRunRequest{Namespace: c.namespace, RunId: r.id, Principal: c.principal, Reason: reason}
	return c.call(ctx, quorusv1.RunService_TerminateRun_FullMethodName, request, &quorusv1.TerminateRunResponse{})
}

func (r *Run) watch(ctx context.Context, from uint64) iter.Seq2[*quorusv1.WatchRunResponse, error] {
	c := r.client
	request := &quorusv1.WatchRunRequest{Namespace: c.namespace, RunId: r.id, RunUid: r.uid, FromSequence: from, WholeRun: from == afterAllEvents}
	return c.nodes.Watch(ctx, request, c.timeout)
}

func (r *Run) events(ctx context.Context, from uint64) iter.Seq2[*quorusv1.HistoryEvent, error] {
	return func(yield func(*quorusv1.HistoryEvent, error) bool) {
		for item, err := range r.watch(ctx, max(from, 1)) {
			if err != nil {
				yield(nil, err)
				return
			}
			for _, event := range item.Events {
				if !yield(event, nil) {
					return
				}
			}
		}
	}
}

func (r *Run) ended(ctx context.Context) (*quorusv1.Run, error) {
	var last *quorusv1.WatchRunResponse
	for item, err := range r.watch(ctx, afterAllEvents) {
		if err != nil {
			return nil, err
		}
		last = item
	}
	if last.WholeRun {
		return last.Run, nil
	}
	// Nodes of the first versions don't send the whole run.
	return r.read(ctx, last.Run.RunUid, "")
}

func (r *Run) read(ctx context.Context, uid, pageToken string) (*quorusv1.Run, error) {
	request := &quorusv1.GetRunRequest{Namespace: r.client.namespace, RunId: r.id, RunUid: uid, PageToken: pageToken}
	var reply quorusv1.GetRunResponse
	if err := r.client.call(ctx, quorusv1.RunService_GetRun_FullMethodName, request, &reply); err != nil {
		return nil, err
	}
	if reply.Run == nil {
		return nil, &APIError{Code: codes.Internal, Message: "the node's answer has no run"}
	}
	return reply.Run, nil
}

// whole adds the steps that did not fit into the message.
func (r *Run) whole(ctx context.Context, run *quorusv1.Run) (*RunInfo, error) {
	for run.MoreSteps != "" {
		page, err := r.read(ctx, run.RunUid, run.MoreSteps)
		if err != nil {
			return nil, err
		}
		run.Steps, run.MoreSteps = append(run.Steps, page.Steps...), page.MoreSteps
	}
	return r.client.runInfo(ctx, run)
}

// decode fetches and decrypts a value of the run. It refuses the text that stands for a hidden value.
func (r *Run) decode(ctx context.Context, p *quorusv1.Payload, target any) error {
	if payload.IsJSON(p) && string(p.GetData()) == `"[redacted]"` {
		run, err := r.read(ctx, r.uid, "")
		if err != nil {
			return err
		}
		if run.DataHidden {
			return &APIError{Code: codes.PermissionDenied, Message: "the node hides this value, because the caller may not see data of runs"}
		}
	}
	p, err := r.client.fetch(ctx, p)
	if err == nil {
		p, err = r.client.keys.Decrypt(p)
	}
	if err != nil {
		return err
	}
	return payload.Decode(p, target)
}
