package durable

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	quorus "quorus.invalid/go"
	"quorus.invalid/go/quorustest"
)

// nap sleeps for so many hours, and returns their number.
var nap = quorus.NewTask("nap", func(ctx context.Context, hours int) (int, error) {
	return hours, quorus.Sleep(ctx, time.Duration(hours)*time.Hour)
})

var epoch = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

func receiving(ctx context.Context, branch, name string) *quorus.Future[quorus.Signal] {
	return quorus.Go(ctx, branch, func(ctx context.Context) (quorus.Signal, error) { return quorus.Receive(ctx, name) })
}

func sleeping(ctx context.Context, branch string, d time.Duration) *quorus.Future[quorus.Signal] {
	return quorus.Go(ctx, branch, func(ctx context.Context) (quorus.Signal, error) { return quorus.Signal{}, quorus.Sleep(ctx, d) })
}

func TestChildrenRunSideBySide(t *testing.T) {
	played := play(t, quorustest.PlayOptions{Start: epoch}, func(ctx context.Context) (any, error) {
		futures := []*quorus.Future[int]{
			nap.StartChild(ctx, 3), nap.StartChild(ctx, 1),
			quorus.Go(ctx, "branch", func(ctx context.Context) (int, error) { return nap.Child(ctx, 2) }),
		}
		first := must(quorus.Race(ctx, futures...))
		return fmt.Sprint(first, must(futures[0].Wait(ctx)), must(futures[1].Wait(ctx)), must(futures[2].Wait(ctx))), nil
	}, quorus.WithChildren(nap))
	if played.Output != "1 3 1 2" || played.EndedAt.Sub(epoch) != 3*time.Hour {
		t.Errorf("got %+v", played)
	}
}

func TestSelectKeepsItsWinnerAndCancelsTheOthers(t *testing.T) {
	for want, hours := range [][3]int{{1, 2, 3}, {3, 1, 2}, {3, 2, 1}} {
		options := quorustest.PlayOptions{Signals: []quorustest.Signal{{Name: "go", After: time.Duration(hours[1]) * time.Hour}}}
		played := play(t, options, func(ctx context.Context) (any, error) {
			child := nap.StartChild(ctx, hours[0])
			winner := must(quorus.Select(ctx, child, receiving(ctx, "go", "go"), sleeping(ctx, "timer", time.Duration(hours[2])*time.Hour)))
			_ = quorus.Sleep(ctx, 24*time.Hour)
			_, err := child.Wait(ctx)
			_, isCancelled := errors.AsType[*quorus.ChildError](err)
			_, isKept, err := quorus.ReceiveTimeout(ctx, 0, "go")
			return fmt.Sprint(winner, isCancelled, isKept), err
		}, quorus.WithChildren(nap))
		if played.Output != fmt.Sprint(want, want != 0, want != 1) {
			t.Errorf("%v: got %+v", hours, played)
		}
	}
}

func TestALoopOfSelectsLosesNoSignal(t *testing.T) {
	var options quorustest.PlayOptions
	for i, name := range "abbaab" {
		options.Signals = append(options.Signals, quorustest.Signal{Name: string(name), After: time.Duration(i/2) * time.Hour})
	}
	played := play(t, options, func(ctx context.Context) (any, error) {
		got := ""
		for i := range 6 {
			futures := []*quorus.Future[quorus.Signal]{receiving(ctx, fmt.Sprint("a", i), "a"), receiving(ctx, fmt.Sprint("b", i), "b")}
			got += must(futures[must(quorus.Select(ctx, futures[0], futures[1]))].Wait(ctx)).Name
		}
		return got, nil
	})
	if played.Output != "abbaab" {
		t.Errorf("got %+v", played)
	}
}

func TestATimerThatLosesRacesKeepsItsDeadline(t *testing.T) {
	options := quorustest.PlayOptions{Start: epoch}
	for i := range 10 {
		options.Signals = append(options.Signals, quorustest.Signal{Name: "go", After: time.Duration(i) * time.Minute})
	}
	played := play(t, options, func(ctx context.Context) (any, error) {
		timer := sleeping(ctx, "timer", time.Hour)
		for i := 0; ; i++ {
			if must(quorus.Race(ctx, timer, receiving(ctx, fmt.Sprint(i), "go"))) == 0 {
				return fmt.Sprint(i), nil
			}
		}
	})
	if played.Output != "10" || played.EndedAt.Sub(epoch) != time.Hour {
		t.Errorf("got %+v", played)
	}
}

func TestOnlyAChildThatHasSucceededIsUndone(t *testing.T) {
	var undone []int
	back := quorus.NewUndo("back", func(_ context.Context, hours int, _ any) error { undone = append(undone, hours); return nil })
	play(t, plain, func(ctx context.Context) (any, error) {
		nap.StartChild(ctx, 2, quorus.UndoChild(back))
		nap.StartChild(ctx, 9, quorus.UndoChild(back))
		must(nap.Child(ctx, 3, quorus.UndoChild(back)))
		return nil, &quorus.TaskError{Type: "Declined", NonRetryable: true}
	}, quorus.WithChildren(nap), quorus.WithUndo(back))
	if !slices.Equal(undone, []int{2, 3}) {
		t.Errorf("got %v", undone)
	}
}

func TestARetryStillHasTheChildOfAFailedGroup(t *testing.T) {
	played := play(t, plain, func(ctx context.Context) (any, error) {
		group, cancel := context.WithCancel(ctx)
		defer cancel()
		child := quorus.Go(group, "child", func(ctx context.Context) (int, error) { return nap.Child(ctx, 1) })
		if err := quorus.Do(ctx, "flaky", func(ctx context.Context) error {
			time.Sleep(time.Second)
			return map[int]error{1: errors.New("later")}[quorus.Info(ctx).Attempt]
		}); err != nil {
			cancel()
			_, _ = child.Wait(ctx)
			return nil, err
		}
		return child.Wait(ctx)
	}, quorus.WithChildren(nap))
	if played.Status != quorustest.Succeeded {
		t.Errorf("got %+v", played.Failure)
	}
}
