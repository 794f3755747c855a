//! Ends each kind of background task, by a panic and by a return. A new kind that no node here starts fails these tests.

use std::process::Command;

use quorus_node_base::tasks::{SHARD_ACTORS, restartable_names, vital_names};

use super::{
    builtin_worker::{ALLOWED, an_http_step_succeeds, command},
    sick::until_problem,
};
use crate::harness::*;

/// A way to end a task, and its words in the log.
type End = (&'static str, &'static str);
const PANIC: End = ("panic", "panicked: a test has planned this");
const RETURN: End = ("return", "returned early");

/// Threads, and tasks that soon finish their work. They can be ended only at their start.
const AT_START: [&str; 6] = ["database-trash", "database-upkeep", "step-logs", "open-warning", "pauses", "recovery-record"];
const VITAL_THREADS: [&str; 2] = ["audit-writer", "raft-writer"];
const WITH_CREDENTIALS: [&str; 1] = ["provided-keys"];
const WITH_OTHER_NODES: [&str; 2] = ["finder", "probes"];
const VITAL_WITH_OTHER_NODES: &str = "link";

/// A cluster in whose last node tasks can be ended.
struct World {
    cluster: Cluster,
    node: u64,
    folder: tempfile::TempDir,
}

impl World {
    async fn start(count: usize, settings: &[(&str, &str)]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("{id}");
        let settings = [&[ALLOWED, ("QUORUS_END_TASKS", file.to_str().unwrap())], settings].concat();
        Self { cluster: Cluster::start_joining_with(count, &settings).await, node: count as u64, folder }
    }

    fn plan(&self, names: &[&str], (end, _): End) {
        let lines: Vec<_> = names.iter().map(|name| format!("{name} {end}")).collect();
        std::fs::write(self.folder.path().join(self.node.to_string()), lines.join("\n")).unwrap();
    }

    /// Waits until the log has the end of a task, and this text after it.
    async fn until_logged(&self, name: &str, (_, words): End, then: &str) {
        let ended = format!("the background task {name} {words}");
        eventually(&format!("{ended} ... {then}"), || async {
            self.cluster.log(self.node).split_once(&ended)?.1.contains(then).then_some(())
        })
        .await;
    }

    async fn until_back(&self, names: &[&str], end: End) {
        self.plan(&[], end);
        for name in names {
            self.until_logged(name, end, &format!("the background task {name} runs again")).await;
        }
    }

    async fn each_comes_back(&self, names: &[&str]) {
        for end in [PANIC, RETURN] {
            for name in names {
                self.plan(&[name], end);
                self.until_logged(name, end, "it is started again").await;
            }
            self.until_back(names, end).await;
        }
    }

    /// The node must be down.
    async fn stops_without(&mut self, name: &str, end: End, at_start: bool) {
        self.plan(at_start.then_some(name).as_slice(), end);
        self.cluster.restart(self.node);
        if !at_start {
            self.cluster.ready().await;
            self.plan(&[name], end);
        }
        self.until_logged(name, end, "the node stopped").await;
        assert_eq!(self.cluster.ended(self.node), Some(1), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn each_restartable_task_of_a_running_node_comes_back() {
    let nobody = format!("http://127.0.0.1:{}", reserved_port());
    let world = World::start(1, &[("QUORUS_ATTENTION_URL", &nobody), ("QUORUS_OTLP_ENDPOINT", &nobody)]).await;
    std::fs::create_dir(world.folder.path().join("backup")).unwrap();
    command(&world.cluster, &["backup", "start", "--to", &format!("file://{}/backup", world.folder.path().display())]);
    let elsewhere = [&AT_START[..], &WITH_CREDENTIALS, &WITH_OTHER_NODES, &["archiver"]].concat();
    // The end of `backup` would stop an archiver that waits for its restart.
    world.each_comes_back(&["archiver"]).await;
    world.each_comes_back(&restartable_names().into_iter().filter(|name| !elsewhere.contains(name)).collect::<Vec<_>>()).await;
    an_http_step_succeeds(&world.cluster, "r").await;
    assert_eq!(world.cluster.client().cluster_status().await.unwrap().workers.len(), 1, "the sessions of ended workers are closed");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_tasks_of_a_start_come_back_and_an_orderly_stop_is_no_failure() {
    let folder = tempfile::tempdir().unwrap();
    let credentials = folder.path().join("credentials");
    assert!(Command::new(env!("CARGO_BIN_EXE_quorusd")).args(["trust", "new"]).arg(&credentials).output().unwrap().status.success());
    let mut world = World::start(1, &[("QUORUS_CREDENTIALS_DIR", credentials.to_str().unwrap())]).await;
    assert!(world.cluster.stop(1));
    assert!(!world.cluster.log(1).contains("background task"));
    let names = [&AT_START[..], &WITH_CREDENTIALS].concat();
    for end in [PANIC, RETURN] {
        world.plan(&names, end);
        world.cluster.restart(1);
        for name in &names {
            world.until_logged(name, end, "it is started again").await;
        }
        world.until_back(&names, end).await;
        assert!(world.cluster.stop(1));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_end_of_each_vital_task_stops_the_node_which_says_why() {
    // A node mostly waits while it starts, so several of them share the kinds.
    let vital = vital_names();
    let shares = vital.chunks(8).map(async |names| {
        let mut world = World::start(1, &[]).await;
        world.cluster.kill(1);
        for name in names.iter().filter(|name| **name != VITAL_WITH_OTHER_NODES) {
            world.stops_without(name, PANIC, VITAL_THREADS.contains(name)).await;
            world.stops_without(name, RETURN, true).await;
        }
    });
    futures::future::join_all(shares).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_tasks_for_other_nodes_are_watched_and_all_nodes_show_one_that_keeps_failing() {
    let mut world = World::start(2, &[]).await;
    world.plan(&["schedules"], PANIC);
    let (cluster, words) = (&world.cluster, "the background task schedules has failed at least 3 times");
    for asked in [1, 2] {
        until_problem(&cluster.client_of(asked), 2, words).await;
    }
    for (node, path, text) in [
        (1, "/ui/cluster", format!("Node 2: {words}").as_str()),
        (2, "/readyz?verbose", format!("[!] background {words}").as_str()),
        (2, "/readyz", "200 OK"),
        (2, "/metrics", "quorus_background_task_failures_total{name=\"schedules\"}"),
        (2, "/metrics", "quorus_background_tasks_failing 1"),
        (1, "/metrics", "quorus_background_tasks_failing 0"),
    ] {
        eventually(text, || async { http_get(cluster.http_port(node), path).await.filter(|answer| answer.contains(text)) }).await;
    }
    world.each_comes_back(&WITH_OTHER_NODES).await;
    world.cluster.kill(2);
    for end in [PANIC, RETURN] {
        world.stops_without(VITAL_WITH_OTHER_NODES, end, true).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn actors_that_keep_failing_are_shown_and_come_back() {
    let mut world = World::start(1, &[]).await;
    for end in [PANIC, RETURN] {
        world.cluster.kill(1);
        world.plan(&[SHARD_ACTORS], end);
        world.cluster.restart(1);
        until_problem(&world.cluster.client(), 1, SHARD_ACTORS).await;
        world.plan(&[], end);
        an_http_step_succeeds(&world.cluster, end.0).await;
    }
}
