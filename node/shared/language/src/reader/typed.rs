//! Reads definitions of kinds other than workflows, such as schedules and triggers, with the same
//! reader.
//!
//! The descriptor of the message gives the names and types of fields. The owner of the message
//! checks their meaning.

use prost_reflect::prost::{Message, Name};

use crate::{
    diagnostics::diagnostic::Diagnostic,
    language::schema,
    reader::read::{Read, read_message},
    workflow::{engine::Problem, header::API_VERSION},
};

/// Reads a text with one definition of a kind. `name` is the name of the text in messages, such as
/// that of the file.
///
/// # Errors
/// Returns all errors and warnings in the order of the text.
pub fn read_resource<M: Message + Name + Default>(text: &str, name: &str, kind: &str) -> Result<M, Vec<Diagnostic>> {
    let Some(descriptor) = schema::by_full_name(&M::full_name()) else {
        // This happens only for a message that is not part of the API.
        return Err(Vec::new());
    };
    let (message, read) = read_message(text, name, &descriptor, kind);
    match message.and_then(|message| message.transcode_to().ok()) {
        Some(message) if !read.diagnostics.iter().any(Diagnostic::is_error) => Ok(message),
        _ => Err(read.into_diagnostics()),
    }
}

/// Finds the positions of problems that were found elsewhere, for example by a node, in the text of
/// the definition.
pub fn place(text: &str, name: &str, kind: &str, problems: &[Problem]) -> Vec<Diagnostic> {
    let Some(descriptor) = schema::of_kind(kind).or_else(|| schema::message(kind)) else { return Vec::new() };
    let (_, read): (_, Read) = read_message(text, name, &descriptor, kind);
    problems.iter().map(|problem| read.locate(problem)).collect()
}

/// Reports that two definitions have the same name. `first` and `second` are the texts with their
/// names, and may be the same file.
pub fn defined_twice(kind: &str, definition: &str, first: (&str, &str), second: (&str, &str)) -> Vec<Diagnostic> {
    let message = format!("{} `{definition}` is defined twice", kind.to_lowercase());
    let problem = Problem::error("metadata.name", "defined-twice", message);
    let place = |(text, name): (&str, &str), problem| place(text, name, kind, &[problem]);
    let lines: String = place(first, problem.clone())
        .into_iter()
        .map(|found| format!("the first one stands in {}, line {}", found.source, found.line))
        .collect();
    place(second, problem.with_hint(lines))
}

/// Checks `api_version` and `kind`.
pub(crate) fn check_kind(api_version: &str, kind: &str, expected: &str) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (path, value, expected) in [("api_version", api_version, API_VERSION), ("kind", kind, expected)] {
        if value.is_empty() {
            let problem = Problem::error(path, "missing-field", format!("`{path}` is missing"));
            problems.push(problem.with_hint(format!("add `{path}: {expected}`")));
        } else if value != expected {
            let problem = Problem::error(path, "wrong-value", format!("`{path}` is `{value}`, expected `{expected}`"));
            problems.push(problem.with_hint(format!("write `{path}: {expected}`")));
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{Schedule, schedule_spec::When};

    use super::*;

    const NIGHTLY: &str = "api_version: quorus/v1
kind: Schedule
metadata: {name: nightly}
spec:
  every: 15m
  overlap: buffer_one
  run: {workflow: report, input: {day: \"${schedule.scheduled_at}\"}}
";

    #[test]
    fn a_schedule_is_read_in_the_form_of_workflows() {
        let schedule: Schedule = read_resource(NIGHTLY, "s.yaml", "Schedule").unwrap();
        let spec = schedule.spec.unwrap();
        assert!(matches!(spec.when, Some(When::Every(duration)) if duration.seconds == 900));
        assert_eq!(spec.run.unwrap().input.unwrap().json, r#"{"day":"${schedule.scheduled_at}"}"#);
    }

    #[test]
    fn mistakes_are_placed_and_hinted_at() {
        let text = NIGHTLY
            .replace("overlap: buffer_one", "overlap: bufer_one")
            .replace("every", "evry")
            .replace("kind: Schedule", "kind: Workflow");
        let found = read_resource::<Schedule>(&text, "s.yaml", "Schedule").unwrap_err();
        let told: Vec<_> = found.iter().map(ToString::to_string).collect();
        assert_eq!(
            told,
            [
                "s.yaml:2:7: error[wrong-value]: `kind` is `Workflow`, expected `Schedule`",
                "s.yaml:5:3: error[unknown-field]: unknown field `evry` in `spec`",
                "s.yaml:6:12: error[unknown-value]: `spec.overlap` can't be the text \"bufer_one\"",
            ]
        );
        let document =
            read_resource::<Schedule>("api_version: quorus/v1\nkind: Schedule\nmetdata: {}\n", "s.yaml", "Schedule").unwrap_err();
        assert_eq!(document[0].message, "unknown field `metdata` in the schedule");
    }

    #[test]
    fn a_name_that_is_given_twice_is_shown_at_both_places() {
        let second = format!("\n\n---\n{NIGHTLY}");
        let found = defined_twice("Schedule", "nightly", (NIGHTLY, "a.yaml"), (&second, "b.yaml"));
        assert_eq!(found[0].to_string(), "b.yaml:6:18: error[defined-twice]: schedule `nightly` is defined twice");
        assert_eq!(found[0].hint, "the first one stands in a.yaml, line 3");
    }

    #[test]
    fn what_a_node_found_is_placed_in_the_text() {
        let placed = place(NIGHTLY, "s.yaml", "Schedule", &[Problem::error("spec.run.workflow", "x", "is unknown")]);
        assert_eq!((placed[0].line, placed[0].column), (7, 19));
    }
}
