//! Checks the `with` of a task that runs a command in the container of an image, as the worker will.
//!
//! All findings are warnings, for the reasons in [`super::command`].

use serde_json::{Map, Value};

use super::command::{self, is_computed, warning};
use crate::plan::{Hint, Problem, did_you_mean};

/// The members that are as in a task of type `exec`.
const SHARED: [&str; 8] = ["command", "interpreter", "env", "workdir", "stop_on_error", "allow_truncated", "files", "results"];
/// The other members, each with what it takes.
const OWN: [(&str, &str); 7] = [
    ("image", "the name of an image, such as `debian:12`"),
    ("args", "a list of texts or numbers"),
    ("expand", "a list of names of variables"),
    ("cpu", "a number of cores, such as 2, 0.5 or `500m`, or `request` and `limit` with such numbers"),
    ("memory", "a size of at least 6MiB, such as `512MiB` or `2GiB`, or `request` and `limit` with such sizes"),
    ("profiles", "a list of names, or of mappings with `name` and `with`"),
    ("volume", "an absolute path, such as `/work`"),
];
/// Members of other tools that only the operator of a worker may set.
const OF_OPERATOR: [&str; 9] =
    ["volumes", "mounts", "privileged", "user", "network", "ports", "gpus", "service_account", "security_context"];

/// A container has no stdin. The commands of shipped templates get theirs in this variable, as JSON.
pub const STDIN_VARIABLE: &str = "QUORUS_STDIN";

/// Docker refuses less memory.
const MEMORY_BYTES_MIN: u64 = 6 << 20;
const MEMORY_UNITS: [(&str, u64); 6] =
    [("Ki", 1 << 10), ("Mi", 1 << 20), ("Gi", 1 << 30), ("k", 1_000), ("M", 1_000_000), ("G", 1_000_000_000)];

/// Reads the `memory` of a container, in bytes: `512MiB`, `1.5GB`, or `2Gi` as in Kubernetes.
pub fn container_memory(text: &str) -> Option<u64> {
    let text = text.trim().strip_suffix('B').unwrap_or(text.trim());
    let (number, factor) = MEMORY_UNITS.iter().find_map(|(unit, factor)| Some((text.strip_suffix(unit)?, *factor)))?;
    scaled(number, factor).filter(|bytes| *bytes >= MEMORY_BYTES_MIN)
}

/// Reads the `cpu` of a container, in thousandths of a core: `2`, `0.5`, or `500m` as in Kubernetes.
pub fn container_cpu(text: &str) -> Option<u64> {
    let text = text.trim();
    // The kernel has no smaller share than a hundredth.
    text.strip_suffix('m').map_or_else(|| scaled(text, 1_000), |number| scaled(number, 1)).filter(|millis| *millis >= 10)
}

fn scaled(number: &str, factor: u64) -> Option<u64> {
    let number = number.trim_end();
    let is_plain = number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let value = number.parse::<f64>().ok().filter(|_| is_plain)? * factor as f64;
    (value < 1e18).then(|| value.round() as u64)
}

/// Finds what the worker would refuse. `step` is the path of the step.
pub(super) fn check(step: &str, with: Option<&Value>) -> Vec<Problem> {
    let path = format!("{step}.with");
    let missing = |path: &str| {
        warning(path, "missing-image", "a task of type `quorus.container` needs an `image`").with_hint("write `with: {image: \"...\"}`")
    };
    let members = match with {
        Some(Value::Object(members)) => members,
        Some(with) if is_computed(with) => return Vec::new(),
        Some(_) => return vec![missing(&path)],
        None => return vec![missing(&format!("{step}.task.type"))],
    };
    let (mut shared, others): (Map<_, _>, Map<_, _>) = members.clone().into_iter().partition(|(name, _)| SHARED.contains(&name.as_str()));
    let mut take = |member: &str, name: &str| shared.get_mut(member)?.as_object_mut()?.shift_remove(name);
    let (paths, _) = (take("files", "paths"), take("env", STDIN_VARIABLE));
    let mut problems = command::check(step, Some(&Value::Object(shared)));
    problems.extend(paths.iter().flat_map(|paths| check_paths(&format!("{path}.files.paths"), paths, &members["files"])));
    // An image has a command of its own.
    problems.retain(|problem| problem.code != "missing-command");
    let mut has_unknown = false;
    for (name, value) in &others {
        let path = format!("{path}.{name}");
        match OWN.iter().find(|(known, _)| known == name) {
            None => {
                has_unknown = true;
                let message = format!("`quorus.container` has no `{name}`, so the step will fail");
                problems.push(warning(&path, "unknown-field", message).with_hint(hint(name)));
            }
            Some((_, takes)) if !fits(name, value) => {
                problems.push(warning(&path, "wrong-type", format!("`{name}` takes {takes}, so the step will fail")));
            }
            Some(_) => {}
        }
    }
    if !members.contains_key("image") && !has_unknown {
        problems.push(missing(&path));
    }
    for (name, result) in members.get("results").and_then(Value::as_object).into_iter().flatten() {
        if result["path"].as_str().is_some_and(|file| !file.contains("${") && file.strip_prefix('/').is_none_or(|rest| !rest.contains('/')))
        {
            let message = "in a container, `path` must be absolute and in a folder, such as /tmp/version, so the step will fail";
            let problem = warning(&format!("{path}.results.{name}.path"), "wrong-type", message);
            problems.push(problem.with_hint(format!("leave it out, and write the file $QUORUS_RESULTS/{name}")));
        }
    }
    let is_script = members.get("command").is_some_and(|command| command.is_string() && !is_computed(command));
    if is_script && members.contains_key("args") {
        let message = "a `command` that is a text has no `args`, so the step will fail";
        problems.push(warning(&format!("{path}.args"), "wrong-type", message).with_hint("write `command` as a list"));
    }
    problems
}

/// Checks the member `paths` of `files`.
fn check_paths(path: &str, paths: &Value, files: &Value) -> Vec<Problem> {
    let wrong = |path: &str, what: String| warning(path, "wrong-type", format!("{what}, so the step will fail"));
    let Some(paths) = paths.as_object() else {
        let what = "`paths` takes a mapping from the names of files to absolute paths";
        return Vec::from_iter((!is_computed(paths) && !paths.is_null()).then(|| wrong(path, what.to_owned())));
    };
    let (inputs, outputs) = (files["in"].as_object().into_iter().flat_map(Map::keys), files["out"].as_array().into_iter().flatten());
    let names: Vec<&str> = inputs.map(String::as_str).chain(outputs.filter_map(Value::as_str)).collect();
    let are_known = !is_computed(&files["in"]) && !is_computed(&files["out"]) && names.iter().all(|name| !name.contains(['*', '?', '$']));
    let check = |(name, place): (&String, &Value)| {
        let path = format!("{path}.{name}");
        if are_known && !names.contains(&name.as_str()) {
            return Some(wrong(&path, format!("neither `in` nor `out` has `{name}`")));
        }
        let is_path = place.as_str().is_some_and(|place| place.starts_with(['/', '$']));
        (!is_path).then(|| wrong(&path, format!("`{name}` takes an absolute path, such as /src")))
    };
    paths.iter().filter_map(check).collect()
}

fn is_profile(value: &Value) -> bool {
    match value {
        Value::String(_) | Value::Null => true,
        Value::Array(profiles) => profiles.iter().all(is_profile),
        Value::Object(members) => {
            let has_values = value["with"].is_object() || value["with"].is_null() || is_computed(&value["with"]);
            value["name"].is_string() && has_values && members.keys().all(|member| member == "name" || member == "with")
        }
        Value::Bool(_) | Value::Number(_) => false,
    }
}

fn hint(name: &str) -> Hint {
    let names = || OWN.iter().map(|(name, _)| *name).chain(SHARED);
    match name {
        "resources" | "limits" | "requests" => "write `cpu` and `memory`".into(),
        "entrypoint" | "script" | "run" | "cmd" => Hint::meant("command"),
        "shell" | "language" => Hint::meant("interpreter"),
        "stdin" => "hand data over with `env` or `files`".into(),
        _ if OF_OPERATOR.contains(&name) => "the operator of the worker offers that in a profile; name it in `profiles`".into(),
        _ => did_you_mean(name, names()).unwrap_or_else(|| format!("it has {}", names().collect::<Vec<_>>().join(", ")).into()),
    }
}

fn fits(name: &str, value: &Value) -> bool {
    match (name, value) {
        _ if is_computed(value) => true,
        ("image" | "cpu" | "memory", Value::String(text)) if text.contains("${") => true,
        ("image", Value::String(image)) => !image.is_empty(),
        ("args", Value::Array(words)) => words.iter().all(|word| word.is_string() || word.is_number() || word.is_boolean()),
        ("cpu", Value::String(text)) => container_cpu(text).is_some(),
        ("cpu", Value::Number(number)) => container_cpu(&number.to_string()).is_some(),
        ("memory", Value::String(text)) => container_memory(text).is_some(),
        ("cpu" | "memory", Value::Object(parts)) => {
            parts.iter().all(|(part, value)| matches!(part.as_str(), "request" | "limit") && !value.is_object() && fits(name, value))
        }
        ("expand", Value::Array(names)) => names.iter().all(Value::is_string),
        ("profiles", Value::Array(_)) => is_profile(value),
        ("volume", Value::String(path)) => path.starts_with(['/', '$']),
        ("args" | "expand" | "cpu" | "memory" | "profiles" | "volume", Value::Null) => true,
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
    fn what_a_worker_for_containers_would_refuse_is_found() {
        for (with, expected) in [
            (json!({"command": "a"}), "s.with missing-image"),
            (json!({"imgae": "a"}), "s.with.imgae unknown-field"),
            (json!({"image": "a", "privileged": true}), "s.with.privileged unknown-field"),
            (json!({"image": "a", "memory": 512}), "s.with.memory wrong-type"),
            (json!({"image": "a", "cpu": "two"}), "s.with.cpu wrong-type"),
            (json!({"image": "a", "env": ["A=1"]}), "s.with.env wrong-type"),
            (json!({"image": "a", "command": "a", "args": ["b"]}), "s.with.args wrong-type"),
            (json!({"image": "a", "profiles": [{"name": "b", "claim": "c"}]}), "s.with.profiles wrong-type"),
            (json!({"image": "a", "files": {"out": ["b"], "paths": {"c": "/out/c"}}}), "s.with.files.paths.c wrong-type"),
            (json!({"image": "a", "files": {"out": ["b"], "paths": {"b": "out/b"}}}), "s.with.files.paths.b wrong-type"),
            (json!({"image": "a", "results": {"b": {"path": "/b"}}}), "s.with.results.b.path wrong-type"),
        ] {
            assert_eq!(found(&with), [expected], "{with}");
        }
        let full = json!({"image": "a:${input.tag}", "command": ["a"], "args": [1], "cpu": 0.5, "memory": "${input.gib}GiB"});
        let placed = json!({"image": "a", "files": {"out": ["b"], "paths": {"b": "/out/b"}}, "profiles": ["c", {"name": "d", "with": {}}]});
        for with in [full, placed, json!({"image": "a"}), json!("${input.with}")] {
            assert!(found(&with).is_empty(), "{with}");
        }
    }

    #[test]
    fn resources_of_containers_are_read_in_both_spellings() {
        assert_eq!(["512MiB", "512Mi", "0.5 GiB"].map(container_memory), [Some(512 << 20); 3]);
        assert_eq!(container_memory("2GB"), Some(2_000_000_000));
        assert_eq!(["512", "512m", "1MiB", "-1GiB", "1e3MiB", "GiB", "99999999999999GiB"].map(container_memory), [None; 7]);
        assert_eq!(["0.5", "500m"].map(container_cpu), [Some(500); 2]);
        assert_eq!(["0", "-1", "inf", "", "1m"].map(container_cpu), [None; 5]);
    }

    #[test]
    fn a_type_named_container_stays_one_of_its_user() {
        let planned = |task_type: &str| {
            let kind = Some(crate::Kind::Task(crate::TaskDefinition { task_type: task_type.into(), ..Default::default() }));
            let steps = vec![crate::StepDefinition { id: "s".into(), kind, ..Default::default() }];
            let plan = crate::plan(&crate::Definition { name: "w".into(), steps, ..Default::default() }).unwrap();
            plan.steps[0].kind.is_command()
        };
        assert_eq!([planned("container"), planned("quorus.container")], [false, true]);
    }
}
