//! Definitions of all kinds, in the form that `validate`, `diff` and `apply` need.
//!
//! Workflows are handled here, all other kinds in `other.rs`. To add a kind, add it to each `match`
//! there.

mod other;

use quorus_client::{
    Client, Error,
    v1::{self, apply_workflow_request::Definition},
};
use quorus_secrets::secret_problems;
use quorus_spec::{
    Diagnostic, Loaded, ReadResource,
    applying::{self, SET_LABEL, cluster_warnings, workflow_yaml},
};
use serde_json::Value;
use tonic::Code;

use super::{args::Globals, failure::Failure, render, source::Source};

/// A definition that was read and has no mistakes.
#[derive(Debug)]
pub(crate) enum Resource {
    Workflow {
        source: String,
        loaded: Box<Loaded>,
    },
    /// A definition that is not a workflow.
    Other {
        source: String,
        name: Name,
        read: Box<ReadResource>,
        /// The set that the definition belongs to.
        set: Option<String>,
    },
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

/// The result of applying a definition.
#[derive(Debug)]
pub(crate) struct Applied {
    pub(crate) changed: bool,
    pub(crate) version: u64,
    /// The whole answer of the cluster.
    pub(crate) value: Value,
    /// Warnings that only the cluster can give.
    pub(crate) warnings: Vec<String>,
}

/// Kind, namespace and name of a definition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    /// The kind in lower case, for example `workflow`.
    pub(crate) kind: &'static str,
    /// The namespace. Empty means the default namespace.
    pub(crate) namespace: String,
    pub(crate) name: String,
}

impl Resource {
    /// Reads all definitions of a text. The result is empty if the text has none.
    pub(crate) fn load(source: &Source) -> Vec<Read> {
        let others =
            quorus_spec::read_resources(&source.text, &source.name).into_iter().filter_map(|read| Some((other::kind(&read.kind)?, read)));
        let others: Vec<_> = others.map(|(kind, read)| Self::other(source, kind, read)).collect();
        if !others.is_empty() {
            return others;
        }
        // The reader of workflows also reports missing and unknown kinds.
        let of = |mut loaded: Loaded| {
            let warnings = std::mem::take(&mut loaded.warnings);
            (Self::Workflow { source: source.name.clone(), loaded: Box::new(loaded) }, warnings)
        };
        quorus_spec::load_all(&source.text, &source.name).into_iter().map(|result| result.map(of)).collect()
    }

    fn other(source: &Source, kind: &'static str, read: ReadResource) -> Read {
        if read.diagnostics.iter().any(Diagnostic::is_error) {
            return Err(read.diagnostics);
        }
        let problems = applying::problems(&read, secret_problems);
        if !problems.is_empty() {
            return Err(quorus_spec::place(&source.text, &source.name, &Name::in_files(kind), &problems));
        }
        let warnings = read.diagnostics.clone();
        let name = Name { kind, namespace: other::namespace(kind, &read), name: read.name.clone() };
        Ok((Self::Other { source: source.name.clone(), name, read: Box::new(read), set: None }, warnings))
    }

    /// Name of the file that the definition came from.
    pub(crate) fn source(&self) -> &str {
        match self {
            Self::Workflow { source, .. } | Self::Other { source, .. } => source,
        }
    }

    pub(crate) fn name(&self) -> Name {
        match self {
            Self::Workflow { loaded, .. } => {
                let metadata = loaded.workflow.metadata.clone().unwrap_or_default();
                Name { kind: "workflow", namespace: metadata.namespace, name: metadata.name }
            }
            Self::Other { name, .. } => name.clone(),
        }
    }

    /// Position in the order in which definitions are applied: lower ranks come first.
    pub(crate) fn rank(&self) -> u8 {
        applying::rank(self.name().kind)
    }

    /// Number of steps of a workflow. `None` for other kinds.
    pub(crate) fn steps(&self) -> Option<usize> {
        match self {
            Self::Workflow { loaded, .. } => Some(loaded.plan.steps.len()),
            Self::Other { .. } => None,
        }
    }

    /// Applies the option `-n` to a definition that names no namespace. It is an error if the
    /// definition names another one.
    pub(crate) fn adopt_namespace(&mut self, globals: &Globals) -> Result<(), Failure> {
        let Some(wanted) = &globals.namespace else { return Ok(()) };
        let own = self.name();
        if own.is_shared() {
            return Ok(());
        }
        let Name { kind, namespace, name } = own;
        if namespace.is_empty() {
            // The default namespace is not written into the definition. So the same text gives the
            // same version with and without `-n default`.
            if wanted != quorus_spec::DEFAULT_NAMESPACE {
                match self {
                    Self::Workflow { loaded, .. } => {
                        loaded.workflow.metadata.get_or_insert_default().namespace.clone_from(wanted);
                    }
                    Self::Other { name, .. } => name.namespace.clone_from(wanted),
                }
            }
        } else if namespace != *wanted {
            return Err(Failure::usage(format!("{kind} `{name}` is for namespace `{namespace}`, but -n says `{wanted}`")));
        }
        Ok(())
    }

    /// The set that the definition itself names.
    pub(crate) fn set(&self) -> Option<&str> {
        match self {
            Self::Workflow { loaded, .. } => loaded.workflow.metadata.as_ref()?.labels.get(SET_LABEL).map(String::as_str),
            Self::Other { set, .. } => set.as_deref(),
        }
    }

    /// Sets the set that the definition belongs to.
    pub(crate) fn adopt_set(&mut self, set: &str) {
        match self {
            Self::Workflow { loaded, .. } => {
                loaded.workflow.metadata.get_or_insert_default().labels.insert(SET_LABEL.to_owned(), set.to_owned());
            }
            Self::Other { set: own, .. } => *own = Some(set.to_owned()),
        }
    }

    /// Canonical YAML: equal definitions have equal texts.
    pub(crate) fn yaml(&self) -> String {
        match self {
            Self::Workflow { loaded, .. } => workflow_yaml(&loaded.workflow),
            Self::Other { name, read, set, .. } => other::yaml(name, read, set.as_deref()),
        }
    }

    /// Names of the workflows that this workflow starts as children.
    pub(crate) fn children(&self) -> Vec<&str> {
        match self {
            Self::Workflow { loaded, .. } => applying::children(&loaded.plan),
            Self::Other { .. } => Vec::new(),
        }
    }

    /// Applies the definition. With `dry_run` the cluster only checks it.
    pub(crate) async fn apply(&self, client: &Client, dry_run: bool) -> Result<Applied, Failure> {
        match self {
            Self::Workflow { loaded, .. } => {
                let definition = Some(Definition::Workflow(loaded.workflow.clone()));
                let answer = client.apply_workflow(v1::ApplyWorkflowRequest { definition, dry_run, principal: None }).await?;
                let version = answer.workflow.as_ref().map_or(0, |workflow| workflow.version);
                let warnings = cluster_warnings(&answer.warnings);
                Ok(Applied { changed: answer.changed, version, value: render::value(&answer), warnings })
            }
            Self::Other { name, read, set, .. } => other::apply(client, name, read, set.as_deref(), dry_run).await,
        }
    }
}

impl Name {
    /// The kind as it is written in files, for example `Workflow`.
    pub(crate) fn in_files(kind: &str) -> String {
        kind.chars().take(1).flat_map(char::to_uppercase).chain(kind.chars().skip(1)).collect()
    }

    /// Sets the namespace to that of `-n`, or to the default one, if the name has none.
    pub(crate) fn in_namespace(self, globals: &Globals) -> Self {
        if self.is_shared() || !self.namespace.is_empty() {
            return self;
        }
        let namespace = globals.namespace.clone().unwrap_or_else(|| quorus_spec::DEFAULT_NAMESPACE.to_owned());
        Self { namespace, ..self }
    }

    /// True if the kind belongs to the whole cluster instead of a namespace.
    pub(crate) fn is_shared(&self) -> bool {
        applying::is_shared(self.kind)
    }

    /// True if only the cluster checks definitions of this kind completely. This program checks
    /// only their fields.
    pub(crate) fn is_checked_by_cluster(&self) -> bool {
        matches!(self.kind, "schedule" | "trigger" | "maintenance")
    }

    /// All definitions of a set that the whole cluster shares.
    pub(crate) async fn shared_of_set(client: &Client, set: &str) -> Result<Vec<Self>, Error> {
        other::shared_of_set(client, set).await
    }

    /// All definitions of a set in a namespace. They are in the order in which they can be deleted:
    /// schedules and triggers come before the workflows that they use.
    pub(crate) async fn of_set(client: &Client, namespace: &str, set: &str) -> Result<Vec<Self>, Error> {
        let mut found = other::of_set(client, namespace, set).await?;
        let mut request = v1::ListWorkflowsRequest { namespace: namespace.to_owned(), page_size: 1000, ..Default::default() };
        loop {
            let page = client.list_workflows(request.clone()).await?;
            let metadata = page.workflows.into_iter().filter_map(|version| version.workflow?.metadata);
            let of_set = metadata.filter(|metadata| metadata.labels.get(SET_LABEL).is_some_and(|label| label == set));
            found.extend(of_set.map(|metadata| Self { kind: "workflow", namespace: metadata.namespace, name: metadata.name }));
            if page.next_page_token.is_empty() {
                return Ok(found);
            }
            request.page_token = page.next_page_token;
        }
    }

    /// Gets the definition that the cluster has under this name.
    pub(crate) async fn latest(&self, client: &Client) -> Result<Option<Latest>, Failure> {
        if self.kind != "workflow" {
            return other::latest(client, self).await;
        }
        let request = v1::GetWorkflowRequest { namespace: self.namespace.clone(), name: self.name.clone(), version: 0 };
        let found = match client.get_workflow(request).await {
            Ok(found) => found,
            Err(error) if error.api().is_some_and(|api| api.code == Code::NotFound) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let workflow = found.workflow.unwrap_or_default();
        let set = workflow.metadata.as_ref().and_then(|metadata| metadata.labels.get(SET_LABEL).cloned());
        Ok(Some(Latest { version: found.version, yaml: workflow_yaml(&workflow), set }))
    }

    /// Deletes the definition from the cluster.
    pub(crate) async fn delete(&self, client: &Client) -> Result<(), Error> {
        let (namespace, name) = (self.namespace.clone(), self.name.clone());
        if self.kind != "workflow" {
            return other::delete(client, self).await;
        }
        client.delete_workflow(v1::DeleteWorkflowRequest { namespace, name, principal: None }).await.map(drop)
    }
}
