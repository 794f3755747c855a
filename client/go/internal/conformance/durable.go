package main

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	quorus "quorus.invalid/go"
)

var plainFunction = newFunction("durable", false)

func init() {
	tasks = append(tasks, quorus.NewTask("steps", threeSteps), plainFunction, newFunction("durable.repairable", true))
}

func newFunction(taskType string, repairable bool) *quorus.Task[durableInput, []any] {
	options := []quorus.TaskOption{quorus.WithUndo(release), quorus.WithChildWorkflows("conformance-child")}
	if _, swapped := os.LookupEnv("QUORUS_SWAP_OPTIONS"); repairable != swapped {
		options = append(options, quorus.Repairable(), quorus.TidyUp())
	}
	return quorus.NewTask(taskType, durable, options...)
}

type durableInput struct {
	Notes     string         `json:"notes"`
	Until     string         `json:"until,omitempty"`
	Calls     []quorus.Value `json:"calls,omitzero"`
	Code      string         `json:"code,omitempty"`
	UndoneKey bool           `json:"undone_key,omitempty"`
}

// A durableCall has the fields of all calls.
type durableCall struct {
	Step, Until, Child, Start, As, Join, Cancel, Publish, Patched, Raise, Log, Hold string
	Undo, Once, Key, Bug, Integer, Note, Uncaught                                   bool
	AddUndo                                                                         bool `json:"add_undo"`
	Bytes, Fails                                                                    int
	Wait, MS, Continue, Repeat                                                      *int
	Usage                                                                           float64
	Receive                                                                         []string
	Input, Value, Reply                                                             any
	Then, Else, All, Race, Calls, Try, Finally                                      []quorus.Value
}

var release = quorus.NewUndo("release", func(ctx context.Context, result any, in durableInput) error {
	undoing := quorus.Undoing(ctx)
	if undoing.InDoubt {
		result = "null"
	}
	err := note(in.Notes, fmt.Sprint("undo ", result))
	if err == nil && in.UndoneKey {
		err = note(in.Notes, "keyed-undo "+undoing.IdempotencyKey)
	}
	return err
})

func threeSteps(ctx context.Context, in durableInput) ([]any, error) {
	var results []any
	for _, name := range []string{"one", "two", "three"} {
		if name == "three" {
			if err := noteAndWait(ctx, in.Notes, "waiting", in.Until); err != nil {
				return nil, err
			}
		}
		result, err := quorus.Step(ctx, name, func(context.Context) (string, error) { return name, note(in.Notes, name) })
		if err != nil {
			return nil, err
		}
		results = append(results, result)
	}
	return results, nil
}

func noteAndWait(ctx context.Context, notes, word, file string) error {
	if err := note(notes, fmt.Sprint(word, " ", quorus.Info(ctx).Attempt)); err != nil {
		return err
	}
	return waitFor(ctx, file)
}

func durable(ctx context.Context, in durableInput) ([]any, error) {
	calls := in.Calls
	if in.Code != "" {
		text, err := os.ReadFile(in.Code)
		if err == nil {
			err = json.Unmarshal(text, &calls)
		}
		if err != nil {
			return nil, err
		}
	}
	return branch{in, &sync.Map{}, map[string]int{}}.makeAll(ctx, calls)
}

// A branch makes the calls of one goroutine.
type branch struct {
	in      durableInput
	handles *sync.Map
	used    map[string]int
}

// name adds a number to a name that was used before. In Go, each step needs a name of its own.
func (b branch) name(name string) string {
	if b.used[name]++; b.used[name] > 1 {
		return fmt.Sprint(name, " ", b.used[name]-1)
	}
	return name
}

func (b branch) makeAll(ctx context.Context, calls []quorus.Value) ([]any, error) {
	results := []any{}
	for _, call := range calls {
		result, err := b.make(ctx, call)
		if err != nil {
			return nil, err
		}
		results = append(results, result)
	}
	return results, nil
}

func (b branch) make(ctx context.Context, call quorus.Value) (any, error) {
	var c durableCall
	if err := call.Decode(&c); err != nil {
		return nil, err
	}
	var undo []quorus.ChildOption[any]
	if c.Undo {
		undo = append(undo, quorus.UndoChild(release))
	}
	switch {
	case c.Step != "":
		return b.step(ctx, c)
	case c.Wait != nil:
		return nil, quorus.Sleep(ctx, time.Duration(*c.Wait)*time.Millisecond)
	case c.Receive != nil:
		return b.receive(ctx, c)
	case c.Child != "":
		return c.childResult(quorus.Child(ctx, c.Child, c.Input, undo...))
	case c.Start != "":
		b.handles.Store(c.As, quorus.StartChild(ctx, c.Start, c.Input, undo...))
	case c.Join != "":
		return c.childResult(b.handle(c.Join).Wait(ctx))
	case c.Cancel != "":
		return nil, b.handle(c.Cancel).Cancel(ctx)
	case c.Publish != "":
		return nil, quorus.Publish(ctx, c.Publish, c.Value)
	case c.Patched != "":
		if quorus.Patched(ctx, c.Patched) {
			return b.makeAll(ctx, c.Then)
		}
		return b.makeAll(ctx, c.Else)
	case c.Continue != nil:
		if c.Then != nil {
			b.in = durableInput{Notes: b.in.Notes, Calls: c.Then}
		}
		if quorus.Info(ctx).Round < *c.Continue {
			return nil, quorus.ContinueWith(ctx, b.in)
		}
	case c.All != nil:
		return b.all(ctx, c.All)
	case c.Race != nil:
		return b.race(ctx, c.Race)
	case c.Repeat != nil:
		for range *c.Repeat {
			if _, err := b.makeAll(ctx, c.Calls); err != nil {
				return nil, err
			}
		}
	case c.Try != nil:
		return b.try(ctx, c)
	case c.Raise == "task":
		return nil, &quorus.TaskError{Type: "Declined", Message: "the card was declined", NonRetryable: true}
	case c.Raise == "bug":
		panic("a mistake of the programmer")
	case c.Usage > 0:
		quorus.AddUsage(ctx, "usd", c.Usage)
	case c.Log != "":
		quorus.Logger(ctx).Info(c.Log)
	case c.Hold != "":
		return nil, noteAndWait(ctx, b.in.Notes, "holding", c.Hold)
	default:
		return nil, fmt.Errorf("%s is no call", call)
	}
	return nil, nil
}

func (b branch) handle(name string) *quorus.Future[any] {
	handle, _ := b.handles.Load(name)
	return handle.(*quorus.Future[any])
}

func (c durableCall) childResult(output any, err error) (any, error) {
	if failed, ok := errors.AsType[*quorus.ChildError](err); ok && !c.Uncaught {
		return map[string]string{"failed": failed.Type}, nil
	}
	return output, err
}

func (b branch) start(ctx context.Context, calls []quorus.Value) (futures []*quorus.Future[any]) {
	for _, call := range calls {
		futures = append(futures, quorus.Go(ctx, b.name("branch"), func(ctx context.Context) (any, error) {
			return branch{b.in, b.handles, map[string]int{}}.make(ctx, call)
		}))
	}
	return futures
}

func (b branch) all(ctx context.Context, calls []quorus.Value) (any, error) {
	results := []any{}
	for _, future := range b.start(ctx, calls) {
		result, err := future.Wait(ctx)
		if err != nil {
			return nil, err
		}
		results = append(results, result)
	}
	return results, nil
}

func (b branch) race(ctx context.Context, calls []quorus.Value) (any, error) {
	futures := b.start(ctx, calls)
	var cases []quorus.AnyFuture
	for _, future := range futures {
		cases = append(cases, future)
	}
	winner, err := quorus.Select(ctx, cases...)
	if err != nil {
		return nil, err
	}
	value, err := futures[winner].Wait(ctx)
	return map[string]any{"winner": winner, "value": value}, err
}

func (b branch) try(ctx context.Context, c durableCall) (results any, err error) {
	defer func() {
		if _, last := b.makeAll(context.WithoutCancel(ctx), c.Finally); last != nil {
			err = last
		}
	}()
	return b.makeAll(ctx, c.Try)
}

func (b branch) step(ctx context.Context, c durableCall) (any, error) {
	name := b.name(c.Step)
	if c.AddUndo {
		if err := quorus.AddUndo(ctx, name, release, any(c.Step)); err != nil {
			return nil, err
		}
	}
	var options []quorus.StepOption
	if c.Once {
		options = append(options, quorus.AtMostOnce)
	}
	body := func(ctx context.Context) (any, error) { return c.work(ctx, b.in.Notes) }
	var result any
	var err error
	if c.Undo {
		result, err = quorus.StepWithUndo(ctx, name, body, release, options...)
	} else {
		result, err = quorus.Step(ctx, name, body, options...)
	}
	if errors.Is(err, quorus.ErrStepInterrupted) {
		return map[string]string{"failed": "StepInterrupted"}, nil
	}
	if c.Bytes > 0 {
		return nil, err
	}
	return result, err
}

func (c durableCall) work(ctx context.Context, notes string) (any, error) {
	line := c.Step
	if c.Key {
		line += " " + quorus.Info(ctx).IdempotencyKey
	}
	err := note(notes, line)
	if err == nil && c.Until != "" {
		err = waitFor(context.WithoutCancel(ctx), c.Until)
	}
	if err == nil && c.Fails > 0 {
		var text []byte
		text, err = os.ReadFile(notes)
		own := slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool { return line != c.Step })
		if err == nil && len(own) <= c.Fails {
			err = &quorus.TaskError{Type: "Passing", Message: "the step fails as planned"}
		}
	}
	if err == nil && c.Bug {
		panic("a mistake of the programmer")
	}
	if c.Bytes == 0 {
		return c.Step, err
	}
	random := make([]byte, c.Bytes/2+1)
	rand.Read(random)
	return hex.EncodeToString(random)[:c.Bytes], err
}

func receive[T any](ctx context.Context, c durableCall) (quorus.Signal, bool, error) {
	if c.MS == nil {
		signal, err := quorus.ReceiveAs[T](ctx, c.Receive...)
		return signal.Signal, true, err
	}
	signal, received, err := quorus.ReceiveTimeoutAs[T](ctx, time.Duration(*c.MS)*time.Millisecond, c.Receive...)
	return signal.Signal, received, err
}

func (b branch) receive(ctx context.Context, c durableCall) (any, error) {
	typed := receive[quorus.Value]
	if c.Integer {
		typed = receive[int64]
	}
	signal, received, err := typed(ctx, c)
	if err != nil || !received {
		return nil, err
	}
	if c.Note {
		err = quorus.Do(ctx, b.name("got"), func(context.Context) error { return note(b.in.Notes, "got "+signal.Value.String()) })
	}
	if err == nil && c.Reply == "error" {
		err = quorus.ReplyWithError(ctx, signal, &quorus.TaskError{Type: "Refused", Message: "the function refuses"})
	} else if err == nil && c.Reply == true {
		err = quorus.Reply(ctx, signal, map[string]any{"got": signal.Value})
	}
	return map[string]any{"name": signal.Name, "value": signal.Value}, err
}
