//! Keeps the log lines of steps in files on the node that holds the worker's stream. People read
//! them; they are not part of a run's state.
//!
//! Files are `<data folder>/logs/<run uid>/<hash of the step>-<attempt>` ([`super::log_file`]). One thread writes them. If
//! lines arrive faster than it can write them, some are dropped, so that no stream waits for the disk.
//!
//! All files together can have [`BYTES_MAX`]. Beyond that, whole runs are removed, first the run whose last line is oldest.
//!
//! With the setting `log.steps`, the thread also writes all lines to standard error ([`super::step_printer`]).

use std::{
    cmp::Reverse,
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
        mpsc::{Receiver, Sender, channel},
    },
    time::{Duration, SystemTime},
};

use data_encoding::HEXLOWER;
use quorus_engine::{AttemptRef, RunUid, StepId};
use quorus_node_base::tasks::Restartable;
use quorus_node_leader::dispatch::LeaseName;
use quorus_proto::v1;
use quorus_raft::{GroupId, disk::create_private_folder};
use quorus_tasks::Tasks;
use sha2::{Digest, Sha256};
use tokio_util::sync::CancellationToken;

use super::{
    log_file::{self, Header, LogFile},
    step_printer::{LineSource, RunLabels, StepPrinter},
};

/// Bytes that are kept of all runs.
const BYTES_MAX: u64 = 256 * 1024 * 1024;
/// The total size is checked before the first write, and then after writes of this many bytes.
const TRIM_EVERY_BYTES: usize = 8 * 1024 * 1024;
/// If this many bytes wait for the thread, only the last line of each write is kept. With twice as many, none is.
const WAITING_BYTES: usize = 32 * 1024 * 1024;
/// Bytes of files that are read for one request.
const READ_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// How long a reader waits for the lines that arrived before it.
const WRITTEN_WITHIN: Duration = Duration::from_secs(1);

/// Reads and writes log lines of steps. Cheap to clone.
#[derive(Clone)]
pub struct StepLogs {
    kept: Option<Kept>,
}

#[derive(Clone)]
struct Kept {
    folder: PathBuf,
    writes: Sender<Job>,
    waiting_bytes: Arc<AtomicUsize>,
    are_printed: bool,
}

/// A job of the thread that writes the logs of steps.
enum Job {
    /// Write log lines of a step.
    Lines(Append),
    /// Remember the labels of a run, because lines of it may follow.
    Learn(RunUid, RunLabels),
    /// Report that the earlier jobs are done.
    Report(Sender<()>),
}

struct Append {
    shard: GroupId,
    namespace: String,
    run_id: String,
    uid: RunUid,
    step: StepId,
    attempt: u32,
    lines: Vec<v1::LogLine>,
}

impl Append {
    fn source(&self) -> LineSource<'_> {
        LineSource {
            shard: self.shard,
            namespace: &self.namespace,
            run_id: &self.run_id,
            uid: self.uid,
            step: self.step.as_str(),
            attempt: self.attempt,
        }
    }
}

impl Job {
    /// About how much memory the job takes, in bytes.
    fn bytes(&self) -> usize {
        let lines = match self {
            Self::Lines(append) => append.lines.as_slice(),
            Self::Learn(..) | Self::Report(_) => &[],
        };
        512 + lines.iter().map(|line| size_of::<v1::LogLine>() + line.stream.len() + line.text.len()).sum::<usize>()
    }
}

impl Kept {
    /// True if jobs of this many bytes wait for the thread.
    fn has_waiting(&self, bytes: usize) -> bool {
        self.waiting_bytes.load(Ordering::Relaxed) >= bytes
    }

    fn send(&self, job: Job) {
        self.waiting_bytes.fetch_add(job.bytes(), Ordering::Relaxed);
        // The thread ends only after the last sender.
        self.writes.send(job).ok();
    }
}

impl StepLogs {
    /// Stores log lines in a folder below the data folder. With a printer, they are also written to standard error.
    ///
    /// # Errors
    /// If the folder or the thread can't be created.
    pub fn open(data: &Path, mut printer: Option<StepPrinter>, tasks: &Tasks) -> io::Result<Self> {
        let folder = data.join("logs");
        create_private_folder(&folder)?;
        let (writes, waiting) = channel();
        let waiting_bytes = Arc::new(AtomicUsize::new(0));
        let (into, counter, are_printed) = (folder.clone(), waiting_bytes.clone(), printer.is_some());
        let done = CancellationToken::new();
        tasks.restartable_thread(Restartable::StepLogs, "step-logs", &done.clone(), move || {
            write_all(&into, &waiting, &counter, &mut printer, &done)
        })?;
        Ok(Self { kept: Some(Kept { folder, writes, waiting_bytes, are_printed }) })
    }

    /// Keeps no log lines. For a node without a data folder.
    pub fn none() -> Self {
        Self { kept: None }
    }

    /// Must be called for each task that is sent to a worker. The printer needs the labels of its run.
    pub fn sends(&self, task: &v1::Task) {
        // If too much waits, the printer reads the labels from the disk instead.
        if let Some(kept) = self.kept.as_ref().filter(|kept| kept.are_printed && !kept.has_waiting(WAITING_BYTES))
            && let Some((uid, labels)) = RunLabels::of_task(task)
        {
            kept.send(Job::Learn(uid, labels));
        }
    }

    /// Queues log lines of an attempt for writing. Drops some if too many wait already.
    pub fn append(&self, lease: LeaseName, mut lines: Vec<v1::LogLine>) {
        let Some(kept) = &self.kept else { return };
        let LeaseName { shard, key, uid, attempt: AttemptRef { step, attempt, .. }, .. } = lease;
        if kept.has_waiting(2 * WAITING_BYTES) {
            return tracing::warn!(%uid, %step, "log lines of a step are dropped: they arrive faster than they can be written");
        }
        if kept.has_waiting(WAITING_BYTES) {
            // The number of the last line tells readers that the others are missing.
            lines = lines.pop().into_iter().collect();
        }
        let (namespace, run_id) = (key.namespace.to_string(), key.run_id.to_string());
        kept.send(Job::Lines(Append { shard, namespace, run_id, uid, step, attempt, lines }));
    }

    /// Reads the log lines that this node has of a run, as far as the request asks for them. With a namespace, there
    /// are none if the run is in another one. Older versions did not write the namespace; their lines are
    /// only returned with `unnamed`. Begins with the attempt that wrote last. Returns true if there are more attempts than were read.
    ///
    /// # Errors
    /// If they can't be read.
    pub fn read(&self, uid: RunUid, asked: &v1::GetRunLogsRequest, unnamed: bool, node: u64) -> io::Result<(Vec<v1::StepLogLine>, bool)> {
        let (mut lines, mut bytes) = (Vec::new(), 0);
        let Some(kept) = &self.kept else { return Ok((lines, false)) };
        // Whoever has seen the end of an attempt must find its last lines. With a slow disk, the reader gets those that are there.
        let (report, written) = channel();
        kept.send(Job::Report(report));
        written.recv_timeout(WRITTEN_WITHIN).ok();
        let entries = match fs::read_dir(kept.folder.join(uid.to_string())) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((lines, false)),
            Err(error) => return Err(error),
        };
        let mut files = Vec::new();
        for entry in entries {
            let entry = entry?;
            match entry.metadata() {
                Ok(metadata) => files.push((Reverse(metadata.modified()?), metadata.len(), entry.path())),
                // A shortened file has just got its final name.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        files.sort();
        for (_, size, path) in files {
            let Some(file) = LogFile::open(&path)?.filter(|file| is_asked_for(&file.header, asked, unnamed)) else { continue };
            if bytes >= READ_BYTES_MAX {
                return Ok((lines, true));
            }
            bytes += size;
            lines.extend(file.lines(node)?);
        }
        Ok((lines, false))
    }
}

fn is_asked_for(header: &Header, asked: &v1::GetRunLogsRequest, unnamed: bool) -> bool {
    let is_here = if header.namespace.is_empty() { unnamed } else { asked.namespace.is_empty() || header.namespace == asked.namespace };
    is_here && (asked.step.is_empty() || header.step == asked.step) && (asked.attempt == 0 || header.attempt == asked.attempt)
}

fn write_all(
    folder: &Path,
    waiting: &Receiver<Job>,
    waiting_bytes: &AtomicUsize,
    printer: &mut Option<StepPrinter>,
    done: &CancellationToken,
) {
    let mut untrimmed = TRIM_EVERY_BYTES;
    while let Ok(job) = waiting.recv() {
        let bytes = job.bytes();
        waiting_bytes.fetch_sub(bytes, Ordering::Relaxed);
        let write = match (job, &mut *printer) {
            (Job::Lines(write), None) => write,
            (Job::Lines(write), Some(printer)) => {
                // If standard error fails, there is no place to report that.
                printer.print(&write.source(), &write.lines).ok();
                write
            }
            (Job::Report(reader), _) => {
                reader.send(()).ok();
                continue;
            }
            (Job::Learn(uid, labels), printer) => {
                if let Some(printer) = printer {
                    printer.learn(uid, labels);
                }
                continue;
            }
        };
        if untrimmed >= TRIM_EVERY_BYTES {
            untrimmed = 0;
            if let Err(error) = trim(folder, BYTES_MAX) {
                tracing::warn!(%error, "old log lines of steps can't be removed");
            }
        }
        untrimmed += bytes;
        let (run, step) = (write.uid, write.step.clone());
        if let Err(error) = append(folder, write) {
            tracing::warn!(%error, %run, %step, "log lines of a step can't be written");
        }
    }
    done.cancel();
}

fn append(folder: &Path, write: Append) -> io::Result<()> {
    let Append { namespace, uid, step, attempt, lines, .. } = write;
    let run = folder.join(uid.to_string());
    fs::create_dir_all(&run)?;
    let hash = HEXLOWER.encode(&Sha256::digest(step.as_str())[..8]);
    log_file::append(&run.join(format!("{hash}-{attempt}")), &Header { namespace, step: step.to_string(), attempt }, lines)
}

/// Removes whole runs until the others fit into `bytes_max`. The run whose last line is oldest goes
/// first.
fn trim(folder: &Path, bytes_max: u64) -> io::Result<()> {
    let mut runs = Vec::new();
    for run in fs::read_dir(folder)? {
        let path = run?.path();
        let (mut bytes, mut newest) = (0, SystemTime::UNIX_EPOCH);
        for file in fs::read_dir(&path)? {
            let metadata = file?.metadata()?;
            bytes += metadata.len();
            newest = newest.max(metadata.modified()?);
        }
        runs.push((newest, bytes, path));
    }
    runs.sort();
    let mut total: u64 = runs.iter().map(|(_, bytes, _)| bytes).sum();
    for (_, bytes, path) in runs {
        if total <= bytes_max {
            break;
        }
        fs::remove_dir_all(path)?;
        total -= bytes;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;

    fn write(uid: u128, step: &str, texts: &[&str]) -> Append {
        let line = |text: &&str| v1::LogLine { time_ms: 7, stream: "stdout".into(), text: (*text).to_owned(), number: 0 };
        Append {
            shard: 1,
            namespace: "shop".into(),
            run_id: "r".into(),
            uid: RunUid(uid),
            step: step.into(),
            attempt: 1,
            lines: texts.iter().map(line).collect(),
        }
    }

    fn texts(logs: &StepLogs, uid: u128, step: &str) -> Vec<String> {
        let asked = v1::GetRunLogsRequest { step: step.to_owned(), ..Default::default() };
        logs.read(RunUid(uid), &asked, true, 1).unwrap().0.into_iter().map(|line| line.text).collect()
    }

    #[test]
    fn a_reader_finds_the_lines_that_arrived_before_it() {
        let data = tempfile::tempdir().unwrap();
        let logs = StepLogs::open(data.path(), None, &Tasks::default()).unwrap();
        logs.kept.as_ref().unwrap().send(Job::Lines(write(1, "a", &["last words"])));
        assert_eq!(texts(&logs, 1, "a"), ["last words"]);
    }

    #[test]
    fn lines_are_kept_by_run_and_step_and_found_again_by_another_process() {
        let data = tempfile::tempdir().unwrap();
        let logs = StepLogs::open(data.path(), None, &Tasks::default()).unwrap();
        let folder = data.path().join("logs");
        append(&folder, write(1, "a[3].b", &["one", "two"])).unwrap();
        append(&folder, write(1, "a[3].b", &["three"])).unwrap();
        append(&folder, write(1, "../c", &["other"])).unwrap();
        append(&folder, write(2, "a[3].b", &["another run"])).unwrap();
        assert_eq!(texts(&logs, 1, "a[3].b"), ["one", "two", "three"]);
        assert_eq!(texts(&logs, 1, "").len(), 4);
        assert!(texts(&logs, 9, "").is_empty());
        let second_attempt = v1::GetRunLogsRequest { attempt: 2, ..Default::default() };
        assert!(logs.read(RunUid(1), &second_attempt, true, 1).unwrap().0.is_empty());
        assert_eq!(fs::read_dir(data.path()).unwrap().count(), 1, "no step's name leaves the folder");
    }

    #[test]
    fn who_names_a_namespace_gets_no_lines_of_others() {
        let data = tempfile::tempdir().unwrap();
        let logs = StepLogs::open(data.path(), None, &Tasks::default()).unwrap();
        append(&data.path().join("logs"), write(1, "s", &["one"])).unwrap();
        let older = r#"{"step": "s", "attempt": 2}
{"t": 7, "s": "stdout", "l": "two"}
"#;
        fs::write(data.path().join("logs").join(RunUid(1).to_string()).join("older"), older).unwrap();
        for (namespace, unnamed, number) in [("", true, 2), ("shop", true, 2), ("shop", false, 1), ("other", true, 1), ("other", false, 0)]
        {
            let asked = v1::GetRunLogsRequest { namespace: namespace.to_owned(), ..Default::default() };
            let (lines, _) = logs.read(RunUid(1), &asked, unnamed, 1).unwrap();
            assert_eq!(lines.len(), number, "{namespace}: {lines:?}");
        }
    }

    #[test]
    fn a_line_that_a_crash_has_cut_takes_no_other_along() {
        let data = tempfile::tempdir().unwrap();
        let logs = StepLogs::open(data.path(), None, &Tasks::default()).unwrap();
        let folder = data.path().join("logs");
        append(&folder, write(1, "s", &["one", "two"])).unwrap();
        let path = fs::read_dir(folder.join(RunUid(1).to_string())).unwrap().next().unwrap().unwrap().path();
        let size = fs::metadata(&path).unwrap().len();
        // The file is cut off in the middle of the second log line first, and then in the middle of the header.
        for (left, kept) in [(size - 5, &["one", "new"][..]), (5, &["new"])] {
            File::options().write(true).open(&path).unwrap().set_len(left).unwrap();
            append(&folder, write(1, "s", &["new"])).unwrap();
            assert_eq!(texts(&logs, 1, "s"), kept);
        }
    }

    #[test]
    fn an_attempt_and_all_together_are_bounded() {
        let data = tempfile::tempdir().unwrap();
        let long = "x".repeat(4000);
        for _ in 0..100 {
            append(data.path(), write(1, "s", &[long.as_str()])).unwrap();
        }
        let size = |uid: u128| -> u64 {
            let files = fs::read_dir(data.path().join(RunUid(uid).to_string()));
            files.map_or(0, |files| files.map(|file| file.unwrap().metadata().unwrap().len()).sum())
        };
        assert!((256 * 1024..=log_file::BYTES_MAX as u64).contains(&size(1)));
        append(data.path(), write(2, "s", &["new"])).unwrap();
        let later = SystemTime::now() + std::time::Duration::from_secs(60);
        for file in fs::read_dir(data.path().join(RunUid(2).to_string())).unwrap() {
            File::options().append(true).open(file.unwrap().path()).unwrap().set_modified(later).unwrap();
        }
        trim(data.path(), 1000).unwrap();
        assert_eq!((size(1), size(2) > 0), (0, true));
    }

    #[test]
    fn a_long_log_keeps_its_beginning_and_its_end_and_lines_keep_their_positions() {
        for are_numbered in [true, false] {
            let data = tempfile::tempdir().unwrap();
            let logs = StepLogs::open(data.path(), None, &Tasks::default()).unwrap();
            let line = |position: u32| v1::LogLine {
                text: format!("{position:0200}"),
                number: if are_numbered { position + 1 } else { 0 },
                ..Default::default()
            };
            for first in (0..5000).step_by(500) {
                let lines = (first..first + 500).map(line).collect();
                append(&data.path().join("logs"), Append { lines, ..write(1, "s", &[]) }).unwrap();
            }
            let (lines, _) = logs.read(RunUid(1), &v1::GetRunLogsRequest::default(), true, 1).unwrap();
            assert!(lines.iter().all(|line| line.text.parse() == Ok(line.position)));
            assert_eq!((lines[0].position, lines[lines.len() - 1].position), (0, 4999));
            assert_eq!(lines.windows(2).filter(|pair| pair[1].position != pair[0].position + 1).count(), 1);
        }
    }
}
