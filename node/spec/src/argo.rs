//! Converts the definitions of Argo Workflows, each as a whole. [`quorus_import::argo`] also returns parts of libraries, and all obstacles.

use std::collections::BTreeMap;

use quorus_import::argo as full;
use quorus_language::{Diagnostic, value_to_yaml};
use serde_json::Value;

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
    /// All of it was converted.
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
    let whole = |full::Imported { source, kind, name, outcome, .. }| {
        let outcome = match outcome {
            full::Outcome::Converted(full::Converted { definitions, profiles, notes, .. }) => {
                Outcome::Converted(Converted { definitions, profiles, notes })
            }
            full::Outcome::Refused(first) => Outcome::Refused(first),
            full::Outcome::Other => Outcome::Other,
        };
        Imported { source, kind, name, outcome }
    };
    full::import_whole(texts).into_iter().map(whole).collect()
}
