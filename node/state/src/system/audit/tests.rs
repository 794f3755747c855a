use std::sync::Arc;

use quorus_engine::{Principal, Timestamp};
use quorus_raft::disk::{Batch, Disk, Durability, MemoryDisk};

use super::*;
use crate::codec::golden;

const TIME: Timestamp = Timestamp(1_700_000_000_123);

fn at(index: u64, time: i64) -> AppliedAt {
    AppliedAt { index, time: Timestamp(time), format: Format::V3 }
}

fn delete(name: &str) -> SystemCommand {
    let principal = Principal { subject: "ada".into(), ..Principal::default() };
    SystemCommand::DeleteWorkflow { namespace: "default".into(), name: name.into(), principal }
}

fn origin() -> Origin {
    Origin { subject: "ada".into(), credential: "k1".into(), node_id: 2, ..Origin::default() }
}

fn hash(node_id: u64, number: u64) -> AuditHash {
    AuditHash { node_id, number, hash: Bytes::from_static(&[5; 32]), time_ms: 0 }
}

/// Applies changes, and returns the store that reads them.
fn applied(disk: &Arc<dyn Disk>, change: impl FnOnce(&mut Overlay<'_>)) -> SystemStore {
    let mut overlay = Overlay::new(&**disk);
    change(&mut overlay);
    let mut batch = Batch::new();
    overlay.write(&mut batch);
    disk.write(batch, Durability::Buffered).unwrap();
    SystemStore::open(disk.clone()).unwrap()
}

#[test]
fn records_and_rows_keep_their_bytes() {
    let noted = SystemCommand::NoteAuditHashes(vec![hash(2, 7)]);
    let bytes = noted.encode(TIME, Format::V1);
    golden::check("system_note_audit_hashes_v1", &bytes);
    assert_eq!(SystemCommand::decode(bytes).unwrap(), (TIME, noted));

    let source = crate::system::Source { origin: Some(origin()), call_try: None };
    let bytes = delete("deploy").encode_from(source.clone(), TIME, Format::V3);
    golden::check("system_delete_workflow_v3", &bytes);
    assert_eq!(SystemCommand::decode_with_source(bytes).unwrap(), (TIME, source, delete("deploy")));

    let change = StoredChange {
        time_ms: TIME.0,
        what: "DeleteWorkflow".into(),
        namespace: "default".into(),
        name: "deploy".into(),
        origin: Some(origin()),
        revision: 9,
        ..StoredChange::default()
    };
    golden::check("system_kept_change_v1", &change.encode_to_vec());
}

#[test]
fn changes_are_kept_with_who_made_them_until_they_are_old() {
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let store = applied(&disk, |overlay| {
        Change::of(&delete("a")).unwrap().keep(overlay, at(3, 1000), None).unwrap();
        Change::of(&delete("b")).unwrap().keep(overlay, at(4, 2000), Some(origin())).unwrap();
    });
    let kept = store.kept_changes(0, 10).unwrap();
    let shown = |(number, change): &(u64, StoredChange)| {
        let origin = change.origin.clone().unwrap();
        (*number, change.name.clone(), origin.subject, origin.credential)
    };
    let expected = [(1, "a", "ada", ""), (2, "b", "ada", "k1")].map(|(number, name, who, credential)| {
        let [name, who, credential] = [name, who, credential].map(str::to_owned);
        (number, name, who, credential)
    });
    assert_eq!(kept.iter().map(shown).collect::<Vec<_>>(), expected);
    assert_eq!(store.kept_changes(1, 10).unwrap().len(), 1);

    let store = applied(&disk, |overlay| {
        Change::of(&delete("c")).unwrap().keep(overlay, at(5, 1500 + KEPT_MS), None).unwrap();
    });
    let numbers: Vec<_> = store.kept_changes(0, 10).unwrap().into_iter().map(|(number, _)| number).collect();
    assert_eq!(numbers, [2, 3], "only the first one is older than 400 days");
}

#[test]
fn changes_of_access_are_kept_with_what_they_allow() {
    use log::access_entry::Entry;

    let key = log::ApiKey { owner: "ci".into(), roles: vec!["cluster-admin".into()], expires_ms: 86_400_000, ..log::ApiKey::default() };
    let grant =
        quorus_proto::v1::AccessGrant { who: vec!["corp:ada".into()], roles: vec!["author".into()], namespaces: vec!["shop".into()] };
    let spec = Some(quorus_proto::v1::AccessSpec { grants: vec![grant], issuer: None });
    let grants = quorus_proto::v1::Access { spec, ..Default::default() }.encode_to_vec();
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let store = applied(&disk, |overlay| {
        for (format, name, entry) in [
            (Format::V3, "key/old", Some(Entry::Key(key.clone()))),
            (Format::V4, "key/new", Some(Entry::Key(key.clone()))),
            (Format::V4, "key/old", None),
            (Format::V4, "access/authors", Some(Entry::Access(grants.into()))),
        ] {
            let at = AppliedAt { format, ..at(1, 1000) };
            let entry = entry.map(|entry| log::AccessEntry { entry: Some(entry) });
            let change = log::ChangeAccess { name: name.into(), entry, principal: None };
            let command = SystemCommand::ChangeAccess(change.clone());
            let kept = Change::of(&command).unwrap().with_details(&command, overlay, at).unwrap();
            access::change(overlay, at, change).unwrap();
            kept.keep(overlay, at, None).unwrap();
        }
    });
    let shown = |(_, change): &(u64, StoredChange)| change.details.iter().map(|(name, text)| format!("{name}={text} ")).collect::<String>();
    let of_key = format!("expires_at={} namespaces=* owner=ci roles=cluster-admin ", Timestamp(86_400_000));
    let kept: Vec<_> = store.kept_changes(0, 10).unwrap().iter().map(shown).collect();
    assert_eq!(kept, ["", of_key.as_str(), of_key.as_str(), "grants=corp:ada: author in shop "]);
}

#[test]
fn what_a_pause_or_the_cluster_itself_does_is_not_kept() {
    for command in [
        SystemCommand::CommitMark(1),
        SystemCommand::ChangeMembers(MembersChange::PlaceShards),
        SystemCommand::ChangeSchedule(Box::new(log::ChangeSchedule {
            change: Some(change_schedule::Change::Pause(log::PauseSchedule::default())),
            ..log::ChangeSchedule::default()
        })),
    ] {
        assert_eq!(Change::of(&command), None, "{command:?}");
    }
}

#[test]
fn the_first_hash_of_an_hour_and_the_last_one_are_kept() {
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let store = applied(&disk, |overlay| {
        let noted =
            [(0, 7), (1, 7), (2, 8), (3, 9)].map(|(time, number)| note_hashes(overlay, at(1, time), vec![hash(2, number)]).unwrap());
        assert_eq!(noted, [true, false, true, true]);
        assert!(note_hashes(overlay, at(2, HOUR_MS), vec![hash(2, 12), hash(3, 1)]).unwrap());
        assert!(!note_hashes(overlay, AppliedAt { format: Format::V2, ..at(3, 0) }, vec![hash(2, 13)]).unwrap());
    });
    let (first, more) = store.audit_hashes(None, 2).unwrap();
    assert_eq!(first.iter().map(|hash| hash.number).collect::<Vec<_>>(), [7, 12]);
    let (rest, end) = store.audit_hashes(more, 2).unwrap();
    assert_eq!(rest.iter().map(|hash| (hash.node_id, hash.number)).collect::<Vec<_>>(), [(3, 1), (2, 12), (3, 1)]);
    assert_eq!(end, None);

    let store = applied(&disk, |overlay| {
        assert!(note_hashes(overlay, at(4, HOUR_MS + KEPT_MS), vec![hash(2, 90)]).unwrap());
    });
    let (kept, _) = store.audit_hashes(None, 10).unwrap();
    assert_eq!(kept.iter().map(|hash| hash.number).collect::<Vec<_>>(), [12, 1, 90, 90, 1], "the first hour is too old");
}
