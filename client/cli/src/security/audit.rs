//! `quorus audit`: shows who did what, checks the audit logs of the nodes, and writes them into a file.

mod chain;
mod destination;
mod verify;

use std::{
    collections::{BTreeMap, VecDeque},
    path::Path,
    time::{Duration, SystemTime},
};

use clap::Subcommand;
use prost_types::Timestamp;
use quorus_sdk::{
    Client, exit_code,
    v1::{AuditEntry, ListAuditEntriesRequest, ListAuditEntriesResponse, ReadAuditLinesRequest},
};

use self::{chain::Chains, destination::Destination};
use crate::{
    base::{
        Failure, Format, Globals,
        args::{Shape, duration},
        client,
    },
    output::{
        render,
        table::table,
        term,
        text::{plural, time},
    },
};

/// How many entries are asked for at a time.
const PAGE: u32 = 1_000;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List what was changed, refused and read
    #[command(visible_alias = "ls", after_help = "Example:\n  quorus audit list --since 2h --who ada --verdict denied")]
    List(List),
    /// Check that no line was changed or is missing; exit code 1 if one is
    #[command(after_help = "Example:\n  quorus audit verify")]
    Verify(verify::Args),
    /// Write the lines of all nodes into a file
    #[command(after_help = "Example:\n  quorus audit export --since 30d --to audit.jsonl")]
    Export(Export),
}

#[derive(Debug, clap::Args)]
pub(crate) struct List {
    /// Only what happened within this time
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "1d")]
    since: Duration,
    /// Only what was done by a subject or credential with this text
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    who: String,
    /// Only what is about a name or id with this text
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    object: String,
    /// Only what ended so: ok, denied, failed or unknown
    #[arg(long, value_name = "VERDICT", value_parser = ["ok", "denied", "failed", "unknown"], hide_possible_values = true)]
    verdict: Option<String>,
    /// Only changes of definitions, access and the cluster, kept for 400 days
    #[arg(long)]
    changes: bool,
    /// Only actions and refused calls, without the reads
    #[arg(long)]
    without_reads: bool,
    /// At most this many, the newest ones
    #[arg(long, value_name = "NUMBER", default_value_t = 100)]
    limit: usize,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Export {
    /// Lines of the days since then
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "1d")]
    since: Duration,
    /// File to write; - is stdout
    #[arg(long, value_name = "FILE")]
    to: String,
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    match command {
        Command::List(args) => list(args, globals).await,
        Command::Verify(args) => verify::run(args, globals).await,
        Command::Export(args) => export(&args, globals).await,
    }
}

/// The time so long ago. `None` if the calendar does not go back so far.
fn ago(duration: Duration) -> Option<Timestamp> {
    SystemTime::now().checked_sub(duration).map(Timestamp::from)
}

async fn list(args: List, globals: &Globals) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    let List { since, who, object, verdict, changes, without_reads, limit } = args;
    let verdict = verdict.unwrap_or_default();
    let mut request =
        ListAuditEntriesRequest { since: ago(since), who, object, verdict, changes, without_reads, page_size: PAGE, ..Default::default() };
    let (mut newest, mut missing, mut left_out) = (VecDeque::new(), Vec::new(), false);
    loop {
        let page = client.list_audit_entries(request.clone()).await?;
        missing.extend(page.missing_nodes);
        if globals.shape == Shape::Jsonl {
            term::print(&page.entries.iter().map(|entry| format!("{}\n", render::value(entry))).collect::<String>())?;
        } else {
            newest.extend(page.entries);
            left_out |= newest.len() > limit;
            newest.drain(..newest.len().saturating_sub(limit));
        }
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    missing.sort_unstable();
    missing.dedup();
    if !missing.is_empty() {
        let hint = "if such a node is running, look for errors in its log";
        term::remark(globals, &format!("{}; {hint}", unanswered("entries", &missing)));
    }
    if globals.shape == Shape::Jsonl {
        return Ok(());
    }
    if left_out {
        term::remark(globals, &format!("the newest {limit} entries are shown; see --limit, or -o jsonl for all"));
    }
    if newest.is_empty() && globals.output == Format::Table {
        term::remark(globals, "no entry matches; without --since, only those of the last day are searched");
    }
    let answer = ListAuditEntriesResponse { entries: newest.into(), missing_nodes: missing, ..ListAuditEntriesResponse::default() };
    let header = ["TIME", "NODE", "WHO", "WHAT", "OBJECT", "VERDICT", "REASON"];
    term::print_as(globals, || render::value(&answer), || table(header, answer.entries.iter().map(row)))
}

fn row(entry: &AuditEntry) -> [String; 7] {
    let who = match (entry.subject.as_str(), entry.claimed) {
        ("", _) => "-".to_owned(),
        (subject, true) => format!("{subject} (claimed)"),
        (subject, false) => subject.to_owned(),
    };
    let object = entry.object.iter().map(|(name, text)| format!("{name}={text}")).collect::<Vec<_>>().join(" ");
    let verdict = if entry.error.is_empty() { entry.verdict.clone() } else { format!("{} {}", entry.verdict, entry.error) };
    let node = if entry.node_id == 0 { "-".to_owned() } else { entry.node_id.to_string() };
    [time(entry.time.as_ref()), node, who, entry.method.clone(), object, verdict, entry.reason.clone()]
}

async fn export(args: &Export, globals: &Globals) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    let members: Vec<u64> = client.cluster_status().await?.nodes.into_iter().map(|node| node.node_id).collect();
    let gone = Chains::new(client.audit_hashes().await?).gone(&members);
    let mut file = (args.to != "-").then(|| Destination::open(Path::new(&args.to))).transpose()?;
    let mut written = 0;
    let mut write = |lines: &[u8]| match &mut file {
        Some(file) => file.write(lines).map_err(Failure::from),
        None => term::print_bytes(lines),
    };
    let silent = each_line(&client, ago(args.since), |_, _, line| {
        written += 1;
        write(&[line, b"\n"].concat())
    });
    let silent = silent.await.map_err(|failure| failure.within("the export is not complete"))?;
    if let Some(file) = file {
        let elsewhere = if silent.is_empty() { file.finish().map(|()| None) } else { file.finish_partial() }?;
        let place = elsewhere.map_or_else(|| args.to.clone(), |path| format!("{}; {} stays as it was", path.display(), args.to));
        term::remark(globals, &format!("wrote {} to {place}", plural(written, "line")));
    }
    term::note(&missing_logs(&gone));
    complete(&silent)
}

/// A warning for each node that has left the cluster. `gone` has the number of the last line that is known of each.
fn missing_logs(gone: &BTreeMap<u64, u64>) -> String {
    let warning = |(node, line): (&u64, &u64)| {
        format!(
            "warning: node {node} has left the cluster, so its log is missing, up to line {line} at least; \
             `quorus audit verify FILES` checks a copy\n"
        )
    };
    gone.iter().map(warning).collect()
}

/// Calls `read` with the node, the number and the text of each line of all nodes. Returns the nodes that did not
/// answer.
async fn each_line(
    client: &Client,
    since: Option<Timestamp>,
    mut read: impl FnMut(u64, u64, &[u8]) -> Result<(), Failure>,
) -> Result<Vec<u64>, Failure> {
    let mut silent = Vec::new();
    for node in client.cluster_status().await?.nodes {
        let node_id = node.node_id;
        let mut after = 0;
        loop {
            let request = ReadAuditLinesRequest { node_id, after, since };
            let page = match client.read_audit_lines(request).await {
                Ok(page) => page,
                Err(error)
                    if error.reason() == "NODE_SILENT" || matches!(error.exit_code(), exit_code::UNAVAILABLE | exit_code::TIMED_OUT) =>
                {
                    silent.push(node_id);
                    break;
                }
                Err(error) => return Err(error.into()),
            };
            for (number, line) in (page.first..).zip(&page.lines) {
                read(node_id, number, line)?;
                after = number;
            }
            if !page.more || page.lines.is_empty() {
                break;
            }
        }
    }
    Ok(silent)
}

/// Fails if nodes did not answer.
fn complete(silent: &[u64]) -> Result<(), Failure> {
    if silent.is_empty() {
        return Ok(());
    }
    Err(Failure::new(exit_code::UNAVAILABLE, unanswered("lines", silent)))
}

/// Says what is missing because these nodes did not answer.
fn unanswered(what: &str, nodes: &[u64]) -> String {
    let names: Vec<_> = nodes.iter().map(u64::to_string).collect();
    match &names[..] {
        [node] => format!("the {what} of node {node} are missing: it did not answer"),
        _ => format!("the {what} of the nodes {} are missing: they did not answer", names.join(", ")),
    }
}
