//! Suggests the right name for a misspelt one.

use std::path::Path;

use quorus_sdk::{Client, Error, exit_code, v1};
use serde_json::Value;

use super::{args::Globals, failure::Failure};
use crate::output::{
    escape, term,
    text::{namespace_option, shell_word},
};

/// The known name that is most similar to the given one. `None` if none is similar enough for a
/// typing mistake.
pub(crate) fn nearest<'a>(given: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let allowed = (given.chars().count() / 3).max(1);
    let distance = |name: &str| strsim::osa_distance(&given.to_lowercase(), &name.to_lowercase());
    known.into_iter().map(|name| (distance(name), name)).filter(|(distance, _)| *distance <= allowed).min().map(|(_, name)| name)
}

/// A failure that says that a run has no step with this name.
pub(crate) fn no_step(run: &v1::Run, step: &str) -> Failure {
    let failure = Failure::new(exit_code::NOT_FOUND, format!("run {} has no step `{step}`", run.run_id));
    match nearest(step, run.steps.iter().map(|state| state.step.as_str())) {
        Some(name) => failure.hint(format!("did you mean `{name}`?")),
        None => failure.hint(format!("see `quorus runs describe {}{}` for the steps", run.run_id, namespace_option(&run.namespace))),
    }
}

/// Converts the error of a call for a step. If the step does not exist, the failure suggests a
/// similar name.
pub(crate) async fn of_step(client: &Client, run_id: &str, step: &str, error: Error) -> Failure {
    if error.reason() == "UNKNOWN_STEP"
        && let Ok(run) = client.run_outline(v1::GetRunRequest { run_id: run_id.to_owned(), ..Default::default() }).await
        && let Some(name) = nearest(step, run.steps.iter().map(|state| state.step.as_str()))
    {
        return Failure::from(error).hint(format!("did you mean `{name}`?"));
    }
    error.into()
}

/// Converts the error of a call for a workflow. If the workflow does not exist, the failure
/// suggests a similar name, or explains how to give a file.
pub(crate) async fn of_workflow(client: &Client, workflow: &str, error: Error) -> Failure {
    if error.reason() != "WORKFLOW_NOT_FOUND" {
        return error.into();
    }
    if is_file(workflow) {
        let file = shell_word(workflow);
        return Failure::from(error)
            .hint(format!("files are given with -f: `quorus start -f {file}` runs it, `quorus plan -f {file}` shows it"));
    }
    let request = v1::ListWorkflowsRequest { page_size: 1000, ..Default::default() };
    let page = client.list_workflows(request).await.unwrap_or_default();
    let names: Vec<String> = page.workflows.into_iter().filter_map(|version| Some(version.workflow?.metadata?.name)).collect();
    match nearest(workflow, names.iter().map(String::as_str)) {
        Some(name) => Failure::from(error).hint(format!("did you mean `{name}`?")),
        None => error.into(),
    }
}

/// Warns of keys in the input of a run that are probably misspelt. The schema allows them, so the run has begun without
/// the values that were meant.
pub(crate) async fn check_input(client: &Client, globals: &Globals, run: &v1::Run, input: Option<&v1::Payload>) {
    let input = input.and_then(|input| serde_json::from_slice::<Value>(&input.data).ok());
    let Some(input) = input.filter(|input| input.is_object() && !globals.quiet) else { return };
    let request = v1::GetWorkflowRequest { namespace: run.namespace.clone(), name: run.workflow.clone(), version: run.workflow_version };
    // A person who may start a workflow may not be allowed to read it.
    let version = client.get_workflow(request).await.unwrap_or_default();
    let schema = version.workflow.and_then(|workflow| serde_json::from_str::<Value>(&workflow.spec?.input_schema?.json).ok());
    for warning in misspelt("input", &schema.unwrap_or_default(), &input) {
        term::remark(globals, &escape::first_line(&warning));
    }
}

fn misspelt(path: &str, schema: &Value, value: &Value) -> Vec<String> {
    let (Some(listed), Some(given)) = (schema["properties"].as_object(), value.as_object()) else { return Vec::new() };
    let of_member = |(key, value): (&String, &Value)| match listed.get(key) {
        Some(schema) => misspelt(&format!("{path}.{key}"), schema, value),
        None => {
            let meant = nearest(key, listed.keys().filter(|name| !given.contains_key(*name)).map(String::as_str));
            Vec::from_iter(meant.map(|meant| format!("warning: `input_schema` does not list `{path}.{key}`; did you mean `{meant}`?")))
        }
    };
    given.iter().flat_map(of_member).collect()
}

/// True if the text looks like the name of a YAML or JSON file, or if a file with this name exists.
pub(crate) fn is_file(text: &str) -> bool {
    let path = Path::new(text);
    let extension = path.extension().map(|extension| extension.to_string_lossy().to_lowercase()).unwrap_or_default();
    matches!(extension.as_str(), "yaml" | "yml" | "json") || path.is_file()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_slips_are_near() {
        let known = ["release", "report-daily", "a"];
        assert_eq!(nearest("relaese", known), Some("release"));
        assert_eq!(nearest("Report-Daily", known), Some("report-daily"));
        assert_eq!(nearest("deploy", known), None);
    }

    #[test]
    fn files_are_known_by_their_ending() {
        assert!(is_file("nowhere/release.YAML") && is_file("in.json") && !is_file("release"));
    }

    #[test]
    fn a_key_of_the_input_that_is_close_to_a_missing_one_is_told() {
        use serde_json::json;
        let schema = json!({"properties": {"host": {}, "disk": {"properties": {"threshold": {}}}}});
        let input = json!({"host": "a", "hosts": [], "ticket": 7, "disk": {"treshold": 80}});
        let told = ["warning: `input_schema` does not list `input.disk.treshold`; did you mean `threshold`?"];
        assert_eq!(misspelt("input", &schema, &input), told);
    }
}
