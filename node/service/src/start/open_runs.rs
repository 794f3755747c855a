//! The quota of open runs that each namespace has in a secure cluster.
//!
//! A node decides alone. It counts the open runs of the shards that it leads, and allows as large a part of the quota as it
//! leads of all shards. Runs are spread evenly over the shards, so these parts add up to nearly the quota.
//!
//! Counting reads a key for each open run. So the node keeps the count, and adds the starts that follow. When the part seems
//! to be used up, it counts again, which takes the runs into account that have ended.
//!
//! A child run may exceed the part by its depth. The only open child of a run has more room: the runs that fill the quota may
//! wait for its parent, as for a concurrency key, and the parent could not end without it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorus_node_base::observe::names;
use quorus_node_request::wire::errors;
use quorus_node_state::store::{ShardStore, StoreError};
use tokio::time::Instant;
use tonic::Status;

use crate::{ServiceContext, StartRun};

/// The only open child of a run is started until its namespace has so many times its quota.
const ONLY_CHILD_QUOTAS: u64 = 4;
/// How many keys may be read per millisecond to count the runs of one namespace, or to list those of all. Until the next
/// count, an earlier one is used.
const KEYS_PER_MS: u64 = 100;
/// How long a count is used at most. The node may lead other shards by then.
const COUNT_KEPT: Duration = Duration::from_secs(10);
/// After about this many keys, other tasks may run.
const KEYS_AT_ONCE: u64 = 5_000;
/// Maximum number of namespaces whose counts are kept.
const NAMESPACES_MAX: usize = 10_000;

/// The quota of open runs, and how many each namespace has on this node.
pub struct OpenRuns {
    /// Maximum number of open runs of a namespace in the whole cluster; 0 for any number.
    quota: u64,
    counts: Mutex<BTreeMap<String, Known>>,
    /// The last count of all namespaces, and its time.
    listed: tokio::sync::Mutex<Option<(Instant, BTreeMap<String, u64>)>>,
}

/// The last count of a namespace, which is `None` before the first one, and what its starts under way have clones of.
type Known = Arc<tokio::sync::Mutex<(Option<Count>, Starting)>>;

/// Counts a start for the quota until it is dropped. Before that, a count may not find its run.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Starting(Arc<()>);

/// The open runs of a namespace in the shards that this node leads.
#[derive(Clone, Copy)]
struct Count {
    counted: u64,
    counted_at: Instant,
    /// How many runs were allowed then. This changes with the number of shards that the node leads.
    part: u64,
    /// The counted runs and the starts since then.
    runs: u64,
}

impl Count {
    /// True if the runs have to be counted again before the next decision. `part` is how many are allowed, and `more` are beyond it.
    fn is_due(self, part: u64, more: u64, now: Instant) -> bool {
        let age = now.duration_since(self.counted_at);
        age >= pause_after(self.counted) && (self.runs >= part + more || self.part != part || age >= COUNT_KEPT)
    }
}

/// The shortest time until the next count, after one that has read this many keys.
fn pause_after(counted: u64) -> Duration {
    Duration::from_millis(counted / KEYS_PER_MS)
}

impl OpenRuns {
    /// Allows each namespace this many open runs; 0 for any number.
    pub fn new(quota: u64) -> Self {
        Self { quota, counts: Mutex::default(), listed: tokio::sync::Mutex::default() }
    }

    /// The largest number of open runs of a namespace; 0 for any number.
    pub fn quota(&self) -> u64 {
        self.quota
    }

    /// Adds a run to those of a namespace, which may have `part` of them on this node, and `more`. Returns how many it has if
    /// there is no room for another one. `count` counts the open runs; it is only awaited if that is necessary.
    async fn add(
        &self,
        namespace: &str,
        part: u64,
        more: u64,
        count: impl Future<Output = Result<u64, StoreError>>,
    ) -> Result<Result<Starting, u64>, StoreError> {
        let known = {
            let mut counts = self.counts.lock();
            if counts.len() >= NAMESPACES_MAX {
                counts.clear();
            }
            counts.entry(namespace.to_owned()).or_default().clone()
        };
        // Other starts in this namespace wait for the count, and those in other namespaces don't.
        let mut known = known.lock().await;
        let now = Instant::now();
        let mut current = match known.0 {
            Some(current) if !current.is_due(part, more, now) => current,
            _ => {
                let under_way = Arc::strong_count(&known.1.0) as u64 - 1;
                let counted = count.await?;
                Count { counted, counted_at: now, part, runs: counted + under_way }
            }
        };
        let is_full = current.runs >= part + more;
        if !is_full {
            current.runs += 1;
        }
        known.0 = Some(current);
        Ok(if is_full { Err(current.runs) } else { Ok(known.1.clone()) })
    }

    /// Returns the number of open runs by namespace. `count` counts them; it is only awaited if the last count is too old.
    /// A page of the console asks every two seconds.
    async fn list(
        &self,
        count: impl Future<Output = Result<BTreeMap<String, u64>, StoreError>>,
    ) -> Result<BTreeMap<String, u64>, StoreError> {
        let mut listed = self.listed.lock().await;
        let now = Instant::now();
        if let Some((counted_at, runs)) = &*listed
            && now.duration_since(*counted_at) < pause_after(runs.values().sum())
        {
            return Ok(runs.clone());
        }
        let runs = count.await?;
        *listed = Some((now, runs.clone()));
        Ok(runs)
    }
}

/// Checks that the namespace of a run that is about to be started has room for another open run. This node leads the shard
/// of the run. `depth` is the number of runs above it, and `is_only_child` says that its parent has no other open child.
/// The result must be kept until the start is answered.
///
/// # Errors
/// QUOTA_EXCEEDED if there is no room, unless `opens_none` is true: the request is a repetition, or the run is still open.
pub(crate) async fn check_quota(
    context: &ServiceContext,
    namespace: &str,
    (depth, is_only_child): (u32, bool),
    opens_none: impl FnOnce() -> Result<bool, StoreError>,
) -> Result<Starting, Status> {
    let quota = context.open_runs.quota;
    if quota == 0 || !context.access.is_secure() {
        return Ok(Starting::default());
    }
    let broken = |error: StoreError| errors::internal(&error);
    let part = super::quotas::part(context, quota)?;
    let more = u64::from(depth) + if is_only_child { part * (ONLY_CHILD_QUOTAS - 1) } else { 0 };
    let most = ONLY_CHILD_QUOTAS * quota + u64::from(depth.max(quorus_engine::DEPTH_MAX_DEFAULT));
    match context.open_runs.add(namespace, part, more, count_here(context, namespace, most)).await.map_err(broken)? {
        Ok(starting) => Ok(starting),
        Err(_) if opens_none().map_err(broken)? => Ok(Starting::default()),
        Err(runs) => {
            // A child run is not refused: it waits, and asks again.
            metrics::counter!(names::QUOTA_REFUSALS).increment(u64::from(depth == 0));
            Err(errors::quota_exceeded(namespace, runs, part, quota))
        }
    }
}

/// True if the request adds no open run: it is a repetition, or the run with its id is still open.
pub(super) fn opens_none(store: &ShardStore, start: &StartRun) -> Result<bool, StoreError> {
    let Some(uid) = store.current_uid(&start.namespace, &start.run_id)? else { return Ok(false) };
    let run = store.run_summary(uid)?;
    Ok(run.is_some_and(|run| !run.head.status.is_final() || run.info.request_id == start.request_id))
}

/// Counts the open runs of a namespace in the shards that this node leads, up to `most` in each.
async fn count_here(context: &ServiceContext, namespace: &str, most: u64) -> Result<u64, StoreError> {
    let mut runs = 0;
    for (shard, _) in context.led.terms() {
        let before = runs;
        runs += context.store(shard).open_runs(namespace, most)?;
        // Starts wait for the count, so it does not pause after each shard.
        if runs / KEYS_AT_ONCE > before / KEYS_AT_ONCE {
            tokio::task::yield_now().await;
        }
    }
    Ok(runs)
}

/// Counts the open runs of all namespaces in the shards that this node leads.
pub async fn open_runs_here(context: &ServiceContext) -> Result<BTreeMap<String, u64>, Status> {
    let count = async {
        let mut runs: BTreeMap<String, u64> = BTreeMap::new();
        for (shard, _) in context.led.terms() {
            for (namespace, count) in context.store(shard).open_runs_by_namespace(quorus_node_request::wire::limits::COUNT_MAX)? {
                *runs.entry(namespace).or_default() += count;
            }
            tokio::task::yield_now().await;
        }
        Ok::<_, StoreError>(runs)
    };
    context.open_runs.list(count).await.map_err(|error| errors::internal(&error))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn runs_are_counted_when_the_part_seems_to_be_used_up() {
        let open_runs = OpenRuns::new(9);
        let (open, counts) = (Cell::new(0), Cell::new(0));
        let count = || async {
            counts.set(counts.get() + 1);
            Ok::<_, StoreError>(open.get())
        };
        for _ in 0..3 {
            assert_eq!(open_runs.add("shop", 3, 0, count()).await.unwrap().err(), None);
        }
        assert_eq!(counts.get(), 1);
        open.set(3);
        assert_eq!(open_runs.add("shop", 3, 0, count()).await.unwrap().err(), Some(3));
        assert_eq!(open_runs.add("bank", 4, 0, count()).await.unwrap().err(), None, "the other namespace has room");
        open.set(2);
        assert_eq!(open_runs.add("shop", 3, 0, count()).await.unwrap().err(), None, "a run has ended");
        open.set(9);
        assert_eq!(open_runs.add("shop", 9, 0, count()).await.unwrap().err(), Some(9), "the node leads more shards, which have runs");
    }

    #[tokio::test(start_paused = true)]
    async fn many_refused_starts_count_the_runs_rarely() {
        let (open_runs, counts) = (OpenRuns::new(1_000), Cell::new(0));
        let count = || async {
            counts.set(counts.get() + 1);
            Ok::<_, StoreError>(1_000)
        };
        for _ in 0..100 {
            assert_eq!(open_runs.add("shop", 1_000, 0, count()).await.unwrap().err(), Some(1_000));
        }
        assert_eq!(counts.get(), 1);
        tokio::time::advance(Duration::from_millis(1_000 / KEYS_PER_MS)).await;
        open_runs.add("shop", 1_000, 0, count()).await.unwrap().err();
        assert_eq!(counts.get(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_list_of_many_runs_is_used_again_for_a_while() {
        let (open_runs, open) = (OpenRuns::new(1_000), Cell::new(0));
        let list = async |now_open| {
            open.set(now_open);
            open_runs.list(async { Ok(BTreeMap::from([("shop".to_owned(), open.get())])) }).await.unwrap()["shop"]
        };
        assert_eq!((list(1).await, list(500).await, list(501).await), (1, 500, 500));
        tokio::time::advance(Duration::from_millis(500 / KEYS_PER_MS)).await;
        assert_eq!(list(502).await, 502);
    }

    #[tokio::test(start_paused = true)]
    async fn starts_under_way_count_and_a_deeper_run_always_has_room() {
        let open_runs = OpenRuns::new(2);
        let add = async |depth| open_runs.add("shop", 2, depth, async { Ok(1) }).await.unwrap();
        let first = add(0).await.unwrap();
        assert_eq!(add(0).await, Err(2));
        let child = add(1).await.unwrap();
        assert_eq!(add(1).await, Err(3));
        assert!(add(2).await.is_ok());
        drop((first, child));
        assert!(add(0).await.is_ok(), "these starts were refused later");
    }
}
