//! A record of what a worker really did. It is written outside of the cluster, so that the
//! cluster's history can be checked against it.
//!
//! The file has one JSON object in each line. `begin` is written and synced before the attempt can
//! have any effect, `end` before its outcome is sent. One thread writes for all attempts of the
//! process. Lines that arrive during an fsync share the next one. Each batch of lines is appended
//! with a single write (`O_APPEND`), so several processes may share a file.
//!
//! Invariant: [`Ledger::write`] returns `Ok` only after the line is durable.

use std::{
    fs::{File, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        mpsc::{Receiver, Sender, channel},
    },
    thread,
};

use data_encoding::HEXLOWER;
use quorus_proto::v1::{Payload, Task};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::sync::oneshot;

/// Maximum number of lines that share an fsync. This limits the memory for a batch.
const BATCH_MAX: usize = 4096;

/// The event that a line of the ledger records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LedgerEvent {
    /// The attempt is about to start.
    Begin,
    /// The attempt had an effect outside of the cluster.
    Effect,
    /// The attempt has ended.
    End,
}

/// A line of the ledger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerEntry {
    /// The event that the line records.
    pub event: LedgerEvent,
    /// Namespace of the run.
    pub namespace: String,
    /// Id of the run.
    pub run_id: String,
    /// Unique id of the run, which is never reused.
    pub run_uid: String,
    /// Name of the step.
    pub step: String,
    /// Number of the attempt; the first is 1.
    pub attempt: u32,
    /// The fencing token of the lease.
    pub token: u64,
    /// The worker's name and incarnation.
    pub worker: String,
    /// When the line was written, in milliseconds since 1970 on the worker's clock.
    pub time_ms: u64,
    /// The same time in microseconds of the machine's monotonic clock. Changes of the wall clock do
    /// not affect it, so lines of different processes can be compared by it.
    #[serde(default)]
    pub mono_us: u64,
    /// Only for `begin`: [`content_digest`] of the input.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub input_sha256: String,
    /// Only for `end` of an attempt that succeeded: [`content_digest`] of the output.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub output_sha256: String,
    /// Only for `end`: `succeeded`, `failed`, `cancelled`, `released`, or `lost` if the lease had
    /// ended before.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub outcome: String,
}

impl LedgerEntry {
    /// A line for an attempt. Times, digests and the outcome are left empty.
    pub fn about(task: &Task, event: LedgerEvent, worker: &str) -> Self {
        Self {
            event,
            namespace: task.namespace.clone(),
            run_id: task.run_id.clone(),
            run_uid: task.run_uid.clone(),
            step: task.step.clone(),
            attempt: task.attempt,
            token: task.token,
            worker: worker.to_owned(),
            time_ms: 0,
            mono_us: 0,
            input_sha256: String::new(),
            output_sha256: String::new(),
            outcome: String::new(),
        }
    }
}

/// Why a line could not be written durably.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LedgerError {
    /// The file can't be opened.
    #[error("can't open the ledger `{}`: {source}", path.display())]
    Open {
        /// Path of the file.
        path: PathBuf,
        /// The error of the operating system.
        source: Arc<io::Error>,
    },
    /// Writing or syncing the file failed.
    #[error("can't write the ledger: {0}")]
    Write(Arc<io::Error>),
    /// The thread that writes the file has ended.
    #[error("the ledger is closed")]
    Closed,
}

struct Line {
    text: Vec<u8>,
    done: oneshot::Sender<Result<(), LedgerError>>,
}

/// Where the entries go: to a file, or to a function.
#[derive(Clone)]
enum Sink {
    File(Sender<Line>),
    Call(Arc<dyn Fn(LedgerEntry) + Send + Sync>),
}

/// A handle to the writer of a ledger. Clones share the writer.
#[derive(Clone)]
pub struct Ledger {
    sink: Sink,
}

impl std::fmt::Debug for Ledger {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Ledger").finish_non_exhaustive()
    }
}

/// SHA-256 of a payload, in hex. For JSON, the order of names and white space do not matter. Other
/// payloads are hashed by their bytes. Empty if there is no payload.
pub fn content_digest(payload: Option<&Payload>) -> String {
    let Some(payload) = payload else { return String::new() };
    let canonical = serde_json::from_slice::<serde_json::Value>(&payload.data).map(|mut value| {
        value.sort_all_objects();
        value.to_string().into_bytes()
    });
    HEXLOWER.encode(&Sha256::digest(canonical.as_deref().unwrap_or(&payload.data)))
}

/// Time of the machine's monotonic clock in microseconds. It is the same for all processes of a
/// machine.
#[cfg(unix)]
#[expect(unsafe_code, reason = "the standard library's clock has no number that processes can compare")]
pub fn monotonic_us() -> u64 {
    // rustix would bypass the C library, whose clock the simulation replaces.
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is to a value that lives through the call, which only writes it.
    unsafe { libc::clock_gettime(libc::CLOCK_MONOTONIC, &mut time) };
    u64::try_from(time.tv_sec).unwrap_or(0) * 1_000_000 + u64::try_from(time.tv_nsec).unwrap_or(0) / 1_000
}

impl Ledger {
    /// Opens or creates the file. Also syncs its folder, so that a new file survives a loss of
    /// power. Only its owner can read a new one, because it has the incarnation of the worker, which
    /// proves to nodes who the worker is.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, LedgerError> {
        let path = path.as_ref();
        let failed = |source: io::Error| LedgerError::Open { path: path.to_owned(), source: Arc::new(source) };
        let file = OpenOptions::new().create(true).append(true).mode(0o600).open(path).map_err(failed)?;
        let folder = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        File::open(folder).and_then(|folder| folder.sync_all()).map_err(failed)?;
        let (lines, receiver) = channel();
        thread::Builder::new().name("ledger".to_owned()).spawn(move || write_all(file, &receiver)).map_err(failed)?;
        Ok(Self { sink: Sink::File(lines) })
    }

    /// Passes each entry to a function instead of a file. For simulations, which have their own
    /// time: the function must set the times of the entry.
    pub fn call(sink: impl Fn(LedgerEntry) + Send + Sync + 'static) -> Self {
        Self { sink: Sink::Call(Arc::new(sink)) }
    }

    /// Appends a line with the current time of the monotonic clock. Returns when the line is
    /// durable.
    pub async fn write(&self, mut entry: LedgerEntry) -> Result<(), LedgerError> {
        let lines = match &self.sink {
            Sink::File(lines) => lines,
            Sink::Call(call) => {
                call(entry);
                return Ok(());
            }
        };
        entry.mono_us = monotonic_us();
        let entry = &entry;
        let mut text = serde_json::to_vec(entry).map_err(|error| LedgerError::Write(Arc::new(error.into())))?;
        text.push(b'\n');
        let (done, receiver) = oneshot::channel();
        lines.send(Line { text, done }).map_err(|_| LedgerError::Closed)?;
        receiver.await.unwrap_or(Err(LedgerError::Closed))
    }
}

/// Writes the lines to the file, until every handle is dropped.
fn write_all(mut file: File, lines: &Receiver<Line>) {
    while let Ok(first) = lines.recv() {
        let batch: Vec<Line> = std::iter::once(first).chain(lines.try_iter().take(BATCH_MAX - 1)).collect();
        let text = batch.iter().map(|line| line.text.as_slice()).collect::<Vec<_>>().concat();
        let result = file.write_all(&text).and_then(|()| file.sync_data()).map_err(|error| LedgerError::Write(Arc::new(error)));
        for line in batch {
            // Sending fails if the caller no longer waits for the result.
            let _ = line.done.send(result.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(event: LedgerEvent, step: &str) -> LedgerEntry {
        LedgerEntry {
            event,
            namespace: "default".to_owned(),
            run_id: "r1".to_owned(),
            run_uid: "u1".to_owned(),
            step: step.to_owned(),
            attempt: 1,
            token: 7,
            worker: "w".to_owned(),
            time_ms: 1,
            mono_us: 0,
            input_sha256: String::new(),
            output_sha256: String::new(),
            outcome: String::new(),
        }
    }

    #[tokio::test]
    async fn lines_have_the_documented_form_and_survive_reopening() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ledger.jsonl");
        Ledger::open(&path).unwrap().write(entry(LedgerEvent::Begin, "a")).await.unwrap();
        let mut end = entry(LedgerEvent::End, "a");
        end.outcome = "succeeded".to_owned();
        Ledger::open(&path).unwrap().write(end).await.unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        let lines: Vec<LedgerEntry> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert!(0 < lines[0].mono_us && lines[0].mono_us <= lines[1].mono_us, "stamped in order");
        let unstamped = lines.into_iter().map(|line| serde_json::to_string(&LedgerEntry { mono_us: 0, ..line }).unwrap() + "\n");
        assert_eq!(
            unstamped.collect::<String>(),
            concat!(
                r#"{"event":"begin","namespace":"default","run_id":"r1","run_uid":"u1","step":"a","attempt":1,"token":7,"worker":"w","time_ms":1,"mono_us":0}"#,
                "\n",
                r#"{"event":"end","namespace":"default","run_id":"r1","run_uid":"u1","step":"a","attempt":1,"token":7,"worker":"w","time_ms":1,"mono_us":0,"outcome":"succeeded"}"#,
                "\n"
            )
        );
    }

    #[tokio::test]
    async fn concurrent_writers_lose_and_mix_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ledger.jsonl");
        let (one, two) = (Ledger::open(&path).unwrap(), Ledger::open(&path).unwrap());
        let writes = (0..200).map(|number| {
            let ledger = if number % 2 == 0 { one.clone() } else { two.clone() };
            async move { ledger.write(entry(LedgerEvent::Begin, &format!("s{number}"))).await }
        });
        futures::future::try_join_all(writes).await.unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        let mut steps: Vec<_> = text.lines().map(|line| serde_json::from_str::<LedgerEntry>(line).unwrap().step).collect();
        steps.sort();
        steps.dedup();
        assert_eq!(steps.len(), 200);
    }

    #[test]
    fn a_digest_is_of_what_json_says() {
        let payload = |data: &'static str| Payload { data: data.into(), encoding: "json".to_owned() };
        let one = content_digest(Some(&payload(r#"{"a":1,"b":[2,{"c":3,"d":4}]}"#)));
        assert_eq!(one.len(), 64);
        assert_eq!(one, content_digest(Some(&payload(r#"{ "b": [2, {"d":4, "c":3}], "a": 1 }"#))));
        assert_ne!(one, content_digest(Some(&payload(r#"{"a":1,"b":[{"c":3,"d":4},2]}"#))));
        assert_ne!(content_digest(Some(&payload("no json"))), content_digest(None));
    }

    #[tokio::test]
    async fn a_function_can_take_the_entries() {
        let seen = Arc::new(std::sync::Mutex::new(Vec::new()));
        let kept = Arc::clone(&seen);
        Ledger::call(move |entry| kept.lock().unwrap().push(entry)).write(entry(LedgerEvent::Begin, "a")).await.unwrap();
        assert_eq!(*seen.lock().unwrap(), [entry(LedgerEvent::Begin, "a")]);
    }

    #[test]
    fn a_folder_that_is_not_there_is_an_error() {
        assert!(Ledger::open("/nonexistent/folder/ledger").unwrap_err().to_string().contains("/nonexistent/folder/ledger"));
    }
}
