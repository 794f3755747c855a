//! `quorus backup`: backs the cluster up, and shows how far that is. `quorusd backup verify` checks a backup.

use std::time::Duration;

use clap::Subcommand;
use quorus_sdk::v1::{self, GetBackupStatusResponse, ListBackupsResponse, ShardBackup};

use crate::{
    base::{Failure, Format, Globals, args::duration, client},
    output::{
        render,
        table::{facts, table},
        term,
        text::{age, span, time},
    },
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Begin to back the cluster up, or change how
    Start {
        /// file:///FOLDER, shared by all nodes, or s3://BUCKET/PREFIX
        #[arg(long, value_name = "URL")]
        to: String,
        /// Time between two copies of the whole state
        #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "24h")]
        copy_every: Duration,
        /// For how long the state of each moment can be restored
        #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "30d")]
        keep: Duration,
    },
    /// End the backup. What was written stays
    Stop,
    /// Show which times can be restored, how far the backup is behind, and errors
    Status,
    /// List the copies and the times that can be restored
    #[command(visible_alias = "ls")]
    List {
        /// Where the backup is. Default: that of the cluster
        #[arg(value_name = "URL", default_value = "", hide_default_value = true)]
        url: String,
    },
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    match command {
        Command::Start { to, copy_every, keep } => {
            let (copy_every, keep) = (copy_every.try_into().ok(), keep.try_into().ok());
            let request = v1::StartBackupRequest { to: to.clone(), copy_every, keep, principal: None };
            let answer = client.start_backup(request).await?;
            let text = if answer.changed { "backs the cluster up to" } else { "backed the cluster up before, to" };
            told(globals, || render::value(&answer), &format!("{text} {to}; see `quorus backup status`"))
        }
        Command::Stop => {
            let answer = client.stop_backup(v1::StopBackupRequest::default()).await?;
            let text = if answer.changed { "the cluster is no longer backed up" } else { "there was no backup" };
            told(globals, || render::value(&answer), text)
        }
        Command::Status => {
            let status = client.backup_status().await?;
            if status.to.is_empty() && globals.output == Format::Table {
                term::remark(globals, "there is no backup; see `quorus backup start --help`");
                return Ok(());
            }
            term::print_as(globals, || render::value(&status), || describe(&status))
        }
        Command::List { url } => {
            let answer = client.list_backups(url).await?;
            term::print_as(globals, || render::value(&answer), || contents(&answer))
        }
    }
}

/// Says what was done: for people as a remark, for programs as the answer.
fn told(globals: &Globals, value: impl FnOnce() -> serde_json::Value, text: &str) -> Result<(), Failure> {
    if globals.output == Format::Table {
        term::remark(globals, text);
        return Ok(());
    }
    term::print_as(globals, value, String::new)
}

fn length(duration: Option<prost_types::Duration>) -> String {
    duration.and_then(|duration| Duration::try_from(duration).ok()).map(span).unwrap_or_default()
}

fn describe(status: &GetBackupStatusResponse) -> String {
    let failing = status.shards.iter().filter(|shard| !shard.error.is_empty()).count();
    let restorable = match (&status.restorable_since, &status.restorable_until) {
        (Some(since), Some(until)) => format!("{} to {}", time(Some(since)), time(Some(until))),
        _ if !status.missing_nodes.is_empty() => "unknown while nodes are silent; see `quorus backup list`".to_owned(),
        _ if failing > 0 => "unknown while shards fail; see `quorus backup list`".to_owned(),
        _ => "nothing yet".to_owned(),
    };
    let newest = status.restorable_until.as_ref().map(|until| format!("{}; a restore loses all later changes", time(Some(until))));
    let missing = status.missing_nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let head = facts([
        ("To", status.to.clone()),
        ("Since", time(status.since.as_ref())),
        ("Restorable", restorable),
        ("Newest restorable", newest.unwrap_or_default()),
        ("Behind", length(status.restorable_age)),
        ("Failing shards", if failing > 0 { failing.to_string() } else { String::new() }),
        ("Copy every", length(status.copy_every)),
        ("Keep", length(status.keep)),
        ("No answer from nodes", missing),
    ]);
    let header = ["SHARD", "NODE", "RESTORABLE SINCE", "UNTIL", "BEHIND", "STATE"];
    let is_same = |a: &ShardBackup, b: &ShardBackup| follows(a.shard, b.shard) && ShardBackup { shard: b.shard, ..a.clone() } == *b;
    format!("{head}\n{}", table(header, status.shards.chunk_by(is_same).map(row)))
}

/// True if two shards can share a row of a table. Group 0 has its own.
fn follows(shard: u32, next: u32) -> bool {
    shard > 0 && shard + 1 == next
}

/// Names consecutive shards.
fn numbers(first: u32, count: usize) -> String {
    if count > 1 { format!("{first}-{}", first as usize + count - 1) } else { first.to_string() }
}

/// The row of consecutive shards with the same status.
fn row(shards: &[ShardBackup]) -> [String; 6] {
    let shard = &shards[0];
    let state = match shard {
        ShardBackup { error, .. } if !error.is_empty() => error.clone(),
        ShardBackup { copying: true, .. } => "copies the state".to_owned(),
        ShardBackup { restorable_until: None, .. } => "can't be restored yet".to_owned(),
        ShardBackup { gaps, .. } if !gaps.is_empty() => "ok, with gaps; see `quorus backup list`".to_owned(),
        _ => "ok".to_owned(),
    };
    let (since, until) = (time(shard.restorable_since.as_ref()), time(shard.restorable_until.as_ref()));
    [numbers(shard.shard, shards.len()), shard.node_id.to_string(), since, until, length(shard.lag), state]
}

/// Every time in the text can be restored. So the beginning of the backup is shown as an age.
fn contents(answer: &ListBackupsResponse) -> String {
    let copies: Vec<_> = answer.copies.chunk_by(|a, b| follows(a.shard, b.shard) && (a.time, a.index) == (b.time, b.index)).collect();
    let head = facts([
        ("Backup", answer.url.clone()),
        ("Cluster", answer.cluster_id.clone()),
        ("Began", format!("{} ago", age(answer.began.as_ref()))),
        ("Copies", copies.len().to_string()),
    ]);
    let ranges = answer.restorable.iter().map(|range| [time(range.first.as_ref()), time(range.last.as_ref())]);
    let copies = copies.iter().map(|of| [copy_time(&of[0], &answer.restorable), numbers(of[0].shard, of.len()), of[0].index.to_string()]);
    let ranges = table(["RESTORABLE FROM", "TO"], ranges);
    let copies = table(["COPY OF", "SHARD", "LAST ENTRY"], copies);
    [head, ranges, copies].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n")
}

/// The time of a copy, if it can be restored. That needs a copy of each shard from before this time.
fn copy_time(copy: &v1::BackupCopy, restorable: &[v1::TimeRange]) -> String {
    let order = |time: Option<prost_types::Timestamp>| time.map(|time| (time.seconds, time.nanos));
    let at = order(copy.time);
    match restorable.iter().find(|range| at <= order(range.last)) {
        Some(range) if order(range.first) <= at => time(copy.time.as_ref()),
        Some(range) => format!("before {}", time(range.first.as_ref())),
        None => "not restorable yet".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_says_what_can_be_restored_and_what_is_wrong() {
        let at = |seconds| Some(prost_types::Timestamp { seconds, nanos: 0 });
        let broken = ShardBackup { shard: 3, node_id: 2, error: "no permission".to_owned(), ..ShardBackup::default() };
        let mut status = GetBackupStatusResponse { to: "s3://b/p".to_owned(), shards: vec![broken], ..GetBackupStatusResponse::default() };
        let text = describe(&status);
        assert!(text.contains("Failing shards: 1") && text.contains("no permission"), "{text}");
        status.shards[0].error.clear();
        let text = describe(&status);
        assert!(text.contains("nothing yet") && text.contains("can't be restored yet"), "{text}");
        status.missing_nodes = vec![3];
        let text = describe(&status);
        assert!(text.contains("quorus backup list") && !text.contains("nothing yet"), "{text}");
        (status.restorable_since, status.restorable_until) = (at(0), at(3600));
        let seconds = |seconds| Some(prost_types::Duration { seconds, nanos: 0 });
        (status.lag, status.restorable_age) = (seconds(2), seconds(31));
        let text = describe(&status);
        assert!(text.contains("1970-01-01 00:00:00Z to 1970-01-01 01:00:00Z"), "{text}");
        let line = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim();
        assert!(line("Newest restorable:").starts_with("1970-01-01 01:00:00Z") && line("Behind:").starts_with("31"), "{text}");
    }

    #[test]
    fn the_shards_of_a_group_share_a_row() {
        let shards = (0..).zip([1, 1, 1, 1, 2]).map(|(shard, node_id)| ShardBackup { shard, node_id, ..ShardBackup::default() }).collect();
        let text = describe(&GetBackupStatusResponse { shards, ..GetBackupStatusResponse::default() });
        let rows = text.lines().filter(|line| line.contains("can't be restored yet"));
        assert_eq!(rows.filter_map(|row| row.split_whitespace().next()).collect::<Vec<_>>(), ["0", "1-3", "4"], "{text}");
    }

    #[test]
    fn a_list_has_only_times_that_can_be_restored() {
        let at = |seconds| Some(prost_types::Timestamp { seconds, nanos: 0 });
        let copies = [2, 20, 40].map(|seconds| v1::BackupCopy { shard: 1, time: at(seconds), index: 7 }).into();
        let restorable = vec![v1::TimeRange { first: at(10), last: at(30) }];
        let text = contents(&ListBackupsResponse { began: at(1), restorable, copies, ..ListBackupsResponse::default() });
        let seconds: Vec<_> = text.split("1970-01-01 00:00:").skip(1).map(|rest| &rest[..2]).collect();
        assert_eq!(seconds, ["10", "30", "10", "20"], "{text}");
        assert!(text.contains("before 1970") && text.contains("not restorable yet"), "{text}");
    }
}
