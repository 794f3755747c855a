package journal

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"quorus.invalid/go/quorusv1"
)

// A node is a part of a random function.
type node struct {
	kind  string
	site  string
	parts [][]node
}

// generate returns a sequence of nodes. Of the parts that run side by side, only one may wait.
func generate(r *rand.Rand, site string, depth int, mayWait, plain bool) []node {
	nodes := make([]node, 1+r.IntN(3))
	for i := range nodes {
		n := node{site: fmt.Sprintf("%s.%d", site, i)}
		kinds := []string{"step", "step", "caught", "uncaught"}
		if mayWait {
			kinds = append(kinds, "wait")
		}
		if depth > 0 {
			kinds = append(kinds, "futures", "race")
		}
		if depth > 0 && plain {
			kinds = append(kinds, "goroutines")
		}
		switch n.kind = kinds[r.IntN(len(kinds))]; n.kind {
		case "futures", "goroutines", "race":
			for p := range 2 + r.IntN(2) {
				waits := mayWait && p == 0 && n.kind != "race"
				n.parts = append(n.parts, generate(r, fmt.Sprintf("%s/%d", n.site, p), depth-1, waits, plain))
			}
		}
		nodes[i] = n
	}
	return nodes
}

// world plays the cluster and the systems that steps change.
type world struct {
	mu       sync.Mutex
	random   *rand.Rand
	journal  []*Entry
	appends  int
	crashAt  int
	serial   int
	failures int
	problems []string
	// slots limits the steps that run side by side, if it is not nil.
	slots chan struct{}
}

func (w *world) intN(n int) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.random.IntN(n)
}

// pause takes another time in each attempt, so goroutines come in another order.
func (w *world) pause() { time.Sleep(time.Duration(w.intN(1000)) * time.Microsecond) }

func (w *world) problem(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.problems = append(w.problems, fmt.Sprintf(format, args...))
}

var errPlanned = errors.New("planned")

func digest(parts ...string) string {
	return strconv.FormatUint(uint64(crc32.ChecksumIEEE([]byte(strings.Join(parts, " ")))), 36)
}

// step returns a value that names its site, and all that its goroutine has seen before. So a result for another call
// is found, and so is one that depends on a failure or a winner that was not kept.
func (w *world) step(ctx context.Context, j *Journal, n node, name, seen string) (string, error) {
	if w.slots != nil {
		w.slots <- struct{}{}
		defer func() { <-w.slots }()
	}
	want := n.site + " after " + seen + " #"
	result, err := j.Call(ctx, Request{Kind: stepKind, Name: name, Once: true, Execute: func(context.Context) (*quorusv1.Payload, error) {
		w.pause()
		w.mu.Lock()
		defer w.mu.Unlock()
		for _, entry := range w.journal {
			if strings.HasPrefix(text(entry), n.site+" after") {
				w.problems = append(w.problems, n.site+" is recorded, and was called again")
			}
		}
		w.serial++
		value := want + strconv.Itoa(w.serial)
		if n.kind != "step" && w.random.IntN(2) == 0 && w.failures < 8 {
			w.failures++
			return nil, errors.New(value)
		}
		return &quorusv1.Payload{Data: []byte(value)}, nil
	}})
	if err != nil {
		return "", err
	}
	if !strings.HasPrefix(text(result.Entry), want) {
		w.problem("%q got %q", want, text(result.Entry))
	}
	if result.Failure != nil && n.kind == "uncaught" {
		return text(result.Entry), errPlanned
	}
	return text(result.Entry), nil
}

// play executes nodes. Branches use the same names for their steps. Plain goroutines need names of their own.
func (w *world) play(ctx context.Context, j *Journal, nodes []node, seen string, unique bool) (string, error) {
	unique = unique || slices.ContainsFunc(nodes, func(n node) bool { return n.kind == "goroutines" })
	for i, n := range nodes {
		w.pause()
		name := "call " + strconv.Itoa(i)
		if unique {
			name = n.site
		}
		var got string
		var err error
		switch n.kind {
		case "wait":
			_, err = j.Call(ctx, Request{Kind: waitKind, Name: name, Wait: &quorusv1.TaskSuspended{}})
		case "futures", "race":
			got, err = w.branches(ctx, j, n, name, seen)
		case "goroutines":
			results, errs := make([]string, len(n.parts)), make([]error, len(n.parts))
			var group sync.WaitGroup
			for i, part := range n.parts {
				group.Go(func() { results[i], errs[i] = w.play(ctx, j, part, seen, true) })
			}
			group.Wait()
			got, err = digest(results...), errors.Join(errs...)
		default:
			got, err = w.step(ctx, j, n, name, seen)
		}
		if seen = digest(seen, got); err != nil {
			return seen, err
		}
	}
	return seen, nil
}

// branches catches the failures of its parts.
func (w *world) branches(ctx context.Context, j *Journal, n node, name, seen string) (string, error) {
	var branches []*Branch
	for i, part := range n.parts {
		branches = append(branches, j.Go(ctx, name+"/"+strconv.Itoa(i), func(ctx context.Context) (any, error) { return w.play(ctx, j, part, seen, false) }))
	}
	if n.kind == "race" {
		result, err := j.Race(ctx, branches)
		if err != nil {
			return "", err
		}
		winner, _ := strconv.Atoi(text(result.Entry))
		branches = branches[winner : winner+1]
	}
	var results []string
	for _, branch := range branches {
		value, err := branch.Wait(ctx)
		if err != nil && !onlyPlanned(err) {
			return "", err
		}
		results = append(results, value.(string))
	}
	return digest(results...), nil
}

func onlyPlanned(err error) bool {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return !slices.ContainsFunc(joined.Unwrap(), func(err error) bool { return !onlyPlanned(err) })
	}
	return err == errPlanned
}

// run makes attempts until the function has ended, and then one more, as if the outcome was lost.
func (w *world) run(nodes []node) {
	var last any
	for attempt := range 200 {
		ctx, crash := context.WithCancel(context.Background())
		config := testConfig(w.journal)
		config.Append = func(offset int, entries []*Entry) error {
			w.pause()
			kept := w.intN(len(entries) + 1)
			w.mu.Lock()
			defer w.mu.Unlock()
			if offset != len(w.journal) {
				w.problems = append(w.problems, "an append has the wrong offset")
			}
			if w.appends++; w.appends == w.crashAt {
				w.journal = append(w.journal, entries[:kept]...)
				crash()
				return ctx.Err()
			}
			w.journal = append(w.journal, entries...)
			return nil
		}
		j, began := New(config), time.Now()
		ending := j.Run(ctx, func(ctx context.Context) (any, error) { return w.play(ctx, j, nodes, "", false) })
		crashed := ctx.Err() != nil
		crash()
		// Plain goroutines of a loser may still pause.
		time.Sleep(10 * time.Millisecond)
		switch {
		case time.Since(began) >= config.Patience:
			w.problem("attempt %d was blocked", attempt)
			return
		case crashed:
		case ending.Suspended != nil:
			w.journal = append(w.journal, ending.Suspended.Entry)
		case ending.Err != nil && !onlyPlanned(ending.Err):
			w.problem("attempt %d: %v", attempt, ending.Err)
			return
		case ending.Err != nil:
			if w.failures >= 8 && w.intN(3) == 0 {
				return
			}
			w.failures++
		case last == nil:
			last = ending.Value
		default:
			if last != ending.Value {
				w.problem("two attempts have returned different values")
			}
			return
		}
	}
	w.problem("the function does not end")
}

// check plays a random function without a crash, and then with one at each of its appends.
func check(t *testing.T, seed uint64) (problems []string) {
	limited := seed%3 == 2
	nodes := generate(rand.New(rand.NewPCG(seed, 0)), "f", 2, true, !limited)
	// The test fails if a goroutine is left in the bubble.
	synctest.Test(t, func(*testing.T) {
		for crashAt := 0; len(problems) == 0; crashAt++ {
			w := &world{random: rand.New(rand.NewPCG(seed, uint64(crashAt))), crashAt: crashAt}
			if limited {
				w.slots = make(chan struct{}, 1)
			}
			w.run(nodes)
			for _, problem := range w.problems {
				problems = append(problems, fmt.Sprintf("seed %d, crash at %d: %s", seed, crashAt, problem))
			}
			if w.appends < crashAt {
				return
			}
		}
	})
	return problems
}

// QUORUS_GO_SEEDS=5000 tries more functions.
func TestEachCallGetsItsOwnResultAfterAnyCrash(t *testing.T) {
	seeds, _ := strconv.ParseUint(os.Getenv("QUORUS_GO_SEEDS"), 10, 64)
	for seed := range max(seeds, 25) {
		if problems := check(t, seed); len(problems) > 0 {
			t.Fatal(strings.Join(problems, "\n"))
		}
	}
}

func TestThePropertyFindsPlantedMistakes(t *testing.T) {
	mistakes := map[string]*bool{"branches share an identity": &planted.sharedBranches, "a caught failure is forgotten": &planted.forgottenFailures}
	for name, mistake := range mistakes {
		t.Run(name, func(t *testing.T) {
			*mistake = true
			defer func() { *mistake = false }()
			for seed := range uint64(200) {
				if len(check(t, seed)) > 0 {
					return
				}
			}
			t.Fatal("no function has found it")
		})
	}
}
