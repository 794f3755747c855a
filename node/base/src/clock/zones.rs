//! The time zone data of this machine. The engine uses it, unless the built-in copy is newer.
//!
//! The data of a zone is read when it is first needed, and kept until the process ends. So after an
//! update of the data, the node has to be restarted.
//!
//! Invariant: only the leader that decides computes with time zones. The result is recorded.

use std::{
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
    sync::OnceLock,
};

use quorus_engine::Zone;

/// The usual folder of the time zone database on Linux and BSD.
const USUAL: &str = "/usr/share/zoneinfo";
/// The environment variable that names another folder, as for other programs.
const VARIABLE: &str = "TZDIR";

static DATA: OnceLock<Folder> = OnceLock::new();

/// The release of the time zone database that this process uses, such as `2026f`.
pub fn version() -> &'static str {
    DATA.get().map_or(Zone::built_in_version(), |folder| &folder.version)
}

/// Makes this process use the time zone data of the machine, if that is not older than the built-in
/// copy.
pub fn use_machine() {
    let named = std::env::var_os(VARIABLE).filter(|folder| !folder.is_empty()).map(PathBuf::from);
    match Folder::choose(named.as_deref(), Path::new(USUAL)) {
        Some(folder) => {
            tracing::info!(version = folder.version, folder = %folder.path.display(), "time zones of this machine");
            if DATA.set(folder).is_ok() {
                Zone::read_from(|name| DATA.get()?.zone(name));
            }
        }
        None => {
            if let Some(folder) = named {
                tracing::warn!("{VARIABLE} names {}, which has no time zones; this node uses the built-in ones", folder.display());
            }
            tracing::info!(version = Zone::built_in_version(), "built-in time zones");
        }
    }
}

/// A compiled time zone database.
#[derive(Debug, PartialEq)]
struct Folder {
    path: PathBuf,
    version: String,
}

impl Folder {
    /// Chooses the named folder, or else the usual one. `None` if the folder has no database, or if
    /// the usual one is older than the built-in copy.
    fn choose(named: Option<&Path>, usual: &Path) -> Option<Self> {
        let path = named.unwrap_or(usual);
        let version = release(path);
        let older = version.as_deref().is_some_and(|version| version < Zone::built_in_version());
        let folder = Self { path: path.to_owned(), version: version.unwrap_or_else(|| "unknown".to_owned()) };
        let usable = folder.zone("Etc/UTC").is_some_and(|data| Zone::parse(&data).is_some());
        (usable && (named.is_some() || !older)).then_some(folder)
    }

    /// Reads the data of a zone. The folder also has other files, and folders with the same names
    /// on other time scales; these are not read.
    fn zone(&self, name: &str) -> Option<Vec<u8>> {
        let of_zone = |part: &str| {
            part.starts_with(|first: char| first.is_ascii_uppercase())
                && part.chars().all(|letter| letter.is_ascii_alphanumeric() || "_+-".contains(letter))
        };
        if name.split('/').all(of_zone) { fs::read(self.path.join(name)).ok() } else { None }
    }
}

/// The release of the database in a folder. The first line of `tzdata.zi` is `# version 2026f`. On
/// other systems, the file `+VERSION` has only `2026f`.
fn release(folder: &Path) -> Option<String> {
    let begin = |file: &str| {
        let mut text = String::new();
        File::open(folder.join(file)).ok()?.take(100).read_to_string(&mut text).ok()?;
        text.lines().next().map(str::to_owned)
    };
    let version = begin("tzdata.zi").and_then(|line| line.strip_prefix("# version ").map(str::to_owned)).or_else(|| begin("+VERSION"))?;
    let version = version.trim();
    // A release is a year and a letter. Anything else can't be compared.
    let is_release =
        version.len() == 5 && version.starts_with(|first: char| first.is_ascii_digit()) && version.ends_with(char::is_alphabetic);
    is_release.then(|| version.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The compiled data (RFC 9636) of a zone that is always `hours` ahead of UTC.
    fn compiled(hours: i32) -> Vec<u8> {
        let counts = [0_u32, 0, 0, 0, 1, 4].map(u32::to_be_bytes).concat();
        let part = [b"TZif2", [0_u8; 15].as_slice(), &counts, &(hours * 3600).to_be_bytes(), &[0, 0], b"ABC\0"].concat();
        [part.as_slice(), &part, format!("\nABC{}\n", -hours).as_bytes()].concat()
    }

    /// A time zone database of this release, in which Berlin is five hours ahead.
    fn folder(version: &str) -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        for (name, hours) in [("Etc/UTC", 0), ("Europe/Berlin", 5), ("right/Europe/Berlin", 6), ("localtime", 7)] {
            let file = folder.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, compiled(hours)).unwrap();
        }
        fs::write(folder.path().join("tzdata.zi"), format!("# version {version}\n# in the public domain\n")).unwrap();
        folder
    }

    #[test]
    fn the_newer_data_counts_unless_somebody_names_a_folder() {
        let (old, new) = (folder("2025b"), folder("2199a"));
        let version = |named: Option<&tempfile::TempDir>, usual: &tempfile::TempDir| {
            Folder::choose(named.map(tempfile::TempDir::path), usual.path()).map(|folder| folder.version)
        };
        assert_eq!(version(None, &new), Some("2199a".to_owned()));
        assert_eq!(version(None, &old), None, "the built-in copy is newer");
        assert_eq!(version(Some(&old), &new), Some("2025b".to_owned()));
        let empty = tempfile::tempdir().unwrap();
        assert_eq!((version(None, &empty), version(Some(&empty), &new)), (None, None));
        fs::remove_file(new.path().join("tzdata.zi")).unwrap();
        assert_eq!(version(None, &new), Some("unknown".to_owned()));
        fs::write(new.path().join("+VERSION"), "2199a\n").unwrap();
        assert_eq!(version(None, &new), Some("2199a".to_owned()));
    }

    #[test]
    fn only_zones_are_read_from_the_folder() {
        let files = folder("2199a");
        let folder = Folder::choose(None, files.path()).unwrap();
        let berlin = Zone::parse(&folder.zone("Europe/Berlin").unwrap()).unwrap();
        assert_eq!(berlin.offset(quorus_engine::Timestamp(0)), 5 * 3600);
        for name in ["right/Europe/Berlin", "localtime", "Europe", "Europe/", "/Europe/Berlin", "Europe/../Europe/Berlin", "tzdata.zi", ""]
        {
            assert_eq!(folder.zone(name), None, "{name}");
        }
    }
}
