//! The priorities of RocksDB's threads, which all databases of a process share.

use rocksdb::Env;

/// Sets the threads up. Must be called before a database is opened.
///
/// # Errors
/// If RocksDB has no threads to give.
pub(super) fn background() -> Result<Env, rocksdb::Error> {
    let mut threads = Env::new()?;
    // Merges take the CPU time that is left over. With the usual priority, they take a third of a busy machine (measured),
    // and heartbeats come late. If merges lag, writers of state wait, see `crate::disk::pace`.
    threads.lower_thread_pool_cpu_priority();
    #[cfg(target_os = "linux")]
    start_flush_thread(threads.clone());
    Ok(threads)
}

/// A flush takes a core for a third of a second, so it yields to runs. It still gets a tenth of the time of another thread,
/// because all writes stop if flushes lag. RocksDB offers only the lowest priority; but a thread inherits that of its creator.
#[cfg(target_os = "linux")]
fn start_flush_thread(mut threads: Env) {
    #[expect(clippy::disallowed_methods, reason = "the thread is joined at once")]
    let creator = std::thread::Builder::new().spawn(move || {
        // On Linux this changes the calling thread alone.
        let _refused = rustix::process::nice(10);
        threads.set_high_priority_background_threads(1);
    });
    // Without it, RocksDB starts the thread with the usual priority.
    let _failed = creator.map(std::thread::JoinHandle::join);
}

/// What a thread of RocksDB does.
#[derive(Clone, Copy)]
pub(super) enum Job {
    Flush,
    Merge,
}

impl Job {
    /// `None` for other threads. Only on Linux do those of RocksDB have names.
    pub(super) fn of_this_thread() -> Option<Self> {
        match std::fs::read("/proc/thread-self/comm").ok()?.trim_ascii_end() {
            b"rocksdb:high" => Some(Self::Flush),
            b"rocksdb:low" => Some(Self::Merge),
            _ => None,
        }
    }
}
