//! `quorus calendars`: manages the days on which schedules don't fire, and on which changes may have to wait.

use clap::Subcommand;
use quorus_sdk::v1;

use crate::{
    base::{Failure, Globals, client, overrides::Override},
    definitions::resource,
    output::{render, table::table, term, text::age},
};

const APPLY_EXAMPLE: &str = "\
Example of a definition:
  api_version: quorus/v1
  kind: Calendar
  metadata: {name: holidays}
  spec: {days: ['2026-12-24..2026-12-26', '2027-01-01'], time_zone: Europe/Berlin}

A schedule names it: `not_on: [holidays]`. With `hold_changes: true`, changes wait on these days.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Say on which days schedules don't fire
    #[command(after_help = APPLY_EXAMPLE)]
    Apply {
        /// File or folder with documents of `kind: Calendar`, or - for stdin; may be repeated
        #[arg(long, short, required = true, value_name = "PATH")]
        file: Vec<String>,
    },
    /// List calendars
    #[command(visible_alias = "ls")]
    List,
    /// Let changes begin for a while although the calendar holds them back
    Override {
        /// Name of the calendar
        #[arg(value_name = "CALENDAR")]
        name: String,
        #[command(flatten)]
        wanted: Override,
    },
    /// Delete calendars; schedules no longer skip their days
    #[command(visible_alias = "rm")]
    Delete {
        /// Names of the calendars
        #[arg(required = true, value_name = "CALENDAR")]
        names: Vec<String>,
    },
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    match command {
        Command::Apply { file } => resource::apply_all::<v1::Calendar>(globals, &file).await,
        Command::List => {
            let answer = client::connect(globals)?.list_calendars(v1::ListCalendarsRequest::default()).await?;
            term::remark_if_empty(globals, &answer.calendars, "no calendars; see `quorus calendars apply --help`");
            let header = ["CALENDAR", "DAYS", "TIME ZONE", "HOLDS CHANGES", "AGE"];
            term::print_as(globals, || render::value(&answer), || table(header, answer.calendars.iter().map(row)))
        }
        Command::Override { name, wanted } => {
            let (lasts, reason) = wanted.request();
            let request = v1::OverrideCalendarRequest { name: name.clone(), lasts, reason, principal: None };
            let answer = client::connect(globals)?.override_calendar(request).await.map_err(crate::base::overrides::refused)?;
            term::remark(globals, &format!("calendar {name}: {}", wanted.effect(answer.changed)));
            Ok(())
        }
        Command::Delete { names } => resource::delete_all::<v1::Calendar>(globals, names, "deleted").await,
    }
}

fn row(status: &v1::CalendarStatus) -> [String; 5] {
    let calendar = status.calendar.clone().unwrap_or_default();
    let spec = calendar.spec.unwrap_or_default();
    let zone = if spec.time_zone.is_empty() { "UTC".to_owned() } else { spec.time_zone };
    let holds_changes = match (spec.hold_changes, &status.overridden) {
        (true, Some(_)) => "overridden",
        (true, None) => "yes",
        (false, _) => "no",
    };
    let name = calendar.metadata.unwrap_or_default().name;
    [name, spec.days.join(","), zone, holds_changes.to_owned(), age(status.changed_at.as_ref())]
}
