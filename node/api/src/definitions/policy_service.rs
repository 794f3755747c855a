//! The gRPC service for policies: apply, list, delete and override.

use futures::FutureExt as _;
use quorus_node_access::{Permission, Where, decide};
use quorus_node_request::{
    caller::{self, Caller},
    wire::{RequestContext, SizeLimit},
};
use quorus_node_service::system::policies;
use quorus_proto::v1::{self, policy_service_server::PolicyService};
use tonic::{Request, Response, Status};

use crate::Api;

#[tonic::async_trait]
impl PolicyService for Api {
    async fn apply_policy(&self, request: Request<v1::ApplyPolicyRequest>) -> Result<Response<v1::ApplyPolicyResponse>, Status> {
        let request_context = RequestContext::of(&request);
        let _permit = self.context.admission.change()?;
        policies::apply(&self.context, &request_context, request.into_inner()).boxed().await.map(Response::new)
    }

    async fn delete_policy(&self, request: Request<v1::DeletePolicyRequest>) -> Result<Response<v1::DeletePolicyResponse>, Status> {
        let request_context = RequestContext::of(&request);
        let _permit = self.context.admission.change()?;
        policies::delete(&self.context, &request_context, request.into_inner()).boxed().await.map(Response::new)
    }

    async fn list_policies(&self, request: Request<v1::ListPoliciesRequest>) -> Result<Response<v1::ListPoliciesResponse>, Status> {
        let size_limit = SizeLimit::of(request.metadata())?;
        let name = request.into_inner().name;
        let _permit = self.context.admission.read()?;
        self.context.port.read_barrier().await?;
        let mut listed = policies::list(&self.context, &name, self.context.clock.now());
        if listed.is_empty() && !name.is_empty() {
            return Err(policies::not_found(&name));
        }
        caller::serving(|serving| listed.iter_mut().for_each(|policy| policy.overrides.retain(|made| may_see(&serving.caller, made))));
        let left_out = size_limit.cut(&mut listed);
        Ok(Response::new(v1::ListPoliciesResponse { policies: listed, left_out }))
    }

    async fn override_policy(&self, request: Request<v1::OverridePolicyRequest>) -> Result<Response<v1::OverridePolicyResponse>, Status> {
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
