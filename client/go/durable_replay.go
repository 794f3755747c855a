package quorus

// This file lets package quorustest feed the journal of a real run to a function.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	"quorus.invalid/go/internal/journal"
	"quorus.invalid/go/quorusv1"
)

func init() {
	journal.RecordingOf = func(ctx context.Context, run any, step string) (*journal.Recording, error) {
		return run.(*Run).recording(ctx, step)
	}
}

// silentHost drops all that a replay reports.
type silentHost struct{}

func (silentHost) Store(context.Context, *quorusv1.Payload, *quorusv1.JournalAppend) error {
	return nil
}
func (silentHost) Log(string)               {}
func (silentHost) Progress()                {}
func (silentHost) AddUsage(string, float64) {}
func (silentHost) Now() time.Time           { return time.Now() }

func replay(ctx context.Context, shared tools, recording *journal.Recording) *quorusv1.Failure {
	shared.keys = recording.Keys
	a := newAttempt(ctx, recording.Task, silentHost{}, &shared)
	a.durable.onlyReplay, a.durable.declaresAll, a.durable.signals = true, !recording.Declared, recording.Signals
	if misfit := a.execute().GetBlocked(); misfit != nil || !recording.Declared {
		return misfit
	}
	var lacks []string
	for _, child := range a.def.durable.children {
		if !slices.Contains(a.task.Children, child.name) {
			lacks = append(lacks, "the child `"+child.name+"`")
		}
	}
	if len(a.def.durable.undo) > 0 && !a.task.HasCompensation {
		lacks = append(lacks, "a `compensate` for the undo")
	}
	if len(lacks) == 0 {
		return nil
	}
	const remedy = "Apply the workflow, and move open runs to that version with `quorus runs migrate`"
	return &quorusv1.Failure{Type: "InvalidStep", Message: fmt.Sprintf("the run's version of the workflow lacks %s. %s", strings.Join(lacks, " and "), remedy)}
}

// recording returns nil if the step has not begun.
func (r *Run) recording(ctx context.Context, step string) (*journal.Recording, error) {
	for {
		run, state, err := r.stepState(ctx, step)
		if err != nil || state == nil {
			return nil, err
		}
		pinned := &Run{client: r.client, id: r.id, uid: run.RunUid}
		recording := &journal.Recording{Keys: r.client.keys, Task: &quorusv1.Task{
			Namespace: run.Namespace, Workflow: run.Workflow, RunId: run.RunId, RunUid: run.RunUid, Step: step,
			Attempt: state.Attempt + 1, Round: state.Journal.GetRound(),
		}}
		if err = pinned.readJournal(ctx, recording, state); err == nil && run.EndedAt == nil && state.EndedAt == nil {
			err = r.client.readDeclarations(ctx, run, recording)
		}
		if err != nil {
			return nil, err
		}
		// The input and the journal must be those of one round.
		_, later, err := pinned.stepState(ctx, step)
		if err != nil || later.GetJournal().GetRound() == recording.Task.Round {
			return recording, err
		}
	}
}

// stepState returns no state if the step has not begun.
func (r *Run) stepState(ctx context.Context, step string) (*quorusv1.Run, *quorusv1.StepState, error) {
	for uid, token := r.uid, ""; ; {
		run, err := r.read(ctx, uid, token)
		if err != nil {
			return nil, nil, err
		}
		if run.DataHidden {
			return nil, nil, &APIError{Code: codes.PermissionDenied, Message: "a replay needs a key that may see the data of runs"}
		}
		if i := slices.IndexFunc(run.Steps, func(s *quorusv1.StepState) bool { return s.Step == step }); i >= 0 {
			if run.Steps[i].Attempt == 0 {
				return run, nil, nil
			}
			return run, run.Steps[i], nil
		}
		if uid, token = run.RunUid, run.MoreSteps; token == "" {
			return nil, nil, &APIError{Code: codes.NotFound, Message: fmt.Sprintf("the run `%s` lists no step `%s`", r.id, step)}
		}
	}
}

// readJournal puts the input, the checkpoint, the journal and the open wait of the step into the recording.
func (r *Run) readJournal(ctx context.Context, recording *journal.Recording, state *quorusv1.StepState) (err error) {
	task := recording.Task
	fetch := func(p *quorusv1.Payload) *quorusv1.Payload {
		if err == nil {
			p, err = r.client.fetch(ctx, p)
		}
		return p
	}
	var input *quorusv1.Payload
	var lastEnd *quorusv1.HistoryEvent
	for token := ""; ; {
		page, err := r.history(ctx, &quorusv1.GetRunHistoryRequest{PageToken: token, PageSize: 1000})
		if err != nil {
			return err
		}
		for _, event := range page.Events {
			if event.Step != task.Step {
				continue
			}
			switch event.Type {
			case quorusv1.EventType_EVENT_TYPE_STEP_QUEUED, quorusv1.EventType_EVENT_TYPE_STEP_LEASED:
				input = cmp.Or(event.Payload, input)
			case quorusv1.EventType_EVENT_TYPE_ATTEMPT_ENDED:
				if lastEnd = event; event.Outcome == "continued" {
					input = event.Payload
				}
			}
		}
		if token = page.NextPageToken; token == "" {
			break
		}
	}
	events, err := r.journalEvents(ctx, task.Step)
	task.Input, task.Checkpoint = fetch(input), fetch(state.Checkpoint)
	for _, event := range events {
		entry := event.Journal
		if entry.Value, entry.Failure = fetch(event.Payload), event.Failure; entry.Failure != nil {
			entry.Failure.Details = fetch(entry.Failure.Details)
		}
		task.Journal = append(task.Journal, entry)
	}
	isOver := state.EndedAt != nil || len(events) > 0 && events[len(events)-1].Sequence > lastEnd.GetSequence()
	if lastEnd.GetOutcome() == "suspended" && !isOver {
		recording.AddOpenWait(lastEnd.Journal, lastEnd.Signal)
	}
	return err
}

// readDeclarations reads the children, the undo and the signals from the version of the workflow that the run has.
func (c *Client) readDeclarations(ctx context.Context, run *quorusv1.Run, recording *journal.Recording) error {
	request := &quorusv1.GetWorkflowRequest{Namespace: run.Namespace, Name: run.Workflow, Version: run.WorkflowVersion}
	found, err := quorusv1.NewWorkflowServiceClient(c).GetWorkflow(ctx, request)
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	spec, task := found.GetWorkflow().GetWorkflow().GetSpec(), recording.Task
	steps := slices.Concat(spec.GetSteps(), spec.GetFinally(), spec.GetOnAttention())
	for _, template := range spec.GetTemplates() {
		steps = append(steps, template.GetSteps()...)
	}
	id := task.Step[strings.LastIndexAny(task.Step, "./")+1:]
	for len(steps) > 0 {
		step := steps[0]
		steps = append(steps[1:], slices.Concat(step.GetGroup().GetSteps(), step.GetForEach().GetSteps(), step.GetRepeat().GetSteps())...)
		// Steps in different containers may have the same id.
		if step.Id == id && step.GetTask() != nil {
			recording.Declared, task.Children = true, append(task.Children, step.GetTask().Children...)
			task.HasCompensation = task.HasCompensation || step.Compensate != nil
		}
	}
	recording.Signals = slices.Collect(maps.Keys(spec.GetSignals()))
	return err
}
