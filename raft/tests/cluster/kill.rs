//! Kills a process again and again while it writes. Afterwards all acknowledged records must be
//! there, in order, and no vote may be forgotten. The state is not in the write-ahead log, so each start
//! applies a part of the log again.
#![allow(clippy::print_stdout)]

use std::{
    io::{BufRead, BufReader},
    path::Path,
    process::{Command, Stdio},
    sync::Arc,
};

use bytes::Bytes;
use quorus_raft::{
    Options,
    disk::{RocksDisk, RocksOptions},
};

use crate::support::{Addresses, GROUP, Records, Running, UnloggedRecords};

const FOLDER: &str = "QUORUS_RAFT_KILL_FOLDER";

/// The process that is killed. It prints the term in which it leads, the records
/// that it found, and the records that are acknowledged.
fn write_until_killed(folder: &str) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        let disk = Arc::new(RocksDisk::open(Path::new(folder), &RocksOptions::default()).unwrap());
        // A short log, so that there are many snapshots and purges.
        let options = Options { snapshot_every: 100, keep_logs: 10, ..Options::default() };
        let machine = Box::new(UnloggedRecords(Records { group: GROUP }));
        let node = Running::start_with(machine, 1, 1, &Arc::<Addresses>::default(), disk, options).await;
        let mut leadership = node.group.leadership();
        let term = leadership.wait_for(|leadership| leadership.here).await.unwrap().term;
        node.group.read_barrier().await.unwrap();
        let found = node.records();
        println!("child term {term} found {}", found.join(","));
        let mut next: u64 = found.last().map_or(0, |last| last.parse::<u64>().unwrap() + 1);
        loop {
            let mut pending = Vec::new();
            for _ in 0..20 {
                pending.push((next, node.group.propose_pipelined(term, Bytes::from(next.to_string())).await.unwrap()));
                next += 1;
            }
            for (number, pending) in pending {
                pending.applied().await.unwrap();
                println!("child acked {number}");
            }
        }
    });
}

#[test]
fn all_that_was_acknowledged_survives_kill_9() {
    if let Ok(folder) = std::env::var(FOLDER) {
        return write_until_killed(&folder);
    }
    let folder = tempfile::tempdir().unwrap();
    let (mut acked, mut last_term): (Option<u64>, u64) = (None, 0);
    for round in 0..12_u64 {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["kill::all_that_was_acknowledged_survives_kill_9", "--exact", "--nocapture"])
            .env(FOLDER, folder.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        // Kill the process after a different number of acknowledgements in each round. Lines that
        // it printed earlier are still in the pipe.
        let mut until_kill = 1 + round * 37 % 200;
        for line in BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok) {
            // libtest may print text before ours on the same line.
            let Some(line) = line.split_once("child ").map(|(_, said)| said.to_owned()) else { continue };
            if let Some(number) = line.strip_prefix("acked ") {
                acked = acked.max(Some(number.parse().unwrap()));
                until_kill = until_kill.saturating_sub(1);
                if until_kill == 0 {
                    // `kill` may be called twice. The second call fails if the process is dead,
                    // which is harmless.
                    let _dead = child.kill();
                }
            } else if let Some(rest) = line.strip_prefix("term ") {
                let (term, found) = rest.split_once(" found ").unwrap();
                let term: u64 = term.parse().unwrap();
                assert!(term > last_term, "term {term} after {last_term}: a vote was forgotten");
                last_term = term;
                let found: Vec<u64> = found.split(',').filter(|number| !number.is_empty()).map(|number| number.parse().unwrap()).collect();
                let expected: Vec<u64> = (0..found.len() as u64).collect();
                assert_eq!(found, expected, "a record is missing or there twice");
                assert!(acked.is_none_or(|acked| found.len() as u64 > acked), "{acked:?} was acknowledged, {} found", found.len());
            }
        }
        let status = child.wait().unwrap();
        assert!(!status.success(), "the child process was killed");
    }
    assert!(acked.unwrap() > 500, "the child process wrote records between the kills");
}
