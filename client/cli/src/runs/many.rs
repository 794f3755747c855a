//! `quorus runs signal-many|approve-many|reject-many|skip-many|annotate-many`: actions on many
//! runs. They have separate commands, because the commands for one run need further arguments
//! besides the run. Other actions accept many runs directly.

use clap::Subcommand;
use quorus_sdk::v1;

use super::{
    bulk::{self, Targets, Verb},
    lifecycle::{Why, payload},
};
use crate::base::{Failure, Globals};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Send the same signal to many active runs
    #[command(name = "signal-many")]
    Signal(Signal),
    /// Approve the same waiting step of many runs
    #[command(name = "approve-many")]
    Approve(OfStep),
    /// Reject the same waiting step of many runs: it fails
    #[command(name = "reject-many")]
    Reject(OfStep),
    /// End the same waiting step of many runs as skipped
    #[command(name = "skip-many")]
    Skip {
        #[command(flatten)]
        of: OfStep,
        /// What other steps read as its output: JSON, @FILE, or - for stdin [default: null]
        #[arg(long, value_name = "JSON")]
        value: Option<String>,
    },
    /// Write the same remark into the histories of many runs
    #[command(name = "annotate-many")]
    Annotate {
        /// The remark
        #[arg(value_name = "TEXT")]
        text: String,
        #[command(flatten)]
        targets: Targets,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Signal {
    /// Name of the signal
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    targets: Targets,
    /// What the steps read as `signal`: JSON, @FILE, or - for stdin
    #[arg(long, value_name = "JSON")]
    payload: Option<String>,
    /// A run takes a signal with this id once, so that a repeated command does no harm [default: random]
    #[arg(long, value_name = "ID")]
    signal_id: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct OfStep {
    /// The step
    #[arg(value_name = "STEP")]
    step: String,
    #[command(flatten)]
    targets: Targets,
    #[command(flatten)]
    why: Why,
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    match command {
        Command::Signal(args) => signal(globals, args).await,
        Command::Approve(OfStep { step, targets, why }) => decide(globals, &step, targets, &why, false).await,
        Command::Reject(OfStep { step, targets, why }) => decide(globals, &step, targets, &why, true).await,
        Command::Skip { of: OfStep { step, targets, why }, value } => {
            let output = payload("--value", value.as_deref())?;
            let verb = Verb { name: "skip-many", done: "skipped", only: "status=open", noun: "step", repairs: false, names_uid: false };
            bulk::each(globals, targets, verb, |client, run| {
                let (step, output, reason, principal) = (step.clone(), output.clone(), why.reason.clone(), why.principal(globals));
                let request = v1::SkipStepRequest { run_id: run.run_id, step, output, reason, principal, ..Default::default() };
                async move { client.skip_step(request).await.map(Some) }
            })
            .await
        }
        Command::Annotate { text, targets } => {
            bulk::each(globals, targets, Verb::of_runs("annotate-many", "annotated", ""), |client, run| {
                let request = v1::AnnotateRunRequest { run_id: run.run_id, text: text.clone(), ..Default::default() };
                async move { client.annotate_run(request).await.map(Some) }
            })
            .await
        }
    }
}

async fn signal(globals: &Globals, args: Signal) -> Result<(), Failure> {
    let payload = payload("--payload", args.payload.as_deref())?;
    crate::base::encrypted::warn_of_missing(globals, "the payload", payload.as_ref());
    let signal_id = args.signal_id.unwrap_or_else(|| uuid::Uuid::new_v4().to_string());
    let verb = Verb::of_runs("signal-many", "signalled", "status=open");
    bulk::each(globals, args.targets, verb, |client, run| {
        let (name, signal_id, payload) = (args.name.clone(), signal_id.clone(), payload.clone());
        let request = v1::SignalRunRequest { run_id: run.run_id, name, signal_id, payload, ..Default::default() };
        async move { client.signal_run(request).await.map(Some) }
    })
    .await
}

pub(super) async fn decide(globals: &Globals, step: &str, targets: Targets, why: &Why, reject: bool) -> Result<(), Failure> {
    why.must_explain(reject)?;
    let (name, done) = if reject { ("reject-many", "rejected") } else { ("approve-many", "approved") };
    bulk::each(globals, targets, Verb::of_runs(name, done, "status=open"), |client, run| {
        let (step, reason, principal) = (step.to_owned(), why.reason.clone(), why.principal(globals));
        let request = v1::ApproveStepRequest { run_id: run.run_id, step, reject, reason, principal, ..Default::default() };
        async move { client.approve_step(request).await.map(Some) }
    })
    .await
}
