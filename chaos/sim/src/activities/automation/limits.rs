//! Two runs at a time compete for a limit on concurrency and for a rate, and each opens a breaker. I24 judges them.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorus_chaos_base::random::Rng;
use quorus_check::record::{
    Evidence, Shape, StepShape,
    automation::{Limit, Rule, Span},
};
use serde_json::json;

use super::SUCCEEDED;
use crate::{
    activities::{Activity, Caller, Driver, document, shape, step, workflow},
    harvest,
    plan::Target,
    scene::Scene,
    story::Story,
    world::World,
};

const WORKFLOW: &str = "limited";
const STEPS: &str = "steps: [\
    {id: long, task: {type: work}, limits: [narrow], with: {ms: '${input.ms}'}}, \
    {id: short, task: {type: work}, limits: [narrow], with: {ms: 1200}}, \
    {id: one, task: {type: work}, limits: [paced], with: {ms: 0}}, \
    {id: two, task: {type: work}, limits: [paced], with: {ms: 0}}, \
    {id: shaky, task: {type: work}, limits: [fused], with: {ms: 0, fails: 1}, retry: {max_attempts: 6, initial_interval: 500ms, jitter: none}}]";
const TOKEN_EACH_MS: i64 = 4_500;
const OPEN_MS: i64 = 4_000;
/// No run starts later than this before the end of the faults, since it would only make the seed longer.
const LAST_START: Duration = Duration::from_secs(10);
const TERMS_EVERY_US: i64 = 1_000_000;

struct Limits {
    concurrency: usize,
    /// 0 if the concurrency does not adapt.
    min_concurrency: usize,
    burst: i64,
    terms: Mutex<Terms>,
}

#[derive(Default)]
struct Terms {
    read_us: i64,
    /// The sum of the highest terms of all shards, and of group 0.
    sum: u64,
    elections: Vec<Span>,
}

pub(crate) fn new(scene: &Scene, _: &Story) -> Arc<dyn Activity> {
    let mut dice = Rng::for_purpose(scene.seed, "sizes of limits");
    let (concurrency, burst) = (*dice.one_of(&[1, 1, 2]), *dice.one_of(&[1, 2]));
    Arc::new(Limits { concurrency, burst, min_concurrency: *dice.one_of(&[0, 1]), terms: Mutex::default() })
}

impl Limits {
    fn limits(&self) -> [String; 3] {
        let limit = |name, rule: String| document("Limit", name, &format!("namespaces: [default], {rule}"));
        [
            limit("narrow", format!("concurrency: {}, min_concurrency: {}", self.concurrency, self.min_concurrency)),
            limit("paced", format!("rate: {{count: 1, per: {TOKEN_EACH_MS}ms, burst: {}}}", self.burst)),
            limit("fused", format!("key: '${{input.name}}', breaker: {{failures: 1, open_for: {OPEN_MS}ms}}")),
        ]
    }
}

impl Activity for Limits {
    fn definitions(&self) -> Vec<String> {
        vec![workflow(WORKFLOW, STEPS)]
    }

    fn shapes(&self) -> Vec<Shape> {
        let mut steps = ["long", "short", "one", "two"].map(|path| step(path, "task", &[])).to_vec();
        steps.push(StepShape { attempts_max: 6, retry_after_ms: 500, ..step("shaky", "task", &[]) });
        vec![shape(WORKFLOW, steps, SUCCEEDED)]
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            // A node that is away misses these limits, and may lead later.
            caller.pause(4_000).await;
            caller.apply_confirmed(&self.limits()).await?;
            futures::join!(one_after_another(&caller, 1), one_after_another(&caller, 2));
            Ok(())
        })
    }

    fn look(&self, world: &World) -> anyhow::Result<()> {
        let mut terms = self.terms.lock();
        let span = Span { from_us: terms.read_us, to_us: i64::try_from(world.elapsed().as_micros())? };
        if span.to_us < span.from_us + TERMS_EVERY_US {
            return Ok(());
        }
        let mut sum = 0;
        for shard in 0..=world.scene.shards {
            let Some(disk) = harvest::furthest(world, shard)? else { continue };
            sum += harvest::applied(&disk, shard)?.map_or(0, |(term, _)| term);
        }
        if sum != terms.sum {
            terms.elections.push(span);
        }
        (terms.read_us, terms.sum) = (span.to_us, sum);
        Ok(())
    }

    fn add_to(&self, _: &World, evidence: &mut Evidence) -> anyhow::Result<()> {
        let limit = |steps: &str, rule| Limit { workflow: WORKFLOW.to_owned(), steps: steps.split(' ').map(str::to_owned).collect(), rule };
        evidence.automation.limits.extend([
            limit("long short", Rule::Concurrency(self.concurrency)),
            limit("one two", Rule::Rate { each_ms: TOKEN_EACH_MS, burst: self.burst }),
            limit("shaky", Rule::Breaker { open_ms: OPEN_MS }),
        ]);
        evidence.automation.elections.clone_from(&self.terms.lock().elections);
        Ok(())
    }
}

async fn one_after_another(caller: &Caller, lane: u64) {
    let (mut dice, mut number) = (caller.dice().fork("lane", lane), 0);
    while caller.pause(2_000).await && (number == 0 || caller.left() > LAST_START) {
        number += 1;
        let run_id = format!("{WORKFLOW}-{lane}-{number}");
        caller.start(WORKFLOW, &run_id, json!({"name": run_id, "ms": dice.between(4_000, 11_000)})).await;
        caller.pause(1_000).await;
        caller.cue(Target::Leader(0));
        caller.pause(12_000).await;
        caller.wait_until(&run_id, |_| !caller.goes_on()).await;
    }
}
