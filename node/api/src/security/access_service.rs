//! The service for access rules: grants, issuers, keys, and questions about them.

use futures::FutureExt as _;
use quorus_engine::{Principal, Timestamp};

use quorus_node_access::{Needs, Permission, Place, ROLES, Where, decide, fixed_keys, is_token_id};
use quorus_node_base::{api_key, trust::Credentials};
use quorus_node_request::{
    caller,
    caller::Caller,
    origin,
    wire::{RequestContext, SizeLimit, errors, errors::reason, from_proto, limits, to_proto},
};
use quorus_node_service::ServiceContext;
use quorus_node_state::{
    codec,
    system::{Entered, SystemCommand, key_details, key_entry, revoked_entry, rules_entry},
};
use quorus_proto::{
    log::{AccessEntry, ApiKey, ChangeAccess, Revocation, access_entry::Entry},
    v1::{self, access_service_server::AccessService},
};
use tonic::{Code, Request, Response, Status};

use crate::{
    Api, Reply,
    definitions::kind::{self, Key, Kind},
};

/// The longest life of a key.
const KEY_DAYS_MAX: i64 = 366;
const DAY_MS: i64 = 24 * 60 * 60 * 1000;
/// The largest number of schedules and triggers without an owner in an answer.
const UNOWNED_MAX: usize = 1000;
/// The role of keys for workers.
const WORKER: &str = "worker";

impl Kind for v1::Access {
    fn check(&self, _: &ServiceContext) -> Result<(), Status> {
        let issuer = self.spec.as_ref().and_then(|spec| spec.issuer.as_ref());
        kind::refuse(quorus_language::access_problems(self).into_iter().chain(issuer.into_iter().flat_map(issuer_problems)).collect())
    }

    fn command(key: &Key, definition: Option<Self>, principal: &Principal) -> Result<SystemCommand, Status> {
        Ok(command(rules_entry(&key.name), kind::encoded(definition).map(Entry::Access), principal))
    }

    fn not_found(key: &Key) -> Status {
        errors::status(Code::NotFound, reason::ACCESS_NOT_FOUND, format!("there are no access rules with the name {:?}", key.name))
    }
}

#[quorus_macros::service]
impl AccessService for Api {
    async fn apply_access(&self, request: Request<v1::ApplyAccessRequest>) -> Reply<v1::ApplyAccessResponse> {
        let v1::Access { metadata, spec, .. } = request.get_ref().access.clone().unwrap_or_default();
        let (changed, revision) = kind::apply(&self.context, request, |request| (request.access, request.principal)).await?;
        let warnings = match spec.and_then(|spec| spec.issuer) {
            Some(issuer) => self.context.access.try_issuer(&metadata.unwrap_or_default().name, &issuer).boxed().await,
            None => Vec::new(),
        };
        Ok(Response::new(v1::ApplyAccessResponse { changed, revision, warnings }))
    }

    async fn delete_access(&self, request: Request<v1::DeleteAccessRequest>) -> Reply<v1::DeleteAccessResponse> {
        let (revision, _) =
            kind::delete::<v1::Access, _>(&self.context, request, |request| (Key::shared(request.name), request.principal)).await?;
        Ok(Response::new(v1::DeleteAccessResponse { revision }))
    }

    async fn list_access(&self, request: Request<v1::ListAccessRequest>) -> Reply<v1::ListAccessResponse> {
        let size_limit = SizeLimit::of(request.metadata())?;
        let name = request.into_inner().name;
        let _permit = self.context.admission.read()?;
        self.context.port.read_barrier().await?;
        let book = self.context.system.access();
        if !name.is_empty() && !book.rules.contains_key(&name) {
            return Err(v1::Access::not_found(&Key::shared(name)));
        }
        let status = |rules: &Entered<v1::Access>| v1::AccessStatus {
            access: Some(rules.entry.clone()),
            changed_at: Some(to_proto::time(Timestamp(rules.change.changed_at_ms))),
            changed_by: rules.change.changed_by.clone().map(to_proto::stored_principal),
        };
        let listed = book.rules.iter().filter(|(known, _)| name.is_empty() || **known == name);
        let mut access: Vec<_> = listed.map(|(_, rules)| status(rules)).collect();
        let limit = if name.is_empty() { UNOWNED_MAX } else { 0 };
        let unowned = self.context.system.unowned(limit).map_err(|error| errors::internal(&error))?;
        let answer = v1::ListAccessResponse { unowned, ..v1::ListAccessResponse::default() };
        let left_out = size_limit.beside(&answer).cut(&mut access);
        Ok(Response::new(v1::ListAccessResponse { access, left_out, ..answer }))
    }

    async fn create_key(&self, request: Request<v1::CreateKeyRequest>) -> Reply<v1::CreateKeyResponse> {
        let request_context = RequestContext::of(&request);
        let v1::CreateKeyRequest { key, hash, principal } = request.into_inner();
        let _permit = self.context.admission.change()?;
        let mut key = key.unwrap_or_default();
        let now = self.context.clock.now();
        let expires = key.expires_at.as_ref().map_or(0, |time| time.seconds.saturating_mul(1000));
        check_key(&key, &hash, expires, now)?;
        if !key.queues.is_empty() {
            key.roles = vec![WORKER.to_owned()];
            if key.name_prefix.is_empty() {
                key.name_prefix.clone_from(&key.owner);
            }
        }
        let known = self.context.system.access().keys.get(&key.id).map(|known| known.entry.hash.clone());
        if known.is_some_and(|known| known != hash) {
            return Err(errors::status(Code::AlreadyExists, reason::REQUEST_ID_REUSED, "another key has this id; make a new key"));
        }
        let stored = ApiKey {
            hash,
            owner: key.owner.clone(),
            expires_ms: expires,
            roles: key.roles.clone(),
            namespaces: key.namespaces.clone(),
            queues: key.queues.clone(),
            name_prefix: key.name_prefix.clone(),
        };
        tell_audit(&stored);
        key.created_by = Some(to_proto::principal(&from_proto::principal(principal.clone())));
        change_access(&self.context, &request_context, key_entry(&key.id), Some(Entry::Key(stored)), principal).await?;
        Ok(Response::new(v1::CreateKeyResponse { key: Some(key) }))
    }

    async fn list_keys(&self, request: Request<v1::ListKeysRequest>) -> Reply<v1::ListKeysResponse> {
        let size_limit = SizeLimit::of(request.metadata())?;
        let _permit = self.context.admission.read()?;
        self.context.port.read_barrier().await?;
        let mut keys: Vec<_> = self.context.system.access().keys.iter().map(|(id, key)| shown_key(id, key)).collect();
        let left_out = size_limit.cut(&mut keys);
        Ok(Response::new(v1::ListKeysResponse { keys, left_out }))
    }

    async fn revoke_credential(&self, request: Request<v1::RevokeCredentialRequest>) -> Reply<v1::RevokeCredentialResponse> {
        let request_context = RequestContext::of(&request);
        let v1::RevokeCredentialRequest { credential, reason, principal } = request.into_inner();
        limits::check_reason(&reason)?;
        let _permit = self.context.admission.change()?;
        if !api_key::is_id(&credential) {
            return Err(errors::invalid_field("credential", "has 16 hexadecimal digits, as `quorus auth keys list` shows them"));
        }
        // A read barrier comes first, because the key may have been made on another node a moment ago.
        self.context.port.read_barrier().await?;
        let book = self.context.system.access();
        let key = book.keys.get(&credential);
        let unknown = key.is_none() && !is_token_id(&credential);
        let (name, entry) = if let Some(key) = key {
            tell_audit(&key.entry);
            if key.change.changed_by.as_ref().is_some_and(|by| by.subject == Credentials::AUTHOR) {
                // Without this entry, nodes would add the key again from their folder.
                let revocation = Some(Entry::Revocation(Revocation { reason }));
                change_access(&self.context, &request_context, revoked_entry(&credential), revocation, principal.clone()).await?;
            }
            (key_entry(&credential), None)
        } else {
            (revoked_entry(&credential), Some(Entry::Revocation(Revocation { reason })))
        };
        let (changed, _) = change_access(&self.context, &request_context, name, entry, principal).await?;
        Ok(Response::new(v1::RevokeCredentialResponse { changed, unknown }))
    }

    async fn check_access(&self, request: Request<v1::CheckAccessRequest>) -> Reply<v1::CheckAccessResponse> {
        let v1::CheckAccessRequest { verb, mut namespace, who } = request.into_inner();
        if !self.context.access.is_secure() {
            let reason = "this cluster enforces no rules: everybody may do everything".to_owned();
            return Ok(Response::new(v1::CheckAccessResponse { allowed: true, reason }));
        }
        limits::fill_namespace(&mut namespace);
        let own = caller::serving(|serving| serving.caller.clone()).unwrap_or_default();
        let asked = if who.is_empty() || who == own.who() {
            own
        } else {
            decide(&own, Permission::ClusterAdmin, Where::All)?;
            self.context.access.known_as(&who).into()
        };
        let (permission, place) = needed(&verb)?;
        let place = if place == Place::All { Where::All } else { Where::Namespace(&namespace) };
        let answer = match decide(&asked, permission, place) {
            Ok(()) => v1::CheckAccessResponse { allowed: true, reason: format!("{} has the permission `{permission}`", asked.who()) },
            Err(refusal) => v1::CheckAccessResponse { allowed: false, reason: refusal.message().to_owned() },
        };
        Ok(Response::new(answer))
    }

    async fn who_am_i(&self, _: Request<v1::WhoAmIRequest>) -> Reply<v1::WhoAmIResponse> {
        let serving = caller::serving(std::sync::Arc::clone).unwrap_or_default();
        let Caller { kind, credential, roles, .. } = &*serving.caller;
        let list = |roles: &std::collections::BTreeSet<String>| v1::RoleList { roles: roles.iter().cloned().collect() };
        Ok(Response::new(v1::WhoAmIResponse {
            kind: kind.name().to_owned(),
            who: serving.caller.who(),
            credential: credential.clone(),
            roles: roles.iter().map(|(namespace, roles)| (namespace.clone(), list(roles))).collect(),
            enforced: self.context.access.is_secure(),
            name_prefix: serving.worker.name_prefix.clone(),
            notes: serving.notes.clone(),
        }))
    }

    async fn get_access_matrix(&self, _: Request<v1::GetAccessMatrixRequest>) -> Reply<v1::GetAccessMatrixResponse> {
        let show = |(method, needs): (String, Needs)| {
            let (needs, roles) = match needs {
                Needs::Nothing => ("anybody", Vec::new()),
                Needs::Identity => ("any identity", Vec::new()),
                Needs::Node => ("nodes", Vec::new()),
                Needs::Permission(permission, _) => (permission.name(), permission.roles().map(str::to_owned).collect()),
            };
            v1::MethodAccess { method, needs: needs.to_owned(), roles }
        };
        Ok(Response::new(v1::GetAccessMatrixResponse { methods: quorus_node_access::methods().map(show).collect() }))
    }

    async fn get_login(&self, _: Request<v1::GetLoginRequest>) -> Reply<v1::GetLoginResponse> {
        let book = self.context.system.access();
        let issuer = |(name, rules): (&String, &Entered<v1::Access>)| {
            let v1::TokenIssuer { url, client_id, scopes, client_secret, .. } = rules.entry.spec.as_ref()?.issuer.clone()?;
            (!client_id.is_empty()).then(|| v1::LoginIssuer { name: name.clone(), url, client_id, scopes, client_secret })
        };
        Ok(Response::new(v1::GetLoginResponse { issuers: book.rules.iter().filter_map(issuer).collect() }))
    }
}

async fn change_access(
    context: &ServiceContext,
    request_context: &RequestContext,
    name: String,
    entry: Option<Entry>,
    principal: Option<v1::Principal>,
) -> Result<(bool, u64), Status> {
    kind::carry_out(context, request_context, &command(name, entry, &from_proto::principal(principal))).await
}

fn command(name: String, entry: Option<Entry>, principal: &Principal) -> SystemCommand {
    let entry = entry.map(|entry| AccessEntry { entry: Some(entry) });
    SystemCommand::ChangeAccess(ChangeAccess { name, entry, principal: Some(codec::principal_to_proto(principal)) })
}

/// Adds what a key allows to the audit line of the current call.
fn tell_audit(key: &ApiKey) {
    if let Some(call) = origin::current() {
        call.tell(|told| told.object.extend(key_details(key)));
    }
}

/// The mistakes in the keys and further clients of an issuer, each with the name of its field.
fn issuer_problems(issuer: &v1::TokenIssuer) -> Vec<(String, String)> {
    let lacks_client = issuer.console_client_id.is_empty() && !issuer.console_client_secret.is_empty();
    let problems = [
        ("keys", fixed_keys(&issuer.keys).err()),
        ("console_client_secret", lacks_client.then(|| "needs `console_client_id`".to_owned())),
        ("other_audiences", issuer.other_audiences.iter().any(String::is_empty).then(|| "an entry is empty".to_owned())),
    ];
    problems.into_iter().filter_map(|(field, what)| Some((format!("spec.issuer.{field}"), what?))).collect()
}

/// Refuses the definition of an API key if it has mistakes.
fn check_key(key: &v1::AccessKey, hash: &[u8], expires: i64, now: Timestamp) -> Result<(), Status> {
    let mut violations = Vec::new();
    let mut must = |ok: bool, field: &str, what: &str| violations.extend(errors::violation(ok, field, what));
    must(api_key::is_id(&key.id), "key.id", "has 16 hexadecimal digits");
    must(hash.len() == 32, "hash", "is a SHA-256, which has 32 bytes");
    must(!key.owner.is_empty() && key.owner.len() <= 200, "key.owner", "is required, at most 200 characters");
    must(
        expires > now.0 && expires <= now.0 + KEY_DAYS_MAX * DAY_MS,
        "key.expires_at",
        "must be in the future, and at most a year from now",
    );
    let is_for_worker = !key.queues.is_empty();
    let is_namespace = |name: &String| !name.is_empty() && !name.contains(',');
    must(key.namespaces.iter().all(is_namespace), "key.namespaces", "a name is empty, or has a comma");
    must(is_for_worker || key.name_prefix.is_empty(), "key.name_prefix", "only keys of workers have one");
    let known: Vec<_> = ROLES.iter().map(|(role, _)| *role).filter(|role| *role != WORKER).collect();
    for role in &key.roles {
        if is_for_worker {
            must(role == WORKER, "key.roles", "a key with queues is one of workers, and has no other role than `worker`");
        } else if role == WORKER {
            must(false, "key.roles", "a key of workers names their queues: `quorus auth keys create OWNER --queue QUEUE`");
        } else {
            must(known.contains(&role.as_str()), "key.roles", &format!("`{role}` is none of {}", known.join(", ")));
        }
    }
    if violations.is_empty() { Ok(()) } else { Err(errors::invalid(violations)) }
}

fn shown_key(id: &str, key: &Entered<ApiKey>) -> v1::AccessKey {
    let ApiKey { hash: _, owner, expires_ms, roles, namespaces, queues, name_prefix } = key.entry.clone();
    v1::AccessKey {
        id: id.to_owned(),
        owner,
        expires_at: Some(to_proto::time(Timestamp(expires_ms))),
        roles,
        namespaces,
        queues,
        name_prefix,
        created_by: key.change.changed_by.clone().map(to_proto::stored_principal),
    }
}

/// Finds the permission that a question is about. `verb` is the name of a permission, or of a method that
/// needs one.
fn needed(verb: &str) -> Result<(Permission, Place), Status> {
    if let Some(permission) = Permission::ALL.into_iter().find(|permission| permission.name() == verb) {
        return Ok((permission, if permission.is_of_cluster() { Place::All } else { Place::Field }));
    }
    let method =
        quorus_node_access::methods().find(|(method, _)| method.rsplit('/').next().is_some_and(|name| name.eq_ignore_ascii_case(verb)));
    match method {
        Some((_, Needs::Permission(permission, place))) => Ok((permission, place)),
        Some(_) => Err(errors::invalid_field("verb", "needs no permission")),
        None => {
            let known: Vec<_> = Permission::ALL.iter().map(|permission| permission.name()).collect();
            Err(errors::invalid_field("verb", format!("is neither a method nor one of {}", known.join(", "))))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verb_is_a_permission_or_a_method() {
        assert_eq!(needed("start").unwrap(), (Permission::Start, Place::Field));
        assert_eq!(needed("CancelRun").unwrap().0, Permission::Repair);
        assert_eq!(needed("cluster.admin").unwrap(), (Permission::ClusterAdmin, Place::All));
        assert!(needed("fly").is_err() && needed("WhoAmI").is_err());
    }

    #[test]
    fn keys_of_workers_have_queues_and_no_other_role() {
        let now = Timestamp(1000);
        let fits = |key: v1::AccessKey| {
            check_key(&v1::AccessKey { id: "0123456789abcdef".into(), owner: "ci".into(), ..key }, &[0; 32], 2000, now)
        };
        assert!(fits(v1::AccessKey { roles: vec!["starter".into()], namespaces: vec!["shop".into()], ..Default::default() }).is_ok());
        let for_queue = || v1::AccessKey { queues: vec!["deploy".into()], ..Default::default() };
        assert!(fits(for_queue()).is_ok());
        assert!(fits(v1::AccessKey { namespaces: vec!["shop".into()], ..for_queue() }).is_ok());
        assert!(fits(v1::AccessKey { namespaces: vec!["shop,bank".into()], ..for_queue() }).is_err());
        assert!(fits(v1::AccessKey { queues: vec!["deploy".into()], roles: vec!["owner".into()], ..Default::default() }).is_err());
        assert!(fits(v1::AccessKey { roles: vec!["worker".into()], ..Default::default() }).is_err());
        let refused = fits(v1::AccessKey { roles: vec!["king".into()], ..Default::default() }).unwrap_err();
        assert!(refused.message().contains("`king` is none of viewer, starter, approver, operator"), "{}", refused.message());
    }
}
