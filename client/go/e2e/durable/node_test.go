// Package durable tests durable functions through the public interface, on a real node and in memory.
package durable

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	quorus "quorus.invalid/go"
	"quorus.invalid/go/quorustest"
	"quorus.invalid/go/quorusv1"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func constant[T any](value T) func(context.Context) (T, error) {
	return func(context.Context) (T, error) { return value, nil }
}

func TestOnANode(t *testing.T) {
	cluster := quorustest.Start(t)
	for name, test := range map[string]func(*testing.T, *quorustest.Cluster){
		"a function runs alone, and callers read it":            runsAlone,
		"a workflow that is no function is not replaced":        keepsWorkflows,
		"a worker that stops hands the function over":           handsOver,
		"the journal has no secret and no encrypted value":      hidesValues,
		"an encrypting worker notices another input of a child": comparesEncryptedInputs,
		"a worker without keys refuses an encrypted journal":    refusesEncryptedJournals,
		"many branches keep their results and their winner":     keepsBranches,
		"a result that is too large fails the task for good":    refusesLargeResults,
		"a running step is recorded and undone after a cancel":  undoesRunningSteps,
		"no start changes the runs of other callers":            keepsVersions,
		"steps in a checkpoint go on in the journal":            readsCheckpoints,
		"a replay finds code that does not fit":                 replaysJournals,
		"callers get their replies, which are encrypted":        answersCallers,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, cluster)
		})
	}
}

func readsCheckpoints(t *testing.T, cluster *quorustest.Cluster) {
	const stored = `{"quorus.steps": [{"name": "a", "result": "old"}, {"name": "b"}, {"name": "c", "result": "old"}]}`
	task := quorus.NewTask("checkpointed", func(ctx context.Context, _ any) (results []string, err error) {
		if quorus.Info(ctx).Attempt == 1 {
			return nil, errors.Join(quorus.Checkpoint(ctx, quorus.Value{Data: []byte(stored)}), quorus.ErrReleased)
		}
		for _, name := range []string{"a", "b", "c", "d"} {
			results = append(results, must(quorus.Step(ctx, name, constant(fmt.Sprint(quorus.Info(ctx).Attempt)))))
		}
		return results, quorus.Sleep(ctx, 0)
	})
	cluster.Worker(t, task)
	results, err := must(task.Start(t.Context(), cluster.Client(t), nil)).Result(t.Context())
	if strings.Join(results, " ") != "old 2 old 2" {
		t.Errorf("got %q, %v", results, err)
	}
}

func runsAlone(t *testing.T, cluster *quorustest.Cluster) {
	ctx := t.Context()
	next := quorus.NewTask("next", func(_ context.Context, n uint64) (uint64, error) { return n + 1, nil })
	task := quorus.NewTask("alone", func(ctx context.Context, n uint64) (uint64, error) {
		_ = quorus.Publish(ctx, "n", n)
		_ = quorus.SleepUntil(ctx, time.Time{})
		_ = quorus.Sleep(ctx, -time.Hour)
		if err := must(quorus.Receive(ctx, "go")).Value.Decode(&n); err != nil {
			return 0, err
		}
		_ = quorus.Publish(ctx, "n", n)
		return next.Child(ctx, n)
	}, quorus.WithChildren(next), quorus.WithTimeout(time.Hour), quorus.WithAttemptTimeout(time.Minute),
		quorus.WithRetry(quorus.RetryPolicy{MaxAttempts: 2, InitialInterval: time.Millisecond, MaxInterval: time.Second, BackoffCoefficient: 1.5, NonRetryable: []string{"X"}}))
	cluster.Worker(t, task, next)
	run := must(task.Start(ctx, cluster.Client(t), 1))
	var seen []string
	for value, err := range run.Follow(ctx, "n") {
		if seen = append(seen, must(value, err).String()); len(seen) == 1 {
			must(0, run.Signal(ctx, "go", uint64(math.MaxUint64-1)))
		}
	}
	var state uint64
	if output := must(run.Result(ctx)); output != math.MaxUint64 || len(seen) != 2 || !must(run.State(ctx, "n", &state)) || state != output-1 {
		t.Errorf("got %d, the values %v, and the state %d", output, seen, state)
	}
	if must(run.State(ctx, "other", &state)) {
		t.Error("found a value that was not published")
	}
	var names []string
	for _, entry := range must(run.Journal(ctx, "main")) {
		names = append(names, entry.Kind+":"+entry.Name)
	}
	if got := strings.Join(names, ","); got != "publish:n,wait:wait,wait:wait,wait:receive go,publish:n,wait:child next" {
		t.Error(got)
	}
}

func keepsWorkflows(t *testing.T, cluster *quorustest.Cluster) {
	client := cluster.Client(t)
	must(client.Apply(t.Context(), []byte(`{api_version: quorus/v1, kind: Workflow, metadata: {name: own}, spec: {steps: [{id: a, task: {type: x}}]}}`)))
	task := quorus.NewTask("own", func(context.Context, any) (any, error) { return nil, nil })
	if _, err := task.Start(t.Context(), client, nil); !errors.Is(err, quorus.ErrInvalidConfig) {
		t.Errorf("got %v", err)
	}
}

func handsOver(t *testing.T, cluster *quorustest.Cluster) {
	var firsts atomic.Int32
	blocked := make(chan struct{})
	task := quorus.NewTask("handed-over", func(ctx context.Context, _ any) (string, error) {
		_ = quorus.Do(ctx, "first", func(context.Context) error { firsts.Add(1); return nil })
		// The function takes each error for a failure of the step.
		err := quorus.Do(ctx, "second", func(ctx context.Context) error {
			if quorus.Info(ctx).Attempt == 1 {
				close(blocked)
				<-ctx.Done()
			}
			return ctx.Err()
		})
		return fmt.Sprint(err), nil
	})
	stop := cluster.Worker(t, task)
	run := must(task.Start(t.Context(), cluster.Client(t), nil))
	<-blocked
	stop()
	cluster.Worker(t, task)
	if output := must(run.Result(t.Context())); output != "<nil>" || firsts.Load() != 1 {
		t.Errorf("got %q after %d calls of the first step", output, firsts.Load())
	}
}

func hidesValues(t *testing.T, cluster *quorustest.Cluster) {
	ctx := t.Context()
	task := quorus.NewTask("hidden", func(ctx context.Context, token string) (bool, error) {
		card := must(quorus.Step(ctx, "use "+token, constant([]string{"card-4111", token})))
		err := quorus.Do(ctx, "fail", func(context.Context) error {
			return &quorus.TaskError{Type: "No", Message: token, Details: map[string]string{"card": card[0]}}
		})
		_ = quorus.Publish(ctx, "p", map[string]string{"card": card[0], "token": token})
		_ = quorus.Sleep(ctx, 0)
		failed, _ := errors.AsType[*quorus.StepError](err)
		return card[0] == "card-4111" && failed.Details.String() == `{"card":"card-4111"}`, nil
	})
	keys := must(quorus.NewEncryption("k:"+base64.StdEncoding.EncodeToString(make([]byte, 32)), "card"))
	cluster.WorkerWith(t, quorus.WorkerConfig{Config: quorus.Config{Encryption: keys}, Secrets: map[string]string{"token": "sesame-42"}}, task)
	client := cluster.Client(t)
	must(client.Apply(ctx, []byte(`{api_version: quorus/v1, kind: Workflow, metadata: {name: hidden},
  spec: {steps: [{id: a, task: {type: hidden}, with: "${secrets.token}"}], output: "${steps.a.output}"}}`)))
	run := must(client.Start(ctx, "hidden", nil))
	var intact bool
	if err := run.Result(ctx, &intact); err != nil || !intact {
		t.Fatalf("got %v, %v", intact, err)
	}
	history := must(quorusv1.NewRunServiceClient(client).GetRunHistory(ctx, &quorusv1.GetRunHistoryRequest{RunId: run.ID()}))
	if text := fmt.Sprint(history, must(run.Logs(ctx))); strings.Contains(text, "card-4111") || strings.Contains(text, "sesame-42") {
		t.Error(text)
	}
}

func comparesEncryptedInputs(t *testing.T, cluster *quorustest.Cluster) {
	child := quorus.NewTask("compared-child", func(_ context.Context, n int) (int, error) { return n, nil })
	task := quorus.NewTask("compared", func(ctx context.Context, factor int) (int, error) {
		return child.Child(ctx, factor*int(quorus.Info(ctx).Attempt))
	}, quorus.WithChildren(child))
	keys := must(quorus.NewEncryption("k:"+base64.StdEncoding.EncodeToString(make([]byte, 32)), "card"))
	cluster.WorkerWith(t, quorus.WorkerConfig{Config: quorus.Config{Encryption: keys}}, task, child)
	client := cluster.Client(t)
	must(must(task.Start(t.Context(), client, 0)).Result(t.Context()))
	if _, err := must(task.Start(t.Context(), client, 1)).Result(t.Context()); !strings.Contains(fmt.Sprint(err), "with another input") {
		t.Errorf("got %v", err)
	}
}

func refusesEncryptedJournals(t *testing.T, cluster *quorustest.Cluster) {
	task := quorus.NewTask("keyless", func(ctx context.Context, seat string) (bool, error) {
		got := must(quorus.Step(ctx, "reserve", constant(seat)))
		_ = quorus.Publish(ctx, "reserved", true)
		_, err := quorus.Receive(ctx, "go")
		return got == seat, err
	}, quorus.WithRetry(quorus.RetryPolicy{MaxAttempts: 1}))
	keys := must(quorus.NewEncryption("k:"+base64.StdEncoding.EncodeToString(make([]byte, 32)), "card"))
	stop := cluster.WorkerWith(t, quorus.WorkerConfig{Config: quorus.Config{Encryption: keys}}, task)
	ctx, client := t.Context(), cluster.Client(t)
	encrypted := must(task.Start(ctx, client, "12A"))
	for range encrypted.Follow(ctx, "reserved") {
		break
	}
	stop()
	passedOn := must(task.Start(ctx, client, "{{quorus.encrypted:k:AAAA}}"))
	if err := errors.Join(encrypted.Signal(ctx, "go", nil), passedOn.Signal(ctx, "go", nil)); err != nil {
		t.Fatal(err)
	}
	cluster.Worker(t, task)
	if _, err := encrypted.Result(ctx); !strings.Contains(fmt.Sprint(err), "DecryptionFailed") || !must(passedOn.Result(ctx)) {
		t.Errorf("got %v", err)
	}
}

func keepsBranches(t *testing.T, cluster *quorustest.Cluster) {
	var calls atomic.Int32
	task := quorus.NewTask("branches", func(ctx context.Context, count int) (bool, error) {
		var futures []*quorus.Future[int]
		for i := range count {
			futures = append(futures, quorus.Go(ctx, fmt.Sprint("item ", i), func(ctx context.Context) (int, error) {
				return quorus.Step(ctx, "work", func(context.Context) (int, error) { calls.Add(1); return i, nil })
			}))
		}
		winner := must(quorus.Race(ctx, futures...))
		right := must(quorus.Step(ctx, "winner", constant(winner))) == winner
		_ = quorus.Sleep(ctx, 0)
		for i, future := range futures {
			right = right && must(future.Wait(ctx)) == i
		}
		return right, nil
	})
	cluster.Worker(t, task)
	if right := must(must(task.Start(t.Context(), cluster.Client(t), 300)).Result(t.Context())); !right || calls.Load() != 300 {
		t.Errorf("got %v after %d calls", right, calls.Load())
	}
}

func refusesLargeResults(t *testing.T, cluster *quorustest.Cluster) {
	task := quorus.NewTask("large", func(ctx context.Context, _ any) (any, error) {
		_, _ = quorus.Step(ctx, "large", constant(strings.Repeat("x", 2<<20)))
		return nil, nil
	})
	cluster.Worker(t, task)
	info := must(must(task.Start(t.Context(), cluster.Client(t), nil)).Wait(t.Context()))
	if info.Failure == nil || info.Failure.Type != "CheckpointRefused" || info.Steps[0].Attempt != 1 {
		t.Errorf("got %+v", info)
	}
}

func undoesRunningSteps(t *testing.T, cluster *quorustest.Cluster) {
	running, undone := make(chan struct{}), make(chan string, 2)
	undo := quorus.NewUndo("back", func(_ context.Context, result, input string) error { undone <- result + input; return nil })
	task := quorus.NewTask("undone", func(ctx context.Context, _ string) (any, error) {
		_, _ = quorus.StepWithUndo(ctx, "a", func(ctx context.Context) (string, error) { close(running); <-ctx.Done(); return "a", nil }, undo)
		return quorus.StepWithUndo(ctx, "b", constant("b"), undo)
	}, quorus.WithUndo(undo))
	cluster.Worker(t, task)
	run := must(task.Start(t.Context(), cluster.Client(t), "!"))
	<-running
	must(0, run.Cancel(t.Context(), ""))
	if info := must(run.Wait(t.Context())); info.Status != quorus.RunCancelled || len(undone) != 1 || <-undone != "a!" {
		t.Errorf("got %+v", info)
	}
}
