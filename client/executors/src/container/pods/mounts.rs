//! The mounts through which the containers of a pod share the files and the results of its step.
//!
//! The step chooses the paths, and the containers that copy files have the credentials of the storage. So these get each mount of the step
//! in a folder of its own below [`STEP_ROOT`], and never one inside of another. A step could put a link in the way of an inner mount, and so
//! move it over their program.

use std::path::{Path, PathBuf};

use quorus_pods::merge;
use quorus_sdk::TaskError;
use serde_json::{Value, json};

use super::super::job::{FOLDER, Job, RESULTS_FOLDER, TMP};
use crate::files::IN;

/// Where `store` and `keep` have those mounts of the step that its outputs and results are in.
const STEP_ROOT: &str = "/quorus-step/";
const FILES_VOLUME: &str = "quorus-files";
const RESULTS_VOLUME: &str = "quorus-results";

/// Adds the volumes to a pod, and their mounts to the step and to the settings of all containers that copy `files`. Returns the further
/// mounts of those that store the outputs.
pub(super) fn add(job: &Job, pod: &mut Value, step: &mut Value, files: &mut Value) -> Vec<Value> {
    let mut share = |name: &str, path: &Path, containers: &mut [&mut Value]| {
        merge(pod, json!({"spec": {"volumes": [{"name": name, "emptyDir": {}}]}}));
        containers.iter_mut().for_each(|container| merge(container, json!({"volumeMounts": [{"name": name, "mountPath": path}]})));
    };
    let own = job.has_folder.then_some((FILES_VOLUME, FOLDER)).into_iter();
    for (name, path) in own.chain((!job.results.is_empty()).then_some((RESULTS_VOLUME, RESULTS_FOLDER))) {
        share(name, Path::new(path), &mut [step, files]);
    }
    for (name, path) in &job.paths.inputs {
        merge(step, json!({"volumeMounts": [{"name": FILES_VOLUME, "mountPath": path, "subPath": format!("{IN}/{name}")}]}));
    }
    for (number, (path, folder)) in job.paths.written.iter().enumerate() {
        if !mounts(step).any(|(mounted, _)| path.starts_with(mounted)) {
            let name = if folder == Path::new(TMP) { "quorus-tmp".to_owned() } else { format!("quorus-path-{number}") };
            share(&name, folder, &mut [step]);
        }
    }
    let moved = |(path, _): &(PathBuf, PathBuf)| {
        let (mounted, mount) =
            mounts(step).filter(|(mounted, _)| path.starts_with(mounted)).max_by_key(|(mounted, _)| mounted.iter().count())?;
        let mut mount = mount.clone();
        mount["mountPath"] = json!(below_root(job, path, mounted));
        Some(mount)
    };
    job.paths.written.iter().filter_map(moved).collect()
}

/// Refuses an output that has a mount inside of it, because it would be stored without that. `step` has the operator's settings.
pub(super) fn check(job: &Job, step: &Value) -> Result<(), TaskError> {
    let own = job.paths.inputs.values().map(PathBuf::as_path).chain(job.volume.iter().map(Path::new));
    for mounted in own.chain(mounts(step).map(|(mounted, _)| mounted)) {
        if let Some((name, _)) = job.paths.outputs.iter().find(|(_, path)| mounted != *path && mounted.starts_with(path)) {
            let remedy = format!("in a pod, copy it to $QUORUS_OUT/{name} in the command");
            return Err(TaskError::invalid_input(format!(
                "`files.paths.{name}` has the mount {} inside of it; {remedy}",
                mounted.display()
            )));
        }
    }
    Ok(())
}

/// Where `store` and `keep` find an output or a result of the step.
pub(super) fn seen_by_store(job: &Job, path: &Path) -> PathBuf {
    below_root(job, path, path)
}

/// A `part` of the path of an output, in the folder for this output.
fn below_root(job: &Job, path: &Path, part: &Path) -> PathBuf {
    let number = job.paths.written.iter().position(|(written, _)| written == path);
    number.map_or_else(|| part.to_owned(), |number| format!("{STEP_ROOT}{number}{}", part.display()).into())
}

/// A message of `store` or `keep`, with the paths that the step knows.
pub(super) fn with_paths_of_step(message: &str) -> String {
    let mut parts = message.split(STEP_ROOT);
    parts.next().into_iter().chain(parts.map(|rest| rest.trim_start_matches(|c: char| c.is_ascii_digit()))).collect()
}

fn mounts(container: &Value) -> impl Iterator<Item = (&Path, &Value)> {
    container["volumeMounts"].as_array().into_iter().flatten().filter_map(|mount| Some((Path::new(mount["mountPath"].as_str()?), mount)))
}
