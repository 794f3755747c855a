//! Keeps all that a program writes, and stores it if nodes have to cut the step's log.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    sync::Arc,
};

use parking_lot::Mutex;
use quorus_lease::LOG_LINE_BYTES_MAX;
use quorus_sdk::TaskContext;
use tempfile::NamedTempFile;

use super::{FileError, Origin, Storage, StoredFile, archive::Source};

/// Nodes certainly keep a log of this size. They keep its first and its last 128 KiB, but only whole lines.
const KEPT_BYTES: usize = 240 * 1024;
/// What a line counts in these limits beside its text, in bytes, at most.
const LINE_OVERHEAD: usize = 64;
/// Lines are collected in memory up to this size. So an ordinary log never reaches the disk.
const BUFFER_BYTES: usize = 256 * 1024;
/// Half of a line is written when it gets this long. The other half waits, because a secret may begin in it.
const LINE_BYTES_MAX: usize = 1024 * 1024;

/// The output of both streams, line by line, with secrets masked. It does nothing without a storage.
#[derive(Debug)]
pub struct WholeLog(Option<(Storage, Mutex<Spool>)>);

#[derive(Debug)]
struct Spool {
    context: TaskContext,
    /// For each stream, the line whose end has not come yet.
    lines: BTreeMap<&'static str, Vec<u8>>,
    buffer: Vec<u8>,
    /// Made when it is first needed. After an error, nothing more is kept.
    file: io::Result<Option<NamedTempFile>>,
    /// Size of the log as nodes count it.
    counted: usize,
    is_cut: bool,
}

impl WholeLog {
    /// Begins the log of an attempt.
    pub fn new(context: &TaskContext, storage: Option<&Storage>) -> Self {
        let spool =
            || Spool { context: context.clone(), lines: BTreeMap::new(), buffer: Vec::new(), file: Ok(None), counted: 0, is_cut: false };
        Self(storage.map(|storage| (storage.clone(), Mutex::new(spool()))))
    }

    /// Adds bytes of a stream.
    pub fn push(&self, stream: &'static str, data: &[u8]) {
        if let Some((_, spool)) = &self.0 {
            spool.lock().push(stream, data);
        }
    }

    /// Stores the log if it was cut. The step's log then says where it is, or why it could not be stored.
    pub async fn keep(self) -> Option<StoredFile> {
        let (storage, spool) = self.0?;
        let mut spool = spool.into_inner();
        for line in std::mem::take(&mut spool.lines).into_values().filter(|line| !line.is_empty()) {
            spool.add_line(&line);
        }
        if !spool.is_cut {
            return None;
        }
        spool.flush();
        let Spool { context, file, .. } = spool;
        let stored = match file.transpose()? {
            Ok(file) => store(&storage, &context, file).await,
            Err(error) => Err(FileError::local("write to", &std::env::temp_dir(), &error)),
        };
        match &stored {
            Ok(file) => context.log(format!("the whole log is at {}; `quorus runs files` fetches it", file.url)),
            Err(error) => context.log(format!("the whole log is not kept: {error}")),
        }
        stored.ok()
    }
}

async fn store(storage: &Storage, context: &TaskContext, file: NamedTempFile) -> Result<StoredFile, FileError> {
    let name = format!("attempt-{}.log", context.task().attempt);
    storage.store_file(&Origin::of(context), &name, Arc::new(Source::read(file.path())?)).await
}

impl Spool {
    fn push(&mut self, stream: &'static str, data: &[u8]) {
        if self.context.encrypts(stream) {
            return;
        }
        let mut line = self.lines.remove(stream).unwrap_or_default();
        for part in data.split_inclusive(|byte| *byte == b'\n') {
            line.extend_from_slice(part);
            if part.ends_with(b"\n") {
                self.add_line(&line);
                line.clear();
            } else if line.len() >= LINE_BYTES_MAX {
                line = self.masked(&line);
                self.buffer.extend(line.drain(..line.len() / 2));
                self.is_cut = true;
            }
        }
        self.lines.insert(stream, line);
        if self.buffer.len() >= BUFFER_BYTES {
            self.flush();
        }
    }

    fn add_line(&mut self, line: &[u8]) {
        let masked = self.masked(line);
        if !self.is_cut {
            let text = String::from_utf8_lossy(&masked);
            // Nodes store a line as JSON.
            self.counted += serde_json::Value::from(&*text).to_string().len() + LINE_OVERHEAD;
            self.is_cut = line.len().max(text.len()) > LOG_LINE_BYTES_MAX || self.counted > KEPT_BYTES;
        }
        self.buffer.extend(masked);
    }

    /// Masks secrets, and keeps bytes that are not UTF-8.
    fn masked(&self, line: &[u8]) -> Vec<u8> {
        let mut masked = Vec::with_capacity(line.len());
        for chunk in line.utf8_chunks() {
            masked.extend_from_slice(self.context.without_decrypted(self.context.without_secrets(chunk.valid(), None)).as_bytes());
            masked.extend_from_slice(chunk.invalid());
        }
        masked
    }

    fn flush(&mut self) {
        let buffer = std::mem::take(&mut self.buffer);
        self.file = std::mem::replace(&mut self.file, Ok(None)).and_then(|file| {
            let mut file = file.map_or_else(|| NamedTempFile::with_prefix("quorus-log-"), Ok)?;
            file.write_all(&buffer)?;
            Ok(Some(file))
        });
    }
}
