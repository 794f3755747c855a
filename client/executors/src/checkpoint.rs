//! Lets a command continue where an earlier attempt was stopped.
//!
//! `QUORUS_CHECKPOINT_FILE` names a file, and the last line of this file is the checkpoint, a JSON
//! value. At first the file has the checkpoint of the previous attempt, if there is one. When the
//! command appends a line, that line is stored for the next attempt.
//!
//! A line counts only with its line break, so that it is not read while it is being written.

use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom, Write},
    path::Path,
    time::Duration,
};

use quorus_proto::v1::Payload;
use quorus_sdk::{PAYLOAD_BYTES_MAX, TaskContext};
use serde::de::IgnoredAny;

use super::scratch::TempFile;

/// How often the file is read while the command runs.
const READ_EVERY: Duration = Duration::from_secs(1);
/// After the command has ended, how long to wait until its last checkpoint is committed.
const LAST_CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of bytes that are read from the end of the file: enough for the longest valid line and
/// its line breaks.
const BYTES_MAX: u64 = PAYLOAD_BYTES_MAX as u64 + 2;

/// The checkpoint file of one attempt.
#[derive(Debug)]
pub(super) struct CheckpointFile {
    temp_file: TempFile,
    /// The last line that was stored or refused.
    done: Vec<u8>,
}

impl CheckpointFile {
    /// Creates the file, with the checkpoint of the previous attempt if there is one.
    pub(super) fn create(context: &TaskContext) -> io::Result<Self> {
        let (temp_file, mut file) = TempFile::create("checkpoint")?;
        let mut done = Vec::new();
        if let Some(checkpoint) = &context.task().checkpoint {
            // Replace line breaks by spaces. Between the tokens of JSON both mean the same, and
            // inside of tokens there are no line breaks.
            done = checkpoint.data.iter().map(|byte| if *byte == b'\n' { b' ' } else { *byte }).collect();
            file.write_all(&done)?;
            file.write_all(b"\n")?;
        }
        Ok(Self { temp_file, done })
    }

    pub(super) fn path(&self) -> &Path {
        self.temp_file.path()
    }

    /// Stores new checkpoints while the command runs. Never returns.
    pub(super) async fn follow(&mut self, context: &TaskContext) {
        loop {
            tokio::time::sleep(READ_EVERY).await;
            self.keep(context).await;
        }
    }

    /// Stores the last line as a checkpoint, if it is new. Returns when the checkpoint is
    /// committed.
    async fn keep(&mut self, context: &TaskContext) {
        let line = match self.last_line() {
            Ok(line) if line.is_empty() || line == self.done => return,
            Ok(line) => line,
            Err(error) => return context.log(format!("the checkpoint can't be read: {error}")),
        };
        if line.len() > PAYLOAD_BYTES_MAX || serde_json::from_slice::<IgnoredAny>(&line).is_err() {
            context.log(format!(
                "the last line is not stored as a checkpoint, expected a line with a JSON value of at most {PAYLOAD_BYTES_MAX} bytes"
            ));
        } else {
            // This fails only if the lease has ended. The attempt is being stopped then.
            let _ = context.checkpoint(Payload { data: line.clone().into(), encoding: "json".to_owned() }).await;
        }
        self.done = line;
    }

    /// Stores the last checkpoint after the command has ended.
    pub(super) async fn finish(&mut self, context: &TaskContext) {
        if self.end().is_ok_and(|bytes| bytes.last().is_some_and(|byte| *byte != b'\n')) {
            context.log("the last line of $QUORUS_CHECKPOINT_FILE is not stored as a checkpoint: it does not end with a line break");
        }
        // Do not wait longer for a node: the outcome is kept until one can be reached, but the lease may end before.
        if tokio::time::timeout(LAST_CHECKPOINT_TIMEOUT, self.keep(context)).await.is_err() {
            context.log("the last checkpoint may not be stored: no node has confirmed it in time");
        }
    }

    /// The last bytes of the file.
    fn end(&self) -> io::Result<Vec<u8>> {
        // Open the file each time, because the command may have replaced it by another one.
        let mut file = File::open(self.path())?;
        file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(BYTES_MAX)))?;
        let mut bytes = Vec::new();
        file.take(BYTES_MAX).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn last_line(&self) -> io::Result<Vec<u8>> {
        let mut bytes = self.end()?;
        let whole = bytes.iter().rposition(|byte| *byte == b'\n').unwrap_or(0);
        bytes.truncate(whole);
        let begin = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |before| before + 1);
        Ok(bytes.split_off(begin))
    }
}
