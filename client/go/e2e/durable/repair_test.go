package durable

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	quorus "quorus.invalid/go"
	"quorus.invalid/go/quorustest"
)

func nothing(context.Context) error { return nil }

func kinds(played *quorustest.Played[any]) string {
	var all []string
	for _, entry := range played.Journal {
		all = append(all, strings.TrimSpace(entry.Kind+" "+entry.Name))
	}
	return strings.Join(all, ", ")
}

func TestAMistakeBlocksAndUndoesNothing(t *testing.T) {
	refund := quorus.NewUndo("refund", func(context.Context, int, any) error { t.Error("the charge was undone"); return nil })
	isLater := func(ctx context.Context) bool { return quorus.Info(ctx).Attempt > 1 }
	for want, mistake := range map[string]func(context.Context) error{
		"is `b2`, but an earlier attempt recorded `b1`": func(ctx context.Context) error {
			_ = quorus.Do(ctx, fmt.Sprint("b", quorus.Info(ctx).Attempt), nothing)
			_ = quorus.Sleep(ctx, time.Hour)
			return nil
		},
		"has failed without calling `wait`": func(ctx context.Context) error {
			if isLater(ctx) {
				return &quorus.TaskError{Type: "Declined", NonRetryable: true}
			}
			return quorus.Sleep(ctx, time.Hour)
		},
		"an earlier attempt has accepted it": func(ctx context.Context) error {
			if quorus.Info(ctx).Attempt > 2 {
				_, _ = quorus.ReceiveAs[int](ctx, "text")
			} else {
				_, _ = quorus.Receive(ctx, "text")
			}
			return quorus.Sleep(ctx, time.Hour)
		},
		"EOF":       func(context.Context) error { return io.EOF },
		"panic: oh": func(context.Context) error { panic("oh") },
		"nil map": func(ctx context.Context) error {
			var none map[int]int
			_ = quorus.Do(ctx, "b", func(context.Context) error { write(none); return nil })
			return nil
		},
		"the result of the step `b`": func(ctx context.Context) error { _, _ = quorus.Step(ctx, "b", constant(math.NaN())); return nil },
		"the child `ship`":           func(ctx context.Context) error { _, _ = quorus.Child[any](ctx, "ship", nil); return nil },
		"no name of a signal":        func(ctx context.Context) error { _, _ = quorus.Receive(ctx, "a b"); return nil },
		"another goroutine asks": func(ctx context.Context) error {
			_, _ = quorus.Go(ctx, "b", func(ctx context.Context) (bool, error) { return quorus.Patched(ctx, "p"), nil }).Wait(ctx)
			return nil
		},
	} {
		options := quorustest.PlayOptions{Signals: []quorustest.Signal{{Name: "text", Value: "many"}}}
		played := play(t, options, func(ctx context.Context) (any, error) {
			must(quorus.StepWithUndo(ctx, "charge", constant(1), refund))
			return nil, mistake(ctx)
		}, quorus.Repairable(), quorus.WithUndo(refund))
		if played.Status != quorustest.Blocked || !strings.Contains(played.Failure.Message, want) {
			t.Errorf("%s: got %s with %+v", want, played.Status, played.Failure)
		}
	}
}

func write(m map[int]int) { m[0] = 0 }

func TestEachStepHasItsAttemptsAndOneInDoubtIsUndone(t *testing.T) {
	var undone []string
	back := quorus.NewUndo("back", func(ctx context.Context, result int, _ any) error {
		undone = append(undone, fmt.Sprint(result, quorus.Undoing(ctx)))
		return nil
	})
	calls := map[string]int{}
	function := func(ctx context.Context) (any, error) {
		for _, name := range []string{"a", "b", "never"} {
			if _, err := quorus.StepWithUndo(ctx, name, func(context.Context) (int, error) {
				if calls[name]++; calls[name] < 3 || name == "never" {
					return 0, io.EOF
				}
				return 7, nil
			}, back); err != nil {
				return nil, err
			}
		}
		return nil, nil
	}
	played := play(t, plain, function, quorus.Repairable(), quorus.WithUndo(back))
	if want := "0 {never play/f true}, 7 {b play/f false}, 7 {a play/f false}"; played.Status != quorustest.Failed || strings.Join(undone, ", ") != want || calls["never"] != 3 {
		t.Errorf("got %s and %q after %v", played.Status, undone, calls)
	}
	if held := play(t, plain, function, quorus.Repairable(), quorus.WithUndo(back), quorus.HoldOnFailure()); held.Status != quorustest.NeedsAttention || len(held.Undone) > 0 {
		t.Errorf("got %+v", held)
	}
}

func TestAStepIsCalledAtMostOnce(t *testing.T) {
	for want, result := range map[string]error{"true": quorus.ErrReleased, "false": io.EOF} {
		calls := 0
		played := play(t, plain, func(ctx context.Context) (any, error) {
			err := quorus.Do(ctx, "pay", func(context.Context) error { calls++; return result }, quorus.AtMostOnce)
			return nil, fmt.Errorf("%v: %w", errors.Is(err, quorus.ErrStepInterrupted), err)
		})
		if calls != 1 || !strings.HasPrefix(played.Failure.Message, want) || !played.Failure.NonRetryable {
			t.Errorf("got %+v after %d calls", played.Failure, calls)
		}
	}
}

func TestOnlyARunBeforeAPatchTakesTheNewWay(t *testing.T) {
	for deployedAt, want := range map[int]string{2: "wait wait, patch tax, step new, wait wait", 3: "wait wait, step old, wait wait"} {
		played := play(t, plain, func(ctx context.Context) (any, error) {
			_ = quorus.Sleep(ctx, time.Hour)
			name := "old"
			if quorus.Info(ctx).Attempt >= deployedAt && quorus.Patched(ctx, "tax") {
				name = "new"
			}
			_ = quorus.Do(ctx, name, nothing)
			return nil, quorus.Sleep(ctx, time.Hour)
		})
		if played.Status != quorustest.Succeeded || kinds(played) != want {
			t.Errorf("got %s with %s", played.Status, kinds(played))
		}
	}
}

func TestAReceiveMayGainAName(t *testing.T) {
	options := quorustest.PlayOptions{Signals: []quorustest.Signal{{Name: "a"}, {Name: "a"}, {Name: "b"}}}
	played := play(t, options, func(ctx context.Context) (any, error) {
		first := []string{"a"}
		if quorus.Info(ctx).Attempt > 2 {
			first = []string{"a", "b"}
		}
		return must(quorus.Receive(ctx, first...)).Name + must(quorus.Receive(ctx, "a", "b")).Name + must(quorus.Receive(ctx, "a", "b")).Name, nil
	})
	if played.Output != "aab" {
		t.Errorf("got %+v", played)
	}
}

func TestUsageAndLogLinesCountOnce(t *testing.T) {
	double := quorus.NewTask("double", func(ctx context.Context, n int) (int, error) { return 2 * n, nil })
	pay := func(ctx context.Context) {
		quorus.AddUsage(ctx, "usd", 1)
		quorus.Logger(ctx).Info("paid")
	}
	played := play(t, plain, func(ctx context.Context) (any, error) {
		var futures []*quorus.Future[int]
		for i := range 5 {
			futures = append(futures, quorus.Go(ctx, fmt.Sprint(i), func(ctx context.Context) (int, error) {
				pay(ctx)
				// The ends of all children come together.
				must(double.Child(ctx, i))
				pay(ctx)
				_ = quorus.Sleep(ctx, time.Duration(i+1)*time.Hour)
				pay(ctx)
				return 0, quorus.Do(ctx, "call", func(ctx context.Context) error { pay(ctx); return nil })
			}))
		}
		for _, future := range futures {
			must(future.Wait(ctx))
			pay(ctx)
		}
		return nil, nil
	}, quorus.WithChildren(double))
	if played.Usage["usd"] != 25 || len(played.Logs) != 25 {
		t.Errorf("got %v and %d lines", played.Usage, len(played.Logs))
	}
}

func TestASignalThatDoesNotFitIsRefusedForGood(t *testing.T) {
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	options := quorustest.PlayOptions{Start: start, Signals: []quorustest.Signal{{Name: "amount", Value: "many", After: time.Minute}}}
	played := play(t, options, func(ctx context.Context) (any, error) {
		// The last attempt has code that would take the signal.
		if quorus.Info(ctx).Attempt == 3 {
			_, received, err := quorus.ReceiveTimeout(ctx, time.Hour, "amount")
			return received, err
		}
		_, received, err := quorus.ReceiveTimeoutAs[int](ctx, time.Hour, "amount")
		return received, err
	}, quorus.Repairable())
	if played.Output != false || played.EndedAt.Sub(start) != time.Hour || len(played.Logs) != 1 || played.Replies["1"].Error.Type != "InvalidSignal" {
		t.Errorf("got %+v", played)
	}
}

func TestAFunctionTidiesUp(t *testing.T) {
	forever := quorus.NewTask("forever", func(ctx context.Context, _ any) (any, error) { return quorus.Receive(ctx, "never") })
	var notes []string
	note := func(text string) func(context.Context) error {
		return func(context.Context) error { notes = append(notes, text); return nil }
	}
	back := quorus.NewUndo("back", func(ctx context.Context, _ int, _ any) error { return note("undo")(ctx) })
	failures := 1
	played := play(t, quorustest.PlayOptions{CancelAfter: time.Hour}, func(ctx context.Context) (_ any, err error) {
		must(quorus.StepWithUndo(ctx, "lock", constant(1), back))
		_, err = forever.StartChild(ctx, nil).Wait(ctx)
		detached := context.WithoutCancel(ctx)
		_ = quorus.Do(ctx, "forgetful", note("forgetful"))
		_ = quorus.Do(detached, "unlock", note("unlock"))
		if !errors.Is(quorus.Sleep(detached, time.Hour), context.Canceled) || !errors.Is(context.Cause(ctx), quorus.ErrCancelled) {
			t.Error("the function has not seen the cancellation")
		}
		if failures--; failures == 0 {
			return nil, quorus.ErrReleased
		}
		return nil, errors.Join(err, quorus.Do(detached, "report", note("report")))
	}, quorus.TidyUp(), quorus.Repairable(), quorus.WithUndo(back), quorus.WithChildren(forever))
	if played.Status != quorustest.Cancelled || !slices.Equal(notes, []string{"unlock", "report", "undo"}) {
		t.Errorf("got %+v after %q", played, notes)
	}
	if len(played.Logs) != 1 || !strings.Contains(played.Logs[0], "`forgetful` is not called") {
		t.Errorf("got %q", played.Logs)
	}
}

func TestRoundsKeepSignalsAndGetReplies(t *testing.T) {
	keys := map[string]bool{}
	counter := quorus.NewTask("counter", func(ctx context.Context, total int) (int, error) {
		keys[quorus.Info(ctx).IdempotencyKey] = true
		signal := must(quorus.ReceiveAs[int](ctx, "add"))
		if signal.Value == 0 {
			return total, quorus.ReplyWithError(ctx, signal.Signal, &quorus.TaskError{Type: "Closed"})
		}
		must(0, quorus.Reply(ctx, signal.Signal, total+signal.Value))
		return 0, quorus.ContinueWith(ctx, total+signal.Value)
	})
	signals := []quorustest.Signal{{Name: "add", Value: 1}, {Name: "add", Value: 2}, {Name: "add", Value: 0, ID: "last"}}
	played := must(quorustest.Play(t.Context(), counter, 10, quorustest.PlayOptions{Signals: signals}))
	if played.Output != 13 || played.Round != 2 || len(keys) != 3 || played.Replies["1"].Value.String() != "11" || played.Replies["last"].Error.Type != "Closed" {
		t.Errorf("got %+v", played)
	}
}
