//! Reads files that a definition names.
//!
//! Anybody who may write definitions chooses the file. It could be an endless device, a pipe
//! without a writer, or larger than the memory. So only regular files of a limited size are read,
//! also if the path is a link.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read},
    path::{Path, PathBuf},
};

use crate::{NotText, text_file::decode_joined};

/// Maximum size of a secret's file in bytes. This is enough for a chain of certificates.
pub const FILE_BYTES_MAX: u64 = 64 * 1024;

/// Why a file is not read. Never contains its content.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The operating system reports an error.
    #[error("it can't be read")]
    Io(#[from] io::Error),
    /// The path is a folder, a device, a pipe or a socket.
    #[error("it is no regular file")]
    NotRegular,
    /// The file is larger than [`FILE_BYTES_MAX`].
    #[error("it has more than {FILE_BYTES_MAX} bytes")]
    TooLarge,
    /// The file is not in the folder where it must be.
    #[error("it does not lie in {}, where such files must be", .0.display())]
    Outside(PathBuf),
    /// The file has another encoding, or is damaged.
    #[error(transparent)]
    NotText(#[from] NotText),
}

/// Reads a regular file of at most [`FILE_BYTES_MAX`] bytes as text, without byte-order marks. Each line end
/// becomes LF, because programs refuse a key with others. If
/// `within` is set, the file must be in this folder after all links are followed. This function
/// blocks.
///
/// # Errors
/// Fails if the file does not meet these conditions or can't be read.
pub fn read_file(path: &Path, within: Option<&Path>) -> Result<String, FileError> {
    let Some(folder) = within else { return read(path) };
    match read_within(path, folder) {
        // Try again. Kubernetes updates a secret by switching a link to a new folder and removing
        // the old one, which may have happened just now.
        Err(FileError::Io(error)) if error.kind() == io::ErrorKind::NotFound => read_within(path, folder),
        result => result,
    }
}

fn read_within(path: &Path, folder: &Path) -> Result<String, FileError> {
    let real = path.canonicalize()?;
    if real.starts_with(folder.canonicalize()?) { read(&real) } else { Err(FileError::Outside(folder.to_owned())) }
}

fn read(path: &Path) -> Result<String, FileError> {
    let check = |found: fs::Metadata| {
        if !found.is_file() {
            Err(FileError::NotRegular)
        } else if found.len() > FILE_BYTES_MAX {
            Err(FileError::TooLarge)
        } else {
            Ok(())
        }
    };
    // Check the file before opening it, because opening a device may have an effect. The check of
    // the opened file decides, since the path may lead to another file by then.
    check(fs::metadata(path)?)?;
    let file = open(path)?;
    check(file.metadata()?)?;
    let mut bytes = Vec::new();
    // The reported size can be wrong: some system files report zero, and others grow.
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        Err(FileError::TooLarge)
    } else {
        Ok(decode_joined(&bytes)?.replace("\r\n", "\n").replace('\r', "\n"))
    }
}

fn open(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true);
    // Opening a pipe without a writer must not block.
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::custom_flags(&mut options, libc::O_NONBLOCK | libc::O_NOCTTY);
    options.open(path)
}

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_regular_files_of_a_bounded_size_are_read() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        fs::write(path("secret"), "s3cret").unwrap();
        assert_eq!(read_file(&path("secret"), None).unwrap(), "s3cret");
        fs::write(path("full"), vec![b'x'; 64 * 1024]).unwrap();
        assert_eq!(read_file(&path("full"), None).unwrap().len(), 64 * 1024);
        fs::write(path("large"), vec![b'x'; 64 * 1024 + 1]).unwrap();
        assert!(matches!(read_file(&path("large"), None), Err(FileError::TooLarge)));
        let _listener = std::os::unix::net::UnixListener::bind(path("socket")).unwrap();
        symlink("/dev/zero", path("link")).unwrap();
        for other in [Path::new("/dev/zero"), folder.path(), &path("socket"), &path("link")] {
            assert!(matches!(read_file(other, None), Err(FileError::NotRegular)), "{}", other.display());
        }
        assert!(matches!(read_file(&path("missing"), None), Err(FileError::Io(_))));
    }

    #[test]
    fn a_folder_bounds_where_links_lead_and_mounts_of_kubernetes_work() {
        let folder = tempfile::tempdir().unwrap();
        let (mount, outside) = (folder.path().join("mount"), folder.path().join("outside"));
        fs::create_dir_all(mount.join("..2026_01_01")).unwrap();
        fs::write(mount.join("..2026_01_01/hook"), "s3cret").unwrap();
        symlink("..2026_01_01", mount.join("..data")).unwrap();
        symlink("..data/hook", mount.join("hook")).unwrap();
        fs::write(&outside, "other").unwrap();
        symlink(&outside, mount.join("away")).unwrap();
        assert_eq!(read_file(&mount.join("hook"), Some(&mount)).unwrap(), "s3cret");
        for elsewhere in [&outside, &mount.join("away"), &mount.join("../outside")] {
            assert!(matches!(read_file(elsewhere, Some(&mount)), Err(FileError::Outside(_))), "{}", elsewhere.display());
            assert_eq!(read_file(elsewhere, None).unwrap(), "other");
        }
    }
}
