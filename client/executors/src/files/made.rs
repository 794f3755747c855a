//! Finds the outputs that a step has made. All functions block.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
};

use super::{FileError, FileErrorKind, Files, OUT, archive::Source};

/// How many entries of `out/` an error lists.
const ENTRIES_SHOWN: usize = 10;

/// The name and the content of an output, or why it can't be stored.
type Output = Result<(String, Source), FileError>;

/// Where the outputs of a step are.
#[derive(Debug, Default)]
pub(crate) struct Made {
    /// The folder that has `out/`.
    pub(crate) folder: PathBuf,
    /// The folder that stands for `/` of a container. Its own path has no link.
    pub(crate) root: PathBuf,
    /// The outputs that are not in `out/`, with their paths in the container.
    pub(crate) paths: BTreeMap<String, PathBuf>,
}

impl Made {
    pub(crate) fn in_folder(folder: &Path) -> Self {
        Self { folder: folder.to_owned(), ..Self::default() }
    }

    /// Where a path of the container is here.
    pub(crate) fn local(&self, path: &Path) -> PathBuf {
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }

    pub(super) fn outputs(&self, files: &Files, has_failed: bool) -> Result<Vec<Output>, FileError> {
        if files.outputs.is_empty() {
            return Ok(Vec::new());
        }
        let out = self.folder.join(OUT);
        if out.is_symlink() {
            return Err(FileError::new(FileErrorKind::FileRefused, format!("the step has replaced its folder {OUT}/ by a link")));
        }
        let entries = match fs::read_dir(&out) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
            entries => entries.and_then(|entries| entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()),
        };
        let mut entries = entries.map_err(|error| FileError::local("read", &out, &error))?;
        entries.retain(|name| !self.paths.contains_key(name));
        entries.extend(self.paths.iter().filter(|(_, path)| !self.is_missing(path)).map(|(name, _)| name.clone()));
        let output = |name: String| {
            let missing = |what: String| FileError::new(FileErrorKind::OutputMissing, format!("the step did not make {what}"));
            let source = match self.paths.get(&name) {
                Some(path) if entries.contains(&name) => self.source_at(path),
                Some(path) => return Err(missing(format!("{} for the output `{name}`", path.display()))),
                None if entries.contains(&name) => Source::read(&out.join(&name)),
                None => {
                    let found: Vec<&str> = entries.iter().take(ENTRIES_SHOWN).map(String::as_str).collect();
                    let found = if found.is_empty() { "is empty".to_owned() } else { format!("has {}", found.join(", ")) };
                    return Err(missing(format!("{OUT}/{name}; {OUT}/ {found}")));
                }
            };
            source.map_err(|error| error.about(OUT, &name)).map(|source| (name, source))
        };
        let is_kept = |name: &Result<String, FileError>| !has_failed || name.as_ref().map_or(true, |name| entries.contains(name));
        Ok(files.outputs_among(&entries).into_iter().filter(is_kept).map(|name| name.and_then(output)).collect())
    }

    /// The target of a link may exist where the command ran, and not here. So a path with a link is not missing.
    fn is_missing(&self, path: &Path) -> bool {
        let local = self.local(path);
        !local.ancestors().any(Path::is_symlink) && local.try_exists().is_ok_and(|exists| !exists)
    }

    fn source_at(&self, path: &Path) -> Result<Source, FileError> {
        let local = self.local(path);
        // A link could lead to the credentials of this process.
        if local.ancestors().any(Path::is_symlink) {
            let message = format!("{} is a link, or is behind one; name the path that it leads to", path.display());
            return Err(FileError::new(FileErrorKind::FileRefused, message));
        }
        Source::read(&local)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_output_is_read_at_its_path_but_not_through_a_link() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().canonicalize().unwrap().join("root");
        fs::create_dir_all(root.join("data")).unwrap();
        [root.join("data/report"), folder.path().join("key")].iter().for_each(|file| fs::write(file, "a").unwrap());
        std::os::unix::fs::symlink(folder.path(), root.join("data/up")).unwrap();
        let found = |name: &str, path: &str| {
            let made = Made { folder: folder.path().to_owned(), root: root.clone(), paths: [("a".to_owned(), path.into())].into() };
            let outputs = made.outputs(&Files { outputs: vec![name.to_owned()], ..Files::default() }, false).unwrap();
            outputs.into_iter().map(|output| output.map(|(name, _)| name).map_err(|error| error.kind)).collect::<Vec<_>>()
        };
        assert_eq!(found("a", "/data/report"), [Ok("a".to_owned())]);
        assert_eq!(found("a", "/data/other"), [Err(FileErrorKind::OutputMissing)]);
        assert_eq!(found("a*", "/data/other"), []);
        assert_eq!(found("a*", "/data/up/key"), [Err(FileErrorKind::FileRefused)]);
    }
}
