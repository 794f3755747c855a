//! Says in one sentence what has happened to a run, and adds what else the cluster knows about it.

use maud::{Html, html};
use quorus_engine::{KindName, RoleName, failed_step, message_of_child};
use quorus_proto::v1::{self, RunReasonKind, RunStatus, StepState, StepStatus};
use quorus_text as text;
use quorus_views::states::{Items, asks_people, is_blocked, tolerant_loops, tolerated_steps};

use super::{
    ansi,
    rollback::Rollbacks,
    to_step,
    undone::{self, Clause},
};
use crate::{offer::capital, pages::change::Effects, params::Params, parts::when};

/// The largest number of steps that a sentence names. The others are counted.
const NAMED: usize = 3;
/// Longest message below the sentence, in characters. The step's panel has the whole message.
const MESSAGE_MAX: usize = 160;

/// The step that made a run fail. `None` if the run has failed by itself, for example by its timeout.
pub(super) fn cause(run: &v1::Run) -> Option<&StepState> {
    let (id, _) = failed_step(&run.failure.as_ref()?.message)?;
    // If the step is in an item that the run does not list, its loop stands for it.
    let mut outwards = std::iter::successors(Some(id), |id| id.as_item().map(|(of, _)| of).or_else(|| id.within()));
    outwards.find_map(|id| run.steps.iter().find(|step| step.step == id.as_str()))
}

/// The steps that are executed or wait now. A loop stands for its items, and the steps of a group for the group.
pub(super) fn active(run: &v1::Run) -> impl Iterator<Item = &StepState> {
    use StepStatus::{Awaiting, BackingOff, Leased, Queued, Running, Waiting};
    let is_open = |step: &StepState| matches!(step.status(), Awaiting | BackingOff | Leased | Queued | Running | Waiting);
    run.steps
        .iter()
        .filter(move |step| is_open(step) && step.kind != KindName::Group && step.role != RoleName::Guard && !step.step.contains('['))
}

/// Tells about a run that has its steps.
pub(super) struct Story<'s> {
    pub(super) params: &'s Params,
    pub(super) run: &'s v1::Run,
    /// What the API says about the run as a whole.
    pub(super) reasons: &'s [v1::RunReason],
    pub(super) effects: Effects<'s>,
    pub(super) rollbacks: Rollbacks,
}

impl Story<'_> {
    /// The cause first, then what was undone, then the failures that were tolerated.
    pub(super) fn sentence(&self) -> Html {
        let rollback = self.clauses(&undone::of_reversible(self.run, &self.effects, &self.rollbacks));
        html! { (self.opening()) @for clause in rollback.into_iter().chain(self.tolerated()) { "; " (clause) } "." }
    }

    /// The message of the failure, or the reason for which a person has stopped or paused the run.
    pub(super) fn why(&self) -> Option<String> {
        let run = self.run;
        let why = match (run.stopped_by.as_ref(), &run.failure) {
            (None, Some(failure)) if run.status() != RunStatus::Succeeded => {
                let own = failed_step(&failure.message).filter(|_| cause(run).is_some()).map_or(failure.message.as_str(), |(_, own)| own);
                let own = message_of_child(own);
                if own.is_empty() { &failure.r#type } else { own }
            }
            (None, None) if run.blocked && !run.paused => {
                let failure = run.steps.iter().find(|step| is_blocked(step))?.failure.as_ref();
                return Some(text::brief(&ansi::plain(&text::failure(failure)), MESSAGE_MAX)).filter(|why| !why.is_empty());
            }
            (stop, _) => stop.or(run.paused_by.as_ref().filter(|_| run.paused))?.reason.as_str(),
        };
        Some(text::brief(&ansi::plain(why), MESSAGE_MAX)).filter(|why| !why.is_empty())
    }

    /// Which steps can't be undone.
    pub(super) fn without_compensation(&self) -> Html {
        html! { @for clause in self.clauses(&undone::of_lasting(self.run, &self.effects, cause(self.run))) { (clause) ". " } }
    }

    fn opening(&self) -> Html {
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

    fn failure(&self) -> Html {
        let Some(step) = cause(self.run) else { return html! { "Failed" } };
        html! {
            "Failed at " (self.link(step))
            @if text::tries(step) > 1 { " after " (text::tries(step)) " attempts" }
            @if let Some(child) = &step.child { ", in its " a href=(self.params.to_run(&child.run_id, &child.run_uid).link("run")) { "child run" } }
        }
    }

    fn progress(&self) -> Html {
        let active: Vec<_> = active(self.run).collect();
        type Suits = fn(&StepState) -> bool;
        let phrases: [(&str, Suits); 6] = [
            ("Waits for other code, because a mistake blocks ", is_blocked),
            ("Waits for approval at ", asks_people),
            ("Waits for the next attempt of ", |step| step.status() == StepStatus::BackingOff),
            ("Is executing ", |step| matches!(step.status(), StepStatus::Leased | StepStatus::Running)),
            ("Waits for a worker at ", |step| step.status() == StepStatus::Queued),
            ("Waits at ", |_| true),
        ];
        for (phrase, suits) in phrases {
            let steps: Vec<_> = active.iter().filter(|step| suits(step)).collect();
            let links: Vec<_> = steps.iter().map(|step| self.with_counts(step)).collect();
            if let Some(first) = steps.first() {
                let is_race = self.effects.is_race(&first.parent) && steps.iter().all(|step| step.parent == first.parent);
                return html! {
                    (phrase) (listed(&links))
                    @if is_race { ". In the race " (self.link_to(&first.parent, &first.parent)) ", the first step that succeeds wins" }
                };
            }
        }
        html! { "Is running" }
    }

    fn with_counts(&self, step: &StepState) -> Html {
        html! {
            (self.link(step))
            @if let Some(scope) = step.scope.as_ref().filter(|_| step.kind == KindName::ForEach) {
                " (" (scope.succeeded) " of " (scope.total) " items done" @if scope.failed > 0 { ", " (scope.failed) " failed" } ")"
            }
        }
    }

    fn clauses(&self, clauses: &[Clause<'_>]) -> Vec<Html> {
        let clause = |(steps, one, several): &Clause<'_>| {
            let links: Vec<_> = steps.iter().map(|step| self.link(step)).collect();
            (!links.is_empty()).then(|| html! { (listed(&links)) " " (if links.len() == 1 { one } else { several }) })
        };
        clauses.iter().filter_map(clause).collect()
    }

    fn tolerated(&self) -> Option<Html> {
        let of_loop = |step: &StepState| {
            let scope = step.scope.clone().unwrap_or_default();
            html! { (scope.failed) " of " (text::plural(scope.total as usize, "item")) " of " (self.link(step)) }
        };
        let mut failures: Vec<_> = tolerant_loops(self.run).map(of_loop).collect();
        failures.extend(tolerated_steps(self.run).map(|step| self.link(step)));
        let add =
            |sum: Items, items: Items| Items { redriven: sum.redriven + items.redriven, discarded: sum.discarded + items.discarded, ..sum };
        let settled = tolerant_loops(self.run).map(|step| Items::of(self.run, step)).fold(Items::default(), add).settled();
        (!failures.is_empty()).then(|| {
            html! { (listed(&failures)) " failed, which the workflow tolerates" @if !settled.is_empty() { " (since then: " (settled) ")" } }
        })
    }

    /// The reasons that the sentence does not give, without the commands that they suggest.
    pub(super) fn notes(&self) -> Vec<Html> {
        let is_told = |reason: &&v1::RunReason| match reason.kind() {
            RunReasonKind::Failed | RunReasonKind::Stopped | RunReasonKind::NeedsAttention => true,
            RunReasonKind::StepFailed => cause(self.run).is_some_and(|cause| cause.step == reason.step),
            RunReasonKind::Paused => self.run.status() == RunStatus::Running,
            RunReasonKind::Rollback => self.effects.has_plan(),
            // Without its advice this says nothing, and the page has a button for that.
            _ => reason.command.contains(" --keep-journal"),
        };
        let note = |reason: &v1::RunReason| {
            let said = text::brief(&ansi::plain(&reason.statement), 2 * MESSAGE_MAX);
            let page = match reason.kind() {
                RunReasonKind::HeldByObjective => Some("objectives"),
                RunReasonKind::HeldByCalendar => Some("schedules"),
                _ => None,
            };
            html! {
                @if reason.step.is_empty() {
                    bdi { (capital(&said)) }
                } @else {
                    "Step " (self.link_to(&reason.step, &text::named(&reason.step, &reason.item_name))) " " bdi { (said) }
                }
                @if let Some(page) = page { ". " a href=(self.params.elsewhere().link(page)) { "Override" } }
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

    fn link(&self, step: &StepState) -> Html {
        self.link_to(&step.step, &text::named(&step.step, &step.item_name))
    }

    fn link_to(&self, id: &str, name: &str) -> Html {
        html! { a class="step-name" data-swap href=(to_step(self.params, id)) { bdi { (name) } } }
    }
}

/// `a`, `a and b`, or `a, b, c and 4 more`.
fn listed(names: &[Html]) -> Html {
    // A further name is no longer than "1 more".
    let named = if names.len() == NAMED + 1 { NAMED + 1 } else { NAMED };
    let more = names.len().saturating_sub(named);
    let mut names: Vec<_> = names.iter().take(named).cloned().collect();
    names.extend((more > 0).then(|| html! { (more) " more" }));
    html! {
        @for (position, name) in names.iter().enumerate() {
            @if position > 0 { (if position + 1 == names.len() { " and " } else { ", " }) }
            (name)
        }
    }
}

fn by(decision: &v1::Decision) -> Html {
    html! {
        @if let Some(principal) = decision.principal.as_ref().filter(|by| !by.subject.is_empty()) { " by " bdi { (principal.subject) } }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use quorus_proto::v1::CompensationState;
    use quorus_text::{Reason, RollbackLine};

    use super::{
        super::{
            definition::Definition,
            testing::{RELEASE, change, definition, failed_at, held, phase, step, words},
        },
        *,
    };
    use crate::parts::Fragment as _;

    pub(in super::super) fn story<'s>(
        params: &'s Params,
        run: &'s v1::Run,
        of: Option<&'s Definition>,
        reasons: &'s [v1::RunReason],
    ) -> Story<'s> {
        let rollbacks = Rollbacks::new(run, of.map(|of| of.steps.as_slice()).unwrap_or_default(), &[]);
        Story { params, run, reasons, effects: Effects::new(of.map(|of| &of.plan), run), rollbacks }
    }

    /// The sentence and the notes about a run of [`RELEASE`].
    fn told(run: &v1::Run, reasons: &[Reason]) -> (String, Vec<String>) {
        let reasons: Vec<_> = reasons.iter().map(|reason| reason.parts.clone()).collect();
        let (params, definition) = (Params::parse("id=r"), definition(RELEASE));
        let story = story(&params, run, Some(&definition), &reasons);
        let second = Some(words(&story.without_compensation())).filter(|second| !second.is_empty());
        (words(&story.sentence()), story.why().into_iter().chain(second).chain(story.notes().iter().map(words)).collect())
    }

    fn tolerant() -> StepState {
        let scope = Some(v1::ScopeCounts { total: 200, succeeded: 197, failed: 3, ..Default::default() });
        StepState { kind: "for_each".into(), scope, ..step("hosts", StepStatus::Succeeded) }
    }

    #[test]
    fn the_cause_comes_first_and_tolerated_failures_last() {
        let mut run = v1::Run { status: RunStatus::Failed.into(), ..held() };
        change(&mut run, &["migrate", "deploy"], |step| step.set_compensation(CompensationState::Completed));
        change(&mut run, &["hosts"], |step| {
            *step = StepState { ended_at: step.ended_at, ..tolerant() };
            step.scope.get_or_insert_default().phase = "compensated".into();
        });
        let reasons = [
            Reason::new(RunReasonKind::Failed, "failed with ExitCode"),
            Reason::new(RunReasonKind::StepFailed, "failed, attempt 1 on worker w: ExitCode: exit code 1").of_step("deploy", String::new()),
            Reason::other("last measured: errors = 7").of_step("deploy", String::new()),
            RollbackLine::RolledBack.with("deploy, hosts[0].copy, migrate"),
            text::newer_version(&v1::Run { workflow_version: 1, ..v1::Run::default() }, 2).unwrap(),
        ];
        let (sentence, notes) = told(&run, &reasons);
        assert_eq!(
            sentence,
            "Failed at deploy; deploy, hosts and migrate were undone; 3 of 200 items of hosts failed, which the workflow tolerates."
        );
        assert_eq!(
            notes,
            [
                "exit code 1",
                "build has no compensation. ",
                "Step deploy last measured: errors = 7",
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
        let sentence = story(&Params::default(), &run, None, &[]).sentence().into_string();
        assert!(sentence.contains(r#"href="run?id=child-1&amp;uid=a1""#) && sentence.contains(r#"href="run?step=deploy""#), "{sentence}");
    }

    #[test]
    fn many_steps_are_counted() {
        let names = ["a", "b", "c", "d", "e"].map(crate::parts::plain);
        assert_eq!([&names[..4], &names[..]].map(|names| listed(names).source()), ["a, b, c and d", "a, b, c and 2 more"]);
    }

    #[test]
    fn a_rollback_that_is_stuck_names_what_remains() {
        let undone = ["deploy", "hosts[0].copy", "migrate"].map(str::to_owned).into();
        let mut run = v1::Run { compensation: CompensationState::Running.into(), undone, ..held() };
        run.steps.extend([step("deploy:compensate", StepStatus::Skipped), step("hosts[0].copy:compensate", StepStatus::Failed)]);
        change(&mut run, &["deploy"], |step| step.set_compensation(CompensationState::Completed));
        change(&mut run, &["hosts"], |step| step.scope = phase("compensating"));
        let sentence = "Failed at deploy; hosts was not fully undone; hosts[0].copy:compensate has failed; \
                        migrate is still to be undone; deploy was not undone.";
        assert_eq!(told(&run, &[]).0, sentence);
    }

    #[test]
    fn without_its_plan_a_run_shows_what_the_api_says_about_the_rollback() {
        let reasons = [RollbackLine::RolledBack.with("a").parts];
        assert_eq!(words(&story(&Params::default(), &held(), None, &reasons).notes()[0]), "Rolled back; undone: a");
    }

    #[test]
    fn a_calendar_is_overridden_on_the_page_of_schedules() {
        let reasons = [Reason::new(RunReasonKind::HeldByCalendar, "it is a change").parts];
        assert!(story(&Params::default(), &v1::Run::default(), None, &reasons).notes()[0].source().contains(r#"href="schedules""#));
    }

    #[test]
    fn an_approval_is_named_before_other_active_steps() {
        let approval = StepState { approval: Some(v1::ApprovalState::default()), ..step("sign_off", StepStatus::Awaiting) };
        let run =
            v1::Run { status: RunStatus::Running.into(), steps: vec![step("docs", StepStatus::Leased), approval], ..Default::default() };
        assert_eq!(told(&run, &[]).0, "Waits for approval at sign_off.");
    }

    #[test]
    fn a_blocked_function_is_named_with_its_mistake() {
        let journal = Some(v1::JournalState { blocked: 2, ..Default::default() }.into());
        let failure = Some(v1::Failure { r#type: "KeyError".into(), message: "'a'".into(), ..Default::default() });
        let steps = vec![StepState { journal, failure, ..step("pay", StepStatus::BackingOff) }];
        let run = v1::Run { status: RunStatus::Running.into(), blocked: true, steps, ..Default::default() };
        assert_eq!(told(&run, &[]), ("Waits for other code, because a mistake blocks pay.".to_owned(), vec!["KeyError: 'a'".to_owned()]));
    }
}
