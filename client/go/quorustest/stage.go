package quorustest

// This file does for Play what a cluster does between attempts.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"quorus.invalid/go/internal/journal"
	"quorus.invalid/go/internal/payload"
	"quorus.invalid/go/quorusv1"
)

const (
	rootID = "play"
	// These are as in a cluster.
	defaultAttempts   = 3
	maxJournalEntries = 25_000
)

// stage is what a run shares with its children.
type stage struct {
	ctx     context.Context
	options PlayOptions
	start   time.Time
	// signals were not received yet. The oldest is the first.
	signals  []Signal
	attempts int
	// runs have not ended.
	runs    []*run
	blocked *quorusv1.Failure

	mu    sync.Mutex
	now   time.Time
	logs  []string
	usage map[string]float64
}

// run is one function, or its compensation.
type run struct {
	*stage
	task  *journal.Playable
	input *quorusv1.Payload
	id    string
	// of is the run that a compensation undoes.
	of *run

	journal, published []*journal.Entry
	checkpoint         *quorusv1.Payload
	round              uint64
	attempt            uint32
	failures           int32
	// seen counts the entries that were searched for the starts and cancellations of children.
	seen int
	// children have no end in the journal yet.
	children []*child
	// waits are set while the function is suspended. All their times are fixed.
	waits                          *quorusv1.JournalWaits
	tidiesUp, cancelled, isTidying bool

	// result is set when the function has ended, and status when its children and its compensation have, too.
	result, status Status
	endedAt        time.Time
	output         *quorusv1.Payload
	failure        *quorusv1.Failure
	undone         []string
	undoFailure    *quorusv1.Failure
}

type child struct {
	*run
	// entry becomes its end. Its Begin is 0 if the suspension has started the child.
	entry *journal.Entry
}

func (s *stage) newRun(task any, input *quorusv1.Payload, id string) (*run, error) {
	playable, err := journal.PlayableOf(task)
	r := &run{stage: s, task: playable, input: input, id: id}
	s.runs = append(s.runs, r)
	return r, err
}

func (r *run) Store(_ context.Context, checkpoint *quorusv1.Payload, appended *quorusv1.JournalAppend) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.journal)+len(appended.GetEntries()) > maxJournalEntries {
		return fmt.Errorf("the journal would have more than %d entries", maxJournalEntries)
	}
	r.checkpoint, r.journal = cmp.Or(checkpoint, r.checkpoint), append(r.journal, appended.GetEntries()...)
	for _, entry := range appended.GetEntries() {
		if r.tidiesUp = r.tidiesUp || entry.TidiesUp; entry.Repairable {
			r.failures = 0
		}
		if entry.Kind == quorusv1.JournalKind_JOURNAL_KIND_PUBLISH {
			r.published = append(r.published, entry)
		}
	}
	return nil
}

func (s *stage) Log(line string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.logs = append(s.logs, line)
}

func (s *stage) AddUsage(unit string, amount float64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.usage[unit] += amount
}

func (s *stage) Now() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.now
}

func (*stage) Progress() {}

// play lets the runs take turns, and moves the clock when none can go on.
func (s *stage) play(root *run) error {
	for root.status == "" {
		hasMoved := false
		for _, r := range slices.Clone(s.runs) {
			after := s.options.CancelAfter
			root.cancelled = s.ctx.Err() != nil || after != 0 && !s.now.Before(s.start.Add(after))
			moved, err := r.move()
			if err != nil || s.blocked != nil {
				return err
			}
			hasMoved = hasMoved || moved
		}
		if s.runs = slices.DeleteFunc(s.runs, func(r *run) bool { return r.status != "" }); !hasMoved && !s.skipTime() {
			break
		}
	}
	return nil
}

// skipTime returns false if nothing will happen any more.
func (s *stage) skipTime() bool {
	var times []time.Time
	if s.options.CancelAfter != 0 {
		times = append(times, s.start.Add(s.options.CancelAfter))
	}
	for _, r := range s.runs {
		for _, wait := range r.waits.GetWaits() {
			if until := wait.GetUntil(); until != nil {
				times = append(times, until.AsTime())
			}
			if i := r.signalFor(wait); i >= 0 {
				times = append(times, s.start.Add(s.signals[i].After))
			}
		}
	}
	if times = slices.DeleteFunc(times, func(t time.Time) bool { return !t.After(s.now) }); len(times) == 0 {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.now = slices.MinFunc(times, time.Time.Compare)
	return true
}

// move reports whether anything has happened.
func (r *run) move() (bool, error) {
	switch {
	case r.result != "":
		return r.close()
	case r.cancelled && !r.isTidying:
		r.cancelChildren()
		if r.waits, r.isTidying = nil, true; r.tidiesUp {
			r.journal = append(r.journal, &journal.Entry{Kind: quorusv1.JournalKind_JOURNAL_KIND_STOP, StartedAt: timestamppb.New(r.now)})
		} else {
			r.result = Cancelled
		}
		return true, nil
	case r.waits != nil:
		return r.wake()
	}
	return true, r.execute()
}

func (r *run) key() string {
	if r.of != nil {
		return r.of.key() + ".undo"
	}
	if r.round > 0 {
		return fmt.Sprintf("%s/%s/%d", r.id, r.task.Type, r.round)
	}
	return r.id + "/" + r.task.Type
}

// execute makes one attempt.
func (r *run) execute() error {
	limit := cmp.Or(r.options.MaxAttempts, 1000)
	if r.attempts++; r.attempts > limit {
		return fmt.Errorf("the function has not ended after %d attempts: set CancelAfter or MaxAttempts", limit)
	}
	r.attempt++
	ctx, retry := r.ctx, r.task.Retry
	task := &quorusv1.Task{
		Namespace: "default", Workflow: r.task.Type, RunId: r.id, RunUid: r.id, Step: "main", Type: r.task.Type,
		Attempt: r.attempt, Token: uint64(r.attempts), IdempotencyKey: r.key(), Round: r.round,
		Input: r.input, Checkpoint: r.checkpoint, Journal: slices.Clone(r.journal),
		HasCompensation: true, Children: slices.Collect(maps.Keys(r.task.Children)),
	}
	if r.of != nil {
		task.Type, task.Undo, task.UndoneKey, retry = r.task.Type+".undo", r.of.toUndo(), r.of.key(), nil
	}
	if r.of != nil || r.isTidying {
		ctx = context.WithoutCancel(ctx)
	}
	outcome := r.task.Execute(ctx, task, r)
	if err := r.followChildren(); err != nil || ctx.Err() != nil {
		r.cancelled = true
		return err
	}
	switch result := outcome.Result.(type) {
	case *quorusv1.TaskOutcome_Succeeded:
		r.result, r.output = Succeeded, result.Succeeded
	case *quorusv1.TaskOutcome_Failed:
		r.failures++
		if f := result.Failed; f.NonRetryable || slices.Contains(retry.GetNonRetryable(), f.Type) || r.failures >= cmp.Or(retry.GetMaxAttempts(), defaultAttempts) {
			r.result, r.failure = Failed, f
		}
	case *quorusv1.TaskOutcome_Blocked:
		r.blocked = result.Blocked
	case *quorusv1.TaskOutcome_Cancelled:
		r.result = Cancelled
	case *quorusv1.TaskOutcome_Continued:
		if r.cancelChildren(); r.isTidying {
			r.result = Cancelled
			break
		}
		r.round++
		r.input, r.tidiesUp = result.Continued.Input, result.Continued.TidiesUp
		r.journal, r.checkpoint, r.children, r.seen, r.failures = nil, nil, nil, 0, 0
	case *quorusv1.TaskOutcome_Suspended:
		r.failures = 0
		return r.suspend(result.Suspended)
	}
	if r.isTidying && r.result != "" {
		r.result = Cancelled
	}
	return nil
}

func (r *run) followChildren() error {
	for ; r.seen < len(r.journal); r.seen++ {
		switch entry := r.journal[r.seen]; {
		case entry.Child != "":
			end := proto.CloneOf(entry)
			end.Kind, end.Begin, end.Child = quorusv1.JournalKind_JOURNAL_KIND_WAIT, uint32(r.seen+1), ""
			if err := r.startChild(entry.Child, entry.Value, end, r.seen+1); err != nil {
				return err
			}
		case entry.Kind == quorusv1.JournalKind_JOURNAL_KIND_CANCEL:
			for _, c := range r.children {
				c.cancelled = c.cancelled || c.entry.Begin == entry.Begin
			}
		}
	}
	return nil
}

func (r *run) startChild(workflow string, input *quorusv1.Payload, end *journal.Entry, position int) error {
	task, declared := r.task.Children[workflow]
	if !declared {
		return fmt.Errorf("%q is not among the children of %q", workflow, r.task.Type)
	}
	for _, given := range r.options.Children {
		if given.Type() == workflow {
			task = given
		}
	}
	if task == nil {
		return fmt.Errorf("the workflow %q can't be played: put a task of this type into Children", workflow)
	}
	id := fmt.Sprintf("%s-%d", r.id, position)
	if r.round > 0 {
		id += fmt.Sprintf("-round-%d", r.round)
	}
	started, err := r.newRun(task, input, id)
	r.children = append(r.children, &child{started, end})
	return err
}

func (r *run) cancelChildren() {
	for _, c := range r.children {
		c.cancelled = true
	}
}

func (r *run) suspend(s *quorusv1.TaskSuspended) error {
	r.tidiesUp = r.tidiesUp || s.Entry.GetTidiesUp()
	if s.Child != "" {
		r.waits = &quorusv1.JournalWaits{Children: []uint32{0}}
		return r.startChild(s.Child, s.ChildInput, s.Entry, len(r.journal)+1)
	}
	if r.waits = s.Waits; s.Waits == nil {
		wait := &quorusv1.JournalWait{Entry: s.Entry, Signals: s.Signals}
		if until := s.GetUntil(); until != nil {
			wait.Time = &quorusv1.JournalWait_Until{Until: until}
		} else if s.Time != nil {
			wait.Time = &quorusv1.JournalWait_ForMs{ForMs: s.GetForMs()}
		}
		r.waits = &quorusv1.JournalWaits{Waits: []*quorusv1.JournalWait{wait}}
	}
	for _, wait := range r.waits.Waits {
		r.tidiesUp = r.tidiesUp || wait.Entry.TidiesUp
		if t, ok := wait.Time.(*quorusv1.JournalWait_ForMs); ok {
			d := time.Duration(min(t.ForMs, math.MaxInt64/1_000_000)) * time.Millisecond
			wait.Time = &quorusv1.JournalWait_Until{Until: timestamppb.New(r.now.Add(d))}
		}
	}
	return nil
}

// signalFor returns the index of the signal that ends the wait, or -1. Only the run that the test has started gets any.
func (r *run) signalFor(wait *quorusv1.JournalWait) int {
	return slices.IndexFunc(r.signals, func(s Signal) bool { return r.id == rootID && slices.Contains(wait.Signals, s.Name) })
}

// A cause ends a wait. It has a child, a signal or neither.
type cause struct {
	at     time.Time
	entry  *journal.Entry
	child  *child
	signal int
}

// wake ends the waits that are over, in the order of their causes. A signal comes only alone.
func (r *run) wake() (bool, error) {
	var causes []cause
	for _, wait := range r.waits.Waits {
		if i := r.signalFor(wait); i >= 0 && !r.start.Add(r.signals[i].After).After(r.now) {
			causes = append(causes, cause{at: r.start.Add(r.signals[i].After), entry: wait.Entry, signal: i})
		} else if until := wait.GetUntil(); until != nil && !until.AsTime().After(r.now) {
			causes = append(causes, cause{at: until.AsTime(), entry: wait.Entry, signal: -1})
		}
	}
	for _, c := range r.children {
		if c.hasEnded() && slices.Contains(r.waits.Children, c.entry.Begin) {
			causes = append(causes, cause{at: c.endedAt, entry: c.entry, child: c, signal: -1})
		}
	}
	slices.SortStableFunc(causes, func(a, b cause) int { return cmp.Or(a.at.Compare(b.at), a.signal-b.signal) })
	for i, c := range causes {
		if c.signal < 0 {
			r.end(c.entry, c.child)
			continue
		}
		if i == 0 {
			signal := r.signals[c.signal]
			value, err := payload.Encode(signal.Value)
			if err != nil {
				return false, fmt.Errorf("the signal %q: %w", signal.Name, err)
			}
			r.signals = slices.Delete(r.signals, c.signal, c.signal+1)
			c.entry.Signal, c.entry.SignalId, c.entry.Sender, c.entry.Value = signal.Name, signal.ID, signal.Sender, value
			r.end(c.entry, nil)
		}
		break
	}
	return len(causes) > 0, nil
}

// end appends the entry of a wait. ended may be nil.
func (r *run) end(entry *journal.Entry, ended *child) {
	if ended != nil {
		r.children = slices.DeleteFunc(r.children, func(c *child) bool { return c == ended })
		entry.ChildRunId, entry.Value, entry.Failure = ended.id, ended.output, ended.failure
		if ended.status == Cancelled {
			entry.Value, entry.Failure = nil, &quorusv1.Failure{Type: "QuorusChildFailed", Message: "the child run was cancelled"}
		}
		if entry.Failure != nil {
			entry.Undo = ""
		}
	}
	entry.EndedAt = timestamppb.New(r.now)
	r.journal, r.waits = append(r.journal, entry), nil
}

// hasEnded is false for a run that needs attention, so its parent goes on waiting.
func (r *run) hasEnded() bool { return r.status != "" && r.status != NeedsAttention }

func (r *run) toUndo() []*journal.Entry {
	return slices.DeleteFunc(slices.Clone(r.journal), func(entry *journal.Entry) bool { return entry.Undo == "" })
}

// close cancels the children of a function that has ended, waits for them, and undoes its steps if necessary.
func (r *run) close() (bool, error) {
	if i := slices.IndexFunc(r.children, func(c *child) bool { return !c.cancelled }); i >= 0 {
		r.cancelChildren()
		return true, nil
	}
	if slices.ContainsFunc(r.children, func(c *child) bool { return !c.hasEnded() }) {
		return false, nil
	}
	for _, c := range slices.Clone(r.children) {
		if c.status == Succeeded && c.entry.Undo != "" {
			r.end(c.entry, c)
		}
	}
	r.status, r.endedAt = r.result, r.now
	undo := journal.ToUndo(r.toUndo())
	if r.result == Failed && r.task.Holds {
		r.status = NeedsAttention
	} else if r.result != Succeeded && len(undo) > 0 {
		compensation := &run{stage: r.stage, task: r.task, input: r.input, id: r.id, of: r}
		for compensation.result == "" {
			if err := compensation.execute(); err != nil {
				return false, err
			}
		}
		if r.undoFailure = compensation.failure; r.undoFailure != nil {
			r.status = NeedsAttention
		}
		for i := range compensation.journal {
			r.undone = append(r.undone, undo[i].Name)
		}
	}
	return true, nil
}
