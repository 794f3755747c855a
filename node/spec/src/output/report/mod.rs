//! Adds up the runs of a period, beside those of the period before. `quorus report` and the web console show the result.

mod figures;
mod period;
mod words;

pub use figures::{By, Compared, Figures, MANUAL_MINUTES, Report};
pub use period::{Period, millis, timestamp};
pub use words::{amount, figure_notes, instant, removed_notes, success};
