package journal

import (
	"bytes"
	"context"
	"math"
	"slices"
	"time"

	"quorus.invalid/go/quorusv1"
)

const (
	pollEntriesMin = 50
	pollTimeMin    = 100 * time.Millisecond
	pollTimeMax    = 10 * time.Second
	pollPauseMin   = 2 * time.Millisecond
	pollPauseMax   = 100 * time.Millisecond
)

// A Poller lets an attempt go on after short waits, so that a long journal is not replayed for each.
type Poller struct {
	// Send returns when the poll is acknowledged.
	Send    func(context.Context, *quorusv1.JournalAppend) error
	Answers <-chan *quorusv1.JournalAnswer
	Decrypt func([]*Entry) ([]*Entry, error)
	// Polling ends when Stopping is closed, or at Until if that is not zero.
	Stopping <-chan struct{}
	Until    time.Time
}

// pollTime is how long the open waits may be polled.
func (j *Journal) pollTime() time.Duration {
	p := j.config.Poller
	if p == nil || len(j.entries) < pollEntriesMin {
		return 0
	}
	select {
	case <-p.Stopping:
		return 0
	default:
	}
	limit := min(max(time.Duration(len(j.entries))*time.Millisecond, pollTimeMin), pollTimeMax)
	if !p.Until.IsZero() {
		limit = min(limit, time.Until(p.Until))
	}
	return limit
}

// firstDeadline returns the time until the first wait is over, and whether nothing can end one before.
func (j *Journal) firstDeadline() (left time.Duration, onlyTimes bool) {
	left, onlyTimes = math.MaxInt64, !j.awaitsChild()
	for _, c := range j.waits {
		if d, ok := j.timeLeft(c); ok {
			left = min(left, d)
		}
		onlyTimes = onlyTimes && len(c.wait.Signals) == 0 && c.wait.Child == ""
	}
	return left, onlyTimes
}

func (j *Journal) polls() bool {
	limit := j.pollTime()
	left, onlyTimes := j.firstDeadline()
	return limit > 0 && (!onlyTimes || left <= limit)
}

func (j *Journal) pollsBriefly() bool {
	left, _ := j.firstDeadline()
	return left <= j.config.Settle && j.polls()
}

// awaitPolls blocks without the lock while the journal polls. The position of a new entry is unknown meanwhile.
func (j *Journal) awaitPolls() {
	for j.polling != nil {
		polling := j.polling
		j.mu.Unlock()
		<-polling
		j.mu.Lock()
	}
}

func (j *Journal) beginPolls() {
	for _, c := range j.waits {
		if _, ok := durationOf(c.wait); ok && c.since.IsZero() {
			c.since = j.config.Now()
		}
	}
	j.polling = make(chan struct{})
	// A wait that is over at the end of the time still gets its poll.
	ctx, cancel := context.WithTimeout(j.attempt, j.pollTime()+pollPauseMin)
	offset := uint32(len(j.entries))
	go func() {
		defer cancel()
		entries, err := j.config.Poller.Decrypt(j.poll(ctx, offset))
		j.mu.Lock()
		defer j.mu.Unlock()
		close(j.polling)
		j.polling = nil
		// A later attempt reports the error, and gets an answer that was lost.
		if err != nil || len(entries) == 0 {
			j.finishSuspended(j.suspension())
			return
		}
		j.takeAnswer(entries)
		j.advance()
	}()
}

// poll returns the entries of the waits that have ended, or none.
func (j *Journal) poll(ctx context.Context, offset uint32) []*Entry {
	p := j.config.Poller
	look := func() (waits *quorusv1.JournalWaits, left time.Duration, onlyTimes bool) {
		j.mu.Lock()
		defer j.mu.Unlock()
		left, onlyTimes = j.firstDeadline()
		return j.openWaits(), left, onlyTimes
	}
	for pause := pollPauseMin; ; {
		waits, delay, onlyTimes := look()
		if wasDue := delay == 0; wasDue || !onlyTimes {
			if p.Send(ctx, &quorusv1.JournalAppend{Offset: offset, Poll: waits}) != nil {
				return nil
			}
			if _, delay, _ = look(); wasDue || delay > pause {
				delay = pause
			}
			pause = min(2*pause, pollPauseMax)
		}
		for timer := time.After(delay); timer != nil; {
			select {
			case answer := <-p.Answers:
				if answer.Offset == offset && len(answer.Entries) > 0 {
					return answer.Entries
				}
			case <-timer:
				timer = nil
			case <-p.Stopping:
				return nil
			case <-ctx.Done():
				return nil
			}
		}
	}
}

func (j *Journal) takeAnswer(entries []*Entry) {
	j.entries = append(j.entries, entries...)
	j.acked = len(j.entries)
	for _, entry := range entries {
		j.ranks++
		c := j.children[entry.Begin]
		delete(j.children, entry.Begin)
		if i := slices.IndexFunc(j.waits, func(c *call) bool { return bytes.Equal(c.entry.Fingerprint, entry.Fingerprint) }); c == nil && i >= 0 {
			c = j.waits[i]
		}
		if c != nil && (j.withdraw(c) || c.future != nil) {
			j.deliver(c, entry, j.ranks)
		}
	}
}
