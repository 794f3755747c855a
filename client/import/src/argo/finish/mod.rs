//! What is done with the results of all documents together: `check` removes the invalid ones, and `copies` lets equal copies of templates
//! stand once. Then they become files.

mod check;
mod copies;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use quorus_language::value_to_yaml;
use serde_json::Value;

use super::{Conversion, Imported, Outcome, definitions::Definitions, document::Document};

pub(super) fn all(definitions: &Definitions<'_>, documents: &[Document], conversions: &mut [Conversion]) {
    check::remove_invalid(documents, conversions);
    let mut limits = BTreeSet::new();
    for (document, Conversion { result, obstacles }) in documents.iter().zip(conversions.iter_mut()) {
        if !obstacles.is_empty() {
            let rest = result.definitions.iter().filter(|definition| definition["kind"] != "Limit");
            let rest: String = rest.map(Value::to_string).collect();
            result.profiles.retain(|name, _| rest.contains(name));
            result.definitions.retain(|_| !rest.is_empty());
        }
        // Several definitions may need the same limit.
        result.definitions.retain(|definition| definition["kind"] != "Limit" || limits.insert(definition["metadata"]["name"].to_string()));
        let namespace = result.definitions.last().and_then(|definition| definition["metadata"]["namespace"].as_str());
        result.path = Path::new("definitions").join(namespace.unwrap_or_default()).join(format!("{}.yaml", definitions.name(document)));
    }
    copies::share(documents, conversions);
}

/// The content of each file, by its path in `definitions/` or `profiles/`. A definition begins with its notes.
pub fn files(imported: &[Imported]) -> BTreeMap<PathBuf, String> {
    let one_line = |text: &str| text.replace(|c: char| c.is_control() || ['\u{2028}', '\u{2029}'].contains(&c), " ");
    let mut files = BTreeMap::new();
    for one in imported {
        let Outcome::Converted(converted) = &one.outcome else { continue };
        let mut text = format!("# Converted from the {} in {}.\n", one.kind, one_line(&one.source));
        for note in &converted.notes {
            let source = if note.source == one.source { String::new() } else { format!(" of {}", one_line(&note.source)) };
            text.push_str(&format!("# Line {}{source}: {}\n", note.line, one_line(&note.message)));
        }
        if !converted.definitions.is_empty() {
            files.insert(converted.path.clone(), text + &converted.yaml());
        }
        for (name, profile) in &converted.profiles {
            files.entry(Path::new("profiles").join(format!("{name}.yaml"))).or_insert_with(|| value_to_yaml(profile));
        }
    }
    files
}

/// Visits the `use` of each step in the `spec` of a workflow or a template, and in its templates.
fn each_use(spec: &mut Value, visit: &mut impl FnMut(&mut String)) {
    let Some(fields) = spec.as_object_mut() else { return };
    for (key, value) in fields {
        match (key.as_str(), value) {
            ("use", Value::String(name)) => visit(name),
            ("steps" | "finally", Value::Array(steps)) => steps.iter_mut().for_each(|step| each_use(step, visit)),
            ("templates", Value::Object(templates)) => templates.values_mut().for_each(|template| each_use(template, visit)),
            ("group" | "for_each" | "repeat", inner) => each_use(inner, visit),
            _ => {}
        }
    }
}
