//! Converts the definitions of Argo Workflows (ADR 0118).
//!
//! Invariant: each field of a definition is converted, or is named in a note because it does not change the result. With any other
//! field, the definition is refused.
//!
//! - `document` reads files, and checks which fields a mapping has.
//! - `workflow` converts a definition. `cron` adds the schedules of a `CronWorkflow`.
//! - `template` converts a template, and `call` the step that calls one. `graph` and `dag` have the templates that consist of such
//!   steps, `loops` their loops, and `recursion` those that call themselves.
//! - `container` converts those that run a pod, `command` their commands, and `pod` what becomes a profile.
//! - `scope` knows what `{{...}}` stands for, `text` has the result, and `condition` converts `when` and `{{=...}}`.

mod call;
mod command;
mod condition;
mod container;
mod cron;
mod dag;
mod document;
mod graph;
mod loops;
mod pod;
mod recursion;
mod scope;
mod template;
mod text;
mod workflow;

use std::collections::{BTreeMap, BTreeSet};

use quorus_language::{Diagnostic, Library, TEMPLATE_KIND, applying::documents, read_resources, value_to_yaml};
use serde_json::Value;

use self::document::{Definitions, Document};

/// Why a definition is not converted.
type Refusal = Box<Diagnostic>;

/// What has become of one document.
#[derive(Debug)]
pub struct Imported {
    /// The name of its text.
    pub source: String,
    /// Its `kind` in Argo or Kubernetes.
    pub kind: String,
    /// Its name there.
    pub name: String,
    /// The result.
    pub outcome: Outcome,
}

/// The result of converting a document.
#[derive(Debug)]
pub enum Outcome {
    /// It was converted.
    Converted(Converted),
    /// Its meaning can't be kept, or it has a mistake.
    Refused(Box<Diagnostic>),
    /// It is no definition of a workflow, but for example a `ConfigMap`.
    Other,
}

/// A converted definition.
#[derive(Debug, Default)]
pub struct Converted {
    /// The definitions for Quorus, as people write them.
    pub definitions: Vec<Value>,
    /// The profiles that its pods need, by name.
    pub profiles: BTreeMap<String, Value>,
    /// What was left out or works in another way, each at its place in the text.
    pub notes: Vec<Diagnostic>,
}

impl Converted {
    /// The definitions as YAML documents.
    pub fn yaml(&self) -> String {
        self.definitions.iter().map(value_to_yaml).collect::<Vec<_>>().join("---\n")
    }
}

/// Converts the documents of some texts, which come with their names. They may refer to each other.
pub fn import(texts: &[(&str, &str)]) -> Vec<Imported> {
    let read: Vec<Document> = texts.iter().flat_map(|(name, text)| Document::all(name, text)).collect();
    let definitions = Definitions::new(&read);
    let convert = |document: &Document| match &document.mistake {
        Some(mistake) => Outcome::Refused(mistake.clone()),
        None if !document.is_workflow() => Outcome::Other,
        None => workflow::convert(&definitions, document).map_or_else(Outcome::Refused, Outcome::Converted),
    };
    let mut outcomes: Vec<Outcome> = read.iter().map(convert).collect();
    // A refused definition takes its templates with it, so those that use them are checked again.
    while refuse_invalid(&read, &mut outcomes) {}
    // Several definitions may need the same limit.
    let mut limits = BTreeSet::new();
    for outcome in &mut outcomes {
        if let Outcome::Converted(converted) = outcome {
            converted
                .definitions
                .retain(|definition| definition["kind"] != "Limit" || limits.insert(definition["metadata"]["name"].to_string()));
        }
    }
    let imported = |(document, outcome): (&Document, _)| Imported {
        source: document.source.name.clone(),
        kind: document.kind().to_owned(),
        name: document.argo_name().to_owned(),
        outcome,
    };
    read.iter().zip(outcomes).map(imported).collect()
}

/// Refuses each definition whose result `quorus validate` would refuse. True if there was one.
fn refuse_invalid(read: &[Document], outcomes: &mut [Outcome]) -> bool {
    let yaml = |outcome: &Outcome| if let Outcome::Converted(converted) = outcome { converted.yaml() } else { String::new() };
    let mut library = Library::default();
    outcomes.iter().for_each(|outcome| library.add_text(&yaml(outcome), "the result"));
    let mistake = |text: &String| {
        let resource = read_resources(text, "the result").pop()?;
        let unread = resource.diagnostics.iter().find(|found| found.is_error()).map(|found| found.message.clone());
        unread.or_else(|| match resource.kind.as_str() {
            quorus_language::KIND => {
                library.load(text, "the result").err()?.into_iter().find(Diagnostic::is_error).map(|found| found.message)
            }
            TEMPLATE_KIND => library.problems(&resource.decode().ok()?).into_iter().find(|found| !found.warning).map(|found| found.message),
            _ => None,
        })
    };
    let mut has_refused = false;
    for (document, outcome) in read.iter().zip(outcomes) {
        if let Some(why) = documents(&yaml(outcome)).iter().find_map(mistake) {
            *outcome =
                Outcome::Refused(document.root().refusal(format!("the result would be invalid: {why}"), "write this definition by hand"));
            has_refused = true;
        }
    }
    has_refused
}
