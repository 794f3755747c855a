//! Benchmark of task dispatch: one node and one worker execute a chain of tasks that do nothing.
//!
//! The cluster has a single node, so the result contains no replication to other nodes. The node
//! still syncs its log.

#![allow(missing_docs, reason = "the macros of criterion make an undocumented function")]

use anyhow::Context as _;
use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use quorus_chaos_base::cluster::free_ports;
use quorus_node::node;
use quorus_node_base::config::Config;
use quorus_proto::v1::{ApplyWorkflowRequest, Source, StartRunRequest, apply_workflow_request::Definition};
use quorus_sdk::{Client, Options, Worker};
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

/// The same allocator as in the nodes.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const STEPS: u64 = 100;

/// Starts a cluster of one node and a worker whose tasks do nothing. Returns a client with the
/// workflow applied.
async fn node_and_worker(folder: &std::path::Path) -> anyhow::Result<Client> {
    let ports = free_ports(2)?;
    let [listen, http_listen] = [ports[0], ports[1]].map(|port| std::net::SocketAddr::from(([127, 0, 0, 1], port)));
    let address = listen.to_string();
    let peers = [(1, address.clone())].into();
    let config = Config { listen, http_listen, advertise: address.clone(), peers, shards: 1, ..Config::alone(1, folder) };
    // The node gets its own tokio runtime, as it would have in its own process.
    let node = Runtime::new()?;
    std::thread::spawn(move || node.block_on(node::run(config, None, quorus_tasks::Tasks::default(), CancellationToken::new())));
    let worker = Worker::builder([address.clone()]).queue("bench").concurrency(64).register("nothing", |_| async { Ok(()) }).build()?;
    tokio::spawn(worker.run(std::future::pending()));
    let client = Client::new(Options { endpoints: vec![address], ..Options::default() })?;
    let step = |step: u64| match step.checked_sub(1) {
        None => "    - {id: s0, task: {type: nothing, queue: bench}}\n".to_owned(),
        Some(before) => format!("    - {{id: s{step}, needs: [s{before}], task: {{type: nothing, queue: bench}}}}\n"),
    };
    let steps: String = (0..STEPS).map(step).collect();
    let text = format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: chain}}\nspec:\n  steps:\n{steps}");
    let definition = Some(Definition::Source(Source { text, ..Source::default() }));
    // The client repeats this call until the node is ready.
    client.apply_workflow(ApplyWorkflowRequest { definition, ..Default::default() }).await.context("the node is not ready")?;
    Ok(client)
}

async fn run(client: &Client) -> anyhow::Result<()> {
    client.start_and_wait(StartRunRequest { workflow: "chain".to_owned(), summary_only: true, ..Default::default() }).await?;
    Ok(())
}

fn dispatch(criterion: &mut Criterion) {
    let runtime = Runtime::new().expect("a runtime");
    let folder = tempfile::tempdir().expect("a folder");
    let client = runtime.block_on(node_and_worker(folder.path())).expect("a node");
    let mut group = criterion.benchmark_group("dispatch, one node");
    group.throughput(Throughput::Elements(STEPS)).sample_size(20);
    group.bench_function("100 tasks, one after another", |bencher| bencher.iter(|| runtime.block_on(run(&client)).expect("a run")));
    group.finish();
}

criterion_group!(benches, dispatch);
criterion_main!(benches);
