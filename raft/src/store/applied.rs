//! Reads from a view of the disk which entry a replica has applied last. This also works while the
//! group does not run.

use bytes::Bytes;

use crate::{
    Error, GroupId, Index, ReplicaId, Term,
    disk::{DiskError, Table, View},
    store::{
        codec,
        keys::{self, Meta},
    },
};

/// The last entry that a replica has applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedState {
    /// Id of the replica.
    pub replica: ReplicaId,
    /// Term of the last applied entry; 0 if no entry was applied.
    pub term: Term,
    /// Index of the last applied entry; 0 if no entry was applied.
    pub index: Index,
    /// The stored value: the last applied entry and the membership as of it.
    /// Replicas with the same index have the same value.
    pub derived: Bytes,
}

/// The key in the table `State` at which the replica on this disk stores its last applied entry while its
/// state is unlogged.
pub(crate) fn unlogged_key(view: &dyn View, group: GroupId) -> Result<Bytes, DiskError> {
    let replica = view.get(Table::Meta, &keys::meta(group, Meta::Replica))?.unwrap_or_default();
    Ok(keys::unlogged_applied(group, &replica))
}

/// The encoded last applied entry and the membership as of it. `None` if nothing was applied.
pub(crate) fn stored_applied(view: &dyn View, group: GroupId) -> Result<Option<Bytes>, DiskError> {
    match view.get(Table::State, &unlogged_key(view, group)?)? {
        Some(applied) => Ok(Some(applied)),
        None => view.get(Table::Meta, &keys::meta(group, Meta::Applied)),
    }
}

/// The last entry that the replica of a group had applied when the view was made. `None` if the
/// disk has no replica of the group.
///
/// # Errors
/// [`Error::Installing`] while a snapshot replaces the state, because the state is incomplete then.
/// Other errors if the disk can't be read.
pub fn applied_state(view: &dyn View, group: GroupId) -> Result<Option<AppliedState>, Error> {
    let meta = |kind| view.get(Table::Meta, &keys::meta(group, kind)).map_err(|source| Error::Disk { group, source });
    let Some(replica) = meta(Meta::Replica)? else { return Ok(None) };
    let replica = codec::decode_replica(&replica).map_err(|error| Error::Corrupt { group, replica: 0, reason: error.to_string() })?;
    if meta(Meta::Installing)?.is_some() {
        return Err(Error::Installing { group });
    }
    let derived = stored_applied(view, group).map_err(|source| Error::Disk { group, source })?.unwrap_or_default();
    let last = if derived.is_empty() {
        None
    } else {
        codec::decode_applied(&derived).map_err(|error| Error::Corrupt { group, replica, reason: error.to_string() })?.0
    };
    let (term, index) = last.map_or((0, 0), |last| (last.leader_id.term, last.index));
    Ok(Some(AppliedState { replica, term, index, derived }))
}

/// Returns true if the log on a disk holds the last applied entry, or held it until it was purged.
///
/// If it returns false, there are two possible causes. Either the state came with a snapshot, and
/// the log was not yet adapted to it. Or a crash lost log entries but kept the state that follows
/// from them.
///
/// # Errors
/// If the disk can't be read.
pub fn log_holds_state(view: &dyn View, group: GroupId) -> Result<bool, Error> {
    let disk_error = |source| Error::Disk { group, source };
    let Some(state) = applied_state(view, group)?.filter(|state| state.index > 0) else { return Ok(true) };
    let corrupt = |error: codec::Malformed| Error::Corrupt { group, replica: state.replica, reason: error.to_string() };
    if let Some(purged) = view.get(Table::Meta, &keys::meta(group, Meta::Purged)).map_err(disk_error)?
        && codec::decode_log_id(&purged).map_err(corrupt)?.index >= state.index
    {
        return Ok(true);
    }
    let Some(entry) = view.get(Table::Log, &keys::log(group, state.index)).map_err(disk_error)? else { return Ok(false) };
    Ok(codec::decode_entry(state.index, entry).map_err(corrupt)?.log_id.leader_id.term == state.term)
}
