//! Checks the `with` of a task that runs a command, as the worker will.
//!
//! All findings are warnings: stored definitions must still plan, and a program may serve the type `exec` with a function
//! of its own.

use serde_json::Value;

use crate::plan::{Problem, did_you_mean};

/// The members of `with`, each with what it takes.
const MEMBERS: [(&str, &str); 6] = [
    ("command", "a text for the shell, or a list of a program and its arguments"),
    ("env", "a mapping from names to texts or numbers"),
    ("stdin", "any value"),
    ("workdir", "a text"),
    ("stop_on_error", "true or false"),
    ("allow_truncated", "true or false"),
];

/// What other tools call these members.
const OTHER_NAMES: [(&str, &[&str]); 5] = [
    ("command", &["args", "argv", "cmd", "run", "script"]),
    ("env", &["environment", "variables"]),
    ("stdin", &["input"]),
    ("workdir", &["cwd", "dir", "working_dir", "working_directory"]),
    ("stop_on_error", &["errexit", "fail_fast", "strict"]),
];

/// Finds what the worker would refuse. `step` is the path of the step.
pub(super) fn check(step: &str, with: Option<&Value>) -> Vec<Problem> {
    let path = format!("{step}.with");
    let missing = |path: &str| {
        warning(path, "missing-command", "a task of type `exec` needs a `command`").with_hint("write `with: {command: \"...\"}`")
    };
    let members = match with {
        Some(Value::Object(members)) => members,
        Some(with) if is_computed(with) => return Vec::new(),
        Some(_) => return vec![missing(&path)],
        None => return vec![missing(&format!("{step}.task.type"))],
    };
    let mut problems = Vec::new();
    let mut has_unknown = false;
    for (name, value) in members {
        let path = format!("{path}.{name}");
        match MEMBERS.iter().find(|(known, _)| known == name) {
            None => {
                has_unknown = true;
                problems
                    .push(warning(&path, "unknown-field", format!("`exec` has no `{name}`, so the step will fail")).with_hint(hint(name)));
            }
            Some((_, takes)) if !fits(name, value) => {
                problems.push(warning(&path, "wrong-type", format!("`{name}` takes {takes}, so the step will fail")));
            }
            Some(_) => {}
        }
    }
    match members.get("command") {
        // An unknown member is probably the misspelt `command`.
        None if !has_unknown => problems.push(missing(&path)),
        Some(Value::Array(_)) if members.get("stop_on_error") == Some(&Value::Bool(true)) => {
            let problem =
                warning(&format!("{path}.stop_on_error"), "no-effect", "`stop_on_error` has no effect on a list, which no shell executes");
            problems.push(problem.with_hint("write `command` as a text, or give the shell in the list the option `-e`"));
        }
        _ => {}
    }
    problems
}

fn warning(path: &str, code: &'static str, message: impl Into<String>) -> Problem {
    Problem::error(path, code, message).as_warning()
}

fn hint(name: &str) -> String {
    let names = MEMBERS.map(|(name, _)| name);
    let other = OTHER_NAMES.iter().find(|(_, others)| others.contains(&name)).map(|(meant, _)| format!("did you mean `{meant}`?"));
    other.or_else(|| did_you_mean(name, names)).unwrap_or_else(|| format!("it has {}", names.join(", ")))
}

/// True if the type of a value may be known only when the step runs.
fn is_computed(value: &Value) -> bool {
    value.as_str().is_some_and(|text| text.starts_with("${") && text.ends_with('}'))
}

fn fits(name: &str, value: &Value) -> bool {
    let is_scalar = |value: &Value| !value.is_array() && !value.is_object();
    match (name, value) {
        _ if is_computed(value) => true,
        ("command", Value::Array(words)) => !words.is_empty() && words.iter().all(|word| is_scalar(word) && !word.is_null()),
        ("env", Value::Object(variables)) => variables.values().all(is_scalar),
        ("command" | "workdir", Value::String(_)) | ("workdir", Value::Null) | ("stdin", _) => true,
        ("stop_on_error" | "allow_truncated", Value::Bool(_)) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn found(with: &Value) -> Vec<String> {
        check("s", Some(with)).into_iter().map(|problem| format!("{} {}", problem.path, problem.code)).collect()
    }

    #[test]
    fn what_the_worker_would_refuse_is_found() {
        for (with, expected) in [
            (json!({"comand": "echo hi"}), "s.with.comand unknown-field"),
            (json!({"env": {}}), "s.with missing-command"),
            (json!("echo hi"), "s.with missing-command"),
            (json!({"command": []}), "s.with.command wrong-type"),
            (json!({"command": ["a", ["b"]]}), "s.with.command wrong-type"),
            (json!({"command": "a", "env": ["A=1"]}), "s.with.env wrong-type"),
            (json!({"command": "a", "stop_on_error": "yes"}), "s.with.stop_on_error wrong-type"),
            (json!({"command": ["bash", "-c", "a; b"], "stop_on_error": true}), "s.with.stop_on_error no-effect"),
        ] {
            assert_eq!(found(&with), [expected], "{with}");
        }
        assert_eq!(check("s", None)[0].code, "missing-command");
        assert_eq!(["comand", "cwd"].map(hint), ["did you mean `command`?", "did you mean `workdir`?"]);
    }

    #[test]
    fn what_may_work_is_left_alone() {
        let full = json!({"command": "a", "env": {"A": 1, "B": null}, "stdin": [1], "workdir": "/", "stop_on_error": true});
        for with in [full, json!("${input.with}"), json!({"command": ["a", 1], "env": "${input.env}", "allow_truncated": "${input.all}"})] {
            assert!(found(&with).is_empty(), "{with}");
        }
    }
}
