//! Tests of the scrub, of repairs and removals with damaged values, and of the erasure.

use std::{fs, path::PathBuf, process::Stdio};

use quorus_proto::v1;
use quorus_sdk::{Client, exit_code};
use sha2::{Digest, Sha256};

use super::{
    damaged::{catch_up, flip_in, stop_with_indexed_runs},
    reports::command,
};
use crate::harness::{runs::get, *};

const ONE_SHARD: [(&str, &str); 1] = [("QUORUS_SHARDS", "1")];

/// A text that is not compressed in files. It begins with [`mark`].
fn text(name: &str, bytes: usize) -> String {
    let hex: String = (0..bytes / 64).map(|part| data_encoding::HEXLOWER.encode(&Sha256::digest(format!("{name} {part}")))).collect();
    // The mark has no hex digits. If a random id had four of them, too, compression would replace those.
    Sha256::digest(name)[..12].iter().map(|byte| char::from(b'g' + byte % 20)).chain(hex.chars().skip(12)).collect()
}

fn mark(name: &str) -> String {
    text(name, 64)[..12].to_owned()
}

/// A workflow with so many events that a removal scans the history.
fn workflow(name: &str, value: &str) -> String {
    let steps: String = (0..20).map(|step| format!(", {{id: s{step}, set: 1}}")).collect();
    format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec: {{steps: [{{id: a, set: '{value}'}}{steps}]}}\n")
}

async fn ended_run(client: &Client, run_id: &str, bytes: usize) {
    let min_revision = apply(client, &workflow("w", "1")).await;
    let input = Some(v1::Payload { data: format!("\"{}\"", text(run_id, bytes)).into(), encoding: String::new() });
    let labels = [("person".to_owned(), mark(&format!("label of {run_id}")))].into();
    let request = v1::StartRunRequest { workflow: "w".into(), run_id: run_id.into(), input, labels, min_revision, ..Default::default() };
    client.start_and_wait(request).await.unwrap();
}

/// Applies a workflow with a literal, and runs it with a concurrency key from the input.
async fn keyed_run(client: &Client, run_id: &str) {
    let yaml = workflow("keyed", &text("literal", 320)).replace("spec: {", "spec: {concurrency: {key: '${input.key}', limit: 1}, ");
    let min_revision = apply(client, &yaml).await;
    let input = Some(v1::Payload { data: format!("{{\"key\":\"{}\"}}", text("key", 64)).into(), encoding: String::new() });
    let request = v1::StartRunRequest { workflow: "keyed".into(), run_id: run_id.into(), input, min_revision, ..Default::default() };
    client.start_and_wait(request).await.unwrap();
    assert_eq!(get(client, run_id).await.status(), v1::RunStatus::Succeeded);
}

fn files_with(cluster: &Cluster, node: u64, name: &str) -> Vec<PathBuf> {
    let (files, mark) = (fs::read_dir(cluster.data(node).join("db")).unwrap().map(|entry| entry.unwrap().path()), mark(name));
    files.filter(|file| fs::read(file).is_ok_and(|content| String::from_utf8_lossy(&content).contains(&mark))).collect()
}

fn damage_value(cluster: &Cluster, node: u64, name: &str) {
    let blobs = files_with(cluster, node, name).into_iter().filter(|file| file.extension().is_some_and(|end| end == "blob"));
    assert_ne!(blobs.filter(|file| flip_in(file, &mark(name))).count(), 0, "{name}");
}

fn succeeds(cluster: &Cluster, arguments: &[&str]) -> String {
    let (code, printed) = command(cluster, arguments);
    assert_eq!(code, 0, "{printed}");
    printed
}

async fn metric(cluster: &Cluster, name: &str) -> f64 {
    cluster.metrics(1).await.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap_or(0.0)
}

async fn restart(cluster: &mut Cluster, node: u64) {
    assert!(cluster.stop(node));
    cluster.restart(node);
    cluster.ready().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_single_node_removes_damaged_runs_and_erases_them_after_a_restart() {
    let mut cluster = Cluster::start_with(1, &ONE_SHARD).await;
    let client = cluster.client();
    for run in ["purged", "expired"] {
        ended_run(&client, run, 2048).await;
    }
    assert!(cluster.stop(1));
    ["purged", "expired"].into_iter().for_each(|run| damage_value(&cluster, 1, run));
    cluster.restart(1);
    cluster.ready().await;
    let (code, printed) = command(&cluster, &["cluster", "erase"]);
    assert!(code == exit_code::ERROR && printed.contains("it has damaged data"), "{printed}");
    succeeds(&cluster, &["runs", "purge", "--yes", "--filter", "id=purged"]);
    ended_run(&client, "later", 64).await;

    cluster.set("QUORUS_RETENTION", "1s");
    assert!(cluster.stop(1));
    cluster.restart(1);
    // The node stops by itself once no row needs the damaged file.
    let log = cluster.gave_up(1).await;
    assert!(log.contains("its rows are not needed any more"), "{log}");
    cluster.restart(1);
    cluster.ready().await;
    succeeds(&cluster, &["cluster", "erase"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn open_runs_with_damaged_values_cost_only_themselves_and_can_be_removed() {
    let mut cluster = Cluster::start_with(1, &ONE_SHARD).await;
    let client = cluster.client();
    let head = "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: timer}\n";
    let waits: String = (1..100).map(|step| format!(", {{id: s{step}, needs: [s{}], wait: {{for: 1s}}}}", step - 1)).collect();
    apply(&client, &format!("{head}spec: {{steps: [{{id: s0, set: 1}}{waits}]}}\n")).await;
    apply(&client, &(head.replace("timer", "team") + "spec: {steps: [{id: ask, approval: {approvers: [managers]}}]}\n")).await;
    let min_revision = apply(&client, &chain("task", 1)).await;
    let runs = ["timer", "task", "team"];
    for run in runs {
        let input = Some(v1::Payload { data: format!("{{\"text\":\"{}\"}}", text(run, 2048)).into(), encoding: String::new() });
        let request = v1::StartRunRequest { workflow: run.into(), run_id: run.into(), input, min_revision, ..Default::default() };
        client.start_run(request).await.unwrap();
    }
    assert!(cluster.stop(1));
    for run in runs {
        damage_value(&cluster, 1, run);
    }
    cluster.restart(1);
    cluster.ready().await;
    eventually("the timer is refused", || async { cluster.log(1).contains("the run is damaged").then_some(()) }).await;
    eventually("the log names all runs", || async { (cluster.log(1).matches("found a damaged run").count() >= 3).then_some(()) }).await;
    let failures = || cluster.log(1).matches("another node has to lead").count();
    let before = failures();
    ended_run(&client, "other", 64).await;
    assert!(succeeds(&cluster, &["approvals", "list"]).contains("team"));
    for run in runs {
        let (code, printed) = command(&cluster, &["runs", "cancel", run, "--reason", "damaged"]);
        assert!(code != 0 && printed.contains(&format!("default/{run} has damaged data")), "{printed}");
        succeeds(&cluster, &["runs", "terminate", run, "--reason", "damaged"]);
    }
    assert_eq!(failures(), before);
    succeeds(&cluster, &["runs", "purge", "--yes", "--filter", "id=t*"]);
    assert_eq!(catch_up(&cluster, 1).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_workflow_of_the_only_node_is_named_and_can_be_applied_again() {
    let mut cluster = Cluster::start_with(1, &ONE_SHARD).await;
    let (client, large) = (cluster.client(), workflow("large", &text("definition", 4096)));
    apply(&client, &large).await;
    assert!(cluster.stop(1));
    damage_value(&cluster, 1, "definition");
    cluster.restart(1);
    cluster.ready().await;
    let named = "version 1 of workflow default/large has damaged data";
    assert!(succeeds(&cluster, &["workflows", "list", "-o", "json"]).contains(named));
    assert!(command(&cluster, &["start", "large"]).1.contains(named));
    let other = tempfile::NamedTempFile::with_suffix(".yaml").unwrap();
    std::fs::write(&other, workflow("other", "1")).unwrap();
    let (code, printed) = command(&cluster, &["apply", "--set", "all", "--prune", "--yes", "-f", other.path().to_str().unwrap()]);
    assert!(code == 0 && printed.contains(named), "{printed}");
    apply(&client, &large).await;
    succeeds(&cluster, &["workflows", "delete", "large"]);
    apply(&client, &large).await;
    succeeds(&cluster, &["start", "large", "--wait"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_workflow_stays_in_its_set_and_fails_neither_quotas_nor_its_users() {
    let (mut cluster, _) = Cluster::start_secure(1).await;
    let sync = |cluster: &Cluster, set: &str, text: &str| {
        let file = tempfile::NamedTempFile::with_suffix(".yaml").unwrap();
        fs::write(&file, text).unwrap();
        let mut command = quorus(cluster);
        command.args(["apply", "--set", set, "--prune", "--yes", "-f"]).arg(file.path()).env("QUORUS_KEY", cluster.key.as_ref().unwrap());
        let ended = command.stdout(Stdio::piped()).stderr(Stdio::piped()).output().unwrap();
        let printed = String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap();
        if ended.status.success() { Ok(printed) } else { Err(printed) }
    };
    sync(&cluster, "git", &workflow("large", &text("definition", 4096))).unwrap();
    assert!(cluster.stop(1));
    damage_value(&cluster, 1, "definition");
    cluster.set("QUORUS_LIMITS_STORED_MIB", "1");
    cluster.restart(1);
    cluster.ready().await;

    let users =
        [("Schedule", "cron: '0 0 1 1 *', run: {workflow: large}"), ("Trigger", "after: {workflows: [other]}, start: {workflow: large}")];
    let users =
        users.map(|(kind, spec)| format!("---\napi_version: quorus/v1\nkind: {kind}\nmetadata: {{name: user}}\nspec: {{{spec}}}\n"));
    let printed = sync(&cluster, "git", &[workflow("other", "1"), users.concat()].concat()).unwrap();
    assert!(printed.contains("workflow default/large has damaged data"), "{printed}");
    let refusal = sync(&cluster, "ci", &workflow("large", "1")).unwrap_err();
    assert!(refusal.contains("belongs to set `git`"), "{refusal}");
    sync(&cluster, "git", &workflow("large", "1")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_takes_a_long_reason_and_the_audit_log_has_its_beginning() {
    let cluster = Cluster::start_with(1, &ONE_SHARD).await;
    ended_run(&cluster.client(), "r", 64).await;
    succeeds(&cluster, &["runs", "purge", "r", "--yes", "--reason", &"€".repeat(5_000)]);
    let cut = format!("\"{}…\"", "€".repeat(341));
    eventually("the line is written", || async { succeeds(&cluster, &["audit", "list", "-o", "jsonl"]).contains(&cut).then_some(()) })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_scrub_finds_a_value_that_nobody_reads_and_damage_in_group_0() {
    let mut cluster = Cluster::start_with(3, &ONE_SHARD).await;
    let client = cluster.client_of(2);
    // No node reads an older version of a workflow.
    apply(&client, &workflow("large", &text("definition", 4096))).await;
    apply(&client, &workflow("large", "1")).await;
    ended_run(&client, "r", 2048).await;
    catch_up(&cluster, 1).await;
    stop_with_indexed_runs(&mut cluster, 1, 1).await;
    ["r", "definition"].into_iter().for_each(|name| damage_value(&cluster, 1, name));
    cluster.set("QUORUS_SCRUB_EVERY", "1s");
    cluster.restart(1);
    eventually("the status has both findings", || async {
        let status = client.cluster_status().await.ok()?;
        (status.shards[1].unfit_nodes == [1] && status.nodes[0].problems.concat().contains("replica of group 0")).then_some(())
    })
    .await;
    assert!(metric(&cluster, "quorus_scrub_failures_total").await >= 2.0);
    eventually("the replica is replaced", || async {
        client.cluster_status().await.ok().filter(|status| status.moves.is_empty() && status.shards[1].replica_nodes == [2, 3, 1])
    })
    .await;
    get(&cluster.client_of(1), "r").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_scrub_goes_on_where_its_node_was_killed() {
    const BYTES: &str = "quorus_scrub_bytes_total";
    const COMPLETED: &str = "quorus_scrub_completed_timestamp_seconds";
    let mut cluster = Cluster::start_with(1, &[ONE_SHARD[0], ("QUORUS_SCRUB_EVERY", "0s")]).await;
    for run in 0..12 {
        ended_run(&cluster.client(), &format!("r{run}"), 1 << 20).await;
    }
    assert!(metric(&cluster, BYTES).await < 1.0, "the scrub is off");
    cluster.set("QUORUS_SCRUB_EVERY", "7d");
    restart(&mut cluster, 1).await;
    eventually("half is read", || async { (metric(&cluster, BYTES).await > 12e6).then_some(()) }).await;
    cluster.kill(1);
    cluster.restart(1);
    cluster.ready().await;
    eventually("the scrub ends", || async { (metric(&cluster, COMPLETED).await > 0.0).then_some(()) }).await;
    // The log and the state have 12 MiB each.
    assert!(metric(&cluster, BYTES).await < 22e6);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn no_replica_is_deleted_while_none_can_be_copied_and_a_failing_copy_is_shown() {
    let mut cluster = Cluster::start_with(3, &ONE_SHARD).await;
    let client = cluster.client();
    for node in 1..=3 {
        ended_run(&client, &format!("r{node}"), 2048).await;
    }
    // Without the log, a new replica needs a snapshot.
    succeeds(&cluster, &["cluster", "erase"]);
    for node in [3, 2, 1] {
        assert!(cluster.stop(node));
        damage_value(&cluster, node, &format!("r{node}"));
    }
    cluster.restart(2);
    cluster.restart(3);
    // Only this node looks for damage by itself.
    cluster.set("QUORUS_SCRUB_EVERY", "1s");
    cluster.restart(1);
    cluster.ready().await;
    for (what, moves) in [("the other nodes find their damage", 1), ("the repair is given up", 0)] {
        eventually(what, || async {
            let status = client.cluster_status().await.ok()?;
            assert!(status.shards[1].replica_nodes == [1, 2, 3] && status.moves.iter().all(|planned| !planned.begun), "{status:?}");
            (status.shards[1].unfit_nodes.len() == 3 && status.moves.len() <= moves).then_some(())
        })
        .await;
    }

    cluster.join(4).await;
    let removal = v1::ChangeNodeRequest { node_id: 3, change: v1::NodeChange::Remove.into(), ..Default::default() };
    eventually("node 3 is to leave", || async { client.change_node(removal.clone()).await.ok() }).await;
    eventually("the status shows the failing copy", || async {
        let status = client.cluster_status().await.ok()?;
        let is_told = status.nodes.iter().any(|node| node.problems.concat().contains("to node 4 keeps failing"));
        (is_told && status.moves.first()?.waits_for.contains("keeps failing")).then_some(())
    })
    .await;

    // Without the damaged runs, the copy succeeds.
    succeeds(&cluster, &["runs", "purge", "--yes", "--filter", "id=r*"]);
    eventually("node 4 has a replica", || async {
        client.cluster_status().await.ok().filter(|status| !status.shards[1].replica_nodes.contains(&3))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn purged_values_are_erased_from_all_files_and_a_missing_node_is_named() {
    let (mut cluster, backup) = (Cluster::start_with(3, &ONE_SHARD).await, tempfile::tempdir().unwrap());
    let client = cluster.client();
    keyed_run(&client, "gone-keyed").await;
    for (run, bytes) in [("gone-small", 320), ("gone-large", 3200), ("stays", 3200)] {
        ended_run(&client, run, bytes).await;
    }
    // The values of node 1 are in tables and blob files, and those of the others in the write-ahead log.
    catch_up(&cluster, 1).await;
    restart(&mut cluster, 1).await;
    catch_up(&cluster, 3).await;
    assert!(cluster.stop(3));
    succeeds(&cluster, &["runs", "purge", "--yes", "--filter", "id=gone-*"]);
    client.delete_workflow(v1::DeleteWorkflowRequest { name: "keyed".into(), ..Default::default() }).await.unwrap();
    let gone = ["gone-small", "gone-large", "label of gone-small", "key", "literal"];
    let left = |cluster: &Cluster, node| gone.map(|name| files_with(cluster, node, name));
    assert!((1..=3).flat_map(|node| left(&cluster, node)).all(|files| !files.is_empty()));

    let (code, printed) = command(&cluster, &["cluster", "erase", "--reason", "a leaked password"]);
    assert_eq!(code, exit_code::UNAVAILABLE, "{printed}");
    for part in ["node 1 has erased", "node 2 has erased", "may still be on node 3", "does not cover:\n- backups"] {
        assert!(printed.contains(part), "{part}: {printed}");
    }
    assert_eq!([left(&cluster, 1), left(&cluster, 2)].concat().concat(), Vec::<PathBuf>::new());

    cluster.restart(3);
    cluster.ready().await;
    assert_eq!(command(&cluster, &["cluster", "erase", "--attach"]).0, exit_code::ERROR);
    let to = format!("file://{}", backup.path().display());
    client.start_backup(v1::StartBackupRequest { to, ..Default::default() }).await.unwrap();
    eventually("the backup has begun", || async { client.backup_status().await.ok()?.restorable_until }).await;
    ended_run(&client, "latest", 64).await;
    succeeds(&cluster, &["cluster", "erase"]);
    assert_eq!(left(&cluster, 3).concat(), Vec::<PathBuf>::new());
    assert!((1..=3).all(|node| !cluster.log(node).contains("purged before they were archived")));
    let audit = succeeds(&cluster, &["audit", "list", "-o", "json"]);
    assert!(audit.contains("StartErasure") && audit.contains("a leaked password"), "{audit}");

    // From the second start on, the leader remembers that the shard has the definition. The erasure makes that wrong.
    for run in ["again-1", "again-2"] {
        keyed_run(&client, run).await;
    }
    // A run can't be purged before it has released its key.
    eventually("the runs are purged", || async {
        command(&cluster, &["runs", "purge", "--yes", "--filter", "id=again-*"]);
        (!succeeds(&cluster, &["runs", "list", "-o", "json"]).contains("again-")).then_some(())
    })
    .await;
    succeeds(&cluster, &["cluster", "erase"]);
    keyed_run(&client, "last").await;

    (1..=3).for_each(|node| cluster.kill(node));
    (1..=3).for_each(|node| cluster.restart(node));
    cluster.ready().await;
    assert_eq!(get(&client, "stays").await.input.unwrap().data, format!("\"{}\"", text("stays", 3200)));
    // No plan is cached now, so this needs the shard's copy of the definition.
    assert_eq!(get(&client, "last").await.status(), v1::RunStatus::Succeeded);
    ended_run(&client, "after", 64).await;
}
