//! Answers steps that wait for an approval or a signal, as the flags say. Otherwise shows the command that answers them.

use quorus_sdk::{Client, v1};

use crate::{
    base::{Failure, Globals, failure::hint_line},
    output::{term, text::shell_word},
    runs::{lifecycle, lifecycle_view},
};

#[derive(Clone)]
pub(crate) struct Answers {
    approve: bool,
    /// The signals that were not sent yet, with their payloads.
    signals: Vec<(String, Option<v1::Payload>)>,
}

impl Answers {
    /// `signals` have the form `NAME` or `NAME=JSON`.
    pub(crate) fn new(approve: bool, signals: &[String]) -> Result<Self, Failure> {
        let parse = |signal: &String| {
            let (name, payload) = signal.split_once('=').map_or((signal.as_str(), None), |(name, payload)| (name, Some(payload)));
            Ok((name.to_owned(), lifecycle::payload("--signal", payload)?))
        };
        Ok(Self { approve, signals: signals.iter().map(parse).collect::<Result<_, Failure>>()? })
    }

    pub(crate) fn unsent(&self) -> impl Iterator<Item = &str> {
        self.signals.iter().map(|(name, _)| name.as_str())
    }

    /// Answers a step, if it still waits. An answer that is refused is reported, and the step keeps waiting.
    pub(super) async fn answer(&mut self, client: &Client, globals: &Globals, run_id: &str, step: &str) -> Result<(), Failure> {
        let run = client.run_outline(v1::GetRunRequest { run_id: run_id.to_owned(), ..Default::default() }).await?;
        let Some(state) = run.steps.iter().find(|state| state.step == step && state.status() == v1::StepStatus::Awaiting) else {
            return Ok(());
        };
        match self.give(client, run_id, state).await {
            Some(Ok(())) => return Ok(()),
            Some(Err(failure)) => drop(failure.within(&format!("step `{step}`")).report()),
            None => {}
        }
        let runs = runs_command(client);
        let (flag, commands) = match &state.approval {
            Some(approval) => {
                let words = [run_id, step, "--role", &role(approval)].map(shell_word).join(" ");
                ("--approve".to_owned(), people(approval).map(|person| format!("{runs} approve {words} --as {person}")).collect())
            }
            None => {
                let name = shell_word(signals_of(state).next().unwrap_or_default());
                (format!("--signal {name}=JSON"), vec![format!("{runs} signal {} {name} --payload '{{}}'", shell_word(run_id))])
            }
        };
        let hint =
            format!("step `{step}` waits. `quorus try {flag}` answers it; so does this, in another terminal:\n{}", commands.join("\n"));
        term::remark(globals, hint_line(&hint).trim_end());
        Ok(())
    }

    /// Gives a waiting step its approvals, or the next signal that it takes. `None` if there is no answer for it.
    pub(crate) async fn give(&mut self, client: &Client, run_id: &str, state: &v1::StepState) -> Option<Result<(), Failure>> {
        if let Some(approval) = &state.approval {
            return if self.approve { Some(approve(client, run_id, &state.step, approval).await) } else { None };
        }
        let next = self.signals.iter().position(|(given, _)| signals_of(state).any(|name| name == given))?;
        let (name, payload) = self.signals.remove(next);
        let signal_id = uuid::Uuid::new_v4().to_string();
        let request = v1::SignalRunRequest { run_id: run_id.to_owned(), name, signal_id, payload, ..Default::default() };
        Some(client.signal_run(request).await.map(drop).map_err(Failure::from))
    }
}

/// The signals that a `signal` step or a durable function takes.
pub(crate) fn signals_of(state: &v1::StepState) -> impl Iterator<Item = &str> {
    let of_function = state.journal.iter().flat_map(|journal| &journal.signals);
    of_function.chain([&state.signal]).map(String::as_str).filter(|name| !name.is_empty())
}

fn role(approval: &v1::ApprovalState) -> String {
    approval.approvers.first().cloned().unwrap_or_default()
}

/// Each approval needs another person, and none of them may be the one who started the run.
fn people(approval: &v1::ApprovalState) -> impl Iterator<Item = String> + use<> {
    (1..=approval.required).map(|number| format!("approver-{number}"))
}

async fn approve(client: &Client, run_id: &str, step: &str, approval: &v1::ApprovalState) -> Result<(), Failure> {
    for subject in people(approval) {
        let principal = Some(v1::Principal { subject, roles: vec![role(approval)], ..Default::default() });
        let (run_id, step, reason) = (run_id.to_owned(), step.to_owned(), "--approve".to_owned());
        client.approve_step(v1::ApproveStepRequest { run_id, step, reason, principal, ..Default::default() }).await?;
    }
    Ok(())
}

/// Says why a run needs a person, and how to reach it.
pub(super) async fn explain(client: &Client, globals: &Globals, run_id: &str) -> Result<(), Failure> {
    let why = client.explain_run(v1::ExplainRunRequest { run_id: run_id.to_owned(), ..Default::default() }).await?;
    let hint = format!("Ctrl-C gives up. Or repair the run in another terminal, with `{} ...`", runs_command(client));
    term::remark(globals, format!("{}{}", lifecycle_view::why(&why), hint_line(&hint)).trim_end());
    Ok(())
}

/// The beginning of a command for runs of the temporary node. It names the namespace, because a context may have another one.
fn runs_command(client: &Client) -> String {
    format!("quorus --endpoints {} -n {} runs", client.options().endpoints.join(","), shell_word(&client.options().namespace))
}
