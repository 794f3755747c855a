//! The control protocol of a mounted disk: one JSON object per line over a Unix socket, and one
//! line as the answer to each.
//!
//! If a loss of power names a process, that process dies at the same moment. First all requests to
//! the disk fail, then the process is killed, then unsynced changes are undone, and then the disk
//! has power again, so that the process can be restarted. Without a process the disk has no power
//! until [`Order::PowerOn`].

use std::{
    io::{BufRead as _, BufReader, Write as _},
    os::unix::net::UnixStream,
    path::Path,
    time::Duration,
};

use anyhow::{Context as _, bail};
use serde::{Deserialize, Serialize};

use super::{faults::Faults, keep::Keep};

/// Timeout of an order. Undoing changes takes milliseconds, but the machine may be slow.
const PATIENCE: Duration = Duration::from_secs(30);

/// An order to a disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case")]
pub enum Order {
    /// Answers with the disk's state, and changes nothing.
    Show,
    /// Takes the power away.
    PowerLoss {
        /// How many of the unsynced changes are kept.
        keep: Keep,
        /// True if writes may be kept in part.
        torn: bool,
        /// Seed of the random choices.
        seed: u64,
        /// A process that is killed together with the loss of power.
        kill: Option<u32>,
    },
    /// Takes the power away at the next such sync, before it has an effect. [`Order::PowerLoss`] then undoes the changes.
    PowerOffAt(SyncPoint),
    /// Gives the power back.
    PowerOn,
    /// Replaces the faults in force.
    Faults(Faults),
    /// Unmounts the disk and ends its process.
    Quit,
}

/// Selects syncs. An empty text matches all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncPoint {
    /// A part of the file's name.
    pub file: String,
    /// A part of the name of the thread that syncs.
    pub thread: String,
    /// So many of these syncs succeed first.
    pub after: u64,
}

/// The answer to an order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Answer {
    /// Why the order failed; empty if it succeeded.
    pub error: String,
    /// Number of files that the loss of power changed.
    pub files_lost: u64,
    /// Number of file changes that were lost, completely or in part.
    pub changes_lost: u64,
    /// Number of lost changes of names: created, removed and renamed files.
    pub names_lost: u64,
    /// Total size of all files in bytes.
    pub used: u64,
    /// The faults in force.
    pub faults: Faults,
    /// True if the disk has no power.
    pub is_off: bool,
}

/// Sends an order to the disk that listens at a socket, and waits for the answer. Blocks, so call
/// it from a blocking thread.
pub fn order(socket: &Path, order: &Order) -> anyhow::Result<Answer> {
    let mut stream = UnixStream::connect(socket).with_context(|| format!("no disk listens at {}; is it mounted?", socket.display()))?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(format!("{}\n", serde_json::to_string(order)?).as_bytes())?;
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).context("the disk did not answer")?;
    let answer: Answer = serde_json::from_str(&line).with_context(|| format!("the disk answered `{}`", line.trim()))?;
    if !answer.error.is_empty() {
        bail!("the disk could not do it: {}", answer.error);
    }
    Ok(answer)
}
