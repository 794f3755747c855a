package journal

import (
	"context"
	"encoding/hex"
	"errors"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"quorus.invalid/go/quorusv1"
)

const (
	stepKind = quorusv1.JournalKind_JOURNAL_KIND_STEP
	waitKind = quorusv1.JournalKind_JOURNAL_KIND_WAIT
)

func testConfig(entries []*Entry) Config {
	return Config{
		Entries: slices.Clone(entries), Now: time.Now, Log: func(string) {},
		Failure: func(err error) *quorusv1.Failure { return &quorusv1.Failure{Message: err.Error()} },
		Ended:   errors.New("ended"), Patience: 10 * time.Second, Settle: 20 * time.Millisecond,
	}
}

func text(entry *Entry) string { return string(entry.Value.GetData()) + entry.Failure.GetMessage() }

// task keeps a journal over several attempts. Each wait ends at once.
type task struct {
	*testing.T
	*Journal
	journal []*Entry
	change  func(*Config)
	stop    context.CancelFunc
}

// scenario runs with simulated time, and fails if a goroutine is left.
func scenario(t *testing.T, name string, test func(*task)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(&task{T: t}) }) })
}

func (k *task) attempt(function func(context.Context) error) Ending {
	config := testConfig(k.journal)
	config.Append = func(_ int, entries []*Entry) error {
		k.journal = append(k.journal, entries...)
		return nil
	}
	if k.change != nil {
		k.change(&config)
	}
	var ctx context.Context
	ctx, k.stop = context.WithCancel(context.Background())
	defer k.stop()
	k.Journal = New(config)
	ending := k.Journal.Run(ctx, func(ctx context.Context) (any, error) { return nil, function(ctx) })
	synctest.Wait()
	if ending.Suspended != nil {
		k.journal = append(k.journal, ending.Suspended.Entry)
	}
	return ending
}

func (k *task) do(ctx context.Context, name string, body func() error) error {
	result, err := k.Call(ctx, Request{Kind: stepKind, Name: name, Once: true, Execute: func(context.Context) (*quorusv1.Payload, error) {
		return &quorusv1.Payload{Data: []byte("1")}, body()
	}})
	if err == nil && result.Failure != nil {
		return errors.New(result.Failure.Message)
	}
	return err
}

func (k *task) step(ctx context.Context, name string, takes time.Duration) error {
	return k.do(ctx, name, func() error { time.Sleep(takes); return nil })
}

func (k *task) wait(ctx context.Context) error {
	_, err := k.Call(ctx, Request{Kind: waitKind, Name: "wait", Wait: &quorusv1.TaskSuspended{}})
	return err
}

func (k *task) steps(names ...string) func(context.Context) error {
	return func(ctx context.Context) error {
		for _, name := range names {
			_ = k.step(ctx, name, 0)
		}
		return nil
	}
}

// expect compares the ending with "ok", "suspended", or a part of the error, and the journal with the names.
func (k *task) expect(ending Ending, want string, names ...string) {
	k.Helper()
	got := "ok"
	if ending.Suspended != nil {
		got = "suspended"
	} else if ending.Err != nil {
		got = ending.Err.Error()
	}
	var recorded []string
	for _, entry := range k.journal {
		recorded = append(recorded, entry.Name)
	}
	if !strings.Contains(got, want) || !slices.Equal(recorded, names) {
		k.Fatalf("got %q with %q, want %q with %q", got, recorded, want, names)
	}
}

func TestSuspension(t *testing.T) {
	scenario(t, "can't be ignored or recovered", func(k *task) {
		var deferred error
		k.expect(k.attempt(func(ctx context.Context) error {
			func() {
				defer func() { _, deferred = recover(), k.step(ctx, "deferred", 0) }()
				_ = k.wait(ctx)
			}()
			k.Error("the function went on")
			return nil
		}), "suspended", "wait")
		if deferred != ErrSuspended {
			k.Errorf("the deferred call got %v", deferred)
		}
	})
	scenario(t, "ends a plain goroutine that the function waits for", func(k *task) {
		k.expect(k.attempt(func(ctx context.Context) error {
			done := make(chan error)
			go func() { done <- k.wait(ctx) }()
			<-done
			return nil
		}), "suspended", "wait")
	})
	scenario(t, "ends a loop that ignores errors", func(k *task) {
		k.expect(k.attempt(func(ctx context.Context) error {
			go func() {
				for {
					_ = k.wait(ctx)
				}
			}()
			<-ctx.Done()
			return nil
		}), "suspended", "wait")
	})
	scenario(t, "comes after the steps of slow branches and new goroutines", func(k *task) {
		k.expect(k.attempt(func(ctx context.Context) error {
			go k.step(ctx, "plain", 0)
			k.Go(ctx, "slow", func(ctx context.Context) (any, error) {
				time.Sleep(time.Second)
				return nil, k.step(ctx, "branch", time.Hour)
			})
			return k.wait(ctx)
		}), "suspended", "plain", "branch", "wait")
	})
	scenario(t, "does not count a cancelled wait", func(k *task) {
		function := func(ctx context.Context) error {
			inner, cancel := context.WithCancel(ctx)
			loser := k.Go(inner, "loser", func(ctx context.Context) (any, error) { return nil, k.wait(ctx) })
			_ = k.step(ctx, "work", time.Second)
			cancel()
			_, _ = loser.Wait(ctx)
			return k.wait(ctx)
		}
		k.expect(k.attempt(function), "suspended", "work", "wait", "wait")
		k.expect(k.attempt(function), "ok", "work", "wait", "wait")
	})
}

func TestMatching(t *testing.T) {
	for name, names := range map[string][]string{"renamed": {"a", "c"}, "swapped": {"b", "a"}, "removed": {"a"}} {
		scenario(t, "a "+name+" call fails the task", func(k *task) {
			k.attempt(k.steps("a", "b"))
			k.expect(k.attempt(k.steps(names...)), "StepOrderChanged", "a", "b")
		})
	}
	scenario(t, "a renamed call of a plain goroutine is not executed", func(k *task) {
		inGoroutine := func(name string) func(context.Context) error {
			return func(ctx context.Context) error {
				done := make(chan error)
				go func() { done <- k.step(ctx, name, 0) }()
				return <-done
			}
		}
		k.attempt(inGoroutine("a"))
		k.expect(k.attempt(inGoroutine("b")), "StepOrderChanged", "a")
	})
	scenario(t, "two plain goroutines can't share a name", func(k *task) {
		k.expect(k.attempt(func(ctx context.Context) error {
			for range 2 {
				var group sync.WaitGroup
				group.Go(func() { _ = k.step(ctx, "fetch", 0) })
				group.Wait()
			}
			return nil
		}), "two goroutines call `fetch`", "fetch")
	})
	scenario(t, "a name is not repeated", func(k *task) {
		k.expect(k.attempt(k.steps("fetch", "save", "save")), "`save` is used twice", "fetch", "save")
	})
	scenario(t, "a mutex may demand another order", func(k *task) {
		locked := func(first, second string) func(context.Context) error {
			return func(ctx context.Context) error {
				for _, name := range []string{first, second} {
					var group sync.WaitGroup
					group.Go(func() { _ = k.step(ctx, name, 0) })
					group.Wait()
				}
				return nil
			}
		}
		k.attempt(locked("a", "b"))
		k.expect(k.attempt(locked("b", "a")), "ok", "a", "b")
	})
	scenario(t, "entries of another library match by their numbers", func(k *task) {
		k.journal = []*Entry{{Kind: stepKind, Name: "a", Call: 1, Fingerprint: []byte("other")}}
		k.expect(k.attempt(k.steps("b")), "StepOrderChanged", "a")
		k.expect(k.attempt(k.steps("a", "b")), "ok", "a", "b")
	})
	scenario(t, "the bytes of a fingerprint stay the same", func(k *task) {
		k.attempt(func(ctx context.Context) error {
			_, err := k.Go(ctx, "branch", func(ctx context.Context) (any, error) { return nil, k.step(ctx, "a", 0) }).Wait(ctx)
			return err
		})
		if got := hex.EncodeToString(k.journal[0].Fingerprint); got != "47e4c1fcd8c641ce30e4a300000001192533a46db1444d4f60e5480000e3b0" {
			k.Errorf("got %s", got)
		}
	})
}

func TestFailuresAndEnds(t *testing.T) {
	broken := func() error { return errors.New("broken") }
	scenario(t, "a failure is recorded only if the function goes on", func(k *task) {
		k.expect(k.attempt(func(ctx context.Context) error { return k.do(ctx, "a", broken) }), "broken")
		k.expect(k.attempt(func(ctx context.Context) error { _ = k.do(ctx, "a", broken); return nil }), "ok", "a")
		k.expect(k.attempt(func(ctx context.Context) error { return k.step(ctx, "a", 0) }), "broken", "a")
	})
	scenario(t, "the calls of other branches don't record a failure", func(k *task) {
		k.expect(k.attempt(func(ctx context.Context) error {
			failing := k.Go(ctx, "x", func(ctx context.Context) (any, error) { return nil, k.do(ctx, "a", broken) })
			_, _ = k.step(ctx, "b", time.Second), k.step(ctx, "c", 0)
			_, err := failing.Wait(ctx)
			return err
		}), "broken", "b", "c")
	})
	scenario(t, "a running step is recorded after the function has failed", func(k *task) {
		k.expect(k.attempt(func(ctx context.Context) error {
			go k.step(ctx, "slow", time.Hour)
			time.Sleep(time.Second)
			return broken()
		}), "broken", "slow")
	})
	scenario(t, "after a stop, the running step is recorded and no other begins", func(k *task) {
		ending := k.attempt(func(ctx context.Context) error {
			_ = k.do(ctx, "a", func() error { k.stop(); return nil })
			return k.steps("b")(ctx)
		})
		if k.expect(ending, "ok", "a"); !ending.Interrupted {
			k.Error("the attempt does not count as interrupted")
		}
	})
	scenario(t, "a refused append can't be ignored", func(k *task) {
		k.change = func(c *Config) { c.Append = func(int, []*Entry) error { return broken() } }
		k.expect(k.attempt(k.steps("a", "b")), "broken")
	})
	scenario(t, "a step has no calls", func(k *task) {
		k.expect(k.attempt(func(ctx context.Context) error { return k.do(ctx, "a", func() error { return k.wait(ctx) }) }), "inside of the step `a`")
	})
	scenario(t, "a panic of a step in a plain goroutine is its error", func(k *task) {
		k.expect(k.attempt(func(ctx context.Context) error {
			done := make(chan error)
			go func() { done <- k.do(ctx, "a", func() error { panic("oh") }) }()
			return <-done
		}), "oh")
	})
	scenario(t, "runtime.Goexit in a step fails the attempt", func(k *task) {
		k.expect(k.attempt(func(ctx context.Context) error {
			return k.do(ctx, "a", func() error { runtime.Goexit(); return nil })
		}), "runtime.Goexit")
	})
}

func TestStepsInACheckpoint(t *testing.T) {
	scenario(t, "keep their results, and the others go to the journal", func(k *task) {
		checkpoint := `{"quorus.steps":[{"name":"a"},{"name":"b","result":1}]}`
		k.change = func(c *Config) { c.Older, _ = ParseOlder([]byte(checkpoint)) }
		var calls []string
		function := func(ctx context.Context) error {
			for _, name := range []string{"a", "b", "c"} {
				_ = k.do(ctx, name, func() error { calls = append(calls, name); return nil })
			}
			return k.wait(ctx)
		}
		k.expect(k.attempt(k.steps("other")), "StepOrderChanged")
		k.expect(k.attempt(function), "suspended", "a", "c", "wait")
		k.expect(k.attempt(function), "ok", "a", "c", "wait")
		k.expect(k.attempt(k.steps("a", "other")), "StepOrderChanged", "a", "c", "wait")
		if !slices.Equal(calls, []string{"a", "c"}) {
			k.Errorf("called %q", calls)
		}
	})
}

func TestBegins(t *testing.T) {
	scenario(t, "a retry starts an open child again, before the recorded calls", func(k *task) {
		function := func(ctx context.Context) error {
			_, _, _ = k.StartChild(ctx, Request{Kind: waitKind, Name: "child", Wait: &quorusv1.TaskSuspended{Child: "c"}})
			return k.steps("a")(ctx)
		}
		k.expect(k.attempt(function), "ok", "child", "a")
		k.journal = append(k.journal, &Entry{Kind: kindRetry, Name: "retry"})
		k.expect(k.attempt(function), "ok", "child", "a", "retry", "child")
		k.expect(k.attempt(function), "ok", "child", "a", "retry", "child")
		k.expect(k.attempt(k.steps("a")), "StepOrderChanged", "child", "a", "retry", "child")
	})
	scenario(t, "code that does not fit cancels no child", func(k *task) {
		function := func(cancels bool, name string) func(context.Context) error {
			return func(ctx context.Context) error {
				if child, _, _ := k.StartChild(ctx, Request{Kind: waitKind, Name: "child", Wait: &quorusv1.TaskSuspended{Child: "c"}}); cancels {
					_ = k.Cancel(ctx, child)
				}
				return k.steps(name)(ctx)
			}
		}
		k.attempt(function(false, "a"))
		k.expect(k.attempt(function(true, "b")), "StepOrderChanged", "child", "a")
	})
}
