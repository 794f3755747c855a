//! The two periods of a report: the one that was asked for, and the one before it.

use chrono::{DateTime, Datelike, Months, NaiveTime, Utc};
use prost_types::Timestamp;
use quorus_proto::time::millis;

/// A time from `since` to just before `until`, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Period {
    pub since: i64,
    pub until: i64,
}

impl Period {
    /// Reads the begin and the end of a period.
    ///
    /// # Errors
    /// Says what is wrong. There, `prefix` precedes the words `since` and `until`, as `--` does in flags.
    pub fn of(since: &str, until: Option<&str>, now: i64, prefix: &str) -> Result<Self, String> {
        let read = |field: &str, text: &str| {
            instant(text, now).filter(|time| *time >= 0).ok_or_else(|| {
                format!("{prefix}{field} is `{text}`, expected a duration ago such as 7d, a date, or an RFC 3339 time after 1970")
            })
        };
        let period = Self { since: read("since", since)?, until: until.map_or(Ok(now), |until| read("until", until))? };
        if period.since >= period.until {
            let end = until.map_or_else(|| "now".to_owned(), |until| format!("{prefix}until {until}"));
            return Err(format!("the period is empty: {prefix}since {since} is not before {end}"));
        }
        Ok(period)
    }

    /// The period of the same length that ends where this one begins. Whole months are compared with whole months.
    pub fn previous(self) -> Self {
        let by_months = || {
            let (since, until) = (begin_of_month(self.since)?, begin_of_month(self.until)?);
            let number = |time: DateTime<Utc>| i64::from(time.year()) * 12 + i64::from(time.month());
            let months = u32::try_from(number(until) - number(since)).ok()?;
            Some(since.checked_sub_months(Months::new(months))?.timestamp_millis())
        };
        Self { since: by_months().unwrap_or(self.since - (self.until - self.since)).max(0), until: self.since }
    }

    pub fn contains(self, time: i64) -> bool {
        self.overlaps(time, time)
    }

    /// True if a part of the time from `first` to `last`, both included, is in the period.
    pub fn overlaps(self, first: i64, last: i64) -> bool {
        last >= self.since && first < self.until
    }
}

/// The time, if a month in UTC begins with it.
fn begin_of_month(time: i64) -> Option<DateTime<Utc>> {
    DateTime::from_timestamp_millis(time).filter(|time| time.day() == 1 && time.time() == NaiveTime::MIN)
}

/// Reads a time as filters have it: a duration ago, a date, or an RFC 3339 time.
fn instant(text: &str, now: i64) -> Option<i64> {
    if let Ok(ago) = quorus_engine::parse_duration(text) {
        return now.checked_sub(i64::try_from(ago.as_millis()).ok()?);
    }
    text.parse::<Timestamp>().or_else(|_| format!("{text}T00:00:00Z").parse()).ok().map(millis)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> i64 {
        instant(text, 0).unwrap()
    }

    #[test]
    fn a_report_compares_with_a_period_of_the_same_length_or_with_whole_months() {
        let previous = |since, until| Period::of(since, until, at("2027-04-15"), "--").unwrap().previous();
        let period = |since, until| Period { since: at(since), until: at(until) };
        assert_eq!(previous("7d", None), period("2027-04-01", "2027-04-08"));
        assert_eq!(previous("14d", Some("7d")), period("2027-03-25", "2027-04-01"));
        assert_eq!(previous("2027-03-01", Some("2027-04-01")), period("2027-02-01", "2027-03-01"));
        assert_eq!(previous("2027-01-01", Some("2027-04-01")), period("2026-10-01", "2027-01-01"));
    }

    #[test]
    fn a_wrong_period_of_a_report_is_refused() {
        let problem = |since, until| Period::of(since, until, at("2027-04-15"), "--").unwrap_err();
        assert!(problem("last week", None).starts_with("--since is `last week`"));
        assert!(problem("7d", Some("x")).starts_with("--until is `x`"));
        assert!(problem("7d", Some("7d")).contains("--since 7d is not before --until 7d"));
        assert!(problem("2028-01-01", None).contains("is not before now"));
    }
}
