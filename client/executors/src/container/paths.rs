//! Where the files and the results of a step are in its container, if not below `/quorus`.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Component, Path, PathBuf},
};

use quorus_sdk::TaskError;
use serde::Deserialize;
use serde_json::Value;

use super::job::{FOLDER, RESULTS_FOLDER, TMP};
use crate::files::Files;

/// The folders that belong to the worker or to the kernel.
const RESERVED: [&str; 4] = [FOLDER, "/proc", "/sys", "/dev"];

#[derive(Debug, Default)]
pub(super) struct Paths {
    /// The path of each input that has one, and is not null.
    pub(super) inputs: BTreeMap<String, PathBuf>,
    pub(super) outputs: BTreeMap<String, PathBuf>,
    /// The path of each output and result, with the folder that it needs unless it is in an input or a volume. Outer folders come first.
    pub(super) written: Vec<(PathBuf, PathBuf)>,
}

impl Paths {
    /// Reads the member `files` of a step. `results` has the file of each result.
    pub(super) fn read(mut written: Value, results: BTreeMap<String, PathBuf>, volume: Option<&str>) -> Result<(Files, Self), TaskError> {
        let wrong = |error: serde_json::Error| TaskError::invalid_input(format!("`files`: {error}"));
        let named = written.as_object_mut().and_then(|members| members.shift_remove("paths")).unwrap_or_default();
        let named = Option::<BTreeMap<String, String>>::deserialize(named).map_err(wrong)?.unwrap_or_default();
        let (files, mut paths) = (Option::<Files>::deserialize(written).map_err(wrong)?.unwrap_or_default(), Self::default());
        for (name, text) in named {
            let refused = |why: &str| TaskError::invalid_input(format!("`files.paths.{name}` {why}"));
            let path = checked(Path::new(&text)).map_err(|why| refused(&why))?;
            let input = files.inputs.iter().find(|(input, _)| input.split('/').next() == Some(&name)).map(|(_, file)| file);
            if input.is_none() && !files.has_output(&name) {
                return Err(refused("names no file of `in` or `out`"));
            }
            if input.is_some_and(|file| !file.is_null()) {
                if volume.is_some_and(|volume| path.starts_with(volume)) {
                    return Err(refused("is in the run's `volume`; copy the file there in the command"));
                }
                if paths.inputs.values().any(|other| *other == path) {
                    return Err(refused("is the path of another input"));
                }
                paths.inputs.insert(name.clone(), path.clone());
            }
            if files.has_output(&name) {
                paths.written.push((path.clone(), folder_for(&path, text.ends_with('/'))));
                paths.outputs.insert(name, path);
            }
        }
        for (name, path) in results.into_iter().filter(|(_, path)| !is_below(path, RESULTS_FOLDER)) {
            let remedy = format!("without `path`, the file is $QUORUS_RESULTS/{name}");
            let refused = |why: &str| TaskError::invalid_input(format!("`results.{name}.path` {why}; {remedy}"));
            let path = checked(&path).map_err(|why| refused(&why))?;
            let folder = Some(folder_for(&path, false)).filter(|folder| *folder != path);
            paths.written.push((path, folder.ok_or_else(|| refused("must be in a folder, such as /tmp"))?));
        }
        paths.written.sort_by_key(|(path, folder)| (folder.components().count(), path.clone()));
        let mut seen = BTreeSet::new();
        paths.written.retain(|(path, _)| seen.insert(path.clone()));
        Ok((files, paths))
    }
}

pub(super) fn is_below(path: &Path, folder: &str) -> bool {
    path.strip_prefix(folder)
        .is_ok_and(|rest| rest.file_name().is_some() && rest.components().all(|part| matches!(part, Component::Normal(_))))
}

fn checked(path: &Path) -> Result<PathBuf, String> {
    if !is_below(path, "/") || RESERVED.iter().any(|folder| path.starts_with(folder)) {
        return Err(format!("must be an absolute path without `..`, and outside of {}", RESERVED.join(", ")));
    }
    Ok(path.components().collect())
}

fn folder_for(path: &Path, is_folder: bool) -> PathBuf {
    match path.parent() {
        _ if path.starts_with(TMP) => PathBuf::from(TMP),
        Some(parent) if !is_folder && parent.parent().is_some() => parent.to_owned(),
        _ => path.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(files: Value) -> Result<Paths, String> {
        Paths::read(files, BTreeMap::new(), Some("/work")).map(|(_, paths)| paths).map_err(|error| error.to_string())
    }

    #[test]
    fn an_output_needs_its_folder() {
        for (path, folder) in
            [("/out/a/report", "/out/a"), ("/out//a/", "/out/a"), ("/out", "/out"), ("/tmp/a/b", "/tmp"), ("/tmp", "/tmp")]
        {
            let paths = read(json!({"out": ["maybe_*"], "paths": {"maybe_a": path}})).unwrap();
            assert_eq!(paths.written, [(PathBuf::from(path), PathBuf::from(folder))]);
        }
        assert!(read(json!({"in": {"a": null}, "paths": {"a": "/a"}})).unwrap().inputs.is_empty());
    }

    #[test]
    fn a_path_that_can_not_work_is_refused() {
        for (paths, expected) in [
            (json!({"a": "src"}), "must be an absolute path"),
            (json!({"a": "/"}), "must be an absolute path"),
            (json!({"a": "/src/../etc"}), "must be an absolute path"),
            (json!({"a": "/quorus/out"}), "outside of /quorus"),
            (json!({"a": "/work/src"}), "is in the run's `volume`"),
            (json!({"a": "/src", "b": "/src/"}), "is the path of another input"),
            (json!({"c": "/src"}), "names no file"),
        ] {
            let error = read(json!({"in": {"a": [], "b/*": []}, "paths": paths})).unwrap_err();
            assert!(error.starts_with("InvalidInput: `files.paths.") && error.contains(expected), "{error}");
        }
    }
}
