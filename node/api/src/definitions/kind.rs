//! What applying, deleting and listing have in common for the kinds of definitions. Workflows, schedules and triggers
//! have versions or a state, so the leader of group 0 changes them in services of their own.

use bytes::Bytes;
use futures::FutureExt as _;
use quorus_engine::Principal;
use quorus_language::applying;
use quorus_node_request::wire::{RequestContext, SizeLimit, errors, from_proto};
use quorus_node_service::{ServiceContext, system::change::named};
use quorus_node_service::{
    quotas,
    system::{in_use, policies},
};
use quorus_node_state::{
    codec,
    system::{DefinitionKey, SystemCommand},
};
use quorus_proto::{log::ChangeResource, v1};
use tonic::{Request, Status};

/// The namespace and the name of a definition. The namespace is empty if the whole cluster shares the kind.
#[derive(Debug, Default)]
pub(crate) struct Key {
    pub(crate) namespace: String,
    pub(crate) name: String,
}

impl Key {
    pub(crate) fn shared(name: String) -> Self {
        Self { namespace: String::new(), name }
    }

    /// True if a request for a list with this key asks for the definition with this name. An empty name asks for all.
    pub(crate) fn selects(&self, name: &str) -> bool {
        self.name.is_empty() || self.name == name
    }
}

/// A message with the field `metadata`.
pub(crate) trait HasMetadata {
    fn metadata(&mut self) -> &mut v1::Metadata;
}

macro_rules! has_metadata {
    ($($message:ident),*) => {
        $(impl HasMetadata for v1::$message {
            fn metadata(&mut self) -> &mut v1::Metadata {
                self.metadata.get_or_insert_default()
            }
        })*
    };
}

has_metadata!(Access, Calendar, Limit, Maintenance, Notifier, Policy, Secret, Slo, StepTemplate);

/// What differs between the kinds.
pub(crate) trait Kind: HasMetadata + prost::Message + prost::Name + Sized {
    /// Refuses a definition that has mistakes.
    fn check(&self, context: &ServiceContext) -> Result<(), Status>;

    /// The command that stores a definition, or else deletes it.
    fn command(key: &Key, definition: Option<Self>, principal: &Principal) -> Result<SystemCommand, Status>;

    /// What may be a mistake in a valid definition.
    fn warnings(&self, _: &ServiceContext) -> Vec<v1::Problem> {
        Vec::new()
    }

    fn not_found(key: &Key) -> Status;
}

/// Returns whether the definition has changed, and the revision. `parts` takes the request apart.
pub(crate) async fn apply<K: Kind, R>(
    context: &ServiceContext,
    request: Request<R>,
    parts: fn(R) -> (Option<K>, Option<v1::Principal>),
) -> Result<(bool, u64), Status> {
    let (request_context, kind) = (RequestContext::of(&request), applying::Kind::of::<K>());
    let (definition, principal) = parts(request.into_inner());
    let _permit = context.admission.change()?;
    let mut definition = definition.ok_or_else(|| errors::invalid_field(kind.noun, "is required"))?;
    definition.check(context)?;
    let metadata = definition.metadata();
    if !kind.is_shared {
        named(&mut metadata.namespace, &metadata.name)?;
    }
    let key = Key { namespace: metadata.namespace.clone(), name: metadata.name.clone() };
    let command = K::command(&key, Some(definition), &from_proto::principal(principal))?;
    if !kind.is_shared {
        quotas::check_command(context, &key.namespace, &command)?;
    } else if kind.noun == "policy" {
        context.port.read_barrier().await?;
        policies::check_count(&context.draft(std::slice::from_ref(&command))?.resources.policies)?;
    }
    carry_out(context, &request_context, &command).await
}

/// Returns whether a command has changed something, and the revision.
pub(crate) async fn carry_out(
    context: &ServiceContext,
    request_context: &RequestContext,
    command: &SystemCommand,
) -> Result<(bool, u64), Status> {
    let answer = context.port.propose_for(request_context, command).await?;
    Ok((answer.has_changed(), answer.revision()))
}

/// Returns the revision, and warnings about the definitions that use the deleted one.
pub(crate) async fn delete<K: Kind, R>(
    context: &ServiceContext,
    request: Request<R>,
    parts: fn(R) -> (Key, Option<v1::Principal>),
) -> Result<(u64, Vec<v1::Problem>), Status> {
    let request_context = RequestContext::of(&request);
    let (mut key, principal) = parts(request.into_inner());
    if !applying::Kind::of::<K>().is_shared {
        named(&mut key.namespace, &key.name)?;
    }
    let _permit = context.admission.change()?;
    let deleted = DefinitionKey { kind: applying::Kind::of::<K>(), namespace: key.namespace.clone(), name: key.name.clone() };
    let warnings = in_use::check(context, &request_context, &deleted).boxed().await?;
    let (existed, revision) = carry_out(context, &request_context, &K::command(&key, None, &from_proto::principal(principal))?).await?;
    if existed { Ok((revision, warnings)) } else { Err(K::not_found(&key)) }
}

/// Returns the entries that `select` finds in the latest state, and how many did not fit into the answer.
pub(crate) async fn list<K: Kind, R, S: prost::Message>(
    context: &ServiceContext,
    request: Request<R>,
    key: fn(R) -> Key,
    select: impl FnOnce(&Key) -> Result<Vec<S>, Status>,
) -> Result<(Vec<S>, u32), Status> {
    let size_limit = SizeLimit::of(request.metadata())?;
    let mut key = key(request.into_inner());
    if !applying::Kind::of::<K>().is_shared {
        named(&mut key.namespace, "any")?;
    }
    let _permit = context.admission.read()?;
    context.port.read_barrier().await?;
    let mut listed = select(&key)?;
    if listed.is_empty() && !key.name.is_empty() {
        return Err(K::not_found(&key));
    }
    let left_out = size_limit.cut(&mut listed);
    Ok((listed, left_out))
}

/// Refuses a definition with these wrong fields, if there are any.
pub(crate) fn refuse(problems: Vec<(String, String)>) -> Result<(), Status> {
    if problems.is_empty() { Ok(()) } else { Err(errors::invalid(problems)) }
}

/// The bytes in which a definition is stored.
pub(crate) fn encoded(definition: Option<impl Kind>) -> Option<Bytes> {
    definition.map(|definition| definition.encode_to_vec().into())
}

/// The command that stores or deletes a resource under the name `entry`.
pub(crate) fn resource_command(entry: String, definition: Option<impl Kind>, principal: &Principal) -> SystemCommand {
    let (resource, principal) = (encoded(definition).unwrap_or_default(), Some(codec::principal_to_proto(principal)));
    SystemCommand::ChangeResource(ChangeResource { name: entry, resource, principal })
}
