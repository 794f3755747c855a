//! Time functions that differ from CEL's own: parts of a time in a time zone, and durations in the
//! form that definitions use.

use cel::ExecutionError;
use cel::common::types::{CelDuration, CelInt, CelNull, CelString, CelTimestamp};
use cel::common::value::CowVal;
use chrono::{DateTime, Datelike, FixedOffset, TimeDelta, Timelike};

use super::{duration::parse_duration, env::ENV};
use crate::{Timestamp, Zone};

/// Returns a part of a time or a duration. The arguments are the value, the name of a time zone or
/// null, and the name of the function. Without a time zone, the offset applies with which the time
/// was written. CEL itself would use UTC, but existing workflows rely on this rule. Durations have
/// hours and smaller parts, but no time zone.
pub(super) fn part<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let [value, zone, what] = args.as_slice() else { return Err(ExecutionError::MissingArgumentOrTarget) };
    let what = what.as_ref().downcast_ref::<CelString>().map_or("", CelString::inner);
    let no_zone = zone.as_ref().downcast_ref::<CelNull>().is_some();
    let name = zone.as_ref().downcast_ref::<CelString>().map(CelString::inner);
    let time = value.as_ref().downcast_ref::<CelTimestamp>().map(CelTimestamp::inner);
    let duration = value.as_ref().downcast_ref::<CelDuration>().filter(|_| no_zone);
    let number = match (time, name, duration) {
        (Some(time), Some(name), _) => part_of_time(what, time.with_timezone(&offset(name, Timestamp(time.timestamp_millis()))?)),
        (Some(time), None, _) if no_zone => part_of_time(what, *time),
        (_, _, Some(duration)) => part_of_duration(what, *duration.inner()),
        _ => None,
    };
    number.map(|number| CowVal::owned(CelInt::from(number))).ok_or_else(|| {
        let types = args[..if no_zone { 1 } else { 2 }].iter().map(|value| value.as_ref().get_type().name().to_owned());
        ExecutionError::no_such_overload(what, types.collect())
    })
}

/// Returns a part of a time. As in CEL, `getMonth`, `getDayOfYear` and `getDayOfMonth` count from
/// 0, and `getDate` from 1.
fn part_of_time(what: &str, time: DateTime<FixedOffset>) -> Option<i64> {
    Some(match what {
        "getFullYear" => i64::from(time.year()),
        "getMonth" => i64::from(time.month0()),
        "getDayOfYear" => i64::from(time.ordinal0()),
        "getDayOfMonth" => i64::from(time.day0()),
        "getDate" => i64::from(time.day()),
        "getDayOfWeek" => i64::from(time.weekday().num_days_from_sunday()),
        "getHours" => i64::from(time.hour()),
        "getMinutes" => i64::from(time.minute()),
        "getSeconds" => i64::from(time.second()),
        "getMilliseconds" => i64::from(time.timestamp_subsec_millis()),
        _ => return None,
    })
}

fn part_of_duration(what: &str, duration: TimeDelta) -> Option<i64> {
    Some(match what {
        "getHours" => duration.num_hours(),
        "getMinutes" => duration.num_minutes(),
        "getSeconds" => duration.num_seconds(),
        "getMilliseconds" => duration.num_milliseconds(),
        _ => return None,
    })
}

/// The offset of a time zone at this time. The zone is an IANA name, or an offset such as `+05:30`.
pub(super) fn offset(zone: &str, time: Timestamp) -> Result<FixedOffset, ExecutionError> {
    let seconds = match zone.split_once(':') {
        Some((hours, minutes)) => fixed_offset(hours, minutes),
        None if zone.is_empty() => Some(0),
        None => Zone::find(zone).map(|zone| zone.offset(time)),
    };
    let unknown =
        || ExecutionError::function_error("time zone", format!("there is no `{zone}`; write for example Europe/Berlin or +05:30"));
    seconds.and_then(FixedOffset::east_opt).ok_or_else(unknown)
}

/// Returns the offset in seconds. The sign applies to the minutes, too.
fn fixed_offset(hours: &str, minutes: &str) -> Option<i32> {
    let (sign, hours) = hours.strip_prefix('-').map_or((1, hours.strip_prefix('+').unwrap_or(hours)), |hours| (-1, hours));
    let read = |digits: &str, end: i32| digits.parse::<i32>().ok().filter(|number| (0..end).contains(number));
    Some(sign * (read(hours, 24)? * 3600 + read(minutes, 60)? * 60))
}

/// Implements `duration()`. Texts that [`parse_duration`] refuses are passed to CEL, which also
/// knows signs and microseconds.
pub(super) fn duration<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let text = args.first().and_then(|value| value.as_ref().downcast_ref::<CelString>());
    if let Some(duration) = text.and_then(|text| TimeDelta::from_std(parse_duration(text.inner()).ok()?).ok()) {
        return Ok(CowVal::owned(CelDuration::from(duration)));
    }
    match ENV.find_overload("duration", &args) {
        Some(read) => read(args),
        None => {
            let types = args.iter().map(|value| value.as_ref().get_type().name().to_owned());
            Err(ExecutionError::no_such_overload("duration", types.collect()))
        }
    }
}
