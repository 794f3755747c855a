//! The changes that a visitor can make to a run: retry, restart, cancel and others.
//!
//! This file makes them. `repairs.rs` chooses those that a run's page offers, and `effects.rs` tells what they will do.

mod effects;
mod repairs;

use axum::response::{IntoResponse, Redirect, Response};
use quorus_proto::v1;
use tonic::Status;

pub(crate) use self::{effects::Effects, repairs::Repairs};
use crate::{
    answer::Refusal,
    calls::Calls,
    offer,
    offer::{Offer, Question},
    params::Params,
    visitor::Form,
};

/// A change of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Pause,
    Resume,
    Retry,
    Restart,
    Skip,
    Signal,
    Migrate,
    Annotate,
    Compensate,
    Cancel,
    Terminate,
}

impl Change {
    pub(crate) const ALL: [Self; 11] = [
        Self::Pause,
        Self::Resume,
        Self::Retry,
        Self::Restart,
        Self::Skip,
        Self::Signal,
        Self::Migrate,
        Self::Annotate,
        Self::Compensate,
        Self::Cancel,
        Self::Terminate,
    ];

    /// Finds a change by its name.
    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|change| change.name() == name)
    }

    /// The texts for [`Self::name`], [`Self::done`] and [`Self::about`].
    fn words(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Pause => ("pause", "paused", "begin no new attempts"),
            Self::Resume => ("resume", "resumed", "let attempts begin again"),
            Self::Retry => ("retry", "retried", "continue from the failed steps"),
            Self::Restart => ("restart", "restarted", "undo a step and those after it, then execute them again"),
            Self::Skip => ("skip", "continued without the step", "continue without a step"),
            Self::Signal => ("signal", "signalled", "send a signal"),
            Self::Migrate => ("migrate", "migrated", "continue with another version of the workflow"),
            Self::Annotate => ("annotate", "annotated", "write a note into the history"),
            Self::Compensate => ("compensate", "compensated", "undo what was done"),
            Self::Cancel => ("cancel", "cancelled", "stop in order, and undo what was done"),
            Self::Terminate => ("terminate", "terminated", "stop at once, and undo nothing"),
        }
    }

    /// The name of the change, which is also the subcommand of `quorus runs`.
    pub(crate) fn name(self) -> &'static str {
        self.words().0
    }

    /// The state of a run after the change, for messages.
    pub(crate) fn done(self) -> &'static str {
        self.words().1
    }

    /// A filter condition that finds only runs for which the change is possible.
    pub(crate) fn only(self) -> &'static str {
        match self {
            Self::Pause | Self::Resume | Self::Skip | Self::Signal | Self::Migrate | Self::Cancel | Self::Terminate => "status=open",
            Self::Retry | Self::Compensate => "status=failed,cancelled,needs_attention",
            Self::Restart => "status=ended,needs_attention",
            Self::Annotate => "",
        }
    }

    pub(crate) fn about(self) -> &'static str {
        self.words().2
    }

    /// The method of the API.
    pub(crate) fn method(self) -> &'static str {
        // All changes but signals need the same permission.
        if self == Self::Signal { "SignalRun" } else { "CancelRun" }
    }

    /// The offer of this change, with the fields that it has for any run.
    pub(crate) fn offer(self, command: String) -> Offer {
        let offer = Offer::new(self.name(), self.about(), command);
        match self {
            Self::Pause => offer,
            Self::Resume | Self::Retry => offer.primary(),
            Self::Restart | Self::Compensate | Self::Terminate => offer.danger(),
            Self::Cancel => offer.danger().ask(Question::check("no_compensate", "Undo nothing", "--no-compensate")),
            Self::Skip => {
                let value = Question::lines("value", "Output of the step", "--value").hint("JSON that later steps read. Default: null.");
                Offer { needs_reason: true, ..offer.ask(value) }
            }
            Self::Signal => offer.without_reason().ask(Question::lines("payload", "Payload", "--payload").hint("JSON.")),
            Self::Migrate => offer.ask(Question::text("version", "Version", "--to-version").hint("Default: the latest.")),
            Self::Annotate => offer.without_reason().ask(Question::lines("text", "Note", "").required()).ask(Question::check(
                "incident",
                "The run caused an incident",
                "--incident",
            )),
        }
    }

    /// Changes the newest run with this id, with the values of a form.
    pub(crate) async fn carry_out(
        self,
        api: Calls,
        namespace: String,
        run_id: String,
        form: Values,
        request_id: String,
    ) -> Result<(), Status> {
        let Values { reason, principal, step, name, text, payload, raise_budget, workflow_version, no_compensate, incident, keep_journal } =
            form;
        let mut lifecycle = api.lifecycle();
        match self {
            Self::Pause => lifecycle.pause_run(v1::PauseRunRequest { namespace, run_id, reason, principal, request_id }).await.map(drop),
            Self::Resume => lifecycle
                .resume_run(v1::ResumeRunRequest { namespace, run_id, reason, principal, request_id, raise_budget })
                .await
                .map(drop),
            Self::Retry => {
                let request = v1::RetryRunRequest { namespace, run_id, reason, principal, request_id, raise_budget, keep_journal };
                lifecycle.retry_run(request).await.map(drop)
            }
            Self::Restart => {
                lifecycle.restart_run(v1::RestartRunRequest { namespace, run_id, step, reason, principal, request_id }).await.map(drop)
            }
            Self::Skip => {
                let request = v1::SkipStepRequest { namespace, run_id, step, reason, output: payload, principal, request_id };
                lifecycle.skip_step(request).await.map(drop)
            }
            Self::Signal => {
                let request = v1::SignalRunRequest { namespace, run_id, name, signal_id: request_id, payload, principal };
                lifecycle.signal_run(request).await.map(drop)
            }
            Self::Migrate => {
                let request = v1::MigrateRunRequest { namespace, run_id, workflow_version, dry_run: false, reason, principal, request_id };
                lifecycle.migrate_run(request).await.map(drop)
            }
            Self::Annotate => {
                lifecycle.annotate_run(v1::AnnotateRunRequest { namespace, run_id, text, principal, request_id, incident }).await.map(drop)
            }
            Self::Compensate => {
                lifecycle.compensate_run(v1::CompensateRunRequest { namespace, run_id, reason, principal, request_id }).await.map(drop)
            }
            Self::Cancel => {
                api.runs().cancel_run(v1::CancelRunRequest { namespace, run_id, reason, principal, no_compensate }).await.map(drop)
            }
            Self::Terminate => api.runs().terminate_run(v1::TerminateRunRequest { namespace, run_id, reason, principal }).await.map(drop),
        }
    }
}

/// The values of a form that changes runs. Each change uses some of them.
#[derive(Clone, Debug)]
pub(crate) struct Values {
    pub(crate) reason: String,
    principal: Option<v1::Principal>,
    step: String,
    /// The name of a signal.
    name: String,
    text: String,
    /// The payload of a signal, or the output of a skipped step.
    payload: Option<v1::Payload>,
    raise_budget: f64,
    workflow_version: u64,
    no_compensate: bool,
    incident: bool,
    keep_journal: bool,
}

impl Values {
    /// Fails if a number or a JSON value can't be read.
    pub(crate) fn read(fields: &Params) -> Result<Self, Status> {
        let word = |name: &str| fields.get(name).trim().to_owned();
        let json = |name: &str, what: &str| match word(name) {
            text if text.is_empty() => Ok(None),
            text => match serde_json::from_str::<serde_json::Value>(&text) {
                Ok(_) => Ok(Some(v1::Payload { data: text.into(), encoding: "json".to_owned() })),
                Err(error) => Err(Status::invalid_argument(format!("{what} is not JSON: {error}. A text needs double quotes"))),
            },
        };
        let roles = Some(word("role")).filter(|role| !role.is_empty()).into_iter().collect();
        Ok(Self {
            reason: word("reason"),
            principal: offer::principal().map(|principal| v1::Principal { roles, ..principal }),
            step: word("step"),
            name: word("name"),
            // Browsers send each line break as CRLF.
            text: word("text").replace("\r\n", "\n"),
            payload: json("payload", "the payload")?.or(json("value", "the output")?),
            raise_budget: number(&word("raise_budget"), "the amount is not a number such as 20 or 2.5")?,
            workflow_version: number(&word("version"), "the version is not a whole number such as 3")?,
            no_compensate: !word("no_compensate").is_empty(),
            incident: !word("incident").is_empty(),
            keep_journal: !word("keep_journal").is_empty(),
        })
    }
}

/// Reads a number. An empty text is 0.
fn number<N: std::str::FromStr + Default>(text: &str, mistake: &'static str) -> Result<N, Status> {
    if text.is_empty() { Ok(N::default()) } else { text.parse().map_err(|_| Status::invalid_argument(mistake)) }
}

/// Carries out the change of a form, and redirects to the run.
pub(crate) async fn change(params: Params, form: Form) -> Result<Response, Refusal> {
    let (visitor, fields) = (form.visitor, form.fields);
    let change = Change::named(fields.get("change")).ok_or_else(unknown)?;
    let changed = async {
        let values = Values::read(&fields)?;
        still_newest(&visitor.api, params.namespace(), params.get("id"), fields.get("uid")).await?;
        let (namespace, run_id) = (params.namespace().to_owned(), params.get("id").to_owned());
        change.carry_out(visitor.api.clone(), namespace, run_id, values, offer::request_id(&fields)).await
    };
    let address = params.link("run");
    changed.await.map_err(|status| offer::refused(&status, &address, &fields))?;
    Ok(Redirect::to(&address).into_response())
}

/// The error for a form with an unknown change.
pub(crate) fn unknown() -> Refusal {
    offer::unknown().into()
}

/// Fails if a newer run has the same id. The API would change that one, and not the run on the visitor's page.
pub(crate) async fn still_newest(api: &Calls, namespace: &str, run_id: &str, uid: &str) -> Result<(), Status> {
    let explain =
        v1::ExplainRunRequest { namespace: namespace.to_owned(), run_id: run_id.to_owned(), without_data: true, ..Default::default() };
    let newest = api.lifecycle().explain_run(explain).await?.into_inner().run.unwrap_or_default();
    if newest.run_uid == uid { Ok(()) } else { Err(Status::failed_precondition("A newer run has this id now. Nothing was changed.")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_can_not_be_read_are_named() {
        let read = |form: &str| Values::read(&Params::parse(form));
        for (form, mistake) in [("value=by+hand", "the output is not JSON"), ("raise_budget=2,5", "amount"), ("version=v2", "version")] {
            assert!(read(form).unwrap_err().message().contains(mistake), "{form}");
        }
        let values = read("raise_budget=+2.5&text=a%0D%0Ab&payload=%5B1%5D%0D%0A&role=managers").unwrap();
        assert_eq!((values.raise_budget, values.text.as_str(), &values.payload.unwrap().data[..]), (2.5, "a\nb", &b"[1]"[..]));
        assert_eq!(values.principal.unwrap().roles, ["managers"]);
    }
}
