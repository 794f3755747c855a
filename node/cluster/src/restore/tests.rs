//! Restores archives that are written record by record.

use quorus_engine::{Event, EventKind, Millis, RunInfo, RunUid, Timestamp, Token, WorkerId};
use quorus_node_base::{causes::with_causes, clock::SystemClock};
use quorus_node_state::{
    archive::{
        Archive, ClusterFile, CopyFile, CopyName, LogName, Mark, OriginName, PartFile,
        files::{encode_json, encode_log, hex},
    },
    codec,
    formats::Format,
    store::ShardStore,
    system::{ClusterInfo, NodeInfo, SYSTEM_GROUP, SystemCommand, SystemStore},
};
use quorus_proto::log::{BackupSettings, OpenEpoch, Record, RunBatch, SetBackup};
use quorus_raft::{Entry, disk::MemoryDisk};
use sha2::{Digest, Sha256};

use super::*;
use crate::bootstrap::first_cluster;

mod protected;

/// Writes an empty backup copy of a group, and its records from index 1 on. `mark` is the highest one in them.
pub(super) async fn write(archive: &Archive, group: GroupId, records: Vec<Bytes>, mark: Mark) {
    let copy = CopyName { index: 0, mark: 0, shard_count: 1 };
    let rows = Bytes::new();
    let parts = vec![PartFile::of(&rows)];
    let done = CopyFile { term: 1, index: 0, mark: 0, time_ms: 1, parts, rows_sha256: hex(&Sha256::digest(&rows)) };
    archive.create(&copy.part(group, 0), rows).await.unwrap();
    archive.create(&copy.done(group), encode_json(&done)).await.unwrap();
    let name = LogName { first: 1, last: records.len() as u64, mark, shard_count: 1 };
    let entries: Vec<Entry> = (1..).zip(records).map(|(index, record)| Entry { index, term: 2, record }).collect();
    archive.create(&name.path(group), encode_log(&entries)).await.unwrap();
}

/// A record that starts a run, whose only step is leased at once.
fn started(uid: u128, run_id: &str, mark: Mark) -> Bytes {
    let info = RunInfo { namespace: "default".to_owned(), run_id: run_id.to_owned(), uid: RunUid(uid), ..RunInfo::default() };
    let leased = EventKind::StepLeased {
        step: "s".into(),
        route: None,
        attempt: 1,
        token: Token(2),
        worker: WorkerId { name: "w".into(), incarnation: "i".into() },
        queue: "default".into(),
        priority: 3,
        lease: Millis(40_000),
        input: None,
        step_deadline: None,
        attempt_deadline: None,
    };
    let events = [EventKind::RunStarted(Box::new(info)), leased];
    let batch = RunBatch {
        namespace: "default".to_owned(),
        run_id: run_id.to_owned(),
        run_uid: Bytes::copy_from_slice(&RunUid(uid).to_bytes()),
        events: events.into_iter().map(|kind| codec::encode_event(&Event { time: Timestamp(5), kind })).collect(),
        ..RunBatch::default()
    };
    codec::encode_record(&Record { term: 2, batches: vec![batch], mark, ..Record::default() }, Format::V3)
}

/// The backup of a cluster with one shard and the marks 1000 and 2000. A run was started before the first
/// one, and another one between them.
async fn backup(archive: &Archive) {
    let nodes = [1, 2, 3].map(|node| (node, NodeInfo::default()));
    let cluster = ClusterInfo { format: Format::V4, ..first_cluster("old", nodes.into(), 1, 3) };
    let settings = Some(BackupSettings { to: archive.url().to_owned(), copy_every_ms: 1, keep_ms: 1 });
    let commands = [
        SystemCommand::RegisterCluster(cluster),
        SystemCommand::SetBackup(SetBackup { settings, principal: None }),
        SystemCommand::CommitMark(1_000),
        SystemCommand::CommitMark(2_000),
    ];
    let records = commands.iter().map(|command| command.encode(Timestamp(5), Format::V3)).collect();
    write(archive, SYSTEM_GROUP, records, 2_000).await;
    let epoch = Record { term: 2, open_epoch: Some(OpenEpoch { node_id: 1, ..OpenEpoch::default() }), ..Record::default() };
    let last = Record { term: 2, mark: 2_000, ..Record::default() };
    let [epoch, last] = [epoch, last].map(|record| codec::encode_record(&record, Format::V3));
    write(archive, 1, vec![epoch, started(1, "first", 0), started(2, "second", 1_000), last], 2_000).await;
    archive.begin(ClusterFile { cluster_id: "old".to_owned(), format: 3, shards: 1, began: 1 }).await.unwrap();
}

async fn restore(disk: &Arc<dyn Disk>, url: &str, at: Option<i64>) -> Result<(), RestoreError> {
    let restore = Restore { url: url.to_owned(), at: at.map(Timestamp), rehearsal: false, root_key: None };
    let config = Config { restore: Some(restore), ..Config::alone(1, "") };
    into_new_folder(disk, &SystemClock, &Trust::default(), &Storages::default(), &config, &Readiness::default()).await
}

#[tokio::test]
async fn a_new_folder_gets_the_cluster_as_it_was_at_the_mark() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("file://{}", folder.path().display());
    let archive = Archive::open(&url).unwrap();
    backup(&archive).await;
    for (at, runs) in [(Some(1_500), [true, false]), (None, [true, true])] {
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
        let verified = verify(&archive, at.map(Timestamp), &(Arc::new(MemoryDisk::new()) as Arc<dyn Disk>), &|_| {}).await.unwrap();
        restore(&disk, &url, at).await.unwrap();
        let system = SystemStore::open(disk.clone()).unwrap();
        let cluster = system.cluster().unwrap();
        let identity = Identity::stored(&*disk).unwrap().unwrap();
        assert_eq!(identity.cluster_id.as_ref(), Some(&cluster.cluster_id));
        assert!(cluster.cluster_id != "old" && cluster.era == 1 && cluster.held.is_some(), "{cluster:?}");
        assert_eq!((cluster.format, cluster.restores), (Format::OLDEST_SERVED, 1), "the old format would not count the restore");
        assert_eq!(system.backup(), None, "the archive belongs to the old cluster");
        let store = ShardStore::new(disk.clone(), 1);
        assert_eq!(["first", "second"].map(|run| store.current_uid("default", run).unwrap().is_some()), runs);
        let report = system.restore_report().unwrap().unwrap();
        assert_eq!(report.leased_count, runs.iter().filter(|run| **run).count() as u64);
        assert_eq!(report.leased[0].run_id, "first");
        assert_eq!((report.open_run_counts["default"], report.open_runs.len() as u64), (report.leased_count, report.leased_count));
        assert!(report.open_runs.iter().any(|run| run.run_id == "first") && report.warnings.is_empty(), "{report:?}");
        assert_eq!((verified.mark, verified.groups.len()), (report.mark, 1), "the check takes the same mark");

        restore(&disk, "file:///no/such/folder", None).await.unwrap();
        assert_eq!(Identity::stored(&*disk).unwrap(), Some(identity), "a folder in use stays as it is");
    }
    assert!(archive.find(layout::SUPERSEDED).await.unwrap().is_some());
}

#[tokio::test]
async fn a_group_that_has_no_copy_since_its_split_is_restored_from_the_files_of_its_parent() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("file://{}", folder.path().display());
    let archive = Archive::open(&url).unwrap();
    let cluster = ClusterInfo { format: Format::V4, ..first_cluster("old", [(1, NodeInfo::default())].into(), 2, 1) };
    let commands = [SystemCommand::RegisterCluster(cluster), SystemCommand::CommitMark(1_000), SystemCommand::CommitMark(2_000)];
    write(&archive, SYSTEM_GROUP, commands.iter().map(|command| command.encode(Timestamp(5), Format::V4)).collect(), 2_000).await;
    archive.begin(ClusterFile { cluster_id: "old".to_owned(), format: 4, shards: 2, began: 1 }).await.unwrap();

    let copy = CopyName { index: 0, mark: 0, shard_count: 2 };
    let done = CopyFile { term: 1, index: 0, mark: 0, time_ms: 1, parts: Vec::new(), rows_sha256: hex(&Sha256::digest([])) };
    archive.create(&copy.done(1), encode_json(&done)).await.unwrap();
    let log = async |group, name: LogName, records: Vec<Bytes>| {
        let entries: Vec<Entry> = (name.first..).zip(records).map(|(index, record)| Entry { index, term: 2, record }).collect();
        archive.create(&name.path(group), encode_log(&entries)).await.unwrap();
    };
    let encode = |record: Record| codec::encode_record(&Record { term: 2, ..record }, Format::V4);
    let epoch = |shard_offset| {
        encode(Record { shard_offset, open_epoch: Some(OpenEpoch { node_id: 1, ..OpenEpoch::default() }), ..Record::default() })
    };
    let of_second_shard = encode(Record { shard_offset: 1, ..codec::decode_record(started(2, "before", 0)).unwrap() });
    // The split has the index 5.
    log(1, LogName { first: 1, last: 5, mark: 0, shard_count: 2 }, vec![epoch(0), epoch(1), started(1, "stays", 0), of_second_shard]).await;
    let (after, last) = (LogName { first: 6, last: 7, mark: 2_000, shard_count: 1 }, encode(Record { mark: 2_000, ..Record::default() }));
    log(1, after, vec![epoch(0), last.clone()]).await;
    log(2, after, vec![started(3, "after", 1_000), last]).await;

    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    restore(&disk, &url, None).await.unwrap_err();
    archive.create(&OriginName { parent: 1, index: 5, shard_count: 1 }.path(2), Bytes::new()).await.unwrap();
    for (at, has_later_run) in [(1_000, false), (2_000, true)] {
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
        restore(&disk, &url, Some(at)).await.unwrap();
        let has = |shard| {
            ["stays", "before", "after"].map(|run| ShardStore::new(disk.clone(), shard).current_uid("default", run).unwrap().is_some())
        };
        assert_eq!([has(1), has(2)], [[true, false, false], [false, true, has_later_run]], "{at}");
    }
}

#[tokio::test]
async fn nothing_is_written_if_something_is_missing() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("file://{}", folder.path().display());
    let archive = Archive::open(&url).unwrap();
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    assert!(matches!(restore(&disk, &url, None).await, Err(RestoreError::NoBackup(_))));
    backup(&archive).await;
    let error = with_causes(&restore(&disk, &url, Some(9_000)).await.unwrap_err());
    assert!(error.contains("to 1970-01-01T00:00:02Z"), "it says what is possible: {error}");
    let log = LogName { first: 1, last: 4, mark: 2_000, shard_count: 1 };
    std::fs::write(folder.path().join(log.path(1)), b"torn").unwrap();
    assert!(matches!(restore(&disk, &url, None).await, Err(RestoreError::Archive(ArchiveError::Damaged { .. }))));
    assert!(identity::is_empty(&*disk).unwrap());
    assert_eq!(archive.find(layout::SUPERSEDED).await.unwrap(), None);
}

#[tokio::test]
async fn both_ends_of_the_listed_times_can_be_restored() {
    let folder = tempfile::tempdir().unwrap();
    let archive = Archive::open(&format!("file://{}", folder.path().display())).unwrap();
    backup(&archive).await;
    let listed = layout::shown(&layout::by_group(1, &archive.list("", None).await.unwrap()));
    assert_eq!(listed.len(), 1);
    for mark in [listed[0].first, listed[0].last] {
        // The command line prints whole seconds, and JSON has the milliseconds.
        for text in [format!("1970-01-01 00:00:{:02}Z", mark / 1_000), rfc3339(time_of(mark))] {
            let at = quorus_node_base::config::value::time(&text).unwrap();
            let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
            assert_eq!(verify(&archive, at, &disk, &|_| {}).await.unwrap().mark, mark, "{text}");
        }
    }
}

#[tokio::test]
async fn missing_records_are_not_lost_without_notice() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("file://{}", folder.path().display());
    let archive = Archive::open(&url).unwrap();
    backup(&archive).await;
    let later = LogName { first: 6, last: 7, mark: 3_000, shard_count: 1 };
    archive.create(&later.path(1), encode_log(&[])).await.unwrap();
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let error = restore(&disk, &url, None).await.unwrap_err();
    assert!(matches!(error, RestoreError::Gap { group: 1, first: 5, last: 5, .. }), "{error:?}");
    assert!(error.to_string().contains("1970-01-01T00:00:02Z is the latest time"), "{error}");
    restore(&disk, &url, Some(2_000)).await.unwrap();
}

#[tokio::test]
async fn an_interrupted_restore_begins_anew_and_is_no_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("file://{}", folder.path().display());
    backup(&Archive::open(&url).unwrap()).await;
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let mut batch = Batch::new();
    batch.put(Table::Meta, identity::key(RESTORING), url.clone());
    batch.put(Table::State, vec![0, 0, 0, 1, 0], "left over");
    disk.write(batch, Durability::Synced).unwrap();
    let started =
        into_new_folder(&disk, &SystemClock, &Trust::default(), &Storages::default(), &Config::alone(1, ""), &Readiness::default()).await;
    assert!(matches!(started, Err(RestoreError::Interrupted(_))));
    restore(&disk, &url, None).await.unwrap();
    assert!(Identity::stored(&*disk).unwrap().is_some());
    assert_eq!(disk.get(Table::State, &[0, 0, 0, 1, 0]).unwrap(), None);
}
