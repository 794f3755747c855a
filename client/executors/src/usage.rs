//! Reads how much a command uses. The command appends lines such as `usd=0.25` to the file that
//! `QUORUS_USAGE_FILE` names. The amounts of each unit are summed.

use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    path::Path,
    time::Duration,
};

use quorus_sdk::TaskContext;

use super::scratch::TempFile;

/// How often the file is read while the command runs.
const READ_EVERY: Duration = Duration::from_secs(1);
/// Number of bytes that are read at once. A longer line is cut there, and counts as two lines.
const BYTES_MAX: u64 = 64 * 1024;

/// The usage file of one attempt.
#[derive(Debug)]
pub(super) struct UsageFile {
    temp_file: TempFile,
    file: File,
    /// Number of bytes that were already read.
    done: u64,
}

impl UsageFile {
    /// Creates an empty file.
    pub(super) fn create() -> io::Result<Self> {
        let (temp_file, file) = TempFile::create("usage")?;
        Ok(Self { temp_file, file, done: 0 })
    }

    pub(super) fn path(&self) -> &Path {
        self.temp_file.path()
    }

    /// Adds up the usage while the command runs. Never returns.
    pub(super) async fn follow(&mut self, context: &TaskContext) {
        loop {
            tokio::time::sleep(READ_EVERY).await;
            self.read(context, false);
        }
    }

    /// Adds up the lines that are new since the last call. An incomplete last line counts only if
    /// the command has `ended`.
    pub(super) fn read(&mut self, context: &TaskContext, ended: bool) {
        if self.file.metadata().is_ok_and(|metadata| metadata.len() < self.done) {
            context.log("the command has overwritten $QUORUS_USAGE_FILE, so some usage may not be counted; append to it with >>");
            self.done = 0;
        }
        loop {
            let mut bytes = Vec::new();
            let read = self.file.seek(SeekFrom::Start(self.done)).and_then(|_| (&self.file).take(BYTES_MAX).read_to_end(&mut bytes));
            if let Err(error) = read {
                return context.log(format!("the usage that the command reported can't be read: {error}"));
            }
            let is_last = (bytes.len() as u64) < BYTES_MAX;
            let complete =
                if ended && is_last { Some(bytes.len()) } else { bytes.iter().rposition(|byte| *byte == b'\n').map(|end| end + 1) };
            let complete = complete.unwrap_or(if is_last { 0 } else { bytes.len() });
            self.done += complete as u64;
            for line in String::from_utf8_lossy(&bytes[..complete]).lines().map(str::trim).filter(|line| !line.is_empty()) {
                match parse(line) {
                    Some((unit, amount)) => context.add_usage(unit, amount),
                    None => context.log(format!("a line is not counted as usage, expected a line such as usd=0.25: {line}")),
                }
            }
            if is_last {
                return;
            }
        }
    }
}

fn parse(line: &str) -> Option<(&str, f64)> {
    let (unit, amount) = line.split_once('=')?;
    Some((unit.trim(), amount.trim().parse().ok()?))
}
