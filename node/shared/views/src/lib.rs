//! What the command line and the web console show of runs: their [`states`], the [`comparison`] of two, the [`precedents`]
//! of one, and the [`report`] of a period.
//!
//! Invariant: no crate below the API depends on this one.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod comparison;
pub mod precedents;
pub mod report;
pub mod states;
