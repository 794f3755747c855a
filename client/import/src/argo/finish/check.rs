//! Refuses each result that `quorus validate` would refuse.

use std::collections::BTreeSet;

use quorus_language::{Diagnostic, KIND, Library, TEMPLATE_KIND, read_resources, value_to_yaml};
use quorus_proto::v1::StepTemplate;
use serde_json::Value;

use super::each_use;
use crate::argo::{Conversion, document::Document};

/// The most mistakes that are named for one definition. Further ones mostly have the same cause.
const MISTAKES_MAX: usize = 10;
const SOURCE: &str = "the result";

/// A definition that is checked.
struct Candidate {
    /// The position of its document.
    position: usize,
    kind: String,
    name: String,
    text: String,
    template: Option<StepTemplate>,
    /// The mistakes that it has by itself.
    mistakes: Vec<String>,
    /// The names of the templates that it uses, or of the workflow that it starts, without their namespace.
    needs: BTreeSet<String>,
}

impl Candidate {
    fn new(position: usize, definition: &mut Value) -> Self {
        let word = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let (kind, text) = (word(&definition["kind"]), value_to_yaml(definition));
        let resource = (kind != KIND).then(|| read_resources(&text, SOURCE).pop()).flatten();
        let mut needs = BTreeSet::from_iter(definition["spec"]["run"]["workflow"].as_str().map(str::to_owned));
        each_use(&mut definition["spec"], &mut |name| needs.extend(name.rsplit('/').next().map(str::to_owned)));
        Self {
            position,
            kind,
            name: word(&definition["metadata"]["name"]),
            text,
            template: resource.as_ref().and_then(|resource| resource.decode().ok()),
            mistakes: errors(resource.map(|resource| resource.diagnostics).unwrap_or_default()),
            needs,
        }
    }

    fn mistakes(&self, library: &Library) -> Vec<String> {
        match &self.template {
            Some(template) => library.problems(template).into_iter().filter(|found| !found.warning).map(|found| found.message).collect(),
            None if self.kind == KIND => errors(library.load(&self.text, SOURCE).err().unwrap_or_default()),
            None => self.mistakes.clone(),
        }
    }
}

fn errors(found: Vec<Diagnostic>) -> Vec<String> {
    found.into_iter().filter(Diagnostic::is_error).map(|found| found.message).collect()
}

pub(super) fn remove_invalid(documents: &[Document], conversions: &mut [Conversion]) {
    let mut candidates = Vec::new();
    for (position, conversion) in conversions.iter_mut().enumerate() {
        candidates.extend(conversion.result.definitions.iter_mut().map(|definition| Candidate::new(position, definition)));
    }
    // After the first round, only those are checked again that may have lost something that they need.
    let mut lost: Option<BTreeSet<String>> = None;
    while lost.as_ref().is_none_or(|names| !names.is_empty()) {
        let mut library = Library::default();
        candidates.iter().filter_map(|candidate| candidate.template.clone()).for_each(|template| library.add(template));
        let namespace = |candidate: &Candidate| documents[candidate.position].namespace_or_default();
        let workflows = candidates.iter().filter(|candidate| candidate.kind == KIND);
        let workflows: BTreeSet<(&str, &String)> = workflows.map(|workflow| (namespace(workflow), &workflow.name)).collect();
        let mut removed = BTreeSet::new();
        for candidate in candidates.iter().filter(|candidate| lost.as_ref().is_none_or(|names| !names.is_disjoint(&candidate.needs))) {
            let mut mistakes = candidate.mistakes(&library);
            let started = candidate.needs.iter().filter(|_| candidate.kind == "Schedule");
            let absent = started.filter(|name| !workflows.contains(&(namespace(candidate), *name)));
            mistakes.extend(absent.map(|name| format!("the workflow `{name}` is refused")));
            let (root, Conversion { result, obstacles }) = (documents[candidate.position].root(), &mut conversions[candidate.position]);
            let subject = format!("the {} `{}`", candidate.kind, candidate.name);
            for why in mistakes.iter().take(MISTAKES_MAX) {
                obstacles.push(*root.refusal(format!("{subject} would be invalid: {why}"), "write this definition by hand"));
                result.notes.push(root.note(format!("{subject} is refused, and is not in this file")));
                removed.insert((candidate.position, Part::of(&candidate.kind, &candidate.name)));
            }
        }
        let is_removed = |position: usize, kind: &str, name: &str| {
            removed.contains(&(position, Part::All)) || removed.contains(&(position, Part::of(kind, name)))
        };
        for position in removed.iter().map(|(position, _)| *position).collect::<BTreeSet<_>>() {
            conversions[position].result.definitions.retain(|definition| {
                let (kind, name) = (definition["kind"].as_str(), definition["metadata"]["name"].as_str());
                !is_removed(position, kind.unwrap_or_default(), name.unwrap_or_default())
            });
        }
        let gone = candidates.extract_if(.., |candidate| is_removed(candidate.position, &candidate.kind, &candidate.name));
        lost = Some(gone.map(|candidate| candidate.name).collect());
    }
}

/// The definitions of a document that are removed together.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Template(String),
    /// The workflow, with its schedules and the workflows of its recursions.
    Workflow,
    All,
}

impl Part {
    fn of(kind: &str, name: &str) -> Self {
        match kind {
            TEMPLATE_KIND => Self::Template(name.to_owned()),
            // Any definition of a document may need its limits.
            "Limit" => Self::All,
            _ => Self::Workflow,
        }
    }
}
