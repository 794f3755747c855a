//! Adapts the options of the state to its size and its garbage, and merges it if that is due. A thread does that, because it is also
//! needed on an idle node.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc::{self, RecvTimeoutError, TryRecvError},
    },
    thread::JoinHandle,
    time::Duration,
};

use rocksdb::DB;
use tokio_util::sync::CancellationToken;

use super::{RocksOptions, blobs::Collection, compression::Compression, quiet_merge::QuietMerge};
use crate::tasks::Restartable;

const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The thread ends when this is dropped.
pub(super) struct Upkeep {
    shared: Arc<Shared>,
    stop: CancellationToken,
    thread: Option<(mpsc::Sender<()>, JoinHandle<()>)>,
}

struct Shared {
    db: Arc<DB>,
    /// The bytes that were removed from the state since the database was opened.
    freed: AtomicU64,
    /// True while the thread waits for a merge.
    is_merging: AtomicBool,
}

impl Upkeep {
    /// `state` is the name of the column family. It must not be merged if it has a damaged file.
    pub(super) fn start(db: &Arc<DB>, state: &str, options: &RocksOptions, may_merge: bool) -> io::Result<Self> {
        let shared = Arc::new(Shared { db: Arc::clone(db), freed: AtomicU64::new(0), is_merging: AtomicBool::new(false) });
        let (of_thread, state, (running, stopped)) = (Arc::clone(&shared), state.to_owned(), mpsc::channel());
        let (mut compression, mut collection) = (Compression::default(), Collection::new(options.blob_garbage_bytes));
        let mut merge = QuietMerge::new(options);
        let stop = CancellationToken::new();
        let thread = options.tasks.restartable_thread(Restartable::DatabaseUpkeep, "rocksdb:upkeep", &stop, move || {
            let Shared { db, freed, is_merging } = &*of_thread;
            let Some(state) = db.cf_handle(&state) else { return };
            let mut has_failed = false;
            while stopped.recv_timeout(LOOK_EVERY) == Err(RecvTimeoutError::Timeout) {
                let adapted = compression.adapt(db, &state).and_then(|()| collection.adapt(db, &state));
                if let Some(error) = adapted.as_ref().err().filter(|_| !has_failed) {
                    tracing::warn!(%error, "the state may need more disk, because its options can't be changed; the node tries again");
                }
                has_failed = adapted.is_err();
                if may_merge && merge.begins(db, &state, freed.load(Ordering::Relaxed)) == Ok(true) {
                    is_merging.store(true, Ordering::SeqCst);
                    if stopped.try_recv() == Err(TryRecvError::Empty) {
                        db.compact_range_cf(&state, None::<&[u8]>, None::<&[u8]>);
                    }
                    is_merging.store(false, Ordering::SeqCst);
                }
            }
        })?;
        Ok(Self { shared, stop, thread: Some((running, thread)) })
    }

    pub(super) fn count_freed(&self, bytes: u64) {
        if bytes > 0 {
            self.shared.freed.fetch_add(bytes, Ordering::Relaxed);
        }
    }
}

impl Drop for Upkeep {
    /// Waits for the thread, because it keeps the database open.
    fn drop(&mut self) {
        if let Some((running, thread)) = self.thread.take() {
            self.stop.cancel();
            drop(running);
            if self.shared.is_merging.load(Ordering::SeqCst) {
                self.shared.db.cancel_all_background_work(false);
            }
            let _panicked = thread.join();
        }
    }
}
