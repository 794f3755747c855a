//! The panel of the selected step: its state, what was executed, and one of the sections of `sections.rs`.

use maud::{Html, html};
use quorus_engine::{KindName, StepId};
use quorus_proto::v1::{self, ExplainRunResponse, StepState, StepStatus};
use quorus_text::{self as text, tree};
use quorus_views::states::{Settled, asks_people};
use serde_json::Value;
use tonic::Status;

use super::{
    Subject, ansi, data,
    definition::Definition,
    head::with_code,
    logs::Log,
    of_run,
    rollback::Rollbacks,
    sections::{self, Section},
    selection::Selected,
    steps, to_step,
};
use crate::{
    graph::{has_begun, is_loop},
    offer::capital,
    params::Params,
    parts::{Fragment as _, duration, missing, run_badge, when},
    visitor::Visitor,
};

/// Longest command and longest failure that are shown, in characters.
const TEXT_MAX: usize = 4000;

/// All that the panel shows.
pub(super) struct Panel {
    pub(super) selected: Selected,
    rollbacks: Rollbacks,
    section: Section,
    /// `None` unless the section is the log.
    log: Option<Result<Log, Status>>,
    /// `None` unless the section is the journal.
    journal: Option<Result<v1::GetRunHistoryResponse, Status>>,
    /// `None` unless the section is the files.
    files: Option<Html>,
}

/// What a panel needs of its page.
pub(super) struct Context<'c> {
    pub(super) params: &'c Params,
    pub(super) run: &'c v1::Run,
    pub(super) definition: Result<&'c Definition, &'c Status>,
    pub(super) explained: &'c ExplainRunResponse,
    /// Why the visitor may not see inputs, outputs and logs. `None` if the visitor may.
    pub(super) hidden: Option<&'c str>,
    pub(super) may_approve: bool,
}

impl<'c> Context<'c> {
    /// The steps of the plan. Empty if the definition can't be read.
    pub(super) fn plan(&self) -> &'c [v1::PlannedStep] {
        self.definition.map(|definition| definition.steps.as_slice()).unwrap_or_default()
    }
}

impl Panel {
    /// Reads only what is shown, because each read is an entry of the audit log. `None` if the run has no such step.
    pub(super) async fn read(visitor: &Visitor, subject: &Subject<'_>, context: &Context<'_>, id: &str) -> Result<Option<Self>, Status> {
        let asked = Section::named(context.params.get("show"));
        let may_see = context.hidden.is_none();
        let needs_trace =
            |step: &StepState| asked == Some(Section::Attempts) || may_see && (is_executed(step) || asked == Some(Section::Input));
        let Some(mut selected) = Selected::read(visitor, subject, context.run, id, needs_trace).await? else { return Ok(None) };
        if selected.step.output.is_some() {
            selected.step.output = data::resolved(visitor, selected.step.output.as_ref()).await;
        }
        let asked = asked.filter(|asked| Section::of(&selected).contains(asked));
        let executed = selected.worker_step();
        let asked = asked.or((may_see && sections::calls(executed) > 0).then_some(Section::Journal));
        let mut journal = None;
        if may_see && asked == Some(Section::Journal) {
            journal = Some(super::journal::read(visitor, subject, context.params, &executed.step).await);
        }
        let mut log = None;
        if may_see && is_executed(executed) && asked.is_none_or(|asked| asked == Section::Log) {
            let read = Log::read(visitor, context.params, &subject.run_uid, &executed.step).await;
            log = Some(read.map(|log| log.or_last_lines(&context.explained.last_lines)));
        }
        let has_lines = log.as_ref().is_some_and(|log| executed.status() == StepStatus::Leased || !log.as_ref().is_ok_and(Log::is_empty));
        let section = asked.unwrap_or(match () {
            () if has_lines => Section::Log,
            () if may_see && sections::result(&selected.step).is_some() => Section::Output,
            () => Section::Details,
        });
        let mut files = None;
        if may_see && section == Section::Files {
            let params = context.params.with("step", &selected.step.step);
            files = Some(crate::files::section(visitor, &params, context.run, executed, &sections::files(&selected)).await);
        }
        let rollbacks = Rollbacks::new(context.run, context.plan(), &selected.unlisted());
        Ok(Some(Self { selected, rollbacks, section, journal, files, log: log.filter(|_| section == Section::Log) }))
    }

    pub(super) fn show(&self, context: &Context<'_>, buttons: &Html) -> Html {
        let Context { params, hidden, .. } = *context;
        let Self { selected, rollbacks, section, log, journal, files } = self;
        let tabs = html! {
            @for tab in Section::of(selected) {
                a data-swap href=(params.with("step", &selected.step.step).with("show", tab.name()).link("run"))
                    aria-current=[(tab == *section).then_some("true")] { (tab.title(selected)) }
            }
        };
        let tools = log.as_ref().and_then(|log| log.as_ref().ok()).map(|log| log.tools(params)).unwrap_or_default();
        let body = match (log, hidden) {
            (Some(Ok(log)), _) => log.show(selected.worker_step().status() == StepStatus::Leased),
            (Some(Err(status)), _) => missing(status),
            (None, Some(why)) if section.is_data() => not_permitted(why),
            (None, _) => match journal {
                Some(Err(status)) => missing(status),
                Some(Ok(page)) => {
                    html! { div class="scroll section" tabindex="0" { (super::journal::show(params, selected, page)) } }
                }
                None => html! { div class="scroll section" tabindex="0" { (files.clone().unwrap_or_else(|| section.show(selected))) } },
            },
        };
        layout(&head(context, selected, rollbacks, buttons), &tabs, &tools, &body)
    }
}

/// The panel for a step that can't be shown.
pub(super) fn without_step(why: &Html) -> Html {
    layout(why, &Html::default(), &Html::default(), &Html::default())
}

pub(super) fn not_permitted(why: &str) -> Html {
    html! { p class="empty" { "You may not see the inputs, outputs and logs of this run: " (why) } }
}

/// All panels have the same live parts. Otherwise the script would replace the graph, too.
fn layout(head: &Html, tabs: &Html, tools: &Html, body: &Html) -> Html {
    html! {
        section id="panel" class="pane" aria-label="Selected step" {
            div id="step" data-live { (head) }
            div class="pane-bar" {
                nav id="step-tabs" class="tabs" aria-label="Parts of the step" data-live { (tabs) }
                div id="step-tools" data-live { (tools) }
            }
            div id="step-body" data-live { (body) }
        }
    }
}

/// True if a worker or a node has executed the step, so that it has attempts and can have a log.
pub(super) fn is_executed(step: &StepState) -> bool {
    step.attempt > 0 && step.scope.is_none() && (step.child.is_none() || step.journal.is_some()) && step.kind != KindName::Item
}

fn head(context: &Context<'_>, selected: &Selected, rollbacks: &Rollbacks, buttons: &Html) -> Html {
    let Context { params, run, .. } = *context;
    let step = &selected.step;
    let input = selected.trace.input(&selected.worker_step().step).filter(|_| is_executed(selected.worker_step()));
    let took = duration(step.started_at.or(step.ready_at).as_ref(), step.ended_at.as_ref());
    let until = context.explained.waiting.iter().find(|waiting| waiting.step == step.step).and_then(|waiting| waiting.until);
    html! {
        div class="heading" {
            h2 { (step.step) @if !step.item_name.is_empty() { " " bdi class="quiet" { (step.item_name) } } }
            (steps::state(step, rollbacks))
            div class="actions" { (buttons) }
        }
        ul class="about" {
            @if !step.kind.is_empty() { li { (steps::kind(params, run, context.plan(), step)) } }
            @if let Some(link) = outer(params, step) { li { (link) } }
            @if !took.is_empty() { li { (took) } }
            @if text::tries(step) > 1 { li { "attempt " (step.attempt) } }
            @if let Some(journal) = step.journal.as_ref().filter(|journal| journal.round > 0) { li { "round " (journal.round + 1) } }
            @if step.journal.as_ref().is_some_and(|journal| journal.tidying_up) && step.ended_at.is_none() { li { "tidies up" } }
            @if !step.worker.is_empty() { li { "on " bdi { (step.worker) } } }
            @if until.is_some() && step.status() == StepStatus::Leased { li { "times out " (when(until.as_ref())) } }
            @if step.scope.as_ref().is_some_and(|scope| scope.total > 0) { li { (steps::counts(run, step)) } }
        }
        @if let Some(failure) = step.failure.as_ref().filter(|_| step.status() != StepStatus::Succeeded) {
            p class=(if Settled::of(step).is_some() { "failure soft" } else { "failure bad" }) tabindex="0" {
                strong { (failure.r#type) } " " bdi { (text::cut(&steps::message(step, failure), TEXT_MAX)) }
            }
        }
        @for note in notes(context, selected, rollbacks) { p class="step-note" { (note) } }
        @if selected.in_item.len() > usize::from(step.kind != KindName::Item) {
            nav class="actions" aria-label="Steps of the item" {
                @for inner in &selected.in_item {
                    @let tone = rollbacks.look(inner).tone;
                    a class={ "chip " (tone.class()) } data-swap href=(to_step(params, &inner.step))
                        aria-current=[(inner.step == selected.worker_step().step).then_some("true")] { (tone.icon()) (tree::label(inner)) }
                }
            }
        }
        @if let Some(executed) = input.and_then(data::readable_input).as_ref().and_then(executed) {
            pre class="command" tabindex="0" role="region" aria-label="What was executed" { (text::cut(&ansi::plain(&executed), TEXT_MAX)) }
        }
    }
}

/// A link to the step that this one undoes, or to the container that it is in.
fn outer(params: &Params, step: &StepState) -> Option<Html> {
    let link = |words: &str, id: &str| html! { (words) a data-swap href=(to_step(params, id)) { (id) } };
    let undoes = StepId::from(step.step.as_str()).undoes().map(|id| link("undoes ", id.as_str()));
    undoes.or_else(|| (!step.parent.is_empty()).then(|| link("in ", &step.parent)))
}

/// What a step waits for, and links to what belongs to it.
fn notes(context: &Context<'_>, Selected { step, in_item, .. }: &Selected, rollbacks: &Rollbacks) -> Vec<Html> {
    let Context { params, run, explained, may_approve, .. } = *context;
    let is_suspended = step.journal.as_ref().is_some_and(|journal| !journal.wait.is_empty());
    let waits =
        explained.waiting.iter().find(|waiting| waiting.step == step.step && (is_suspended || waiting.status() == StepStatus::Pending));
    let undo_id = StepId::from(step.step.as_str()).compensation();
    let undo = run.steps.iter().chain(in_item).find(|undo| undo.step == undo_id.as_str() && has_begun(undo));
    let question = step.approval.as_ref().map(|approval| approval.description.as_str()).unwrap_or_default();
    let notes = [
        steps::repair(params, step),
        html! { @if let Some(waits) = waits { "Waits for " (with_code(&waits.reason)) "." } },
        html! { @if let Some(why) = steps::why_skipped(step) { (capital(&why)) "." } },
        html! { @if !question.is_empty() { q { bdi { (text::cut(question, TEXT_MAX)) } } } },
        html! {
            @if asks_people(step) {
                a.button.primary[may_approve] href=(of_run(params).with("step", &step.step).link("approval")) { (super::head::to_approval(may_approve)) }
            }
        },
        html! {
            @if let Some(child) = &step.child {
                a class="button small" href=(params.to_run(&child.run_id, &child.run_uid).link("run")) { "Open the child run" } " "
                (child.workflow) " " @if child.status() != v1::RunStatus::Unspecified { (run_badge(child.status())) }
            }
        },
        super::journal::children(params, step),
        html! {
            @if is_loop(&step.kind) && step.ready_at.is_some() && params.get("items") != step.step {
                a class="button small" data-swap href=(steps::to_items(params, &step.step)) { "Show the items" }
            }
        },
        html! {
            @if let Some(undo) = undo { "Its " a data-swap href=(to_step(params, &undo.step)) { "compensation" } ": " (steps::state(undo, rollbacks)) }
        },
    ];
    notes.into_iter().filter(|note| !note.is_empty()).collect()
}

/// The command or the request in the input of a step.
fn executed(input: &Value) -> Option<String> {
    let command = text::command_line(input, str::to_owned);
    let request = input["url"].as_str().zip(input["method"].as_str()).map(|(url, method)| format!("{method} {url}"));
    let image = input["image"].as_str().filter(|_| command.is_some()).map(|image| format!("# in {image}\n")).unwrap_or_default();
    command.or(request).map(|executed| image + &executed)
}

#[cfg(test)]
mod tests {
    use quorus_engine::SECRET_MARKER;
    use serde_json::json;

    use super::{
        super::{
            testing::{self, step, words},
            trace::Trace,
        },
        *,
    };

    fn shown(selected: Selected, section: Section, hidden: Option<&str>) -> Html {
        let context = Context {
            params: &Params::default(),
            run: &v1::Run::default(),
            definition: Err(&Status::not_found("")),
            explained: &ExplainRunResponse::default(),
            hidden,
            may_approve: true,
        };
        Panel {
            rollbacks: Rollbacks::new(context.run, &[], &selected.unlisted()),
            selected,
            section,
            log: None,
            journal: None,
            files: None,
        }
        .show(&context, &Html::default())
    }

    #[test]
    fn a_command_is_shown_with_its_values_and_the_names_of_its_secrets() {
        let env = json!({"QUORUS_VALUE_1": "1.4", "QUORUS_VALUE_2": format!("{SECRET_MARKER}token}}}}")});
        let payload = Some(testing::json(&json!({"command": "deploy ${QUORUS_VALUE_1} ${QUORUS_VALUE_2}\n", "env": env})));
        let queued = v1::HistoryEvent { step: "a".into(), r#type: v1::EventType::StepQueued.into(), payload, ..Default::default() };
        let (step, trace) = (StepState { attempt: 1, ..step("a", StepStatus::Leased) }, Trace { events: vec![queued], is_partial: false });
        let text = words(&shown(Selected { step, trace, ..Selected::default() }, Section::Details, None));
        assert!(text.contains("deploy 1.4 ${secrets.token}"), "{text}");
        assert_eq!(executed(&json!({"command": ["echo", "a b", 5], "image": "debian"})).unwrap(), "# in debian\necho 'a b' 5");
        assert_eq!(executed(&json!({"method": "POST", "url": "http://a/b"})).unwrap(), "POST http://a/b");
        assert_eq!(executed(&json!("[redacted]")), None);
    }

    #[test]
    fn an_output_with_markup_is_text_and_needs_the_permission() {
        let output = Some(testing::json(&json!({"html": "<script>alert(1)</script>"})));
        let selected =
            || Selected { step: StepState { output: output.clone(), ..step("a", StepStatus::Succeeded) }, ..Selected::default() };
        let text = shown(selected(), Section::Output, None).into_string();
        assert!(text.contains("&lt;script&gt;alert(1)&lt;/script&gt;") && !text.contains("<script"), "{text}");
        let text = words(&shown(selected(), Section::Output, Some("no role")));
        assert!(text.contains("You may not see") && text.contains("succeeded") && !text.contains("alert"), "{text}");
    }

    #[test]
    fn the_chip_of_a_step_whose_compensation_failed_is_not_green() {
        let in_item = vec![step("a[0].b", StepStatus::Succeeded), step("a[0].b:compensate", StepStatus::Failed)];
        let text = shown(Selected { step: in_item[0].clone(), in_item, ..Selected::default() }, Section::Details, None).into_string();
        assert!(text.contains("chip unsure") && text.contains("not undone") && !text.contains("good"), "{text}");
    }
}
