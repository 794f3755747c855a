//! Converts what happens to a function outside of its journal.

use quorus_engine::{ChildNews, EventKind, FunctionChange, PendingEnd, RunStatus, SignalKey, StepId};
use quorus_node_request::wire::SameName;
use quorus_proto::log::{
    self,
    function_changed::{Change, Child, Ended, Signal, Signals, child::News},
};

use super::{
    CodecError, failure_from_proto, failure_to_proto, payload_from_proto, payload_to_proto, skip_cause_from_proto, skip_cause_to_proto,
    status::by_number, step_status_from_proto, step_status_to_proto, uid_from_proto, uid_to_proto,
};

pub(super) fn end_to_proto(end: &PendingEnd) -> log::PendingEnd {
    log::PendingEnd {
        status: step_status_to_proto(end.status).into(),
        output: end.output.as_ref().map(payload_to_proto),
        failure: end.failure.as_ref().map(failure_to_proto),
        skip: skip_cause_to_proto(end.skip).into(),
    }
}

pub(super) fn end_from_proto(proto: log::PendingEnd) -> Result<PendingEnd, CodecError> {
    Ok(PendingEnd {
        status: step_status_from_proto(proto.status)?,
        output: proto.output.map(payload_from_proto),
        failure: proto.failure.map(failure_from_proto),
        skip: skip_cause_from_proto(proto.skip)?,
    })
}

pub(super) fn changed_to_proto(step: &StepId, change: &FunctionChange) -> log::FunctionChanged {
    let change = match change {
        FunctionChange::Child { seq, name, uid, run_id, news } => Change::Child(Child {
            seq: *seq,
            name: name.clone(),
            uid: uid_to_proto(*uid),
            run_id: run_id.clone(),
            news: Some(news_to_proto(news)),
        }),
        FunctionChange::Closing(end) => Change::Closing(end_to_proto(end)),
        FunctionChange::SignalsForgotten(signals) => {
            let signals = signals.iter().map(|(key, id)| Signal { name: key.name.to_string(), seq: key.seq, id: id.clone() });
            Change::Forgotten(Signals { signals: signals.collect() })
        }
    };
    log::FunctionChanged { step: step.to_string(), change: Some(change) }
}

fn news_to_proto(news: &ChildNews) -> News {
    match news {
        ChildNews::Requested => News::Requested(true),
        ChildNews::Started => News::Started(true),
        ChildNews::CancelRequested(reason) => News::CancelRequested(reason.clone()),
        ChildNews::Ended { status, output, failure, unknown_result } => News::Ended(Ended {
            status: SameName::<log::RunStatus>::to_proto(*status).into(),
            output: output.as_ref().map(payload_to_proto),
            failure: failure.as_ref().map(failure_to_proto),
            unknown_result: *unknown_result,
        }),
    }
}

pub(super) fn changed_from_proto(event: log::FunctionChanged) -> Result<EventKind, CodecError> {
    let change = match event.change.ok_or(CodecError::UnknownKind { what: "change of a function" })? {
        Change::Child(Child { seq, name, uid, run_id, news }) => {
            FunctionChange::Child { seq, name, uid: uid_from_proto(&uid)?, run_id, news: news_from_proto(news)? }
        }
        Change::Closing(end) => FunctionChange::Closing(end_from_proto(end)?),
        Change::Forgotten(Signals { signals }) => {
            let signals = signals.into_iter().map(|Signal { name, seq, id }| (SignalKey { name: name.into(), seq }, id));
            FunctionChange::SignalsForgotten(signals.collect())
        }
    };
    Ok(EventKind::FunctionChanged { step: StepId(event.step.into()), change: Box::new(change) })
}

fn news_from_proto(news: Option<News>) -> Result<ChildNews, CodecError> {
    Ok(match news.ok_or(CodecError::UnknownKind { what: "news of a child run" })? {
        News::Requested(_) => ChildNews::Requested,
        News::Started(_) => ChildNews::Started,
        News::CancelRequested(reason) => ChildNews::CancelRequested(reason),
        News::Ended(ended) => ChildNews::Ended {
            status: by_number::<log::RunStatus, RunStatus>("status of a run", ended.status)?,
            output: ended.output.map(payload_from_proto),
            failure: ended.failure.map(failure_from_proto),
            unknown_result: ended.unknown_result,
        },
    })
}
