//! Groups of runs ask for a concurrency key that has no room for all of them, with each `on_conflict` in turn. I24 judges them.

use std::sync::Arc;

use quorus_chaos_base::random::Rng;
use quorus_check::record::{Concurrency, Shape};
use serde_json::json;

use super::{ONE_TASK, SUCCEEDED};
use crate::{
    activities::{Activity, Caller, Driver, shape, step, workflow},
    plan::Target,
    scene::Scene,
    story::Story,
};

struct Keys(Vec<Concurrency>);

pub(crate) fn new(scene: &Scene, _: &Story) -> Arc<dyn Activity> {
    let mut dice = Rng::for_purpose(scene.seed, "concurrency keys");
    let mut policies = ["queue", "reject", "replace"];
    policies.rotate_left(dice.index(3));
    Arc::new(Keys(policies.map(|policy| Concurrency { limit: *dice.one_of(&[1, 1, 2]), on_conflict: policy.to_owned() }).into()))
}

fn name(rule: &Concurrency) -> String {
    format!("keyed-{}", rule.on_conflict)
}

impl Activity for Keys {
    fn definitions(&self) -> Vec<String> {
        let spec =
            |rule: &Concurrency| format!("concurrency: {{key: one, limit: {}, on_conflict: {}}}, {ONE_TASK}", rule.limit, rule.on_conflict);
        self.0.iter().map(|rule| workflow(&name(rule), &spec(rule))).collect()
    }

    fn shapes(&self) -> Vec<Shape> {
        let plain = |rule| shape(&name(rule), vec![step("a", "task", &[])], SUCCEEDED);
        self.0.iter().map(|rule| Shape { concurrency: Some(rule.clone()), ..plain(rule) }).collect()
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            let mut dice = caller.dice();
            for (round, rule) in self.0.iter().cycle().enumerate() {
                if !caller.pause(if round == 0 { 5_000 } else { 17_000 }).await {
                    break;
                }
                for number in 0..=rule.limit + u32::from(rule.on_conflict == "queue") {
                    if number == rule.limit {
                        caller.cue(Target::Leader(0));
                    }
                    let run_id = format!("{}-{round}-{number}", name(rule));
                    caller.start(&name(rule), &run_id, json!({"ms": dice.between(2_500, 6_000)})).await;
                    caller.pause(*dice.one_of(&[0, 800])).await;
                }
                if rule.on_conflict == "queue" && dice.percent(30) {
                    caller.cancel(&format!("{}-{round}-{}", name(rule), dice.between(0, rule.limit.into()))).await;
                }
                caller.story.count(&format!("concurrency.{}", rule.on_conflict), 1);
            }
            Ok(())
        })
    }
}
