//! Tries single services. Each try has a new mark, which reaches the receiver only if the service works.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use anyhow::{anyhow, ensure};
use futures::future::{join, join3, try_join_all};
use quorus_rules::RunHash;
use quorus_sdk::v1::{EventType, HistoryEvent};
use serde_json::json;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};

use super::{
    LastCheck,
    calls::{NAMESPACE, insist},
};

/// Posts the mark in its input. It can be the workflow of a poll.
const POSTS: &str = "unrecorded-last-check";
/// The same under a limit.
const LIMITED: &str = "unrecorded-last-check-limited";
/// Has an `http` step for each node. Workers take turns.
const SPREADS: &str = "unrecorded-last-check-spreads";
/// The notifier reports its runs.
const FAILS: &str = "unrecorded-last-check-fails";
/// The trigger follows its runs.
const ENDS: &str = "unrecorded-last-check-ends";
/// The name of the limit, of the notifier, and of the trigger that follows runs.
const STANDING: &str = "last-check";
/// The name of the schedule, and of the trigger that polls. They exist only during a try.
const PASSING: &str = "last-check-passing";

/// After this time another run is started, because a leader may not have had the definitions yet.
const ARRIVES_WITHIN: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_millis(50);

pub(super) struct Probes<'a> {
    pub(super) check: &'a LastCheck<'a>,
    pub(super) marks: AtomicU64,
}

impl Probes<'_> {
    /// Kind, name and spec of the definitions, in stages. Each stage needs those before it.
    fn definitions(&self) -> Vec<Vec<(&'static str, &'static str, String)>> {
        let url = format!("url: '{}/last-check'", self.check.receiver);
        let http = format!("http: {{{url}, body: {{mark: '${{input.mark}}'}}, allow_private: true}}");
        let spread: Vec<String> = (0..self.check.site.nodes()).map(|number| format!("{{id: post_{number}, {http}}}")).collect();
        let mut first = vec![
            ("Workflow", POSTS, format!("steps: [{{id: post, {http}}}], output: {{events: []}}")),
            ("Workflow", SPREADS, format!("steps: [{}]", spread.join(", "))),
        ];
        first.extend([
            ("Workflow", FAILS, "steps: [{id: give_up, fail: {message: planned}}]".to_owned()),
            ("Workflow", ENDS, "steps: [{id: nothing, set: 1}]".to_owned()),
            ("Limit", STANDING, format!("concurrency: 1, namespaces: [{NAMESPACE}]")),
            ("Notifier", STANDING, format!("on: [failed], match: \"run.workflow == '{FAILS}'\", to: [{{http: {{{url}}}}}]")),
        ]);
        // The second run has the id of the first one, so it is in the same shard.
        let start = format!("workflow: {POSTS}, run_id: '${{event.body.run_id}}', on_reuse: allow, input: '${{event.body.input}}'");
        let second = vec![
            ("Workflow", LIMITED, format!("steps: [{{id: post, {http}, limits: [{STANDING}]}}]")),
            ("Trigger", STANDING, format!("after: {{workflows: [{ENDS}]}}, start: {{{start}}}")),
        ];
        vec![first, second]
    }

    pub(super) async fn prepare(&self) -> anyhow::Result<()> {
        for stage in self.definitions() {
            let calls: Vec<_> = stage.iter().map(|(kind, name, spec)| self.check.apply(kind, name, spec)).collect();
            try_join_all(calls).await?;
        }
        Ok(())
    }

    pub(super) async fn clean_up(&self) -> anyhow::Result<()> {
        for stage in self.definitions().into_iter().rev() {
            let calls: Vec<_> = stage.iter().map(|(kind, name, _)| self.check.delete(kind, name)).collect();
            try_join_all(calls).await?;
        }
        Ok(())
    }

    fn mark(&self) -> String {
        format!("last-check-{}-mark", self.marks.fetch_add(1, Ordering::Relaxed))
    }

    async fn arrival(&self, mark: &str) -> anyhow::Result<()> {
        let until = Instant::now() + ARRIVES_WITHIN;
        while !(self.check.has_received)(mark) {
            ensure!(Instant::now() < until, "the receiver has not got {mark}");
            sleep(LOOK_EVERY).await;
        }
        Ok(())
    }

    /// Starts a run whose id is its mark, and waits for the mark.
    async fn run(&self, place: usize, workflow: &str, mark: String) -> anyhow::Result<String> {
        self.check.start(place, workflow, &mark, &json!({"mark": mark})).await?;
        self.arrival(&mark).await?;
        Ok(mark)
    }

    /// Starts a run through one node, and reads it there.
    pub(super) async fn start_at(&self, place: usize) -> anyhow::Result<()> {
        insist(|| async { self.check.history(place, &self.run(place, POSTS, self.mark()).await?).await.map(drop) }).await
    }

    /// Starts runs until each of these nodes has executed an `http` step.
    pub(super) async fn workers(&self, nodes: &BTreeSet<u64>) -> Vec<(u64, anyhow::Result<()>)> {
        let missing = Mutex::new(nodes.clone());
        let tried = insist(|| async {
            let run_id = self.run(0, SPREADS, self.mark()).await?;
            let mut events: Vec<HistoryEvent> = Vec::new();
            while !events.iter().any(|event| event.r#type() == EventType::RunEnded) {
                sleep(6 * LOOK_EVERY).await;
                events = self.check.history(0, &run_id).await?;
            }
            missing.lock().await.retain(|node| !has_executed(&events, *node));
            if missing.lock().await.is_empty() {
                return Ok(());
            }
            sleep(Duration::from_secs(1)).await;
            Err(anyhow!("it has completed no step of run {run_id}, nor of those before it"))
        });
        let why = tried.await.err().map(|error| format!("{error:#}")).unwrap_or_default();
        let missing = missing.lock().await;
        nodes.iter().map(|node| (*node, if missing.contains(node) { Err(anyhow!("{why}")) } else { Ok(()) })).collect()
    }

    /// Tries the leader of group 0, or of one of `count` shards. The results have the order of [`super::Role::services`].
    pub(super) async fn leader(&self, shard: u32, count: u32) -> Vec<anyhow::Result<()>> {
        if shard > 0 {
            let mark = || loop {
                let mark = self.mark();
                if RunHash::of(NAMESPACE, &mark).shard(count) == shard {
                    break mark;
                }
            };
            let (notifier, trigger) = join(insist(|| self.run(0, FAILS, mark())), insist(|| self.run(0, ENDS, mark()))).await;
            return vec![notifier.map(drop), trigger.map(drop)];
        }
        let poll = |run: &str| format!("poll: {{{run}, every: 2s}}, event_id: '${{event.body.mark}}', start: {{workflow: {ENDS}}}");
        let schedule = self.passing("Schedule", |run| format!("every: 1s, run: {{{run}}}"));
        let (schedule, poll, limit) = join3(schedule, self.passing("Trigger", poll), insist(|| self.run(0, LIMITED, self.mark()))).await;
        vec![schedule, poll, limit.map(drop)]
    }

    /// Applies a definition that starts runs by itself, and deletes it after the first one.
    async fn passing(&self, kind: &str, spec: fn(&str) -> String) -> anyhow::Result<()> {
        let mark = self.mark();
        self.check.apply(kind, PASSING, &spec(&format!("workflow: {POSTS}, input: {{mark: {mark}}}"))).await?;
        let arrived = insist(|| self.arrival(&mark)).await;
        self.check.delete(kind, PASSING).await.and(arrived)
    }
}

fn has_executed(events: &[HistoryEvent], node: u64) -> bool {
    let mut grants =
        events.iter().filter(|event| event.r#type() == EventType::StepLeased && event.worker == format!("node-{node}/builtin"));
    grants.any(|grant| events.iter().any(|end| end.outcome == "succeeded" && end.step == grant.step && end.attempt == grant.attempt))
}
