//! `quorus drill`: executes a workflow many times against a team's test systems, each time with a fault at another step.
//!
//! Pure code decides:
//! - `point.rs` names the places and kinds of faults.
//! - `relay.rs` sees all messages between the node and its workers, and causes a fault by changing one. `task.rs` has its
//!   state for one step.
//! - `trials.rs` chooses the faults, and `shorten.rs` shortens the waits of definitions.
//! - `judge.rs` compares observations, and `findings.rs` blames a step for each difference.
//! - `table.rs` has the answers for each step, and `report.rs` writes the result.
//!
//! These act:
//! - `settings.rs` reads the flags and the file.
//! - `link.rs` connects the relay to the node, and `commands.rs` executes the team's commands.
//! - `run.rs` executes one run, and `sequence.rs` all runs of a drill.

mod commands;
mod findings;
mod judge;
mod link;
mod point;
mod relay;
mod report;
mod run;
mod sequence;
mod settings;
mod shorten;
mod table;
mod task;
mod trials;

use std::time::Duration;

use quorus_language::Severity;
use quorus_sdk::{exit_code, v1};
use tokio::signal::unix::{Signal, SignalKind, signal};

pub(crate) use self::settings::Args;
use self::{
    commands::{Systems, Workers},
    link::Listener,
    report::{Report, Verdict},
    run::Runner,
    sequence::{Results, Sequence},
    settings::Settings,
};
use crate::{
    base::{Failure, Globals, client, failure::INTERRUPTED, input},
    definitions::{apply, definition::Resource, source},
    output::{term, text::span},
    trial::{answers::Answers, local::Local, setup::Setup},
    worker::containers,
};

/// The exit code for the verdict "unknown".
const UNKNOWN: u8 = 3;
/// The relay holds messages while the observer runs. No lease may end meanwhile.
const LEASE: &str = "--lease=10m";

pub(crate) async fn run(args: Args, globals: &Globals) -> Result<(), Failure> {
    let (settings, mut local_args) = Settings::read(args)?;
    let answers = Answers::new(settings.approve, &settings.signals)?;
    let checked = source::check(&source::read_all(&settings.paths)?, Severity::Error, globals);
    checked.report()?;
    let has_engine = containers::engine(local_args.engine.clone()).is_ok();
    let mut setup = Setup::new(apply::in_order(checked.resources, globals)?, settings.workflow.as_deref(), (false, has_engine), globals)?;
    let input = input::payload(settings.input.json(setup.definition())?);
    for resource in &mut setup.resources {
        match resource {
            Resource::Workflow { loaded, .. } => {
                shorten::workflow(&mut loaded.workflow, settings.max_wait, &answers.unsent().collect::<Vec<_>>())
            }
            Resource::Other { definition, .. } => shorten::limit(definition),
        }
    }
    let steps = trials::planned(&setup);
    settings.selection.check(&steps)?;
    term::note(&announcement(&setup.workflow.name, &settings));
    for remark in setup.remarks.iter().chain(setup.unserved.iter().filter(|_| settings.workers.is_empty())) {
        term::remark(globals, remark);
    }
    settings.enter_folder(&mut local_args)?;

    let mut stops = [signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?];
    let listener = Listener::bind()?;
    let hosts = settings.hosts.iter().map(|host| format!("--drill-host={host}"));
    local_args.node_flags.splice(0..0, [format!("--drill={}", listener.path().display()), LEASE.to_owned()].into_iter().chain(hosts));
    let mut local = Local::start(&local_args, &setup).await?;
    let (endpoints, namespace) = (vec![local.endpoint.clone()], Some(setup.workflow.namespace.clone()));
    let globals = &Globals { endpoints, namespace, region: None, ..globals.clone() };
    term::remark(globals, &format!("its node is at {}; in a browser: {}", local.endpoint, local.console));

    let (mut systems, mut workers, mut results) =
        (Systems::new(&settings, local_args.secrets_dir.as_deref()), Workers::default(), Results::default());
    let ended = async {
        let (link, client) = (listener.accept().await?, client::connect_to_wait(globals, None)?);
        for resource in &setup.resources {
            resource.apply(&client).await.map_err(|failure| failure.within(resource.source()))?;
        }
        workers.start(&settings.workers, &local.variables(&local_args, &setup))?;
        let request = v1::StartRunRequest { workflow: setup.workflow.name.clone(), input, ..Default::default() };
        let runner = Runner { client: &client, link, request, answers, settings: &settings, globals };
        let sequence = Sequence { runner, systems: &mut systems, results: &mut results, steps: &steps };
        let timeout = globals.timeout.unwrap_or(Duration::MAX);
        tokio::select! {
            stopped = sequence.execute() => Ok(stopped),
            failure = local.supervise(&local_args, &setup, &client) => Ok(Some(failure.message().to_owned())),
            ended = workers.supervise() => Ok(Some(ended)),
            () = tokio::time::sleep(timeout) => Ok(Some(format!("the drill has not ended after {} (--timeout)", span(timeout)))),
            () = stop_request(&mut stops) => Err(Failure::new(INTERRUPTED, "the drill was interrupted")),
        }
    }
    .await;
    // The workers stop first, so that no step changes the systems after their reset.
    tokio::join!(workers.stop(), local.stop());
    if !settings.selection.is_single() || ended.is_err() {
        last_reset(&mut systems, &mut stops, globals).await;
    }
    systems.stop().await;

    let stopped = ended.as_ref().map_or_else(|failure| Some(failure.message().to_owned()), Clone::clone);
    let report = Report::new(&setup.workflow.name, &steps, &results, stopped, &std::env::args().collect::<Vec<_>>());
    if let Some(path) = &settings.junit {
        std::fs::write(path, report.junit()?).map_err(|error| Failure::error(format!("can't write {}: {error}", path.display())))?;
    }
    if ended.is_ok() || !results.tried.is_empty() {
        term::print_as(globals, || report.value(), || report.text())?;
    }
    ended?;
    match report.verdict {
        Verdict::Valid => Ok(()),
        Verdict::Violated => Err(Failure::silent(exit_code::ERROR)),
        Verdict::Unknown => Err(Failure::silent(UNKNOWN)),
    }
}

fn announcement(workflow: &str, settings: &Settings) -> String {
    let hosts = if settings.hosts.is_empty() { "no host".to_owned() } else { format!("only {}", settings.hosts.join(", ")) };
    let file = settings.file.as_ref().map(|file| format!(" Its settings are in {}.", file.display())).unwrap_or_default();
    format!(
        "This drill executes the real steps of `{workflow}`, many times. Use it only with test systems.\nIts node calls {hosts}.{file}\n"
    )
}

async fn last_reset(systems: &mut Systems<'_>, stops: &mut [Signal; 3], globals: &Globals) {
    if !systems.is_changed() {
        return;
    }
    term::remark(globals, "resetting the test systems; Ctrl-C stops at once");
    let reset = tokio::select! {
        reset = systems.reset() => reset,
        () = stop_request(stops) => Err("the reset was interrupted".to_owned()),
    };
    if let Err(why) = reset {
        term::note(&format!("warning: the test systems are not reset: {why}\n"));
    }
}

async fn stop_request([interrupt, terminate, hangup]: &mut [Signal; 3]) {
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
        _ = hangup.recv() => {}
    }
}
