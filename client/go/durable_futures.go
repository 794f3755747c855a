package quorus

// This file has what runs beside a durable function: child runs and branches.

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"

	"quorus.invalid/go/internal/journal"
	"quorus.invalid/go/internal/payload"
	"quorus.invalid/go/quorusv1"
)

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

// A ChildOption is an option of a child run with this type of output.
type ChildOption[Out any] struct {
	undo *undoDefinition
}

// UndoChild names what undoes a child run that has succeeded. The task must have the option [WithUndo].
func UndoChild[Out any](undo *Undo[Out]) ChildOption[Out] {
	return ChildOption[Out]{cmp.Or(undo.undoDefinition(), &undoDefinition{})}
}

// Child starts a child run of a workflow, and waits like [Sleep] for its output. If the run does not succeed,
// the error is a [ChildError]. The workflow must be among the task's children; see [WithChildWorkflows].
//
// The input must be the same in each attempt, and can have no secret: the child's definition must name that itself.
// In a branch, the end of ctx cancels the child.
func Child[Out any](ctx context.Context, workflow string, input any, options ...ChildOption[Out]) (output Out, err error) {
	a, workflow, err := durableAttempt(ctx, "a child", workflow)
	if err != nil {
		return output, err
	}
	request, mistake := childRequest(a, workflow, input, options)
	if mistake != nil {
		return output, a.fail(mistake)
	}
	if a.durable.repairable || a.durable.onlyReplay {
		request.IfNew = a.checkChild(workflow)
	}
	result, err := a.call(ctx, request)
	if err != nil {
		return output, err
	}
	return childOutput[Out](a, workflow, result.Entry)
}

// StartChild starts a child run like [Child], and returns when that is recorded. The future has its output, or the
// reason why it was not started. The child is cancelled by [Future.Cancel], by the end of ctx, and when the function ends.
func StartChild[Out any](ctx context.Context, workflow string, input any, options ...ChildOption[Out]) *Future[Out] {
	a, workflow, err := durableAttempt(ctx, "StartChild", workflow)
	if err != nil {
		return &Future[Out]{err: err}
	}
	request, mistake := childRequest(a, workflow, input, options)
	if mistake != nil {
		return &Future[Out]{err: a.fail(mistake)}
	}
	request.IfNew = a.checkChild(workflow)
	branch, result, err := a.durable.journal.StartChild(ctx, request)
	if err = a.errorOf(result, err); err != nil {
		return &Future[Out]{err: err}
	}
	convert := func(end any) (Out, error) { return childOutput[Out](a, workflow, end.(*journal.Entry)) }
	return &Future[Out]{branch: branch, convert: convert}
}

// Child runs the task alone as a child run; see the function [Child]. It must be among [WithChildren] of the caller.
func (t *Task[In, Out]) Child(ctx context.Context, input In, options ...ChildOption[Out]) (Out, error) {
	return Child(ctx, t.Type(), input, options...)
}

// StartChild is [Task.Child] without the wait; see the function [StartChild].
func (t *Task[In, Out]) StartChild(ctx context.Context, input In, options ...ChildOption[Out]) *Future[Out] {
	return StartChild(ctx, t.Type(), input, options...)
}

func childRequest[Out any](a *attempt, workflow string, input any, options []ChildOption[Out]) (journal.Request, error) {
	request := journal.Request{Kind: kindWait, Name: "child " + workflow, Wait: &quorusv1.TaskSuspended{Child: workflow}}
	if err := payload.CheckReadable(reflect.TypeFor[Out]()); err != nil {
		return request, journal.Invalid("the output of the child `%s`: %v", workflow, err)
	}
	for _, option := range options {
		if option.undo != nil {
			if err := a.checkUndo(request.Name, option.undo); err != nil {
				return request, err
			}
			request.Undo = option.undo.name
		}
	}
	plain, sealed, err := a.sealInput(input)
	if err != nil {
		return request, journal.Invalid("the input of the child `%s`: %v", workflow, err)
	}
	request.Wait.ChildInput = sealed
	// A plain checksum of a short value would reveal it.
	request.InputKey, request.Input = a.keys.Digest(plain.Data, a.task.RunUid)
	if a.durable.onlyReplay && bytes.Contains(plain.Data, []byte(journal.Unknown)) {
		request.InputKey = journal.Unknown
	}
	return request, nil
}

// sealInput encodes the input of a child run or of a round.
func (a *attempt) sealInput(input any) (plain, sealed *quorusv1.Payload, err error) {
	plain, err = payload.Encode(input)
	if err == nil && !bytes.Equal(a.mask.Payload(plain).Data, plain.Data) {
		err = errors.New("it has a secret, which only a definition can name")
	}
	if err == nil {
		sealed, err = a.seal(plain, "it", false)
	}
	return plain, sealed, err
}

func (a *attempt) checkChild(workflow string) *journal.Mistake {
	if slices.Contains(a.task.Children, workflow) || a.durable.declaresAll {
		return nil
	}
	const remedy = "Add it to WithChildren or to `task.children`, apply the workflow, and use `quorus runs migrate`"
	return journal.Invalid("the child `%s` is not among the children in the definition of this run. %s", workflow, remedy)
}

func childOutput[Out any](a *attempt, workflow string, end *journal.Entry) (output Out, err error) {
	if f := end.Failure; f != nil {
		return output, &ChildError{RunID: end.ChildRunId, Type: f.Type, Message: f.Message, Details: a.detailsOf(f)}
	}
	if err := payload.Decode(end.Value, &output); err != nil {
		return *new(Out), a.mistake(&TaskError{Type: "InvalidOutput", Message: fmt.Sprintf("the output of the child `%s`", workflow), Err: err, NonRetryable: true})
	}
	return output, nil
}

// A Future is the result of a function that [Go] has started, or of a child run that [StartChild] has started.
type Future[T any] struct {
	branch *journal.Branch
	// err says why there is no branch.
	err error
	// convert is set for a child run.
	convert func(any) (T, error)
}

// AnyFuture is a [Future] of any type.
type AnyFuture interface {
	parts() (*journal.Branch, error)
}

func (f *Future[T]) parts() (*journal.Branch, error) {
	if f == nil {
		return nil, nil
	}
	return f.branch, f.err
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
// the wait: to stop a branch, use [Future.Cancel].
func (f *Future[T]) Wait(ctx context.Context) (result T, err error) {
	if f.branch == nil {
		return result, f.err
	}
	value, err := f.branch.Wait(ctx)
	if f.convert != nil && err == nil {
		return f.convert(value)
	}
	result, _ = value.(T)
	return result, publicError(err)
}

// Cancel ends the context of the branch, or cancels the child run. It does not wait for that. ctx is that of the caller.
func (f *Future[T]) Cancel(ctx context.Context) error {
	a := attemptOf(ctx)
	if a == nil {
		return ErrNoAttempt
	}
	if f.branch == nil {
		return nil
	}
	return publicError(a.durable.journal.Cancel(ctx, f.branch))
}

// Race returns the index of the future that ends first, with a result or an error. The winner is recorded, so each
// attempt gets the same. The others go on, so a [Receive] among them still takes a signal; see [Select].
//
// Race can't limit the time of a step with [Sleep], because a wait begins only when no step runs.
// Use [context.WithTimeout] for that.
func Race[T any](ctx context.Context, futures ...*Future[T]) (int, error) {
	return race(ctx, futures)
}

// Select is [Race] for futures of any types, and cancels all but the winner. So a [Receive] that loses takes no signal.
// To let a wait go on, leave it out, or give the next one the same deadline with [SleepUntil].
func Select(ctx context.Context, futures ...AnyFuture) (int, error) {
	winner, err := race(ctx, futures)
	if err != nil {
		return 0, err
	}
	var losers []*journal.Branch
	for _, future := range futures {
		branch, _ := future.parts()
		losers = append(losers, branch)
	}
	// The winner has ended, so this does not touch it.
	return winner, publicError(attemptOf(ctx).durable.journal.Cancel(ctx, losers...))
}

func race[F AnyFuture](ctx context.Context, futures []F) (int, error) {
	a, _, err := durableAttempt(ctx, "a race", "race")
	if err != nil {
		return 0, err
	}
	branches := make([]*journal.Branch, len(futures))
	for i, future := range futures {
		if any(future) != nil {
			if branches[i], err = future.parts(); err != nil {
				return 0, err
			}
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
