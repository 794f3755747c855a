//! Tests with data that an older release wrote: the current nodes open it, give the same answers
//! about it as that release, and execute its runs to their ends.
//!
//! `node/tests/golden/README.md` describes the archives and how to make them.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Stdio},
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use quorus_proto::v1;
use quorus_sdk::Client;
use serde_json::{Value, json};

use crate::{
    automation::schedules::{firings, post},
    harness::*,
};

/// How long nodes may take to correct an answer.
const PATIENCE: Duration = Duration::from_secs(30);
/// The time between two looks at all runs.
const LOOK_AGAIN: Duration = Duration::from_millis(500);
/// The clock moves by this much, after which all timers in the data are due.
const LATER_MS: i64 = 3 * 3_600_000;
/// The test waits this long for the lease of the worker that is gone. The leases of the new worker must not
/// expire, also on a busy machine: the expected ends name attempts, and some steps have only one.
const LEASE: &str = "10s";

/// How the runs of all archives end, and those that came with later formats.
const ENDS: &str = include_str!("../../golden/ends.txt");
const ENDS_SINCE_4: &str = include_str!("../../golden/ends-since-4.txt");
const ENDS_SINCE_5: &str = include_str!("../../golden/ends-since-5.txt");
const ENDS_SINCE_6: &str = include_str!("../../golden/ends-since-6.txt");

/// Commands of people, for the runs that wait for them.
const ACTS: &[&str] = &[
    "runs signal signal paid --payload {\"amount\":5}",
    "runs resume paused",
    "runs signal paused paid --payload {\"amount\":6}",
    "runs approve approval --role managers --as carol",
    "runs signal slot-1 go --payload 1",
    "runs signal slot-2 go --payload 2",
    "runs signal rounds answer --payload {\"enough\":true}",
    "runs signal first-version go",
    "runs signal migrated go",
    "runs resume budget --raise-budget 5",
    "workflows resume remote",
    "queues resume closed",
];

/// Repairs that succeed only while commands of workers succeed.
const REPAIRS: &[&str] = &["runs retry held", "runs retry stuck", "runs retry no-return", "deadletters redrive letters --item hosts[1]"];

#[tokio::test(flavor = "multi_thread")]
async fn data_of_format_1_is_read_as_it_was_written_and_its_runs_go_on_to_their_ends() {
    goes_on("format-1.tar.gz", &[ENDS]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_format_2_is_read_as_it_was_written_and_its_runs_go_on_to_their_ends() {
    goes_on("format-2.tar.gz", &[ENDS]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_format_3_is_read_as_it_was_written_and_its_runs_go_on_to_their_ends() {
    let cluster = goes_on("format-3.tar.gz", &[ENDS]).await;
    // Each shard stays a group of its own, also in the newest format.
    let status = cluster.client().cluster_status().await.unwrap();
    assert_eq!(status.shards.iter().map(|shard| (shard.shard, shard.group())).collect::<Vec<_>>(), [(0, 0), (1, 1), (2, 2)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_format_4_is_read_as_it_was_written_and_its_runs_go_on_to_their_ends() {
    let cluster = goes_on("format-4.tar.gz", &[ENDS, ENDS_SINCE_4]).await;
    let client = cluster.client();
    // The list gives the same runs as the search index, which the leaders fill meanwhile.
    eventually("the search index has all runs", || async {
        old_runs_are_found(&cluster);
        let shards = client.cluster_status().await.ok()?.shards.len() - 1;
        ((1..=3).map(|node| cluster.log(node).matches("the search index has all runs").count()).sum::<usize>() >= shards).then_some(())
    })
    .await;
    old_runs_are_found(&cluster);
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_format_5_is_read_as_it_was_written_and_its_runs_go_on_to_their_ends() {
    let cluster = goes_on("format-5.tar.gz", &[ENDS, ENDS_SINCE_4, ENDS_SINCE_5]).await;
    let other = quorus_language::load(&chain("other", 1), "other.yaml").unwrap().workflow;
    let definitions = vec![quorus_language::applying::Definition::of(&other).any()];
    let commit = v1::Commit { definitions, set: "five".into(), prune: true, ..Default::default() };
    // Format 5 has not recorded which namespaces were applied together.
    for (prune_namespaces, is_pruned) in [(Vec::new(), false), (vec!["*".to_owned()], true)] {
        let commit = Some(v1::Commit { prune_namespaces, ..commit.clone() });
        let plan =
            cluster.client().plan_definitions(v1::PlanDefinitionsRequest { commit, principal: None, deletions_only: true }).await.unwrap();
        assert_eq!(plan.changes.iter().any(|change| change.namespace == "other" && change.name == "member"), is_pruned, "{plan:?}");
        assert_eq!(plan.warnings.iter().any(|warning| warning.hint.contains("--prune-namespace other")), !is_pruned, "{plan:?}");
    }

    // The first lines of the audit logs are in compressed files.
    let listed = ask(&cluster, "audit list --since 36500d --object timer").unwrap();
    assert!(listed.to_string().contains("AnnotateRun"), "{listed}");
    assert_eq!(ask(&cluster, "audit verify").unwrap()["valid"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_format_6_is_read_as_it_was_written_and_its_runs_go_on_to_their_ends() {
    goes_on("format-6.tar.gz", &[ENDS, ENDS_SINCE_4, ENDS_SINCE_5, ENDS_SINCE_6]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_format_7_is_read_as_it_was_written_and_its_runs_go_on_to_their_ends() {
    goes_on("format-7.tar.gz", &[ENDS, ENDS_SINCE_4, ENDS_SINCE_5, ENDS_SINCE_6]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_format_3_is_restored_and_its_runs_go_on_to_their_ends() {
    is_restored("backup-3.tar.gz", &[ENDS]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_format_4_is_restored_and_its_runs_go_on_to_their_ends() {
    is_restored("backup-4.tar.gz", &[ENDS, ENDS_SINCE_4]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_format_5_is_restored_and_its_runs_go_on_to_their_ends() {
    is_restored("backup-5.tar.gz", &[ENDS, ENDS_SINCE_4, ENDS_SINCE_5]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_format_6_is_restored_and_its_runs_go_on_to_their_ends() {
    is_restored("backup-6.tar.gz", &[ENDS, ENDS_SINCE_4, ENDS_SINCE_5, ENDS_SINCE_6]).await;
}

/// Restores a backup, releases the cluster, and executes the runs.
async fn is_restored(archive: &str, ends: &[&str]) {
    let Unpacked { folder, clock } = Unpacked::of(archive);
    let url = format!("file://{}/backup", folder.path().display());
    let mut cluster = Cluster::start_restored(&url, "latest", &[clock.setting()]).await;
    cluster.set(clock.setting().0, clock.setting().1);
    // These two are only in the logs, and in no copy.
    assert!(ask(&cluster, "runs history timer").unwrap().to_string().contains("after the copy"));
    ask(&cluster, "workflows get after-the-copy").unwrap();
    ask(&cluster, "restore release").unwrap();
    if ends.contains(&ENDS_SINCE_6) {
        // After a restore, a step with `on_crash: fail` waits for a person.
        runs::until_step(&cluster.client(), "once", "pay", v1::StepStatus::Awaiting).await;
        ask(&cluster, "runs cancel once").unwrap();
    }
    let _worker = let_runs_go_on(&mut cluster, &[1], &clock, ends).await;
    let expected = sorted(ends).replace("once once: succeeded \"QuorusInterrupted\"", "once once: cancelled null");
    until_ended_as(&cluster, &expected).await;
}

/// Opens an archive, compares all answers with the recorded ones, and executes the runs.
async fn goes_on(archive: &str, ends: &[&str]) -> Cluster {
    let Unpacked { folder, clock } = Unpacked::of(archive);
    let said = answers(&folder.path().join("said"));
    let mut cluster = Cluster::start_in(folder, 3, &[clock.setting(), ("QUORUS_LEASE", "10m")]).await;
    until_said(&cluster, said);
    let _worker = let_runs_go_on(&mut cluster, &[1, 2, 3], &clock, ends).await;
    until_ended_as(&cluster, &sorted(ends)).await;
    cluster
}

/// Gives the open runs what they wait for: events, the commands of people, time, and a worker.
async fn let_runs_go_on(cluster: &mut Cluster, nodes: &[u64], clock: &Clock, ends: &[&str]) -> Worker {
    old_runs_are_found(cluster);

    // Requests and events that the older release received are recognised as duplicates.
    let again = ask(cluster, "start hello --id done --request-id start-done --input {\"word\":\"hi\"} --label color=green").unwrap();
    assert_eq!(again["run_uid"], ask(cluster, "runs get done").unwrap()["run_uid"]);
    let order = post(&cluster.http_address(1), "/hooks/default/orders", &[], r#"{"order": 1, "amount": 10}"#).await;
    assert_eq!((order.status, &order.body["status"]), (200, &json!("duplicate")), "{:?}", order.body);
    let paid = post(&cluster.http_address(nodes[nodes.len() - 1]), "/hooks/default/payments", &[], r#"{"order": 1, "amount": 10}"#).await;
    assert_eq!((paid.status, &paid.body["status"]), (202, &json!("accepted")), "{:?}", paid.body);

    for act in ACTS {
        ask(cluster, act).unwrap();
    }
    if ends.contains(&ENDS_SINCE_5) {
        assert_eq!(ask(cluster, "runs journal function").unwrap()["events"].as_array().unwrap().len(), 3);
        ask(cluster, "runs cancel function").unwrap();
    }
    if ends.contains(&ENDS_SINCE_6) {
        ask(cluster, "runs skip amended pay --reason paid").unwrap();
        ask(cluster, "runs cancel endless").unwrap();
        ask(cluster, "runs approve ordered --role managers --input code=7 --as carol").unwrap();
        eventually("the breaker is open", || async { ask(cluster, "breakers list").ok()?.to_string().contains("\"open\"").then_some(()) })
            .await;
    }
    let child = ask(cluster, "runs list --parent child").unwrap()["runs"][0]["run_id"].as_str().unwrap().to_owned();
    ask(cluster, &format!("runs signal {child} paid --payload {{\"amount\":7}}")).unwrap();

    // The worker that held a lease is gone, and the clock moves by hours.
    nodes.iter().for_each(|node| cluster.kill(*node));
    clock.set(LATER_MS);
    cluster.set("QUORUS_LEASE", LEASE);
    nodes.iter().for_each(|node| cluster.restart(*node));
    cluster.ready().await;
    let worker = Worker::start(cluster);
    for repair in REPAIRS {
        ask(cluster, repair).unwrap();
    }
    worker
}

fn sorted(ends: &[&str]) -> String {
    let mut lines: Vec<_> = ends.iter().flat_map(|ends| ends.lines()).collect();
    lines.sort_unstable();
    lines.join("\n") + "\n"
}

fn old_runs_are_found(cluster: &Cluster) {
    let failure = &ask(cluster, "runs get undone").unwrap()["failure"];
    let last_word = text(&failure["message"]).split(' ').next_back().unwrap();
    let filters =
        [("id=don*", "done"), ("label.color=green", "done"), ("gree", "done"), (text(&failure["type"]), "undone"), (last_word, "undone")];
    for (filter, run) in filters {
        let found = ask(cluster, &format!("runs list --limit 1000 --filter {filter}")).unwrap();
        assert!(found["runs"].as_array().unwrap().iter().any(|found| found["run_id"] == run), "{filter}: {found}");
    }
}

/// Waits until the runs and firings are as expected. It is not enough to wait until no run is open: a
/// schedule may not have fired yet, and the replica that answers a list may not know the latest runs.
async fn until_ended_as(cluster: &Cluster, expected: &str) {
    let client = cluster.client();
    let began = Instant::now();
    loop {
        // The schedule starts its second run only after the first one has ended.
        for run in listed_runs(&client, "status=open label.quorus.schedule=one-by-one").await {
            let go = v1::SignalRunRequest { run_id: run.run_id, name: "go".into(), signal_id: "go".into(), ..Default::default() };
            client.signal_run(go).await.ok();
        }
        // To read all runs is costly, and none is expected to be running.
        let is_running = listed_runs(&client, "status=open").await.iter().any(|run| run.status() == v1::RunStatus::Running);
        if !is_running || began.elapsed() >= LONG {
            let now = ends(&client).await;
            if now == expected {
                return;
            }
            assert!(began.elapsed() < LONG, "the runs ended otherwise:\n{}", explain(cluster, expected, &now));
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// The lines that differ, and the history of each run that is not as expected.
fn explain(cluster: &Cluster, expected: &str, now: &str) -> String {
    let count = |text: &str, line: &str| text.lines().filter(|other| *other == line).count();
    let missing = expected.lines().filter(|line| count(now, line) < count(expected, line));
    let mut lines: Vec<_> = missing.map(|line| format!("missing: {line}")).collect();
    let runs = ask(cluster, "runs list --limit 1000").unwrap_or_default();
    for line in now.lines().filter(|line| count(now, line) > count(expected, line)) {
        lines.push(format!("not expected: {line}"));
        for run in runs["runs"].as_array().into_iter().flatten() {
            let id = text(&run["run_id"]);
            if line.starts_with(&format!("{} {}:", text(&run["workflow"]), without_chance(id))) {
                lines.push(ask(cluster, &format!("runs history {id}")).map_or_else(|error| error, |history| format!("{history:#}")));
            }
        }
    }
    lines.join("\n")
}

/// An archive in a temporary folder.
pub(super) struct Unpacked {
    pub(super) folder: tempfile::TempDir,
    /// It begins at the time of the stop.
    pub(super) clock: Clock,
}

impl Unpacked {
    pub(super) fn of(archive: &str) -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(archive);
        let folder = tempfile::tempdir().unwrap();
        tar::Archive::new(flate2::read::GzDecoder::new(File::open(path).unwrap())).unpack(folder.path()).unwrap();
        let stopped_at_ms = fs::read_to_string(folder.path().join("stopped_at_ms")).unwrap().trim().parse().unwrap();
        let clock = Clock { file: folder.path().join("clock"), stopped_at_ms };
        clock.set(0);
        Self { folder, clock }
    }
}

/// The clock of all nodes.
pub(super) struct Clock {
    file: PathBuf,
    stopped_at_ms: i64,
}

impl Clock {
    pub(super) fn setting(&self) -> (&str, &str) {
        ("QUORUS_GAME_DAY_CLOCK_FILE", self.file.to_str().unwrap())
    }

    fn set(&self, ms_after_stop: i64) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
        fs::write(&self.file, (self.stopped_at_ms + ms_after_stop - i64::try_from(now).unwrap()).to_string()).unwrap();
    }
}

/// The arguments of a `quorus` command, and its output.
type Said = (String, Value);

/// Reads the recorded answers of the older release. The name of each file is the command, its
/// content the answer.
fn answers(folder: &Path) -> Vec<Said> {
    let mut said: Vec<Said> = fs::read_dir(folder)
        .unwrap()
        .map(|file| {
            let path = file.unwrap().path();
            let question = path.file_stem().unwrap().to_str().unwrap().to_owned();
            (question, serde_json::from_slice(&fs::read(path).unwrap()).unwrap())
        })
        .collect();
    said.sort_by(|one, other| one.0.cmp(&other.0));
    assert!(said.len() > 100, "only {} answers", said.len());
    said
}

fn ask(cluster: &Cluster, question: &str) -> Result<Value, String> {
    let mut command = quorus(cluster);
    let output = command.args(question.split(' ')).args(["-o", "json"]).stdout(Stdio::piped()).stderr(Stdio::piped()).output().unwrap();
    if !output.status.success() {
        return Err(format!("quorus {question}: {}", String::from_utf8_lossy(&output.stderr)));
    }
    // Some commands print nothing.
    Ok(serde_json::from_slice(&output.stdout).unwrap_or_default())
}

/// Waits until the cluster gives all recorded answers. Replicas answer requests for lists, and may
/// have to catch up first.
fn until_said(cluster: &Cluster, mut said: Vec<Said>) {
    let mut first_differed = None;
    loop {
        let wrong = differences(cluster, &said);
        if wrong.is_empty() {
            return;
        }
        // The first round can take longer than the patience. Its answers may be of a bad moment: for some seconds after
        // a shard has moved, both of its leaders count its permits.
        assert!(
            first_differed.get_or_insert_with(Instant::now).elapsed() < PATIENCE,
            "this version says something else:\n{}",
            wrong.into_values().flatten().collect::<Vec<_>>().join("\n")
        );
        said.retain(|(question, _)| wrong.contains_key(question));
    }
}

fn differences(cluster: &Cluster, said: &[Said]) -> std::collections::BTreeMap<String, Vec<String>> {
    let differs = |(question, then): &Said| {
        let mut found = Vec::new();
        match ask(cluster, question) {
            Ok(now) => compare(question, then, &now, &mut found),
            Err(error) => found.push(error),
        }
        (!found.is_empty()).then(|| (question.clone(), found))
    };
    thread::scope(|scope| {
        let parts: Vec<_> = said
            .chunks(said.len().div_ceil(4))
            .map(|part| scope.spawn(move || part.iter().filter_map(differs).collect::<Vec<_>>()))
            .collect();
        parts.into_iter().flat_map(|part| part.join().unwrap()).collect()
    })
}

/// Notes in `found` what is missing or different now. New fields are allowed.
fn compare(place: &str, then: &Value, now: &Value, found: &mut Vec<String>) {
    match (then, now) {
        (Value::Object(then), Value::Object(now)) => {
            for (name, value) in then {
                compare(&format!("{place}.{name}"), value, now.get(name).unwrap_or(&Value::Null), found);
            }
        }
        (Value::Array(then), Value::Array(now)) if then.len() == now.len() => {
            for (index, (then, now)) in then.iter().zip(now).enumerate() {
                compare(&format!("{place}[{index}]"), then, now, found);
            }
        }
        _ if then == now => {}
        // A new coordinator adds the half second by which clocks may differ.
        (Value::String(then), Value::String(now)) if place.ends_with(".opens_until") && is_within_a_second(then, now) => {}
        _ => found.push(format!("{place}: it was {then}, now it is {now}")),
    }
}

fn is_within_a_second(then: &str, now: &str) -> bool {
    let [then, now] = [then, now].map(|time| time.parse::<prost_types::Timestamp>().unwrap());
    (0..=1_000).contains(&((now.seconds - then.seconds) * 1_000 + i64::from(now.nanos - then.nanos) / 1_000_000))
}

async fn listed_runs(client: &Client, filter: &str) -> Vec<v1::Run> {
    let request = v1::ListRunsRequest { filter: filter.into(), page_size: 1000, ..Default::default() };
    eventually("the runs are listed", || async { client.list_runs(request.clone()).await.ok() }).await.runs
}

/// A line for each run and each firing.
async fn ends(client: &Client) -> String {
    let mut lines = Vec::new();
    for run in listed_runs(client, "").await {
        let run = client.get_run(v1::GetRunRequest { run_id: run.run_id, ..Default::default() }).await.unwrap();
        let whole = quorus_language::render::value(&run);
        let result = if whole["output"].is_null() { &whole["failure"]["type"] } else { &whole["output"] };
        lines.push(format!("{} {}: {} {result}", run.workflow, without_chance(&run.run_id), text(&whole["status"])));
    }
    for schedule in ["hourly", "once", "one-by-one"] {
        for firing in eventually("the firings are listed", || firings(client, schedule)).await {
            let firing = quorus_language::render::value(&firing);
            let when = if firing["cause"] == "time" { text(&firing["scheduled_at"]) } else { "by hand" };
            let line = format!("schedule {schedule} {when}: {} {}", text(&firing["status"]), text(&firing["reason"]));
            lines.push(line.trim_end().to_owned());
        }
    }
    lines.sort();
    lines.join("\n") + "\n"
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The id of a run, with its random ending replaced by `*`.
fn without_chance(id: &str) -> String {
    match id.rsplit_once('-') {
        Some((begin, end)) if end.len() >= 12 && end.bytes().all(|byte| byte.is_ascii_hexdigit()) => format!("{begin}-*"),
        _ => id.to_owned(),
    }
}

/// A worker for all queues, with which every command succeeds.
struct Worker(Child);

impl Worker {
    fn start(cluster: &Cluster) -> Self {
        let mut command = quorus(cluster);
        command.args(["worker", "exec", "--queue", "default,elsewhere,closed", "--concurrency", "20"]).stderr(Stdio::inherit());
        Self(command.env("LATER", "yes").env("QUORUS_SECRET_TOKEN", "not-a-secret").spawn().unwrap())
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}
