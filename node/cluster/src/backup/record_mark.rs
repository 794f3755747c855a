//! Reads the backup mark of a log record.

use quorus_node_state::{
    archive::Mark,
    codec::{CodecError, decode_named},
    system::{SYSTEM_GROUP, SystemCommand},
};
use quorus_raft::{Entry, GroupId, Index};

/// A record of a shard, of which only the mark is read. The decisions in it are skipped without being
/// decoded.
#[derive(Clone, Copy, PartialEq, prost::Message)]
struct OnlyMark {
    #[prost(uint64, tag = "7")]
    mark: u64,
}

/// The backup mark of a record: in group 0 the mark that it commits, in a shard the highest one that its leader knew. 0
/// if it has none.
///
/// # Errors
/// If this version can't read the record.
pub fn mark_of(group: GroupId, entry: &Entry) -> Result<Mark, CodecError> {
    if group != SYSTEM_GROUP {
        return Ok(decode_named::<OnlyMark>("record", entry.record.clone())?.mark);
    }
    Ok(match SystemCommand::decode(entry.record.clone())?.1 {
        SystemCommand::CommitMark(mark) => mark,
        _ => 0,
    })
}

/// How many of these records belong to the state at a backup mark. `None` if all of them do, and the mark comes later.
/// In group 0, the state includes the record that commits the mark. In a shard, the state ends before the first record
/// that has the mark.
///
/// # Errors
/// If this version can't read a record: its index, and the reason.
pub fn cut_at(group: GroupId, records: &[Entry], mark: Mark) -> Result<Option<usize>, (Index, CodecError)> {
    for (place, record) in records.iter().enumerate() {
        if mark_of(group, record).map_err(|error| (record.index, error))? >= mark {
            return Ok(Some(if group == SYSTEM_GROUP { place + 1 } else { place }));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorus_engine::Timestamp;
    use quorus_node_state::{codec, formats::Format};
    use quorus_proto::log;

    use super::*;

    #[test]
    fn marks_of_both_kinds_of_groups_are_read() {
        let entry = |record: Bytes| Entry { index: 1, term: 1, record };
        let batches = vec![log::RunBatch { namespace: "default".to_owned(), ..log::RunBatch::default() }];
        let record = log::Record { term: 1, batches, mark: 77, ..log::Record::default() };
        assert_eq!(mark_of(3, &entry(codec::encode_record(&record, Format::V3))), Ok(77));
        let commit = SystemCommand::CommitMark(78).encode(Timestamp(1), Format::V3);
        assert_eq!(mark_of(SYSTEM_GROUP, &entry(commit)), Ok(78));
        let other = SystemCommand::ActivateFormat(Format::V3).encode(Timestamp(1), Format::V3);
        assert_eq!(mark_of(SYSTEM_GROUP, &entry(other)), Ok(0));
    }
}
