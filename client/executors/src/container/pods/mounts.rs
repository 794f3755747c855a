//! The mounts through which the containers of a pod share the files and the results of its step.
//!
//! The step chooses the paths, and the containers that copy files have the credentials of the storage. So these get the step's mounts only
//! below [`STEP_ROOT`], where they can't replace a program or a setting.

use std::path::{Path, PathBuf};

use quorus_pods::merge;
use serde_json::{Value, json};

use super::super::job::{FOLDER, Job, RESULTS_FOLDER, TMP};
use crate::files::IN;

/// Where `store` and `keep` have those mounts of the step that its outputs and results are in.
pub(super) const STEP_ROOT: &str = "/quorus-step";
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
    let is_needed = |mounted: &Path| job.paths.written.iter().any(|(path, _)| path.starts_with(mounted) || mounted.starts_with(path));
    let moved = |(mounted, mount): (&Path, &Value)| {
        let mut mount = mount.clone();
        mount["mountPath"] = json!(seen_by_store(mounted));
        mount
    };
    mounts(step).filter(|(mounted, _)| is_needed(mounted)).map(moved).collect()
}

/// Where `store` and `keep` find a path of the step.
pub(super) fn seen_by_store(path: &Path) -> PathBuf {
    if path.starts_with(FOLDER) { path.to_owned() } else { Path::new(STEP_ROOT).join(path.strip_prefix("/").unwrap_or(path)) }
}

fn mounts(container: &Value) -> impl Iterator<Item = (&Path, &Value)> {
    container["volumeMounts"].as_array().into_iter().flatten().filter_map(|mount| Some((Path::new(mount["mountPath"].as_str()?), mount)))
}
