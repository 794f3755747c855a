//! The pure core of Quorus: `plan` checks a definition, `decide` turns a command into events,
//! `fold` turns events into state.
//!
//! Invariants: this crate has no clock, no randomness, no IO and no HashMap iteration
//! (`clippy.toml` forbids them). The same state, command and context always give the same decision.
//! The same events always give the same state, also if a prefix of them is folded first and the rest
//! later. Deciding and folding touch only the keys that the command names, so a step costs the same
//! in a run of ten thousand.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod ancestry;
mod command;
mod decide;
mod definition;
mod event;
mod expect;
mod expr;
mod fold;
mod gate;
mod id;
mod info;
mod journal;
mod outcome;
mod payload;
mod plan;
mod policy;
mod repairs;
mod run;
mod shell;
mod state;
#[cfg(test)]
mod tests;
mod usage;
mod zone;

pub use ancestry::{Ancestry, DEPTH_MAX_DEFAULT, RootRun};
pub use command::*;
pub use decide::{DRY_RUN_PREFIX, Decisions, apply, decide, decide_with_state};
pub use definition::*;
pub use event::*;
pub use expect::{Expect, ExpectError, times_usual};
pub use expr::{
    DurationError, ENCRYPTED_MARKER, EvaluationError, Formula, FormulaTemplate, GateCondition, INCOMPLETE_MEMBER, JSON_VALUE_SUFFIX,
    ResponseValue, SecretReferences, UrlFault, UrlPart, UrlValue, VALUE_VARIABLE, build_url, parse_duration, url_encoded,
    with_values_in_place,
};
pub use fold::{StateMut, fold};
pub use gate::{GateJudge, GateLook, GateRules, GateVerdict, metric_values};
pub use id::*;
pub use info::*;
pub use journal::*;
pub use outcome::*;
pub use payload::*;
pub use plan::*;
pub use policy::*;
pub use quorus_rules::filter;
pub use repairs::{FailureKey, NoteKind, RecordedRepair};
pub use run::{
    Audience, Captions, DeadLetterCause, KeySeed, KindName, NextState, OPEN_BYTES_MAX, OPEN_ENTRIES_MAX, Owed, Progress, RoleName, Run,
    goes_forward, open_bytes,
};
pub use state::*;
pub use usage::*;
pub use zone::{Period, Zone};
