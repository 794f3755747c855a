//! The rules for applying a text with definitions. `quorus apply` and the web console share them.
//!
//! - `kind` has a row for each kind of definition. `definition` is a definition of any kind.
//! - `call` builds the requests that get, list, apply and delete definitions, and reads the answers. The callers send them.

mod call;
mod definition;
mod kind;
pub mod pruning;

use std::collections::BTreeMap;

use prost::Message as _;
use quorus_engine::{PlannedKind, PlannedStep};
use quorus_proto::v1;

pub use self::{
    call::{Applied, Call, Stored},
    definition::Definition,
    kind::{KINDS, Kind},
};
use crate::{Plan, canonical, to_yaml};

/// Label with the name of the set that a definition belongs to. `apply --set NAME --prune` may
/// delete definitions with this label.
pub const SET_LABEL: &str = "quorus.dev/set";

/// The code of a warning that names no mistake, but says what a change will set off.
pub const SETS_OFF: &str = "sets-off";

/// Converts all line ends to `\n`, and removes byte-order marks at the beginnings of lines. These
/// are there if several files were joined.
pub fn plain(text: String) -> String {
    const MARK: char = '\u{feff}';
    let text = if text.contains('\r') { text.replace("\r\n", "\n").replace('\r', "\n") } else { text };
    if text.contains(MARK) { text.split_inclusive('\n').map(|line| line.trim_start_matches(MARK)).collect() } else { text }
}

/// Splits a text into its YAML documents at lines with `---`. Empty lines in front of each document
/// keep the line numbers of the whole text.
pub fn documents(whole: &str) -> Vec<String> {
    let mut documents = Vec::new();
    let mut text = String::new();
    for (number, line) in whole.split_inclusive('\n').enumerate() {
        let rest = line.strip_prefix("---");
        if number > 0 && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(char::is_whitespace)) {
            documents.push(std::mem::replace(&mut text, "\n".repeat(number)));
        }
        text.push_str(line);
    }
    documents.push(text);
    documents
}

/// Names of the workflows that a workflow starts as children.
pub fn children(plan: &Plan) -> Vec<&str> {
    fn child(step: &PlannedStep) -> Option<&str> {
        match &step.kind {
            PlannedKind::Workflow(child) => Some(child.name.as_str()),
            _ => None,
        }
    }
    plan.steps.iter().filter_map(child).collect()
}

/// For each workflow, the number of levels of child workflows below it, among the given ones. The search ends if
/// workflows start each other in a circle.
pub fn depths(children: &BTreeMap<String, Vec<String>>) -> BTreeMap<&str, usize> {
    let mut depths: BTreeMap<&str, usize> = children.keys().map(|name| (name.as_str(), 0)).collect();
    for _ in 0..children.len() {
        let above = |below: &[String]| below.iter().filter_map(|child| depths.get(child.as_str())).map(|depth| depth + 1).max();
        let deeper: BTreeMap<&str, usize> = children.iter().map(|(name, below)| (name.as_str(), above(below).unwrap_or(0))).collect();
        if deeper == depths {
            break;
        }
        depths = deeper;
    }
    depths
}

/// A workflow as canonical YAML.
fn workflow_yaml(workflow: &v1::Workflow) -> String {
    let (bytes, _) = canonical(workflow);
    // `canonical` returns an encoded workflow, so decoding can't fail.
    v1::Workflow::decode(bytes).map_or_else(|_| to_yaml(workflow), |canonical| to_yaml(&canonical))
}

/// Fills in default values and removes unused fields, so that the limit equals the one that the
/// cluster stores.
fn stored_limit(mut limit: v1::Limit) -> v1::Limit {
    let seconds = |seconds| Some(prost_types::Duration { seconds, nanos: 0 });
    let v1::Metadata { name, description, labels, .. } = limit.metadata.unwrap_or_default();
    limit.metadata = Some(v1::Metadata { name, description, labels, ..v1::Metadata::default() });
    let spec = limit.spec.get_or_insert_default();
    if spec.on_exceeded() == v1::OnLimit::Unspecified {
        spec.set_on_exceeded(v1::OnLimit::Wait);
    }
    if let Some(rate) = &mut spec.rate {
        rate.per = rate.per.or(seconds(1));
        rate.burst = if rate.burst == 0 { rate.count } else { rate.burst };
    }
    if let Some(breaker) = &mut spec.breaker {
        breaker.window = breaker.window.or(seconds(60));
        breaker.open_for = breaker.open_for.or(seconds(30));
        breaker.probes = breaker.probes.max(1);
    }
    if let Some(budget) = spec.budget.as_mut().filter(|budget| budget.on_exceeded() == v1::budget::OnExceeded::Unspecified) {
        budget.set_on_exceeded(v1::budget::OnExceeded::Pause);
    }
    limit
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn children_are_less_deep_than_their_parents_and_circles_end() {
        let of = |name: &str, below: &[&str]| (name.to_owned(), below.iter().map(|child| (*child).to_owned()).collect());
        let chain = [of("a", &["b", "c"]), of("b", &["c", "elsewhere"]), of("c", &[])].into();
        assert_eq!(depths(&chain), BTreeMap::from([("a", 2), ("b", 1), ("c", 0)]));
        let names: Vec<String> = (0..50).map(|number| number.to_string()).collect();
        let circles = names.iter().map(|name| (name.clone(), names.clone())).collect();
        assert!(depths(&circles).values().all(|depth| *depth == 50));
    }
}
