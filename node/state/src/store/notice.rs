//! Notices: messages about runs that must be sent to receivers of notifiers, and ends that triggers follow.
//!
//! `[group]'n'[uid][sequence][number]` -> `log.Notice`. A notice belongs to a decision. The sequence is that of the
//! last event before the decision, and the number is the notice's position in the decision. So the notices of a run
//! are stored in their order. A notice is written with the decision. It is deleted when the message was sent, or when
//! the message is pointless, for example because the run was removed.

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;
use quorus_engine::RunUid;
use quorus_proto::log;
use quorus_raft::GroupId;

use super::{
    StoreError,
    key::{Family, KeyReader, KeyWriter},
    reader::Reader,
};
use crate::codec;

/// Identifies a notice in its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NoticeKey {
    /// Uid of the run.
    pub uid: RunUid,
    /// Sequence of the event before the decision.
    pub seq: u64,
    /// Position among the notices of the decision.
    pub number: u32,
}

impl NoticeKey {
    /// The part of a log record that removes the notice.
    pub fn sent(self) -> log::SentNotice {
        log::SentNotice { run_uid: Bytes::copy_from_slice(&self.uid.to_bytes()), seq: self.seq, number: self.number }
    }

    /// Reads the key from the part of a log record that removes a notice; `None` if it is malformed.
    pub(crate) fn of_sent(sent: &log::SentNotice) -> Option<Self> {
        Some(Self { uid: RunUid::from_bytes(&sent.run_uid)?, seq: sent.seq, number: sent.number })
    }
}

pub(crate) fn key(group: GroupId, notice: NoticeKey) -> Bytes {
    KeyWriter::new(group, Family::Notice, 32).uid(notice.uid).number(notice.seq).number(notice.number.into()).finish()
}

pub(crate) fn encode(notice: &log::Notice) -> Bytes {
    notice.encode_to_vec().into()
}

/// True if a trigger has not yet had its event for an end of this run.
pub(crate) fn is_followed(reader: &(impl Reader + ?Sized), group: GroupId, uid: RunUid) -> Result<bool, StoreError> {
    let mut is_followed = false;
    reader.visit(&KeyWriter::new(group, Family::Notice, 16).uid(uid).range(), |_, value| {
        is_followed = codec::decode::<log::Notice>("notice", Bytes::copy_from_slice(value))?.cause() == log::NoticeCause::Ended;
        Ok(if is_followed { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok(is_followed)
}

/// Returns at most `limit` notices following `after`.
pub(crate) fn page(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    after: Option<NoticeKey>,
    limit: usize,
) -> Result<Vec<(NoticeKey, log::Notice)>, StoreError> {
    let (first, end) = KeyWriter::new(group, Family::Notice, 0).range();
    // A key followed by a zero byte is the smallest key after it.
    let from = after.map_or(first, |after| [key(group, after).as_ref(), &[0]].concat().into());
    let mut notices = Vec::new();
    if limit == 0 || from >= end {
        return Ok(notices);
    }
    reader.visit(&(from, end), |key, value| {
        let mut key = KeyReader::new(key)?;
        let notice = NoticeKey { uid: key.uid()?, seq: key.number()?, number: u32::try_from(key.number()?).unwrap_or(u32::MAX) };
        notices.push((notice, codec::decode("notice", Bytes::copy_from_slice(value))?));
        Ok(if notices.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(notices)
}
