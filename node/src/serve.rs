//! `quorusd serve`: runs one node in this process.

use std::time::Duration;

use anyhow::Context as _;
use quorus_node_base::{config::Config, crash_point, folder::FolderError, observe::logging, tasks::Vital, version::Version};
use tokio::{
    runtime,
    signal::unix::{Signal, SignalKind, signal},
};
use tokio_util::sync::CancellationToken;

use crate::node;

/// Exit code for errors that a restart can't mend: the command line, a setting, a token or the data folder is wrong or damaged.
pub(crate) const USAGE: u8 = 2;
/// Exit code of a node that the cluster has removed. Starting it again does not help.
const REMOVED: i32 = 3;
/// What to do if stored data are damaged.
const DAMAGED: &str = "Data in the data folder are damaged, so a restart does not help. Check the disk. Then let this machine join as a new node: \
                       start it with an empty data folder and --join. If it is the only node, restore a backup. Keep the damaged folder until \
                       `quorus cluster status` shows that all shards are healthy";
/// What to do if the operating system does not let the node use something.
const FORBIDDEN: &str = "A restart does not help. Check the path, and that the user of the node may use it. That user must own the data folder \
                         and all files in it";
/// Exit code after a second signal, which is what shells report for an interrupted program.
const INTERRUPTED: i32 = 130;
/// How long the work of other threads, such as a write to a file, may go on after the node has stopped.
const THREADS_END_WITHIN: Duration = Duration::from_secs(5);

/// Runs a node until it is stopped or fails, then ends the process.
pub(crate) fn run(config: Config) -> ! {
    logging::init(&config.log);
    match live(config) {
        Ok(()) => {
            tracing::info!("stopped");
            leave(0)
        }
        Err(error) => {
            let reason = error.downcast_ref::<node::Error>();
            if reason.is_some_and(node::Error::is_damage) {
                tracing::error!("{error:#}. {DAMAGED}");
            } else if reason.is_some_and(node::Error::is_forbidden) {
                tracing::error!("{error:#}. {FORBIDDEN}");
            } else {
                tracing::error!("{error:#}");
            }
            leave(match reason {
                Some(node::Error::Folder(FolderError::Removed { .. })) => REMOVED,
                Some(error) if error.is_final() => USAGE.into(),
                _ => 1,
            })
        }
    }
}

/// Schemas are compiled and applied by recursion. The deepest accepted one must fit, also in a debug build.
const STACK_BYTES: usize = 8 * 1024 * 1024;

fn live(config: Config) -> anyhow::Result<()> {
    let runtime = runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("quorusd")
        .thread_stack_size(STACK_BYTES)
        .build()
        .context("starting the runtime")?;
    let for_raft = runtime::Builder::new_multi_thread().enable_all().thread_name("quorusd-raft").build().context("starting the runtime")?;
    let ended = runtime.block_on(async {
        let shutdown = CancellationToken::new();
        let (tasks, never) = (crash_point::tasks(), CancellationToken::new());
        let (terminate, interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
        tasks.vital(Vital::Signals, &never, stop_on_signal(terminate, interrupt, shutdown.clone()));
        tasks.vital(Vital::Signals, &never, ignore_hangups(signal(SignalKind::hangup())?));
        crash_point::allow_stalled_work();
        tracing::info!(
            node = config.node.id,
            version = %Version::current(),
            listen = %config.listen,
            http = %config.http_listen,
            data = %node::absolute(&config.node.data_dir).display(),
            "starts"
        );
        node::run(config, Some(for_raft.handle().clone()), tasks, shutdown).await.context("the node stopped")
    });
    // Dropping a runtime would wait for all its threads. But a thread of tokio misses the call to end if a task has just yielded.
    for_raft.shutdown_background();
    runtime.shutdown_timeout(THREADS_END_WITHIN);
    ended
}

/// Ends the process without running the destructors of C++ statics. The background threads of
/// RocksDB may still use what these destroy, so that an orderly stop could end in an abort. Nothing
/// is lost: the log is synced before anything is acknowledged, and standard error is not buffered.
#[expect(unsafe_code, reason = "the standard library can only exit with those destructors")]
#[expect(unexpected_cfgs, reason = "only scripts/pgo.sh sets these")]
fn leave(code: i32) -> ! {
    // In the training build of `scripts/pgo.sh`, one of those destructors would have written the counters.
    #[cfg(pgo_training)]
    {
        unsafe extern "C" {
            safe fn __llvm_profile_write_file() -> i32;
        }
        __llvm_profile_write_file();
    }
    #[cfg(pgo_training_rocksdb)]
    {
        unsafe extern "C" {
            safe fn __gcov_exit();
        }
        __gcov_exit();
    }
    // SAFETY: _exit ends the process; no Rust code runs after it.
    unsafe { libc::_exit(code) }
}

/// Stops the node in order after the first signal, and at once after the second.
async fn stop_on_signal(mut terminate: Signal, mut interrupt: Signal, shutdown: CancellationToken) {
    for count in 1.. {
        let name = tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
        };
        if count == 1 {
            tracing::info!(signal = name, "stops: a second signal stops at once");
            shutdown.cancel();
        } else {
            tracing::warn!(signal = name, "stops at once");
            leave(INTERRUPTED);
        }
    }
}

/// Keeps SIGHUP from ending the node. Tools send it to ask for a reload, and systemd does not restart a process that it has ended.
async fn ignore_hangups(mut hangup: Signal) {
    while hangup.recv().await.is_some() {
        tracing::info!(signal = "SIGHUP", "goes on: changed settings take effect at the next start, and SIGTERM stops the node");
    }
}
