//! Calls of PolicyService: one method for each RPC.

use quorus_proto::v1::{self, policy_service_client::PolicyServiceClient};
use tonic::transport::Channel;

use super::Client;
use crate::{Error, MESSAGE_BYTES_MAX};

fn policies(channel: Channel) -> PolicyServiceClient<Channel> {
    PolicyServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

impl Client {
    /// Creates or changes a policy. It is in force when the call returns, unless a warning says otherwise. Safe to repeat.
    pub async fn apply_policy(&self, mut request: v1::ApplyPolicyRequest) -> Result<v1::ApplyPolicyResponse, Error> {
        self.fill_principal(&mut request.principal);
        self.call(request, |channel, request| async move { policies(channel).apply_policy(request).await }).await
    }

    /// Deletes a policy with its overrides. If the answer to a try was lost, the repetition may return "not found" although
    /// the first try deleted it.
    pub async fn delete_policy(&self, mut request: v1::DeletePolicyRequest) -> Result<v1::DeletePolicyResponse, Error> {
        self.fill_principal(&mut request.principal);
        self.call(request, |channel, request| async move { policies(channel).delete_policy(request).await }).await
    }

    /// Lists policies, with the overrides that are in force.
    pub async fn list_policies(&self, request: v1::ListPoliciesRequest) -> Result<v1::ListPoliciesResponse, Error> {
        self.call(request, |channel, request| async move { policies(channel).list_policies(request).await }).await
    }

    /// Lets violations of a policy pass for some time, or ends that.
    pub async fn override_policy(&self, mut request: v1::OverridePolicyRequest) -> Result<v1::OverridePolicyResponse, Error> {
        self.fill_principal(&mut request.principal);
        self.call(request, |channel, request| async move { policies(channel).override_policy(request).await }).await
    }
}
