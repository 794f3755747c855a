//! Computes the longest duration of an undisturbed run, and from it how strictly a workflow may
//! limit its active runs.
//!
//! Runs of a workflow with such a limit wait for each other. If each takes long, or one of them
//! keeps its slot while it waits for an operator, the runs behind it would not end before the test
//! does. Then nothing could be proven about them.
//!
//! Invariant: the computed duration is never too short. Steps that may run in parallel are added
//! up, and every wait counts in full.

use std::collections::BTreeMap;

use super::model::{Definition, Kind, Retry, Step, Work};

/// The longest duration of each child workflow's runs in milliseconds, by name.
pub type Paces = BTreeMap<String, u64>;

/// The longest time until a conductor sends a signal or an approval, in milliseconds. See
/// [`super::runs`] and [`super::driver::DriverSettings`].
const ANSWER_MS: u64 = 1_500;
/// The limit must allow at least one run to end in this time, in milliseconds.
const PASS_MS: u64 = 1_000;
/// The highest useful limit. With a higher one, runs would hardly ever wait.
const SLOTS_MAX: u64 = 16;

/// The limit of active runs for a workflow: `wanted`, or as many as are needed for one run to end
/// per second. None if that is too many, or if a run may need attention.
pub fn bound(wanted: u32, definition: &Definition, children: &Paces) -> Option<u32> {
    let slots = longest_ms(definition, children).div_ceil(PASS_MS).max(u64::from(wanted));
    let slots = (slots <= SLOTS_MAX && !may_need_attention(definition)).then_some(slots)?;
    u32::try_from(slots).ok()
}

/// The longest duration of a run in milliseconds, including compensations.
pub fn longest_ms(definition: &Definition, children: &Paces) -> u64 {
    let body = definition.walk().into_iter().map(|(step, times)| u64::from(times).saturating_mul(step_ms(step, children)));
    let finally = definition.finally.iter().map(|step| step_ms(step, children));
    body.chain(finally).fold(0, u64::saturating_add)
}

/// True if a run is held after a failure, or has a compensation that never succeeds.
pub(super) fn may_need_attention(definition: &Definition) -> bool {
    let breaks = |step: &Step| step.undo.as_ref().is_some_and(|undo| undo.work.fail_attempts >= undo.retry.max_attempts);
    definition.hold || definition.walk().into_iter().any(|(step, _)| breaks(step))
}

/// The longest duration of a step, without the steps inside of it.
fn step_ms(step: &Step, children: &Paces) -> u64 {
    let undo = step.undo.as_ref().map_or(0, |undo| work_ms(&undo.work, undo.retry));
    let forward = match &step.kind {
        Kind::Task(work) => work_ms(work, step.policy()),
        Kind::Wait { ms } | Kind::Silence { timeout_ms: ms } => *ms,
        Kind::Signal | Kind::Approval { .. } => ANSWER_MS,
        Kind::Child { workflow, .. } => {
            let policy = step.policy();
            let one = children.get(workflow).copied().unwrap_or_default();
            one.saturating_mul(u64::from(policy.max_attempts)).saturating_add(pauses_ms(policy, policy.max_attempts))
        }
        Kind::Group(_) | Kind::Use(_) | Kind::Race(_) | Kind::ForEach { .. } | Kind::Repeat { .. } => {
            let policy = step.retry.unwrap_or(Retry::NEVER);
            pauses_ms(policy, policy.max_attempts)
        }
        Kind::Set | Kind::Fail => 0,
    };
    forward.saturating_add(undo)
}

/// The most attempts of an undisturbed task.
pub(super) fn attempts(work: &Work, policy: Retry) -> u32 {
    // An item decides by itself how often its task fails, which is at most once.
    let failing = if work.by_item { 1 } else { work.fail_attempts };
    failing.saturating_add(1).min(policy.max_attempts).saturating_add(u32::from(work.release))
}

fn work_ms(work: &Work, policy: Retry) -> u64 {
    let attempts = attempts(work, policy);
    work.ms.saturating_mul(u64::from(attempts)).saturating_add(pauses_ms(policy, attempts))
}

/// The sum of the pauses between this number of attempts.
fn pauses_ms(policy: Retry, attempts: u32) -> u64 {
    let pause = |number: u32| if policy.doubled { policy.initial_ms.saturating_mul(1 << number.min(32)) } else { policy.initial_ms };
    (0..attempts.saturating_sub(1)).map(pause).fold(0, u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{mix::Mix, model::Undo, plan::Catalogue};

    fn task(ms: u64, fail_attempts: u32) -> Step {
        Step {
            id: "task".to_owned(),
            needs: Vec::new(),
            only_variant: None,
            run_on: Default::default(),
            continue_on_error: false,
            retry: Some(Retry { max_attempts: 3, initial_ms: 100, doubled: true, jitter: false }),
            undo: None,
            kind: Kind::Task(Work { ms, fail_attempts, ..Work::default() }),
        }
    }

    fn of(steps: Vec<Step>) -> Definition {
        Definition { steps, variants: 1, ..Definition::default() }
    }

    #[test]
    fn attempts_pauses_iterations_and_children_are_counted() {
        let none = Paces::new();
        assert_eq!(longest_ms(&of(vec![task(50, 0)]), &none), 50);
        assert_eq!(longest_ms(&of(vec![task(50, 2)]), &none), 3 * 50 + 100 + 200);
        assert_eq!(longest_ms(&of(vec![task(50, 1_000)]), &none), 3 * 50 + 100 + 200, "no more attempts than the policy has");
        let silence = Step { kind: Kind::Silence { timeout_ms: 700 }, ..task(0, 0) };
        let repeat = Step { kind: Kind::Repeat { wanted: 4, most: 5, steps: vec![silence] }, retry: None, ..task(0, 0) };
        assert_eq!(longest_ms(&of(vec![repeat]), &none), 4 * 700);
        let child = Step { kind: Kind::Child { workflow: "c".to_owned(), variant: 0 }, retry: Some(Retry::NEVER), ..task(0, 0) };
        assert_eq!(longest_ms(&of(vec![child]), &Paces::from([("c".to_owned(), 900)])), 900);
    }

    #[test]
    fn a_bound_lets_runs_pass_or_is_none() {
        let none = Paces::new();
        assert_eq!(bound(2, &of(vec![task(50, 0)]), &none), Some(2), "as drawn");
        assert_eq!(bound(1, &of(vec![task(3_500, 0)]), &none), Some(4), "so many that one passes each second");
        assert_eq!(bound(1, &of(vec![task(60_000, 0)]), &none), None, "no bound is wide enough");
        assert_eq!(bound(1, &Definition { hold: true, ..of(vec![task(50, 0)]) }, &none), None, "it may stop with its slot");
        let broken = Undo { work: Work { fail_attempts: 1_000, ..Work::default() }, retry: Retry::DEFAULT };
        assert_eq!(bound(1, &of(vec![Step { undo: Some(broken), ..task(50, 0) }]), &none), None, "so may it");
    }

    /// Default workloads must have workflows with a limit, or their queues would never be tested.
    #[test]
    fn mixes_keep_bounded_workflows() {
        for mix in [Mix::small(), Mix::normal()] {
            let bounded =
                |seed| Catalogue::draw(&mix, seed, "q").unwrap().workflows.iter().filter(|w| w.definition.active_max.is_some()).count();
            let sum: usize = (1..=40).map(bounded).sum();
            assert!(sum >= 20, "{sum} bounded workflows in 40 catalogues");
        }
    }
}
