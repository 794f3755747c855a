package quorus

import (
	"context"
	"errors"
	"fmt"
	"reflect"

	"quorus.invalid/go/internal/payload"
	"quorus.invalid/go/quorusv1"
)

// A Task is a type of tasks with the function that executes them.
// The function gets the step's `with` as its input, and its result is the step's output.
type Task[In, Out any] struct {
	def definition
}

// AnyTask is a [Task] with any types of input and output.
type AnyTask interface {
	// Type returns the name by which workflows refer to the task.
	Type() string
	definition() *definition
}

// A TaskOption is an option of [NewTask].
type TaskOption func(*definition)

// OnQueue names the queue of a task. A worker without [WorkerConfig.Queues] takes tasks from it.
func OnQueue(name string) TaskOption { return func(d *definition) { d.queue = name } }

// definition is a task without its Go types.
type definition struct {
	taskType string
	// queue is empty for the default queue.
	queue string
	// problem says why the task can't be used.
	problem error
	// call decodes the input, calls the function, and encodes its result. It neither masks nor encrypts.
	call    func(ctx context.Context, input *quorusv1.Payload) (*quorusv1.Payload, error)
	durable durableOptions
	// isVariant is true for the result of [Task.With].
	isVariant bool
}

// NewTask defines a task. A worker calls fn for each attempt, in a goroutine of its own.
//
// The context ends when the attempt must stop, and [context.Cause] says why: [ErrCancelled], [ErrLeaseLost],
// [ErrShutdown], or [context.DeadlineExceeded] after the step's attempt_timeout. It also ends when fn returns.
// Pass it to [Info], [Logger], [Checkpoint] and the other functions of an attempt.
//
// An input that does not fit In fails the step with InvalidInput, and fn is not called. An error of fn fails the
// attempt; see [TaskError]. So does a panic, but nothing can recover one in a goroutine that fn has started.
//
// [NewWorker] refuses the task if JSON can't hold the values of In or Out.
func NewTask[In, Out any](taskType string, fn func(ctx context.Context, input In) (Out, error), options ...TaskOption) *Task[In, Out] {
	t := &Task[In, Out]{definition{taskType: taskType}}
	t.def.call = func(ctx context.Context, encoded *quorusv1.Payload) (*quorusv1.Payload, error) {
		var input In
		if err := payload.Decode(encoded, &input); err != nil {
			return nil, &TaskError{Type: "InvalidInput", Err: err, NonRetryable: true, NothingDone: true, isMistake: true}
		}
		result, err := fn(ctx, input)
		if err != nil {
			return nil, err
		}
		output, err := payload.Encode(result)
		if err != nil {
			return nil, &TaskError{Type: "InvalidOutput", Err: err, NonRetryable: true, isMistake: true}
		}
		return output, nil
	}
	if taskType == "" || fn == nil {
		t.def.problem = errors.New("it needs a type and a function")
	} else if err := payload.CheckReadable(reflect.TypeFor[In]()); err != nil {
		t.def.problem = fmt.Errorf("its input: %w", err)
	} else if err := payload.CheckWritable(reflect.TypeFor[Out]()); err != nil {
		t.def.problem = fmt.Errorf("its output: %w", err)
	}
	for _, option := range options {
		option(&t.def)
	}
	return t
}

// Type returns the name by which workflows refer to the task.
func (t *Task[In, Out]) Type() string { return t.def.taskType }

func (t *Task[In, Out]) definition() *definition {
	if t == nil {
		return nil
	}
	return &t.def
}

// definitionsOf returns the tasks by their types, with those that undo their steps.
func definitionsOf(tasks []AnyTask) (map[string]*definition, error) {
	byType := map[string]*definition{}
	for _, task := range tasks {
		if task == nil || task.definition() == nil {
			return nil, invalidConfig("a task is nil")
		}
		own := task.definition()
		if own.problem != nil {
			return nil, invalidConfig("the task %q: %w", own.taskType, own.problem)
		}
		for _, d := range []*definition{own, own.undoTask()} {
			if d == nil {
				continue
			}
			if byType[d.taskType] != nil {
				return nil, invalidConfig("there are two tasks of the type %q", d.taskType)
			}
			byType[d.taskType] = d
		}
	}
	return byType, nil
}
