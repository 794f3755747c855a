//! Checks the `with` of a task that runs a command, as the worker will.
//!
//! All findings are warnings: stored definitions must still plan, and a program may serve the type `exec` with a function
//! of its own.

use serde_json::Value;

use crate::plan::{Hint, Problem, did_you_mean};

/// The members of a command's `with`, each with what it takes and what it means.
pub const COMMAND_MEMBERS: [(&str, &str, &str); 9] = [
    (
        "command",
        "a script as a text, or a list of a program and its arguments",
        "Each `${...}` in a script stays a value, and is not executed.",
    ),
    (
        "interpreter",
        "bash, python or sh",
        "What executes the script. `bash` stops at a failed line or pipe, and `sh` at a failed line. Default: `sh`, but it goes on after a failure.",
    ),
    ("env", "a mapping from names to texts or numbers", "Environment variables beside those of the worker."),
    ("stdin", "any value", "The standard input: a text as it is, any other value as JSON."),
    ("workdir", "a text", "The working directory."),
    ("stop_on_error", "true or false", "Whether a shell stops at a failure. Default: true with an `interpreter`."),
    ("allow_truncated", "true or false", "Whether expressions may read output that was cut. Default: false."),
    (
        "files",
        "a mapping with `in` and `out`",
        "The files of other steps that it finds in $QUORUS_IN, and those that it writes to $QUORUS_OUT.",
    ),
    (
        "results",
        "a mapping from names to `{}`, or to mappings with `path`, `json` and `default`",
        "The command writes each to $QUORUS_RESULTS/NAME. Later steps read `steps.ID.output.results.NAME`.",
    ),
];

/// What other tools call these members.
const OTHER_NAMES: [(&str, &[&str]); 7] = [
    ("interpreter", &["shell", "language", "lang", "runtime", "executable"]),
    ("command", &["args", "argv", "cmd", "run", "script", "code", "source", "commands"]),
    ("env", &["environment", "variables"]),
    ("stdin", &["input"]),
    ("workdir", &["cwd", "dir", "working_dir", "working_directory"]),
    ("stop_on_error", &["errexit", "fail_fast", "strict"]),
    ("files", &["artifacts", "inputs", "outputs"]),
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
        match COMMAND_MEMBERS.iter().find(|(known, ..)| known == name) {
            None => {
                has_unknown = true;
                problems
                    .push(warning(&path, "unknown-field", format!("`exec` has no `{name}`, so the step will fail")).with_hint(hint(name)));
            }
            Some((_, takes, _)) if !fits(name, value) => {
                problems.push(warning(&path, "wrong-type", format!("`{name}` takes {takes}, so the step will fail")));
            }
            Some(_) => {}
        }
    }
    if let Some(Value::Object(files)) = members.get("files") {
        problems.extend(files.iter().filter_map(|(name, value)| check_files(&format!("{path}.files.{name}"), name, value)));
        problems.extend(unsorted_parts(&path, members));
    }
    // An unknown member is probably the misspelt `command`.
    if !members.contains_key("command") && !has_unknown {
        problems.push(missing(&path));
    }
    problems.extend(super::script::check(&path, members).filter(|_| !has_unknown));
    problems
}

/// Finds a command that lets the shell sort the files of a loop by their names.
fn unsorted_parts(path: &str, with: &serde_json::Map<String, Value>) -> Option<Problem> {
    let (command, inputs) = (with.get("command")?.as_str()?, with.get("files")?.get("in")?.as_object()?);
    let is_of_loop = |value: &Value| value.as_str().is_some_and(|text| text.ends_with(".output.items}"));
    let (name, _) = inputs.iter().find(|(name, value)| is_of_loop(value) && command.contains(&format!("in/{name}/*")))?;
    let problem = warning(&format!("{path}.files.in.{name}"), "unsorted-parts", format!("`in/{name}/*` has item 10 before item 2"));
    Some(problem.with_hint(format!("write the name as \"{name}/*\"; then all numbers have the same length")))
}

/// Checks a member of `files`.
fn check_files(path: &str, member: &str, value: &Value) -> Option<Problem> {
    let wrong = |what: &str| Some(warning(path, "wrong-type", format!("{what}, so the step will fail")));
    let names: Vec<&str> = match (member, value) {
        ("in" | "out", _) if is_computed(value) || value.is_null() => return None,
        ("in", Value::Object(files))
            if files.values().all(|file| is_computed(file) || file.is_object() || file.is_array() || file.is_null()) =>
        {
            let has_star = |(_, each): &(&str, &str)| each.matches('*').count() == 1 && !each.contains('/');
            files.keys().map(|name| name.split_once('/').filter(has_star).map_or(name.as_str(), |(folder, _)| folder)).collect()
        }
        ("in", _) => return wrong("`in` takes a mapping from names to files of other steps, such as `${steps.build.output.files.app}`"),
        ("out", Value::Array(names)) if names.iter().all(Value::is_string) => names.iter().filter_map(Value::as_str).collect(),
        ("out", _) => return wrong("`out` takes a list of names"),
        _ => {
            let problem = warning(path, "unknown-field", format!("`files` has no `{member}`, so the step will fail"));
            return Some(problem.with_hint("it has in, out"));
        }
    };
    let is_path = |name: &&str| !name.contains("${") && (matches!(*name, "" | "." | "..") || name.contains('/'));
    wrong(&format!("`{member}` takes names, but `{}` is a path", names.into_iter().find(is_path)?))
}

pub(super) fn warning(path: &str, code: &'static str, message: impl Into<String>) -> Problem {
    Problem::error(path, code, message).as_warning()
}

fn hint(name: &str) -> Hint {
    let names = COMMAND_MEMBERS.map(|(name, ..)| name);
    let other = OTHER_NAMES.iter().find(|(_, others)| others.contains(&name)).map(|(meant, _)| Hint::meant(meant));
    other.or_else(|| did_you_mean(name, names)).unwrap_or_else(|| format!("it has {}", names.join(", ")).into())
}

/// True if the type of a value may be known only when the step runs.
pub(super) fn is_computed(value: &Value) -> bool {
    value.as_str().is_some_and(|text| text.starts_with("${") && text.ends_with('}'))
}

fn is_result(name: &str, result: &Value) -> bool {
    let fits = |(member, value): (&String, &Value)| match member.as_str() {
        "path" => value.is_string(),
        "json" => value.is_boolean() || is_computed(value),
        other => other == "default",
    };
    let is_name = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
    is_name && (result.is_null() || is_computed(result) || result.as_object().is_some_and(|members| members.iter().all(fits)))
}

fn fits(name: &str, value: &Value) -> bool {
    let is_scalar = |value: &Value| !value.is_array() && !value.is_object();
    match (name, value) {
        _ if is_computed(value) => true,
        ("command", Value::Array(words)) => !words.is_empty() && words.iter().all(|word| is_scalar(word) && !word.is_null()),
        ("interpreter", _) => value.is_null() || ["bash", "python", "sh"].iter().any(|name| value == name),
        ("env", Value::Object(variables)) => variables.values().all(is_scalar),
        ("command" | "workdir", Value::String(_)) | ("workdir", Value::Null) | ("stdin", _) => true,
        ("stop_on_error" | "allow_truncated", Value::Bool(_)) | ("files", Value::Object(_) | Value::Null) | ("results", Value::Null) => {
            true
        }
        ("results", Value::Object(results)) => results.iter().all(|(name, result)| is_result(name, result)),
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
            (json!({"command": "a", "files": ["a"]}), "s.with.files wrong-type"),
            (json!({"command": "a", "files": {"outputs": ["a"]}}), "s.with.files.outputs unknown-field"),
            (json!({"command": "a", "files": {"out": "a"}}), "s.with.files.out wrong-type"),
            (json!({"command": "a", "files": {"out": ["../a"]}}), "s.with.files.out wrong-type"),
            (json!({"command": "cat in/a/*", "files": {"in": {"a": "${steps.e.output.items}"}}}), "s.with.files.in.a unsorted-parts"),
            (json!({"command": "a", "files": {"in": {"a": "/data/a.csv"}}}), "s.with.files.in wrong-type"),
            (json!({"command": ["bash", "-c", "a; b"], "stop_on_error": true}), "s.with.stop_on_error no-effect"),
        ] {
            assert_eq!(found(&with), [expected], "{with}");
        }
        assert_eq!(check("s", None)[0].code, "missing-command");
        assert_eq!(["comand", "cwd"].map(|name| hint(name).text), ["did you mean `command`?", "did you mean `workdir`?"]);
    }

    #[test]
    fn what_may_work_is_left_alone() {
        let full = json!({"command": "a", "env": {"A": 1, "B": null}, "stdin": [1], "workdir": "/", "stop_on_error": true});
        let files = json!({"command": "a", "files": {"in": {"a": "${input.a}", "b/*.csv": ["${input.b}"], "c": null}, "out": ["a.csv", "${input.n / 2}"]}});
        for with in
            [full, files, json!("${input.with}"), json!({"command": ["a", 1], "env": "${input.env}", "allow_truncated": "${input.all}"})]
        {
            assert!(found(&with).is_empty(), "{with}");
        }
    }
}
