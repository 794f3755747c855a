//! Stores the request ids of starts and changes for 7 days, and then deletes them a few at a time.
//!
//! Invariants: each entry has exactly one key in the index by age, so the purge never deletes an
//! entry that was renewed. Which entries are deleted depends only on the state and on the time in
//! the event, not on how records are grouped into apply calls.

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;
use quorus_engine::{RunUid, Timestamp};
use quorus_raft::disk::{Batch, Table};

use crate::store::{REQUEST_KEPT, Request, RequestDigest, ShardStore, StoreError, reader::Reader, request};

/// How many entries of old requests one new request may delete. Each request adds one entry, so this keeps their number
/// from growing, and the cost of a request small.
const PURGED_PER_REQUEST_MAX: usize = 4;

/// A request that started or changed a run.
pub(super) struct NewRequest<'a> {
    pub(super) namespace: &'a str,
    pub(super) run_id: &'a str,
    /// The request id that the client chose. Empty if it sent none.
    pub(super) request_id: &'a str,
    pub(super) uid: RunUid,
    /// Time of the event that the request led to.
    pub(super) time: Timestamp,
    /// Digest of a change's content; `None` if the record has none.
    pub(super) digest: Option<RequestDigest>,
    /// True if the disk is known to have no entry of this request.
    pub(super) is_new: bool,
}

/// Changes to the stored requests that are not on disk yet.
#[derive(Default)]
pub(super) struct Requests {
    /// No entry of a request, on disk or in `ages`, is older than this time; `None` if unknown. Most requests can skip
    /// the search for old entries because of it.
    oldest_bound: Option<Timestamp>,
    /// Changed entries of requests, by their key on disk; `None` if the entry is deleted.
    entries: BTreeMap<Bytes, Option<Request>>,
    /// Changed keys of the index of requests by age: true if added, false if deleted.
    ages: BTreeMap<Bytes, bool>,
}

impl Requests {
    /// Stores a request if it has an id, and deletes a few entries of requests that are older than 7 days.
    pub(super) fn remember(&mut self, store: &ShardStore, request: &NewRequest<'_>) -> Result<(), StoreError> {
        let time = request.time;
        if !request.request_id.is_empty() {
            self.insert(store, request)?;
        }
        self.purge(store, Timestamp(time.0.saturating_sub_unsigned(REQUEST_KEPT.0)))
    }

    /// Writes the changes to the batch.
    pub(super) fn write(&mut self, batch: &mut Batch) {
        for (key, entry) in std::mem::take(&mut self.entries) {
            match entry {
                Some(entry) => batch.put(Table::State, key, request::encode(entry)),
                None => batch.delete(Table::State, key),
            }
        }
        for (key, present) in std::mem::take(&mut self.ages) {
            if present {
                batch.put(Table::State, key, Bytes::new());
            } else {
                batch.delete(Table::State, key);
            }
        }
    }

    fn insert(&mut self, store: &ShardStore, request: &NewRequest<'_>) -> Result<(), StoreError> {
        let &NewRequest { namespace, run_id, request_id, uid, time, digest, is_new } = request;
        let group = store.group();
        let key = request::key(group, namespace, run_id, request_id);
        let before = match self.entries.get(&key) {
            Some(entry) => *entry,
            None if is_new => None,
            None => request::get(store.disk(), group, namespace, run_id, request_id)?,
        };
        if let Some(before) = before {
            self.ages.insert(request::age_key(group, before.time, namespace, run_id, request_id), false);
        }
        self.ages.insert(request::age_key(group, time, namespace, run_id, request_id), true);
        self.entries.insert(key, Some(Request { uid, time, digest }));
        if let Some(bound) = &mut self.oldest_bound {
            *bound = time.min(*bound);
        }
        Ok(())
    }

    fn purge(&mut self, store: &ShardStore, cutoff: Timestamp) -> Result<(), StoreError> {
        if self.oldest_bound.is_some_and(|bound| bound >= cutoff) {
            return Ok(());
        }
        let group = store.group();
        let mut oldest: Vec<Bytes> = Vec::new();
        // A scan from the beginning would pass all deleted keys that are not merged away yet.
        let from = self.oldest_bound.unwrap_or(Timestamp(i64::MIN));
        store.disk().visit(&request::age_range(group, from), |key, _| {
            if !self.ages.contains_key(key) {
                oldest.push(Bytes::copy_from_slice(key));
            }
            Ok(if oldest.len() <= PURGED_PER_REQUEST_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        oldest.extend(self.ages.iter().filter(|(_, present)| **present).map(|(key, _)| key.clone()).take(PURGED_PER_REQUEST_MAX + 1));
        oldest.sort();

        // `oldest` has one entry more than may be deleted. The first entry that stays is the oldest
        // one.
        self.oldest_bound = Some(Timestamp(i64::MAX));
        for (position, age_key) in oldest.into_iter().enumerate() {
            let (time, key) = request::parse_age_key(group, &age_key)?;
            if position == PURGED_PER_REQUEST_MAX || time >= cutoff {
                self.oldest_bound = Some(time);
                break;
            }
            self.ages.insert(age_key, false);
            self.entries.insert(key, None);
        }
        Ok(())
    }
}
