//! Damages a file of a node, and repairs it when the fault is over.
//!
//! A node must refuse to serve with a file that it can't trust, or repair the file. A node that
//! refuses stays down until the fault is over.
//!
//! **Invariant:** nothing that the node acknowledged after the damage is undone. If the node never
//! opened its database, all files are restored. If it did, only the damaged file is restored, and
//! only if its content has not changed since the damage. Otherwise the node keeps its files and
//! counts as damaged, and no other node of the stage is damaged any more.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail};
use quorus_chaos_base::view::View;
use tokio::task::spawn_blocking;

use super::{
    catalogue::Settled,
    controller::{AFTERMATH, ResolvedFault, State, Undo},
};
use crate::{
    disk::flip::{self, Damage, FileKind},
    stage::card::NodeCard,
};

/// The record of a damaged file, with everything that is needed to restore it.
#[derive(Debug)]
pub(super) struct Flipped {
    node: u64,
    data: PathBuf,
    log: PathBuf,
    /// Length of the node's log at the time of the damage, in bytes.
    logged: u64,
    file: PathBuf,
    damaged: Vec<u8>,
    /// All files of the node's database before the damage, with their content.
    before: BTreeMap<PathBuf, Vec<u8>>,
}

/// Texts in a node's log: the first line after each start, and the error if it can't open its
/// database.
const STARTS: &str = "\"message\":\"starts\"";
const REFUSES: &str = "can't open the data folder";

/// The value of the parameter `hits` for a bit that the node needs.
const LED_SHARD: &str = "led-shard";

/// What is damaged.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Hit {
    /// Any place in a file.
    Any(FileKind, Damage),
    /// A bit of a table that the node needs to lead one of these shards.
    Needed(Vec<u32>),
}

impl State {
    /// Kills a node, damages one of its files, and starts it again.
    pub(super) async fn flip(&mut self, resolved: &ResolvedFault) -> anyhow::Result<(Undo, String)> {
        let &[node] = &resolved.chosen[..] else { bail!("one node at a time: {} were chosen", resolved.chosen.len()) };
        self.must_live(&[node])?;
        let mut led = Vec::new();
        if resolved.settled.text("hits") == LED_SHARD {
            led = View::take(self.cluster.nodes()?.into_iter().map(|card| (card.id, card.grpc))).await.led_by(&[node]);
        }
        let hit = Hit::of(&resolved.settled, led)?;
        let (own, others): (Vec<_>, Vec<_>) = self.cluster.nodes()?.into_iter().partition(|card| card.id == node);
        let own = own.into_iter().next().context("the node is not in the cluster")?;
        let others: Vec<PathBuf> = others.into_iter().map(|card| card.data).collect();
        self.cluster.kill(node).await?;
        let seed = resolved.seed;
        // The search for a needed bit takes some seconds, in which the links of the stage must go on.
        let flipped = spawn_blocking(move || damage_one(&own, &others, &hit, seed)).await;
        // The node is started even if damaging the file failed.
        self.cluster.start(node).await?;
        let (flipped, note) = flipped.context("damaging a file")??;
        Ok((Undo::Unflip(Box::new(flipped)), note))
    }

    /// Restores the files as far as that is safe, and starts the node. Returns an observation as
    /// text.
    pub(super) async fn unflip(&mut self, flipped: &Flipped) -> anyhow::Result<String> {
        let node = flipped.node;
        // Notices a node that has refused to start.
        self.look_after().await?;
        let mut seen = vec![match self.cluster.pid_of(node)? {
            Some(_) => format!("node {node} lives"),
            None if self.is_kept_down(node) => format!("node {node} is kept down"),
            None => format!("node {node} refuses"),
        }];
        if flipped.was_only_refused()? {
            flipped.put_all_back()?;
            seen.push("it opened nothing, and has its files again".to_owned());
        } else if is_as(&flipped.file, &flipped.damaged) {
            if self.cluster.pid_of(node)?.is_some() {
                self.cluster.kill(node).await?;
            }
            // Checked again, now that the node can't write any more.
            if is_as(&flipped.file, &flipped.damaged) {
                flipped.put_file_back()?;
                seen.push("the file is whole again".to_owned());
            }
        } else {
            seen.push("it has replaced the file".to_owned());
        }
        if !self.is_kept_down(node) {
            self.cluster.start(node).await?;
        }
        self.excuse(node, AFTERMATH);
        Ok(seen.join(", "))
    }
}

impl Hit {
    /// Reads the parameters of the fault. `led` are the shards that the node leads.
    fn of(settled: &Settled, led: Vec<u32>) -> anyhow::Result<Self> {
        let (kind, damage) = (kind_of(settled.text("file"))?, damage_of(settled.text("damage"))?);
        if settled.text("hits") != LED_SHARD {
            return Ok(Self::Any(kind, damage));
        }
        if (kind, damage) != (FileKind::Sst, Damage::Bit) {
            bail!("--hits led-shard works only for bits of tables: add --file sst --damage bit");
        }
        // The node can't start without group 0, and then it repairs nothing.
        let shards: Vec<u32> = led.into_iter().filter(|shard| *shard > 0).collect();
        if shards.is_empty() {
            bail!("the node leads no shard at the moment");
        }
        Ok(Self::Needed(shards))
    }
}

impl Flipped {
    /// True if the node failed to open its database after each start. It then can't have
    /// acknowledged anything.
    fn was_only_refused(&self) -> anyhow::Result<bool> {
        let log = fs::read(&self.log).with_context(|| format!("reading {}", self.log.display()))?;
        let since = String::from_utf8_lossy(log.get(usize::try_from(self.logged)?..).unwrap_or_default()).into_owned();
        let count = |words: &str| since.lines().filter(|line| line.contains(words)).count();
        Ok(count(STARTS) > 0 && count(STARTS) == count(REFUSES))
    }

    fn put_all_back(&self) -> anyhow::Result<()> {
        for path in files_of(&self.data.join("db"))?.into_keys().filter(|path| !self.before.contains_key(path)) {
            fs::remove_file(&path).with_context(|| format!("removing {}", path.display()))?;
        }
        self.before.iter().try_for_each(|(path, content)| write_synced(path, content))?;
        flip::forgive(&self.data)
    }

    fn put_file_back(&self) -> anyhow::Result<()> {
        write_synced(&self.file, self.before.get(&self.file).context("the damaged file was not there before")?)?;
        flip::forgive(&self.data)
    }
}

fn write_synced(path: &Path, content: &[u8]) -> anyhow::Result<()> {
    fs::write(path, content).and_then(|()| fs::File::open(path)?.sync_all()).with_context(|| format!("putting {} back", path.display()))
}

fn damage_one(node: &NodeCard, others: &[PathBuf], hit: &Hit, seed: u64) -> anyhow::Result<(Flipped, String)> {
    let before = files_of(&node.data.join("db"))?;
    let done = match hit {
        Hit::Any(kind, damage) => flip::damage(&node.data, others, *kind, *damage, seed)?,
        Hit::Needed(shards) => flip::damage_needed(&node.data, others, &before, shards, seed)?,
    };
    let damaged = fs::read(&done.file).with_context(|| format!("reading {}", done.file.display()))?;
    let mut note = format!("{} at {} of {}", done.file.file_name().unwrap_or_default().to_string_lossy(), done.offset, done.size);
    if let Some(lost) = done.replica {
        note.push_str(&format!(", needed for shard {}", lost.shard));
    }
    let logged = fs::metadata(&node.log).map_or(0, |data| data.len());
    let flipped = Flipped { node: node.id, data: node.data.clone(), log: node.log.clone(), logged, file: done.file, damaged, before };
    Ok((flipped, note))
}

/// All files in a folder, with their content.
fn files_of(folder: &Path) -> anyhow::Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(folder).with_context(|| format!("reading {}", folder.display()))? {
        let path = entry?.path();
        if path.is_file() {
            let content = fs::read(&path).with_context(|| format!("reading {}", path.display()))?;
            files.insert(path, content);
        }
    }
    Ok(files)
}

fn is_as(file: &Path, content: &[u8]) -> bool {
    fs::read(file).is_ok_and(|found| found == content)
}

fn kind_of(word: &str) -> anyhow::Result<FileKind> {
    <FileKind as clap::ValueEnum>::from_str(word, false).map_err(anyhow::Error::msg)
}

fn damage_of(word: &str) -> anyhow::Result<Damage> {
    <Damage as clap::ValueEnum>::from_str(word, false).map_err(anyhow::Error::msg)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::catalogue::Kind;

    fn node(folder: &Path, id: u64) -> NodeCard {
        let data = folder.join(format!("node-{id}"));
        fs::create_dir_all(data.join("db")).unwrap();
        fs::write(data.join("db/000004.sst"), b"a table that was written once").unwrap();
        let log = folder.join(format!("node-{id}.log"));
        fs::write(&log, "{\"message\":\"starts\"}\n").unwrap();
        NodeCard { id, region: String::new(), pid: None, grpc: String::new(), http: String::new(), data, log, program: PathBuf::new() }
    }

    fn damage_sst(node: &NodeCard, others: &[&NodeCard]) -> anyhow::Result<Flipped> {
        let others: Vec<PathBuf> = others.iter().map(|other| other.data.clone()).collect();
        damage_one(node, &others, &Hit::Any(FileKind::Sst, Damage::Bit), 7).map(|(flipped, _)| flipped)
    }

    #[test]
    fn only_a_bit_of_a_table_is_found_by_the_shard_that_needs_it() {
        let hit = |file: &str, hits: &str, led: &[u32]| {
            let given = [("file", file), ("hits", hits)].map(|(name, value)| (name.to_owned(), value.to_owned()));
            Hit::of(&Kind::of("bit-flip")?.settle(&given.into())?, led.to_vec())
        };
        assert_eq!(hit("sst", "led-shard", &[0, 2, 5]).unwrap(), Hit::Needed(vec![2, 5]));
        assert_eq!(hit("wal", "any", &[2]).unwrap(), Hit::Any(FileKind::Wal, Damage::Bit));
        for (file, hits, led, part) in
            [("wal", "led-shard", 2, "--file sst"), ("sst", "led-shard", 0, "leads no shard"), ("sst", "head", 2, "any, led-shard")]
        {
            assert!(hit(file, hits, &[led]).unwrap_err().to_string().contains(part), "{file} {hits}");
        }
    }

    #[test]
    fn a_node_that_opened_nothing_has_all_of_its_files_again_and_one_that_did_only_what_nobody_touched() {
        let folder = tempfile::tempdir().unwrap();
        let nodes = [1, 2, 3].map(|id| node(folder.path(), id));
        let [one, two, three] = &nodes;
        let table = one.data.join("db/000004.sst");
        let flipped = damage_sst(one, &[two, three]).unwrap();
        // With a second damaged node, the damaged ones would not be a minority.
        assert!(damage_sst(two, &[one, three]).unwrap_err().to_string().contains("minority"));
        let say = |line: &str| {
            let mut log = fs::File::options().append(true).open(&one.log).unwrap();
            std::io::Write::write_all(&mut log, line.as_bytes()).unwrap();
        };
        assert!(!flipped.was_only_refused().unwrap(), "it has not started yet");
        say("{\"message\":\"starts\"}\n{\"message\":\"the node stopped: can't open the data folder d: damaged\"}\n");
        assert!(flipped.was_only_refused().unwrap());
        fs::write(&table, b"what it left of it").unwrap();
        fs::write(one.data.join("db/000009.log"), b"a new log").unwrap();
        flipped.put_all_back().unwrap();
        assert_eq!(fs::read(&table).unwrap(), b"a table that was written once");
        assert_eq!(files_of(&one.data.join("db")).unwrap(), flipped.before);

        let flipped = damage_sst(one, &[two, three]).unwrap();
        say("{\"message\":\"starts\"}\n{\"message\":\"leads the group\"}\n");
        assert!(!flipped.was_only_refused().unwrap() && is_as(&flipped.file, &flipped.damaged));
        flipped.put_file_back().unwrap();
        assert_eq!(fs::read(&table).unwrap(), b"a table that was written once");
        damage_sst(two, &[one, three]).unwrap();
        assert!(kind_of("letter").is_err() && damage_of("kiss").is_err());
    }
}
