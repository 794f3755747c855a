use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use prost::Message as _;
use quorus_engine::{Principal, Timestamp};
use quorus_raft::{
    Entry, StateMachine,
    disk::{Batch, Disk, Durability, MemoryDisk},
};

use super::*;
use crate::{
    codec::{CodecError, golden, released},
    formats::Format,
    replica::state_digest,
    store::StoreError,
};

/// A replica of group 0 on a disk in memory.
struct Group {
    disk: Arc<dyn Disk>,
    store: SystemStore,
    replica: SystemReplica,
    index: u64,
}

impl Group {
    fn new() -> Self {
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
        let store = SystemStore::open(disk.clone()).unwrap();
        Self { disk, replica: SystemReplica::new(store.clone()), store, index: 0 }
    }

    fn apply(&mut self, commands: &[SystemCommand]) -> Vec<SystemAnswer> {
        let entries: Vec<_> = commands
            .iter()
            .map(|command| {
                self.index += 1;
                Entry { index: self.index, term: 1, record: command.encode(Timestamp(1000 + self.index as i64), self.store.format()) }
            })
            .collect();
        let mut batch = Batch::new();
        let answers = self.replica.apply(&entries, &mut batch).unwrap();
        self.disk.write(batch.clone(), Durability::Buffered).unwrap();
        self.replica.applied(self.index);
        if self.store.format() == Format::V1 {
            // Some tests apply commands that only newer formats have. Their records begin with 0.
            let of_format_1 = entries.iter().filter(|entry| entry.record.first() != Some(&0));
            of_format_1.for_each(|entry| released::reads_system_record(&entry.record));
            released::reads_rows(&batch);
        }
        answers.into_iter().map(|bytes| SystemAnswer::decode(bytes).unwrap()).collect()
    }

    fn apply_workflow(&mut self, name: &str, content: &'static str) -> WorkflowApplied {
        match self.apply(&[apply(name, content)]).remove(0) {
            SystemAnswer::WorkflowApplied(applied) => applied,
            other => panic!("{other:?}"),
        }
    }
}

fn principal() -> Principal {
    Principal { subject: "ada".into(), ..Principal::default() }
}

fn apply(name: &str, content: &'static str) -> SystemCommand {
    let mut digest = [0; 32];
    digest[..content.len()].copy_from_slice(content.as_bytes());
    SystemCommand::ApplyWorkflow {
        namespace: "default".into(),
        name: name.into(),
        workflow: Bytes::from_static(content.as_bytes()),
        digest,
        principal: principal(),
        keep_latest: false,
    }
}

fn delete(name: &str) -> SystemCommand {
    SystemCommand::DeleteWorkflow { namespace: "default".into(), name: name.into(), principal: principal() }
}

fn cluster(id: &str) -> ClusterInfo {
    let node =
        |number: u64| NodeInfo { address: format!("10.0.0.{number}:7401"), incarnation: format!("inc-{number}"), ..NodeInfo::default() };
    let replicas = |nodes: [u64; 3]| nodes.map(|node| (node + 10, ReplicaInfo { node, ..ReplicaInfo::default() })).into();
    ClusterInfo {
        cluster_id: id.into(),
        nodes: [1, 2, 3].map(|number| (number, node(number))).into(),
        shard_count: 2,
        replication_factor: 3,
        placements: BTreeMap::from([0, 1, 2].map(|shard| (shard, PlacementInfo { epoch: 1, replicas: replicas([1, 2, 3]) }))),
        allow_unverified_approvals: true,
        ..ClusterInfo::default()
    }
}

fn update(node: u64, address: &str, incarnation: &str) -> SystemCommand {
    SystemCommand::UpdateNodeAddress { node, address: address.into(), incarnation: incarnation.into() }
}

#[test]
fn the_same_content_makes_no_new_version() {
    let mut group = Group::new();
    let first = group.apply_workflow("deploy", "a");
    assert_eq!((first.version, first.changed, first.revision), (1, true, 1));
    let again = group.apply_workflow("deploy", "a");
    assert_eq!(again, WorkflowApplied { changed: false, ..first });
    let second = group.apply_workflow("deploy", "b");
    assert_eq!((second.version, second.changed, second.revision), (2, true, 3));
    // Only the latest version is compared, so older content makes a new version.
    assert_eq!(group.apply_workflow("deploy", "a").version, 3);

    let latest = group.store.workflow("default", "deploy", 0).unwrap().unwrap();
    assert_eq!((latest.version, latest.workflow.as_ref(), latest.applied_by), (3, &b"a"[..], principal()));
    assert_eq!(group.store.workflow("default", "deploy", 2).unwrap().unwrap().workflow.as_ref(), b"b");
    assert_eq!(group.store.workflow("default", "deploy", 9).unwrap(), None);
    assert_eq!(group.store.workflow("other", "deploy", 0).unwrap(), None);
}

#[test]
fn version_numbers_never_come_back_after_a_deletion() {
    let mut group = Group::new();
    group.apply(&[apply("deploy", "a"), apply("deploy", "b"), delete("deploy"), delete("deploy"), delete("never-there")]);
    assert_eq!(group.store.workflow("default", "deploy", 0).unwrap(), None);
    assert_eq!(group.store.workflow("default", "deploy", 1).unwrap(), None);
    // Even the content of the last version before the deletion makes a new version.
    assert_eq!(
        group.apply_workflow("deploy", "b"),
        WorkflowApplied { version: 3, changed: true, revision: 6, applied_at: Timestamp(1006), applied_by: principal() }
    );
    assert_eq!(group.store.workflow("default", "deploy", 2).unwrap(), None);
}

#[test]
fn a_deletion_says_whether_there_was_something() {
    let mut group = Group::new();
    let answers = group.apply(&[delete("deploy"), apply("deploy", "a"), delete("deploy"), delete("deploy")]);
    let existed: Vec<_> = answers
        .iter()
        .filter_map(|answer| match answer {
            SystemAnswer::WorkflowDeleted { existed, revision } => Some((*existed, *revision)),
            _ => None,
        })
        .collect();
    assert_eq!(existed, [(false, 1), (true, 3), (false, 4)]);
}

#[test]
fn pages_together_are_all_workflows_that_exist() {
    let mut group = Group::new();
    for name in ["d", "a", "c", "b", "e"] {
        group.apply(&[apply(name, "1"), apply(name, "2")]);
    }
    group.apply(&[delete("c")]);
    for limit in 1..6 {
        let mut names = Vec::new();
        let mut after: Option<String> = None;
        loop {
            let page = group.store.list_workflows("default", after.as_deref(), limit).unwrap();
            assert!(page.workflows.iter().all(|workflow| workflow.version == 2));
            names.extend(page.workflows.into_iter().map(|workflow| workflow.name));
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        assert_eq!(names, ["a", "b", "d", "e"], "limit {limit}");
    }
    assert_eq!(group.store.list_workflows("other", None, 10).unwrap(), WorkflowPage::default());
}

#[test]
fn the_first_cluster_wins() {
    let mut group = Group::new();
    assert_eq!(group.store.cluster(), None);
    let answers = group.apply(&[SystemCommand::RegisterCluster(cluster("one")), SystemCommand::RegisterCluster(cluster("two"))]);
    let registered = |changed| SystemAnswer::ClusterRegistered { cluster_id: "one".into(), changed };
    assert_eq!(answers, [registered(true), registered(false)]);
    assert_eq!(group.store.cluster().as_deref(), Some(&cluster("one")));
    assert_eq!(group.store.cluster().unwrap().replica_on(1, 2), Some((12, ReplicaInfo { node: 2, ..ReplicaInfo::default() })));
}

#[test]
fn a_node_may_move_but_not_with_another_data_folder() {
    let mut group = Group::new();
    let verdicts = |group: &mut Group, commands: &[SystemCommand]| -> Vec<AddressVerdict> {
        group
            .apply(commands)
            .into_iter()
            .map(|answer| match answer {
                SystemAnswer::NodeAddress(verdict) => verdict,
                other => panic!("{other:?}"),
            })
            .collect()
    };
    assert_eq!(verdicts(&mut group, &[update(1, "there:1", "inc-1")]), [AddressVerdict::UnknownNode]);
    group.apply(&[SystemCommand::RegisterCluster(cluster("one"))]);
    assert_eq!(
        verdicts(
            &mut group,
            &[update(1, "there:1", "inc-1"), update(1, "there:1", "inc-1"), update(2, "there:2", "wiped"), update(9, "there:9", "inc-9"),]
        ),
        [AddressVerdict::Updated, AddressVerdict::Unchanged, AddressVerdict::OtherIncarnation, AddressVerdict::UnknownNode]
    );
    let cluster = group.store.cluster().unwrap();
    assert_eq!((cluster.nodes[&1].address.as_str(), cluster.nodes[&2].address.as_str()), ("there:1", "10.0.0.2:7401"));
}

#[test]
fn grouping_of_entries_changes_nothing() {
    let commands = [
        apply("a", "1"),
        SystemCommand::RegisterCluster(cluster("one")),
        apply("a", "1"),
        apply("b", "1"),
        delete("a"),
        update(3, "there:3", "inc-3"),
        apply("a", "2"),
        apply("a", "1"),
    ];
    let mut one_by_one = Group::new();
    let answers: Vec<_> = commands.iter().flat_map(|command| one_by_one.apply(std::slice::from_ref(command))).collect();
    for size in 2..=commands.len() {
        let mut grouped = Group::new();
        let grouped_answers: Vec<_> = commands.chunks(size).flat_map(|chunk| grouped.apply(chunk)).collect();
        assert_eq!(grouped_answers, answers);
        assert_eq!(state_digest(&*grouped.disk, 0).unwrap(), state_digest(&*one_by_one.disk, 0).unwrap());
        assert_eq!(grouped.store.view(), one_by_one.store.view());
    }
}

#[test]
fn what_is_in_memory_survives_a_restart_and_follows_a_snapshot() {
    let mut group = Group::new();
    let mut watch = group.store.subscribe();
    group.apply(&[SystemCommand::RegisterCluster(cluster("one")), apply("a", "1")]);
    assert!(watch.has_changed().unwrap());
    assert_eq!(watch.borrow_and_update().revision, 2);

    let reopened = SystemStore::open(group.disk.clone()).unwrap();
    assert_eq!(reopened.view(), group.store.view());

    let other: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let store = SystemStore::open(other.clone()).unwrap();
    let mut replica = SystemReplica::new(store.clone());
    crate::store::testing::copy_group(&*group.disk, &*other, SYSTEM_GROUP);
    replica.restored().unwrap();
    assert_eq!(store.view(), group.store.view());
}

#[test]
fn a_command_from_the_future_stops_the_replica_and_changes_nothing() {
    let mut group = Group::new();
    let mut batch = Batch::new();
    // Field 99 is a member of the oneof that this version does not know.
    let entry = Entry { index: 1, term: 1, record: Bytes::from_static(&[0x9a, 0x06, 0x00]) };
    assert!(group.replica.apply(&[entry], &mut batch).is_err());
    assert!(batch.is_empty());
}

#[test]
fn commands_and_state_keep_their_bytes() {
    let time = Timestamp(1_700_000_000_123);
    for (name, command) in [
        ("system_apply_workflow_v1", apply("deploy", "content")),
        ("system_delete_workflow_v1", delete("deploy")),
        ("system_register_cluster_v1", SystemCommand::RegisterCluster(cluster("one"))),
        ("system_update_node_address_v1", update(1, "there:1", "inc-1")),
    ] {
        let bytes = command.encode(time, Format::V1);
        golden::check(name, &bytes);
        assert_eq!(SystemCommand::decode(bytes).unwrap(), (time, command));
    }
    golden::check("system_cluster_v1", &cluster::encoding::encode_cluster(&cluster("one")));
    let version = WorkflowVersion {
        namespace: String::new(),
        name: String::new(),
        version: 3,
        workflow: Bytes::from_static(b"content"),
        digest: [7; 32],
        applied_at: time,
        applied_by: principal(),
        revision: 9,
        reason: String::new(),
    };
    golden::check("system_workflow_version_v1", &workflow::encode_version(&version));
    golden::check("system_workflow_version_v4", &workflow::encode_version(&WorkflowVersion { reason: "commit 1".into(), ..version }));
    let name = workflow::WorkflowName { latest_version: 3, latest_digest: Some([7; 32]), first_version: 2 };
    golden::check("system_workflow_name_v1", &workflow::encode_name(&name));
}

#[test]
fn versions_are_listed_newest_first_in_pages() {
    let mut group = Group::new();
    for content in ["one", "two", "three"] {
        group.apply_workflow("deploy", content);
    }
    let numbers = |page: &VersionPage| page.versions.iter().map(|version| version.version).collect::<Vec<_>>();
    let first = group.store.list_versions("default", "deploy", 0, 2).unwrap();
    assert_eq!((numbers(&first), first.next), (vec![3, 2], Some(2)));
    let second = group.store.list_versions("default", "deploy", 2, 2).unwrap();
    assert_eq!((numbers(&second), second.next), (vec![1], None));
    assert_eq!(group.store.list_versions("default", "other", 0, 2).unwrap(), VersionPage::default());
    group.apply(&[delete("deploy")]);
    assert_eq!(group.store.list_versions("default", "deploy", 0, 2).unwrap(), VersionPage::default(), "deleted");
    group.apply_workflow("deploy", "four");
    let reborn = group.store.list_versions("default", "deploy", 0, 9).unwrap();
    assert_eq!((numbers(&reborn), reborn.next), (vec![4], None), "numbers go on, what was deleted stays so");
}

#[test]
fn what_is_said_about_a_secret_is_known_until_it_is_forgotten() {
    use prost::Message as _;
    use quorus_proto::{
        log::{self, ChangeSecret},
        v1,
    };
    let mut group = Group::new();
    let spec = v1::SecretSpec { namespaces: vec!["payments".into()], ..v1::SecretSpec::default() };
    let change = |spec: Option<v1::SecretSpec>| {
        SystemCommand::ChangeSecret(ChangeSecret {
            name: "token".into(),
            secret: spec.map(|spec| v1::Secret { spec: Some(spec), ..v1::Secret::default() }.encode_to_vec().into()),
            principal: Some(log::Principal { subject: "ada".into(), ..log::Principal::default() }),
        })
    };
    golden::check("system_change_secret_v1", &change(Some(spec.clone())).encode(Timestamp(1_700_000_000_123), Format::V1));
    let changed = |answer: &SystemAnswer| matches!(answer, SystemAnswer::Secret(secret) if secret.changed);
    let answers = group.apply(&[change(None), change(Some(spec.clone())), change(Some(spec.clone()))]);
    assert_eq!(answers.iter().map(changed).collect::<Vec<_>>(), [false, true, false]);
    let stored = group.store.secrets()["token"].clone();
    assert_eq!((stored.secret.spec, stored.changed_at), (Some(spec), Timestamp(1002)));
    assert_eq!(SystemStore::open(group.disk.clone()).unwrap().secrets(), group.store.secrets(), "a node that starts reads the same");
    assert!(changed(&group.apply(&[change(None)])[0]));
    assert!(group.store.secrets().is_empty());
}

fn activate(format: u32) -> SystemCommand {
    SystemCommand::ActivateFormat(Format::from_number(format))
}

fn approvals(allow: bool) -> SystemCommand {
    SystemCommand::SetUnverifiedApprovals { allow, principal: principal(), reason: "nobody vouches here".into() }
}

#[test]
fn formats_only_go_up() {
    let mut group = Group::new();
    assert_eq!(group.apply(&[activate(2)]), [SystemAnswer::ClusterChanged { changed: false }], "there is no cluster yet");
    group.apply(&[SystemCommand::RegisterCluster(cluster("one"))]);
    assert_eq!(group.store.format(), Format::V1);
    let changed = |answers: Vec<SystemAnswer>| -> Vec<bool> {
        answers.iter().map(|answer| matches!(answer, SystemAnswer::ClusterChanged { changed: true })).collect()
    };
    assert_eq!(changed(group.apply(&[activate(1), activate(2), activate(2), activate(1)])), [false, true, false, false]);
    assert_eq!(group.store.format(), Format::V2);
    let reopened = SystemStore::open(group.disk.clone()).unwrap();
    assert_eq!((reopened.format(), reopened.cluster()), (Format::V2, group.store.cluster()), "a node that starts reads the same");
}

#[test]
fn unverified_approvals_can_be_changed_from_format_2_on() {
    let mut group = Group::new();
    group.apply(&[SystemCommand::RegisterCluster(cluster("one"))]);
    let before = group.store.cluster();
    assert_eq!(group.apply(&[approvals(false)]), [SystemAnswer::ClusterChanged { changed: false }]);
    assert_eq!(group.store.cluster(), before, "format 1 has no place for who changed it");
    // The active format at the position of the command counts, also within one apply call.
    let answers = group.apply(&[activate(2), approvals(false), approvals(false)]);
    assert_eq!(answers, [true, true, false].map(|changed| SystemAnswer::ClusterChanged { changed }));
    assert!(!group.store.allows_unverified_approvals());
    let switch = Switch { since: Timestamp(1004), by: principal(), reason: "nobody vouches here".into() };
    assert_eq!(group.store.cluster().unwrap().approvals_changed, Some(switch));
}

#[test]
fn a_program_of_the_first_release_stops_at_format_2() {
    use prost::Message as _;
    use quorus_proto::log;
    // The decoders of the first release get the bytes as they are. The record stops the replica of
    // such a program, and the row keeps the program from starting.
    for record in [activate(2), approvals(true), SystemCommand::RegisterCluster(ClusterInfo { format: Format::V2, ..cluster("one") })] {
        assert!(log::SystemRecord::decode(record.encode(Timestamp(1), Format::V1)).is_err(), "{record:?}");
    }
    let row = |format| cluster::encoding::encode_cluster(&ClusterInfo { format, ..cluster("one") });
    assert!(log::Cluster::decode(row(Format::V1)).is_ok());
    assert!(log::Cluster::decode(row(Format::V2)).is_err());
}

#[test]
fn a_newer_format_is_not_touched() {
    let newer = CodecError::NewerFormat { format: Format::from_number(99) };
    let mut group = Group::new();
    let mut batch = Batch::new();
    let entry = Entry { index: 1, term: 1, record: Bytes::from_static(&[0, 99, 0x08, 0x01]) };
    assert!(group.replica.apply(&[entry], &mut batch).is_err());
    assert!(batch.is_empty());
    let met = futures::FutureExt::now_or_never(group.store.meets_newer_format());
    assert_eq!(met, Some(newer.clone()), "the node hears of it, and stops");

    let disk = crate::store::testing::disk_with([(cluster::key(), Bytes::from_static(&[0, 99]))]);
    assert!(matches!(SystemStore::open(disk), Err(StoreError::Codec(error)) if error == newer));
}

#[test]
fn format_3_keeps_its_bytes() {
    let time = Timestamp(1_700_000_000_123);
    let mut third = ClusterInfo { format: Format::V3, last_node: 4, last_replica: 60, nodes_awaited: 5, ..cluster("one") };
    let changed = Some(Switch { since: time, by: principal(), reason: "why".into() });
    let node = third.nodes.get_mut(&2).unwrap();
    (node.state, node.changed) = (NodeState::Drained { boot_id: 7 }, changed);
    third.placements.get_mut(&1).unwrap().replicas.insert(60, ReplicaInfo { node: 4, learner: true, leaving: true });
    golden::check("system_cluster_v3", &cluster::encoding::encode_cluster(&third));
    assert_eq!(cluster::encoding::decode_cluster(cluster::encoding::encode_cluster(&third)).unwrap(), third);

    let (shard, epoch, node) = (3, 9, 4);
    for (name, change) in [
        ("add_node", MembersChange::AddNode { address: "host4:1".into(), incarnation: "i4".into(), labels: BTreeMap::new() }),
        ("set_state", MembersChange::SetState { node, state: NodeState::Removing, principal: principal(), reason: "why".into() }),
        ("end_drain", MembersChange::EndDrain { node, boot_id: 7 }),
        ("remove_node", MembersChange::RemoveNode { node }),
        ("begin_move", MembersChange::BeginMove { shard, epoch, to: Some(node), replaces: Some(17) }),
        ("end_move", MembersChange::EndMove { shard, epoch }),
        ("cancel_move", MembersChange::CancelMove { shard, epoch }),
        ("place_shards", MembersChange::PlaceShards),
        ("set_labels", MembersChange::SetLabels { node, labels: [("region".into(), "eu".into())].into() }),
        ("set_leader_regions", MembersChange::SetLeaderRegions { regions: vec!["eu".into(), "us".into()] }),
    ] {
        let command = SystemCommand::ChangeMembers(change);
        let bytes = command.encode(time, Format::V3);
        golden::check(&format!("system_{name}_v1"), &bytes);
        assert_eq!(SystemCommand::decode(bytes).unwrap(), (time, command));
    }
}

#[test]
fn members_change_from_format_3_on() {
    let mut group = Group::new();
    let add = || {
        SystemCommand::ChangeMembers(MembersChange::AddNode {
            address: "host4:1".into(),
            incarnation: "i4".into(),
            labels: BTreeMap::new(),
        })
    };
    group.apply(&[SystemCommand::RegisterCluster(ClusterInfo { format: Format::V2, ..cluster("one") })]);
    assert_eq!(group.apply(&[add()]), [SystemAnswer::ClusterChanged { changed: false }]);
    let answers = group.apply(&[activate(3), add(), add()]);
    assert_eq!(answers[1..], [true, false].map(|changed| SystemAnswer::NodeAdded { node: 4, changed }));
    assert_eq!(group.store.watch_cluster().borrow().as_ref().unwrap().nodes.len(), 4);
}

#[test]
fn format_2_keeps_its_bytes() {
    let time = Timestamp(1_700_000_000_123);
    let switch = Switch { since: time, by: principal(), reason: "why".into() };
    let second = ClusterInfo { format: Format::V2, approvals_changed: Some(switch), ..cluster("one") };
    for (name, command) in [
        ("system_activate_format_v1", activate(2)),
        ("system_set_unverified_approvals_v1", approvals(true)),
        ("system_register_cluster_v2", SystemCommand::RegisterCluster(second.clone())),
        ("system_apply_workflow_v2", apply("deploy", "content")),
    ] {
        let bytes = command.encode(time, Format::V2);
        golden::check(name, &bytes);
        assert_eq!(SystemCommand::decode(bytes).unwrap(), (time, command));
    }
    golden::check("system_cluster_v2", &cluster::encoding::encode_cluster(&second));
}

#[test]
fn access_rules_are_known_until_they_are_deleted() {
    use quorus_proto::log::{AccessEntry, ApiKey, ChangeAccess, access_entry::Entry};
    let mut group = Group::new();
    let change = |hash: Option<u8>| {
        let entry = hash.map(|byte| AccessEntry { entry: Some(Entry::Key(ApiKey { hash: vec![byte; 32].into(), ..ApiKey::default() })) });
        SystemCommand::ChangeAccess(ChangeAccess { name: key_entry("a1"), entry, principal: None })
    };
    let changed = |answer: &SystemAnswer| matches!(answer, SystemAnswer::Access(access) if access.changed);
    assert!(!changed(&group.apply(&[change(Some(1))])[0]), "older formats have no access rules");
    group.apply(&[SystemCommand::RegisterCluster(ClusterInfo { format: Format::V3, ..ClusterInfo::default() })]);
    let answers = group.apply(&[change(None), change(Some(1)), change(Some(1)), change(Some(2))]);
    assert_eq!(answers.iter().map(changed).collect::<Vec<_>>(), [false, true, false, true]);
    let book = group.store.access();
    assert_eq!(book.keys["a1"].entry.hash, vec![2; 32]);
    assert_eq!(*SystemStore::open(group.disk.clone()).unwrap().access(), *book, "after a restart");
    group.apply(&[change(None)]);
    assert_eq!(*group.store.access(), AccessBook::default());
}

#[test]
fn an_objective_holds_changes_back_while_its_budget_is_spent() {
    use quorus_proto::{
        log::{ChangeObjective, ObjectiveEntry, Override, objective_entry::Entry},
        v1,
    };

    use crate::slo::{RunResult, SloKey};

    let mut group = Group::new();
    let change = |name: String, entry: Option<Entry>| {
        let entry = entry.map(|entry| ObjectiveEntry { entry: Some(entry) });
        SystemCommand::ChangeObjective(ChangeObjective { namespace: "default".into(), name, entry, principal: None })
    };
    let spec = v1::SloSpec {
        workflows: vec!["release".into()],
        objective: 90.0,
        when_spent: v1::WhenSpent::HoldChanges.into(),
        ..v1::SloSpec::default()
    };
    let slo = v1::Slo { spec: Some(spec), ..v1::Slo::default() };
    let apply = change(slo_entry("success"), Some(Entry::Slo(slo.encode_to_vec().into())));
    let changed = |answer: &SystemAnswer| matches!(answer, SystemAnswer::Objective(changed) if changed.changed);
    assert!(!changed(&group.apply(std::slice::from_ref(&apply))[0]), "older formats have no objectives");
    group.apply(&[SystemCommand::RegisterCluster(ClusterInfo { format: Format::V3, ..ClusterInfo::default() })]);
    let answers = group.apply(&[apply.clone(), apply]);
    assert_eq!(answers.iter().map(changed).collect::<Vec<_>>(), [true, false]);
    assert_eq!(*SystemStore::open(group.disk.clone()).unwrap().objectives(), *group.store.objectives(), "after a restart");
    let book = group.store.objectives();
    assert_eq!(["release", "deploy"].map(|workflow| book.workflow_label("default", workflow)), ["release", "other"]);

    let ask = |uid: u128, change: bool| {
        SystemCommand::Flow(FlowCommand::AcquireSlot {
            key: SlotKey { namespace: "default".into(), workflow: "deploy".into(), key: String::new() },
            limit: u32::MAX,
            version: 0,
            run: SlotRun { uid: quorus_engine::RunUid(uid), run_id: format!("r{uid}"), shard: 1, claim: 0, since: Timestamp(0) },
            on_conflict: SlotConflict::Queue,
            begins: Some(Timestamp(1)),
            change,
        })
    };
    let slot = |answer: SystemAnswer| match answer {
        SystemAnswer::Flow(FlowAnswer::Slot(slot)) => slot.status,
        other => panic!("{other:?}"),
    };
    assert_eq!(slot(group.apply(&[ask(1, true)]).remove(0)), SlotStatus::Held, "nothing was bad yet");
    let key = SloKey { namespace: "default".into(), name: "success".into() };
    let objective = &book.slos[&key].objective;
    // Two shards report bad runs.
    let bad = key.meter(objective, RunResult::Bad, Timestamp(1000));
    let report = |shard, bad_runs| SystemCommand::Flow(FlowCommand::ReportMeters { shard, totals: vec![(bad.clone(), bad_runs)] });
    group.apply(&[report(1, 2.0), report(2, 1.0), report(2, 1.0)]);
    assert_eq!(group.store.count_for(&key, objective, Timestamp(2000)).unwrap().bad, 3);
    assert_eq!(group.store.holding_changes("default", Timestamp(2000)).unwrap().map(|(key, _)| key.name).as_deref(), Some("success"));
    assert_eq!(group.store.holding_changes("other", Timestamp(2000)).unwrap(), None);
    assert_eq!(slot(group.apply(&[ask(2, true)]).remove(0)), SlotStatus::Parked);
    assert_eq!(slot(group.apply(&[ask(3, false)]).remove(0)), SlotStatus::Held, "it is no change");
    assert_eq!(slot(group.apply(&[ask(2, true)]).remove(0)), SlotStatus::Parked, "it asks again");

    let made = Override { until_ms: 5000, reason: "the fix".into() };
    group.apply(&[change(override_entry("success"), Some(Entry::Override(made)))]);
    assert_eq!(slot(group.apply(&[ask(2, true)]).remove(0)), SlotStatus::Held);
    assert_eq!(group.store.objectives().slos[&key].overridden_at(Timestamp(4999)).unwrap().reason, "the fix");
    assert!(group.store.holding_changes("default", Timestamp(5000)).unwrap().is_some(), "the override is over");
    group.apply(&[change(slo_entry("success"), None)]);
    assert_eq!(*group.store.objectives(), SloBook::default(), "with the objective, its override goes");
}

#[test]
fn resources_are_known_until_they_are_deleted() {
    use quorus_proto::{
        log::{self, ChangeResource},
        v1,
    };
    let mut group = Group::new();
    let change = |link: Option<&str>| {
        let spec = |link: &str| Some(v1::NotifierSpec { link: link.into(), ..v1::NotifierSpec::default() });
        SystemCommand::ChangeResource(ChangeResource {
            name: notifier_entry("payments"),
            resource: link
                .map(|link| v1::Notifier { spec: spec(link), ..v1::Notifier::default() }.encode_to_vec().into())
                .unwrap_or_default(),
            principal: Some(log::Principal { subject: "ada".into(), ..log::Principal::default() }),
        })
    };
    let changed = |answer: &SystemAnswer| matches!(answer, SystemAnswer::Resource(resource) if resource.changed);
    assert!(!changed(&group.apply(&[change(Some("a"))])[0]), "older formats have no such resources");
    group.apply(&[SystemCommand::RegisterCluster(ClusterInfo { format: Format::V3, ..ClusterInfo::default() })]);
    let answers = group.apply(&[change(None), change(Some("a")), change(Some("a")), change(Some("b"))]);
    assert_eq!(answers.iter().map(changed).collect::<Vec<_>>(), [false, true, false, true]);
    let link = |store: &SystemStore| {
        let book = store.resources();
        let kept = book.notifiers.get("payments")?;
        Some((kept.resource.message.spec.clone()?.link, kept.changed_by.subject.clone()))
    };
    assert_eq!(link(&group.store), Some(("b".to_owned(), "ada".to_owned())));
    assert_eq!(link(&SystemStore::open(group.disk.clone()).unwrap()), link(&group.store), "a node that starts reads the same");
    group.apply(&[change(None)]);
    assert!(group.store.resources().notifiers.is_empty());
}
