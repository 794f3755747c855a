package journal

import (
	"context"
	"time"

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
	// Children has a quorus.AnyTask for each name, or nil for a workflow.
	Children map[string]any
	// Execute executes an attempt of the task or of its undo. The end of ctx tells it to stop.
	Execute func(ctx context.Context, task *quorusv1.Task, host Host) *quorusv1.TaskOutcome
}

// PlayableOf takes a quorus.AnyTask. Package quorus sets it, so that it need not export its attempts.
var PlayableOf func(task any) (*Playable, error)
