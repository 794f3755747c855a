package quorus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"quorus.invalid/go/internal/journal"
	"quorus.invalid/go/internal/payload"
	"quorus.invalid/go/quorusv1"
)

const (
	maxSignalNames = 16
	replyName      = "quorus.reply"
)

var signalName = regexp.MustCompile(`^[\w.:-]{1,200}$`)

// Sleep suspends the task for a time, which counts from the suspension. Meanwhile the task needs no worker.
//
// A wait does not return in the attempt that begins it. When no step runs any more, it ends its goroutine with
// [runtime.Goexit], so deferred functions run, and the function's context ends. A later attempt runs the function
// again, and then the wait returns at once. In a plain goroutine, the wait returns [ErrSuspended] instead.
//
// For several waits at a time, use [Go]. A function with a long journal keeps its attempt during a short wait, which then
// returns. A deadline of ctx can't end a suspension.
func Sleep(ctx context.Context, d time.Duration) error {
	_, _, err := wait(ctx, waitFor(d), nil, nil)
	return err
}

// SleepUntil is [Sleep] until a time, by the clock of the cluster.
func SleepUntil(ctx context.Context, t time.Time) error {
	_, _, err := wait(ctx, waitUntil(t), nil, nil)
	return err
}

// A Signal is what [Receive] has received.
type Signal struct {
	Name   string
	Sender string
	Value  Value
	// ID is for [Reply]. It is no part of the signal's JSON.
	ID string `json:"-"`
}

// A SignalOf is a [Signal] with its decoded value.
type SignalOf[T any] struct {
	Signal
	Value T
}

// Receive waits like [Sleep] for the oldest signal with one of these names, also one that has come before.
func Receive(ctx context.Context, names ...string) (Signal, error) {
	signal, _, err := wait(ctx, &quorusv1.TaskSuspended{}, append([]string{}, names...), nil)
	return signal, err
}

// ReceiveTimeout is [Receive] for at most this time. If no signal has come by then, received is false.
func ReceiveTimeout(ctx context.Context, d time.Duration, names ...string) (signal Signal, received bool, err error) {
	return wait(ctx, waitFor(d), append([]string{}, names...), nil)
}

// ReceiveUntil is [ReceiveTimeout] with a time.
func ReceiveUntil(ctx context.Context, t time.Time, names ...string) (signal Signal, received bool, err error) {
	return wait(ctx, waitUntil(t), append([]string{}, names...), nil)
}

// ReceiveAs is [Receive] for signals whose values have the type T.
//
// A [Repairable] function does not get a signal that does not fit: that is logged, a caller of [Run.Ask] gets an error,
// and the wait goes on. Any other function gets a [TaskError] of the type InvalidSignal.
func ReceiveAs[T any](ctx context.Context, names ...string) (SignalOf[T], error) {
	signal, _, err := receiveAs[T](ctx, &quorusv1.TaskSuspended{}, names)
	return signal, err
}

// ReceiveTimeoutAs is [ReceiveAs] with the time of [ReceiveTimeout].
func ReceiveTimeoutAs[T any](ctx context.Context, d time.Duration, names ...string) (signal SignalOf[T], received bool, err error) {
	return receiveAs[T](ctx, waitFor(d), names)
}

// ReceiveUntilAs is [ReceiveAs] with the time of [ReceiveUntil].
func ReceiveUntilAs[T any](ctx context.Context, t time.Time, names ...string) (signal SignalOf[T], received bool, err error) {
	return receiveAs[T](ctx, waitUntil(t), names)
}

func receiveAs[T any](ctx context.Context, end *quorusv1.TaskSuspended, names []string) (signal SignalOf[T], received bool, err error) {
	if a, problem := attemptOf(ctx), payload.CheckReadable(reflect.TypeFor[T]()); a != nil && problem != nil {
		return signal, false, a.fail(journal.Invalid("the value of a signal: %v", problem))
	}
	if signal.Signal, received, err = wait(ctx, end, append([]string{}, names...), &signal.Value); !received {
		signal.Value = *new(T)
	}
	return signal, received, err
}

func waitFor(d time.Duration) *quorusv1.TaskSuspended {
	return &quorusv1.TaskSuspended{Time: &quorusv1.TaskSuspended_ForMs{ForMs: (uint64(max(d, 0)) + 999_999) / 1_000_000}}
}

func waitUntil(t time.Time) *quorusv1.TaskSuspended {
	// Nodes refuse a time before 1970. It has passed, like the first time that they take.
	if t.Unix() < 0 {
		t = time.Unix(0, 0)
	}
	return &quorusv1.TaskSuspended{Time: &quorusv1.TaskSuspended_Until{Until: timestamppb.New(t)}}
}

// wait takes nil for signals if it waits only for a time. A signal is decoded into target, unless that is nil.
func wait(ctx context.Context, end *quorusv1.TaskSuspended, signals []string, target any) (signal Signal, received bool, err error) {
	a, name, err := durableAttempt(ctx, "a wait", "wait")
	if err != nil {
		return signal, false, err
	}
	if until := end.GetUntil(); until != nil && !until.IsValid() {
		return signal, false, a.fail(journal.Invalid("a wait can't end after the year 9999"))
	}
	request := journal.Request{Kind: kindWait, Name: name, Wait: end}
	if signals != nil {
		if len(signals) == 0 || len(signals) > maxSignalNames {
			return signal, false, a.fail(journal.Invalid("Receive has %d names, expected 1 to %d", len(signals), maxSignalNames))
		}
		for i := range signals {
			if _, signals[i], err = durableAttempt(ctx, "a signal", signals[i]); err != nil {
				return signal, false, err
			}
			if known := a.durable.signals; len(known) > 0 && !slices.Contains(known, signals[i]) {
				const remedy = "Add it, apply the workflow, and use `quorus runs migrate`"
				return signal, false, a.fail(journal.Invalid("`%s` is not among the `signals` of the run's definition. %s", signals[i], remedy))
			}
			if a.durable.repairable && !signalName.MatchString(signals[i]) {
				request.IfNew = journal.Invalid("%q is no name of a signal: use letters, digits, `.`, `_` and `-`", signals[i])
			}
		}
		end.Signals, request.Name = signals, "receive "+strings.Join(signals, ", ")
	}
	for {
		result, err := a.call(ctx, request)
		if err != nil {
			return Signal{}, false, err
		}
		if result.Signal == "" {
			if a.durable.repairable && end.Time == nil {
				err = a.fail(journal.Invalid("`%s` has no timeout, but an earlier attempt recorded one", request.Name))
			}
			return Signal{}, false, err
		}
		signal = Signal{Name: result.Signal, Sender: result.Sender, ID: result.SignalId}
		if err = payload.Decode(result.Value, &signal.Value); err != nil {
			return Signal{}, false, err
		}
		if accepted, err := a.accept(ctx, signal, target); accepted || err != nil {
			return signal, accepted, err
		}
		request.Wait = result.Again
	}
}

// accept decodes a signal. A repairable function refuses one that does not fit, and so do all its later attempts.
func (a *attempt) accept(ctx context.Context, signal Signal, target any) (bool, error) {
	request := replyRequest(signal, "refusal")
	var problem error
	if a.durable.journal.HasReply(request) {
		problem = errors.New("an earlier attempt has refused it")
	} else if target != nil {
		// A failure leaves a part of the value behind.
		reflect.ValueOf(target).Elem().SetZero()
		problem = signal.Value.Decode(target)
	}
	if problem == nil {
		return true, nil
	}
	message := fmt.Sprintf("the signal `%s` does not fit its type: %v", signal.Name, problem)
	if !a.durable.repairable {
		return false, &TaskError{Type: "InvalidSignal", Message: message, NonRetryable: true}
	}
	request.IfChanged = journal.Invalid("an earlier attempt has accepted it, but %s", message)
	request.Execute = func(context.Context) (*quorusv1.Payload, error) {
		a.log(message + ". The function does not get it, and goes on waiting")
		return payload.Encode(reply{Error: &ReplyError{Type: "InvalidSignal", Message: a.masked(message)}})
	}
	_, err := a.call(ctx, request)
	return false, err
}

// reply is the published value that answers a signal.
type reply struct {
	Value json.RawMessage `json:"value,omitempty"`
	Error *ReplyError     `json:"error,omitempty"`
}

// A ReplyError is the answer of [ReplyWithError], as [Run.Ask] returns it.
type ReplyError struct {
	Type    string `json:"type"`
	Message string `json:"message"`
}

func (e *ReplyError) Error() string { return joinTexts(e.Type, e.Message) }

func replyRequest(signal Signal, purpose string) journal.Request {
	return journal.Request{Kind: kindPublish, Name: replyName, SignalID: signal.ID, Args: []byte(purpose + " " + signal.ID)}
}

// Reply answers a signal with a value of JSON. The caller of [Run.Ask] gets the first reply.
func Reply(ctx context.Context, signal Signal, value any) error {
	return sendReply(ctx, signal, func(a *attempt) (reply, error) {
		encoded, err := a.encode(value)
		if err == nil && !payload.IsJSON(encoded) {
			err = errors.New("it is not JSON")
		}
		if err == nil {
			// The fields to encrypt are those of the value, not of the object around it.
			encoded, err = a.seal(encoded, "it", false)
		}
		return reply{Value: payload.Text(encoded)}, err
	})
}

// ReplyWithError answers a signal with the text of an error, and with its type if it is a [TaskError].
func ReplyWithError(ctx context.Context, signal Signal, answer error) error {
	return sendReply(ctx, signal, func(a *attempt) (reply, error) {
		if answer == nil {
			return reply{}, errors.New("its error is nil")
		}
		failure := a.failureOf(answer)
		return reply{Error: &ReplyError{Type: failure.Type, Message: failure.Message}}, nil
	})
}

func sendReply(ctx context.Context, signal Signal, content func(*attempt) (reply, error)) error {
	a, _, err := durableAttempt(ctx, "a reply", replyName)
	if err != nil {
		return err
	}
	if signal.ID == "" {
		return a.fail(journal.Invalid("a reply needs the ID of its signal. Pass the Signal as Receive has returned it"))
	}
	var encoded *quorusv1.Payload
	value, err := content(a)
	if err == nil {
		encoded, err = payload.Encode(value)
	}
	if err != nil {
		return a.fail(journal.Invalid("the reply to `%s`: %v", signal.Name, err))
	}
	request := replyRequest(signal, "reply")
	request.Execute = func(context.Context) (*quorusv1.Payload, error) { return encoded, nil }
	_, err = a.call(ctx, request)
	return err
}
