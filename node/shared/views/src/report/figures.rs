//! Adds up runs: for each group and for all together, in two periods. A run belongs to the period in which it started.

use std::collections::{BTreeMap, BTreeSet};

use quorus_proto::{
    time::millis,
    v1::{Run, RunCounts, RunStatus},
};

use super::{POLL_LABEL, Results, is_redrive, period::Period};

/// The label that says how many minutes a person would need for the work of one run.
pub const MANUAL_MINUTES: &str = "manual_minutes";

/// What the runs of a group have in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum By {
    Workflow,
    Label(String),
}

impl By {
    pub fn parse(text: &str) -> Result<Self, String> {
        match text.strip_prefix("label.") {
            Some(name) if !name.is_empty() => Ok(Self::Label(name.to_owned())),
            None if text == "workflow" => Ok(Self::Workflow),
            _ => Err("expected `workflow`, or `label.NAME` as in label.team".to_owned()),
        }
    }
}

/// The sums over some runs. A redrive adds what it has used and done, but is no run. Neither is a poll, except for its own workflow.
#[derive(Debug, Default)]
pub struct Figures {
    pub runs: u64,
    pub ended: u64,
    pub results: Results,
    pub usage: BTreeMap<String, f64>,
    /// The usage of the runs that have items.
    usage_with_items: BTreeMap<String, f64>,
    pub counts: RunCounts,
    /// `None` if no run has the label [`MANUAL_MINUTES`].
    pub minutes_saved: Option<f64>,
}

impl Figures {
    fn add(&mut self, run: &Run, is_run: bool, manual_minutes: Option<f64>) {
        let (counts, succeeded) = (run.counts.unwrap_or_default(), run.status() == RunStatus::Succeeded);
        for (unit, amount) in &run.usage {
            *self.usage.entry(unit.clone()).or_default() += amount;
            if counts.items > 0 {
                *self.usage_with_items.entry(unit.clone()).or_default() += amount;
            }
        }
        self.counts.items += counts.items;
        self.counts.preemptions += counts.preemptions;
        self.counts.repairs += counts.repairs;
        self.counts.denied_steps += counts.denied_steps;
        if !is_run {
            return;
        }
        self.runs += 1;
        self.ended += u64::from(run.ended_at.is_some());
        self.results.add(run);
        if let Some(minutes) = manual_minutes {
            *self.minutes_saved.get_or_insert(0.0) += if succeeded { minutes } else { 0.0 };
        }
    }

    /// The number of runs that have succeeded, also after a repair.
    pub fn succeeded(&self) -> u64 {
        self.results.good + self.results.repaired
    }

    pub fn per_run(&self, unit: &str) -> Option<f64> {
        self.usage.get(unit).filter(|_| self.runs > 0).map(|used| used / self.runs as f64)
    }

    pub fn per_item(&self, unit: &str) -> Option<f64> {
        Some(self.usage_with_items.get(unit)? / self.counts.items as f64)
    }
}

/// The figures of a period, and those of the period before.
#[derive(Debug, Default)]
pub struct Compared {
    pub current: Figures,
    pub previous: Figures,
}

/// The figures of all groups.
#[derive(Debug)]
pub struct Report {
    pub by: By,
    pub current: Period,
    pub previous: Period,
    /// The runs without the label are in the group `None`.
    pub groups: BTreeMap<Option<String>, Compared>,
    pub total: Compared,
    /// The workflows of the runs whose label [`MANUAL_MINUTES`] is no number.
    pub bad_minutes: BTreeSet<String>,
    /// The polls of triggers in this period.
    pub polls: usize,
}

impl Report {
    pub fn new(by: By, current: Period) -> Self {
        let (groups, total, bad_minutes) = Default::default();
        Self { by, current, previous: current.previous(), groups, total, bad_minutes, polls: 0 }
    }

    /// Both periods together.
    pub fn whole(&self) -> Period {
        Period { since: self.previous.since, until: self.current.until }
    }

    /// Adds a run, unless it is a dry run or belongs to neither period.
    pub fn add(&mut self, run: &Run) {
        let started = millis(run.started_at.unwrap_or_default());
        if run.dry_run || !self.whole().contains(started) {
            return;
        }
        let label = run.labels.get(MANUAL_MINUTES);
        let minutes = label.and_then(|text| text.parse::<f64>().ok()).filter(|minutes| minutes.is_finite() && *minutes >= 0.0);
        if label.is_some() && minutes.is_none() {
            self.bad_minutes.insert(run.workflow.clone());
        }
        let name = match &self.by {
            By::Workflow => Some(run.workflow.clone()),
            By::Label(name) => run.labels.get(name).cloned(),
        };
        let is_current = self.current.contains(started);
        let is_poll = run.labels.contains_key(POLL_LABEL);
        self.polls += usize::from(is_poll && is_current);
        for (compared, counts_polls) in [(self.groups.entry(name).or_default(), self.by == By::Workflow), (&mut self.total, false)] {
            let figures = if is_current { &mut compared.current } else { &mut compared.previous };
            figures.add(run, !is_redrive(run) && (counts_polls || !is_poll), minutes);
        }
    }
}
