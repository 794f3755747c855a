//! Sends the signals of `emit` steps.

use std::{sync::Arc, time::Duration};

use quorus_engine::{Payload, Principal};
use quorus_node_leader::mailboxes::{OnConflict, OnReuse};
use quorus_node_request::wire::{RequestContext, errors};
use quorus_node_workers::executors::{SignalError, SignalRequest, Signals};
use serde_json::Value;
use tonic::{Code, Status};

use crate::{Change, ChangeRun, ServiceContext, Signal, SignalWithStart, StartRun, change_run, signal_with_start};

/// How long a signal may take. It may have to wait for a leader.
const ANSWER_WITHIN: Duration = Duration::from_secs(20);

/// Sends the signals of `emit` steps to the leaders of the runs that get them.
pub(crate) struct EmittedSignals {
    context: Arc<ServiceContext>,
}

impl EmittedSignals {
    /// Sends signals as this node.
    pub(crate) fn new(context: Arc<ServiceContext>) -> Self {
        Self { context }
    }

    async fn send(&self, request: SignalRequest) -> Result<(), Status> {
        let SignalRequest { namespace, run_id, name, id, payload, start, traceparent, starter } = request;
        let signal = Signal { name, id: id.clone(), payload: payload.as_ref().map(json) };
        let request_context = RequestContext::within(ANSWER_WITHIN);
        let Some((workflow, input)) = start else {
            let mut request = ChangeRun { namespace, run_id, principal: sender(), change: Change::Signal(signal) };
            return change_run(&self.context, &request_context, &mut request).await.map(drop);
        };
        let start = StartRun {
            namespace,
            workflow,
            run_id,
            request_id: id,
            input: input.as_ref().map(json),
            on_conflict: Some(OnConflict::UseExisting),
            on_reuse: Some(OnReuse::Allow),
            traceparent,
            // The new run has the same starter as the run that sends the signal. An approval may
            // exclude the starter, and must recognise that person in this run, too.
            principal: starter
                .filter(|starter| !starter.subject.is_empty())
                .map_or_else(sender, |starter| super::children::principal(&self.context, Some(starter))),
            ..StartRun::default()
        };
        signal_with_start(&self.context, &request_context, &mut SignalWithStart { start, signal }).await.map(drop)
    }
}

#[tonic::async_trait]
impl Signals for EmittedSignals {
    async fn signal(&self, ask: SignalRequest) -> Result<(), SignalError> {
        self.send(ask).await.map_err(|status| error(&status))
    }
}

fn error(status: &Status) -> SignalError {
    let reason = errors::reason_of(status).unwrap_or_default();
    // Only these answers of a node are final. Any other error may be temporary.
    let for_good = matches!(
        status.code(),
        Code::NotFound | Code::AlreadyExists | Code::InvalidArgument | Code::FailedPrecondition | Code::PermissionDenied
    );
    SignalError { message: format!("{} ({reason})", status.message()), refused: for_good && !reason.is_empty(), reason }
}

/// The sender of a signal to an existing run, as the run's history shows it.
fn sender() -> Principal {
    Principal { subject: "quorus/emit".to_owned(), ..Principal::default() }
}

fn json(value: &Value) -> Payload {
    Payload { data: value.to_string().into(), encoding: "json".to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_id_that_started_something_else_is_refused_and_not_sent_again() {
        let reused = error(&errors::request_id_reused("order-7", "r"));
        assert_eq!((reused.refused, reused.reason.as_str()), (true, errors::reason::REQUEST_ID_REUSED));
        assert!(!error(&errors::no_leader(1)).refused);
        assert!(!error(&Status::already_exists("said by a proxy")).refused);
    }
}
