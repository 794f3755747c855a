//! The nominal times of a schedule. Depends only on the calendar and on the time zones that this
//! process knows, not on the clock.
//!
//! **Clock changes.** Where a time zone has daylight saving time, `cron` patterns behave as in
//! cronie:
//! - If seconds, minutes or hours begin with `*`, the pattern means intervals. Skipped times do not
//!   exist, and repeated times fire twice. So a pattern for every quarter of an hour fires every 15
//!   minutes of real time.
//! - Any other pattern means times of the day, and each of them fires once a day. Skipped times
//!   fire together, at the first moment after the gap. A repeated time fires only the first time.
//!
//! `every` and `at` do not depend on time zones.

use std::sync::Arc;

use chrono::{DateTime, FixedOffset, SecondsFormat, TimeZone, Utc};
use quorus_engine::{Timestamp, Zone};

use super::{calendar::Calendar, cron::Cron};

/// The nominal times of a schedule. All are whole seconds.
#[derive(Clone, Debug)]
pub struct Timing {
    pub when: TimingRule,
    pub(crate) zone: Arc<Zone>,
    /// The schedule has no nominal times before this time.
    pub not_before: Option<Timestamp>,
    /// The schedule has no nominal times after this time.
    pub not_after: Option<Timestamp>,
    /// The schedule has no nominal times on the days of these calendars.
    pub not_on: Vec<Arc<Calendar>>,
}

/// The rule for nominal times.
#[derive(Clone, Debug)]
pub enum TimingRule {
    /// The times that match a cron pattern, in the schedule's time zone.
    Cron(Cron),
    /// One time in each `period` since 1970, shifted by `offset`. Both are milliseconds that make
    /// whole seconds, and `offset` is less than `period`.
    Every { period: i64, offset: i64 },
    /// Only once, at this time.
    At(Timestamp),
}

impl Timing {
    /// The first nominal time after an instant. `None` if there is none.
    pub fn after(&self, mut instant: Timestamp) -> Option<Timestamp> {
        loop {
            let next = self.on_any_day(instant)?;
            match self.not_on.iter().filter_map(|calendar| calendar.left_out_until(next)).max() {
                // The search continues just before the end of the excluded day, because that instant can be a nominal
                // time itself.
                Some(end) => instant = Timestamp(end.0 - 1),
                None => return Some(next),
            }
        }
    }

    /// The first nominal time after an instant, without regard to calendars.
    fn on_any_day(&self, instant: Timestamp) -> Option<Timestamp> {
        let from = match self.not_before {
            Some(bound) if bound > instant => Timestamp(bound.0 - 1),
            _ => instant,
        };
        let next = match &self.when {
            TimingRule::At(time) => (*time > from).then_some(*time),
            TimingRule::Every { period, offset } => {
                let passed = from.0.saturating_sub(*offset).div_euclid(*period) + 1;
                Some(Timestamp(passed.checked_mul(*period)?.checked_add(*offset)?))
            }
            TimingRule::Cron(cron) => Some(Timestamp(next_in_zone(cron, &self.zone, from.0.div_euclid(1000) + 1)? * 1000)),
        }?;
        (self.not_after.is_none_or(|bound| next <= bound)).then_some(next)
    }

    /// The last nominal time after `after` and not after `until`, and how many there are. Stops
    /// counting at `max`. `None` if there is none.
    pub fn span(&self, after: Timestamp, until: Timestamp, max: u64) -> Option<(Timestamp, u64)> {
        let first = self.after(after).filter(|first| *first <= until)?;
        if let TimingRule::Every { period, .. } = self.when
            && self.not_on.is_empty()
        {
            let end = self.not_after.map_or(until, |bound| bound.min(until));
            let more = end.0.saturating_sub(first.0).div_euclid(period);
            return Some((Timestamp(first.0 + more * period), u64::try_from(more).unwrap_or(0) + 1));
        }
        let (mut last, mut count) = (first, 1);
        while count < max
            && let Some(next) = self.after(last).filter(|next| *next <= until)
        {
            (last, count) = (next, count + 1);
        }
        Some((last, count))
    }

    /// The first instant of a day in the schedule's time zone. `day` counts from 1970-01-01. If clocks skip midnight,
    /// the day begins at the clock change. If they show it twice, it begins at the first one.
    pub fn begin_of_day(&self, day: i64) -> Timestamp {
        let midnight = day * 86_400;
        // No time zone is more than a day ahead of UTC.
        let mut from = midnight - 86_400;
        loop {
            let period = self.zone.period(from);
            let begin = from.max(midnight - period.offset);
            if begin < period.until {
                return Timestamp(begin * 1000);
            }
            from = period.until;
        }
    }

    /// A time in the schedule's time zone, as RFC 3339 text with its offset.
    pub fn local(&self, time: Timestamp) -> String {
        let utc = utc(time);
        let offset = FixedOffset::east_opt(self.zone.offset(time));
        offset.map_or(utc.fixed_offset(), |offset| utc.with_timezone(&offset)).to_rfc3339_opts(SecondsFormat::AutoSi, true)
    }
}

/// The first second at or after `from` at which a pattern fires, in seconds since 1970. Searches
/// one period between two clock changes after another, because the offset from UTC is constant
/// within a period.
fn next_in_zone(cron: &Cron, zone: &Zone, mut from: i64) -> Option<i64> {
    loop {
        let period = zone.period(from);
        let mut clock = from + period.offset;
        if !cron.repeats {
            // The time that clocks in the zone showed just after the clock change at which this period began, and the
            // time that they would have shown without the change.
            let (showed, expected) = (period.from + period.offset, period.from + period.offset_before);
            if from == period.from && cron.next(expected).is_some_and(|skipped| skipped < showed) {
                return Some(from);
            }
            clock = clock.max(expected);
        }
        let next = cron.next(clock)? - period.offset;
        if next < period.until {
            return Some(next);
        }
        // The pattern matches no time before `next`. The offset from UTC at that time can differ from this period's
        // offset by up to a day. So the search skips all periods that end more than two days before `next`.
        // Otherwise, a pattern that matches every 40 years would be searched in 80 periods.
        from = period.until.max(next - 2 * 86_400);
    }
}

/// A time as RFC 3339 text in UTC.
pub fn rfc3339(time: Timestamp) -> String {
    utc(time).to_rfc3339_opts(SecondsFormat::AutoSi, true)
}

/// A time as part of an id, for example `20261124T020000Z`.
pub fn stamp(time: Timestamp) -> String {
    utc(time).format("%Y%m%dT%H%M%SZ").to_string()
}

/// Parses an RFC 3339 time, and cuts it to whole seconds.
pub fn parse_time(text: &str) -> Option<Timestamp> {
    DateTime::parse_from_rfc3339(text).ok().map(|time| Timestamp(time.timestamp() * 1000))
}

fn utc(time: Timestamp) -> DateTime<Utc> {
    // Times come from this module, or were checked by it. One out of range would be shown as 1970.
    Utc.timestamp_millis_opt(time.0).single().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1;

    use super::*;

    fn at(text: &str) -> Timestamp {
        parse_time(text).unwrap()
    }

    fn cron(pattern: &str, zone: &str) -> Timing {
        let when = TimingRule::Cron(Cron::parse(pattern).unwrap());
        Timing { when, zone: Zone::find(zone).unwrap(), not_before: None, not_after: None, not_on: Vec::new() }
    }

    fn next(timing: &Timing, after: &str, count: usize) -> Vec<String> {
        let first = timing.after(at(after));
        std::iter::successors(first, |time| timing.after(*time)).take(count).map(|time| timing.local(time)).collect()
    }

    #[test]
    fn a_pattern_that_never_matches_has_no_time() {
        assert_eq!(cron("0 0 30 2 *", "UTC").after(at("2026-11-24T00:00:00Z")), None);
        let ended = Timing { not_after: Some(at("2026-01-01T00:00:00Z")), ..cron("* * * * *", "UTC") };
        assert_eq!(ended.after(at("2026-11-24T00:00:00Z")), None);
    }

    #[test]
    fn a_fixed_time_in_the_gap_fires_once_after_it() {
        // In Berlin, clocks go from 02:00 to 03:00 on 2026-03-29.
        let times = next(&cron("30 2 * * *", "Europe/Berlin"), "2026-03-28T12:00:00Z", 2);
        assert_eq!(times, ["2026-03-29T03:00:00+02:00", "2026-03-30T02:30:00+02:00"]);
    }

    #[test]
    fn a_fixed_time_that_is_repeated_fires_once() {
        // In Berlin, clocks go back from 03:00 to 02:00 on 2026-10-25.
        let times = next(&cron("30 2 * * *", "Europe/Berlin"), "2026-10-24T12:00:00Z", 2);
        assert_eq!(times, ["2026-10-25T02:30:00+02:00", "2026-10-26T02:30:00+01:00"]);
        let between = next(&cron("30 2 * * *", "Europe/Berlin"), "2026-10-25T00:45:00Z", 1);
        assert_eq!(between, ["2026-10-26T02:30:00+01:00"], "the repeated time does not fire again");
    }

    #[test]
    fn lists_and_ranges_are_times_of_the_day_too() {
        let list = next(&cron("30 2,14 * * *", "Europe/Berlin"), "2026-03-28T14:00:00Z", 3);
        assert_eq!(list, ["2026-03-29T03:00:00+02:00", "2026-03-29T14:30:00+02:00", "2026-03-30T02:30:00+02:00"]);
        let list = next(&cron("30 2,14 * * *", "Europe/Berlin"), "2026-10-24T14:00:00Z", 3);
        assert_eq!(list, ["2026-10-25T02:30:00+02:00", "2026-10-25T14:30:00+01:00", "2026-10-26T02:30:00+01:00"]);
        let range = next(&cron("0,20 1-3 * * *", "Europe/Berlin"), "2026-03-29T00:00:00Z", 4);
        let merged = ["2026-03-29T01:20:00+01:00", "2026-03-29T03:00:00+02:00", "2026-03-29T03:20:00+02:00", "2026-03-30T01:00:00+02:00"];
        assert_eq!(range, merged, "skipped times fire together with the time after the gap");
    }

    #[test]
    fn what_comes_seldom_is_found_across_clock_changes() {
        let leap = next(&cron("0 0 29 2 +MON", "Europe/Berlin"), "2026-11-24T00:00:00Z", 2);
        assert_eq!(leap, ["2044-02-29T00:00:00+01:00", "2072-02-29T00:00:00+01:00"]);
        let in_gap = next(&cron("30 2 28 3 *", "Europe/Berlin"), "2026-04-01T00:00:00Z", 2);
        assert_eq!(in_gap, ["2027-03-28T03:00:00+02:00", "2028-03-28T02:30:00+02:00"]);
    }

    #[test]
    fn a_star_field_with_one_hour_follows_the_clock() {
        let forward = next(&cron("*/30 2 * * *", "Europe/Berlin"), "2026-03-28T12:00:00Z", 1);
        assert_eq!(forward, ["2026-03-30T02:00:00+02:00"]);
        let back = next(&cron("*/30 2 * * *", "Europe/Berlin"), "2026-10-24T12:00:00Z", 5);
        let twice = ["2026-10-25T02:00:00+02:00", "2026-10-25T02:30:00+02:00", "2026-10-25T02:00:00+01:00", "2026-10-25T02:30:00+01:00"];
        assert_eq!(back[..4], twice);
        assert_eq!(back[4], "2026-10-26T02:00:00+01:00");
    }

    #[test]
    fn laws_of_2026_are_known() {
        let winter = next(&cron("0 9 * * *", "America/Vancouver"), "2027-01-10T00:00:00Z", 1);
        assert_eq!(winter, ["2027-01-10T09:00:00-07:00"]);
    }

    #[test]
    fn changes_at_midnight_and_of_half_an_hour() {
        // In Beirut, clocks go from 00:00 to 01:00 on 2027-03-28. On Lord Howe Island they change
        // by half an hour, at 02:00 on 2027-04-04 and on 2027-10-03.
        let beirut = next(&cron("0 0 * * SUN", "Asia/Beirut"), "2027-03-22T00:00:00Z", 2);
        assert_eq!(beirut, ["2027-03-28T01:00:00+03:00", "2027-04-04T00:00:00+03:00"]);
        let island = next(&cron("45 1 * * *", "Australia/Lord_Howe"), "2027-04-03T00:00:00Z", 2);
        assert_eq!(island, ["2027-04-04T01:45:00+11:00", "2027-04-05T01:45:00+10:30"]);
        let island = next(&cron("15 2 * * *", "Australia/Lord_Howe"), "2027-10-02T00:00:00Z", 2);
        assert_eq!(island, ["2027-10-03T02:30:00+11:00", "2027-10-04T02:15:00+11:00"]);
    }

    #[test]
    fn patterns_with_steps_follow_real_time() {
        let forward = next(&cron("*/30 * * * *", "Europe/Berlin"), "2026-03-29T00:15:00Z", 3);
        assert_eq!(forward, ["2026-03-29T01:30:00+01:00", "2026-03-29T03:00:00+02:00", "2026-03-29T03:30:00+02:00"]);
        let back = next(&cron("*/30 * * * *", "Europe/Berlin"), "2026-10-25T00:15:00Z", 4);
        assert_eq!(
            back,
            ["2026-10-25T02:30:00+02:00", "2026-10-25T02:00:00+01:00", "2026-10-25T02:30:00+01:00", "2026-10-25T03:00:00+01:00"]
        );
    }

    #[test]
    fn intervals_count_from_the_epoch_and_their_offset() {
        let every = Timing {
            when: TimingRule::Every { period: 900_000, offset: 60_000 },
            zone: Zone::find("UTC").unwrap(),
            not_before: None,
            not_after: None,
            not_on: Vec::new(),
        };
        assert_eq!(next(&every, "2026-11-24T00:01:00Z", 2), ["2026-11-24T00:16:00Z", "2026-11-24T00:31:00Z"]);
        assert_eq!(every.after(Timestamp(-1_000_000)), Some(Timestamp(-840_000)));
        let span = every.span(at("2026-11-24T00:00:00Z"), at("2026-11-25T00:00:00Z"), 3);
        assert_eq!(span, Some((at("2026-11-24T23:46:00Z"), 96)));
    }

    #[test]
    fn the_days_of_calendars_have_no_times() {
        let spec = |day: &str| v1::CalendarSpec { days: vec![day.to_owned()], ..v1::CalendarSpec::default() };
        let calendar = |day: &str| Arc::new(Calendar::new(v1::Calendar { spec: Some(spec(day)), ..v1::Calendar::default() }));
        let not_on = vec![calendar("2026-12-24..2026-12-26"), calendar("2026-12-27")];
        let daily = Timing { not_on: not_on.clone(), ..cron("0 0,12 * * *", "UTC") };
        assert_eq!(next(&daily, "2026-12-23T12:00:00Z", 2), ["2026-12-28T00:00:00Z", "2026-12-28T12:00:00Z"]);
        let (from, until) = (at("2026-12-23T00:00:00Z"), at("2026-12-28T12:00:00Z"));
        assert_eq!(daily.span(from, until, 100), Some((until, 3)));
        let hourly = Timing { when: TimingRule::Every { period: 3_600_000, offset: 0 }, ..daily.clone() };
        assert_eq!(hourly.span(from, at("2026-12-28T01:00:00Z"), 100), Some((at("2026-12-28T01:00:00Z"), 25)));
        let once = Timing { when: TimingRule::At(at("2026-12-24T10:00:00Z")), ..daily };
        assert_eq!(once.after(from), None);
    }

    #[test]
    fn a_single_time_comes_once_and_bounds_are_kept() {
        let time = at("2026-11-24T10:00:00Z");
        let once =
            Timing { when: TimingRule::At(time), zone: Zone::find("UTC").unwrap(), not_before: None, not_after: None, not_on: Vec::new() };
        assert_eq!(once.after(Timestamp(time.0 - 1)), Some(time));
        assert_eq!(once.after(time), None);
        let bounded = Timing {
            not_before: Some(at("2026-11-24T10:00:00Z")),
            not_after: Some(at("2026-11-24T12:00:00Z")),
            ..cron("0 * * * *", "UTC")
        };
        assert_eq!(next(&bounded, "2026-11-01T00:00:00Z", 9).len(), 3);
        assert_eq!(bounded.span(at("2026-11-01T00:00:00Z"), at("2026-12-01T00:00:00Z"), 100), Some((at("2026-11-24T12:00:00Z"), 3)));
    }

    #[test]
    fn the_longest_range_does_not_count_as_a_short_one() {
        let timing = Timing { when: TimingRule::Every { period: 60_000, offset: 1_000 }, ..cron("* * * * *", "UTC") };
        assert!(timing.span(Timestamp(i64::MIN), at("2026-01-01T00:00:00Z"), 100).unwrap().1 >= 100);
    }
}
