//! The service for the audit logs of the nodes, and for what group 0 keeps for audits.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use quorus_engine::Timestamp;
use quorus_node_request::{
    audit::{Line, Position, Query, Verdict},
    wire::{MESSAGE_BYTES_MAX, RequestContext, errors, errors::reason, from_proto, limits, to_proto},
};
use quorus_node_service::ServiceContext;
use quorus_node_state::system::HashPlace;
use quorus_proto::{
    log::StoredChange,
    v1::{self, audit_log_service_client::AuditLogServiceClient, audit_log_service_server::AuditLogService},
};
use tonic::{Code, Request, Response, Status, transport::Channel};

use crate::{Api, Reply, fan_out::ask_others};

/// How many kept changes are read at a time.
const CHANGES_READ: usize = 1_000;
/// How long another node may take to read lines of its audit log. Without the limit, a caller would wait for a node
/// that hangs.
const READS_WITHIN: Duration = Duration::from_secs(5);
/// Upper bound for the size of one hash in a response, in bytes.
const HASH_BYTES: usize = 128;

fn client(channel: Channel) -> AuditLogServiceClient<Channel> {
    AuditLogServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

#[quorus_macros::service]
impl AuditLogService for Api {
    async fn list_audit_entries(&self, request: Request<v1::ListAuditEntriesRequest>) -> Reply<v1::ListAuditEntriesResponse> {
        let request_context = RequestContext::of(&request);
        let size_limit = request_context.size_limit()?;
        let message = request.into_inner();
        let _permit = self.context.admission.read()?;
        let (query, limit) = (query(&message)?, limits::page_size(message.page_size));
        let (mut entries, mut next, missing_nodes) = if message.changes {
            let (entries, next) = kept_changes(&self.context, &query, limit)?;
            (entries, next, Vec::new())
        } else {
            let (log, own) = (self.context.audit.clone(), query.clone());
            let here = tokio::task::spawn_blocking(move || log.read(&own, limit));
            let there = |channel| {
                let request = request_context.forward(message.clone());
                async move { client(channel).list_audit_entries(request).await }
            };
            let (here, (mut answers, missing)) = tokio::join!(here, ask_others(&self.context, &request_context, there));
            let (lines, next) = here.map_err(|error| errors::internal(&error))?.map_err(|error| errors::internal(&error))?;
            answers.push(v1::ListAuditEntriesResponse {
                entries: lines.into_iter().map(entry_of_line).collect(),
                next_page_token: next.map(token).unwrap_or_default(),
                ..v1::ListAuditEntriesResponse::default()
            });
            let (entries, next) = merge(answers, &query, limit)?;
            (entries, next, missing)
        };
        if size_limit.cut(&mut entries) > 0 {
            next = entries.last().map(if message.changes { place_of_change } else { place });
        }
        let (next_page_token, newest_first) = (next.map(token).unwrap_or_default(), query.newest_first);
        Ok(Response::new(v1::ListAuditEntriesResponse { entries, next_page_token, missing_nodes, newest_first }))
    }

    async fn read_audit_lines(&self, request: Request<v1::ReadAuditLinesRequest>) -> Reply<v1::ReadAuditLinesResponse> {
        let request_context = RequestContext::of(&request);
        let bytes_max = request_context.size_limit()?.half().bytes();
        let message = request.into_inner();
        let _permit = self.context.admission.read()?;
        let node = message.node_id;
        if node != 0 && node != self.context.node_id && !request_context.forwarded {
            if !self.context.system.cluster().is_some_and(|cluster| cluster.nodes.contains_key(&node)) {
                return Err(errors::status(Code::NotFound, reason::NODE_NOT_FOUND, format!("the cluster has no node {node}")));
            }
            let silent = || errors::status(Code::FailedPrecondition, reason::NODE_SILENT, format!("node {node} does not answer"));
            if self.context.liveness.silent_since(node).is_some() {
                return Err(silent());
            }
            let channel = self.context.peers.channel(node).map_err(errors::no_address)?;
            let mut there = client(channel);
            let answer = tokio::time::timeout(READS_WITHIN, there.read_audit_lines(request_context.forward(message)));
            return match answer.await {
                // An error of the node itself has a reason. Others come from the connection.
                Ok(Err(status)) if errors::reason_of(&status).is_none() => Err(silent()),
                Ok(answer) => answer,
                Err(_) => Err(silent()),
            };
        }
        let (log, since) = (self.context.audit.clone(), message.since.as_ref().map(from_proto::time).unwrap_or_default());
        let lines = tokio::task::spawn_blocking(move || log.raw_lines(message.after, since, bytes_max)).await;
        let lines = lines.map_err(|error| errors::internal(&error))?.map_err(|error| errors::internal(&error))?;
        Ok(Response::new(v1::ReadAuditLinesResponse { lines: lines.lines, first: lines.first, more: lines.more }))
    }

    async fn list_audit_hashes(&self, request: Request<v1::ListAuditHashesRequest>) -> Reply<v1::ListAuditHashesResponse> {
        let limit = RequestContext::of(&request).size_limit()?.bytes() / HASH_BYTES;
        let v1::ListAuditHashesRequest { node_id, page_token } = request.into_inner();
        let _permit = self.context.admission.read()?;
        let after = if page_token.is_empty() { None } else { Some(hash_place(&page_token).ok_or_else(errors::bad_page_token)?) };
        if after.is_none() {
            // A read barrier comes before the first page. With old hashes, the caller would not notice that the last
            // lines of an audit log were removed.
            self.context.port.read_barrier().await?;
        }
        let (hashes, next) = self.context.system.audit_hashes(after, limit).map_err(|error| errors::internal(&error))?;
        let hashes = hashes.into_iter().filter(|hash| node_id == 0 || hash.node_id == node_id).map(|hash| v1::AuditHash {
            node_id: hash.node_id,
            number: hash.number,
            hash: hash.hash,
            noted_at: Some(to_proto::time(Timestamp(hash.time_ms))),
        });
        let next_page_token = next.map(|(hour, node)| format!("{hour}-{node}")).unwrap_or_default();
        Ok(Response::new(v1::ListAuditHashesResponse { hashes: hashes.collect(), next_page_token }))
    }

    async fn get_audit_head(&self, _: Request<v1::GetAuditHeadRequest>) -> Reply<v1::GetAuditHeadResponse> {
        let head =
            self.context.audit.head().map(|(number, hash)| v1::AuditHash { node_id: self.context.node_id, number, hash, noted_at: None });
        Ok(Response::new(v1::GetAuditHeadResponse { head }))
    }
}

fn query(message: &v1::ListAuditEntriesRequest) -> Result<Query, Status> {
    let after = if message.page_token.is_empty() { None } else { Some(position(&message.page_token).ok_or_else(errors::bad_page_token)?) };
    Ok(Query {
        since: message.since.as_ref().map(from_proto::time).unwrap_or_default(),
        until: message.until.as_ref().map(from_proto::time),
        newest_first: message.newest_first,
        after,
        who: message.who.clone(),
        object: message.object.clone(),
        verdict: message.verdict.clone(),
        forwarded: message.forwarded,
        without_reads: message.without_reads,
    })
}

/// Returns at most `limit` of the changes that group 0 keeps, and where the next page begins if there may be
/// more.
fn kept_changes(context: &ServiceContext, query: &Query, limit: usize) -> Result<(Vec<v1::AuditEntry>, Option<Position>), Status> {
    // The changes can only be read from old to new. So for the other order, all are read and the last ones are kept.
    let (mut found, mut after) = (VecDeque::new(), query.after.filter(|_| !query.newest_first).map_or(0, |after| after.2));
    'pages: loop {
        let changes = context.system.kept_changes(after, CHANGES_READ).map_err(|error| errors::internal(&error))?;
        if changes.is_empty() {
            break;
        }
        for (number, change) in changes {
            after = number;
            let origin = change.origin.clone().unwrap_or_default();
            let time = Timestamp(change.time_ms);
            if time >= query.since
                && !query.has_passed((0, 0, number))
                && query.until.is_none_or(|until| time < until)
                && query.is_by(&origin.subject, &origin.credential)
                && query.is_about([&change.namespace, &change.name].into_iter().chain(change.details.values()).map(String::as_str))
                && query.is_judged(Verdict::Ok)
            {
                found.push_back((number, change));
            }
            if found.len() > limit {
                found.pop_front();
            } else if found.len() == limit && !query.newest_first {
                break 'pages;
            }
        }
    }
    let mut entries: Vec<_> = found.into_iter().map(|(number, change)| entry_of_change(number, change)).collect();
    if query.newest_first {
        entries.reverse();
    }
    let next = entries.last().filter(|_| entries.len() == limit).map(place_of_change);
    Ok((entries, next))
}

/// Merges the entries of all nodes by time. Returns at most `limit` of them, and where the next page begins
/// if there may be more.
fn merge(
    answers: Vec<v1::ListAuditEntriesResponse>,
    query: &Query,
    limit: usize,
) -> Result<(Vec<v1::AuditEntry>, Option<Position>), Status> {
    // A node that has not read all of its audit log may have more entries after this place.
    let read_until = answers.iter().filter(|answer| !answer.next_page_token.is_empty());
    let read_until = read_until.map(|answer| position(&answer.next_page_token).ok_or_else(errors::bad_page_token));
    let mut next = read_until.collect::<Result<Vec<_>, _>>()?.into_iter().min_by(|one, other| query.order(*one, *other));
    let mut entries: Vec<_> = answers.into_iter().flat_map(|answer| answer.entries).collect();
    entries.sort_by(|one, other| query.order(place(one), place(other)));
    if let Some(end) = next {
        entries.retain(|entry| query.order(place(entry), end).is_le());
    }
    if entries.len() > limit {
        entries.truncate(limit);
        next = entries.last().map(place);
    }
    Ok((entries, next))
}

fn place(entry: &v1::AuditEntry) -> Position {
    (entry.time.as_ref().map(from_proto::time).unwrap_or_default().0, entry.node_id, entry.number)
}

fn place_of_change(entry: &v1::AuditEntry) -> Position {
    (0, 0, entry.number)
}

fn token((time, node, number): Position) -> String {
    format!("{time}-{node}-{number}")
}

fn position(token: &str) -> Option<Position> {
    let (time, rest) = token.split_once('-')?;
    let (node, number) = hash_place(rest)?;
    Some((time.parse().ok()?, node, number))
}

fn hash_place(token: &str) -> Option<HashPlace> {
    let (first, second) = token.split_once('-')?;
    Some((first.parse().ok()?, second.parse().ok()?))
}

fn entry_of_line(line: Line) -> v1::AuditEntry {
    v1::AuditEntry {
        time: Some(to_proto::time(line.time)),
        node_id: line.node,
        number: line.number,
        subject: line.subject,
        issuer: line.issuer,
        credential: line.credential,
        claimed: line.claimed,
        address: line.address,
        method: line.method,
        object: line.object,
        verdict: line.verdict.name().to_owned(),
        error: line.error,
        reason: line.reason,
        forwarded: line.forwarded,
    }
}

fn entry_of_change(number: u64, change: StoredChange) -> v1::AuditEntry {
    let origin = change.origin.unwrap_or_default();
    let object = [("namespace", change.namespace), ("name", change.name)];
    let object: BTreeMap<_, _> =
        object.into_iter().filter(|(_, text)| !text.is_empty()).map(|(name, text)| (name.to_owned(), text)).chain(change.details).collect();
    v1::AuditEntry {
        time: Some(to_proto::time(Timestamp(change.time_ms))),
        node_id: origin.node_id,
        number,
        claimed: !origin.subject.is_empty() && origin.issuer.is_empty(),
        subject: origin.subject,
        issuer: origin.issuer,
        credential: origin.credential,
        address: origin.address,
        method: change.what,
        object,
        verdict: Verdict::Ok.name().to_owned(),
        error: String::new(),
        reason: origin.reason,
        forwarded: false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(node_id: u64, times: &[i64], more: bool) -> v1::ListAuditEntriesResponse {
        let entry = |(time, number): (&i64, u64)| v1::AuditEntry {
            time: Some(to_proto::time(Timestamp(*time))),
            node_id,
            number,
            ..Default::default()
        };
        let entries: Vec<_> = times.iter().zip(1..).map(entry).collect();
        let next = entries.last().filter(|_| more).map(place);
        v1::ListAuditEntriesResponse { entries, next_page_token: next.map(token).unwrap_or_default(), ..Default::default() }
    }

    #[test]
    fn entries_of_all_nodes_come_by_time_and_none_is_passed_over() {
        let merged = |answers, limit| {
            let (entries, next) = merge(answers, &Query::default(), limit).unwrap();
            (entries.iter().map(|entry| place(entry).0).collect::<Vec<_>>(), next)
        };
        let both = |more| vec![answer(1, &[1, 4, 9], false), answer(2, &[2, 3, 5], more)];
        assert_eq!(merged(both(false), 10), (vec![1, 2, 3, 4, 5, 9], None));
        assert_eq!(merged(both(true), 10), (vec![1, 2, 3, 4, 5], Some((5, 2, 3))), "node 2 may have 6");
        assert_eq!(merged(both(true), 2), (vec![1, 2], Some((2, 2, 1))));
        let backwards = Query { newest_first: true, ..Query::default() };
        let (entries, next) = merge(vec![answer(1, &[9, 4, 1], false), answer(2, &[5, 3], true)], &backwards, 10).unwrap();
        assert_eq!((entries.iter().map(|entry| place(entry).0).collect::<Vec<_>>(), next), (vec![9, 5, 4, 3], Some((3, 2, 2))));
    }

    #[test]
    fn a_token_is_a_place() {
        assert_eq!(position(&token((5, 2, 3))), Some((5, 2, 3)));
        for wrong in ["", "5", "5-2", "a-2-3"] {
            assert_eq!(position(wrong), None, "{wrong}");
        }
    }
}
