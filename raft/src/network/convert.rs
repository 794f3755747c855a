//! Converts openraft's requests and responses to protobuf messages, and back.

use bytes::Bytes;
use openraft::raft::{AppendError, AppendResult, TransferLeaderRequest, VoteRequest, VoteResponse};
use quorus_proto::peer::{RaftAppend, RaftAppended, RaftAskVote, RaftMatched, RaftTransfer, RaftVoted, raft_appended::Result as Appended};

use crate::{
    Index,
    store::codec::{self, Malformed},
    types::{AppendRequest, LogId, Types},
};

/// Received entries below this size are copied.
const COPIED_BYTES: usize = 16 << 10;

pub(super) fn append_to_proto(request: &AppendRequest, session: u64, replicated_before: Index) -> RaftAppend {
    RaftAppend {
        vote: Some(codec::vote_to_proto(&request.vote)),
        previous: request.prev_log_id.as_ref().map(codec::log_id_to_proto),
        committed: request.leader_commit.as_ref().map(codec::log_id_to_proto),
        entries: request.entries.iter().map(codec::encode_entry).collect(),
        session,
        replicated_before,
    }
}

pub(super) fn append_from_proto(append: RaftAppend) -> Result<AppendRequest, Malformed> {
    let previous = append.previous.as_ref().map(codec::log_id_from_proto);
    let first = previous.map_or(0, |previous| previous.index + 1);
    let decode = |(encoded, index): (Bytes, u64)| codec::decode_entry(index, detach(encoded));
    Ok(AppendRequest {
        vote: codec::vote_from_proto(append.vote.as_ref())?,
        prev_log_id: previous,
        entries: append.entries.into_iter().zip(first..).map(decode).collect::<Result<_, _>>()?,
        leader_commit: append.committed.as_ref().map(codec::log_id_from_proto),
    })
}

/// A received entry is a slice of the lane's buffer, which also has the entries of other groups. The log of a quiet group caches
/// thousands of small entries for hours, and each would keep such a buffer in memory.
fn detach(entry: Bytes) -> Bytes {
    if entry.len() < COPIED_BYTES { Bytes::copy_from_slice(&entry) } else { entry }
}

/// `awaits_commits` is [`crate::group::GroupInner::awaits_commits`].
pub(super) fn appended_to_proto(result: &AppendResult<Types>, awaits_commits: bool) -> RaftAppended {
    let result = match result {
        Ok(matched) => Appended::Matched(RaftMatched { log_id: matched.as_ref().map(codec::log_id_to_proto) }),
        Err(AppendError::Conflict { log_id, .. }) => Appended::Conflict(codec::log_id_to_proto(log_id)),
        Err(AppendError::HigherVote(vote)) => Appended::HigherVote(codec::vote_to_proto(vote)),
    };
    RaftAppended { awaits_commits, result: Some(result) }
}

pub(super) fn appended_from_proto(appended: &RaftAppended) -> Option<AppendResult<Types>> {
    match appended.result.as_ref()? {
        Appended::Matched(matched) => Some(Ok(matched.log_id.as_ref().map(codec::log_id_from_proto))),
        Appended::Conflict(id) => Some(Err(AppendError::Conflict { log_id: codec::log_id_from_proto(id), hint: None })),
        Appended::HigherVote(vote) => Some(Err(AppendError::HigherVote(codec::vote_from_proto(Some(vote)).ok()?))),
    }
}

pub(super) fn ask_vote_to_proto(request: &VoteRequest<Types>) -> RaftAskVote {
    RaftAskVote {
        vote: Some(codec::vote_to_proto(&request.vote)),
        last: request.last_log_id.as_ref().map(codec::log_id_to_proto),
        leadership_transfer: request.leadership_transfer_from.is_some(),
        transfer_from: request.leadership_transfer_from.as_ref().map(codec::vote_to_proto),
    }
}

pub(super) fn ask_vote_from_proto(ask: &RaftAskVote) -> Result<VoteRequest<Types>, Malformed> {
    let mut request = VoteRequest::new(codec::vote_from_proto(ask.vote.as_ref())?, last(ask.last.as_ref()));
    request.leadership_transfer_from = ask.transfer_from.as_ref().map(|from| codec::vote_from_proto(Some(from))).transpose()?;
    Ok(request)
}

pub(super) fn voted_to_proto(response: &VoteResponse<Types>) -> RaftVoted {
    RaftVoted {
        vote: Some(codec::vote_to_proto(&response.vote)),
        granted: response.vote_granted,
        last: response.last_log_id.as_ref().map(codec::log_id_to_proto),
    }
}

pub(super) fn voted_from_proto(voted: &RaftVoted) -> Result<VoteResponse<Types>, Malformed> {
    Ok(VoteResponse::new(codec::vote_from_proto(voted.vote.as_ref())?, last(voted.last.as_ref()), voted.granted))
}

pub(super) fn transfer_to_proto(request: &TransferLeaderRequest<Types>) -> RaftTransfer {
    RaftTransfer {
        from: Some(codec::vote_to_proto(request.from_leader())),
        to_replica: *request.to_node_id(),
        last: request.last_log_id().map(codec::log_id_to_proto),
    }
}

pub(super) fn transfer_from_proto(transfer: &RaftTransfer) -> Result<TransferLeaderRequest<Types>, Malformed> {
    Ok(TransferLeaderRequest::new(codec::vote_from_proto(transfer.from.as_ref())?, transfer.to_replica, last(transfer.last.as_ref())))
}

fn last(id: Option<&quorus_proto::peer::RaftLogId>) -> Option<LogId> {
    id.map(codec::log_id_from_proto)
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::types::Vote;

    #[test]
    fn a_small_entry_does_not_keep_the_buffer_in_which_it_arrived() {
        let entry = codec::encode_record(1, b"record");
        let vote = Some(codec::vote_to_proto(&Vote::new_committed(1, 1)));
        let buffer = Bytes::from(RaftAppend { vote, entries: vec![entry.clone()], ..RaftAppend::default() }.encode_to_vec());
        let append = RaftAppend::decode(buffer.clone()).unwrap();
        assert!(!buffer.is_unique());
        let request = append_from_proto(append).unwrap();
        assert!(buffer.is_unique());
        assert_eq!(codec::encode_entry(&request.entries[0]), entry);
    }
}
