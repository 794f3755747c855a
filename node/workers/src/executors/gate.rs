//! `gate` steps: query metrics until a condition has held for a given time. Guards are the
//! opposite: they query until the condition was broken for a given time.
//!
//! All queries of a step are sent at once ([`query`]), again and again. The engine's [`GateJudge`]
//! decides what their answers mean. Checkpoints store how long the condition has held, so that
//! another node can continue from there. The time in which no node sends queries does not count.

mod prometheus;
mod query;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorus_engine::{GateJudge, GateLook, GateRules, GateVerdict, metric_values};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;

use self::query::{Query, QueryError, QuerySpec};
use super::{
    Services,
    attempt::{Attempt, Ending, Fault, Stop, cancelled, payload, released, succeeded},
};

/// The task type of `gate` steps.
pub(super) const TASK_TYPE: &str = "quorus.gate";

/// The request of a `gate` step.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct GateRequest {
    queries: BTreeMap<String, QuerySpec>,
    #[serde(default)]
    single: bool,
    condition: String,
    #[serde(default)]
    fail_if: Option<String>,
    #[serde(default)]
    constants: BTreeMap<String, serde_json::Value>,
    #[serde(default)]
    of_run: BTreeMap<String, serde_json::Value>,
    interval_ms: u64,
    #[serde(default)]
    hold_for_ms: u64,
    #[serde(default)]
    no_data: NoData,
    #[serde(default)]
    guard: bool,
    #[serde(default)]
    breach_for_ms: u64,
}

/// What to do if a query returns no data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum NoData {
    #[default]
    Wait,
    Fail,
}

/// Progress is stored when it has grown by this, or by a quarter of the time that the step asks
/// for, whichever is less.
const KEEP_EVERY: Duration = Duration::from_secs(10);
/// How many warnings are stored, and returned in the output.
const WARNINGS_MAX: usize = 10;
/// Stands for the other warnings. It is sorted after them, because they begin with "query".
const MORE_WARNINGS: &str = "there were more warnings, which are left out";

/// The checkpoint for the next attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct GateCheckpoint {
    /// How long the condition has held without a break, in milliseconds. For a guard: how long it
    /// was broken.
    ms: u64,
    /// Warnings in the answers of Prometheus during that time.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    warnings: BTreeSet<String>,
}

/// Executes an attempt of a `gate` step.
pub(super) async fn execute(services: &Services, attempt: &Attempt) -> Ending {
    let mut gate = match Gate::new(attempt) {
        Ok(gate) => gate,
        Err(fault) => return fault.ending(),
    };
    loop {
        let looked = tokio::select! {
            biased;
            stop = attempt.stopped() => return gate.stopped(&stop),
            looked = gate.look(services, attempt) => looked,
        };
        if let Some(ending) = looked {
            return ending;
        }
        tokio::select! {
            biased;
            stop = attempt.stopped() => return gate.stopped(&stop),
            () = tokio::time::sleep(gate.judge.rules().interval) => {}
        }
    }
}

struct Gate {
    queries: BTreeMap<String, Query>,
    judge: GateJudge,
    began: Instant,
    /// Warnings in the answers during the time for which the condition has held.
    warnings: BTreeSet<String>,
    /// Log lines about the last answers. They are only written when they change.
    said: BTreeSet<String>,
    /// The log line with the last measurement. The same holds for it.
    measured: String,
    checkpoint: GateCheckpoint,
}

impl Gate {
    fn new(attempt: &Attempt) -> Result<Self, Fault> {
        let request: GateRequest = attempt.request()?;
        let millis = Duration::from_millis;
        let rules = GateRules {
            interval: millis(request.interval_ms.max(1)),
            hold_for: millis(if request.guard { request.breach_for_ms } else { request.hold_for_ms }),
            guard: request.guard,
            no_data_fails: request.no_data == NoData::Fail,
        };
        let mut queries = BTreeMap::new();
        for (name, spec) in request.queries {
            queries.insert(name, Query::new(spec, attempt)?);
        }
        let names: Vec<&str> = queries.keys().map(String::as_str).collect();
        let names = (!request.single).then_some(names.as_slice());
        let checkpoint: GateCheckpoint = attempt.last_checkpoint().unwrap_or_default();
        let judge = GateJudge::new(
            rules,
            names,
            &request.condition,
            request.fail_if.as_deref(),
            &request.constants,
            &request.of_run,
            millis(checkpoint.ms),
        )
        .map_err(Fault::invalid)?;
        Ok(Self {
            queries,
            judge,
            began: Instant::now(),
            warnings: checkpoint.warnings.clone(),
            said: BTreeSet::new(),
            measured: String::new(),
            checkpoint,
        })
    }

    /// Sends all queries once. Returns the result of the attempt if the answers decide it.
    async fn look(&mut self, services: &Services, attempt: &Attempt) -> Option<Ending> {
        let asked = self.queries.iter().map(|(name, query)| async move { (name.clone(), query.ask(services).await) });
        let answers = futures::future::join_all(asked).await;
        attempt.progress();
        let (mut look, mut warnings, mut measured) = (GateLook::default(), BTreeSet::new(), Vec::new());
        for (name, answer) in answers {
            let value = match answer {
                Ok(answer) => {
                    warnings.extend(answer.warnings.iter().map(|warning| format!("query `{name}`: {warning}")));
                    measured.push(answer.value.map_or_else(|| format!("query `{name}` has no data"), |value| format!("{name} = {value}")));
                    answer.value
                }
                Err(QueryError::Retryable(why)) => {
                    let why = format!("query `{name}`: {why}");
                    measured.push(why.clone());
                    look.error = Some(why);
                    None
                }
                Err(QueryError::Final(fault)) => return Some(fault.about(&format!("query `{name}`")).ending()),
            };
            look.values.insert(name, value);
        }
        shorten(&mut warnings);
        self.say(attempt, measured.join(", "), warnings.iter().map(|warning| format!("partial data: {warning}")).collect());
        if !self.judge.is_counting() {
            self.warnings.clear();
        }
        self.warnings.extend(warnings);
        shorten(&mut self.warnings);
        let values = look.values.iter().filter_map(|(name, value)| Some((name.clone(), (*value)?))).collect();
        match self.judge.look(self.began.elapsed(), look) {
            GateVerdict::GoOn => {
                self.keep(attempt);
                None
            }
            GateVerdict::Passed => Some(succeeded(&self.seen(&values))),
            GateVerdict::Failed(failure) => Some(Fault::of(&failure).details(&self.seen(&values)).ending()),
        }
    }

    /// Writes log lines about what is new since the last answers.
    fn say(&mut self, attempt: &Attempt, measured: String, remarks: BTreeSet<String>) {
        if measured != self.measured {
            attempt.print(&measured);
            self.measured = measured;
        }
        remarks.difference(&self.said).for_each(|remark| attempt.log(remark));
        self.said = remarks;
    }

    /// The output: the last values, and the warnings during the time that counts.
    fn seen(&self, values: &BTreeMap<String, f64>) -> Value {
        let mut seen = json!({"values": metric_values(values)});
        if !self.warnings.is_empty() {
            seen["warnings"] = json!(self.warnings);
        }
        seen
    }

    /// Stores progress in a checkpoint when it is lost, and at intervals while it grows. Each
    /// checkpoint is a commit, so not every change is stored.
    fn keep(&mut self, attempt: &Attempt) {
        let now = self.progress();
        let grown = Duration::from_millis(now.ms.saturating_sub(self.checkpoint.ms));
        let keep_every = (self.judge.rules().hold_for / 4).clamp(Duration::from_millis(1), KEEP_EVERY);
        if now.ms < self.checkpoint.ms || grown >= keep_every {
            attempt.send_checkpoint(&now);
            self.checkpoint = now;
        }
    }

    fn progress(&self) -> GateCheckpoint {
        let ms = u64::try_from(self.judge.progress().as_millis()).unwrap_or(u64::MAX);
        let warnings = if ms == 0 { BTreeSet::new() } else { self.warnings.clone() };
        GateCheckpoint { ms, warnings }
    }

    fn stopped(&self, stop: &Stop) -> Ending {
        match stop {
            Stop::Draining { .. } => released(Some(payload(&self.progress()))),
            // Queries change nothing in the outside world.
            Stop::Cancelled { .. } | Stop::LeaseLost => cancelled(true),
        }
    }
}

fn shorten(warnings: &mut BTreeSet<String>) {
    if let Some(first_left_out) = warnings.iter().nth(WARNINGS_MAX).cloned() {
        warnings.retain(|warning| *warning < first_left_out);
        warnings.insert(MORE_WARNINGS.to_owned());
    }
}

#[cfg(test)]
mod tests;
