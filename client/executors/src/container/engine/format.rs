//! The arguments that podman and Docker get, and what their answers mean. Both take the same ones.

use std::path::{Path, PathBuf};

use quorus_sdk::TaskError;
use serde_json::Value;

use super::super::{
    job::{Amounts, FOLDER, Job, KEY_LABEL, TMP, TOKEN_LABEL, cores},
    phase::{End, Exit, Phase, out_of_memory},
};

/// The options of the operator come after these, so they can override them.
const DEFAULTS: [&str; 3] = ["--cap-drop=ALL", "--security-opt=no-new-privileges", "--log-driver=json-file"];
/// The run's volume is mounted here, too. So the copy into the container opens it to each user, which no option of Docker does.
pub(super) const VOLUME_FOLDER: &str = "/quorus/.volume";
/// The kernel takes no higher weight.
const CPU_SHARES_MAX: u64 = 262_144;
/// A file of variables has lines of less than 64 KiB.
const LINE_BYTES_MAX: usize = 60_000;
/// The engine itself reads no variable with these endings, unless its name begins as in [`OF_ENGINE`].
const OF_SECRETS: [&str; 6] = ["_KEY", "_CERT", "_SECRET", "_TOKEN", "_PASSWORD", "_JSON"];
const OF_ENGINE: [&str; 4] = ["DOCKER_", "CONTAINER", "PODMAN_", "BUILDAH_"];

/// How the variables of a job reach its container.
///
/// The environment of the engine's program can carry any value. But it is no place for most names: with `LD_PRELOAD` or
/// `DOCKER_HOST`, a step would control a program outside of its container.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Variables {
    /// Content of the file for `--env-file`.
    pub(super) file: String,
    /// For the environment of the engine's program.
    pub(super) inherited: Vec<(String, String)>,
    /// `--env` for those that are inherited, and for other values that don't fit into the file.
    pub(super) arguments: Vec<String>,
}

impl Variables {
    pub(super) fn of(job: &Job, has_secret: &dyn Fn(&str) -> bool) -> Result<Self, TaskError> {
        let mut all = Self::default();
        for (name, value) in &job.env {
            let is_harmless = name.starts_with("QUORUS_")
                || (OF_SECRETS.iter().any(|end| name.ends_with(end)) && !OF_ENGINE.iter().any(|start| name.starts_with(start)));
            if !value.contains(['\n', '\r']) && name.len() + value.len() < LINE_BYTES_MAX {
                all.file.push_str(&format!("{name}={value}\n"));
            } else if is_harmless {
                all.inherited.push((name.clone(), value.clone()));
                all.arguments.push(format!("--env={name}"));
            } else if has_secret(value) {
                let endings = OF_SECRETS.join(", ");
                let message =
                    format!("`env.{name}` has a secret that is long or has several lines, so its name must end with one of {endings}");
                return Err(TaskError::invalid_input(message));
            } else {
                all.arguments.push(format!("--env={name}={value}"));
            }
        }
        Ok(all)
    }
}

/// The arguments that create the container of a job. `options` are those of the operator, and those for the variables.
pub(super) fn create(job: &Job, options: &[String]) -> Vec<String> {
    let mut all: Vec<_> = ["create", "--pull=never"].into_iter().chain(DEFAULTS).map(str::to_owned).collect();
    all.extend_from_slice(options);
    all.push(format!("--name={}", job.attempt_name()));
    all.extend([format!("--label={KEY_LABEL}={}", job.key), format!("--label={TOKEN_LABEL}={}", job.token)]);
    all.extend(job.about.iter().map(|(label, value)| format!("--label={label}={value}")));
    all.extend(job.cpu.map(|cpu| format!("--cpus={}", cores(cpu))));
    all.extend(job.memory.into_iter().flat_map(|bytes| [format!("--memory={bytes}"), format!("--memory-swap={bytes}")]));
    // The default weight is 1,024, and stands for a core.
    all.extend(job.cpu_request.map(|millis| format!("--cpu-shares={}", (millis * 1024 / 1000).min(CPU_SHARES_MAX))));
    all.extend(job.memory_request.map(|bytes| format!("--memory-reservation={bytes}")));
    if is_read_only(options) && needs_folder(job) {
        all.push(format!("--volume={FOLDER}"));
    }
    all.extend(
        job.volume.iter().flat_map(|path| [path.as_str(), VOLUME_FOLDER]).map(|path| format!("--volume={}:{path}", job.volume_name())),
    );
    all.extend(job.workdir.as_ref().map(|workdir| format!("--workdir={workdir}")));
    all.extend(job.command.first().map(|program| format!("--entrypoint={program}")));
    all.push(job.image.clone());
    all.extend(job.command.iter().skip(1).chain(&job.args).cloned());
    all
}

/// Gives a job the limits of these options, where it only has the worker's maximum.
pub(super) fn lower_defaults(job: &mut Job, options: &[String]) {
    let last = |names: &[&str]| options.iter().rev().find_map(|option| names.iter().find_map(|name| option.strip_prefix(name)));
    let limit = |amount: Option<f64>| Amounts { request: None, limit: amount.map(|amount| amount.round() as u64) };
    let cpu = last(&["--cpus="]).and_then(|cores| cores.parse::<f64>().ok()).map(|cores| cores * 1000.0);
    job.lower_defaults(limit(cpu), limit(last(&["--memory=", "-m="]).and_then(bytes)));
}

/// Reads a size such as `256m` or `1.5GiB`. For the engines, all units are powers of 1,024.
fn bytes(size: &str) -> Option<f64> {
    let size = size.to_ascii_lowercase();
    let size = size.trim_end_matches(['i', 'b']);
    let scaled = ['k', 'm', 'g', 't'].into_iter().zip(1..).find_map(|(unit, power)| Some((size.strip_suffix(unit)?, power)));
    let (number, power) = scaled.unwrap_or((size, 0));
    Some(number.trim_end().parse::<f64>().ok()? * 1024_f64.powi(power))
}

/// True if a folder is copied into the container before its start.
pub(super) fn needs_folder(job: &Job) -> bool {
    job.has_folder || !job.results.is_empty() || job.volume.is_some()
}

fn is_read_only(options: &[String]) -> bool {
    options.iter().any(|option| option == "--read-only" || option == "--read-only=true")
}

/// True if an option sets a variable that the job has, too.
pub(super) fn sets_variable_of(job: &Job, option: &str) -> bool {
    let variable = option.strip_prefix("--env=").or_else(|| option.strip_prefix("-e="));
    variable.and_then(|variable| variable.split('=').next()).is_some_and(|name| job.env.contains_key(name))
}

/// The folders that a container has mounted, each with whether it lasts. Of those above a path, the last of the deepest ones counts.
fn mounts<'o>(job: &'o Job, options: &'o [String]) -> Vec<(&'o str, bool)> {
    let mut mounts = Vec::from_iter(is_read_only(options).then_some((TMP, false)));
    for (name, value) in options.iter().filter_map(|option| option.split_once('=')) {
        let target = |part| ["target=", "destination=", "dst="].into_iter().find_map(|key| str::strip_prefix(part, key));
        mounts.extend(match name {
            "--tmpfs" => value.split(':').next().map(|folder| (folder, false)),
            "--volume" | "-v" => Some((value.split(':').nth(1).unwrap_or(value), true)),
            "--mount" => value.split(',').find_map(target).map(|folder| (folder, !value.split(',').any(|part| part == "type=tmpfs"))),
            _ => None,
        });
    }
    mounts.extend(job.volume.as_deref().map(|folder| (folder, true)));
    mounts
}

/// Refuses a result or an output in a tmpfs. That is gone when the container ends, so it would count as not written. Refuses an input in
/// any mount, because the engine would copy it with its own rights, and leave it there.
pub(super) fn check_paths(job: &Job, options: &[String]) -> Result<(), TaskError> {
    let mounts = mounts(job, options);
    let mount_of = |path: &Path| {
        mounts.iter().filter(|(folder, _)| path.starts_with(folder)).max_by_key(|(folder, _)| Path::new(folder).components().count())
    };
    let results = job.result_paths().into_iter().map(|(name, path)| (format!("results.{name}.path"), format!("RESULTS/{name}"), path));
    let outputs = job.paths.outputs.iter().map(|(name, path)| (format!("files.paths.{name}"), format!("OUT/{name}"), path.clone()));
    for (member, instead, path) in results.chain(outputs) {
        if let Some((folder, false)) = mount_of(&path) {
            let remedy = format!("leave `path` out, and write $QUORUS_{instead}");
            return Err(TaskError::invalid_input(format!(
                "`{member}` is in {folder}, which this worker's containers don't keep: {remedy}"
            )));
        }
    }
    let Some((name, (folder, _))) = job.paths.inputs.iter().find_map(|(name, path)| Some((name, mount_of(path)?))) else { return Ok(()) };
    let remedy = format!("choose another path, or read $QUORUS_IN/{name}");
    Err(TaskError::invalid_input(format!("`files.paths.{name}` is in {folder}, which this worker's containers have mounted: {remedy}")))
}

/// The folders for outputs and results that a pod would get, too. Each user may write them.
pub(super) fn new_folders(job: &Job, options: &[String]) -> Vec<PathBuf> {
    let mounts = mounts(job, options);
    let given = || mounts.iter().map(|(folder, _)| Path::new(folder)).chain(job.paths.inputs.values().map(PathBuf::as_path));
    let is_new = |(path, _): &&(PathBuf, PathBuf)| !path.starts_with(TMP) && !given().any(|folder| path.starts_with(folder));
    job.paths.written.iter().filter(is_new).map(|(_, folder)| folder.clone()).collect()
}

/// Reads the `State` of a container. `has_lacked_memory` is what podman knows beside it.
pub(super) fn phase(job: &Job, state: &Value, has_lacked_memory: bool) -> Phase {
    let exit = Exit::read(&state["ExitCode"], &state["StartedAt"], &state["FinishedAt"]);
    match state["Status"].as_str().unwrap_or_default() {
        "created" | "configured" | "initialized" => Phase::Unstarted,
        // A command may succeed although one of its processes was killed.
        "exited" | "stopped" | "dead" if exit.code != 0 && (state["OOMKilled"] == true || has_lacked_memory) => {
            Phase::Ended(End::Failed(out_of_memory(job), Some(exit)))
        }
        "exited" | "stopped" | "dead" => Phase::Ended(End::Exited(exit)),
        _ => Phase::Running,
    }
}

/// Checks an option of the operator for `podman run` or `docker run`.
pub fn run_option(text: &str) -> Result<String, String> {
    match text.split('=').next().unwrap_or_default() {
        name if !name.starts_with('-') || name.contains(' ') => Err("expected one option with its value, as in --network=none".to_owned()),
        "--rm" | "--restart" | "--name" | "--tty" | "-t" => Err("the worker could not follow such a container".to_owned()),
        _ => Ok(text.to_owned()),
    }
}

/// True for the message about a file that a container does not have.
pub(super) fn lacks_file(message: &str) -> bool {
    let message = message.to_ascii_lowercase();
    ["could not find the file", "no such container:path", "could not be found on container"].iter().any(|words| message.contains(words))
}

/// True for the message about a container that does not exist.
pub(super) fn is_missing(message: &str) -> bool {
    let message = message.to_ascii_lowercase();
    message.contains("no such container") || message.contains("no such object")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::container::job::tests::job;

    #[test]
    fn the_words_of_a_step_come_after_the_image_of_its_container() {
        let job = job(json!({"image": "debian", "command": ["--privileged", "-v"], "args": ["/:/host"], "cpu": 1.5})).unwrap();
        let all = create(&job, &["--network=none".to_owned()]);
        assert_eq!(all[all.len() - 4..], ["--entrypoint=--privileged", "debian", "-v", "/:/host"]);
        for expected in ["--cap-drop=ALL", "--network=none", "--cpus=1.5", "--memory=1073741824"] {
            assert!(all.iter().any(|word| word == expected), "{expected}");
        }
    }

    #[test]
    fn no_variable_of_a_container_controls_the_engine_or_shows_a_secret() {
        let of = |env| Variables::of(&job(json!({"image": "debian", "env": env})).unwrap(), &|text| text.contains("s3cret"));
        let all = of(json!({"PATH": "/a", "A": "s3cret", "LD_PRELOAD": "/a.so\n", "SSH_KEY": "s3cret\n"})).unwrap();
        assert!(all.file.contains("PATH=/a\n") && all.file.contains("A=s3cret\n"));
        assert_eq!(all.inherited, [("SSH_KEY".to_owned(), "s3cret\n".to_owned())]);
        assert_eq!(all.arguments, ["--env=LD_PRELOAD=/a.so\n", "--env=SSH_KEY"]);
        assert!(of(json!({"LD_PRELOAD": "s3cret\n"})).is_err());
    }

    #[test]
    fn a_result_that_would_vanish_with_its_container_is_refused() {
        let job = job(json!({"image": "debian", "results": {"a": {"path": "/tmp/w/a"}, "b": {}}})).unwrap();
        let passes = |options: &str| check_paths(&job, &options.split(' ').map(str::to_owned).collect::<Vec<_>>()).is_ok();
        for options in ["--tmpfs=/tmp:size=1m", "--read-only", "--mount=type=tmpfs,dst=/tmp/w", "--tmpfs=/tmp/w --volume=a:/tmp"] {
            assert!(!passes(options), "{options}");
        }
        for options in ["--tmpfs=/run", "--read-only --volume=/tmp", "--volume=a:/tmp/w:rw --tmpfs=/tmp", "--mount=type=volume,dst=/tmp"] {
            assert!(passes(options), "{options}");
        }
    }

    #[test]
    fn the_maximum_of_the_worker_does_not_replace_a_smaller_limit_of_an_option() {
        let limits = |options: &[&str], memory: Value| {
            let mut job = job(json!({"image": "debian", "memory": memory})).unwrap();
            job.cpu = Some(2000);
            lower_defaults(&mut job, &options.iter().map(ToString::to_string).collect::<Vec<_>>());
            (job.cpu.unwrap(), job.memory.unwrap() >> 20)
        };
        assert_eq!(limits(&["--memory=64m", "--cpus=0.5", "-m=0.25GiB"], Value::Null), (500, 256));
        assert_eq!(limits(&["--memory=2g", "--cpus=0"], Value::Null), (2000, 1024));
        assert_eq!(limits(&["--memory=64m"], json!("512MiB")), (2000, 512));
    }

    #[test]
    fn a_container_has_lacked_memory_only_if_it_has_failed() {
        let job = job(json!({"image": "debian"})).unwrap();
        let end = |code: i32, is_killed: bool| phase(&job, &json!({"Status": "exited", "ExitCode": code, "OOMKilled": is_killed}), false);
        assert!(matches!(end(137, true), Phase::Ended(End::Failed(error, Some(_))) if error.to_string().starts_with("OutOfMemory")));
        assert!(matches!(end(137, false), Phase::Ended(End::Exited(Exit { code: 137, .. }))));
        assert!(matches!(end(0, true), Phase::Ended(End::Exited(Exit { code: 0, .. }))));
    }
}
