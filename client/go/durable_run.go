package quorus

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"quorus.invalid/go/quorusv1"
)

// Apply applies the workflow in which the task runs alone, after those of its children. That workflow has the name of
// the task's type, and one step "main". A workflow that was not made of a function is not replaced.
func (t *Task[In, Out]) Apply(ctx context.Context, client *Client) (*Applied, error) {
	return client.applyFunction(ctx, t, map[*definition]bool{})
}

func (c *Client) applyFunction(ctx context.Context, task AnyTask, seen map[*definition]bool) (*Applied, error) {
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
	for _, child := range d.durable.children {
		if child.task != nil && !seen[child.task.definition()] {
			if _, err := c.applyFunction(ctx, child.task, seen); err != nil {
				return nil, err
			}
		}
	}
	text, err := d.workflow()
	if err != nil {
		return nil, invalidConfig("the task %q: %w", d.taskType, err)
	}
	return c.Apply(ctx, text)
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

// Start starts a run of the task alone. The first start of a client calls [Task.Apply], if its key may do that.
func (t *Task[In, Out]) Start(ctx context.Context, client *Client, input In, options ...StartOption) (*TaskRun[Out], error) {
	var request quorusv1.StartRunRequest
	for _, option := range options {
		option(&request)
	}
	var refusal error
	if _, applied := client.applied.Load(t); !applied && request.WorkflowVersion == 0 {
		if _, refusal = t.Apply(ctx, client); refusal != nil && !errors.Is(refusal, ErrPermissionDenied) {
			return nil, refusal
		}
	}
	run, err := client.Start(ctx, t.Type(), input, options...)
	if refusal != nil && errors.Is(err, ErrNotFound) {
		return nil, fmt.Errorf("%w; apply it first with a key that may do so: %w", err, refusal)
	}
	if err != nil {
		return nil, err
	}
	if request.WorkflowVersion == 0 {
		client.applied.Store(t, true)
	}
	return &TaskRun[Out]{run}, nil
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

// A JournalEntry is the end of one call of a durable function.
type JournalEntry struct {
	// Kind is "step", "wait" or "publish".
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
	if step == "" {
		step = "main"
	}
	var entries []JournalEntry
	for token := ""; ; {
		page, err := r.history(ctx, &quorusv1.GetRunHistoryRequest{JournalOf: step, PageToken: token, PageSize: 1000})
		if err != nil {
			return nil, err
		}
		for _, event := range page.Events {
			if !isJournaled(event) {
				continue
			}
			e := event.Journal
			entry := JournalEntry{
				Kind: strings.ToLower(strings.TrimPrefix(e.GetKind().String(), "JOURNAL_KIND_")), Name: e.GetName(),
				StartedAt: event.Time.AsTime(), EndedAt: event.Time.AsTime(),
				Undo: e.GetUndo(), Signal: e.GetSignal(), Sender: e.GetSender(), ChildRunID: e.GetChildRunId(),
			}
			if e.GetStartedAt() != nil {
				entry.StartedAt = e.StartedAt.AsTime()
			}
			if e.GetEndedAt() != nil {
				entry.EndedAt = e.EndedAt.AsTime()
			}
			if entry.Value, err = r.client.value(ctx, event.Payload); err != nil {
				return nil, err
			}
			if entry.Failure, err = r.client.failure(ctx, event.Failure); err != nil {
				return nil, err
			}
			entries = append(entries, entry)
		}
		if token = page.NextPageToken; token == "" {
			slices.Reverse(entries)
			return entries, nil
		}
	}
}
