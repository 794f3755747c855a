//! Remembers which node answered last, so that the next command does not begin with a node that
//! hangs.
//!
//! The file `answered` is in the same folder as the file of contexts. It has one line for each list
//! of endpoints, with the endpoint to begin with. It only affects the order in which nodes are
//! asked. So errors of reading or writing it are ignored.

use std::{fs, io};

use super::private;
use crate::tools::context;

const FILE: &str = "answered";

/// Number of clusters that the file remembers.
const LINES_MAX: usize = 16;

/// The endpoint that a command should ask first. `None` if none is remembered.
pub(crate) fn recall(endpoints: &[String]) -> Option<String> {
    find(&fs::read_to_string(context::beside(FILE)?).ok()?, &endpoints.join(","))
}

/// Stores the endpoint that the next command should ask first.
pub(crate) fn remember(endpoints: &[String], address: &str) {
    if let Err(error) = write(&endpoints.join(","), address) {
        tracing::debug!(%error, "could not store which node answered");
    }
}

fn write(endpoints: &str, address: &str) -> io::Result<()> {
    let Some(path) = context::beside(FILE) else { return Ok(()) };
    let before = fs::read_to_string(&path).unwrap_or_default();
    private::replace(&path, &with(&before, endpoints, address))
}

fn find(text: &str, endpoints: &str) -> Option<String> {
    let (_, address) = text.lines().filter_map(|line| line.split_once('\t')).find(|(known, _)| *known == endpoints)?;
    Some(address.to_owned())
}

/// The new text of the file: a line for this cluster, followed by the lines of the other clusters.
fn with(text: &str, endpoints: &str, address: &str) -> String {
    let others = text.lines().filter(|line| line.split_once('\t').is_some_and(|(known, _)| known != endpoints));
    std::iter::once(format!("{endpoints}\t{address}").as_str()).chain(others).take(LINES_MAX).map(|line| format!("{line}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cluster_has_one_line_and_the_latest_comes_first() {
        let text = with("", "a:1,b:1", "http://b:1");
        let text = with(&text, "c:1,d:1", "http://d:1");
        let text = with(&text, "a:1,b:1", "http://a:1");
        assert_eq!(text, "a:1,b:1\thttp://a:1\nc:1,d:1\thttp://d:1\n");
        assert_eq!(find(&text, "c:1,d:1").as_deref(), Some("http://d:1"));
        assert_eq!(find(&text, "a:1"), None);
        let many = (0..40).fold(text, |text, number| with(&text, &format!("n{number}:1"), "x"));
        assert_eq!(many.lines().count(), LINES_MAX);
    }
}
