//! The audit log of this node. One thread writes it, so that no call waits for the disk unless it has to.
//!
//! If the files can't be written, a bounded number of lines waits in memory, and the thread tries again each second.
//! Lines that are lost are counted, and the log says how many.

use std::{
    collections::VecDeque,
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use bytes::Bytes;
use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use quorus_node_base::{
    clock::Clock,
    observe::{Check, names},
    tasks::{Restartable, Vital},
};
use quorus_tasks::Tasks;
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;

use super::{
    compress,
    files::{self, End, Files, LogFile},
    line::{Line, Verdict},
};

/// The folder of the audit log in the data folder.
const FOLDER: &str = "audit";
/// Written audit log lines are synced at least this often.
const SYNC_EVERY: Duration = Duration::from_secs(1);
/// How long the thread gathers lines before it writes them, unless a call waits for one of them.
const GATHER: Duration = Duration::from_millis(20);
/// How long the end of the process waits for the last lines. A disk that hangs must not keep the process alive.
const END_WITHIN: Duration = Duration::from_secs(1);
/// How many audit log lines may wait for the thread, and for a disk that can't be written.
const WAITING_MAX: usize = 16_384;
/// Maximum number of audit log lines that are written at a time.
const BATCH: usize = 1_024;
/// Maximum number of refusals that are written for one second. The others are only counted: otherwise,
/// callers without any permission could fill the disk.
const REFUSALS_MAX: u64 = 200;

/// The audit log of this node. Cheap to clone.
#[derive(Clone)]
pub struct AuditLog {
    /// `None` if the audit log is off.
    inner: Option<Arc<Inner>>,
}

struct Inner {
    folder: PathBuf,
    /// Held to list the files, and to remove one that was compressed. Otherwise a list could miss it under both names.
    names: Mutex<()>,
    /// Held while a file is compressed.
    failures: Mutex<compress::Failures>,
    clock: Arc<dyn Clock>,
    node: Arc<AtomicU64>,
    entries: SyncSender<Entry>,
    /// Comes after `entries`, because fields are dropped in this order, and the thread ends once `entries` is dropped.
    writer: WriterThread,
    /// Number of audit log lines that were dropped because the channel to the thread was full.
    dropped: Arc<AtomicU64>,
    state: Arc<watch::Sender<State>>,
}

/// The thread that writes the audit log. When this is dropped, it waits for the last lines, because the process may exit
/// right afterwards.
struct WriterThread(JoinHandle<()>);

impl Drop for WriterThread {
    fn drop(&mut self) {
        self.0.thread().unpark();
        let dropped = Instant::now();
        while !self.0.is_finished() && dropped.elapsed() < END_WITHIN {
            thread::sleep(Duration::from_millis(1));
        }
    }
}

/// The state of the thread that writes the audit log, for the rest of the program.
#[derive(Clone, Debug, Default, PartialEq)]
struct State {
    /// Why the audit log can't be written; `None` if it can.
    fault: Option<String>,
    /// The last audit log line that survives a loss of power.
    synced: End,
}

struct Entry {
    line: Line,
    /// Receives true once the audit log line would survive a loss of power, or false if it can't be written.
    synced: Option<oneshot::Sender<bool>>,
}

impl AuditLog {
    /// Writes an audit log in a folder below the data folder. Its files are removed after `keep`.
    ///
    /// # Errors
    /// If the thread can't be started. A folder that can't be written is no error here, because runs don't need the
    /// log.
    pub fn open(data: &Path, keep: Duration, clock: Arc<dyn Clock>, tasks: &Tasks) -> io::Result<Self> {
        let folder = data.join(FOLDER);
        let (entries, waiting) = sync_channel(WAITING_MAX);
        let (node, dropped, state) = (Arc::<AtomicU64>::default(), Arc::<AtomicU64>::default(), Arc::<watch::Sender<State>>::default());
        let mut writer = Writer {
            folder: folder.clone(),
            keep,
            clock: clock.clone(),
            node: node.clone(),
            dropped: dropped.clone(),
            state: state.clone(),
            files: None,
            waiting: VecDeque::new(),
            to_tell: Vec::new(),
            unsynced: None,
            lost: 0,
            refusals: Refusals::default(),
        };
        let done = CancellationToken::new();
        let writer = WriterThread(tasks.vital_thread(Vital::AuditWriter, "audit", &done.clone(), move || writer.run(&waiting, &done))?);
        Ok(Self {
            inner: Some(Arc::new(Inner {
                folder,
                names: Mutex::default(),
                failures: Mutex::default(),
                clock,
                node,
                entries,
                writer,
                dropped,
                state,
            })),
        })
    }

    /// Writes nothing. For a node without a data folder.
    pub fn none() -> Self {
        Self { inner: None }
    }

    /// True if an audit log is written.
    pub fn is_kept(&self) -> bool {
        self.inner.is_some()
    }

    /// The files of the audit log, the oldest first.
    pub(super) fn files(&self) -> io::Result<Vec<LogFile>> {
        let Some(inner) = &self.inner else { return Ok(Vec::new()) };
        let _names = inner.names.lock();
        files::list(&inner.folder)
    }

    /// Compresses one file that is followed by at least `plain_bytes` of plain files. Returns false if there is none. This blocks on the
    /// disk.
    ///
    /// # Errors
    /// If the file can't be read, or its copy can't be written. Then it stays as it is, and is left out for five minutes.
    pub fn compress_one(&self, plain_bytes: u64) -> io::Result<bool> {
        let Some(inner) = &self.inner else { return Ok(false) };
        let mut failures = inner.failures.lock();
        let Some(file) = compress::next(self.files()?, plain_bytes, &mut failures)? else { return Ok(false) };
        let compressed = compress::copy(&file, &inner.folder).and_then(|()| {
            let _names = inner.names.lock();
            files::remove(&file.path)
        });
        compressed.map(|()| true).map_err(|error| {
            failures.insert(file.first, Instant::now());
            io::Error::new(error.kind(), format!("{}: {error}", file.path.display()))
        })
    }

    /// Why the audit log can't be written; `None` if it can.
    pub fn fault(&self) -> Option<String> {
        self.inner.as_ref().and_then(|inner| inner.state.borrow().fault.clone())
    }

    /// The number and the SHA-256 of the last audit log line that survives a loss of power; `None` if there is none.
    pub fn head(&self) -> Option<(u64, Bytes)> {
        let synced = self.inner.as_ref()?.state.borrow().synced.clone();
        let hash = HEXLOWER.decode(synced.hash.as_bytes()).ok()?;
        (synced.number > 0).then(|| (synced.number, hash.into()))
    }

    /// Writes an audit log line. Its number, hash, time and node are filled in.
    pub fn append(&self, line: Line) {
        self.send(line, None);
    }

    /// Writes an audit log line, and waits until it survives a loss of power. Returns false if it can't be written now.
    pub(super) async fn append_synced(&self, line: Line) -> bool {
        let (synced, told) = oneshot::channel();
        if !self.is_kept() {
            return true;
        }
        self.send(line, Some(synced));
        told.await.unwrap_or(false)
    }

    fn send(&self, line: Line, synced: Option<oneshot::Sender<bool>>) {
        let Some(inner) = &self.inner else { return };
        metrics::counter!(names::AUDIT_LINES, "verdict" => line.verdict.name()).increment(1);
        let line = Line { time: inner.clock.now(), node: inner.node.load(Ordering::Relaxed), ..line };
        let is_awaited = synced.is_some();
        if inner.entries.try_send(Entry { line, synced }).is_err() {
            inner.dropped.fetch_add(1, Ordering::Relaxed);
        }
        if is_awaited {
            inner.writer.0.thread().unpark();
        }
    }

    /// Sets the number of this node, which is not known before the node has joined a cluster. From now on, the check
    /// shows whether the audit log can be written. The check always passes, because runs don't need the log.
    pub fn begin(&self, node: u64, check: Check, tasks: &Tasks) {
        check.pass();
        let Some(inner) = &self.inner else { return };
        inner.node.store(node, Ordering::Relaxed);
        let done = CancellationToken::new();
        tasks.restartable(Restartable::AuditCheck, &done, (inner.state.subscribe(), check, done.clone()), |(state, check, done)| {
            Box::pin(async move {
                loop {
                    match &state.borrow_and_update().fault {
                        Some(fault) => check.warn(fault.clone()),
                        None => check.pass(),
                    }
                    if state.changed().await.is_err() {
                        return done.cancel();
                    }
                }
            })
        });
    }
}

/// The state of the thread that writes the audit log.
struct Writer {
    folder: PathBuf,
    keep: Duration,
    clock: Arc<dyn Clock>,
    node: Arc<AtomicU64>,
    dropped: Arc<AtomicU64>,
    state: Arc<watch::Sender<State>>,
    /// The files of the audit log. `None` until the folder can be read.
    files: Option<Files>,
    waiting: VecDeque<Line>,
    /// Answers to the calls that wait for the next sync of the audit log.
    to_tell: Vec<oneshot::Sender<bool>>,
    /// Since when there are written audit log lines that are not synced.
    unsynced: Option<Instant>,
    lost: u64,
    refusals: Refusals,
}

/// Counts the refusals that were written to the audit log within a second.
#[derive(Default)]
struct Refusals {
    second: i64,
    count: u64,
}

impl Refusals {
    /// Counts a refusal. Returns false if there were too many in this second.
    fn admit(&mut self, second: i64) -> bool {
        if self.second != second {
            *self = Self { second, count: 0 };
        }
        self.count += 1;
        self.count <= REFUSALS_MAX
    }

    /// Returns how many refusals of an earlier second were not written. Each of them is returned only once.
    fn take_left_out(&mut self, second: i64) -> u64 {
        if self.second == second || self.count <= REFUSALS_MAX {
            return 0;
        }
        std::mem::take(&mut self.count) - REFUSALS_MAX
    }
}

impl Writer {
    fn run(&mut self, entries: &Receiver<Entry>, done: &CancellationToken) {
        // Find the last line of an existing audit log at once, because [`AuditLog::head`] returns it.
        self.turn();
        loop {
            let first =
                if self.is_idle() { entries.recv().map_err(|_| RecvTimeoutError::Disconnected) } else { entries.recv_timeout(SYNC_EVERY) };
            match first {
                Ok(entry) => {
                    self.take(entry);
                    if self.to_tell.is_empty() {
                        // `AuditLog::send` ends this early.
                        thread::park_timeout(GATHER);
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            entries.try_iter().take(BATCH).for_each(|entry| self.take(entry));
            self.turn();
        }
        done.cancel();
        // The process is about to end, so sync now.
        self.unsynced = self.unsynced.and_then(|since| since.checked_sub(SYNC_EVERY));
        self.turn();
    }

    fn is_idle(&self) -> bool {
        self.waiting.is_empty()
            && self.unsynced.is_none()
            && self.lost == 0
            && self.refusals.count <= REFUSALS_MAX
            && self.state.borrow().fault.is_none()
    }

    fn take(&mut self, Entry { line, synced }: Entry) {
        self.to_tell.extend(synced);
        let second = line.time.0 / 1_000;
        self.tell_refusals(second);
        if line.verdict == Verdict::Denied && !self.refusals.admit(second) {
            return;
        }
        if self.waiting.len() < WAITING_MAX { self.waiting.push_back(line) } else { self.lost += 1 }
    }

    /// Adds an audit log line with the number of refusals that were left out.
    fn tell_refusals(&mut self, second: i64) {
        let left_out = self.refusals.take_left_out(second);
        if left_out > 0 {
            self.remark(Verdict::Denied, format!("{left_out} more refusals within a second"));
        }
    }

    /// Adds an audit log line that is not about a request.
    fn remark(&mut self, verdict: Verdict, reason: String) {
        let (time, node) = (self.clock.now(), self.node.load(Ordering::Relaxed));
        self.waiting.push_back(Line { time, node, verdict, reason, ..Line::default() });
    }

    /// Writes the waiting audit log lines, and syncs them if [`SYNC_EVERY`] has passed.
    fn turn(&mut self) {
        self.tell_refusals(self.clock.now().0 / 1_000);
        self.lost += self.dropped.swap(0, Ordering::Relaxed);
        let result = self.write();
        if let Err(error) = &result
            && self.state.borrow().fault.is_none()
        {
            tracing::error!(%error, folder = %self.folder.display(), "the audit log can't be written");
        }
        let is_written = result.is_ok();
        let fault = result.err().map(|error| {
            let folder = self.folder.display();
            format!("{folder} can't be written ({error}): changes of the cluster and of access, and reads of data, are refused")
        });
        let synced = self.files.as_ref().filter(|_| is_written && self.unsynced.is_none()).map(|files| files.end().clone());
        self.state.send_if_modified(|state| {
            let now = State { fault, synced: synced.unwrap_or_else(|| state.synced.clone()) };
            let is_new = *state != now;
            *state = now;
            is_new
        });
        for waiting in self.to_tell.drain(..) {
            waiting.send(is_written).ok();
        }
    }

    fn write(&mut self) -> io::Result<()> {
        if self.files.is_none() {
            self.files = Some(Files::open(&self.folder, self.keep)?);
        }
        if self.lost > 0 && self.waiting.len() < WAITING_MAX {
            metrics::counter!(names::AUDIT_LOST).increment(self.lost);
            let reason = format!("{} lines were lost, because they could not be written", std::mem::take(&mut self.lost));
            self.remark(Verdict::Unknown, reason);
        }
        let Some(files) = &mut self.files else { return Ok(()) };
        if !self.waiting.is_empty() {
            let before = files.end().number;
            let result = files.append(&self.waiting);
            let written = usize::try_from(files.end().number - before).unwrap_or(usize::MAX);
            self.waiting.drain(..written.min(self.waiting.len()));
            if written > 0 {
                self.unsynced.get_or_insert_with(Instant::now);
            }
            result?;
        }
        let is_time = self.unsynced.is_some_and(|since| since.elapsed() >= SYNC_EVERY);
        if is_time || (self.unsynced.is_some() && !self.to_tell.is_empty()) {
            files.sync()?;
            self.unsynced = None;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorus_node_base::{clock::SystemClock, observe::Readiness};

    use super::*;
    use crate::audit::files::list;

    fn log(data: &Path) -> AuditLog {
        let log = AuditLog::open(data, Duration::from_secs(3600), Arc::new(SystemClock), &Tasks::default()).unwrap();
        log.begin(3, Readiness::default().check("audit"), &Tasks::default());
        log
    }

    fn line(subject: &str, verdict: Verdict) -> Line {
        Line { subject: subject.to_owned(), verdict, ..Line::default() }
    }

    fn written(data: &Path) -> Vec<Line> {
        let texts = list(&data.join(FOLDER)).unwrap().into_iter().map(|file| std::fs::read_to_string(file.path).unwrap());
        texts.flat_map(|text| text.lines().map(|line| serde_json::from_str(line).unwrap()).collect::<Vec<_>>()).collect()
    }

    #[tokio::test]
    async fn a_synced_line_is_on_the_disk_with_all_before() {
        let data = tempfile::tempdir().unwrap();
        let log = log(data.path());
        log.append(line("a", Verdict::Ok));
        assert!(log.append_synced(line("b", Verdict::Ok)).await);
        let lines: Vec<_> = written(data.path()).into_iter().map(|line| (line.number, line.node, line.subject)).collect();
        assert_eq!(lines, [(1, 3, "a".to_owned()), (2, 3, "b".to_owned())]);
        assert_eq!((log.head().unwrap().0, log.fault()), (2, None));
    }

    #[tokio::test]
    async fn the_last_lines_are_written_before_the_process_ends() {
        let data = tempfile::tempdir().unwrap();
        let log = log(data.path());
        log.append(line("a", Verdict::Ok));
        drop(log);
        assert_eq!(written(data.path()).len(), 1);
    }

    #[tokio::test]
    async fn lines_wait_while_the_folder_can_not_be_written() {
        let data = tempfile::tempdir().unwrap();
        // A file with the name of the audit log's folder makes every write fail. Missing permissions would not, if root
        // runs the test.
        std::fs::write(data.path().join(FOLDER), "").unwrap();
        let log = log(data.path());
        assert!(!log.append_synced(line("a", Verdict::Ok)).await);
        assert!(log.fault().unwrap().contains("are refused"));
        std::fs::remove_file(data.path().join(FOLDER)).unwrap();
        assert!(log.append_synced(line("b", Verdict::Ok)).await);
        assert_eq!(written(data.path()).len(), 2);
        assert_eq!(log.fault(), None);
    }

    #[test]
    fn a_flood_of_refusals_is_counted() {
        let mut refusals = Refusals::default();
        let admitted = (0..REFUSALS_MAX + 5).filter(|_| refusals.admit(7)).count();
        assert_eq!(admitted as u64, REFUSALS_MAX);
        assert_eq!((refusals.take_left_out(7), refusals.take_left_out(8), refusals.take_left_out(8)), (0, 5, 0));
        assert!(refusals.admit(8));
    }
}
