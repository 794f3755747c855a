package journal

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"quorus.invalid/go/quorusv1"
)

const waitsMax = 1000

// await parks a wait until the suspension, or until a poll ends it. If its context ends first, the wait is a step that
// has failed.
func (j *Journal) await(c *call) (Result, error) {
	j.running--
	// A child run need not wait for the steps of other goroutines.
	hasCompany := j.live > 1 || !c.own || j.running > 0 || len(j.children) > 0
	if c.wait.Child != "" && c.entry.Begin == 0 && hasCompany {
		if mistake := j.startChild(c); mistake != nil {
			return Result{}, j.reject(c, mistake)
		}
	}
	j.waits = append(j.waits, c)
	defer context.AfterFunc(c.ctx, func() {
		j.mu.Lock()
		defer j.mu.Unlock()
		if j.awaitPolls(); !j.isOver && j.withdraw(c) {
			j.running++
			j.wake(c, true)
			j.advance()
		}
	})()
	switch {
	case !j.park(c, stateNew):
		return Result{}, j.refuse(c.goroutine)
	case c.result != nil:
		return j.resultOf(c), nil
	}
	return j.failed(c, c.ctx.Err())
}

// withdraw reports whether the wait was open.
func (j *Journal) withdraw(c *call) bool {
	i := slices.Index(j.waits, c)
	if i >= 0 {
		j.waits = slices.Delete(j.waits, i, i+1)
	}
	return i >= 0
}

func (j *Journal) resultOf(c *call) Result {
	result := Result{Entry: c.result, journal: j}
	if c.result.Signal != "" {
		if result.Again = j.rest(c); c.since.IsZero() {
			result.Again = countedFrom(c.wait, c.result.StartedAt)
		}
	}
	return result
}

// durationOf returns false if the wait has no time, or a fixed one.
func durationOf(wait *quorusv1.TaskSuspended) (time.Duration, bool) {
	_, ok := wait.Time.(*quorusv1.TaskSuspended_ForMs)
	return time.Duration(min(wait.GetForMs(), math.MaxInt64/1_000_000)) * time.Millisecond, ok
}

// countedFrom replaces the duration of a wait with the time at which that ends.
func countedFrom(wait *quorusv1.TaskSuspended, start *timestamppb.Timestamp) *quorusv1.TaskSuspended {
	if d, ok := durationOf(wait); ok && start != nil {
		until := &quorusv1.TaskSuspended_Until{Until: timestamppb.New(start.AsTime().Add(d))}
		return &quorusv1.TaskSuspended{Time: until, Signals: wait.Signals}
	}
	return wait
}

// timeLeft returns false if the wait has no time.
func (j *Journal) timeLeft(c *call) (time.Duration, bool) {
	if until := c.wait.GetUntil(); until != nil {
		return max(until.AsTime().Sub(j.config.Now()), 0), true
	}
	d, ok := durationOf(c.wait)
	if !c.since.IsZero() {
		d -= j.config.Now().Sub(c.since)
	}
	return max(d, 0), ok
}

// rest returns a copy of the wait with the time that is left.
func (j *Journal) rest(c *call) *quorusv1.TaskSuspended {
	wait := proto.CloneOf(c.wait)
	if !c.since.IsZero() {
		left, _ := j.timeLeft(c)
		wait.Time = &quorusv1.TaskSuspended_ForMs{ForMs: (uint64(left) + 999_999) / 1_000_000}
	}
	return wait
}

// isQuiet reports whether no branch can make a call before it is woken.
func (j *Journal) isQuiet() bool {
	if j.busy == 0 {
		return true
	}
	// A branch whose loose goroutine is parked probably waits for that goroutine.
	blocked := map[*Branch]bool{}
	for c := range j.parked {
		if !c.own && !c.branch.parked && !c.branch.ended {
			blocked[c.branch] = true
		}
	}
	return j.busy <= len(blocked)
}

func (j *Journal) suspendWhenQuiet() {
	switch {
	case !j.isSettled && !j.isQuiet():
		j.after(j.config.Patience, j.suspend)
	// A call that comes too late for a wait of a few milliseconds loses nothing.
	case j.isSettled || j.config.CountGoroutines && j.goroutines.allKnown() || j.pollsBriefly():
		if j.suspend(); !j.isOver && (j.mistake != nil || j.acked < len(j.entries)) {
			j.advance()
		}
	default:
		j.after(j.config.Settle, j.suspend)
	}
}

// suspend ends the attempt, or begins to poll. If it has to record something first, a later advance calls it again.
func (j *Journal) suspend() {
	if j.config.OnlyReplay {
		j.finishSuspended(&quorusv1.TaskSuspended{})
		return
	}
	for _, c := range j.waits {
		if c.ctx.Err() != nil {
			// Its goroutine is about to withdraw it.
			return
		}
	}
	if len(j.waits) > waitsMax {
		j.fail(Invalid("%d waits are open, more than %d. Start fewer branches at a time", len(j.waits), waitsMax))
		return
	}
	for _, branch := range j.branches {
		j.recordPending(branch)
	}
	j.cancelChildren()
	// A signal goes to the first wait that names it.
	slices.SortStableFunc(j.waits, func(a, b *call) int { return cmp.Compare(a.branch.number, b.branch.number) })
	polls, several := j.polls(), len(j.waits) > 1 || j.awaitsChild()
	for _, c := range j.waits {
		_, hasDuration := durationOf(c.wait)
		if c.entry.Begin == 0 && (several || polls) && c.wait.Child != "" {
			j.addBegin(c)
		} else if c.entry.Begin == 0 && hasDuration && (several || polls && len(c.wait.Signals) > 0) {
			j.addBegin(c)
			c.since = j.config.Now()
		}
	}
	switch {
	case j.acked < len(j.entries):
		j.isSettled = true
	case polls:
		j.beginPolls()
	default:
		j.finishSuspended(j.suspension())
	}
}

func (j *Journal) finishSuspended(wait *quorusv1.TaskSuspended) {
	wait.JournalLength, j.ending.Suspended = uint32(len(j.entries)), wait
	j.finish()
}

func (j *Journal) suspension() *quorusv1.TaskSuspended {
	all := j.openWaits()
	if len(j.waits) != 1 || j.waits[0].entry.Begin != 0 || len(all.Children) > 0 {
		return &quorusv1.TaskSuspended{Waits: all}
	}
	single := j.rest(j.waits[0])
	single.Entry = j.waits[0].entry
	return single
}

func (j *Journal) openWaits() *quorusv1.JournalWaits {
	all := &quorusv1.JournalWaits{Children: j.awaitedChildren()}
	for _, c := range j.waits {
		if c.wait.Child != "" {
			continue
		}
		// The session may still send this message when the call has gone on.
		wait := &quorusv1.JournalWait{Entry: proto.CloneOf(c.entry), Signals: c.wait.Signals}
		switch t := j.rest(c).Time.(type) {
		case *quorusv1.TaskSuspended_ForMs:
			wait.Time = &quorusv1.JournalWait_ForMs{ForMs: t.ForMs}
		case *quorusv1.TaskSuspended_Until:
			wait.Time = &quorusv1.JournalWait_Until{Until: t.Until}
		}
		all.Waits = append(all.Waits, wait)
	}
	return all
}
