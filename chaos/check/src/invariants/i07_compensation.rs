//! I7: exactly the steps that took effect are compensated, in reverse order.
//!
//! A step with a compensation *owes* it from its recorded end on if the step succeeded or is in
//! doubt. It is in doubt if an attempt of the generation failed without saying that nothing was
//! done, timed out, was suspended, or lost its worker. After a cancelled attempt the step may owe: a compensation
//! is allowed, but not required. A container owes from its end on if anything in it owes. If a
//! repair reopens a step, a doubt remains. These rules follow:
//! - a compensation begins only for a step that owes it, and only after the steps of the same scope
//!   with a later end that must be compensated have been. While a repair rewinds, that holds
//!   for the steps that need it. The items of one `for_each` have no order;
//! - a step that succeeded is compensated before it is executed again, except after a point of no return;
//! - the ledger shows the same: a compensation begins after the previous one of its scope has
//!   ended;
//! - no attempt that had ended when a compensation was granted, in its run or in a child run that had
//!   ended, writes in the ledger after that compensation began. Exception: its worker was frozen;
//! - when a scope reports that it is compensated, when it is tried again, and when the run ends as
//!   failed or cancelled: no step that must be compensated is left. Exceptions: a cancel without
//!   compensation, and a reopened run that did not get its key;
//! - each step is compensated once, and a run with a compensated step in its own scope never ends
//!   as succeeded.
//!
//! Sources: histories, shapes (`compensated`, `within`), ledger. Limits: a run without a shape is
//! not judged. A terminate compensates nothing. If a shape has groups but does not say which steps
//! are in them, the order is only checked between a step and its direct needs.

use std::collections::BTreeMap;

use quorus_proto::v1::{EventType, HistoryEvent, RunStatus, StepStatus};

use crate::{
    findings::{Findings, Invariant},
    joined::{Joined, RunView},
    path,
    verdict::Counterexample,
};

pub(crate) const INVARIANT: Invariant = Invariant { id: "I7", title: "compensation is exact and reversed", check };

fn check(joined: &Joined<'_>, findings: &mut Findings) {
    for run in joined.runs.values() {
        stopped_first(joined, run, findings);
        let Some(plan) = run.plan.as_deref().filter(|plan| plan.shape.steps.iter().any(|step| step.compensated)) else { continue };
        let mut undoing = Undoing {
            joined,
            run,
            blind: plan.has_unknown_groups(),
            owed: BTreeMap::new(),
            doubts: BTreeMap::new(),
            undone: BTreeMap::new(),
            rewinds: false,
            keeps_effects: false,
            lacks_key: false,
        };
        for event in &run.record.events {
            undoing.follow(event, findings);
        }
        in_the_ledger(joined, run, findings);
    }
}

fn stopped_first(joined: &Joined<'_>, run: &RunView<'_>, findings: &mut Findings) {
    for granted in run.of_type(EventType::StepLeased).filter(|event| path::is_undoing(&event.step)) {
        let Some(undo) = joined.executions(run.uid(), &granted.step).iter().find(|undo| undo.token == granted.token) else { continue };
        let is_earlier = |event: &&HistoryEvent| event.sequence < granted.sequence;
        let has_ended = |asked: &&HistoryEvent| {
            let mut ends = run.of_type(EventType::ChildEnded).filter(is_earlier);
            ends.any(|end| {
                end.step == asked.step
                    && end.sequence > asked.sequence
                    && (end.journal.is_none() || end.child_run_uid == asked.child_run_uid)
            })
        };
        let children =
            run.of_type(EventType::ChildRequested).filter(has_ended).filter_map(|asked| joined.uids.get(asked.child_run_id.as_str()));
        // A child run may be repaired after its end.
        let children = children.flatten().filter_map(|uid| joined.runs.get(uid));
        let children = children.filter_map(|child| Some((child, child.of_type(EventType::RunEnded).next()?.sequence)));
        for (owner, before) in children.chain([(run, granted.sequence)]) {
            for ended in owner.of_type(EventType::AttemptEnded).filter(|ended| ended.sequence < before && !path::is_undoing(&ended.step)) {
                for work in joined.executions(owner.uid(), &ended.step).iter().filter(|work| work.attempt == ended.attempt) {
                    let cause = || joined.cannot_stop(work).then_some("the worker was frozen, or misbehaves");
                    findings.expect_or_excuse(work.last_deed_us() <= undo.begun_us(), cause, || {
                        Counterexample::new(run.name(), format!("this compensation began while {} was still executed", ended.step))
                            .step(&granted.step)
                            .with(work.testimony().chain(undo.testimony()))
                            .with([joined.clock.event(ended), joined.clock.event(granted)])
                    });
                }
            }
        }
    }
}

/// The compensations that are owed, updated with each event of the history.
struct Undoing<'j, 'e> {
    joined: &'j Joined<'e>,
    run: &'j RunView<'e>,
    /// The shape has groups, but does not say which steps are in them.
    blind: bool,
    /// Steps that owe a compensation, by scope and by the sequence of their end.
    owed: BTreeMap<(String, u64), Entry<'e>>,
    /// Steps in doubt. True if the compensation is required, false if it is only allowed.
    doubts: BTreeMap<&'e str, bool>,
    /// Steps of the run's own scope that were compensated, each with the event that records it.
    undone: BTreeMap<&'e str, &'e HistoryEvent>,
    rewinds: bool,
    /// A cancel without compensation is in force.
    keeps_effects: bool,
    /// The run has asked for its concurrency key, and has not got it.
    lacks_key: bool,
}

#[derive(Clone, Copy)]
struct Entry<'e> {
    step: &'e str,
    must: bool,
    end: &'e HistoryEvent,
}

impl<'e> Undoing<'_, 'e> {
    fn follow(&mut self, event: &'e HistoryEvent, findings: &mut Findings) {
        let step = event.step.as_str();
        match event.r#type() {
            // A compensation with a template counts as a whole.
            _ if path::is_undoing(step) && path::undoes(step).is_none() => {}
            EventType::AttemptEnded => self.doubt(event),
            EventType::StepEnded => match path::undoes(step) {
                None => self.ended(event),
                Some(undone) if matches!(event.step_status(), StepStatus::Succeeded | StepStatus::Skipped) => {
                    self.undo(undone, event, findings)
                }
                Some(_) => {}
            },
            EventType::StepQueued | EventType::StepLeased | EventType::ScopeStarted | EventType::ChildCompensationRequested => {
                if let Some(undone) = path::undoes(step) {
                    self.begins(undone, event, findings);
                }
            }
            EventType::StepReopened => self.reopened(event, findings),
            // The container goes on, so the effects in it remain.
            EventType::ScopeReopened => self.owed.retain(|_, entry| entry.step != step),
            EventType::ScopeRetried => {
                self.nothing_owed(step, event, findings);
                self.forget(step);
            }
            EventType::PhaseChanged => self.phase(step, event, findings),
            EventType::RunReopened => {
                self.keeps_effects &= !matches!(event.phase.as_str(), "running" | "rewinding" | "compensating");
                self.run_turns(&event.phase);
            }
            EventType::RunCancelRequested => self.keeps_effects |= event.no_compensate,
            EventType::SlotRequested => self.lacks_key = true,
            EventType::SlotGranted => self.lacks_key = false,
            EventType::RunEnded => self.run_ended(event, findings),
            _ => {}
        }
    }

    fn doubt(&mut self, event: &'e HistoryEvent) {
        let nothing_done = event.failure.as_ref().is_some_and(|failure| failure.nothing_done);
        // A node that gives a call back does not know its result. Nor is it known of a task with `on_crash: fail`.
        let has_unknown_result = |step: &crate::record::StepShape| step.at_most_once || matches!(step.kind.as_str(), "http" | "emit");
        let certain = match event.outcome.as_str() {
            "failed" => !nothing_done,
            "timed_out" | "abandoned" | "suspended" | "blocked" | "continued" => true,
            "released" if self.run.planned(&event.step).is_some_and(has_unknown_result) => true,
            "cancelled" => false,
            _ => return,
        };
        if event.outcome != "failed" || !nothing_done {
            let known = self.doubts.entry(&event.step).or_default();
            *known |= certain;
        }
    }

    fn ended(&mut self, event: &'e HistoryEvent) {
        let step = event.step.as_str();
        let planned = self.run.planned(step).filter(|planned| planned.compensated && !step.ends_with(']'));
        let is_container = self.run.steps.get(step).is_some_and(|view| view.of_type(EventType::ScopeStarted).next().is_some());
        let must = match (planned, event.step_status()) {
            (Some(_), StepStatus::Succeeded) => Some(true),
            // For a container or a child run the history does not tell whether anything in it took
            // effect.
            (Some(planned), StepStatus::Failed | StepStatus::Cancelled) if is_container || planned.kind == "workflow" => Some(false),
            // A step that fails because every worker gave it back owes its compensation, too.
            (Some(_), StepStatus::Failed)
                if event
                    .failure
                    .as_ref()
                    .is_some_and(|failure| ["QuorusPreemptionLimit", "QuorusInterrupted"].contains(&failure.r#type.as_str())) =>
            {
                Some(true)
            }
            (Some(_), StepStatus::Failed | StepStatus::Cancelled) => self.doubts.get(step).copied(),
            (Some(_), StepStatus::Skipped) if is_container || self.doubts.contains_key(step) => Some(false),
            (None, _) if is_container => self.must_inside(step),
            _ => None,
        };
        if let Some(must) = must {
            self.owed.insert((self.run.scope(step), event.sequence), Entry { step, must, end: event });
        }
    }

    /// Whether any step directly in a container owes a compensation; true if one is required.
    fn must_inside(&self, container: &str) -> Option<bool> {
        self.of_scope(container).map(|entry| entry.must).max()
    }

    fn of_scope<'s>(&'s self, scope: &str) -> impl Iterator<Item = &'s Entry<'e>> + use<'s, 'e> {
        self.owed.range((scope.to_owned(), 0)..=(scope.to_owned(), u64::MAX)).map(|(_, entry)| entry)
    }

    fn find(&self, step: &str) -> Option<Entry<'e>> {
        self.of_scope(&self.run.scope(step)).filter(|entry| entry.step == step).last().copied()
    }

    fn is_container(&self, step: &str) -> bool {
        step.ends_with(']') || self.run.steps.get(step).is_some_and(|view| view.of_type(EventType::ScopeStarted).next().is_some())
    }

    /// Checks the order when the compensation of a step begins.
    fn begins(&mut self, undone: &str, event: &HistoryEvent, findings: &mut Findings) {
        let Some(entry) = self.find(undone) else {
            // A container that is compensated before it ended is not in `owed`.
            findings.expect(self.is_container(undone), || {
                let last = self.run.steps.get(undone).into_iter().flat_map(|view| &view.events).map(|(_, event)| *event).take(8);
                Counterexample::new(self.run.name(), "a step is compensated that had no effect, or was compensated before")
                    .step(undone)
                    .with(last.chain([event]).map(|event| self.joined.clock.event(event)))
            });
            return;
        };
        let scope = self.run.scope(undone);
        let side_by_side = undone.ends_with(']');
        if side_by_side {
            return;
        }
        let later = self.of_scope(&scope).find(|other| {
            other.must
                && other.step != undone
                && other.end.sequence > entry.end.sequence
                && (!self.blind && !self.rewinds || self.needs(other.step, undone))
        });
        findings.expect(later.is_none(), || {
            Counterexample::new(self.run.name(), "a step is compensated before a step that ended later")
                .step(undone)
                .with(later.into_iter().map(|later| later.end).chain([entry.end, event]).map(|event| self.joined.clock.event(event)))
        });
    }

    /// True if the step `later` directly needs the step `earlier`.
    fn needs(&self, later: &str, earlier: &str) -> bool {
        let needs = self.run.planned(later).map(|planned| planned.needs.as_slice()).unwrap_or_default();
        needs.iter().any(|need| path::beside(later, need).as_deref() == Some(earlier))
    }

    /// Records that a step was compensated.
    fn undo(&mut self, undone: &'e str, event: &'e HistoryEvent, findings: &mut Findings) {
        findings.expect(self.find(undone).is_some() || self.is_container(undone), || {
            let ends = self.run.steps.get(event.step.as_str()).into_iter().flat_map(|view| view.of_type(EventType::StepEnded));
            Counterexample::new(self.run.name(), "a step was compensated twice, or had no effect")
                .step(undone)
                .with(ends.map(|(_, event)| event).chain([event]).map(|event| self.joined.clock.event(event)))
        });
        self.forget(undone);
        if self.run.scope(undone).is_empty() && !self.blind {
            self.undone.insert(undone, event);
        }
    }

    fn phase(&mut self, scope: &'e str, event: &'e HistoryEvent, findings: &mut Findings) {
        match event.phase.as_str() {
            "compensating" if !scope.is_empty() && self.find(scope).is_some() => self.begins(scope, event, findings),
            "compensated" => {
                self.nothing_owed(scope, event, findings);
                if !scope.is_empty() {
                    self.forget(scope);
                }
            }
            phase if scope.is_empty() => self.run_turns(phase),
            _ => {}
        }
    }

    /// Follows the phase of the run itself. When a repair returns it to `running`, the compensated
    /// steps run again, so they no longer count as compensated.
    fn run_turns(&mut self, phase: &str) {
        self.rewinds = phase == "rewinding";
        if phase == "running" {
            self.undone.clear();
        }
    }

    /// Checks that no step directly in a scope still has to be compensated.
    fn nothing_owed(&mut self, scope: &str, event: &HistoryEvent, findings: &mut Findings) {
        // If the scope has a compensation of its own, that replaces those of its steps.
        let own = self.run.planned(scope).is_some_and(|planned| planned.compensated) && !scope.ends_with(']') && !scope.is_empty();
        let left: Vec<_> = self.of_scope(scope).filter(|entry| entry.must && !own).copied().collect();
        let cause = || match event.r#type() {
            EventType::RunEnded if self.keeps_effects => Some("the run was cancelled without compensation"),
            EventType::RunEnded if self.lacks_key => Some("the reopened run did not get its key"),
            _ => None,
        };
        findings.expect_or_excuse(left.is_empty(), cause, || {
            let names: Vec<_> = left.iter().map(|entry| entry.step).collect();
            Counterexample::new(self.run.name(), format!("these steps took effect, and were not compensated: {}", names.join(", ")))
                .step(scope)
                .with(left.iter().map(|entry| entry.end).chain([event]).map(|event| self.joined.clock.event(event)))
        });
    }

    fn run_ended(&mut self, event: &'e HistoryEvent, findings: &mut Findings) {
        match event.run_status() {
            RunStatus::Succeeded => findings.expect(self.undone.is_empty(), || {
                let names: Vec<_> = self.undone.keys().copied().collect();
                Counterexample::new(
                    self.run.name(),
                    format!("the run succeeded, although these steps were compensated: {}", names.join(", ")),
                )
                .with(self.undone.values().copied().chain([event]).map(|event| self.joined.clock.event(event)))
            }),
            RunStatus::Failed | RunStatus::Cancelled => self.nothing_owed("", event, findings),
            _ => {}
        }
    }

    /// Until a reopened step ends again, its earlier effects may be compensated, but need not be.
    fn reopened(&mut self, event: &'e HistoryEvent, findings: &mut Findings) {
        let step = event.step.as_str();
        let before = self.find(step).filter(|_| !self.is_container(step));
        self.forget(step);
        if let Some(before) = before {
            self.owed.insert((self.run.scope(step), before.end.sequence), Entry { must: false, ..before });
            self.doubts.insert(step, before.must);
            let bound = self.run.of_type(EventType::NoReturnBound).find(|bound| bound.sequence < event.sequence);
            let cause = || bound.map(|_| "the run had passed a point of no return");
            findings.expect_or_excuse(!before.must || before.end.step_status() != StepStatus::Succeeded, cause, || {
                Counterexample::new(self.run.name(), "a step that succeeded begins again, and was not compensated")
                    .step(step)
                    .with([before.end, event].map(|event| self.joined.clock.event(event)))
            });
        }
    }

    /// Removes a step, and all steps inside of it, from the steps that must be compensated.
    fn forget(&mut self, step: &str) {
        self.doubts.remove(step);
        let plan = self.run.plan.as_deref();
        self.owed.retain(|(scope, _), entry| {
            entry.step != step && scope != step && !path::around(plan, entry.step).iter().any(|around| around == step)
        });
    }
}

/// Checks in the workers' ledger that the compensations of a scope do not overlap.
fn in_the_ledger(joined: &Joined<'_>, run: &RunView<'_>, findings: &mut Findings) {
    let mut last: BTreeMap<String, (&str, u64)> = BTreeMap::new();
    let mut granted: Vec<_> = run
        .steps
        .iter()
        .filter(|(step, _)| path::undoes(step).is_some())
        .flat_map(|(step, view)| view.attempts.iter().map(move |attempt| (attempt.leased.token, *step, attempt)))
        .collect();
    granted.sort_by_key(|(token, ..)| *token);
    for (token, step, attempt) in granted {
        let executions = joined.executions(run.uid(), step);
        let Some(execution) = executions.iter().find(|execution| execution.token == token) else { continue };
        let scope = run.scope(step);
        if let Some((before, until)) = last.get(&scope).filter(|(before, _)| *before != step) {
            findings.expect(execution.lines().all(|line| line.mono_us >= *until), || {
                let earlier = joined.executions(run.uid(), before).iter();
                Counterexample::new(run.name(), format!("a worker began this compensation while {before} was being executed"))
                    .step(step)
                    .with(earlier.chain([execution]).flat_map(|execution| execution.testimony()))
            });
        }
        if attempt.outcome() == "succeeded"
            && let Some(end) = execution.end
        {
            last.insert(scope, (step, end.mono_us));
        }
    }
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{EventType, RunStatus, StepStatus};

    use crate::{
        record::{Evidence, Shape, StepShape},
        testing::{Scene, assert_only, event},
    };

    fn shape() -> Shape {
        let step = |step: &str, kind: &str, within: &str, compensated: bool| StepShape {
            step: step.to_owned(),
            kind: kind.to_owned(),
            within: within.to_owned(),
            compensated,
            ..StepShape::default()
        };
        let steps = vec![
            step("a", "task", "", true),
            step("b", "task", "", true),
            step("c", "task", "", false),
            step("g", "group", "", false),
            step("x", "task", "g", true),
            step("y", "task", "g", true),
        ];
        Shape { workflow: "w".to_owned(), steps, ..Shape::default() }
    }

    /// `a` and `b` succeed, and `c` fails without an effect. Then the given steps are compensated,
    /// in the given order.
    fn undoing(order: &[&str]) -> Evidence {
        let mut scene = Scene::new();
        scene.shape(shape());
        let run = scene.start("r", "w");
        scene.task(&run, "a");
        scene.task(&run, "b");
        scene.fail(&run, "c", true);
        scene.push(&run, event(EventType::RunFailing).run_status(RunStatus::Failing));
        if !order.is_empty() {
            scene.push(&run, event(EventType::PhaseChanged).phase("compensating"));
            for step in order {
                scene.task(&run, &format!("{step}:compensate"));
            }
            scene.push(&run, event(EventType::PhaseChanged).phase("compensated"));
        }
        scene.end(&run, RunStatus::Failed);
        scene.evidence()
    }

    #[test]
    fn the_reverse_order_of_the_ends_is_legal_and_everything_else_is_found() {
        assert_only(&undoing(&["b", "a"]), &[]);
        assert_only(&undoing(&["a", "b"]), &["I7"]);
        assert_only(&undoing(&["b"]), &["I7"]);
        assert_only(&undoing(&["b", "a", "c"]), &["I7"]);
        assert_only(&undoing(&[]), &["I7"]);
    }

    #[test]
    fn a_step_in_doubt_must_be_undone_and_one_that_did_nothing_must_not() {
        let with = |nothing_done: bool, undo: bool| {
            let mut scene = Scene::new();
            scene.shape(shape());
            let run = scene.start("r", "w");
            scene.fail(&run, "a", nothing_done);
            scene.push(&run, event(EventType::RunFailing).run_status(RunStatus::Failing));
            if undo {
                scene.push(&run, event(EventType::PhaseChanged).phase("compensating"));
                scene.task(&run, "a:compensate");
                scene.push(&run, event(EventType::PhaseChanged).phase("compensated"));
            }
            scene.end(&run, RunStatus::Failed);
            scene.evidence()
        };
        assert_only(&with(false, true), &[]);
        assert_only(&with(true, false), &[]);
        assert_only(&with(false, false), &["I7"]);
        assert_only(&with(true, true), &["I7"]);
    }

    #[test]
    fn an_effect_after_the_begin_of_a_compensation_is_found() {
        let mut evidence = undoing(&["b", "a"]);
        let line = |step: &str| evidence.ledger.iter().find(|line| line.step == step).unwrap().clone();
        let late =
            quorus_sdk::LedgerEntry { event: quorus_sdk::LedgerEvent::Effect, mono_us: line("b:compensate").mono_us + 1, ..line("c") };
        evidence.ledger.push(late);
        assert_only(&evidence, &["I7"]);
    }

    #[test]
    fn a_group_is_one_entry_at_its_end() {
        let with = |order: &[&str]| {
            let mut scene = Scene::new();
            scene.shape(shape());
            let run = scene.start("r", "w");
            scene.push(&run, event(EventType::ScopeStarted).step("g"));
            scene.task(&run, "x");
            scene.task(&run, "b");
            scene.task(&run, "y");
            scene.push(&run, event(EventType::StepEnded).step("g").step_status(StepStatus::Succeeded));
            scene.fail(&run, "c", true);
            scene.push(&run, event(EventType::RunFailing).run_status(RunStatus::Failing));
            scene.push(&run, event(EventType::PhaseChanged).phase("compensating"));
            for step in order {
                match *step {
                    "<g" => scene.push(&run, event(EventType::PhaseChanged).step("g").phase("compensating")),
                    "g>" => scene.push(&run, event(EventType::PhaseChanged).step("g").phase("compensated")),
                    step => scene.task(&run, &format!("{step}:compensate")),
                }
            }
            scene.push(&run, event(EventType::PhaseChanged).phase("compensated"));
            scene.end(&run, RunStatus::Failed);
            scene.evidence()
        };
        // `b` ended before `y`, but is compensated after `x`: the group counts as one entry at its
        // own end.
        assert_only(&with(&["<g", "y", "x", "g>", "b"]), &[]);
        assert_only(&with(&["b", "<g", "y", "x", "g>"]), &["I7"]);
        assert_only(&with(&["<g", "x", "y", "g>", "b"]), &["I7"]);
        assert_only(&with(&["<g", "y", "g>", "b"]), &["I7"]);
    }

    #[test]
    fn a_run_that_succeeded_and_was_undone_is_found() {
        let mut scene = Scene::new();
        scene.shape(shape());
        let run = scene.start("r", "w");
        scene.task(&run, "a");
        scene.task(&run, "a:compensate");
        scene.succeed(&run);
        assert_only(&scene.evidence(), &["I7"]);
    }

    #[test]
    fn a_repaired_run_may_undo_first_what_it_repeats() {
        let mut scene = Scene::new();
        scene.shape(shape());
        let run = scene.start("r", "w");
        scene.task(&run, "a");
        scene.task(&run, "b");
        scene.push(&run, event(EventType::RunReopened).phase("running"));
        scene.push(&run, event(EventType::PhaseChanged).phase("rewinding"));
        // `a` ended before `b`, but is not rewound.
        scene.task(&run, "b:compensate");
        scene.push(&run, event(EventType::PhaseChanged).phase("running"));
        scene.push(&run, event(EventType::StepReopened).step("b"));
        scene.succeed(&run);
        assert_only(&scene.evidence(), &[]);
    }

    #[test]
    fn compensations_that_overlap_in_the_ledger_are_found() {
        let mut evidence = undoing(&["b", "a"]);
        let until = evidence.ledger.iter().rfind(|line| line.step == "b:compensate").unwrap().mono_us;
        let begin = evidence.ledger.iter_mut().find(|line| line.step == "a:compensate").unwrap();
        begin.mono_us = until - 1;
        assert_only(&evidence, &["I7"]);
    }

    #[test]
    fn a_cancel_without_compensation_and_a_terminate_leave_what_was_done() {
        let with = |no_compensate: bool, status: RunStatus| {
            let mut scene = Scene::new();
            scene.shape(shape());
            let run = scene.start("r", "w");
            scene.task(&run, "a");
            if status == RunStatus::Terminated {
                scene.terminate(&run);
            } else {
                scene.cancel(&run);
                scene.last_event(&run).no_compensate = no_compensate;
                scene.end(&run, status);
            }
            scene.evidence()
        };
        assert_only(&with(true, RunStatus::Cancelled), &[]);
        assert_only(&with(false, RunStatus::Terminated), &[]);
        assert_only(&with(false, RunStatus::Cancelled), &["I7"]);
    }

    #[test]
    fn a_repair_excuses_no_missing_compensation() {
        for (undoes, wrong) in [(true, &[][..]), (false, &["I7"])] {
            for (repair, phase, end) in [("compensate", "compensating", RunStatus::Failed), ("restart", "rewinding", RunStatus::Succeeded)]
            {
                let mut scene = Scene::new();
                scene.shape(shape());
                let run = scene.start("r", "w");
                scene.task(&run, "a");
                scene.push(&run, event(EventType::AttentionRequested));
                scene.repair(&run, repair, phase, end);
                if undoes {
                    scene.task(&run, "a:compensate");
                }
                if repair == "restart" {
                    scene.push(&run, event(EventType::PhaseChanged).phase("running"));
                    scene.push(&run, event(EventType::StepReopened).step("a"));
                }
                scene.end(&run, end);
                assert_only(&scene.evidence(), wrong);
            }
        }
    }
}
