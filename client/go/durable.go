package quorus

import (
	"context"

	"quorus.invalid/go/quorusv1"
)

// durableOptions are the options of a task that concern durable functions.
type durableOptions struct{}

// durableState is the journal of an attempt.
type durableState struct{}

// undoTask returns the task that undoes the steps of d, or nil.
func (d *definition) undoTask() *definition { return nil }

// runFunction calls main, and returns its output before it is masked. The error may be a *suspension.
func (a *attempt) runFunction(ctx context.Context, main func(context.Context) (*quorusv1.Payload, error)) (output *quorusv1.Payload, err error) {
	err = guarded(func() (err error) {
		output, err = main(ctx)
		return err
	})
	return output, err
}

// beforeCheckpoint returns an error if the function may not store a checkpoint of its own.
func (a *attempt) beforeCheckpoint() error { return nil }

// needsUndo reports whether the journal has a step that a compensation must undo.
func (a *attempt) needsUndo() bool { return false }

// isRecorded reports whether err is a failure that the journal has.
func (a *attempt) isRecorded(err error) bool { return false }
