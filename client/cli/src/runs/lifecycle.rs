//! `quorus runs
//! signal|approve|reject|pause|resume|retry|restart|skip|compensate|migrate|annotate|why`: commands
//! with which people control a run.

use clap::Subcommand;
use quorus_sdk::{Client, exit_code, v1};

use super::{
    approvals,
    bulk::{self, Pace, Targets, Verb},
    lifecycle_view as view, many, migrate, parent,
    select::Select,
};
use crate::{
    base::{
        Failure, Globals,
        args::{json_text, key_value, labels},
        client, console,
        input::{self, InputArgs},
        names, repeat,
    },
    output::{render, term, text::namespace_option},
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Send a signal to a run, which can be started for it
    Signal(Signal),
    /// Approve a waiting approval step, of one run or of all that flags select
    Approve {
        #[command(flatten)]
        decide: Decide,
        #[command(flatten)]
        values: approvals::ValueArgs,
    },
    /// Reject a waiting approval step: it fails
    Reject(Decide),
    /// Begin no new attempts of runs until they are resumed
    Pause(Many),
    /// End the pause of runs, continue them after their budget, or try blocked functions again
    Resume(Resume),
    /// Go on from the failed steps of runs
    Retry(Repair),
    /// Undo a step and what depends on it, then execute them again
    Restart {
        #[command(flatten)]
        targets: Targets,
        /// The step to begin again with, or an item, for example `regions[3]`
        #[arg(long = "from", value_name = "STEP")]
        step: String,
        #[command(flatten)]
        why: Why,
    },
    /// End a waiting step as skipped, so that later steps can begin
    Skip {
        #[arg(help = "Id of the run, or @latest[:WORKFLOW]")]
        #[arg(value_name = "RUN")]
        id: String,
        /// The step to skip
        #[arg(value_name = "STEP")]
        step: String,
        /// What other steps read as its output: JSON, @FILE, or - for stdin [default: null]
        #[arg(long, value_name = "JSON")]
        value: Option<String>,
        #[command(flatten)]
        why: Why,
    },
    /// Compensate the steps of runs that need attention
    Compensate(Many),
    /// Move runs to another version of their workflow
    Migrate {
        #[command(flatten)]
        targets: Targets,
        /// The version [default: the latest]
        #[arg(long, value_name = "NUMBER")]
        to_version: Option<u64>,
        #[command(flatten)]
        why: Why,
    },
    /// Write a remark into the history of a run
    Annotate {
        #[arg(help = "Id of the run, or @latest[:WORKFLOW]")]
        #[arg(value_name = "RUN")]
        id: String,
        /// The remark
        #[arg(value_name = "TEXT")]
        text: String,
        /// The run caused an incident, so it counts as a failed change
        #[arg(long)]
        incident: bool,
    },
    /// Say what a run waits for or why it failed, and compare it with earlier runs
    Why {
        #[arg(help = "Id of the run, or @latest[:WORKFLOW]")]
        #[arg(value_name = "RUN")]
        id: String,
        /// Leave out data of the run: names of items, last lines, measurements and answers of services
        #[arg(long)]
        no_data: bool,
    },
    #[command(flatten)]
    Many(many::Command),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Signal {
    #[arg(help = "Id of the run, or @latest[:WORKFLOW]")]
    #[arg(value_name = "RUN")]
    id: String,
    /// Name of the signal
    #[arg(value_name = "NAME")]
    name: String,
    /// What the step reads as `signal`: JSON, @FILE, or - for stdin
    #[arg(long, value_name = "JSON")]
    payload: Option<String>,
    /// Id of the signal; a run takes a signal with the same id only once [default: random]
    #[arg(long, value_name = "ID")]
    signal_id: Option<String>,
    /// Start a run of this workflow with the run's id, unless one is active
    #[arg(long, value_name = "WORKFLOW")]
    start: Option<String>,
    #[command(flatten)]
    input: InputArgs,
    /// Label of the run that is started, as key=value; may be repeated
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = key_value, requires = "start")]
    label: Vec<(String, String)>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Decide {
    #[arg(help = "Id of the run, or @latest[:WORKFLOW]; leave it out if flags say which runs")]
    #[arg(value_name = "RUN")]
    id: Option<String>,
    /// The approval step [default: the one that waits]
    #[arg(value_name = "STEP")]
    step: Option<String>,
    #[command(flatten)]
    why: Why,
    #[command(flatten)]
    select: Select,
    /// Only show what would be affected
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pace: Pace,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Many {
    #[command(flatten)]
    targets: Targets,
    /// Recorded in the history
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
    reason: String,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Resume {
    #[command(flatten)]
    many: Many,
    #[command(flatten)]
    budget: Budget,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Budget {
    /// Raise the budget of each run by this amount
    #[arg(long, default_value = "0", hide_default_value = true, value_name = "AMOUNT")]
    raise_budget: f64,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Repair {
    #[command(flatten)]
    targets: Targets,
    /// Durable functions repeat no recorded call, and tasks keep their idempotency keys
    #[arg(long)]
    keep_journal: bool,
    #[command(flatten)]
    budget: Budget,
    #[command(flatten)]
    why: Why,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Why {
    /// Recorded in the history
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
    pub(crate) reason: String,
    /// Role to act in; may be repeated. Only a secure cluster checks that you have it
    #[arg(long, value_name = "ROLE")]
    role: Vec<String>,
}

impl Why {
    pub(crate) fn principal(&self, globals: &Globals) -> Option<v1::Principal> {
        Some(v1::Principal { roles: self.role.clone(), ..globals.principal() })
    }

    /// Returns an error if a rejection has no reason.
    pub(crate) fn must_explain(&self, reject: bool) -> Result<(), Failure> {
        if reject && self.reason.is_empty() { Err(Failure::usage("a rejection needs a --reason")) } else { Ok(()) }
    }
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    match command {
        Command::Signal(args) => signal(&client, globals, args).await,
        Command::Approve { decide: args, values } => decide(&client, globals, args, &values.read()?, false).await,
        Command::Reject(args) => decide(&client, globals, args, &input::Input::default(), true).await,
        Command::Pause(Many { targets, reason }) => {
            let verb = Verb::of_runs("pause", "paused", "status=open");
            bulk::each(globals, targets, verb, |client, run| {
                let request = v1::PauseRunRequest { run_id: run.run_id, reason: reason.clone(), ..Default::default() };
                async move { client.pause_run(request).await.map(Some) }
            })
            .await
        }
        Command::Resume(Resume { many: Many { targets, reason }, budget: Budget { raise_budget } }) => {
            let verb = Verb::of_runs("resume", "resumed", "status=open");
            bulk::each(globals, targets, verb, |client, run| {
                let request = v1::ResumeRunRequest { run_id: run.run_id, reason: reason.clone(), raise_budget, ..Default::default() };
                async move { client.resume_run(request).await.map(Some) }
            })
            .await
        }
        Command::Retry(Repair { targets, keep_journal, budget: Budget { raise_budget }, why }) => {
            if !keep_journal {
                super::journal::warn_of_repetition(globals, &client, &targets.ids).await;
            }
            let verb = Verb { repairs: true, ..Verb::of_runs("retry", "retried", "status=failed,cancelled,needs_attention") };
            bulk::each(globals, targets, verb, |client, run| {
                let (reason, principal) = (why.reason.clone(), why.principal(globals));
                let request =
                    v1::RetryRunRequest { run_id: run.run_id, reason, principal, raise_budget, keep_journal, ..Default::default() };
                async move { client.retry_run(request).await.map(Some) }
            })
            .await
        }
        Command::Restart { targets, step, why } => {
            let verb = Verb { repairs: true, ..Verb::of_runs("restart", "restarted", "status=ended,needs_attention") };
            bulk::each(globals, targets, verb, |client, run| {
                let (step, reason, principal) = (step.clone(), why.reason.clone(), why.principal(globals));
                let request = v1::RestartRunRequest { run_id: run.run_id, step, reason, principal, ..Default::default() };
                async move { client.restart_run(request).await.map(Some) }
            })
            .await
        }
        Command::Skip { id: run_id, step, value, why } => {
            let output = payload("--value", value.as_deref())?;
            let principal = why.principal(globals);
            let (run, name) = (run_id.clone(), step.clone());
            let request = v1::SkipStepRequest { run_id, step, output, reason: why.reason, principal, ..Default::default() };
            match client.skip_step(request).await {
                Ok(run) => {
                    changed(globals, &run)?;
                    if run.status() == v1::RunStatus::NeedsAttention {
                        let explain = v1::ExplainRunRequest { run_id: run.run_id.clone(), ..Default::default() };
                        // The skip was carried out, so a missing explanation is no error.
                        if let Ok(answer) = client.explain_run(explain).await {
                            term::remark(globals, view::why(&answer).trim_end());
                        }
                    }
                    parent::tell(&client, globals, &run).await;
                    Ok(())
                }
                Err(error) => Err(names::of_step(&client, &run, &name, error).await),
            }
        }
        Command::Compensate(Many { targets, reason }) => {
            let verb = Verb::of_runs("compensate", "being compensated", "status=failed,cancelled,needs_attention");
            bulk::each(globals, targets, verb, |client, run| {
                let request = v1::CompensateRunRequest { run_id: run.run_id, reason: reason.clone(), ..Default::default() };
                async move { client.compensate_run(request).await.map(Some) }
            })
            .await
        }
        Command::Migrate { targets, to_version, why } => {
            migrate::run(&client, globals, targets, to_version.unwrap_or_default(), &why).await
        }
        Command::Annotate { id: run_id, text, incident } => {
            let request = v1::AnnotateRunRequest { run_id, text, incident, ..Default::default() };
            changed(globals, &client.annotate_run(request).await?)
        }
        Command::Why { id: run_id, no_data } => {
            let mut answer =
                client.explain_run(v1::ExplainRunRequest { run_id, compare: true, without_data: no_data, ..Default::default() }).await?;
            add_tolerated(&client, &mut answer, no_data).await?;
            term::print_as(globals, || render::value(&answer), || view::why(&answer))?;
            console::tell(&client, globals, &answer.run.unwrap_or_default()).await;
            Ok(())
        }
        Command::Many(command) => many::run(command, globals).await,
    }
}

async fn signal(client: &Client, globals: &Globals, args: Signal) -> Result<(), Failure> {
    if args.payload.as_deref() == Some("-") && args.input.reads_stdin() {
        return Err(Failure::usage("--payload and --input can't both be stdin"));
    }
    if args.input.is_given() && args.start.is_none() {
        return Err(Failure::usage("--input is for the run that --start starts").hint("the value of the signal is given with --payload"));
    }
    let payload = self::payload("--payload", args.payload.as_deref())?;
    crate::base::encrypted::warn_of_missing(globals, "the payload", payload.as_ref());
    let signal_id = args.signal_id.unwrap_or_else(|| uuid::Uuid::new_v4().to_string());
    let unclear = |error| repeat::unclear(error, "--signal-id", &signal_id);
    let Some(workflow) = args.start else {
        let signal_id = signal_id.clone();
        let request = v1::SignalRunRequest { run_id: args.id, name: args.name, signal_id, payload, ..Default::default() };
        return changed(globals, &client.signal_run(request).await.map_err(unclear)?);
    };
    let input = input::payload(args.input.read()?.json_for(client, globals, &workflow, 0).await?);
    crate::base::encrypted::warn_of_missing(globals, "the input", input.as_ref());
    // Use the signal's id as the request id, too. So a repeated command neither starts a second run
    // nor sends a second signal.
    let request_id = signal_id.clone();
    let start = v1::StartRunRequest { workflow, run_id: args.id, input, request_id, labels: labels(args.label), ..Default::default() };
    let request = v1::SignalWithStartRunRequest { start: Some(start), name: args.name, signal_id: signal_id.clone(), payload };
    let answer = client.signal_with_start_run(request).await.map_err(unclear)?;
    super::watch::warn_of_policies(globals, "the start", &answer.warnings);
    changed(globals, &answer.run.unwrap_or_default())
}

async fn decide(client: &Client, globals: &Globals, args: Decide, values: &input::Input, reject: bool) -> Result<(), Failure> {
    let Decide { id, step, why, select, dry_run, pace } = args;
    why.must_explain(reject)?;
    if !select.is_empty() {
        let targets = Targets { ids: Vec::new(), select, dry_run, pace };
        // Without a run, the first argument is the step.
        return match (id, step) {
            (None, _) => approvals::decide_waiting(client, globals, (targets, None), (&why, values), reject).await,
            (Some(step), None) if values.is_empty() => many::decide(globals, &step, targets, &why, reject).await,
            (Some(step), None) => approvals::decide_waiting(client, globals, (targets, Some(&step)), (&why, values), reject).await,
            (Some(_), Some(_)) => Err(Failure::usage("name a run, or say which with flags, but not both")),
        };
    }
    let Some(run) = id else { return Err(Failure::usage("which run? Name it, or say which with flags such as --workflow and --label")) };
    let name = match step {
        Some(step) => step,
        None => waiting_approval(client, &run).await?,
    };
    if dry_run {
        let line = || format!("would {} step {name} of run {run}\n", if reject { "reject" } else { "approve" });
        return term::print_as(globals, || serde_json::json!({"run_id": run, "step": name}), line);
    }
    let (run_id, step, principal) = (run.clone(), name.clone(), why.principal(globals));
    let values = approvals::typed_for(client, globals, values, &run, &name).await?;
    let request = v1::ApproveStepRequest { run_id, step, reject, reason: why.reason, principal, values, ..Default::default() };
    match client.approve_step(request).await {
        Ok(run) => changed(globals, &run),
        Err(error) if error.reason() == "INVALID_ARGUMENT" && !reject => Err(Failure::from(error)
            .hint("the first approver gives each value as `--input KEY=VALUE`; `quorus approvals list -o yaml` shows the schema")),
        Err(error) => Err(names::of_step(client, &run, &name, error).await),
    }
}

/// The approval step of a run that is waiting. It is an error if several are waiting, because the
/// person must choose one.
async fn waiting_approval(client: &Client, run_id: &str) -> Result<String, Failure> {
    let run = client.run_outline(v1::GetRunRequest { run_id: run_id.to_owned(), ..Default::default() }).await?;
    let waits = |step: &&v1::StepState| step.approval.is_some() && step.status() == v1::StepStatus::Awaiting;
    let waiting: Vec<_> = run.steps.iter().filter(waits).map(|step| step.step.clone()).collect();
    match waiting.as_slice() {
        [step] => Ok(step.clone()),
        [] => Err(Failure::new(exit_code::NOT_FOUND, format!("no approval of run {run_id} waits"))
            .hint(format!("see `quorus runs describe {run_id}{}`", namespace_option(&run.namespace)))),
        several => Err(Failure::usage(format!("several approvals of run {run_id} wait: {}; name one", several.join(", ")))),
    }
}

/// Reads an optional JSON value.
pub(crate) fn payload(flag: &str, argument: Option<&str>) -> Result<Option<v1::Payload>, Failure> {
    Ok(input::payload(argument.map(|argument| json_text(flag, argument)).transpose()?))
}

fn changed(globals: &Globals, run: &v1::Run) -> Result<(), Failure> {
    let line = || if globals.quiet { String::new() } else { bulk::status_line(run) };
    term::print_as(globals, || render::value(run), line)
}

/// Adds the failures that a run has gone on after. The explanation of a node has only those that have failed the run.
async fn add_tolerated(client: &quorus_sdk::Client, answer: &mut v1::ExplainRunResponse, no_data: bool) -> Result<(), Failure> {
    let Some(run) = answer.run.as_ref().filter(|run| matches!(run.status(), v1::RunStatus::Succeeded | v1::RunStatus::Running)) else {
        return Ok(());
    };
    let mut run = client.try_whole_run(run).await?;
    if no_data {
        run.steps.iter_mut().for_each(|step| step.item_name.clear());
    }
    for reason in quorus_views::states::tolerated(&run) {
        answer.run_reasons.push(reason.sentence);
        answer.run_reason_parts.push(reason.parts);
    }
    Ok(())
}
