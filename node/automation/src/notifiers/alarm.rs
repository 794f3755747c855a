//! Alarms: messages to receivers of notifiers that no decision about a run causes. They are about a schedule, a trigger, an
//! objective, or a run that will probably fail.

use std::sync::Arc;

use prost::Message as _;
use quorus_engine::Timestamp;
use quorus_node_request::definitions::notifier::event_of;
use quorus_node_service::ServiceContext;
use quorus_node_state::{
    formats::Format,
    system::{ResourceBook, SystemCommand, notice_entry},
};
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
    if book.notifiers.is_empty() || context.system.format() < Format::V3 {
        return Ok(());
    }
    for command in commands(&book, alarm) {
        context.port.propose(&command).await?;
    }
    Ok(())
}

/// The commands that store the notices of an alarm.
pub(super) fn commands(book: &ResourceBook, alarm: &Alarm) -> Vec<SystemCommand> {
    let change = |notice: Notice| ChangeResource { name: notice_entry(&notice), resource: notice.encode_to_vec().into(), principal: None };
    notices(book, alarm).into_iter().map(change).map(SystemCommand::ChangeResource).collect()
}

/// Creates a notice for each receiver that an alarm is for.
fn notices(book: &ResourceBook, alarm: &Alarm) -> Vec<Notice> {
    let about: Vec<_> = alarm.about.iter().cloned().map(Arc::new).collect();
    let event = event_of(alarm.cause);
    let mut notices = Vec::new();
    for (name, notifier) in &book.notifiers {
        if !notifier.resource.is_on(event) || !about.iter().any(|run| notifier.resource.is_about(run)) {
            continue;
        }
        if alarm.over && alarm.cause == NoticeCause::AtRisk && notifier.resource.groups_by_workflow() {
            continue;
        }
        for (receiver, _) in (0..).zip(notifier.resource.receivers()) {
            notices.push(Notice {
                notifier: name.clone(),
                receiver,
                cause: alarm.cause.into(),
                step: String::new(),
                over: alarm.over,
                time_ms: alarm.time.0,
                subject: Some(alarm.subject.clone()),
                trigger_uid: 0,
            });
        }
    }
    notices
}
