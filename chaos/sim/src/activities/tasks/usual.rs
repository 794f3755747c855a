//! Quick runs, and then runs whose task hangs. Their attempts get the time that follows the usual duration.
//!
//! I9 checks that no attempt is ended before its recorded deadline.

use std::{sync::Arc, time::Duration};

use quorus_check::record::Shape;
use serde_json::json;

use crate::{
    activities::{Activity, Caller, Driver, shape, step, workflow},
    scene::Scene,
    story::Story,
};

const NAME: &str = "usual";
/// Enough for a baseline.
const QUICK_RUNS: usize = 12;

struct Usual;

pub(crate) fn new(_: &Scene, _: &Story) -> Arc<dyn Activity> {
    Arc::new(Usual)
}

impl Activity for Usual {
    fn definitions(&self) -> Vec<String> {
        let limits = "attempt_timeout: 12s, attempt_timeout_times_usual: 2, retry: {max_attempts: 2, jitter: none}";
        vec![workflow(NAME, &format!("steps: [{{id: learns, task: {{type: work}}, with: '${{input}}', {limits}}}]"))]
    }

    fn shapes(&self) -> Vec<Shape> {
        vec![shape(NAME, vec![step("learns", "task", &[])], "")]
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            let mut ids = (0..).map(|number| format!("{NAME}-{number}"));
            let quick: Vec<_> = ids.by_ref().take(QUICK_RUNS).collect();
            futures::future::join_all(quick.iter().map(|run_id| caller.start(NAME, run_id, json!({"ms": 50})))).await;
            for run_id in ids {
                if !caller.pause(12_000).await || caller.left() < Duration::from_secs(10) {
                    break;
                }
                caller.start(NAME, &run_id, json!({"ms": 600_000})).await;
            }
            Ok(())
        })
    }
}
