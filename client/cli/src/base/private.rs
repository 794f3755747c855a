//! Files that other users of the machine must not read.

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::Path,
};

/// Permissions of a new file: only its owner can read it.
pub(crate) const FILE_MODE: u32 = 0o600;

/// Writes a file. It is replaced as a whole, so that a reader sees either the old or the new content. Only
/// the owner can read a new file or folder. An existing one keeps its permissions.
pub(crate) fn replace(path: &Path, text: &str) -> io::Result<()> {
    create_folder_of(path)?;
    let mode = fs::metadata(path).map_or(FILE_MODE, |found| found.permissions().mode() & 0o777);
    quorus_secrets::replace_file(path, text.as_bytes(), mode)
}

/// Creates the folder of a file if it does not exist. Only the owner can read it.
pub(crate) fn create_folder_of(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), |folder| DirBuilder::new().recursive(true).mode(0o700).create(folder))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_file_is_its_owners_and_one_that_was_shared_stays_so() {
        let root = tempfile::tempdir().unwrap();
        let (folder, path) = (root.path().join("new"), root.path().join("new/config.yaml"));
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        replace(&path, "a").unwrap();
        assert_eq!((mode(&folder), mode(&path)), (0o700, 0o600));
        fs::set_permissions(&path, fs::Permissions::from_mode(0o400)).unwrap();
        replace(&path, "b").unwrap();
        assert_eq!((mode(&path), fs::read_to_string(&path).unwrap().as_str()), (0o400, "b"));
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 1);
    }
}
