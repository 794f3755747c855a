package quorus

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"quorus.invalid/go/internal/journal"
	"quorus.invalid/go/internal/payload"
	"quorus.invalid/go/quorusv1"
)

// durableOptions are the options of a task that concern durable functions.
type durableOptions struct {
	undo                      map[string]*undoDefinition
	children                  []childWorkflow
	retry                     RetryPolicy
	timeout, attemptTimeout   time.Duration
	repairable, tidyUp, holds bool
}

// Repairable makes a mistake of the code block the function until other code is there, so that nothing is undone.
//
// Mistakes are: calls that don't fit the journal, values that can't be read or recorded, each panic, and each error that
// is no [TaskError], [StepError] or [ChildError]. Each step has its own attempts, and one in doubt is undone.
func Repairable() TaskOption { return func(d *definition) { d.durable.repairable = true } }

// TidyUp gives a function one more attempt when its step is cancelled. In that, its context ends with [ErrCancelled] after
// the recorded calls. Steps with a context from [context.WithoutCancel] are still called, but waits fail.
func TidyUp() TaskOption { return func(d *definition) { d.durable.tidyUp = true } }

// HoldOnFailure sets `on_failure: hold` for a task that runs alone. After a failure, its run needs attention, and nothing
// is undone. So `quorus runs retry --keep-journal` can go on.
func HoldOnFailure() TaskOption { return func(d *definition) { d.durable.holds = true } }

type childWorkflow struct {
	name string
	// task is nil if the workflow is only named.
	task AnyTask
}

// An Undo undoes steps whose result has the type T.
type Undo[T any] struct {
	def undoDefinition
}

// AnyUndo is an [Undo] for any type.
type AnyUndo interface {
	undoDefinition() *undoDefinition
}

type undoDefinition struct {
	name    string
	problem error
	call    func(ctx context.Context, result, input *quorusv1.Payload) error
}

// NewUndo defines an undo for [AddUndo] and [StepWithUndo]. fn gets the value or result, and the input of the task.
// It may be called months later by another worker, and more than once. The journal has the name, so keep it.
func NewUndo[T, In any](name string, fn func(ctx context.Context, result T, input In) error) *Undo[T] {
	u := &Undo[T]{undoDefinition{name: name}}
	u.def.call = func(ctx context.Context, encodedResult, encodedInput *quorusv1.Payload) error {
		var result T
		var input In
		err := payload.Decode(encodedInput, &input)
		if !Undoing(ctx).InDoubt {
			err = cmp.Or(payload.Decode(encodedResult, &result), err)
		}
		if err != nil {
			return &TaskError{Type: "InvalidInput", Err: err, NonRetryable: true}
		}
		return fn(ctx, result, input)
	}
	if name == "" || len(name) > maxCallNameBytes || !utf8.ValidString(name) || fn == nil {
		u.def.problem = fmt.Errorf("it needs a function, and a name of 1 to %d bytes in UTF-8", maxCallNameBytes)
	} else {
		u.def.problem = cmp.Or(payload.CheckType(reflect.TypeFor[T]()), payload.CheckReadable(reflect.TypeFor[In]()))
	}
	return u
}

// UndoInfo says what an undo is called for.
type UndoInfo struct {
	// Step is the name of the call, and IdempotencyKey the key that its function had.
	Step, IdempotencyKey string
	// InDoubt says that the step has no result, and may have had no effect. The undo gets the zero value.
	InDoubt bool
}

type undoKey struct{}

// Undoing describes the undo of ctx. Outside of an undo, it returns the zero value.
func Undoing(ctx context.Context) UndoInfo {
	info, _ := ctx.Value(undoKey{}).(UndoInfo)
	return info
}

func (u *Undo[T]) undoDefinition() *undoDefinition {
	if u == nil {
		return nil
	}
	return &u.def
}

// WithUndo lists what the steps of a task may name as their undo. A worker then also takes the type TYPE.undo,
// which a workflow names in the `compensate` of the step.
func WithUndo(undos ...AnyUndo) TaskOption {
	return func(d *definition) {
		for _, undo := range undos {
			if undo == nil || undo.undoDefinition() == nil {
				d.problem = errors.New("an undo is nil")
				return
			}
			u := undo.undoDefinition()
			if known := d.durable.undo[u.name]; known != nil && known != u {
				d.problem = fmt.Errorf("two undos have the name %q", u.name)
			} else if u.problem != nil {
				d.problem = fmt.Errorf("its undo %q: %w", u.name, u.problem)
			}
			if d.durable.undo == nil {
				d.durable.undo = map[string]*undoDefinition{}
			}
			d.durable.undo[u.name] = u
		}
	}
}

func (a *attempt) checkUndo(step string, undo *undoDefinition) error {
	if a.def.durable.undo[undo.name] != undo {
		return journal.Invalid("the step `%s` has an undo that is not in WithUndo of its task", step)
	}
	if !a.task.HasCompensation && !a.durable.declaresAll {
		remedy := fmt.Sprintf(`compensate: {task: {type: %s.undo}, with: "${self.with}"}`, a.def.taskType)
		return journal.Invalid("the step `%s` has an undo, but nothing would call it. Add this to the step of the workflow: %s. Then use `quorus runs migrate`", step, remedy)
	}
	return nil
}

// undoTask returns the task that undoes the steps of d, or nil. It is a durable function, so each step is undone once.
func (d *definition) undoTask() *definition {
	if len(d.durable.undo) == 0 {
		return nil
	}
	call := func(ctx context.Context, input *quorusv1.Payload) (*quorusv1.Payload, error) {
		a := attemptOf(ctx)
		entries, err := a.decryptEntries(a.task.Undo)
		if err != nil {
			return nil, err
		}
		for _, entry := range journal.ToUndo(entries) {
			// Branches may have used one name. The order of the entries is fixed, so it tells these calls apart.
			_, err := step(ctx, journal.Request{Name: "undo " + entry.Name}, func(ctx context.Context) (Value, error) {
				if undo := d.durable.undo[entry.Undo]; undo != nil {
					info := UndoInfo{Step: entry.Name, IdempotencyKey: a.task.UndoneKey, InDoubt: entry.Kind == kindBegin}
					return Value{}, undo.call(context.WithValue(ctx, undoKey{}, info), entry.Value, input)
				}
				// Another worker may have it, so the failure is retried.
				return Value{}, &TaskError{Type: "InvalidStep", Message: fmt.Sprintf("`%s` has no undo `%s`", d.taskType, entry.Undo)}
			}, nil)
			if err != nil {
				return nil, err
			}
		}
		return payload.Encode(nil)
	}
	return &definition{taskType: d.taskType + ".undo", queue: d.queue, call: call}
}

// WithChildren lists the tasks that a task may start with [Task.Child]. [Task.Apply] applies them, too.
func WithChildren(tasks ...AnyTask) TaskOption {
	return func(d *definition) {
		for _, task := range tasks {
			if task == nil || task.definition() == nil {
				d.problem = errors.New("a child is nil")
				return
			}
			d.durable.children = append(d.durable.children, childWorkflow{task.Type(), task})
		}
	}
}

// WithChildWorkflows lists the workflows that a task may start with [Child].
// In a workflow that you write yourself, list them in `task.children`.
func WithChildWorkflows(names ...string) TaskOption {
	return func(d *definition) {
		for _, name := range names {
			d.durable.children = append(d.durable.children, childWorkflow{name: name})
		}
	}
}

// A RetryPolicy says how often a task is attempted. Each zero field has the default of the cluster.
type RetryPolicy struct {
	// MaxAttempts includes the first one. Default: 3.
	MaxAttempts int
	// InitialInterval is the delay before the second attempt. Default: 1 s.
	InitialInterval time.Duration
	// BackoffCoefficient is the factor by which the delay grows. Default: 2.
	BackoffCoefficient float64
	// MaxInterval is the longest delay. Default: 1 minute.
	MaxInterval time.Duration
	// NonRetryable has the types of failures that are not retried.
	NonRetryable []string
}

func (p RetryPolicy) message() *quorusv1.RetryPolicy {
	return &quorusv1.RetryPolicy{MaxAttempts: int32(min(p.MaxAttempts, 1<<31-1)), NonRetryable: p.NonRetryable}
}

// WithRetry sets the `retry` of a task that runs alone; see [Task.Start].
func WithRetry(policy RetryPolicy) TaskOption {
	return func(d *definition) { d.durable.retry = policy }
}

// WithTimeout sets the `timeout` of a task that runs alone. It includes all attempts and waits.
func WithTimeout(timeout time.Duration) TaskOption {
	return func(d *definition) { d.durable.timeout = timeout }
}

// WithAttemptTimeout sets the `attempt_timeout` of a task that runs alone.
func WithAttemptTimeout(timeout time.Duration) TaskOption {
	return func(d *definition) { d.durable.attemptTimeout = timeout }
}

// workflow returns the definition of the workflow in which the task runs alone.
func (d *definition) workflow() ([]byte, error) {
	type object = map[string]any
	// Fields with a zero value are left out.
	fields := func(all object) object {
		for name, value := range all {
			if v := reflect.ValueOf(value); v.IsZero() || v.Kind() == reflect.Map && v.Len() == 0 {
				delete(all, name)
			}
		}
		return all
	}
	duration := func(d time.Duration) string {
		if d == 0 {
			return ""
		}
		return strconv.FormatInt(int64((d+time.Millisecond-1)/time.Millisecond), 10) + "ms"
	}
	var children []string
	for _, child := range d.durable.children {
		if !slices.Contains(children, child.name) {
			children = append(children, child.name)
		}
	}
	retry := d.durable.retry
	step := fields(object{
		"id":   "main",
		"task": fields(object{"type": d.taskType, "queue": d.queue, "children": children}),
		"with": "${input}",
		"retry": fields(object{
			"max_attempts": retry.MaxAttempts, "initial_interval": duration(retry.InitialInterval), "non_retryable": retry.NonRetryable,
			"backoff_coefficient": retry.BackoffCoefficient, "max_interval": duration(retry.MaxInterval),
		}),
		"timeout":         duration(d.durable.timeout),
		"attempt_timeout": duration(d.durable.attemptTimeout),
	})
	if undo := d.undoTask(); undo != nil {
		step["compensate"] = object{"task": fields(object{"type": undo.taskType, "queue": d.queue}), "with": "${input}"}
	}
	spec := object{"steps": []object{step}, "output": "${steps.main.output}"}
	if d.durable.holds {
		spec["on_failure"] = "hold"
	}
	return json.Marshal(object{
		"api_version": "quorus/v1",
		"kind":        "Workflow",
		"metadata":    object{"name": d.taskType, "labels": object{"function": d.taskType}},
		"spec":        spec,
	})
}
