//! The sections of a step's panel: input, output, attempts, files and details. `logs.rs` has the log, and `crate::files` lists the files.

use maud::{Html, html};
use quorus_proto::v1::{self, Payload, StepState, StepStatus};
use quorus_text as text;

use super::{
    ansi,
    data::{json, parsed, readable_input, value, value_or_none},
    panel::is_executed,
    selection::Selected,
    steps::is_described,
    trace::Attempt,
};
use crate::{
    files::File,
    offer::capital,
    parts::{Fragment as _, Tone, badge, duration, pairs, plain, step_tone, when},
};

/// A value of the parameter `show`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Section {
    Journal,
    Log,
    Input,
    Output,
    Attempts,
    Files,
    Details,
}

impl Section {
    const ALL: [Self; 7] = [Self::Journal, Self::Log, Self::Input, Self::Output, Self::Attempts, Self::Files, Self::Details];

    pub(super) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|section| section.name() == name)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Journal => "journal",
            Self::Log => "log",
            Self::Input => "input",
            Self::Output => "output",
            Self::Attempts => "attempts",
            Self::Files => "files",
            Self::Details => "details",
        }
    }

    /// The sections that a step has.
    pub(super) fn of(selected: &Selected) -> Vec<Self> {
        let (step, executed) = (&selected.step, selected.worker_step());
        let has = |section: &Self| match section {
            Self::Journal => calls(executed) > 0,
            Self::Log | Self::Attempts => is_executed(executed),
            Self::Input => step.ready_at.is_some() && (executed.attempt > 0 || step.status() == StepStatus::Queued || step.child.is_some()),
            Self::Output => result(step).or(result(executed)).or(executed.checkpoint.as_ref()).is_some(),
            Self::Files => !files(selected).is_empty(),
            Self::Details => true,
        };
        Self::ALL.into_iter().filter(has).collect()
    }

    /// True if a visitor needs the permission to see the data of runs.
    pub(super) fn is_data(self) -> bool {
        !matches!(self, Self::Attempts | Self::Details)
    }

    pub(super) fn title(self, selected: &Selected) -> Html {
        let count = match self {
            Self::Journal => calls(selected.worker_step()),
            Self::Attempts => selected.worker_step().attempt as usize,
            Self::Files => files(selected).len(),
            _ => 0,
        };
        html! { (capital(self.name())) @if count > 1 { " " span class="count" { (count) } } }
    }

    pub(super) fn show(self, selected: &Selected) -> Html {
        let Selected { step, trace, .. } = selected;
        let executed = selected.worker_step();
        html! {
            @match self {
                Self::Journal | Self::Log | Self::Files => {}
                Self::Input => {
                    @let input = trace.input(&step.step).or(trace.input(&executed.step));
                    (input.and_then(readable_input).map_or_else(|| value_or_none(input), json))
                }
                Self::Output => (output(if result(step).is_some() { step } else { executed })),
                Self::Attempts => ol class="entries" { @for one in trace.attempts(&executed.step) { li { (attempt(&one)) } } },
                Self::Details => (details(step)),
            }
            @if trace.is_partial && matches!(self, Self::Input | Self::Attempts) {
                p class="quiet" { "The history is long, so only its part after the step's begin was searched. Later attempts are in History." }
            }
        }
    }
}

/// The number of entries in the journal of a step.
pub(super) fn calls(step: &StepState) -> usize {
    step.journal.as_ref().map_or(0, |journal| journal.length as usize)
}

/// The output of a step, or else the details of its failure.
pub(super) fn result(step: &StepState) -> Option<&Payload> {
    step.output.as_ref().or(step.failure.as_ref().and_then(|failure| failure.details.as_ref())).filter(|payload| !payload.data.is_empty())
}

fn output(step: &StepState) -> Html {
    html! {
        @if is_described(step) { h3 { "Would have done" } } @else if step.output.is_none() && result(step).is_some() { h3 { "Details of the failure" } }
        (value_or_none(result(step)))
        @if let Some(checkpoint) = &step.checkpoint { h3 { "Checkpoint" } (value(checkpoint)) }
    }
}

fn attempt(Attempt { leased, ended }: &Attempt<'_>) -> Html {
    let state = ended.map_or_else(
        || badge(Tone::Busy, "running"),
        |end| {
            let outcome = if end.outcome.is_empty() { text::step_status(end.step_status()) } else { end.outcome.replace('_', " ") };
            badge(step_tone(end.step_status()), &outcome)
        },
    );
    let why =
        ended.map(|end| if end.failure.is_some() { text::failure(end.failure.as_ref()) } else { end.reason.clone() }).unwrap_or_default();
    html! {
        div class="actions" { strong { "Attempt " (leased.attempt) } (state) }
        ul class="about" {
            li { (when(leased.time.as_ref())) }
            li { (duration(leased.time.as_ref(), ended.and_then(|end| end.time.as_ref()))) }
            li { "on " bdi { (leased.worker) } }
            @if let Some(pause) = ended.and_then(|end| text::between(end.time.as_ref(), end.due_at.as_ref())) { li { @if ended.is_some_and(|end| end.journal.is_some()) { "waits for up to " } @else { "next after " } (text::span(pause)) } }
        }
        @if !why.is_empty() { p { bdi { (text::brief(&ansi::plain(&why), 500)) } } }
    }
}

/// The files that a step has stored: those in its result, and then those of its failed attempts, the newest first.
pub(super) fn files(selected: &Selected) -> Vec<File> {
    let step = selected.worker_step();
    let mut files = Vec::new();
    File::collect(&result(step).and_then(parsed).unwrap_or_default(), None, &mut files);
    for Attempt { leased, ended } in selected.trace.attempts(&step.step).into_iter().rev() {
        let details = ended.and_then(|end| end.failure.as_ref()?.details.as_ref()).and_then(parsed);
        File::collect(&details.unwrap_or_default(), Some(leased.attempt), &mut files);
    }
    files
}

fn details(step: &StepState) -> Html {
    let decision = |decision: &v1::Decision| {
        let by = text::person(decision.principal.as_ref());
        let what = if decision.approved { "approved by " } else { "rejected by " };
        html! { li { (what) bdi { (by) } @if !decision.reason.is_empty() { ": " bdi { (decision.reason) } } } }
    };
    let approval = step.approval.as_ref().map(|approval| {
        html! {
            (text::approvals(approval))
            @if !approval.decisions.is_empty() { ul { @for one in &approval.decisions { (decision(one)) } } }
        }
    });
    let times = |count: u32| html! { @if count > 0 { (text::plural(count as usize, "time")) } };
    let time = |time: Option<&prost_types::Timestamp>| html! { @if time.is_some() { (crate::parts::moment(time)) " " span class="quiet" { (when(time)) } } };
    let rows = vec![
        ("Approvals", approval.unwrap_or_default()),
        ("Signal", plain(&step.journal.as_ref().map_or_else(|| step.signal.clone(), |journal| journal.signals.join(" or ")))),
        ("Child run", html! { @if let Some(child) = &step.child { (child.run_id) } }),
        ("Ready", time(step.ready_at.as_ref())),
        ("Started", time(step.started_at.as_ref())),
        ("Ended", time(step.ended_at.as_ref())),
        ("Due", time(step.due_at.as_ref())),
        (
            "Queued for",
            html! { @if is_executed(step) && step.started_at.is_some() { (duration(step.ready_at.as_ref(), step.started_at.as_ref())) } },
        ),
        ("Begun again", times(step.generation)),
        ("Given back by workers", times(step.preemptions)),
        ("In doubt", html! { @if step.in_doubt { "an attempt may have changed something outside" } }),
        ("Used", plain(&text::usage(&step.usage))),
    ];
    if rows.iter().all(|(_, value)| value.is_empty()) {
        return html! { p class="quiet" { "The step has not begun." } };
    }
    pairs("Details of the step", rows)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{
        super::testing::{self, step},
        *,
    };

    #[test]
    fn only_a_step_with_files_has_their_section() {
        let file = json!({"url": "s3://b/n/r/build/app", "bytes": 1_572_864, "sha256": "9f86"});
        let output = Some(testing::json(&json!({"files": {"app": file, "no file": 7}, "log": "a text"})));
        let selected = Selected { step: StepState { output, ..step("build", StepStatus::Succeeded) }, ..Selected::default() };
        assert!(Section::of(&selected).contains(&Section::Files));
        assert_eq!(files(&selected).len(), 1);
        let pending = Selected { step: step("build", StepStatus::Pending), ..Selected::default() };
        assert_eq!(Section::of(&pending), [Section::Details]);
    }
}
