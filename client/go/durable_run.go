package quorus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc/codes"

	"quorus.invalid/go/internal/conn"
	"quorus.invalid/go/internal/payload"
	"quorus.invalid/go/quorusv1"
)

// Apply applies the workflow in which the task runs alone, after those of its children. That workflow has the name of
// the task's type, and one step "main". A workflow that was not made of a function is not replaced.
//
// This is the call for a deploy: the definition becomes the latest version, also if an earlier one was the same.
func (t *Task[In, Out]) Apply(ctx context.Context, client *Client) (*Applied, error) {
	return client.applyFunction(ctx, t, deploy, map[*definition]bool{})
}

func (c *Client) applyFunction(ctx context.Context, task AnyTask, mode applyMode, seen map[*definition]bool) (*Applied, error) {
	if _, err := definitionsOf([]AnyTask{task}); err != nil {
		return nil, err
	}
	d := task.definition()
	seen[d] = true
	found, err := quorusv1.NewWorkflowServiceClient(c).GetWorkflow(ctx, &quorusv1.GetWorkflowRequest{Namespace: c.Namespace(), Name: d.taskType})
	if err != nil && !errors.Is(err, ErrNotFound) {
		return nil, err
	}
	if err == nil && found.GetWorkflow().GetWorkflow().GetMetadata().GetLabels()["function"] != d.taskType {
		const remedy = "Give the task another type, or start that workflow by its name"
		return nil, invalidConfig("the workflow %q was not made of a function, so it is not replaced. %s", d.taskType, remedy)
	}
	ofChildren := mode
	if mode == startVariant {
		ofChildren = startFunction
	}
	for _, child := range d.durable.children {
		if child.task != nil && !seen[child.task.definition()] {
			if _, err := c.applyFunction(ctx, child.task, ofChildren, seen); err != nil {
				return nil, err
			}
		}
	}
	text, err := d.workflow()
	if err != nil {
		return nil, invalidConfig("the task %q: %w", d.taskType, err)
	}
	if mode == startFunction && d.durable.repairable {
		mode = startVariant
	}
	return c.apply(ctx, text, mode)
}

// With returns a copy of the task with further options for its workflow, such as [WithTimeout]. Runs that it starts get
// a version of their own, so the options change no run of another caller.
func (t *Task[In, Out]) With(options ...TaskOption) *Task[In, Out] {
	variant := &Task[In, Out]{t.def}
	d := &variant.def
	d.isVariant, d.durable.undo, d.durable.children = true, maps.Clone(d.durable.undo), slices.Clone(d.durable.children)
	for _, option := range options {
		option(d)
	}
	return variant
}

// A TaskRun is a run of a task alone.
type TaskRun[Out any] struct {
	*Run
}

// Result waits for the end of the run, and returns its output. See [Run.Result].
func (r *TaskRun[Out]) Result(ctx context.Context) (output Out, err error) {
	err = r.Run.Result(ctx, &output)
	return output, err
}

// Start starts a run of the task alone. The first start of a client applies its workflow like [Task.Apply], if its key
// may do that. The run gets the version with this definition. If that is an earlier one, the latest stays as it is.
// The start of a [Repairable] function never changes the latest version, also not those of its children.
func (t *Task[In, Out]) Start(ctx context.Context, client *Client, input In, options ...StartOption) (*TaskRun[Out], error) {
	return t.start(ctx, client, options, func(options []StartOption) (*Run, error) { return client.Start(ctx, t.Type(), input, options...) })
}

// SignalWithStart is [Client.SignalWithStart] for the task alone; see [Task.Start].
func (t *Task[In, Out]) SignalWithStart(ctx context.Context, client *Client, runID string, input In, signal StartSignal, options ...StartOption) (*TaskRun[Out], error) {
	return t.start(ctx, client, options, func(options []StartOption) (*Run, error) {
		return client.SignalWithStart(ctx, t.Type(), runID, input, signal, options...)
	})
}

func (t *Task[In, Out]) start(ctx context.Context, client *Client, options []StartOption, send func([]StartOption) (*Run, error)) (*TaskRun[Out], error) {
	request := quorusv1.StartRunRequest{Labels: map[string]string{}}
	for _, option := range options {
		option(&request)
	}
	var refusal error
	var key any = t
	mode := startFunction
	if d := t.definition(); d != nil && d.isVariant {
		// A caller may make a variant for each start. The apply reports an error.
		text, _ := d.workflow()
		key, mode = string(text), startVariant
	}
	// Programs of 0.4.0 deploy their functions by starting them.
	if d := t.definition(); d != nil && d.durable.repairable {
		mode = startRepairable
	}
	known, isKnown := client.applied.Load(key)
	version, _ := known.(uint64)
	if !isKnown && request.WorkflowVersion == 0 {
		var applied *Applied
		if applied, refusal = client.applyFunction(ctx, t, mode, map[*definition]bool{}); refusal == nil {
			version = applied.Version
		} else if !errors.Is(refusal, ErrPermissionDenied) {
			return nil, refusal
		}
	}
	run, err := send(append(slices.Clip(options), WithVersion(cmp.Or(request.WorkflowVersion, version))))
	if errors.Is(err, ErrNotFound) {
		// The version may have been deleted, so the next start applies it again.
		if client.applied.Delete(key); refusal != nil {
			return nil, fmt.Errorf("%w; apply it first with a key that may do so: %w", err, refusal)
		}
	}
	if err != nil {
		return nil, err
	}
	if request.WorkflowVersion == 0 {
		client.applied.Store(key, version)
	}
	return &TaskRun[Out]{run}, nil
}

// ErrNoReply says that a run has ended without a reply to [Run.Ask].
var ErrNoReply = errors.New("the run has ended without a reply")

// Ask sends a signal, and waits until the function answers it with [Reply]. It stores that value in the variable that
// target points to, unless target is nil. After [ReplyWithError], the error is a [ReplyError].
func (r *Run) Ask(ctx context.Context, name string, value, target any) error {
	return r.AskOnce(ctx, "", name, value, target)
}

// AskOnce is like [Run.Ask], and safe to repeat: a second call with the same id gets the same reply.
func (r *Run) AskOnce(ctx context.Context, id, name string, value, target any) error {
	run, err := r.read(ctx, r.uid, "")
	if err != nil {
		return err
	}
	if run.DataHidden {
		const remedy = "Use a key with the permission `data`, or send a plain signal"
		return &APIError{Code: codes.PermissionDenied, Message: "nothing was asked: the caller may not see data of runs. " + remedy}
	}
	asked, from, isRepeatable := &Run{client: r.client, id: r.id, uid: run.RunUid}, uint64(1), id != ""
	if !isRepeatable {
		id, from = newID(), run.Sequence
	}
	// A signal has no uid, so it would reach a later run with this id.
	if !conn.IsFinal(run.Status) {
		if err := r.SignalOnce(ctx, id, name, value); err != nil {
			// The run may have replied to an earlier try, and ended since.
			if now, _ := asked.read(ctx, asked.uid, ""); !conn.IsFinal(now.GetStatus()) {
				return err
			}
		}
	}
	for event, err := range asked.events(ctx, from) {
		if err != nil {
			return err
		}
		if publishes(event, replyName) && event.Journal.SignalId == id {
			var answer reply
			switch err := asked.decode(ctx, event.Payload, &answer); {
			case err != nil:
				return err
			case answer.Error != nil:
				return answer.Error
			case target == nil:
				return nil
			}
			return payload.Decode(payload.JSON(answer.Value), target)
		}
	}
	return fmt.Errorf("the signal `%s` to `%s`: %w", name, r.id, ErrNoReply)
}

func (r *Run) history(ctx context.Context, request *quorusv1.GetRunHistoryRequest) (*quorusv1.GetRunHistoryResponse, error) {
	request.Namespace, request.RunId, request.RunUid = r.client.Namespace(), r.id, r.uid
	return quorusv1.NewRunServiceClient(r.client).GetRunHistory(ctx, request)
}

func isJournaled(event *quorusv1.HistoryEvent) bool {
	return event.Type == quorusv1.EventType_EVENT_TYPE_STEP_JOURNALED
}

func publishes(event *quorusv1.HistoryEvent, name string) bool {
	return isJournaled(event) && event.Journal.GetKind() == kindPublish && event.Journal.GetName() == name
}

// State stores the newest value that a function of the run has published under this name in the variable that target
// points to. If there is none, found is false. It needs no worker.
func (r *Run) State(ctx context.Context, name string, target any) (found bool, err error) {
	page, err := r.history(ctx, &quorusv1.GetRunHistoryRequest{Published: name})
	for _, event := range page.GetEvents() {
		if publishes(event, name) {
			return true, r.decode(ctx, event.Payload, target)
		}
	}
	return false, err
}

// Follow yields all values that are published under this name, from the first, until the run ends or an error occurs.
func (r *Run) Follow(ctx context.Context, name string) iter.Seq2[Value, error] {
	return func(yield func(Value, error) bool) {
		for event, err := range r.events(ctx, 1) {
			var value Value
			if err == nil {
				if !publishes(event, name) {
					continue
				}
				err = r.decode(ctx, event.Payload, &value)
			}
			if !yield(value, err) || err != nil {
				return
			}
		}
	}
}

// A JournalEntry is the end of one call of a durable function, or something that happened between the ends.
type JournalEntry struct {
	// Kind is "step", "wait" or "publish" for an end. Otherwise it is "begin", "cancel", "patch", "retry" or "stop".
	Kind string
	Name string
	// Value is the result of a step, the value of a signal, the output of a child run, or the published value.
	Value Value
	// Failure says why a step or a child run has failed.
	Failure            *Failure
	StartedAt, EndedAt time.Time
	// Undo is the name of the step's undo.
	Undo string
	// Signal and Sender are set if a signal has ended the wait.
	Signal, Sender string
	ChildRunID     string
}

// Journal returns the journal of a step, oldest entry first. The step of a task that runs alone is "main".
func (r *Run) Journal(ctx context.Context, step string) ([]JournalEntry, error) {
	events, err := r.journalEvents(ctx, cmp.Or(step, "main"))
	if err != nil {
		return nil, err
	}
	var entries []JournalEntry
	for _, event := range events {
		e := event.Journal
		entry := JournalEntry{
			Kind: enumWord(e.GetKind().String(), "JOURNAL_KIND_"), Name: e.GetName(),
			StartedAt: cmp.Or(e.GetStartedAt(), event.Time).AsTime(), EndedAt: cmp.Or(e.GetEndedAt(), event.Time).AsTime(),
			Undo: e.GetUndo(), Signal: e.GetSignal(), Sender: e.GetSender(), ChildRunID: e.GetChildRunId(),
		}
		if entry.Value, err = r.client.value(ctx, event.Payload); err != nil {
			return nil, err
		}
		if entry.Failure, err = r.client.failure(ctx, event.Failure); err != nil {
			return nil, err
		}
		entries = append(entries, entry)
	}
	return entries, nil
}

// journalEvents returns the oldest first.
func (r *Run) journalEvents(ctx context.Context, step string) (events []*quorusv1.HistoryEvent, err error) {
	for token := ""; ; {
		page, err := r.history(ctx, &quorusv1.GetRunHistoryRequest{JournalOf: step, PageToken: token, PageSize: 1000})
		if err != nil {
			return nil, err
		}
		for _, event := range page.Events {
			if isJournaled(event) {
				events = append(events, event)
			}
		}
		if token = page.NextPageToken; token == "" {
			slices.Reverse(events)
			return events, nil
		}
	}
}
