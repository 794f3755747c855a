//! The documents of Argo, with the position of each value.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorus_language::{
    Diagnostic, SourceMap,
    foreign::{self, Finding, Parsed, Source, join},
};
use serde_json::Value;

use super::{Refusal, template::Signature, text::kebab};

/// One document of a text.
pub(super) struct Document {
    pub(super) source: Arc<Source>,
    /// Set if it is no valid YAML.
    pub(super) mistake: Option<Refusal>,
    value: Value,
    /// The path of `value`. It is not empty for an item of a `List`.
    path: String,
    map: Arc<SourceMap>,
}

impl Document {
    /// The documents of a text. A `List`, as `kubectl get` prints it, stands for its items.
    pub(super) fn all(name: &str, text: &str) -> Vec<Self> {
        let source = Arc::new(Source::new(text, name));
        let read = |Parsed { value, map, mistake }| {
            let (map, mistake) = (Arc::new(map), mistake.map(Box::new));
            let of = |path, value| Self { source: source.clone(), mistake: mistake.clone(), value, path, map: map.clone() };
            match value["items"].as_array().filter(|_| value["kind"].as_str().is_some_and(|kind| kind.ends_with("List"))) {
                Some(items) => items.iter().enumerate().map(|(index, item)| of(format!("items[{index}]"), item.clone())).collect(),
                None => vec![of(String::new(), value)],
            }
        };
        foreign::documents(&source).flat_map(read).collect()
    }

    pub(super) fn root(&self) -> At<'_> {
        At { document: self, value: &self.value, path: self.path.clone() }
    }

    pub(super) fn kind(&self) -> &str {
        self.value["kind"].as_str().unwrap_or_default()
    }

    pub(super) fn is_workflow(&self) -> bool {
        let is_argo = self.value["apiVersion"].as_str().is_some_and(|version| version.starts_with("argoproj.io/"));
        is_argo && (self.is_library() || matches!(self.kind(), "Workflow" | "CronWorkflow"))
    }

    /// True if other definitions can use its templates.
    pub(super) fn is_library(&self) -> bool {
        matches!(self.kind(), "WorkflowTemplate" | "ClusterWorkflowTemplate")
    }

    pub(super) fn argo_name(&self) -> &str {
        ["name", "generateName"].iter().find_map(|field| self.value["metadata"][field].as_str()).unwrap_or_default()
    }

    pub(super) fn namespace(&self) -> Option<&str> {
        self.value["metadata"]["namespace"].as_str()
    }

    /// The specification of its workflow.
    pub(super) fn spec(&self) -> Result<At<'_>, Refusal> {
        let spec = self.root().need("spec")?;
        if self.kind() == "CronWorkflow" { spec.need("workflowSpec") } else { Ok(spec) }
    }

    pub(super) fn templates(&self) -> Vec<At<'_>> {
        self.spec().map(|spec| spec.list("templates")).unwrap_or_default()
    }
}

/// A value in a document.
#[derive(Clone)]
pub(super) struct At<'d> {
    pub(super) document: &'d Document,
    pub(super) value: &'d Value,
    pub(super) path: String,
}

impl<'d> At<'d> {
    /// The member of a mapping. As in Kubernetes, null is the same as none.
    pub(super) fn get(&self, key: &str) -> Option<Self> {
        Some(Self { document: self.document, value: self.value.get(key).filter(|value| !value.is_null())?, path: join(&self.path, key) })
    }

    pub(super) fn need(&self, key: &str) -> Result<Self, Refusal> {
        self.get(key).ok_or_else(|| self.refusal(format!("`{key}` is missing"), "add it; Argo needs it, too"))
    }

    /// The elements of a list. Any other value is its only element.
    pub(super) fn elements(&self) -> Vec<Self> {
        let Some(elements) = self.value.as_array() else { return vec![self.clone()] };
        elements
            .iter()
            .enumerate()
            .map(|(index, value)| Self { document: self.document, value, path: format!("{}[{index}]", self.path) })
            .collect()
    }

    /// The elements of the list at a path such as `inputs.parameters`.
    pub(super) fn list(&self, path: &str) -> Vec<Self> {
        path.split('.').try_fold(self.clone(), |at, key| at.get(key)).map(|list| list.elements()).unwrap_or_default()
    }

    /// A text as it is, and any other value as JSON.
    pub(super) fn text(&self) -> String {
        self.value.as_str().map_or_else(|| self.value.to_string(), str::to_owned)
    }

    pub(super) fn name(&self) -> String {
        self.get("name").map(|name| name.text()).unwrap_or_default()
    }

    pub(super) fn is_true(&self, key: &str) -> bool {
        self.value[key] == true
    }

    /// The value as it is spelled in the text.
    pub(super) fn spelled(&self) -> &'d str {
        self.document.map.value(&self.path).and_then(|span| self.document.source.text.get(span.range())).unwrap_or_default()
    }

    /// Refuses a mapping that has other fields than these, which are separated by spaces.
    pub(super) fn only(&self, known: &str) -> Result<(), Refusal> {
        let members = self.value.as_object().ok_or_else(|| self.refusal("this must be a mapping", "Argo needs that, too"))?;
        let others = members.keys().filter(|key| known.split_whitespace().all(|known| known != *key));
        // A field with a remedy of its own is the likelier cause.
        let other = others.filter_map(|key| Some((key, self.get(key)?))).min_by_key(|(key, _)| remedy(key) == remedy(""));
        other.map_or(Ok(()), |(key, at)| Err(at.refusal(format!("`{key}` can't be converted"), remedy(key))))
    }

    pub(super) fn refusal(&self, message: impl Into<String>, hint: &str) -> Refusal {
        let text = &self.document.source.text;
        let span = self.document.map.key(&self.path).or_else(|| self.document.map.find(text, &self.path, None)).unwrap_or_default();
        Box::new(Finding::error("not-converted", &self.path, span, message).hint(hint).place(&self.document.source))
    }

    pub(super) fn note(&self, message: impl Into<String>) -> Diagnostic {
        Diagnostic { severity: quorus_language::Severity::Warning, code: "note".to_owned(), ..*self.refusal(message, "") }
    }
}

/// What to write in place of a field that is not converted.
fn remedy(field: &str) -> &'static str {
    match field {
        "resource" => "use the template `quorus/kubectl-apply`, or run kubectl in a container",
        "daemon" | "readinessProbe" => "run the service as a sidecar in the profile of the steps that need it, or as a Deployment",
        "containerSet" => "make each container a step, and share files by `volume`",
        "memoize" => "Quorus has no cache of steps; let the command look for its earlier result",
        "http" => "fetch the file in a step before, with the template `quorus/download`",
        "git" => "fetch the files in a step before, with the template `quorus/git-checkout`",
        "s3" | "gcs" | "oss" | "azure" | "hdfs" | "artifactory" => {
            "only files between steps are converted; let the command read or write the storage, or use an `http` step with `auth`"
        }
        "plugin" | "executorPlugins" | "data" => "write a worker for it, or a template",
        "hooks" | "expression" => "use `finally`, a step with `run_on`, or a Notifier",
        "successCondition" => "use `expect` of the `http` step, or a `fail` step after it",
        "stopStrategy" | "when" => "give the first step an `if`, or the schedule a `not_after`",
        "database" => "take the size from a ConfigMap; a `Limit` holds for all workers, in any cluster of Kubernetes",
        _ => "remove it if the result does not depend on it, and add what Quorus has for it by hand",
    }
}

/// All documents, with what their conversions share.
pub(super) struct Definitions<'d> {
    documents: &'d [Document],
    /// The name of each document in Quorus. No two workflows of a namespace have the same.
    names: Vec<String>,
    /// The templates whose standard output some step reads.
    with_result: BTreeSet<Key>,
    /// The templates that have become shared ones. `None` while one is being converted.
    pub(super) shared: RefCell<BTreeMap<Key, Option<Result<Signature, Refusal>>>>,
}

/// Identifies a template: the position of its document, and its path.
pub(super) type Key = (usize, String);

impl<'d> Definitions<'d> {
    pub(super) fn new(documents: &'d [Document]) -> Self {
        let mut names = vec![String::new(); documents.len()];
        let mut taken = BTreeSet::new();
        // Others refer to a WorkflowTemplate by its name, so it keeps that name.
        let mut order: Vec<_> = documents.iter().enumerate().filter(|(_, document)| document.is_workflow()).collect();
        order.sort_by_key(|(_, document)| !document.is_library());
        for (position, document) in order {
            let base = kebab(document.argo_name());
            let mut candidates = std::iter::once(base.clone()).chain((2..).map(|number| format!("{base}-{number}")));
            names[position] = candidates.find(|name| taken.insert((document.namespace(), name.clone()))).unwrap_or_default();
        }
        let mut definitions = Self { documents, names, with_result: BTreeSet::new(), shared: RefCell::default() };
        let templates = documents.iter().filter(|document| document.is_workflow()).flat_map(Document::templates);
        definitions.with_result = templates.flat_map(|template| definitions.results_read_in(&template)).collect();
        definitions
    }

    fn results_read_in(&self, template: &At<'d>) -> Vec<Key> {
        let text = template.value.to_string().replace("\\\"", "'");
        let mut found = Vec::new();
        for step in steps_of(template) {
            let Ok(target) = self.target(&step) else { continue };
            if [format!(".{}.outputs.result", step.name()), format!("['{}'].outputs.result", step.name())]
                .iter()
                .any(|read| text.contains(read))
            {
                found.push(self.key(&target));
            }
            found.extend(step.get("inline").iter().flat_map(|inline| self.results_read_in(inline)));
        }
        found
    }

    pub(super) fn key(&self, template: &At<'_>) -> Key {
        (self.documents.iter().position(|document| std::ptr::eq(document, template.document)).unwrap_or_default(), template.path.clone())
    }

    pub(super) fn name(&self, document: &Document) -> &str {
        &self.names[self.key(&document.root()).0]
    }

    pub(super) fn needs_result(&self, template: &At<'_>) -> bool {
        self.with_result.contains(&self.key(template))
    }

    /// The document of a kind that a reference names, in the namespace of that reference if there is one.
    fn find(&self, kind: &str, reference: &At<'_>) -> Option<&'d Document> {
        let named = self.documents.iter().filter(|document| document.kind() == kind && document.argo_name() == reference.name());
        named.min_by_key(|document| document.namespace() != reference.document.namespace())
    }

    /// The definition that a `templateRef` or `workflowTemplateRef` names.
    pub(super) fn library(&self, reference: &At<'_>) -> Result<&'d Document, Refusal> {
        let kind = if reference.is_true("clusterScope") { "ClusterWorkflowTemplate" } else { "WorkflowTemplate" };
        let missing = || reference.refusal(format!("the {kind} `{}` is not among the files", reference.name()), "name its file, too");
        self.find(kind, reference).ok_or_else(missing)
    }

    /// The value that a `configMapKeyRef` names.
    pub(super) fn configured(&self, reference: &At<'_>) -> Result<String, Refusal> {
        let key = reference.need("key")?.text();
        let value = self.find("ConfigMap", reference).and_then(|map| map.root().get("data")?.get(&key));
        let hint = format!("name a file with it, too: `kubectl get configmap {} -o yaml`", reference.name());
        Ok(value
            .ok_or_else(|| reference.refusal(format!("no ConfigMap `{}` among the files has `{key}`", reference.name()), &hint))?
            .text())
    }

    /// The name of another definition in the same namespace whose workflow has these locks.
    pub(super) fn other_with_lock(&self, locks: &At<'_>) -> Option<&'d str> {
        let others =
            self.documents.iter().filter(|other| !std::ptr::eq(*other, locks.document) && other.namespace() == locks.document.namespace());
        let has_them = |other: &&Document| other.spec().is_ok_and(|spec| spec.value["synchronization"] == *locks.value);
        others.filter(|other| other.argo_name() != locks.document.argo_name()).find(has_them).map(Document::argo_name)
    }

    /// The template that a step or a hook calls.
    pub(super) fn target(&self, step: &At<'d>) -> Result<At<'d>, Refusal> {
        if let Some(inline) = step.get("inline") {
            return Ok(inline);
        }
        match step.get("templateRef") {
            Some(reference) => named(self.library(&reference)?, &reference.need("template")?),
            None => named(step.document, &step.need("template")?),
        }
    }
}

/// The template of a document that has this name.
pub(super) fn named<'d>(document: &'d Document, name: &At<'_>) -> Result<At<'d>, Refusal> {
    let hint = if name.text().contains("{{") { "a `use` has a fixed name; write one step with an `if` for each template" } else { "" };
    let found = document.templates().into_iter().find(|template| template.name() == name.text());
    found.ok_or_else(|| name.refusal(format!("there is no template `{}`", name.text()), hint))
}

/// The steps or tasks of a template.
pub(super) fn steps_of<'d>(template: &At<'d>) -> Vec<At<'d>> {
    template.list("steps").iter().flat_map(At::elements).chain(template.list("dag.tasks")).collect()
}
