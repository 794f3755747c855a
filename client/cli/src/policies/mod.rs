//! `quorus policies`: manages the rules that judge workflows, starts and steps.
//!
//! - `files.rs` reads policies from files, also for `quorus test`.
//! - `check.rs` is `quorus policies check`. `past.rs` reads past runs for it, and `findings.rs` judges and counts.

mod check;
pub(super) mod files;
mod findings;
mod past;

use std::time::Duration;

use clap::Subcommand;
use quorus_sdk::{exit_code, v1};
use quorus_text::{override_scope, policy_mode, policy_point};

use super::{
    base::{Failure, Globals, args::duration, client},
    definitions::resource,
    output::{
        render,
        table::{facts, table, table_with},
        term,
        text::{age, time},
    },
};

const APPLY_EXAMPLE: &str = "\
Example of a definition:
  api_version: quorus/v1
  kind: Policy
  metadata: {name: pinned-images, owner: security}
  spec:
    at: step
    match: step.type == 'deploy'
    require: step.with.image.contains('@sha256:')
    message: the image is not pinned
    mode: enforce";

const OVERRIDE_EXAMPLES: &str = "\
Examples:
  quorus policies override pinned-images --run deploy-7 --for 1h --reason 'the fix for the outage'
  quorus policies override pinned-images --run deploy-7 --end

Without --run, --workflow and -n, the override is for everything in all namespaces.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create or change policies
    #[command(after_help = APPLY_EXAMPLE)]
    Apply {
        /// File or folder with documents of `kind: Policy`, or - for stdin; may be repeated
        #[arg(long, short, required = true, value_name = "PATH")]
        file: Vec<String>,
    },
    /// List policies, and the overrides that are in force
    #[command(visible_alias = "ls")]
    List,
    /// Show a policy with its exceptions and overrides
    Describe {
        /// Name of the policy
        #[arg(value_name = "POLICY", value_parser = not_empty)]
        name: String,
    },
    /// Show what policies would deny in past runs and in workflows; changes nothing
    #[command(after_help = check::EXAMPLES)]
    Check(Box<check::Args>),
    /// Let violations of a policy pass for some time
    #[command(after_help = OVERRIDE_EXAMPLES)]
    Override(OverrideArgs),
    /// Delete policies with their overrides
    #[command(visible_alias = "rm")]
    Delete {
        /// Names of the policies
        #[arg(required = true, value_name = "POLICY")]
        names: Vec<String>,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct OverrideArgs {
    /// Name of the policy
    #[arg(value_name = "POLICY")]
    name: String,
    /// Only for the run with this id, which need not exist yet
    #[arg(long, value_name = "RUN", value_parser = not_empty)]
    run: Option<String>,
    /// Only for this workflow
    #[arg(long, short, value_name = "NAME", value_parser = not_empty)]
    workflow: Option<String>,
    /// How long violations pass, at most 7d
    #[arg(long = "for", value_name = "DURATION", value_parser = duration, required_unless_present = "end", conflicts_with = "end")]
    lasts: Option<Duration>,
    /// The reason, which others can read
    #[arg(long, value_name = "TEXT", required_unless_present = "end")]
    reason: Option<String>,
    /// End the earlier override with the same --run, --workflow and -n
    #[arg(long)]
    end: bool,
}

/// The API takes an empty name for all. One that comes from a variable that is not set must not mean that.
fn not_empty(text: &str) -> Result<String, String> {
    if text.is_empty() { Err("it is empty".to_owned()) } else { Ok(text.to_owned()) }
}

impl Command {
    /// True if the command calls a cluster. `quorus policies check` may only read files.
    pub(crate) fn asks_a_cluster(&self) -> bool {
        !matches!(self, Self::Check(args) if args.reads_only_files())
    }
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    match command {
        Command::Apply { file } => apply(&file, globals).await,
        Command::List => {
            let answer = client::connect(globals)?.list_policies(v1::ListPoliciesRequest::default()).await?;
            term::remark_if_empty(globals, &answer.policies, "no policies; see `quorus policies apply --help`");
            if answer.left_out > 0 {
                term::note(&format!("{} more did not fit into the answer; see `quorus policies describe NAME`\n", answer.left_out));
            }
            term::print_as(globals, || render::value(&answer), || list(&answer.policies))
        }
        Command::Describe { name } => {
            let answer = client::connect(globals)?.list_policies(v1::ListPoliciesRequest { name }).await?;
            let status = answer.policies.into_iter().next().unwrap_or_default();
            term::print_as(globals, || render::value(&status), || describe(&status))
        }
        Command::Check(args) => check::run(&args, globals).await,
        Command::Override(args) => override_policy(args, globals).await,
        Command::Delete { names } => {
            let client = client::connect(globals)?;
            for name in names {
                let answer = client.delete_policy(v1::DeletePolicyRequest { name: name.clone(), principal: None }).await?;
                term::remark(globals, &format!("policy {name} deleted"));
                warn_of_shards(&answer.unconfirmed_shards);
            }
            Ok(())
        }
    }
}

async fn apply(paths: &[String], globals: &Globals) -> Result<(), Failure> {
    let defined = resource::read_all::<v1::Policy>(paths)?;
    // Nothing is applied if one of the policies has a mistake.
    let mut is_wrong = false;
    for one in &defined {
        if let Err(problems) = quorus_language::compile_policy(&one.message) {
            one.show_mistakes(&problems);
            is_wrong = true;
        }
    }
    if is_wrong {
        return Err(Failure::silent(exit_code::ERROR));
    }
    let client = client::connect(globals)?;
    for one in defined {
        let request = v1::ApplyPolicyRequest { policy: Some(one.message.clone()), principal: None };
        let answer = client.apply_policy(request).await.map_err(|error| one.refused(error))?;
        let name = one.message.metadata.as_ref().map_or("", |metadata| metadata.name.as_str());
        term::remark(globals, &format!("policy {name} {}", resource::effect(answer.changed, false)));
        for warning in &answer.warnings {
            term::note(&format!("warning: {}\n", warning.message));
        }
    }
    Ok(())
}

async fn override_policy(args: OverrideArgs, globals: &Globals) -> Result<(), Failure> {
    let OverrideArgs { name, run, workflow, lasts, reason, end } = args;
    let is_narrowed = run.is_some() || workflow.is_some();
    let namespace = globals.namespace.clone().or_else(|| is_narrowed.then(|| quorus_language::DEFAULT_NAMESPACE.to_owned()));
    let request = v1::OverridePolicyRequest {
        name: name.clone(),
        namespace: namespace.unwrap_or_default(),
        workflow: workflow.unwrap_or_default(),
        run_id: run.unwrap_or_default(),
        // The parser accepts no duration that the message can't have.
        lasts: lasts.and_then(|lasts| lasts.try_into().ok()),
        reason: reason.unwrap_or_default(),
        principal: None,
    };
    let covered = override_scope(&request.namespace, &request.workflow, &request.run_id);
    let lasts = quorus_language::format_duration(&request.lasts.unwrap_or_default());
    let answer = client::connect(globals)?.override_policy(request).await.map_err(super::base::overrides::refused)?;
    let effect = match (end, answer.changed) {
        (false, _) => format!("policy {name} is overridden for {lasts}: {covered}"),
        (true, true) => format!("the override of policy {name} has ended: {covered}"),
        (true, false) => format!("policy {name} has no override for {covered}; see `quorus policies list`"),
    };
    term::remark(globals, &effect);
    warn_of_shards(&answer.unconfirmed_shards);
    term::print_as(globals, || render::value(&answer), String::new)
}

fn warn_of_shards(unconfirmed: &[u32]) {
    if !unconfirmed.is_empty() {
        let shards = super::output::text::shard_numbers(unconfirmed.iter().copied());
        term::note(&format!("warning: the leaders of these shards have not confirmed the change, and may not know it yet: {shards}\n"));
    }
}

fn parts(status: &v1::PolicyStatus) -> (v1::Metadata, v1::PolicySpec) {
    let policy = status.policy.clone().unwrap_or_default();
    (policy.metadata.unwrap_or_default(), policy.spec.unwrap_or_default())
}

fn list(policies: &[v1::PolicyStatus]) -> String {
    let row = |status: &v1::PolicyStatus| {
        let (metadata, spec) = parts(status);
        let exceptions = if spec.except.is_empty() { String::new() } else { spec.except.len().to_string() };
        let matches = quorus_text::brief(&spec.r#match, 80);
        [metadata.name, policy_point(&spec), policy_mode(&spec), metadata.owner, exceptions, age(status.changed_at.as_ref()), matches]
    };
    let header = ["POLICY", "AT", "MODE", "OWNER", "EXCEPTIONS", "AGE", "MATCH"];
    sections([table_with(header, &["OWNER", "EXCEPTIONS", "MATCH"], policies.iter().map(row)), overrides(policies)])
}

fn describe(status: &v1::PolicyStatus) -> String {
    let (metadata, spec) = parts(status);
    let by = status.changed_by.as_ref().map_or("", |by| by.subject.as_str());
    let head = facts([
        ("Policy", metadata.name),
        ("Description", metadata.description),
        ("Owner", metadata.owner),
        ("Runbook", metadata.runbook),
        ("At", policy_point(&spec)),
        ("Mode", policy_mode(&spec)),
        ("Match", spec.r#match.clone()),
        ("Require", spec.require.clone()),
        ("Message", spec.message.clone()),
        ("Changed", format!("by {by}, {} ago, in revision {}", age(status.changed_at.as_ref()), status.revision)),
    ]);
    let exceptions = spec.except.into_iter().map(|exception| [exception.when, exception.until, exception.reason]);
    sections([head, table(["EXCEPTION", "UNTIL", "REASON"], exceptions), overrides(std::slice::from_ref(status))])
}

fn overrides(policies: &[v1::PolicyStatus]) -> String {
    let mut rows = Vec::new();
    for status in policies {
        for made in &status.overrides {
            let by = made.by.as_ref().map(|by| by.subject.clone()).unwrap_or_default();
            let covered = override_scope(&made.namespace, &made.workflow, &made.run_id);
            rows.push([parts(status).0.name, covered, time(made.until.as_ref()), by, made.reason.clone()]);
        }
    }
    table(["OVERRIDDEN", "FOR", "UNTIL", "BY", "REASON"], rows)
}

/// Joins the texts that are not empty, with an empty line between them.
fn sections<const N: usize>(texts: [String; N]) -> String {
    texts.into_iter().filter(|text| !text.is_empty()).collect::<Vec<_>>().join("\n")
}
