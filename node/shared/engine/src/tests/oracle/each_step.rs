//! Tests every step of a random plan with every fate. Each combination has its own run, in which
//! all other steps succeed.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::model::Model;
use super::node::{Activity, ChildEnd, Live, Node, Report};
use super::{Happening, OUTCOMES_MAX, Workflow, chance, compare, plans};
use crate::StepId;

/// What happens to the tested step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    /// The outcome of the step is reported twice.
    Repeated,
    /// The first attempt fails.
    FailsOnce,
    /// Every attempt fails.
    Fails,
    /// The first attempt fails without having done anything, and can't be retried.
    FailsForGood,
    /// Every attempt times out.
    TimesOut,
    /// The worker of the first attempt is lost.
    AbandonedOnce,
    /// The worker of every attempt is lost.
    Abandoned,
    /// The first worker gives the task back.
    ReleasedOnce,
    /// Every worker gives the task back.
    Released,
    /// The step exceeds its timeout.
    OutOfTime,
    /// The run is cancelled after the step succeeded, so the step is undone.
    Undone,
    /// The run is cancelled after the step succeeded, but the step's compensation fails.
    NotUndone,
}

/// A run in which one step has a fate.
struct Course<'a> {
    seed: u64,
    /// The tested step and its fate. `None` if all steps succeed.
    victim: Option<(&'a str, Fate)>,
    /// Number of outcomes that the tested step has had so far.
    met: usize,
    then: Option<Happening>,
}

impl Course<'_> {
    fn next(&mut self, model: &Model<'_>, time: usize) -> Option<Happening> {
        let live = model.live();
        let (instance, of) = live.iter().min_by_key(|(instance, _)| chance(self.seed, instance, time))?;
        if let Some(next) = self.then.take().filter(|_| model.verdict().is_none()) {
            return Some(next);
        }
        if let Some((victim, Fate::OutOfTime)) = self.victim
            && self.met == 0
            && model.timed().contains(victim)
        {
            self.met += 1;
            return Some(Happening::Tell(victim.to_owned(), live.get(victim).map(|live| live.doing), Report::StepTimedOut));
        }
        // Only one of these signals is the one that the step waits for.
        let signal = || Happening::Signal(if time & 1 == 0 { "go" } else { "stop" }, u8::from(time & 2 == 0));
        let told = match self.victim {
            Some((victim, fate)) if instance == victim => self.meet(fate, *of, time),
            Some((victim, Fate::NotUndone)) if instance.strip_suffix(":compensate") == Some(victim) => not_undone(*of),
            _ => well(*of, time),
        };
        Some(if of.doing == Activity::Signal { signal() } else { Happening::Tell(instance.clone(), Some(of.doing), told) })
    }

    /// The next outcome of the tested step.
    fn meet(&mut self, fate: Fate, live: Live, time: usize) -> Report {
        self.met += 1;
        if live.stopping {
            return well(live, time);
        }
        let is_first = self.met == 1;
        match fate {
            // Repeat only the first outcome. Otherwise a step that waits for a signal would get
            // only one of the two names, since the name depends on the time.
            Fate::Repeated if is_first => self.then = Some(Happening::Repeat),
            Fate::Undone | Fate::NotUndone if is_first => self.then = Some(Happening::Cancel(true)),
            Fate::FailsOnce | Fate::AbandonedOnce | Fate::ReleasedOnce if !is_first => return well(live, time),
            // A gate can be lost any number of times, so stop after 20.
            Fate::Abandoned | Fate::Released if self.met > 20 => return well(live, time),
            _ => {}
        }
        match (live.doing, fate) {
            (Activity::Attempt, Fate::FailsOnce | Fate::Fails) => Report::Failed { fatal: false, nothing_done: false },
            (Activity::Attempt, Fate::FailsForGood) => Report::Failed { fatal: true, nothing_done: true },
            (Activity::Attempt, Fate::TimesOut) => Report::TimedOut,
            (Activity::Attempt, Fate::AbandonedOnce | Fate::Abandoned) => Report::Abandoned,
            (Activity::Attempt, Fate::ReleasedOnce | Fate::Released) => Report::Released,
            (Activity::Child, Fate::FailsOnce | Fate::Fails) => Report::Child(ChildEnd::Failed { fatal: false }),
            (Activity::Child, Fate::FailsForGood) => Report::Child(ChildEnd::Failed { fatal: true }),
            (Activity::Child, Fate::TimesOut) => Report::Child(ChildEnd::Terminated),
            (Activity::Child, Fate::AbandonedOnce | Fate::Abandoned) => Report::Child(ChildEnd::Refused),
            (Activity::Child, Fate::ReleasedOnce | Fate::Released) => Report::Child(ChildEnd::Cancelled),
            (Activity::Approval, Fate::Fails | Fate::FailsForGood) => Report::Word { who: 0, yes: false },
            _ => well(live, time),
        }
    }
}

/// The outcome of a step without problems. A step that was asked to stop does so.
fn well(live: Live, time: usize) -> Report {
    match live.doing {
        Activity::Attempt if live.stopping => Report::Stopped { nothing_done: false },
        Activity::Child if live.stopping => Report::Child(ChildEnd::Cancelled),
        // Another person approves each time. Some of them have approved before.
        Activity::Approval => Report::Word { who: u8::try_from(time % 4).unwrap_or(0), yes: true },
        _ => Report::Succeeded,
    }
}

fn not_undone(live: Live) -> Report {
    match live.doing {
        Activity::Child => Report::Child(ChildEnd::Refused),
        _ => Report::Failed { fatal: false, nothing_done: false },
    }
}

/// The steps to test: for each planned step that gets outcomes or has a timeout, one random
/// instance of it. All instances of a loop behave alike, and testing each would take most of the
/// time.
fn victims(nodes: &[Node], seed: u64) -> BTreeSet<String> {
    let mut model = Model::new(nodes, false);
    let mut course = Course { seed, victim: None, met: 0, then: None };
    let mut found = BTreeSet::new();
    for time in 0..OUTCOMES_MAX {
        found.extend(model.live().keys().cloned());
        found.extend(model.timed());
        match course.next(&model, time) {
            Some(Happening::Tell(instance, _, told)) => model.tell(&instance, told),
            Some(Happening::Signal(name, number)) => model.signal(name, number),
            _ => break,
        }
    }
    let mut picked: BTreeMap<String, String> = BTreeMap::new();
    for instance in found {
        let planned = StepId::from(instance.as_str()).planned().to_owned();
        if picked.get(&planned).is_none_or(|other| chance(seed, &instance, 0) < chance(seed, other, 0)) {
            picked.insert(planned, instance);
        }
    }
    picked.into_values().collect()
}

fn each_step_meets(fates: &[Fate], nodes: &[Node], seed: u64) -> Result<(), TestCaseError> {
    let workflow = Workflow::new(nodes, false);
    for victim in victims(nodes, seed) {
        for &fate in fates {
            let mut course = Course { seed, victim: Some((&victim, fate)), met: 0, then: None };
            compare(&workflow, |model, time| course.next(model, time))
                .map_err(|error| TestCaseError::fail(format!("{victim} meets {fate:?}: {error}")))?;
        }
    }
    Ok(())
}

// One test of all fates would be too long for the time limit of a test.
proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, max_shrink_iters: 2_000, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "slow"]
    fn a_step_that_fails_does_what_the_model_says(nodes in plans::plans(2, 4), seed in any::<u64>()) {
        each_step_meets(&[Fate::FailsOnce, Fate::Fails, Fate::FailsForGood], &nodes, seed)?;
    }

    #[test]
    #[ignore = "slow"]
    fn a_step_that_times_out_does_what_the_model_says(nodes in plans::plans(2, 4), seed in any::<u64>()) {
        each_step_meets(&[Fate::TimesOut, Fate::OutOfTime], &nodes, seed)?;
    }

    #[test]
    #[ignore = "slow"]
    fn a_step_that_loses_its_worker_does_what_the_model_says(nodes in plans::plans(2, 4), seed in any::<u64>()) {
        each_step_meets(&[Fate::AbandonedOnce, Fate::Abandoned], &nodes, seed)?;
    }

    #[test]
    #[ignore = "slow"]
    fn a_step_that_is_given_back_or_reported_twice_does_what_the_model_says(nodes in plans::plans(2, 4), seed in any::<u64>()) {
        each_step_meets(&[Fate::ReleasedOnce, Fate::Released, Fate::Repeated], &nodes, seed)?;
    }

    #[test]
    #[ignore = "slow"]
    fn a_step_that_is_undone_does_what_the_model_says(nodes in plans::plans(2, 4), seed in any::<u64>()) {
        each_step_meets(&[Fate::Undone, Fate::NotUndone], &nodes, seed)?;
    }
}
