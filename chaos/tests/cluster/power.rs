//! A real node loses power while RocksDB writes each kind of file. It is alone, so no replica hides a loss.
//!
//! Its memtables are small, so flushes and compactions follow within seconds. `QUORUS_POWER_SEEDS=20` repeats the faults with more seeds.
#![cfg(all(target_os = "linux", debug_assertions))]

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use parking_lot::Mutex;
use quorus_chaos::disk::lossy::{
    control::{Order, SyncPoint},
    keep::Keep,
    mount::Mounted,
};
use quorus_chaos_base::{cluster::Cluster, random::Rng};
use quorus_proto::v1::{self, apply_workflow_request::Definition};
use quorus_sdk::{Client, TaskContext, TaskError, Worker};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// Time limit for each step, also on a slow machine.
const PATIENCE: Duration = Duration::from_secs(120);
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// The names of RocksDB's threads.
const FLUSH: &str = "rocksdb:high";
const COMPACTION: &str = "rocksdb:low";
/// The files and threads at whose syncs the power goes under load.
const UNDER_LOAD: [(&str, &str); 6] =
    [(".sst", COMPACTION), (".blob", FLUSH), (".sst", FLUSH), ("MANIFEST", FLUSH), (".log", ""), ("MANIFEST", COMPACTION)];
/// The files at whose syncs it goes again during the recovery.
const IN_RECOVERY: [&str; 3] = [".sst", "MANIFEST", "dbtmp"];

/// Runs that stay open through all faults.
const KEPT: &str = "
  search: {key: '${input.key}'}
  output: ['${input}', '${steps.a.output}', '${steps.b.output}']
  steps:
    - {id: a, task: {type: next}, with: '${input}'}
    - {id: go, needs: [a], signal: {name: go}}
    - {id: b, needs: [go], task: {type: next}, with: '${steps.a.output}'}";
/// Runs that fill the memtables, and are removed together.
const SHORT: &str = "
  retention: 1s
  steps: [{id: a, set: 1}]";
/// Enough neighbours for a deleted range.
const SHORT_AT_ONCE: usize = 12;
/// Around the sizes from which a value has its own row, and a place in a blob file.
const SIZES: [usize; 7] = [20, 470, 520, 990, 1100, 8200, 30_000];

/// The value that belongs to a key.
fn value(key: &str) -> Value {
    let mut dice = Rng::for_purpose(0, key);
    let size = *dice.one_of(&SIZES);
    let text: String = std::iter::repeat_with(|| format!("{:016x}", dice.draw())).take(size.div_ceil(16)).collect();
    json!({"key": key, "text": text})
}

struct Machine {
    node: Cluster,
    disk: Mounted,
    /// The text log of RocksDB, below the simulated disk.
    log: PathBuf,
    changes_lost: u64,
}

impl Machine {
    fn new(folder: &Path) -> Self {
        let program = Path::new(env!("CARGO_BIN_EXE_quorus-chaos")).with_file_name("quorusd");
        let mut node = Cluster::plan(&program, folder, 1, &["--shards", "1", "--lease", "10m"].map(String::from)).unwrap();
        node.set_variable(1, "QUORUS_MEMTABLE_KIB", "1024");
        let disk = Mounted::new(&folder.join("backing"), &node.data_of(1)).unwrap();
        Self { node, disk, log: folder.join("backing/live/db/LOG"), changes_lost: 0 }
    }

    async fn start(&mut self) {
        self.node.start_node(1).unwrap();
        let ready = self.node.wait_ready(PATIENCE).await;
        assert!(ready.is_ok(), "{ready:?}\n{}", fs::read_to_string(self.node.log_of(1)).unwrap());
    }

    async fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let may_go_on = self.node.is_alive(1) && Instant::now() < deadline;
            if holds(self) {
                return;
            }
            assert!(may_go_on, "expected {what}\n{}", fs::read_to_string(self.node.log_of(1)).unwrap());
            sleep(LOOK_AGAIN).await;
        }
    }

    fn has_flushed_a_deleted_range(&self) -> bool {
        let flushes = regex::Regex::new(r#""cf_name": "state".*"num_range_deletions": [1-9]"#).unwrap();
        flushes.is_match(&String::from_utf8_lossy(&fs::read(&self.log).unwrap()))
    }

    fn aim(&self, file: &str, thread: &str, after: u64) {
        anstream::println!("the power goes at sync {after} of `{file}` by `{thread}`");
        self.disk.follow(&Order::PowerOffAt(SyncPoint { file: file.to_owned(), thread: thread.to_owned(), after }));
    }

    async fn lose_power(&mut self, dice: &mut Rng) {
        self.until("that sync", |machine| machine.disk.follow(&Order::Show).is_off).await;
        // The node may have stopped itself already.
        let _ = self.node.kill(1).await;
        let keep = *dice.one_of(&[Keep::Nothing, Keep::Prefix, Keep::Scattered(50)]);
        let answer = self.disk.follow(&Order::PowerLoss { keep, torn: true, seed: dice.draw(), kill: None });
        assert_eq!(answer.error, "");
        self.changes_lost += answer.changes_lost;
        self.disk.follow(&Order::PowerOn);
    }

    async fn lose_power_everywhere(&mut self, seed: u64) {
        let mut dice = Rng::new(seed);
        self.until("a deleted range in a file", Self::has_flushed_a_deleted_range).await;
        for (round, (file, thread)) in UNDER_LOAD.into_iter().enumerate() {
            self.aim(file, thread, if thread == COMPACTION { 0 } else { dice.below(4) });
            self.lose_power(&mut dice).await;
            if round % 2 == 0 {
                self.aim(IN_RECOVERY[round / 2], "", 0);
                self.node.start_node(1).unwrap();
                self.lose_power(&mut dice).await;
            }
            self.start().await;
        }
    }
}

/// Repeats a start until it is acknowledged, and returns the uid.
async fn start(client: &Client, workflow: &str, id: String, input: v1::Payload) -> String {
    let request =
        v1::StartRunRequest { workflow: workflow.to_owned(), run_id: id.clone(), request_id: id, input: Some(input), ..Default::default() };
    let deadline = Instant::now() + PATIENCE;
    loop {
        match client.start_run(request.clone()).await {
            Ok(answer) => return answer.run.unwrap().run_uid,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
        sleep(LOOK_AGAIN).await;
    }
}

/// Starts kept runs between groups of short ones. Returns the uid of each kept run by its id.
async fn load(client: &Client, stop: &CancellationToken) -> BTreeMap<String, String> {
    let mut dice = Rng::new(0);
    let filling: Vec<u8> = (0..4000).flat_map(|_| dice.draw().to_le_bytes()).collect();
    let filling = v1::Payload { data: filling.into(), encoding: "raw".to_owned() };
    let mut kept = BTreeMap::new();
    while !stop.is_cancelled() {
        let id = format!("kept-{}", kept.len());
        let input = v1::Payload { data: value(&id).to_string().into(), encoding: "json".to_owned() };
        kept.insert(id.clone(), start(client, "kept", id.clone(), input).await);
        // A repeated start could meet the removal of its run, and nothing depends on a single one.
        let short = v1::StartRunRequest { workflow: "short".to_owned(), input: Some(filling.clone()), ..Default::default() };
        join_all((0..SHORT_AT_ONCE).map(|_| client.start_run(short.clone()))).await;
    }
    kept
}

async fn listed(client: &Client, workflow: &str, filter: String) -> Vec<String> {
    let request = v1::ListRunsRequest { workflow: workflow.to_owned(), filter, ..Default::default() };
    client.list_runs(request).await.unwrap().runs.into_iter().map(|run| run.run_uid).collect()
}

#[tokio::test]
#[ignore = "needs mounts"]
async fn a_single_node_keeps_all_that_it_has_acknowledged() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = Machine::new(folder.path());
    machine.start().await;
    let client = Client::with_endpoints(machine.node.endpoints()).unwrap();
    for (name, spec) in [("kept", KEPT), ("short", SHORT)] {
        let text = format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec:{spec}\n");
        let definition = Some(Definition::Source(v1::Source { text, name: name.to_owned() }));
        client.apply_workflow(v1::ApplyWorkflowRequest { definition, ..Default::default() }).await.unwrap();
    }
    let executed = Arc::new(Mutex::new(BTreeMap::<String, Vec<Value>>::new()));
    let ledger = executed.clone();
    let worker = Worker::builder(machine.node.endpoints()).register("next", move |context: TaskContext| {
        let input: Value = context.input().unwrap();
        let output = value(&format!("{}>", input["key"].as_str().unwrap()));
        ledger.lock().entry(context.task().run_id.clone()).or_default().push(input);
        async { Ok::<_, TaskError>(output) }
    });
    tokio::spawn(worker.build().unwrap().run(std::future::pending()));

    let stop = CancellationToken::new();
    let faults = async {
        for seed in 1..=std::env::var("QUORUS_POWER_SEEDS").map_or(1, |count| count.parse().unwrap()) {
            machine.lose_power_everywhere(seed).await;
        }
        stop.cancel();
    };
    let (kept, ()) = tokio::join!(load(&client, &stop), faults);
    anstream::println!("{} runs are kept, and {} writes were lost", kept.len(), machine.changes_lost);
    assert!(machine.changes_lost > 0);

    for (id, uid) in &kept {
        client.signal_run(v1::SignalRunRequest { run_id: id.clone(), name: "go".to_owned(), ..Default::default() }).await.unwrap();
        timeout(PATIENCE, client.wait_run("default", id)).await.unwrap().unwrap();
        let run = client.get_run(v1::GetRunRequest { run_id: id.clone(), ..Default::default() }).await.unwrap();
        let values = ["", ">", ">>"].map(|end| value(&format!("{id}{end}")));
        assert_eq!((run.status(), &run.run_uid), (v1::RunStatus::Succeeded, uid), "{id}");
        assert!(serde_json::from_slice::<Value>(&run.output.unwrap().data).unwrap() == json!(values), "{id} has another output");
        assert!(executed.lock()[id] == values[..2], "a step of {id} was repeated, or got another input");
        assert_eq!(listed(&client, "kept", format!("search.key={id}")).await, std::slice::from_ref(uid));
    }
    let removed = async {
        while !listed(&client, "short", String::new()).await.is_empty() {
            sleep(LOOK_AGAIN).await;
        }
    };
    timeout(PATIENCE, removed).await.expect("the short runs are removed");
    machine.node.stop().await;
}
