//! Says what a range of seeds has judged, and what it has left out.
//!
//! The seeds of CI are fixed, so a commit always gets the same verdict. If a change of timing moves a rare event out of
//! the faults, make its load cause the event more often.
//!
//! - `tally`: the facts that each invariant checked and excused.
//! - `subjects`: the kinds of steps, events and changing calls, and which of them met a fault. `calls` notes the calls.
//! - `gaps`: what never met, although `exempt.txt` gives no reason.

mod calls;
mod gaps;
mod subjects;
mod tally;

pub(crate) use calls::watch_calls;
pub(crate) use gaps::Reach;
pub(crate) use subjects::{is_under_fault, met};
pub(crate) use tally::Tally;
