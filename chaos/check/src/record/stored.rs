//! What became of stored data: removed runs, the rows that are left, and the values and lists that clients got.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Evidence, RecordedRun};

/// The evidence about stored data. Only the simulation has it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Stored {
    /// The `retention` of workflows, by name. That of all others is longer than the experiment.
    pub retention_ms: BTreeMap<String, u64>,
    /// The runs that were removed.
    pub removed: Vec<RemovedRun>,
    /// The uids of runs that stayed, but had rows in a range that was deleted for other runs.
    pub harmed: BTreeSet<String>,
    /// The rows of each shard in the end, on the replica that has applied most.
    pub rows: BTreeMap<u32, Rows>,
    /// Each time that a node has deleted the beginning of a log.
    pub log_purges: Vec<LogPurge>,
    /// Values that clients have read back.
    pub values: Vec<ReadValue>,
    /// Lists that clients got.
    pub lists: Vec<Listing>,
}

/// A run as it was just before its removal.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RemovedRun {
    /// The run with its whole history.
    #[serde(with = "as_export")]
    pub run: RecordedRun,
    /// Its shard.
    pub shard: u32,
    /// When the first replica deleted it.
    pub removed_us: u64,
}

/// A deletion of log entries on a disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPurge {
    /// The Raft group.
    pub group: u32,
    /// When it was written.
    pub at_us: u64,
    /// The last entry that was deleted.
    pub index: u64,
    /// The last entry that the state is sure to include after a crash which keeps the deletion.
    pub durable_index: u64,
}

/// What a scan of a shard's keys has found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rows {
    /// For each removed run whose uid is still in a key, the letters of these families of keys.
    pub left: BTreeMap<String, BTreeSet<char>>,
    /// The ids and search values in the search index, by uid, as `id=ID` and `search.NAME=VALUE`. None while it is built.
    pub indexed: Option<BTreeMap<String, BTreeSet<String>>>,
}

/// A value in an answer, with what follows for it from the run's input.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadValue {
    /// Id of the run.
    pub run_id: String,
    /// Which of its values, in words.
    pub what: String,
    /// [`quorus_sdk::content_digest`] of the right value.
    pub expected_sha256: String,
    /// That of the value in the answer.
    pub found_sha256: String,
}

/// All pages of a search for the runs of customers. The input of a run names its `customer`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// The filter as it was sent.
    pub filter: String,
    /// It asks for the customers whose names begin with this.
    pub customers: String,
    /// True if it asks for a value that only a successful run is sure to have.
    pub needs_success: bool,
    /// The list must show all changes that were acknowledged before this time.
    pub complete_us: u64,
    /// When the last page arrived.
    pub ended_us: u64,
    /// The uids of the runs that were found.
    pub uids: Vec<String>,
}

impl Evidence {
    /// When a run was removed; None if it was not.
    pub fn removed_us(&self, uid: &str) -> Option<u64> {
        self.stored.removed.iter().find(|removed| removed.run.run_uid == uid).map(|removed| removed.removed_us)
    }
}

/// Stores a run as the messages of an export, each in Base64.
mod as_export {
    use data_encoding::BASE64;
    use prost::Message as _;
    use quorus_proto::v1::ExportReplicaResponse;
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    use crate::record::{RecordedRun, Replica};

    pub(super) fn serialize<S: Serializer>(run: &RecordedRun, serializer: S) -> Result<S::Ok, S::Error> {
        let replica = Replica { runs: vec![run.clone()], ..Replica::default() };
        serializer.collect_seq(replica.to_parts().map(|part| BASE64.encode(&part.encode_to_vec())))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<RecordedRun, D::Error> {
        let decode = |part: String| anyhow::Ok(ExportReplicaResponse::decode(&BASE64.decode(part.as_bytes())?[..])?);
        let mut replica =
            Replica::from_parts(Vec::<String>::deserialize(deserializer)?.into_iter().map(decode)).map_err(D::Error::custom)?;
        replica.runs.pop().ok_or_else(|| D::Error::custom("the export has no run"))
    }
}
