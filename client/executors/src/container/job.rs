//! What to run for a task: its input, checked against the rules of the operator. The same for containers and pods.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorus_engine::{STDIN_VARIABLE, container_cpu, container_memory};
use quorus_proto::v1::Task;
use quorus_sdk::TaskError;
use serde::Deserialize;
use serde_json::Value;

use super::images::{ImagePattern, is_image};
use super::paths::{Paths, is_below};
use super::profiles::Wanted;
use super::volumes::{NAMESPACE_LABEL, RUN_ID_LABEL, RUN_LABEL, STEP_LABEL};
use crate::results::{self, Results};
use crate::{
    exec::CommandLine,
    files::{Files, IN, OUT},
    script::{self, Interpreter},
};

/// The folder in the container that has `in` and `out`.
pub(super) const FOLDER: &str = "/quorus";
/// The folder in the container for the results that name no path.
pub(super) const RESULTS_FOLDER: &str = "/quorus/results";
pub(super) const TMP: &str = "/tmp";
/// The label with the idempotency key of the step.
pub(super) const KEY_LABEL: &str = "quorus/key";
/// The label with the token of the attempt that a container belongs to.
pub(super) const TOKEN_LABEL: &str = "quorus/token";

/// Linux limits each argument and each variable to 128 KiB.
const WORD_BYTES_MAX: usize = 128 * 1024;
/// Characters of the step's name in that of its container. The name of a pod is its host name, which has at most 63.
const STEP_CHARS: usize = 23;

/// What the operator of a worker allows.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// The images that steps may use.
    pub images: Vec<ImagePattern>,
    /// Limit and default of `cpu`, in thousandths of a core.
    pub cpu_max: Option<u64>,
    /// Limit and default of `memory`, in bytes.
    pub memory_max: Option<u64>,
}

/// The `with` of a step.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Input {
    image: String,
    command: Option<CommandLine>,
    args: Option<Vec<Value>>,
    expand: Option<Vec<String>>,
    #[serde(default)]
    env: BTreeMap<String, Value>,
    workdir: Option<String>,
    cpu: Option<Value>,
    memory: Option<Value>,
    files: Option<Value>,
    #[serde(default)]
    results: Results,
    profiles: Option<Vec<Value>>,
    volume: Option<String>,
    interpreter: Option<Interpreter>,
    stop_on_error: Option<bool>,
    #[serde(default)]
    allow_truncated: bool,
}

/// What a container runs. It has no `Debug`, because `env` has the values of secrets.
#[derive(Default)]
pub(super) struct Job {
    /// The same for all attempts of the step.
    pub(super) name: String,
    pub(super) key: String,
    pub(super) token: u64,
    /// Run and step, for people who look at the container.
    pub(super) about: BTreeMap<&'static str, String>,
    pub(super) image: String,
    /// Replaces the entry point of the image, unless it is empty.
    pub(super) command: Vec<String>,
    pub(super) args: Vec<String>,
    /// The variables that Kubernetes puts in place of `$(NAME)` in these words.
    pub(super) expand: Vec<String>,
    pub(super) env: BTreeMap<String, String>,
    pub(super) workdir: Option<String>,
    /// The limit, in thousandths of a core.
    pub(super) cpu: Option<u64>,
    /// The limit, in bytes.
    pub(super) memory: Option<u64>,
    /// What is reserved, if that is not the limit.
    pub(super) cpu_request: Option<u64>,
    pub(super) memory_request: Option<u64>,
    /// False if the step names no limit. Then the limit is the worker's maximum, if it has one.
    pub(super) names_cpu_limit: bool,
    pub(super) names_memory_limit: bool,
    pub(super) results: Results,
    pub(super) profiles: Vec<Wanted>,
    /// Where the volume of the run is mounted.
    pub(super) volume: Option<String>,
    pub(super) files: Files,
    pub(super) paths: Paths,
    /// True if the container gets `in/` and `out/`, even if they stay empty.
    pub(super) has_folder: bool,
    pub(super) allows_cut: bool,
}

/// What the operator sets for `cpu` or `memory`, in the units of a [`Job`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Amounts {
    pub(super) request: Option<u64>,
    pub(super) limit: Option<u64>,
}

impl Job {
    /// Checks the input. `has_secret` is true for a text with the value of a secret in it.
    pub(super) fn new(task: &Task, input: Input, rules: &Rules, has_secret: &dyn Fn(&str) -> bool) -> Result<Self, TaskError> {
        check_image(&input.image, rules)?;
        let mut env = environment(task, &input)?;
        let args = words("args", input.args.as_deref().unwrap_or_default(), has_secret)?;
        let command = match input.command {
            None => Vec::new(),
            Some(CommandLine::Argv(list)) if list.first().is_none_or(|program| *program == "") => {
                return Err(TaskError::invalid_input("`command` is empty"));
            }
            Some(CommandLine::Argv(list)) => words("command", &list, has_secret)?,
            Some(CommandLine::Shell(_)) if input.args.is_some() => {
                return Err(TaskError::invalid_input("a `command` that is a text has no `args`; write it as a list"));
            }
            Some(CommandLine::Shell(text)) => {
                let script = script::invocation(&text, input.interpreter, input.stop_on_error, has_secret(&text));
                let script = script.map_err(TaskError::invalid_input)?;
                script.words.iter().chain(&script.variable).try_for_each(|word| check_word("command", word))?;
                env.extend(script.variable.map(|text| (script::VARIABLE.to_owned(), text)));
                script.words
            }
        };
        if input.workdir.as_ref().is_some_and(|workdir| !workdir.starts_with('/')) {
            return Err(TaskError::invalid_input("`workdir` must be an absolute path in the container"));
        }
        let is_mount_path =
            |path: &String| is_below(Path::new(path), "/") && !Path::new(path).starts_with(FOLDER) && !path.contains([':', ',']);
        if !input.volume.iter().all(is_mount_path) {
            return Err(TaskError::invalid_input(format!(
                "`volume` must be an absolute path outside of {FOLDER}, such as /work, without `:` and `,`"
            )));
        }
        let (has_folder, results) = (input.files.is_some(), input.results.paths(Path::new(RESULTS_FOLDER)));
        let (files, paths) = Paths::read(input.files.unwrap_or_default(), results, input.volume.as_deref())?;
        let profiles = Wanted::all(input.profiles)?;
        if let Some(profile) = profiles.iter().find(|profile| profile.with.values().filter_map(Value::as_str).any(has_secret)) {
            let why = "has a secret, which all who list containers could read: hand it over with `env`";
            return Err(TaskError::invalid_input(format!("the `with` of the profile `{}` {why}", profile.name)));
        }
        let (cpu_request, cpu) =
            resource("cpu", input.cpu.as_ref(), (container_cpu, cores), rules.cpu_max, "a number of cores, such as 2 or 0.5")?;
        let (memory_request, memory) = resource(
            "memory",
            input.memory.as_ref(),
            (container_memory, mebibytes),
            rules.memory_max,
            "a size of at least 6MiB, such as 512MiB",
        )?;
        Ok(Self {
            name: name(&task.step, &task.idempotency_key),
            key: task.idempotency_key.clone(),
            token: task.token,
            about: [(NAMESPACE_LABEL, &task.namespace), (RUN_ID_LABEL, &task.run_id), (RUN_LABEL, &task.run_uid), (STEP_LABEL, &task.step)]
                .map(|(label, value)| (label, value.clone()))
                .into(),
            image: input.image,
            command,
            args,
            expand: input.expand.unwrap_or_default(),
            env,
            workdir: input.workdir,
            cpu,
            memory,
            cpu_request,
            memory_request,
            names_cpu_limit: names_limit(input.cpu.as_ref()),
            names_memory_limit: names_limit(input.memory.as_ref()),
            results: input.results,
            profiles,
            volume: input.volume,
            has_folder,
            files,
            paths,
            allows_cut: input.allow_truncated,
        })
    }

    /// Where the job only has the worker's maximum, takes the smaller amounts that the operator has set for its container.
    pub(super) fn lower_defaults(&mut self, cpu: Amounts, memory: Amounts) {
        for (is_named, request, limit, set) in [
            (self.names_cpu_limit, &mut self.cpu_request, &mut self.cpu, cpu),
            (self.names_memory_limit, &mut self.memory_request, &mut self.memory, memory),
        ] {
            let Some(limit) = limit.as_mut().filter(|_| !is_named) else { continue };
            // A limit of 0 means none. A limit below the step's own request would be refused.
            *limit = set.limit.filter(|smaller| (request.unwrap_or(1)..*limit).contains(smaller)).unwrap_or(*limit);
            *request = request.or(set.request.filter(|request| request <= limit));
        }
    }

    /// The file of each result, in the container.
    pub(super) fn result_paths(&self) -> BTreeMap<String, PathBuf> {
        self.results.paths(Path::new(RESULTS_FOLDER))
    }

    /// The same for all steps of the run.
    pub(super) fn volume_name(&self) -> String {
        format!("quorus-{}", self.about.get(RUN_LABEL).map_or("", String::as_str))
    }

    /// The labels of the run's volume.
    pub(super) fn about_run(&self) -> BTreeMap<&str, &str> {
        self.about.iter().filter(|(label, _)| **label != STEP_LABEL).map(|(label, value)| (*label, value.as_str())).collect()
    }

    /// A name that no other attempt has.
    pub(super) fn attempt_name(&self) -> String {
        format!("{}-{}", self.name, self.token)
    }
}

/// Thousandths of a core as a number of cores.
pub(super) fn cores(millis: u64) -> String {
    (millis as f64 / 1000.0).to_string()
}

pub(super) fn mebibytes(bytes: u64) -> String {
    format!("{}MiB", bytes.div_ceil(1 << 20))
}

fn name(step: &str, key: &str) -> String {
    let words: Vec<_> = step.split(|char: char| !char.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    let step = words.join("-").to_ascii_lowercase();
    format!("quorus-{}-{key}", step[step.len().saturating_sub(STEP_CHARS)..].trim_start_matches('-'))
}

pub(super) fn refused(kind: &str, message: String) -> TaskError {
    TaskError::failed(kind, message).non_retryable().nothing_done()
}

fn check_image(image: &str, rules: &Rules) -> Result<(), TaskError> {
    if !is_image(image) {
        return Err(TaskError::invalid_input(format!("`image` is {image:?}, expected a name such as debian:12")));
    }
    if rules.images.iter().any(|pattern| pattern.allows(image)) {
        return Ok(());
    }
    let allowed = rules.images.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    Err(refused("ImageNotAllowed", format!("the worker does not allow the image {image}; its `--allow-image` has {allowed}")))
}

/// How an amount is read and shown.
type Unit = (fn(&str) -> Option<u64>, fn(u64) -> String);

/// The request and the limit of `cpu` or `memory`. One amount is the limit, and is then requested, too.
fn resource(
    member: &str,
    value: Option<&Value>,
    (read, show): Unit,
    max: Option<u64>,
    expected: &str,
) -> Result<(Option<u64>, Option<u64>), TaskError> {
    let wrong = |value: &Value| {
        TaskError::invalid_input(format!("`{member}` is {value}, expected {expected}, or `request` and `limit` with such values"))
    };
    let amount = |value: Option<&Value>| {
        value.filter(|value| !value.is_null()).map(|value| text(value).as_deref().and_then(read).ok_or_else(|| wrong(value))).transpose()
    };
    let (request, limit) = match value {
        Some(Value::Object(parts)) if parts.keys().all(|part| part == "request" || part == "limit") => {
            (amount(parts.get("request"))?, amount(parts.get("limit"))?)
        }
        _ => (None, amount(value)?),
    };
    within(member, request, max, show)?;
    match (request, within(member, limit, max, show)?) {
        (Some(request), Some(limit)) if request > limit => {
            Err(TaskError::invalid_input(format!("`{member}.request` is {}, more than its limit of {}", show(request), show(limit))))
        }
        amounts => Ok(amounts),
    }
}

fn names_limit(amount: Option<&Value>) -> bool {
    amount.is_some_and(|amount| !amount.is_object() || !amount["limit"].is_null())
}

fn within(member: &str, asked: Option<u64>, max: Option<u64>, show: fn(u64) -> String) -> Result<Option<u64>, TaskError> {
    match (asked, max) {
        (Some(asked), Some(max)) if asked > max => Err(refused(
            "ResourcesNotAllowed",
            format!("`{member}` is {}, but the worker's `--max-{member}` is {}", show(asked), show(max)),
        )),
        _ => Ok(asked.or(max)),
    }
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

fn word(place: &str, value: &Value) -> Result<String, TaskError> {
    let word = text(value).ok_or_else(|| TaskError::invalid_input(format!("`{place}` is neither text nor a number")))?;
    check_word(place, &word)?;
    Ok(word)
}

fn check_word(place: &str, word: &str) -> Result<(), TaskError> {
    if word.len() + place.len() >= WORD_BYTES_MAX {
        let what = if place.starts_with("env.QUORUS_VALUE_") { "a value in `command`".to_owned() } else { format!("`{place}`") };
        return Err(TaskError::invalid_input(format!("{what} is longer than 128 KiB: hand it over with `files`")));
    }
    if word.contains('\0') {
        return Err(TaskError::invalid_input(format!("`{place}` has a NUL character, which no program can get")));
    }
    Ok(())
}

fn words(member: &str, list: &[Value], has_secret: &dyn Fn(&str) -> bool) -> Result<Vec<String>, TaskError> {
    let checked = |(index, value): (usize, &Value)| {
        let place = format!("{member}[{index}]");
        let word = word(&place, value)?;
        if has_secret(&word) {
            let remedy = "hand it over with `env`, or write `command` as a text";
            return Err(TaskError::invalid_input(format!("`{place}` has a secret, which all who list containers could read: {remedy}")));
        }
        Ok(word)
    };
    list.iter().enumerate().map(checked).collect()
}

fn environment(task: &Task, input: &Input) -> Result<BTreeMap<String, String>, TaskError> {
    let folder = |name: &str| if input.files.is_none() { String::new() } else { format!("{FOLDER}/{name}") };
    let of_task = [
        ("QUORUS_RUN_ID", task.run_id.clone()),
        ("QUORUS_STEP", task.step.clone()),
        ("QUORUS_ATTEMPT", task.attempt.to_string()),
        ("QUORUS_TOKEN", task.token.to_string()),
        ("QUORUS_IDEMPOTENCY_KEY", task.idempotency_key.clone()),
        ("TRACEPARENT", task.traceparent.clone()),
        ("QUORUS_IN", folder(IN)),
        ("QUORUS_OUT", folder(OUT)),
        (results::VARIABLE, if input.results.is_empty() { "" } else { RESULTS_FOLDER }.to_owned()),
    ];
    let mut env: BTreeMap<_, _> =
        of_task.into_iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (name.to_owned(), value)).collect();
    for (name, value) in &input.env {
        let is_name = name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
        if !is_name {
            let expected = "letters, digits, `_`, `.` and `-`, beginning with a letter or `_`";
            return Err(TaskError::invalid_input(format!("`env` has the name {name:?}, expected {expected}")));
        }
        if value.is_null() {
            env.remove(name);
        } else if name == STDIN_VARIABLE && value.is_object() {
            check_word("with", &value.to_string())?;
            env.insert(name.clone(), value.to_string());
        } else {
            env.insert(name.clone(), word(&format!("env.{name}"), value)?);
        }
    }
    Ok(env)
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::json;

    use super::*;

    /// The job of a step. Texts with `s3cret` in them have a secret.
    pub(in crate::container) fn job(with: Value) -> Result<Job, TaskError> {
        let (step, idempotency_key) = ("images[2].Resize".to_owned(), "0123456789abcdef".repeat(2));
        let task = Task { step, idempotency_key, token: 7, attempt: 1, namespace: "shop".to_owned(), ..Task::default() };
        let rules = Rules { images: vec!["debian".parse().unwrap()], cpu_max: None, memory_max: Some(1 << 30) };
        Job::new(&task, serde_json::from_value(with).unwrap(), &rules, &|text| text.contains("s3cret"))
    }

    #[test]
    fn a_container_is_refused_with_the_cause() {
        for (with, expected) in [
            (json!({"image": "alpine"}), "ImageNotAllowed: the worker does not allow the image alpine; its `--allow-image` has debian"),
            (json!({"image": "--privileged"}), "InvalidInput: `image` is"),
            (json!({"image": "debian", "memory": "2GiB"}), "ResourcesNotAllowed: `memory` is 2048MiB, but the worker's `--max-memory` is"),
            (json!({"image": "debian", "memory": 512}), "InvalidInput: `memory` is 512, expected a size"),
            (json!({"image": "debian", "command": []}), "InvalidInput: `command` is empty"),
            (json!({"image": "debian", "command": ["login", "s3cret"]}), "InvalidInput: `command[1]` has a secret"),
            (json!({"image": "debian", "args": [null]}), "InvalidInput: `args[0]` is neither"),
            (json!({"image": "debian", "env": {"A*": 1}}), "InvalidInput: `env` has the name"),
            (json!({"image": "debian", "env": {"A": "a".repeat(200_000)}}), "InvalidInput: `env.A` is longer"),
            (json!({"image": "debian", "workdir": "app"}), "InvalidInput: `workdir`"),
            (json!({"image": "debian", "results": {"a": {"path": "/tmp/../etc/a"}}}), "InvalidInput: `results.a.path` must be an absolute"),
            (json!({"image": "debian", "results": {"a": {"path": "/a"}}}), "InvalidInput: `results.a.path` must be in a folder"),
            (json!({"image": "debian", "profiles": [{"name": "p", "with": {"a": "s3cret"}}]}), "InvalidInput: the `with` of the profile"),
            (json!({"image": "debian", "volume": "/work:ro"}), "InvalidInput: `volume`"),
            (json!({"image": "debian", "cpu": {"request": 2, "limit": 1}}), "InvalidInput: `cpu.request` is 2, more than"),
            (json!({"image": "debian", "memory": {"request": "2GiB"}}), "ResourcesNotAllowed"),
        ] {
            let error = job(with).err().unwrap().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn a_script_with_a_secret_is_no_argument_of_its_container() {
        let job = job(json!({"image": "debian:12", "command": "login s3cret", "stop_on_error": true, "cpu": 0.5})).unwrap();
        assert_eq!(job.command, ["sh", "-ec", script::FROM_VARIABLE]);
        assert_eq!(job.env["QUORUS_SCRIPT"], "login s3cret");
        assert_eq!((job.cpu, job.memory), (Some(500), Some(1 << 30)), "the limit is the default");
    }

    #[test]
    fn the_name_of_a_container_is_a_host_name() {
        assert_eq!(name("images[2].Resize", "ab"), "quorus-images-2-resize-ab");
        assert_eq!(name(&"long_é".repeat(20), &"a".repeat(32)).len(), 63);
    }
}
