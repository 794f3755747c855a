//! The loads whose costs are counted, and their sizes.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, bail};
use quorus_proto::v1::{ApplyWorkflowRequest, RunStatus, Source, StartRunRequest, apply_workflow_request::Definition};
use quorus_sdk::{Client, Options, Output, Worker};
use quorus_sim::quiet::{SERVICE, Site};

use crate::counters::{Counts, Reader};

const STEPS: usize = 10;
/// The runs of `chain step`, one after another.
const ALONE: usize = 20;
/// The clients of `crowd step`. Each executes [`RUNS_EACH`] runs.
const CLIENTS: usize = 64;
const RUNS_EACH: usize = 2;
const ITEMS: usize = 1_000;
const IDLE_SECONDS: usize = 10;
/// The runs of `payload step`, and the size of the text that each of their steps gets from the step before.
const RELAYS: usize = 4;
const PAYLOAD_BYTES: usize = 16 << 10;
/// The workers of `fleet step`, and the slots of each.
const FLEET: usize = 16;
const FLEET_SLOTS: usize = 4;
/// A new cluster spreads its leaderships over its nodes within this time.
const SETTLES_WITHIN: Duration = Duration::from_secs(30);

/// Followers learn up to 20 ms late that the last records of a load are committed, and apply them up to a second later.
const APPLIED_WITHIN: Duration = Duration::from_secs(2);

/// The cost of a load for one of its units, for example for one step.
pub(crate) struct Cost {
    pub(crate) load: &'static str,
    pub(crate) counts: Counts,
}

/// Executes all loads one after another, and returns their costs.
pub(crate) async fn count_all(site: Site, reader: Reader) -> anyhow::Result<Vec<Cost>> {
    let Site { endpoints, connector } = site;
    // Leases contain the name of the worker. A generated name would contain the process id, whose
    // length varies.
    let worker = Worker::builder(endpoints.iter().cloned()).name("worker").connector(connector.clone()).queue("budget").concurrency(4_096);
    let outputs = Arc::new(AtomicUsize::new(0));
    let relay = move |_| {
        let text = format!("{:0PAYLOAD_BYTES$}", outputs.fetch_add(1, Ordering::Relaxed));
        async move { Ok(Output::from(serde_json::Value::String(text))) }
    };
    let worker = worker.register("nothing", |_| async { Ok(()) }).register("relay", relay).build()?;
    tokio::spawn(worker.run(std::future::pending()));
    let client = Arc::new(Client::new(Options { endpoints: endpoints.clone(), connector: Some(connector.clone()), ..Options::default() })?);
    apply(&client).await?;
    tokio::time::sleep(SETTLES_WITHIN).await;
    // After the warm-up the nodes know the worker, the connections are open and the plans are
    // compiled.
    for number in 0..ALONE {
        run(&client, "chain", format!("warm-up-{number}")).await?;
    }

    let mut costs = Vec::new();
    let mut counted = |load, before: Counts, units| costs.push(Cost { load, counts: reader.read().since(&before).each(units) });

    tokio::time::sleep(APPLIED_WITHIN).await;
    let before = reader.read();
    tokio::time::sleep(Duration::from_secs(IDLE_SECONDS as u64)).await;
    counted("idle second", before, IDLE_SECONDS);

    let before = reader.read();
    for number in 0..ALONE {
        run(&client, "chain", format!("alone-{number}")).await?;
    }
    counted("chain step", before, ALONE * STEPS);

    let before = reader.read();
    crowd(&client, "chain").await?;
    counted("crowd step", before, CLIENTS * RUNS_EACH * STEPS);

    let before = reader.read();
    run(&client, "fanout", "fanout".to_owned()).await?;
    counted("fanout item", before, ITEMS);

    run(&client, "relay", "relay-warm-up".to_owned()).await?;
    tokio::time::sleep(APPLIED_WITHIN).await;
    let before = reader.read();
    for number in 0..RELAYS {
        run(&client, "relay", format!("relay-{number}")).await?;
    }
    // The followers' share counts, too.
    tokio::time::sleep(APPLIED_WITHIN).await;
    counted("payload step", before, RELAYS * STEPS);

    for (load, workflow, units) in
        [("http step", "http", STEPS), ("one-key step", "one-key", STEPS), ("timer run", "timer", 1), ("fleet step", "fleet", STEPS)]
    {
        for number in (0..FLEET).filter(|_| workflow == "fleet") {
            let worker = Worker::builder(endpoints.iter().cloned()).name(format!("worker-{number}")).connector(connector.clone());
            let worker = worker.queue("fleet").concurrency(FLEET_SLOTS).register("nothing", |_| async { Ok(()) });
            tokio::spawn(worker.build()?.run(std::future::pending()));
        }
        run(&client, workflow, format!("{workflow}-warm-up")).await?;
        tokio::time::sleep(APPLIED_WITHIN).await;
        let before = reader.read();
        crowd(&client, workflow).await?;
        tokio::time::sleep(APPLIED_WITHIN).await;
        counted(load, before, CLIENTS * RUNS_EACH * units);
    }
    Ok(costs)
}

/// Executes runs of a workflow from [`CLIENTS`] clients.
async fn crowd(client: &Arc<Client>, workflow: &'static str) -> anyhow::Result<()> {
    let clients = (0..CLIENTS).map(|number| {
        let client = client.clone();
        tokio::spawn(async move {
            for turn in 0..RUNS_EACH {
                run(&client, workflow, format!("{workflow}-{number}-{turn}")).await?;
            }
            anyhow::Ok(())
        })
    });
    for client in clients.collect::<Vec<_>>() {
        client.await??;
    }
    Ok(())
}

/// Applies the workflows. The client repeats the calls while the nodes start.
async fn apply(client: &Client) -> anyhow::Result<()> {
    let task = "task: {type: nothing, queue: budget}";
    let mut chain = format!("    - {{id: s0, {task}}}\n");
    let relaying = "task: {type: relay, queue: budget}";
    let mut relay = format!("    - {{id: s0, {relaying}}}\n");
    for step in 1..STEPS {
        relay.push_str(&format!("    - {{id: s{step}, needs: [s{0}], with: '${{steps.s{0}.output}}', {relaying}}}\n", step - 1));
        chain.push_str(&format!("    - {{id: s{step}, needs: [s{}], {task}}}\n", step - 1));
    }
    let items = (0..ITEMS).map(|item| item.to_string()).collect::<Vec<_>>().join(", ");
    let fanout = format!("    - {{id: each, for_each: {{in: [{items}], max_parallel: 250, steps: [{{id: item, {task}}}]}}}}\n");
    let shapes = [
        ("http", chain.replace(task, &format!("http: {{url: '{SERVICE}/plain/'}}"))),
        ("one-key", format!("{chain}  concurrency: {{key: all, limit: {}, on_conflict: queue}}\n", CLIENTS / 2)),
        ("timer", "    - {id: nap, wait: {for: 1s}}\n".to_owned()),
        ("fleet", chain.replace("queue: budget", "queue: fleet")),
    ];
    for (name, steps) in [("chain", chain), ("fanout", fanout), ("relay", relay)].into_iter().chain(shapes) {
        let text = format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec:\n  steps:\n{steps}");
        let definition = Some(Definition::Source(Source { text, ..Source::default() }));
        client
            .apply_workflow(ApplyWorkflowRequest { definition, ..Default::default() })
            .await
            .with_context(|| format!("applying {name}"))?;
    }
    Ok(())
}

/// Starts a run and waits for its end, as clients do.
async fn run(client: &Client, workflow: &str, run_id: String) -> anyhow::Result<()> {
    let request = StartRunRequest { workflow: workflow.to_owned(), run_id: run_id.clone(), summary_only: true, ..Default::default() };
    let run = client.start_and_wait(request).await?;
    if run.status() != RunStatus::Succeeded {
        bail!("{run_id} did not succeed: {run:?}");
    }
    Ok(())
}
