//! The service for limits and circuit breakers. The definitions come from group 0. How much of a
//! limit is in use comes from the limit coordinator, which runs on the leader of group 0. All nodes together know
//! what namespaces use of their quota.

use std::cmp::Reverse;

use quorus_engine::Principal;
use quorus_language::{KeyTemplate, Problem};
use quorus_node_access::{Permission, Where, decide};
use quorus_node_request::wire::{MESSAGE_BYTES_MAX, RequestContext, SizeLimit, errors, errors::reason, from_proto, to_proto};
use quorus_node_request::{
    caller::{self, Caller},
    definitions::resource,
};
use quorus_node_service::{ServiceContext, open_runs_here};
use quorus_node_service::{
    quotas,
    system::{STRICT_RULES, policies},
};
use quorus_node_state::{
    limits::LimitSpec,
    system::{FlowCommand, SystemCommand},
};
use quorus_proto::v1::{self, limit_service_client::LimitServiceClient, limit_service_server::LimitService};
use quorus_raft::NodeId;
use tonic::{Code, Request, Response, Status};

use crate::{
    Api, Reply,
    definitions::kind::{self, Key, Kind},
    fan_out,
};

impl Kind for v1::Limit {
    fn check(&self, _: &ServiceContext) -> Result<(), Status> {
        kind::refuse(quorus_language::limit_problems(self))?;
        stored(self.clone()).map(drop)
    }

    fn command(key: &Key, definition: Option<Self>, principal: &Principal) -> Result<SystemCommand, Status> {
        let principal = principal.clone();
        Ok(SystemCommand::Flow(match definition {
            Some(limit) => FlowCommand::PutLimit { limit: stored(limit)?.into(), principal },
            None => FlowCommand::DeleteLimit { name: key.name.clone(), principal },
        }))
    }

    fn warnings(&self, context: &ServiceContext) -> Vec<v1::Problem> {
        let (metadata, spec) = (self.metadata.clone().unwrap_or_default(), self.spec.clone().unwrap_or_default());
        let (name, is_strict) = (&metadata.name, context.system.has_strict_rules());
        let effect = if !spec.namespaces.is_empty() {
            None
        } else if !metadata.namespace.is_empty() {
            Some("`metadata.namespace` has no effect: the limit belongs to the whole cluster".to_owned())
        } else if is_strict {
            spec.target.is_none().then(|| "no step can name it while the rules are strict".to_owned())
        } else {
            context
                .access
                .is_secure()
                .then(|| format!("the steps of every namespace can name it, and use it up. They can't after {STRICT_RULES}"))
        };
        let warning =
            |effect| Problem::error("spec.namespaces", "limit-namespaces", format!("limit `{name}` names no namespaces, and {effect}"));
        effect
            .map(|effect| resource::wire(warning(effect).with_hint("list them in `spec.namespaces`, or write `*` there").as_warning()))
            .into_iter()
            .collect()
    }

    fn not_found(key: &Key) -> Status {
        errors::status(Code::NotFound, reason::LIMIT_NOT_FOUND, format!("there is no limit {:?}", key.name))
    }
}

fn stored(limit: v1::Limit) -> Result<LimitSpec, Status> {
    LimitSpec::from_proto(limit).map_err(|error| errors::invalid_field("limit", error.to_string()))
}

#[quorus_macros::service]
impl LimitService for Api {
    async fn apply_limit(&self, request: Request<v1::ApplyLimitRequest>) -> Reply<v1::ApplyLimitResponse> {
        let request_context = RequestContext::of(&request);
        let mut warnings: Vec<_> = request.get_ref().limit.iter().flat_map(|limit| limit.warnings(&self.context)).collect();
        let (changed, revision) = kind::apply(&self.context, request, |request| (request.limit, request.principal)).await?;
        warnings.extend(Box::pin(policies::confirm(&self.context, &request_context, revision)).await?);
        Ok(Response::new(v1::ApplyLimitResponse { changed, revision, warnings }))
    }

    async fn delete_limit(&self, request: Request<v1::DeleteLimitRequest>) -> Reply<v1::DeleteLimitResponse> {
        let (revision, warnings) =
            kind::delete::<v1::Limit, _>(&self.context, request, |request| (Key::shared(request.name), request.principal)).await?;
        Ok(Response::new(v1::DeleteLimitResponse { revision, warnings }))
    }

    async fn list_limits(&self, request: Request<v1::ListLimitsRequest>) -> Reply<v1::ListLimitsResponse> {
        let request_context = RequestContext::of(&request);
        let size_limit = request_context.size_limit()?;
        let v1::ListLimitsRequest { name, usage } = request.into_inner();
        let _permit = self.context.admission.read()?;
        let quota = |quota| if name.is_empty() && self.context.access.is_secure() { quota } else { 0 };
        let mut quotas =
            v1::ListLimitsResponse { open_runs_quota: quota(self.context.open_runs.quota()), ..v1::ListLimitsResponse::default() };
        if usage {
            (quotas.stored_bytes_quota, quotas.definitions_quota) =
                (quota(self.context.quotas.stored_bytes), quota(self.context.quotas.definitions));
        }
        if usage || quotas.open_runs_quota > 0 {
            (quotas.namespaces, quotas.missing_nodes) = self.usage(&request_context, usage).await?;
            quotas.namespaces_left_out = size_limit.half().cut(&mut quotas.namespaces);
        }
        // The node that the client asked adds the limits.
        if usage || request_context.forwarded {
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
            uses: without_data(&stored.limit, uses.remove(&stored.limit.name).unwrap_or_default()),
            changed_at: Some(to_proto::time(stored.changed_at)),
            changed_by: Some(to_proto::principal(&stored.changed_by)),
            uses_left_out: 0,
        });
        let (limits, left_out) = shortened(limits.collect(), size_limit.beside(&quotas));
        Ok(Response::new(v1::ListLimitsResponse { limits, left_out, ..quotas }))
    }

    async fn reset_breaker(&self, request: Request<v1::ResetBreakerRequest>) -> Reply<v1::ResetBreakerResponse> {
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

    /// Adds up the open runs of the namespaces on all nodes, and with `all` what else they use. Returns the namespaces, that with
    /// the most runs first, and the nodes that did not answer.
    async fn usage(&self, request_context: &RequestContext, all: bool) -> Result<(Vec<v1::NamespaceUse>, Vec<NodeId>), Status> {
        let of = |namespace| v1::NamespaceUse { namespace, ..v1::NamespaceUse::default() };
        let mut parts = if all {
            quotas::usage_here(&self.context).await?
        } else {
            open_runs_here(&self.context)
                .await?
                .into_iter()
                .map(|(namespace, open_runs)| v1::NamespaceUse { open_runs, ..of(namespace) })
                .collect()
        };
        if all && !request_context.forwarded {
            let definitions = self.context.draft(&[])?.definitions(None).map_err(|error| errors::internal(&error))?;
            parts.extend(definitions.into_iter().map(|definition| v1::NamespaceUse { definitions: 1, ..of(definition.key.namespace) }));
        }
        let (answers, missing_nodes) = fan_out::ask_others(&self.context, request_context, |channel| {
            let request = request_context.forward(v1::ListLimitsRequest { name: String::new(), usage: all });
            async move { LimitServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).list_limits(request).await }
        })
        .await;
        let mut sums = std::collections::BTreeMap::new();
        for part in parts.into_iter().chain(answers.into_iter().flat_map(|answer| answer.namespaces)) {
            let sum = sums.entry(part.namespace.clone()).or_insert_with(|| of(part.namespace));
            sum.open_runs += part.open_runs;
            sum.stored_bytes += part.stored_bytes;
            sum.definitions += part.definitions;
            sum.waiting_tasks += part.waiting_tasks;
            sum.running_tasks += part.running_tasks;
        }
        let mut namespaces: Vec<_> = sums.into_values().collect();
        namespaces.sort_by_key(|used| Reverse(used.open_runs));
        Ok((namespaces, missing_nodes))
    }
}

/// Hides keys that come from the input of runs, unless the caller may see the data of all namespaces of the limit.
fn without_data(limit: &LimitSpec, mut uses: Vec<v1::LimitUse>) -> Vec<v1::LimitUse> {
    let may_see = |caller: &Caller| {
        let in_namespace = |namespace: &String| decide(caller, Permission::Data, Where::Namespace(namespace)).is_ok();
        decide(caller, Permission::Data, Where::All).is_ok() || (!limit.namespaces.is_empty() && limit.namespaces.iter().all(in_namespace))
    };
    if KeyTemplate::parse(&limit.key).is_ok_and(|key| key.reads_input())
        && caller::serving(|serving| may_see(&serving.caller)) == Some(false)
    {
        uses.iter_mut().for_each(|used| "[redacted]".clone_into(&mut used.key));
    }
    uses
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
