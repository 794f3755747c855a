//! A child process with its own process group. All processes in the group are stopped together.
//!
//! Signals go to the group, so that the children of a shell stop, too. If the value is dropped
//! before the process has ended, the group is killed; the worker does that with attempts that do
//! not stop in time. If the worker itself is killed, the kernel kills the process (on Linux),
//! because an attempt must not outlive the holder of its lease.
//!
//! The kernel regards the *thread* that started a process as its parent. So processes are started
//! on the threads of the tokio runtime, which live as long as the runtime.

use std::{io, process::ExitStatus, time::Duration};

use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};

/// Time between two checks whether a group has ended. Only the parent of a process can wait for it.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// A running process, and its process group.
#[derive(Debug)]
pub(super) struct Process {
    child: Child,
    group: Pid,
}

impl Process {
    /// Starts the command in a new process group.
    pub(super) fn spawn(command: &mut Command) -> io::Result<Self> {
        command.process_group(0).kill_on_drop(true);
        die_with_parent(command);
        let child = command.spawn()?;
        // A child has an id until it was waited for.
        let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed())).ok_or_else(|| io::Error::other("the process has no id"))?;
        Ok(Self { child, group })
    }

    pub(super) fn pipes(&mut self) -> (Option<ChildStdin>, Option<ChildStdout>, Option<ChildStderr>) {
        (self.child.stdin.take(), self.child.stdout.take(), self.child.stderr.take())
    }

    /// Waits until the process itself has ended. Other processes in its group may still run.
    pub(super) async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// Waits until all processes of the group have ended. Returns the status of the process itself.
    pub(super) async fn wait_for_group(&mut self) -> io::Result<ExitStatus> {
        let status = self.wait().await?;
        let group = self.group;
        while test_kill_process_group(group).is_ok() && !tokio::task::spawn_blocking(move || has_only_zombies(group)).await? {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Ok(status)
    }

    /// Sends SIGTERM to the whole group.
    pub(super) fn terminate(&self) {
        let _has_ended = kill_process_group(self.group, Signal::TERM);
    }

    /// Sends SIGKILL to the whole group.
    pub(super) fn kill(&self) {
        let _has_ended = kill_process_group(self.group, Signal::KILL);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// True if all processes of the group have ended, but were not reaped. In a container without an init process they never are.
/// False where there is no `/proc`.
fn has_only_zombies(group: Pid) -> bool {
    let is_zombie = |entry: std::fs::DirEntry| {
        let stat = std::fs::read(entry.path().join("stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        // After the name come the state, the parent and the group. The 18th field is the number of threads.
        let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        (fields.get(2)?.parse() == Ok(group.as_raw_pid())).then(|| fields[0] == "Z" && fields.get(17) == Some(&"1"))
    };
    // A process may start another one and end while the list is read. So it is read twice.
    (0..2).all(|_| {
        let mut members = std::fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(is_zombie).peekable();
        members.peek().is_some() && members.all(|is_zombie| is_zombie)
    })
}

#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "only code between fork and exec can ask the kernel for this")]
fn die_with_parent(command: &mut Command) {
    use rustix::process::{getpid, getppid, set_parent_process_death_signal};
    let parent = getpid();
    // SAFETY: the closure runs in the child between fork and exec; it makes only async-signal-safe calls and allocates nothing.
    unsafe {
        command.pre_exec(move || {
            set_parent_process_death_signal(Some(Signal::KILL))?;
            // The parent may have died before that call. Then no signal would come.
            if getppid() == Some(parent) { Ok(()) } else { Err(rustix::io::Errno::SRCH.into()) }
        });
    }
}

#[cfg(not(target_os = "linux"))]
fn die_with_parent(_: &mut Command) {}
