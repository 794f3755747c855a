use std::{cell::Cell, sync::Arc};

use proptest::prelude::*;
use quorus_raft::disk::Disk;

use super::*;
use crate::{
    codec::HeadNotes,
    query::{Condition, Pattern, tests},
    store::{
        index::{listed::ListIndex, search},
        testing::disk_with,
    },
};

fn run(started_at: i64, uid: u128) -> RunSummary {
    RunSummary {
        info: RunInfo {
            namespace: "ns".into(),
            run_id: format!("run-{uid}"),
            uid: RunUid(uid),
            workflow: if uid.is_multiple_of(2) { "even".into() } else { "odd".into() },
            labels: [("third".to_owned(), (uid.is_multiple_of(3)).to_string())].into(),
            ..RunInfo::default()
        },
        head: RunHead {
            status: if uid.is_multiple_of(5) { RunStatus::Failed } else { RunStatus::Running },
            seq: 1,
            started_at: Timestamp(started_at),
            ..RunHead::default()
        },
    }
}

/// A disk with the list entries of these runs.
fn disk(runs: &[RunSummary]) -> Arc<dyn Disk> {
    disk_with(
        runs.iter()
            .map(|RunSummary { info, head }| (ListIndex::List.key(1, "ns", head.started_at, info.uid), encode(&row_of(info, head), false))),
    )
}

/// A disk with the list entries and index keys of these runs.
fn listed(rows: &[RunRow]) -> Arc<dyn Disk> {
    in_shards(rows, 1)
}

/// The same, with the runs spread over this many shards.
fn in_shards(rows: &[RunRow], shards: u32) -> Arc<dyn Disk> {
    disk_with(rows.iter().zip((1..=shards).cycle()).flat_map(|(row, shard)| {
        let key = |source: ListIndex<'_>| source.key(shard, "ns", row.started_at, row.uid);
        let mut keys = vec![(key(ListIndex::List), encode(row, true)), (key(ListIndex::Workflow(&row.workflow)), Bytes::new())];
        keys.extend(search::entries(row, &row.search).map(|(field, value)| (key(ListIndex::Search(field, value)), Bytes::new())));
        keys.push((search::coverage_key(shard), search::encode(search::Coverage::AllRuns)));
        if !row.status.is_final() {
            keys.push((key(ListIndex::Open), Bytes::new()));
        }
        keys
    }))
}

fn finish(mut merge: ListMerge<'_>, reader: &(impl Reader + ?Sized)) -> RunPage {
    loop {
        if let Some(page) = merge.read_on(reader).unwrap() {
            return page;
        }
    }
}

fn filter() -> RunFilter {
    RunFilter::all("ns")
}

fn all(disk: &dyn Disk, filter: &RunFilter, limit: usize) -> Vec<u128> {
    let mut uids = Vec::new();
    let mut after = None;
    loop {
        let page = page(disk, 1, filter, after, limit).unwrap();
        assert!(page.runs.len() <= limit);
        uids.extend(page.runs.iter().map(|run| run.cursor.uid.0));
        after = page.next;
        if after.is_none() {
            return uids;
        }
    }
}

proptest! {
    #[test]
    fn pages_together_are_the_whole_list_newest_first(times in proptest::collection::vec(-20i64..20, 0..20), limit in 1usize..6) {
        let mut runs: Vec<_> = times.iter().zip(0..).map(|(time, uid)| run(*time, uid)).collect();
        let disk = disk(&runs);
        runs.sort_by_key(|run| (-run.head.started_at.0, run.info.uid));
        let expected: Vec<u128> = runs.iter().map(|run| run.info.uid.0).collect();
        prop_assert_eq!(all(&*disk, &filter(), limit), expected);
    }

    #[test]
    fn merged_pages_of_shards_are_the_pages_of_one(
        rows in proptest::collection::vec(tests::row(), 0..40),
        filter in prop_oneof![Just(filter()), tests::filter()],
        limit in 1usize..6,
        keys in prop_oneof![1usize..20, Just(1_000)],
    ) {
        let rows: Vec<RunRow> = rows.into_iter().filter(|row| !row.run_id.is_empty()).collect();
        let sharded = in_shards(&rows, 3);
        let (mut merged, mut after) = (Vec::new(), None);
        loop {
            let RunPage { runs, next } = finish(ListMerge::new(&[1, 2, 3], 3, &filter, after, limit).with_keys(keys), &*sharded);
            prop_assert!(runs.len() <= limit && (next.is_none() || next > after));
            if keys > rows.len() {
                prop_assert!(runs.len() == limit || next.is_none(), "only the last page is short");
                prop_assert!(!runs.is_empty() || after.is_none(), "no token leads to an empty page");
            }
            merged.extend(runs.iter().map(|run| run.cursor.uid.0));
            after = next;
            if after.is_none() {
                break;
            }
        }
        prop_assert_eq!(merged, all(&*listed(&rows), &filter, 100));
    }

    #[test]
    fn a_filter_finds_what_a_look_at_every_run_finds(
        rows in proptest::collection::vec(tests::row(), 0..40),
        filter in tests::filter(),
        few in 1u64..5,
    ) {
        // An entry without a run id counts as one of an older version, which reads the head.
        let rows: Vec<RunRow> = rows.into_iter().filter(|row| !row.run_id.is_empty()).collect();
        let disk = listed(&rows);
        let mut expected: Vec<&RunRow> = rows.iter().filter(|row| filter.matches(row)).collect();
        expected.sort_by_key(|row| RunCursor { started_at: row.started_at, uid: row.uid });
        let mut found = Vec::new();
        let next = Scan::new(&*disk, 1, &filter).unwrap().run(None, &mut Extent { runs: 1, keys_left: LIST_SCANNED_MAX }, |row| {
            found.push(row);
            Ok(ControlFlow::Continue(()))
        });
        prop_assert_eq!(next.unwrap(), None);
        let Needed { labels, search, errors } = Needed::by(&filter);
        let needed = |row: &&RunRow| RunRow {
            labels: if labels { row.labels.clone() } else { BTreeMap::new() },
            search: if search { row.search.clone() } else { BTreeMap::new() },
            errors: if errors { row.errors.clone() } else { String::new() },
            ..(*row).clone()
        };
        prop_assert_eq!(found, expected.iter().map(needed).collect::<Vec<_>>());

        let (mut by_status, mut after) = (BTreeMap::<RunStatus, u64>::new(), None);
        loop {
            let part = count(&*disk, 1, &filter, after, few).unwrap();
            prop_assert!(part.total() <= few);
            for (status, runs) in part.by_status {
                *by_status.entry(status).or_default() += runs;
            }
            after = part.next;
            if after.is_none() {
                break;
            }
        }
        let mut counted = BTreeMap::<RunStatus, u64>::new();
        for row in expected {
            *counted.entry(row.status).or_default() += 1;
        }
        prop_assert_eq!(by_status, counted);
    }

    #[test]
    fn cursor_survives_its_token(time: i64, uid: u128) {
        let cursor = RunCursor { started_at: Timestamp(time), uid: RunUid(uid) };
        prop_assert_eq!(RunCursor::from_token(&cursor.to_token()), Some(cursor));
    }
}

#[test]
fn a_token_that_is_not_one_is_refused() {
    for token in ["", ".", "zz.1", "1.zz", "12"] {
        assert_eq!(RunCursor::from_token(token), None, "{token}");
    }
}

#[test]
fn a_filter_that_matches_little_ends_its_page_early_and_goes_on() {
    let runs: Vec<_> = (0..LIST_SCANNED_MAX as u128 + 5).map(|uid| run(0, uid)).collect();
    let disk = disk(&runs);
    let filter = filter().and(Condition::RunId { negated: false, any: vec![Pattern::Exact("nothing".into())] });
    let first = page(&*disk, 1, &filter, None, 10).unwrap();
    let last_seen = RunCursor { started_at: Timestamp(0), uid: RunUid(LIST_SCANNED_MAX as u128 - 1) };
    assert_eq!(first, RunPage { runs: vec![], next: Some(last_seen) });
    assert_eq!(page(&*disk, 1, &filter, first.next, 10).unwrap(), RunPage::default());
}

#[test]
fn a_costly_filter_is_applied_in_smaller_parts() {
    let disk = disk(&(0..400).map(|uid| run(0, uid)).collect::<Vec<_>>());
    let none = Condition::ErrorType { negated: false, any: vec![Pattern::Prefix("nothing".into()); 1_000] };
    let filter = RunFilter { conditions: vec![none; 64], ..filter() };
    assert!(count(&*disk, 1, &filter, None, 10).unwrap().next.is_some());
    let mut merge = ListMerge::new(&[1], 1, &filter, None, 10);
    assert_eq!(merge.read_on(&*disk).unwrap(), None);
    assert_eq!((0..10).find_map(|_| merge.read_on(&*disk).unwrap()), Some(RunPage::default()));
}

/// Counts the keys that are read from a disk.
struct Counting<'a> {
    disk: &'a dyn Disk,
    keys: Cell<usize>,
    /// Keys that were read one by one.
    single: Cell<usize>,
}

impl<'a> Counting<'a> {
    fn new(disk: &'a dyn Disk) -> Self {
        Self { disk, keys: Cell::new(0), single: Cell::new(0) }
    }
}

impl Reader for Counting<'_> {
    fn read(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.keys.set(self.keys.get() + 1);
        self.single.set(self.single.get() + 1);
        self.disk.read(key)
    }

    fn visit(
        &self,
        range: &(Bytes, Bytes),
        mut visitor: impl FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, StoreError>,
    ) -> Result<(), StoreError> {
        self.disk.visit(range, |key, value| {
            self.keys.set(self.keys.get() + 1);
            visitor(key, value)
        })
    }
}

#[test]
fn a_page_costs_as_much_with_100_000_runs_as_with_100_and_a_search_finds_the_oldest() {
    const SHOWN: u128 = 50;
    let disk_of = |count: u128| {
        disk_with((0..count).map(move |uid| {
            let RunSummary { mut info, head } = run(uid as i64, uid);
            if uid == 0 {
                info.labels.insert("team".to_owned(), "payments".to_owned());
            }
            (ListIndex::List.key(1, "ns", head.started_at, info.uid), encode(&row_of(&info, &head), false))
        }))
    };
    let (small, large) = (disk_of(100), disk_of(100_000));
    let cost = |disk: &dyn Disk| {
        let reader = Counting::new(disk);
        let first = page(&reader, 1, &filter(), None, SHOWN as usize).unwrap();
        assert_eq!(first.runs.len(), SHOWN as usize);
        reader.keys.get()
    };
    assert_eq!(cost(&*small), cost(&*large));

    let team = Condition::Label { name: "team".into(), negated: false, any: vec![Pattern::Exact("payments".into())] };
    assert_eq!(all(&*large, &filter().and(team), SHOWN as usize), [0]);
}

#[test]
fn a_page_of_64_shards_reads_a_few_runs_of_each() {
    let row = |uid: u128| RunRow { uid: RunUid(uid), run_id: uid.to_string(), started_at: Timestamp(uid as i64), ..RunRow::default() };
    let rows: Vec<RunRow> = (0..4_000).map(|uid| RunRow { status: RunStatus::Running, ..row(uid) }).collect();
    let (disk, shards) = (in_shards(&rows, 64), Vec::from_iter(1..=64));
    let open = filter().and(Condition::Status { negated: false, any: [RunStatus::Running].into() });
    for filter in [filter(), open] {
        let reader = Counting::new(&*disk);
        let page = finish(ListMerge::new(&shards, 64, &filter, None, 50), &reader);
        assert!(page.runs.iter().map(|run| run.cursor.uid.0).eq((3_950..4_000).rev()));
        assert!(reader.keys.get() < 64 * 8, "{} keys", reader.keys.get());
    }
}

#[test]
fn many_open_runs_are_counted_with_few_reads_and_few_open_ones_without_reading_the_others() {
    const RUNS: u128 = 5_000;
    let cost = |is_open: fn(u128) -> bool| {
        let rows: Vec<RunRow> = (0..RUNS)
            .map(|uid| {
                let status = if is_open(uid) { RunStatus::Running } else { RunStatus::Succeeded };
                RunRow { uid: RunUid(uid), run_id: uid.to_string(), status, started_at: Timestamp(uid as i64), ..RunRow::default() }
            })
            .collect();
        let disk = listed(&rows);
        let reader = Counting::new(&*disk);
        let open = filter().and(Condition::Status { negated: false, any: [RunStatus::Running].into() });
        let counted = count(&reader, 1, &open, None, u64::MAX).unwrap();
        assert_eq!((counted.total(), counted.next), (rows.iter().filter(|row| !row.status.is_final()).count() as u64, None));
        (reader.single.get(), reader.keys.get())
    };
    let (single, _) = cost(|_| true);
    assert_eq!(single, 0, "the list is read in order");
    let (_, keys) = cost(|uid| uid.is_multiple_of(1_000));
    assert!(keys < 50, "{keys} keys for 5 open runs");
}

#[test]
fn an_entry_of_an_older_version_is_completed_from_the_state() {
    let RunSummary { info, head } = run(7, 15);
    let entry = log::RunListEntry { workflow: info.workflow.clone(), status: 1, ..log::RunListEntry::default() };
    let disk = disk_with([
        (info::key(1, info.uid), codec::encode_info_without_input(&info)),
        (head::key(1, info.uid), codec::encode_head(&head, HeadNotes::default())),
        (ListIndex::List.key(1, "ns", head.started_at, info.uid), entry.encode_to_vec().into()),
    ]);
    let with_label = |value: &str| Condition::Label { name: "third".into(), negated: false, any: vec![Pattern::Exact(value.into())] };
    assert_eq!(all(&*disk, &filter().and(with_label("true")), 5), [15]);
    assert_eq!(all(&*disk, &filter().and(with_label("false")), 5), [0u128; 0]);
}

#[test]
fn the_search_index_finds_rare_and_common_runs_without_reading_the_others() {
    const RUNS: u128 = 6_000;
    let row = |uid: u128| RunRow {
        uid: RunUid(uid),
        run_id: format!("{}-{uid}", if uid < 300 { "old" } else { "new" }),
        workflow: if uid == 9 { "rare" } else { "common" }.into(),
        parent: if uid == 11 { "old-1".into() } else { String::new() },
        labels: [("env".into(), "prod".into()), ("host".into(), format!("db-{uid}"))].into(),
        search: [("customer".into(), format!("c{}", uid % 2_000))].into(),
        started_at: Timestamp(uid as i64),
        ..RunRow::default()
    };
    let rows: Vec<RunRow> = (0..RUNS).map(row).collect();
    let disk = listed(&rows);
    let filters = [
        "id=old-7",
        "id=old-7*",
        "id=old-*",
        "id=new-*",
        "id=old-1*,old-12*,new-5999",
        "parent=old-1",
        "label.host=db-17",
        "label.env=prod",
        "label.env=prod workflow=rare",
        "label.env=prod workflow=common search.customer=c7",
        "label.env=prod id=old-* started<@100",
        "search.customer=c199*",
        "search.customer",
        "label.missing",
    ];
    for text in filters {
        let filter = crate::query::parse("ns", text, Timestamp(0)).unwrap();
        let expected: Vec<u128> = rows.iter().rev().filter(|row| filter.matches(row)).map(|row| row.uid.0).collect();
        assert_eq!(all(&*disk, &filter, 500), expected, "{text}");
        let reader = Counting::new(&*disk);
        assert_eq!(page(&reader, 1, &filter, None, 20).unwrap().runs.len(), expected.len().min(20), "{text}");
        assert!(reader.keys.get() < 700, "{text}: {} keys", reader.keys.get());
    }
}

#[test]
fn a_run_that_the_search_index_lacks_is_found_by_its_error() {
    let RunSummary { info, mut head } = run(7, 15);
    head.failure = Some(quorus_engine::Failure { kind: "Down".into(), message: "connection refused".into(), ..Default::default() });
    let disk = disk_with([
        (info::key(1, info.uid), codec::encode_info_without_input(&info)),
        (head::key(1, info.uid), codec::encode_head(&head, HeadNotes::default())),
        (ListIndex::List.key(1, "ns", head.started_at, info.uid), encode(&row_of(&info, &head), false)),
        (search::coverage_key(1), search::encode(search::Coverage::NewRuns)),
    ]);
    for text in ["refused", "id=run-1*", "label.third=true"] {
        assert_eq!(all(&*disk, &crate::query::parse("ns", text, Timestamp(0)).unwrap(), 5), [15], "{text}");
    }
}
