//! Where a backup must not be: in the data folder of a node.

use std::path::{Path, PathBuf};

/// Returns the data folder in which a backup at `url` would be. Finds the data folders of all nodes that this machine can
/// see, not only that of this node. `None` if there is none, or if the backup is in an object storage.
pub fn data_folder_at(url: &str) -> Option<PathBuf> {
    // The real path has no links, so the folders above it are the real ones, too.
    let place = std::fs::canonicalize(url.strip_prefix("file://")?).ok()?;
    place.ancestors().find(|folder| folder.join("db").join("CURRENT").is_file()).map(Path::to_path_buf)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_backup_is_not_in_a_data_folder() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path().canonicalize().unwrap();
        let data = root.join("nodes/data");
        fs::create_dir_all(data.join("db")).unwrap();
        fs::write(data.join("db/CURRENT"), "").unwrap();
        fs::create_dir_all(data.join("backup/weekly")).unwrap();
        fs::create_dir_all(root.join("nodes/backup")).unwrap();
        let found = |place: &str| data_folder_at(&format!("file://{}/{place}", root.display()));
        for wrong in ["nodes/data", "nodes/data/", "nodes/data/db", "nodes/data/backup/weekly", "nodes/backup/../data"] {
            assert_eq!(found(wrong).as_ref(), Some(&data), "{wrong}");
        }
        for right in ["", "nodes", "nodes/backup"] {
            assert_eq!(found(right), None, "{right}");
        }
        assert_eq!(data_folder_at("s3://bucket/nodes/data"), None);
    }
}
