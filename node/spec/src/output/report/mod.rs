//! Adds up the runs of a period, beside those of the period before. `quorus report` and the web console show the result.
//! `results.rs` defines the success rate and the duration of runs.

mod figures;
mod period;
mod results;
mod words;

pub use figures::{By, Compared, Figures, MANUAL_MINUTES, Report};
pub use period::{Period, millis, timestamp};
pub use results::{Outcome, Results, counted_duration, is_redrive, is_whole_run, run_of_firing};
pub use words::{amount, figure_notes, instant, removed_notes, success};
