//! Finds a bit of a table without which a stopped node can't lead one of its shards.
//!
//! Only the database knows where in its tables a row is. So this module flips bits in copies of the database: first in
//! most of a table, then in a half of that part, and so on. It keeps to the half without which the shard's index of open
//! steps can't be read, until one bit is left. A leader reads this index first.

use std::{
    collections::BTreeMap,
    fs,
    ops::{ControlFlow, Range},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail};
use quorus_chaos_base::random::Rng;
use quorus_raft::{
    ShardId, applied_state,
    disk::{Disk as _, Order, RocksDisk, RocksOptions, Table},
    stored_group,
};
use tempfile::TempDir;

use super::flip::LostReplica;

/// The files of a database with their content.
pub(super) type Files = BTreeMap<PathBuf, Vec<u8>>;

/// Distance between the bits that are flipped at the same time, in bytes. Blocks of a table are longer.
const APART: usize = 128;
/// Letter of the index of open steps in the keys of a shard (`node/state/src/store/key.rs`).
const OPEN_STEPS: u8 = b'O';

/// A bit without which a replica can't be read: the lowest one of a byte.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NeededBit {
    /// The table.
    pub(super) file: PathBuf,
    /// Offset of the byte.
    pub(super) offset: usize,
    /// The replica.
    pub(super) replica: LostReplica,
}

/// Finds a bit that the node needs to lead one of these shards. The seed selects the shard.
pub(super) fn find(files: &Files, shards: &[ShardId], seed: u64) -> anyhow::Result<NeededBit> {
    let tables = || files.keys().filter(|path| path.extension().is_some_and(|end| end == "sst"));
    let first = Rng::new(seed).index(shards.len());
    for shard in shards.iter().copied().cycle().skip(first).take(shards.len()) {
        for table in tables() {
            if let Some(found) = (Search { files, table, shard }).run()? {
                return Ok(found);
            }
        }
    }
    bail!("there is no bit of a table that the node needs to lead one of its shards {shards:?}")
}

/// A search in one table for a bit that one shard needs.
struct Search<'a> {
    files: &'a Files,
    table: &'a Path,
    shard: ShardId,
}

impl Search<'_> {
    fn run(&self) -> anyhow::Result<Option<NeededBit>> {
        let Some(bit) = self.bit()? else { return Ok(None) };
        let whole = self.copy(&(0..0))?.context("the database can't be opened")?;
        let view = whole.disk.view();
        let group = stored_group(&*view, self.shard)?.context("the node has no replica of the shard")?;
        let state = applied_state(&*view, group)?.context("the replica of the shard has no state")?;
        let replica = LostReplica { shard: self.shard, replica: state.replica };
        Ok(Some(NeededBit { file: self.table.to_owned(), offset: bit * APART, replica }))
    }

    /// The number of a bit, counted in steps of [`APART`] bytes.
    fn bit(&self) -> anyhow::Result<Option<usize>> {
        // At its end a table has its own index. Without that, the database can't be opened.
        let mut bits = 0..self.files[self.table].len() / 4 * 3 / APART;
        if !self.hits(&bits)? {
            return Ok(None);
        }
        while bits.len() > 1 {
            let middle = bits.start + bits.len() / 2;
            let half = bits.start..middle;
            bits = if self.hits(&half)? { half } else { middle..bits.end };
        }
        // A block at the border has rows of two shards, and the cluster might have to replace two replicas.
        let copy = self.copy(&bits)?;
        let is_alone = copy.is_some_and(|copy| [self.shard - 1, self.shard + 1].into_iter().all(|other| copy.reads_all(other)));
        Ok(is_alone.then_some(bits.start))
    }

    /// True if the database can be opened without these bits, but the index can't be read.
    fn hits(&self, bits: &Range<usize>) -> anyhow::Result<bool> {
        let copy = self.copy(bits)?;
        Ok(copy.is_some_and(|copy| !copy.reads_index(self.shard)))
    }

    /// Copies the database, flips these bits of the table, and opens the copy. None if it can't be opened.
    fn copy(&self, bits: &Range<usize>) -> anyhow::Result<Option<OpenCopy>> {
        let folder = tempfile::tempdir().context("making a folder")?;
        for (path, content) in self.files {
            let copy = folder.path().join(path.file_name().context("a file of the database has no name")?);
            let mut content = content.clone();
            if path == self.table {
                bits.clone().for_each(|bit| content[bit * APART] ^= 1);
            }
            fs::write(&copy, content).with_context(|| format!("writing {}", copy.display()))?;
        }
        let disk = RocksDisk::open(folder.path(), &RocksOptions::default()).ok();
        Ok(disk.map(|disk| OpenCopy { disk, _folder: folder }))
    }
}

/// An open copy of a database.
struct OpenCopy {
    disk: RocksDisk,
    /// The last field, so that the folder is deleted after the database is closed.
    _folder: TempDir,
}

impl OpenCopy {
    fn reads_index(&self, shard: ShardId) -> bool {
        let key = |letter: u8| [&shard.to_be_bytes()[..], &[letter]].concat();
        self.reads(&key(OPEN_STEPS), &key(OPEN_STEPS + 1))
    }

    fn reads_all(&self, shard: ShardId) -> bool {
        self.reads(&shard.to_be_bytes(), &(shard + 1).to_be_bytes())
    }

    fn reads(&self, from: &[u8], to: &[u8]) -> bool {
        self.disk.scan(Table::State, from, to, Order::Forward, &mut |_, _| ControlFlow::Continue(())).is_ok()
    }
}

#[cfg(test)]
mod tests {

    use quorus_raft::disk::{Batch, Durability};

    use super::*;

    /// The files of a database with three shards. Each has some blocks before and after its index of open steps.
    fn files() -> Files {
        let folder = tempfile::tempdir().unwrap();
        let disk = RocksDisk::open(folder.path(), &RocksOptions::default()).unwrap();
        let (mut batch, mut rng) = (Batch::new(), Rng::new(7));
        for shard in 1_u32..=3 {
            for (letter, row) in [b'H', OPEN_STEPS, b'R'].into_iter().flat_map(|letter| (0..40_u8).map(move |row| (letter, row))) {
                let key = [&shard.to_be_bytes()[..], &[letter, row]].concat();
                // Random, so that it can't be compressed.
                let value: Vec<u8> = std::iter::repeat_with(|| rng.draw().to_le_bytes()).take(64).flatten().collect();
                batch.put(Table::State, key, value);
            }
        }
        disk.write(batch, Durability::Synced).unwrap();
        drop(disk);
        // The next start writes the rows to a table.
        drop(RocksDisk::open(folder.path(), &RocksOptions::default()).unwrap());
        let paths = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path()).filter(|path| path.is_file());
        paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
    }

    #[test]
    fn one_bit_keeps_one_shard_from_being_read() {
        let files = files();
        let tables: Vec<&PathBuf> = files.keys().filter(|path| path.extension().is_some_and(|end| end == "sst")).collect();
        assert!(!tables.is_empty());
        let mut searches = tables.iter().map(|table| Search { files: &files, table, shard: 2 });
        let (bit, search) = searches.find_map(|search| Some((search.bit().unwrap()?, search))).expect("a bit that shard 2 needs");
        let copy = search.copy(&(bit..bit + 1)).unwrap().unwrap();
        assert_eq!([1, 2, 3].map(|shard| copy.reads_index(shard)), [true, false, true]);
        assert!(copy.reads_all(1) && copy.reads_all(3));
    }

    #[test]
    fn without_tables_or_shards_there_is_no_such_bit() {
        for (files, shards) in [(Files::new(), vec![1]), (files(), Vec::new())] {
            assert!(find(&files, &shards, 1).unwrap_err().to_string().contains("there is no bit"));
        }
    }
}
