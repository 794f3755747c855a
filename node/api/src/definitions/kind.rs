//! What applying, deleting and listing have in common for the kinds of definitions. Workflows, schedules and triggers
//! have versions or a state, so the leader of group 0 changes them in services of their own.

use bytes::Bytes;
use quorus_node_request::wire::{RequestContext, SizeLimit, errors};
use quorus_node_service::{ServiceContext, system::change::named};
use quorus_proto::v1;
use quorus_spec::applying;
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

/// Who asks for a change, and until when.
pub(crate) struct Asker {
    pub(crate) request_context: RequestContext,
    pub(crate) principal: Option<v1::Principal>,
}

/// What differs between the kinds.
#[tonic::async_trait]
pub(crate) trait Kind: prost::Message + prost::Name + Sized {
    fn metadata(&mut self) -> &mut v1::Metadata;

    /// Refuses a definition that has mistakes, or that needs a newer format.
    async fn check(&self, context: &ServiceContext) -> Result<(), Status>;

    /// Stores a definition, or else deletes it. Returns whether that changed something, and the revision.
    async fn store(context: &ServiceContext, asker: Asker, key: &Key, definition: Option<Self>) -> Result<(bool, u64), Status>;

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
    let mut definition = definition.ok_or_else(|| errors::invalid(vec![(kind.noun.into(), "is required".into())]))?;
    definition.check(context).await?;
    let metadata = definition.metadata();
    if !kind.is_shared {
        named(&mut metadata.namespace, &metadata.name)?;
    }
    let key = Key { namespace: metadata.namespace.clone(), name: metadata.name.clone() };
    K::store(context, Asker { request_context, principal }, &key, Some(definition)).await
}

/// Returns the revision.
pub(crate) async fn delete<K: Kind, R>(
    context: &ServiceContext,
    request: Request<R>,
    parts: fn(R) -> (Key, Option<v1::Principal>),
) -> Result<u64, Status> {
    let request_context = RequestContext::of(&request);
    let (mut key, principal) = parts(request.into_inner());
    if !applying::Kind::of::<K>().is_shared {
        named(&mut key.namespace, &key.name)?;
    }
    let _permit = context.admission.change()?;
    let (existed, revision) = K::store(context, Asker { request_context, principal }, &key, None).await?;
    if existed { Ok(revision) } else { Err(K::not_found(&key)) }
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
