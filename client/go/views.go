package quorus

import (
	"context"
	"errors"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"quorus.invalid/go/internal/payload"
	"quorus.invalid/go/quorusv1"
)

// A Value is an encoded value, with the fields Data and Encoding. An empty Encoding means JSON.
// Its method Decode(&v) stores it in a variable, and String returns its text.
//
// As a whole input, output, signal or checkpoint, a Value passes without conversion. So it can have another
// encoding than JSON, such as "avro". Expressions can't read such values. Inside of another value, it acts like a
// [encoding/json.RawMessage].
type Value = payload.Value

// RunStatus is the status of a run.
type RunStatus string

// The statuses of a run. The last four are final.
const (
	RunQueued         RunStatus = "queued"
	RunRunning        RunStatus = "running"
	RunFailing        RunStatus = "failing"
	RunCancelling     RunStatus = "cancelling"
	RunCompensating   RunStatus = "compensating"
	RunNeedsAttention RunStatus = "needs_attention"
	RunSucceeded      RunStatus = "succeeded"
	RunFailed         RunStatus = "failed"
	RunCancelled      RunStatus = "cancelled"
	RunTerminated     RunStatus = "terminated"
)

// RunInfo describes a run. Values that can't be decrypted stay encrypted.
// If the key may not see data of runs, each value is the text "[redacted]".
type RunInfo struct {
	Namespace, ID, UID string
	Workflow           string
	Version            uint64
	Status             RunStatus
	StartedAt          time.Time
	// EndedAt is zero until the run has ended.
	EndedAt       time.Time
	Labels        map[string]string
	Input, Output Value
	// Failure is nil unless the run has failed, or is failing.
	Failure *Failure
	Steps   []StepInfo
	// Proto has all further fields. Its payloads are neither fetched nor decrypted.
	Proto *quorusv1.Run
}

// StepInfo describes a step of a run.
type StepInfo struct {
	ID string
	// Status is a word of the command line, such as "queued", "awaiting" or "succeeded".
	Status string
	// Attempt is the number of the current or last attempt, and 0 before the first.
	Attempt            int
	Worker             string
	StartedAt, EndedAt time.Time
	Output, Checkpoint Value
	// Failure says why the step or its last attempt failed, or is nil.
	Failure *Failure
	// Proto has all further fields.
	Proto *quorusv1.StepState
}

// Failure says why an attempt, a step or a run failed. [TaskError] explains the fields.
type Failure struct {
	Type, Message             string
	Details                   Value
	NonRetryable, NothingDone bool
}

// Event is one recorded fact about a run. Fields that don't belong to its type are empty.
type Event struct {
	// Sequence is 1 for the first event, and rises by one.
	Sequence uint64
	Time     time.Time
	// Type is a word of the command line, such as "step_ended".
	Type    string
	Step    string
	Attempt int
	// Value is an input, an output, a checkpoint or the value of a signal.
	Value   Value
	Failure *Failure
	// Proto has all further fields.
	Proto *quorusv1.HistoryEvent
}

// Logs has the lines that the attempts of a run wrote.
type Logs struct {
	Lines []LogLine
	// Truncated says that there are more lines than an answer holds. Ask for one step, or one attempt.
	Truncated bool
	// MissingNodes did not answer, so their lines are missing.
	MissingNodes []uint64
}

// LogLine is a line that an attempt wrote.
type LogLine struct {
	Step    string
	Attempt int
	Time    time.Time
	// Stream is "stdout", "stderr", "worker", or "gap" for a line that stands for missing lines.
	Stream string
	Text   string
}

// fetch returns the value that a reference stands for, and any other payload as it is.
func (c *Client) fetch(ctx context.Context, p *quorusv1.Payload) (*quorusv1.Payload, error) {
	if p.GetEncoding() != "quorus-reference" {
		return p, nil
	}
	whole := &quorusv1.Payload{}
	for reference := string(p.Data); reference != ""; {
		var part quorusv1.GetPayloadResponse
		if err := c.call(ctx, quorusv1.RunService_GetPayload_FullMethodName, &quorusv1.GetPayloadRequest{Reference: reference}, &part); err != nil {
			return nil, err
		}
		if whole.Data == nil {
			whole.Encoding = part.Payload.GetEncoding()
		}
		whole.Data, reference = append(whole.Data, part.Payload.GetData()...), part.NextReference
	}
	return whole, nil
}

// value leaves a value encrypted that can't be decrypted. One that the run has dropped meanwhile is empty.
func (c *Client) value(ctx context.Context, p *quorusv1.Payload) (Value, error) {
	p, err := c.fetch(ctx, p)
	if failure, ok := errors.AsType[*APIError](err); ok && failure.Reason == "PAYLOAD_NOT_FOUND" {
		err = nil
	}
	if plain, err := c.keys.Decrypt(p); err == nil {
		p = plain
	}
	if payload.IsJSON(p) {
		return Value{Data: p.GetData()}, err
	}
	return Value{Data: p.Data, Encoding: p.Encoding}, err
}

func (c *Client) failure(ctx context.Context, f *quorusv1.Failure) (*Failure, error) {
	if f == nil {
		return nil, nil
	}
	details, err := c.value(ctx, f.Details)
	return &Failure{f.Type, f.Message, details, f.NonRetryable, f.NothingDone}, err
}

// viewer converts the values of a message, and stops at the first error.
type viewer struct {
	ctx    context.Context
	client *Client
	err    error
}

func (v *viewer) value(p *quorusv1.Payload) (value Value) {
	if v.err == nil {
		value, v.err = v.client.value(v.ctx, p)
	}
	return value
}

func (v *viewer) failure(f *quorusv1.Failure) (failure *Failure) {
	if v.err == nil {
		failure, v.err = v.client.failure(v.ctx, f)
	}
	return failure
}

func (c *Client) runInfo(ctx context.Context, run *quorusv1.Run) (*RunInfo, error) {
	v := &viewer{ctx: ctx, client: c}
	info := &RunInfo{
		Namespace: run.Namespace, ID: run.RunId, UID: run.RunUid, Workflow: run.Workflow, Version: run.WorkflowVersion,
		Status: RunStatus(enumWord(run.Status.String(), "RUN_STATUS_")), StartedAt: timeOrZero(run.StartedAt), EndedAt: timeOrZero(run.EndedAt),
		Labels: run.Labels, Input: v.value(run.Input), Output: v.value(run.Output), Failure: v.failure(run.Failure), Proto: run,
	}
	for _, s := range run.Steps {
		info.Steps = append(info.Steps, StepInfo{
			ID: s.Step, Status: enumWord(s.Status.String(), "STEP_STATUS_"), Attempt: int(s.Attempt), Worker: s.Worker,
			StartedAt: timeOrZero(s.StartedAt), EndedAt: timeOrZero(s.EndedAt),
			Output: v.value(s.Output), Checkpoint: v.value(s.Checkpoint), Failure: v.failure(s.Failure), Proto: s,
		})
	}
	if v.err != nil {
		return nil, v.err
	}
	return info, nil
}

func (c *Client) event(ctx context.Context, e *quorusv1.HistoryEvent) (*Event, error) {
	v := &viewer{ctx: ctx, client: c}
	event := &Event{
		Sequence: e.Sequence, Time: timeOrZero(e.Time), Type: enumWord(e.Type.String(), "EVENT_TYPE_"), Step: e.Step,
		Attempt: int(e.Attempt), Value: v.value(e.Payload), Failure: v.failure(e.Failure), Proto: e,
	}
	if v.err != nil {
		return nil, v.err
	}
	return event, nil
}

func enumWord(name, prefix string) string { return strings.ToLower(strings.TrimPrefix(name, prefix)) }

func timeOrZero(t *timestamppb.Timestamp) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.AsTime()
}
