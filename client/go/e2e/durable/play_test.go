package durable

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	quorus "quorus.invalid/go"
	"quorus.invalid/go/quorustest"
)

// play fails the test if the function leaves a goroutine.
func play(t *testing.T, options quorustest.PlayOptions, function func(context.Context) (any, error), taskOptions ...quorus.TaskOption) (played *quorustest.Played[any]) {
	task := quorus.NewTask("f", func(ctx context.Context, _ any) (any, error) { return function(ctx) }, taskOptions...)
	synctest.Test(t, func(t *testing.T) { played = must(quorustest.Play(t.Context(), task, nil, options)) })
	return played
}

var plain quorustest.PlayOptions

func TestMistakesFailTheTaskBeforeAnyEffect(t *testing.T) {
	effect := func(context.Context) error { t.Error("a step was called"); return nil }
	type private struct{ _, field int }
	stray := quorus.NewUndo("stray", func(context.Context, int, any) error { return nil })
	for want, mistake := range map[string]func(context.Context){
		"unexported field": func(ctx context.Context) {
			_, _ = quorus.Step(ctx, "a", func(ctx context.Context) (private, error) { return private{field: 1}, effect(ctx) })
		},
		"the interface io.Reader": func(ctx context.Context) { _, _ = quorus.Step(ctx, "a", constant[io.Reader](nil)) },
		"not in WithUndo":         func(ctx context.Context) { _, _ = quorus.StepWithUndo(ctx, "a", constant(1), stray) },
		"needs a name":            func(ctx context.Context) { _ = quorus.Do(ctx, "\xff", effect) },
		"needs a function":        func(ctx context.Context) { _ = quorus.Do(ctx, "a", nil) },
		"has 0 names":             func(ctx context.Context) { _, _ = quorus.Receive(ctx) },
		"the year 9999":           func(ctx context.Context) { _ = quorus.SleepUntil(ctx, time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC)) },
		"the published value":     func(ctx context.Context) { _ = quorus.Publish(ctx, "a", math.NaN()) },
		"both Checkpoint":         func(ctx context.Context) { _ = quorus.Checkpoint(ctx, 1) },
		"at least one future":     func(ctx context.Context) { _, _ = quorus.Race[int](ctx) },
	} {
		played := play(t, plain, func(ctx context.Context) (any, error) {
			mistake(ctx)
			_ = quorus.Do(ctx, "next", effect)
			return nil, nil
		})
		if f := played.Failure; f == nil || f.Type != "InvalidStep" || !strings.Contains(f.Message, want) {
			t.Errorf("%s: got %+v", want, f)
		}
	}
}

func TestAResultIsTheSameInEachAttempt(t *testing.T) {
	type result struct {
		Large   uint64
		Any     any
		Nil     *int
		Empty   []int
		Bytes   []byte
		Instant time.Time
	}
	var got []result
	play(t, plain, func(ctx context.Context) (any, error) {
		got = append(got, must(quorus.Step(ctx, "a", constant(result{math.MaxUint64, int64(math.MaxInt64), nil, []int{}, []byte{0xff}, time.Now()}))))
		return nil, quorus.Sleep(ctx, time.Hour)
	})
	if len(got) != 2 || !reflect.DeepEqual(got[0], got[1]) || fmt.Sprint(got[0].Any) != "9223372036854775807" || got[0].Empty == nil {
		t.Errorf("got %+v", got)
	}
}

func TestAnErrorIsTheSameInEachAttempt(t *testing.T) {
	for want, body := range map[string]func(context.Context) error{
		"Error: read: EOF":            func(context.Context) error { return fmt.Errorf("read: %w", io.EOF) },
		"Panic: panic: oh":            func(context.Context) error { panic("oh") },
		"Own: no":                     func(context.Context) error { return &quorus.TaskError{Type: "Own", Message: "no"} },
		"NilError: the function":      func(context.Context) error { return (*quorus.TaskError)(nil) },
		"DeadlineExceeded: context d": func(context.Context) error { return context.DeadlineExceeded },
	} {
		var seen []string
		calls := 0
		played := play(t, plain, func(ctx context.Context) (any, error) {
			err := quorus.Do(ctx, "a", func(ctx context.Context) error { calls++; return body(ctx) })
			seen = append(seen, fmt.Sprint(err, errors.Is(err, io.EOF), errors.Is(err, context.DeadlineExceeded)))
			_ = quorus.Sleep(ctx, time.Hour)
			return nil, err
		})
		f := played.Failure
		if calls != 1 || len(seen) != 2 || seen[0] != seen[1] || !f.NonRetryable || !strings.HasPrefix(f.Type+": "+f.Message, want) {
			t.Errorf("%s: got %+v after %d calls, and %q", want, f, calls, seen)
		}
	}
}

func TestAStepThatEndsTheAttemptIsRetried(t *testing.T) {
	calls := 0
	played := play(t, plain, func(ctx context.Context) (any, error) {
		// As with errgroup, the first failure ends the context of the others.
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		var group sync.WaitGroup
		group.Go(func() { cancel(quorus.Do(ctx, "a", func(context.Context) error { calls++; return io.EOF })) })
		group.Go(func() {
			<-ctx.Done()
			_ = quorus.Do(ctx, "b", func(context.Context) error { t.Error("b was called"); return nil })
		})
		group.Wait()
		return nil, context.Cause(ctx)
	}, quorus.WithRetry(quorus.RetryPolicy{MaxAttempts: 4}))
	if calls != 4 || len(played.Journal) != 0 {
		t.Errorf("got %+v after %d calls", played, calls)
	}
}

func TestABranchThatCrashesFailsTheAttempt(t *testing.T) {
	for _, crash := range []func(){runtime.Goexit, func() { panic("oh") }} {
		played := play(t, plain, func(ctx context.Context) (any, error) {
			_, _ = quorus.Go(ctx, "b", func(context.Context) (any, error) { crash(); return nil, nil }).Wait(ctx)
			return nil, nil
		})
		if played.Failure == nil || played.Failure.Type != "Panic" {
			t.Errorf("got %+v", played)
		}
	}
}

func TestAChildWithAnotherInputIsNoticed(t *testing.T) {
	echo := quorus.NewTask("echo", func(_ context.Context, n int) (int, error) { return n, nil })
	played := play(t, plain, func(ctx context.Context) (any, error) {
		return echo.Child(ctx, quorus.Info(ctx).Attempt)
	}, quorus.WithChildren(echo))
	if played.Failure == nil || played.Failure.Type != "StepOrderChanged" {
		t.Errorf("got %+v", played)
	}
}

func TestPlay(t *testing.T) {
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	t.Run("skips time, and keeps a late signal", func(t *testing.T) {
		options := quorustest.PlayOptions{Start: start, Signals: []quorustest.Signal{{Name: "a", After: 2 * time.Hour}}}
		played := play(t, options, func(ctx context.Context) (any, error) {
			_, early, _ := quorus.ReceiveTimeout(ctx, time.Hour, "a")
			_, late, _ := quorus.ReceiveUntil(ctx, start.AddDate(1, 0, 0), "a")
			_ = quorus.Publish(ctx, "seen", fmt.Sprint(early, late, must(quorus.Now(ctx)).Sub(start)))
			return quorus.Receive(ctx, "a")
		})
		if played.Status != quorustest.Waiting || played.Published["seen"][0].String() != `"false true 2h0m0s"` {
			t.Errorf("got %+v", played)
		}
	})
	t.Run("replaces a child workflow", func(t *testing.T) {
		failing := quorus.NewTask("ship", func(context.Context, any) (any, error) { return nil, &quorus.TaskError{Type: "Lost"} })
		played := play(t, quorustest.PlayOptions{Children: []quorus.AnyTask{failing}}, func(ctx context.Context) (any, error) {
			return quorus.Child[any](ctx, "ship", nil)
		}, quorus.WithChildWorkflows("ship"))
		if played.Failure == nil || played.Failure.Type != "Lost" {
			t.Errorf("got %+v", played)
		}
	})
	t.Run("undoes backwards, until an undo fails", func(t *testing.T) {
		undo := quorus.NewUndo("u", func(_ context.Context, name string, _ any) error { return map[string]error{"a": io.EOF}[name] })
		played := play(t, quorustest.PlayOptions{CancelAfter: time.Hour}, func(ctx context.Context) (any, error) {
			for _, name := range []string{"a", "b", "c"} {
				must(quorus.StepWithUndo(ctx, name, constant(name), undo))
			}
			return quorus.Receive(ctx, "never")
		}, quorus.WithUndo(undo))
		if played.Status != quorustest.NeedsAttention || !slices.Equal(played.Undone, []string{"c", "b"}) {
			t.Errorf("got %+v", played)
		}
	})
	t.Run("gives up on a function without an end", func(t *testing.T) {
		task := quorus.NewTask("f", func(ctx context.Context, _ any) (any, error) {
			for {
				_ = quorus.Sleep(ctx, time.Hour)
			}
		})
		if _, err := quorustest.Play(t.Context(), task, nil, quorustest.PlayOptions{MaxAttempts: 5}); err == nil {
			t.Error("got no error")
		}
	})
}

func TestAMissingNodeProgramIsExplained(t *testing.T) {
	_, err := quorustest.New(t.Context(), quorustest.Options{Program: t.TempDir() + "/quorusd"})
	if err == nil || !strings.Contains(err.Error(), "QUORUS_PROGRAMS") {
		t.Errorf("got %v", err)
	}
}

func TestALoopOverAMapCannotGetTheResultOfAnotherItem(t *testing.T) {
	for name, call := range map[string]func(context.Context, string){
		"step": func(ctx context.Context, customer string) { _, _ = quorus.Step(ctx, "charge", constant(customer)) },
		"branch": func(ctx context.Context, customer string) {
			_, _ = quorus.Go(ctx, "charge", constant(customer)).Wait(ctx)
		},
	} {
		played := play(t, plain, func(ctx context.Context) (any, error) {
			for customer := range map[string]bool{"ada": true, "bob": true} {
				call(ctx, customer)
				_ = quorus.Sleep(ctx, time.Hour)
			}
			return nil, nil
		})
		if played.Failure == nil || !strings.Contains(played.Failure.Message, "`charge` is used twice") {
			t.Errorf("%s: got %+v", name, played)
		}
	}
}

func TestStepsOfBranchesWithOneNameAreAllUndone(t *testing.T) {
	var undone []string
	release := quorus.NewUndo("release", func(_ context.Context, seat string, _ any) error { undone = append(undone, seat); return nil })
	play(t, plain, func(ctx context.Context) (any, error) {
		for _, seat := range []string{"a", "b"} {
			_, _ = quorus.Go(ctx, seat, func(ctx context.Context) (string, error) {
				return quorus.StepWithUndo(ctx, "reserve", constant(seat), release)
			}).Wait(ctx)
		}
		return nil, &quorus.TaskError{Type: "Full", NonRetryable: true}
	}, quorus.WithUndo(release))
	if got := strings.Join(undone, " "); got != "b a" {
		t.Errorf("got %q", got)
	}
}

func TestAValueInsideOfAnotherStaysAsItIs(t *testing.T) {
	type envelope struct{ Body quorus.Value }
	played := play(t, plain, func(ctx context.Context) (any, error) {
		got, err := quorus.Step(ctx, "a", constant(envelope{quorus.Value{Data: []byte(`{"amount":5}`)}}))
		return map[string]any{"answer": got.Body}, err
	})
	if got := fmt.Sprint(played.Output); got != "map[answer:map[amount:5]]" {
		t.Errorf("got %s of %+v", got, played)
	}
}
