//! Runs pass texts from step to step whose sizes are around and above that from which a value is stored once.
//!
//! I1 and I3 compare the history with what clients and workers had. The driver reads the state of each run back for I29.

use std::sync::Arc;

use parking_lot::Mutex;
use quorus_check::record::{Evidence, Shape, stored::ReadValue};
use quorus_sdk::{content_digest, v1};
use serde_json::{Value, json};

use super::retention;
use crate::{
    activities::{Activity, Caller, Driver, payload, shape, step, workflow},
    scene::Scene,
    story::Story,
    world::World,
};

const NAME: &str = "large";
/// `second` gets the output of `first` unchanged. The items make more different values in one decision than a leader compares.
const SPEC: &str = "steps: [\
    {id: first, task: {type: work}, with: '${input}'}, \
    {id: second, needs: [first], task: {type: work}, with: '${steps.first.output}'}, \
    {id: each, needs: [second], for_each: {in: '${[1, 2, 3, 4, 5, 1]}', steps: [{id: copy, set: '${[item, input.text]}'}], \
    collect: '${steps.copy.output}'}}, \
    {id: last, needs: [each], set: '${steps.second.output}'}\
    ], output: '${[steps.last.output, steps.each.output.items]}'";

#[derive(Default)]
struct LargeValues(Mutex<Vec<ReadValue>>);

pub(crate) fn new(_: &Scene, _: &Story) -> Arc<dyn Activity> {
    Arc::new(LargeValues::default())
}

/// I8 judges the other runs.
fn has_succeeded(run: &v1::Run) -> bool {
    run.status() == v1::RunStatus::Succeeded
}

impl LargeValues {
    fn compare(&self, run: &v1::Run, input: &Value) {
        let first = json!({"step": "first", "in": input});
        let second = json!({"step": "second", "in": first});
        let output = json!([second, ([1, 2, 3, 4, 5, 1].map(|item| json!([item, input["text"]])))]);
        let of_step = |id: &str| run.steps.iter().find(|step| step.step == id).and_then(|step| step.output.as_ref());
        let values = [
            ("the input", run.input.as_ref(), input),
            ("the output of `first`", of_step("first"), &first),
            ("the output of `second`", of_step("second"), &second),
            ("the output", run.output.as_ref(), &output),
        ];
        self.0.lock().extend(values.map(|(what, found, expected)| ReadValue {
            run_id: run.run_id.clone(),
            what: what.to_owned(),
            expected_sha256: content_digest(Some(&payload(expected))),
            found_sha256: content_digest(found),
        }));
    }
}

impl Activity for LargeValues {
    fn definitions(&self) -> Vec<String> {
        vec![workflow(NAME, SPEC)]
    }

    fn shapes(&self) -> Vec<Shape> {
        let steps = vec![
            step("first", "task", &[]),
            step("second", "task", &["first"]),
            step("each", "for_each", &["second"]),
            step("each[].copy", "set", &[]),
            step("last", "set", &["each"]),
        ];
        vec![shape(NAME, steps, "RUN_STATUS_SUCCEEDED")]
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            let (mut dice, mut number, mut open) = (caller.dice(), 0, Vec::<(String, Value)>::new());
            while caller.pause(13_000).await {
                for (run_id, input) in std::mem::take(&mut open) {
                    let Some(run) = caller.get(&run_id).await.done().filter(has_succeeded) else {
                        open.push((run_id, input));
                        continue;
                    };
                    self.compare(&run, &input);
                    if dice.percent(50) {
                        retention::purge(&caller, &run_id).await;
                    }
                }
                number += 1;
                let bytes = if dice.percent(40) { dice.between(440, 520) } else { dice.between(520, 6_000) };
                let text: String = (0..bytes).map(|_| char::from(*dice.one_of(b"abcdefghijklmnopqrstuvwxyz"))).collect();
                let (run_id, input) = (format!("{NAME}-{number}"), json!({"ms": dice.between(0, 4_000), "text": text}));
                caller.start(NAME, &run_id, input.clone()).await;
                open.push((run_id, input));
            }
            for (run_id, input) in open {
                if let Some(run) = caller.wait_until(&run_id, |_| false).await.filter(has_succeeded) {
                    self.compare(&run, &input);
                }
            }
            Ok(())
        })
    }

    fn add_to(&self, _: &World, evidence: &mut Evidence) -> anyhow::Result<()> {
        evidence.stored.values.clone_from(&self.0.lock());
        Ok(())
    }
}
