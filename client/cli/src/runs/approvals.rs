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
pub(super) async fn decide_waiting(client: &Client, globals: &Globals, targets: Targets, why: &Why, reject: bool) -> Result<(), Failure> {
    let (name, done) = if reject { ("reject", "rejected") } else { ("approve", "approved") };
    let verb = Verb { noun: "step", ..Verb::of_runs(name, done, "status=open") };
    let runs: BTreeSet<_> = bulk::found(client, &targets, verb).await?.into_iter().map(|run| run.run_uid).collect();
    let mut approvals = waiting(client, Scope::default(), "", usize::MAX).await?.entries;
    approvals.retain(|approval| runs.contains(&approval.run_uid));
    let step = |approval: &v1::PendingApproval| approval.step.as_ref().map(|step| step.step.clone()).unwrap_or_default();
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
    let found = approvals.into_iter().map(|approval| (approval.run_id.clone(), approval)).collect();
    bulk::all(globals, client, &targets, verb, found, |client, approval: v1::PendingApproval| {
        let (run_id, reason, principal) = (approval.run_id.clone(), why.reason.clone(), why.principal(globals));
        let request = v1::ApproveStepRequest { run_id, step: step(&approval), reject, reason, principal, ..Default::default() };
        async move {
            bulk::must_be_same(&client, approval.run_id, &approval.run_uid).await?;
            client.approve_step(request).await.map(Some)
        }
    })
    .await
}
