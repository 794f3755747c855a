package quorustest

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	quorus "quorus.invalid/go"
	"quorus.invalid/go/internal/journal"
	"quorus.invalid/go/internal/payload"
	"quorus.invalid/go/quorusv1"
)

// PlayOptions say what happens around a function that is played.
type PlayOptions struct {
	// Start is the time at which the run starts. Default: now.
	Start   time.Time
	Signals []Signal
	// Children has tasks in place of the child workflows with their names. Default: those of quorus.WithChildren.
	Children []quorus.AnyTask
	// CancelAfter cancels the run this long after its start. Zero means never.
	CancelAfter time.Duration
	// MaxAttempts makes Play fail, because the function may never end. Each wait needs an attempt. Default: 1000.
	MaxAttempts int
}

// A Signal is sent to the run that is played.
type Signal struct {
	Name   string
	Value  any
	Sender string
	// After is the time between the start of the run and the signal.
	After time.Duration
}

// Status says how a played run has ended.
type Status string

// The values of [Status].
const (
	Succeeded Status = "succeeded"
	Failed    Status = "failed"
	Cancelled Status = "cancelled"
	// Waiting says that the function waits for a signal that does not come.
	Waiting Status = "waiting"
	// NeedsAttention says that an undo has failed for good.
	NeedsAttention Status = "needs_attention"
)

// Played is the result of [Play].
type Played[Out any] struct {
	Status Status
	Output Out
	// Failure says why the function has failed, and UndoFailure why an undo has.
	Failure, UndoFailure *quorus.Failure
	Journal              []quorus.JournalEntry
	// Published has all values of each name, oldest first.
	Published map[string][]quorus.Value
	// Undone has the names of the steps that were undone, in the order of the undoing.
	Undone []string
	Logs   []string
	// EndedAt is the time at the end. Only waits move the clock.
	EndedAt time.Time
}

// Play runs a function with its journal in memory, and skips the time of its waits. It needs no node.
//
// The attempts are those of a worker. As in a cluster, each wait ends an attempt, failed attempts are repeated, and
// steps are undone after a failure or a cancellation. Retries have no pause, and timeouts are ignored.
// The end of ctx cancels the run. An error means that the function could not be played.
func Play[In, Out any](ctx context.Context, task *quorus.Task[In, Out], input In, options PlayOptions) (*Played[Out], error) {
	s := &stage{ctx: ctx, options: options, start: cmp.Or(options.Start, time.Now()).UTC()}
	s.now = s.start
	s.signals = slices.SortedStableFunc(slices.Values(options.Signals), func(a, b Signal) int { return cmp.Compare(a.After, b.After) })
	encoded, err := payload.Encode(input)
	if err != nil {
		return nil, fmt.Errorf("quorustest: the input: %w", err)
	}
	r, err := s.newRun(task, encoded, rootID)
	if err == nil {
		err = r.play()
	}
	if err != nil {
		return nil, fmt.Errorf("quorustest: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	played := &Played[Out]{
		Status: r.status, Failure: failureOf(r.outcome.GetFailed()), UndoFailure: failureOf(r.undoFailure),
		Published: map[string][]quorus.Value{}, Undone: r.undone, Logs: slices.Clone(s.logs), EndedAt: s.now,
	}
	for _, e := range r.journal {
		entry := quorus.JournalEntry{
			Kind: strings.ToLower(strings.TrimPrefix(e.Kind.String(), "JOURNAL_KIND_")), Name: e.Name,
			Value: valueOf(e.Value), Failure: failureOf(e.Failure), StartedAt: e.StartedAt.AsTime(), EndedAt: e.EndedAt.AsTime(),
			Undo: e.Undo, Signal: e.Signal, Sender: e.Sender, ChildRunID: e.ChildRunId,
		}
		played.Journal = append(played.Journal, entry)
		if e.Kind == quorusv1.JournalKind_JOURNAL_KIND_PUBLISH {
			played.Published[e.Name] = append(played.Published[e.Name], entry.Value)
		}
	}
	if r.status == Succeeded {
		if err := payload.Decode(r.outcome.GetSucceeded(), &played.Output); err != nil {
			return nil, fmt.Errorf("quorustest: the output: %w", err)
		}
	}
	return played, nil
}

func valueOf(p *quorusv1.Payload) (value quorus.Value) {
	if p != nil {
		// Each payload fits a Value.
		_ = payload.Decode(p, &value)
	}
	return value
}

func failureOf(f *quorusv1.Failure) *quorus.Failure {
	if f == nil {
		return nil
	}
	return &quorus.Failure{Type: f.Type, Message: f.Message, Details: valueOf(f.Details), NonRetryable: f.NonRetryable, NothingDone: f.NothingDone}
}

const (
	rootID = "play"
	// These are as in a cluster.
	defaultAttempts   = 3
	maxJournalEntries = 25_000
)

// stage is what a run shares with its children.
type stage struct {
	ctx     context.Context
	options PlayOptions
	start   time.Time
	// signals were not received yet. The oldest is the first.
	signals  []Signal
	attempts int

	mu   sync.Mutex
	now  time.Time
	logs []string
}

// run does what a cluster does between the attempts of one function.
type run struct {
	*stage
	task  *journal.Playable
	input *quorusv1.Payload
	id    string
	// undo is set in a compensation, which is not cancelled.
	undo []*journal.Entry

	journal     []*journal.Entry
	checkpoint  *quorusv1.Payload
	status      Status
	outcome     *quorusv1.TaskOutcome
	undone      []string
	undoFailure *quorusv1.Failure
}

func (s *stage) newRun(task any, input *quorusv1.Payload, id string) (*run, error) {
	playable, err := journal.PlayableOf(task)
	return &run{stage: s, task: playable, input: input, id: id}, err
}

func (r *run) Store(_ context.Context, checkpoint *quorusv1.Payload, appended *quorusv1.JournalAppend) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.journal)+len(appended.GetEntries()) > maxJournalEntries {
		return fmt.Errorf("the journal would have more than %d entries", maxJournalEntries)
	}
	r.checkpoint, r.journal = cmp.Or(checkpoint, r.checkpoint), append(r.journal, appended.GetEntries()...)
	return nil
}

func (s *stage) Log(line string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.logs = append(s.logs, line)
}

func (s *stage) Now() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.now
}

func (*stage) Progress()                {}
func (*stage) AddUsage(string, float64) {}

func (r *run) isCancelled() bool {
	after := r.options.CancelAfter
	return r.undo == nil && (r.ctx.Err() != nil || after != 0 && !r.Now().Before(r.start.Add(after)))
}

func (r *run) play() (err error) {
	if r.status, err = r.attempt(); err != nil || r.status == Succeeded || r.status == Waiting {
		return err
	}
	undo := slices.DeleteFunc(slices.Clone(r.journal), func(entry *journal.Entry) bool { return entry.Undo == "" })
	if len(undo) == 0 {
		return nil
	}
	compensation := &run{stage: r.stage, task: r.task, input: r.input, id: r.id, undo: undo}
	if _, err := compensation.attempt(); err != nil {
		return err
	}
	if r.undoFailure = compensation.outcome.GetFailed(); r.undoFailure != nil {
		r.status = NeedsAttention
	}
	for i := range compensation.journal {
		r.undone = append(r.undone, undo[len(undo)-1-i].Name)
	}
	return nil
}

// attempt makes attempts until the task has ended.
func (r *run) attempt() (Status, error) {
	ctx, taskType, retry := r.ctx, r.task.Type, r.task.Retry
	if r.undo != nil {
		ctx, taskType, retry = context.WithoutCancel(ctx), taskType+".undo", nil
	}
	for number, failures := uint32(1), int32(0); !r.isCancelled(); number++ {
		limit := cmp.Or(r.options.MaxAttempts, 1000)
		if r.attempts++; r.attempts > limit {
			return "", fmt.Errorf("the function has not ended after %d attempts: set CancelAfter or MaxAttempts", limit)
		}
		outcome := r.task.Execute(ctx, &quorusv1.Task{
			Namespace: "default", Workflow: r.task.Type, RunId: r.id, RunUid: r.id, Step: "main", Type: taskType,
			Attempt: number, Token: uint64(r.attempts), IdempotencyKey: r.id + "/" + taskType,
			Input: r.input, Checkpoint: r.checkpoint, HasJournal: true, HasCompensation: true, Journal: slices.Clone(r.journal), Undo: r.undo,
		}, r)
		if r.isCancelled() {
			break
		}
		switch result := outcome.Result.(type) {
		case *quorusv1.TaskOutcome_Succeeded:
			r.outcome = outcome
			return Succeeded, nil
		case *quorusv1.TaskOutcome_Failed:
			failures++
			if f := result.Failed; f.NonRetryable || slices.Contains(retry.GetNonRetryable(), f.Type) || failures >= cmp.Or(retry.GetMaxAttempts(), defaultAttempts) {
				r.outcome = outcome
				return Failed, nil
			}
		case *quorusv1.TaskOutcome_Suspended:
			failures = 0
			wait, wake := result.Suspended, r.wake
			if wait.Child != "" {
				wake = r.child
			}
			ends, err := wake(wait)
			if err != nil || !ends {
				return Waiting, err
			}
			if !r.isCancelled() {
				wait.Entry.EndedAt = timestamppb.New(r.Now())
				r.journal = append(r.journal, wait.Entry)
			}
		}
	}
	return Cancelled, nil
}

// wake moves the clock to the end of a wait, and puts its result into the entry. It returns false if there is no end.
func (r *run) wake(wait *quorusv1.TaskSuspended) (ends bool, err error) {
	var end time.Time
	// earlier makes t the end, unless the wait has ended by then.
	earlier := func(t time.Time) bool {
		if t.Before(r.now) {
			t = r.now
		}
		if ends && t.After(end) {
			return false
		}
		end, ends = t, true
		return true
	}
	switch t := wait.Time.(type) {
	case *quorusv1.TaskSuspended_ForMs:
		earlier(r.now.Add(time.Duration(min(t.ForMs, (1<<63-1)/1_000_000)) * time.Millisecond))
	case *quorusv1.TaskSuspended_Until:
		earlier(t.Until.AsTime())
	}
	// Signals go only to the run that the test has started.
	i := slices.IndexFunc(r.signals, func(s Signal) bool { return r.id == rootID && slices.Contains(wait.Signals, s.Name) })
	if i >= 0 && earlier(r.start.Add(r.signals[i].After)) {
		signal := r.signals[i]
		r.signals = slices.Delete(r.signals, i, i+1)
		wait.Entry.Signal, wait.Entry.Sender = signal.Name, signal.Sender
		if wait.Entry.Value, err = payload.Encode(signal.Value); err != nil {
			return false, fmt.Errorf("the signal %q: %w", signal.Name, err)
		}
	}
	if r.options.CancelAfter != 0 {
		earlier(r.start.Add(r.options.CancelAfter))
	}
	if ends {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.now = end
	}
	return ends, nil
}

func (r *run) child(wait *quorusv1.TaskSuspended) (ends bool, err error) {
	task, declared := r.task.Children[wait.Child]
	if !declared {
		return false, fmt.Errorf("%q is not among the children of %q", wait.Child, r.task.Type)
	}
	for _, given := range r.options.Children {
		if given.Type() == wait.Child {
			task = given
		}
	}
	if task == nil {
		return false, fmt.Errorf("the workflow %q can't be played: put a task of this type into Children", wait.Child)
	}
	child, err := r.newRun(task, wait.ChildInput, fmt.Sprintf("%s-%d", r.id, len(r.journal)+1))
	if err == nil {
		err = child.play()
	}
	wait.Entry.ChildRunId, wait.Entry.Value, wait.Entry.Failure = child.id, child.outcome.GetSucceeded(), child.outcome.GetFailed()
	// A run that needs attention has not ended, so its parent goes on waiting.
	return child.status != Waiting && child.status != NeedsAttention, err
}
