//! `quorus approvals`: lists the approval steps that are waiting.

use std::collections::{BTreeMap, BTreeSet};

use clap::Subcommand;
use quorus_sdk::{Client, v1};
use serde_json::json;

use super::{
    bulk::{self, Targets, Verb},
    lifecycle::Why,
    lifecycle_view as view,
};
use crate::{
    base::{
        Failure, Format, Globals, client,
        input::{self, Input, InputArgs},
        namespaces::{Listed, Scope},
    },
    output::{render, term, text::plural},
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the approvals that wait
    #[command(visible_alias = "ls")]
    List {
        /// Only approvals that somebody with this role may give
        #[arg(long, value_name = "ROLE")]
        role: Option<String>,
        /// At most this many
        #[arg(long, default_value_t = 100, value_name = "NUMBER")]
        limit: usize,
        #[command(flatten)]
        scope: Scope,
    },
}

/// The values for an approval.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct ValueArgs {
    /// A value that the approval asks for, as KEY=VALUE or KEY:=JSON, which may be repeated; or all of them as JSON, @FILE, or - for stdin
    #[arg(long, short, value_name = "INPUT")]
    input: Vec<String>,
}

impl ValueArgs {
    pub(super) fn read(self) -> Result<Input, Failure> {
        InputArgs::of(self.input).read()
    }
}

/// The values with the types that this step asks for.
fn typed(globals: &Globals, values: &Input, step: Option<&v1::StepState>) -> Result<Option<v1::Payload>, Failure> {
    let schema = step.and_then(|step| step.approval.as_ref()).map_or("", |approval| &approval.input_schema);
    let values = values.json_by(schema).map(input::payload)?;
    crate::base::encrypted::check_approval(globals, values.as_ref()).map(|()| values)
}

/// Like [`typed`], for a step of a run.
pub(super) async fn typed_for(
    client: &Client,
    globals: &Globals,
    values: &Input,
    run_id: &str,
    step: &str,
) -> Result<Option<v1::Payload>, Failure> {
    if values.is_empty() {
        return Ok(None);
    }
    let run = client.run_outline(v1::GetRunRequest { run_id: run_id.to_owned(), ..Default::default() }).await?;
    typed(globals, values, run.steps.iter().find(|state| state.step == step))
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    let Command::List { role, limit, scope } = command;
    let listed = waiting(&client::connect(globals)?, scope, &role.unwrap_or_default(), limit).await?;
    if globals.output == Format::Table && listed.more {
        term::remark(globals, &format!("there are more than {}; see --limit", plural(listed.entries.len(), "approval")));
    } else if globals.output == Format::Table && listed.entries.is_empty() {
        term::remark(globals, "no approvals wait");
    }
    let with_namespace = |(approval, namespace): (&v1::PendingApproval, &String)| {
        let mut value = render::value(approval);
        value["namespace"] = namespace.as_str().into();
        value
    };
    let value = || json!({"approvals": listed.entries.iter().zip(&listed.namespaces).map(with_namespace).collect::<Vec<_>>()});
    term::print_as(globals, value, || scope.table(view::approvals(&listed.entries), &listed.namespaces))
}

pub(super) async fn waiting(client: &Client, scope: Scope, role: &str, limit: usize) -> Result<Listed<v1::PendingApproval>, Failure> {
    let page = async |namespace, page_token, page_size| {
        let page = client.list_approvals(v1::ListApprovalsRequest { namespace, role: role.to_owned(), page_size, page_token }).await?;
        Ok((page.approvals, page.next_page_token))
    };
    scope.list(client, limit, page).await
}

/// Approves or rejects the step that waits in each of the runs that a filter finds. Runs without such a step are left alone.
/// With `only`, other steps are left alone, too.
pub(super) async fn decide_waiting(
    client: &Client,
    globals: &Globals,
    (targets, only): (Targets, Option<&str>),
    (why, values): (&Why, &Input),
    reject: bool,
) -> Result<(), Failure> {
    let (name, done) = if reject { ("reject", "rejected") } else { ("approve", "approved") };
    let verb = Verb { noun: "step", ..Verb::of_runs(name, done, "status=open") };
    let runs: BTreeSet<_> = bulk::found(client, &targets, verb).await?.into_iter().map(|run| run.run_uid).collect();
    let mut approvals = waiting(client, Scope::default(), "", usize::MAX).await?.entries;
    approvals.retain(|approval| runs.contains(&approval.run_uid));
    let step = |approval: &v1::PendingApproval| approval.step.as_ref().map(|step| step.step.clone()).unwrap_or_default();
    approvals.retain(|approval| only.is_none_or(|only| only == step(approval)));
    let mut steps = BTreeMap::new();
    for approval in &approvals {
        if let Some(other) = steps.insert(&approval.run_uid, step(approval)) {
            let message = format!("several approvals of run {} wait, such as {other} and {}", approval.run_id, step(approval));
            return Err(Failure::usage(message).hint(format!("name one: `quorus runs {name} STEP`, with the same flags")));
        }
    }
    if approvals.is_empty() {
        term::remark(globals, &format!("no approvals of such runs wait in namespace {}", client.options().namespace));
    }
    if targets.dry_run {
        term::remark(globals, &format!("would {name} {}", plural(approvals.len(), "step")));
        let value = || json!({"approvals": approvals.iter().map(render::value).collect::<Vec<_>>()});
        return term::print_as(globals, value, || view::approvals(&approvals));
    }
    let with_values =
        |approval: v1::PendingApproval| Ok((approval.run_id.clone(), (typed(globals, values, approval.step.as_ref())?, approval)));
    let found = approvals.into_iter().map(with_values).collect::<Result<_, Failure>>()?;
    bulk::all(globals, client, &targets, verb, found, |client, (values, approval): (Option<v1::Payload>, v1::PendingApproval)| {
        let (run_id, reason, principal) = (approval.run_id.clone(), why.reason.clone(), why.principal(globals));
        let request = v1::ApproveStepRequest { run_id, step: step(&approval), reject, reason, principal, values, ..Default::default() };
        async move {
            bulk::must_be_same(&client, approval.run_id, &approval.run_uid).await?;
            client.approve_step(request).await.map(Some)
        }
    })
    .await
}
