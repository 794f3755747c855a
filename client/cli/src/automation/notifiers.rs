//! `quorus notifiers`: manages whom the cluster tells when something needs people.

use clap::Subcommand;
use quorus_sdk::{
    exit_code,
    v1::{self, NotifierEvent, notifier_receiver::Receiver},
};

use crate::{
    base::{Failure, Globals, client},
    definitions::resource,
    output::{
        render,
        table::table,
        term,
        text::{age, lower},
    },
};

const APPLY_EXAMPLE: &str = "\
Example of a definition:
  api_version: quorus/v1
  kind: Notifier
  metadata: {name: payments}
  spec:
    on: [failed, late, missing, needs_attention, approval_waits]
    match: run.labels.team == 'payments'
    to:
      - pagerduty: {key: '${secrets.pagerduty}'}
      - slack: {channel: '#payments', token: '${secrets.slack}'}";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create or change notifiers: which events are reported, and to whom
    #[command(after_help = APPLY_EXAMPLE)]
    Apply {
        /// File or folder with documents of `kind: Notifier`, or - for stdin; may be repeated
        #[arg(long, short, required = true, value_name = "PATH")]
        file: Vec<String>,
    },
    /// List notifiers
    #[command(visible_alias = "ls")]
    List,
    /// Show a notifier
    Describe {
        /// Name of the notifier
        #[arg(value_name = "NOTIFIER")]
        name: String,
    },
    /// Send a test message to each receiver; exit code 1 if one of them fails
    Test {
        /// Name of the notifier
        #[arg(value_name = "NOTIFIER")]
        name: String,
    },
    /// Delete notifiers; their unsent messages are dropped
    #[command(visible_alias = "rm")]
    Delete {
        /// Names of the notifiers
        #[arg(required = true, value_name = "NOTIFIER")]
        names: Vec<String>,
    },
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    match command {
        Command::Apply { file } => resource::apply_all::<v1::Notifier>(globals, &file).await,
        Command::List => {
            let answer = client::connect(globals)?.list_notifiers(v1::ListNotifiersRequest::default()).await?;
            term::remark_if_empty(globals, &answer.notifiers, "no notifiers, so no messages are sent; see `quorus notifiers apply --help`");
            let header = ["NOTIFIER", "ON", "MATCH", "TO", "AGE"];
            term::print_as(globals, || render::value(&answer), || table(header, answer.notifiers.iter().map(row)))
        }
        Command::Describe { name } => {
            let answer = client::connect(globals)?.list_notifiers(v1::ListNotifiersRequest { name }).await?;
            let status = answer.notifiers.into_iter().next().unwrap_or_default();
            let notifier = render::value(&status.notifier.clone().unwrap_or_default());
            let text = quorus_language::value_to_yaml(&notifier);
            term::print_as(globals, || render::value(&status), || text)
        }
        Command::Test { name } => test(name, globals).await,
        Command::Delete { names } => resource::delete_all::<v1::Notifier>(globals, names, "deleted").await,
    }
}

async fn test(name: String, globals: &Globals) -> Result<(), Failure> {
    let answer = client::connect(globals)?.test_notifier(v1::TestNotifierRequest { name, principal: None }).await?;
    let row = |tested: &v1::TestedReceiver| {
        let answer = if tested.error.is_empty() { "accepted".to_owned() } else { tested.error.clone() };
        [tested.receiver.clone(), answer]
    };
    term::print_as(globals, || render::value(&answer), || table(["RECEIVER", "ANSWER"], answer.receivers.iter().map(row)))?;
    if answer.receivers.iter().all(|tested| tested.error.is_empty()) { Ok(()) } else { Err(Failure::silent(exit_code::ERROR)) }
}

fn row(status: &v1::NotifierStatus) -> [String; 5] {
    let notifier = status.notifier.clone().unwrap_or_default();
    let spec = notifier.spec.unwrap_or_default();
    let on: Vec<_> = spec.on().map(|event: NotifierEvent| lower(event.as_str_name(), "NOTIFIER_EVENT_")).collect();
    let to: Vec<_> = spec.to.iter().map(|receiver| shown(receiver.receiver.as_ref())).collect();
    let about = if spec.r#match.is_empty() { "all".to_owned() } else { spec.r#match.clone() };
    [notifier.metadata.unwrap_or_default().name, on.join(","), about, to.join(","), age(status.changed_at.as_ref())]
}

fn shown(receiver: Option<&Receiver>) -> String {
    match receiver {
        Some(Receiver::Pagerduty(_)) => "pagerduty".to_owned(),
        Some(Receiver::Slack(slack)) if slack.channel.is_empty() => "slack".to_owned(),
        Some(Receiver::Slack(slack)) => format!("slack {}", slack.channel),
        Some(Receiver::Http(http)) => http.url.clone(),
        None => "?".to_owned(),
    }
}
