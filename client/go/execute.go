package quorus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"reflect"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"quorus.invalid/go/internal/payload"
	"quorus.invalid/go/internal/secret"
	"quorus.invalid/go/quorusv1"
)

const (
	// maxTextBytes limits the type and the message of a failure. The cluster stores no more.
	maxTextBytes = 8 << 10
	// timeoutPatience is how long an attempt that has timed out waits for the leader to say so.
	timeoutPatience = 2 * time.Second
	// signalPatience is how much later than a child process the worker may notice their signal.
	signalPatience = 500 * time.Millisecond
)

// suspension is the error with which runFunction ends an attempt as suspended. Its values are sealed already.
type suspension struct{ wait *quorusv1.TaskSuspended }

func (*suspension) Error() string { return "the function is suspended" }

// panicError is a panic, or a call of runtime.Goexit.
type panicError struct{ message, stack string }

func (e *panicError) Error() string { return e.message }

// guarded calls f in a new goroutine, and waits for it. A panic and runtime.Goexit become a *panicError.
func guarded(f func() error) error {
	done := make(chan error, 1)
	go func() {
		var err error
		returned := false
		defer func() {
			if !returned {
				err = panicErrorOf(recover())
			}
			done <- err
		}()
		err = f()
		returned = true
	}()
	return <-done
}

// panicErrorOf takes the result of recover in a function that has not returned.
func panicErrorOf(recovered any) *panicError {
	if recovered == nil {
		return &panicError{"the function called runtime.Goexit", string(debug.Stack())}
	}
	return &panicError{fmt.Sprint("panic: ", recovered), string(debug.Stack())}
}

func isLeaseLost(err error) bool { return errors.Is(err, ErrLeaseLost) }

// execute prepares the input, calls the function, and returns the outcome without its lease.
func (a *attempt) execute() (outcome *quorusv1.TaskOutcome) {
	defer a.cancel(ErrNoAttempt)
	defer func() {
		// A method of the function's error has panicked. Its text is not masked, so it is left out.
		if recover() != nil {
			outcome = a.failed(errors.New("the function returned an error whose methods panic"))
		}
	}()
	ctx := a.ctx
	if timeout := a.timeout(); timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	input, err := a.prepare(ctx)
	if a.stopCause() != nil {
		return a.ended(true)
	}
	if err != nil {
		return a.failed(err)
	}
	output, err := a.runFunction(ctx, func(ctx context.Context) (*quorusv1.Payload, error) { return a.def.call(ctx, input) })
	if err == nil {
		return a.succeeded(output)
	}
	if ctx.Err() == context.DeadlineExceeded {
		// The leader's timer began earlier. Workflows match the type of its failure, so that one must count.
		select {
		case <-a.ctx.Done():
		case <-time.After(timeoutPatience):
		}
		a.timedOut = true
	}
	return a.outcomeOf(err)
}

// timeout returns zero if the attempt has none.
func (a *attempt) timeout() time.Duration {
	if ms := a.task.AttemptTimeoutMs; ms < 1<<42 {
		return time.Duration(ms) * time.Millisecond
	}
	return 0
}

// prepare returns the input with its secrets, decrypted.
func (a *attempt) prepare(ctx context.Context) (*quorusv1.Payload, error) {
	if a.def = a.tasks[a.task.Type]; a.def == nil {
		known := strings.Join(slices.Sorted(maps.Keys(a.tasks)), ", ")
		message := fmt.Sprintf("this worker executes %s, not `%s`", known, a.task.Type)
		return nil, &TaskError{Type: "UnknownTaskType", Message: message, NothingDone: true}
	}
	a.durable.repairable = a.isRepairable()
	input := a.task.Input
	if len(a.task.Secrets) > 0 {
		values, err := a.secrets.Resolve(ctx, a.task.Secrets, a.task.SecretPlaces)
		if err != nil {
			return nil, &TaskError{Type: "QuorusSecretUnavailable", Err: err, NothingDone: true, isMistake: true}
		}
		a.mask = secret.NewMask(slices.Collect(maps.Values(values)), nil)
		if payload.IsJSON(input) {
			input = payload.JSON(secret.Insert(payload.Text(input), values))
		}
	}
	// After the secrets: otherwise an encrypted value could refer to a secret, which only the definition may do.
	if a.keys != nil {
		a.decrypted = sync.OnceValue(func() *secret.Mask { return a.keys.MaskOf(input) })
	}
	plain, err := a.keys.Decrypt(input)
	if err == nil {
		a.lastCheckpoint, err = a.keys.Decrypt(a.task.Checkpoint)
	}
	if err != nil {
		return nil, decryptionFailed(err)
	}
	return plain, nil
}

func decryptionFailed(err error) *TaskError {
	return &TaskError{Type: "DecryptionFailed", Err: err, NothingDone: true, isMistake: true}
}

func (a *attempt) succeeded(output *quorusv1.Payload) *quorusv1.TaskOutcome {
	sealed, err := a.seal(a.mask.Payload(output), "the output", false)
	if err != nil {
		return a.failed(&TaskError{Type: "OutputTooLarge", Err: err, NonRetryable: true, isMistake: true})
	}
	return &quorusv1.TaskOutcome{Result: &quorusv1.TaskOutcome_Succeeded{Succeeded: sealed}}
}

func (a *attempt) outcomeOf(err error) *quorusv1.TaskOutcome {
	if s, ok := err.(*suspension); ok {
		return &quorusv1.TaskOutcome{Result: &quorusv1.TaskOutcome_Suspended{Suspended: s.wait}}
	}
	if next, ok := err.(*continuation); ok {
		continued := &quorusv1.TaskContinued{Input: next.input, Repairable: a.durable.repairable, TidiesUp: a.def.durable.tidyUp}
		return &quorusv1.TaskOutcome{Result: &quorusv1.TaskOutcome_Continued{Continued: continued}}
	}
	err = withoutTypedNil(err)
	crash, hasCrashed := errors.AsType[*panicError](err)
	if hasCrashed {
		a.log(crash.message + "\n" + crash.stack)
		a.logger.Warn("the function of a task has panicked", "run", a.task.RunId, "step", a.task.Step,
			"attempt", a.task.Attempt, "error", a.masked(crash.message), "stack", a.masked(crash.stack))
	}
	if a.releases(err) {
		return released()
	}
	cause := a.stopCause()
	if j := a.durable.journal; cause == nil && j != nil && j.Tidying() && (errors.Is(err, context.Canceled) || errors.Is(err, ErrCancelled)) {
		return a.ended(false)
	}
	isStop := cause != nil && (errors.Is(err, context.Canceled) || errors.Is(err, cause))
	own, _ := errors.AsType[*TaskError](err)
	if own != nil && !isStop {
		return a.failed(err)
	}
	if cause == nil {
		return a.failed(err)
	}
	if !hasCrashed && !isStop && err != ErrNothingDone {
		a.log(fmt.Sprint(err))
	}
	return a.ended(errors.Is(err, ErrNothingDone) || own != nil && own.NothingDone)
}

// releases reports whether an error gives the task back. So does the death of a child process by the signal that stops
// the worker: systemd and terminals send it to both.
func (a *attempt) releases(err error) bool {
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok || exit.ProcessState == nil {
		return errors.Is(err, ErrReleased)
	}
	// A shell exits with 128 plus the number of the signal.
	signal := syscall.Signal(exit.ExitCode() - 128)
	if status, ok := exit.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		signal = status.Signal()
	}
	if signal == syscall.SIGTERM || signal == syscall.SIGINT {
		select {
		case <-a.stopping:
			return true
		case <-time.After(signalPatience):
		}
	}
	return errors.Is(err, ErrReleased)
}

// withoutTypedNil explains an error that holds a nil pointer. Its function probably meant to succeed,
// so another attempt would only repeat the effect.
func withoutTypedNil(err error) error {
	if v := reflect.ValueOf(err); v.Kind() == reflect.Pointer && v.IsNil() {
		message := fmt.Sprintf("the function returned a nil %T as its error, which is not nil; return a plain nil", err)
		return &TaskError{Type: "NilError", Message: message, NonRetryable: true, isMistake: true}
	}
	return err
}

// ended returns the outcome of an attempt that was told to stop. If the worker stops, another one gets the task.
func (a *attempt) ended(nothingDone bool) *quorusv1.TaskOutcome {
	if errors.Is(a.stopCause(), ErrShutdown) {
		return released()
	}
	cancelled := &quorusv1.TaskCancelled{NothingDone: nothingDone && !a.needsUndo()}
	return &quorusv1.TaskOutcome{Result: &quorusv1.TaskOutcome_Cancelled{Cancelled: cancelled}}
}

func released() *quorusv1.TaskOutcome {
	return &quorusv1.TaskOutcome{Result: &quorusv1.TaskOutcome_Released{Released: &quorusv1.TaskReleased{}}}
}

func (a *attempt) failed(err error) *quorusv1.TaskOutcome {
	failure := a.failureOf(err)
	if !a.timedOut && a.blocks(err) {
		failure.NonRetryable, failure.NothingDone = false, false
		return &quorusv1.TaskOutcome{Result: &quorusv1.TaskOutcome_Blocked{Blocked: failure}}
	}
	// Another attempt would get the same failure from the journal.
	if !failure.NonRetryable && a.isRecorded(err) {
		failure.NonRetryable = true
		a.log("the task is not retried: the function made a further call after this failure, so the journal has it")
	}
	// The error of one step says nothing about the steps before it.
	failure.NothingDone = failure.NothingDone && !a.needsUndo()
	return &quorusv1.TaskOutcome{Result: &quorusv1.TaskOutcome_Failed{Failed: failure}}
}

// failureOf returns an error as it may leave the worker: masked, encrypted and cut.
func (a *attempt) failureOf(err error) *quorusv1.Failure {
	err = withoutTypedNil(err)
	own, _ := errors.AsType[*TaskError](err)
	message := fmt.Sprint(err)
	if own == nil {
		own = &TaskError{}
		if _, ok := errors.AsType[*panicError](err); ok {
			own.Type = "Panic"
		}
	} else if text := own.message(); text != "" {
		// The type has a field of its own. The texts of wrapping errors stay.
		message = strings.Replace(message, own.Error(), text, 1)
	}
	var details *quorusv1.Payload
	if own.Details != nil {
		problem := guarded(func() (err error) {
			if details, err = a.encode(own.Details); err == nil {
				details, err = a.seal(details, "the value", false)
			}
			return err
		})
		if problem != nil {
			details = nil
			message += fmt.Sprintf(" (details left out: %v)", problem)
		}
	}
	return &quorusv1.Failure{
		// Workflows match the type, so it must not depend on the input.
		Type:    payload.Cut(a.mask.Text(cmp.Or(own.Type, "Error")), maxTextBytes),
		Message: payload.Cut(a.masked(message), maxTextBytes),
		// After the encryption, so that the encrypted fields keep their values.
		Details:      a.decrypted().Payload(details),
		NonRetryable: own.NonRetryable,
		NothingDone:  own.NothingDone || errors.Is(err, ErrNothingDone),
		RetryAfterMs: (uint64(max(own.RetryAfter, 0)) + 999_999) / 1_000_000,
	}
}
