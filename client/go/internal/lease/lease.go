// Package lease is the worker's side of the lease protocol, without I/O and without a clock:
// events come in with their time, and actions go out. docs/design/leases.md has the rules.
//
// A time is a duration since any fixed point of a monotonic clock.
package lease

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"quorus.invalid/go/quorusv1"
)

// Never is later than all times.
const Never = time.Duration(math.MaxInt64)

const (
	// maxHeartbeatBytes limits the checkpoints and log lines of one heartbeat. The rest follows at once in further ones.
	maxHeartbeatBytes = 4 << 20
	// Log lines and usage wait for logDelay, so that one heartbeat can carry several.
	logDelay = time.Second
	// maxOver ended leases are remembered, so that a late copy of a task is not executed.
	maxOver = 16 << 10
	// An outcome or a checkpoint of largeOutcome bytes may be what breaks streams. It is postponed once it was sent on maxStreams of them.
	largeOutcome = 64 << 10
	maxStreams   = 2
)

// Actions is what the rules tell the worker to do. An action must not call the [Table].
type Actions interface {
	SendHeartbeat(*quorusv1.Heartbeat)
	SendOutcome(*quorusv1.TaskOutcome)
	// Cancel asks the attempt to stop. Its outcome is still sent.
	Cancel(lease, why string, grace time.Duration)
	// Stop says that the lease is lost, or that its deadline is near. The outcome of its attempt does not count.
	Stop(lease string, lost bool, grace time.Duration)
	// Committed says that this checkpoint and all earlier ones are stored.
	Committed(lease string, number int)
	Refused(lease string, number int, why string)
	// LeaveNode says that the node does not answer heartbeats.
	LeaveNode()
	// Postponed says that an outcome or a checkpoint of this size was lost with two streams. A proxy may refuse it.
	Postponed(bytes int)
}

// Checkpoint has a value, or an append to a journal. Both travel in the same way.
type Checkpoint struct {
	// Number rises within an attempt.
	Number  int
	Value   *quorusv1.Payload
	Journal *quorusv1.JournalAppend
}

type held struct {
	deadline time.Duration
	// outcome is set when the attempt has ended. It is sent until a node acknowledges it.
	outcome *quorusv1.TaskOutcome
	// streams counts those on which the outcome was sent.
	streams int
	// checkpoint is the newest one, until it is known to be stored. checkpointSent is about this stream.
	checkpoint       *Checkpoint
	checkpointSent   bool
	heartbeatTimeout time.Duration
	hasProgressed    bool
	progressSentAt   time.Duration
	logs             lines
	usage            map[string]float64
}

// pendingBytes is the size of the checkpoint or the outcome that is not acknowledged.
func (h *held) pendingBytes() int {
	if h.checkpoint != nil {
		return proto.Size(h.checkpoint.Value) + proto.Size(h.checkpoint.Journal)
	}
	return proto.Size(h.outcome)
}

func (h *held) unsentCheckpoint() *Checkpoint {
	if h.checkpointSent {
		return nil
	}
	return h.checkpoint
}

// hasNews reports whether something should be sent before the next regular heartbeat.
func (h *held) hasNews() bool {
	return h.unsentCheckpoint() != nil || h.logs.bytes() > 0 || h.usage != nil || h.hasProgressed && h.heartbeatTimeout > 0
}

type beat struct {
	id     uint64
	sentAt time.Duration
	// awaited is false once the node has answered this heartbeat or a newer one, or was reported as silent.
	awaited     bool
	undecided   map[string]bool
	checkpoints map[string]int
}

// Table has the leases of a worker. It is not safe for concurrent use.
type Table struct {
	actions Actions
	held    map[string]*held
	// urgent has the leases that need a heartbeat before the next regular one.
	urgent map[string]bool
	// beats has the oldest first.
	beats []*beat
	over  map[string]bool
	// overQueue has the same leases, the oldest first.
	overQueue []string
	// postponed has the leases whose outcomes or checkpoints wait on this stream, the smallest first. That one is sent at postponedUntil.
	postponed      []string
	postponedUntil time.Duration

	leaseTime, interval time.Duration
	connected           bool
	lastBeat            uint64
	regularAt, soonAt   time.Duration
	// No running attempt must be stopped before earliestStop.
	earliestStop time.Duration
}

// NewTable returns a table without leases and without a stream.
func NewTable(actions Actions) *Table {
	return &Table{
		actions: actions, held: map[string]*held{}, urgent: map[string]bool{}, over: map[string]bool{},
		leaseTime: 30 * time.Second, interval: 10 * time.Second, regularAt: Never, soonAt: Never, earliestStop: Never,
	}
}

// Len returns the number of leases that are held.
func (t *Table) Len() int { return len(t.held) }

// Inventory returns all leases that are held. The worker names them when it registers.
func (t *Table) Inventory() [][]byte { return asBytes(t.names()) }

func (t *Table) names() []string { return slices.Sorted(maps.Keys(t.held)) }

func asBytes(leases []string) [][]byte {
	all := make([][]byte, len(leases))
	for i, lease := range leases {
		all[i] = []byte(lease)
	}
	return all
}

// silence is short enough for a second try at another node within one lease.
func (t *Table) silence() time.Duration { return t.interval / 2 }

// askAgain is the wait for a decision about a lease. Its shard may be electing a leader.
func (t *Table) askAgain() time.Duration { return t.interval / 5 }

// stopMargin is how long before its deadline an attempt is told to stop.
func (t *Table) stopMargin() time.Duration {
	return min(t.leaseTime/30, time.Second).Truncate(time.Millisecond)
}

// NextTick returns when Tick must be called next.
func (t *Table) NextTick() time.Duration {
	if !t.connected {
		return t.earliestStop
	}
	next := min(t.earliestStop, t.regularAt, t.soonAt)
	for _, b := range t.beats {
		if b.awaited {
			return min(next, b.sentAt+t.silence())
		}
	}
	return next
}

// Tick says that time has passed.
func (t *Table) Tick(now time.Duration) {
	t.stopExpired(now)
	t.heartbeatIfDue(now)
	if t.connected && len(t.postponed) > 0 && t.postponedUntil <= now {
		if h := t.held[t.postponed[0]]; h != nil && h.checkpoint != nil {
			h.checkpointSent = false
			t.heartbeatBy(t.postponed[0], now)
			t.heartbeatIfDue(now)
		} else if h != nil {
			t.report(h)
		}
		t.postponed, t.postponedUntil = slices.Delete(t.postponed, 0, 1), now+t.interval
	}
	silent := false
	for _, b := range t.beats {
		if b.awaited && b.sentAt+t.silence() <= now {
			b.awaited, silent = false, true
		}
	}
	if silent {
		t.actions.LeaveNode()
	}
}

// Registered says that a node has accepted a new stream. This renews no lease.
func (t *Table) Registered(now, leaseTime, interval time.Duration) {
	t.leaseTime = cmp.Or(leaseTime, t.leaseTime)
	t.interval = min(cmp.Or(interval, t.leaseTime/3), t.leaseTime/2)
	t.connected = true
	t.postponed, t.postponedUntil = nil, now+t.interval
	for _, lease := range t.names() {
		h := t.held[lease]
		if h.streams < maxStreams || h.pendingBytes() < largeOutcome {
			t.report(h)
			continue
		}
		if h.streams == maxStreams {
			t.actions.Postponed(h.pendingBytes())
		}
		h.checkpointSent, t.postponed = true, append(t.postponed, lease)
	}
	slices.SortStableFunc(t.postponed, func(one, other string) int { return t.held[one].pendingBytes() - t.held[other].pendingBytes() })
	if len(t.held) > 0 {
		t.regularAt = now
		t.heartbeat(now)
	}
}

// Disconnected says that the stream is closed. The deadlines stay in force.
func (t *Table) Disconnected() {
	t.connected = false
	t.beats = nil
	t.regularAt, t.soonAt = Never, Never
	for _, h := range t.held {
		h.logs.streamClosed()
		if h.checkpoint != nil && h.checkpointSent {
			h.streams++
		}
		h.checkpointSent = false // The stream may have lost it.
	}
}

// Task says that a task has arrived. It reports whether to execute it: a known lease is not executed again.
func (t *Table) Task(now time.Duration, lease string, heartbeatTimeout time.Duration) bool {
	h := t.held[lease]
	if h != nil && h.outcome != nil {
		t.actions.SendOutcome(h.outcome)
	}
	if h != nil || t.over[lease] {
		return false
	}
	t.hold(now, lease).heartbeatTimeout = heartbeatTimeout
	return true
}

// Ended says that an attempt has ended. The outcome is dropped if its lease is over.
func (t *Table) Ended(outcome *quorusv1.TaskOutcome) {
	h := t.held[string(outcome.Lease)]
	if h == nil {
		return
	}
	h.outcome, h.checkpoint, h.usage, h.hasProgressed, h.streams = outcome, nil, nil, false, 0
	delete(t.urgent, string(outcome.Lease))
	if t.connected {
		t.report(h)
	}
}

// Log adds a line to the log of an attempt.
func (t *Table) Log(now time.Duration, lease string, writtenAt time.Time, text string) {
	if h := t.running(lease); h != nil {
		h.logs.push(writtenAt, text)
		t.heartbeatBy(lease, now+logDelay)
	}
}

// Usage sets what an attempt has used in all. The table keeps the map.
func (t *Table) Usage(now time.Duration, lease string, total map[string]float64) {
	if h := t.running(lease); h != nil {
		h.usage = total
		t.heartbeatBy(lease, now+logDelay)
	}
}

// Checkpoint replaces an earlier checkpoint that was not sent yet.
func (t *Table) Checkpoint(now time.Duration, lease string, checkpoint Checkpoint) {
	if h := t.running(lease); h != nil {
		h.checkpoint, h.checkpointSent, h.streams = &checkpoint, false, 0
		t.heartbeatBy(lease, now)
		t.heartbeatIfDue(now)
	}
}

// Progress notes a sign of progress.
func (t *Table) Progress(now time.Duration, lease string) {
	if h := t.running(lease); h != nil {
		h.hasProgressed = true
		if h.heartbeatTimeout > 0 {
			t.heartbeatBy(lease, max(now, h.progressSentAt+h.heartbeatTimeout/3))
		}
	}
}

// OutcomeAck forgets a lease, unless its attempt still runs: that would leave it without control.
func (t *Table) OutcomeAck(lease string) {
	if h := t.held[lease]; h != nil && h.outcome != nil {
		t.forget(lease)
	}
}

// Cancel passes on a request to stop. A task that never arrived is released, and held until that is acknowledged.
func (t *Table) Cancel(now time.Duration, lease, why string, grace time.Duration) {
	switch h := t.held[lease]; {
	case h != nil && h.outcome != nil:
		t.actions.SendOutcome(h.outcome)
	case h != nil:
		t.actions.Cancel(lease, why, grace)
	case !t.over[lease]:
		t.hold(now, lease)
		t.Release(lease)
	}
}

// Release gives a task back that was not executed.
func (t *Table) Release(lease string) {
	t.Ended(&quorusv1.TaskOutcome{Lease: []byte(lease), Result: &quorusv1.TaskOutcome_Released{Released: &quorusv1.TaskReleased{}}})
}

// HeartbeatAck takes an answer to a heartbeat. One heartbeat may have several.
func (t *Table) HeartbeatAck(now time.Duration, ack *quorusv1.HeartbeatAck) {
	for _, lease := range ack.Lost {
		t.stop(string(lease), true, 0)
	}
	b := t.beat(ack.Id)
	if b == nil {
		return
	}
	b.awaited = false
	for _, lease := range ack.Renewed {
		t.renew(string(lease), b)
	}
	for lease := range b.undecided {
		if h := t.held[lease]; h != nil {
			h.checkpointSent = false
			t.heartbeatBy(lease, now+t.askAgain())
		} else {
			delete(b.undecided, lease)
		}
	}
	// The node is not silent, even if it never answers older heartbeats. Those with a checkpoint are kept,
	// because a commit may take longer than the answer to a newer heartbeat.
	t.beats = slices.DeleteFunc(t.beats, func(other *beat) bool {
		if other.id >= b.id {
			return len(other.undecided) == 0
		}
		obsolete := other.awaited && len(other.checkpoints) == 0
		other.awaited = false
		return obsolete
	})
	if len(t.urgent) == 0 {
		t.soonAt = Never
	}
}

// CheckpointRefused makes sure that the checkpoint is not sent again, and that the answer to its heartbeat does not commit it.
func (t *Table) CheckpointRefused(lease string, heartbeatID uint64, why string) {
	b := t.beat(heartbeatID)
	if b == nil {
		return
	}
	number, ok := b.checkpoints[lease]
	if !ok {
		return
	}
	delete(b.checkpoints, lease)
	if h := t.held[lease]; h != nil && h.checkpoint != nil && h.checkpoint.Number == number {
		h.checkpoint = nil
	}
	t.actions.Refused(lease, number, why)
}

func (t *Table) beat(id uint64) *beat {
	if i := slices.IndexFunc(t.beats, func(b *beat) bool { return b.id == id }); i >= 0 {
		return t.beats[i]
	}
	return nil
}

func (t *Table) running(lease string) *held {
	if h := t.held[lease]; h != nil && h.outcome == nil {
		return h
	}
	return nil
}

func (t *Table) hold(now time.Duration, lease string) *held {
	// The task was on its way for an unknown time.
	h := &held{deadline: now + t.leaseTime*3/4, progressSentAt: now}
	t.held[lease] = h
	t.earliestStop = min(t.earliestStop, h.deadline-t.stopMargin())
	t.regularAt = min(t.regularAt, now+t.interval/2)
	return h
}

func (t *Table) renew(lease string, b *beat) {
	delete(b.undecided, lease)
	delete(t.urgent, lease)
	h := t.held[lease]
	if h == nil {
		return
	}
	// Counted from the sending, because the answer was on its way for an unknown time.
	h.deadline = max(h.deadline, b.sentAt+t.leaseTime)
	if number, ok := b.checkpoints[lease]; ok {
		if h.checkpoint != nil && h.checkpoint.Number <= number {
			h.checkpoint = nil
		}
		t.actions.Committed(lease, number)
	}
	if h.hasNews() {
		t.urgent[lease] = true
	}
}

func (t *Table) report(h *held) {
	if h.outcome == nil {
		return
	}
	h.streams++
	if h.logs.bytes() > 0 {
		// Nodes accept no lines after the outcome. This heartbeat needs no answer.
		t.lastBeat++
		progress := []*quorusv1.TaskProgress{{Lease: h.outcome.Lease, Logs: h.logs.take()}}
		t.actions.SendHeartbeat(&quorusv1.Heartbeat{Id: t.lastBeat, Leases: [][]byte{h.outcome.Lease}, Progress: progress})
	}
	t.actions.SendOutcome(h.outcome)
}

func (t *Table) heartbeatBy(lease string, at time.Duration) {
	t.urgent[lease] = true
	t.soonAt = min(t.soonAt, at)
}

func (t *Table) heartbeatIfDue(now time.Duration) {
	if t.connected && min(t.regularAt, t.soonAt) <= now {
		t.heartbeat(now)
	}
}

// heartbeat is for all leases at the regular time, otherwise for the urgent ones.
func (t *Table) heartbeat(now time.Duration) {
	t.reviewBeats(now)
	var leases []string
	if t.regularAt <= now {
		t.regularAt = now + t.interval
		leases = t.names()
	} else {
		leases = slices.Sorted(maps.Keys(t.urgent))
	}
	clear(t.urgent)
	t.soonAt = Never
	if len(leases) == 0 {
		return
	}
	t.lastBeat++
	b := &beat{id: t.lastBeat, sentAt: now, awaited: true, undecided: map[string]bool{}, checkpoints: map[string]int{}}
	message := &quorusv1.Heartbeat{Id: b.id, Leases: asBytes(leases)}
	room := maxHeartbeatBytes
	for i, lease := range leases {
		b.undecided[lease] = true
		// The answer removes the leases that it decides.
		t.heartbeatBy(lease, now+t.askAgain())
		h := t.held[lease]
		if !h.hasNews() && !h.hasProgressed {
			continue
		}
		progress := &quorusv1.TaskProgress{Lease: message.Leases[i], Usage: h.usage}
		checkpoint := h.unsentCheckpoint()
		if checkpoint != nil {
			progress.Checkpoint, progress.Journal = checkpoint.Value, checkpoint.Journal
		}
		size := proto.Size(progress) + h.logs.bytes()
		if size > room && len(message.Progress) > 0 {
			t.heartbeatBy(lease, now)
			continue
		}
		room -= size
		progress.Logs = h.logs.take()
		message.Progress = append(message.Progress, progress)
		h.hasProgressed, h.progressSentAt, h.usage = false, now, nil
		if checkpoint != nil {
			h.checkpointSent = true
			b.checkpoints[lease] = checkpoint.Number
		}
	}
	t.beats = append(t.beats, b)
	t.actions.SendHeartbeat(message)
}

// reviewBeats sends the checkpoints of unanswered heartbeats again, and drops heartbeats that can renew nothing.
func (t *Table) reviewBeats(now time.Duration) {
	t.beats = slices.DeleteFunc(t.beats, func(b *beat) bool {
		if b.sentAt+t.askAgain() > now {
			return false
		}
		for lease, number := range b.checkpoints {
			if h := t.held[lease]; h != nil && h.checkpoint != nil && h.checkpoint.Number == number {
				h.checkpointSent = false
			}
		}
		return !b.awaited && b.sentAt+t.leaseTime <= now
	})
}

func (t *Table) stopExpired(now time.Duration) {
	if now < t.earliestStop {
		return
	}
	t.earliestStop = Never
	for _, lease := range t.names() {
		h := t.held[lease]
		switch stopAt := h.deadline - t.stopMargin(); {
		case h.outcome != nil: // An outcome has no deadline.
		case stopAt <= now:
			t.stop(lease, false, max(h.deadline-now, 0))
		default:
			t.earliestStop = min(t.earliestStop, stopAt)
		}
	}
}

func (t *Table) stop(lease string, lost bool, grace time.Duration) {
	h := t.held[lease]
	if h == nil {
		return
	}
	t.forget(lease)
	if h.outcome == nil {
		t.actions.Stop(lease, lost, grace)
	}
}

func (t *Table) forget(lease string) {
	delete(t.held, lease)
	delete(t.urgent, lease)
	t.over[lease] = true
	if t.overQueue = append(t.overQueue, lease); len(t.overQueue) > maxOver {
		delete(t.over, t.overQueue[0])
		t.overQueue = t.overQueue[1:]
	}
	if len(t.held) == 0 {
		t.beats = nil
		t.regularAt, t.soonAt, t.earliestStop = Never, Never, Never
	}
}
