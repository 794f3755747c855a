//! The report of a game day as a single HTML file without external resources. It works on screens
//! of any width, in light and dark mode, and on paper.
//!
//! - [`material`]: the parts of the results folder that a report needs.
//! - [`summary`]: the text of the first screen, which the terminal shows, too.
//! - [`series`]: operations per second, latencies, gaps and periods of faults, as a limited amount
//!   of data for any number of operations.
//! - [`runs`]: selects runs for a closer look, the most interesting ones first.
//! - [`timeline`]: draws the timeline as SVG, so that it needs no scripts.
//! - [`page`] and [`sections`]: the markup of the page. [`html`] and [`words`]: tables and numbers.
//!
//! Invariants: all markup comes from `maud`, which escapes texts. The size of the page is limited for any number
//! of operations, and the page says what it leaves out. No information is given by colour alone.

pub mod html;
pub mod material;
pub mod page;
pub mod runs;
pub mod sections;
pub mod series;
pub mod summary;
pub mod timeline;
mod verb;
pub mod words;

pub use verb::{ReportArgs, report, write};
