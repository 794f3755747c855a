//! Adds to the results folder how the results were produced, beside the evidence itself.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::Read as _,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Context as _;
use data_encoding::HEXLOWER;
use quorus_chaos_base::process::installed;
use quorus_check::record::{Fault, Operation, evidence::Setup, figure::FIGURES, folder::Folder};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::{
    super::{game_day::GameDay, journal::Journal},
    own_faults,
    rate::Choice,
};
use crate::fault::overload;

/// Default duration of a lease in milliseconds.
const LEASE_MS: u64 = 30_000;
/// Default clock bound in milliseconds.
const CLOCK_BOUND_MS: u64 = 500;
/// The largest cluster folder that is kept after a violation, in bytes.
const DATA_MAX: u64 = 512 * 1024 * 1024;

/// How the results were produced: the content of `about.json`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct About {
    /// Name of the experiment.
    pub experiment: String,
    /// Seed of all random choices.
    pub seed: u64,
    /// Commit of the working copy; empty if there is none.
    pub git_sha: String,
    /// SHA-256 of the programs, by file name.
    pub programs: BTreeMap<String, String>,
    /// Number of processors of the machine.
    pub processors: usize,
    /// Kernel version of the machine.
    pub kernel: String,
    /// The settings of the game day as they were used.
    pub game_day: GameDay,
    /// The cluster as `--target` names it; empty for a private stage, which `game_day` describes.
    pub target: String,
    /// True if no workload was started.
    pub no_workload: bool,
    /// The measurement from which the workload was chosen; None if there was none.
    pub choice: Option<Choice>,
    /// The command line that repeats the game day.
    pub again: String,
    /// Begin of the game day in wall time.
    pub begun: String,
    /// Duration in seconds.
    pub seconds: f64,
    /// The lines that were shown during the game day.
    pub lines: Vec<String>,
}

/// The commit of the working copy; empty if there is none.
pub fn git_sha() -> String {
    let output = Command::new("git").args(["rev-parse", "HEAD"]).output();
    output
        .ok()
        .filter(|output| output.status.success())
        .map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned())
        .unwrap_or_default()
}

/// The SHA-256 of this program, of the `quorusd` and `quorus` that it uses, and of the programs with which
/// single nodes begin.
pub fn programs(this: &Path, first: &BTreeMap<u64, PathBuf>) -> BTreeMap<String, String> {
    let paths = [this.to_owned()].into_iter().chain(["quorusd", "quorus"].into_iter().flat_map(installed));
    let hash = |path: PathBuf| Some((path.file_name()?.to_string_lossy().into_owned(), sha256(&path).ok()?));
    let of_nodes = first.iter().filter_map(|(node, path)| Some((format!("the first quorusd of node {node}"), sha256(path).ok()?)));
    paths.filter_map(hash).chain(of_nodes).collect()
}

fn sha256(path: &Path) -> anyhow::Result<String> {
    let (mut file, mut hash, mut buffer) = (fs::File::open(path)?, Sha256::new(), vec![0; 1 << 16]);
    loop {
        let length = file.read(&mut buffer)?;
        if length == 0 {
            return Ok(HEXLOWER.encode(&hash.finalize()));
        }
        hash.update(&buffer[..length]);
    }
}

/// Completes `setup.json`, which the workload has begun. All other evidence must be written before.
pub fn complete_setup(folder: &Folder, title: &str, about: &About, began_us: u64, healed_us: u64, exported_us: u64) -> anyhow::Result<()> {
    let path = folder.file("setup.json");
    let mut setup: Setup = match fs::read_to_string(&path) {
        Ok(text) => serde_json::from_str(&text).with_context(|| format!("reading {}", path.display()))?,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Setup::default(),
        Err(error) => return Err(error).with_context(|| format!("reading {}", path.display())),
    };
    title.clone_into(&mut setup.title);
    setup.seed = about.seed;
    setup.commit.clone_from(&about.git_sha);
    let or = |value: u64, default: u64| if value == 0 { default } else { value };
    setup.lease_ms = or(setup.lease_ms, LEASE_MS);
    setup.clock_bound_ms = or(setup.clock_bound_ms, CLOCK_BOUND_MS);
    setup.healed_us = healed_us;
    setup.exported_us = exported_us;
    setup.end_within_us = about.game_day.end_within_seconds.saturating_mul(1_000_000);
    // The nodes are built together with this program, so they have the same profile.
    setup.release_build = !cfg!(debug_assertions);
    if setup.wall_at_zero_ms == 0 {
        setup.wall_at_zero_ms = wall_at_zero_ms();
    }
    setup.shared = !about.target.is_empty();
    for (name, least) in &about.game_day.expects {
        setup.expects.entry(name.clone()).or_insert(*least);
    }
    // Also an experiment without demands proves nothing if none of its faults hit work.
    let faults = fs::read_to_string(folder.file("nemesis.jsonl")).unwrap_or_default();
    if faults.lines().filter_map(|line| serde_json::from_str::<Fault>(line).ok()).any(|fault| fault.at_us >= began_us) {
        setup.expects.entry("faults".to_owned()).or_insert(1);
    }
    (setup.files, setup.sizes) = Default::default();
    folder.write_json("setup.json", &setup)?;
    folder.seal(folder.files_of_evidence()?)
}

/// The wall time at which the monotonic clock was 0.
fn wall_at_zero_ms() -> i64 {
    chrono::Utc::now().timestamp_millis() - i64::try_from(quorus_sdk::monotonic_us() / 1_000).unwrap_or(0)
}

/// Adds the experiment's own faults to `nemesis.jsonl`, and removes those that were over before the game day.
pub fn complete_faults(folder: &Folder, journal: Option<&Journal>, began_us: u64) -> anyhow::Result<()> {
    let path = folder.file("nemesis.jsonl");
    let text = fs::read_to_string(&path).unwrap_or_default();
    let read = |line: &str| serde_json::from_str::<Fault>(line).ok();
    let present: BTreeSet<u64> = text.lines().filter_map(read).filter(|fault| fault.at_us >= began_us).map(|fault| fault.id).collect();
    let mut kept: String =
        text.lines().filter(|line| read(line).is_none_or(|fault| present.contains(&fault.id))).flat_map(|line| [line, "\n"]).collect();
    for fault in journal.map(|journal| own_faults::of(journal, wall_at_zero_ms())).unwrap_or_default() {
        kept.push_str(&serde_json::to_string(&fault)?);
        kept.push('\n');
    }
    fs::write(&path, kept).with_context(|| format!("writing {}", path.display()))?;
    sort_lines(&path, "at_us")
}

/// Copies the records of faults and of measured figures, and the logs of the nodes, from the cluster's folder into the results.
pub fn gather_faults_and_logs(cluster: &Path, folder: &Folder) -> anyhow::Result<()> {
    for path in files_below(cluster, 3) {
        if let Some(name) = ["nemesis.jsonl", FIGURES].into_iter().find(|name| path.ends_with(name)) {
            append(&path, &folder.file(name))?;
        } else if let Some(node) = node_of_log(&path) {
            let target = folder.file("nodes").join(node);
            fs::create_dir_all(&target).with_context(|| format!("creating {}", target.display()))?;
            append(&path, &target.join("log"))?;
        }
    }
    sort_lines(&folder.file("nemesis.jsonl"), "at_us")
}

/// The same, and also the ledgers of the workers and the operations of other clients.
pub fn gather(cluster: &Path, folder: &Folder) -> anyhow::Result<()> {
    gather_faults_and_logs(cluster, folder)?;
    for path in files_below(cluster, 3) {
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        if name == overload::RECORD {
            append_operations(&path, &folder.file("history.jsonl"))?;
        } else if name.contains("ledger") && name.ends_with(".jsonl") {
            append(&path, &folder.file("ledger.jsonl"))?;
        }
    }
    sort_lines(&folder.file("ledger.jsonl"), "mono_us")
}

/// Appends operations of other clients, unless they were appended before. They get new ids.
fn append_operations(from: &Path, to: &Path) -> anyhow::Result<()> {
    let read = |path: &Path| fs::read_to_string(path).with_context(|| format!("reading {}", path.display()));
    let operations = |text: &str| text.lines().map(serde_json::from_str::<Operation>).collect::<Result<Vec<_>, _>>();
    let mut text = if to.exists() { read(to)? } else { String::new() };
    let known = operations(&text)?;
    let last = known.iter().map(|operation| operation.id).max().unwrap_or(0);
    let known: BTreeSet<(&str, u64)> = known.iter().map(|operation| (operation.client.as_str(), operation.invoked_us)).collect();
    let new = operations(&read(from)?)?.into_iter().filter(|operation| !known.contains(&(operation.client.as_str(), operation.invoked_us)));
    for (id, operation) in (last + 1..).zip(new) {
        text.push_str(&serde_json::to_string(&Operation { id, ..operation })?);
        text.push('\n');
    }
    fs::write(to, text).with_context(|| format!("writing {}", to.display()))
}

/// Copies the folder of a cluster that violated an invariant. Returns false if it is too large.
pub fn keep_data(cluster: &Path, folder: &Folder) -> anyhow::Result<bool> {
    // The backing folder of a simulated disk has the same files as the node's data folder.
    let is_behind = |path: &PathBuf| path.components().any(|part| part.as_os_str().to_string_lossy().starts_with("backing-"));
    let files: Vec<PathBuf> = files_below(cluster, 8).into_iter().filter(|path| !is_behind(path)).collect();
    let size: u64 = files.iter().filter_map(|path| fs::metadata(path).ok()).map(|data| data.len()).sum();
    if size > DATA_MAX {
        return Ok(false);
    }
    for path in files {
        let target = folder.file("data").join(path.strip_prefix(cluster)?);
        if let Some(parent) = target.parent() {
            fs::create_dir_all(parent)?;
        }
        // The nodes are still running, so a file may have disappeared. The other files are still
        // useful.
        let _ = fs::copy(&path, &target);
    }
    Ok(true)
}

/// The node's number if the path is a node's log: `node-3.log`, `node-3/log` or `3.log`.
pub(super) fn node_of_log(path: &Path) -> Option<String> {
    let name = path.file_name()?.to_string_lossy();
    let stem = match name.strip_suffix(".log") {
        Some(stem) => stem.to_owned(),
        None if name == "log" => path.parent()?.file_name()?.to_string_lossy().into_owned(),
        None => return None,
    };
    let number = stem.strip_prefix("node-").unwrap_or(&stem);
    // `000012.log` belongs to a node's database.
    number.parse::<u64>().ok().map(|number| number.to_string()).filter(|plain| plain == number)
}

/// Regular files in a folder and its subfolders down to `depth`, sorted by name.
pub(super) fn files_below(folder: &Path, depth: usize) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(folder) else { return Vec::new() };
    let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    paths.sort();
    let mut files = Vec::new();
    for path in paths {
        match fs::symlink_metadata(&path) {
            Ok(data) if data.is_dir() && depth > 0 => files.extend(files_below(&path, depth - 1)),
            Ok(data) if data.is_file() => files.push(path),
            _ => {}
        }
    }
    files
}

fn append(from: &Path, to: &Path) -> anyhow::Result<()> {
    let text = fs::read(from).with_context(|| format!("reading {}", from.display()))?;
    let mut file = fs::OpenOptions::new().create(true).append(true).open(to).with_context(|| format!("opening {}", to.display()))?;
    std::io::Write::write_all(&mut file, &text).with_context(|| format!("writing {}", to.display()))
}

/// Sorts JSON lines by a numeric field, and removes duplicates. An incomplete line is kept at the
/// end; the reader of the file reports it.
fn sort_lines(path: &Path, by: &str) -> anyhow::Result<()> {
    let Ok(text) = fs::read_to_string(path) else { return Ok(()) };
    let key = |line: &str| serde_json::from_str::<Value>(line).ok().and_then(|value| value[by].as_u64()).unwrap_or(u64::MAX);
    let mut lines: Vec<(u64, &str)> = text.lines().filter(|line| !line.trim().is_empty()).map(|line| (key(line), line)).collect();
    lines.sort();
    lines.dedup();
    let sorted: String = lines.iter().flat_map(|(_, line)| [*line, "\n"]).collect();
    fs::write(path, sorted).with_context(|| format!("writing {}", path.display()))
}

#[cfg(test)]
mod tests {
    use quorus_check::record::Call;

    use super::*;

    #[test]
    fn what_others_left_is_gathered_sorted_and_once() {
        let temporary = tempfile::tempdir().unwrap();
        let (cluster, results) = (temporary.path().join("c"), Folder::create(temporary.path().join("r")).unwrap());
        fs::create_dir_all(cluster.join("node-2")).unwrap();
        fs::write(cluster.join("nemesis.jsonl"), "{\"at_us\":1}\n").unwrap();
        fs::write(cluster.join("node-1.log"), "one\n").unwrap();
        fs::write(cluster.join("node-2/log"), "two\n").unwrap();
        fs::write(cluster.join("worker-1.log"), "no\n").unwrap();
        fs::write(cluster.join("node-2/000011.log"), "a part of its database\n").unwrap();
        fs::create_dir_all(cluster.join("backing-2")).unwrap();
        fs::write(cluster.join("backing-2/data"), "once is enough").unwrap();
        fs::write(cluster.join("ledger-1.jsonl"), "{\"mono_us\":5}\n{\"mono_us\":9}\n").unwrap();
        fs::write(cluster.join("ledger-2.jsonl"), "{\"mono_us\":7}\n").unwrap();
        fs::write(results.file("ledger.jsonl"), "{\"mono_us\":9}\n").unwrap();
        let asked = |id: u64, client: &str| {
            let call = Call::Get { run_id: "r".to_owned(), stale: false };
            serde_json::to_string(&Operation { id, client: client.to_owned(), call, invoked_us: 3, ended_us: None, ending: None }).unwrap()
                + "\n"
        };
        fs::write(results.file("history.jsonl"), asked(7, "client-1")).unwrap();
        fs::write(cluster.join(overload::RECORD), asked(1, "overload-1") + &asked(2, "overload-2")).unwrap();
        gather(&cluster, &results).unwrap();
        append_operations(&cluster.join(overload::RECORD), &results.file("history.jsonl")).unwrap();
        let read = |name: &str| fs::read_to_string(results.file(name)).unwrap();
        assert_eq!(read("history.jsonl"), asked(7, "client-1") + &asked(8, "overload-1") + &asked(9, "overload-2"));
        assert_eq!(read("ledger.jsonl"), "{\"mono_us\":5}\n{\"mono_us\":7}\n{\"mono_us\":9}\n");
        assert_eq!((read("nodes/1/log"), read("nodes/2/log")), ("one\n".into(), "two\n".into()));
        assert!(!results.file("nodes/11").exists());
        assert_eq!(read("nemesis.jsonl"), "{\"at_us\":1}\n");
        assert!(keep_data(&cluster, &results).unwrap());
        assert_eq!(read("data/node-2/log"), "two\n");
        assert!(!results.file("data/backing-2").exists());
    }

    #[test]
    fn the_faults_of_earlier_days_are_left_out() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = Folder::create(temporary.path()).unwrap();
        let line = |id: u64, at_us: u64| serde_json::json!({"id": id, "kind": "kill", "targets": [], "phase": "installed", "at_us": at_us});
        folder.write_lines("nemesis.jsonl", &[line(1, 10), line(2, 20), line(2, 60), line(3, 70)]).unwrap();
        folder.write_json("setup.json", &Setup::default()).unwrap();
        complete_faults(&folder, None, 50).unwrap();
        assert_eq!(folder.read().unwrap().faults.iter().map(|fault| fault.id).collect::<Vec<_>>(), [2, 2, 3]);
    }

    #[test]
    fn the_setup_keeps_what_the_workload_wrote_and_gets_the_rest() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = Folder::create(temporary.path()).unwrap();
        folder.write_json("setup.json", &Setup { lease_ms: 5_000, wall_at_zero_ms: 7, ..Setup::default() }).unwrap();
        let mut about = About { seed: 9, git_sha: "abc".into(), ..About::default() };
        about.game_day.expects.insert("kill".into(), 2);
        complete_setup(&folder, "t", &about, 0, 100, 200).unwrap();
        let setup = folder.read().unwrap().setup;
        assert_eq!((setup.lease_ms, setup.clock_bound_ms, setup.wall_at_zero_ms), (5_000, 500, 7));
        assert_eq!((setup.seed, setup.healed_us, setup.exported_us, setup.expects["kill"]), (9, 100, 200, 2));
    }
}
