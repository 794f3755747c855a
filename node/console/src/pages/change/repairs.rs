//! The changes that the page of a run offers: for the whole run, and for one of its steps.

use std::collections::BTreeSet;

use maud::{Html, html};
use quorus_engine::{KindName, OnItemFailure, Plan, PlannedKind, SkipCause, StepId};
use quorus_proto::v1::{self, CompensationState, RunStatus, StepState, StepStatus};
use quorus_text as text;
use quorus_views::states::Settled;

use super::{
    Change,
    effects::{Continuation, Effects, names},
};
use crate::{
    graph::has_begun,
    offer,
    offer::{Offer, Offers, Question, in_namespace},
    pages::{deadletters::Settle, start::again},
    params::Params,
    parts::Tone,
    visitor::Visitor,
};

/// The largest number of steps that a line of a dialog names. The others are counted.
const NAMED: usize = 12;

/// What is needed, besides the run, to offer its changes.
#[derive(Debug, Default)]
pub(crate) struct Repairs<'p> {
    /// The plan of the run. Without it, dialogs name no steps.
    plan: Option<&'p Plan>,
    /// What the run, and its selected step, would accept.
    possible: v1::PossibleRepairs,
    /// The latest version of the workflow. 0 if it can't be read.
    latest: u64,
    why_no_repair: Option<String>,
    why_no_start: Option<String>,
    /// True in a secure cluster, which knows the visitor's roles.
    knows_roles: bool,
}

impl<'p> Repairs<'p> {
    /// Reads the latest version of the run's workflow, and the visitor's permissions.
    pub(crate) async fn read(
        visitor: &Visitor,
        params: &Params,
        run: &v1::Run,
        plan: Option<&'p Plan>,
        possible: v1::PossibleRepairs,
    ) -> Self {
        let request = v1::GetWorkflowRequest { namespace: params.namespace().to_owned(), name: run.workflow.clone(), version: 0 };
        let mut workflows = visitor.api.workflows();
        let (latest, why_no_repair, why_no_start) = tokio::join!(
            workflows.get_workflow(request),
            offer::why_not(visitor, params, "CancelRun"),
            offer::why_not(visitor, params, "StartRun")
        );
        let latest = latest.ok().and_then(|answer| answer.into_inner().workflow).map_or(0, |latest| latest.version);
        Self { plan, possible, latest, why_no_repair, why_no_start, knows_roles: !visitor.name.is_empty() }
    }

    /// The buttons for the whole run. `run` is the newest run with its id, and has its steps.
    pub(crate) fn for_run(&self, params: &Params, run: &v1::Run) -> Html {
        let subject = Subject { repairs: self, params, run, effects: Effects::new(self.plan, run) };
        subject.show(subject.of_run())
    }

    /// The buttons for the selected step or item of the run.
    pub(crate) fn for_step(&self, params: &Params, run: &v1::Run, step: &StepState) -> Html {
        let subject = Subject { repairs: self, params, run, effects: Effects::new(self.plan, run) };
        subject.show(subject.of_step(step))
    }
}

/// A run with all that is known about it.
struct Subject<'r> {
    repairs: &'r Repairs<'r>,
    params: &'r Params,
    run: &'r v1::Run,
    effects: Effects<'r>,
}

impl Subject<'_> {
    fn show(&self, offers: Vec<Offer>) -> Html {
        let Self { params, run, .. } = self;
        let fields = vec![("request", format!("console-{}-{}", run.run_uid, run.sequence)), ("uid", run.run_uid.clone())];
        Offers { address: params.link("run"), fields, offers, ..Offers::default() }.show(None)
    }

    fn has_ended(&self) -> bool {
        matches!(self.run.status(), RunStatus::Succeeded | RunStatus::Failed | RunStatus::Cancelled | RunStatus::Terminated)
    }

    fn needs_attention(&self) -> bool {
        self.run.status() == RunStatus::NeedsAttention
    }

    fn is_stuck(&self, compensation: &StepState) -> bool {
        let has_stopped = has_begun(compensation) && matches!(compensation.status(), StepStatus::Failed | StepStatus::Cancelled);
        has_stopped && self.needs_attention()
    }

    /// The steps whose compensations keep a run from going back further.
    fn failed_compensations(&self) -> Vec<String> {
        // A run lists neither a step in an item that has succeeded, nor the compensation of a child run.
        let stuck = |state: &StepState| match state.step.strip_suffix(":compensate") {
            Some(step) => self.is_stuck(state).then(|| text::named(step, &state.item_name)),
            None => {
                let has_failed = state.kind != KindName::Item && state.compensation() == CompensationState::Incomplete;
                (has_failed && self.needs_attention()).then(|| text::named(&state.step, &state.item_name))
            }
        };
        Vec::from_iter(self.run.steps.iter().filter_map(stuck).collect::<BTreeSet<_>>())
    }

    /// True if the run needs attention, and has not begun to undo its work.
    fn is_held(&self) -> bool {
        self.needs_attention() && self.failed_compensations().is_empty()
    }

    /// The changes that are possible, and make sense in the status of the run.
    fn of_run(&self) -> Vec<Offer> {
        let (run, status, latest) = (self.run, self.run.status(), self.repairs.latest);
        let is_active = matches!(status, RunStatus::Running | RunStatus::Queued | RunStatus::Failing | RunStatus::Compensating);
        let is_out_of_budget = run.budget.as_ref().is_some_and(|budget| budget.exceeded);
        let (is_open, is_real) = (!self.has_ended(), !run.dry_run);
        let possible = self.repairs.possible;
        let is_rare = |offer: Offer, is_rare: bool| Offer { is_rare, ..offer };
        let offers = [
            (is_open && (run.paused || is_out_of_budget || run.blocked)).then(|| self.resume()),
            possible.keep_journal.then(|| self.retry_from_journal()),
            possible.retry.then(|| is_rare(self.retry(), possible.keep_journal)),
            (is_active && !run.paused).then(|| self.pause()),
            (is_real && latest > 0).then(|| is_rare(self.start_again(), is_open)),
            (is_real && is_open).then(|| self.signal(None)).flatten().map(|offer| is_rare(offer, true)),
            (is_real && is_open && latest > 1).then(|| is_rare(self.migrate(), !self.needs_attention() || latest == run.workflow_version)),
            Some(is_rare(self.offer(Change::Annotate, "").labelled("Add note").titled(format!("Add a note to {}", run.run_id)), true)),
            possible.compensate.then(|| is_rare(self.compensate(), !is_open)),
            (matches!(status, RunStatus::Running | RunStatus::Queued) || self.is_held()).then(|| is_rare(self.cancel(), self.is_held())),
            is_open.then(|| is_rare(self.terminate(), status == RunStatus::Running || self.is_held())),
        ];
        offers.into_iter().flatten().collect()
    }

    fn of_step(&self, step: &StepState) -> Vec<Offer> {
        if self.run.dry_run {
            return Vec::new();
        }
        let (id, status, possible) = (StepId::from(step.step.as_str()), step.status(), self.repairs.possible);
        let (is_item, has_failed) = (id.as_item().is_some(), status == StepStatus::Failed);
        let is_own_work = !text::is_copied(self.run, step) && (has_begun(step) || step.skip_cause == SkipCause::Operator);
        let loop_succeeded = || self.run.steps.iter().any(|state| state.step == step.parent && state.status() == StepStatus::Succeeded);
        // The page of a step stands for its compensation, too.
        let undo = id.compensation();
        let stuck = self.run.steps.iter().find(|state| state.step == undo.as_str() && self.is_stuck(state));
        let offers = [
            (status == StepStatus::Awaiting && !step.signal.is_empty()).then(|| self.signal(Some(step))).flatten(),
            (is_item && has_failed && self.has_ended() && loop_succeeded() && self.is_dead_letter(step)).then(|| self.redrive(step)),
            (possible.skip && has_begun(step)).then(|| self.skip(step)),
            stuck.filter(|_| possible.skip_compensation).map(|compensation| self.skip(compensation)),
            (possible.restart && is_own_work).then(|| self.restart(step)),
        ];
        offers.into_iter().flatten().collect()
    }

    /// False for a failed item that is settled, or that its loop drops.
    fn is_dead_letter(&self, item: &StepState) -> bool {
        let container = self.repairs.plan.and_then(|plan| plan.planned(&StepId::from(item.parent.as_str())));
        let drops =
            container.is_some_and(|step| matches!(&step.kind, PlannedKind::ForEach(each) if each.on_item_failure == OnItemFailure::Drop));
        Settled::of(item).is_none() && !drops && self.run.status() != RunStatus::Terminated
    }

    /// The offer of a change of this run. `arguments` follow the id of the run in the command.
    fn offer(&self, change: Change, arguments: &str) -> Offer {
        let (id, repairs) = (&self.run.run_id, self.repairs);
        let command = format!("quorus runs {} {}{arguments}{}", change.name(), text::shell_word(id), in_namespace(self.params));
        let why_not = if change == Change::Signal { &repairs.why_no_start } else { &repairs.why_no_repair };
        Offer { why_not: why_not.clone(), ..change.offer(command).titled(format!("{} {id}", change.name())) }
    }

    fn pause(&self) -> Offer {
        let effects = html! {
            (lines(&[(Tone::Busy, "Active now", &self.effects.active())]))
            (note("Running attempts and child runs continue. Timeouts are not paused."))
        };
        Offer { effects, ..self.offer(Change::Pause, "") }
    }

    fn resume(&self) -> Offer {
        let offer = self.with_budget(self.offer(Change::Resume, ""), true);
        if self.run.blocked && !self.run.paused { Offer { about: "try the blocked functions again now", ..offer } } else { offer }
    }

    /// Adds the field that raises the budget, if the run has one.
    fn with_budget(&self, offer: Offer, is_needed: bool) -> Offer {
        let Some(budget) = &self.run.budget else { return offer };
        let raise =
            Question::text("raise_budget", "Raise the budget by", "--raise-budget").hint(format!("Used: {}.", text::budget(budget)));
        offer.ask(if is_needed && budget.exceeded && !self.run.paused { raise.required() } else { raise })
    }

    fn retry(&self) -> Offer {
        let (offer, stuck) = (self.with_budget(self.offer(Change::Retry, ""), false), self.failed_compensations());
        if !stuck.is_empty() {
            let rest: Vec<_> = self.effects.undoable().into_iter().filter(|step| !stuck.contains(step)).collect();
            let effects = lines(&[(Tone::Undone, "Undone now", &stuck), (Tone::Pending, "Still to undo", &rest)]);
            return Offer { about: "try the compensation that failed again", effects, ..offer };
        }
        let stopped = self.run.steps.iter().filter(|step| matches!(step.status(), StepStatus::Failed | StepStatus::Cancelled));
        let entries: u32 = stopped.filter_map(|step| Some(step.journal.as_ref()?.length)).sum();
        let effects = html! {
            (self.continuation(&self.effects.continuation(None)))
            @if entries > 0 { (note(&format!("Functions repeat all recorded calls, with new idempotency keys. Entries in their journals: {entries}."))) }
        };
        Offer { effects, ..offer }
    }

    fn retry_from_journal(&self) -> Offer {
        let offer = self.with_budget(self.offer(Change::Retry, " --keep-journal"), false).labelled("Retry from journal");
        let effects = html! {
            (self.continuation(&self.effects.continuation(None)))
            (note("Functions repeat no recorded call, and the steps keep their idempotency keys. A failure in a journal stays, so only code that handles it gets further."))
        };
        Offer { about: "go on after the last recorded call", effects, fields: vec![("keep_journal", "yes".to_owned())], ..offer }
    }

    fn restart(&self, step: &StepState) -> Offer {
        let offer = self.offer(Change::Restart, &format!(" --from {}", text::shell_word(&step.step)));
        let title = format!("Restart {} from {}", self.run.run_id, text::named(&step.step, &step.item_name));
        let effects = if step.ended_at.is_none() && !self.has_ended() && !self.needs_attention() {
            note("The step is executed now, and nothing is undone. First check that it had no effect before the restore or recovery.")
        } else {
            self.continuation(&self.effects.continuation(Some(&step.step)))
        };
        let offer = offer.labelled("Restart from here").titled(title);
        Offer { effects, fields: vec![("step", step.step.clone())], confirm: "Restart".to_owned(), ..offer }
    }

    fn continuation(&self, Continuation { undone, again, then, kept }: &Continuation) -> Html {
        let (own, latest) = (self.run.workflow_version, self.repairs.latest);
        let remedy = if self.has_ended() { "start it again" } else { "migrate it first" };
        html! {
            (lines(&[(Tone::Undone, "Undone first", undone), (Tone::Retrying, "Executed again", again), (Tone::Pending, "Then", then), (Tone::Good, "Results kept", kept)]))
            @if latest > own { (note(&format!("The run keeps version {own} of its workflow. To use version {latest}, {remedy}."))) }
        }
    }

    fn skip(&self, step: &StepState) -> Offer {
        let name = text::named(&step.step, &step.item_name);
        let offer = self.offer(Change::Skip, &format!(" {}", text::shell_word(&step.step))).titled(format!("Skip {name}"));
        let mut offer = Offer { about: "continue without this step", fields: vec![("step", step.step.clone())], ..offer };
        if StepId::from(step.step.as_str()).undoes().is_some() {
            let about = "leave the effect of this step as it is, and continue to undo the others";
            return Offer { about, questions: Vec::new(), ..offer.labelled("Skip compensation") };
        }
        if let Some(approval) = step.approval.as_ref().filter(|_| !self.repairs.knows_roles) {
            offer = offer.ask(Question::choice("role", "Your role", "--role", choices(&approval.approvers)));
        }
        let effects = html! {
            (lines(&[(Tone::Skipped, "Skipped", &[name]), (Tone::Pending, "Can then begin", &self.effects.after(&step.step))]))
            @if step.approval.is_some() { (note("This passes an approval that was not given. It needs a role that could give it.")) }
            @if step.in_doubt { (note("An attempt of the step may have had an effect. Skipping does not undo it.")) }
        };
        Offer { effects, ..offer }
    }

    /// The offer of the signal that a step waits for, or of any signal. `None` if the workflow takes none.
    fn signal(&self, step: Option<&StepState>) -> Option<Offer> {
        let offer = |arguments: &str| self.offer(Change::Signal, arguments).labelled("Send signal");
        if let Some(StepState { signal, .. }) = step {
            let offer = offer(&format!(" {}", text::shell_word(signal))).titled(format!("Send {signal} to {}", self.run.run_id));
            let about = "the first step that waits for this signal and accepts it continues";
            return Some(Offer { about, fields: vec![("name", signal.clone())], ..offer.primary() });
        }
        let awaited = self.run.steps.iter().map(|step| &step.signal).filter(|name| !name.is_empty());
        let declared = self.repairs.plan.into_iter().flat_map(|plan| plan.signals.keys());
        let names: BTreeSet<_> = declared.chain(awaited).cloned().collect();
        let names = Some(Vec::from_iter(names)).filter(|names| !names.is_empty())?;
        let about = "send a signal; the run keeps it until a step takes it";
        let mut offer = Offer { about, ..offer("").titled(format!("Send a signal to {}", self.run.run_id)) };
        offer.questions.insert(0, Question::choice("name", "Signal", "", choices(&names)));
        Some(offer)
    }

    fn migrate(&self) -> Offer {
        let (own, latest) = (self.run.workflow_version, self.repairs.latest);
        let version = Question::text("version", "Version", "--to-version").required();
        let version = if latest > own { version.filled(latest.to_string()) } else { version };
        let effects = html! {
            (note("Steps that have begun keep their results. If the other version does not fit them, nothing is changed."))
            @if self.needs_attention() { (note("The run still needs attention afterwards: retry it then.")) }
        };
        let questions = vec![version.hint(format!("The run has version {own}. The latest is {latest}."))];
        Offer { effects, questions, ..self.offer(Change::Migrate, "") }
    }

    fn compensate(&self) -> Offer {
        let end = match self.run.status() {
            RunStatus::Succeeded => "The run then counts as cancelled, and no longer as succeeded.",
            _ => "No step is executed again. The run ends without success.",
        };
        let effects = html! { (lines(&[(Tone::Undone, "Undone", &self.effects.undoable()), (Tone::Unsure, "Can't be undone", &names(self.effects.lasting()))])) (note(end)) };
        Offer { effects, ..self.offer(Change::Compensate, "") }
    }

    fn finally(&self) -> Vec<String> {
        self.repairs.plan.into_iter().flat_map(|plan| plan.finally.iter().map(|index| plan.steps[*index].id.to_string())).collect()
    }

    fn cancel(&self) -> Offer {
        let effects = html! {
            @if let Some(step) = self.effects.no_return() {
                (lines(&[(Tone::Quiet, "Stopped", &self.effects.active())]))
                (note(&format!("The run has passed {step}, a point of no return. It ends only with “Undo nothing”. Otherwise it needs attention.")))
            } @else {
                (lines(&[
                    (Tone::Quiet, "Stopped", &self.effects.active()),
                    (Tone::Undone, "Undone", &self.effects.undoable()),
                    (Tone::Unsure, "Can't be undone", &names(self.effects.lasting())),
                    (Tone::Pending, "Executed last", &self.finally()),
                ]))
                (note("Running attempts get time to stop. Terminate, in contrast, stops at once and undoes nothing."))
            }
        };
        Offer { effects, confirm: "Cancel the run".to_owned(), ..self.offer(Change::Cancel, "") }
    }

    fn terminate(&self) -> Offer {
        let remaining = [self.effects.undoable(), names(self.effects.lasting())].concat();
        let effects = html! {
            (lines(&[(Tone::Bad, "Stopped at once", &self.effects.active()), (Tone::Unsure, "Effects remain", &remaining), (Tone::Skipped, "Not executed", &self.finally())]))
            (note("Cancel, in contrast, gives attempts time to stop and undoes what was done."))
        };
        Offer { effects, ..self.offer(Change::Terminate, "") }
    }

    fn start_again(&self) -> Offer {
        let Self { params, run, .. } = self;
        let page = params.elsewhere().with("workflow", &run.workflow).with("again", &run.run_id).with("uid", &run.run_uid).link("start");
        let (id, namespace) = (text::shell_word(&run.run_id), in_namespace(params));
        let labels = again::own_labels(run, &self.repairs.plan.map(|plan| plan.labels.clone()).unwrap_or_default());
        let labels: String =
            labels.iter().map(|(name, value)| format!(" --label {}", text::shell_word(&format!("{name}={value}")))).collect();
        let start = format!("quorus start {}{namespace}{labels} --input", run.workflow);
        let (about, command) = if again::shows_whole_input(run) {
            ("start a new run with the same input", format!("quorus runs get {id}{namespace} -o json | jq .input | {start} -"))
        } else {
            ("start a new run like this one, whose input may have hidden values", format!("{start} @FILE"))
        };
        let offer = Offer::new("again", about, command).labelled("Start again").without_reason();
        Offer { page: Some(page), why_not: self.repairs.why_no_start.clone(), ..offer }
    }

    fn redrive(&self, item: &StepState) -> Offer {
        let letter = v1::DeadLetter {
            run_id: self.run.run_id.clone(),
            run_uid: self.run.run_uid.clone(),
            step: item.step.clone(),
            item_name: item.item_name.clone(),
            ..v1::DeadLetter::default()
        };
        Offer { why_not: self.repairs.why_no_repair.clone(), ..Settle::Redrive.offer(&self.params.elsewhere(), &letter) }
    }
}

fn choices(values: &[String]) -> Vec<(String, String)> {
    values.iter().map(|value| (value.clone(), value.clone())).collect()
}

/// Lines that each say what happens to some steps. Lines without steps are left out.
fn lines(lines: &[(Tone, &str, &[String])]) -> Html {
    let lines: Vec<_> = lines.iter().filter(|(_, _, steps)| !steps.is_empty()).collect();
    html! {
        @if !lines.is_empty() {
            dl class="effects" {
                @for (tone, what, steps) in lines {
                    dt class=(tone.class()) { (tone.icon()) (what) " " }
                    dd {
                        @for step in steps.iter().take(NAMED) { code { (step) } " " }
                        @if steps.len() > NAMED { "and " (steps.len() - NAMED) " more " }
                    }
                }
            }
        }
    }
}

fn note(text: &str) -> Html {
    html! { p class="quiet" { (text) } }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        offer::words,
        pages::run::testing::{RELEASE, definition, held, step},
        parts::Fragment as _,
    };

    fn changes(shown: &Html) -> String {
        let source = shown.source();
        let names = source.split("data-offer=\"").skip(1).filter_map(|rest| rest.split('"').next());
        names.collect::<Vec<_>>().join(" ")
    }

    const ALL: v1::PossibleRepairs =
        v1::PossibleRepairs { retry: true, compensate: true, restart: true, skip: true, skip_compensation: true, keep_journal: false };

    #[test]
    fn only_changes_that_suit_the_status_are_offered() {
        let (definition, held) = (definition(RELEASE), held());
        let of = |run: v1::Run, possible| {
            let repairs = Repairs { plan: Some(&definition.plan), possible, latest: 1, ..Repairs::default() };
            changes(&repairs.for_run(&Params::default(), &run))
        };
        let (run, none) = (|status: RunStatus| v1::Run { status: status.into(), ..v1::Run::default() }, v1::PossibleRepairs::default());
        assert_eq!(of(run(RunStatus::Running), none), "pause cancel more again annotate terminate");
        assert_eq!(of(v1::Run { paused: true, ..run(RunStatus::Running) }, none), "resume cancel more again annotate terminate");
        assert_eq!(of(held, ALL), "retry compensate more again annotate cancel terminate");
        assert_eq!(of(run(RunStatus::Failed), v1::PossibleRepairs { retry: true, ..none }), "retry again annotate");
        assert_eq!(of(v1::Run { dry_run: true, ..run(RunStatus::Failed) }, none), "annotate");
    }

    #[test]
    fn a_step_has_only_repairs_that_are_possible_and_only_once_it_has_begun() {
        let (definition, run) = (definition(RELEASE), held());
        let of = |id: &str, possible| {
            let repairs = Repairs { plan: Some(&definition.plan), possible, ..Repairs::default() };
            changes(&repairs.for_step(&Params::default(), &run, run.steps.iter().find(|step| step.step == id).unwrap()))
        };
        assert_eq!([of("deploy", ALL), of("deploy", v1::PossibleRepairs::default()), of("announce", ALL)], ["skip restart", "", ""]);
    }

    #[test]
    fn the_command_that_starts_again_keeps_labels_and_passes_no_hidden_value_on() {
        let definition = definition(&RELEASE.replace("{name: release}", "{name: release, labels: {team: shop}}"));
        let labels = &definition.plan.labels;
        let repairs = Repairs { plan: Some(&definition.plan), latest: 1, why_no_start: Some("no role".into()), ..Repairs::default() };
        let shown = |input: &str| {
            let (input, mut labels) = (Some(v1::Payload { data: input.to_owned().into(), encoding: String::new() }), labels.clone());
            labels.insert("ticket".into(), "T 1".into());
            let run = v1::Run { workflow: "w".into(), status: RunStatus::Failed.into(), input, labels, ..v1::Run::default() };
            words(&repairs.for_run(&Params::default(), &run))
        };
        assert!(shown(r#"{"a": 1}"#).contains("| jq .input | quorus start w --label 'ticket=T 1' --input -"));
        let hidden = shown(r#"{"a": "[redacted]"}"#);
        assert!(hidden.contains("quorus start w --label 'ticket=T 1' --input @FILE") && !hidden.contains("jq"), "{hidden}");
    }

    #[test]
    fn dialogs_name_the_steps_and_commands_name_the_run() {
        let (definition, run) = (definition(RELEASE), held());
        let shown = Repairs { plan: Some(&definition.plan), possible: ALL, latest: 2, ..Repairs::default() }
            .for_run(&Params::parse("id=r&namespace=shop"), &run);
        assert!(shown.source().contains(r#"action="run?id=r&amp;namespace=shop""#), "{}", shown.source());
        let text = words(&shown);
        for part in [
            "Executed again deploy Then announce Results kept build migrate hosts",
            "To use version 2, migrate it first.",
            "Undone deploy hosts migrate Can't be undone build Executed last tidy",
            "Effects remain deploy hosts migrate build Not executed tidy",
            "quorus runs retry r -n shop",
        ] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
    }

    #[test]
    fn a_compensation_that_failed_in_an_item_is_only_retried_or_skipped() {
        let (definition, mut run) = (definition(RELEASE), held());
        run.steps.push(step("hosts[0].copy:compensate", StepStatus::Failed));
        let possible = v1::PossibleRepairs { retry: true, skip_compensation: true, ..v1::PossibleRepairs::default() };
        let repairs = Repairs { plan: Some(&definition.plan), possible, ..Repairs::default() };
        let of_run = repairs.for_run(&Params::default(), &run);
        assert_eq!(changes(&of_run), "retry terminate annotate");
        assert!(words(&of_run).contains("Undone now hosts[0].copy"), "{}", of_run.source());
        assert_eq!(changes(&repairs.for_step(&Params::default(), &run, &step("hosts[0].copy", StepStatus::Succeeded))), "skip");
    }
}
