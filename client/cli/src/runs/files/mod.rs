//! The files of steps: the option `--files`, `quorus runs files` (`of_run.rs`) and `quorus files prune` (`prune.rs`).

pub(crate) mod of_run;
mod prune;

use clap::Subcommand;
use quorus_executors::files::{FileError, FileErrorKind, Storage};
use quorus_sdk::{Client, Error, exit_code, v1};

use crate::base::{Failure, Globals};

/// The variable that names the storage.
pub(crate) const VARIABLE: &str = "QUORUS_FILES";
/// Number of events in a page. Nodes return no more.
const EVENTS: u32 = 1000;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Delete the files of runs that the cluster has removed
    #[command(after_help = prune::EXAMPLES)]
    Prune(prune::Args),
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    match command {
        Command::Prune(args) => prune::run(args, globals).await,
    }
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct StorageArgs {
    /// Storage for the files of steps: a folder that all workers share, or s3://BUCKET/PREFIX with the variables AWS_*
    #[arg(long, env = VARIABLE, value_name = "PLACE", hide_env_values = true)]
    pub(crate) files: Option<String>,
}

impl StorageArgs {
    /// Opens the storage, if one is named.
    pub(crate) fn open(&self) -> Result<Option<Storage>, Failure> {
        let place = self.files.as_deref().filter(|place| !place.is_empty());
        place.map(Storage::open).transpose().map_err(|error| Failure::usage(error.message))
    }
}

impl From<FileError> for Failure {
    fn from(error: FileError) -> Self {
        let code = if error.kind == FileErrorKind::FileMissing { exit_code::NOT_FOUND } else { exit_code::ERROR };
        Self::new(code, error.message)
    }
}

/// Calls `visit` with each event of a run that has a value, and with that value. For a failure, the value is its details.
async fn each_value(client: &Client, run: &v1::Run, mut visit: impl FnMut(&v1::HistoryEvent, &[u8])) -> Result<(), Error> {
    let mut request = v1::GetRunHistoryRequest {
        namespace: run.namespace.clone(),
        run_id: run.run_id.clone(),
        run_uid: run.run_uid.clone(),
        page_size: EVENTS,
        ..Default::default()
    };
    loop {
        let page = client.run_history(request.clone()).await?;
        for mut event in page.events {
            let details = event.failure.as_mut().and_then(|failure| failure.details.take());
            for payload in [event.payload.take(), details].into_iter().flatten() {
                let value = client.payload(payload).await?;
                visit(&event, &value.data);
            }
        }
        if page.next_page_token.is_empty() {
            return Ok(());
        }
        request.page_token = page.next_page_token;
    }
}
