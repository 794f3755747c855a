//! `quorus import`: converts other formats to workflow definitions.

use clap::Subcommand;
use quorus_import::wfformat;

use crate::{
    base::{Failure, Format, Globals, read},
    output::{
        term,
        text::{plural, span},
    },
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Definitions of Argo Workflows: Workflow, WorkflowTemplate, ClusterWorkflowTemplate and CronWorkflow
    #[command(after_help = super::import_argo::EXAMPLES)]
    Argo(super::import_argo::Args),
    /// A recorded scientific workflow (WfFormat 1.5, wfcommons.org); its programs become tasks of type `replay`
    Wfformat {
        /// File, or - for stdin
        file: String,
    },
}

pub(crate) fn run(command: &Command, globals: &Globals) -> Result<(), Failure> {
    let file = match command {
        Command::Argo(args) => return super::import_argo::run(args, globals),
        Command::Wfformat { file } => file,
    };
    let text = read::argument(file)?;
    let imported = wfformat::import(&text).map_err(|error| {
        let cause = std::error::Error::source(&error).map(|source| format!(": {source}")).unwrap_or_default();
        Failure::error(format!("{file}: {error}{cause}"))
    })?;
    let time = std::time::Duration::try_from_secs_f64(imported.runtime_seconds).unwrap_or_default();
    let tasks = plural(imported.tasks, "task");
    term::remark(globals, &format!("{tasks}, {}, {} recorded in all", plural(imported.edges, "edge"), span(time)));
    match globals.output {
        Format::Json => term::print(&term::json(&quorus_language::to_json_value(&imported.workflow))),
        Format::Table | Format::Yaml => term::print(&quorus_language::to_yaml(&imported.workflow)),
    }
}
