//! Checks that this node's data folder is its latest one, and belongs to this cluster. The node
//! asks the other nodes before it votes.
//!
//! A folder that was restored from a copy lacks votes and records that this node has confirmed to others. A vote with
//! such a folder can lose data that was acknowledged to clients. The folder alone does not show this. So each node
//! tells the others how far its folder is ([`Progress`]): once before it votes, and then with each probe. They store
//! it on their disks. A node that starts asks them first. If one of them knows of a later state of the folder, the
//! node exits.
//!
//! - [`progress`]: what is sent and stored, and how it is compared.
//! - [`mod@confirm`]: the questions before the first vote.
//!
//! A copied folder can also be recognised by its files, which are newer than the folder's own record of them. Such a
//! folder may be the latest one, moved to another disk. Or it was restored, and only a node that is down knows of the
//! later state. So with a copied folder, the node waits for all other nodes, not only for a majority.
//!
//! **Invariants:** only synced writes are reported. Before any replica is open, a majority of the
//! nodes knows of the start, or all nodes outside of one region or zone do. Each has synced that before it answered. The others learn
//! of later writes once a second, and store that without an fsync of its own.

pub mod identity;

mod confirm;
mod progress;

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

pub use confirm::{Witnesses, confirm};
use parking_lot::Mutex;
pub use progress::{Progress, Starts};
use quorus_proto::peer::{FolderProgress, ProbeRequest};
use quorus_raft::Host;
use quorus_raft::disk::{Batch, Disk, DiskError, Durability, Table};
use tokio::sync::watch;

use crate::folder::identity::IdentityError;

/// Why a node must stop because of its data folder.
#[derive(Clone, Debug, thiserror::Error)]
pub enum FolderError {
    /// Another node knows of a later state of the data folder.
    #[error(
        "the data folder {folder} is not the latest one of this node: node {witness} knows of {more}. So it is an old copy, or another process uses \
         a copy of it. A node that forgot what it confirmed must not vote. Start it with its latest data folder; if that is lost, start this machine \
         with an empty data folder and --join, and run `quorus nodes replace {node}`"
    )]
    OldCopy {
        /// The id of the node.
        node: u64,
        /// The path of the folder.
        folder: String,
        /// The node that knows of a later state of the data folder.
        witness: u64,
        /// The data that the other node knows of and the folder lacks.
        more: String,
    },
    /// Another process runs as this node.
    #[error(
        "another process with this data folder, or with a copy of it, answers as node {node} at {address}: stop it, or leave this one stopped. Both together \
         could lose what was acknowledged"
    )]
    RunsTwice {
        /// The id of the node.
        node: u64,
        /// The address where the other process answers.
        address: String,
    },
    /// The folder belongs to another cluster than most of the other nodes.
    #[error(
        "the data folder {folder} belongs to cluster {cluster_id}, but nodes {nodes:?} belong to cluster {other}, and they are a majority of the configured \
         peers. Start this node with its data folder of cluster {other}; if the folder is right, correct the peers"
    )]
    OtherCluster {
        /// The path of the folder.
        folder: String,
        /// The cluster of the folder.
        cluster_id: String,
        /// The cluster of the other nodes.
        other: String,
        /// The ids of the other nodes.
        nodes: Vec<u64>,
    },
    /// The cluster has removed this node.
    #[error(
        "the cluster has removed node {node}, and its replicas were copied to other nodes, so this data folder ({folder}) is of no use any more. To let this machine take \
         part again, start it with an empty data folder and --join: it gets a new number"
    )]
    Removed {
        /// The id of the node.
        node: u64,
        /// The path of the folder.
        folder: String,
    },
    /// The reports of other nodes about their folders can't be stored.
    #[error("what other nodes told of their data folders can't be stored")]
    Disk(#[source] DiskError),
}

/// This node's data folder, and what the other nodes reported about theirs. Cheap to clone.
#[derive(Clone)]
pub struct Folder {
    inner: Arc<Inner>,
}

struct Inner {
    disk: Arc<dyn Disk>,
    /// The path of the folder, for messages.
    path: String,
    me: u64,
    boot: u128,
    /// The last synced write at the start of this process, before it wrote anything.
    found: u64,
    /// True if the folder is a copy: its files are not those with which the node was last started.
    copied: AtomicBool,
    starts: Mutex<Starts>,
    /// The latest report of each other node about its folder. Nodes outside of the cluster are
    /// ignored, so that the map is bounded.
    heard: Mutex<BTreeMap<u64, Option<Progress>>>,
    error: watch::Sender<Option<FolderError>>,
    was_removed: watch::Sender<bool>,
}

fn batch_of_birth(disk: &dyn Disk) -> Batch {
    let mut batch = Batch::new();
    if let Some(born) = disk.born() {
        batch.put(Table::Meta, identity::key("born"), born.to_string());
    }
    batch
}

/// Confirms that a copied folder is the latest one of its node, so that the node does not wait for
/// nodes that are down.
///
/// # Errors
/// If the disk fails.
pub fn accept_copy(disk: &dyn Disk) -> Result<(), DiskError> {
    disk.write(batch_of_birth(disk), Durability::Synced)
}

/// Reads what another node last reported about its folder.
fn read_heard(disk: &dyn Disk, node: u64) -> Result<Option<Progress>, IdentityError> {
    let known = identity::text(disk, &heard_key(node))?;
    known.map(|text| Progress::decode(&text).ok_or(IdentityError::Damaged("what it heard of other nodes can't be read"))).transpose()
}

fn heard_key(node: u64) -> Vec<u8> {
    identity::key(&format!("heard/{node}"))
}

impl Folder {
    /// Reads the records of a folder. Must be called before anything is written to it. `boot` is a
    /// random number for this process.
    ///
    /// # Errors
    /// If the folder can't be read, or is damaged.
    pub fn open(disk: Arc<dyn Disk>, path: String, me: u64, nodes: &BTreeSet<u64>, boot: u128) -> Result<Self, IdentityError> {
        let starts = match identity::text(&*disk, &identity::key("starts"))? {
            Some(text) => Starts::decode(&text).ok_or(IdentityError::Damaged("its starts can't be read"))?,
            None => Starts::default(),
        };
        let others = nodes.iter().copied().filter(|node| *node != me);
        let heard = others.map(|node| Ok((node, read_heard(&*disk, node)?))).collect::<Result<_, IdentityError>>()?;
        let copied = match (identity::text(&*disk, &identity::key("born"))?, disk.born()) {
            (Some(known), Some(born)) => AtomicBool::new(known != born.to_string()),
            _ => AtomicBool::new(false),
        };
        let (found, error) = (disk.synced(), watch::Sender::new(None));
        let inner = Inner {
            disk,
            path,
            me,
            boot,
            found,
            copied,
            starts: Mutex::new(starts),
            heard: Mutex::new(heard),
            error,
            was_removed: watch::Sender::new(false),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Sets the nodes of the cluster. Called when nodes have joined or left.
    ///
    /// # Errors
    /// If the folder can't be read.
    pub fn set_nodes(&self, nodes: &BTreeSet<u64>) -> Result<(), IdentityError> {
        let mut heard = self.inner.heard.lock();
        heard.retain(|node, _| nodes.contains(node));
        for node in nodes.iter().copied().filter(|node| *node != self.inner.me) {
            if let Entry::Vacant(unknown) = heard.entry(node) {
                unknown.insert(read_heard(&*self.inner.disk, node)?);
            }
        }
        Ok(())
    }

    /// The random number of this process.
    pub fn boot_id(&self) -> u128 {
        self.inner.boot
    }

    /// Builds a probe to another node. Once the folder is known to be the latest one, the probe
    /// says how far it is.
    pub fn probe(&self, cluster_id: &str) -> ProbeRequest {
        let folder = self.progress().map(Progress::to_proto);
        ProbeRequest { node_id: self.inner.me, cluster_id: cluster_id.to_owned(), folder }
    }

    /// The progress of the data folder; `None` before [`Self::begin`].
    fn progress(&self) -> Option<Progress> {
        let starts = self.inner.starts.lock();
        let begun = starts.last() == Some(self.inner.boot);
        begun.then(|| Progress { starts: starts.count(), boot: self.inner.boot, synced: self.inner.disk.synced() })
    }

    /// Records the start of this process. Called once the folder is known to be the latest one.
    fn begin(&self) -> Result<(), FolderError> {
        let mut starts = self.inner.starts.lock();
        starts.push(self.inner.boot);
        let mut batch = batch_of_birth(&*self.inner.disk);
        batch.put(Table::Meta, identity::key("starts"), starts.encode());
        self.inner.disk.write(batch, Durability::Synced).map_err(FolderError::Disk)?;
        self.inner.copied.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Handles a probe from another node of the cluster, which may report how far that node's
    /// folder is. Returns the latest report about that folder if it is from another start than the
    /// one in the probe, so that the other node can compare.
    ///
    /// With a `host`, only a new start of the other node makes this wait for the disk, which may hang.
    ///
    /// # Errors
    /// If the disk fails; then the node has to stop.
    pub fn hear(&self, node: u64, told: Option<&FolderProgress>, host: Option<&Host>) -> Result<Option<FolderProgress>, FolderError> {
        let mut heard = self.inner.heard.lock();
        let Some(known) = heard.get_mut(&node) else { return Ok(None) };
        let Some(told) = told.and_then(Progress::from_proto) else { return Ok(known.map(Progress::to_proto)) };
        let now = Progress::remembered(*known, told);
        if *known != Some(now) {
            // The other node votes after the answer, so its new start is synced before that. Its
            // later writes are stored without an fsync.
            let durability = if known.is_some_and(|known| known.boot == now.boot) { Durability::Buffered } else { Durability::Synced };
            let mut batch = Batch::new();
            batch.put(Table::Meta, heard_key(node), now.encode());
            if let Some(host) = host.filter(|_| durability == Durability::Buffered) {
                host.write_later(batch);
            } else if let Err(error) = self.inner.disk.write(batch, durability).map_err(FolderError::Disk) {
                self.inner.error.send_replace(Some(error.clone()));
                return Err(error);
            }
            *known = Some(now);
        }
        Ok((now.boot != told.boot).then(|| now.to_proto()))
    }

    /// Compares the folder with what another node has heard of it.
    ///
    /// # Errors
    /// If the other node knows of a later state of the folder.
    fn compare(&self, witness: u64, heard: &FolderProgress) -> Result<(), FolderError> {
        let Some(heard) = Progress::from_proto(heard) else { return Ok(()) };
        let Inner { path, me, boot, found, starts, .. } = &*self.inner;
        let starts = starts.lock();
        let more = if !starts.include(&heard) {
            format!("a later start of it (number {}; the folder has {})", heard.starts, starts.count())
        } else if heard.boot != *boot && heard.synced > *found {
            format!("later writes (up to {}; the folder ended at {found})", heard.synced)
        } else {
            return Ok(());
        };
        Err(FolderError::OldCopy { node: *me, folder: path.clone(), witness, more })
    }

    /// Handles the answer to a probe while this node runs. The other node may have been down when this node started,
    /// and may know of a later state of the folder.
    pub fn answered(&self, witness: u64, heard: Option<&FolderProgress>) {
        if self.progress().is_some()
            && let Some(heard) = heard
            && let Err(error) = self.compare(witness, heard)
        {
            self.inner.error.send_replace(Some(error));
        }
    }

    /// Called when another node answers that the cluster has removed this one.
    pub fn note_removal(&self) {
        self.inner.was_removed.send_replace(true);
    }

    /// Resolves when another node has answered that the cluster has removed this one.
    pub async fn was_removed(&self) {
        // Waiting can't fail, because the sender lives as long as `self`.
        self.inner.was_removed.subscribe().wait_for(|removed| *removed).await.ok();
    }

    /// The error of a node that the cluster has removed.
    pub fn removed(&self) -> FolderError {
        FolderError::Removed { node: self.inner.me, folder: self.inner.path.clone() }
    }

    /// Resolves when this node must stop because of its data folder.
    pub async fn failed(&self) -> FolderError {
        let mut error = self.inner.error.subscribe();
        loop {
            if let Some(error) = error.borrow_and_update().clone() {
                return error;
            }
            if error.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorus_raft::disk::MemoryDisk;

    use super::*;

    fn open(disk: &Arc<MemoryDisk>, me: u64, boot: u128) -> Folder {
        Folder::open(disk.clone(), "data".into(), me, &BTreeSet::from([1, 2, 3]), boot).unwrap()
    }

    fn write(disk: &MemoryDisk) {
        let mut batch = Batch::new();
        batch.put(Table::State, "key", "value");
        disk.write(batch, Durability::Synced).unwrap();
    }

    /// Sends a probe to `witness`, and compares the answer, as a node does before it votes.
    fn ask(folder: &Folder, witness: &Folder) -> Result<(), FolderError> {
        let heard = witness.hear(folder.inner.me, folder.probe("c").folder.as_ref(), None).unwrap();
        heard.map_or(Ok(()), |heard| folder.compare(witness.inner.me, &heard))
    }

    /// Starts node 3 while only `witness` answers.
    fn start(disk: &Arc<MemoryDisk>, boot: u128, witness: &Folder) -> Result<Folder, FolderError> {
        let folder = open(disk, 3, boot);
        ask(&folder, witness)?;
        folder.begin()?;
        ask(&folder, witness)?;
        Ok(folder)
    }

    #[test]
    fn a_folder_goes_on_through_starts_and_crashes() {
        let (disk, other) = (Arc::new(MemoryDisk::new()), open(&Arc::default(), 2, 1));
        for boot in 10..20 {
            let folder = start(&disk, boot, &other).unwrap();
            write(&disk);
            ask(&folder, &other).unwrap();
            disk.crash();
        }
    }

    #[test]
    fn an_old_copy_is_noticed_by_a_later_start_or_by_later_writes() {
        let witness = Arc::new(MemoryDisk::new());
        let other = open(&witness, 2, 1);
        let disk = Arc::new(MemoryDisk::new());
        let folder = start(&disk, 10, &other).unwrap();
        let copy = Arc::new(disk.copy());
        let again = Arc::new(disk.copy());
        write(&disk);
        ask(&folder, &other).unwrap();
        let error = start(&copy, 11, &other).err().unwrap().to_string();
        assert!(error.contains("later writes") && error.contains("data folder data"), "{error}");

        start(&disk, 12, &other).unwrap();
        // The witness synced the report before it answered, so the report survives its loss of
        // power.
        witness.crash();
        let other = open(&witness, 2, 2);
        for boot in 20..23 {
            let error = start(&again, boot, &other).err().unwrap().to_string();
            assert!(error.contains("later start"), "however often it is tried: {error}");
        }
        start(&disk, 30, &other).unwrap();
    }

    #[test]
    fn a_copy_is_known_by_its_files_until_it_is_accepted_or_used() {
        let other = open(&Arc::default(), 2, 1);
        let disk = Arc::new(MemoryDisk::new());
        let copied = |disk: &Arc<MemoryDisk>| open(disk, 3, 99).inner.copied.load(Ordering::Relaxed);
        assert!(!copied(&disk), "new");
        start(&disk, 10, &other).unwrap();
        assert!(!copied(&disk));
        let [copy, moved] = [disk.copy(), disk.copy()].map(Arc::new);
        assert!(copied(&copy));
        accept_copy(&*copy).unwrap();
        assert!(!copied(&copy));
        start(&moved, 11, &other).unwrap();
        assert!(!copied(&moved));
    }

    #[test]
    fn of_two_processes_with_equal_folders_the_first_one_hears_of_the_second() {
        let other = open(&Arc::default(), 2, 1);
        let disk = Arc::new(MemoryDisk::new());
        let first = start(&disk, 10, &other).unwrap();
        let second = start(&Arc::new(disk.copy()), 11, &other).unwrap();
        assert!(ask(&first, &other).is_err());
        assert!(ask(&second, &other).is_ok());
    }

    #[test]
    fn a_node_that_is_none_of_the_cluster_is_not_remembered() {
        let disk = Arc::new(MemoryDisk::new());
        let told = Progress { starts: 1, boot: 1, synced: 1 }.to_proto();
        assert_eq!(open(&disk, 2, 1).hear(77, Some(&told), None).unwrap(), None);
        assert_eq!(disk.synced(), 0);
    }
}
