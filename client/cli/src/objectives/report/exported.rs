//! Reads the runs of a report from exports: files of `quorus runs export`, and those that nodes write before they remove
//! a run.
//!
//! Exports may overlap. Of several copies of a run, the one with the most events counts.

use std::{
    collections::{BTreeSet, HashMap},
    fs::{self, File},
    io::{self, BufRead, BufReader},
    path::Path,
};

use quorus_proto::time::millis;
use quorus_sdk::v1::{Run, RunParent, RunRepair, RunStatus};
use quorus_text::EventCounter;
use quorus_views::report::Period;
use serde_json::Value;

use crate::base::Failure;

/// The runs that were read so far.
#[derive(Debug)]
pub(super) struct Exported {
    period: Period,
    /// The complete runs that started in the period, by uid.
    runs: HashMap<String, Run>,
    /// The uids of the runs of the period of which a copy lacks its last line.
    begun: BTreeSet<String>,
    /// The earliest start of a run, also outside of the period.
    pub(super) first_start: Option<i64>,
}

impl Exported {
    pub(super) fn new(period: Period) -> Self {
        Self { period, runs: HashMap::new(), begun: BTreeSet::new(), first_start: None }
    }

    /// Reads a file, all `.jsonl` files in and below a folder, or stdin for `-`.
    pub(super) fn read_argument(&mut self, argument: &str) -> Result<(), Failure> {
        if argument == "-" {
            return self.read(io::stdin().lock(), "stdin");
        }
        if self.read_path(Path::new(argument))? == 0 {
            return Err(Failure::error(format!("there is no .jsonl file in or below `{argument}`")));
        }
        Ok(())
    }

    /// Returns how many files were read.
    fn read_path(&mut self, path: &Path) -> Result<usize, Failure> {
        let name = format!("`{}`", path.display());
        let failed = |error: io::Error| Failure::error(format!("can't read {name}: {error}"));
        if !path.is_dir() {
            self.read(BufReader::new(File::open(path).map_err(failed)?), &name)?;
            return Ok(1);
        }
        let mut files = 0;
        for entry in fs::read_dir(path).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            // Links to folders are not followed, because they can form a circle.
            if entry.file_type().map_err(failed)?.is_dir() || entry.path().extension().is_some_and(|extension| extension == "jsonl") {
                files += self.read_path(&entry.path())?;
            }
        }
        Ok(files)
    }

    pub(super) fn read(&mut self, mut lines: impl BufRead, name: &str) -> Result<(), Failure> {
        let mut open: Option<(Run, EventCounter)> = None;
        let (mut line, mut number) = (Vec::new(), 0_u64);
        loop {
            line.clear();
            if lines.read_until(b'\n', &mut line).map_err(|error| Failure::error(format!("can't read {name}: {error}")))? == 0 {
                return Ok(());
            }
            number += 1;
            let wrong =
                || Failure::error(format!("line {number} of {name} is not that of an export")).hint("`quorus runs export` writes exports");
            let value: Value = match serde_json::from_slice(&line) {
                Ok(value) => value,
                Err(_) if line.trim_ascii().is_empty() => continue,
                // An export that was interrupted ends within a line. Its last run counts as incomplete.
                Err(error) if error.is_eof() && !line.ends_with(b"\n") && open.is_some() => return Ok(()),
                Err(_) => return Err(wrong()),
            };
            let is_of = |run: &Run| value["run_uid"].as_str() == Some(run.run_uid.as_str());
            match (value["type"].as_str(), &mut open) {
                (Some("run"), _) => {
                    let run = run_of(&value["run"]).ok_or_else(wrong)?;
                    self.begin(&run);
                    open = Some((run, EventCounter::default()));
                }
                (Some("event"), Some((run, counter))) if is_of(run) => counter.add_exported(&value["event"]),
                (Some("end"), Some((run, counter))) if is_of(run) => {
                    self.end(Run { counts: Some(counter.counts), ..std::mem::take(run) });
                    open = None;
                }
                (Some("event" | "end"), _) => {
                    return Err(Failure::error(format!("line {number} of {name} does not follow the other lines of its run"))
                        .hint("a report needs the lines of each run in the order in which they were exported"));
                }
                _ => return Err(wrong()),
            }
        }
    }

    fn begin(&mut self, run: &Run) {
        let started = millis(run.started_at.unwrap_or_default());
        self.first_start = Some(self.first_start.map_or(started, |first| first.min(started)));
        if self.period.contains(started) {
            self.begun.insert(run.run_uid.clone());
        }
    }

    fn end(&mut self, run: Run) {
        if self.begun.remove(&run.run_uid) && self.runs.get(&run.run_uid).is_none_or(|known| known.sequence < run.sequence) {
            self.runs.insert(run.run_uid.clone(), run);
        }
    }

    /// How many runs of the period have no complete copy.
    pub(super) fn incomplete(&self) -> usize {
        self.begun.iter().filter(|uid| !self.runs.contains_key(*uid)).count()
    }

    /// The runs in the order of lists, so that sums are rounded as they are for a cluster.
    pub(super) fn into_runs(self) -> Vec<Run> {
        let mut runs: Vec<Run> = self.runs.into_values().collect();
        let started = |run: &Run| run.started_at.map(millis);
        runs.sort_by(|one, other| started(other).cmp(&started(one)).then_with(|| one.run_uid.cmp(&other.run_uid)));
        runs
    }
}

/// The fields of an exported run that a report needs. `None` if it is no run.
fn run_of(run: &Value) -> Option<Run> {
    let text = |field: &str| run[field].as_str().map(str::to_owned);
    let members = |field: &str| run[field].as_object().into_iter().flatten();
    let failure_type = |repair: &Value| repair["failure_type"].as_str().unwrap_or_default().to_owned();
    let repairs = run["repairs"].as_array().into_iter().flatten();
    Some(Run {
        namespace: text("namespace")?,
        run_id: text("run_id").unwrap_or_default(),
        parent: run["parent"].is_object().then(RunParent::default),
        repaired: run["repaired"].as_bool().unwrap_or(false),
        repairs: repairs.map(|repair| RunRepair { failure_type: failure_type(repair), ..RunRepair::default() }).collect(),
        run_uid: text("run_uid")?,
        workflow: text("workflow")?,
        status: RunStatus::from_str_name(&format!("RUN_STATUS_{}", text("status")?.to_uppercase())).unwrap_or_default().into(),
        started_at: Some(text("started_at")?.parse().ok()?),
        ended_at: text("ended_at").map(|time| time.parse()).transpose().ok()?,
        sequence: run["sequence"].as_u64()?,
        dry_run: run["dry_run"].as_bool().unwrap_or(false),
        labels: members("labels").filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned()))).collect(),
        usage: members("usage").filter_map(|(unit, amount)| Some((unit.clone(), amount.as_f64()?))).collect(),
        ..Run::default()
    })
}
