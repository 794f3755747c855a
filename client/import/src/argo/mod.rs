//! Converts the definitions of Argo Workflows.
//!
//! People can't review each converted line, and a workflow that does nearly the same is found out in production. So the
//! importer keeps the meaning, or refuses. It converts once, because a second language would burden policies, tests and
//! the console.
//!
//! Invariant: each field of a definition is converted, or is named in a note because it does not change the result. With any other
//! field, the workflow or the shared template that needs it is refused.
//!
//! - `document` reads files, and checks which fields a mapping has. `definitions` knows how documents refer to each other.
//! - `workflow` converts a definition, and `inputs` its parameters. `settings` has what it sets for all templates. `cron` adds the
//!   schedules of a `CronWorkflow`.
//! - `template` converts a template, `retry` its retries and time limits, and `call` the step that calls one. `graph` and `dag` have the
//!   templates that consist of such steps, `loops` their loops, `hooks` their hooks, and `recursion` those that call themselves.
//! - `container` converts those that run a pod, `command` their commands, and `pod` what becomes a profile. `http` has requests, and
//!   `remote` the files that come from an address, from Git or from S3.
//! - `scope` knows what `{{...}}` stands for, `text` has the result, and `expression` converts `when` and `{{=...}}`.
//! - `obstacles` collects what can't be converted. `finish` checks the results together, and makes their files.

mod call;
mod command;
mod container;
mod cron;
mod dag;
mod definitions;
mod document;
mod expression;
mod finish;
mod graph;
mod hooks;
mod http;
mod inputs;
mod loops;
mod obstacles;
mod pod;
mod recursion;
mod remote;
mod retry;
mod scope;
mod settings;
mod template;
mod text;
mod workflow;

use std::{collections::BTreeMap, path::PathBuf};

use quorus_language::{Diagnostic, value_to_yaml};
use serde_json::Value;

use self::{definitions::Definitions, document::Document, obstacles::Obstacles};
pub use self::{finish::files, obstacles::render_obstacle};

/// Why something is not converted.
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
    /// All reasons why it is refused. A converted library has those of its refused templates, and of its refused entry point.
    pub obstacles: Vec<Diagnostic>,
}

/// The result of converting a document.
#[derive(Debug)]
pub enum Outcome {
    /// It was converted. If it has obstacles, it is a library of which only a part was converted.
    Converted(Converted),
    /// Its meaning can't be kept, or it has a mistake. This is the first of its obstacles.
    Refused(Box<Diagnostic>),
    /// It is no definition of a workflow, but for example a `ConfigMap`.
    Other,
}

/// A converted definition.
#[derive(Clone, Debug, Default)]
pub struct Converted {
    /// The definitions for Quorus, as people write them.
    pub definitions: Vec<Value>,
    /// The profiles that its pods need, by name. Definitions with equal pods have the same.
    pub profiles: BTreeMap<String, Value>,
    /// What was left out or works in another way, each at its place in the text.
    pub notes: Vec<Diagnostic>,
    /// The path of its file.
    path: PathBuf,
    /// The templates of its workflow that are copies from a library, each with the name of the shared template.
    copies: BTreeMap<String, String>,
}

impl Converted {
    /// The definitions as YAML documents.
    pub fn yaml(&self) -> String {
        self.definitions.iter().map(value_to_yaml).collect::<Vec<_>>().join("---\n")
    }

    fn extend(&mut self, more: Self) {
        self.definitions.extend(more.definitions);
        self.profiles.extend(more.profiles);
        self.notes.extend(more.notes);
        self.copies.extend(more.copies);
    }
}

/// What could be converted of a document, and why the rest could not.
#[derive(Default)]
struct Conversion {
    result: Converted,
    obstacles: Vec<Diagnostic>,
}

/// The image of Quorus as `make dist` names it.
pub const IMAGE: &str = concat!("localhost/quorus:", env!("CARGO_PKG_VERSION"));

/// Converts the documents of some texts, which come with their names. They may refer to each other.
pub fn import(texts: &[(&str, &str)]) -> Vec<Imported> {
    import_with(texts, IMAGE)
}

/// Like [`import`]. The steps for `resource` and for artifacts in S3 or Git run in this image of Quorus.
pub fn import_with(texts: &[(&str, &str)], image: &str) -> Vec<Imported> {
    let obstacles = Obstacles::default();
    let mut read: Vec<Document> = texts.iter().flat_map(|(name, text)| Document::all(name, text, &obstacles)).collect();
    read.iter_mut().enumerate().for_each(|(position, document)| document.position = position);
    let definitions = Definitions::new(&read, image);
    // A CronWorkflow needs to know the workflow that a library has become.
    let mut order: Vec<&Document> = read.iter().collect();
    order.sort_by_key(|document| !document.is_library());
    let mut conversions: Vec<Conversion> = read.iter().map(|_| Conversion::default()).collect();
    for document in order {
        match &document.mistake {
            Some(mistake) => conversions[document.position].obstacles.push(Diagnostic::clone(mistake)),
            None if document.is_workflow() => conversions[document.position] = workflow::convert(&definitions, document),
            None => {}
        }
    }
    finish::all(&definitions, &read, &mut conversions);
    let imported = |(document, Conversion { mut result, obstacles }): (&Document, Conversion)| {
        let obstacles: Vec<Diagnostic> = obstacles::in_order(obstacles).into_iter().map(obstacles::shown).collect();
        result.notes = obstacles::in_order(result.notes);
        let outcome = match obstacles.first() {
            Some(first) if result.definitions.is_empty() => Outcome::Refused(Box::new(first.clone())),
            _ if document.is_workflow() => Outcome::Converted(result),
            _ => Outcome::Other,
        };
        let (kind, name) = (document.kind().to_owned(), document.argo_name().to_owned());
        Imported { source: document.source.name.clone(), kind, name, outcome, obstacles }
    };
    read.iter().zip(conversions).map(imported).collect()
}
