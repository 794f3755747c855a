//! A file of a backup, or the names of its files, one on each line. The target appends the checksum of a log file, because the
//! fuzzer can't.
//!
//! No byte of a valid file is skipped. A wrong checksum is noticed. The log files for a restore have no gap, and reach the mark.

use bytes::Bytes;
use quorus_node_state::archive::{
    ClusterFile, CopyFile, CopyName, Damaged, GroupFiles, LogName, PartFile,
    files::{decode_json, decode_log, encode_json, encode_log, read_rows},
    layout,
};
use quorus_raft::Entry;
use sha2::{Digest as _, Sha256};

use crate::{Target, seeds};

pub(super) const TARGET: Target = Target { name: "archives", check, seeds, words };

fn seeds() -> Vec<Vec<u8>> {
    let golden: Vec<Bytes> = seeds::golden().into_iter().map(Bytes::from).collect();
    let log =
        encode_log(&golden.iter().zip(1..4).map(|(record, index)| Entry { index, term: 1, record: record.clone() }).collect::<Vec<_>>());
    let rows = b"\0\0\0\x01\0\0\0\x02Eab\0\0\0\x01\0\0\0\0M".to_vec();
    let copy = CopyFile { term: 1, index: 2, mark: 3, time_ms: 4, parts: vec![PartFile::of(&rows)], rows_sha256: String::new() };
    let cluster = ClusterFile { cluster_id: "a".to_owned(), format: 3, shards: 1, began: 1 };
    let names = [0, 1].map(|group| {
        let logs =
            [(1, 10, 5), (5, 15, 6), (20, 30, 8)].map(|(first, last, mark)| LogName { first, last, mark, shard_count: 1 }.path(group));
        let (first, second) = (CopyName { index: 0, mark: 0, shard_count: 1 }, CopyName { index: 19, mark: 7, shard_count: 1 });
        [logs.join("\n"), first.done(group), second.part(group, 0), second.done(group)].join("\n")
    });
    let records = log[..log.len() - Sha256::output_size()].to_vec();
    vec![records, rows, encode_json(&copy).to_vec(), encode_json(&cluster).to_vec(), names.join("\n").into_bytes()]
}

fn words() -> Vec<String> {
    seeds::words("0/log/ 0/copy/ /done.json /part-0 18446744073709551615 09223372036854775807 4294967295")
}

fn check(input: &[u8]) -> bool {
    let file = Bytes::from([input, &Sha256::digest(input)[..]].concat());
    let log = decode_log(file.clone());
    if let Ok(entries) = &log {
        assert_eq!(encode_log(entries), file);
    }
    assert!(decode_log([input, &[0; 32][..]].concat().into()).is_err(), "the checksum is wrong");

    let mut length = 0;
    let rows = read_rows(Bytes::copy_from_slice(input), |key, value| {
        length += 8 + key.len() + value.len();
        Ok::<(), Damaged>(())
    });
    assert!(rows.is_err() || length == input.len());

    if let Ok(copy) = decode_json::<CopyFile>(input) {
        assert_eq!(decode_json(&encode_json(&copy)), Ok(copy));
    }
    if let Ok(cluster) = decode_json::<ClusterFile>(input) {
        assert_eq!(decode_json(&encode_json(&cluster)), Ok(cluster));
    }

    let names: Vec<String> = String::from_utf8_lossy(input).lines().map(str::to_owned).collect();
    let groups = layout::by_group(1, &names);
    groups.values().for_each(check_group);
    let shown = layout::shown(&groups);
    assert!(shown.iter().all(|range| range.first <= range.last) && !layout::restorable_times(&shown).is_empty());
    log.is_ok() || !shown.is_empty()
}

fn check_group(files: &GroupFiles) {
    assert!(files.gap().is_none_or(|(first, last)| first <= last));
    for mark in files.restorable().into_iter().flat_map(|range| [range.first, range.last]) {
        let Some(plan) = files.plan(mark) else { continue };
        let mut reached = plan.copy.index;
        for log in &plan.logs {
            assert!(log.first <= reached + 1 && log.last > reached, "{plan:?}");
            reached = log.last;
        }
        assert!(plan.copy.mark < mark && plan.logs.last().is_some_and(|log| log.mark >= mark), "{plan:?}");
    }
}
