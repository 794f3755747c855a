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

	"google.golang.org/protobuf/proto"

	"quorus.invalid/go/quorusv1"
)

// A node is a part of a random function.
type node struct {
	kind  string
	site  string
	parts [][]node
}

// generate returns a sequence of nodes. Without several, only one of the parts that run side by side may wait.
func generate(r *rand.Rand, site string, depth int, mayWait, plain, several bool) []node {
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
		if several {
			kinds = append(kinds, "begun", "child", "started")
		}
		if depth > 0 && several {
			kinds = append(kinds, "select")
		}
		if depth > 0 && plain {
			kinds = append(kinds, "goroutines")
		}
		switch n.kind = kinds[r.IntN(len(kinds))]; n.kind {
		case "futures", "goroutines", "race", "select":
			for p := range 2 + r.IntN(2) {
				waits := several || mayWait && p == 0 && n.kind != "race"
				n.parts = append(n.parts, generate(r, fmt.Sprintf("%s/%d", n.site, p), depth-1, waits, plain, several))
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
	// several is true if several waits may be open. Then the code gains a patch at this index when it crashes.
	several    bool
	patchAt    int
	isDeployed bool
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
	result, err := j.Call(ctx, Request{Kind: stepKind, Name: name, Once: true, Begins: n.kind == "begun", Execute: func(context.Context) (*quorusv1.Payload, error) {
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
	if text(result.Entry) == context.Canceled.Error() {
		return "cancelled", errPlanned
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
		if w.isDeployed && n.site == fmt.Sprint("f.", w.patchAt) && j.Patched(ctx, "patch") {
			got, err := w.step(ctx, j, node{kind: "step", site: "patch"}, "new way", seen)
			if seen = digest(seen, got); err != nil {
				return seen, err
			}
		}
		name := "call " + strconv.Itoa(i)
		if unique {
			name = n.site
		}
		var got string
		var err error
		switch n.kind {
		case "wait", "child", "started":
			got, err = w.wait(ctx, j, n, name, seen)
		case "futures", "race", "select":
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

// wait returns what the world has put into the entry. For a child, that depends on its input.
func (w *world) wait(ctx context.Context, j *Journal, n node, name, seen string) (string, error) {
	request := Request{Kind: waitKind, Name: name, Wait: &quorusv1.TaskSuspended{Time: &quorusv1.TaskSuspended_ForMs{ForMs: 1000}}}
	input := n.site + " with " + seen
	if n.kind != "wait" {
		request.Wait = &quorusv1.TaskSuspended{Child: "child", ChildInput: &quorusv1.Payload{Data: []byte(input)}}
	}
	var result Result
	var err error
	if n.kind == "started" {
		var branch *Branch
		if branch, result, err = j.StartChild(ctx, request); err == nil && result.Failure == nil {
			if _, err = w.step(ctx, j, node{kind: "step", site: n.site}, name, seen); err != nil {
				return "cancelled", err
			}
			var end any
			end, err = branch.Wait(ctx)
			result.Entry, _ = end.(*Entry)
		}
	} else {
		result, err = j.Call(ctx, request)
	}
	switch {
	case err != nil:
		return "", err
	case result.Failure != nil:
		return "cancelled", errPlanned
	case n.kind != "wait" && text(result.Entry) != input:
		w.problem("the child %q has returned %q", input, text(result.Entry))
	}
	return text(result.Entry), nil
}

// wake ends some of the waits, in any order.
func (w *world) wake(s *quorusv1.TaskSuspended) {
	if int(s.JournalLength) != len(w.journal) {
		w.problem("a suspension has the wrong length")
	}
	var ends []*Entry
	if s.Waits == nil {
		s.Entry.Value, ends = s.ChildInput, []*Entry{s.Entry}
	}
	for _, wait := range s.Waits.GetWaits() {
		ends = append(ends, wait.Entry)
	}
	for _, position := range s.Waits.GetChildren() {
		end := proto.CloneOf(w.journal[position-1])
		end.Kind, end.Begin, end.Child = waitKind, position, ""
		ends = append(ends, end)
	}
	w.random.Shuffle(len(ends), func(a, b int) { ends[a], ends[b] = ends[b], ends[a] })
	w.journal = append(w.journal, ends[:1+w.random.IntN(len(ends))]...)
}

// checkJournal finds a call that has begun twice or ended twice, and a run that has taken a part of each way.
func (w *world) checkJournal() {
	counts := map[string]int{}
	for _, entry := range w.journal {
		key := fmt.Sprint(entry.Kind, entry.Begin, entry.Name, entry.Fingerprint)
		if counts[key]++; counts[key] > 1 {
			w.problem("%v `%s` is recorded twice", entry.Kind, entry.Name)
		}
	}
	has := func(name string) bool {
		return slices.ContainsFunc(w.journal, func(e *Entry) bool { return e.Name == name })
	}
	if has("new way") && !has("patch") {
		w.problem("the new way has no patch")
	}
}

// mistakeOf returns nil if the journal fits the code. With onlyReplay false, it makes an attempt on a copy of the world.
func (w *world) mistakeOf(nodes []node, onlyReplay bool) *Mistake {
	other := &world{random: w.random, journal: slices.Clone(w.journal), patchAt: w.patchAt, isDeployed: w.isDeployed}
	config := testConfig(w.journal)
	config.OnlyReplay, config.Append = onlyReplay, func(int, []*Entry) error { return nil }
	j := New(config)
	ending := j.Run(context.Background(), func(ctx context.Context) (any, error) { return other.play(ctx, j, nodes, "", false) })
	time.Sleep(10 * time.Millisecond)
	if onlyReplay && other.serial > 0 {
		w.problem("a replay has called a step")
	}
	mistake, _ := errors.AsType[*Mistake](ending.Err)
	return mistake
}

// deploy adds the patch. It also tries code with a further call, but without a patch.
func (w *world) deploy(nodes []node) {
	w.isDeployed = true
	if mistake := w.mistakeOf(nodes, true); mistake != nil {
		w.problem("the replay refuses the patch: %v", mistake)
	}
	careless := append(slices.Clone(nodes[:w.patchAt]), node{kind: "wait", site: "careless"})
	if replayed, worked := w.mistakeOf(careless, true), w.mistakeOf(careless, false); (replayed == nil) != (worked == nil) {
		w.problem("the replay says %v, and the worker %v", replayed, worked)
	}
}

// branches catches the failures of its parts.
func (w *world) branches(ctx context.Context, j *Journal, n node, name, seen string) (string, error) {
	var branches []*Branch
	for i, part := range n.parts {
		branches = append(branches, j.Go(ctx, name+"/"+strconv.Itoa(i), func(ctx context.Context) (any, error) { return w.play(ctx, j, part, seen, false) }))
	}
	if n.kind != "futures" {
		result, err := j.Race(ctx, branches)
		if err != nil {
			return "", err
		}
		winner, _ := strconv.Atoi(text(result.Entry))
		if n.kind == "select" {
			if err := j.Cancel(ctx, branches...); err != nil {
				return "", err
			}
		}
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
	defer w.checkJournal()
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
			if w.several {
				w.deploy(nodes)
			}
		case ending.Suspended != nil:
			w.wake(ending.Suspended)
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
	limited, several := seed%3 == 2, seed%2 == 1
	nodes := generate(rand.New(rand.NewPCG(seed, 0)), "f", 2, true, !limited, several)
	// The test fails if a goroutine is left in the bubble.
	synctest.Test(t, func(*testing.T) {
		for crashAt := 0; len(problems) == 0; crashAt++ {
			w := &world{random: rand.New(rand.NewPCG(seed, uint64(crashAt))), crashAt: crashAt, several: several}
			w.patchAt = w.random.IntN(len(nodes))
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
			t.Error(strings.Join(problems, "\n"))
		}
	}
}

func TestThePropertyFindsPlantedMistakes(t *testing.T) {
	mistakes := map[string]*bool{
		"branches share an identity": &planted.sharedBranches, "a caught failure is forgotten": &planted.forgottenFailures,
		"a patch ignores the journal": &planted.carelessPatches, "a BEGIN is forgotten": &planted.forgottenBegins,
	}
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
