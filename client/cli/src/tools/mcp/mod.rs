//! `quorus mcp`: a server of the Model Context Protocol on stdin and stdout, with which an assistant reads the cluster.
//!
//! - `protocol.rs` decides what a message means, and builds the answers.
//! - `tools.rs` lists the tools. Each is a command of this program.
//! - `call.rs` executes that command as a child process.
//! - `answer.rs` takes data out of its output, and limits the size.
//!
//! Invariant: no tool changes anything or reads a file that the assistant names. Texts in runs may contain instructions
//! for the assistant, and the credential may be that of a person who can approve.

mod answer;
mod call;
mod protocol;
mod tools;

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;
use tokio::{
    io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, BufReader},
    task::JoinHandle,
};

use self::{call::Commands, protocol::Action};
use crate::{
    base::{Failure, Globals},
    output::term,
};

/// Longest message of a client.
const MESSAGE_BYTES_MAX: u64 = 4 * 1024 * 1024;

pub(crate) const EXAMPLE: &str = r#"Example, for the settings of an assistant:
  {"mcpServers": {"quorus": {"command": "quorus", "args": ["mcp", "--context", "prod"]}}}"#;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Also give the assistant inputs, outputs and log lines of runs, as far as your roles allow
    #[arg(long)]
    data: bool,
}

pub(crate) async fn run(args: &Args, globals: &Globals) -> Result<(), Failure> {
    if term::stdout_is_terminal() {
        term::remark(globals, "this command waits for the messages of an assistant, which starts it; see `quorus mcp --help`");
    }
    let commands = Arc::new(Commands::new(globals, args.data)?);
    let mut calls: BTreeMap<String, JoinHandle<()>> = BTreeMap::new();
    let mut input = BufReader::new(tokio::io::stdin());
    while let Some(line) = next_line(&mut input).await? {
        calls.retain(|_, call| !call.is_finished());
        let action = match line {
            Line::Whole(line) => protocol::handle(&line, args.data),
            Line::TooLong => Action::Answer(protocol::invalid(&format!("a message has at most {MESSAGE_BYTES_MAX} bytes"))),
        };
        match action {
            Action::Nothing => {}
            Action::Answer(answer) => send(&answer)?,
            Action::Cancel(id) => {
                if let Some(call) = calls.remove(&id.to_string()) {
                    call.abort();
                }
            }
            Action::Call(request, invocation) => {
                let (id, commands) = (request.id.to_string(), commands.clone());
                let call = tokio::spawn(async move {
                    // An error means that the client is gone. Then stdin ends, too.
                    send(&request.tool_result(commands.execute(invocation).await)).ok();
                });
                calls.insert(id, call);
            }
        }
    }
    // A script may close stdin right after its last request.
    for call in calls.into_values() {
        call.await.ok();
    }
    Ok(())
}

fn send(message: &Value) -> Result<(), Failure> {
    term::print(&format!("{message}\n"))
}

#[derive(Debug, PartialEq, Eq)]
enum Line {
    Whole(Vec<u8>),
    TooLong,
}

/// Reads a line, and keeps at most [`MESSAGE_BYTES_MAX`] of it in memory. `None` at the end of the input.
async fn next_line(input: &mut (impl AsyncBufRead + Unpin)) -> std::io::Result<Option<Line>> {
    let mut is_too_long = false;
    loop {
        let mut line = Vec::new();
        let length = (&mut *input).take(MESSAGE_BYTES_MAX + 1).read_until(b'\n', &mut line).await?;
        if line.ends_with(b"\n") || length as u64 <= MESSAGE_BYTES_MAX {
            return Ok(if is_too_long { Some(Line::TooLong) } else { (length > 0).then_some(Line::Whole(line)) });
        }
        is_too_long = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_message_after_one_that_is_too_long_is_read() {
        let text = format!("{}\nnext", "x".repeat(2 * MESSAGE_BYTES_MAX as usize + 9));
        let mut input = text.as_bytes();
        for expected in [Some(Line::TooLong), Some(Line::Whole(b"next".to_vec())), None] {
            assert_eq!(next_line(&mut input).await.unwrap(), expected);
        }
    }
}
