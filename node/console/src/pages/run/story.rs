//! Says in one sentence what has happened to a run, and adds what else the cluster knows about it.

use std::collections::BTreeSet;

use maud::{Markup, html};
use quorus_engine::{StepId, failed_step};
use quorus_proto::v1::{self, CompensationState, RunStatus, StepState, StepStatus};
use quorus_spec::text;

use super::{ansi, steps::has_items, to_step};
use crate::{params::Params, parts::when};

/// The largest number of steps that a sentence names. The others are counted.
const NAMED: usize = 3;
/// Longest message below the sentence, in characters. The step's panel has the whole message.
const MESSAGE_MAX: usize = 160;

/// What has become of the effect of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    Undone,
    BeingUndone,
    /// The effect remains, with words for one step and for several steps.
    Remains(&'static str, &'static str),
    /// The step has succeeded, and has no compensation.
    Done,
    /// The step may have had an effect, and has no compensation.
    InDoubt,
}

/// The beginnings of the API's lines about a rollback. Only these lines name the steps in items that have succeeded.
const ROLLBACK: [(&str, Effect); 9] = [
    ("rolled back; undone", Effect::Undone),
    ("undone so far", Effect::Undone),
    ("being undone", Effect::BeingUndone),
    ("remains, because the compensation did not succeed", Effect::Remains("could not be undone", "could not be undone")),
    ("still to be undone", Effect::Remains("is still to be undone", "are still to be undone")),
    ("remains, not rolled back", Effect::Remains("was not undone", "were not undone")),
    ("remains, because the compensation was skipped", Effect::Remains("was not undone", "were not undone")),
    ("remains, has no compensation", Effect::Done),
    ("may have had an effect, has no compensation", Effect::InDoubt),
];

/// The steps of a run whose compensation has succeeded.
pub(crate) fn undone(run: &v1::Run) -> BTreeSet<&str> {
    // A compensation is also complete if it was skipped.
    let skipped = run.steps.iter().filter(|step| step.status() == StepStatus::Skipped);
    let kept: BTreeSet<_> = skipped.filter_map(|step| StepId::from(step.step.as_str()).undoes()).collect();
    let compensated = run.steps.iter().filter(|step| step.compensation() == CompensationState::Completed);
    compensated.map(|step| step.step.as_str()).filter(|id| !kept.contains(&StepId::from(*id))).collect()
}

/// The step that made a run fail. `None` if the run has failed by itself, for example by its timeout.
pub(super) fn cause(run: &v1::Run) -> Option<&StepState> {
    let (id, _) = failed_step(&run.failure.as_ref()?.message)?;
    // If the step is in an item that the run does not list, its loop stands for it.
    let mut outwards = std::iter::successors(Some(id), |id| id.as_item().map(|(of, _)| of).or_else(|| id.within()));
    outwards.find_map(|id| run.steps.iter().find(|step| step.step == id.as_str()))
}

/// The loops that have succeeded although some of their items have failed.
pub(super) fn tolerant_loops(run: &v1::Run) -> impl Iterator<Item = &StepState> {
    let has_failures = |step: &StepState| step.scope.as_ref().is_some_and(|scope| scope.failed > 0);
    run.steps.iter().filter(move |step| step.status() == StepStatus::Succeeded && has_items(step) && has_failures(step))
}

/// The steps that are executed or wait now. A loop stands for its items, and the steps of a group for the group.
pub(super) fn active(run: &v1::Run) -> impl Iterator<Item = &StepState> {
    use StepStatus::{Awaiting, BackingOff, Leased, Queued, Running, Waiting};
    let is_open = |step: &StepState| matches!(step.status(), Awaiting | BackingOff | Leased | Queued | Running | Waiting);
    run.steps.iter().filter(move |step| is_open(step) && step.kind != "group" && step.role != "guard" && !step.step.contains('['))
}

/// True if a step waits for the decision of people.
pub(super) fn asks_people(step: &StepState) -> bool {
    step.approval.is_some() && step.status() == StepStatus::Awaiting
}

/// Tells about a run that has its steps.
pub(super) struct Story<'s> {
    pub(super) params: &'s Params,
    pub(super) run: &'s v1::Run,
    /// What the API says about the run as a whole.
    pub(super) reasons: &'s [String],
}

impl Story<'_> {
    /// The cause first, then what was undone, then the failures that were tolerated.
    pub(super) fn sentence(&self) -> Markup {
        let rollback = self.rollback(|effect| !matches!(effect, Effect::Done | Effect::InDoubt));
        html! { (self.opening()) @for clause in rollback.into_iter().chain(self.tolerated()) { "; " (clause) } "." }
    }

    /// The message of the failure, or the reason for which a person has stopped or paused the run.
    pub(super) fn why(&self) -> Option<String> {
        let run = self.run;
        let why = match (run.stopped_by.as_ref(), &run.failure) {
            (None, Some(failure)) if run.status() != RunStatus::Succeeded => {
                let own = failed_step(&failure.message).filter(|_| cause(run).is_some()).map_or(failure.message.as_str(), |(_, own)| own);
                let own = own.trim_start_matches("the child run failed: ");
                if own.is_empty() { &failure.r#type } else { own }
            }
            (stop, _) => stop.or(run.paused_by.as_ref().filter(|_| run.paused))?.reason.as_str(),
        };
        Some(text::brief(&ansi::plain(why), MESSAGE_MAX)).filter(|why| !why.is_empty())
    }

    /// Which steps can't be undone.
    pub(super) fn without_compensation(&self) -> Markup {
        html! { @for clause in self.rollback(|effect| matches!(effect, Effect::Done | Effect::InDoubt)) { (clause) ". " } }
    }

    fn opening(&self) -> Markup {
        let run = self.run;
        if let Some(stop) = &run.stopped_by {
            let what = match run.status() {
                RunStatus::Terminated => "Terminated",
                _ if run.ended_at.is_none() => "Being cancelled",
                _ => "Cancelled",
            };
            return html! { (what) (by(stop)) };
        }
        match (run.status(), &run.failure) {
            (RunStatus::Succeeded, _) if run.dry_run => html! { "The dry run has ended" },
            (RunStatus::Succeeded, _) => html! { "Succeeded" },
            (_, Some(_)) => self.failure(),
            (RunStatus::Queued, _) => html! { "Has not begun" },
            (RunStatus::Running, _) if run.paused => html! { "Paused" (run.paused_by.as_ref().map(by).unwrap_or_default()) },
            (RunStatus::Running, _) => self.progress(),
            (RunStatus::NeedsAttention, _) => html! { "Needs attention" },
            (RunStatus::Compensating, _) => html! { "Is being undone" },
            (RunStatus::Cancelled | RunStatus::Cancelling, _) => html! { "Cancelled" },
            (RunStatus::Failed | RunStatus::Failing | RunStatus::Terminated | RunStatus::Unspecified, _) => html! { "Stopped" },
        }
    }

    fn failure(&self) -> Markup {
        let Some(step) = cause(self.run) else { return html! { "Failed" } };
        html! {
            "Failed at " (self.link(step))
            @if step.attempt > 1 { " after " (step.attempt) " attempts" }
            @if let Some(child) = &step.child { ", in its " a href=(self.params.to_run(&child.run_id, &child.run_uid).link("run")) { "child run" } }
        }
    }

    fn progress(&self) -> Markup {
        let active: Vec<_> = active(self.run).collect();
        type Suits = fn(&StepState) -> bool;
        let phrases: [(&str, Suits); 5] = [
            ("Waits for approval at ", asks_people),
            ("Waits for the next attempt of ", |step| step.status() == StepStatus::BackingOff),
            ("Is executing ", |step| matches!(step.status(), StepStatus::Leased | StepStatus::Running)),
            ("Waits for a worker at ", |step| step.status() == StepStatus::Queued),
            ("Waits at ", |_| true),
        ];
        for (phrase, suits) in phrases {
            let links: Vec<_> = active.iter().filter(|step| suits(step)).map(|step| self.with_counts(step)).collect();
            if !links.is_empty() {
                return html! { (phrase) (listed(&links, 0)) };
            }
        }
        html! { "Is running" }
    }

    fn with_counts(&self, step: &StepState) -> Markup {
        html! {
            (self.link(step))
            @if let Some(scope) = step.scope.as_ref().filter(|_| step.kind == "for_each") {
                " (" (scope.succeeded) " of " (scope.total) " items done" @if scope.failed > 0 { ", " (scope.failed) " failed" } ")"
            }
        }
    }

    fn rollback(&self, is_wanted: fn(Effect) -> bool) -> Vec<Markup> {
        let mut lines: Vec<_> = self.reasons.iter().filter_map(|reason| rollback_line(reason)).collect();
        // The API explains only the newest run with an id.
        if self.reasons.is_empty() {
            lines.push((Effect::Undone, undone(self.run).into_iter().collect(), 0));
            lines.push((Effect::Remains("was not undone", "were not undone"), self.run.undone.iter().map(String::as_str).collect(), 0));
        }
        let cause = cause(self.run).map(|step| text::named(&step.step, &step.item_name));
        let clause = |(effect, mut names, more): (Effect, Vec<&str>, usize)| {
            let (one, several) = match effect {
                Effect::Undone => ("was undone", "were undone"),
                Effect::BeingUndone => ("is being undone", "are being undone"),
                Effect::Remains(one, several) => (one, several),
                Effect::Done => ("has no compensation", "have no compensation"),
                Effect::InDoubt => ("may have had an effect", "may have had an effect"),
            };
            // This is true of nearly every failed command. The step's panel says it.
            names.retain(|name| effect != Effect::InDoubt || Some(*name) != cause.as_deref());
            let link = |name: &&str| self.link_to(name.split(' ').next().unwrap_or_default(), name);
            let links: Vec<_> = names.iter().map(link).collect();
            (!links.is_empty()).then(|| html! { (listed(&links, more)) " " (if links.len() + more == 1 { one } else { several }) })
        };
        lines.into_iter().filter(|(effect, ..)| is_wanted(*effect)).filter_map(clause).collect()
    }

    fn tolerated(&self) -> Option<Markup> {
        let of_loop = |step: &StepState| {
            let scope = step.scope.clone().unwrap_or_default();
            html! { (scope.failed) " of " (text::plural(scope.total as usize, "item")) " of " (self.link(step)) }
        };
        let mut failures: Vec<_> = tolerant_loops(self.run).map(of_loop).collect();
        // In other runs, the API does not tell which failures were tolerated.
        if self.run.failure.is_none() && matches!(self.run.status(), RunStatus::Succeeded | RunStatus::Running) {
            let is_own = |step: &&StepState| step.status() == StepStatus::Failed && step.parent.is_empty() && step.role.is_empty();
            failures.extend(self.run.steps.iter().filter(is_own).map(|step| self.link(step)));
        }
        (!failures.is_empty()).then(|| html! { (listed(&failures, 0)) " failed, which the workflow tolerates" })
    }

    /// The reasons that the sentence does not give, without the commands that they suggest.
    pub(super) fn notes(&self) -> Vec<Markup> {
        let cause = cause(self.run).map(|step| format!("step {} failed", text::named(&step.step, &step.item_name)));
        let is_told = |reason: &&String| {
            let told = ["failed with ", "cancelled by ", "terminated by ", "needs attention since "];
            told.into_iter().chain(cause.as_deref()).any(|begin| reason.starts_with(begin))
                || (reason.starts_with("paused by ") && self.run.status() == RunStatus::Running)
                || rollback_line(reason).is_some()
        };
        let note = |reason: &String| {
            let said = reason.split_once("`quorus ").map_or(reason.as_str(), |(said, _)| said.trim_end_matches([' ', ';', ':', '.']));
            let said = text::brief(&ansi::plain(said), 2 * MESSAGE_MAX);
            let step = said.strip_prefix("step ").and_then(|rest| rest.split_once(' '));
            let page = [("`quorus slo override", "objectives"), ("`quorus calendars override", "objectives")];
            html! {
                @if let Some((id, rest)) = step { "Step " (self.link_to(id, id)) " " bdi { (rest) } } @else { bdi { (capitalised(&said)) } }
                @if let Some((_, page)) = page.into_iter().find(|(command, _)| reason.contains(command)) {
                    ". " a href=(self.params.elsewhere().link(page)) { "Override" }
                }
            }
        };
        let repair = self.run.repairs.last().map(|repair| {
            html! {
                "Last repair: " (repair.repair) " " (repair.step) " by " bdi { (repair.by) } ", " (when(repair.time.as_ref()))
                @if !repair.reason.is_empty() { ": " q { bdi { (text::brief(&repair.reason, MESSAGE_MAX)) } } }
            }
        });
        self.reasons.iter().filter(|reason| !is_told(reason)).map(note).chain(repair).collect()
    }

    fn link(&self, step: &StepState) -> Markup {
        self.link_to(&step.step, &text::named(&step.step, &step.item_name))
    }

    fn link_to(&self, id: &str, name: &str) -> Markup {
        html! { a class="step-name" data-swap href=(to_step(self.params, id)) { bdi { (name) } } }
    }
}

/// Reads a line such as `undone so far: a, hosts[1].b (web-1) and 7 more`: the effect, the steps, and how many follow.
fn rollback_line(reason: &str) -> Option<(Effect, Vec<&str>, usize)> {
    let (begin, names) = reason.split_once(": ")?;
    let (_, effect) = ROLLBACK.into_iter().find(|(known, _)| *known == begin)?;
    let more = names.strip_suffix(" more").and_then(|rest| rest.rsplit_once(" and "));
    let (names, more) = more.and_then(|(names, more)| Some((names, more.parse().ok()?))).unwrap_or((names, 0));
    // The name of an item is in parentheses, and may have commas.
    let mut depth = 0_usize;
    let separates = |character: char| {
        depth = if character == '(' { depth + 1 } else { depth.saturating_sub(usize::from(character == ')')) };
        character == ',' && depth == 0
    };
    Some((effect, names.split(separates).map(str::trim).collect(), more))
}

/// `a`, `a and b`, or `a, b, c and 4 more`. `more` counts further ones that are not among `names`.
fn listed(names: &[Markup], more: usize) -> Markup {
    // A further name is no longer than "1 more".
    let named = if more == 0 && names.len() == NAMED + 1 { NAMED + 1 } else { NAMED };
    let more = more + names.len().saturating_sub(named);
    let mut names: Vec<_> = names.iter().take(named).cloned().collect();
    names.extend((more > 0).then(|| html! { (more) " more" }));
    html! {
        @for (position, name) in names.iter().enumerate() {
            @if position > 0 { (if position + 1 == names.len() { " and " } else { ", " }) }
            (name)
        }
    }
}

fn by(decision: &v1::Decision) -> Markup {
    html! {
        @if let Some(principal) = &decision.principal { " by " bdi { (principal.subject) } }
    }
}

pub(super) fn capitalised(text: &str) -> String {
    let mut characters = text.chars();
    characters.next().into_iter().flat_map(char::to_uppercase).chain(characters).collect()
}

#[cfg(test)]
mod tests {
    use super::{
        super::testing::{failed_at, step, words},
        *,
    };

    fn told(run: &v1::Run, reasons: &[&str]) -> (String, Vec<String>) {
        let reasons: Vec<_> = reasons.iter().map(|reason| (*reason).to_owned()).collect();
        let story = Story { params: &Params::parse("id=r"), run, reasons: &reasons };
        let second = Some(words(&story.without_compensation())).filter(|second| !second.is_empty());
        (words(&story.sentence()), story.why().into_iter().chain(second).chain(story.notes().iter().map(words)).collect())
    }

    fn tolerant() -> StepState {
        let scope = Some(v1::ScopeCounts { total: 200, succeeded: 197, failed: 3, ..Default::default() });
        StepState { kind: "for_each".into(), scope, ..step("hosts", StepStatus::Succeeded) }
    }

    #[test]
    fn the_cause_comes_first_and_tolerated_failures_last() {
        let steps = vec![tolerant(), step("hosts[76].scan", StepStatus::Failed), step("healthy", StepStatus::Failed)];
        let reasons = [
            "failed with ExitCode",
            "step healthy failed, attempt 1 on worker w: ExitCode: exit code 1",
            "step healthy last measured: errors = 7",
            "rolled back; undone: canary, migrate",
            "remains, has no compensation: build",
            "may have had an effect, has no compensation: healthy",
            "the run keeps version 1 of its workflow, also in a retry; `quorus runs migrate r` moves it to version 2",
        ];
        let (sentence, notes) = told(&failed_at("healthy", steps), &reasons);
        assert_eq!(
            sentence,
            "Failed at healthy; canary and migrate were undone; 3 of 200 items of hosts failed, which the workflow tolerates."
        );
        assert_eq!(
            notes,
            [
                "exit code 1",
                "build has no compensation. ",
                "Step healthy last measured: errors = 7",
                "The run keeps version 1 of its workflow, also in a retry"
            ]
        );
    }

    #[test]
    fn a_success_counts_its_tolerated_failures() {
        let run = v1::Run { status: RunStatus::Succeeded.into(), steps: vec![tolerant()], ..v1::Run::default() };
        assert_eq!(told(&run, &[]).0, "Succeeded; 3 of 200 items of hosts failed, which the workflow tolerates.");
    }

    #[test]
    fn a_failed_child_is_a_link() {
        let child = Some(v1::ChildState { run_id: "child-1".into(), run_uid: "a1".into(), ..Default::default() });
        let run = failed_at("deploy", vec![StepState { child, ..step("deploy", StepStatus::Failed) }]);
        let sentence = Story { params: &Params::default(), run: &run, reasons: &[] }.sentence().into_string();
        assert!(sentence.contains(r#"href="run?id=child-1&amp;uid=a1""#) && sentence.contains(r#"href="run?step=deploy""#), "{sentence}");
    }

    #[test]
    fn many_undone_steps_are_counted() {
        let line = "undone so far: a[0].b (x, y), a[1].b (z), c, d and 7 more";
        let (sentence, _) = told(&failed_at("e", vec![step("e", StepStatus::Failed)]), &[line]);
        assert_eq!(sentence, "Failed at e; a[0].b (x, y), a[1].b (z), c and 8 more were undone.");
    }

    #[test]
    fn a_step_whose_compensation_was_skipped_is_not_undone() {
        let compensated = |id| StepState { compensation: CompensationState::Completed.into(), ..step(id, StepStatus::Succeeded) };
        let undos = [step("a:compensate", StepStatus::Succeeded), step("b:compensate", StepStatus::Skipped)];
        let run = v1::Run { steps: [compensated("a"), compensated("b")].into_iter().chain(undos).collect(), ..v1::Run::default() };
        assert_eq!(undone(&run), BTreeSet::from(["a"]));
    }

    #[test]
    fn an_approval_is_named_before_other_active_steps() {
        let approval = StepState { approval: Some(v1::ApprovalState::default()), ..step("sign_off", StepStatus::Awaiting) };
        let run =
            v1::Run { status: RunStatus::Running.into(), steps: vec![step("docs", StepStatus::Leased), approval], ..Default::default() };
        assert_eq!(told(&run, &[]).0, "Waits for approval at sign_off.");
    }
}
