//! Executes the command of a tool as a child process. So a tool answers exactly as the command does, with the same
//! credential, and a call that is cancelled leaves nothing behind.

use std::{ffi::OsString, io, path::PathBuf, process::Stdio, time::Duration};

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    process::Command,
    sync::Semaphore,
};

use super::{answer, tools::Invocation};
use crate::{
    base::{Failure, Globals},
    output::text::span,
};

/// Maximum number of commands at a time. Further calls wait.
const AT_A_TIME: usize = 4;
/// How long the command of a tool may take.
const TIME_MAX: Duration = Duration::from_secs(120);
/// How much of a command's output is read.
const OUTPUT_BYTES_MAX: u64 = 32 * 1024 * 1024;

/// Starts commands for the cluster that the server was started for, even if the user changes the context meanwhile.
pub(super) struct Commands {
    program: PathBuf,
    variables: Vec<(&'static str, OsString)>,
    options: Vec<String>,
    with_data: bool,
    permits: Semaphore,
}

impl Commands {
    pub(super) fn new(globals: &Globals, with_data: bool) -> Result<Self, Failure> {
        // These are variables, so that the option `--namespace` of a call takes precedence.
        let variables: [(&str, Option<OsString>); 7] = [
            ("QUORUS_ENDPOINTS", Some(globals.endpoints.join(",").into())),
            ("QUORUS_NAMESPACE", Some(globals.namespace.as_deref().unwrap_or("default").into())),
            ("QUORUS_CA_FILE", globals.ca_file.clone().map(Into::into)),
            ("QUORUS_CA_HASH", globals.ca_hash.clone().map(Into::into)),
            ("QUORUS_REGION", globals.region.clone().map(Into::into)),
            ("QUORUS_ENCRYPTION_KEYS", globals.keys.clone().map(Into::into)),
            ("NO_COLOR", Some("1".into())),
        ];
        let timeout = globals.timeout.map(|timeout| format!("--timeout={}ms", timeout.as_millis()));
        Ok(Self {
            program: std::env::current_exe()?,
            variables: variables.into_iter().filter_map(|(name, value)| Some((name, value?))).collect(),
            options: timeout.into_iter().chain(globals.subject.as_ref().map(|subject| format!("--as={subject}"))).collect(),
            with_data,
            permits: Semaphore::new(AT_A_TIME),
        })
    }

    /// The texts of the answer, or why there is none.
    pub(super) async fn execute(&self, invocation: Invocation) -> Result<Vec<String>, String> {
        let _permit = self.permits.acquire().await;
        let (stdout, stderr) = match tokio::time::timeout(TIME_MAX, self.output(&invocation)).await {
            Ok(Ok(output)) => output,
            Ok(Err(error)) => return Err(format!("the command has failed: {error}")),
            Err(_) => return Err(format!("the command was stopped after {}; ask for less", span(TIME_MAX))),
        };
        answer::of_command(&stdout, &stderr, invocation.output, self.with_data)
    }

    async fn output(&self, invocation: &Invocation) -> io::Result<(String, String)> {
        let mut command = Command::new(&self.program);
        command.args(&self.options).args(&invocation.arguments).envs(self.variables.iter().cloned());
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
        let stdin = child.stdin.take();
        let write = async move {
            if let Some(mut stdin) = stdin {
                // If the command does not read its input, it has failed, and its stderr says why.
                stdin.write_all(invocation.stdin.as_bytes()).await.ok();
            }
            io::Result::Ok(())
        };
        let ((), stdout, stderr) = tokio::try_join!(write, read(child.stdout.take()), read(child.stderr.take()))?;
        let status = child.wait().await?;
        // The output of a command that a signal has ended may lack a part.
        if status.code().is_none() {
            return Err(io::Error::other(status.to_string()));
        }
        Ok((stdout, stderr))
    }
}

async fn read(stream: Option<impl AsyncRead + Unpin>) -> io::Result<String> {
    let mut bytes = Vec::new();
    if let Some(stream) = stream {
        stream.take(OUTPUT_BYTES_MAX + 1).read_to_end(&mut bytes).await?;
    }
    if bytes.len() as u64 > OUTPUT_BYTES_MAX {
        return Err(io::Error::other(format!(
            "it prints more than {} MiB; ask for less, for example with `limit`",
            OUTPUT_BYTES_MAX >> 20
        )));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
