//! Tests of nodes that are down or silent. If a minority is missing, the cluster continues after a
//! short gap. Without a majority no change is confirmed, and none is lost.

use std::time::Duration;

use futures::StreamExt;
use quorus_node_request::routing::shard_of;
use quorus_proto::v1::{self, RunStatus};
use quorus_sdk::{Client, Error, Output};
use tonic::Code;
use tonic_health::pb::health_check_response::ServingStatus;

use crate::harness::*;

#[tokio::test(flavor = "multi_thread")]
async fn any_node_answers_any_request() {
    let cluster = Cluster::start_three_leaders().await;
    let revision = apply(&cluster.client_of(2), &chain("chain", 1)).await;
    let record = Record::default();
    let _worker = work(&cluster, "w", 4, &record, |_| async { Ok(Output::from(serde_json::json!(1))) });
    for run in 0..9 {
        let id = format!("r{run}");
        start(&cluster.client_of(1 + run % 3), "chain", &id, revision).await;
        let other = cluster.client_of(1 + (run + 1) % 3);
        assert_eq!(other.get_run(v1::GetRunRequest { run_id: id.clone(), ..Default::default() }).await.unwrap().run_id, id);
        assert_eq!(end(&cluster.client_of(1 + (run + 2) % 3), &id).await.status(), RunStatus::Succeeded);
    }
    let listed = cluster.client_of(3).list_runs(v1::ListRunsRequest { page_size: 4, ..Default::default() }).await.unwrap();
    assert_eq!(listed.runs.len(), 4);
    assert!(!listed.next_page_token.is_empty() && listed.as_of.is_none());
    let moment = Some(prost_types::Duration { seconds: 5, nanos: 0 });
    let fresh = v1::ListRunsRequest { page_size: 100, max_staleness: moment, ..Default::default() };
    let as_of = eventually("node 3 lists all runs", || async {
        let listed = cluster.client_of(3).list_runs(fresh.clone()).await.unwrap();
        (listed.runs.len() == 9).then_some(listed.as_of)
    })
    .await;
    assert!(as_of.is_some());
    let nodes = cluster.client_of(2).list_nodes().await.unwrap().nodes;
    assert_eq!(nodes.iter().map(|node| node.node_id).collect::<Vec<_>>(), [1, 2, 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_request_gets_the_one_true_answer() {
    let cluster = Cluster::start(3).await;
    let revision = apply(&cluster.client(), &chain("chain", 1)).await;
    let request = |request_id: &str| v1::StartRunRequest {
        workflow: "chain".into(),
        request_id: request_id.into(),
        min_revision: revision,
        ..Default::default()
    };
    let first = cluster.client_of(1).start_run(request("a")).await.unwrap();
    let again = cluster.client_of(2).start_run(request("a")).await.unwrap();
    let other = cluster.client_of(3).start_run(request("b")).await.unwrap();
    let uid = |response: &v1::StartRunResponse| response.run.as_ref().unwrap().run_uid.clone();
    assert_eq!(uid(&first), uid(&again));
    assert!(!first.existing && again.existing);
    assert_ne!(uid(&first), uid(&other));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_silent_minority_changes_nothing_but_a_gap() {
    let mut cluster = Cluster::start_three_leaders().await;
    let client = cluster.client();
    let revision = apply(&client, &chain("chain", 5)).await;
    let record = Record::default();
    let _worker = work(&cluster, "w", 4, &record, |_| async { Ok(Output::from(serde_json::json!(1))) });
    for silent in 1..=3 {
        cluster.signal(silent, Signal::Pause);
        for run in 0..3 {
            let id = format!("r{silent}-{run}");
            start(&client, "chain", &id, revision).await;
            assert_eq!(end(&client, &id).await.status(), RunStatus::Succeeded);
        }
        cluster.signal(silent, Signal::Continue);
        cluster.ready().await;
    }
    assert!(record.counts().values().all(|count| *count == 1), "{:?}", record.counts());
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_succeed_while_the_first_endpoint_hangs() {
    let mut cluster = Cluster::start(3).await;
    let revision = apply(&cluster.client(), &chain("chain", 1)).await;
    start(&cluster.client(), "chain", "r", revision).await;
    cluster.signal(1, Signal::Pause);
    let contexts = tempfile::tempdir().unwrap();
    // The timeout is shorter than the time after which a connection notices a hanging node.
    let run = |arguments: &[&str]| {
        let mut command = quorus(&cluster);
        command.args(arguments).args(["--timeout", "5s"]).env("QUORUS_CONTEXTS", contexts.path().join("none"));
        let ended = command.stdout(std::process::Stdio::piped()).stderr(std::process::Stdio::piped()).output().unwrap();
        assert!(ended.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&ended.stderr));
        String::from_utf8(ended.stdout).unwrap()
    };
    let status: serde_json::Value = serde_json::from_str(&run(&["cluster", "status", "-o", "json"])).unwrap();
    assert_ne!(status["answered_by"].to_string().trim_matches('"'), "1", "{status}");
    let remembered = std::fs::read_to_string(contexts.path().join("answered")).unwrap();
    assert!(!remembered.trim_end().ends_with(&cluster.endpoint_of(1)), "{remembered}");
    run(&["runs", "cancel", "r", "--yes"]);
    run(&["runs", "get", "r"]);
    cluster.signal(1, Signal::Continue);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_status_names_what_a_lost_majority_took_along() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client_of(1);
    eventually("all shards are healthy", || async {
        client.cluster_status().await.ok()?.shards.iter().all(|shard| shard.healthy).then_some(())
    })
    .await;
    cluster.kill(2);
    cluster.kill(3);
    let status = eventually("no shard is called healthy", || async {
        let status = client.cluster_status().await.ok()?;
        status.shards.iter().all(|shard| shard.state() == v1::ShardState::NoMajority).then_some(status)
    })
    .await;
    assert!(status.shards.iter().all(|shard| !shard.healthy && shard.leader_node == 0), "{status:?}");
    for node in &status.nodes {
        assert_eq!((node.reachable, node.silent_since.is_none()), (node.node_id == 1, node.node_id == 1), "{node:?}");
    }
    let port = cluster.http_address(1);
    let port = port.rsplit(':').next().unwrap().parse().unwrap();
    eventually("the node is not ready", || async { http_get(port, "/readyz").await?.contains("[-] leaders").then_some(()) }).await;
    eventually("its health says so", || async { (cluster.health_of(1).await? == ServingStatus::NotServing).then_some(()) }).await;
    eventually("it claims no leadership", || async {
        let metrics = cluster.metrics(1).await;
        let leads = metrics.lines().any(|line| line.starts_with("quorus_raft_leader{") && line.ends_with(" 1"));
        (!leads).then_some(())
    })
    .await;

    cluster.restart(2);
    cluster.ready().await;
    eventually("all shards are healthy again", || async {
        client.cluster_status().await.ok()?.shards.iter().all(|shard| shard.healthy).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn without_a_majority_the_answer_is_unavailable_and_nothing_acknowledged_is_lost() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client();
    let revision = apply(&client, &chain("chain", 3)).await;
    for run in 0..10 {
        start(&client, "chain", &format!("r{run}"), revision).await;
    }
    // From this read on, node 1 knows how fresh its replica is.
    cluster.client_of(1).get_run(v1::GetRunRequest { run_id: "r0".into(), ..Default::default() }).await.unwrap();
    cluster.kill(2);
    cluster.kill(3);
    let mut raw = v1::run_service_client::RunServiceClient::connect(cluster.endpoints()[0].clone()).await.unwrap();
    let mut request = tonic::Request::new(v1::StartRunRequest { workflow: "chain".into(), run_id: "late".into(), ..Default::default() });
    request.set_timeout(Duration::from_secs(2));
    let status = raw.start_run(request).await.unwrap_err();
    assert!(matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded), "{status:?}");
    let mut request = tonic::Request::new(v1::GetRunRequest { run_id: "r0".into(), ..Default::default() });
    request.set_timeout(Duration::from_secs(2));
    let status = raw.get_run(request).await.unwrap_err();
    assert!(matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded), "a linearizable read needs a majority: {status:?}");
    let stale = v1::GetRunRequest { run_id: "r0".into(), consistency: v1::Consistency::Stale.into(), ..Default::default() };
    assert_eq!(raw.get_run(stale).await.unwrap().into_inner().run.unwrap().run_id, "r0");
    let hour = Some(prost_types::Duration { seconds: 3600, nanos: 0 });
    let bounded = v1::GetRunRequest { run_id: "r0".into(), max_staleness: hour, ..Default::default() };
    let answer = raw.get_run(bounded).await.unwrap().into_inner();
    assert!(answer.as_of.is_some() && answer.run.unwrap().run_id == "r0", "it is certainly fresh enough");

    cluster.restart(2);
    cluster.restart(3);
    let record = Record::default();
    let _worker = work(&cluster, "w", 4, &record, |_| async { Ok(Output::from(serde_json::json!(1))) });
    for run in 0..10 {
        assert_eq!(end(&client, &format!("r{run}")).await.status(), RunStatus::Succeeded);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_gathers_a_bounded_number_of_requests_and_tells_the_others_at_once() {
    // With this limit a node has room for 2 changes at a time, and for 8 more that wait.
    let mut cluster = Cluster::start_with(3, &[THREE_GROUPS, ("QUORUS_LIMITS_CHANGES", "2")]).await;
    let revision = apply(&cluster.client(), &chain("chain", 1)).await;
    start(&cluster.client(), "chain", "before", revision).await;
    // Choose a run on a shard that another node leads. A change of a shard of node 1 could not be committed, and
    // would still fill its room when the majority is back.
    let client = cluster.client_of(1);
    let elsewhere = eventually("another node leads a shard", || async {
        client.cluster_status().await.ok()?.shards.into_iter().find(|status| status.shard > 0 && status.leader_node > 1)
    })
    .await;
    cluster.kill(2);
    cluster.kill(3);
    let one = (0..1000).find(|number| shard_of("default", &format!("r{number}"), SHARDS) == elsewhere.shard).unwrap();
    let raw = v1::run_service_client::RunServiceClient::connect(cluster.endpoints()[0].clone()).await.unwrap();
    let start = |number: u32, within: Duration| {
        let mut raw = raw.clone();
        let (workflow, request_id, run_id) = ("chain".into(), format!("r{number}"), format!("r{number}"));
        let message = v1::StartRunRequest { workflow, request_id, run_id, ..Default::default() };
        let mut request = tonic::Request::new(message);
        request.set_timeout(within);
        async move { raw.start_run(request).await.map_err(|status| Error::from(status).reason().to_owned()) }
    };
    // Eight requests for the same run find room to wait, and the other twelve are refused.
    let mut waiting: futures::stream::FuturesUnordered<_> = (0..20).map(|_| start(one, Duration::from_mins(1))).collect();
    for _ in 0..12 {
        let reason = waiting.next().await.unwrap().unwrap_err();
        assert!(reason == "OVERLOADED" || reason == "NO_LEADER", "{reason}");
    }
    // The eight waiting requests are sent on after node 2 has restarted.
    cluster.restart(2);
    let mut done = 0;
    while let Some(ended) = waiting.next().await {
        match ended {
            Ok(_) => done += 1,
            // The leader has room for two changes at a time. The result of the first tries is
            // unknown, because their node was killed.
            // A node is ready again a moment after the election.
            Err(reason) => assert!(["OVERLOADED", "OUTCOME_UNKNOWN", "NO_LEADER"].contains(&reason.as_str()), "{reason}"),
        }
    }
    assert!(done > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_another_cluster_at_the_address_of_a_dead_one_is_sent_nothing_that_it_carries_out() {
    // Elections are slow, so that the other node starts while the cluster still takes the dead node
    // for the leader.
    let slow = [("QUORUS_SHARDS", "1"), ("QUORUS_RAFT_ELECTION_MIN", "3s"), ("QUORUS_RAFT_ELECTION_MAX", "4s")];
    let mut cluster = Cluster::start_with(3, &slow).await;
    let revision = apply(&cluster.client(), &chain("chain", 1)).await;
    let dead = cluster.leader_of(1).await;
    let alive = cluster.client_of(1 + dead % 3);
    cluster.kill(dead);
    let address = cluster.endpoint_of(dead);
    let listen = address.trim_start_matches("http://").to_owned();
    let _other = Cluster::start_with(1, &[("QUORUS_SHARDS", "1"), ("QUORUS_LISTEN", &listen)]).await;
    let of_other = Client::with_endpoints([address]).unwrap();
    apply(&of_other, &chain("chain", 1)).await;

    start(&alive, "chain", "r", revision).await;
    let get = || v1::GetRunRequest { run_id: "r".into(), ..Default::default() };
    assert_eq!(of_other.get_run(get()).await.unwrap_err().reason(), "RUN_NOT_FOUND");
    assert_eq!(alive.get_run(get()).await.unwrap().run_id, "r");
    let log = || cluster.log(1 + dead % 3);
    eventually("the other node is noticed", || async { log().contains("it counts as gone").then_some(()) }).await;
    let nodes = alive.cluster_status().await.unwrap().nodes;
    assert!(nodes.iter().any(|node| node.node_id == dead && !node.reachable), "{nodes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_node_is_refused() {
    let mut cluster = Cluster::start(3).await;
    cluster.kill(3);
    cluster.wipe(3);
    cluster.restart(3);
    assert_eq!(cluster.ended(3), Some(2), "nobody should start it again");
    let log = cluster.log(3);
    assert!(log.contains("belongs to cluster") && log.contains("start this machine as a new node: with --join"), "{log}");
    // The other nodes continue to work.
    apply(&cluster.client_of(1), &chain("chain", 1)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_worker_that_dies_is_replaced_and_one_that_was_told_to_stop_stops() {
    let cluster = Cluster::start_with(1, &[("QUORUS_LEASE", "3s")]).await;
    let client = cluster.client();
    let revision = apply(&client, &chain("chain", 1)).await;
    let record = Record::default();
    let dying = work(&cluster, "dies", 1, &record, |_| async { std::future::pending().await });
    start(&client, "chain", "r", revision).await;
    eventually("the first worker has the task", || async { (record.attempts().len() == 1).then_some(()) }).await;
    drop(dying);
    let _worker = work(&cluster, "lives", 1, &record, |_| async { Ok(Output::from(serde_json::json!(1))) });
    let ended = end(&client, "r").await;
    assert_eq!(ended.status(), RunStatus::Succeeded);
    assert_eq!((ended.steps[0].attempt, ended.steps[0].preemptions), (2, 1), "a lost worker is a preemption: {ended:?}");
    let tokens: Vec<_> = record.attempts().iter().map(|attempt| attempt.token).collect();
    assert!(tokens[0] < tokens[1], "tokens rise: {tokens:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_run_stops_its_worker_and_a_terminated_one_does_not_wait_for_it() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let revision = apply(&client, &chain("chain", 2)).await;
    let record = Record::default();
    let _worker = work(&cluster, "w", 2, &record, |context| async move {
        context.cancelled().await;
        Err(quorus_sdk::TaskError::Cancelled { nothing_done: true })
    });
    for (run, verb) in [("c", "cancel"), ("t", "terminate")] {
        start(&client, "chain", run, revision).await;
        eventually("the task is executed", || async { record.attempts().iter().any(|attempt| attempt.run_id == run).then_some(()) }).await;
        let status = if verb == "cancel" {
            client.cancel_run(v1::CancelRunRequest { run_id: run.into(), reason: "test".into(), ..Default::default() }).await.unwrap();
            RunStatus::Cancelled
        } else {
            client
                .terminate_run(v1::TerminateRunRequest { run_id: run.into(), reason: "test".into(), ..Default::default() })
                .await
                .unwrap();
            RunStatus::Terminated
        };
        assert_eq!(end(&client, run).await.status(), status);
        eventually("the worker stopped", || async { record.attempts().iter().all(|attempt| attempt.ended).then_some(()) }).await;
    }
    let error = client.cancel_run(v1::CancelRunRequest { run_id: "t".into(), ..Default::default() }).await.unwrap_err();
    assert!(matches!(error, Error::Api(_)), "a terminated run can't be cancelled: {error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_finds_no_majority_yet_does_not_say_that_it_serves() {
    let mut cluster = Cluster::start(3).await;
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.restart(1);
    let said = eventually("node 1 answers", || cluster.health_of(1)).await;
    assert_eq!(said, ServingStatus::NotServing);
    cluster.restart(2);
    eventually("node 1 serves", || async { (cluster.health_of(1).await == Some(ServingStatus::Serving)).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_clock_leaves_the_bound_leads_nothing_until_it_is_right_again() {
    let clocks = tempfile::tempdir().unwrap();
    let files = clocks.path().join("clock-{id}");
    let cluster =
        Cluster::start_with(3, &[THREE_GROUPS, ("QUORUS_GAME_DAY_CLOCK_FILE", files.to_str().unwrap()), ("QUORUS_SHARDS", "3")]).await;
    let wrong = cluster.leader_of(1).await;
    let set = |ms: &str| std::fs::write(clocks.path().join(format!("clock-{wrong}")), ms).unwrap();
    set("5000");
    eventually("other nodes lead everything", || async {
        for shard in 1..=3 {
            if cluster.leader_of(shard).await == wrong {
                return None;
            }
        }
        Some(())
    })
    .await;
    assert!(cluster.log(wrong).contains("clock is off"), "{}", cluster.log(wrong));
    // Other nodes lead the runs now, but this node still answers requests for all of them.
    let client = cluster.client_of(wrong);
    let revision = apply(&client, &chain("chain", 2)).await;
    let record = Record::default();
    let _worker = work(&cluster, "w", 4, &record, |_| async { Ok(Output::from(serde_json::json!(1))) });
    for run in 0..6 {
        let id = format!("r{run}");
        start(&client, "chain", &id, revision).await;
        assert_eq!(end(&client, &id).await.status(), RunStatus::Succeeded);
    }
    set("0");
    eventually("the clock is right again", || async { cluster.log(wrong).contains("clock is right again").then_some(()) }).await;
    cluster.ready().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_leader_whose_clock_is_a_day_ahead_does_not_extend_the_pause_of_a_schedule() {
    let clocks = tempfile::tempdir().unwrap();
    let set = |node: u64, days: u64| std::fs::write(clocks.path().join(format!("clock-{node}")), (days * 86_400_000).to_string()).unwrap();
    let mut cluster = Cluster::start_with(3, &[("QUORUS_GAME_DAY_CLOCK_FILE", clocks.path().join("clock-{id}").to_str().unwrap())]).await;
    let client = cluster.client();
    apply(&client, &chain("chain", 1)).await;
    let text = "api_version: quorus/v1\nkind: Schedule\nmetadata: {name: beat}\nspec: {every: 1s, overlap: allow, run: {workflow: chain}}";
    let schedule = quorus_language::read_resources(text, "beat")[0].decode().ok();
    client.apply_schedule(v1::ApplyScheduleRequest { schedule, ..Default::default() }).await.unwrap();
    let paused = client.pause_schedule(v1::PauseScheduleRequest { name: "beat".into(), ..Default::default() }).await.unwrap();
    let get = || client.get_schedule(v1::GetScheduleRequest { name: "beat".into(), ..Default::default() });
    let resume = || client.resume_schedule(v1::ResumeScheduleRequest { name: "beat".into(), ..Default::default() });

    (1..=3).for_each(|node| cluster.kill(node));
    for node in 1..=2 {
        set(node, node);
        cluster.restart(node);
    }
    eventually("group 0 has a leader", || async { get().await.ok() }).await;
    let _refused = tokio::time::timeout(Duration::from_secs(2), resume()).await;
    (1..=2).for_each(|node| set(node, 0));
    eventually("the schedule is resumed", || async { resume().await.ok() }).await;
    eventually("it fires again", || async { get().await.ok().filter(|now| now.started_total > paused.started_total + 1) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn followers_answer_their_leader_although_other_work_has_all_their_time() {
    let folder = tempfile::tempdir().unwrap();
    let stalled = folder.path().join("stalled");
    let cluster = Cluster::start_with(3, &[("QUORUS_STALL_WORK", stalled.to_str().unwrap()), ("QUORUS_SHARDS", "1")]).await;
    let revision = apply(&cluster.client(), &chain("chain", 1)).await;
    let mut runs = (0..).map(|number| format!("r{number}"));
    // The leadership may still move, and then the node that was left alone can't start a run.
    loop {
        std::fs::write(&stalled, "").unwrap();
        let leader = cluster.leader_of(1).await;
        let client = cluster.client_of(leader);
        start(&client, "chain", &runs.next().unwrap(), revision).await;
        let followers = || (1..=3).filter(|node| *node != leader);
        std::fs::write(&stalled, followers().map(|node| format!("{}\n", cluster.pid(node))).collect::<Vec<_>>().concat()).unwrap();
        for node in followers() {
            while tokio::time::timeout(Duration::from_millis(500), cluster.health_of(node)).await.is_ok_and(|health| health.is_some()) {}
        }
        let request = v1::StartRunRequest { workflow: "chain".into(), run_id: runs.next().unwrap(), ..Default::default() };
        let Err(error) = client.start_run(request).await else { break };
        std::fs::write(&stalled, "").unwrap();
        assert_ne!(cluster.leader_of(1).await, leader, "{error}");
    }
}
