//! Reads the parts of a results folder that a report needs. Missing files are allowed, so that an
//! interrupted game day has a report, too.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::Context as _;
use quorus_check::record::{Evidence, folder::Folder};
use quorus_proto::v1::EventType;
use quorus_sdk::{LedgerEntry, LedgerEvent};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;

use crate::experiment::{Journal, day::collect::About, journal::SteadyState};

/// The content of a results folder.
#[derive(Debug, Default)]
pub struct Material {
    /// The recorded evidence.
    pub evidence: Evidence,
    /// The verdicts; None if nothing was judged.
    pub judged: Option<Judged>,
    /// The journal of the experiment; None if it was not carried out.
    pub journal: Option<Journal>,
    /// The file of the experiment.
    pub experiment: Value,
    /// How the results were produced.
    pub about: About,
    /// The content of `coverage.json`; null if there is none.
    pub coverage: Value,
}

/// The content of `results.json`. All fields are optional, so that results of older and newer
/// checkers can be shown.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Judged {
    /// `valid`, `violated` or `unknown`.
    pub verdict: String,
    /// Why the verdict is unknown.
    pub reasons: Vec<String>,
    /// The result of each invariant.
    pub invariants: Vec<Invariant>,
    /// Counts of what the experiment did and observed.
    pub coverage: Value,
}

/// The result of one invariant.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Invariant {
    /// Such as `I7`.
    pub id: String,
    /// The invariant in a few words.
    pub title: String,
    /// The verdict: `valid`, `violated`, `unknown`, `not_applicable` or `not_checked`.
    pub verdict: String,
    /// Why the verdict is unknown or not applicable.
    pub reason: String,
    /// How many facts were examined.
    pub checked: u64,
    /// How many facts were excused, by cause.
    pub excused: std::collections::BTreeMap<String, u64>,
    /// How many violations there are.
    pub violated: u64,
    /// The first violations.
    pub violations: Vec<Counterexample>,
}

/// A violation with its evidence.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Counterexample {
    /// What is wrong, in one sentence.
    pub summary: String,
    /// The run in which the violation was found.
    pub run: String,
    /// The step in which the violation was found.
    pub step: String,
    /// The facts that show the violation.
    pub evidence: Vec<Testimony>,
}

/// One fact with its source.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Testimony {
    /// Time in microseconds of the experiment's clock.
    pub at_us: i64,
    /// The source of the fact.
    pub who: String,
    /// A sentence that states the fact.
    pub said: String,
}

impl Material {
    /// Reads a results folder.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        anyhow::ensure!(path.is_dir(), "{} is no folder; give a results folder, as `quorus-chaos run` makes it", path.display());
        let folder = Folder::open(path);
        let mut evidence = if folder.file("setup.json").is_file() { folder.read()? } else { Evidence::default() };
        if let Some(own) = &evidence.setup.own_runs {
            evidence.ledger = attempts_of_histories(&evidence, own.began_us);
        }
        let harness: Vec<String> = fs::read_to_string(folder.file("harness.jsonl"))
            .unwrap_or_default()
            .lines()
            .filter_map(|line| serde_json::from_str(line).ok())
            .collect();
        Ok(Self {
            evidence: Evidence { harness_errors: harness, ..evidence },
            judged: optional(&folder, "results.json")?,
            journal: optional(&folder, "journal.json")?,
            experiment: optional(&folder, "experiment.json")?.unwrap_or_default(),
            about: optional(&folder, "about.json")?.unwrap_or_default(),
            coverage: optional(&folder, "coverage.json")?.unwrap_or_default(),
        })
    }

    /// The verdict at the top of the page: `valid`, `violated`, `unknown`, `deviated` or `none`.
    pub fn verdict(&self) -> &'static str {
        let judged = self.judged.as_ref().map(|judged| judged.verdict.to_ascii_lowercase());
        let deviated = self.journal.as_ref().is_some_and(|journal| journal.deviated);
        match judged.as_deref() {
            Some("violated") => "violated",
            _ if deviated => "deviated",
            Some("valid") if self.evidence.harness_errors.is_empty() => "valid",
            Some(_) => "unknown",
            None if self.evidence.harness_errors.is_empty() && self.journal.is_some() => "none",
            None => "unknown",
        }
    }

    /// The violated invariants.
    pub fn violated(&self) -> impl Iterator<Item = &Invariant> {
        self.judged.iter().flat_map(|judged| &judged.invariants).filter(|one| one.verdict == "violated")
    }

    /// The same without I18, which has the limits of the experiment.
    pub fn broken_promises(&self) -> impl Iterator<Item = &Invariant> {
        self.violated().filter(|one| one.id != "I18")
    }

    /// The first probe of the hypothesis that failed, with its answer.
    pub fn failed_probe(&self) -> Option<String> {
        let states = &self.journal.as_ref()?.steady_states;
        let trouble = states.before.iter().chain(&states.after).chain(&states.during).find_map(SteadyState::trouble);
        trouble.filter(|_| self.verdict() != "valid")
    }

    /// Why the verdict is unknown, without duplicates.
    pub fn reasons(&self) -> Vec<&str> {
        let mut reasons: Vec<&str> = Vec::new();
        let judged = self.judged.iter().flat_map(|judged| &judged.reasons);
        for reason in judged.chain(&self.evidence.harness_errors) {
            if !reasons.iter().any(|known| known.contains(reason.as_str())) {
                reasons.push(reason);
            }
        }
        reasons
    }

    /// Title of the experiment, else of the setup.
    pub fn title(&self) -> &str {
        self.experiment["title"].as_str().filter(|title| !title.is_empty()).unwrap_or(&self.evidence.setup.title)
    }

    /// Descriptions of the violations, by the run that each concerns.
    pub fn violations(&self) -> BTreeMap<&str, Vec<String>> {
        let mut violations: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for invariant in self.violated() {
            for violation in invariant.violations.iter().filter(|violation| !violation.run.is_empty()) {
                violations.entry(&violation.run).or_default().push(format!("{}: {}", invariant.id, violation.summary));
            }
        }
        violations
    }
}

/// Own runs have no ledger. So that their attempts can be drawn, this makes its lines from the histories, from `began_us` on.
fn attempts_of_histories(evidence: &Evidence, began_us: u64) -> Vec<LedgerEntry> {
    let mut lines = Vec::new();
    for run in evidence.histories().into_values() {
        let mut grants = BTreeMap::new();
        for told in &run.events {
            let event = match told.r#type() {
                EventType::StepLeased => LedgerEvent::Begin,
                EventType::AttemptEnded => LedgerEvent::End,
                _ => continue,
            };
            let grant = *grants.entry((&told.step, told.attempt)).or_insert(told);
            let wall_us = told.time.map_or(0, |time| time.seconds * 1_000_000 + i64::from(time.nanos) / 1_000);
            lines.push(LedgerEntry {
                event,
                namespace: run.namespace.clone(),
                run_id: run.run_id.clone(),
                run_uid: run.run_uid.clone(),
                step: told.step.clone(),
                attempt: told.attempt,
                token: grant.token,
                worker: grant.worker.clone(),
                time_ms: 0,
                mono_us: u64::try_from(wall_us - evidence.setup.wall_at_zero_ms * 1_000).unwrap_or(0),
                input_sha256: String::new(),
                output_sha256: String::new(),
                outcome: told.outcome.clone(),
            });
        }
    }
    lines.retain(|line| line.mono_us >= began_us);
    lines
}

fn optional<T: DeserializeOwned>(folder: &Folder, name: &str) -> anyhow::Result<Option<T>> {
    let path = folder.file(name);
    match fs::read(&path) {
        Ok(bytes) => serde_json::from_slice(&bytes).map(Some).with_context(|| format!("reading {}", path.display())),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("reading {}", path.display())),
    }
}
