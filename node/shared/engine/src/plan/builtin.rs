//! The steps that nodes execute themselves. `http`, `gate` and `emit` steps and guards are planned
//! as tasks.
//!
//! Such a task has its [`BuiltIn`] kind in [`super::PlannedTask::builtin`] and waits in
//! [`BUILTIN_QUEUE`]. Its `with` renders to the request document of its executor. **These documents
//! are the contract between the planner and the executors.** All members are present unless marked
//! with `?`. Texts are already rendered. Where "secrets" is noted, they may contain the marker of a
//! secret (see [`SECRET_MARKER`]).
//!
//! # `quorus.http`
//!
//! ```text
//! {
//!   method: "POST",                  upper case
//!   url: "https://...",              secrets
//!   auth?: {basic | oauth2 | aws: {field: value}},     secrets; the fields of the definition
//!   headers: {name: text},           secrets
//!   query?: {name: value},           secrets; added to the query of the URL
//!   body?: any JSON,                 secrets; a text is sent as it is, everything else as JSON or as the form that the headers announce
//!   form?: {name: value},            secrets
//!   answer_encoding?: "base64",      or "json", or a charset
//!   keep_credentials?: true,
//!   expect: ["2xx", "404"],          statuses that mean success
//!   max_body_bytes: 1048576,
//!   allow_private: false,
//!   on_crash: "retry" | "fail",      what a later attempt does if an earlier one may have sent the request and has no recorded answer
//! }
//! ```
//!
//! Output: `{status, headers: {name: text}, body, body_encoding?, hidden_headers?}`. The body is JSON
//! if the response says so, else text or base64. The `Idempotency-Key` is derived from the run's uid, the step instance and its generation,
//! so it is the same in every attempt.
//!
//! # `quorus.gate`
//!
//! ```text
//! {
//!   queries: {name: {prometheus: {url, query, headers, allow_private}} | {http: {url, headers, value, allow_private}}},
//!   single: true,                    one query without a name: its name in `queries` is "value", and conditions read `value`
//!   condition: "value < 0.01",       CEL source for [`crate::GateCondition`]
//!   fail_if?: "value > 0.5",         the same
//!   constants?: {name: value},       the constants of the workflow that these two name
//!   interval_ms: 15000,
//!   hold_for_ms: 300000,             0: a single look is enough
//!   no_data: "wait" | "fail",
//!   guard: false,
//!   breach_for_ms: 0,                only if `guard`
//! }
//! ```
//!
//! `value` of an `http` query is CEL source for [`crate::ResponseValue`]. Headers may contain
//! secrets.
//!
//! A gate succeeds when its condition has held for `hold_for_ms` without a break. It fails with
//! `QuorusGateFailed` when `fail_if` is true. A guard never succeeds. It fails with
//! `QuorusGuardBreached` when its condition was false for the whole time `breach_for_ms`. If an
//! endpoint can't be queried, the attempt fails with `QuorusGateUnavailable`, which is retried.
//! Output: `{values: {name: number}}`.
//!
//! # `quorus.emit`
//!
//! ```text
//! {
//!   type, source, subject,           attributes of the event
//!   data?: any JSON,
//!   sinks: [{http: url, headers: {name: text}, allow_private}],     secrets
//!   signal?: {run_id, name, start: false, workflow?, input?},
//! }
//! ```
//!
//! The event's id is derived like the `Idempotency-Key`. The signal has the id of the event, so
//! that a repetition is recognised. Output: `{id}`.

use std::fmt;

/// The queue of all tasks that nodes execute themselves.
pub const BUILTIN_QUEUE: &str = "quorus.builtin";

/// Start of the marker that stands for a secret. The name and `}}` follow. The process that
/// executes an attempt replaces only the markers of the secrets that the task lists. A rendered
/// value never contains a marker that is not in the definition.
pub const SECRET_MARKER: &str = "{{quorus.secret:";

/// The kinds of steps that nodes execute themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BuiltIn {
    /// Sends an HTTP request.
    Http,
    /// Watches metrics, for a gate or a guard.
    Gate,
    /// Sends a CloudEvent.
    Emit,
}

impl BuiltIn {
    /// The task type of this kind.
    pub fn task_type(self) -> &'static str {
        match self {
            Self::Http => "quorus.http",
            Self::Gate => "quorus.gate",
            Self::Emit => "quorus.emit",
        }
    }

    /// The name of this kind in definitions.
    pub fn kind(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Gate => "gate",
            Self::Emit => "emit",
        }
    }
}

impl fmt::Display for BuiltIn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind())
    }
}
