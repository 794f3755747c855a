//! `quorus start`: starts a run. It can also watch the run, or wait for its end.

use clap::ValueEnum;
use quorus_sdk::v1;

use super::{
    dry_run,
    watch::{self, Show},
};
use crate::{
    base::{
        Failure, Format, Globals,
        args::{key_value, labels},
        client, console,
        input::{self, InputArgs},
        names, repeat,
    },
    definitions::{apply, source},
    output::{render, term},
};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of a workflow that the cluster knows
    #[arg(required_unless_present = "file", conflicts_with = "file", value_name = "WORKFLOW")]
    name: Option<String>,
    /// File with one workflow, or - for stdin: is applied first
    #[arg(long, short, value_name = "FILE")]
    file: Option<String>,
    /// Version of the workflow [default: the latest]
    #[arg(long = "workflow-version", value_name = "NUMBER", conflicts_with = "file")]
    version: Option<u64>,
    #[command(flatten)]
    input: InputArgs,
    /// Id of the run [default: derived from the request id]
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Id of the request; if it is sent again with the same id, no second run is started [default: random]
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    /// Label of the run, as key=value; may be repeated
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = key_value)]
    label: Vec<(String, String)>,
    /// When a run with this id is active
    #[arg(long, value_enum, value_name = "POLICY")]
    on_conflict: Option<OnConflict>,
    /// When a run with this id has ended
    #[arg(long, value_enum, value_name = "POLICY")]
    on_reuse: Option<OnReuse>,
    /// Wait for the end; exit code 3 unless the run succeeds
    #[arg(long, short)]
    wait: bool,
    /// Show what happens until the end; exit code 3 unless the run succeeds
    #[arg(long, conflicts_with = "wait")]
    watch: bool,
    /// Execute only the steps that change nothing, wait, and show what the others would do
    #[arg(long)]
    dry_run: bool,
    /// W3C trace context of the run
    #[arg(long, env = "TRACEPARENT", value_name = "TRACEPARENT", hide_env_values = true)]
    traceparent: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum OnConflict {
    Reject,
    UseExisting,
    CancelExisting,
    TerminateExisting,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum OnReuse {
    Allow,
    AllowIfFailed,
    Reject,
}

pub(crate) async fn run(args: Args, globals: &Globals) -> Result<(), Failure> {
    let show = match (args.wait, args.watch) {
        (true, _) => Some(Show::Nothing),
        (_, true) => Some(Show::Events),
        _ => args.dry_run.then_some(Show::Nothing),
    };
    if args.dry_run && args.file.is_some() {
        let hint = "use `quorus try FILE --dry-run`; or apply the file, and name the workflow";
        return Err(Failure::usage("--file would apply the workflow, which changes the cluster, so --dry-run does not take it").hint(hint));
    }
    if args.file.as_deref() == Some("-") && args.input.reads_stdin() {
        return Err(Failure::usage("--file and --input can't both be stdin"));
    }
    // Check all arguments before anything is changed.
    let input = args.input.read()?;
    let loaded = match &args.file {
        Some(file) => Some(source::load_one(file, true, globals).await?),
        None => None,
    };
    if let Some(text) = args.traceparent.as_deref().filter(|text| !text.is_empty() && !is_trace_context(text)) {
        // Programs must ignore a context that they can't read, so this is no error.
        let note = format!("the trace context {text:?} is not of the form 00-TRACE-SPAN-FLAGS, so the run begins a trace of its own");
        term::remark(globals, &note);
    }
    let client = if show.is_some() {
        client::connect_to_wait(globals, args.traceparent.clone())?
    } else {
        client::connect_with_trace(globals, args.traceparent.clone())?
    };
    let input = match &loaded {
        Some(loaded) => input.json(Some(&loaded.workflow))?,
        None => input.json_for(&client, globals, args.name.as_deref().unwrap_or_default(), args.version.unwrap_or_default()).await?,
    };
    // Without an id, only an earlier try of this command can have started the run.
    let is_named = args.id.is_some() || args.request_id.is_some();
    let mut request = v1::StartRunRequest {
        workflow: args.name.unwrap_or_default(),
        workflow_version: args.version.unwrap_or_default(),
        run_id: args.id.unwrap_or_default(),
        // Create the request id here, so that it can be shown if no answer comes.
        request_id: args.request_id.unwrap_or_else(|| uuid::Uuid::new_v4().to_string()),
        input: input::payload(input),
        labels: labels(args.label),
        on_conflict: args.on_conflict.map_or(v1::ConflictPolicy::Unspecified, Into::into) as i32,
        on_reuse: args.on_reuse.map_or(v1::ReusePolicy::Unspecified, Into::into) as i32,
        ..Default::default()
    };
    if let Some(loaded) = loaded {
        let metadata = loaded.workflow.metadata.clone().unwrap_or_default();
        (request.workflow, request.namespace) = (metadata.name, metadata.namespace);
        request.min_revision = apply::apply(&client, globals, loaded).await?.revision;
    }
    crate::base::encrypted::warn_of_missing(globals, "the input", request.input.as_ref());
    let (workflow, request_id, input) = (request.workflow.clone(), request.request_id.clone(), request.input.clone());
    let answer = match dry_run::start(&client, request, args.dry_run).await {
        Ok(answer) => answer,
        Err(error) if error.reason() == "WORKFLOW_NOT_FOUND" => return Err(names::of_workflow(&client, &workflow, error).await),
        Err(error) => return Err(repeat::unclear(error, "--request-id", &request_id)),
    };
    watch::warn_of_policies(globals, "the start", &answer.warnings);
    let run = answer.run.unwrap_or_default();
    names::check_input(&client, globals, &run, input.as_ref()).await;
    let what = if answer.existing && is_named { "was there already" } else { "started" };
    let Some(show) = show else {
        let line = || if globals.quiet { format!("{}\n", run.run_id) } else { format!("run {} of {} {what}\n", run.run_id, run.workflow) };
        term::print_as(globals, || render::value(&run), line)?;
        console::tell(&client, globals, &run).await;
        return Ok(());
    };
    if globals.output == Format::Table {
        term::remark(globals, &format!("run {} of {} {what}", run.run_id, run.workflow));
    }
    console::tell(&client, globals, &run).await;
    let ended = watch::follow(&client, globals, &run.namespace, &run.run_id, 1, show).await?;
    if ended.dry_run {
        return dry_run::conclude(globals, &ended, &dry_run::Report::read(&client, &ended).await?, show);
    }
    watch::conclude(globals, &ended, show)
}

/// True if a text has the fields of a W3C trace context.
fn is_trace_context(text: &str) -> bool {
    let fields: Vec<&str> = text.trim().split('-').collect();
    let is_hex = |field: &str| field.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    fields.len() >= 4 && fields.iter().zip([2, 32, 16, 2]).all(|(field, digits)| field.len() == digits && is_hex(field))
}

impl From<OnConflict> for v1::ConflictPolicy {
    fn from(policy: OnConflict) -> Self {
        match policy {
            OnConflict::Reject => Self::Reject,
            OnConflict::UseExisting => Self::UseExisting,
            OnConflict::CancelExisting => Self::CancelExisting,
            OnConflict::TerminateExisting => Self::TerminateExisting,
        }
    }
}

impl From<OnReuse> for v1::ReusePolicy {
    fn from(policy: OnReuse) -> Self {
        match policy {
            OnReuse::Allow => Self::Allow,
            OnReuse::AllowIfFailed => Self::AllowIfFailed,
            OnReuse::Reject => Self::Reject,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trace_context_has_four_fields() {
        assert!(is_trace_context("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"));
        for text in ["garbage", "0af7651916cd43dd8448eb211c80319c", "00-0AF7651916CD43DD8448EB211C80319C-b7ad6b7169203331-01"] {
            assert!(!is_trace_context(text), "{text}");
        }
    }
}
