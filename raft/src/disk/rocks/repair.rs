//! Removes damaged table files from a database while it is opened.
//!
//! If a bit of a table file flips, RocksDB can't read the rows around it, and can't merge the file with others
//! either. As soon as it has tried to, it refuses all writes until the database is opened again, and then it tries
//! again. It has no way to drop a single file. So the names of damaged files are noted in the file `DAMAGED`, and the
//! next start copies all rows of their column family to a new one, and drops the old one with its files.
//!
//! Only rows that replicas need are read, see [`NeededRows`]. So this succeeds once no replica has rows in the damaged
//! part of the file any more. Until then the file stays, and the files of its column family are not merged, so that the
//! database accepts writes.
//!
//! RocksDB does not say which blob file is damaged. So all of them are noted, as `*.blob`. Only the state has such files.
//!
//! The column families of a table are named `state`, `state.1`, `state.2` and so on. If there are two, a copy was
//! interrupted, and the one with the lower number is complete.
//!
//! Invariant: a column family is dropped only after all rows that replicas need were read, and are durable in the new one.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Write as _},
    path::Path,
    sync::Arc,
};

use bytes::Bytes;
use rocksdb::{BoundColumnFamily, DB, ErrorKind, IteratorMode, Options, WriteBatch, WriteOptions};

use super::{blobs, failed, family, name, options::bounds};
use crate::disk::{DamagedFile, DiskError, NeededRows, Obstacle, Order, Table};

/// Name of the file in the data folder that lists the damaged table files, one in each line.
const DAMAGED_FILE: &str = "DAMAGED";

/// Stands for a damaged blob file in that list.
const ANY_BLOB_FILE: &str = "*.blob";

/// Approximate size of the batches in which rows are copied.
const BATCH_BYTES: usize = 1 << 20;

/// The option that keeps RocksDB from merging files by itself.
const MERGE: [(&str, &str); 1] = [("disable_auto_compactions", "false")];

/// The names of the table files that were found to be damaged.
pub(super) fn noted(folder: &Path) -> io::Result<BTreeSet<String>> {
    match fs::read_to_string(folder.join(DAMAGED_FILE)) {
        Ok(list) => Ok(list.lines().map(str::to_owned).collect()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
        Err(error) => Err(error),
    }
}

/// Notes the damaged table file for the next start, if the error names one.
pub(super) fn note(folder: &Path, error: &rocksdb::Error) {
    let Some(file) = file_in(error) else { return };
    if noted(folder).is_ok_and(|noted| noted.contains(file)) {
        return;
    }
    tracing::error!(file, %error, "a file of the database is damaged; the next start of this node tries to remove it");
    let list = File::options().create(true).append(true).open(folder.join(DAMAGED_FILE));
    let written = list.and_then(|mut list| {
        writeln!(list, "{file}")?;
        list.sync_all()
    });
    if let Err(error) = written {
        tracing::warn!(%error, "the damaged file can't be noted");
    }
}

/// The name of the file that an error about damaged data concerns.
fn file_in(error: &rocksdb::Error) -> Option<&str> {
    let message: &str = error.as_ref();
    let is_table = |part: &&str| part.strip_suffix(".sst").is_some_and(|number| number.bytes().all(|byte| byte.is_ascii_digit()));
    // The second text is the only one about a blob file that lacks the word.
    let is_of_blob = || message.to_lowercase().contains("blob") || message.contains("Column family ID mismatch");
    let file = message.split([' ', '/']).find(is_table).or_else(|| is_of_blob().then_some(ANY_BLOB_FILE));
    file.filter(|_| is_damage(error))
}

/// True if stored data are wrong or missing. RocksDB checks at its start that the table files exist, but not the blob files.
pub(super) fn is_damage(error: &rocksdb::Error) -> bool {
    error.kind() == ErrorKind::Corruption || error.as_ref().contains(".blob: No such file or directory")
}

/// The column families of a database.
pub(super) struct Families {
    /// Those that hold the tables, in the order of [`Table::ALL`].
    names: [String; 3],
    /// Interrupted copies.
    copies: Vec<(Table, String)>,
}

impl Families {
    /// Finds the column families of a database. A new database gets the first ones.
    pub(super) fn of(folder: &Path) -> Self {
        // This fails if the database is new, or can't be opened. Opening it then says why.
        let existing = DB::list_cf(&Options::default(), folder).unwrap_or_default();
        let mut copies = Vec::new();
        let names = Table::ALL.map(|table| {
            let mut numbers: Vec<u32> = existing.iter().filter_map(|family| number_of(table, family)).collect();
            numbers.sort_unstable();
            copies.extend(numbers.iter().skip(1).map(|number| (table, numbered(table, *number))));
            numbered(table, numbers.first().copied().unwrap_or(0))
        });
        Self { names, copies }
    }

    /// All column families, with the tables that they belong to.
    pub(super) fn all(&self) -> impl Iterator<Item = (Table, String)> {
        Table::ALL.into_iter().zip(self.names.iter().cloned()).chain(self.copies.iter().cloned())
    }

    /// Removes the noted files from a database, which was opened without merging. Returns the names of the column families
    /// from now on, and the files that have to stay.
    pub(super) fn repair(
        self,
        db: &DB,
        noted: &BTreeSet<String>,
        copy_bytes_max: u64,
        options: impl Fn(Table) -> Options,
    ) -> Result<([String; 3], Vec<DamagedFile>), DiskError> {
        let Self { mut names, copies } = self;
        for (_, copy) in &copies {
            db.drop_cf(copy).map_err(|error| failed("drop an interrupted copy", &error))?;
        }
        let mut left = Vec::new();
        if noted.is_empty() {
            return Ok((names, left));
        }
        let files = db.live_files().map_err(|error| failed("list the files", &error))?;
        for table in Table::ALL {
            let meta = names[Table::Meta as usize].clone();
            let name = &mut names[table as usize];
            let of_table: Vec<_> = files.iter().filter(|file| file.column_family_name == *name).collect();
            let blob_bytes = blobs::bytes(db, &family(db, name)?).map_err(|error| failed("list the files", &error))?;
            let all = of_table.iter().map(|file| file.name.trim_start_matches('/')).chain((blob_bytes > 0).then_some(ANY_BLOB_FILE));
            let damaged: Vec<&str> = all.filter(|file| noted.contains(*file)).collect();
            if !damaged.is_empty() {
                let bytes = blob_bytes + of_table.iter().map(|file| file.size as u64).sum::<u64>();
                let obstacle = if bytes > copy_bytes_max {
                    Some(Obstacle::NoRoom { bytes })
                } else {
                    tracing::warn!(?damaged, ?table, bytes, "copies a table, to remove damaged files");
                    let copy = numbered(table, number_of(table, name).unwrap_or(0) + 1);
                    db.create_cf(&copy, &options(table)).map_err(|error| failed("create a column family", &error))?;
                    replace(db, table, name, copy, &meta)?
                };
                if let Some(obstacle) = obstacle {
                    let path = |file: &&str| db.path().join(file).display().to_string();
                    left.extend(damaged.iter().map(|file| DamagedFile { path: path(file), table, obstacle }));
                    continue;
                }
                tracing::warn!(?damaged, "the damaged files are removed");
            }
            db.set_options_cf(&family(db, name)?, &MERGE).map_err(|error| failed("set options", &error))?;
        }
        if left.is_empty() {
            fs::remove_file(db.path().join(DAMAGED_FILE)).map_err(|error| failed("remove the list of damaged files", &error))?;
        }
        Ok((names, left))
    }
}

/// Replaces the column family of a table by a new one with the rows that replicas need. Drops the new one instead if one
/// of these rows can't be read. `meta` is the column family of the table `Meta`.
fn replace(db: &DB, table: Table, name: &mut String, copy: String, meta: &str) -> Result<Option<Obstacle>, DiskError> {
    let copied = copy_rows(db, table, &family(db, meta)?, &family(db, name)?, &family(db, &copy)?);
    let (dropped, obstacle) = match copied {
        Ok(()) => (std::mem::replace(name, copy), None),
        Err(error) if is_damage(&error) => {
            tracing::warn!(%error, "a damaged file has rows that are still needed, so it stays");
            (copy, Some(Obstacle::Needed))
        }
        Err(error) => return Err(failed("copy a table", &error)),
    };
    db.drop_cf(&dropped).map_err(|error| failed("drop a column family", &error))?;
    Ok(obstacle)
}

/// Copies the rows that replicas need, and flushes them to files.
fn copy_rows(
    db: &DB,
    table: Table,
    meta: &Arc<BoundColumnFamily<'_>>,
    from: &Arc<BoundColumnFamily<'_>>,
    to: &Arc<BoundColumnFamily<'_>>,
) -> Result<(), rocksdb::Error> {
    let of_meta: BTreeMap<Bytes, Bytes> = db
        .iterator_cf(meta, IteratorMode::Start)
        .map(|row| row.map(|(key, value)| (Bytes::from(key), Bytes::from(value))))
        .collect::<Result<_, _>>()?;
    let needed = NeededRows::of(table, &of_meta);
    let mut writing = WriteOptions::default();
    writing.disable_wal(true);
    let mut batch = WriteBatch::default();
    for key in &needed.keys {
        if let Some(value) = db.get_cf(from, key)? {
            batch.put_cf(to, key, value);
        }
    }
    for (first, end) in &needed.ranges {
        let mut reading = bounds(first, end, Order::Forward);
        reading.fill_cache(false);
        let mut rows = db.raw_iterator_cf_opt(from, reading);
        rows.seek_to_first();
        while let Some((key, value)) = rows.item() {
            batch.put_cf(to, key, value);
            if batch.size_in_bytes() >= BATCH_BYTES {
                db.write_opt(std::mem::take(&mut batch), &writing)?;
            }
            rows.next();
        }
        rows.status()?;
    }
    db.write_opt(batch, &writing)?;
    db.flush_cf(to)
}

/// The number in the name of a column family. `None` if it belongs to another table.
fn number_of(table: Table, family: &str) -> Option<u32> {
    match family.strip_prefix(name(table))? {
        "" => Some(0),
        rest => rest.strip_prefix('.')?.parse().ok(),
    }
}

fn numbered(table: Table, number: u32) -> String {
    match number {
        0 => name(table).to_owned(),
        number => format!("{}.{number}", name(table)),
    }
}

#[cfg(test)]
mod tests;
