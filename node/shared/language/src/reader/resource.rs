//! Reads resources of any kind. Each document of the text names its kind.

use std::sync::Arc;

use prost_reflect::{DynamicMessage, MessageDescriptor, ReflectMessage as _};

use crate::{
    diagnostics::{
        diagnostic::Diagnostic,
        finding::{Finding, Source},
    },
    document::{
        node::{Node, Value},
        parse::{Document, parse},
    },
    language::schema,
    reader::walk::Walk,
    workflow::header::{API_VERSION, KIND},
};

/// A document that contains a resource.
#[derive(Clone, Debug)]
pub struct ReadResource {
    /// The `kind` of the document. Empty if it has none.
    pub kind: String,
    /// Name of the resource. Empty if it has none.
    pub name: String,
    /// All errors in the order of the text, except for those that only a planner finds: see
    /// [`fn@crate::load`].
    pub diagnostics: Vec<Diagnostic>,
    /// The text of this document.
    pub text: String,
    pub(crate) message: Option<DynamicMessage>,
}

impl ReadResource {
    /// Converts the resource to its message.
    ///
    /// # Errors
    /// Returns the diagnostics if the resource has errors or is of another kind.
    pub fn decode<M: prost::Message + prost::Name + Default>(&self) -> Result<M, Vec<Diagnostic>> {
        let decoded = self.message.as_ref().filter(|message| message.descriptor().full_name() == M::full_name());
        match decoded.and_then(|message| message.transcode_to().ok()) {
            Some(message) if !self.diagnostics.iter().any(Diagnostic::is_error) => Ok(message),
            _ => Err(self.diagnostics.clone()),
        }
    }
}

/// Reads every document of a text, whatever its kind. `name` is the name of the text in messages,
/// such as that of the file.
///
/// ```
/// let text = "api_version: quorus/v1\nkind: Limit\nmetadata: {name: api}\nspec: {rate: {count: 10}}\n";
/// let [limit] = quorus_language::read_resources(text, "limits.yaml").try_into().unwrap();
/// assert_eq!((limit.kind.as_str(), limit.name.as_str()), ("Limit", "api"));
/// ```
pub fn read_resources(text: &str, name: &str) -> Vec<ReadResource> {
    let source = Arc::new(Source::new(text, name));
    parse(text).into_iter().map(|document| read(document, &source)).collect()
}

fn read(document: Document, source: &Source) -> ReadResource {
    let kind = text_at(&document.root, "kind").unwrap_or_default().to_owned();
    let mut walk = Walk { noun: kind.to_lowercase(), findings: document.findings, ..Walk::default() };
    let resources = schema::resources();
    let descriptor = resources.iter().find(|resource| schema::kind_name(resource.name()) == kind);
    let message = match descriptor {
        Some(descriptor) => walk.message(descriptor, &document.root, ""),
        // Of a text that is no YAML, nothing was read.
        None if walk.findings.iter().any(|finding| finding.code == "syntax") => None,
        None => {
            walk.findings.push(unknown_kind(&document.root, &kind, &resources));
            None
        }
    };
    if descriptor.is_some() {
        header(&document.root, &mut walk.findings);
    }
    let name = value_at(&document.root, "metadata").and_then(|metadata| text_at(metadata, "name")).unwrap_or_default().to_owned();
    walk.findings.sort_by(|one, other| (one.span, &one.code).cmp(&(other.span, &other.code)));
    let diagnostics = walk.findings.into_iter().map(|finding| finding.place(source)).collect();
    let text = source.text.get(document.root.span.range()).unwrap_or_default().to_owned();
    ReadResource { kind, name, diagnostics, text, message }
}

fn unknown_kind(root: &Node, kind: &str, resources: &[MessageDescriptor]) -> Finding {
    let names: Vec<&str> = resources.iter().map(|resource| schema::kind_name(resource.name())).collect();
    let one_of = format!("one of: {}", names.join(", "));
    match value_at(root, "kind") {
        None => Finding::error("missing-field", "kind", root.span, "`kind` is missing").hint(one_of),
        Some(node) => {
            let finding = Finding::error("wrong-value", "kind", node.span, format!("there is no kind `{kind}`")).hint(one_of);
            match (kind, meant_kind(kind, resources)) {
                ("WorkflowTest", _) => finding.hint("this is a test, not a definition; `quorus test` reads it"),
                ("Stub", _) => finding.hint("this is a stub, not a definition; `quorus stub serve` reads it"),
                (_, Some(name)) => finding.label(format!("did you mean `{name}`?")),
                (_, None) => finding,
            }
        }
    }
}

/// The kind that a text names, or that was probably meant.
fn meant_kind<'r>(kind: &str, resources: &'r [MessageDescriptor]) -> Option<&'r str> {
    let lower: Vec<String> = resources.iter().map(|resource| schema::kind_name(resource.name()).to_lowercase()).collect();
    let meant = schema::suggestion(kind, lower.iter().map(String::as_str))?;
    resources.iter().map(|resource| schema::kind_name(resource.name())).find(|name| name.eq_ignore_ascii_case(meant))
}

/// The mistake of a document that is read as a workflow, but whose `kind` says that it is none.
pub(super) fn other_kind(root: &Node) -> Option<Finding> {
    let node = value_at(root, "kind").filter(|node| !node.is_null())?;
    let kind = text_at(root, "kind").filter(|kind| !kind.is_empty() && *kind != KIND)?;
    let resources = schema::resources();
    match meant_kind(kind, &resources) {
        Some(KIND) => None,
        Some(meant) if meant == kind => {
            let finding = Finding::error("wrong-value", "kind", node.span, format!("`kind` is `{kind}`, expected `{KIND}`"));
            Some(finding.hint("`quorus apply` takes definitions of all kinds"))
        }
        _ => Some(unknown_kind(root, kind, &resources)),
    }
}

/// Checks the fields that every resource starts with.
fn header(root: &Node, findings: &mut Vec<Finding>) {
    match (value_at(root, "api_version"), text_at(root, "api_version")) {
        (_, Some(API_VERSION)) => {}
        (Some(node), _) => {
            let message = "this `api_version` is not known";
            findings
                .push(Finding::error("wrong-value", "api_version", node.span, message).hint(format!("write `api_version: {API_VERSION}`")));
        }
        (None, _) => {
            let finding = Finding::error("missing-field", "api_version", root.span, "`api_version` is missing");
            findings.push(finding.hint(format!("add `api_version: {API_VERSION}`")));
        }
    }
    for field in ["metadata", "spec"] {
        if value_at(root, field).is_none() {
            findings.push(Finding::error("missing-field", field, root.span, format!("`{field}` is missing")));
        }
    }
    if let Some(metadata) = value_at(root, "metadata")
        && text_at(metadata, "name").is_none_or(str::is_empty)
    {
        findings.push(Finding::error("missing-field", "metadata.name", metadata.span, "`metadata.name` is missing"));
    }
}

fn value_at<'n>(node: &'n Node, key: &str) -> Option<&'n Node> {
    match &node.value {
        Value::Map(entries) => entries.iter().find(|entry| entry.key.text == key).map(|entry| &entry.value),
        Value::Scalar(_) | Value::List(_) | Value::Broken => None,
    }
}

fn text_at<'n>(node: &'n Node, key: &str) -> Option<&'n str> {
    match &value_at(node, key)?.value {
        Value::Scalar(scalar) => Some(&scalar.text),
        Value::Map(_) | Value::List(_) | Value::Broken => None,
    }
}
