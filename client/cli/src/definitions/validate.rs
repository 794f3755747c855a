//! `quorus validate`: reports all mistakes in definitions, without a cluster.

use quorus_language::Severity;
use quorus_proto::v1::Problem;
use serde_json::{Value, json};

use super::{definition::Resource, source};
use crate::{
    base::{Failure, Format, Globals},
    output::{render, term, text::plural},
};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// File, folder, or - for stdin; may be repeated
    #[arg(long, short, required = true, value_name = "PATH")]
    file: Vec<String>,
}

pub(crate) fn run(args: &Args, globals: &Globals) -> Result<(), Failure> {
    let sources = source::read_all(&args.file)?;
    let library = super::templates::of_files(&sources, globals).partial().warning_of_repeats();
    let checked = source::check_with(&sources, &library, Severity::Warning, globals);
    if globals.output != Format::Table {
        let problems = checked.diagnostics.iter().map(|diagnostic| {
            let mut value = render::value(&Problem::from(diagnostic));
            value["file"] = Value::from(diagnostic.source.as_str());
            value
        });
        let value = json!({"valid": checked.errors() == 0, "problems": problems.collect::<Vec<_>>()});
        term::print_as(globals, || value, String::new)?;
        return if checked.errors() == 0 { Ok(()) } else { Err(Failure::silent(quorus_sdk::exit_code::ERROR)) };
    }
    checked.report()?;
    if !globals.quiet {
        let steps = checked.resources.iter().map(Resource::steps);
        let (workflows, steps) = steps.flatten().fold((0, 0), |(workflows, steps), more| (workflows + 1, steps + more));
        let others = checked.resources.len() - workflows;
        let others = if others == 0 { String::new() } else { format!(", {}", plural(others, "other definition")) };
        term::print(&format!("{} valid, {}{others}\n", plural(workflows, "workflow"), plural(steps, "step")))?;
        if checked.resources.iter().any(|resource| resource.name().kind.is_checked_by_cluster()) {
            term::remark(
                globals,
                "the cluster also checks the times of schedules and the expressions of triggers, see `quorus apply --dry-run`",
            );
        }
    }
    Ok(())
}
