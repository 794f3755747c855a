//! The gRPC service for policies: apply, list, delete and override.

use futures::FutureExt as _;
use quorus_engine::Principal;
use quorus_node_access::{Permission, Where, decide};
use quorus_node_request::{
    caller::{self, Caller},
    wire::RequestContext,
};
use quorus_node_service::{
    ServiceContext,
    system::{policies, workflow_pause::find_unconfirmed},
};
use quorus_node_state::system::{SystemCommand, policy_entry};
use quorus_proto::v1::{self, policy_service_server::PolicyService};
use tonic::{Request, Response, Status};

use super::kind::{self, Key, Kind};
use crate::{Api, Reply};

impl Kind for v1::Policy {
    fn check(&self, _: &ServiceContext) -> Result<(), Status> {
        policies::check(self)
    }

    fn command(key: &Key, definition: Option<Self>, principal: &Principal) -> Result<SystemCommand, Status> {
        Ok(kind::resource_command(policy_entry(&key.name), definition, principal))
    }

    fn warnings(&self, context: &ServiceContext) -> Vec<v1::Problem> {
        policies::warnings(context, self)
    }

    fn not_found(key: &Key) -> Status {
        policies::not_found(&key.name)
    }
}

#[quorus_macros::service]
impl PolicyService for Api {
    async fn apply_policy(&self, request: Request<v1::ApplyPolicyRequest>) -> Reply<v1::ApplyPolicyResponse> {
        let (request_context, policy) = (RequestContext::of(&request), request.get_ref().policy.clone().unwrap_or_default());
        let (changed, revision) = kind::apply(&self.context, request, |request| (request.policy, request.principal)).await?;
        let mut warnings = policy.warnings(&self.context);
        warnings.extend(policies::confirm(&self.context, &request_context, revision).boxed().await?);
        Ok(Response::new(v1::ApplyPolicyResponse { changed, revision, warnings }))
    }

    async fn delete_policy(&self, request: Request<v1::DeletePolicyRequest>) -> Reply<v1::DeletePolicyResponse> {
        let request_context = RequestContext::of(&request);
        let (revision, _) =
            kind::delete::<v1::Policy, _>(&self.context, request, |request| (Key::shared(request.name), request.principal)).await?;
        let unconfirmed_shards = find_unconfirmed(&self.context, &request_context, revision).boxed().await?;
        Ok(Response::new(v1::DeletePolicyResponse { revision, unconfirmed_shards }))
    }

    async fn list_policies(&self, request: Request<v1::ListPoliciesRequest>) -> Reply<v1::ListPoliciesResponse> {
        let select = |key: &Key| {
            let mut listed = policies::list(&self.context, &key.name, self.context.clock.now());
            caller::serving(|serving| listed.iter_mut().for_each(|policy| policy.overrides.retain(|made| may_see(&serving.caller, made))));
            Ok(listed)
        };
        let (policies, left_out) =
            kind::list::<v1::Policy, _, _>(&self.context, request, |request| Key::shared(request.name), select).await?;
        Ok(Response::new(v1::ListPoliciesResponse { policies, left_out }))
    }

    async fn override_policy(&self, request: Request<v1::OverridePolicyRequest>) -> Reply<v1::OverridePolicyResponse> {
        let request_context = RequestContext::of(&request);
        let _permit = self.context.admission.change()?;
        policies::change_override(&self.context, &request_context, request.into_inner()).boxed().await.map(Response::new)
    }
}

/// Everybody who may read anywhere sees the policies. But an override names runs of its namespace, and tells what happens there.
fn may_see(caller: &Caller, made: &v1::PolicyOverride) -> bool {
    made.namespace.is_empty()
        || decide(caller, Permission::Read, Where::Namespace(&made.namespace)).is_ok()
        || decide(caller, Permission::ClusterOperate, Where::All).is_ok()
}
