//! Tests of clients and workers that find the nodes near to them, and the leaders of runs.

use quorus_client::{Client, Options, Worker, v1};

use crate::fake::{FakeNode, Script, dead_endpoint};

/// A node that names itself in the uid of the run.
fn named(uid: &'static str) -> Script {
    let run = move || v1::Run { run_id: "r1".to_owned(), run_uid: uid.to_owned(), ..Default::default() };
    Script::default()
        .on_get(move |_, _| Ok(v1::GetRunResponse { run: Some(run()), ..Default::default() }))
        .on_watch(move |_, _| Ok(vec![Ok(v1::WatchRunResponse { run: Some(run()), ..Default::default() })]))
}

/// A node that lists another one, which is in the region `eu`.
fn listing(script: Script, other: &FakeNode) -> FakeNode {
    let listed = v1::ListedNode {
        node_id: 2,
        address: other.endpoint.clone(),
        labels: [("region".to_owned(), "eu".to_owned())].into(),
        answers: true,
        ..Default::default()
    };
    FakeNode::start(script.on_list_nodes(move |_, _| Ok(v1::ListNodesResponse { nodes: vec![listed.clone()], ..Default::default() })))
}

/// The name of the node that answers.
async fn answering(client: &Client) -> String {
    client.get_run(v1::GetRunRequest { run_id: "r1".to_owned(), ..Default::default() }).await.unwrap().run_uid
}

/// The name of the node that shows a watched run.
async fn showing(client: &Client) -> String {
    let mut watch = client.watch_run(v1::WatchRunRequest { run_id: "r1".to_owned(), ..Default::default() });
    watch.next().await.unwrap().unwrap().run.unwrap().run_uid
}

#[tokio::test]
async fn a_client_finds_the_nodes_of_its_region_and_goes_to_others_when_those_are_gone() {
    let mut near = FakeNode::start(named("near"));
    let far = listing(named("far"), &near);
    let of = |region: &str| {
        let region = Some(region.to_owned());
        Client::new(Options { endpoints: vec![far.endpoint.clone()], region, ..Options::default() }).unwrap()
    };
    let client = of("eu");
    assert_eq!(answering(&client).await, "near");
    assert_eq!(answering(&of("us")).await, "far");
    assert_eq!(answering(&of("")).await, "far");
    near.kill();
    assert_eq!(answering(&client).await, "far");
    assert_eq!(answering(&of("eu")).await, "far", "the list is outdated");
}

#[tokio::test]
async fn a_client_with_a_region_works_with_nodes_that_list_nothing() {
    let old = FakeNode::start(named("old"));
    let options = Options { endpoints: vec![old.endpoint.clone()], region: Some("eu".to_owned()), ..Options::default() };
    assert_eq!(answering(&Client::new(options).unwrap()).await, "old");
}

#[tokio::test]
async fn a_worker_connects_to_its_region_first() {
    let mut near = FakeNode::start(Script::default());
    let far = listing(Script::default(), &near);
    let worker = Worker::builder([&far.endpoint]).region("eu").register("nothing", |_| async { Ok(()) }).build().unwrap();
    let working = tokio::spawn(worker.run(std::future::pending()));
    let session = near.session().await;
    session.registered(30_000);
    near.kill();
    far.session().await;
    drop(session);
    working.abort();
}

#[tokio::test]
async fn requests_about_a_run_go_to_its_leader_while_that_answers() {
    let mut leader = FakeNode::start(named("leader"));
    let other = FakeNode::start(named("other").led_by(&leader.endpoint));
    let endpoints = vec![other.endpoint.clone(), leader.endpoint.clone()];
    let client = Client::new(Options { endpoints, region: None, ..Options::default() }).unwrap();
    assert_eq!(answering(&client).await, "other");
    // The client first checks whether it can reach the leader.
    while answering(&client).await != "leader" {}
    let stale = v1::GetRunRequest { run_id: "r1".to_owned(), consistency: v1::Consistency::Stale.into(), ..Default::default() };
    assert_eq!(client.get_run(stale).await.unwrap().run_uid, "other", "any node can answer that");
    assert_eq!(showing(&client).await, "leader");
    leader.kill();
    assert_eq!(showing(&client).await, "other");
    assert_eq!(answering(&client).await, "other");
}

#[tokio::test]
async fn a_worker_follows_its_tasks_only_to_a_node_of_its_own_that_serves() {
    let [one, other, stranger] = [(); 3].map(|()| FakeNode::start(Script::default()));
    let dead = dead_endpoint();
    let worker = Worker::builder([&one.endpoint, &dead, &other.endpoint]).register("nothing", |_| async { Ok(()) }).build().unwrap();
    let working = tokio::spawn(worker.run(std::future::pending()));
    // It begins with a random node.
    let (mut session, better) = tokio::select! {
        session = one.session() => (session, &other),
        session = other.session() => (session, &one),
    };
    session.registered(30_000);
    let advice = |address: &String| v1::work_response::Message::BetterNode(v1::BetterNode { address: address.clone() });
    for (lease, address) in [("a", &stranger.endpoint), ("b", &dead)] {
        session.send(advice(address));
        session.task(v1::Task { lease: lease.into(), r#type: "nothing".to_owned(), ..Default::default() });
        assert_eq!(session.outcome().await.lease, lease);
    }
    session.send(advice(&better.endpoint));
    let next = better.session().await.register;
    assert_eq!((next.session, next.held), (session.register.session + 1, vec!["a".into(), "b".into()]));
    working.abort();
}
