//! Starts and signals runs for events. Each function can be repeated without another effect.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::FutureExt as _;
use quorus_engine::Timestamp;
use quorus_node_base::observe::names;
use quorus_node_request::{
    definitions::trigger::{self, Definition},
    wire::{
        RequestContext,
        errors::{self, reason},
        from_proto, to_proto,
    },
};
use quorus_node_service::{
    Answered, Change, ChangeRun, ServiceContext, Signal, SignalWithStart, StartRun, change_run, has_ended, signal_with_start, start_run,
};
use quorus_node_state::system::SystemCommand;
use quorus_proto::{
    log::{ChangeTrigger, NoticeCause, NoticeSubject, StoredTrigger, StoredTriggerFailure, change_trigger},
    v1::{Principal, ReusePolicy, SignalRunRequest, StartRunRequest},
};
use quorus_text::cut;
use serde_json::json;
use tonic::Status;

use super::{
    answer::EventEffect,
    event::Event,
    hook::owned,
    map::{Mapped, Owner, map_aside},
};
use crate::{
    notifiers::{Alarm, raise},
    schedules::firing::comes_back,
};

/// How long one request for a trigger may take. It is repeated after that.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(5);
const MESSAGE_CHARS_MAX: usize = 1_000;

/// A trigger whose events the nodes find themselves.
pub(super) struct Active {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) state: StoredTrigger,
    pub(super) definition: Definition,
    labels: BTreeMap<String, String>,
}

/// Why an event has not had its effect.
pub(super) struct Refusal {
    pub(super) message: String,
    /// True if the cause passes by itself, as the election of a leader does.
    pub(super) passes: bool,
}

impl From<Status> for Refusal {
    fn from(status: Status) -> Self {
        Self { message: status.message().to_owned(), passes: comes_back(&status) }
    }
}

impl From<String> for Refusal {
    fn from(message: String) -> Self {
        Self { message, passes: false }
    }
}

impl Active {
    /// Reads a trigger from this node's replica of group 0.
    pub(super) fn read(context: &ServiceContext, namespace: &str, name: &str) -> Result<Option<Self>, String> {
        let Some(state) = context.system.trigger(namespace, name).map_err(|error| error.to_string())? else { return Ok(None) };
        let (message, definition) = trigger::decode(state.definition.clone())?;
        let labels = message.metadata.unwrap_or_default().labels;
        Ok(Some(Self { namespace: namespace.to_owned(), name: name.to_owned(), state, definition, labels }))
    }

    /// The owner, in whose name runs are started. Fails if the owner may not start any now.
    pub(super) fn owner(&self, context: &ServiceContext) -> Result<Principal, Refusal> {
        let owned = owned((&self.namespace, &self.name), self.state.applied_by.as_ref(), &self.definition);
        owned.decide(context).map_err(|refusal| {
            if self.state.failure.is_none() {
                owned.report_refusal(context, refusal.message(), true);
            }
            format!("its owner may not start runs: {}", refusal.message())
        })?;
        Ok(self.state.applied_by.clone().map(to_proto::stored_principal).unwrap_or_default())
    }

    /// Gives an event its effect.
    pub(super) async fn deliver(&self, context: &Arc<ServiceContext>, event: &Event, traceparent: &str) -> Result<(), Refusal> {
        let principal = self.owner(context)?;
        let owner = Owner { namespace: &self.namespace, name: &self.name, principal: Some(&principal) };
        let mapped = map_aside(&owner, &self.definition, event).await?;
        if mapped.passes() && mapped.event_id.is_none() {
            return Err("event_id: the value is empty, so a repetition of the event could not be recognised".to_owned().into());
        }
        let once = mapped.start.as_ref().filter(|start| matches!(start.on_reuse(), ReusePolicy::Reject | ReusePolicy::AllowIfFailed));
        let once = once.map(|start| start.run_id.clone());
        let outcome = match start(context, mapped, traceparent, ANSWER_WITHIN).await {
            Ok(EventEffect::Ignored) => "ignored",
            Ok(EventEffect::Run { existing: true, .. }) => "duplicate",
            Ok(_) => "accepted",
            Err(status) => match (errors::reason_of(&status).unwrap_or_default().as_str(), once) {
                (reason::RUN_PURGED, _) => "duplicate",
                // The definition wants no second run with this id.
                (reason::RUN_EXISTS, Some(id))
                    if has_ended(context, &RequestContext::within(ANSWER_WITHIN), &self.namespace, &id).boxed().await? =>
                {
                    "duplicate"
                }
                (reason, _) => {
                    metrics::counter!(names::TRIGGER_FAILURES, "reason" => reason.to_owned()).increment(1);
                    return Err(status.into());
                }
            },
        };
        metrics::counter!(names::TRIGGER_EVENTS, "outcome" => outcome).increment(1);
        Ok(())
    }

    /// The failure to record for this reason. It continues the recorded one.
    pub(super) fn failure(&self, context: &ServiceContext, message: &str, run_uid: String) -> StoredTriggerFailure {
        let since_ms = self.state.failure.as_ref().map_or_else(|| context.clock.now().0, |known| known.since_ms);
        StoredTriggerFailure { since_ms, message: cut(message, MESSAGE_CHARS_MAX), run_uid }
    }

    /// Records a change, after which the trigger has this failure or none. Notifiers report when failures begin and end.
    pub(super) async fn record(
        &self,
        context: &ServiceContext,
        change: change_trigger::Change,
        failure: Option<&StoredTriggerFailure>,
    ) -> Result<(), Status> {
        let (namespace, name) = (self.namespace.clone(), self.name.clone());
        if failure.is_some() != self.state.failure.is_some() {
            let reason = failure.map(|failure| failure.message.clone()).unwrap_or_default();
            match failure {
                Some(_) => tracing::warn!(namespace, trigger = name, "a trigger fails: {reason}"),
                None => tracing::info!(namespace, trigger = name, "a trigger works again"),
            }
            let about = |workflow| json!({"namespace": namespace, "workflow": workflow, "labels": self.labels});
            let subject = NoticeSubject {
                key: format!("trigger/{namespace}/{name}"),
                title: format!("Trigger {namespace}/{name} {}", if failure.is_some() { "fails" } else { "works again" }),
                reason,
                facts: [("namespace".to_owned(), namespace.clone()), ("trigger".to_owned(), name.clone())].into(),
                link: String::new(),
            };
            let about = self.definition.workflows().chain([""]).map(about).collect();
            let time = failure.map_or_else(|| context.clock.now(), |failure| Timestamp(failure.since_ms));
            raise(context, &Alarm { cause: NoticeCause::Failed, over: failure.is_none(), time, about, subject }).await?;
        }
        let command = SystemCommand::ChangeTrigger(ChangeTrigger { namespace, name, principal: None, change: Some(change) });
        context.port.propose(&command).await.map(drop)
    }
}

/// True while a restored cluster is held. It may be a test of the backup, so it starts nothing.
pub(super) fn is_held(context: &ServiceContext) -> bool {
    context.system.cluster().is_some_and(|cluster| cluster.held.is_some())
}

/// Starts or signals the run of an event.
pub(super) async fn start(
    context: &Arc<ServiceContext>,
    mapped: Mapped,
    traceparent: &str,
    within: Duration,
) -> Result<EventEffect, Status> {
    let start = mapped.start.map(|request| StartRunRequest { traceparent: traceparent.to_owned(), ..request });
    match (start, mapped.signal) {
        (None, None) => Ok(EventEffect::Ignored),
        (Some(request), None) => start_one(context, request, within).await,
        (start, Some(signal)) => signal_one(context, start, signal, within).await,
    }
}

/// The principal is the stored owner of the trigger, and not the claim of a caller. So it stays verified.
pub(super) fn as_owner(start: StartRunRequest) -> StartRun {
    let principal = from_proto::principal_of_node(start.principal.clone().unwrap_or_default());
    StartRun { principal, ..start.into() }
}

async fn start_one(context: &Arc<ServiceContext>, start: StartRunRequest, within: Duration) -> Result<EventEffect, Status> {
    let run_id = start.run_id.clone();
    let mut start = as_owner(start);
    // Boxed, because the compiler limits how deep futures are nested.
    let existing = match start_run(context, &RequestContext::within(within), &mut start).boxed().await? {
        Answered::Here(started) => started.existing,
        Answered::Elsewhere(answer) => answer.existing,
    };
    Ok(EventEffect::Run { run_id, existing })
}

/// Sends a signal with the id of its event. The run takes a signal once, even if the event is
/// repeated.
async fn signal_one(
    context: &Arc<ServiceContext>,
    start: Option<StartRunRequest>,
    signal: SignalRunRequest,
    within: Duration,
) -> Result<EventEffect, Status> {
    let SignalRunRequest { namespace, run_id, name, signal_id, payload, principal } = signal;
    let signalled = EventEffect::Signalled { run_id: run_id.clone(), signal: name.clone() };
    let signal = Signal { name, id: signal_id, payload: payload.map(from_proto::payload) };
    let request_context = RequestContext::within(within);
    // Boxed, because the compiler limits how deep futures are nested.
    match start {
        None => {
            let change = Change::Signal(signal);
            let mut request =
                ChangeRun { namespace, run_id, principal: from_proto::principal_of_node(principal.unwrap_or_default()), change };
            change_run(context, &request_context, &mut request).boxed().await?;
        }
        Some(start) => {
            let mut request = SignalWithStart { start: as_owner(start), signal };
            signal_with_start(context, &request_context, &mut request).boxed().await?;
        }
    }
    Ok(signalled)
}
