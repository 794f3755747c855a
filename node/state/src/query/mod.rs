//! Filters for runs, as lists, counts and bulk changes use them.
//!
//! A filter is a list of conditions, and a run must meet all of them. The text of a filter is the
//! same in the API and on the command line, for example `workflow=release status=failed,terminated
//! label.team=payments started>2h`. [`parse()`] reads it. [`RunFilter::to_text`] writes it with
//! absolute times, so that a filter means the same on another node.
//!
//! Invariant: a [`RunRow`] is enough to check every condition. The index of runs stores one for
//! each run, so nothing else is read to filter.

mod condition;
mod parse;
mod text;
mod word;

#[cfg(test)]
pub(crate) mod tests;

pub use condition::{Comparison, Condition, Pattern, RunFilter, RunRow};
pub use parse::{FilterError, parse};
pub use word::Word;
