//! Durations and times in the units of the engine, and as expressions write them.

use std::time::Duration;

use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
pub use quorus_rules::{DurationError, parse_duration};

use crate::{Millis, Timestamp};

/// Parses a duration and rounds it to milliseconds, which is the unit of the engine.
pub(crate) fn parse_millis(text: &str) -> Option<Millis> {
    let duration = parse_duration(text).ok()?;
    u64::try_from((duration + Duration::from_micros(500)).as_millis()).ok().map(Millis)
}

/// Parses an RFC 3339 time.
pub(crate) fn parse_timestamp(text: &str) -> Option<Timestamp> {
    DateTime::parse_from_rfc3339(text.trim()).ok().map(|time| Timestamp(time.timestamp_millis()))
}

/// Formats a time as RFC 3339 in UTC. Milliseconds are shown only if they are not zero.
pub(crate) fn format_timestamp(time: Timestamp) -> String {
    to_chrono(time).to_rfc3339_opts(SecondsFormat::AutoSi, true)
}

/// Converts a time for chrono. Times outside of its range become the nearest valid one.
pub(super) fn to_chrono(time: Timestamp) -> DateTime<Utc> {
    // CEL supports the years 1 to 9999. No clock shows a time outside of them.
    DateTime::from_timestamp_millis(time.0.clamp(-62_135_596_800_000, 253_402_300_799_999)).unwrap_or_default()
}

/// Formats a duration as seconds with a fraction, which [`parse_duration`] and CEL's `duration()`
/// can read.
pub(super) fn format_delta(delta: &TimeDelta) -> String {
    let nanos = delta.subsec_nanos().unsigned_abs();
    let sign = if delta.num_seconds() < 0 || delta.subsec_nanos() < 0 { "-" } else { "" };
    let seconds = delta.num_seconds().unsigned_abs();
    if nanos == 0 {
        return format!("{sign}{seconds}s");
    }
    let fraction = format!("{nanos:09}");
    format!("{sign}{seconds}.{}s", fraction.trim_end_matches('0'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_engine_counts_milliseconds() {
        assert_eq!(parse_millis("1.9999999999999998s"), Some(Millis(2_000)));
        assert_eq!(parse_millis("0.4ms"), Some(Millis(0)));
        assert_eq!(parse_millis("5"), None);
    }

    #[test]
    fn times_survive_a_round_trip() {
        for millis in [0, 1, 1_700_000_000_123, -1] {
            assert_eq!(parse_timestamp(&format_timestamp(Timestamp(millis))), Some(Timestamp(millis)));
        }
        assert_eq!(parse_timestamp("2026-01-01"), None);
        assert_eq!(format_timestamp(Timestamp(i64::MAX)), "9999-12-31T23:59:59.999Z");
    }
}
