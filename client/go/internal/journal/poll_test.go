package journal

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"quorus.invalid/go/quorusv1"
)

// polled lets the task poll. A wait ends when its time is over, and the answer arrives if arrives says so.
func (k *task) polled(arrives func() bool) (polls *int) {
	polls = new(int)
	k.change = func(c *Config) {
		answers := make(chan *quorusv1.JournalAnswer, 1)
		c.Poller = &Poller{Answers: answers, Decrypt: func(e []*Entry) ([]*Entry, error) { return e, nil }}
		c.Poller.Send = func(_ context.Context, poll *quorusv1.JournalAppend) error {
			*polls++
			for _, wait := range poll.Poll.Waits {
				if wait.Time != nil && wait.GetForMs() == 0 && int(poll.Offset) == len(k.journal) {
					if k.journal = append(k.journal, wait.Entry); arrives() {
						answers <- &quorusv1.JournalAnswer{Offset: poll.Offset, Entries: []*Entry{wait.Entry}}
					}
				}
			}
			return nil
		}
	}
	return polls
}

func (k *task) sleep(ctx context.Context, ms uint64, signals ...string) error {
	wait := &quorusv1.TaskSuspended{Time: &quorusv1.TaskSuspended_ForMs{ForMs: ms}, Signals: signals}
	_, err := k.Call(ctx, Request{Kind: waitKind, Name: "wait", Wait: wait})
	return err
}

// long makes the journal long enough for polls.
func (k *task) long(function func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		for i := range pollEntriesMin {
			_ = k.step(ctx, fmt.Sprint(i), 0)
		}
		return function(ctx)
	}
}

func TestPolls(t *testing.T) {
	always := func() bool { return true }
	scenario(t, "a short wait needs one poll, no attempt and no further time", func(k *task) {
		polls, began := k.polled(always), time.Now()
		ending := k.attempt(k.long(func(ctx context.Context) error {
			for range 2000 {
				_ = k.sleep(ctx, 3)
			}
			return nil
		}))
		if ending.Suspended != nil || *polls != 2000 || time.Since(began) != 6*time.Second {
			k.Errorf("got %+v after %d polls and %v", ending, *polls, time.Since(began))
		}
	})
	scenario(t, "a long time is not polled", func(k *task) {
		polls := k.polled(always)
		if ending := k.attempt(k.long(func(ctx context.Context) error { return k.sleep(ctx, 5000) })); ending.Suspended.GetForMs() != 5000 || *polls > 0 {
			k.Errorf("got %+v after %d polls", ending, *polls)
		}
	})
	scenario(t, "a suspension after polls has the time that is left", func(k *task) {
		polls := k.polled(always)
		waits := k.attempt(k.long(func(ctx context.Context) error { return k.sleep(ctx, 5000, "go") })).Suspended.GetWaits().GetWaits()
		if len(waits) != 1 || waits[0].GetForMs() > 4900 || *polls < 5 {
			k.Errorf("got %v after %d polls", waits, *polls)
		}
	})
	scenario(t, "nothing is appended after a lost answer", func(k *task) {
		k.polled(func() bool { return false })
		ending := k.attempt(k.long(func(ctx context.Context) error {
			time.AfterFunc(50*time.Millisecond, func() { _ = k.step(ctx, "late", 0) })
			return k.sleep(ctx, 1)
		}))
		if ending.Suspended.GetJournalLength() != pollEntriesMin || slices.ContainsFunc(k.journal, func(e *Entry) bool { return e != nil && e.Name == "late" }) {
			k.Errorf("got %+v", ending)
		}
	})
	scenario(t, "a stop ends them with a suspension", func(k *task) {
		polls := k.polled(always)
		ending := k.attempt(k.long(func(ctx context.Context) error {
			time.AfterFunc(k.config.Settle+time.Millisecond, k.stop)
			return k.sleep(ctx, 5000, "go")
		}))
		if ending.Suspended == nil || *polls != 1 {
			k.Errorf("got %+v after %d polls", ending, *polls)
		}
	})
}
