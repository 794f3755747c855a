//! `quorus slo`: shows objectives and the remaining error budgets, lets changes begin although a budget is spent, and
//! writes alert rules.

mod rules;

use crate::{
    base::{Failure, Globals, client, namespaces::Scope, overrides::Override},
    definitions::resource,
    output::{
        render,
        table::{facts, table},
        term,
        text::{age, lower, slo_demand, slo_left, slo_state, time},
    },
};
use clap::{Subcommand, ValueEnum};
use quorus_sdk::v1;

pub(crate) const EXAMPLE: &str = "\
Example of a definition, for `quorus apply -f FILE`:
  api_version: quorus/v1
  kind: Slo
  metadata: {name: release-success, owner: platform, labels: {team: platform}}
  spec: {workflows: [release], objective: 99.5, window: 7d, when_spent: hold_changes}";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List objectives
    #[command(visible_alias = "ls")]
    List(Scope),
    /// Show an objective, and how much of its budget is left
    #[command(visible_aliases = ["get", "describe"])]
    Status {
        /// Name of the objective
        #[arg(value_name = "SLO")]
        name: String,
    },
    /// Write alert rules for the objectives of a namespace (-n) or of files
    Rules {
        /// Only these objectives
        #[arg(value_name = "SLO", conflicts_with = "file")]
        names: Vec<String>,
        /// File or folder with documents of `kind: Slo`, or - for stdin; needs no cluster; may be repeated
        #[arg(long, short, value_name = "PATH")]
        file: Vec<String>,
        /// The format of the rules
        #[arg(long, value_enum, default_value_t, value_name = "FORMAT")]
        format: RuleFormat,
    },
    /// Let changes begin for a while although the budget is spent
    Override {
        /// Name of the objective
        #[arg(value_name = "SLO")]
        name: String,
        #[command(flatten)]
        wanted: Override,
    },
    /// Delete objectives; changes that they hold back begin
    #[command(visible_alias = "rm")]
    Delete {
        /// Names of the objectives
        #[arg(required = true, value_name = "SLO")]
        names: Vec<String>,
    },
}

/// A format of alert rules.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum RuleFormat {
    /// Recording rules and alerts
    #[default]
    Prometheus,
    /// Definitions of openslo.com
    Openslo,
}

impl Command {
    /// True if the command calls a cluster. `quorus slo rules --file` only reads files.
    pub(crate) fn asks_a_cluster(&self) -> bool {
        !matches!(self, Self::Rules { file, .. } if !file.is_empty())
    }
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    match command {
        Command::List(scope) => {
            let client = client::connect(globals)?;
            let (mut answer, mut namespaces) = (v1::ListSlosResponse::default(), Vec::new());
            for namespace in scope.names(&client).await? {
                let of_one = client.list_slos(v1::ListSlosRequest { namespace: namespace.clone(), ..Default::default() }).await?;
                answer.slos.extend(of_one.slos);
                answer.left_out += of_one.left_out;
                namespaces.resize(answer.slos.len(), namespace);
            }
            term::remark_if_empty(globals, &answer.slos, &format!("no objectives {}; see `quorus slo --help`", scope.place(&client)));
            let header = ["NAME", "WORKFLOWS", "OBJECTIVE", "GOOD", "BAD", "BUDGET LEFT", "STATE"];
            term::print_as(globals, || render::value(&answer), || scope.table(table(header, answer.slos.iter().map(row)), &namespaces))
        }
        Command::Status { name } => {
            let answer = client::connect(globals)?.list_slos(v1::ListSlosRequest { name, ..Default::default() }).await?;
            let status = answer.slos.into_iter().next().unwrap_or_default();
            term::print_as(globals, || render::value(&status), || describe(&status))
        }
        Command::Rules { names, file, format } => write_rules(globals, &names, &file, format).await,
        Command::Override { name, wanted } => {
            let (lasts, reason) = wanted.request();
            let request = v1::OverrideSloRequest { name: name.clone(), lasts, reason, ..Default::default() };
            let answer = client::connect(globals)?.override_slo(request).await.map_err(crate::base::overrides::refused)?;
            term::remark(globals, &format!("objective {name}: {}", wanted.effect(answer.changed)));
            Ok(())
        }
        Command::Delete { names } => {
            let client = client::connect(globals)?;
            for name in names {
                client.delete_slo(v1::DeleteSloRequest { name: name.clone(), ..Default::default() }).await?;
                term::remark(globals, &format!("objective {name} deleted"));
            }
            Ok(())
        }
    }
}

async fn write_rules(globals: &Globals, names: &[String], files: &[String], format: RuleFormat) -> Result<(), Failure> {
    let mut slos = Vec::new();
    if files.is_empty() {
        let client = client::connect(globals)?;
        let all = [String::new()];
        for name in if names.is_empty() { &all[..] } else { names } {
            let answer = client.list_slos(v1::ListSlosRequest { name: name.clone(), ..Default::default() }).await?;
            slos.extend(answer.slos.into_iter().filter_map(|status| status.slo));
        }
    } else {
        for defined in resource::read_all::<v1::Slo>(files)? {
            let problems = quorus_language::slo_problems(&defined.message);
            if let Some((field, what)) = problems.first() {
                return Err(Failure::error(format!("objective `{}`: {field} {what}", name(&defined.message))));
            }
            slos.push(defined.message);
        }
    }
    if slos.is_empty() {
        let namespace = globals.namespace.as_deref().unwrap_or(quorus_language::DEFAULT_NAMESPACE);
        let place = if files.is_empty() { format!(" in namespace {namespace}") } else { String::new() };
        return Err(Failure::error(format!("there are no objectives{place}")).hint("see `quorus slo --help` for an example"));
    }
    match format {
        RuleFormat::Prometheus => term::print(&rules::prometheus(&slos)),
        RuleFormat::Openslo => {
            let documents: Vec<_> = rules::openslo(&slos).iter().map(quorus_language::value_to_yaml).collect();
            term::print(&documents.join("---\n"))
        }
    }
}

fn name(slo: &v1::Slo) -> String {
    slo.metadata.as_ref().map(|metadata| metadata.name.clone()).unwrap_or_default()
}

fn row(status: &v1::SloStatus) -> [String; 7] {
    let slo = status.slo.clone().unwrap_or_default();
    let spec = slo.spec.clone().unwrap_or_default();
    let (good, bad) = (status.good.to_string(), status.bad.to_string());
    [name(&slo), spec.workflows.join(","), slo_demand(&spec), good, bad, slo_left(status), slo_state(status).to_owned()]
}

fn describe(status: &v1::SloStatus) -> String {
    let slo = status.slo.clone().unwrap_or_default();
    let spec = slo.spec.clone().unwrap_or_default();
    let metadata = slo.metadata.clone().unwrap_or_default();
    let who = |principal: &Option<v1::Principal>| principal.as_ref().map(|who| who.subject.clone()).unwrap_or_default();
    let overridden = status
        .overridden
        .as_ref()
        .map(|made| format!("until {} by {}, {} ago: {}", time(made.until.as_ref()), who(&made.by), age(made.since.as_ref()), made.reason));
    let when_spent = match spec.when_spent() {
        v1::WhenSpent::Unspecified => "alert".to_owned(),
        when => lower(when.as_str_name(), "WHEN_SPENT_"),
    };
    facts([
        ("Objective", name(&slo)),
        ("Namespace", metadata.namespace),
        ("Description", metadata.description),
        ("Workflows", spec.workflows.join(", ")),
        ("Demands", slo_demand(&spec)),
        ("Runs", format!("{} good, {} bad", status.good, status.bad)),
        ("Budget", format!("{} left; it is spent with {} bad runs", slo_left(status), status.budget)),
        ("State", slo_state(status).to_owned()),
        ("When spent", when_spent),
        ("Overridden", overridden.unwrap_or_default()),
        ("Owner", metadata.owner),
        ("Runbook", metadata.runbook),
        ("Link", spec.link.clone()),
        ("Changed", format!("by {}, {} ago", who(&status.changed_by), age(status.changed_at.as_ref()))),
    ])
}
