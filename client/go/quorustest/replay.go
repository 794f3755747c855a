package quorustest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"

	quorus "quorus.invalid/go"
	"quorus.invalid/go/internal/journal"
	"quorus.invalid/go/internal/payload"
	"quorus.invalid/go/internal/textfile"
	"quorus.invalid/go/quorusv1"
)

// A ReplayError says that code does not fit a journal. A worker would block there, or fail if the function is not repairable.
type ReplayError struct {
	// Source is the id of the run, or the path of the file.
	Source        string
	Type, Message string
}

func (e *ReplayError) Error() string {
	return fmt.Sprintf("the code does not fit the journal of %s: %s: %s", e.Source, e.Type, e.Message)
}

// Replay feeds the input and the journal of a run's step to the function of task. An empty step means "main".
// It ends at the first call that has no entry, so it executes no step, and does not change the run.
//
// The error is a [ReplayError] if the code does not fit, or if an open run's version of the workflow lacks a child or
// the undo of the task. The client of run needs a key that may see the data of runs, and the keys of encrypted values.
// The function gets no secrets, and not its real idempotency key.
func Replay(ctx context.Context, task quorus.AnyTask, run *quorus.Run, step string) error {
	recording, err := journal.RecordingOf(ctx, run, cmp.Or(step, "main"))
	if err != nil {
		return fmt.Errorf("quorustest: the journal of %s: %w", run.ID(), err)
	}
	if recording == nil {
		return nil
	}
	return replay(ctx, task, recording, run.ID())
}

// ReplayOpen calls [Replay] for each open run that a filter selects, and returns their number and all errors.
// An empty filter selects the runs of the task alone. If it selects none, its workflow must exist in the client's namespace.
func ReplayOpen(ctx context.Context, task quorus.AnyTask, client *quorus.Client, filter, step string) (count int, err error) {
	var problems []error
	filter = cmp.Or(filter, "workflow="+task.Type())
	for run, err := range client.Runs(ctx, "status=open "+filter) {
		if err == nil {
			count, err = count+1, Replay(ctx, task, client.Run(run.ID), step)
		}
		if problems = append(problems, err); ctx.Err() != nil {
			break
		}
	}
	if len(problems) == 0 {
		return 0, checkWorkflows(ctx, client, filter)
	}
	return count, errors.Join(problems...)
}

var workflowTerm = regexp.MustCompile(`^workflow=([\w.,-]+)$`)

// checkWorkflows fails if a filter can select no run, because of a wrong name or namespace.
func checkWorkflows(ctx context.Context, client *quorus.Client, filter string) error {
	workflows, namespace := quorusv1.NewWorkflowServiceClient(client), client.Namespace()
	lacks := func(what string) error {
		const remedy = "Check the namespace, and give a filter with the workflows that use the function"
		return fmt.Errorf("%w: nothing to replay: the namespace `%s` has no %s. %s", quorus.ErrInvalidConfig, namespace, what, remedy)
	}
	var names []string
	for term := range strings.FieldsSeq(filter) {
		if found := workflowTerm.FindStringSubmatch(term); found != nil {
			names = append(names, strings.Split(found[1], ",")...)
		}
	}
	for _, name := range names {
		if _, err := workflows.GetWorkflow(ctx, &quorusv1.GetWorkflowRequest{Namespace: namespace, Name: name}); errors.Is(err, quorus.ErrNotFound) {
			return lacks("workflow `" + name + "`")
		} else if err != nil {
			return err
		}
	}
	if len(names) > 0 {
		return nil
	}
	page, err := workflows.ListWorkflows(ctx, &quorusv1.ListWorkflowsRequest{Namespace: namespace, PageSize: 1})
	if err == nil && len(page.Workflows) == 0 {
		return lacks("workflows")
	}
	return err
}

// ReplayFile is [Replay] for the output of `quorus runs journal RUN -o json`. That has no definition,
// so all children and undos count as declared. It can't decrypt values.
func ReplayFile(ctx context.Context, task quorus.AnyTask, path string) error {
	recorded := &quorusv1.Task{RunId: journal.Unknown, RunUid: journal.Unknown, Step: "main", Attempt: 1}
	recording := &journal.Recording{Task: recorded}
	if err := readJournal(path, recording); err != nil {
		return fmt.Errorf("quorustest: %s must be the output of `quorus runs journal RUN -o json`: %w", path, err)
	}
	return replay(ctx, task, recording, path)
}

func replay(ctx context.Context, task quorus.AnyTask, recording *journal.Recording, source string) error {
	playable, err := journal.PlayableOf(task)
	if err != nil {
		return fmt.Errorf("quorustest: %w", err)
	}
	recorded := recording.Task
	recorded.Type, recorded.IdempotencyKey = playable.Type, journal.Unknown
	failure := playable.Replay(ctx, recording)
	if failure == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	return &ReplayError{Source: source, Type: failure.Type, Message: failure.Message}
}

// A savedEvent is the JSON of the command line, which has plain values for payloads, and short words for kinds.
type savedEvent struct {
	Journal map[string]any
	Signal  string
	Payload json.RawMessage
	Failure *struct {
		Type, Message string
		Details       json.RawMessage
		NonRetryable  bool `json:"non_retryable"`
	}
}

func readJournal(path string, recording *journal.Recording) error {
	var file struct {
		Events  []savedEvent
		Input   json.RawMessage
		Round   uint64
		Waiting *savedEvent
	}
	text, err := textfile.Read(path)
	if err == nil {
		err = json.Unmarshal([]byte(text), &file)
	}
	if err != nil || file.Events == nil {
		return cmp.Or(err, errors.New("it has no `events`"))
	}
	for i, event := range file.Events {
		entry, err := event.entry()
		if err != nil || entry.Kind == 0 {
			return fmt.Errorf("event %d: %w", i+1, cmp.Or(err, errors.New("it is no entry of a journal")))
		}
		recording.Task.Journal = append(recording.Task.Journal, entry)
	}
	recording.Task.Input, recording.Task.Round = payloadOf(file.Input), file.Round
	if file.Waiting != nil {
		wait, err := file.Waiting.entry()
		if err != nil {
			return fmt.Errorf("the open wait: %w", err)
		}
		recording.AddOpenWait(wait, file.Waiting.Signal)
	}
	return nil
}

func (e savedEvent) entry() (*journal.Entry, error) {
	entry := &journal.Entry{}
	if e.Journal == nil {
		return entry, nil
	}
	if kind, ok := e.Journal["kind"].(string); ok {
		e.Journal["kind"] = "JOURNAL_KIND_" + strings.ToUpper(kind)
	}
	text, err := json.Marshal(e.Journal)
	if err == nil {
		err = protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(text, entry)
	}
	if entry.Value = payloadOf(e.Payload); e.Failure != nil {
		f := e.Failure
		entry.Failure = &quorusv1.Failure{Type: f.Type, Message: f.Message, Details: payloadOf(f.Details), NonRetryable: f.NonRetryable}
	}
	return entry, err
}

func payloadOf(text json.RawMessage) *quorusv1.Payload {
	// The file is indented, and a quorus.Value would pass that on.
	if text.Compact() != nil {
		return nil
	}
	return payload.JSON(text)
}
