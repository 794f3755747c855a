// Package quorus is the client and the worker for Quorus, a workflow engine.
//
// [NewTask] makes a task of a function, and a [Worker] executes tasks. A [Client] applies workflows
// and starts runs, and a [Run] follows one. The package quorustest has helpers for tests.
//
// # Values
//
// Inputs, outputs, signals and checkpoints are JSON, as encoding/json writes it. What that package would lose
// without an error is refused with [ErrInvalidValue]: an unexported field without the tag `json:"-"`,
// two fields with one name, and a string that is not UTF-8. Integers of up to 64 bits stay exact.
// In an interface, a number arrives as a [encoding/json.Number]. A [time.Time] keeps its instant and its offset,
// so compare it with Equal. A [Value] passes without conversion.
//
// # Errors
//
// The failure of a call is an [APIError], and a run that did not succeed is a [RunError].
// Use [errors.As] for these, and [errors.Is] for classes such as [ErrNotFound].
// A task chooses how it fails with a [TaskError].
package quorus

// Version is the version of this library.
const Version = "0.6.0"
