//! `quorus runs report`: writes the draft of a post-mortem in Markdown.
//!
//! - `material.rs` reads what the cluster knows about the run.
//! - `draft.rs` turns that into the text.
//! - `markdown.rs` keeps texts of users from changing its structure.

mod draft;
mod markdown;
mod material;
#[cfg(test)]
mod tests;

use serde_json::json;

use crate::{
    base::{Failure, Globals, client},
    output::term,
};

pub(crate) const EXAMPLE: &str = "Example:\n  quorus runs report deploy-7 > post-mortem.md";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Id of the run
    #[arg(value_name = "RUN")]
    run: String,
    /// Leave out data of the run: log lines, names of items, measurements and answers of services
    #[arg(long)]
    no_data: bool,
}

pub(crate) async fn run(args: Args, globals: &Globals) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    let material = material::read(&client, args.run, !args.no_data).await?;
    let markdown = draft::draft(&material);
    term::print_as(globals, || json!({"run_id": material.run.run_id, "markdown": markdown}), || markdown.clone())
}
