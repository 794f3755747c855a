//! Calendars: days on which schedules don't fire, and on which changes may have to wait.

use std::sync::Arc;

use quorus_engine::{Timestamp, Zone};
use quorus_language::calendar_days;
use quorus_proto::v1;

/// Seconds of a day.
const DAY: i64 = 24 * 60 * 60;

/// A calendar with its parsed days.
#[derive(Debug)]
pub struct Calendar {
    /// The definition of the calendar.
    pub message: v1::Calendar,
    /// The first and the last day of each range, in days since 1970-01-01.
    /// They are in order, and neither overlap nor touch.
    days: Vec<(i64, i64)>,
    /// `None` if this node does not know the time zone. Then no day is left out.
    zone: Option<Arc<Zone>>,
}

impl Calendar {
    /// Parses the days of a calendar. Days in a format that only a newer version knows are ignored.
    pub fn new(message: v1::Calendar) -> Self {
        let spec = message.spec.clone().unwrap_or_default();
        let zone = Zone::find(if spec.time_zone.is_empty() { "UTC" } else { &spec.time_zone });
        let mut days: Vec<_> = spec.days.iter().filter_map(|text| calendar_days(text)).collect();
        if zone.is_none() || days.len() < spec.days.len() {
            tracing::error!(zone = spec.time_zone, "this node can't read all of a calendar, so schedules may fire on its days");
        }
        days.sort_unstable();
        days.dedup_by(|(first, last), (_, end)| {
            let continues = *first <= *end + 1;
            if continues {
                *end = (*end).max(*last);
            }
            continues
        });
        Self { message, days, zone }
    }

    /// True if changes have to wait on the days of the calendar.
    pub fn holds_changes(&self) -> bool {
        self.message.spec.as_ref().is_some_and(|spec| spec.hold_changes)
    }

    /// If a time is on a day of the calendar, returns the end of that day, or of the range of days that contains it.
    pub fn left_out_until(&self, time: Timestamp) -> Option<Timestamp> {
        let zone = self.zone.as_ref()?;
        let offset = |second: i64| i64::from(zone.offset(Timestamp(second.saturating_mul(1000))));
        let second = time.0.div_euclid(1000);
        let day = (second + offset(second)).div_euclid(DAY);
        let (_, last) = self.days.get(self.days.partition_point(|(_, last)| *last < day)).filter(|(first, _)| *first <= day)?;
        let midnight = (last + 1) * DAY;
        // The offset from UTC depends on the instant that is computed here. So a first guess yields the offset for
        // the second one.
        let end = midnight - offset(midnight - offset(midnight));
        Some(Timestamp(end.max(second + 1).saturating_mul(1000)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definitions::timing::parse_time;

    #[test]
    fn days_follow_the_time_zone_of_the_calendar() {
        let days = vec!["2026-12-24..2026-12-26".to_owned(), "2027-01-01".to_owned()];
        let spec = v1::CalendarSpec { days, time_zone: "Europe/Berlin".to_owned(), hold_changes: false };
        let calendar = Calendar::new(v1::Calendar { spec: Some(spec), ..v1::Calendar::default() });
        let until = |time: &str| calendar.left_out_until(parse_time(time).unwrap());
        let end = parse_time("2026-12-27T00:00:00+01:00");
        assert_eq!(until("2026-12-23T23:59:59+01:00"), None);
        assert_eq!((until("2026-12-24T00:00:00+01:00"), until("2026-12-26T22:59:59Z")), (end, end));
        assert_eq!(until("2026-12-27T00:00:00+01:00"), None);
        assert_eq!(until("2026-12-31T23:30:00Z"), parse_time("2027-01-02T00:00:00+01:00"));
    }

    #[test]
    fn days_that_follow_each_other_are_passed_at_once() {
        let days = ["2026-12-27", "2026-12-25", "2026-12-24..2026-12-26", "2026-12-29"].map(str::to_owned).into();
        let calendar = Calendar::new(v1::Calendar { spec: Some(v1::CalendarSpec { days, ..Default::default() }), ..Default::default() });
        assert_eq!(calendar.left_out_until(parse_time("2026-12-24T12:00:00Z").unwrap()), parse_time("2026-12-28T00:00:00Z"));
    }
}
