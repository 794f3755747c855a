//! Alarms: messages to receivers of notifiers that no decision about a run causes. They are about a schedule, a trigger, an
//! objective, or a run that will probably fail.

use std::sync::Arc;

use prost::Message as _;
use quorus_engine::Timestamp;
use quorus_node_request::definitions::notifier::{Notifier, event_of};
use quorus_node_service::ServiceContext;
use quorus_node_state::system::{ResourceBook, SystemCommand, notice_entry};
use quorus_proto::log::{ChangeResource, Notice, NoticeCause, NoticeSubject};
use serde_json::Value;
use tonic::Status;

/// The begin or the end of a problem with a schedule or an objective.
#[derive(Clone, Debug)]
pub(crate) struct Alarm {
    /// The kind of the problem that the notice is about.
    pub(crate) cause: NoticeCause,
    /// True if the problem is over.
    pub(crate) over: bool,
    /// When the problem began or ended. A repeated call must have the same time.
    pub(crate) time: Timestamp,
    /// The values of the variable `run` in the conditions of notifiers, with `namespace`, `workflow` and `labels`. A
    /// notifier applies if its condition holds for one of them.
    pub(crate) about: Vec<Value>,
    /// The content of the message.
    pub(crate) subject: NoticeSubject,
}

/// Stores a notice in group 0 for each receiver that an alarm is for. After that, the message is sent even if nodes
/// fail. A failed call can be repeated. Call this once when the problem begins and once when it is over, because each
/// call leads to a message.
///
/// # Errors
/// If group 0 has no leader that can be reached.
pub(crate) async fn raise(context: &ServiceContext, alarm: &Alarm) -> Result<(), Status> {
    let book = context.system.resources();
    if book.notifiers.is_empty() {
        return Ok(());
    }
    for notice in notices(&book, alarm) {
        context.port.propose(&command(&notice)).await?;
    }
    Ok(())
}

/// The command that stores a notice.
pub(super) fn command(notice: &Notice) -> SystemCommand {
    SystemCommand::ChangeResource(ChangeResource { name: notice_entry(notice), resource: notice.encode_to_vec().into(), principal: None })
}

/// Creates a notice for each receiver that an alarm is for.
fn notices(book: &ResourceBook, alarm: &Alarm) -> Vec<Notice> {
    let about: Vec<_> = alarm.about.iter().cloned().map(Arc::new).collect();
    let applies = |notifier: &Notifier| notifier.is_on(event_of(alarm.cause)) && about.iter().any(|run| notifier.is_about(run));
    book.notifiers
        .iter()
        .filter(|(_, kept)| applies(&kept.resource))
        .flat_map(|(name, kept)| notices_of(name, &kept.resource, alarm))
        .collect()
}

/// Creates a notice for each receiver of a notifier.
pub(super) fn notices_of(name: &str, notifier: &Notifier, alarm: &Alarm) -> Vec<Notice> {
    let notice = |(receiver, _)| Notice {
        notifier: name.to_owned(),
        receiver,
        cause: alarm.cause.into(),
        step: String::new(),
        over: alarm.over,
        time_ms: alarm.time.0,
        subject: Some(alarm.subject.clone()),
        trigger_uid: 0,
        generation: 0,
    };
    (0..).zip(notifier.receivers()).map(notice).collect()
}
