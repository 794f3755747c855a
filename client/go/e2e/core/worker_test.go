package core_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	quorus "quorus.invalid/go"
	"quorus.invalid/go/quorusv1"
)

type unreadable struct{}

func (unreadable) Error() string { panic("no text") }
func (unreadable) Unwrap() error { panic("no cause") }

func TestNoEndOfAFunctionEndsTheWorker(t *testing.T) {
	mustNotLeak(t)
	declined := &quorus.TaskError{Type: "Declined", Message: "no money", NonRetryable: true, Details: 7}
	cases := map[string]struct {
		end      func() (any, error)
		want     string
		attempts int
	}{
		"error":      {func() (any, error) { return nil, errors.New("bad \xff") }, "Error: bad \ufffd", 2},
		"wrapped":    {func() (any, error) { return nil, fmt.Errorf("paying: %w", declined) }, "Declined: paying: no money", 1},
		"own cancel": {func() (any, error) { return nil, context.Canceled }, "Error: context canceled", 2},
		"panic":      {func() (any, error) { panic("oh") }, "Panic: panic: oh", 2},
		"goexit":     {func() (any, error) { runtime.Goexit(); return nil, nil }, "Panic: ", 2},
		"typed nil":  {func() (any, error) { return nil, (*fs.PathError)(nil) }, "NilError: ", 1},
		"nil of own": {func() (any, error) { return nil, (*quorus.TaskError)(nil) }, "NilError: ", 1},
		"unreadable": {func() (any, error) { return nil, unreadable{} }, "Error: ", 2},
		"nan":        {func() (any, error) { return math.NaN(), nil }, "InvalidOutput: ", 1},
		"large":      {func() (any, error) { return strings.Repeat("x", 2<<20), nil }, "OutputTooLarge: ", 1},
	}
	task := quorus.NewTask(unique("task"), func(_ context.Context, name string) (any, error) { return cases[name].end() })
	cluster.WorkerWith(t, quorus.WorkerConfig{Logger: slog.New(slog.DiscardHandler)}, task)
	client := cluster.Client(t)
	for name, c := range cases {
		run := start(t, client, task, twice, name)
		step := failedStep(t, run)
		if got := step.Failure.Type + ": " + step.Failure.Message; !strings.HasPrefix(got, c.want) || step.Attempt != c.attempts {
			t.Errorf("%s: got %q in attempt %d", name, got, step.Attempt)
		}
		if name == "panic" {
			waitForLog(t, run, "worker_test.go")
		}
	}
	if failure := failedStep(t, start(t, client, task, twice, 17)).Failure; failure.Type != "InvalidInput" || !failure.NothingDone {
		t.Errorf("got %+v", failure)
	}
}

func TestATaskThatWouldLoseValuesIsRefused(t *testing.T) {
	type receipt struct{ id string }
	lossy := quorus.NewTask("lossy", func(context.Context, any) (receipt, error) { return receipt{id: "1"}, nil })
	fine := quorus.NewTask("fine", func(context.Context, any) (any, error) { return nil, nil })
	for name, tasks := range map[string][]quorus.AnyTask{
		"unexported": {lossy}, "twice": {fine, fine}, "none": nil, "nil": {nil}, "typed nil": {(*quorus.Task[int, int])(nil)},
	} {
		if _, err := quorus.NewWorker(quorus.WorkerConfig{Config: cluster.Config()}, tasks...); !errors.Is(err, quorus.ErrInvalidConfig) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestAStoppingWorkerHandsOverItsTaskWithTheCheckpoint(t *testing.T) {
	mustNotLeak(t)
	began := make(chan context.Context, 1)
	task := quorus.NewTask(unique("task"), func(ctx context.Context, _ any) (uint64, error) {
		if last, found, err := quorus.LastCheckpoint[uint64](ctx); found {
			return last, err
		}
		began <- ctx
		<-ctx.Done()
		return 0, errors.Join(ctx.Err(), quorus.Checkpoint(ctx, uint64(math.MaxUint64)))
	})
	stop := cluster.Worker(t, task)
	run := start(t, cluster.Client(t), task, once, 0)
	ctx := <-began
	stop()
	if cause := context.Cause(ctx); !errors.Is(cause, quorus.ErrShutdown) {
		t.Errorf("got %v", cause)
	}
	if quorus.Checkpoint(ctx, 1) == nil {
		t.Error("an attempt that has ended stored a checkpoint")
	}
	cluster.Worker(t, task)
	var output any
	if ok(t, run.Result(t.Context(), &output)); output != json.Number("18446744073709551615") {
		t.Errorf("got %v", output)
	}
}

func TestATaskErrorThatWrapsTheStopReleasesTheTask(t *testing.T) {
	began := make(chan struct{})
	task := quorus.NewTask(unique("task"), func(ctx context.Context, _ any) (any, error) {
		if quorus.Info(ctx).Attempt > 1 {
			return nil, nil
		}
		close(began)
		<-ctx.Done()
		return nil, &quorus.TaskError{Type: "Database", Err: ctx.Err()}
	})
	stop := cluster.Worker(t, task)
	run := start(t, cluster.Client(t), task, once, 0)
	<-began
	stop()
	cluster.Worker(t, task)
	ok(t, run.Result(t.Context(), nil))
}

func TestACommandThatDiesByTheWorkersSignalReleasesTheTask(t *testing.T) {
	t.Parallel()
	for _, inStep := range []bool{false, true} {
		ctx, stop := context.WithCancel(t.Context())
		command := func(ctx context.Context) error {
			if quorus.Info(ctx).Attempt > 1 {
				return nil
			}
			stop()
			return exec.Command("sh", "-c", "kill $$").Run()
		}
		task := quorus.NewTask(unique("task"), func(ctx context.Context, _ any) (any, error) {
			if inStep {
				return nil, quorus.Do(ctx, "command", command)
			}
			return nil, command(ctx)
		})
		worker, err := quorus.NewWorker(quorus.WorkerConfig{Config: cluster.Config(), Logger: slog.New(slog.DiscardHandler)}, task)
		ok(t, err)
		run := start(t, cluster.Client(t), task, once, 0)
		ok(t, worker.Run(ctx))
		cluster.Worker(t, task)
		ok(t, run.Result(t.Context(), nil))
	}
}

func TestAnAttemptMayEndWithinTheGrace(t *testing.T) {
	t.Parallel()
	type key struct{}
	ctx, cancel := context.WithCancel(context.WithValue(t.Context(), key{}, "passed on"))
	defer cancel()
	draining := make(chan struct{})
	task := quorus.NewTask(unique("task"), func(ctx context.Context, _ any) (any, error) {
		cancel()
		<-draining
		return ctx.Value(key{}), ctx.Err()
	})
	logger := slog.New(slog.NewTextHandler(writer(func(line string) {
		if strings.Contains(line, "takes no more tasks") {
			close(draining)
		}
	}), nil))
	worker, err := quorus.NewWorker(quorus.WorkerConfig{Config: cluster.Config(), Logger: logger}, task)
	ok(t, err)
	run := start(t, cluster.Client(t), task, once, 0)
	ok(t, worker.Run(ctx))
	var output string
	if ok(t, run.Result(t.Context(), &output)); output != "passed on" {
		t.Errorf("got %q", output)
	}
}

type writer func(string)

func (w writer) Write(data []byte) (int, error) {
	w(string(data))
	return len(data), nil
}

func TestTheContextEndsWithTheRunAndAtTheTimeout(t *testing.T) {
	t.Parallel()
	began := make(chan context.Context, 1)
	task := quorus.NewTask(unique("task"), func(ctx context.Context, _ any) (any, error) {
		began <- ctx
		<-ctx.Done()
		return nil, errors.Join(ctx.Err(), quorus.ErrNothingDone)
	})
	cluster.Worker(t, task)
	client := cluster.Client(t)

	run := start(t, client, task, once+", attempt_timeout: 1h", 0)
	ctx := <-began
	ok(t, run.Cancel(t.Context(), "enough"))
	info, err := run.Wait(t.Context())
	ok(t, err)
	if _, hasDeadline := ctx.Deadline(); !hasDeadline || !errors.Is(context.Cause(ctx), quorus.ErrCancelled) {
		t.Errorf("got %v, %v", hasDeadline, context.Cause(ctx))
	}
	if info.Status != quorus.RunCancelled || info.Steps[0].Proto.InDoubt {
		t.Errorf("got %v", info.Proto)
	}

	if failure := failedStep(t, start(t, client, task, once+", attempt_timeout: 200ms", 0)).Failure; !strings.HasPrefix(failure.Type, "Quorus") {
		t.Errorf("got %+v", failure)
	}
}

func TestEncryptedValuesReachNeitherTheClusterNorTheLog(t *testing.T) {
	t.Parallel()
	type order struct {
		Card string `json:"card"`
	}
	task := quorus.NewTask(unique("task"), func(ctx context.Context, input order) (order, error) {
		quorus.Logger(ctx).With("attempt", quorus.Info(ctx).Attempt).Warn("charging \xff", "card", input.Card)
		quorus.AddUsage(ctx, "usd", 0.25)
		quorus.AddUsage(ctx, "usd", 0.5)
		return input, nil
	})
	config := cluster.Config()
	var err error
	config.Encryption, err = quorus.NewEncryption("k:"+strings.Repeat("A", 43)+"=", "card")
	ok(t, err)
	cluster.WorkerWith(t, quorus.WorkerConfig{Config: config}, task)
	client, err := quorus.NewClient(config)
	ok(t, err)
	defer client.Close()

	run := start(t, client, task, once, order{"4111-1111"})
	var output order
	if ok(t, run.Result(t.Context(), &output)); output.Card != "4111-1111" {
		t.Errorf("got %v", output)
	}
	waitForLog(t, run, "WARN charging \ufffd attempt=1 card=***")
	stored, err := cluster.Client(t).Run(run.ID()).Describe(t.Context())
	if ok(t, err); strings.Contains(stored.Proto.String(), "4111-1111") || stored.Proto.Usage["usd"] != 0.75 {
		t.Errorf("got %v", stored.Proto)
	}
}

func TestConcurrentCheckpointsAndProgress(t *testing.T) {
	t.Parallel()
	task := quorus.NewTask(unique("task"), func(ctx context.Context, _ any) (string, error) {
		results := make(chan error, 20)
		for i := range cap(results) {
			go func() {
				quorus.Progress(ctx)
				results <- quorus.Checkpoint(ctx, i)
			}()
		}
		for range cap(results) {
			if err := <-results; err != nil {
				return "", err
			}
		}
		refusal, _ := errors.AsType[*quorus.TaskError](quorus.Checkpoint(ctx, strings.Repeat("x", 2<<20)))
		return refusal.Type, nil
	})
	cluster.Worker(t, task)
	var output string
	if ok(t, start(t, cluster.Client(t), task, once, 0).Result(t.Context(), &output)); output != "CheckpointRefused" {
		t.Errorf("got %q", output)
	}
}

func TestAWorkerWithoutANodeStopsWithItsContext(t *testing.T) {
	mustNotLeak(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	config := cluster.Config()
	config.Endpoints = []string{hangingUp(t)}
	logger := slog.New(slog.NewTextHandler(writer(func(string) { cancel() }), nil))
	task := quorus.NewTask("idle", func(context.Context, any) (any, error) { return nil, nil })
	worker, err := quorus.NewWorker(quorus.WorkerConfig{Config: config, Logger: logger}, task)
	ok(t, err)
	ok(t, worker.Run(ctx))
}

func TestTheLibraryRefusesTheNestingThatNodesRefuse(t *testing.T) {
	t.Parallel()
	nested := func(levels int) json.RawMessage {
		return json.RawMessage(strings.Repeat("[", levels) + `"[[{"` + strings.Repeat("]", levels))
	}
	client, name := cluster.Client(t), unique("flow")
	_, err := client.Apply(t.Context(), workflow(name, "{id: a, set: 1}", "${steps.a.output}"))
	ok(t, err)
	_, err = client.Start(t.Context(), name, nested(127))
	ok(t, err)
	if _, err := client.Start(t.Context(), name, nested(128)); !errors.Is(err, quorus.ErrInvalidValue) {
		t.Errorf("got %v", err)
	}
	request := &quorusv1.StartRunRequest{Workflow: name, Input: &quorusv1.Payload{Data: nested(128)}}
	if _, err := quorusv1.NewRunServiceClient(client).StartRun(t.Context(), request); err == nil {
		t.Error("nodes take more levels than the library")
	}
}
