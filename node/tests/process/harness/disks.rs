//! The data folders of a cluster's nodes.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use super::Cluster;

impl Cluster {
    /// Deletes the data folder of a node that is down, and empties its log.
    pub fn wipe(&mut self, id: u64) {
        std::fs::remove_dir_all(self.data(id)).unwrap();
        std::fs::write(self.nodes.log_of(id), "").unwrap();
    }

    /// Copies the database of a node that is down into a new data folder.
    pub fn copy(&self, id: u64) -> tempfile::TempDir {
        let copy = tempfile::tempdir().unwrap();
        copy_database(&self.data(id), copy.path());
        copy
    }

    /// Replaces the database of a node that is down by a copy.
    pub fn put_back(&mut self, id: u64, copy: &Path) {
        let data = &self.data(id);
        std::fs::remove_dir_all(data.join("db")).unwrap();
        copy_database(copy, data);
    }

    /// Confirms with `quorusd accept-copy` that the copied data folder of a node is its latest one.
    /// The node must be down.
    pub fn accept_copy(&mut self, id: u64) {
        let mut program = Command::new(env!("CARGO_BIN_EXE_quorusd"));
        assert!(program.args(["accept-copy", "--data-dir"]).arg(self.data(id)).status().unwrap().success());
    }

    /// The data folder of a node.
    pub fn data(&self, id: u64) -> PathBuf {
        self.nodes.data_of(id)
    }

    /// All files that the nodes have written, including their logs. The large file that only reserves space is left out.
    pub fn disks(&self) -> Vec<(PathBuf, Vec<u8>)> {
        fn read(path: PathBuf, files: &mut Vec<(PathBuf, Vec<u8>)>) {
            if path.is_dir() {
                std::fs::read_dir(path).unwrap().for_each(|entry| read(entry.unwrap().path(), files));
            } else if !path.ends_with("reserve")
                && let Ok(bytes) = std::fs::read(&path)
            {
                files.push((path, bytes));
            }
        }
        let mut files = Vec::new();
        read(self.dir.path().to_owned(), &mut files);
        files
    }
}

fn copy_database(from: &Path, to: &Path) {
    std::fs::create_dir_all(to.join("db")).unwrap();
    for entry in std::fs::read_dir(from.join("db")).unwrap() {
        let path = entry.unwrap().path();
        std::fs::copy(&path, to.join("db").join(path.file_name().unwrap())).unwrap();
    }
}
