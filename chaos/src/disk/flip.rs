//! Damages a file of a stopped node: flips a bit, zeroes a block, or cuts the file off.
//!
//! A node must refuse to start with a file that it can't trust, or repair it, but never serve data
//! that differs from what was written. Only a minority of the nodes is ever damaged, since no
//! system can restore data that a majority has lost. Each damaged data folder has a record of the
//! damage, `damaged.jsonl`, by which the next call counts the damaged nodes.

use std::{
    collections::BTreeMap,
    fs,
    io::Write as _,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail};
use clap::ValueEnum;
use quorus_chaos_base::random::Rng;
use serde::{Deserialize, Serialize};

use super::{
    needed_bit::{self, NeededBit},
    stopped::must_be_stopped,
};

/// Name of the record in a damaged data folder.
const NOTE: &str = "damaged.jsonl";
/// Size of a zeroed block in bytes.
const BLOCK: u64 = 512;

/// A kind of file in a node's database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum FileKind {
    /// Tables with data that was flushed from memory
    Sst,
    /// Values of 1 KiB or more that were flushed from memory
    Blob,
    /// Write-ahead logs
    Wal,
    /// The list of tables and write-ahead logs
    Manifest,
    /// The name of the current manifest
    Current,
    /// The position up to which the write-ahead log was synced
    Mark,
}

impl FileKind {
    /// The kinds that a database has with any load.
    pub const ALWAYS: [Self; 5] = [Self::Sst, Self::Wal, Self::Manifest, Self::Current, Self::Mark];

    fn has(self, name: &str) -> bool {
        match self {
            Self::Sst => name.ends_with(".sst"),
            Self::Blob => name.ends_with(".blob"),
            Self::Wal => name.ends_with(".log"),
            Self::Manifest => name.starts_with("MANIFEST-"),
            Self::Current => name == "CURRENT",
            Self::Mark => name == "SYNCED",
        }
    }
}

/// A kind of damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Damage {
    /// Flips one bit
    Bit,
    /// Zeroes a block of 512 bytes
    Zero,
    /// Cuts off the end
    Cut,
}

/// A record of what was damaged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Damaged {
    /// The damaged file.
    pub file: PathBuf,
    /// The file's kind.
    pub kind: FileKind,
    /// The kind of damage.
    pub damage: Damage,
    /// Offset of the first damaged byte.
    pub offset: u64,
    /// Size of the file before the damage, in bytes.
    pub size: u64,
    /// The replica that can't be read any more; None if that is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<LostReplica>,
}

/// A replica that a node can't read any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostReplica {
    /// The shard.
    pub shard: u32,
    /// Id of the replica.
    pub replica: u64,
}

/// Damages a file of the given kind in a stopped node's data folder; the seed selects the file and
/// the position. `others` are the data folders of the other nodes. Fails if the damaged nodes would
/// no longer be a minority.
pub fn damage(data_dir: &Path, others: &[PathBuf], kind: FileKind, damage: Damage, seed: u64) -> anyhow::Result<Damaged> {
    must_leave_a_majority(data_dir, others)?;
    let mut chance = Rng::new(seed);
    let files = files_of(data_dir, kind)?;
    if files.is_empty() {
        bail!("{} has no file of the kind {kind:?} with something in it", data_dir.display());
    }
    let file = files[chance.index(files.len())].clone();
    let opened = fs::File::options().read(true).write(true).open(&file).with_context(|| format!("opening {}", file.display()))?;
    let size = opened.metadata()?.len();
    let mut offset = chance.below(if kind == FileKind::Wal { length_without_padding(&file)? } else { size });
    match damage {
        Damage::Bit => {
            let mut byte = [0];
            opened.read_exact_at(&mut byte, offset)?;
            opened.write_all_at(&[byte[0] ^ (1 << chance.below(8))], offset)?;
        }
        Damage::Zero => {
            offset -= offset % BLOCK;
            let length = usize::try_from(BLOCK.min(size - offset))?;
            opened.write_all_at(&vec![0; length], offset)?;
        }
        Damage::Cut => opened.set_len(offset)?,
    }
    opened.sync_all()?;
    note(data_dir, Damaged { file, kind, damage, offset, size, replica: None })
}

/// A write-ahead log ends with zeros, whose damage would test nothing.
fn length_without_padding(log: &Path) -> anyhow::Result<u64> {
    let bytes = fs::read(log).with_context(|| format!("reading {}", log.display()))?;
    Ok(bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) as u64 + 1)
}

/// Flips a bit of a table that a stopped node needs to lead one of `shards`. `files` are the files of its database with
/// their content. Otherwise like [`damage`].
pub fn damage_needed(
    data_dir: &Path,
    others: &[PathBuf],
    files: &BTreeMap<PathBuf, Vec<u8>>,
    shards: &[u32],
    seed: u64,
) -> anyhow::Result<Damaged> {
    must_leave_a_majority(data_dir, others)?;
    let NeededBit { file, offset, replica } = needed_bit::find(files, shards, seed)?;
    let mut content = files[&file].clone();
    content[offset] ^= 1;
    let (offset, size) = (offset as u64, content.len() as u64);
    fs::write(&file, content).and_then(|()| fs::File::open(&file)?.sync_all()).with_context(|| format!("damaging {}", file.display()))?;
    note(data_dir, Damaged { file, kind: FileKind::Sst, damage: Damage::Bit, offset, size, replica: Some(replica) })
}

/// Fails if the node is running, or if the damaged nodes would no longer be a minority.
fn must_leave_a_majority(data_dir: &Path, others: &[PathBuf]) -> anyhow::Result<()> {
    must_be_stopped(data_dir)?;
    let hurt = others.iter().filter(|other| other.join(NOTE).exists()).count();
    let nodes = others.len() + 1;
    if hurt + 1 > (nodes - 1) / 2 {
        bail!("{hurt} of the other {} data folders are damaged already; one more would not be a minority of {nodes} nodes", others.len());
    }
    Ok(())
}

/// Adds a damage to the record in the data folder.
fn note(data_dir: &Path, damaged: Damaged) -> anyhow::Result<Damaged> {
    let mut record = fs::File::options().create(true).append(true).open(data_dir.join(NOTE))?;
    writeln!(record, "{}", serde_json::to_string(&damaged)?)?;
    Ok(damaged)
}

/// The recorded damage of a data folder; empty if there is none.
pub fn damages(data_dir: &Path) -> anyhow::Result<Vec<Damaged>> {
    let path = data_dir.join(NOTE);
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error).with_context(|| format!("reading {}", path.display())),
    };
    text.lines().map(|line| serde_json::from_str(line).with_context(|| format!("reading {}", path.display()))).collect()
}

/// Removes the record of damage from a data folder, after the damaged file was replaced.
pub fn forgive(data_dir: &Path) -> anyhow::Result<()> {
    let note = data_dir.join(NOTE);
    fs::remove_file(&note).with_context(|| format!("removing {}", note.display()))
}

/// All non-empty files of a kind, sorted by name.
fn files_of(data_dir: &Path, kind: FileKind) -> anyhow::Result<Vec<PathBuf>> {
    let folder = data_dir.join("db");
    let mut files = Vec::new();
    for entry in fs::read_dir(&folder).with_context(|| format!("{} has no database", data_dir.display()))? {
        let entry = entry?;
        if entry.metadata()?.len() > 0 && kind.has(&entry.file_name().to_string_lossy()) {
            files.push(entry.path());
        }
    }
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder_with(name: &str, content: &[u8]) -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("db")).unwrap();
        fs::write(folder.path().join("db").join(name), content).unwrap();
        folder
    }

    #[test]
    fn one_bit_of_the_chosen_kind_is_flipped_and_the_seed_says_which() {
        let content = vec![7; 2000];
        let flip = |seed| {
            let node = folder_with("000007.sst", &content);
            let others = [PathBuf::from("/nowhere-a"), PathBuf::from("/nowhere-b")];
            let damaged = damage(node.path(), &others, FileKind::Sst, Damage::Bit, seed).unwrap();
            let after = fs::read(&damaged.file).unwrap();
            let changed: Vec<usize> = (0..2000).filter(|at| after[*at] != content[*at]).collect();
            assert_eq!(changed, [usize::try_from(damaged.offset).unwrap()]);
            assert_eq!((after[changed[0]] ^ 7).count_ones(), 1);
            (damaged.offset, after[changed[0]])
        };
        assert_eq!(flip(3), flip(3));
        assert_ne!(flip(3), flip(4));
    }

    #[test]
    fn the_records_of_a_log_are_damaged_and_not_its_padding() {
        for seed in 0..10 {
            let node = folder_with("000007.log", &[vec![7; 100], vec![0; 30_000]].concat());
            let others = [PathBuf::from("/nowhere-a"), PathBuf::from("/nowhere-b")];
            assert!(damage(node.path(), &others, FileKind::Wal, Damage::Bit, seed).unwrap().offset < 100);
        }
    }

    #[test]
    fn never_more_than_a_minority_is_damaged() {
        let nodes = [(); 3].map(|()| folder_with("MANIFEST-000004", b"manifest"));
        let [first, second, third] = nodes.each_ref().map(|node| node.path().to_owned());
        damage(&first, &[second.clone(), third.clone()], FileKind::Manifest, Damage::Cut, 1).unwrap();
        assert_eq!([&first, &second].map(|folder| damages(folder).unwrap().len()), [1, 0]);
        let refused = damage(&second, &[first, third], FileKind::Manifest, Damage::Cut, 1).unwrap_err();
        assert!(refused.to_string().contains("minority"), "{refused}");
    }

    #[test]
    fn a_node_alone_or_without_such_a_file_is_not_damaged() {
        let node = folder_with("000007.sst", b"table");
        damage(node.path(), &[], FileKind::Sst, Damage::Zero, 1).unwrap_err();
        let others = [PathBuf::from("/nowhere-a"), PathBuf::from("/nowhere-b")];
        let refused = damage(node.path(), &others, FileKind::Wal, Damage::Zero, 1).unwrap_err();
        assert!(refused.to_string().contains("no file of the kind"), "{refused}");
        assert_eq!(fs::read(node.path().join("db/000007.sst")).unwrap(), b"table");
    }
}
