//! The functions that read, write and count dates in a time zone.
//!
//! Without a zone, the offset of the time itself applies, as for `getHours`. A resulting time has the offset of its zone, so that the
//! next function needs no zone.

use std::fmt::Write as _;

use cel::common::functions::Function;
use cel::common::types::{CelInt, CelString, CelTimestamp, INT_TYPE, STRING_TYPE, TIMESTAMP_TYPE};
use cel::common::value::CowVal;
use cel::{DeclarationError, Env, ExecutionError};

use chrono::{DateTime, Datelike, FixedOffset, Months, NaiveDateTime, NaiveTime, TimeDelta};

use super::time_text::{self, Stated};
use super::{Outcome, argument, text};
use crate::{Timestamp, expr::time::offset};

const DAY_MS: i64 = 86_400_000;

pub(super) fn declare(env: &mut Env) -> Result<(), DeclarationError> {
    let functions: [(&str, _, _, Function); 5] = [
        ("format", TIMESTAMP_TYPE, vec![STRING_TYPE], format),
        ("addDays", TIMESTAMP_TYPE, vec![INT_TYPE], add_days),
        ("addMonths", TIMESTAMP_TYPE, vec![INT_TYPE], add_months),
        ("startOfDay", TIMESTAMP_TYPE, vec![], start_of_day),
        ("parseTime", STRING_TYPE, vec![STRING_TYPE], parse_time),
    ];
    for (name, target, args, function) in functions {
        let with_zone = args.iter().map(|kind| kind.to_owned()).chain([STRING_TYPE]).collect();
        env.add_member_overload(name, "with zone", target.to_owned(), with_zone, function)?;
        env.add_member_overload(name, "without zone", target, args, function)?;
    }
    Ok(())
}

/// The time on which a function is called, with the offset of the zone if there is one.
fn time_in(args: &[CowVal<'_, '_>], zone: Option<&str>) -> Result<DateTime<FixedOffset>, ExecutionError> {
    let time = *argument::<CelTimestamp>(args, 0)?.inner();
    zone.map_or(Ok(time), |zone| Ok(time.with_timezone(&offset(zone, Timestamp(time.timestamp_millis()))?)))
}

fn format<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Outcome<'b, 'v> {
    let (time, pattern) = (time_in(&args, text(&args, 2).ok())?, text(&args, 1)?);
    let mut written = String::new();
    // A pattern such as `YYYY-MM-DD` would be copied unchanged.
    if !pattern.contains('%') || write!(written, "{}", time.format(pattern)).is_err() {
        return Err(ExecutionError::function_error("format", "this is no pattern for a time; write for example '%Y-%m-%d %H:%M:%S'"));
    }
    Ok(CowVal::owned(CelString::from(written)))
}

fn add_days<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Outcome<'b, 'v> {
    let days = *argument::<CelInt>(&args, 1)?.inner();
    moved("addDays", &args, text(&args, 2).ok(), |local| local.checked_add_signed(TimeDelta::try_days(days)?))
}

fn add_months<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Outcome<'b, 'v> {
    let count = *argument::<CelInt>(&args, 1)?.inner();
    moved("addMonths", &args, text(&args, 2).ok(), |local| {
        let months = Months::new(u32::try_from(count.unsigned_abs()).ok()?);
        if count < 0 { local.checked_sub_months(months) } else { local.checked_add_months(months) }
    })
}

fn start_of_day<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Outcome<'b, 'v> {
    moved("startOfDay", &args, text(&args, 1).ok(), |local| Some(local.date().and_time(NaiveTime::MIN)))
}

/// Changes the local date or time of day of the first argument.
fn moved<'b, 'v>(
    function: &str,
    args: &[CowVal<'b, 'v>],
    zone: Option<&str>,
    change: impl FnOnce(NaiveDateTime) -> Option<NaiveDateTime>,
) -> Outcome<'b, 'v> {
    let time = time_in(args, zone)?;
    from_local(function, change(time.naive_local()), |at| zone.map_or(Ok(*time.offset()), |zone| offset(zone, at)))
}

fn parse_time<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Outcome<'b, 'v> {
    let unfit = |why: &str| ExecutionError::function_error("parseTime", format!("the text is no date in this pattern: {why}"));
    let zone = text(&args, 2).ok();
    let (local, stated) = time_text::read(text(&args, 0)?, text(&args, 1)?, zone).map_err(|why| unfit(&why))?;
    let offset_in_text = |at| match stated {
        Stated::Nothing => offset(zone.unwrap_or_default(), at),
        Stated::Offset(offset) => Ok(offset),
        Stated::Zone(name) => offset(name, at).map_err(|_| unfit(time_text::UNKNOWN_ZONE)),
        Stated::OneOf(minutes) => {
            let around = local.and_utc().timestamp_millis();
            let offsets = zone.map(|zone| [at, Timestamp(around - DAY_MS), Timestamp(around + DAY_MS)].map(|at| offset(zone, at)));
            let offsets = offsets.into_iter().flatten().collect::<Result<Vec<_>, _>>()?;
            let meant = offsets.into_iter().find(|offset| minutes.contains(&(offset.local_minus_utc() / 60)));
            meant.ok_or_else(|| unfit("its zone has several meanings; give one that uses it, such as 'America/Chicago'"))
        }
    };
    let time = [from_local("parseTime", Some(local), offset_in_text)?];
    Ok(CowVal::owned(CelTimestamp::from(time_in(&time, zone)?)))
}

/// The time at which clocks show `local`. If they show it twice, this is the first time. If they skip it, it is later by the skipped
/// period.
fn from_local<'b, 'v>(
    function: &str,
    local: Option<NaiveDateTime>,
    offset_at: impl Fn(Timestamp) -> Result<FixedOffset, ExecutionError>,
) -> Outcome<'b, 'v> {
    let outside = || ExecutionError::function_error(function, "the result is outside of the years 1 to 9999");
    let local = local.filter(|local| (1..=9999).contains(&local.year())).ok_or_else(outside)?;
    let around = local.and_utc().timestamp_millis();
    let (before, after) = (offset_at(Timestamp(around - DAY_MS))?, offset_at(Timestamp(around + DAY_MS))?);
    let actual = |assumed: FixedOffset| offset_at(Timestamp((local - assumed).and_utc().timestamp_millis()));
    let assumed = if actual(before)? != before && actual(after)? == after { after } else { before };
    Ok(CowVal::owned(CelTimestamp::from((local - assumed).and_utc().with_timezone(&actual(assumed)?))))
}
