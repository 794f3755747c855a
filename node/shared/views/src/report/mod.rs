//! Adds up the runs of a period, beside those of the period before. `quorus report` and the web console show the result.
//! [`quorus_text::results`] defines the success rate and the duration of runs.

mod figures;
mod period;
mod words;

pub use figures::{By, Compared, Figures, MANUAL_MINUTES, Report};
pub use period::Period;
pub use quorus_text::results::{Outcome, POLL_LABEL, Results, WITHOUT_POLLS, counted_duration, is_redrive, is_whole_run, run_of_firing};
pub use words::{amount, figure_notes, instant, removed_notes, success};
