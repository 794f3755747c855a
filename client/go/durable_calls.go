package quorus

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/timestamppb"

	"quorus.invalid/go/internal/journal"
	"quorus.invalid/go/internal/payload"
	"quorus.invalid/go/quorusv1"
)

const (
	kindStep    = quorusv1.JournalKind_JOURNAL_KIND_STEP
	kindWait    = quorusv1.JournalKind_JOURNAL_KIND_WAIT
	kindPublish = quorusv1.JournalKind_JOURNAL_KIND_PUBLISH

	maxCallNameBytes = 200
	maxSignalNames   = 16
)

// ErrSuspended is the error of calls after a suspension, and the cause of the end of the function's context.
// Only deferred calls and plain goroutines get it; see [Sleep]. The task is suspended whatever they do with it.
var ErrSuspended = journal.ErrSuspended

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

// Is reports whether the step has failed with target, if that is an error of package context.
func (e *StepError) Is(target error) bool { return target != nil && contextErrors[e.Type] == target }

// Unwrap returns the failure as a [TaskError].
func (e *StepError) Unwrap() error {
	return &TaskError{
		Type: e.Type, Message: e.Message, Details: detailsOrNil(e.Details),
		NonRetryable: e.failure.GetNonRetryable(), NothingDone: e.failure.GetNothingDone(),
		RetryAfter: time.Duration(e.failure.GetRetryAfterMs()) * time.Millisecond,
	}
}

// A ChildError says that a child run has failed or was stopped.
type ChildError struct {
	RunID   string
	Type    string
	Message string
	Details Value
}

func (e *ChildError) Error() string { return joinTexts(e.Type, e.Message) }

// Unwrap returns the failure as a [TaskError]. It is not retried, because another attempt gets the same answer.
func (e *ChildError) Unwrap() error {
	return &TaskError{Type: e.Type, Message: e.Message, Details: detailsOrNil(e.Details), NonRetryable: true}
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

// call returns the entry of a call. Only a child run's has a failure.
func (a *attempt) call(ctx context.Context, request journal.Request) (*journal.Entry, error) {
	result, err := a.durable.journal.Call(ctx, request)
	if err != nil {
		return nil, publicError(err)
	}
	if f := result.Failure; f != nil && result.Kind == kindStep {
		return nil, &StepError{result.Name, f.Type, f.Message, a.detailsOf(f), f, result.Recorded}
	}
	return result.Entry, nil
}

func (a *attempt) detailsOf(failure *quorusv1.Failure) Value {
	// The attempt began only after all details were decrypted once.
	details, _ := a.keys.Decrypt(failure.Details)
	return Value{Data: bytes.Clone(details.GetData()), Encoding: strings.TrimPrefix(details.GetEncoding(), "json")}
}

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
func Step[T any](ctx context.Context, name string, fn func(context.Context) (T, error)) (T, error) {
	return step(ctx, journal.Request{Name: name, Once: true}, fn, nil)
}

// StepWithUndo is [Step] with a function that undoes it when the run is compensated.
// The task must have the option [WithUndo]. A step without a result is not undone; see [AddUndo].
func StepWithUndo[T any](ctx context.Context, name string, fn func(context.Context) (T, error), undo *Undo[T]) (T, error) {
	if undo == nil {
		undo = &Undo[T]{}
	}
	return step(ctx, journal.Request{Name: name, Once: true}, fn, &undo.def)
}

// AddUndo records how the step with this name is undone, before it begins. So it is also undone if it fails or its
// worker dies. undo gets value in place of a result. The step may have had no effect.
func AddUndo[T any](ctx context.Context, name string, undo *Undo[T], value T) error {
	_, err := StepWithUndo(ctx, "begin "+name, func(context.Context) (T, error) { return value, nil }, undo)
	return err
}

// Do is [Step] for a function without a result.
func Do(ctx context.Context, name string, fn func(context.Context) error) error {
	var withResult func(context.Context) (Value, error)
	if fn != nil {
		withResult = func(ctx context.Context) (Value, error) { return Value{}, fn(ctx) }
	}
	_, err := Step(ctx, name, withResult)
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
	request.Execute = func(ctx context.Context) (*quorusv1.Payload, error) {
		value, err := fn(ctx)
		if err = withoutTypedNil(err); err != nil {
			if a.releases(err) {
				return nil, a.fail(ErrReleased)
			}
			a.log(fmt.Sprintf("the step `%s` has failed: %v", name, err))
			return nil, err
		}
		return a.encodeResult(name, value)
	}
	entry, err := a.call(ctx, request)
	if err != nil {
		return result, err
	}
	if err := payload.Decode(entry.Value, &result); err != nil {
		return *new(T), a.fail(journal.Invalid("the recorded result of the step `%s` does not fit its type: %v", name, err))
	}
	return result, nil
}

func (a *attempt) encodeResult(name string, value any) (*quorusv1.Payload, error) {
	plain, err := payload.Encode(value)
	if err == nil && !a.task.HasJournal && !payload.IsJSON(plain) {
		err = errors.New("a value that is not JSON needs a cluster of format 5")
	}
	if err != nil {
		return nil, &TaskError{Type: "InvalidOutput", Message: fmt.Sprintf("the result of the step `%s`", name), Err: err, NonRetryable: true}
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

// Sleep suspends the task for a time, which counts from the suspension. Meanwhile the task needs no worker.
//
// A wait does not return in the attempt that begins it. When no step runs any more, it ends its goroutine with
// [runtime.Goexit], so deferred functions run, and the function's context ends. A later attempt runs the function
// again, and then the wait returns at once. In a plain goroutine, the wait returns [ErrSuspended] instead.
//
// A function has one wait at a time. A deadline of ctx can't end a suspension.
func Sleep(ctx context.Context, d time.Duration) error {
	_, _, err := wait(ctx, waitFor(d), nil)
	return err
}

// SleepUntil is [Sleep] until a time, by the clock of the cluster.
func SleepUntil(ctx context.Context, t time.Time) error {
	_, _, err := wait(ctx, waitUntil(t), nil)
	return err
}

// A Signal is what [Receive] has received.
type Signal struct {
	Name   string
	Sender string
	Value  Value
}

// Receive waits like [Sleep] for the oldest signal with one of these names, also one that has come before.
func Receive(ctx context.Context, names ...string) (Signal, error) {
	signal, _, err := wait(ctx, &quorusv1.TaskSuspended{}, append([]string{}, names...))
	return signal, err
}

// ReceiveTimeout is [Receive] for at most this time. If no signal has come by then, received is false.
func ReceiveTimeout(ctx context.Context, d time.Duration, names ...string) (signal Signal, received bool, err error) {
	return wait(ctx, waitFor(d), append([]string{}, names...))
}

// ReceiveUntil is [ReceiveTimeout] with a time.
func ReceiveUntil(ctx context.Context, t time.Time, names ...string) (signal Signal, received bool, err error) {
	return wait(ctx, waitUntil(t), append([]string{}, names...))
}

func waitFor(d time.Duration) *quorusv1.TaskSuspended {
	return &quorusv1.TaskSuspended{Time: &quorusv1.TaskSuspended_ForMs{ForMs: (uint64(max(d, 0)) + 999_999) / 1_000_000}}
}

func waitUntil(t time.Time) *quorusv1.TaskSuspended {
	// Nodes refuse a time before 1970. It has passed, like the first time that they take.
	if t.Unix() < 0 {
		t = time.Unix(0, 0)
	}
	return &quorusv1.TaskSuspended{Time: &quorusv1.TaskSuspended_Until{Until: timestamppb.New(t)}}
}

// wait takes nil for signals if it waits only for a time.
func wait(ctx context.Context, end *quorusv1.TaskSuspended, signals []string) (signal Signal, received bool, err error) {
	a, name, err := durableAttempt(ctx, "a wait", "wait")
	if err != nil {
		return signal, false, err
	}
	if until := end.GetUntil(); until != nil && !until.IsValid() {
		return signal, false, a.fail(journal.Invalid("a wait can't end after the year 9999"))
	}
	if signals != nil {
		if len(signals) == 0 || len(signals) > maxSignalNames {
			return signal, false, a.fail(journal.Invalid("Receive has %d names, expected 1 to %d", len(signals), maxSignalNames))
		}
		for i := range signals {
			if _, signals[i], err = durableAttempt(ctx, "a signal", signals[i]); err != nil {
				return signal, false, err
			}
		}
		end.Signals, name = signals, "receive "+strings.Join(signals, ", ")
	}
	entry, err := a.call(ctx, journal.Request{Kind: kindWait, Name: name, Wait: end})
	if err != nil || entry.Signal == "" {
		return signal, false, err
	}
	signal = Signal{Name: entry.Signal, Sender: entry.Sender}
	err = payload.Decode(entry.Value, &signal.Value)
	return signal, true, err
}

// Child starts a child run of a workflow, and waits like [Sleep] for its output. If the run does not succeed,
// the error is a [ChildError]. The workflow must be among the task's children; see [WithChildWorkflows].
//
// The input must be the same in each attempt, and can have no secret: the child's definition must name that itself.
func Child[Out any](ctx context.Context, workflow string, input any) (output Out, err error) {
	a, workflow, err := durableAttempt(ctx, "a child", workflow)
	if err != nil {
		return output, err
	}
	if err := payload.CheckReadable(reflect.TypeFor[Out]()); err != nil {
		return output, a.fail(journal.Invalid("the output of the child `%s`: %v", workflow, err))
	}
	request := journal.Request{Kind: kindWait, Name: "child " + workflow, Wait: &quorusv1.TaskSuspended{Child: workflow}}
	plain, err := payload.Encode(input)
	if err == nil && !bytes.Equal(a.mask.Payload(plain).Data, plain.Data) {
		err = errors.New("it has a secret; the child's definition must name the secret itself")
	}
	if err == nil {
		request.Wait.ChildInput, err = a.seal(plain, "it", false)
	}
	if err != nil {
		return output, a.fail(journal.Invalid("the input of the child `%s`: %v", workflow, err))
	}
	// A plain checksum of a short value would reveal it.
	request.InputKey, request.Input = a.keys.Digest(plain.Data, a.task.RunUid)
	entry, err := a.call(ctx, request)
	if err != nil {
		return output, err
	}
	if f := entry.Failure; f != nil {
		return output, &ChildError{RunID: entry.ChildRunId, Type: f.Type, Message: f.Message, Details: a.detailsOf(f)}
	}
	if err := payload.Decode(entry.Value, &output); err != nil {
		return *new(Out), &TaskError{Type: "InvalidOutput", Message: fmt.Sprintf("the output of the child `%s`", workflow), Err: err, NonRetryable: true}
	}
	return output, nil
}

// Child runs the task alone as a child run; see the function [Child]. It must be among [WithChildren] of the caller.
func (t *Task[In, Out]) Child(ctx context.Context, input In) (Out, error) {
	return Child[Out](ctx, t.Type(), input)
}

// A Future is the result of a function that [Go] has started.
type Future[T any] struct {
	branch *journal.Branch
	// err says why there is no branch.
	err error
}

// Go calls fn in a new goroutine, as a branch of the durable function. The calls of each branch are matched on their
// own, so branches may use the same names for their steps. Pass values between branches only through their futures.
//
// Like a step, each branch needs a name of its own. A panic in fn fails the attempt. When the function of
// the task returns, running steps end and are recorded, but no further step begins.
func Go[T any](ctx context.Context, name string, fn func(context.Context) (T, error)) *Future[T] {
	a, name, err := durableAttempt(ctx, "a branch", name)
	if err != nil {
		return &Future[T]{err: err}
	}
	return &Future[T]{branch: a.durable.journal.Go(ctx, name, func(ctx context.Context) (any, error) { return fn(ctx) })}
}

// Wait returns the result of the branch when that has ended. ctx is the context of the caller. Its end does not end
// the wait: to stop a branch, cancel the context that [Go] got.
func (f *Future[T]) Wait(ctx context.Context) (result T, err error) {
	if f.branch == nil {
		return result, f.err
	}
	value, err := f.branch.Wait(ctx)
	result, _ = value.(T)
	return result, publicError(err)
}

// Race returns the index of the future that ends first, with a result or an error. The winner is recorded, so each
// attempt gets the same. The others go on.
//
// Race can't limit the time of a step with [Sleep], because a wait begins only when no step runs.
// Use [context.WithTimeout] for that, and [ReceiveTimeout] for a signal.
func Race[T any](ctx context.Context, futures ...*Future[T]) (int, error) {
	a, _, err := durableAttempt(ctx, "a race", "race")
	if err != nil {
		return 0, err
	}
	branches := make([]*journal.Branch, len(futures))
	for i, future := range futures {
		if future != nil {
			branches[i] = future.branch
		}
	}
	result, err := a.durable.journal.Race(ctx, branches)
	if err != nil {
		return 0, publicError(err)
	}
	winner, err := strconv.Atoi(string(result.Value.GetData()))
	if err != nil || winner < 0 || winner >= len(futures) {
		return 0, a.fail(journal.Invalid("the entry of `%s` names no winner", result.Name))
	}
	return winner, nil
}
