package quorus

import (
	"errors"
	"fmt"
	"time"

	"quorus.invalid/go/internal/conn"
	"quorus.invalid/go/internal/crypt"
	"quorus.invalid/go/internal/payload"
	"quorus.invalid/go/internal/session"
)

// An APIError is the failure of a call. It has these fields:
//
//	Code       codes.Code        // the class of the failure, as in gRPC
//	Reason     string            // a stable word such as "RUN_NOT_FOUND"; docs/errors.md lists them
//	Message    string            // a sentence for people
//	Violations []Violation       // the mistakes of a request that is not valid
//	Metadata   map[string]string // further facts about some reasons
//	RetryAfter time.Duration     // the delay that the node asks for
type APIError = conn.APIError

// A Violation is one mistake in a request or a definition, with the texts Field, Reason and Description.
type Violation = conn.Violation

// Classes of an [APIError], for [errors.Is].
var (
	// ErrUnavailable says that no node answered in time, or that all were too busy. The call may have taken effect.
	ErrUnavailable = conn.ErrUnavailable
	// ErrNotFound says that a run, a workflow or something else does not exist.
	ErrNotFound = conn.ErrNotFound
	// ErrAlreadyExists says that an id is taken.
	ErrAlreadyExists = conn.ErrAlreadyExists
	// ErrPermissionDenied says that the key does not allow this.
	ErrPermissionDenied = conn.ErrPermissionDenied
	// ErrUnauthenticated says that the key is missing, unknown, expired or revoked.
	ErrUnauthenticated = conn.ErrUnauthenticated
)

var (
	// ErrClosed says that the client was closed.
	ErrClosed = conn.ErrClosed
	// ErrInvalidConfig says that a setting or a task can't be used.
	ErrInvalidConfig = conn.ErrInvalidConfig
	// ErrInvalidValue says that a value can't be written as JSON without loss, or does not fit its target.
	ErrInvalidValue = payload.ErrInvalid
	// ErrUnknownKey says that a value was encrypted with a key that this program does not have.
	ErrUnknownKey = crypt.ErrUnknownKey
	// ErrDamaged says that an encrypted value was changed, or that two keys have the same id.
	ErrDamaged = crypt.ErrDamaged
)

// Why the context of an attempt has ended. Test the result of [context.Cause] with [errors.Is].
var (
	// ErrCancelled says that the cluster wants the attempt to stop, for example because its run was cancelled.
	// Its outcome still counts.
	ErrCancelled = session.ErrCancelled
	// ErrLeaseLost says that another attempt may begin at any time, so this one must stop having effects at once.
	ErrLeaseLost = session.ErrLeaseLost
	// ErrShutdown says that the worker stops. The task is released for another worker.
	ErrShutdown = session.ErrShutdown
)

// Errors that the function of a task may return, also wrapped or joined with others.
var (
	// ErrReleased gives the task back for another worker. This does not count against max_attempts.
	ErrReleased = errors.New("the task was released")
	// ErrNothingDone says that the failed or stopped attempt had no effect, so nothing needs compensation.
	ErrNothingDone = errors.New("the attempt had no effect")
)

// ErrNoAttempt says that a context does not belong to a running attempt.
var ErrNoAttempt = errors.New("the context does not belong to a running attempt")

// A TaskError fails an attempt with a type of your choice, which retry and continue_on_error can match.
// It may be wrapped.
//
// Any other error fails the attempt with the type "Error", and a panic with "Panic". Both may be retried.
// If the attempt was told to stop, other errors end it as cancelled.
type TaskError struct {
	// Type is a short word for programs, such as "CardDeclined".
	Type string
	// Message is a sentence for people. The text of Err is added to it.
	Message string
	// NonRetryable says that another attempt can't succeed.
	NonRetryable bool
	// NothingDone says that the attempt certainly had no effect on other systems.
	NothingDone bool
	// Details is a JSON value for programs that handle the failure.
	Details any
	// RetryAfter is the shortest time until the next attempt.
	RetryAfter time.Duration
	// Err is the cause, if there is one.
	Err error

	// isMistake is true if the library has found a mistake of the code. That blocks a repairable function.
	isMistake bool
}

func (e *TaskError) Error() string { return joinTexts(e.Type, e.message()) }

// Unwrap returns the cause.
func (e *TaskError) Unwrap() error {
	if e == nil {
		return nil
	}
	return e.Err
}

func (e *TaskError) message() string {
	if e.Err == nil {
		return e.Message
	}
	return joinTexts(e.Message, fmt.Sprint(e.Err))
}

func joinTexts(first, second string) string {
	if first == "" || second == "" {
		return first + second
	}
	return first + ": " + second
}

func invalidConfig(format string, args ...any) error {
	return conn.InvalidConfig(format, args...)
}
