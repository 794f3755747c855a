//! Compares the engine with a small independent model on random plans. Steps are repeated, failed,
//! abandoned, timed out, stopped and compensated.
//!
//! After each outcome, the open entries of the engine must be the live ones of the model. So the
//! order and number of attempts and compensations are compared, too. At the end, the runs must have
//! ended alike. In this module, what happens to which step is random; [`each_step`] covers all
//! combinations.

mod definition;
mod each_step;
mod engine;
mod model;
mod node;
mod plans;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use proptest::prelude::*;

use self::engine::Engine;
use self::model::Model;
use self::node::{Activity, ChildEnd, Live, Node, Report, Verdict};
use super::laws;
use crate::{Plan, RunStatus};

/// Maximum number of outcomes. A run that needs more will never end.
const OUTCOMES_MAX: usize = 5_000;

fn chance(seed: u64, what: &str, time: usize) -> u64 {
    let mut hasher = DefaultHasher::new();
    (seed, what, time).hash(&mut hasher);
    hasher.finish()
}

/// The outcome of an attempt. It depends only on the seed, so that engine and model get the same.
fn told(chance: u64, live: &Live, undoing: bool) -> Report {
    let percent = chance % 100;
    let bit = chance >> 32 & 1 == 1;
    match live.doing {
        Activity::Attempt if live.stopping => match percent {
            0..30 => Report::Succeeded,
            30..45 => Report::Cut,
            45..55 => Report::Failed { fatal: percent < 50, nothing_done: bit },
            _ => Report::Stopped { nothing_done: bit },
        },
        Activity::Attempt => match percent {
            0..60 => Report::Succeeded,
            60..70 if undoing => Report::Succeeded,
            60..74 => Report::Failed { fatal: false, nothing_done: bit },
            74..82 => Report::Failed { fatal: !undoing, nothing_done: bit },
            82..90 => Report::TimedOut,
            90..95 => Report::Released,
            _ => Report::Abandoned,
        },
        Activity::Sleep => Report::Succeeded,
        Activity::Child => match percent {
            0..50 if !live.stopping || percent < 15 => Report::Succeeded,
            85..88 => Report::Child(ChildEnd::Terminated),
            88..93 => Report::Child(ChildEnd::Refused),
            70..85 => Report::Child(ChildEnd::Failed { fatal: bit }),
            _ => Report::Child(ChildEnd::Cancelled),
        },
        Activity::Approval => Report::Word { who: u8::try_from(chance >> 40 & 3).unwrap_or(0), yes: percent < 85 },
        Activity::Signal => panic!("a signal is sent to the run"),
    }
}

/// The next thing that happens to the run.
#[derive(Clone, Debug)]
enum Happening {
    Tell(String, Option<Activity>, Report),
    /// The last outcome of an attempt is reported again.
    Repeat,
    Signal(&'static str, u8),
    Cancel(bool),
    /// The run has ended or is held, and is retried.
    Retry,
}

/// Chooses what happens next. `None` if nothing is open.
fn happening(model: &Model<'_>, seed: u64, time: usize) -> Option<Happening> {
    let roll = chance(seed, "roll", time);
    let signal = || Happening::Signal(if roll >> 8 & 1 == 0 { "go" } else { "stop" }, u8::from(roll >> 9 & 1 == 0));
    let timed = model.timed();
    let waits = model.verdict() == Some(Verdict::NeedsAttention);
    if model.may_be_retried() && roll.is_multiple_of(2) {
        return Some(Happening::Retry);
    }
    let (instance, live) = model.live().iter().min_by_key(|(instance, _)| chance(seed, instance, time))?;
    match roll % 200 {
        0..10 => return Some(signal()),
        10..12 if !waits && model.may_be_cancelled() => return Some(Happening::Cancel(roll >> 10 & 3 > 0)),
        12..24 => {
            if let Some(instance) = timed.iter().min_by_key(|instance| chance(seed, instance, time)) {
                let doing = model.live().get(instance).map(|live| live.doing);
                return Some(Happening::Tell(instance.clone(), doing, Report::StepTimedOut));
            }
        }
        _ => {}
    }
    Some(match live.doing {
        Activity::Signal => signal(),
        doing => {
            let told = told(chance(!seed, instance, time), live, instance.ends_with(":compensate"));
            Happening::Tell(instance.clone(), Some(doing), told)
        }
    })
}

/// A random workflow, in the forms that the model and the engine read.
struct Workflow<'a> {
    nodes: &'a [Node],
    holds: bool,
    plan: Arc<Plan>,
}

impl<'a> Workflow<'a> {
    fn new(nodes: &'a [Node], holds: bool) -> Self {
        Self { nodes, holds, plan: Arc::new(crate::plan(&definition::definition(nodes, holds)).unwrap()) }
    }
}

/// Lets the same things happen to the engine and the model until nothing is open, and compares them
/// after each.
fn compare(workflow: &Workflow<'_>, mut next: impl FnMut(&Model<'_>, usize) -> Option<Happening>) -> Result<(), TestCaseError> {
    let mut engine = Engine::new(workflow.plan.clone());
    let mut model = Model::new(workflow.nodes, workflow.holds);
    let mut trace: Vec<Happening> = Vec::new();
    for time in 0..OUTCOMES_MAX {
        prop_assert_eq!(&engine.live(), model.live(), "after {:?}", trace);
        prop_assert_eq!(engine.timed(), model.timed(), "after {:?}", trace);
        let Some(next) = next(&model, time) else { break };
        trace.push(next.clone());
        match next {
            Happening::Repeat => engine.repeat(),
            Happening::Tell(instance, doing, told) => {
                model.tell(&instance, told);
                engine.tell(&instance, doing, told);
            }
            Happening::Signal(name, number) => {
                model.signal(name, number);
                engine.signal(name, number);
            }
            Happening::Cancel(compensate) => {
                model.cancel(compensate);
                engine.cancel(compensate);
            }
            Happening::Retry => {
                model.retry();
                engine.retry();
            }
        }
    }
    laws::history(&engine.world);
    let status = match model.verdict() {
        Some(Verdict::Succeeded) => RunStatus::Succeeded,
        Some(Verdict::Failed) => RunStatus::Failed,
        Some(Verdict::Cancelled) => RunStatus::Cancelled,
        Some(Verdict::NeedsAttention) => RunStatus::NeedsAttention,
        None => return Err(TestCaseError::fail(format!("the model is stuck after {trace:?}: {model:#?}"))),
    };
    prop_assert_eq!(engine.world.run.head().status, status, "after {:?}", trace);
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, failure_persistence: None, max_shrink_iters: 20_000, ..ProptestConfig::default() })]

    #[test]
    fn the_engine_does_what_the_model_says(nodes in plans::plans(3, 7), seed in any::<u64>()) {
        compare(&Workflow::new(&nodes, seed & 1 == 0), |model, time| happening(model, seed, time))?;
    }
    /// Most of the plans above have containers, so test some without.
    #[test]
    #[ignore = "slow"]
    fn a_run_without_containers_does_what_the_model_says(nodes in plans::plans(0, 8), seed in any::<u64>()) {
        compare(&Workflow::new(&nodes, seed & 1 == 0), |model, time| happening(model, seed, time))?;
    }
}
