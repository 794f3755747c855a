//! The service for secrets. A secret here is a rule: where its value is found on each node, and
//! which steps may use it.

use prost::Message;
use quorus_node_request::wire::{RequestContext, SizeLimit, errors, errors::reason, from_proto, to_proto};
use quorus_node_state::{
    codec,
    system::{SecretRules, SystemAnswer, SystemCommand},
};
use quorus_proto::{
    log::ChangeSecret,
    v1::{self, secret_service_server::SecretService},
};
use quorus_secrets::secret_problems;
use tonic::{Code, Request, Response, Status};

use crate::Api;

#[tonic::async_trait]
impl SecretService for Api {
    async fn apply_secret(&self, request: Request<v1::ApplySecretRequest>) -> Result<Response<v1::ApplySecretResponse>, Status> {
        let request_context = RequestContext::of(&request);
        let v1::ApplySecretRequest { secret, principal } = request.into_inner();
        let _permit = self.context.admission.change()?;
        let secret = secret.ok_or_else(|| errors::invalid(vec![("secret".into(), "is required".into())]))?;
        let mut problems = secret_problems(&secret);
        if self.context.system.is_secure() && secret.spec.as_ref().is_none_or(|spec| spec.namespaces.is_empty()) {
            problems.push(("spec.namespaces".to_owned(), "must name the namespaces whose runs may use the secret".to_owned()));
        }
        if !problems.is_empty() {
            return Err(errors::invalid(problems));
        }
        let name = secret.metadata.as_ref().map(|metadata| metadata.name.clone()).unwrap_or_default();
        let (changed, revision) = self.change_secret(&request_context, name, Some(secret), principal).await?;
        Ok(Response::new(v1::ApplySecretResponse { changed, revision }))
    }

    async fn delete_secret(&self, request: Request<v1::DeleteSecretRequest>) -> Result<Response<v1::DeleteSecretResponse>, Status> {
        let request_context = RequestContext::of(&request);
        let v1::DeleteSecretRequest { name, principal } = request.into_inner();
        let _permit = self.context.admission.change()?;
        let (existed, revision) = self.change_secret(&request_context, name.clone(), None, principal).await?;
        if existed { Ok(Response::new(v1::DeleteSecretResponse { revision })) } else { Err(not_found(&name)) }
    }

    async fn list_secrets(&self, request: Request<v1::ListSecretsRequest>) -> Result<Response<v1::ListSecretsResponse>, Status> {
        let size_limit = SizeLimit::of(request.metadata())?;
        let name = request.into_inner().name;
        let _permit = self.context.admission.read()?;
        if !name.is_empty() && !self.context.system.secrets().contains_key(&name) {
            // Before the answer that the secret does not exist, a read barrier brings this node's
            // replica of group 0 up to date.
            self.context.system_group()?.read_barrier().await.map_err(|_| errors::no_leader(0))?;
            if !self.context.system.secrets().contains_key(&name) {
                return Err(not_found(&name));
            }
        }
        let status = |rules: &SecretRules| v1::SecretStatus {
            secret: Some(rules.secret.clone()),
            changed_at: Some(to_proto::time(rules.changed_at)),
            changed_by: Some(to_proto::principal(&rules.changed_by)),
        };
        let book = self.context.system.secrets();
        let secrets = book.iter().filter(|(known, _)| name.is_empty() || **known == name).map(|(_, rules)| status(rules));
        let mut secrets: Vec<_> = secrets.collect();
        let left_out = size_limit.cut(&mut secrets);
        Ok(Response::new(v1::ListSecretsResponse { secrets, left_out }))
    }
}

impl Api {
    async fn change_secret(
        &self,
        request_context: &RequestContext,
        name: String,
        secret: Option<v1::Secret>,
        principal: Option<v1::Principal>,
    ) -> Result<(bool, u64), Status> {
        let secret = secret.map(|secret| secret.encode_to_vec().into());
        let principal = Some(codec::principal_to_proto(&from_proto::principal(principal)));
        let command = SystemCommand::ChangeSecret(ChangeSecret { name, secret, principal });
        match self.context.port.propose_for(request_context, &command).await? {
            SystemAnswer::Secret(changed) => Ok((changed.changed, changed.revision)),
            _ => Err(errors::outcome_unknown()),
        }
    }
}

fn not_found(name: &str) -> Status {
    errors::status(Code::NotFound, reason::SECRET_NOT_FOUND, format!("there are no rules for a secret {name:?}"))
}
