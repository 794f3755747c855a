//! Keeps budgets of attempts ([`quorus_engine::ATTEMPTS_UNIT`]) from being exceeded by tasks that begin at the same time.
//!
//! A shard counts an attempt with its lease, and group 0 learns of that a moment later. Until then, the permit stands for
//! the attempt. So an attempt counts twice for a moment. That can delay a task, but fails none: only the stored count says
//! that a budget is used up.

use std::collections::{BTreeMap, VecDeque};

use quorus_engine::Millis;

use super::{LimitRef, LimitRefs};

/// Within this time after its grant, a permit is given back, or group 0 has counted its attempt.
const COUNTED_WITHIN: Millis = Millis(3_000);

/// What budgets of attempts still allow.
#[derive(Debug, Default)]
pub(super) struct AttemptBudgets {
    /// The attempts that are left by the stored counts, for the limits of the current report.
    left: BTreeMap<LimitRef, u32>,
    /// Grants whose attempts may not be counted yet, the oldest first.
    recent: VecDeque<(Millis, LimitRef, u32)>,
    /// The sum of `recent` for each limit.
    uncounted: BTreeMap<LimitRef, u32>,
}

impl AttemptBudgets {
    pub(super) fn set_left(&mut self, now: Millis, left: BTreeMap<LimitRef, u32>) {
        self.left = left;
        while let Some((_, limit, permits)) = self.recent.pop_front_if(|(granted, ..)| granted.0 + COUNTED_WITHIN.0 <= now.0) {
            let rest = self.uncounted.remove(&limit).unwrap_or(0).saturating_sub(permits);
            if rest > 0 {
                self.uncounted.insert(limit, rest);
            }
        }
    }

    /// How many permits a group of tasks with these limits may get now. No budget stops a compensation.
    pub(super) fn room(&self, limits: &LimitRefs) -> u32 {
        if self.left.is_empty() || limits.contains(&LimitRef::compensation_marker()) {
            return u32::MAX;
        }
        let room = |limit: &LimitRef| Some(self.left.get(limit)?.saturating_sub(self.uncounted.get(limit).copied().unwrap_or(0)));
        limits.iter().filter_map(room).min().unwrap_or(u32::MAX)
    }

    pub(super) fn granted(&mut self, now: Millis, limits: &LimitRefs, permits: u32) {
        for limit in limits.iter() {
            if permits > 0 && self.left.contains_key(limit) {
                *self.uncounted.entry(limit.clone()).or_default() += permits;
                self.recent.push_back((now, limit.clone(), permits));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(key: &str) -> LimitRef {
        LimitRef { limit: "fixes".into(), key: key.into() }
    }

    #[test]
    fn permits_count_until_their_attempts_are_stored() {
        let (shop, bank): (LimitRefs, LimitRefs) = ([limit("shop")].into(), [limit("bank")].into());
        let left = |of_shop: u32| BTreeMap::from([(limit("shop"), of_shop), (limit("bank"), 3)]);
        let mut budgets = AttemptBudgets::default();
        budgets.set_left(Millis(0), left(3));
        budgets.granted(Millis(0), &shop, 2);
        assert_eq!((budgets.room(&shop), budgets.room(&bank)), (1, 3));
        // Only one of the two permits was used.
        budgets.set_left(Millis(100), left(2));
        assert_eq!(budgets.room(&shop), 0);
        assert_eq!(budgets.room(&[LimitRef::compensation_marker(), limit("shop")].into()), u32::MAX);
        assert_eq!(budgets.room(&[limit("no budget")].into()), u32::MAX);
        budgets.set_left(COUNTED_WITHIN, left(2));
        assert_eq!(budgets.room(&shop), 2);
        assert!(budgets.recent.is_empty() && budgets.uncounted.is_empty());
    }
}
