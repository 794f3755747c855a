//! Keeps values that are costly to compute, and computes each for one caller at a time.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::{Instant, timeout_at};
use tonic::Status;

/// How long a value is kept.
const KEPT_FOR: Duration = Duration::from_secs(60);
/// A search that found nothing is repeated after this many times its own duration. So a new workflow gets its value at
/// once, and many starts of a workflow without one can't keep the node busy.
const PAUSE_FACTOR: u32 = 20;
/// The number of values that are kept. One more empties the cache.
const ENTRIES_MAX: usize = 1_000;

/// The error of a search that did not end in time.
pub(super) const TOO_SLOW: &str = "reading the earlier runs takes too long";

/// Values by key. A value may be missing.
pub(super) struct Cache<K, V> {
    entries: parking_lot::Mutex<BTreeMap<K, Slot<V>>>,
}

/// Locked while its value is computed.
type Slot<V> = Arc<tokio::sync::Mutex<Option<Entry<V>>>>;

struct Entry<V> {
    found: Result<Option<V>, String>,
    until: Instant,
}

impl<K, V> Default for Cache<K, V> {
    fn default() -> Self {
        Self { entries: parking_lot::Mutex::new(BTreeMap::new()) }
    }
}

impl<K: Ord, V: Clone> Cache<K, V> {
    /// Returns the value for a key within `patience`. Awaits `compute` only if the kept value is too old. If that fails,
    /// the old value serves for longer.
    pub(super) async fn get(
        &self,
        key: K,
        patience: Duration,
        compute: impl Future<Output = Result<Option<V>, Status>>,
    ) -> Result<Option<V>, String> {
        let deadline = Instant::now() + patience;
        let slot = self.slot(key);
        let mut entry = timeout_at(deadline, slot.lock()).await.map_err(|_| TOO_SLOW.to_owned())?;
        let began = Instant::now();
        if let Some(entry) = entry.as_ref().filter(|entry| began < entry.until) {
            return entry.found.clone();
        }
        let found = match timeout_at(deadline, compute).await {
            Ok(found) => found.map_err(|status| status.message().to_owned()),
            Err(_) => Err(TOO_SLOW.to_owned()),
        };
        let kept_for = if matches!(found, Ok(Some(_))) { KEPT_FOR } else { (began.elapsed() * PAUSE_FACTOR).min(KEPT_FOR) };
        let old = entry.take().and_then(|entry| entry.found.ok().flatten());
        let found = if found.is_err() && old.is_some() { Ok(old) } else { found };
        *entry = Some(Entry { found: found.clone(), until: Instant::now() + kept_for });
        found
    }

    fn slot(&self, key: K) -> Slot<V> {
        let mut entries = self.entries.lock();
        if entries.len() >= ENTRIES_MAX && !entries.contains_key(&key) {
            entries.clear();
        }
        entries.entry(key).or_default().clone()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    async fn after(millis: u64, value: Option<u32>) -> Result<Option<u32>, Status> {
        sleep(Duration::from_millis(millis)).await;
        Ok(value)
    }

    #[tokio::test(start_paused = true)]
    async fn callers_share_a_value_for_a_minute() {
        let cache = Cache::default();
        let both = futures::future::join(cache.get("w", SECOND, after(10, Some(1))), cache.get("w", SECOND, after(10, Some(2)))).await;
        assert_eq!(both, (Ok(Some(1)), Ok(Some(1))));
        assert_eq!(cache.get("other", SECOND, after(10, Some(3))).await, Ok(Some(3)));
        sleep(KEPT_FOR).await;
        assert_eq!(cache.get("w", SECOND, after(10, Some(4))).await, Ok(Some(4)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_search_without_result_is_repeated_after_a_pause_that_grows_with_its_cost() {
        let cache = Cache::default();
        assert_eq!(cache.get("w", SECOND, after(100, None)).await, Ok(None));
        sleep(SECOND).await;
        assert_eq!(cache.get("w", SECOND, after(10, Some(1))).await, Ok(None));
        sleep(2 * SECOND).await;
        assert_eq!(cache.get("w", SECOND, after(10, Some(1))).await, Ok(Some(1)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_search_is_given_up_and_an_old_value_still_serves() {
        let cache = Cache::default();
        assert_eq!(cache.get("w", SECOND, after(5_000, Some(1))).await, Err(TOO_SLOW.to_owned()));
        assert_eq!(cache.get("w", SECOND, after(10, Some(1))).await, Err(TOO_SLOW.to_owned()), "the next caller does not search again");
        sleep(KEPT_FOR).await;
        assert_eq!(cache.get("w", SECOND, after(10, Some(2))).await, Ok(Some(2)));
        sleep(KEPT_FOR).await;
        assert_eq!(cache.get("w", SECOND, after(5_000, Some(3))).await, Ok(Some(2)));
    }
}
