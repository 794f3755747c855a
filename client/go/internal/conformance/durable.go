package main

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	quorus "quorus.invalid/go"
)

func init() {
	tasks = append(tasks,
		quorus.NewTask("steps", threeSteps),
		quorus.NewTask("durable", durable, quorus.WithUndo(release), quorus.WithChildWorkflows("conformance-child")))
}

type durableInput struct {
	Notes string        `json:"notes"`
	Until string        `json:"until"`
	Calls []durableCall `json:"calls"`
}

type durableCall struct {
	Step    string   `json:"step"`
	Until   string   `json:"until"`
	Undo    bool     `json:"undo"`
	AddUndo bool     `json:"add_undo"`
	Bytes   int      `json:"bytes"`
	Wait    *int64   `json:"wait"`
	Receive []string `json:"receive"`
	MS      *int64   `json:"ms"`
	Child   string   `json:"child"`
	Input   any      `json:"input"`
	Publish string   `json:"publish"`
	Value   any      `json:"value"`
	Hold    string   `json:"hold"`

	name string `json:"-"`
}

var release = quorus.NewUndo("release", func(_ context.Context, result string, in durableInput) error {
	return note(in.Notes, "undo "+result)
})

func threeSteps(ctx context.Context, in durableInput) ([]any, error) {
	var results []any
	for _, name := range []string{"one", "two", "three"} {
		if name == "three" {
			if err := noteAndWait(ctx, in.Notes, "waiting", in.Until); err != nil {
				return nil, err
			}
		}
		result, err := durableCall{Step: name, name: name}.step(ctx, in.Notes)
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
	results := []any{}
	used := map[string]int{}
	for _, call := range in.Calls {
		// In Go, each step needs a name of its own.
		if call.name = call.Step; used[call.Step] > 0 {
			call.name = fmt.Sprint(call.Step, " ", used[call.Step])
		}
		used[call.Step]++
		result, err := call.make(ctx, in.Notes)
		if err != nil {
			return nil, err
		}
		results = append(results, result)
	}
	return results, nil
}

func (c durableCall) make(ctx context.Context, notes string) (any, error) {
	switch {
	case c.Step != "":
		return c.step(ctx, notes)
	case c.Wait != nil:
		return nil, quorus.Sleep(ctx, time.Duration(*c.Wait)*time.Millisecond)
	case c.Receive != nil:
		return c.receive(ctx)
	case c.Child != "":
		output, err := quorus.Child[any](ctx, c.Child, c.Input)
		if failed, ok := errors.AsType[*quorus.ChildError](err); ok {
			return map[string]string{"failed": failed.Type}, nil
		}
		return output, err
	case c.Publish != "":
		return nil, quorus.Publish(ctx, c.Publish, c.Value)
	}
	return nil, noteAndWait(ctx, notes, "holding", c.Hold)
}

func (c durableCall) step(ctx context.Context, notes string) (any, error) {
	body := func(ctx context.Context) (string, error) {
		err := note(notes, c.Step)
		if err == nil && c.Until != "" {
			err = waitFor(ctx, c.Until)
		}
		if c.Bytes == 0 {
			return c.Step, err
		}
		random := make([]byte, c.Bytes/2+1)
		rand.Read(random)
		return hex.EncodeToString(random)[:c.Bytes], err
	}
	if c.AddUndo {
		if err := quorus.AddUndo(ctx, c.name, release, c.Step); err != nil {
			return nil, err
		}
	}
	var result string
	var err error
	if c.Undo {
		result, err = quorus.StepWithUndo(ctx, c.name, body, release)
	} else {
		result, err = quorus.Step(ctx, c.name, body)
	}
	if c.Bytes > 0 {
		return nil, err
	}
	return result, err
}

func (c durableCall) receive(ctx context.Context) (any, error) {
	var signal quorus.Signal
	var err error
	received := true
	if c.MS == nil {
		signal, err = quorus.Receive(ctx, c.Receive...)
	} else {
		signal, received, err = quorus.ReceiveTimeout(ctx, time.Duration(*c.MS)*time.Millisecond, c.Receive...)
	}
	if err != nil || !received {
		return nil, err
	}
	var value any
	err = signal.Value.Decode(&value)
	return map[string]any{"name": signal.Name, "value": value}, err
}
