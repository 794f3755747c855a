//! Runs that need an operator. Each case has a workflow, and a function that does what the operator would.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use anyhow::{Context as _, bail};
use futures::{FutureExt as _, future::try_join_all};
use parking_lot::Mutex;
use quorus_check::record::{Answer, Call, Shape, StepShape};
use quorus_sdk::{TaskContext, TaskError, WorkerBuilder, content_digest, v1};
use quorus_workload::{tasks::LedgerWriter, wire::answer_of};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{await_fault, expect};
use crate::{
    activities::{Activity, Asked, Caller, Driver, shape, start_request, step, workflow},
    features::{Feature, restore},
    scene::Scene,
    story::Story,
};

/// Each case begins once in so many seconds.
const ROUND_S: u64 = 60;
/// By how much the budget of 1 is raised. Each attempt uses 2.
const RAISE: f64 = 100.0;

const WORKFLOWS: [(&str, &str); 8] = [
    (
        "metered",
        "budget: {unit: usd, limit: 1}, expect: {within: 1s}, steps: [\
         {id: spend, task: {type: spend, pools: [{queue: unserved, max_wait: 1s}, {queue: default}]}, point_of_no_return: true, \
          retry: {jitter: none}}, \
         {id: then, needs: [spend], task: {type: work}, with: {ms: 50}}]",
    ),
    ("lettered", "steps: [{id: each, for_each: {in: [1, 2], max_failures: 2, steps: [{id: item, task: {type: second-run}}]}}]"),
    ("greeted", "steps: [{id: hello, signal: {name: hello}}, {id: rest, needs: [hello], wait: {for: 8s}}]"),
    ("rehearsed", "steps: [{id: change, task: {type: work}, with: {ms: 50}}]"),
    ("parked", "steps: [{id: begin, set: 1}]"),
    (
        "countersigned",
        "steps: [{id: sign, approval: {approvers: [signer], required: 2, input_schema: {properties: {ticket: {default: 0}}}}, timeout: 3d}]",
    ),
    (
        "withdrawn",
        "sequential: true, defaults: {container: {image: bank, profiles: [all]}}, \
         templates: {ask: {steps: [{id: confirm, task: {type: quorus.container}, with: {profiles: [own]}, retry: {max_attempts: 1}, \
          errors: [{if: 'true', type: Refused}]}]}}, \
         steps: [{id: book, workflow: {name: booked, compensate_child: true}}, {id: tries, retry: {max_attempts: 2}, use: ask}]",
    ),
    (
        "booked",
        "templates: {free: {sequential: true, steps: [{id: refund, task: {type: work}, with: '${input}'}, {id: release, task: {type: work}, with: '${input}'}]}}, \
         steps: [{id: seat, task: {type: work}, with: {ms: 50}, compensate: {use: free, with: {ms: '${self.with.ms}'}}}]",
    ),
];

pub(in crate::activities) fn new(_: &Scene, story: &Story) -> Arc<dyn Activity> {
    Arc::new(Runs { story: story.clone(), checkpointed: Mutex::default() })
}

struct Runs {
    story: Story,
    /// The uids of the runs whose checkpoint was acknowledged.
    checkpointed: Mutex<BTreeSet<String>>,
}

impl Activity for Runs {
    fn definitions(&self) -> Vec<String> {
        WORKFLOWS.map(|(name, spec)| workflow(name, spec)).into()
    }

    fn shapes(&self) -> Vec<Shape> {
        let steps = [
            vec![step("spend", "task", &[]), step("then", "task", &["spend"])],
            vec![step("each", "for_each", &[]), step("each[].item", "task", &[])],
            vec![step("hello", "signal", &[]), step("rest", "wait", &["hello"])],
            vec![step("change", "task", &[])],
            vec![step("begin", "set", &[])],
            vec![step("sign", "approval", &[])],
            vec![
                StepShape { compensated: true, ..step("book", "workflow", &[]) },
                step("tries", "group", &["book"]),
                StepShape { within: "tries".to_owned(), attempts_max: 1, ..step("tries-confirm", "task", &[]) },
            ],
            vec![StepShape { compensated: true, ..step("seat", "task", &[]) }],
        ];
        let status = |name: &str| if name == "withdrawn" { "RUN_STATUS_FAILED" } else { "RUN_STATUS_SUCCEEDED" };
        WORKFLOWS.iter().zip(steps).map(|((name, _), steps)| shape(name, steps, status(name))).collect()
    }

    fn register(self: Arc<Self>, worker: WorkerBuilder, _: &LedgerWriter) -> WorkerBuilder {
        let story = self.story.clone();
        let worker = worker.register("quorus.container", move |context| refuse_container(context, story.clone()));
        worker.register("spend", move |context: TaskContext| self.clone().spend(context)).register("second-run", fail_unless_redriven)
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            let (caller, left) = (&caller, caller.left());
            // Only once, because the lost copy of an earlier resume could end a later pause.
            let mut cases = vec![park(caller, "parked-0".to_owned()).boxed_local()];
            for round in 0..left.as_secs().div_ceil(ROUND_S) {
                cases.extend([
                    raise_budget(caller, format!("metered-{round}")).boxed_local(),
                    settle_items(caller, format!("lettered-{round}")).boxed_local(),
                    greet(caller, format!("greeted-{round}")).boxed_local(),
                    rehearse(caller, format!("dry-run-rehearsed-{round}")).boxed_local(),
                    withdraw(caller, format!("withdrawn-{round}")).boxed_local(),
                ]);
                // In a secure cluster only people can approve, and the simulation has no logins.
                if !caller.scene.features.has(Feature::Secure) {
                    cases.push(countersign(caller, format!("countersigned-{round}")).boxed_local());
                }
            }
            let mut dice = caller.dice();
            let delayed = cases
                .into_iter()
                .map(|case| sleep(left * dice.between(0, 60) as u32 / 100).then(move |()| await_fault(caller, left / 4)).then(|()| case));
            try_join_all(delayed).await.map(drop)
        })
    }
}

impl Runs {
    /// The first attempt stores a checkpoint and fails. A later one must get the checkpoint, and uses the budget up.
    async fn spend(self: Arc<Self>, context: TaskContext) -> Result<Value, TaskError> {
        let task = context.task();
        if task.attempt == 1 {
            if context.checkpoint(json!(task.run_id)).await.is_ok() {
                self.checkpointed.lock().insert(task.run_uid.clone());
            }
            return Err(TaskError::failed("Planned", "the first attempt fails").nothing_done());
        }
        // A restore may go back to a time before the checkpoint.
        if self.checkpointed.lock().contains(&task.run_uid) && !restore::has_begun() {
            let is_kept = context.last_checkpoint::<String>().as_ref() == Some(&task.run_id);
            expect(&self.story, is_kept, format_args!("the acknowledged checkpoint of {} is lost", task.run_id));
        }
        context.add_usage("usd", 2.0);
        Ok(Value::Null)
    }
}

async fn refuse_container(context: TaskContext, story: Story) -> Result<Value, TaskError> {
    let has_defaults = context.input::<Value>()? == json!({"image": "bank", "profiles": ["all", "own"]});
    expect(&story, has_defaults, format_args!("the container of {} lacks the defaults of its workflow", context.task().run_id));
    Err(TaskError::failed("Planned", "nothing was done").nothing_done())
}

async fn fail_unless_redriven(context: TaskContext) -> Result<Value, TaskError> {
    let is_first_run = context.task().run_id.starts_with("lettered-");
    if is_first_run { Err(TaskError::failed("Planned", "only a redrive succeeds").non_retryable()) } else { Ok(Value::Null) }
}

/// No call of these cases may be refused.
fn done<T>(asked: Asked<T>, what: &str, run_id: &str) -> anyhow::Result<T> {
    match asked {
        Asked::Done(answer) => Ok(answer),
        Asked::Refused(reason) => bail!("the {what} of {run_id} is refused: {reason}"),
        Asked::Unknown => bail!("the {what} of {run_id} has no answer"),
    }
}

async fn end_of(caller: &Caller, run_id: &str) -> anyhow::Result<v1::Run> {
    caller.wait_until(run_id, |_| false).await.with_context(|| format!("{run_id} is gone"))
}

fn start_call(start: &v1::StartRunRequest) -> Call {
    let v1::StartRunRequest { run_id, request_id, workflow, input, .. } = start.clone();
    Call::Start { run_id, request_id, workflow, input_sha256: content_digest(input.as_ref()), retried: false }
}

/// A run stops when its budget is used up. A raise counts once, although it is sent twice.
async fn raise_budget(caller: &Caller, id: String) -> anyhow::Result<()> {
    done(caller.start("metered", &id, json!({})).await, "start", &id)?;
    let spent = caller.wait_until(&id, |run| run.usage.contains_key("usd")).await.with_context(|| format!("{id} is gone"))?;
    let has_gone_on = spent.steps.iter().any(|step| step.step == "then" && step.started_at.is_some());
    expect(&caller.story, !has_gone_on, format_args!("{id} has begun a step without a budget"));
    if spent.ended_at.is_some() {
        return Ok(());
    }
    let request = v1::ResumeRunRequest { run_id: id.clone(), request_id: "raise".to_owned(), raise_budget: RAISE, ..Default::default() };
    let send = || async {
        caller.client.resume_run(request.clone()).await?;
        caller.client.resume_run(request.clone()).await
    };
    done(caller.ask_until_known(Call::Resume { run_id: id.clone() }, send).await, "resume", &id)?;
    let budget = end_of(caller, &id).await?.budget.unwrap_or_default();
    expect(&caller.story, (budget.limit - 1.0 - RAISE).abs() < 0.5, format_args!("after one raise, {id} has {budget:?}"));
    Ok(())
}

/// Of two failed items, one is redriven and one is discarded. The run must come to show both as settled.
async fn settle_items(caller: &Caller, id: String) -> anyhow::Result<()> {
    done(caller.start("lettered", &id, json!({})).await, "start", &id)?;
    if end_of(caller, &id).await?.status() != v1::RunStatus::Succeeded {
        return Ok(());
    }
    let redrive = v1::RedriveDeadLetterRequest { run_id: id.clone(), step: "each[0]".to_owned(), ..Default::default() };
    let call = Call::Redrive { run_id: id.clone(), step: redrive.step.clone() };
    let second = done(caller.ask_until_known(call, || caller.client.redrive_dead_letter(redrive.clone())).await, "redrive", &id)?;

    let reason = "not needed".to_owned();
    let discard = v1::DiscardDeadLetterRequest { run_id: id.clone(), step: "each[1]".to_owned(), reason, ..Default::default() };
    let send = || async {
        // An earlier try may have discarded it. The items show below whether one has.
        let answer = caller.client.discard_dead_letter(discard.clone()).await;
        answer.or_else(|error| if error.reason() == "NO_DEAD_LETTER" { Ok(()) } else { Err(error) })
    };
    let call = Call::Discard { run_id: id.clone(), reason: discard.reason.clone() };
    done(caller.record(call, u32::MAX, send, |()| Answer::default()).await, "discard", &id)?;

    let status = end_of(caller, &second.run_id).await?.status();
    expect(&caller.story, status == v1::RunStatus::Succeeded, format_args!("the redrive of {id} is {status:?}"));
    let request = v1::ListItemsRequest { run_id: id.clone(), step: "each".to_owned(), ..Default::default() };
    let items = caller.insist("items", || caller.client.list_items(request.clone())).await.items;
    let repairs: Vec<_> =
        items.into_iter().filter_map(|item| item.repair).map(|repair| (repair.redrive_run_id, repair.discarded)).collect();
    expect(&caller.story, repairs == [(second.run_id, false), (String::new(), true)], format_args!("the items of {id} have {repairs:?}"));
    Ok(())
}

/// A signal starts a run, which is watched from its second event on. A remark is sent before and after its end, and counts once.
async fn greet(caller: &Caller, id: String) -> anyhow::Result<()> {
    let (start, name) = (start_request("greeted", &id, &json!({})), "hello".to_owned());
    let calls = [start_call(&start), Call::Signal { run_id: id.clone(), signal: name.clone(), signal_id: id.clone() }];
    let request = v1::SignalWithStartRunRequest { start: Some(start), name, signal_id: id.clone(), payload: None };
    let send = || async { caller.client.signal_with_start_run(request.clone()).await.map(|answer| answer.run.unwrap_or_default()) };
    // The request is both a start and a signal. It is sent as each of them at the same time, and must count once.
    for asked in futures::future::join_all(calls.map(|call| caller.ask_until_known(call, send))).await {
        done(asked, "start", &id)?;
    }

    let text = "seen".to_owned();
    let remark = v1::AnnotateRunRequest { run_id: id.clone(), request_id: text.clone(), text: text.clone(), ..Default::default() };
    let annotate = || caller.client.annotate_run(remark.clone());
    done(caller.ask_until_known(Call::Annotate { run_id: id.clone(), text }, annotate).await, "remark", &id)?;
    let watch = || async {
        let mut watch = caller.client.watch_run(v1::WatchRunRequest { run_id: id.clone(), from_sequence: 2, ..Default::default() });
        let mut events = Vec::new();
        while let Some(part) = watch.next().await? {
            events.extend(part.events.iter().map(|event| (event.sequence, event.r#type())));
        }
        Ok(events)
    };
    let watched = caller.insist("watch", watch).await;
    let has_end = watched.iter().any(|(_, kind)| *kind == v1::EventType::RunEnded);
    let is_whole = has_end && watched.iter().zip(2..).all(|((sequence, _), expected)| *sequence == expected);
    expect(&caller.story, is_whole, format_args!("the watch of {id} gave {watched:?}"));
    caller.insist("repeated remark", annotate).await;
    Ok(())
}

/// A step that requires two approvals ends with the second one.
async fn countersign(caller: &Caller, id: String) -> anyhow::Result<()> {
    // A leader queues a run while it does not know whether the workflow is paused.
    if done(caller.start("countersigned", &id, json!({})).await, "start", &id)?.status() == v1::RunStatus::Queued {
        caller.wait_until(&id, |run| run.status() != v1::RunStatus::Queued).await;
    }
    for (subject, status) in [("ann", v1::RunStatus::Running), ("bob", v1::RunStatus::Succeeded)] {
        let (step, subject) = ("sign".to_owned(), subject.to_owned());
        let call = Call::Approve { run_id: id.clone(), step: step.clone(), subject: subject.clone(), approve: true };
        let principal = Some(v1::Principal { subject: subject.clone(), roles: vec!["signer".to_owned()], ..Default::default() });
        let values = (subject == "ann").then(|| crate::activities::caller::payload(&json!({"ticket": 7})));
        let request =
            v1::ApproveStepRequest { run_id: id.clone(), step, principal, values, request_id: subject.clone(), ..Default::default() };
        caller.pause(2_000).await;
        let run = done(caller.ask_until_known(call, || caller.client.approve_step(request.clone())).await, "approval", &id)?;
        expect(&caller.story, run.status() == status, format_args!("after the approval of {subject}, {id} is {:?}", run.status()));
        let values = run.steps.iter().find_map(|step| step.approval.as_ref()).map_or("", |approval| &approval.values);
        expect(&caller.story, values == r#"{"ticket":7}"#, format_args!("after the approval of {subject}, {id} has the values {values}"));
    }
    Ok(())
}

/// A group fails in both of its tries. Then the child run before it is compensated.
async fn withdraw(caller: &Caller, id: String) -> anyhow::Result<()> {
    done(caller.start("withdrawn", &id, json!({})).await, "start", &id)?;
    let run = end_of(caller, &id).await?;
    let child = run.steps.into_iter().find_map(|step| step.child).with_context(|| format!("{id} has no child"))?;
    let status = end_of(caller, &child.run_id).await?.status();
    expect(&caller.story, status == v1::RunStatus::Cancelled, format_args!("the compensated child of {id} is {status:?}"));
    Ok(())
}

/// A dry run executes no task.
async fn rehearse(caller: &Caller, id: String) -> anyhow::Result<()> {
    let start = start_request("rehearsed", &id, &json!({}));
    let send = || caller.client.start_dry_run(start.clone());
    done(caller.record(start_call(&start), u32::MAX, send, |answer| answer_of(answer.run.as_ref())).await, "start", &id)?;
    let run = end_of(caller, &id).await?;
    let has_begun = caller.story.look(|told| told.ledger.iter().any(|entry| entry.run_id == id));
    expect(&caller.story, run.dry_run && !has_begun, format_args!("{id} was a real run"));
    Ok(())
}

/// A run of a paused workflow waits until the workflow is resumed.
async fn park(caller: &Caller, id: String) -> anyhow::Result<()> {
    let pause = v1::PauseWorkflowRequest { name: "parked".to_owned(), ..Default::default() };
    let unconfirmed = caller.insist("pause", || caller.client.pause_workflow(pause.clone())).await.unconfirmed_shards;
    done(caller.start("parked", &id, json!({})).await, "start", &id)?;
    caller.pause(5_000).await;
    if let Some(run) = caller.get(&id).await.done().filter(|run| !unconfirmed.contains(&run.shard)) {
        expect(&caller.story, run.status() == v1::RunStatus::Queued, format_args!("{id} has begun while its workflow was paused"));
    }
    // The lost copy of the pause may arrive after a resume.
    let resume = v1::ResumeWorkflowRequest { name: pause.name, ..Default::default() };
    loop {
        let is_resumed = caller.client.resume_workflow(resume.clone()).await.is_ok();
        sleep(Duration::from_secs(2)).await;
        if is_resumed && caller.get(&id).await.done().is_some_and(|run| run.ended_at.is_some()) {
            return Ok(());
        }
    }
}
