// Package journal has the rules for one attempt of a durable function: when a call is executed, when its entry is
// recorded, and when the function gets it. It has no I/O, so workers and tests use the same code.
// docs/design/journal.md has the rules that all libraries share.
//
// Goroutines run in another order in each attempt. So a call is not matched by its number, but by an identity that
// does not depend on that order: its branch, its name, and how often the branch has used this name. A branch is the
// function, or a goroutine that [Journal.Go] has started. Calls of other goroutines are "loose". They belong to the
// branch of their context, and only one goroutine of a branch may use a name.
//
// One mutex guards all state. A goroutine that can't go on parks itself, and [Journal.advance] wakes it.
package journal

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"time"

	"quorus.invalid/go/quorusv1"
)

// branchPatience is how long branches are kept in the recorded order while one of them makes no call.
const branchPatience = 100 * time.Millisecond

// Entry is the end of one call.
type Entry = quorusv1.JournalEntry

// Config is what a journal needs of its attempt. Values in entries are not encrypted.
type Config struct {
	// Entries are those of earlier attempts.
	Entries []*Entry
	// Older has the steps in the task's checkpoint.
	Older []OlderStep
	// HasJournal is false in a cluster that has only checkpoints.
	HasJournal bool
	// Append returns when the entries are acknowledged. It is not called again before.
	Append func(offset int, entries []*Entry) error
	// Store is used in place of Append if HasJournal is false.
	Store func([]OlderStep) error
	// Failure describes the error of a step.
	Failure func(error) *quorusv1.Failure
	Now     func() time.Time
	Log     func(string)
	// Ended is the error of calls after the function has ended.
	Ended error
	// Patience limits each wait for code of the function that makes no call.
	Patience time.Duration
	// Settle is how long nothing must happen before a suspension. An unknown goroutine may be about to make a call.
	Settle time.Duration
	// CountGoroutines skips Settle if the process has started no unknown goroutine during the attempt.
	CountGoroutines bool
}

// ErrSuspended is the error of calls after a suspension.
var ErrSuspended = errors.New("the function is suspended, and goes on in a later attempt")

// A Mistake is a wrong use of calls. It fails the attempt, even if the function ignores it.
type Mistake struct {
	Type, Message string
	Retryable     bool
}

func (m *Mistake) Error() string { return m.Type + ": " + m.Message }

// Invalid returns a mistake of the type InvalidStep.
func Invalid(format string, args ...any) *Mistake {
	return &Mistake{Type: "InvalidStep", Message: fmt.Sprintf(format, args...)}
}

func orderChanged(format string, args ...any) *Mistake {
	const remedy = "; all attempts must make the same calls in the same order. Run the earlier code again, or start a new run"
	return &Mistake{Type: "StepOrderChanged", Message: fmt.Sprintf(format, args...) + remedy}
}

// A Panic says that code of the user has panicked, or has called runtime.Goexit. Then Value is nil.
type Panic struct {
	Value any
	Stack []byte
}

func (p *Panic) Error() string {
	if p.Value == nil {
		return "the function called runtime.Goexit"
	}
	return fmt.Sprint(p.Value)
}

// Ending says how an attempt has ended.
type Ending struct {
	Value     any
	Err       error
	Suspended *quorusv1.TaskSuspended
	// Interrupted is true if a call has failed because the attempt must stop. The function may have ignored that.
	Interrupted bool
	// NeedsUndo is true if the journal has an entry with an undo.
	NeedsUndo bool
}

// A Journal is one attempt of a function.
type Journal struct {
	config Config
	// attempt ends when the attempt must stop.
	attempt context.Context
	cancel  context.CancelCauseFunc
	// over is closed when the ending is known, no step runs, and all entries are acknowledged.
	over chan struct{}
	// left is closed when the attempt is over, and all branches have ended.
	left chan struct{}

	mu       sync.Mutex
	root     *Branch
	branches map[goroutineID]*Branch
	inStep   map[goroutineID]string
	refusals map[goroutineID]int
	replay   replay
	older    []OlderStep

	entries []*Entry
	acked   int
	// got is one more than the highest index of an entry that the function has got.
	got int
	// No call is executed before so many entries are acknowledged: it may act on a failure that was caught.
	barrier int

	calls   int
	live    int // branches that have not ended
	busy    int // those of them that are not parked
	running int // steps
	ends    int // branches that have ended

	parked  map[*call]struct{}
	held    []*call // have no entry, and were not executed yet
	unacked []*call // in the order of their entries
	waits   []*call

	appending bool
	appendErr error
	watching  bool
	unwatch   func() bool
	timer     *time.Timer
	// epoch rises with each change, so a timer knows whether anything has happened since it was set.
	epoch      int
	goroutines goroutineCount

	mistake  error
	returned bool
	isOver   bool
	ending   Ending
}

// New returns the journal of an attempt.
func New(config Config) *Journal {
	count := len(config.Entries)
	return &Journal{
		config:   config,
		over:     make(chan struct{}),
		left:     make(chan struct{}),
		branches: map[goroutineID]*Branch{},
		replay:   newReplay(config.Entries),
		older:    append([]OlderStep(nil), config.Older...),
		entries:  config.Entries[:count:count],
		acked:    count,
	}
}

// Run calls the function on a goroutine of its own. It returns when the function has ended or is suspended, no step
// runs, and all entries are acknowledged. The end of ctx tells the attempt to stop.
func (j *Journal) Run(ctx context.Context, function func(context.Context) (any, error)) Ending {
	j.attempt = ctx
	ctx, j.cancel = context.WithCancelCause(ctx)
	if j.config.CountGoroutines {
		j.goroutines.begin()
	}
	j.mu.Lock()
	j.root = &Branch{journal: j}
	j.start(ctx, j.root, function)
	j.mu.Unlock()

	<-j.over
	select {
	case <-j.left:
	default:
		timer := time.NewTimer(j.config.Patience)
		defer timer.Stop()
		select {
		case <-j.left:
		case <-timer.C:
			j.config.Log("the attempt has ended, but a goroutine of its function has not: it must return when its context ends")
		}
	}
	return j.ending
}

// Fail fails the attempt, and returns the error for the call. Only the first mistake counts.
func (j *Journal) Fail(mistake error) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.refusal() == nil {
		j.fail(mistake)
		j.advance()
	}
	return j.refuse(currentGoroutine())
}

// Used reports whether this attempt or an earlier one has made a call.
func (j *Journal) Used() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.calls+len(j.entries)+len(j.older) > 0
}

func (j *Journal) fail(mistake error) {
	if j.mistake == nil && !j.isOver {
		j.mistake = mistake
	}
}

// refusal is the error of all calls from now on, or nil.
func (j *Journal) refusal() error {
	switch {
	case j.ending.Suspended != nil:
		return ErrSuspended
	case j.mistake != nil:
		return j.mistake
	case j.isOver || j.returned && j.ending.Err != nil:
		return j.config.Ended
	case j.attempt.Err() != nil:
		return stopError(j.attempt)
	}
	return nil
}

// stopError matches both the error of the context and its cause.
func stopError(ctx context.Context) error {
	err, cause := ctx.Err(), context.Cause(ctx)
	if errors.Is(cause, err) {
		return cause
	}
	return fmt.Errorf("%w: %w", err, cause)
}

// advance does all that is possible now. Each change of the state ends with it.
func (j *Journal) advance() {
	if j.isOver {
		return
	}
	j.epoch++
	if j.timer != nil {
		j.timer.Stop()
		j.timer = nil
	}
	j.record()
	if j.refusal() == nil {
		j.handOver()
		j.releaseHeld()
		if j.returned && j.live == 0 && !j.replay.missesLooseCall() {
			j.failIfMissed()
		}
	}
	stopped := j.refusal() != nil
	if stopped || j.returned {
		j.refuseParked(stopped)
	}
	switch {
	case j.running > 0 || j.appending:
	case !stopped && !j.replay.done():
		j.awaitRecordedCalls()
	case j.returned || j.mistake != nil:
		j.finish()
	case !stopped && len(j.waits) > 0:
		j.suspendWhenQuiet()
	}
}

// after calls act if nothing changes for this time.
func (j *Journal) after(delay time.Duration, act func()) {
	epoch := j.epoch
	j.timer = time.AfterFunc(delay, func() {
		j.mu.Lock()
		defer j.mu.Unlock()
		if j.epoch == epoch && !j.isOver {
			if j.refusal() == nil {
				act()
			}
			j.advance()
		}
	})
}

func (j *Journal) awaitRecordedCalls() {
	switch {
	case !j.returned && len(j.held) == 0 && j.replay.waiting == 0:
		// The function waits for something else, and that may take any time.
	case !j.replay.hasLoose && !j.replay.unordered:
		// Branches are right in any order, and a semaphore of the function may demand another one.
		j.after(branchPatience, func() { j.replay.unordered = true })
	default:
		j.after(j.config.Patience, j.losePatience)
	}
}

// mayOvertake reports whether new calls are executed before all recorded ones were made again. A branch that has
// recorded calls is late, and may wait for a semaphore that the new ones hold.
func (j *Journal) mayOvertake() bool {
	if j.replay.hasLoose || !j.replay.unordered {
		return false
	}
	for _, branch := range j.branches {
		if !branch.parked && j.replay.expects(branch.id) {
			return true
		}
	}
	return false
}

func (j *Journal) losePatience() {
	switch {
	case j.replay.waiting > 0:
		// Each call still gets its own entry. A mutex of the function may demand another order.
		j.replay.unordered = true
	case j.returned:
		j.failIfMissed()
	default:
		// The goroutine of this call may only be slow, so another attempt may succeed.
		mistake := orderChanged("an earlier attempt recorded `%s`, but the function has not called it again", j.replay.missed().Name)
		mistake.Retryable = true
		j.fail(mistake)
	}
}

func (j *Journal) failIfMissed() {
	if entry := j.replay.missed(); entry != nil {
		j.fail(orderChanged("the function returned without calling `%s`, which an earlier attempt recorded", entry.Name))
	}
}

// record sends the entries that are not acknowledged.
func (j *Journal) record() {
	offset, length := j.acked, len(j.entries)
	if j.appending || j.appendErr != nil || offset == length {
		return
	}
	entries := j.entries[offset:length:length]
	send := func() error { return j.config.Append(offset, entries) }
	if !j.config.HasJournal {
		steps := j.olderWith(entries)
		send = func() error { return j.config.Store(steps) }
	}
	j.appending = true
	j.goroutines.known++
	go func() {
		err := send()
		j.mu.Lock()
		defer j.mu.Unlock()
		j.appending = false
		if j.appendErr = err; err == nil {
			j.acked = length
		} else {
			j.ending.Interrupted = j.ending.Interrupted || j.attempt.Err() != nil
			j.fail(err)
		}
		for len(j.unacked) > 0 && (err != nil || j.unacked[0].index < j.acked) {
			c := j.unacked[0]
			j.unacked = j.unacked[1:]
			j.got = max(j.got, c.index+1)
			j.wake(c, err == nil)
		}
		j.advance()
	}()
}

func (j *Journal) handOver() {
	for c := j.replay.next(); c != nil; c = j.replay.next() {
		j.got = max(j.got, c.index+1)
		j.wake(c, true)
	}
}

func (j *Journal) releaseHeld() {
	if len(j.held) == 0 || j.returned || j.acked < j.barrier || !j.replay.done() && !j.mayOvertake() {
		return
	}
	for _, c := range j.held {
		j.running++
		j.wake(c, true)
	}
	j.held = nil
}

// refuseParked wakes the calls that will get no entry. After a return, branches still get their recorded entries.
func (j *Journal) refuseParked(stopped bool) {
	for c := range j.parked {
		if c.state == stateNew || stopped && c.state == stateReplayed {
			j.wake(c, false)
		}
	}
	j.held, j.waits = nil, nil
}

func (j *Journal) suspendWhenQuiet() {
	// A branch whose loose goroutine is parked probably waits for that goroutine.
	blocked := map[*Branch]bool{}
	for c := range j.parked {
		if !c.own && !c.branch.parked && !c.branch.ended {
			blocked[c.branch] = true
		}
	}
	switch {
	case j.busy > len(blocked):
		j.after(j.config.Patience, j.suspend)
	case j.config.CountGoroutines && j.goroutines.allKnown():
		if j.suspend(); !j.isOver && (j.mistake != nil || j.acked < len(j.entries)) {
			j.advance()
		}
	default:
		j.after(j.config.Settle, j.suspend)
	}
}

func (j *Journal) suspend() {
	for _, c := range j.waits {
		if c.ctx.Err() != nil {
			// Its goroutine is about to withdraw it.
			return
		}
	}
	if len(j.waits) > 1 {
		const remedy = "Use ReceiveTimeout with several names, or a child workflow with for_each"
		j.fail(Invalid("`%s` begins while `%s` is open, but a function has one wait at a time. %s", j.waits[1].entry.Name, j.waits[0].entry.Name, remedy))
		return
	}
	for _, branch := range j.branches {
		j.recordPending(branch)
	}
	if j.acked < len(j.entries) {
		return
	}
	c := j.waits[0]
	c.wait.JournalLength, c.wait.Entry = uint32(len(j.entries)), c.entry
	j.ending.Suspended = c.wait
	j.finish()
}

func (j *Journal) finish() {
	if j.mistake != nil {
		j.ending.Value, j.ending.Err = nil, j.mistake
	}
	for _, entry := range j.entries {
		j.ending.NeedsUndo = j.ending.NeedsUndo || entry.Undo != ""
	}
	j.isOver = true
	if j.unwatch != nil {
		j.unwatch()
	}
	if j.ending.Suspended != nil {
		j.cancel(ErrSuspended)
	} else {
		j.cancel(j.config.Ended)
	}
	for c := range j.parked {
		j.wake(c, false)
	}
	if j.live == 0 {
		close(j.left)
	}
	close(j.over)
}

// watch makes the journal notice a stop. A task without calls does not need that.
func (j *Journal) watch() {
	if j.watching {
		return
	}
	j.watching = true
	j.parked, j.inStep = map[*call]struct{}{}, map[goroutineID]string{}
	j.unwatch = context.AfterFunc(j.attempt, func() {
		j.mu.Lock()
		defer j.mu.Unlock()
		j.advance()
	})
}

// guard calls function, and then done, also after a panic or runtime.Goexit.
func guard(function func(), done func(*Panic)) {
	returned := false
	defer func() {
		if returned {
			done(nil)
		} else {
			done(&Panic{Value: recover(), Stack: debug.Stack()})
		}
	}()
	function()
	returned = true
}
