//! Reads and compiles the policies in files.

use std::collections::BTreeMap;

use quorus_engine::{Policy, PolicyDefinition, Timestamp};
use quorus_language::{Diagnostic, render_all};
use quorus_sdk::{exit_code, v1};

const KIND: &str = "Policy";
use crate::{
    base::Failure,
    definitions::source::{self, Source},
    output::{term, text},
};

/// Why files have no usable policies.
#[derive(Debug)]
pub(crate) enum Mistakes {
    /// A path can't be read, or has no policy.
    Path(String),
    /// The mistakes in the definitions, with marks below their places.
    Rendered(String),
}

/// Reads the policies in files and folders. Definitions of other kinds are left out, so that a whole repository can be named.
pub(crate) fn read(paths: &[String]) -> Result<Vec<Policy>, Mistakes> {
    let sources = source::read_all(paths).map_err(|failure| Mistakes::Path(failure.text()))?;
    let documents: Vec<Source> = sources.iter().flat_map(source::documents).collect();
    let mut policies: BTreeMap<String, (Policy, &Source)> = BTreeMap::new();
    let mut rendered = String::new();
    for document in &documents {
        let Source { name, text } = document;
        let mut found: Vec<Diagnostic> = Vec::new();
        for resource in quorus_language::read_resources(text, name) {
            // A document that can't be read may be meant as a policy, so its errors count.
            if resource.diagnostics.iter().any(Diagnostic::is_error) {
                // Its warnings may name the cause, such as a no-break space.
                found.extend(resource.diagnostics.iter().cloned());
            }
            let Ok(message) = resource.decode::<v1::Policy>() else { continue };
            match (quorus_language::compile_policy(&message), policies.get(&resource.name).map(|(_, first)| *first)) {
                (Err(problems), _) => found.extend(quorus_language::place(text, name, KIND, &problems)),
                (Ok(_), Some(first)) => {
                    let (first, second) = ((first.text.as_str(), first.name.as_str()), (text.as_str(), name.as_str()));
                    found.extend(quorus_language::defined_twice(KIND, &resource.name, first, second));
                }
                (Ok(policy), None) => {
                    policies.insert(resource.name, (policy, document));
                }
            }
        }
        if !found.is_empty() {
            // The text always has colours here. `term` removes them if the output does not support them.
            rendered.push_str(&render_all(&found, text, true));
            rendered.push('\n');
        }
    }
    if !rendered.is_empty() {
        return Err(Mistakes::Rendered(rendered));
    }
    if policies.is_empty() {
        return Err(Mistakes::Path(format!("there is no definition of `kind: Policy` in `{}`", paths.join("`, `"))));
    }
    Ok(policies.into_values().map(|(policy, _)| policy).collect())
}

/// Converts mistakes to the failure of a command. Those with places are printed here.
pub(super) fn show(mistakes: &Mistakes) -> Failure {
    match mistakes {
        Mistakes::Path(message) => Failure::error(message.as_str()),
        Mistakes::Rendered(text) => {
            term::note(text);
            Failure::silent(exit_code::ERROR)
        }
    }
}

/// The definition of a policy without the exceptions that have ended by now. It is for judging at an earlier time, such as that
/// of a past run. Otherwise these exceptions would accept what the cluster denies today.
pub(crate) fn as_of_today(policy: &Policy) -> PolicyDefinition {
    let now = timestamp(Some(&text::now()));
    let mut definition = policy.definition().clone();
    definition.except.retain(|exception| now < exception.until);
    definition
}

/// Converts a time of the API.
pub(super) fn timestamp(time: Option<&prost_types::Timestamp>) -> Timestamp {
    Timestamp(time.copied().map_or(0, quorus_proto::time::millis))
}
