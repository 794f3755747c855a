package journal

import (
	"context"
	"runtime"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"quorus.invalid/go/quorusv1"
)

const (
	nameBytesMax = 200
	// A loop that ignores errors would never end. After so many refused calls, its goroutine is ended.
	refusalsMax = 100
)

// A Request is a call as the function makes it. It has either Execute or Wait.
type Request struct {
	Kind quorusv1.JournalKind
	// Name is masked, and valid UTF-8.
	Name string
	// Args is part of the identity of the call. It must have nothing secret.
	Args []byte
	// Input is compared with that of the recorded call. It must have nothing secret.
	Input []byte
	// InputKey names the key if Input is a keyed digest. After a change of the key, inputs can't be compared.
	InputKey string
	Undo     string
	// Once is true for a closure, which may depend on any value. A branch can use its name only once.
	Once    bool
	Execute func(context.Context) (*quorusv1.Payload, error)
	Wait    *quorusv1.TaskSuspended
}

// A Result is the end of a call. Its entry may have a failure.
type Result struct {
	*Entry
	journal *Journal
	pending *pending
}

// Recorded reports whether all later attempts get this result, too.
func (r Result) Recorded() bool {
	r.journal.mu.Lock()
	defer r.journal.mu.Unlock()
	return r.pending == nil || r.pending.recorded
}

// A pending entry is a failure that the function has got. It is recorded when its branch goes on.
type pending struct {
	entry *Entry
	// follows is true if the call was made after other pending failures, without recording them.
	follows  bool
	recorded bool
}

// state says what a parked call waits for.
type state int

const (
	stateNew      state = iota // for its turn, a suspension, or the winner of a race
	stateReplayed              // for an entry of an earlier attempt
	stateUnacked               // for the acknowledgement of its entry
	stateJoining               // for the end of a branch
)

type call struct {
	ctx       context.Context
	goroutine goroutineID
	branch    *Branch
	// own is true if the goroutine is that of the branch.
	own   bool
	state state
	entry *Entry
	index int
	wait  *quorusv1.TaskSuspended
	// follows is true if the context had ended before the call.
	follows bool
	woken   chan bool
}

type (
	branchKey struct{}
	stepKey   struct{}
)

type stepScope struct {
	journal *Journal
	name    string
}

// Call makes a call. An error means that the call was refused. After a suspension, Call ends the goroutine of a branch.
func (j *Journal) Call(ctx context.Context, request Request) (Result, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	c, result, err := j.begin(ctx, request)
	if c == nil {
		return result, err
	}
	switch {
	case ctx.Err() != nil:
		return j.failed(c, ctx.Err())
	case request.Wait != nil:
		return j.await(c, request.Wait)
	}
	value, err := j.execute(c, request)
	if err != nil {
		return j.failed(c, err)
	}
	c.entry.Value = value
	return j.succeeded(c)
}

// enter finds the branch of the calling goroutine. It returns an error if that may make no call.
func (j *Journal) enter(ctx context.Context, name string) (*call, error) {
	c := &call{ctx: ctx, goroutine: currentGoroutine(), woken: make(chan bool, 1)}
	// The goroutine comes first, because a closure may use the context of an outer branch by mistake.
	if c.branch, c.own = j.branches[c.goroutine]; !c.own {
		if c.branch, _ = ctx.Value(branchKey{}).(*Branch); c.branch == nil || c.branch.journal != j {
			c.branch = j.root
		}
	}
	if j.refusal() != nil {
		return nil, j.refuse(c.goroutine)
	}
	j.watch()
	outer, inside := j.inStep[c.goroutine]
	if scope, _ := ctx.Value(stepKey{}).(stepScope); scope.journal == j {
		outer, inside = scope.name, true
	}
	if inside {
		return nil, j.reject(c, Invalid("`%s` is inside of the step `%s`, which a later attempt may skip", name, outer))
	}
	return c, nil
}

// begin returns the result of a call that needs no execution. Otherwise it returns the call when it is its turn.
// That counts as running, until it has an entry or parks.
func (j *Journal) begin(ctx context.Context, request Request) (*call, Result, error) {
	name := cut(request.Name, nameBytesMax)
	c, err := j.enter(ctx, name)
	if err != nil {
		return nil, Result{}, err
	}
	// A goroutine whose context has ended has not gone on: errgroup ends it after the failure of another one.
	if c.follows = ctx.Err() != nil; !c.follows {
		j.recordPending(c.branch)
	}
	count, mistake := c.branch.use(c, request.Kind.String(), request.Name)
	if mistake != nil {
		return nil, Result{}, j.reject(c, mistake)
	}
	j.calls++
	if c.own {
		c.branch.position++
	}
	mark := fingerprint{
		loose: !c.own, branch: c.branch.id, position: c.branch.position, call: callID(request, count),
		input: checksum(request.Input), inputKey: checksum([]byte(request.InputKey)),
	}
	c.entry = &Entry{
		Kind: request.Kind, Name: name, Call: uint32(j.calls), After: uint32(j.got), Fingerprint: mark.bytes(),
		Undo: request.Undo, StartedAt: timestamppb.New(j.config.Now()),
	}

	stored, mistake := j.matchOlder(c, request)
	if stored != nil {
		c.entry.Value = stored
		return nil, Result{Entry: c.entry, journal: j}, nil
	}
	matched := false
	if mistake == nil {
		matched, mistake = j.replay.match(c, mark)
	}
	if mistake == nil && request.Once {
		mistake = checkOnce(name, count)
	}
	if mistake != nil {
		return nil, Result{}, j.reject(c, mistake)
	}
	if matched {
		if !j.park(c, stateReplayed) {
			return nil, Result{}, j.refuse(c.goroutine)
		}
		return nil, Result{Entry: j.entries[c.index], journal: j}, nil
	}
	j.held = append(j.held, c)
	if !j.park(c, stateNew) {
		return nil, Result{}, j.refuse(c.goroutine)
	}
	if j.refusal() != nil {
		j.running--
		return nil, Result{}, j.reject(c, nil)
	}
	return c, Result{}, nil
}

// execute calls the step without the lock. A panic is its error.
func (j *Journal) execute(c *call, request Request) (value *quorusv1.Payload, err error) {
	j.inStep[c.goroutine] = c.entry.Name
	j.mu.Unlock()
	guard(func() {
		value, err = request.Execute(context.WithValue(c.ctx, stepKey{}, stepScope{j, c.entry.Name}))
	}, func(p *Panic) {
		j.mu.Lock()
		delete(j.inStep, c.goroutine)
		if p == nil {
			return
		}
		if err = p; p.Value == nil {
			// runtime.Goexit goes on, so the call does not return.
			j.running--
			j.fail(p)
			j.advance()
		}
	})
	return value, err
}

// await parks a wait until the suspension. If its context ends first, the wait is a step that has failed.
func (j *Journal) await(c *call, wait *quorusv1.TaskSuspended) (Result, error) {
	c.wait = wait
	j.running--
	j.waits = append(j.waits, c)
	defer context.AfterFunc(c.ctx, func() {
		j.mu.Lock()
		defer j.mu.Unlock()
		if i := slices.Index(j.waits, c); i >= 0 && !j.isOver {
			j.waits = slices.Delete(j.waits, i, i+1)
			j.running++
			j.wake(c, true)
			j.advance()
		}
	})()
	if !j.park(c, stateNew) {
		return Result{}, j.refuse(c.goroutine)
	}
	return j.failed(c, c.ctx.Err())
}

func (j *Journal) succeeded(c *call) (Result, error) {
	j.running--
	if j.appendErr != nil {
		return Result{}, j.reject(c, nil)
	}
	c.entry.EndedAt = timestamppb.New(j.config.Now())
	c.index = len(j.entries)
	j.entries = append(j.entries, c.entry)
	j.unacked = append(j.unacked, c)
	if !j.park(c, stateUnacked) {
		return Result{}, j.refuse(c.goroutine)
	}
	return Result{Entry: c.entry, journal: j}, nil
}

func (j *Journal) failed(c *call, err error) (Result, error) {
	// The methods of an error are code of the user.
	j.mu.Unlock()
	guard(func() { c.entry.Failure = j.config.Failure(err) }, func(p *Panic) {
		if p != nil {
			c.entry.Failure = j.config.Failure(p)
		}
		j.mu.Lock()
	})
	j.running--
	if j.attempt.Err() != nil {
		// The stop may be the cause, so the function must not take this for the result of the step.
		return Result{}, j.reject(c, nil)
	}
	// Only nodes write entries of waits, and a published value can't have a failure.
	c.entry.Kind, c.entry.Undo = quorusv1.JournalKind_JOURNAL_KIND_STEP, ""
	return j.postpone(c), nil
}

// postpone gives the function an entry that is recorded only if the branch goes on.
func (j *Journal) postpone(c *call) Result {
	c.entry.EndedAt = timestamppb.New(j.config.Now())
	p := &pending{entry: c.entry, follows: c.follows}
	c.branch.pending = append(c.branch.pending, p)
	j.advance()
	return Result{Entry: c.entry, journal: j, pending: p}
}

func (j *Journal) recordPending(branch *Branch) {
	if !j.config.HasJournal || j.returned || j.refusal() != nil {
		return
	}
	for _, p := range branch.pending {
		if p.recorded {
			continue
		}
		if p.recorded = true; p.follows {
			p.entry.After = uint32(len(j.entries))
		}
		j.entries = append(j.entries, p.entry)
		j.got, j.barrier = len(j.entries), len(j.entries)
	}
	branch.pending = nil
}

// park blocks without the lock until the call is woken. It returns false if the call is refused.
func (j *Journal) park(c *call, why state) bool {
	if j.isOver {
		return false
	}
	c.state = why
	j.parked[c] = struct{}{}
	if c.own {
		c.branch.parked = true
		j.busy--
	}
	j.advance()
	j.mu.Unlock()
	defer j.mu.Lock()
	return <-c.woken
}

func (j *Journal) wake(c *call, ok bool) {
	if _, parked := j.parked[c]; !parked {
		return
	}
	delete(j.parked, c)
	if c.own {
		c.branch.parked = false
		j.busy++
	}
	c.woken <- ok
}

// reject refuses a call after a change of the state. The mistake may be nil.
func (j *Journal) reject(c *call, mistake *Mistake) error {
	if mistake != nil {
		j.fail(mistake)
	}
	if j.isInterrupted() {
		j.ending.Interrupted = true
	}
	j.advance()
	return j.refuse(c.goroutine)
}

func (j *Journal) isInterrupted() bool {
	return !j.isOver && !j.returned && j.attempt.Err() != nil
}

// refuse returns the error for a refused call, or ends its goroutine. The caller must unlock in a deferred call.
//
// After a suspension, a branch ends with runtime.Goexit, which nothing can catch. Other goroutines get an error,
// because the function may wait for what they send. So do the deferred calls of a branch.
func (j *Journal) refuse(goroutine goroutineID) error {
	if j.isInterrupted() {
		j.ending.Interrupted = true
	}
	err := j.refusal()
	if err == nil {
		err = j.config.Ended
	}
	if j.refusals == nil {
		j.refusals = map[goroutineID]int{}
	}
	j.refusals[goroutine]++
	branch := j.branches[goroutine]
	if j.refusals[goroutine] > refusalsMax || err == ErrSuspended && branch != nil && branch.exit == nil {
		if branch != nil {
			branch.exit = err
		}
		runtime.Goexit()
	}
	return err
}
