//! Expectations: the time by which a run should be done. After that time the run is marked as late, and continues.

use std::sync::Arc;

use crate::{ExpectDefinition, Millis, Timestamp, Zone};

const DAY: i64 = 24 * 60 * 60;
/// The largest `times_usual`.
pub(crate) const TIMES_USUAL_MAX: f64 = 1_000.0;
/// The least that a duration must exceed the usual one to be unusual. Smaller differences are noise.
const UNUSUAL_EXCESS_MIN: Millis = Millis(1_000);

/// The rule for when a run should be done. If several fields are set, the earliest time counts.
#[derive(Clone, Debug)]
pub struct Expect {
    within: Option<Millis>,
    done_by: Option<TimeOfDay>,
    times_usual: Option<f64>,
}

/// A mistake in an expectation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpectError {
    /// The field with the mistake, as in `.within`. Empty for the expectation as a whole.
    pub field: &'static str,
    /// The mistake, in words.
    pub message: String,
    /// What to write instead.
    pub hint: &'static str,
}

/// A time of the day in a time zone.
#[derive(Clone, Debug)]
struct TimeOfDay {
    /// Seconds since midnight.
    second: i64,
    zone: Arc<Zone>,
}

impl Expect {
    /// Checks an expectation, and finds its time zone.
    ///
    /// # Errors
    /// Returns the first mistake.
    pub fn new(definition: &ExpectDefinition) -> Result<Self, ExpectError> {
        if definition.within.is_none() && definition.done_by.is_empty() && definition.times_usual.is_none() {
            let hint = "give it `within: 15m` or `done_by: \"06:00 Europe/Berlin\"`";
            return Err(ExpectError { field: "", message: "`expect` names no time".to_owned(), hint });
        }
        if definition.within == Some(Millis(0)) {
            return Err(ExpectError { field: ".within", message: "`within` can't be zero".to_owned(), hint: "write for example `15m`" });
        }
        if let Some(times) = definition.times_usual.filter(|times| !(1.0..=TIMES_USUAL_MAX).contains(times)) {
            let message = format!("`times_usual` must be from 1 to {TIMES_USUAL_MAX}, not {times}");
            return Err(ExpectError { field: ".times_usual", message, hint: "write for example `2`, for twice the usual duration" });
        }
        let done_by = match definition.done_by.as_str() {
            "" => None,
            text => Some(TimeOfDay::parse(text).ok_or_else(|| ExpectError {
                field: ".done_by",
                message: format!("`{text}` is not a time of the day with the name of a time zone"),
                hint: "write for example `06:00 Europe/Berlin`; without a time zone it is UTC",
            })?),
        };
        Ok(Self { within: definition.within, done_by, times_usual: definition.times_usual })
    }

    /// The time by which a run that starts at `start` should be done.
    pub fn due(&self, start: Timestamp) -> Option<Timestamp> {
        let within = self.within.map(|within| start.plus(within));
        let done_by = self.done_by.as_ref().and_then(|time| time.next_after(start));
        within.into_iter().chain(done_by).min()
    }

    /// The factor for the usual duration of runs. [`Self::due`] does not know that duration; see [`times_usual`].
    pub fn times_usual(&self) -> Option<f64> {
        self.times_usual
    }
}

/// The duration beyond which something has taken `times` as long as usual. It is at least a second longer than `usual`.
pub fn times_usual(usual: Millis, times: f64) -> Millis {
    Millis(((usual.0 as f64 * times) as u64).max(usual.0.saturating_add(UNUSUAL_EXCESS_MIN.0)))
}

impl TimeOfDay {
    fn parse(text: &str) -> Option<Self> {
        let (clock, zone) = text.trim().split_once(' ').unwrap_or((text.trim(), "UTC"));
        let (hours, minutes) = clock.split_once(':')?;
        let number = |text: &str, end: i64| {
            let is_number = text.len() == 2 && text.bytes().all(|byte| byte.is_ascii_digit());
            text.parse::<i64>().ok().filter(|number| is_number && *number < end)
        };
        Some(Self { second: number(hours, 24)? * 3600 + number(minutes, 60)? * 60, zone: Zone::find(zone.trim())? })
    }

    /// The next instant after `start` at which clocks in the time zone show this time of the day. If a clock change
    /// skips the time, it is taken as if the clock had not changed yet.
    fn next_after(&self, start: Timestamp) -> Option<Timestamp> {
        let offset = |second: i64| i64::from(self.zone.offset(Timestamp(second.saturating_mul(1000))));
        let start = start.0.div_euclid(1000);
        let today = (start + offset(start)).div_euclid(DAY) * DAY;
        let mut times = (0..=2).map(|days| {
            let clock = today + days * DAY + self.second;
            // The offset from UTC depends on the instant that is computed here. So a first guess yields the offset
            // for the second one.
            clock - offset(clock - offset(clock))
        });
        times.find(|time| *time > start).map(|time| Timestamp(time.saturating_mul(1000)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expect(within: Option<u64>, done_by: &str) -> Result<Expect, ExpectError> {
        Expect::new(&ExpectDefinition { within: within.map(Millis), done_by: done_by.to_owned(), times_usual: None })
    }

    fn at(text: &str) -> Timestamp {
        Timestamp(chrono::DateTime::parse_from_rfc3339(text).unwrap().timestamp_millis())
    }

    #[test]
    fn the_earliest_time_counts() {
        let start = at("2026-11-24T04:50:00Z");
        let due = |within, done_by| expect(within, done_by).unwrap().due(start);
        assert_eq!(due(Some(900_000), ""), Some(at("2026-11-24T05:05:00Z")));
        assert_eq!(due(None, "06:00 Europe/Berlin"), Some(at("2026-11-24T05:00:00Z")));
        assert_eq!(due(Some(900_000), "06:00 Europe/Berlin"), Some(at("2026-11-24T05:00:00Z")));
        assert_eq!(due(None, "04:50"), Some(at("2026-11-25T04:50:00Z")), "the next day, as the time is now");
    }

    #[test]
    fn a_time_of_the_day_follows_the_clocks() {
        // In Berlin, clocks go from 02:00 to 03:00 on 2026-03-29, and back from 03:00 to 02:00 on 2026-10-25.
        let due = |done_by, start| expect(None, done_by).unwrap().due(at(start)).unwrap();
        assert_eq!(due("06:00 Europe/Berlin", "2026-03-28T12:00:00Z"), at("2026-03-29T04:00:00Z"));
        assert_eq!(due("02:30 Europe/Berlin", "2026-03-28T12:00:00Z"), at("2026-03-29T01:30:00Z"), "03:30, after the gap");
        assert_eq!(due("06:00 Europe/Berlin", "2026-10-24T12:00:00Z"), at("2026-10-25T05:00:00Z"));
        assert_eq!(due("23:30 America/Los_Angeles", "2026-11-24T07:00:00Z"), at("2026-11-24T07:30:00Z"));
    }

    #[test]
    fn times_usual_is_a_factor_from_one_on_and_ignores_noise() {
        let of = |times| Expect::new(&ExpectDefinition { times_usual: Some(times), ..ExpectDefinition::default() });
        assert_eq!(of(1.5).unwrap().times_usual(), Some(1.5));
        assert_eq!(of(1.5).unwrap().due(Timestamp(0)), None);
        for times in [0.0, 0.5, -2.0, 1_001.0, f64::NAN, f64::INFINITY] {
            assert_eq!(of(times).unwrap_err().field, ".times_usual", "{times}");
        }
        assert_eq!([times_usual(Millis(60_000), 1.5), times_usual(Millis(20), 2.0)], [Millis(90_000), Millis(1_020)]);
    }

    #[test]
    fn mistakes_name_their_field() {
        let field = |within, done_by| expect(within, done_by).unwrap_err().field;
        assert_eq!((field(None, ""), field(Some(0), "")), ("", ".within"));
        for done_by in ["6:00", "24:00", "06:60", "06:00 CEST", "06:00 Europe", "six", "+6:00"] {
            assert_eq!(field(None, done_by), ".done_by", "{done_by}");
        }
    }
}
