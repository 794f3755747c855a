package quorus

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"quorus.invalid/go/internal/journal"
	"quorus.invalid/go/internal/payload"
	"quorus.invalid/go/quorusv1"
)

const (
	kindStep    = quorusv1.JournalKind_JOURNAL_KIND_STEP
	kindWait    = quorusv1.JournalKind_JOURNAL_KIND_WAIT
	kindPublish = quorusv1.JournalKind_JOURNAL_KIND_PUBLISH
	kindBegin   = quorusv1.JournalKind_JOURNAL_KIND_BEGIN

	maxCallNameBytes = 200
)

// ErrSuspended is the error of calls after a suspension, and the cause of the end of the function's context.
// Only deferred calls and plain goroutines get it; see [Sleep]. The task is suspended whatever they do with it.
var ErrSuspended = journal.ErrSuspended

// ErrStepInterrupted matches the [StepError] of a step that is [AtMostOnce], and that an earlier attempt has begun.
var ErrStepInterrupted = errors.New("an earlier attempt has begun the step")

// A StepError says that a step has failed.
//
// It does not wrap the error of the step, because later attempts could not get that. Decide by Type: that of the
// step's [TaskError], or "Panic", "Canceled", "DeadlineExceeded" or "Error". [errors.Is] finds the two errors of
// package context. A function that returns a StepError fails like the step.
type StepError struct {
	// Step is the name of the call.
	Step    string
	Type    string
	Message string
	// Details are those of the step's [TaskError], or null.
	Details Value

	failure  *quorusv1.Failure
	recorded func() bool
}

func (e *StepError) Error() string {
	if e.Type == "Error" {
		return e.Message
	}
	return joinTexts(e.Type, e.Message)
}

// Is reports whether the step has failed with target, if that is [ErrStepInterrupted] or an error of package context.
func (e *StepError) Is(target error) bool { return target != nil && recordedErrors[e.Type] == target }

// Unwrap returns the failure as a [TaskError].
func (e *StepError) Unwrap() error {
	return &TaskError{
		Type: e.Type, Message: e.Message, Details: detailsOrNil(e.Details),
		NonRetryable: e.failure.GetNonRetryable(), NothingDone: e.failure.GetNothingDone(),
		RetryAfter: time.Duration(e.failure.GetRetryAfterMs()) * time.Millisecond,
	}
}

func detailsOrNil(details Value) any {
	if len(details.Data) == 0 {
		return nil
	}
	return details
}

// durableAttempt returns the attempt of a call, and the masked name.
func durableAttempt(ctx context.Context, what, name string) (*attempt, string, error) {
	a := attemptOf(ctx)
	switch {
	case a == nil:
		return nil, "", ErrNoAttempt
	case name == "" || !utf8.ValidString(name):
		return nil, "", a.fail(journal.Invalid("%s needs a name in UTF-8", what))
	case a.durable.ownCheckpoint.Load():
		return nil, "", a.fail(errMixed)
	}
	return a, a.mask.Text(name), nil
}

// call returns the end of a call. Only a child run's has a failure.
func (a *attempt) call(ctx context.Context, request journal.Request) (journal.Result, error) {
	result, err := a.durable.journal.Call(ctx, request)
	return result, a.errorOf(result, err)
}

func (a *attempt) errorOf(result journal.Result, refusal error) error {
	if refusal != nil {
		return publicError(refusal)
	}
	if f := result.Failure; f != nil && result.Kind == kindStep {
		return &StepError{result.Name, f.Type, f.Message, a.detailsOf(f), f, result.Recorded}
	}
	return nil
}

func (a *attempt) detailsOf(failure *quorusv1.Failure) Value {
	// The attempt began only after all details were decrypted once.
	details, _ := a.keys.Decrypt(failure.Details)
	return Value{Data: bytes.Clone(details.GetData()), Encoding: strings.TrimPrefix(details.GetEncoding(), "json")}
}

// A StepOption is an option of [Step].
type StepOption int

// AtMostOnce records that the step begins. If a later attempt finds that without a result, it does not call the step,
// and the error matches [ErrStepInterrupted]. An error of the step itself is not retried.
const AtMostOnce StepOption = 1

// Step calls fn, and records its result in the task's journal. Later attempts get that result without the call.
// So the function of a task can go on where an earlier attempt has stopped.
//
// All attempts must make the same calls in the same order. Put what may differ into a step, such as a query or a
// random number. Each step of a function or a branch needs a name of its own, so in a loop, put the item into it.
// Steps may run side by side with [Go], or in plain goroutines.
//
// fn is called at least once, on the calling goroutine, and can't make calls itself. The result comes back through
// JSON, also in the first attempt. If JSON can't hold the type T, the task fails before fn is called.
//
// If fn fails or panics, the error is a [StepError]. It is recorded only if the function goes on with another call
// or succeeds. Otherwise a retry of the task calls fn again. Any other error means that the attempt is ending.
// So does a panic of fn in a [Repairable] function, unless the step is [AtMostOnce].
func Step[T any](ctx context.Context, name string, fn func(context.Context) (T, error), options ...StepOption) (T, error) {
	return step(ctx, stepRequest(name, options), fn, nil)
}

func stepRequest(name string, options []StepOption) journal.Request {
	once := slices.Contains(options, AtMostOnce)
	return journal.Request{Name: name, Once: true, Begins: once, AtMostOnce: once}
}

// StepWithUndo is [Step] with a function that undoes it when the run is compensated.
// The task must have the option [WithUndo].
//
// A step without a result is in doubt. It is undone only if it is [AtMostOnce], or its function is [Repairable];
// see [Undoing]. Otherwise use [AddUndo].
func StepWithUndo[T any](ctx context.Context, name string, fn func(context.Context) (T, error), undo *Undo[T], options ...StepOption) (T, error) {
	request := stepRequest(name, options)
	if a := attemptOf(ctx); a != nil && a.durable.repairable {
		request.Begins = true
	}
	return step(ctx, request, fn, cmp.Or(undo.undoDefinition(), &undoDefinition{}))
}

// AddUndo records how the step with this name is undone, before it begins. So it is also undone if it fails or its
// worker dies. undo gets value in place of a result. The step may have had no effect.
func AddUndo[T any](ctx context.Context, name string, undo *Undo[T], value T) error {
	given := func(context.Context) (T, error) { return value, nil }
	_, err := step(ctx, stepRequest("begin "+name, nil), given, cmp.Or(undo.undoDefinition(), &undoDefinition{}))
	return err
}

// Do is [Step] for a function without a result.
func Do(ctx context.Context, name string, fn func(context.Context) error, options ...StepOption) error {
	var withResult func(context.Context) (Value, error)
	if fn != nil {
		withResult = func(ctx context.Context) (Value, error) { return Value{}, fn(ctx) }
	}
	_, err := Step(ctx, name, withResult, options...)
	return err
}

func step[T any](ctx context.Context, request journal.Request, fn func(context.Context) (T, error), undo *undoDefinition) (result T, err error) {
	a, name, err := durableAttempt(ctx, "a step", request.Name)
	if err != nil {
		return result, err
	}
	if fn == nil {
		return result, a.fail(journal.Invalid("the step `%s` needs a function", name))
	}
	if err := payload.CheckType(reflect.TypeFor[T]()); err != nil {
		return result, a.fail(journal.Invalid("the result of the step `%s`: %v", name, err))
	}
	request.Kind, request.Name = kindStep, name
	if undo != nil {
		if err := a.checkUndo(name, undo); err != nil {
			return result, a.fail(err)
		}
		request.Undo = undo.name
	}
	called := false
	request.Execute = func(ctx context.Context) (*quorusv1.Payload, error) {
		called = true
		value, err := fn(ctx)
		if err = withoutTypedNil(err); err != nil {
			if a.releases(err) {
				return nil, a.fail(ErrReleased)
			}
			a.log(fmt.Sprintf("the step `%s` has failed: %v", name, err))
			if own, ok := err.(*TaskError); ok && own.isMistake && a.durable.repairable {
				return nil, a.fail(own)
			}
			return nil, err
		}
		return a.encodeResult(name, value)
	}
	entry, err := a.call(ctx, request)
	if err != nil {
		if !called {
			a.logRefusal(ctx, name, err)
		}
		return result, err
	}
	if err := payload.Decode(entry.Value, &result); err != nil {
		return *new(T), a.fail(journal.Invalid("the recorded result of the step `%s` does not fit its type: %v", name, err))
	}
	return result, nil
}

func (a *attempt) logRefusal(ctx context.Context, name string, err error) {
	remedy := "Only a function with the option TidyUp can call steps after that"
	if a.durable.journal.Tidying() {
		remedy = "To tidy up, give the step a context from context.WithoutCancel"
	} else if !errors.Is(a.stopCause(), ErrCancelled) {
		return
	} else if a.def.durable.tidyUp {
		remedy = "The function tidies up in its next attempt"
	}
	if errors.Is(err, context.Canceled) && !Replaying(ctx) {
		a.log(fmt.Sprintf("the step `%s` is not called, because the task was cancelled. %s", name, remedy))
	}
}

func (a *attempt) encodeResult(name string, value any) (*quorusv1.Payload, error) {
	plain, err := payload.Encode(value)
	if err != nil {
		return nil, a.mistake(&TaskError{Type: "InvalidOutput", Message: fmt.Sprintf("the result of the step `%s`", name), Err: err, NonRetryable: true})
	}
	masked := a.mask.Payload(plain)
	if !bytes.Equal(masked.Data, plain.Data) {
		a.log(fmt.Sprintf("the result of the step `%s` has a secret, which is masked", name))
	}
	return masked, nil
}

// Now returns the time in UTC. It is recorded as a step, so each attempt gets the same.
func Now(ctx context.Context) (now time.Time, err error) {
	a, name, err := durableAttempt(ctx, "Now", "now")
	if err != nil {
		return now, err
	}
	entry, err := a.call(ctx, journal.Request{Kind: kindStep, Name: name, Execute: func(context.Context) (*quorusv1.Payload, error) {
		return payload.Encode(a.durable.now().UTC())
	}})
	if err == nil {
		err = payload.Decode(entry.Value, &now)
	}
	return now, err
}

// Publish stores a value that callers can read with [Run.State] and [Run.Follow].
func Publish(ctx context.Context, name string, value any) error {
	a, name, err := durableAttempt(ctx, "a published value", name)
	if err != nil {
		return err
	}
	if len(name) > maxCallNameBytes {
		return a.fail(journal.Invalid("the name of a published value has more than %d bytes", maxCallNameBytes))
	}
	encoded, err := a.encode(value)
	if err != nil {
		return a.fail(journal.Invalid("the published value `%s`: %v", name, err))
	}
	execute := func(context.Context) (*quorusv1.Payload, error) { return encoded, nil }
	_, err = a.call(ctx, journal.Request{Kind: kindPublish, Name: name, Execute: execute})
	return err
}

// Patched reports whether this run takes the new way of a change of the code. It is false in a run that had passed this
// place before the change, and stays the same for a name. Only the function itself may ask, not another goroutine.
func Patched(ctx context.Context, name string) bool {
	a, name, err := durableAttempt(ctx, "Patched", name)
	if err != nil {
		return false
	}
	if len(name) > maxCallNameBytes {
		_ = a.fail(journal.Invalid("the name of a patch has more than %d bytes", maxCallNameBytes))
		return false
	}
	return a.durable.journal.Patched(ctx, name)
}

// Replaying reports whether the function repeats code that an earlier attempt has run. Meanwhile, [Logger] and
// [AddUsage] have no effect outside of steps. Use it for your own metrics and logs, and never to choose a call.
func Replaying(ctx context.Context) bool {
	a := attemptOf(ctx)
	return a != nil && a.durable.journal != nil && a.durable.journal.Replaying(ctx)
}

// continuation is the error with which a function asks for its next round. Its input is sealed.
type continuation struct{ input *quorusv1.Payload }

func (*continuation) Error() string {
	return "the function continues with a new input, if it returns this error"
}

// ContinueWith returns an error. A function that returns it begins again with this input, an empty journal and a new
// idempotency key. Unread signals and published values stay. Open child runs are cancelled.
func ContinueWith(ctx context.Context, input any) error {
	a, _, err := durableAttempt(ctx, "ContinueWith", "continue")
	if err != nil {
		return err
	}
	_, sealed, err := a.sealInput(input)
	if err != nil {
		return a.fail(journal.Invalid("the input of the next round: %v", err))
	}
	a.durable.askedToContinue.Store(true)
	return &continuation{sealed}
}
