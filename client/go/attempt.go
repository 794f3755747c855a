package quorus

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"regexp"
	"strings"
	"sync"
	"time"

	"quorus.invalid/go/internal/crypt"
	"quorus.invalid/go/internal/payload"
	"quorus.invalid/go/internal/secret"
	"quorus.invalid/go/internal/steplog"
	"quorus.invalid/go/quorusv1"
)

const maxLogLineBytes = 4 << 10

// host is what an attempt needs of its worker. All methods may be called concurrently.
type host interface {
	// Store sends a checkpoint or an append to the journal, and waits for its acknowledgement.
	// A newer one replaces an older one that was not sent yet. The error wraps ErrLeaseLost, is that of ctx,
	// or says why the node has refused it.
	Store(ctx context.Context, checkpoint *quorusv1.Payload, journal *quorusv1.JournalAppend) error
	Log(line string)
	Progress()
	AddUsage(unit string, amount float64)
}

// tools is what all attempts of a worker share.
type tools struct {
	// stopping is closed when the worker begins to stop.
	stopping <-chan struct{}
	tasks    map[string]*definition
	secrets  *secret.Store
	keys     *crypt.Keys
	logger   *slog.Logger
}

// attempt is the state of one attempt. All that it reports is masked.
type attempt struct {
	*tools
	task *quorusv1.Task
	host host
	// ctx is the context of the function. stop ends it.
	ctx    context.Context
	cancel context.CancelCauseFunc

	// These are set before the function is called.
	def  *definition
	mask *secret.Mask
	// decrypted masks what was encrypted in the input. Most attempts never need it, so it is made late.
	decrypted      func() *secret.Mask
	lastCheckpoint *quorusv1.Payload

	mu      sync.Mutex
	stopped error
	// timedOut is known when the function has ended.
	timedOut bool

	durable durableState
}

type attemptKey struct{}

func newAttempt(parent context.Context, task *quorusv1.Task, host host, tools *tools) *attempt {
	a := &attempt{tools: tools, task: task, host: host, decrypted: func() *secret.Mask { return nil }}
	a.ctx, a.cancel = context.WithCancelCause(context.WithValue(parent, attemptKey{}, a))
	return a
}

// attemptOf returns nil outside of an attempt.
func attemptOf(ctx context.Context) *attempt {
	a, _ := ctx.Value(attemptKey{}).(*attempt)
	return a
}

// stop asks the attempt to stop. Only the first cause counts, except that a lost lease replaces the others.
func (a *attempt) stop(cause error) {
	a.mu.Lock()
	if a.stopped == nil || isLeaseLost(cause) {
		a.stopped = cause
	}
	a.mu.Unlock()
	a.cancel(cause)
}

// stopCause is nil, or wraps ErrCancelled, ErrLeaseLost or ErrShutdown.
func (a *attempt) stopCause() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.stopped
}

// masked masks secrets and decrypted values in a text for people.
func (a *attempt) masked(text string) string { return a.decrypted().Text(a.mask.Text(text)) }

func (a *attempt) log(text string) {
	// Masked first, because a secret may have several lines.
	for line := range strings.Lines(a.masked(text)) {
		a.host.Log(payload.Cut(strings.TrimRight(line, "\r\n"), maxLogLineBytes))
	}
}

// encode returns the masked payload of a value.
func (a *attempt) encode(value any) (*quorusv1.Payload, error) {
	encoded, err := payload.Encode(value)
	return a.mask.Payload(encoded), err
}

// seal encrypts a masked payload, as a whole or like an output, and checks its size. what names it in the error.
func (a *attempt) seal(masked *quorusv1.Payload, what string, asWhole bool) (*quorusv1.Payload, error) {
	var sealed *quorusv1.Payload
	if asWhole {
		sealed = a.keys.EncryptWhole(masked)
	} else {
		sealed = a.keys.Encrypt(masked, "")
	}
	if size := len(sealed.GetData()); size > payload.MaxBytes {
		return nil, fmt.Errorf("%s has %d bytes, more than %d; keep the data elsewhere, and pass a reference to it",
			what, size, payload.MaxBytes)
	}
	return sealed, nil
}

// store sends a sealed checkpoint or an append, and waits for its acknowledgement.
// The error is a refusal, wraps ErrLeaseLost, or is that of ctx.
func (a *attempt) store(ctx context.Context, checkpoint *quorusv1.Payload, journal *quorusv1.JournalAppend) error {
	err := a.host.Store(ctx, checkpoint, journal)
	if err == nil || isLeaseLost(err) || err == ctx.Err() {
		return err
	}
	return refusal(err)
}

func refusal(why error) *TaskError {
	return &TaskError{Type: "CheckpointRefused", Err: why, NonRetryable: true, isMistake: true}
}

// AttemptInfo says which attempt a function executes.
type AttemptInfo struct {
	Namespace string
	Workflow  string
	RunID     string
	// RunUID tells the run from others that had its id.
	RunUID string
	Step   string
	Type   string
	Queue  string
	// Attempt is 1 for the first.
	Attempt int
	// Round says how often the function has continued; see [ContinueWith].
	Round int
	// IdempotencyKey is the same for every attempt of this step and round. Send it with each request that has an effect.
	IdempotencyKey string
	// Token is higher for each later attempt. A database can refuse lower ones.
	Token uint64
	// InDoubt says that an earlier attempt may have had an effect.
	InDoubt bool
	// HeartbeatTimeout is the longest time between two calls of [Progress]. Zero means any.
	HeartbeatTimeout time.Duration
	Labels           map[string]string
	// Traceparent and Tracestate are the W3C trace context to pass on.
	Traceparent, Tracestate string
}

// Info describes the attempt of ctx. Outside of an attempt, it returns the zero value.
func Info(ctx context.Context) AttemptInfo {
	a := attemptOf(ctx)
	if a == nil {
		return AttemptInfo{}
	}
	t := a.task
	return AttemptInfo{
		Namespace: t.Namespace, Workflow: t.Workflow, RunID: t.RunId, RunUID: t.RunUid, Step: t.Step, Type: t.Type,
		Queue: t.Queue, Attempt: int(t.Attempt), IdempotencyKey: t.IdempotencyKey, Token: t.Token, InDoubt: t.InDoubt,
		HeartbeatTimeout: time.Duration(t.HeartbeatTimeoutMs) * time.Millisecond,
		Round:            int(t.Round), Labels: maps.Clone(t.Labels), Traceparent: t.Traceparent, Tracestate: t.Tracestate,
	}
}

// Checkpoint stores a value for the next attempt, and returns when it is on the disks of a majority.
// It still works after the attempt was told to stop, unless the lease has ended.
// If the value can't be stored, the error is a [TaskError] of the type CheckpointRefused.
func Checkpoint(ctx context.Context, value any) error {
	a := attemptOf(ctx)
	if a == nil {
		return ErrNoAttempt
	}
	if err := a.beforeCheckpoint(); err != nil {
		return err
	}
	encoded, err := a.encode(value)
	if err == nil {
		encoded, err = a.seal(encoded, "the checkpoint", true)
	}
	if err != nil {
		return refusal(err)
	}
	// The wait ends with ctx only if the caller has ended ctx itself.
	wait, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() {
		if a.stopCause() == nil {
			cancel()
		}
	})()
	if err = a.store(wait, encoded, nil); err != nil && err == wait.Err() {
		return ctx.Err()
	}
	return err
}

// LastCheckpoint returns the last checkpoint of an earlier attempt. If there is none, found is false.
func LastCheckpoint[T any](ctx context.Context) (value T, found bool, err error) {
	a := attemptOf(ctx)
	if a == nil || a.lastCheckpoint == nil {
		return value, false, nil
	}
	err = payload.Decode(a.lastCheckpoint, &value)
	return value, true, err
}

// Progress reports a sign of progress. Only steps with a heartbeat_timeout need it: the worker renews leases by itself.
func Progress(ctx context.Context) {
	if a := attemptOf(ctx); a != nil {
		a.host.Progress()
	}
}

var usageUnit = regexp.MustCompile(`^[!-~]{1,200}$`)

// AddUsage adds to what the attempt has used, for budgets. A unit is a word such as "usd".
// It has no effect while the function is [Replaying].
func AddUsage(ctx context.Context, unit string, amount float64) {
	switch a := attemptOf(ctx); {
	case a == nil || Replaying(ctx):
	case !usageUnit.MatchString(unit) || math.IsNaN(amount) || math.IsInf(amount, 0) || amount < 0:
		a.log(fmt.Sprintf("%s=%v is not counted as usage, expected a word of ASCII characters and an amount from 0", unit, amount))
	case amount > 0:
		a.host.AddUsage(a.mask.Text(unit), amount)
	}
}

// Logger returns a logger that writes to the log of the step, from the level Info on.
// Secrets and decrypted values are masked. It writes nothing while the function is [Replaying].
// Outside of an attempt, it returns [slog.Default].
func Logger(ctx context.Context) *slog.Logger {
	a := attemptOf(ctx)
	if a == nil {
		return slog.Default()
	}
	return slog.New(steplog.NewHandler(func(line string) {
		if !Replaying(ctx) {
			a.log(line)
		}
	}))
}
