//! `quorus schedules backfill`: fires a schedule for times in the past, or stops that.

use prost_types::Timestamp;
use quorus_sdk::v1;

use super::{Overlap, ScheduleArg, policy};
use crate::{
    automation::schedule_view as view,
    base::{Failure, Globals, args::duration, client},
    output::{
        render, term,
        text::{now, plural},
    },
};

pub(super) const EXAMPLES: &str = "\
Examples:
  quorus schedules backfill nightly --from 2026-11-01 --until 2026-11-07 --dry-run
  quorus schedules backfill nightly --from 7d --until 1h --overlap buffer_one
  quorus schedules backfill nightly --cancel";

#[derive(Debug, clap::Args)]
pub(crate) struct Backfill {
    #[command(flatten)]
    schedule: ScheduleArg,
    /// First time: a date in the schedule's time zone, an RFC 3339 time, or a duration ago
    #[arg(long, value_name = "TIME", value_parser = bound, required_unless_present = "cancel")]
    from: Option<Bound>,
    /// Last time, included; a date includes its whole day [default: now]
    #[arg(long, value_name = "TIME", value_parser = bound)]
    until: Option<Bound>,
    /// What to do while an earlier run is active; with buffer-one the runs follow one another [default: allow]
    #[arg(long, value_enum, value_name = "POLICY")]
    overlap: Option<Overlap>,
    /// Stop the schedule's backfills; runs that they have started continue
    #[arg(long, conflicts_with_all = ["from", "until", "overlap"])]
    cancel: bool,
    /// With --cancel: stop only the backfill with this id
    #[arg(long, value_name = "ID", requires = "cancel", conflicts_with = "from")]
    id: Option<String>,
    /// Show which times there are, but change nothing
    #[arg(long)]
    dry_run: bool,
}

/// One end of the range of a backfill.
#[derive(Clone, Debug)]
enum Bound {
    /// A date. The cluster reads it in the time zone of the schedule.
    Day(String),
    Time(Timestamp),
}

impl Bound {
    /// The values of the request's fields for the time and for the day.
    fn fields(bound: Option<Self>) -> (Option<Timestamp>, String) {
        match bound {
            Some(Self::Day(day)) => (None, day),
            Some(Self::Time(time)) => (Some(time), String::new()),
            None => (Some(now()), String::new()),
        }
    }
}

pub(super) async fn run(globals: &Globals, args: Backfill) -> Result<(), Failure> {
    if args.cancel { cancel(globals, args).await } else { start(globals, args).await }
}

async fn start(globals: &Globals, args: Backfill) -> Result<(), Failure> {
    let Backfill { schedule: ScheduleArg { name }, from, until, overlap, dry_run, .. } = args;
    let ((from, from_day), (until, until_day)) = (Bound::fields(from), Bound::fields(until));
    let overlap = policy(overlap).into();
    let request =
        v1::BackfillScheduleRequest { name: name.clone(), from, from_day, until, until_day, overlap, dry_run, ..Default::default() };
    let answer = client::connect(globals)?.backfill_schedule(request).await?;
    let count = plural(answer.count as usize, "time");
    term::print_as(
        globals,
        || render::value(&answer),
        || {
            if dry_run {
                format!("{}schedule {name} would be fired for {count}\n", view::times(&answer.times))
            } else {
                format!("schedule {name} is fired for {count}\n")
            }
        },
    )?;
    if dry_run && (answer.times.len() as u64) < answer.count {
        term::remark(globals, &format!("only the first {} times are shown", answer.times.len()));
    }
    if !answer.id.is_empty() {
        let (id, place) = (&answer.id, globals.namespace_option());
        term::remark(globals, &format!("`quorus runs list --label quorus.backfill={id}{place}` shows the runs"));
    }
    Ok(())
}

async fn cancel(globals: &Globals, args: Backfill) -> Result<(), Failure> {
    let Backfill { schedule: ScheduleArg { name }, id, dry_run, .. } = args;
    let request = v1::CancelBackfillRequest { name: name.clone(), id: id.clone().unwrap_or_default(), dry_run, ..Default::default() };
    let answer = client::connect(globals)?.cancel_backfill(request).await?;
    let (ids, skipped) = (answer.ids.join(", "), plural(answer.skipped as usize, "time"));
    let line = match &id {
        Some(id) if ids.is_empty() => format!("schedule {name} has no backfill {id} with times left\n"),
        None if ids.is_empty() => format!("schedule {name} has no backfill with times left\n"),
        _ if dry_run => format!("backfill {ids} of schedule {name} would be cancelled, with {skipped} left\n"),
        _ => format!("backfill {ids} of schedule {name} cancelled, {skipped} skipped\n"),
    };
    term::print_as(globals, || render::value(&answer), || line)?;
    let backfill = id.map_or_else(|| "label.quorus.backfill".to_owned(), |id| format!("label.quorus.backfill={id}"));
    let command =
        format!("quorus runs cancel --filter 'label.quorus.schedule={name} {backfill} status=open'{}", globals.namespace_option());
    term::remark(globals, &format!("runs that were started continue; `{command}` cancels them"));
    Ok(())
}

/// Parses a date, an RFC 3339 time, or a duration that is counted back from now.
fn bound(text: &str) -> Result<Bound, String> {
    if quorus_language::calendar_day(text).is_some() {
        return Ok(Bound::Day(text.to_owned()));
    }
    if let Ok(time) = text.parse() {
        return Ok(Bound::Time(time));
    }
    let expected = "expected a date such as 2026-11-24, an RFC 3339 time such as 2026-11-24T02:00:00Z, or a duration such as 7d";
    let ago = duration(text).map_err(|_| expected.to_owned())?;
    let then = std::time::SystemTime::now().checked_sub(ago).ok_or("that is too long ago")?;
    Ok(Bound::Time(then.into()))
}
