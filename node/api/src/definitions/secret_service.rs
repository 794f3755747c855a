//! The service for secrets. A secret here is a rule: where its value is found on each node, and
//! which steps may use it.

use quorus_engine::Principal;
use quorus_node_request::wire::{errors, errors::reason, to_proto};
use quorus_node_service::ServiceContext;
use quorus_node_state::{
    codec,
    system::{SecretRules, SystemCommand},
};
use quorus_proto::{
    log::ChangeSecret,
    v1::{self, secret_service_server::SecretService},
};
use quorus_secrets::secret_problems;
use tonic::{Code, Request, Response, Status};

use super::kind::{self, Key, Kind};
use crate::{Api, Reply};

impl Kind for v1::Secret {
    fn check(&self, context: &ServiceContext) -> Result<(), Status> {
        let mut problems = secret_problems(self);
        if context.system.is_secure() && self.spec.as_ref().is_none_or(|spec| spec.namespaces.is_empty()) {
            problems.push(("spec.namespaces".to_owned(), "must name the namespaces whose runs may use the secret".to_owned()));
        }
        kind::refuse(problems)
    }

    fn command(key: &Key, definition: Option<Self>, principal: &Principal) -> Result<SystemCommand, Status> {
        let principal = Some(codec::principal_to_proto(principal));
        Ok(SystemCommand::ChangeSecret(ChangeSecret { name: key.name.clone(), secret: kind::encoded(definition), principal }))
    }

    fn not_found(key: &Key) -> Status {
        errors::status(Code::NotFound, reason::SECRET_NOT_FOUND, format!("there are no rules for a secret {:?}", key.name))
    }
}

#[quorus_macros::service]
impl SecretService for Api {
    async fn apply_secret(&self, request: Request<v1::ApplySecretRequest>) -> Reply<v1::ApplySecretResponse> {
        let (changed, revision) = kind::apply(&self.context, request, |request| (request.secret, request.principal)).await?;
        Ok(Response::new(v1::ApplySecretResponse { changed, revision }))
    }

    async fn delete_secret(&self, request: Request<v1::DeleteSecretRequest>) -> Reply<v1::DeleteSecretResponse> {
        let (revision, warnings) =
            kind::delete::<v1::Secret, _>(&self.context, request, |request| (Key::shared(request.name), request.principal)).await?;
        Ok(Response::new(v1::DeleteSecretResponse { revision, warnings }))
    }

    async fn list_secrets(&self, request: Request<v1::ListSecretsRequest>) -> Reply<v1::ListSecretsResponse> {
        let select = |key: &Key| {
            let status = |rules: &SecretRules| v1::SecretStatus {
                secret: Some(rules.secret.clone()),
                changed_at: Some(to_proto::time(rules.changed_at)),
                changed_by: Some(to_proto::principal(&rules.changed_by)),
            };
            Ok(self.context.system.secrets().iter().filter(|(name, _)| key.selects(name)).map(|(_, rules)| status(rules)).collect())
        };
        let (secrets, left_out) =
            kind::list::<v1::Secret, _, _>(&self.context, request, |request| Key::shared(request.name), select).await?;
        Ok(Response::new(v1::ListSecretsResponse { secrets, left_out }))
    }
}
