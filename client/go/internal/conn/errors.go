package conn

import (
	"errors"
	"fmt"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// The package quorus exports and explains these errors.
var (
	ErrInvalidConfig    = errors.New("invalid configuration")
	ErrClosed           = errors.New("the client is closed")
	ErrUnavailable      = errors.New("no node answered")
	ErrNotFound         = errors.New("not found")
	ErrAlreadyExists    = errors.New("already exists")
	ErrPermissionDenied = errors.New("permission denied")
	ErrUnauthenticated  = errors.New("not authenticated")
)

// InvalidConfig returns an error that wraps [ErrInvalidConfig].
func InvalidConfig(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrInvalidConfig, fmt.Errorf(format, args...))
}

// Violation is one mistake in a request.
type Violation struct {
	// Field is where it is, for example "spec.steps[2].needs[0]".
	Field string
	// Reason is a stable code, for example "unknown-step".
	Reason string
	// Description is a sentence for people.
	Description string
}

// APIError is the failure of a call.
type APIError struct {
	// Code is the class of the failure.
	Code codes.Code
	// Reason is a stable word for programs, such as "RUN_NOT_FOUND". It may be empty.
	Reason string
	// Message is a sentence for people.
	Message string
	// Violations has the mistakes of a request that is not valid.
	Violations []Violation
	// Metadata has further facts about some reasons.
	Metadata map[string]string
	// RetryAfter is the delay that the node asks for.
	RetryAfter time.Duration

	hasDelay bool
	// fromTransport says that no node answered. Then unsent says that the request certainly reached none.
	fromTransport, unsent bool
	gaveUp                bool
}

func (e *APIError) Error() string {
	if e.Reason == "" {
		return e.Message
	}
	return e.Reason + ": " + e.Message
}

// Is makes [errors.Is] match the error of its class, such as quorus.ErrNotFound.
func (e *APIError) Is(target error) bool {
	switch target {
	case ErrUnavailable:
		return e.Code == codes.Unavailable || e.gaveUp
	case ErrNotFound:
		return e.Code == codes.NotFound
	case ErrAlreadyExists:
		return e.Code == codes.AlreadyExists
	case ErrPermissionDenied:
		return e.Code == codes.PermissionDenied
	case ErrUnauthenticated:
		return e.Code == codes.Unauthenticated
	}
	return false
}

// GRPCStatus makes [status.Code] work.
func (e *APIError) GRPCStatus() *status.Status { return status.New(e.Code, e.Message) }

// Broken returns the error of a request that got no answer.
func Broken(format string, args ...any) *APIError {
	return &APIError{Code: codes.Unavailable, Message: fmt.Sprintf(format, args...), fromTransport: true}
}

// IsLasting reports whether an address gives this error until a person changes something.
func IsLasting(err error) bool {
	e, ok := errors.AsType[*APIError](err)
	return ok && (e.Reason == "NOT_TRUSTED" || e.Reason == "NOT_GRPC")
}

func (e *APIError) isBusy() bool { return e.Code == codes.ResourceExhausted && e.hasDelay }

// mayHaveActed is false if the request was not sent, or if a node says that it has done nothing.
func (e *APIError) mayHaveActed() bool {
	if e.fromTransport {
		return !e.unsent
	}
	return e.Code == codes.Unavailable && (e.Reason == "" || e.Reason == "OUTCOME_UNKNOWN")
}

// significance prefers answers: if most nodes are down, their refused connections say less than the node that is left.
func (e *APIError) significance() int {
	switch {
	case !e.fromTransport:
		return 2
	case e.unsent:
		return 1
	}
	return 0
}

func answerOf(s *status.Status) *APIError {
	e := &APIError{Code: s.Code(), Message: s.Message()}
	for _, detail := range s.Details() {
		switch detail := detail.(type) {
		case *errdetails.ErrorInfo:
			e.Reason, e.Metadata = detail.Reason, detail.Metadata
		case *errdetails.RetryInfo:
			e.RetryAfter, e.hasDelay = detail.RetryDelay.AsDuration(), detail.RetryDelay != nil
		case *errdetails.BadRequest:
			for _, v := range detail.FieldViolations {
				e.Violations = append(e.Violations, Violation{v.Field, v.Reason, v.Description})
			}
		}
	}
	return e
}
