//! Turns an output into bytes, and a tar file back into a folder. All functions block.
//!
//! A tar file has only files, folders, and symbolic links that stay inside. Of the permissions, it has only whether a file
//! may be executed. The same rules hold for packing and unpacking, so the step that makes a bad folder is the one that fails.

use std::{
    fs::{self, File, Metadata, OpenOptions},
    io::{self, BufReader, Read, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt, symlink},
    path::{Component, Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use tar::{EntryType, Header};

use super::{FileError, FileErrorKind};

/// Upper bound of what an entry adds to a tar file beside its content, in bytes: headers, long names and padding.
const ENTRY_BYTES_MAX: u64 = 12 * 1024;

/// A file or a folder that may be stored.
#[derive(Debug)]
pub(super) struct Source {
    root: PathBuf,
    metadata: Metadata,
    /// What is in a folder, by relative path. Each folder comes before its content.
    entries: Vec<(PathBuf, Metadata)>,
}

impl Source {
    /// Looks at a file or a folder. No link is followed.
    pub(super) fn read(root: &Path) -> Result<Self, FileError> {
        let metadata = fs::symlink_metadata(root).map_err(|error| FileError::local("read", root, &error))?;
        if !metadata.is_file() && !metadata.is_dir() {
            return Err(refused("it is a link or a special file; copy or move the content there".to_owned()));
        }
        let mut folders = if metadata.is_dir() { vec![PathBuf::new()] } else { Vec::new() };
        let mut entries = Vec::new();
        while let Some(folder) = folders.pop() {
            let unreadable = |error: io::Error| FileError::local("read", &root.join(&folder), &error);
            let mut listed = fs::read_dir(root.join(&folder)).and_then(|list| list.collect::<io::Result<Vec<_>>>()).map_err(unreadable)?;
            listed.sort_by_key(fs::DirEntry::file_name);
            for entry in listed {
                let (path, metadata) = (folder.join(entry.file_name()), entry.metadata().map_err(unreadable)?);
                if metadata.is_dir() {
                    folders.push(path.clone());
                } else if metadata.is_symlink() {
                    check_link(&path, &fs::read_link(entry.path()).map_err(unreadable)?)?;
                } else if !metadata.is_file() {
                    return Err(special(&path));
                }
                entries.push((path, metadata));
            }
        }
        Ok(Self { root: root.to_owned(), metadata, entries })
    }

    pub(super) fn is_folder(&self) -> bool {
        self.metadata.is_dir()
    }

    pub(super) fn is_executable(&self) -> bool {
        self.metadata.is_file() && is_executable(self.metadata.mode())
    }

    /// Upper bound of what [`Source::write`] writes.
    pub(super) fn bytes_max(&self) -> u64 {
        self.metadata.len() + ENTRY_BYTES_MAX + self.entries.iter().map(|(_, entry)| entry.len() + ENTRY_BYTES_MAX).sum::<u64>()
    }

    /// Writes the file, or the folder as a tar file.
    pub(super) fn write(&self, to: &mut impl Write) -> Result<(), FileError> {
        if !self.is_folder() {
            let copied = read_unchanged(&self.root, &self.metadata, |file| io::copy(file, to).map(drop));
            return copied.map_err(|error| FileError::local("read", &self.root, &error));
        }
        self.pack(Path::new(""), to)
    }

    /// The relative path of each entry of a folder, and what it is.
    pub(super) fn entries(&self) -> &[(PathBuf, Metadata)] {
        &self.entries
    }

    /// Writes a tar file in which it has this name. Without one, the entries of a folder are at the top.
    pub(super) fn pack(&self, name: &Path, to: &mut impl Write) -> Result<(), FileError> {
        let mut builder = tar::Builder::new(to);
        if !name.as_os_str().is_empty() {
            append(&mut builder, &self.root, name, &self.metadata).map_err(|error| FileError::local("read", &self.root, &error))?;
        }
        for (path, metadata) in &self.entries {
            let whole = self.root.join(path);
            append(&mut builder, &whole, &name.join(path), metadata).map_err(|error| FileError::local("read", &whole, &error))?;
        }
        builder.finish().map_err(|error| FileError::local("read", &self.root, &error))
    }
}

fn append(builder: &mut tar::Builder<impl Write>, whole: &Path, path: &Path, metadata: &Metadata) -> io::Result<()> {
    let mut header = Header::new_gnu();
    header.set_mode(if is_executable(metadata.mode()) { 0o755 } else { 0o644 });
    header.set_mtime(u64::try_from(metadata.mtime()).unwrap_or_default());
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(if metadata.is_file() { metadata.len() } else { 0 });
    if metadata.is_dir() {
        header.set_entry_type(EntryType::Directory);
        builder.append_data(&mut header, path, io::empty())
    } else if metadata.is_symlink() {
        header.set_entry_type(EntryType::Symlink);
        builder.append_link(&mut header, path, fs::read_link(whole)?)
    } else {
        header.set_entry_type(EntryType::Regular);
        read_unchanged(whole, metadata, |file| builder.append_data(&mut header, path, file))
    }
}

/// Lets `read` read a file. Fails if it is not the one that `seen` describes, or if its size has changed.
fn read_unchanged(path: &Path, seen: &Metadata, read: impl FnOnce(&mut io::Take<File>) -> io::Result<()>) -> io::Result<()> {
    let unchanged = |file: &File| {
        let now = file.metadata()?;
        let is_same = (now.dev(), now.ino(), now.len()) == (seen.dev(), seen.ino(), seen.len());
        if is_same { Ok(()) } else { Err(io::Error::other("it has changed since the step ended; is one of its processes still running?")) }
    };
    let mut file = OpenOptions::new().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)?.take(seen.len());
    unchanged(file.get_ref())?;
    read(&mut file)?;
    unchanged(file.get_ref())
}

/// Unpacks a tar file into a folder, which must not exist.
pub(super) fn unpack(archive: &Path, root: &Path) -> Result<(), FileError> {
    unpack_from(BufReader::new(File::open(archive).map_err(|error| FileError::local("read", archive, &error))?), root)
}

pub(super) fn unpack_from(archive: impl Read, root: &Path) -> Result<(), FileError> {
    let damaged = |error: io::Error| FileError::new(FileErrorKind::FileDamaged, format!("the folder is no valid tar file: {error}"));
    let mut archive = tar::Archive::new(archive);
    fs::create_dir(root).map_err(|error| FileError::local("make", root, &error))?;
    let mut links = Vec::new();
    for entry in archive.entries().map_err(damaged)? {
        let mut entry = entry.map_err(damaged)?;
        let path = inner_path(&entry.path().map_err(damaged)?)?;
        let whole = root.join(&path);
        let unwritable = |error: io::Error| FileError::local("write", &whole, &error);
        let kind = entry.header().entry_type();
        // `git archive` notes its commit in such an entry.
        if kind.is_pax_global_extensions() {
            continue;
        }
        if kind.is_dir() {
            fs::create_dir_all(&whole).map_err(unwritable)?;
            continue;
        }
        fs::create_dir_all(whole.parent().unwrap_or(root)).map_err(unwritable)?;
        if kind.is_symlink() {
            let target = entry.link_name().map_err(damaged)?.unwrap_or_default().into_owned();
            check_link(&path, &target)?;
            links.push((whole, target));
        } else if kind.is_file() {
            let (mode, seconds) = (entry.header().mode().map_err(damaged)?, entry.header().mtime().map_err(damaged)?);
            let mut file = create(&whole, is_executable(mode)).map_err(unwritable)?;
            io::copy(&mut entry, &mut file).map_err(unwritable)?;
            file.set_modified(UNIX_EPOCH.checked_add(Duration::from_secs(seconds)).unwrap_or(UNIX_EPOCH)).map_err(unwritable)?;
        } else {
            return Err(special(&path));
        }
    }
    // Links come last, and their folders exist by now. So nothing is written through a link.
    links.iter().try_for_each(|(path, target)| symlink(target, path).map_err(|error| FileError::local("write", path, &error)))
}

/// Makes a file that must not exist.
pub(super) fn create(path: &Path, is_executable: bool) -> io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(if is_executable { 0o777 } else { 0o666 }).open(path)
}

fn is_executable(mode: u32) -> bool {
    mode & 0o100 != 0
}

/// The path of an entry, without `.`. Fails if it may lead out of the folder.
fn inner_path(path: &Path) -> Result<PathBuf, FileError> {
    let parts = || path.components().filter(|part| *part != Component::CurDir);
    if parts().all(|part| matches!(part, Component::Normal(_))) {
        return Ok(parts().collect());
    }
    Err(refused(format!("the entry {path:?} leads out of the folder")))
}

/// Accepts a link that first goes up, at most to the top of the folder, and then only down. After a name, `..` could
/// go up from wherever another link leads.
fn check_link(path: &Path, target: &Path) -> Result<(), FileError> {
    let parts = || target.components().filter(|part| *part != Component::CurDir);
    let ups = parts().take_while(|part| *part == Component::ParentDir).count();
    if ups < path.components().count() && parts().skip(ups).all(|part| matches!(part, Component::Normal(_))) {
        return Ok(());
    }
    Err(refused(format!("the link {path:?} to {target:?} may lead out of the folder; `cp -L` copies what a link leads to")))
}

fn special(path: &Path) -> FileError {
    refused(format!("the entry {path:?} is neither a file, a folder nor a symbolic link"))
}

fn refused(message: String) -> FileError {
    FileError::new(FileErrorKind::FileRefused, message)
}
