//! Tests of snapshots that arrive in part, or while the Raft core stops. The tests play the sender.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use futures::StreamExt as _;
use quorus_proto::peer::{
    InstallSnapshotRequest, InstallSnapshotResponse, RaftHello, RaftLogId, RaftMembership, RaftReplica, RaftSnapshotEnd,
    RaftSnapshotHeader, RaftVote, RaftVoters, install_snapshot_request::Part, raft_service_client::RaftServiceClient,
};
use quorus_raft::{GroupConfig, GroupId, Net as _, NodeId, Options, ProposeError, disk::MemoryDisk};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, transport::Channel};

use crate::{
    hosts::{Cluster, FailingMachine},
    support::{self, Addresses, GROUP, Records, Running, leader, open_disk, propose},
};

fn chunk(key: u8, value: &str) -> Part {
    let head = [&1_u32.to_be_bytes()[..], &u32::try_from(value.len()).unwrap().to_be_bytes(), &[key]].concat();
    Part::Chunk(Bytes::from([&head, value.as_bytes()].concat()))
}

/// The header of a snapshot that a test makes up. No replica has such a state.
fn strange_header(group: GroupId, to: NodeId, vote: u64) -> Part {
    let replica = to * 100;
    Part::Header(RaftSnapshotHeader {
        hello: Some(RaftHello { cluster_id: "test".to_owned(), from_node: 9, to_node: to }),
        group,
        replica,
        vote: Some(RaftVote { term: vote, replica: 900, committed: true }),
        last: Some(RaftLogId { term: vote, index: 10_000 }),
        membership: Some(RaftMembership {
            log_id: Some(RaftLogId { term: 1, index: 1 }),
            configs: vec![RaftVoters { replicas: vec![100, 200, 300] }],
            replicas: (1..=3).map(|node| RaftReplica { replica: node * 100, node }).collect(),
        }),
        ..RaftSnapshotHeader::default()
    })
}

fn request(part: Part) -> InstallSnapshotRequest {
    InstallSnapshotRequest { part: Some(part) }
}

/// The header and one chunk of an invented snapshot that would replace the whole state by one row.
/// The seal is missing.
fn strange_snapshot(to: NodeId, vote: u64) -> Vec<InstallSnapshotRequest> {
    [strange_header(GROUP, to, vote), chunk(b'k', "strange")].map(request).into()
}

async fn raft_client(addresses: &Addresses, node: NodeId) -> RaftServiceClient<Channel> {
    let channel = Channel::from_shared(format!("http://{}", addresses.address(node).unwrap())).unwrap().connect().await.unwrap();
    RaftServiceClient::new(channel)
}

/// Sends a snapshot again while the receiver is busy. It may begin an abandoned snapshot after it has answered later ones.
async fn refusal(client: &mut RaftServiceClient<Channel>, messages: Vec<InstallSnapshotRequest>) -> Status {
    loop {
        let refused = client.install_snapshot(futures::stream::iter(messages.clone())).await.unwrap_err();
        if refused.code() != Code::ResourceExhausted {
            return refused;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_is_cut_off_changes_nothing() {
    let cluster = Cluster::start(Options::default()).await;
    let (leading, term) = leader(cluster.nodes.values(), 0).await;
    propose(leading, "kept").await;
    let (to, reading) = cluster.nodes.iter().find(|(_, node)| !node.group.leadership().borrow().here).unwrap();
    reading.group.read_barrier().await.unwrap();
    let mut client = raft_client(&cluster.addresses, *to).await;

    // The sender goes away in the middle. It waits until its second message was taken, so that the
    // receiver has a part of the snapshot.
    let (sent, mut taken) = tokio::sync::mpsc::channel(1);
    let messages = futures::stream::iter(strange_snapshot(*to, term + 1)).chain(futures::stream::once(async move {
        sent.send(()).await.unwrap();
        std::future::pending().await
    }));
    tokio::select! {
        answer = client.install_snapshot(messages) => panic!("{answer:?}"),
        _ = taken.recv() => {}
    }

    // The second sender ends its stream without a seal.
    assert_eq!(refusal(&mut client, strange_snapshot(*to, term + 1)).await.message(), "the snapshot was cut off");

    // A seal that does not match the chunks is refused, too.
    let more = RaftSnapshotEnd { chunks: 2, bytes: 20, digest: Bytes::new() };
    let other = RaftSnapshotEnd { chunks: 1, bytes: 16, digest: Bytes::from_static(&[7; 32]) };
    for end in [more, other] {
        let mut messages = strange_snapshot(*to, term + 1);
        messages.push(request(Part::End(end)));
        let refused = refusal(&mut client, messages).await;
        assert_eq!(refused.code(), Code::DataLoss, "{refused}");
    }

    let (leading, _) = leader(cluster.nodes.values(), 0).await;
    propose(leading, "goes on").await;
    reading.group.read_barrier().await.unwrap();
    assert_eq!(reading.records(), ["kept", "goes on"]);
}

/// Sends a part of an invented snapshot to node 1. `left_out` and `asks` are fields of the header.
async fn send_part(
    client: &mut RaftServiceClient<Channel>,
    left_out: Option<RaftSnapshotEnd>,
    asks: bool,
    parts: Vec<Part>,
) -> Result<InstallSnapshotResponse, Status> {
    let Part::Header(header) = strange_header(GROUP, 1, 1000) else { panic!("not a header") };
    let header = Part::Header(RaftSnapshotHeader { snapshot: 5, left_out, asks, ..header });
    let messages: Vec<_> = std::iter::once(header).chain(parts).map(request).collect();
    Ok(client.install_snapshot(futures::stream::iter(messages)).await?.into_inner())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_was_cut_off_is_completed() {
    let (folder, addresses) = (tempfile::tempdir().unwrap(), Arc::<Addresses>::default());
    let node = Running::start(1, 1, &addresses, open_disk(folder.path()).await, Options::default()).await;
    let mut client = raft_client(&addresses, 1).await;
    let first = || vec![chunk(b'a', "first")];
    let rest = |digest: &'static [u8]| {
        let seal = RaftSnapshotEnd { chunks: 2, bytes: 9 + 5 + 9 + 6, digest: Bytes::from_static(digest) };
        vec![chunk(b'b', "second"), Part::End(seal)]
    };

    assert_eq!(send_part(&mut client, None, false, first()).await.unwrap_err().code(), Code::Aborted);
    let arrived = send_part(&mut client, None, true, Vec::new()).await.unwrap().arrived;
    assert_eq!(arrived.as_ref().map(|arrived| (arrived.chunks, arrived.bytes)), Some((1, 9 + 5)));
    // The rest comes with the seal of another snapshot. Afterwards no transfer can continue.
    assert_eq!(send_part(&mut client, arrived.clone(), false, rest(&[7; 32])).await.unwrap_err().code(), Code::DataLoss);
    assert_eq!(send_part(&mut client, None, true, Vec::new()).await.unwrap().arrived.unwrap().chunks, 0);
    assert_eq!(send_part(&mut client, arrived.clone(), false, rest(&[])).await.unwrap_err().code(), Code::FailedPrecondition);

    assert_eq!(send_part(&mut client, None, false, first()).await.unwrap_err().code(), Code::Aborted);
    send_part(&mut client, arrived, false, rest(&[])).await.unwrap();
    assert_eq!(node.records(), ["first", "second"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_arrives_while_the_core_stops_is_installed_whole() {
    let (folder, addresses) = (tempfile::tempdir().unwrap(), Arc::<Addresses>::default());
    let node = Running::start(1, 1, &addresses, open_disk(folder.path()).await, Options::default()).await;
    let (group, failures) = (GROUP + 1, Arc::<Mutex<Vec<_>>>::default());
    let config = GroupConfig { group, members: BTreeMap::from([(100, 1)]), ..support::config(1, 1) };
    let failing =
        node.host.open(config, Box::new(FailingMachine { records: Records { group }, failures: failures.clone() })).await.unwrap();
    let mut leadership = failing.leadership();
    let term = leadership.wait_for(|leadership| leadership.here).await.unwrap().term;

    let (parts, arriving) = tokio::sync::mpsc::channel(1);
    let mut client = raft_client(&addresses, 1).await;
    let installing = tokio::spawn(async move { client.install_snapshot(ReceiverStream::new(arriving)).await });
    parts.send(request(strange_header(group, 1, 1000))).await.unwrap();
    // The first 16 MiB are staged at once, under the group's id with the highest bit set.
    let large = "x".repeat(1 << 20);
    for key in 0..20 {
        parts.send(request(chunk(key, &large))).await.unwrap();
    }
    while support::records(node.disk.as_ref(), group | 1 << 31).is_empty() {
        tokio::task::yield_now().await;
    }
    failures.lock().unwrap().push("panics");
    assert_eq!(failing.propose(term, Bytes::from("lost")).await, Err(ProposeError::Stopped));
    leadership.wait_for(|leadership| leadership.here && leadership.term > term).await.unwrap();

    // A seal without a digest, as it comes from nodes that compute none.
    let seal = RaftSnapshotEnd { chunks: 21, bytes: 20 * (9 + (1 << 20)) + 9 + 4, digest: Bytes::new() };
    for part in [chunk(b'z', "last"), Part::End(seal)] {
        parts.send(request(part)).await.unwrap();
    }
    installing.await.unwrap().unwrap();
    assert_eq!(support::records(node.disk.as_ref(), group), [vec![large; 20], vec!["last".to_owned()]].concat());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_superfluous_snapshot_is_acknowledged_only_when_the_log_is_on_disk() {
    let addresses = Arc::<Addresses>::default();
    let mut nodes = Vec::new();
    for id in 1..=3 {
        let disk = Arc::new(MemoryDisk::new());
        nodes.push((id, Running::start(id, 3, &addresses, disk.clone(), Options::default()).await, disk));
    }
    let (leading, term) = leader(nodes.iter().map(|(_, node, _)| node), 0).await;
    propose(leading, "one").await;
    let (to, follower, disk) = nodes.iter().find(|(_, node, _)| !std::ptr::eq(node, leading)).unwrap();
    follower.group.read_barrier().await.unwrap();

    // The other two replicas commit an entry. The follower has it, but can't sync it.
    disk.hang(true);
    let index = propose(leading, "two").await;
    while follower.group.status().last_log < Some(index) {
        tokio::task::yield_now().await;
    }
    let Part::Header(header) = strange_header(GROUP, *to, term) else { panic!("not a header") };
    let vote = Some(RaftVote { term, replica: leading.group.replica(), committed: true });
    // The follower knows that this entry is committed, so it installs nothing.
    let header = RaftSnapshotHeader { vote, last: Some(RaftLogId { term, index: index - 1 }), ..header };
    let messages = [Part::Header(header), Part::End(RaftSnapshotEnd::default())].map(request);
    let mut client = raft_client(&addresses, *to).await;
    let mut answer = tokio::spawn(async move { client.install_snapshot(futures::stream::iter(messages)).await });
    let early = tokio::time::timeout(Duration::from_millis(500), &mut answer).await;
    disk.hang(false);
    assert!(early.is_err(), "{early:?}");
    answer.await.unwrap().unwrap();
    follower.group.read_barrier().await.unwrap();
    assert_eq!(follower.records(), ["one", "two"]);
}
