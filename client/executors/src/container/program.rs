//! Calls `podman` or `docker`, and starts `quorus-kube`.

use std::{ffi::OsStr, io, path::PathBuf, process::Stdio, time::Duration};

use quorus_secrets::is_secret_variable;
use tokio::{io::AsyncWriteExt, process::Command};

/// Time limit of a call that moves no image and no file.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Lines of stderr in the message of an error. The last ones have the cause.
const MESSAGE_LINES: usize = 3;

/// A program, and the arguments that each call begins with.
#[derive(Clone, Debug)]
pub(super) struct Program {
    pub(super) path: PathBuf,
    pub(super) arguments: Vec<String>,
}

impl Program {
    pub(super) fn command<S: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = S>) -> Command {
        let mut command = Command::new(&self.path);
        command.args(&self.arguments).args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        // In a group of its own, Ctrl-C does not reach it.
        command.process_group(0).kill_on_drop(true);
        for (name, _) in std::env::vars_os().filter(|(name, _)| is_secret_variable(name)) {
            command.env_remove(name);
        }
        command
    }

    /// Returns what the program prints, or the message of its error.
    pub(super) async fn call(&self, arguments: &[&str]) -> Result<String, String> {
        self.finish(self.command(arguments), None).await
    }

    /// Like [`Program::call`], for a command with more settings, or with an input.
    pub(super) async fn finish(&self, command: Command, input: Option<String>) -> Result<String, String> {
        self.finish_within(CALL_TIMEOUT, command, input).await
    }

    pub(super) async fn finish_within(&self, limit: Duration, mut command: Command, input: Option<String>) -> Result<String, String> {
        let name = self.path.display().to_string();
        if input.is_some() {
            command.stdin(Stdio::piped());
        }
        let mut child = command.spawn().map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => format!("`{name}` was not found; install it"),
            _ => format!("`{name}` can't be started: {error}"),
        })?;
        let stdin = child.stdin.take();
        let write = async move {
            if let (Some(mut stdin), Some(input)) = (stdin, input) {
                // A program that does not read its input fails with a message of its own.
                let _ = stdin.write_all(input.as_bytes()).await;
            }
        };
        let ended = tokio::time::timeout(limit, async { tokio::join!(child.wait_with_output(), write).0 }).await;
        let ended = ended.map_err(|_| format!("`{name}` has not ended within {} s", limit.as_secs()))?;
        let output = ended.map_err(|error| format!("`{name}`: {error}"))?;
        let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        if output.status.success() {
            return Ok(stdout.into_owned());
        }
        let lines: Vec<_> = stdout.lines().chain(stderr.lines()).map(str::trim).filter(|line| !matches!(*line, "" | "[]")).collect();
        let message = lines[lines.len().saturating_sub(MESSAGE_LINES)..].join(" ");
        Err(if message.is_empty() { format!("`{name}` has ended with {}", output.status) } else { message })
    }
}
