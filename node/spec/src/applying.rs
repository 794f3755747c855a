//! The rules for applying a text with definitions. `quorus apply` and the web console share them.

use std::collections::BTreeMap;

use prost::Message as _;
use quorus_engine::{PlannedKind, PlannedStep};
use quorus_proto::v1;

use crate::{
    Plan, Problem, ReadResource, access_problems, calendar_problems, canonical, compile_policy, limit_problems, notifier_problems,
    slo_problems, to_yaml,
};

/// Label with the name of the set that a definition belongs to. `apply --set NAME --prune` may
/// delete definitions with this label.
pub const SET_LABEL: &str = "quorus.dev/set";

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

/// Mistakes of a definition that a node would report although each field is valid by itself. Workflows have
/// [`fn@crate::load`]. For secrets, `of_secret` names the wrong fields.
pub fn problems(read: &ReadResource, of_secret: fn(&v1::Secret) -> Vec<(String, String)>) -> Vec<Problem> {
    let found = match read.kind.as_str() {
        "Limit" => read.decode().map(|limit| limit_problems(&limit)),
        "Secret" => read.decode().map(|secret| of_secret(&secret)),
        "Access" => read.decode().map(|access| access_problems(&access)),
        "Slo" => read.decode().map(|slo| slo_problems(&slo)),
        "Notifier" => read.decode().map(|notifier| notifier_problems(&notifier)),
        "Calendar" => read.decode().map(|calendar| calendar_problems(&calendar)),
        "Policy" => return read.decode().ok().and_then(|policy| compile_policy(&policy).err()).unwrap_or_default(),
        _ => return Vec::new(),
    };
    found.unwrap_or_default().into_iter().map(|(field, what)| Problem::error(&field, "invalid", format!("{field}: {what}"))).collect()
}

/// True if a kind, in lower case, belongs to the whole cluster instead of a namespace.
pub fn is_shared(kind: &str) -> bool {
    matches!(kind, "limit" | "secret" | "access" | "notifier" | "calendar" | "policy")
}

/// The position of a kind, in lower case, in the order in which definitions are applied: lower ranks come first.
pub fn rank(kind: &str) -> u8 {
    match kind {
        // Workflows refer to limits and secrets. Schedules and triggers refer to workflows.
        _ if is_shared(kind) => 0,
        "workflow" => 5,
        _ => 9,
    }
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
pub fn workflow_yaml(workflow: &v1::Workflow) -> String {
    let (bytes, _) = canonical(workflow);
    // `canonical` returns an encoded workflow, so decoding can't fail.
    v1::Workflow::decode(bytes).map_or_else(|_| to_yaml(workflow), |canonical| to_yaml(&canonical))
}

/// Fills in default values and removes unused fields, so that the limit equals the one that the
/// cluster stores.
pub fn stored_limit(mut limit: v1::Limit) -> v1::Limit {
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

/// The warnings that depend on the state of the cluster. The other ones were already shown, with
/// their places in the text.
pub fn cluster_warnings(warnings: &[v1::Problem]) -> Vec<String> {
    let of_cluster = warnings
        .iter()
        .filter(|warning| matches!(warning.code.as_str(), "nobody-can-approve" | "starts-itself-indirectly" | "reserved-label" | "policy"));
    of_cluster.map(|warning| format!("{}; {}", warning.message, warning.hint)).collect()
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
