package quorustest

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	quorus "quorus.invalid/go"
	"quorus.invalid/go/internal/payload"
	"quorus.invalid/go/quorusv1"
)

// PlayOptions say what happens around a function that is played.
type PlayOptions struct {
	// Start is the time at which the run starts. Default: now.
	Start   time.Time
	Signals []Signal
	// Children has tasks in place of the child workflows with their names. Default: those of quorus.WithChildren.
	Children []quorus.AnyTask
	// CancelAfter cancels the run this long after its start. Zero means never.
	CancelAfter time.Duration
	// MaxAttempts makes Play fail, because the function may never end. Each wait needs an attempt. Default: 1000.
	MaxAttempts int
}

// A Signal is sent to the run that is played.
type Signal struct {
	Name   string
	Value  any
	Sender string
	// ID is the key of the reply in [Played]. Default: the number of the signal in [PlayOptions], from 1.
	ID string
	// After is the time between the start of the run and the signal.
	After time.Duration
}

// Status says how a played run has ended.
type Status string

// The values of [Status].
const (
	Succeeded Status = "succeeded"
	Failed    Status = "failed"
	Cancelled Status = "cancelled"
	// Waiting says that the function waits for a signal that does not come.
	Waiting Status = "waiting"
	// NeedsAttention says that an undo has failed for good, or a function with quorus.HoldOnFailure.
	NeedsAttention Status = "needs_attention"
	// Blocked says that the function or a child is repairable, and waits for other code.
	Blocked Status = "blocked"
)

// Played is the result of [Play].
type Played[Out any] struct {
	Status Status
	Output Out
	// Failure says why the function has failed or is blocked, and UndoFailure why an undo has.
	Failure, UndoFailure *quorus.Failure
	// Journal is that of the last round. Round says how often the function has continued.
	Journal []quorus.JournalEntry
	Round   int
	// Published has all values of each name, oldest first.
	Published map[string][]quorus.Value
	// Replies has the first reply to each signal, by its ID.
	Replies map[string]Reply
	// Undone has the names of the steps that were undone, in the order of the undoing.
	Undone []string
	Logs   []string
	Usage  map[string]float64
	// EndedAt is the time at the end. Only waits move the clock.
	EndedAt time.Time
}

// A Reply has a value or an error.
type Reply struct {
	Value quorus.Value       `json:"value"`
	Error *quorus.ReplyError `json:"error"`
}

// Play runs a function with its journal in memory, and skips the time of its waits. It needs no node.
//
// The attempts are those of a worker. As in a cluster, each wait ends an attempt, failed attempts are repeated, and
// steps are undone after a failure or a cancellation. Retries have no pause, and timeouts are ignored.
// The end of ctx cancels the run. An error means that the function could not be played.
func Play[In, Out any](ctx context.Context, task *quorus.Task[In, Out], input In, options PlayOptions) (*Played[Out], error) {
	s := &stage{ctx: ctx, options: options, start: cmp.Or(options.Start, time.Now()).UTC()}
	s.now, s.usage, s.signals = s.start, map[string]float64{}, slices.Clone(options.Signals)
	for i := range s.signals {
		s.signals[i].ID = cmp.Or(s.signals[i].ID, strconv.Itoa(i+1))
	}
	slices.SortStableFunc(s.signals, func(a, b Signal) int { return cmp.Compare(a.After, b.After) })
	encoded, err := payload.Encode(input)
	if err != nil {
		return nil, fmt.Errorf("quorustest: the input: %w", err)
	}
	r, err := s.newRun(task, encoded, rootID)
	if err == nil {
		err = s.play(r)
	}
	if err != nil {
		return nil, fmt.Errorf("quorustest: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	played := &Played[Out]{
		Status: cmp.Or(r.status, Waiting), Failure: failureOf(r.failure), UndoFailure: failureOf(r.undoFailure), Round: int(r.round),
		Published: map[string][]quorus.Value{}, Replies: map[string]Reply{}, Undone: r.undone,
		Logs: slices.Clone(s.logs), Usage: maps.Clone(s.usage), EndedAt: s.now,
	}
	if s.blocked != nil {
		played.Status, played.Failure = Blocked, failureOf(s.blocked)
	}
	for _, e := range r.journal {
		played.Journal = append(played.Journal, quorus.JournalEntry{
			Kind: strings.ToLower(strings.TrimPrefix(e.Kind.String(), "JOURNAL_KIND_")), Name: e.Name,
			Value: valueOf(e.Value), Failure: failureOf(e.Failure), StartedAt: e.StartedAt.AsTime(), EndedAt: cmp.Or(e.EndedAt, e.StartedAt).AsTime(),
			Undo: e.Undo, Signal: e.Signal, Sender: e.Sender, ChildRunID: e.ChildRunId,
		})
	}
	for _, e := range r.published {
		if e.SignalId == "" {
			played.Published[e.Name] = append(played.Published[e.Name], valueOf(e.Value))
		} else if _, replied := played.Replies[e.SignalId]; !replied {
			var reply Reply
			if err := payload.Decode(e.Value, &reply); err != nil {
				return nil, fmt.Errorf("quorustest: a reply: %w", err)
			}
			played.Replies[e.SignalId] = reply
		}
	}
	if r.status == Succeeded {
		if err := payload.Decode(r.output, &played.Output); err != nil {
			return nil, fmt.Errorf("quorustest: the output: %w", err)
		}
	}
	return played, nil
}

func valueOf(p *quorusv1.Payload) (value quorus.Value) {
	if p != nil {
		// Each payload fits a Value.
		_ = payload.Decode(p, &value)
	}
	return value
}

func failureOf(f *quorusv1.Failure) *quorus.Failure {
	if f == nil {
		return nil
	}
	return &quorus.Failure{Type: f.Type, Message: f.Message, Details: valueOf(f.Details), NonRetryable: f.NonRetryable, NothingDone: f.NothingDone}
}
