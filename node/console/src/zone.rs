//! The time zone in which pages show times: UTC, or the zone that `zone.js` has stored in a cookie.
//!
//! The zone belongs to the task that serves a request, so that pages need not pass it to each of their parts. Outside of
//! a request, it is UTC. Times are milliseconds since 1970.

use std::sync::Arc;

use axum::{extract::Request, middleware::Next, response::Response};
use prost_types::Timestamp;
use quorus_engine::Zone;
use quorus_proto::time::{millis, timestamp};
use quorus_text as text;

use crate::session;

/// The name of the cookie with the IANA name of the zone.
const COOKIE: &str = "quorus-zone";
const UTC_NAME: &str = "UTC";

tokio::task_local! {
    static CHOSEN: (String, Arc<Zone>);
}

/// Serves a request in the zone that its browser has chosen.
pub(super) async fn follow(request: Request, next: Next) -> Response {
    match session::cookie(request.headers(), COOKIE).and_then(find) {
        Some(zone) => CHOSEN.scope(zone, next.run(request)).await,
        None => next.run(request).await,
    }
}

fn find(name: &str) -> Option<(String, Arc<Zone>)> {
    // The node may look for the name in a folder.
    let known = Zone::names().find(|known| *known == name)?;
    Some((known.to_owned(), Zone::find(known)?))
}

/// Calls a function as if a browser had chosen this zone.
#[cfg(test)]
pub(super) fn within<T>(name: &str, call: impl FnOnce() -> T) -> T {
    CHOSEN.sync_scope(find(name).unwrap(), call)
}

/// The name of the zone, for the caption of times that have no label: `UTC` or `America/Los_Angeles`.
pub(super) fn name() -> String {
    CHOSEN.try_with(|(name, _)| name.clone()).unwrap_or_else(|_| UTC_NAME.to_owned())
}

/// How far the zone's clock is ahead of UTC at this time.
pub(super) fn offset_ms(at_ms: i64) -> i64 {
    CHOSEN.try_with(|(_, zone)| i64::from(zone.offset(quorus_engine::Timestamp(at_ms))) * 1000).unwrap_or(0)
}

/// The time at which a clock in UTC shows what the zone's clock shows at this time.
pub(super) fn local_ms(at_ms: i64) -> i64 {
    at_ms.saturating_add(offset_ms(at_ms))
}

/// The offset at this time: `UTC`, `UTC-8` or `UTC+5:30`.
pub(super) fn label(at_ms: i64) -> String {
    let minutes = offset_ms(at_ms) / 60_000;
    let sign = if minutes < 0 { '-' } else { '+' };
    match (minutes.abs() / 60, minutes.abs() % 60) {
        (0, 0) => UTC_NAME.to_owned(),
        (hours, 0) => format!("{UTC_NAME}{sign}{hours}"),
        (hours, minutes) => format!("{UTC_NAME}{sign}{hours}:{minutes:02}"),
    }
}

/// Date and time with their label: `2026-11-24 20:00:01Z` or `2026-11-24 12:00:01 UTC-8`. `zone.js` has the same format.
pub(super) fn time(time: Option<&Timestamp>) -> String {
    match time.map(|time| millis(*time)).filter(|at_ms| offset_ms(*at_ms) != 0) {
        Some(at_ms) => format!("{} {}", text::time(Some(&timestamp(local_ms(at_ms)))).trim_end_matches('Z'), label(at_ms)),
        None => text::time(time),
    }
}

/// The time of day with milliseconds, such as `12:00:01.250`. The page has to show [`name`] beside it.
pub(super) fn clock(time: Option<&Timestamp>) -> String {
    text::clock(time.map(|time| timestamp(local_ms(millis(*time)))).as_ref())
}

/// The times from `from_ms` to `until_ms` at which the zone's clock shows a multiple of `step_ms`.
pub(super) fn ticks(from_ms: i64, until_ms: i64, step_ms: i64) -> Vec<i64> {
    let round = (local_ms(from_ms).div_euclid(step_ms)..=local_ms(until_ms).div_euclid(step_ms)).map(|number| number * step_ms);
    let times = round.map(|local| local - offset_ms(local - offset_ms(local)));
    let mut times: Vec<_> = times.filter(|at_ms| (from_ms..=until_ms).contains(at_ms) && local_ms(*at_ms) % step_ms == 0).collect();
    times.dedup();
    times
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chart::{DAY, HOUR};

    /// 2025-11-24 20:00:00 UTC.
    const EIGHT: i64 = 1_764_014_400_000;

    #[test]
    fn a_time_has_the_offset_that_its_zone_had_then() {
        let shown = |zone, at_ms| within(zone, || time(Some(&timestamp(at_ms))));
        assert_eq!(time(Some(&timestamp(EIGHT))), "2025-11-24 20:00:00Z");
        assert_eq!(shown("America/Los_Angeles", EIGHT), "2025-11-24 12:00:00 UTC-8");
        assert_eq!(shown("America/Los_Angeles", EIGHT - 30 * DAY), "2025-10-25 13:00:00 UTC-7");
        assert_eq!(shown("Asia/Calcutta", EIGHT), "2025-11-25 01:30:00 UTC+5:30");
        assert_eq!(within("Asia/Calcutta", || clock(Some(&timestamp(EIGHT + 250)))), "01:30:00.250");
        assert!(find("Mars/Olympus").is_none());
    }

    #[test]
    fn ticks_of_days_stay_at_midnight_when_the_clock_is_changed() {
        let days = within("America/Los_Angeles", || ticks(EIGHT - 24 * DAY, EIGHT - 21 * DAY, DAY));
        assert_eq!(days.iter().map(|at_ms| at_ms % DAY / HOUR).collect::<Vec<_>>(), [7, 7, 8]);
    }
}
