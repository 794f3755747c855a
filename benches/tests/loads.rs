//! Executes every workload with small sizes, against nodes that the tool starts. The tests check
//! counts and the shape of results, never times.

#![allow(clippy::unwrap_used)]

use std::{
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Child, Command, Output, Stdio},
    time::{Duration, Instant},
};

use quorus_chaos_base::cluster::Cluster;
use serde_json::{Value, json};

/// The longest that any wait may take, even on a slow machine.
const LONG: Duration = Duration::from_secs(120);
/// The time between two checks of a condition.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

fn command(line: &str) -> Command {
    let program = env!("CARGO_BIN_EXE_quorus-bench");
    let node = Path::new(program).with_file_name("quorusd");
    assert!(node.is_file(), "{} is not there: these tests need the whole workspace built (cargo build --workspace --bins)", node.display());
    let mut command = Command::new(program);
    command.args(line.split_whitespace()).env_remove("QUORUS_ENDPOINTS").env_remove("QUORUS_NAMESPACE");
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn run(line: &str) -> (i32, String, String) {
    let Output { status, stdout, stderr } = command(line).output().unwrap();
    (status.code().unwrap_or(-1), String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap())
}

/// Executes a load that must succeed without any message on standard error. Returns its result.
fn result(line: &str) -> Value {
    let (code, stdout, stderr) = run(&format!("{line} -o json"));
    assert_eq!((code, stderr.as_str()), (0, ""), "{line}");
    serde_json::from_str(&stdout).unwrap()
}

/// Options for a small cluster: one node and two shards.
const ONE: &str = "--cluster 1 --node-flag=--shards=2";

fn count(summary: &Value) -> u64 {
    for figure in ["p50", "p99", "p999", "max"] {
        assert!(summary[figure].as_f64().is_some(), "{figure} of {summary}");
    }
    summary["count"].as_u64().unwrap()
}

fn assert_nodes(nodes: &Value, number: usize) {
    assert_eq!(nodes.as_array().unwrap().len(), number);
    for node in nodes.as_array().unwrap() {
        assert!(node["rss_bytes"].as_u64().unwrap() > 0 && node["cpu_seconds"].is_f64() && node["bytes_written"].is_u64(), "{node}");
        assert!(node.get("absent").is_none(), "{node}");
    }
}

#[test]
fn a_chain_counts_its_runs_its_steps_and_the_times_between_them() {
    let result = result(&format!("chain {ONE} --runs 6 --steps 4 --concurrency 3 --warm-up 2"));
    assert_eq!((&result["runs"], &result["steps"]), (&json!(6), &json!(24)));
    assert!(result["steps_per_second"].as_f64().unwrap() > 0.0 && result["runs_per_second"].as_f64().unwrap() > 0.0);
    assert_eq!(count(&result["run_latency_ms"]), 6);
    assert_eq!(count(&result["step_latency_ms"]), 6 * 3, "none before the first step of a run");
    assert_eq!((&result["gap_ms"], &result["refused"]), (&Value::Null, &json!({})));
    assert_nodes(&result["nodes"], 1);
    let cluster = &result["cluster"];
    assert_eq!((&cluster["nodes"], &cluster["shards"], &cluster["own"]), (&json!(1), &json!(2), &json!(true)));
    let chain = &result["configuration"]["work"]["chain"];
    assert_eq!((&chain["runs"], &chain["steps"], &chain["pace"]["concurrency"]), (&json!(6), &json!(4), &json!(3)));
}

#[test]
fn in_an_open_loop_all_runs_that_were_due_are_counted_and_a_result_can_be_repeated() {
    let first = result(&format!("chain {ONE} --runs 5 --steps 2 --rate 50 --warm-up 1"));
    assert_eq!((first["runs"].as_u64(), count(&first["run_latency_ms"])), (Some(5), 5));
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("result.json");
    std::fs::write(&file, first.to_string()).unwrap();
    let second = result(&format!("repeat {}", file.display()));
    assert_eq!(second["configuration"], first["configuration"]);
    assert_eq!((&second["runs"], &second["steps"]), (&json!(5), &json!(10)));
}

#[test]
fn a_fanout_counts_its_items_whether_they_are_items_or_steps() {
    for plain in ["", "--plain"] {
        let result = result(&format!("fanout {ONE} --runs 2 --items 30 --warm-up 0 {plain}"));
        assert_eq!((&result["runs"], &result["steps"]), (&json!(2), &json!(60)));
        assert_eq!(count(&result["run_latency_ms"]), 2);
        assert_eq!(result["step_latency_ms"], Value::Null, "items do not wait for each other");
    }
}

#[test]
fn random_plans_of_a_seed_have_the_same_steps_each_time() {
    let line = format!("mixed {ONE} --seed 7 --plans 3 --steps 8 --runs 6 --warm-up 1 --concurrency 2");
    let (first, second) = (result(&line), result(&line));
    assert_eq!(first["runs"], 6);
    assert!(first["steps"].as_u64().unwrap() >= 6, "each plan has a task");
    assert_eq!(first["steps"], second["steps"]);
    assert_eq!(count(&first["step_latency_ms"]), count(&second["step_latency_ms"]));
}

#[test]
fn observed_runs_are_counted_like_all_others_although_nobody_receives_their_traces() {
    let result = result(&format!("chain {ONE} --runs 4 --steps 2 --observed --node-flag=--otlp-endpoint=http://127.0.0.1:9"));
    assert_eq!((&result["runs"], &result["steps"]), (&json!(4), &json!(8)));
    assert_eq!(result["configuration"]["observed"], true);
}

#[test]
fn starts_have_no_steps() {
    let result = result(&format!("start {ONE} --runs 20 --concurrency 4"));
    assert_eq!((&result["runs"], &result["steps"], &result["step_latency_ms"]), (&json!(20), &json!(0), &Value::Null));
    assert_eq!(count(&result["run_latency_ms"]), 20);
}

#[test]
fn the_load_on_top_of_waiting_runs_is_compared_with_the_load_without() {
    for waits_for in ["signal", "timer"] {
        let result = result(&format!("waiting {ONE} --parked 40 --for {waits_for} --runs 4 --steps 2 --concurrency 2"));
        for load in [&result, &result["empty"]] {
            assert_eq!((&load["runs"], &load["steps"]), (&json!(4), &json!(8)));
            assert_nodes(&load["nodes"], 1);
        }
        assert_eq!((&result["parked"]["runs"], &result["parked"]["waits_for"]), (&json!(40), &json!(waits_for)));
        assert_nodes(&result["parked"]["nodes"], 1);
        let compared = &result["compared"];
        assert!(compared["step_rate"].is_f64() && compared["step_latency_p50"].is_f64(), "{compared}");
        assert_eq!(compared["rss_bytes_more"].as_array().unwrap().len(), 1);
        for list in ["runs", "open", "count", "approvals", "by_id", "by_word"] {
            assert!(result["lists_ms"][list].as_f64().unwrap() > 0.0, "{list}: {result}");
        }
        assert!(result["restart_seconds"].as_f64().unwrap() > 0.0, "the nodes were ready again: {result}");
    }
}

#[test]
fn runs_that_wake_together_all_end_while_others_are_timed() {
    for by in ["timer --due-after 15", "worker"] {
        let result = result(&format!("wake {ONE} --runs 300 --by {by}"));
        assert_eq!(result["runs"], 300);
        assert!(result["peak_rss_bytes"].as_u64().unwrap() > 0 && result["cpu_ms_per_run"].is_f64(), "{result}");
        assert!(count(&result["start_ms"]) > 0 && count(&result["timer_late_ms"]) > 0, "{result}");
    }
    let (code, _, stderr) = run("wake");
    assert!(code == 2 && stderr.contains("add --cluster 3"), "{stderr}");
}

#[test]
fn each_shape_executes_the_same_runs() {
    let result = result(&format!("shapes {ONE} --runs 20 --steps 2 --concurrency 4"));
    let shapes = result["shapes"].as_array().unwrap();
    let steps: Vec<_> = shapes.iter().map(|shape| (shape["shape"].as_str().unwrap(), shape["steps"].as_u64().unwrap())).collect();
    assert_eq!(steps, [("plain", 40), ("http", 40), ("one-key", 40), ("fleet", 40)]);
    assert!(shapes.iter().all(|shape| shape["cpu_ms_per_run"].is_f64()), "{result}");
}

#[test]
fn what_grows_has_a_point_for_each_size_and_a_plot() {
    let folder = tempfile::tempdir().unwrap();
    let sizes = "--parked 0,20 --history 4 --steps 5 --shards 1,2 --payload 100";
    let line = format!("growth --cluster 1 {sizes} --tasks 20 --concurrency 2 --rounds 1 --plots {}", folder.path().display());
    let result = result(&line);
    let curves = result["curves"].as_array().unwrap();
    let points = |curve: &Value| curve["points"].as_array().unwrap().iter().map(|point| point["at"].as_u64().unwrap()).collect::<Vec<_>>();
    let told: Vec<_> = curves.iter().map(|curve| (curve["curve"].as_str().unwrap(), points(curve))).collect();
    assert_eq!(told, [("parked", vec![0, 20]), ("history", vec![4]), ("steps", vec![5]), ("shards", vec![1, 2]), ("payload", vec![100])]);
    for curve in curves {
        for point in curve["points"].as_array().unwrap() {
            assert_eq!(point["rounds"][0]["steps"], 20, "{curve}");
            for figure in ["steps_per_second", "step_latency_p50_ms", "rss_bytes", "cpu_us_a_step"] {
                assert!(point[figure]["median"].is_f64(), "{figure}: {point}");
            }
        }
        let plot = folder.path().join(format!("growth-{}.svg", curve["curve"].as_str().unwrap()));
        assert!(std::fs::read_to_string(plot).unwrap().ends_with("</svg>\n"));
    }
}

#[test]
fn a_steady_load_goes_on_until_runs_are_removed_as_fast_as_they_start() {
    let plot = tempfile::NamedTempFile::new().unwrap();
    let load = "--periods 4 --period 2 --retention 1 --concurrency 2 --steps 2 --payload 600 --shape object -n team --observed";
    let result = result(&format!("steady {ONE} {load} --quiet --plot {}", plot.path().display()));
    let periods = result["periods"].as_array().unwrap();
    assert!((4..=12).contains(&periods.len()) && (result["is_steady"] == true || periods.len() == 12), "{result}");
    let (last, runs) = (periods.last().unwrap(), periods.iter().map(|period| period["runs"].as_u64().unwrap()).sum::<u64>());
    assert!(last["stored_runs"].as_u64().unwrap() < runs, "{result}");
    assert!(last["rss_bytes"]["median"].as_f64().unwrap() > 0.0 && last["disk_bytes"]["median"].as_f64().unwrap() > 0.0, "{last}");
    assert_eq!(count(&result["lone_run_latency_ms"]), 30);
    assert!(count(&result["run_latency_at_a_third_ms"]) > 0 && result["against_first_period"].is_f64(), "{result}");
    assert!(std::fs::read_to_string(plot).unwrap().contains("stored runs"));
}

#[test]
fn a_repeated_measurement_keeps_the_plot_of_the_first() {
    let folder = tempfile::tempdir().unwrap();
    let (plot, file) = (folder.path().join("plot.svg"), folder.path().join("result.json"));
    let load = "--periods 2 --period 1 --retention 1 --concurrency 1 --steps 1";
    std::fs::write(&file, result(&format!("steady {ONE} {load} --quiet --plot {}", plot.display())).to_string()).unwrap();
    let first = std::fs::read(&plot).unwrap();
    let (code, _, stderr) = run(&format!("repeat {} --quiet", file.display()));
    assert!(code == 0 && stderr.contains("plot.svg exists, so nothing is drawn"), "{stderr}");
    assert_eq!(std::fs::read(&plot).unwrap(), first);
}

#[test]
fn a_failover_tells_the_gap_of_every_client_at_every_event() {
    let line = "failover --cluster 3 --node-flag=--shards=3 --events 2 --clients 4 --rate 20 --before 1 --after 3";
    let result = result(line);
    assert_eq!(count(&result["gap_ms"]), 2 * 4);
    let events = result["events"].as_array().unwrap();
    assert_eq!(events.len(), 2);
    let mut done = 0;
    for event in events {
        assert_eq!(event["gap_ms"].as_array().unwrap().len(), 4);
        assert_eq!((&event["failed"], &event["stopped_in_order"]), (&json!(0), &Value::Null), "{event}");
        assert!(event["shards_led"].as_u64().unwrap() > 0, "the node that leads the most: {event}");
        assert!(event["unanswered"].is_u64(), "{event}");
        done += event["done"].as_u64().unwrap();
    }
    assert_eq!((result["runs"].as_u64(), count(&result["run_latency_ms"])), (Some(done), done));
    let again = events[1]["node"].as_u64().unwrap();
    let node = &result["nodes"][again as usize - 1];
    assert!(node["cpu_seconds"].is_null() && node["absent"].as_str().unwrap().contains("started again"), "{node}");
}

#[test]
fn a_node_can_be_asked_to_stop_under_runs_with_steps() {
    let result =
        result("failover --cluster 3 --node-flag=--groups=3 --graceful --node 2 --steps 1 --clients 2 --rate 10 --before 1 --after 2");
    let event = &result["events"][0];
    assert_eq!((&event["node"], &event["stopped_in_order"], &event["failed"]), (&json!(2), &json!(true), &json!(0)));
    assert_eq!(result["steps"], result["runs"]);
}

#[test]
fn nodes_of_others_are_not_killed_and_misuse_says_what_to_do() {
    for (line, reason) in [
        ("failover", "add --cluster 3"),
        ("chain --observed", "add --cluster 3"),
        ("failover --cluster 1", "no majority"),
        ("failover --cluster 3 --node 4", "from 1 to 3"),
        ("chain --rate 5 --concurrency 5", "cannot be used with"),
    ] {
        let (code, stdout, stderr) = run(line);
        assert_eq!((code, stdout.as_str()), (2, ""), "{line}: {stderr}");
        assert!(stderr.contains(reason), "{line}: {stderr}");
    }
    let (code, stdout, stderr) = run(&format!("fanout {ONE} --items 400000 --warm-up 0"));
    assert_eq!((code, stdout.as_str()), (1, ""), "a load with a run that failed has no figures");
    assert!(stderr.contains("RUN_STATUS_FAILED: ") && stderr.contains("(Quorus"), "the run's own reason: {stderr}");
    let (code, _, stderr) = run("repeat /nothing/here.json");
    assert!(code == 1 && stderr.contains("/nothing/here.json"), "{stderr}");
    let (code, _, stderr) = run("chain --cluster 1 --quorusd /nothing/here");
    assert!(code == 1 && stderr.contains("/nothing/here") && stderr.contains("--quorusd"), "{stderr}");
    let (code, _, stderr) = run("start --cluster 1 --node-flag=--no-such-flag");
    assert!(code == 1 && stderr.contains("node-1.log"), "the log of a node that does not start: {stderr}");
}

#[test]
fn results_are_for_people_too() {
    let (code, stdout, _) = run(&format!("chain {ONE} --runs 2 --steps 2 --concurrency 1"));
    assert_eq!(code, 0);
    for row in ["executed", "2 runs, 4 steps", "steps/s", "run latency", "step latency", "p99.9", "B a step"] {
        assert!(stdout.contains(row), "{row}: {stdout}");
    }
    let (code, stdout, _) = run(&format!("start {ONE} --runs 2 -o yaml"));
    assert_eq!(code, 0);
    assert!(stdout.contains("steps_per_second: 0"), "{stdout}");
}

/// Kills the process at the end of the test.
struct Guard(Child);

impl Drop for Guard {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Guard {
    fn interrupt(&mut self) {
        assert!(Command::new("kill").args(["-INT", &self.0.id().to_string()]).status().unwrap().success());
    }
}

/// The environments of all nodes whose data is in `folder`.
fn nodes_in(folder: &Path) -> Vec<Vec<String>> {
    let data = format!("QUORUS_DATA_DIR={}", folder.display());
    let of_process = |entry: std::fs::DirEntry| {
        let all = std::fs::read(entry.path().join("environ")).ok()?;
        let variables: Vec<String> = all.split(|byte| *byte == 0).map(|variable| String::from_utf8_lossy(variable).into_owned()).collect();
        variables.iter().any(|variable| variable.starts_with(&data)).then_some(variables)
    };
    std::fs::read_dir("/proc").unwrap().filter_map(|entry| of_process(entry.ok()?)).collect()
}

fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + LONG;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < deadline, "{what} did not come");
        std::thread::sleep(LOOK_AGAIN);
    }
}

#[test]
fn an_interrupted_load_stops_its_nodes_and_prints_no_result() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().canonicalize().unwrap();
    let child = command(&format!("chain {ONE} --runs 1000000 --data {}", data.display())).spawn().unwrap();
    let mut tool = Guard(child);
    until("the node", || (!nodes_in(&data).is_empty()).then_some(()));
    let log = data.join("node-1.log");
    until("a node that is ready", || std::fs::read_to_string(&log).ok().filter(|text| text.contains("ready")));
    tool.interrupt();
    let status = until("the end", || tool.0.try_wait().unwrap());
    assert_eq!(status.code(), Some(130));
    assert!(nodes_in(&data).is_empty(), "no node is left");
    let mut stdout = String::new();
    std::io::Read::read_to_string(tool.0.stdout.as_mut().unwrap(), &mut stdout).unwrap();
    assert_eq!(stdout, "");
}

#[tokio::test]
async fn a_cluster_of_somebody_else_is_left_as_it_was_and_its_figures_are_absent_with_a_reason() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().canonicalize().unwrap();
    let child = command(&format!("worker {ONE} --data {}", data.display())).spawn().unwrap();
    let mut other = Guard(child);
    let mut line = String::new();
    BufReader::new(other.0.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let endpoint = line.trim_end().strip_prefix("endpoints: ").unwrap();
    let variables = nodes_in(&data).pop().unwrap();
    let http = variables.iter().find_map(|variable| variable.strip_prefix("QUORUS_HTTP_LISTEN=")).unwrap();

    let load = format!("--endpoints {endpoint} --no-worker --runs 3 --steps 2 --concurrency 1");
    let unknown = result(&format!("chain {load}"));
    assert_eq!((&unknown["steps"], &unknown["step_latency_ms"]), (&json!(6), &Value::Null), "the worker is elsewhere");
    let node = &unknown["nodes"][0];
    assert!(node["rss_bytes"].is_null() && node["absent"].as_str().unwrap().contains("--http"), "{node}");

    let told = result(&format!("waiting {load} --http {http} --parked 10"));
    let node = &told["nodes"][0];
    assert!(node["rss_bytes"].is_u64() && node["bytes_written"].is_null() && node["absent"].is_string(), "{node}");
    let client = quorus_sdk::Client::with_endpoints([endpoint]).unwrap();
    let request = quorus_proto::v1::ListRunsRequest { workflow: "bench-waiting-signal".to_owned(), ..Default::default() };
    let left = client.list_runs(request).await.unwrap().runs;
    assert_eq!(left.len(), 10);
    assert!(left.iter().all(|run| quorus_sdk::is_final(run.status())), "runs that waited do not wait any more: {left:?}");

    other.interrupt();
    let status = until("the end", || other.0.try_wait().unwrap());
    assert!(status.success(), "a worker that is told to end has done its work: {status}");
    assert!(nodes_in(&data).is_empty());
}

#[tokio::test]
async fn in_a_secure_cluster_the_worker_has_a_key_of_its_own() {
    let folder = tempfile::tempdir().unwrap();
    let beside = |name: &str| Path::new(env!("CARGO_BIN_EXE_quorus-bench")).with_file_name(name);
    let flags = ["--secure", "--shards=2"].map(str::to_owned);
    let mut cluster = Cluster::start(&beside("quorusd"), folder.path(), 1, &flags).unwrap();
    let (data, log, endpoint) = (cluster.data_of(1), cluster.log_of(1), format!("https://{}", cluster.address_of(1)));
    until("a node that is ready", || std::fs::read_to_string(&log).ok().filter(|text| text.contains("ready")));

    let with_key = |mut program: Command, key: &str| {
        program.env("QUORUS_ENDPOINTS", &endpoint).env("QUORUS_CA_FILE", data.join("trust/ca.pem")).env("QUORUS_KEY", key);
        program
    };
    let printed = |mut program: Command| String::from_utf8(program.output().unwrap().stdout).unwrap().trim().to_owned();
    let mut first_key = Command::new(beside("quorusd"));
    first_key.args(["trust", "admin", "--data-dir"]).arg(&data);
    let admin = printed(first_key);
    let make_key = |line: &str| {
        let mut quorus = Command::new(beside("quorus"));
        quorus.args(["auth", "keys", "create"]).args(line.split_whitespace());
        printed(with_key(quorus, &admin))
    };
    let clients = make_key("me --role owner --role cluster-admin --all-namespaces");
    let workers = make_key("bench --queue bench");

    let load = |more: &str| with_key(command(&format!("chain --runs 2 --steps 2 --concurrency 1 {more}")), &clients);
    let refused = load("").output().unwrap();
    let stderr = String::from_utf8(refused.stderr).unwrap();
    assert_eq!(refused.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("QUORUS_WORKER_KEY") && stderr.contains("`quorus auth keys create bench --queue bench`"), "{stderr}");
    let same_process = load("").env("QUORUS_WORKER_KEY", &workers).output().unwrap();
    assert!(same_process.status.success(), "{same_process:?}");
    let worker = Guard(with_key(command("worker"), &workers).spawn().unwrap());
    let elsewhere = load("--no-worker").output().unwrap();
    assert!(elsewhere.status.success(), "{elsewhere:?}");
    drop(worker);
    cluster.stop().await;
}
