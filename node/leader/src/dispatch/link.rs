//! The leader's side of a link to a gateway. Worker sessions, credits, heartbeats and outcomes come in; tasks and
//! acknowledgements go out.
//!
//! Rule: the leader reports a lease as lost only if a read that began after the gateway's question was confirmed by a
//! quorum, and the node still leads the shard after it ([`LedShard::confirmed`]). Run actors follow the same rule for
//! their answers.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use quorus_engine::{Command, Outcome, Payload, Rejection, Usage};
use quorus_node_request::wire::{errors::reason, from_proto, journal};
use quorus_proto::{
    peer::{self, LinkRequest, LinkResponse, link_request, link_response},
    v1,
};

use super::{Dispatcher, LeaseName, LinkSender, OutcomeAction, Session};
use crate::mailboxes::{Ask, LedShard, Refusal, Reply, Request, SessionKey};

/// Serves a gateway's link until the link ends or the same gateway opens a newer one.
pub async fn serve(dispatcher: Dispatcher, requests: impl Stream<Item = LinkRequest>, link: LinkSender) {
    let (number, replaced) = dispatcher.link_opened(link.clone());
    let _open = OpenLink(&dispatcher, number);
    let mut requests = pin!(requests);
    while let Some(Some(request)) = replaced.run_until_cancelled(requests.next()).await {
        if let Some(message) = request.message {
            handle(&dispatcher, number, &link, message);
        }
    }
}

/// Closes a link when it is dropped. So its gateway opens a new one after a panic, too.
struct OpenLink<'a>(&'a Dispatcher, u64);

impl Drop for OpenLink<'_> {
    fn drop(&mut self) {
        self.0.link_closed(self.1);
    }
}

fn handle(dispatcher: &Dispatcher, number: u64, link: &LinkSender, message: link_request::Message) {
    use link_request::Message;
    let key = |session| SessionKey { link: number, session };
    match message {
        Message::Hello(hello) => {
            tracing::debug!(gateway = hello.node_id, "gateway linked");
            dispatcher.link_is_of(number, hello.node_id);
        }
        Message::SessionOpened(opened) => {
            let held: Vec<_> = opened.held.iter().filter_map(LeaseName::decode).collect();
            let session = Session {
                worker: quorus_engine::WorkerId { name: opened.worker, incarnation: opened.incarnation },
                worker_session: opened.worker_session,
                queues: opened.queues,
                // Older gateways name no region.
                region: opened.labels.get(quorus_proto::REGION_LABEL).cloned().unwrap_or(opened.region),
                labels: opened.labels,
                task_types: opened.task_types,
                slots: opened.slots,
                credits: 0,
                owed: 0,
                link: link.clone(),
            };
            dispatcher.session_opened(key(opened.session), session, &held, opened.shard);
        }
        Message::SessionClosed(closed) => dispatcher.session_closed(key(closed.session)),
        Message::Grant(grant) => dispatcher.granted(key(grant.session), grant.credits),
        Message::Recall(recall) => dispatcher.recalled(key(recall.session), &recall),
        Message::Renew(renew) => renew_leases(dispatcher, key(renew.session), link, renew),
        Message::Outcome(report) => {
            // The finished task frees one credit. It is granted first, so that the decision about
            // this outcome can spend it on the run's next step.
            if report.credit {
                dispatcher.granted(key(report.session), 1);
            }
            complete(dispatcher, key(report.session), report, link);
        }
        // The gRPC service has already handled the mark of the backup.
        Message::Mark(_) => {}
    }
}

fn renew_leases(dispatcher: &Dispatcher, key: SessionKey, link: &LinkSender, renew: peer::RenewLeases) {
    let election_max = dispatcher.times().election_max;
    let mut names = Vec::with_capacity(renew.leases.len());
    for name in renew.leases.iter().filter_map(LeaseName::decode) {
        // If no quorum has acknowledged this leader lately, another node may lead the shard by now:
        // don't renew the lease, and don't answer.
        let led = dispatcher.shards().get(name.shard);
        if led.is_some_and(|led| led.is_acked_within(election_max)) {
            names.push(name);
        }
    }
    let (mut renewed, unknown) = dispatcher.renew(key, &names);
    for ends in renew.stream_ends {
        let Some(name) = LeaseName::decode(&ends.lease) else { continue };
        dispatcher.set_last_lines(key, &name, Payload::json(&serde_json::json!({"stdout": ends.stdout, "stderr": ends.stderr})));
    }
    let mut with_checkpoint = BTreeSet::new();
    for progress in renew.progress {
        let Some(name) = LeaseName::decode(&progress.lease) else { continue };
        let is_held = dispatcher.progress(key, &name);
        if let Some(led) = dispatcher.shards().get(name.shard).filter(|_| is_held && !progress.usage.is_empty()) {
            report_usage(&led, &name, progress.usage, false);
        }
        let attempt = name.attempt.clone();
        let command = match (progress.journal, progress.checkpoint) {
            (Some(v1::JournalAppend { offset, poll: Some(waits), .. }), _) => {
                Command::Poll { attempt, offset, waits: journal::open_waits(waits) }
            }
            (Some(append), _) => {
                Command::Journal { attempt, offset: append.offset, entries: append.entries.into_iter().map(journal::from_worker).collect() }
            }
            // Current gateways refuse such a checkpoint and tell the worker. Older gateways let it
            // through.
            (None, Some(checkpoint)) if checkpoint.data.len() > Payload::BYTES_MAX => {
                tracing::warn!(run = %name.key, step = %name.attempt.step, bytes = checkpoint.data.len(), "a checkpoint is too large to be stored");
                continue;
            }
            (None, Some(checkpoint)) => Command::Checkpoint { attempt, checkpoint: from_proto::payload(checkpoint) },
            (None, None) => continue,
        };
        with_checkpoint.insert(progress.lease.clone());
        // A renewal also acknowledges the checkpoint, so it is sent only after the checkpoint is
        // committed.
        let place = renewed.iter().position(|other| *other == name);
        if let Some(place) = place {
            renewed.swap_remove(place);
            let (link, session, heartbeat_id) = (link.clone(), renew.session, renew.heartbeat_id);
            let reply = Reply::new(move |result| match result {
                Ok(_) => drop(link.send(renewed_leases(session, heartbeat_id, vec![progress.lease], Vec::new()))),
                Err(Refusal::Rejected(Rejection::RunTooLarge)) => {
                    let message = "the checkpoint does not fit: its run holds as much as `limits.run_mib` allows".to_owned();
                    drop(link.send(no_room(session, heartbeat_id, progress.lease, message)));
                }
                Err(Refusal::Rejected(Rejection::JournalRefused(why))) => {
                    drop(link.send(no_room(session, heartbeat_id, progress.lease, why)))
                }
                Err(_) => {}
            });
            let request = Request { uid: Some(name.uid), ask: Ask::Command(command), credit: None, reply, permit: None };
            dispatcher.shards().deliver(name.shard, &name.key, request);
        }
    }
    if !renewed.is_empty() {
        let names = renewed.iter().map(LeaseName::encode).collect();
        link.send(renewed_leases(renew.session, renew.heartbeat_id, names, Vec::new())).ok();
    }
    // One answer for each shard. A worker looks at all leases of the heartbeat for each answer that it gets.
    let mut by_shard = BTreeMap::<u32, Vec<LeaseName>>::new();
    unknown.into_iter().for_each(|name| by_shard.entry(name.shard).or_default().push(name));
    for (shard, names) in by_shard {
        let Some(led) = dispatcher.shards().get(shard) else { continue };
        let (dispatcher, link, with_checkpoint) = (dispatcher.clone(), link.clone(), with_checkpoint.clone());
        let (session, heartbeat) = (renew.session, renew.heartbeat_id);
        quorus_tasks::short("link-answer", async move {
            if !led.confirmed().await {
                return;
            }
            let (renewed, lost) = dispatcher.renew(key, &names);
            if let Some(answer) = second_answer(session, heartbeat, &with_checkpoint, &renewed, &lost) {
                link.send(answer).ok();
            }
        });
    }
}

/// Builds the second answer about leases that were unknown when their heartbeat arrived. It leaves out
/// a lease that is known by now if the heartbeat had a checkpoint for it: that checkpoint was not
/// stored, and a renewal would acknowledge it. Without an answer the worker sends the checkpoint
/// again.
fn second_answer(
    session: u64,
    heartbeat_id: u64,
    with_checkpoint: &BTreeSet<Bytes>,
    renewed: &[LeaseName],
    lost: &[LeaseName],
) -> Option<LinkResponse> {
    let renewed: Vec<_> = renewed.iter().map(LeaseName::encode).filter(|lease| !with_checkpoint.contains(lease)).collect();
    let is_empty = renewed.is_empty() && lost.is_empty();
    (!is_empty).then(|| renewed_leases(session, heartbeat_id, renewed, lost.iter().map(LeaseName::encode).collect()))
}

/// Reports the usage of an attempt to its run, and does not wait for an answer. If the report is
/// lost, the next one or the one with the outcome makes up for it.
fn report_usage(led: &LedShard, name: &LeaseName, usage: Usage, ended: bool) {
    let command = Command::ReportUsage { attempt: name.attempt.clone(), usage, ended };
    led.deliver(&name.key, Request { uid: Some(name.uid), ask: Ask::Command(command), credit: None, reply: Reply::nobody(), permit: None });
}

fn complete(dispatcher: &Dispatcher, key: SessionKey, report: peer::ReportOutcome, link: &LinkSender) {
    let Some(outcome) = report.outcome else { return };
    let session = report.session;
    let (lease, usage) = (outcome.lease.clone(), outcome.usage);
    let parsed = LeaseName::decode(&lease).zip(from_proto::outcome(outcome.result));
    let Some((name, outcome)) = parsed else {
        let message = "the outcome is malformed: it names no lease, or has no result".to_owned();
        link.send(outcome_ack(session, lease, Err((reason::INVALID_ARGUMENT, message)))).ok();
        return;
    };
    // If this node does not lead the shard, or has no quorum, it does not answer. The gateway keeps
    // the outcome, and reports it to the node that announces its leadership.
    let led = dispatcher.shards().get(name.shard).filter(|led| led.has_quorum(dispatcher.times().election_max));
    let Some(led) = led else { return };
    let link = link.clone();
    let failed_with_output = matches!(&outcome, Outcome::Failed(_));
    tracing::trace!(run = %name.key, step = %name.attempt.step, attempt = name.attempt.attempt, failed = failed_with_output, "outcome");
    let command = match dispatcher.outcome_action(key, &name, outcome) {
        OutcomeAction::Decide(command) => command,
        OutcomeAction::Acknowledge => {
            link.send(outcome_ack(session, lease, Ok(()))).ok();
            return;
        }
        OutcomeAction::NoAnswer => return,
        OutcomeAction::Refuse => {
            let message = "the attempt belongs to another worker process, which continues it".to_owned();
            link.send(outcome_ack(session, lease, Err((reason::STALE_LEASE, message)))).ok();
            return;
        }
    };
    if !usage.is_empty() && matches!(command, Command::Complete { .. }) {
        report_usage(&led, &name, usage, true);
    }
    let reply = Reply::new(move |answer| match answer {
        Ok(_) => {
            link.send(outcome_ack(session, lease, Ok(()))).ok();
        }
        Err(Refusal::Rejected(rejection)) => {
            // The run or the step has continued without this attempt: the worker's lease is stale.
            link.send(outcome_ack(session, lease, Err((reason::STALE_LEASE, rejection.to_string())))).ok();
        }
        // No answer: the gateway keeps the outcome and reports it to the next leader.
        Err(
            Refusal::NotLeader { .. }
            | Refusal::OutcomeUnknown
            | Refusal::Ending
            | Refusal::StillExecuted(_)
            | Refusal::RequestIdReused
            | Refusal::MayBeSamePerson { .. }
            | Refusal::Broken(_),
        ) => {}
    });
    led.deliver(&name.key, Request { uid: Some(name.uid), ask: Ask::Command(command), credit: None, reply, permit: None });
}

fn renewed_leases(session: u64, heartbeat_id: u64, renewed: Vec<Bytes>, lost: Vec<Bytes>) -> LinkResponse {
    let renewed = peer::RenewedLeases { session, heartbeat_id, renewed, lost };
    LinkResponse { message: Some(link_response::Message::Renewed(renewed)) }
}

fn no_room(session: u64, heartbeat_id: u64, lease: Bytes, message: String) -> LinkResponse {
    let refusal = Some(v1::CheckpointRefused { lease, heartbeat_id, reason: reason::PAYLOAD_TOO_LARGE.to_owned(), message });
    LinkResponse { message: Some(link_response::Message::Refused(peer::RefusedCheckpoint { session, refusal })) }
}

/// The answer to an outcome. A refusal carries a reason for programs and a message for people.
fn outcome_ack(session: u64, lease: Bytes, result: Result<(), (&str, String)>) -> LinkResponse {
    let accepted = result.is_ok();
    let (reason, message) = result.err().unwrap_or_default();
    let ack = v1::OutcomeAck { lease, accepted, reason: reason.to_owned(), message };
    LinkResponse { message: Some(link_response::Message::Outcome(peer::ReportedOutcome { session, ack: Some(ack) })) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A renewal acknowledges the checkpoint that came with the heartbeat. So the leader must not
    /// answer with a renewal if the checkpoint was not stored.
    #[test]
    fn a_lease_that_was_unknown_when_its_checkpoint_came_is_not_told_as_renewed() {
        let attempt = quorus_engine::AttemptRef { step: "s".into(), attempt: 1, token: quorus_engine::Token(2) };
        let name = LeaseName {
            shard: 1,
            key: quorus_node_request::routing::RunKey::new("default", "r"),
            uid: quorus_engine::RunUid(3),
            attempt,
            slots: 1,
        };
        let one = std::slice::from_ref(&name);
        let (with, without) = (BTreeSet::from([name.encode()]), BTreeSet::new());
        assert!(second_answer(1, 7, &with, one, &[]).is_none());
        assert!(second_answer(1, 7, &without, one, &[]).is_some());
        assert!(second_answer(1, 7, &with, &[], one).is_some(), "a lost lease is reported in any case");
    }
}
