//! Adapts the options of the state to its size and its garbage. A thread does that, because merges also change them on an idle node.

use std::{
    io,
    sync::{
        Arc,
        mpsc::{self, RecvTimeoutError},
    },
    thread::JoinHandle,
    time::Duration,
};

use rocksdb::DB;

use super::{RocksOptions, blobs::Collection, compression::Compression};

const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The thread ends when this is dropped.
pub(super) struct Upkeep(Option<(mpsc::Sender<()>, JoinHandle<()>)>);

impl Upkeep {
    /// `state` is the name of the column family.
    pub(super) fn start(db: &Arc<DB>, state: &str, options: &RocksOptions) -> io::Result<Self> {
        let (db, state, (running, stopped)) = (Arc::clone(db), state.to_owned(), mpsc::channel());
        let (mut compression, mut collection) = (Compression::default(), Collection::new(options.blob_garbage_bytes));
        let thread = std::thread::Builder::new().name("rocksdb:upkeep".to_owned()).spawn(move || {
            let Some(state) = db.cf_handle(&state) else { return };
            let mut has_failed = false;
            while stopped.recv_timeout(LOOK_EVERY) == Err(RecvTimeoutError::Timeout) {
                let adapted = compression.adapt(&db, &state).and_then(|()| collection.adapt(&db, &state));
                if let Some(error) = adapted.as_ref().err().filter(|_| !has_failed) {
                    tracing::warn!(%error, "the state may need more disk, because its options can't be changed; the node tries again");
                }
                has_failed = adapted.is_err();
            }
        })?;
        Ok(Self(Some((running, thread))))
    }
}

impl Drop for Upkeep {
    /// Waits for the thread, because it keeps the database open.
    fn drop(&mut self) {
        if let Some((running, thread)) = self.0.take() {
            drop(running);
            let _panicked = thread.join();
        }
    }
}
