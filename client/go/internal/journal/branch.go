package journal

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"quorus.invalid/go/quorusv1"
)

// A Branch is the function, a goroutine that [Journal.Go] has started, or a child run that [Journal.StartChild] has
// started. Its identity is the same in each attempt.
type Branch struct {
	journal *Journal
	id      branchID
	name    string
	// number is the place of its start among those of all branches.
	number int
	cancel context.CancelFunc
	// position counts the calls of the branch's own goroutine.
	position uint32
	names    map[[2]string]*use
	pending  []*pending
	parked   bool
	// exit is the reason why the journal has ended the goroutine.
	exit error

	ended bool
	// order is the place of its end among those of all branches.
	order   int
	value   any
	err     error
	waiters []*call
}

type use struct {
	goroutine goroutineID
	count     int
}

// use counts a call with this name. The count is the same in each attempt only if one goroutine makes all these calls.
func (b *Branch) use(c *call, kind, name string) (int, *Mistake) {
	if b.names == nil {
		b.names = map[[2]string]*use{}
	}
	u := b.names[[2]string{kind, name}]
	if u == nil {
		u = &use{goroutine: c.goroutine}
		b.names[[2]string{kind, name}] = u
	}
	if u.goroutine != c.goroutine {
		const remedy = "Give the calls different names, or start the goroutines with quorus.Go"
		return 0, Invalid("two goroutines call `%s`, so a later attempt could give one the result of the other. %s", cut(name, nameBytesMax), remedy)
	}
	u.count++
	return u.count, nil
}

// checkOnce refuses a second step or branch with one name. Only their order would tell them apart, and Go changes the
// order of a map in each attempt. A function that repeats a name fails in each attempt, so it never ends with a wrong result.
func checkOnce(name string, count int) *Mistake {
	if count == 1 {
		return nil
	}
	const remedy = "Put the item or the round into the name"
	return Invalid("the name `%s` is used twice, so a later attempt could give one call the result of the other. %s", cut(name, nameBytesMax), remedy)
}

// planted turns on mistakes that the tests must find.
var planted struct{ sharedBranches, forgottenFailures, carelessPatches, forgottenBegins bool }

// Go starts a branch. If that is refused, the branch has ended with the error.
func (j *Journal) Go(ctx context.Context, name string, function func(context.Context) (any, error)) *Branch {
	j.mu.Lock()
	defer j.mu.Unlock()
	branch := &Branch{journal: j, name: name}
	c, err := j.enter(ctx, name)
	if err != nil {
		branch.ended, branch.err = true, err
		return branch
	}
	j.recordPending(c.branch)
	count, mistake := c.branch.use(c, "branch", name)
	if mistake == nil {
		mistake = checkOnce(name, count)
	}
	if mistake != nil {
		branch.ended, branch.err = true, j.reject(c, mistake)
		return branch
	}
	if !planted.sharedBranches {
		branch.id = c.branch.id.child(name, count)
	}
	ctx, branch.cancel = context.WithCancel(ctx)
	j.start(ctx, branch, function)
	j.advance()
	return branch
}

func (j *Journal) start(ctx context.Context, branch *Branch, function func(context.Context) (any, error)) {
	j.starts++
	branch.number = j.starts
	j.live++
	j.busy++
	j.goroutines.known++
	go func() {
		goroutine := currentGoroutine()
		j.mu.Lock()
		j.branches[goroutine] = branch
		if len(j.held) > 0 {
			// They may overtake this branch.
			j.advance()
		}
		j.mu.Unlock()
		var value any
		var err error
		guard(func() { value, err = function(context.WithValue(ctx, branchKey{}, branch)) }, func(p *Panic) {
			j.mu.Lock()
			defer j.mu.Unlock()
			delete(j.branches, goroutine)
			switch {
			case p == nil:
			case p.Value == nil && branch.exit != nil:
				err = branch.exit
			default:
				err = p
				j.fail(p)
			}
			j.end(branch, value, err)
		})
	}()
}

func (j *Journal) end(branch *Branch, value any, err error) {
	j.live--
	j.busy--
	j.isSettled = false
	j.settle(branch, value, err)
	if j.isOver {
		if j.live == 0 {
			close(j.left)
		}
		return
	}
	if err == nil {
		j.recordPending(branch)
	}
	if branch == j.root {
		if stored := j.config.Older; err == nil && j.refusal() == nil && int(branch.position) < len(stored) {
			j.fail(orderChanged("the function returned without calling `%s`, which an earlier attempt recorded", stored[branch.position].Name))
		}
		if expected := j.replay.expected(branch.id); err != nil && j.refusal() == nil && len(expected) > 0 {
			j.ending.Missed = expected[0].Name
		}
		j.returned, j.ending.Value, j.ending.Err = true, value, err
	}
	j.advance()
}

// settle gives a branch its result, and wakes the calls that wait for it.
func (j *Journal) settle(branch *Branch, value any, err error) {
	if branch.ended {
		return
	}
	j.ends++
	branch.ended, branch.order, branch.value, branch.err = true, j.ends, value, err
	for _, c := range branch.waiters {
		if _, parked := j.parked[c]; parked && c.state == stateNew {
			// A race is running again from now on.
			j.running++
			j.wake(c, true)
		} else if c.state == stateJoining {
			j.wake(c, true)
		}
	}
	branch.waiters = nil
}

// Cancel ends the contexts of branches. That ends their waits, and cancels their child runs.
func (j *Journal) Cancel(ctx context.Context, branches ...*Branch) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	c, err := j.enter(ctx, "a cancellation")
	if err != nil {
		return err
	}
	for _, branch := range branches {
		if branch.cancel != nil && !branch.ended {
			branch.cancel()
		}
	}
	// After a failure that is not recorded, a retry may still need the children.
	if len(c.branch.pending) == 0 {
		j.cancelChildren()
	}
	j.advance()
	return nil
}

// Wait returns the result of the branch. The failures that it has not recorded become those of the caller's branch.
func (b *Branch) Wait(ctx context.Context) (any, error) {
	j := b.journal
	j.mu.Lock()
	defer j.mu.Unlock()
	c, err := j.enter(ctx, "the wait for "+b.name)
	if err != nil {
		return nil, err
	}
	if c.own && c.branch == b {
		return nil, j.reject(c, Invalid("the branch `%s` waits for itself", b.name))
	}
	if !b.ended {
		b.waiters = append(b.waiters, c)
		if !j.park(c, stateJoining) {
			return nil, j.refuse(c.goroutine)
		}
	}
	c.branch.adopt(b)
	return b.value, b.err
}

func (b *Branch) adopt(ended *Branch) {
	if !planted.forgottenFailures && b != ended {
		b.pending = append(b.pending, ended.pending...)
	}
}

// Race returns a result whose value is the index of the branch that has ended first.
func (j *Journal) Race(ctx context.Context, branches []*Branch) (Result, error) {
	names := make([]string, len(branches))
	var ids []byte
	for i, branch := range branches {
		if branch == nil || branch.journal != j {
			return Result{}, j.Fail(Invalid("a race needs futures of this attempt"))
		}
		names[i], ids = branch.name, append(ids, branch.id[:]...)
	}
	if len(branches) == 0 {
		return Result{}, j.Fail(Invalid("a race needs at least one future"))
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	request := Request{Kind: kindStep, Name: "race " + strings.Join(names, ", "), Args: ids}
	c, result, err := j.begin(ctx, request, nil)
	if c == nil {
		return result, err
	}
	winner := firstEnded(branches)
	if winner < 0 {
		for _, branch := range branches {
			branch.waiters = append(branch.waiters, c)
		}
		j.running--
		if !j.park(c, stateNew) {
			return Result{}, j.refuse(c.goroutine)
		}
		for _, branch := range branches {
			branch.waiters = slices.DeleteFunc(branch.waiters, func(other *call) bool { return other == c })
		}
		winner = firstEnded(branches)
	}
	if j.refusal() != nil || j.returned {
		// The winner may have ended only because its calls were refused.
		j.running--
		return Result{}, j.reject(c, nil)
	}
	c.entry.Value = &quorusv1.Payload{Data: strconv.AppendInt(nil, int64(winner), 10)}
	if c.branch.adopt(branches[winner]); branches[winner].err != nil || len(c.branch.pending) > 0 {
		// If the function fails with the winner's error, the next attempt has a new race.
		j.running--
		return j.postpone(c), nil
	}
	return j.succeeded(c)
}

func firstEnded(branches []*Branch) int {
	first := -1
	for i, branch := range branches {
		if branch.ended && (first < 0 || branch.order < branches[first].order) {
			first = i
		}
	}
	return first
}
