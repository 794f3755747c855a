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

// Entry is an entry of a journal. Most are the end of one call.
type Entry = quorusv1.JournalEntry

const (
	kindStep    = quorusv1.JournalKind_JOURNAL_KIND_STEP
	kindWait    = quorusv1.JournalKind_JOURNAL_KIND_WAIT
	kindPublish = quorusv1.JournalKind_JOURNAL_KIND_PUBLISH
	kindBegin   = quorusv1.JournalKind_JOURNAL_KIND_BEGIN
	kindCancel  = quorusv1.JournalKind_JOURNAL_KIND_CANCEL
	kindPatch   = quorusv1.JournalKind_JOURNAL_KIND_PATCH
	kindRetry   = quorusv1.JournalKind_JOURNAL_KIND_RETRY
	kindStop    = quorusv1.JournalKind_JOURNAL_KIND_STOP
)

// Config is what a journal needs of its attempt. Values in entries are not encrypted.
type Config struct {
	// Entries are those of earlier attempts.
	Entries []*Entry
	// Older has the steps in the task's checkpoint.
	Older []OlderStep
	// Repairable and TidiesUp are set in all entries.
	Repairable, TidiesUp bool
	// OnlyReplay suspends the function in place of the first call that has no entry.
	OnlyReplay bool
	// Poller is nil if waits are not polled.
	Poller *Poller
	// Append returns when the entries are acknowledged. It is not called again before.
	Append func(offset int, entries []*Entry) error
	// Failure describes the error of a step.
	Failure func(error) *quorusv1.Failure
	Now     func() time.Time
	Log     func(string)
	// Ended is the error of calls after the function has ended.
	Ended error
	// Cancelled is the cause with which a STOP ends the function's context.
	Cancelled error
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
	const remedy = "; all attempts must make the same calls in the same order. Run the earlier code again, or guard the change with quorus.Patched"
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
	// Missed names a recorded call that the function's own goroutine has not made before it failed.
	Missed string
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

	entries []*Entry
	acked   int
	// ranks counts the entries that end a call, and got is the highest rank of one that the function has got.
	ranks, got int
	// No call is executed before so many entries are acknowledged: it may act on a failure that was caught.
	barrier int

	calls   int
	starts  int // branches that have begun
	live    int // branches that have not ended
	busy    int // those of them that are not parked
	running int // steps
	ends    int // branches that have ended

	parked  map[*call]struct{}
	held    []*call // have no entry, and were not executed yet
	unacked []*call // in the order of their entries
	waits   []*call
	// children has the child runs without an end, by the position of their BEGIN.
	children map[uint32]*call
	// asking waits for the answer about a patch.
	asking  *call
	patches map[string]bool
	// polling is set while the node may append to the journal, and is closed after that.
	polling chan struct{}
	// isSettled is true if the function has done nothing since the journal was about to suspend it.
	isSettled bool
	// tidying is true when the function has got a STOP.
	tidying bool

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
	count, replay := len(config.Entries), newReplay(config.Entries)
	return &Journal{
		ranks:    replay.ranks,
		config:   config,
		over:     make(chan struct{}),
		left:     make(chan struct{}),
		branches: map[goroutineID]*Branch{},
		replay:   replay,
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
	if j.replay.stop != nil {
		j.advance()
	}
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
	return j.calls+len(j.entries)+len(j.config.Older) > 0
}

// Replaying reports whether the caller repeats code that an earlier attempt has run. A step never does.
func (j *Journal) Replaying(ctx context.Context) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if !j.replay.repeats() {
		return false
	}
	_, inside := j.stepAround(ctx, currentGoroutine())
	return !inside
}

// Tidying reports whether the function has got a STOP.
func (j *Journal) Tidying() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.tidying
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
	if j.isOver || j.polling != nil {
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
		if j.asking != nil && (j.replay.done() || j.isQuiet()) {
			j.wake(j.asking, true)
		}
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
	case !stopped && (len(j.waits) > 0 || j.awaitsChild() || j.config.OnlyReplay && len(j.held) > 0):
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
	case j.replay.atGate:
		j.after(j.config.Settle, func() { j.replay.isOpen = true })
	case j.asking != nil:
		j.after(branchPatience, func() { j.wake(j.asking, true) })
	case !j.returned && len(j.held)+len(j.waits)+j.replay.waiting == 0 && !j.awaitsChild():
		// The function waits for something else, and that may take any time.
	case !j.replay.hasLoose && !j.replay.unordered:
		// Branches are right in any order, and a semaphore of the function may demand another one.
		j.after(branchPatience, func() { j.replay.unordered = true })
	case j.config.OnlyReplay && len(j.held) > 0 && j.mayOvertake():
		// A replay executes no call. After a refusal, its goroutine releases what the late branch waits for.
		j.after(branchPatience, func() { j.refuseParked(false) })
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
		if !branch.parked && len(j.replay.expected(branch.id)) > 0 {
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
	j.appending = true
	j.goroutines.known++
	go func() {
		err := j.config.Append(offset, entries)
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
			j.got = max(j.got, c.rank)
			j.wake(c, err == nil)
		}
		j.advance()
	}()
}

func (j *Journal) handOver() {
	for {
		e := j.replay.next()
		switch {
		case e == nil && j.replay.atGate && (j.running > 0 || j.isQuiet()):
			j.replay.isOpen = true
		case e == nil:
			return
		case e.record == nil:
			j.beginTidying()
		case e == e.record.ends[0]:
			j.deliver(e.record.call, e.Entry, e.rank)
		}
	}
}

// deliver ends a call with an entry that is acknowledged.
func (j *Journal) deliver(c *call, entry *Entry, rank int) {
	j.got, c.result = max(j.got, rank), entry
	if c.future != nil {
		j.settle(c.future, entry, nil)
	} else {
		j.wake(c, true)
	}
}

// beginTidying ends the function's context. From now on, only steps and publications with another one are executed.
func (j *Journal) beginTidying() {
	j.tidying = true
	j.cancel(j.config.Cancelled)
	for _, c := range j.children {
		if c.future != nil {
			j.settle(c.future, nil, context.Canceled)
		}
	}
}

// add puts an entry into the journal. The next advance sends it.
func (j *Journal) add(entry *Entry) {
	entry.Repairable, entry.TidiesUp = j.config.Repairable, j.config.TidiesUp
	if j.entries = append(j.entries, entry); endsCall(entry) {
		j.ranks++
	}
}

func (j *Journal) releaseHeld() {
	if len(j.held) == 0 || j.returned || j.config.OnlyReplay || j.acked < j.barrier || !j.replay.done() && !j.mayOvertake() {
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
	j.parked, j.inStep, j.children = map[*call]struct{}{}, map[goroutineID]string{}, map[uint32]*call{}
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
