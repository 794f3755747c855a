//! The activities whose tasks are special: they record their progress, last long, are slow to stop, or must not be repeated.

pub(super) mod doubts;
mod endings;
pub(super) mod functions;
pub(super) mod long;
pub(super) mod misbehaving;
pub(super) mod once;
mod several;
pub(super) mod stops;
pub(super) mod usual;

use std::time::Duration;

use parking_lot::Mutex;
use quorus_chaos_base::random::Rng;
use quorus_check::record::{
    Evidence,
    journal::{Note, Noted},
};
use quorus_sdk::{TaskContext, v1::EventType};

use super::fault_times;
use crate::{plan::FaultKind, scene::Scene, story};

/// What tasks have seen, for I30.
#[derive(Default)]
struct Witness(Mutex<Vec<Noted>>);

impl Witness {
    fn note(&self, context: &TaskContext, note: Note) {
        let task = context.task();
        self.0.lock().push(Noted {
            run_uid: task.run_uid.clone(),
            step: task.step.clone(),
            token: task.token,
            at_us: story::now_us(),
            note,
        });
    }

    fn add_to(&self, evidence: &mut Evidence) {
        evidence.journals.extend(self.0.lock().iter().cloned());
        evidence.journals.sort_by_key(|noted| noted.at_us);
    }
}

/// Deaths of workers. Their leases end before the faults do, so the seed need not wait for them.
fn worker_kills(scene: &Scene, dice: &mut Rng, mean_ms: u64) -> Vec<(Duration, Duration, FaultKind)> {
    let times = fault_times(scene, dice, mean_ms, scene.lease);
    let kill = |at| (at, Duration::from_millis(dice.between(200, 1_000)), FaultKind::WorkerKill(dice.between(1, scene.workers)));
    times.into_iter().map(kill).collect()
}

/// How many steps have failed because their worker was lost, in the workflows whose names begin with a text.
fn interrupted(evidence: &Evidence, workflows: &str) -> usize {
    let events = evidence.histories().into_values().filter(|run| run.workflow.starts_with(workflows)).flat_map(|run| &run.events);
    let failures = events.filter(|event| event.r#type() == EventType::StepEnded).filter_map(|end| end.failure.as_ref());
    failures.filter(|failure| failure.r#type == "QuorusInterrupted").count()
}
