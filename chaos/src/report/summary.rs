//! What a reader needs first, in words: the verdict, what was broken on purpose, what that did to the runs, and what to do
//! next. The report and the terminal both show it. Commands and names are in backticks.
//!
//! Invariant: a game day that was not judged has no figures, so that no zero looks like a result.

mod advice;

use std::collections::BTreeMap;

use quorus_check::{Impact, record::Fault};

use super::{
    material::Material,
    series::{self, Band},
    words::{count, number, span},
};

/// How many entries of a list are named.
const NAMED_MAX: usize = 4;

/// The first screen of a report.
#[derive(Clone, Debug)]
pub struct Summary {
    /// As [`Material::verdict`] names it.
    pub verdict: &'static str,
    /// The verdict in a sentence or two.
    pub headline: String,
    /// What is violated, and what is unknown.
    pub reasons: Vec<String>,
    /// The faults.
    pub broken: Vec<String>,
    /// What they did to the runs.
    pub figures: Vec<Figure>,
    /// What to do next.
    pub next: Vec<String>,
}

/// A number with its meaning.
#[derive(Clone, Debug)]
pub struct Figure {
    /// Such as `3`.
    pub value: String,
    /// Such as `runs failed`.
    pub name: &'static str,
    /// Which ones, or how they were counted.
    pub note: String,
}

impl Summary {
    /// Sums up a results folder.
    pub fn of(material: &Material) -> Self {
        let impact = material.judged.as_ref().map(|_| Impact::of(&material.evidence));
        let violations = material.violated().filter_map(|one| {
            let first = one.violations.first()?;
            let run = if first.run.is_empty() { String::new() } else { format!(", in run {}", first.run) };
            let more = if one.violated > 1 { format!(", and {} more", number(one.violated - 1)) } else { String::new() };
            Some(format!("{}: {}{run}{more}", one.id, first.summary))
        });
        Self {
            verdict: material.verdict(),
            headline: headline(material, impact.as_ref()),
            reasons: violations.chain(material.failed_probe()).chain(material.reasons().into_iter().map(str::to_owned)).collect(),
            broken: broken(material),
            figures: impact.as_ref().filter(|impact| impact.runs > 0).map(|impact| figures(material, impact)).unwrap_or_default(),
            next: advice::of(material, impact.as_ref()),
        }
    }
}

fn headline(material: &Material, impact: Option<&Impact>) -> String {
    let forbids_failures = material.evidence.setup.own_runs.is_some() && !material.about.game_day.expects.contains_key("max.runs.failed");
    let failed = impact.filter(|_| forbids_failures).map_or(0, |impact| impact.failed.len() as u64);
    let promises: Vec<String> = material.broken_promises().map(|one| format!("{} ({})", one.id, one.title)).collect();
    match material.verdict() {
        "valid" if material.evidence.setup.own_runs.is_some() => {
            "The selected runs stayed within the limits of the experiment. Only their histories were checked, not what their steps did to other systems."
        }
        "valid" => "All promises of Quorus that this game day checked held, during the faults and after them.",
        "violated" if promises.is_empty() && failed > 0 => return format!("{} failed.", count(failed, "run", "runs")),
        "violated" if promises.is_empty() => "A limit of the experiment was exceeded.",
        "violated" => return format!("A promise was broken: {}.", promises.join("; ")),
        "deviated" => "The hypothesis held before the faults, but not after them or during them.",
        "none" => "No run was judged, because this game day was a dry run, had no cluster, or selected no runs.",
        _ => "Nothing was proven.",
    }
    .to_owned()
}

fn broken(material: &Material) -> Vec<String> {
    let bands = series::bands(&material.evidence);
    let bands: Vec<&Band> = bands.iter().filter(|band| band.state != "skipped").collect();
    if bands.len() > NAMED_MAX {
        let mut kinds: BTreeMap<&str, u64> = BTreeMap::new();
        bands.iter().for_each(|band| *kinds.entry(&band.kind).or_default() += 1);
        let kinds: Vec<String> = kinds.iter().map(|(kind, times)| format!("{kind} ({times})")).collect();
        return vec![format!("{} faults: {}", bands.len(), kinds.join(", "))];
    }
    if !bands.is_empty() {
        return bands.into_iter().map(fault).collect();
    }
    let Some(journal) = &material.journal else { return Vec::new() };
    // In a dry run, an action has no output.
    let actions = journal.run.iter().filter(|run| run.activity["type"] == "action" && !(run.done() && run.output.is_null()));
    // If the runs could not be read, only the journal has the faults.
    let marked: Vec<String> =
        actions.clone().filter_map(|run| Some(format!("{}: {}", run.name(), run.activity["fault"].as_str()?))).collect();
    if !marked.is_empty() {
        return marked;
    }
    match some(actions.map(|run| run.name().to_owned())) {
        None => vec!["Nothing: no action was carried out.".to_owned()],
        Some(actions) => vec![format!("No fault is on record. These actions were carried out: {actions}")],
    }
}

fn fault(band: &Band) -> String {
    let targets = some(band.targets.iter().cloned()).unwrap_or_default();
    let mut words = if band.kind == Fault::OWN { format!("{}: {targets}", band.note) } else { format!("{} of {targets}", band.kind) };
    // 0 is the group of the cluster itself.
    let shards = band.led_shards.iter().filter(|shard| **shard > 0).count() as u64;
    if shards > 0 {
        words.push_str(&format!(", the leader of {}", count(shards, "shard", "shards")));
    }
    if let Some(to_us) = band.to_us {
        let lasted = span(to_us.saturating_sub(band.from_us));
        words.push_str(&if band.kind == Fault::OWN { format!(" (the action took {lasted})") } else { format!(", for {lasted}") });
    }
    if band.state != "in force" {
        words.push_str(". It may not have taken effect");
    }
    words
}

fn figures(material: &Material, impact: &Impact) -> Vec<Figure> {
    let is_own = material.evidence.setup.own_runs.is_some();
    let figure = |value: u64, (one, many), note: String| Figure { value: number(value), name: if value == 1 { one } else { many }, note };
    let statuses = impact.statuses.iter().map(|(status, runs)| format!("{} {}", number(*runs), status.replace('_', " ")));
    let failed = match some(impact.failed.iter().map(|(id, failure)| format!("{id} ({failure})"))) {
        None => "none needs attention either".to_owned(),
        Some(runs) if is_own => runs,
        Some(_) => "the workload lets runs fail on purpose; I8 compares each end with its plan".to_owned(),
    };
    let steps = impact.repeated_steps.iter().map(|(step, runs)| format!("{step} in {}", count(*runs, "run", "runs")));
    let repeated = match some(steps) {
        None if is_own => "no step had a second attempt after one that may have had an effect".to_owned(),
        None => "no attempt was lost".to_owned(),
        Some(steps) if is_own => steps,
        Some(_) => "a step began again after a lost attempt, or an attempt began twice; I5 checks that a fault explains each".to_owned(),
    };
    let hits_workers = material.evidence.faults.iter().any(|fault| fault.kind.starts_with("worker-"));
    let hit =
        if hits_workers { "in progress during a fault; for that of a worker, with an attempt there" } else { "in progress during a fault" };
    let (pause, what) = match &impact.pause {
        Some(pause) => (span(pause.us), pause.what.clone()),
        None => ("–".to_owned(), "no wait was seen during the faults".to_owned()),
    };
    let items = some(impact.failed_items.iter().map(|(id, item)| format!("{item} of {id}"))).filter(|_| is_own);
    let items = items.map(|items| figure(impact.failed_items.len() as u64, ("item failed", "items failed"), items));
    [
        figure(impact.runs, ("run", "runs"), statuses.collect::<Vec<_>>().join(", ")),
        figure(impact.hit, ("was hit", "were hit"), hit.to_owned()),
        figure(impact.failed.len() as u64, ("failed", "failed"), failed),
        figure(impact.repeated, ("repeated a step", "repeated a step"), repeated),
        Figure { value: pause, name: "longest pause", note: what },
    ]
    .into_iter()
    .chain(items)
    .collect()
}

/// The first entries with commas, and how many more there are. None if there are none.
fn some(entries: impl Iterator<Item = String>) -> Option<String> {
    let entries: Vec<String> = entries.collect();
    let (named, more) = entries.split_at(entries.len().min(NAMED_MAX));
    let more = if more.is_empty() { String::new() } else { format!(", and {} more", number(more.len() as u64)) };
    (!named.is_empty()).then(|| named.join(", ") + &more)
}
