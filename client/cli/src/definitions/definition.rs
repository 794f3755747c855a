//! Definitions of all kinds, in the form that `validate`, `diff` and `apply` need. [`Kind`] knows what differs between the kinds.

use prost_reflect::DynamicMessage;
use quorus_language::{
    DEFAULT_NAMESPACE, Diagnostic, Library, Loaded, ReadResource,
    applying::{self, Call, Definition, Kind, SET_LABEL, Stored},
    render,
};
use quorus_sdk::{
    Client, Error,
    v1::{self, apply_workflow_request},
};
use quorus_secrets::secret_problems;
use tonic::Code;

use super::source::Source;
use crate::base::{Failure, Globals};
pub(crate) use quorus_language::applying::Applied;

/// A definition that was read and has no mistakes.
#[derive(Debug)]
pub(crate) enum Resource {
    Workflow { source: String, loaded: Box<Loaded> },
    Other { source: String, definition: Box<Definition> },
}

/// The result of reading a definition: the definition with its warnings, or all of its mistakes.
pub(crate) type Read = Result<(Resource, Vec<Diagnostic>), Vec<Diagnostic>>;

/// The definition that the cluster has under a name.
#[derive(Debug)]
pub(crate) struct Latest {
    pub(crate) version: u64,
    /// The definition as canonical YAML.
    pub(crate) yaml: String,
    /// The set that the definition belongs to.
    pub(crate) set: Option<String>,
}

/// Kind, namespace and name of a definition.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Name {
    pub(crate) kind: &'static Kind,
    /// The namespace. Empty means the default namespace.
    pub(crate) namespace: String,
    pub(crate) name: String,
}

impl Resource {
    /// Reads all definitions of a text. The result is empty if the text has none.
    pub(crate) fn load(source: &Source, library: &Library) -> Vec<Read> {
        let other =
            |read: ReadResource| Some(Self::other(source, Kind::named(&read.kind).filter(|kind| !kind.is_workflow())?, read, library));
        let others: Vec<_> = quorus_language::read_resources(&source.text, &source.name).into_iter().filter_map(other).collect();
        if !others.is_empty() {
            return others;
        }
        // The reader of workflows also reports missing and unknown kinds.
        let of = |mut loaded: Loaded| {
            let warnings = std::mem::take(&mut loaded.warnings);
            (Self::Workflow { source: source.name.clone(), loaded: Box::new(loaded) }, warnings)
        };
        library.load_all(&source.text, &source.name).into_iter().map(|result| result.map(of)).collect()
    }

    fn other(source: &Source, kind: &Kind, read: ReadResource, library: &Library) -> Read {
        let Some(definition) = Definition::read(&read) else { return Err(read.diagnostics) };
        let problems = kind.problems(&read, secret_problems, library);
        let found = if problems.is_empty() { Vec::new() } else { quorus_language::place(&source.text, &source.name, kind.name, &problems) };
        if found.iter().any(Diagnostic::is_error) {
            return Err(found);
        }
        Ok((Self::Other { source: source.name.clone(), definition: Box::new(definition) }, [read.diagnostics, found].concat()))
    }

    /// Name of the file that the definition came from.
    pub(crate) fn source(&self) -> &str {
        match self {
            Self::Workflow { source, .. } | Self::Other { source, .. } => source,
        }
    }

    pub(crate) fn name(&self) -> Name {
        match self {
            Self::Workflow { loaded, .. } => Name::of(Kind::of::<v1::Workflow>(), loaded.workflow.metadata.clone().unwrap_or_default()),
            Self::Other { definition, .. } => Name::of(definition.kind, definition.metadata.clone()),
        }
    }

    fn metadata_mut(&mut self) -> &mut v1::Metadata {
        match self {
            Self::Workflow { loaded, .. } => loaded.workflow.metadata.get_or_insert_default(),
            Self::Other { definition, .. } => &mut definition.metadata,
        }
    }

    /// The definition as the cluster stores it. Of the kinds in a namespace, only workflows leave the default one out.
    pub(super) fn definition(&self) -> Definition {
        match self {
            Self::Workflow { loaded, .. } => Definition::of(&loaded.workflow),
            Self::Other { definition, .. } => {
                let mut definition = Definition::clone(definition);
                if let Some(namespace) = definition.namespace() {
                    definition.metadata.namespace = namespace;
                }
                definition
            }
        }
    }

    /// Position in the order in which definitions are applied: lower ranks come first.
    pub(crate) fn rank(&self) -> u8 {
        self.name().kind.rank()
    }

    /// Number of steps of a workflow, without compensations. `None` for other kinds.
    pub(crate) fn steps(&self) -> Option<usize> {
        match self {
            Self::Workflow { loaded, .. } => Some(
                loaded
                    .plan
                    .steps
                    .iter()
                    .filter(|step| !matches!(step.role, quorus_engine::Role::Compensation { .. } | quorus_engine::Role::Undoing))
                    .count(),
            ),
            Self::Other { .. } => None,
        }
    }

    /// Applies the option `-n` to a definition that names no namespace. It is an error if the
    /// definition names another one.
    pub(crate) fn adopt_namespace(&mut self, globals: &Globals) -> Result<(), Failure> {
        let Name { kind, namespace, name } = self.name();
        let Some(wanted) = globals.namespace.as_ref().filter(|_| !kind.is_shared) else { return Ok(()) };
        if !namespace.is_empty() && namespace != *wanted {
            return Err(Failure::usage(format!("{kind} `{name}` is for namespace `{namespace}`, but -n says `{wanted}`")));
        }
        // The default namespace is not written into the definition. So the same text gives the
        // same version with and without `-n default`.
        if wanted != DEFAULT_NAMESPACE {
            self.metadata_mut().namespace.clone_from(wanted);
        }
        Ok(())
    }

    /// The set that the definition belongs to.
    pub(crate) fn set(&self) -> Option<&str> {
        match self {
            Self::Workflow { loaded, .. } => loaded.workflow.metadata.as_ref()?.labels.get(SET_LABEL).map(String::as_str),
            Self::Other { definition, .. } => definition.set(),
        }
    }

    /// Sets the set that the definition belongs to.
    pub(crate) fn adopt_set(&mut self, set: &str) {
        self.metadata_mut().labels.insert(SET_LABEL.to_owned(), set.to_owned());
    }

    /// Canonical YAML: equal definitions have equal texts.
    pub(crate) fn yaml(&self) -> String {
        self.definition().yaml()
    }

    /// Names of the workflows that this workflow starts as children.
    pub(crate) fn children(&self) -> Vec<&str> {
        match self {
            Self::Workflow { loaded, .. } => applying::children(&loaded.plan),
            Self::Other { .. } => Vec::new(),
        }
    }

    /// Applies the definition by itself.
    pub(crate) async fn apply(&self, client: &Client) -> Result<Applied, Failure> {
        let Self::Workflow { loaded, .. } = self else { return Ok(apply(client, &self.definition()).await?) };
        // This method also fetches the mistakes that don't fit into an error.
        let definition = Some(apply_workflow_request::Definition::Workflow(loaded.workflow.clone()));
        let answer = client.apply_workflow(v1::ApplyWorkflowRequest { definition, ..Default::default() }).await?;
        Ok(Kind::of::<v1::Workflow>().applied(&render::dynamic(&answer)))
    }
}

impl Name {
    pub(crate) fn of(kind: &'static Kind, metadata: v1::Metadata) -> Self {
        Self { kind, namespace: if kind.is_shared { String::new() } else { metadata.namespace }, name: metadata.name }
    }

    /// Sets the namespace to that of `-n`, or to the default one, if the name has none.
    pub(crate) fn in_namespace(self, globals: &Globals) -> Self {
        if self.kind.is_shared || !self.namespace.is_empty() {
            return self;
        }
        Self { namespace: globals.namespace.clone().unwrap_or_else(|| DEFAULT_NAMESPACE.to_owned()), ..self }
    }

    /// The cluster's answer about this definition. `version` is that of a workflow, or 0 for the latest.
    pub(super) async fn get(&self, client: &Client, version: u64) -> Result<DynamicMessage, Error> {
        send(client, self.kind.get(self.namespace_for(client), &self.name, version)).await
    }

    /// Gets the definition that the cluster has under this name.
    pub(crate) async fn latest(&self, client: &Client) -> Result<Option<Latest>, Failure> {
        let answer = match self.get(client, 0).await {
            Err(error) if error.api().is_some_and(|api| api.code == Code::NotFound) => return Ok(None),
            answer => answer?,
        };
        let latest = |Stored { definition, version }| Latest { version, yaml: definition.yaml(), set: definition.set().map(str::to_owned) };
        Ok(self.kind.stored(&answer).into_iter().next().map(latest))
    }

    /// Deletes the definition from the cluster. Returns the warnings.
    pub(crate) async fn delete(&self, client: &Client) -> Result<Vec<String>, Error> {
        Ok(self.kind.applied(&send(client, self.kind.delete(self.namespace_for(client), &self.name)).await?).warnings)
    }

    fn namespace_for<'a>(&'a self, client: &'a Client) -> &'a str {
        if self.namespace.is_empty() { &client.options().namespace } else { &self.namespace }
    }
}

/// All definitions of a kind in a namespace. Of a workflow, this is the latest version.
pub(crate) async fn list(client: &Client, kind: &'static Kind, namespace: &str) -> Result<Vec<Definition>, Error> {
    let (mut found, mut page) = (Vec::new(), None);
    while let Some(call) = kind.list(namespace, page.as_ref()) {
        found.extend(kind.stored(page.insert(send(client, call).await?)).into_iter().map(|stored| stored.definition));
    }
    Ok(found)
}

/// Applies a definition of any kind.
pub(crate) async fn apply(client: &Client, definition: &Definition) -> Result<Applied, Error> {
    Ok(definition.kind.applied(&send(client, definition.apply()).await?))
}

async fn send(client: &Client, call: Call) -> Result<DynamicMessage, Error> {
    let Call { path, request, codec } = call.by(client.options().principal.as_ref());
    client.unary(&path, request, codec).await
}
