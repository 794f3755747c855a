//! Executes the team's commands: its workers, and those that observe, reset and check its test systems.
//!
//! Invariant: a command and all that it starts end with this process, however that ends.

use std::{
    ffi::OsString,
    fmt::Write as _,
    fs::File,
    io::{self, Read as _, Seek as _},
    os::{fd::OwnedFd, unix::net::UnixStream},
    path::Path,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use quorus_secrets::{Mask, is_secret_variable, read_file};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    process::{Child, Command},
};

use super::{run::RUN_TIMEOUT, settings::Settings};
use crate::{
    base::Failure,
    output::text::span,
    trial::local::{is_setting, with_log},
};

/// Executes `$1`. A second process stops their group when the standard input ends: with SIGTERM, and at most 3 s later with SIGKILL.
const GUARDED: &str = r#"
exec 3<&0 </dev/null
(
    trap '' TERM
    read -r _ <&3
    kill -s TERM 0
    n=0
    while [ $n -lt 30 ] && kill -s 0 $$; do sleep 0.1; n=$((n + 1)); done
    kill -s KILL 0
) >/dev/null 2>&1 &
exec sh -c "$1" 3<&-
"#;

/// A command in a process group of its own.
struct Group {
    child: Child,
    /// The standard input of the guard.
    guard: tokio::net::UnixStream,
    /// Files, because a process that the command leaves behind would keep a pipe open.
    stdout: File,
    stderr: File,
}

impl Group {
    /// With `is_log`, all output goes to `stderr`.
    fn start(command: &str, is_log: bool, prepare: impl FnOnce(&mut Command)) -> io::Result<Self> {
        let ((ours, theirs), stderr) = (UnixStream::pair()?, tempfile::tempfile()?);
        let stdout = if is_log { stderr.try_clone()? } else { tempfile::tempfile()? };
        let mut shell = Command::new("sh");
        shell.args(["-c", GUARDED, "sh", command]).process_group(0);
        shell.stdin(Stdio::from(OwnedFd::from(theirs))).stdout(stdout.try_clone()?).stderr(stderr.try_clone()?);
        prepare(&mut shell);
        ours.set_nonblocking(true)?;
        Ok(Self { child: shell.spawn()?, guard: tokio::net::UnixStream::from_std(ours)?, stdout, stderr })
    }

    fn failure(&mut self, what: &str, status: ExitStatus, mask: &Mask) -> String {
        mask.text(&with_log(&format!("{what} ({status})"), &mut self.stderr)).into_owned()
    }

    /// Returns when all processes of the group were killed.
    async fn stop(&mut self) {
        // Each of these fails only if the process is gone.
        let _ = self.guard.shutdown().await;
        let _ = self.child.wait().await;
        let _ = self.guard.read_to_end(&mut Vec::new()).await;
    }
}

/// The team's workers.
#[derive(Default)]
pub(super) struct Workers(Vec<(String, Group)>);

impl Workers {
    pub(super) fn start(&mut self, commands: &[String], variables: &[(&str, OsString)]) -> Result<(), Failure> {
        for command in commands {
            let group = Group::start(command, true, |shell| {
                for (name, _) in std::env::vars_os().filter(|(name, _)| is_setting(name)) {
                    shell.env_remove(name);
                }
                shell.envs(variables.iter().cloned());
            });
            self.0.push((command.clone(), group.map_err(|error| Failure::error(format!("can't start `{command}`: {error}")))?));
        }
        Ok(())
    }

    /// Waits until a worker ends by itself, and says so.
    pub(super) async fn supervise(&mut self) -> String {
        let ends = self.0.iter_mut().map(|(command, group)| {
            Box::pin(async move {
                let status = group.child.wait().await.map_or_else(|error| error.to_string(), |status| status.to_string());
                with_log(&format!("the worker `{command}` has ended ({status})"), &mut group.stderr)
            })
        });
        match ends.collect::<Vec<_>>() {
            ends if ends.is_empty() => std::future::pending().await,
            ends => futures::future::select_all(ends).await.0,
        }
    }

    pub(super) async fn stop(&mut self) {
        futures::future::join_all(self.0.iter_mut().map(|(_, group)| group.stop())).await;
    }
}

/// The team's test systems. An error is a sentence for the report.
pub(super) struct Systems<'a> {
    settings: &'a Settings,
    /// Reports often become files of a CI job, so they must not show secrets.
    mask: Mask,
    /// The last reset. It may have started a service.
    of_reset: Option<Group>,
    /// The last other command.
    other: Option<Group>,
    is_changed: bool,
}

impl<'a> Systems<'a> {
    /// `secrets` is the folder with a file for each secret.
    pub(super) fn new(settings: &'a Settings, secrets: Option<&Path>) -> Self {
        let of_variables =
            std::env::vars_os().filter(|(name, _)| is_secret_variable(name)).filter_map(|(_, value)| value.into_string().ok());
        let files = secrets.into_iter().flat_map(std::fs::read_dir).flatten().flatten();
        let values: Vec<String> = of_variables.chain(files.flat_map(|file| read_file(&file.path(), None))).collect();
        Self { settings, mask: Mask::new(values.iter().map(|value| value.trim_end())), of_reset: None, other: None, is_changed: false }
    }

    /// True if a run has begun since the last reset.
    pub(super) fn is_changed(&self) -> bool {
        self.is_changed
    }

    pub(super) fn run_begins(&mut self) {
        self.is_changed = true;
    }

    pub(super) async fn reset(&mut self) -> Result<(), String> {
        self.stop().await;
        let (status, group) = execute(&mut self.of_reset, &self.settings.reset, true, self.settings).await?;
        self.is_changed = false;
        if status.success() { Ok(()) } else { Err(group.failure("--reset has failed", status, &self.mask)) }
    }

    pub(super) async fn observe(&mut self) -> Result<String, String> {
        let (status, group) = execute(&mut self.other, &self.settings.observe, false, self.settings).await?;
        if !status.success() {
            return Err(group.failure("--observe has failed", status, &self.mask));
        }
        let mut bytes = Vec::new();
        group.stdout.rewind().and_then(|()| group.stdout.read_to_end(&mut bytes)).map_err(|error| format!("--observe: {error}"))?;
        Ok(self.mask.text(&text(bytes)).into_owned())
    }

    /// What `--check` has against the state. `None` if it passes, or if there is no check.
    pub(super) async fn objection(&mut self) -> Result<Option<String>, String> {
        let Some(check) = &self.settings.check else { return Ok(None) };
        let (status, group) = execute(&mut self.other, check, true, self.settings).await?;
        Ok((!status.success()).then(|| group.failure("--check fails", status, &self.mask)))
    }

    pub(super) async fn stop(&mut self) {
        for group in [&mut self.other, &mut self.of_reset].into_iter().flatten() {
            group.stop().await;
        }
    }
}

/// Stops the group in `slot`, and executes a command in its place.
async fn execute<'g>(
    slot: &'g mut Option<Group>,
    command: &str,
    is_log: bool,
    settings: &Settings,
) -> Result<(ExitStatus, &'g mut Group), String> {
    if let Some(earlier) = slot {
        earlier.stop().await;
    }
    let failed = |error: io::Error| format!("can't execute `{command}`: {error}");
    let group = slot.insert(Group::start(command, is_log, |_| {}).map_err(failed)?);
    let timeout: Duration = settings.run_timeout.unwrap_or(RUN_TIMEOUT);
    match tokio::time::timeout(timeout, group.child.wait()).await {
        Ok(status) => Ok((status.map_err(failed)?, group)),
        Err(_) => Err(format!("`{command}` has not ended after {} (--run-timeout)", span(timeout))),
    }
}

/// Bytes that are no UTF-8 are written as escapes, so that different observations stay different.
fn text(bytes: Vec<u8>) -> String {
    bytes.utf8_chunks().fold(String::new(), |mut text, chunk| {
        let _ = write!(text, "{}{}", chunk.valid(), chunk.invalid().escape_ascii());
        text
    })
}
