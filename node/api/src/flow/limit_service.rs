//! The service for limits and circuit breakers. The definitions come from group 0. How much of a
//! limit is in use comes from the limit coordinator, which runs on the leader of group 0. All nodes together know
//! what namespaces use of their quota.

use std::cmp::Reverse;

use quorus_node_request::wire::{MESSAGE_BYTES_MAX, RequestContext, SizeLimit, errors, errors::reason, from_proto, to_proto};
use quorus_node_service::{
    ServiceContext, open_runs_here,
    system::change::{change_flow, require_format},
};
use quorus_node_state::{
    formats::Format,
    limits::{LimitSpec, LimitTarget},
    system::FlowCommand,
};
use quorus_proto::v1::{self, limit_service_client::LimitServiceClient, limit_service_server::LimitService};
use quorus_raft::NodeId;
use tonic::{Code, Request, Response, Status};

use crate::{
    Api,
    definitions::kind::{self, Asker, Key, Kind},
    fan_out,
};

#[tonic::async_trait]
impl Kind for v1::Limit {
    fn metadata(&mut self) -> &mut v1::Metadata {
        self.metadata.get_or_insert_default()
    }

    async fn check(&self, context: &ServiceContext) -> Result<(), Status> {
        kind::refuse(quorus_spec::limit_problems(self))?;
        let limit = stored(self.clone())?;
        if matches!(limit.target, LimitTarget::Match(_)) {
            require_format(context, Format::V4, "the field `match` of a limit can be used").await?;
        }
        if limit.counts_attempts() {
            require_format(context, Format::V4, "a budget can count attempts").await?;
        }
        Ok(())
    }

    async fn store(context: &ServiceContext, asker: Asker, key: &Key, definition: Option<Self>) -> Result<(bool, u64), Status> {
        let principal = from_proto::principal(asker.principal);
        let command = match definition {
            Some(limit) => FlowCommand::PutLimit { limit: stored(limit)?, principal },
            None => FlowCommand::DeleteLimit { name: key.name.clone(), principal },
        };
        change_flow(context, &asker.request_context, command).await.map(|change| (change.changed, change.revision))
    }

    fn not_found(key: &Key) -> Status {
        errors::status(Code::NotFound, reason::LIMIT_NOT_FOUND, format!("there is no limit {:?}", key.name))
    }
}

fn stored(limit: v1::Limit) -> Result<LimitSpec, Status> {
    LimitSpec::from_proto(limit).map_err(|error| errors::invalid(vec![("limit".into(), error.to_string())]))
}

#[tonic::async_trait]
impl LimitService for Api {
    async fn apply_limit(&self, request: Request<v1::ApplyLimitRequest>) -> Result<Response<v1::ApplyLimitResponse>, Status> {
        let (changed, revision) = kind::apply(&self.context, request, |request| (request.limit, request.principal)).await?;
        Ok(Response::new(v1::ApplyLimitResponse { changed, revision }))
    }

    async fn delete_limit(&self, request: Request<v1::DeleteLimitRequest>) -> Result<Response<v1::DeleteLimitResponse>, Status> {
        let revision =
            kind::delete::<v1::Limit, _>(&self.context, request, |request| (Key::shared(request.name), request.principal)).await?;
        Ok(Response::new(v1::DeleteLimitResponse { revision }))
    }

    async fn list_limits(&self, request: Request<v1::ListLimitsRequest>) -> Result<Response<v1::ListLimitsResponse>, Status> {
        let request_context = RequestContext::of(&request);
        let size_limit = request_context.size_limit()?;
        let name = request.into_inner().name;
        let _permit = self.context.admission.read()?;
        let has_quota = name.is_empty() && self.context.access.is_secure();
        let open_runs_quota = if has_quota { self.context.open_runs.quota() } else { 0 };
        let (mut namespaces, missing_nodes) =
            if open_runs_quota > 0 { self.open_runs(&request_context).await? } else { (Vec::new(), Vec::new()) };
        let namespaces_left_out = size_limit.half().cut(&mut namespaces);
        let quotas =
            v1::ListLimitsResponse { namespaces, open_runs_quota, missing_nodes, namespaces_left_out, ..v1::ListLimitsResponse::default() };
        if request_context.forwarded {
            // The node that the client asked adds the limits.
            return Ok(Response::new(quotas));
        }
        if !name.is_empty() {
            self.limit_exists(&name).await?;
        }
        let flow = self.context.system.flow();
        // Without an answer of the limit coordinator, list the definitions alone.
        let mut uses = self.context.permits.inspect(&name).await.unwrap_or_default();
        let limits = flow.limits.values().filter(|stored| name.is_empty() || stored.limit.name == name);
        let limits = limits.map(|stored| v1::LimitStatus {
            limit: Some(stored.limit.to_proto()),
            uses: uses.remove(&stored.limit.name).unwrap_or_default(),
            changed_at: Some(to_proto::time(stored.changed_at)),
            changed_by: Some(to_proto::principal(&stored.changed_by)),
            uses_left_out: 0,
        });
        let (limits, left_out) = shortened(limits.collect(), size_limit.beside(&quotas));
        Ok(Response::new(v1::ListLimitsResponse { limits, left_out, ..quotas }))
    }

    async fn reset_breaker(&self, request: Request<v1::ResetBreakerRequest>) -> Result<Response<v1::ResetBreakerResponse>, Status> {
        let v1::ResetBreakerRequest { name, key, principal } = request.into_inner();
        let _permit = self.context.admission.change()?;
        self.limit_exists(&name).await?;
        let reset = self.context.permits.reset(&name, &key).await?;
        let subject = from_proto::principal(principal).subject;
        tracing::info!(limit = %name, %key, by = %subject, reset, "breakers were reset");
        Ok(Response::new(v1::ResetBreakerResponse { reset }))
    }
}

impl Api {
    /// Fails if there is no such limit. Before this answer, a read barrier brings this node's
    /// replica of group 0 up to date.
    async fn limit_exists(&self, name: &str) -> Result<(), Status> {
        if self.context.system.flow().limits.contains_key(name) {
            return Ok(());
        }
        self.context.system_group()?.read_barrier().await.map_err(|_| errors::no_leader(0))?;
        if self.context.system.flow().limits.contains_key(name) { Ok(()) } else { Err(v1::Limit::not_found(&Key::shared(name.to_owned()))) }
    }

    /// Counts the open runs by namespace on all nodes. Returns the namespaces, that with the most runs first, and the nodes
    /// that did not answer.
    async fn open_runs(&self, request_context: &RequestContext) -> Result<(Vec<v1::NamespaceUse>, Vec<NodeId>), Status> {
        let mut runs = open_runs_here(&self.context).await?;
        let (answers, missing_nodes) = fan_out::ask_others(&self.context, request_context, |channel| {
            let request = request_context.forward(v1::ListLimitsRequest::default());
            async move { LimitServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).list_limits(request).await }
        })
        .await;
        for used in answers.into_iter().flat_map(|answer| answer.namespaces) {
            *runs.entry(used.namespace).or_default() += used.open_runs;
        }
        let mut namespaces: Vec<_> = runs.into_iter().map(|(namespace, open_runs)| v1::NamespaceUse { namespace, open_runs }).collect();
        namespaces.sort_by_key(|used| Reverse(used.open_runs));
        Ok((namespaces, missing_nodes))
    }
}

/// Shortens a list of limits to the size limit of the response. A limit can have a key for each
/// customer, so keys are left out before whole limits. Returns how many limits were left out.
fn shortened(mut limits: Vec<v1::LimitStatus>, size_limit: SizeLimit) -> (Vec<v1::LimitStatus>, u32) {
    if !size_limit.holds(&limits) {
        let share = size_limit.share(limits.len());
        for limit in &mut limits {
            let mut uses = std::mem::take(&mut limit.uses);
            limit.uses_left_out = share.beside(limit).cut(&mut uses);
            limit.uses = uses;
        }
    }
    let left_out = size_limit.cut(&mut limits);
    (limits, left_out)
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use tonic::metadata::MetadataMap;

    use super::*;

    fn limit(name: &str, keys: usize) -> v1::LimitStatus {
        let metadata = Some(v1::Metadata { name: name.to_owned(), ..Default::default() });
        let uses = (0..keys).map(|key| v1::LimitUse { key: format!("customer-{key:06}"), in_use: 1, ..Default::default() }).collect();
        v1::LimitStatus { limit: Some(v1::Limit { metadata, ..Default::default() }), uses, ..Default::default() }
    }

    #[test]
    fn every_limit_is_listed_however_many_keys_one_has() {
        let size_limit = SizeLimit::of(&MetadataMap::new()).unwrap();
        let few = vec![limit("a", 3), limit("b", 0)];
        assert_eq!(shortened(few.clone(), size_limit), (few, 0));

        let (limits, left_out) = shortened(vec![limit("a", 300_000), limit("b", 2)], size_limit);
        let [a, b] = &limits[..] else { panic!("{} limits", limits.len()) };
        assert!(a.uses.len() > 50_000, "{}", a.uses.len());
        assert_eq!((a.uses.len() + a.uses_left_out as usize, b.uses.len(), b.uses_left_out, left_out), (300_000, 2, 0, 0));
        let answer = v1::ListLimitsResponse { limits, left_out, ..Default::default() };
        assert!(answer.encoded_len() <= size_limit.bytes());
    }
}
