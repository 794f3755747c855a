package journal

import (
	"cmp"
	"context"
	"runtime"
	"slices"
	"time"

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
	Once bool
	// Begins is true for a step that gets a BEGIN. One that is AtMostOnce fails if an earlier attempt has written that.
	Begins, AtMostOnce bool
	// SignalID is that of the signal that a publication replies to.
	SignalID string
	// IfNew fails the attempt if the call has no entry.
	IfNew *Mistake
	// IfChanged replaces the mistake if the journal has another call in its place.
	IfChanged *Mistake
	Execute   func(context.Context) (*quorusv1.Payload, error)
	Wait      *quorusv1.TaskSuspended
}

// A Result is the end of a call. Its entry may have a failure.
type Result struct {
	*Entry
	journal *Journal
	pending *pending
	// Again is a wait like the one that has ended, with the same deadline.
	Again *quorusv1.TaskSuspended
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
	// index and rank are those of the entry that this attempt has added.
	index, rank int
	// result is the entry of an earlier attempt, or of a node.
	result *Entry
	wait   *quorusv1.TaskSuspended
	// since is when the duration of the wait began in this attempt, or zero.
	since time.Time
	// future is set for a child run that was started without a wait.
	future    *Branch
	cancelled bool
	// isFinal is true if no retry can call the step again.
	isFinal bool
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
	c, result, err := j.begin(ctx, request, nil)
	if c == nil {
		return result, err
	}
	switch {
	case ctx.Err() != nil:
		return j.failed(c, ctx.Err())
	case request.AtMostOnce && c.entry.Begin != 0:
		message := "an earlier attempt has begun the step `" + c.entry.Name + "`, which may be called at most once. Check whether it had its effect"
		return j.failed(c, &Mistake{Type: "StepInterrupted", Message: message})
	case request.Wait != nil && j.tidying:
		return j.failed(c, context.Canceled)
	case request.Wait != nil:
		return j.await(c)
	// The node must know that the function tidies up, also while its first step runs.
	case c.entry.Begin == 0 && (request.Begins || request.Once && j.config.TidiesUp && !j.isTidyingKnown()):
		begin := j.addBegin(c)
		if !request.Begins {
			begin.Undo = ""
		}
		if !j.acknowledged(c) || j.refusal() != nil {
			j.running--
			return Result{}, j.reject(c, nil)
		}
	}
	value, err := j.execute(c, request)
	if err != nil {
		c.isFinal = request.AtMostOnce
		return j.failed(c, err)
	}
	c.entry.Value = value
	return j.succeeded(c)
}

// enter finds the branch of the calling goroutine. It returns an error if that may make no call.
func (j *Journal) enter(ctx context.Context, name string) (*call, error) {
	j.awaitPolls()
	j.isSettled = false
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
	if outer, inside := j.stepAround(ctx, c.goroutine); inside {
		return nil, j.reject(c, Invalid("`%s` is inside of the step `%s`, which a later attempt may skip", name, outer))
	}
	return c, nil
}

func (j *Journal) stepAround(ctx context.Context, goroutine goroutineID) (name string, inside bool) {
	if scope, _ := ctx.Value(stepKey{}).(stepScope); scope.journal == j {
		return scope.name, true
	}
	name, inside = j.inStep[goroutine]
	return name, inside
}

// HasReply reports whether an earlier attempt has recorded this publication for a signal.
func (j *Journal) HasReply(request Request) bool { return j.replay.replies[callID(request, 1)] }

// begin returns the result of a call that needs no execution. Otherwise it returns the call when it is its turn.
// That counts as running, until it has an entry or parks. If future is not nil, that gets a recorded end.
func (j *Journal) begin(ctx context.Context, request Request, future *Branch) (*call, Result, error) {
	name := cut(request.Name, nameBytesMax)
	c, err := j.enter(ctx, name)
	if err != nil {
		return nil, Result{}, err
	}
	// A goroutine whose context has ended has not gone on: errgroup ends it after the failure of another one.
	if c.follows = ctx.Err() != nil; !c.follows {
		j.recordPending(c.branch)
	}
	kind := request.Kind.String()
	if request.SignalID != "" {
		kind += string(request.Args)
	}
	count, mistake := c.branch.use(c, kind, request.Name)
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
		Undo: request.Undo, StartedAt: timestamppb.New(j.config.Now()), SignalId: request.SignalID,
		Repairable: j.config.Repairable, TidiesUp: j.config.TidiesUp,
	}
	if c.wait, c.future = request.Wait, future; future != nil {
		future.id = c.branch.id.child("\x00"+request.Name, count)
	}

	stored, mistake := j.matchOlder(c, request)
	if stored != nil {
		c.entry.Value = stored
		return nil, Result{Entry: c.entry, journal: j}, nil
	}
	var rec *record
	if mistake == nil {
		if rec, mistake = j.replay.match(c, mark); mistake != nil {
			mistake = cmp.Or(request.IfChanged, mistake)
		}
	}
	isRecorded := rec != nil && !rec.void
	if mistake == nil && !isRecorded {
		mistake = request.IfNew
	}
	if mistake == nil && request.Once {
		mistake = checkOnce(name, count)
	}
	if mistake != nil {
		return nil, Result{}, j.reject(c, mistake)
	}
	if isRecorded && rec.Kind == kindBegin && !planted.forgottenBegins {
		j.resume(c, rec)
	}
	switch {
	case future != nil && isRecorded && !rec.hasFailed():
		j.advance()
		return nil, Result{Entry: rec.Entry, journal: j}, nil
	case isRecorded && len(rec.ends) > 0:
		if c.future = nil; !j.park(c, stateReplayed) {
			return nil, Result{}, j.refuse(c.goroutine)
		}
		return nil, j.resultOf(c), nil
	case future != nil && rec != nil:
		// Its goroutine has recorded calls after this one, so it can't wait for the end of the replay.
		j.running++
		return c, Result{}, nil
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
	ctx := context.WithValue(c.ctx, stepKey{}, stepScope{j, c.entry.Name})
	if j.tidying {
		// The function has detached this context from that of the attempt, but a lost lease must still end it.
		var cancel context.CancelCauseFunc
		ctx, cancel = context.WithCancelCause(ctx)
		defer cancel(nil)
		defer context.AfterFunc(j.attempt, func() { cancel(context.Cause(j.attempt)) })()
	}
	j.mu.Unlock()
	guard(func() {
		value, err = request.Execute(ctx)
	}, func(p *Panic) {
		j.mu.Lock()
		delete(j.inStep, c.goroutine)
		if p == nil {
			return
		}
		if err = p; p.Value != nil && j.config.Repairable && !request.AtMostOnce {
			j.fail(p)
		} else if p.Value == nil {
			// runtime.Goexit goes on, so the call does not return.
			j.running--
			j.fail(p)
			j.advance()
		}
	})
	return value, err
}

func (j *Journal) succeeded(c *call) (Result, error) {
	j.running--
	if j.appendErr != nil {
		return Result{}, j.reject(c, nil)
	}
	c.entry.EndedAt = timestamppb.New(j.config.Now())
	j.add(c.entry)
	if c.rank = j.ranks; !j.acknowledged(c) {
		return Result{}, j.refuse(c.goroutine)
	}
	return Result{Entry: c.entry, journal: j}, nil
}

// acknowledged parks the call until the last entry is acknowledged.
func (j *Journal) acknowledged(c *call) bool {
	if j.appendErr != nil {
		return false
	}
	c.index = len(j.entries) - 1
	j.unacked = append(j.unacked, c)
	return j.park(c, stateUnacked)
}

// addBegin records that a call begins. For a child run, that is its start.
func (j *Journal) addBegin(c *call) *Entry {
	e := c.entry
	j.add(&Entry{
		Kind: kindBegin, Name: e.Name, Call: e.Call, After: e.After, Fingerprint: e.Fingerprint, Undo: e.Undo,
		StartedAt: timestamppb.New(j.config.Now()), Child: c.wait.GetChild(), Value: c.wait.GetChildInput(),
	})
	if e.Begin = uint32(len(j.entries)); c.wait.GetChild() != "" {
		j.children[e.Begin] = c
	}
	return j.entries[e.Begin-1]
}

func (j *Journal) isTidyingKnown() bool {
	for _, entry := range slices.Backward(j.entries) {
		if entry.TidiesUp {
			return true
		}
	}
	return false
}

// resume continues a call whose BEGIN an earlier attempt has written.
func (j *Journal) resume(c *call, rec *record) {
	c.entry.Begin, c.cancelled = uint32(rec.index+1), rec.cancelled
	if c.wait != nil {
		c.wait = countedFrom(c.wait, rec.StartedAt)
	}
	if rec.Child != "" && (len(rec.ends) == 0 || rec.ends[len(rec.ends)-1].Kind != kindWait) {
		j.children[c.entry.Begin] = c
	}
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
	if j.attempt.Err() != nil || j.config.Repairable && j.mistake != nil {
		// The stop may be the cause, so the function must not take this for the result of the step.
		return Result{}, j.reject(c, nil)
	}
	c.entry.Failure.NonRetryable = c.entry.Failure.NonRetryable || c.isFinal
	// Only nodes write entries of waits, and a published value can't have a failure.
	c.entry.Kind, c.entry.Undo, c.entry.SignalId = kindStep, "", ""
	if c.wait.GetChild() != "" {
		c.entry.Begin = 0
	}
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
	if j.returned || j.refusal() != nil {
		return
	}
	for _, p := range branch.pending {
		if p.recorded {
			continue
		}
		if p.recorded = true; p.follows {
			p.entry.After = uint32(j.ranks)
		}
		j.add(p.entry)
		j.got, j.barrier = j.ranks, len(j.entries)
	}
	if len(branch.pending) > 0 {
		j.cancelChildren()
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
	ok := <-c.woken
	j.mu.Lock()
	j.awaitPolls()
	return ok
}

func (j *Journal) wake(c *call, ok bool) {
	if _, parked := j.parked[c]; !parked {
		return
	}
	delete(j.parked, c)
	j.isSettled = false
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
