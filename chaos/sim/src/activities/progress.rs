//! Short runs that must end in time while one node is sick, for the invariant I21.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorus_check::{
    InvariantResult,
    invariants::i21_progress::{self, SickRound},
    record::{Evidence, Shape, StepShape},
};
use quorus_sdk::v1;
use serde_json::json;

use super::{Activity, Caller, Driver, shape, step, workflow};
use crate::{
    features::sickness::{self, ALONE_FOR},
    harvest::NAMESPACE,
    plan::FaultKind,
    scene::Scene,
    story::{self, Story},
};

const WORKFLOW: &str = "progress";
const SPEC: &str = "steps: [{id: first, task: {type: work}, with: {ms: 1}}, {id: sleep, needs: [first], wait: {for: 100ms}}, \
                    {id: second, needs: [sleep], task: {type: work}, with: {ms: 1}}]";
/// The cluster has this long to find other leaders. Each run that begins later must end in time.
const ADAPTS_WITHIN: Duration = Duration::from_secs(8);
const RUN_WITHIN: Duration = Duration::from_secs(6);
/// When the runs begin, in milliseconds after the node fell sick.
const STARTS_MS: [u64; 7] = [0, 2_500, 5_000, 8_000, 9_000, 10_000, 10_800];
const _: () = assert!(STARTS_MS[STARTS_MS.len() - 1] as u128 + RUN_WITHIN.as_millis() < ALONE_FOR.as_millis());

struct Progress {
    sickness: Option<FaultKind>,
    /// For each judged run, whether it has succeeded in time.
    in_time: Mutex<Vec<bool>>,
}

pub(super) fn new(scene: &Scene, _: &Story) -> Arc<dyn Activity> {
    Arc::new(Progress { sickness: sickness::first(scene), in_time: Mutex::default() })
}

impl Progress {
    async fn run(&self, caller: &Caller, after: Duration) {
        tokio::time::sleep(after).await;
        let (run_id, began) = (format!("{WORKFLOW}-{}", after.as_millis()), story::now());
        caller.start(WORKFLOW, &run_id, json!({})).await;
        if after >= ADAPTS_WITHIN {
            let left = (began + RUN_WITHIN).saturating_sub(story::now());
            let ended = tokio::time::timeout(left, caller.client.wait_run(NAMESPACE, &run_id)).await;
            let status = ended.map(|ended| ended.map(|run| run.status()));
            caller.story.note(format_args!("the wait for {run_id} gives {status:?}"));
            self.in_time.lock().push(matches!(status, Ok(Ok(v1::RunStatus::Succeeded))));
            caller.story.count("sick.runs_judged", 1);
        }
    }
}

impl Activity for Progress {
    fn definitions(&self) -> Vec<String> {
        vec![workflow(WORKFLOW, SPEC)]
    }

    fn shapes(&self) -> Vec<Shape> {
        let sleep = StepShape { wait_ms: 100, ..step("sleep", "wait", &["first"]) };
        vec![shape(WORKFLOW, vec![step("first", "task", &[]), sleep, step("second", "task", &["sleep"])], "RUN_STATUS_SUCCEEDED")]
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            if self.sickness.is_some() {
                futures::future::join_all(STARTS_MS.map(|after| self.run(&caller, Duration::from_millis(after)))).await;
            }
            Ok(())
        })
    }

    fn judge(&self, _: &Evidence) -> Vec<InvariantResult> {
        let Some(sickness) = &self.sickness else { return Vec::new() };
        let in_time = self.in_time.lock();
        let late = in_time.iter().filter(|in_time| !**in_time).count();
        vec![i21_progress::judge(&[SickRound { sickness: format!("{sickness:?}"), runs: in_time.len(), late }])]
    }
}
