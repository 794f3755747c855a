//! Checks lines of audit logs: each has the hash of the one before, and the cluster has noted the hashes of
//! some.

use std::{collections::BTreeMap, fmt, rc::Rc};

use data_encoding::HEXLOWER;
use quorus_sdk::v1::AuditHash;
use serde::Deserialize;
use sha2::{Digest, Sha256};

/// Where a line is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Place {
    /// The name of the file, or of the node.
    pub(super) source: Rc<str>,
    /// The number of the line there.
    pub(super) line: u64,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.source, self.line)
    }
}

/// What is wrong, and where.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Wrong {
    pub(super) place: Place,
    pub(super) what: String,
}

/// The fields of a line that link it to the line before.
#[derive(Deserialize)]
struct Link {
    number: u64,
    before: String,
    node: u64,
}

/// The last line that was checked.
struct Last {
    number: u64,
    hash: Vec<u8>,
    place: Place,
}

/// Checks the logs of several nodes.
#[derive(Default)]
pub(super) struct Chains {
    /// The hashes that the cluster has noted, by node and number.
    noted: BTreeMap<(u64, u64), Vec<u8>>,
    last: BTreeMap<u64, Last>,
    /// How many lines were checked.
    pub(super) lines: usize,
    /// How many of the noted hashes were compared.
    pub(super) compared: usize,
}

impl Chains {
    pub(super) fn new(noted: Vec<AuditHash>) -> Self {
        let noted = noted.into_iter().map(|hash| ((hash.node_id, hash.number), hash.hash.to_vec()));
        Self { noted: noted.collect(), ..Self::default() }
    }

    /// Checks the next line of a node's log.
    pub(super) fn check(&mut self, place: Place, text: &[u8]) -> Result<(), Wrong> {
        let Ok(Link { number, before, node }) = serde_json::from_slice(text) else {
            return Err(Wrong { place, what: "this is no line of an audit log: it was changed".to_owned() });
        };
        if let Some(last) = self.last.get(&node) {
            if before != HEXLOWER.encode(&last.hash) && number == last.number + 1 {
                return Err(Wrong {
                    place: last.place.clone(),
                    what: "the line was changed: the next one has another hash of it".to_owned(),
                });
            }
            if number != last.number + 1 {
                let what = format!("line {} of node {node} should be here, and not line {number}: lines are missing", last.number + 1);
                return Err(Wrong { place, what });
            }
        }
        let hash = Sha256::digest(text).to_vec();
        if let Some(noted) = self.noted.get(&(node, number)) {
            if *noted != hash {
                let what = "the cluster has noted another hash: this line was changed, or all from an earlier one on".to_owned();
                return Err(Wrong { place, what });
            }
            self.compared += 1;
        }
        self.lines += 1;
        self.last.insert(node, Last { number, hash, place });
        Ok(())
    }

    /// Leaves out the end of a log of which only the beginning could be read.
    pub(super) fn forget_end(&mut self, node: u64) {
        self.last.remove(&node);
    }

    /// The nodes of which the cluster has noted lines, but that are no longer among its `members`. Each comes with the
    /// number of its last noted line.
    pub(super) fn gone(&self, members: &[u64]) -> BTreeMap<u64, u64> {
        // The keys are sorted, so the highest number of each node remains.
        let mut gone = BTreeMap::new();
        gone.extend(self.noted.keys().copied().filter(|(node, _)| !members.contains(node)));
        gone
    }

    /// Checks that no log ends before a line that the cluster has noted. `nodes` are those whose logs should be there
    /// in any case.
    pub(super) fn finish(&self, nodes: impl IntoIterator<Item = u64>) -> Result<(), Wrong> {
        let newest = |node: u64| self.noted.range((node, 0)..=(node, u64::MAX)).next_back().map(|((_, number), _)| *number);
        for (node, last) in &self.last {
            if let Some(newest) = newest(*node).filter(|newest| *newest > last.number) {
                let what = format!("the log of node {node} ends here with line {}, but the cluster has noted line {newest}", last.number);
                return Err(Wrong { place: last.place.clone(), what });
            }
        }
        for node in nodes {
            if let Some(newest) = newest(node).filter(|_| !self.last.contains_key(&node)) {
                let place = Place { source: format!("node {node}").into(), line: 0 };
                return Err(Wrong { place, what: format!("there are no lines, but the cluster has noted line {newest}") });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lines of node 1 with their hashes.
    fn log(count: u64) -> Vec<String> {
        let mut lines: Vec<String> = Vec::new();
        for number in 1..=count {
            let before = lines.last().map(|line| HEXLOWER.encode(&Sha256::digest(line))).unwrap_or_default();
            lines.push(format!(r#"{{"number":{number},"before":"{before}","node":1,"subject":"ada"}}"#));
        }
        lines
    }

    fn noted(line: &str, number: u64) -> Vec<AuditHash> {
        vec![AuditHash { node_id: 1, number, hash: Sha256::digest(line).to_vec().into(), noted_at: None }]
    }

    /// The line with the first mistake, and what is wrong.
    fn verify(noted: Vec<AuditHash>, lines: &[String]) -> Result<usize, (u64, String)> {
        let mut chains = Chains::new(noted);
        let all = lines.iter().zip(1..).try_for_each(|(text, line)| chains.check(Place { source: "log".into(), line }, text.as_bytes()));
        all.and_then(|()| chains.finish([])).map_err(|wrong| (wrong.place.line, wrong.what))?;
        Ok(chains.compared)
    }

    #[test]
    fn a_changed_line_is_named() {
        let lines = log(5);
        assert_eq!(verify(noted(&lines[4], 5), &lines), Ok(1));
        for changed in 0..5 {
            let mut bad = lines.clone();
            bad[changed] = bad[changed].replace("ada", "bob");
            let (line, _) = verify(noted(&lines[4], 5), &bad).unwrap_err();
            assert_eq!(line, changed as u64 + 1);
        }
    }

    #[test]
    fn a_missing_line_and_a_missing_end_are_found() {
        let lines = log(5);
        let without =
            |index: usize| lines.iter().enumerate().filter(|(at, _)| *at != index).map(|(_, line)| line.clone()).collect::<Vec<_>>();
        assert_eq!(verify(Vec::new(), &without(2)).unwrap_err().0, 3);
        assert!(verify(noted(&lines[4], 5), &without(4)).unwrap_err().1.contains("ends here with line 4"));
        assert_eq!(verify(Vec::new(), &without(0)), Ok(0), "old files are removed");
    }

    #[test]
    fn the_log_of_a_node_that_has_left_is_missed() {
        let chains = Chains::new([noted("a", 45), noted("b", 7)].concat());
        assert_eq!(chains.gone(&[2, 3]), BTreeMap::from([(1, 45)]));
        assert!(chains.gone(&[1, 2]).is_empty());
    }

    #[test]
    fn a_log_that_was_written_anew_is_found() {
        let lines = log(5);
        assert_eq!(verify(noted("another line", 3), &lines).unwrap_err().0, 3);
        let mut begun = Chains::new(noted(&lines[4], 5));
        begun.check(Place { source: "log".into(), line: 1 }, lines[0].as_bytes()).unwrap();
        begun.forget_end(1);
        assert_eq!(begun.finish([]), Ok(()), "the node stopped answering");
        assert_eq!(Chains::new(noted(&lines[4], 5)).finish([1]).unwrap_err().place.to_string(), "node 1:0");
    }
}
