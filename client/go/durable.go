package quorus

// This file connects an attempt with its journal. The rules are in internal/journal.

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"quorus.invalid/go/internal/crypt"
	"quorus.invalid/go/internal/journal"
	"quorus.invalid/go/internal/secret"
	"quorus.invalid/go/internal/session"
	"quorus.invalid/go/quorusv1"
)

const (
	maxAppendBytes = 3 << 20
	// entryOverhead covers the bytes around an entry in an append.
	entryOverhead   = 64
	journalPatience = 10 * time.Second
	suspensionDelay = 25 * time.Millisecond
)

var errMixed = journal.Invalid("a task can't use both Checkpoint and the calls of a durable function, such as Step")

// durableState is the journal of an attempt.
type durableState struct {
	journal       *journal.Journal
	now           func() time.Time
	ownCheckpoint atomic.Bool
	// needsUndo is known when the function has ended.
	needsUndo bool
	// repairable is true if the function has that option, or an earlier attempt had it.
	repairable      bool
	askedToContinue atomic.Bool
	// onlyReplay is true in a test that executes no step. declaresAll is true if that knows no workflow.
	onlyReplay, declaresAll bool
	// signals are those that the workflow lists. Only such a test knows them.
	signals []string
}

func (a *attempt) isRepairable() bool {
	return a.def.durable.repairable || slices.ContainsFunc(a.task.Journal, (*journal.Entry).GetRepairable)
}

// runFunction calls main, and returns its output before it is masked. The error may be a *suspension or a
// *continuation.
func (a *attempt) runFunction(ctx context.Context, main func(context.Context) (*quorusv1.Payload, error)) (*quorusv1.Payload, error) {
	config := journal.Config{
		Append: a.appendEntries, Failure: a.stepFailure,
		Now: time.Now, Log: a.log, Ended: ErrNoAttempt, Patience: journalPatience, Settle: suspensionDelay,
		Repairable: a.durable.repairable, TidiesUp: a.def.durable.tidyUp,
		OnlyReplay: a.durable.onlyReplay, Cancelled: ErrCancelled, Poller: a.poller(),
	}
	if played, ok := a.host.(journal.Host); ok {
		config.Now, config.CountGoroutines = played.Now, true
	}
	var err error
	if config.Entries, err = a.decryptEntries(a.task.Journal); err != nil {
		return nil, err
	}
	if a.lastCheckpoint != nil {
		var hasSteps bool
		config.Older, hasSteps = journal.ParseOlder(a.lastCheckpoint.Data)
		a.durable.ownCheckpoint.Store(!hasSteps)
	}
	a.durable.now, a.durable.journal = config.Now, journal.New(config)
	ending := a.durable.journal.Run(ctx, func(ctx context.Context) (any, error) {
		output, err := main(ctx)
		if a.durable.askedToContinue.Load() {
			// For the journal, this is a result.
			if next, ok := errors.AsType[*continuation](err); ok {
				return next, nil
			}
			if err == nil {
				a.log("the function does not continue, because it has not returned the error of ContinueWith")
			}
		}
		return output, err
	})
	a.durable.needsUndo = ending.NeedsUndo
	err = withoutTypedNil(publicError(ending.Err))
	_, crashed := err.(*panicError)
	switch {
	case ending.Suspended != nil:
		return nil, &suspension{ending.Suspended}
	case ending.Interrupted && !crashed && !errors.Is(err, ErrNothingDone):
		// A function that takes the stop for a failure of its step would end in another way than without the stop.
		return nil, context.Cause(ctx)
	case a.durable.onlyReplay && errors.Is(err, ErrNoAttempt):
		// The replay has refused a new call.
		return nil, &suspension{}
	case ending.Missed != "" && (a.durable.repairable || a.durable.onlyReplay) && !a.blocks(err) && !errors.Is(err, ErrReleased):
		message := fmt.Sprintf("the function has failed without calling `%s`, which an earlier attempt recorded: %v", ending.Missed, err)
		return nil, publicError(&journal.Mistake{Type: "StepOrderChanged", Message: message})
	case err != nil:
		return nil, err
	}
	if next, ok := ending.Value.(*continuation); ok {
		return nil, next
	}
	return ending.Value.(*quorusv1.Payload), nil
}

// poller returns nil if the host can't poll.
func (a *attempt) poller() *journal.Poller {
	host, ok := a.host.(*session.Attempt)
	if !ok {
		return nil
	}
	poller := &journal.Poller{
		Send:    func(ctx context.Context, poll *quorusv1.JournalAppend) error { return host.Store(ctx, nil, poll) },
		Answers: host.Answers(), Decrypt: a.decryptEntries, Stopping: a.stopping,
	}
	if timeout := a.timeout(); timeout > 0 {
		poller.Until = time.Now().Add(timeout / 2)
	}
	return poller
}

// blocks reports whether the function ends with an error that other code can repair.
func (a *attempt) blocks(err error) bool {
	own, _ := errors.AsType[*TaskError](err)
	if _, crashed := errors.AsType[*panicError](err); own == nil && !crashed {
		return a.durable.repairable && !errors.Is(err, ErrNothingDone) && !errors.Is(err, ErrReleased)
	}
	return (own == nil || own.isMistake) && (a.durable.repairable || a.durable.onlyReplay)
}

// mistake marks an error that other code can repair. A repairable function can't catch it.
func (a *attempt) mistake(err *TaskError) error {
	if err.isMistake = true; a.durable.repairable {
		return a.fail(err)
	}
	return err
}

// publicError converts the errors of package journal.
func publicError(err error) error {
	switch e := err.(type) {
	case *journal.Mistake:
		return &TaskError{Type: e.Type, Message: e.Message, NonRetryable: !e.Retryable, isMistake: true}
	case *journal.Panic:
		crash := panicErrorOf(e.Value)
		crash.stack = string(e.Stack)
		return crash
	}
	return err
}

func (a *attempt) decryptEntries(entries []*journal.Entry) ([]*journal.Entry, error) {
	if a.keys == nil {
		for _, entry := range entries {
			if entry.Kind == kindStep && crypt.IsWhole(entry.Value) && !journal.IsPlain(entry) {
				return nil, decryptionFailed(errors.New("the journal is encrypted, and this worker has no keys"))
			}
		}
		return entries, nil
	}
	plain := make([]*journal.Entry, len(entries))
	for i, entry := range entries {
		value, err := a.keys.Decrypt(entry.Value)
		if err == nil {
			_, err = a.keys.Decrypt(entry.Failure.GetDetails())
		}
		if err != nil {
			return nil, decryptionFailed(err)
		}
		plain[i] = withValue(entry, value)
	}
	return plain, nil
}

func withValue(entry *journal.Entry, value *quorusv1.Payload) *journal.Entry {
	if entry.Value == value {
		return entry
	}
	entry = proto.CloneOf(entry)
	entry.Value = value
	return entry
}

// appendEntries also works after the attempt was told to stop: a step that has ended must be recorded.
func (a *attempt) appendEntries(offset int, entries []*journal.Entry) error {
	var batch []*journal.Entry
	size := 0
	send := func() error {
		if len(batch) == 0 {
			return nil
		}
		next := &quorusv1.JournalAppend{Offset: uint32(offset), Entries: batch}
		offset, batch, size = offset+len(batch), nil, 0
		return a.store(context.WithoutCancel(a.ctx), nil, next)
	}
	for _, entry := range entries {
		// The input of a child run and a reply are sealed already.
		if entry.Value != nil && entry.Kind != kindBegin && entry.SignalId == "" {
			sealed, err := a.seal(entry.Value, fmt.Sprintf("the result of `%s`", entry.Name), entry.Kind == kindStep)
			if err != nil {
				if err := send(); err != nil {
					return err
				}
				return refusal(err)
			}
			isEncrypted := !crypt.IsWhole(entry.Value) && crypt.IsWhole(sealed)
			if entry = withValue(entry, sealed); isEncrypted {
				entry.Fingerprint = journal.AsEncrypted(entry.Fingerprint)
			}
		}
		bytes := proto.Size(entry) + entryOverhead
		if size+bytes > maxAppendBytes {
			if err := send(); err != nil {
				return err
			}
		}
		batch, size = append(batch, entry), size+bytes
	}
	return send()
}

// recordedErrors keep their identity in the journal, by the type of their failure.
var recordedErrors = map[string]error{
	"Canceled": context.Canceled, "DeadlineExceeded": context.DeadlineExceeded, "StepInterrupted": ErrStepInterrupted,
}

func (a *attempt) stepFailure(err error) *quorusv1.Failure {
	err = withoutTypedNil(publicError(err))
	if crash, ok := err.(*panicError); ok {
		a.log(crash.message + "\n" + crash.stack)
	}
	failure := a.failureOf(err)
	for _, name := range []string{"DeadlineExceeded", "Canceled"} {
		if failure.Type == "Error" && errors.Is(err, recordedErrors[name]) {
			failure.Type = name
		}
	}
	return failure
}

// beforeCheckpoint returns an error if the function may not store a checkpoint of its own.
func (a *attempt) beforeCheckpoint() error {
	a.durable.ownCheckpoint.Store(true)
	if j := a.durable.journal; j != nil && j.Used() {
		return a.fail(errMixed)
	}
	return nil
}

// fail fails the attempt, even if the function ignores the error that this returns.
func (a *attempt) fail(mistake error) error { return publicError(a.durable.journal.Fail(mistake)) }

// needsUndo reports whether the journal has a step that a compensation must undo.
func (a *attempt) needsUndo() bool {
	for _, entry := range a.task.Journal {
		if entry.Undo != "" {
			return true
		}
	}
	return a.durable.needsUndo
}

// isRecorded reports whether err is a failure that the journal has.
func (a *attempt) isRecorded(err error) bool {
	failed, _ := errors.AsType[*StepError](err)
	return failed != nil && failed.recorded != nil && failed.recorded()
}

func init() {
	journal.PlayableOf = func(given any) (*journal.Playable, error) {
		task, _ := given.(AnyTask)
		tasks, err := definitionsOf([]AnyTask{task})
		if err != nil {
			return nil, err
		}
		options := task.definition().durable
		playable := &journal.Playable{Type: task.Type(), Retry: options.retry.message(), Holds: options.holds, Children: map[string]any{}}
		for _, child := range options.children {
			playable.Children[child.name] = child.task
		}
		shared := &tools{tasks: tasks, secrets: &secret.Store{}, logger: slog.New(slog.DiscardHandler)}
		playable.Execute = func(ctx context.Context, task *quorusv1.Task, host journal.Host) *quorusv1.TaskOutcome {
			return newAttempt(ctx, task, host, shared).execute()
		}
		playable.Replay = func(ctx context.Context, recording *journal.Recording) *quorusv1.Failure {
			return replay(ctx, *shared, recording)
		}
		return playable, nil
	}
}
