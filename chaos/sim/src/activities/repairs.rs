//! An operator repairs runs that have failed or ended, one by one or in bulk.
//!
//! Each request is sent again when the run could take it a second time. I11 judges that it counts once, I8 what the run comes to,
//! and I7 what is compensated on the way.

use std::{collections::BTreeSet, sync::Arc};

use anyhow::{Context as _, bail};
use futures::future::try_join_all;
use parking_lot::Mutex;
use quorus_check::record::{Call, Concurrency, Prediction, Shape, StepShape};
use quorus_sdk::{
    TaskContext, TaskError, WorkerBuilder,
    v1::{
        self,
        RunStatus::{self, Cancelled, Failed, NeedsAttention, Succeeded},
    },
};
use quorus_workload::tasks::LedgerWriter;
use serde_json::{Value, json};

use self::Repair::{Compensate, Migrate, Restart, Retry, Skip};
use super::{Activity, Asked, Caller, Driver, shape, step, workflow};
use crate::{plan::Target, scene::Scene, story::Story};

/// A workflow whose step `deploy` fails until the cause is removed.
struct Broken {
    name: &'static str,
    /// Further fields of the workflow.
    fields: &'static str,
    /// The type of the task that compensates the first step.
    undo: &'static str,
    /// What its runs come to without a repair.
    status: RunStatus,
}

const HELD: Broken = Broken { name: "repair-held", fields: "on_failure: hold,", undo: "work", status: NeedsAttention };
const UNDONE: Broken = Broken { name: "repair-undone", fields: "concurrency: {key: repairs, limit: 1},", undo: "work", status: Failed };
const STUCK: Broken = Broken { name: "repair-stuck", fields: "", undo: "broken", status: NeedsAttention };

/// The repairs of a run, each with the status that follows. The cause of the failure is removed before the first one that is to succeed.
const CASES: [(Broken, &[(Repair, RunStatus)]); 5] = [
    (HELD, &[(Retry, NeedsAttention), (Retry, Succeeded), (Compensate, Cancelled)]),
    (HELD, &[(Skip("deploy"), Succeeded), (Restart("reserve"), Succeeded)]),
    (UNDONE, &[(Retry, Succeeded), (Compensate, Cancelled)]),
    (HELD, &[(Restart("prepare"), NeedsAttention), (Compensate, Failed)]),
    (STUCK, &[(Retry, NeedsAttention), (Skip("reserve:compensate"), Failed)]),
];

pub(super) fn new(_: &Scene, _: &Story) -> Arc<dyn Activity> {
    Arc::new(Repairs::default())
}

#[derive(Default)]
struct Repairs {
    /// The ids of the runs whose tasks no longer fail.
    mended: Mutex<BTreeSet<String>>,
}

impl Activity for Repairs {
    fn definitions(&self) -> Vec<String> {
        let define = |Broken { name, fields, undo, .. }| {
            let task = |kind: &str| format!("task: {{type: {kind}}}, with: {{{}}}", if kind == "work" { "ms: 300" } else { "" });
            let (work, broken, undo) = (task("work"), task("broken"), task(undo));
            let inside = format!(
                "{{id: prepare, {work}, compensate: {{{work}}}}}, {{id: deploy, needs: [prepare], {broken}, compensate: {{{work}}}}}"
            );
            let steps =
                format!("{{id: reserve, {work}, compensate: {{{undo}}}}}, {{id: change, needs: [reserve], group: {{steps: [{inside}]}}}}");
            workflow(name, &format!("{fields} steps: [{steps}, {{id: announce, needs: [change], set: 1}}]"))
        };
        [HELD, UNDONE, STUCK].map(define).into()
    }

    fn shapes(&self) -> Vec<Shape> {
        let task = |path, within: &str, needs| StepShape { compensated: true, within: within.to_owned(), ..step(path, "task", needs) };
        let steps = vec![
            task("reserve", "", &[]),
            step("change", "group", &["reserve"]),
            task("prepare", "change", &[]),
            task("deploy", "change", &["prepare"]),
            step("announce", "set", &["change"]),
        ];
        let of = |broken: Broken| shape(broken.name, steps.clone(), broken.status.as_str_name());
        vec![of(HELD), of(STUCK), Shape { concurrency: Some(Concurrency { limit: 1, on_conflict: "queue".to_owned() }), ..of(UNDONE) }]
    }

    fn register(self: Arc<Self>, worker: WorkerBuilder, _: &LedgerWriter) -> WorkerBuilder {
        worker.register("broken", move |context: TaskContext| {
            let is_mended = self.mended.lock().contains(&context.task().run_id);
            std::future::ready(if is_mended {
                Ok(Value::Null)
            } else {
                Err(TaskError::failed("Planned", "it needs a repair").non_retryable())
            })
        })
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            let first = caller.dice().index(CASES.len());
            spread(&caller, 15, |number| self.play(&caller, number, &CASES[(first + number) % CASES.len()])).await
        })
    }
}

impl Repairs {
    /// Some cases have two runs. These are repaired at the same time, as by a command with a filter.
    async fn play(&self, caller: &Caller, number: usize, (broken, repairs): &(Broken, &[(Repair, RunStatus)])) -> anyhow::Result<()> {
        let mut runs = Vec::new();
        for copy in 0..if number.is_multiple_of(4) { 2 } else { 1 } {
            let id = format!("{}-{number}-{copy}", broken.name);
            done(caller.start(broken.name, &id, json!({})).await, "start", &id)?;
            runs.extend(comes_to(caller, &id, broken.status).await?);
        }
        for (turn, &(repair, status)) in repairs.iter().enumerate() {
            runs.retain(|run| caller.goes_on() || run.status() == NeedsAttention);
            let mut then = Prediction::of(status);
            if let Skip(step) = repair {
                then.steps.insert(step.to_owned(), v1::StepStatus::Skipped.as_str_name().to_owned());
            } else if status == Succeeded {
                then.steps.insert("deploy".to_owned(), v1::StepStatus::Succeeded.as_str_name().to_owned());
                self.mended.lock().extend(runs.iter().map(|run| run.run_id.clone()));
            }
            let then = &then;
            let one = |run: v1::Run| async move {
                caller.cue(Target::Leader(run.shard));
                repair.send(caller, &run.run_id, turn, then).await?;
                let after = comes_to(caller, &run.run_id, status).await?;
                repair.send(caller, &run.run_id, turn, then).await?;
                anyhow::Ok(after)
            };
            runs = try_join_all(runs.into_iter().map(one)).await?.into_iter().flatten().collect();
        }
        Ok(())
    }
}

/// A repair with its step or its version.
#[derive(Clone, Copy)]
pub(super) enum Repair {
    Retry,
    RetryWithJournal,
    Restart(&'static str),
    Skip(&'static str),
    Compensate,
    Migrate(u64),
}

impl Repair {
    /// Sends the request until it is acknowledged. With the same `turn`, it is the same request.
    pub(super) async fn send(self, caller: &Caller, id: &str, turn: usize, then: &Prediction) -> anyhow::Result<()> {
        let (kind, step) = match self {
            Retry | Self::RetryWithJournal => ("retry", ""),
            Restart(step) => ("restart", step),
            Skip(step) => ("skip", step),
            Compensate => ("compensate", ""),
            Migrate(_) => ("migrate", ""),
        };
        let (client, reason) = (&caller.client, format!("repair-{turn}"));
        let send = || async {
            let (run_id, step, request_id, reason) = (id.to_owned(), step.to_owned(), reason.clone(), reason.clone());
            match self {
                Retry => client.retry_run(v1::RetryRunRequest { run_id, request_id, reason, ..Default::default() }).await,
                Self::RetryWithJournal => {
                    client.retry_run(v1::RetryRunRequest { run_id, request_id, reason, keep_journal: true, ..Default::default() }).await
                }
                Restart(_) => client.restart_run(v1::RestartRunRequest { run_id, step, request_id, reason, ..Default::default() }).await,
                Skip(_) => client.skip_step(v1::SkipStepRequest { run_id, step, request_id, reason, ..Default::default() }).await,
                Compensate => client.compensate_run(v1::CompensateRunRequest { run_id, request_id, reason, ..Default::default() }).await,
                Migrate(workflow_version) => {
                    let request = v1::MigrateRunRequest { run_id, workflow_version, request_id, reason, ..Default::default() };
                    client.migrate_run(request).await.map(|answer| answer.run.unwrap_or_default())
                }
            }
        };
        let call = Call::Repair {
            run_id: id.to_owned(),
            repair: kind.to_owned(),
            step: step.to_owned(),
            reason: reason.clone(),
            then: then.clone(),
        };
        done(caller.ask_until_known(call, send).await, kind, id).map(drop)
    }
}

/// The answer to a call that may not be refused.
pub(super) fn done(asked: Asked<v1::Run>, what: &str, id: &str) -> anyhow::Result<v1::Run> {
    match asked {
        Asked::Done(run) => Ok(run),
        other => bail!("the request to {what} {id} ended as {other:?}"),
    }
}

/// Waits until a run ends or needs attention. With another status than this one, it is given up, and I8 judges the cause.
pub(super) async fn comes_to(caller: &Caller, id: &str, status: RunStatus) -> anyhow::Result<Option<v1::Run>> {
    let run = caller.wait_until(id, |run| run.status() == NeedsAttention).await.with_context(|| format!("{id} is gone"))?;
    if run.status() != status && run.ended_at.is_none() {
        let request = v1::TerminateRunRequest { run_id: id.to_owned(), ..Default::default() };
        caller.ask_until_known(Call::Terminate { run_id: id.to_owned() }, || caller.client.terminate_run(request.clone())).await;
    }
    Ok(Some(run).filter(|run| run.status() == status))
}

/// Begins a case in the first half of each period of the faults, whether the earlier ones have ended or not.
pub(super) async fn spread<F: Future<Output = anyhow::Result<()>>>(
    caller: &Caller,
    period_s: u64,
    case: impl Fn(usize) -> F,
) -> anyhow::Result<()> {
    let mut dice = caller.dice();
    let delayed = (0..(caller.left().as_secs() + period_s / 2) / period_s).map(|number| {
        let (ms, case) = (number * period_s * 1000 + dice.between(0, period_s * 500), case(number as usize));
        async move {
            tokio::time::sleep(std::time::Duration::from_millis(ms)).await;
            case.await
        }
    });
    try_join_all(delayed).await.map(drop)
}
