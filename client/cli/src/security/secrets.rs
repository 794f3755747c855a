//! `quorus secrets`: manages where secrets come from, and who may use them. The values of secrets
//! never pass through this command.

use clap::Subcommand;
use quorus_sdk::v1::{self, secret_spec::Source};

use crate::{
    base::{Failure, Globals, client},
    definitions::resource,
    output::{render, table::table, term, text::age},
};

const APPLY_EXAMPLE: &str = "\
Example of a definition:
  api_version: quorus/v1
  kind: Secret
  metadata: {name: registry_token}
  spec: {file: registry, namespaces: [payments], queues: [deploy], hosts: [registry.example.org]}";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Say where secrets are and who may use them
    #[command(after_help = APPLY_EXAMPLE)]
    Apply {
        /// File or folder with documents of `kind: Secret`, or - for stdin; may be repeated
        #[arg(long, short, required = true, value_name = "PATH")]
        file: Vec<String>,
    },
    /// List the secrets that have rules
    #[command(visible_alias = "ls")]
    List,
    /// Delete the rules of secrets; an open cluster then gives them to all steps, a secure one to none
    #[command(visible_alias = "rm")]
    Delete {
        /// Names of the secrets
        #[arg(required = true, value_name = "SECRET")]
        names: Vec<String>,
    },
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    match command {
        Command::Apply { file } => resource::apply_all::<v1::Secret>(globals, &file).await,
        Command::List => {
            let answer = client::connect(globals)?.list_secrets(v1::ListSecretsRequest::default()).await?;
            term::remark_if_empty(
                globals,
                &answer.secrets,
                "no secret has rules: an open cluster finds each by its name and gives it to all steps, a secure one gives it to none",
            );
            let header = ["SECRET", "PLACE", "NAMESPACES", "QUEUES", "HOSTS", "AGE"];
            term::print_as(globals, || render::value(&answer), || table(header, answer.secrets.iter().map(row)))
        }
        Command::Delete { names } => {
            resource::delete_all::<v1::Secret>(
                globals,
                names,
                "has no rules now: an open cluster finds it by its name and gives it to all steps, a secure one gives it to none",
            )
            .await
        }
    }
}

fn row(status: &v1::SecretStatus) -> [String; 6] {
    let secret = status.secret.clone().unwrap_or_default();
    let spec = secret.spec.unwrap_or_default();
    let place = match spec.source {
        Some(Source::Env(variable)) => format!("env {variable}"),
        Some(Source::File(file)) => format!("file {file}"),
        Some(Source::Vault(entry)) => format!("vault {entry}"),
        None => "by name".to_owned(),
    };
    let who = |list: &[String]| if list.is_empty() { "all".to_owned() } else { list.join(",") };
    let name = secret.metadata.unwrap_or_default().name;
    [name, place, who(&spec.namespaces), who(&spec.queues), who(&spec.hosts), age(status.changed_at.as_ref())]
}
