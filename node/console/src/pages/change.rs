//! The changes that a visitor can make to a run: cancel, retry, pause and others.

use axum::{
    http::StatusCode,
    response::{IntoResponse, Redirect, Response},
};
use maud::Markup;
use quorus_proto::v1::{self, RunStatus};
use tonic::Status;

use crate::{
    answer::Refusal,
    calls::Calls,
    offer,
    offer::{Offer, Offers, in_namespace},
    params::Params,
    parts::block,
    visitor::{Form, Visitor},
};

/// A change of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Pause,
    Resume,
    Retry,
    Compensate,
    Cancel,
    Terminate,
}

impl Change {
    pub(crate) const ALL: [Self; 6] = [Self::Pause, Self::Resume, Self::Retry, Self::Compensate, Self::Cancel, Self::Terminate];

    /// Finds a change by its name.
    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|change| change.name() == name)
    }

    /// The name of the change, which is also the subcommand of `quorus runs`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Retry => "retry",
            Self::Compensate => "compensate",
            Self::Cancel => "cancel",
            Self::Terminate => "terminate",
        }
    }

    /// The state of a run after the change, for messages.
    pub(crate) fn done(self) -> &'static str {
        match self {
            Self::Pause => "paused",
            Self::Resume => "resumed",
            Self::Retry => "retried",
            Self::Compensate => "being undone",
            Self::Cancel => "cancelled",
            Self::Terminate => "terminated",
        }
    }

    /// A filter condition that finds only runs for which the change is possible.
    pub(crate) fn only(self) -> &'static str {
        match self {
            Self::Pause | Self::Resume | Self::Cancel | Self::Terminate => "status=open",
            Self::Retry | Self::Compensate => "status=failed,cancelled,needs_attention",
        }
    }

    pub(crate) fn about(self) -> &'static str {
        match self {
            Self::Pause => "begin no new attempts",
            Self::Resume => "continue",
            Self::Retry => "continue from the failed steps",
            Self::Compensate => "undo what was done",
            Self::Cancel => "stop the run, and undo what was done",
            Self::Terminate => "stop at once, and undo nothing",
        }
    }

    /// True if the change makes sense in the current status of the run. The API still checks whether it is possible.
    fn suits(self, run: &v1::Run) -> bool {
        let status = run.status();
        let is_active = matches!(status, RunStatus::Running | RunStatus::Queued | RunStatus::Failing | RunStatus::Compensating);
        let is_held = run.budget.as_ref().is_some_and(|budget| budget.exceeded);
        match self {
            Self::Pause => is_active && !run.paused,
            Self::Resume => run.paused || is_held,
            Self::Retry | Self::Compensate if run.dry_run => false,
            Self::Retry => matches!(status, RunStatus::Failed | RunStatus::NeedsAttention),
            Self::Compensate => status == RunStatus::NeedsAttention || (status == RunStatus::Failed && !run.undone.is_empty()),
            Self::Cancel => matches!(status, RunStatus::Running | RunStatus::Queued | RunStatus::NeedsAttention),
            Self::Terminate => is_active || matches!(status, RunStatus::Cancelling | RunStatus::NeedsAttention),
        }
    }

    /// Changes the newest run with this id.
    pub(crate) async fn carry_out(
        self,
        api: Calls,
        namespace: String,
        run_id: String,
        reason: String,
        request_id: String,
    ) -> Result<(), Status> {
        let principal = offer::principal();
        match self {
            Self::Pause => {
                let request = v1::PauseRunRequest { namespace, run_id, reason, principal, request_id };
                api.lifecycle().pause_run(request).await.map(drop)
            }
            Self::Resume => {
                let request = v1::ResumeRunRequest { namespace, run_id, reason, principal, request_id, raise_budget: 0.0 };
                api.lifecycle().resume_run(request).await.map(drop)
            }
            Self::Retry => {
                let request = v1::RetryRunRequest { namespace, run_id, reason, principal, request_id, raise_budget: 0.0 };
                api.lifecycle().retry_run(request).await.map(drop)
            }
            Self::Compensate => {
                let request = v1::CompensateRunRequest { namespace, run_id, reason, principal, request_id };
                api.lifecycle().compensate_run(request).await.map(drop)
            }
            Self::Cancel => {
                let request = v1::CancelRunRequest { namespace, run_id, reason, principal, no_compensate: false };
                api.runs().cancel_run(request).await.map(drop)
            }
            Self::Terminate => {
                let request = v1::TerminateRunRequest { namespace, run_id, reason, principal };
                api.runs().terminate_run(request).await.map(drop)
            }
        }
    }
}

/// Buttons for the changes of a run. If `why_not` gives a reason why the visitor can't use them, commands instead.
pub(crate) fn offers(params: &Params, run: &v1::Run, why_not: Option<&str>) -> Markup {
    let command = |change: Change| format!("quorus runs {} {}{}", change.name(), run.run_id, in_namespace(params));
    let changes = Change::ALL.into_iter().filter(|change| change.suits(run));
    let offers: Vec<_> = changes.map(|change| Offer::new(change.name(), change.about(), command(change))).collect();
    if offers.is_empty() {
        return Markup::default();
    }
    // If the form is sent twice, both requests have the same id, so the change is made once.
    let fields = vec![("request", format!("console-{}-{}", run.run_uid, run.sequence)), ("uid", run.run_uid.clone())];
    let offers = Offers { address: params.link("run"), fields, offers, ..Offers::default() };
    block("changes", "What can be done", &offers.show(why_not))
}

/// Carries out the change of a form, and redirects to the run.
pub(crate) async fn change(params: Params, form: Form) -> Result<Response, Refusal> {
    let (visitor, fields) = (form.visitor, form.fields);
    let change = Change::named(fields.get("change")).ok_or_else(unknown)?;
    still_newest(&visitor, &params, fields.get("uid")).await?;
    let (reason, request_id) = (fields.get("reason").to_owned(), fields.get("request").to_owned());
    change.carry_out(visitor.api, params.namespace().to_owned(), params.get("id").to_owned(), reason, request_id).await?;
    Ok(Redirect::to(&params.link("run")).into_response())
}

/// The error for a form with an unknown change.
pub(crate) fn unknown() -> Refusal {
    Refusal::new(StatusCode::BAD_REQUEST, "The form names no change that this version knows. Nothing was changed.")
}

/// Fails if a newer run has the same id. The API would change that one, and not the run on the visitor's page.
pub(crate) async fn still_newest(visitor: &Visitor, params: &Params, uid: &str) -> Result<(), Refusal> {
    let explain =
        v1::ExplainRunRequest { namespace: params.namespace().to_owned(), run_id: params.get("id").to_owned(), ..Default::default() };
    let newest = visitor.api.lifecycle().explain_run(explain).await?.into_inner().run.unwrap_or_default();
    if newest.run_uid == uid {
        return Ok(());
    }
    Err(Refusal::new(StatusCode::CONFLICT, "A newer run has this id now. Nothing was changed."))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(run: &v1::Run) -> Vec<&'static str> {
        Change::ALL.into_iter().filter(|change| change.suits(run)).map(Change::name).collect()
    }

    #[test]
    fn only_changes_that_suit_the_status_are_offered() {
        let run = |status: RunStatus| v1::Run { status: status.into(), ..v1::Run::default() };
        assert_eq!(changes(&run(RunStatus::Running)), ["pause", "cancel", "terminate"]);
        assert_eq!(changes(&v1::Run { paused: true, ..run(RunStatus::Running) }), ["resume", "cancel", "terminate"]);
        assert_eq!(changes(&run(RunStatus::NeedsAttention)), ["retry", "compensate", "cancel", "terminate"]);
        assert_eq!(changes(&run(RunStatus::Failed)), ["retry"]);
        assert_eq!(changes(&run(RunStatus::Succeeded)), [""; 0]);
    }

    #[test]
    fn the_form_leads_back_to_the_run_and_the_commands_name_it() {
        let run = v1::Run { run_id: "release-7".into(), status: RunStatus::Failed.into(), ..v1::Run::default() };
        let params = Params::parse("id=release-7&namespace=shop");
        let text = offers(&params, &run, Some("This console is read-only.")).into_string();
        assert!(text.contains("<code>quorus runs retry release-7 -n shop</code>") && !text.contains("<form"), "{text}");
        let text = offers(&params, &run, None).into_string();
        assert!(text.contains(r#"action="run?id=release-7&amp;namespace=shop""#) && text.contains(r#"value="retry""#), "{text}");
    }
}
