//! The identity of a data folder: its node, its incarnation and its cluster. It is written once,
//! and checked at every start.
//!
//! Invariant: a folder never changes its node or its cluster. A wiped folder gets a new
//! incarnation, so that it can't be taken for the old one.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorus_raft::disk::{Batch, Disk, DiskError, Durability, Order, Table};

/// The prefix of the node's own keys. They come after the keys of all groups.
const PREFIX: [u8; 4] = u32::MAX.to_be_bytes();

/// The identity of a data folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The id of the node.
    pub node_id: u64,
    /// A random text that is made with the folder.
    pub incarnation: String,
    /// The id of the cluster; `None` while the folder is new.
    pub cluster_id: Option<String>,
}

/// Why a data folder can't be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The identity can't be read or written.
    #[error("the data folder's identity can't be read or written")]
    Disk(#[from] DiskError),
    /// The folder belongs to another node.
    #[error("the data folder belongs to node {found}, but this is node {wanted}: start it with the right --node-id or another --data-dir")]
    OtherNode {
        /// The node that the folder belongs to.
        found: u64,
        /// The node that was started with the folder.
        wanted: u64,
    },
    /// The settings don't say which node this is. The data folder does, but has no state of the cluster yet.
    #[error(
        "the data folder belongs to node {node}, which has not received the state of its cluster yet: start it with the options of its first start, \
         such as --join"
    )]
    WithoutCluster {
        /// The node that the folder belongs to.
        node: u64,
    },
    /// The identity is incomplete, or can't be parsed.
    #[error("the data folder's identity is damaged: {0}")]
    Damaged(&'static str),
}

/// The key of one of the node's own records. Older versions ignore names that they don't know.
pub fn key(name: &str) -> Vec<u8> {
    [&PREFIX[..], name.as_bytes()].concat()
}

/// Reads one of the node's own records.
pub fn text(disk: &dyn Disk, key: &[u8]) -> Result<Option<String>, IdentityError> {
    let Some(bytes) = disk.get(Table::Meta, key)? else { return Ok(None) };
    String::from_utf8(bytes.to_vec()).map(Some).map_err(|_| IdentityError::Damaged("it is not text"))
}

impl Identity {
    /// Reads the identity of a folder; `None` if the folder is new.
    ///
    /// # Errors
    /// If the folder can't be used.
    pub fn stored(disk: &dyn Disk) -> Result<Option<Self>, IdentityError> {
        let text = |name: &str| text(disk, &key(name));
        let Some(node_id) = text("node_id")? else { return Ok(None) };
        let node_id = node_id.parse().map_err(|_| IdentityError::Damaged("the node id is not a number"))?;
        let incarnation = text("incarnation")?.ok_or(IdentityError::Damaged("the incarnation is missing"))?;
        Ok(Some(Self { node_id, incarnation, cluster_id: text("cluster_id")? }))
    }

    /// The incarnation of a folder without an identity. It is stored, so that it stays the same until the
    /// folder has one.
    ///
    /// # Errors
    /// If the folder can't be used.
    pub fn incarnation(disk: &dyn Disk, new_incarnation: impl FnOnce() -> String) -> Result<String, IdentityError> {
        let name = key("incarnation");
        if let Some(incarnation) = text(disk, &name)? {
            return Ok(incarnation);
        }
        if !is_empty(disk)? {
            return Err(IdentityError::Damaged("it is missing, but the folder is not empty"));
        }
        let incarnation = new_incarnation();
        let mut batch = Batch::new();
        batch.put(Table::Meta, name, incarnation.clone());
        disk.write(batch, Durability::Synced)?;
        Ok(incarnation)
    }

    /// Writes the identity of a new folder.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn store(&self, disk: &dyn Disk) -> Result<(), IdentityError> {
        let mut batch = Batch::new();
        self.put(&mut batch);
        disk.write(batch, Durability::Synced)?;
        Ok(())
    }

    /// Adds the identity of a new folder to a batch.
    pub fn put(&self, batch: &mut Batch) {
        batch.put(Table::Meta, key("node_id"), self.node_id.to_string());
        batch.put(Table::Meta, key("incarnation"), self.incarnation.clone());
        if let Some(cluster_id) = &self.cluster_id {
            batch.put(Table::Meta, key("cluster_id"), cluster_id.clone());
        }
    }

    /// Reads the identity of a folder. A new folder gets one.
    ///
    /// # Errors
    /// If the folder is another node's, or can't be used.
    pub fn open(disk: &dyn Disk, node_id: u64, new_incarnation: impl FnOnce() -> String) -> Result<Self, IdentityError> {
        let Some(found) = Self::stored(disk)? else {
            if !is_empty(disk)? {
                return Err(IdentityError::Damaged("it is missing, but the folder is not empty"));
            }
            let identity = Self { node_id, incarnation: new_incarnation(), cluster_id: None };
            identity.store(disk)?;
            return Ok(identity);
        };
        if found.node_id != node_id {
            return Err(IdentityError::OtherNode { found: found.node_id, wanted: node_id });
        }
        Ok(found)
    }

    /// Records the cluster of the folder, for ever.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn join(&mut self, disk: &dyn Disk, cluster_id: &str) -> Result<(), IdentityError> {
        let mut batch = Batch::new();
        batch.put(Table::Meta, key("cluster_id"), Bytes::copy_from_slice(cluster_id.as_bytes()));
        disk.write(batch, Durability::Synced)?;
        self.cluster_id = Some(cluster_id.to_owned());
        Ok(())
    }
}

/// True if nothing was written to a disk.
pub fn is_empty(disk: &dyn Disk) -> Result<bool, DiskError> {
    let mut empty = true;
    for table in Table::ALL {
        disk.scan(table, &[], &[0xff; 16], Order::Forward, &mut |_, _| {
            empty = false;
            ControlFlow::Break(())
        })?;
    }
    Ok(empty)
}

#[cfg(test)]
mod tests {
    use quorus_raft::disk::MemoryDisk;

    use super::*;

    #[test]
    fn a_folder_keeps_its_identity_through_a_crash() {
        let disk = MemoryDisk::new();
        let mut identity = Identity::open(&disk, 2, || "first".into()).unwrap();
        identity.join(&disk, "cluster").unwrap();
        disk.crash();
        assert_eq!(Identity::open(&disk, 2, || "second".into()).unwrap(), identity);
    }

    #[test]
    fn another_nodes_folder_is_refused() {
        let disk = MemoryDisk::new();
        Identity::open(&disk, 2, || "first".into()).unwrap();
        assert!(matches!(Identity::open(&disk, 3, || "second".into()), Err(IdentityError::OtherNode { found: 2, wanted: 3 })));
    }
}
