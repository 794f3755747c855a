//! Reads what the processes of a cluster write during a game day: when workers work, and what ends or panics.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use quorus_check::record::{End, Ends};
use quorus_sdk::monotonic_us;
use serde_json::Value;

use super::collect::{files_below, node_of_log};
use crate::stage::{card::ENDS, dev::END_IS_PLANNED};

/// What a log says after a panic, and after the end of a background task. `docs/operate/background-tasks.md` names these words.
const FAILURES: [&str; 2] = ["panicked", "the background task "];
/// What a node logs when it stops itself.
const STOPPED: &str = "the node stopped: ";
/// What `quorusd dev` adds to the log of a node after its end.
const ENDED: &str = "dev: the node ended (";

/// The logs and the record of ends in a cluster's folder, from some time on. The default begins with the cluster.
#[derive(Debug, Default)]
pub(super) struct Watch {
    /// How many bytes of each file are older.
    older: BTreeMap<PathBuf, u64>,
}

impl Watch {
    /// Leaves out what has happened to a cluster so far.
    pub(super) fn from_now(folder: &Path) -> Self {
        let paths = logs(folder).map(|(_, path)| path).chain([folder.join(ENDS)]);
        Self { older: paths.filter_map(|path| Some((path.clone(), fs::metadata(path).ok()?.len()))).collect() }
    }

    /// The ends and panics. Only a stage records the exits of its processes, so for other clusters the logs must tell.
    pub(super) fn ends(&self, folder: &Path, is_stage: bool) -> anyhow::Result<Ends> {
        let mut ends = Ends::default();
        if folder.join(ENDS).exists() {
            let text = self.read(&folder.join(ENDS))?;
            ends.seen = text.lines().map(serde_json::from_str).collect::<Result<_, _>>().with_context(|| format!("reading {ENDS}"))?;
        }
        for (who, path) in logs(folder) {
            let mut is_planned = false;
            let tells = |line: &&str| {
                is_planned |= line.contains(END_IS_PLANNED);
                let has_crashed = line.contains(ENDED) && !std::mem::take(&mut is_planned);
                has_crashed || FAILURES.iter().any(|words| line.contains(words)) || (!is_stage && line.contains(STOPPED))
            };
            let end = |line: &str| End { who: who.clone(), at_us: monotonic_us(), how: line.to_owned(), cause: None };
            ends.seen.extend(self.read(&path)?.lines().filter(tells).map(end));
            ends.watched.insert(who);
        }
        Ok(ends)
    }

    fn read(&self, path: &Path) -> anyhow::Result<String> {
        let bytes = fs::read(path).with_context(|| format!("reading {}", path.display()))?;
        let older = usize::try_from(self.older.get(path).copied().unwrap_or(0))?;
        Ok(String::from_utf8_lossy(bytes.get(older..).unwrap_or(&bytes)).into_owned())
    }
}

/// The logs of nodes and workers, each with the name of its process.
fn logs(folder: &Path) -> impl Iterator<Item = (String, PathBuf)> {
    files_below(folder, 1).into_iter().filter_map(|path| {
        let worker = path.file_name()?.to_str()?.strip_suffix(".log").filter(|name| name.starts_with("worker-")).map(str::to_owned);
        Some((node_of_log(&path).map(|node| format!("node-{node}")).or(worker)?, path))
    })
}

/// True if a ledger has a line from after this time.
pub(super) fn has_worked(ledger: &Path, since_us: u64) -> bool {
    let text = fs::read_to_string(ledger).unwrap_or_default();
    let last_us = text.lines().rev().find_map(|line| serde_json::from_str::<Value>(line).ok()?["mono_us"].as_u64());
    last_us.is_some_and(|last_us| last_us > since_us)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends_and_panics_count_unless_they_were_before_the_day() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(folder.path().join(name), text).unwrap();
        let panic = "thread 'main' panicked at a.rs:1:2:\n";
        write("node-1.log", panic);
        let watch = Watch::from_now(folder.path());
        write("node-1.log", &format!("{panic}starts\n"));
        write("node-2.log", "the background task schedules returned; it is started again after a pause\n");
        write("node-3.log", "the node stopped: no space left\n");
        write("worker-1.log", panic);
        write(ENDS, r#"{"who": "node-4", "at_us": 1, "how": "exit status: 1", "cause": "disk"}"#);
        let who = |is_stage| watch.ends(folder.path(), is_stage).unwrap().seen.into_iter().map(|end| end.who).collect::<Vec<_>>();
        assert_eq!(who(true), ["node-4", "node-2", "worker-1"]);
        assert_eq!(who(false), ["node-4", "node-2", "node-3", "worker-1"]);
    }

    #[test]
    fn one_fault_explains_one_end_of_a_dev_node() {
        let folder = tempfile::tempdir().unwrap();
        let log = format!("{END_IS_PLANNED}\nstops\n{ENDED}signal 9)\nstarts\n{ENDED}signal 6)\n");
        fs::write(folder.path().join("node-1.log"), log).unwrap();
        let seen = Watch::default().ends(folder.path(), false).unwrap().seen;
        assert_eq!(seen.iter().map(|end| end.how.as_str()).collect::<Vec<_>>(), ["dev: the node ended (signal 6)"]);
    }
}
