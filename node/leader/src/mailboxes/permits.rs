//! Bounds the runs that a leader wakes by itself at a time. A request holds a permit until its run has decided.

use std::sync::Arc;

use tokio::sync::Semaphore;

/// How many requests of one kind may wait for their decisions in a cluster. Admission sees a backlog only from twice this number on.
pub const WOKEN_MAX: u32 = 256;
/// Each group gets its part of the permits, but at least one of this many.
const PARTS_MAX: u32 = 8;

/// The permits of a group. Groups share none, so one without a quorum stops no other. Kinds share none, so a backlog of one
/// delays no other.
#[derive(Clone)]
pub struct WakePermits {
    /// For timers that are due.
    pub(crate) timers: Arc<Semaphore>,
    /// For waiting tasks that have got a worker.
    pub(crate) leases: Arc<Semaphore>,
    /// For waiting tasks that have to fail.
    pub(crate) failures: Arc<Semaphore>,
}

impl WakePermits {
    /// The permits for a group with `shards` of the cluster's `all` shards. The cluster has `most` of each kind.
    pub(crate) fn new(most: u32, shards: u32, all: u32) -> Self {
        let count = (most * shards / all.max(1)).clamp(most.div_ceil(PARTS_MAX), most);
        let [timers, leases, failures] = [(); 3].map(|()| Arc::new(Semaphore::new(count as usize)));
        Self { timers, leases, failures }
    }
}
