package journal

import (
	"context"
	"slices"
	"strings"
	"time"

	"quorus.invalid/go/internal/crypt"
	"quorus.invalid/go/quorusv1"
)

// A Host stands in for the worker of an attempt that is played in memory.
type Host interface {
	Store(ctx context.Context, checkpoint *quorusv1.Payload, journal *quorusv1.JournalAppend) error
	Log(line string)
	Progress()
	AddUsage(unit string, amount float64)
	Now() time.Time
}

// A Playable is what package quorustest needs of a task.
type Playable struct {
	Type  string
	Retry *quorusv1.RetryPolicy
	// Holds is true if a failure is not undone.
	Holds bool
	// Children has a quorus.AnyTask for each name, or nil for a workflow.
	Children map[string]any
	// Execute executes an attempt of the task or of its undo. The end of ctx tells it to stop.
	Execute func(ctx context.Context, task *quorusv1.Task, host Host) *quorusv1.TaskOutcome
	// Replay executes no step. It returns the mistake that an attempt would end with, or nil.
	Replay func(ctx context.Context, recording *Recording) *quorusv1.Failure
}

// Unknown stands for the facts about an attempt that a [Recording] lacks, such as its idempotency key.
const Unknown = "unknown-in-a-replay"

// A Recording is a journal with all else that its function got.
type Recording struct {
	// Task has values that may be encrypted.
	Task *quorusv1.Task
	// Keys may be nil.
	Keys *crypt.Keys
	// Declared is false if the workflow is unknown, or the function has ended. Then all children and undos count as declared.
	Declared bool
	// Signals are those that the workflow lists.
	Signals []string
}

// AddOpenWait takes the fields of the event with the suspension. The code must get to that wait, which has no entry yet.
func (r *Recording) AddOpenWait(wait *Entry, signals string) {
	isBegin := func(e *Entry) bool { return e.Kind == kindBegin && callKey(e) == callKey(wait) }
	sinceRetry := r.Task.Journal
	for i, entry := range r.Task.Journal {
		if entry.Kind == kindRetry {
			sinceRetry = r.Task.Journal[i:]
		}
	}
	if wait.GetCall() == 0 || slices.ContainsFunc(sinceRetry, isBegin) {
		return
	}
	// The event has the signals of all open waits, and the name of a call may be cut.
	own := strings.Split(strings.TrimPrefix(wait.Name, "receive "), ", ")
	names := slices.DeleteFunc(strings.Split(signals, ", "), func(name string) bool { return !slices.Contains(own, name) })
	r.Task.Journal = append(r.Task.Journal, &Entry{
		Kind: kindBegin, Name: wait.Name, Call: wait.Call, After: wait.After, Fingerprint: wait.Fingerprint, Signal: strings.Join(names, ", "),
	})
}

// RecordingOf takes a *quorus.Run. It returns nil if the step has not begun. Package quorus sets it.
var RecordingOf func(ctx context.Context, run any, step string) (*Recording, error)

// PlayableOf takes a quorus.AnyTask. Package quorus sets it, so that it need not export its attempts.
var PlayableOf func(task any) (*Playable, error)
