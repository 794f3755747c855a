//! Splits a request about many shards: which of them this node answers for, and which nodes it asks
//! about the others.

use std::collections::BTreeMap;

use quorus_engine::Timestamp;
use quorus_node_request::{
    routing,
    wire::{RequestContext, errors, from_proto, limits},
};
use quorus_node_state::{
    query,
    query::{Comparison, Condition, Pattern, RunFilter},
};
use quorus_proto::v1;
use quorus_raft::{GroupId, NodeId};
use tonic::{Request, Status};

use crate::ServiceContext;

/// Metadata key with the shards that a forwarded request is about, so that each shard is read once.
const SHARDS: &str = "quorus-shards";

/// The distribution of a request over nodes: which of them handles which shards.
pub struct Spread {
    /// Shards that this node answers for, from its own replicas.
    pub here: Vec<GroupId>,
    /// Shards without a replica on this node, by the node that is asked about them.
    pub elsewhere: BTreeMap<NodeId, Vec<GroupId>>,
}

impl Spread {
    /// Finds the shards that can have matching runs, and the nodes that answer for them.
    pub fn of(context: &ServiceContext, request_context: &RequestContext, filter: &RunFilter) -> Result<Self, Status> {
        let only: Option<Vec<GroupId>> =
            request_context.metadata(SHARDS).map(|shards| shards.split(',').filter_map(|shard| shard.parse().ok()).collect());
        let count = context.shards()?;
        let of_run = filter.only_run_id().map(|run_id| routing::shard_of(&filter.namespace, run_id, count));
        let mut spread = Self { here: Vec::new(), elsewhere: BTreeMap::new() };
        for shard in 1..=count {
            if only.as_ref().is_some_and(|only| !only.contains(&shard)) || of_run.is_some_and(|of_run| of_run != shard) {
                continue;
            }
            if context.group_of(shard).is_some() {
                spread.here.push(shard);
            } else if !request_context.forwarded || only.is_some() {
                // If the shard has just left this node, the answer must not lack its runs.
                let node = context.holder_of(shard).filter(|_| !request_context.forwarded).ok_or_else(|| errors::no_leader(shard))?;
                spread.elsewhere.entry(node).or_default().push(shard);
            }
        }
        Ok(spread)
    }

    /// The shards from `first` on in the order of their numbers, in parts that one call can read: consecutive shards of this
    /// node, or the shards of one group with the node to ask. Nodes that know no groups expect a single shard.
    pub fn in_order(self, context: &ServiceContext, first: GroupId) -> Vec<(Option<NodeId>, Vec<GroupId>)> {
        let cluster = context.system.cluster();
        let group_of = |shard| cluster.as_ref().map_or(shard, |cluster| cluster.group_of(shard));
        let mut shards: Vec<_> = self.here.into_iter().map(|shard| (shard, None)).collect();
        shards.extend(self.elsewhere.into_iter().flat_map(|(node, shards)| shards.into_iter().map(move |shard| (shard, Some(node)))));
        shards.retain(|(shard, _)| *shard >= first);
        shards.sort_unstable();
        let parts = shards.chunk_by(|(one, at), (next, next_at)| at == next_at && (at.is_none() || group_of(*one) == group_of(*next)));
        parts.map(|part| (part[0].1, part.iter().map(|(shard, _)| *shard).collect())).collect()
    }

    /// Builds the request to another node, about the given shards only.
    pub fn forward<T>(request_context: &RequestContext, shards: &[GroupId], message: T) -> Request<T> {
        let mut forwarded = request_context.forward(message);
        let list = shards.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        if let Ok(value) = list.parse() {
            forwarded.metadata_mut().insert(SHARDS, value);
        }
        forwarded
    }
}

/// Parses the text of a filter. Without a namespace, it applies to the default one. It searches only what the caller may see.
pub fn filter(namespace: &mut String, text: &str, now: Timestamp) -> Result<RunFilter, Status> {
    limits::fill_namespace(namespace);
    let filter = query::parse(namespace, text, now).map_err(|error| errors::invalid_field("filter", error.to_string()))?;
    if !quorus_node_request::wire::to_proto::hides_data() {
        return Ok(filter);
    }
    filter.without_search_values().ok_or_else(|| {
        let why = format!("search values are data of runs: `search.NAME` needs the permission `data` in namespace {namespace:?}, which the role operator has");
        errors::status(tonic::Code::PermissionDenied, errors::reason::PERMISSION_DENIED, why)
    })
}

/// Builds the filter of a list from the text and the other fields of the request. The request gets
/// the whole filter as text, so that it means the same on other nodes.
pub(crate) fn filter_of_list(message: &mut v1::ListRunsRequest, now: Timestamp) -> Result<RunFilter, Status> {
    let mut filter = filter(&mut message.namespace, &message.filter, now)?;
    if !message.workflow.is_empty() {
        filter = filter.and(Condition::Workflow { negated: false, any: vec![Pattern::Exact(message.workflow.clone())] });
    }
    if !message.statuses.is_empty() {
        let any = message.statuses.iter().map(|status| from_proto::run_status(*status)).collect::<Option<_>>();
        let any = any.ok_or_else(|| errors::invalid_field("statuses", "holds a status that this version does not know"))?;
        filter = filter.and(Condition::Status { negated: false, any });
    }
    for (name, value) in &message.labels {
        filter = filter.and(Condition::Label { name: name.clone(), negated: false, any: vec![Pattern::Exact(value.clone())] });
    }
    if let Some(after) = message.started_after {
        filter = filter.and(Condition::Started(Comparison::GreaterOrEqual, from_proto::time(&after)));
    }
    if let Some(before) = message.started_before {
        filter = filter.and(Condition::Started(Comparison::Less, from_proto::time(&before)));
    }
    message.filter = filter.to_text();
    Ok(filter)
}
