//! Keeps the log lines of steps in files on the node that holds the worker's stream. People read
//! them; they are not part of a run's state.
//!
//! Files are `<data folder>/logs/<run uid>/<hash of the step>-<attempt>`. The first line is JSON
//! with the step and the attempt. Then there is one line of JSON for each log line. One thread
//! writes the files. If lines arrive faster than it can write them, they are dropped, so that no
//! stream waits for the disk.
//!
//! Limits: an attempt can write [`ATTEMPT_BYTES_MAX`], and further lines are dropped. All files
//! together can have [`BYTES_MAX`]. Beyond that, whole runs are removed, first the run whose last
//! line is oldest.
//!
//! With the setting `log.steps`, the thread also writes all lines to standard error ([`super::step_printer`]).

use std::{
    fs::{self, File, OpenOptions},
    io::{self, BufRead, BufReader, Read, Write},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::mpsc::{Receiver, SyncSender, sync_channel},
    time::SystemTime,
};

use data_encoding::HEXLOWER;
use quorus_engine::{AttemptRef, RunUid, StepId};
use quorus_node_leader::dispatch::LeaseName;
use quorus_proto::v1;
use quorus_raft::{GroupId, disk::create_private_folder};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::step_printer::{LineSource, RunLabels, StepPrinter};

/// Bytes that are kept of one attempt.
const ATTEMPT_BYTES_MAX: u64 = 256 * 1024;
/// Bytes that are kept of all runs.
const BYTES_MAX: u64 = 256 * 1024 * 1024;
/// The total size is checked before the first write, and then after this many writes.
const TRIM_EVERY: u32 = 500;
/// How many writes may wait for the thread. Further ones are dropped.
const WAITING_MAX: usize = 1024;

/// Reads and writes log lines of steps. Cheap to clone.
#[derive(Clone)]
pub struct StepLogs {
    kept: Option<Kept>,
}

#[derive(Clone)]
struct Kept {
    folder: PathBuf,
    writes: SyncSender<Job>,
    are_printed: bool,
}

/// A job of the thread that writes the logs of steps.
enum Job {
    /// Write log lines of a step.
    Lines(Append),
    /// Remember the labels of a run, because lines of it may follow.
    Learn(RunUid, RunLabels),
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

#[derive(Serialize, Deserialize)]
struct Header {
    /// The namespace of the run. Empty in files of older versions.
    #[serde(default)]
    namespace: String,
    step: String,
    attempt: u32,
}

#[derive(Serialize, Deserialize)]
struct Line {
    t: i64,
    s: String,
    l: String,
}

impl StepLogs {
    /// Stores log lines in a folder below the data folder. With a printer, they are also written to standard error.
    ///
    /// # Errors
    /// If the folder or the thread can't be created.
    pub fn open(data: &Path, printer: Option<StepPrinter>) -> io::Result<Self> {
        let folder = data.join("logs");
        create_private_folder(&folder)?;
        let (writes, waiting) = sync_channel(WAITING_MAX);
        let (into, are_printed) = (folder.clone(), printer.is_some());
        std::thread::Builder::new().name("step-logs".to_owned()).spawn(move || write_all(&into, &waiting, printer))?;
        Ok(Self { kept: Some(Kept { folder, writes, are_printed }) })
    }

    /// Keeps no log lines. For a node without a data folder.
    pub fn none() -> Self {
        Self { kept: None }
    }

    /// Must be called for each task that is sent to a worker. The printer needs the labels of its run.
    pub fn sends(&self, task: &v1::Task) {
        if let Some(kept) = self.kept.as_ref().filter(|kept| kept.are_printed)
            && let Some((uid, labels)) = RunLabels::of_task(task)
        {
            // If the queue is full, the labels are lost, and the printer reads the run from the disk instead.
            kept.writes.try_send(Job::Learn(uid, labels)).ok();
        }
    }

    /// Queues log lines of an attempt for writing. Drops them if too many writes wait already.
    pub fn append(&self, lease: LeaseName, lines: Vec<v1::LogLine>) {
        let Some(kept) = &self.kept else { return };
        let LeaseName { shard, key, uid, attempt: AttemptRef { step, attempt, .. } } = lease;
        let (namespace, run_id) = (key.namespace.to_string(), key.run_id.to_string());
        if kept.writes.try_send(Job::Lines(Append { shard, namespace, run_id, uid, step, attempt, lines })).is_err() {
            tracing::debug!(%uid, "log lines of a step were dropped: they arrived faster than they can be written");
        }
    }

    /// Reads the log lines that this node has of a run, or of one of its steps. With a namespace, there
    /// are none if the run is in another one. Older versions did not write the namespace; their lines are
    /// only returned with `unnamed`. Stops at `bytes_max`, and then returns true: there are more.
    ///
    /// # Errors
    /// If they can't be read.
    pub fn read(
        &self,
        namespace: &str,
        unnamed: bool,
        uid: RunUid,
        step: &str,
        node: u64,
        bytes_max: usize,
    ) -> io::Result<(Vec<v1::StepLogLine>, bool)> {
        let (mut lines, mut bytes) = (Vec::new(), 0);
        let Some(kept) = &self.kept else { return Ok((lines, false)) };
        let files = match fs::read_dir(kept.folder.join(uid.to_string())) {
            Ok(files) => files,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((lines, false)),
            Err(error) => return Err(error),
        };
        for file in files {
            let mut texts = BufReader::new(File::open(file?.path())?).lines();
            let Some(header) = texts.next().transpose()?.and_then(|text| serde_json::from_str::<Header>(&text).ok()) else { continue };
            let is_elsewhere = if header.namespace.is_empty() { !unnamed } else { !namespace.is_empty() && header.namespace != namespace };
            if is_elsewhere || (!step.is_empty() && header.step != step) {
                continue;
            }
            for (position, text) in (0..).zip(texts) {
                // Skip a line that was cut off by a crash.
                let Ok(Line { t, s, l }) = serde_json::from_str(&text?) else { continue };
                bytes += l.len();
                if bytes > bytes_max {
                    return Ok((lines, true));
                }
                let (step, attempt) = (header.step.clone(), header.attempt);
                lines.push(v1::StepLogLine { step, attempt, time_ms: t, stream: s, text: l, node, position });
            }
        }
        Ok((lines, false))
    }
}

fn write_all(folder: &Path, waiting: &Receiver<Job>, mut printer: Option<StepPrinter>) {
    let mut writes = 0;
    while let Ok(write) = waiting.recv() {
        let write = match (write, &mut printer) {
            (Job::Lines(write), None) => write,
            (Job::Lines(write), Some(printer)) => {
                // If standard error fails, there is no place to report that.
                printer.print(&write.source(), &write.lines).ok();
                write
            }
            (Job::Learn(uid, labels), printer) => {
                if let Some(printer) = printer {
                    printer.learn(uid, labels);
                }
                continue;
            }
        };
        if writes % TRIM_EVERY == 0
            && let Err(error) = trim(folder, BYTES_MAX)
        {
            tracing::warn!(%error, "old log lines of steps can't be removed");
        }
        writes = writes.wrapping_add(1);
        if let Err(error) = append(folder, &write) {
            tracing::warn!(%error, run = %write.uid, step = %write.step, "log lines of a step can't be written");
        }
    }
}

fn append(folder: &Path, write: &Append) -> io::Result<()> {
    let run = folder.join(write.uid.to_string());
    fs::create_dir_all(&run)?;
    let hash = HEXLOWER.encode(&Sha256::digest(write.step.as_str())[..8]);
    let file = OpenOptions::new().create(true).read(true).append(true).open(run.join(format!("{hash}-{}", write.attempt)))?;
    let size = size_of_whole_lines(&file)?;
    let mut text = Vec::new();
    let mut put = |value: serde_json::Result<String>| {
        text.extend_from_slice(value.unwrap_or_default().as_bytes());
        text.push(b'\n');
        size + text.len() as u64
    };
    let mut now = size;
    if size == 0 {
        now = put(serde_json::to_string(&Header {
            namespace: write.namespace.clone(),
            step: write.step.to_string(),
            attempt: write.attempt,
        }));
    }
    for line in &write.lines {
        if now >= ATTEMPT_BYTES_MAX {
            break;
        }
        now = put(serde_json::to_string(&Line { t: line.time_ms, s: line.stream.clone(), l: line.text.clone() }));
    }
    (&file).write_all(&text)
}

/// Removes the last line of a file if a crash has cut it off, because the next line would be glued
/// to it. Returns the size of the file.
fn size_of_whole_lines(file: &File) -> io::Result<u64> {
    let size = file.metadata()?.len();
    let mut last = [b'\n'];
    if size > 0 {
        file.read_exact_at(&mut last, size - 1)?;
    }
    if last == [b'\n'] {
        return Ok(size);
    }
    let mut text = Vec::new();
    BufReader::new(file).read_to_end(&mut text)?;
    let whole = text.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end as u64 + 1);
    file.set_len(whole)?;
    Ok(whole)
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
    use super::*;

    fn write(uid: u128, step: &str, texts: &[&str]) -> Append {
        let line = |text: &&str| v1::LogLine { time_ms: 7, stream: "stdout".into(), text: (*text).to_owned() };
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
        logs.read("", true, RunUid(uid), step, 1, usize::MAX).unwrap().0.into_iter().map(|line| line.text).collect()
    }

    #[test]
    fn lines_are_kept_by_run_and_step_and_found_again_by_another_process() {
        let data = tempfile::tempdir().unwrap();
        let logs = StepLogs::open(data.path(), None).unwrap();
        let folder = data.path().join("logs");
        append(&folder, &write(1, "a[3].b", &["one", "two"])).unwrap();
        append(&folder, &write(1, "a[3].b", &["three"])).unwrap();
        append(&folder, &write(1, "../c", &["other"])).unwrap();
        append(&folder, &write(2, "a[3].b", &["another run"])).unwrap();
        assert_eq!(texts(&logs, 1, "a[3].b"), ["one", "two", "three"]);
        assert_eq!(texts(&logs, 1, "").len(), 4);
        assert!(texts(&logs, 9, "").is_empty());
        assert!(logs.read("", true, RunUid(1), "", 1, 5).unwrap().1, "the answer tells that there are more lines");
        assert_eq!(fs::read_dir(data.path()).unwrap().count(), 1, "no step's name leaves the folder");
    }

    #[test]
    fn who_names_a_namespace_gets_no_lines_of_others() {
        let data = tempfile::tempdir().unwrap();
        let logs = StepLogs::open(data.path(), None).unwrap();
        append(&data.path().join("logs"), &write(1, "s", &["one"])).unwrap();
        let older = r#"{"step": "s", "attempt": 2}
{"t": 7, "s": "stdout", "l": "two"}
"#;
        fs::write(data.path().join("logs").join(RunUid(1).to_string()).join("older"), older).unwrap();
        for (namespace, unnamed, number) in [("", true, 2), ("shop", true, 2), ("shop", false, 1), ("other", true, 1), ("other", false, 0)]
        {
            let (lines, _) = logs.read(namespace, unnamed, RunUid(1), "s", 1, usize::MAX).unwrap();
            assert_eq!(lines.len(), number, "{namespace}: {lines:?}");
        }
    }

    #[test]
    fn a_line_that_a_crash_has_cut_takes_no_other_along() {
        let data = tempfile::tempdir().unwrap();
        let logs = StepLogs::open(data.path(), None).unwrap();
        let folder = data.path().join("logs");
        append(&folder, &write(1, "s", &["one", "two"])).unwrap();
        let path = fs::read_dir(folder.join(RunUid(1).to_string())).unwrap().next().unwrap().unwrap().path();
        let size = fs::metadata(&path).unwrap().len();
        // The file is cut off in the middle of the second log line first, and then in the middle of the header.
        for (left, kept) in [(size - 5, &["one", "new"][..]), (5, &["new"])] {
            File::options().write(true).open(&path).unwrap().set_len(left).unwrap();
            append(&folder, &write(1, "s", &["new"])).unwrap();
            assert_eq!(texts(&logs, 1, "s"), kept);
        }
    }

    #[test]
    fn an_attempt_and_all_together_are_bounded() {
        let data = tempfile::tempdir().unwrap();
        let long = "x".repeat(4000);
        for _ in 0..100 {
            append(data.path(), &write(1, "s", &[long.as_str()])).unwrap();
        }
        let size = |uid: u128| -> u64 {
            let files = fs::read_dir(data.path().join(RunUid(uid).to_string()));
            files.map_or(0, |files| files.map(|file| file.unwrap().metadata().unwrap().len()).sum())
        };
        assert!(size(1) >= ATTEMPT_BYTES_MAX && size(1) < ATTEMPT_BYTES_MAX + 5000);
        append(data.path(), &write(2, "s", &["new"])).unwrap();
        let later = SystemTime::now() + std::time::Duration::from_secs(60);
        for file in fs::read_dir(data.path().join(RunUid(2).to_string())).unwrap() {
            File::options().append(true).open(file.unwrap().path()).unwrap().set_modified(later).unwrap();
        }
        trim(data.path(), 1000).unwrap();
        assert_eq!((size(1), size(2) > 0), (0, true));
    }
}
