//! `quorus maintenance`: times in which runs don't count for objectives, and cause no alerts.

use crate::{
    base::{Failure, Format, Globals, args::duration, client, namespaces::Scope},
    output::{
        render,
        table::table,
        term,
        text::{now, time},
    },
};
use std::time::Duration;

use clap::Subcommand;
use quorus_sdk::v1::{self, maintenance_spec::When};

pub(crate) const EXAMPLE: &str = "\
Example of a definition, for `quorus apply -f FILE`:
  api_version: quorus/v1
  kind: Maintenance
  metadata: {name: patches}
  spec: {workflows: [release], cron: \"0 2 * * SUN\", time_zone: Europe/Berlin, lasts: 2h}";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List maintenance, and when it takes place
    #[command(visible_alias = "ls")]
    List(Scope),
    /// Begin maintenance now
    Start {
        /// Name of the maintenance; one of the same name is replaced
        name: String,
        /// How long it lasts, at most 7d
        #[arg(long = "for", value_name = "DURATION", value_parser = duration)]
        lasts: Duration,
        /// Only for runs of this workflow; may be repeated
        #[arg(long, value_name = "NAME")]
        workflow: Vec<String>,
        /// A description for other people
        #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
        reason: String,
    },
    /// Delete maintenance. If it is under way, it ends
    #[command(visible_aliases = ["rm", "end"])]
    Delete {
        /// Names of the maintenance
        #[arg(required = true)]
        names: Vec<String>,
    },
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    match command {
        Command::List(scope) => {
            let (mut answer, mut namespaces) = (v1::ListMaintenancesResponse::default(), Vec::new());
            for namespace in scope.names(&client).await? {
                let of_one =
                    client.list_maintenances(v1::ListMaintenancesRequest { namespace: namespace.clone(), ..Default::default() }).await?;
                answer.maintenances.extend(of_one.maintenances);
                answer.left_out += of_one.left_out;
                namespaces.resize(answer.maintenances.len(), namespace);
            }
            if answer.maintenances.is_empty() && globals.output == Format::Table {
                term::remark(globals, &format!("no maintenance {}; see `quorus maintenance --help`", scope.place(&client)));
            }
            let header = ["NAME", "WORKFLOWS", "LASTS", "UNDER WAY UNTIL", "NEXT", "DESCRIPTION"];
            term::print_as(
                globals,
                || render::value(&answer),
                || scope.table(table(header, answer.maintenances.iter().map(row)), &namespaces),
            )
        }
        Command::Start { name, lasts, workflow, reason } => {
            let at = prost_types::Timestamp { nanos: 0, ..now() };
            let named = workflow.clone();
            // The parser accepts no duration that the message can't have.
            let spec = v1::MaintenanceSpec {
                workflows: workflow,
                when: Some(When::At(at.to_string())),
                lasts: lasts.try_into().ok(),
                ..Default::default()
            };
            let maintenance = v1::Maintenance {
                api_version: quorus_language::API_VERSION.to_owned(),
                kind: "Maintenance".to_owned(),
                metadata: Some(v1::Metadata { name: name.clone(), description: reason, ..Default::default() }),
                spec: Some(spec),
            };
            client.apply_maintenance(v1::ApplyMaintenanceRequest { maintenance: Some(maintenance), principal: None }).await?;
            let place = globals.namespace_option();
            term::remark(globals, &format!("maintenance {name} has begun; `quorus maintenance delete {name}{place}` ends it"));
            term::remark(globals, "meanwhile, notifiers don't report failed, late or missing runs");
            for workflow in named {
                let request = v1::GetWorkflowRequest { name: workflow.clone(), ..Default::default() };
                if client.get_workflow(request).await.is_err_and(|error| error.reason() == "WORKFLOW_NOT_FOUND") {
                    term::remark(globals, &format!("there is no workflow {workflow} yet: see `quorus workflows list{place}`"));
                }
            }
            Ok(())
        }
        Command::Delete { names } => {
            for name in names {
                client.delete_maintenance(v1::DeleteMaintenanceRequest { name: name.clone(), ..Default::default() }).await?;
                term::remark(globals, &format!("maintenance {name} deleted"));
            }
            Ok(())
        }
    }
}

fn row(status: &v1::MaintenanceStatus) -> [String; 6] {
    let maintenance = status.maintenance.clone().unwrap_or_default();
    let (metadata, spec) = (maintenance.metadata.unwrap_or_default(), maintenance.spec.unwrap_or_default());
    let workflows = if spec.workflows.is_empty() { "all".to_owned() } else { spec.workflows.join(",") };
    let lasts = spec.lasts.as_ref().map(quorus_language::format_duration).unwrap_or_default();
    let or_dash = |text: String| if text.is_empty() { "-".to_owned() } else { text };
    let (until, next) = (or_dash(time(status.until.as_ref())), or_dash(time(status.next.as_ref())));
    [metadata.name, workflows, lasts, until, next, metadata.description]
}
