//! The buckets of rates, in the memory of the limit coordinator.
//!
//! A new coordinator must know which tokens its predecessors have granted. So tokens are reserved in group 0 first, and
//! granted after that. A reservation says when a bucket is full again. A bucket without one is full.
//!
//! Buckets that fill within [`FILLS_SOON`] need no reservations: they start empty, and are full before a new coordinator
//! grants anything.
//!
//! Invariant: with the tokens that were granted, no bucket is full later than its reservation says.

use std::collections::BTreeMap;

use quorus_engine::Millis;

use super::{LimitRef, RateSpec};

const FILLS_SOON: Millis = Millis(1_000);
/// A reservation lasts this much longer than needed. So it still covers its tokens when it is stored, and a busy bucket
/// needs only about one in this time.
const AHEAD: Millis = Millis(1_000);
/// Pause between two searches for reservations that are over, and for idle keys.
pub(super) const SWEEP_EVERY: Millis = Millis(60_000);
/// Maximum number of reservations in one command.
const AT_ONCE: usize = 1_000;

/// When buckets are full again, by the coordinator's clock.
pub type Reservations = BTreeMap<LimitRef, Millis>;

struct Bucket {
    tokens: f64,
    filled_at: Millis,
}

pub(super) struct Rates {
    began: Millis,
    buckets: BTreeMap<LimitRef, Bucket>,
    /// The reservations in group 0.
    reserved: Reservations,
    /// The reservations that tasks wait for.
    wanted: Reservations,
    /// True while reservations are on their way to group 0.
    reserving: bool,
    swept_at: Millis,
}

impl Rates {
    pub(super) fn new(began: Millis, reserved: Reservations) -> Self {
        Self { began, buckets: BTreeMap::new(), reserved, wanted: Reservations::new(), reserving: false, swept_at: began }
    }

    /// The buckets that this coordinator or an earlier one has used.
    pub(super) fn known(&self) -> impl Iterator<Item = &LimitRef> {
        self.buckets.keys().chain(self.reserved.keys())
    }

    /// Adds the tokens for the time that has passed. Returns how many are in the bucket.
    pub(super) fn fill(&mut self, now: Millis, rate: RateSpec, limit: &LimitRef) -> f64 {
        let (began, burst) = (self.began, f64::from(rate.burst));
        let earned = |from: Millis, until: Millis| until.0.saturating_sub(from.0) as f64 * f64::from(rate.count) / rate.per.0 as f64;
        let reserved = (rate.time_to_fill() > FILLS_SOON).then_some(&self.reserved);
        let bucket = self.buckets.entry(limit.clone()).or_insert_with(|| {
            let tokens = reserved.map_or(0.0, |reserved| {
                let full_at = reserved.get(limit).max(reserved.get(&LimitRef::all_keys_of(&limit.limit)));
                full_at.map_or(burst, |full_at| (burst - earned(began, *full_at)).max(0.0))
            });
            Bucket { tokens, filled_at: began }
        });
        bucket.tokens = (bucket.tokens + earned(bucket.filled_at, now)).min(burst);
        bucket.filled_at = now;
        bucket.tokens
    }

    /// Takes a token from a bucket that was just filled. Returns false if the token is not reserved yet. Then the caller
    /// must give it back, and the reservation is asked for.
    pub(super) fn take(&mut self, rate: RateSpec, limit: &LimitRef) -> bool {
        let Some(bucket) = self.buckets.get_mut(limit) else { return false };
        bucket.tokens -= 1.0;
        if rate.time_to_fill() <= FILLS_SOON {
            return true;
        }
        let to_fill = (f64::from(rate.burst) - bucket.tokens) * rate.per.0 as f64 / f64::from(rate.count);
        let full_at = Millis(bucket.filled_at.0.saturating_add(to_fill.ceil() as u64));
        if self.reserved.get(limit).is_some_and(|reserved| full_at <= *reserved) {
            return true;
        }
        let wanted = self.wanted.entry(limit.clone()).or_default();
        wanted.0 = wanted.0.max(full_at.0.saturating_add(AHEAD.0));
        false
    }

    /// Forgets the full buckets of keys. This loses nothing: a bucket never begins with more than that.
    pub(super) fn forget_full(&mut self, now: Millis, rate_of: impl Fn(&LimitRef) -> Option<RateSpec>) {
        self.buckets.retain(|limit, bucket| {
            let earned = |rate: RateSpec| now.0.saturating_sub(bucket.filled_at.0) as f64 * f64::from(rate.count) / rate.per.0 as f64;
            // A limit that was deleted may be applied again.
            limit.key.is_empty() || rate_of(limit).is_none_or(|rate| bucket.tokens + earned(rate) < f64::from(rate.burst))
        });
    }

    /// Puts tokens back that no attempt has used.
    pub(super) fn give_back(&mut self, rate: RateSpec, limit: &LimitRef, tokens: u32) {
        if let Some(bucket) = self.buckets.get_mut(limit) {
            bucket.tokens = (bucket.tokens + f64::from(tokens)).min(f64::from(rate.burst));
        }
    }

    /// See [`super::LimitCoordinator::begin_reserving`].
    pub(super) fn begin_reserving(&mut self, now: Millis) -> Option<Reservations> {
        if self.reserving {
            return None;
        }
        if now.0 >= self.swept_at.0 + SWEEP_EVERY.0 {
            self.swept_at = now;
            for (limit, full_at) in self.reserved.iter().filter(|(_, full_at)| **full_at <= now) {
                self.wanted.entry(limit.clone()).or_insert(*full_at);
            }
            self.reserved.retain(|_, full_at| *full_at > now);
        }
        let next: Reservations = std::iter::from_fn(|| self.wanted.pop_first()).take(AT_ONCE).collect();
        self.reserving = !next.is_empty();
        self.reserving.then_some(next)
    }

    /// See [`super::LimitCoordinator::end_reserving`].
    pub(super) fn end_reserving(&mut self, stored: Reservations) {
        self.reserving = false;
        // Times up to the last sweep have deleted their buckets.
        for (limit, full_at) in stored.into_iter().filter(|(_, full_at)| *full_at > self.swept_at) {
            let known = self.reserved.entry(limit).or_default();
            *known = full_at.max(*known);
        }
    }
}
