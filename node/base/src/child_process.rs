//! Child processes that end with their parent.

use tokio::process::Command;

/// Makes the kernel kill the child when the thread that starts it ends, for whatever reason.
/// Processes must therefore be started from the main thread.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "only between fork and exec can a process ask for this")]
pub fn die_with_parent(command: &mut Command) {
    use rustix::process::{Signal, getpid, getppid, set_parent_process_death_signal};
    let parent = getpid();
    let ask = move || {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        // The parent may have died before that call.
        if getppid() == Some(parent) { Ok(()) } else { Err(std::io::Error::other("the parent is gone")) }
    };
    // SAFETY: the closure allocates nothing unless it fails, and takes no locks.
    unsafe { command.pre_exec(ask) };
}

/// Kills the child when its handle is dropped. Only Linux can do more.
#[cfg(not(target_os = "linux"))]
pub fn die_with_parent(command: &mut Command) {
    command.kill_on_drop(true);
}
