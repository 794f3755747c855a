//! Schedules: start runs by the clock.
//!
//! A schedule has nominal times, for example each day at 02:00. Each nominal time is one firing: it
//! starts a run, or is skipped for a recorded reason.
//!
//! What users write is checked and compiled in [`quorus_node_request::definitions`]. Reading order:
//! - [`mod@decide`]: which firings start, wait or are skipped now. Without I/O.
//! - [`driver`]: records decisions in group 0, and then starts the runs.
//! - [`agenda`]: when the driver checks each schedule.
//! - [`firing`]: starts the run of a recorded firing.
//! - [`backfill`]: the range of a backfill, the ids of its runs, and how it is cancelled.
//! - [`missing`]: detects firings that should have started a run and did not.
//! - [`replace`]: decides about due times before a definition is replaced.
//! - [`release`]: skips the times of paused schedules before a held cluster is released.
//! - [`view`]: schedules and firings as clients see them.
//!
//! Only the leader of group 0 starts runs of schedules. It records a firing as `starting` before it
//! starts the run. Run id and request id are computed from the schedule and the nominal time. If
//! the leader dies after recording, the next leader finds the firing still `starting`, and starts
//! it again with the same ids. The run's shard recognises the request. So no firing is lost, and
//! none starts two runs.
//!
//! Invariant: in a secure cluster, a firing starts its run only if the owner of the schedule has the
//! permission at that moment.

mod agenda;
pub mod backfill;
pub mod decide;
mod driver;
pub mod firing;
mod missing;
mod release;
pub mod replace;
pub mod view;

#[cfg(test)]
mod tests;

pub use driver::start;
pub use release::skip_paused;
