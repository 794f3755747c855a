//! Cron patterns, parsed like cronie does: which clock times match.
//!
//! A pattern has five fields, or six with seconds first. A field has numbers, names, ranges, steps
//! and lists. In addition to cronie, a range of weekdays may end with Sunday, and the day fields
//! accept `L`, `W`, `#` and `+`.
//!
//! A field that begins with `*` is a *star field*, also if it has a step. If one of the two day
//! fields is a star field, a day must match both of them. Otherwise it must match one.
//! [`super::timing`] handles clock changes.
//!
//! Clock times are counted in seconds since 1970, as if clocks had always shown UTC.

use chrono::{Datelike, Months, NaiveDate};

const DAY: i64 = 86_400;
/// The calendar repeats after this many years. A pattern that has no match in them never matches.
const YEARS: i32 = 400;
/// Every week of the month. Bit n is the n-th week, and bit 0 the last one.
const EVERY_WEEK: u8 = 0b11_1110;

/// A parsed cron pattern. Bit n of a set stands for the number n.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cron {
    seconds: u64,
    minutes: u64,
    hours: u64,
    /// Days of the month. Bit 0 is the last day.
    days: u64,
    /// Days of the month whose nearest working day matches. Bit 0 is the last day.
    workdays: u64,
    months: u64,
    /// For each weekday, from Sunday on: the weeks of the month in which it matches.
    weekdays: [u8; 7],
    /// True if a day must match both day fields.
    both: bool,
    /// True if seconds, minutes or hours are a star field. Then the pattern means intervals, not
    /// times of the day.
    pub(crate) repeats: bool,
}

/// What a field of a pattern accepts.
struct Field {
    what: &'static str,
    first: u64,
    last: u64,
    /// Names that stand for numbers, such as `jan` for 1. The first name stands for `first`.
    names: &'static [&'static str],
}

const SECOND: Field = Field { what: "second", first: 0, last: 59, names: &[] };
const MINUTE: Field = Field { what: "minute", first: 0, last: 59, names: &[] };
const HOUR: Field = Field { what: "hour", first: 0, last: 23, names: &[] };
const DAY_OF_MONTH: Field = Field { what: "day of the month", first: 1, last: 31, names: &[] };
const MONTH: Field = Field {
    what: "month",
    first: 1,
    last: 12,
    names: &["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"],
};
/// The numbers 0 and 7 both mean Sunday.
const WEEKDAY: Field = Field { what: "day of the week", first: 0, last: 7, names: &["sun", "mon", "tue", "wed", "thu", "fri", "sat"] };

impl Field {
    /// Parses a list, and returns the set of its numbers.
    fn list(&self, text: &str) -> Result<u64, String> {
        text.split(',').try_fold(0, |set, item| Ok(set | self.item(item)?))
    }

    /// Parses `*`, `5`, `1-5`, `mon-fri`, `*/15` or `10-40/10`, and returns the set of its numbers.
    fn item(&self, text: &str) -> Result<u64, String> {
        let (range, step) = text.split_once('/').map_or((text, None), |(range, step)| (range, Some(step)));
        let (first, last) = match range.split_once('-') {
            _ if range == "*" => (self.first, self.last),
            Some((first, last)) => (self.number(first)?, self.end(first, last)?),
            None if step.is_some() => {
                return Err(format!("`{text}` has a step without a range; write `{range}-{}` before the `/`", self.last));
            }
            None => (self.number(range)?, self.number(range)?),
        };
        let step = match step.map_or(Ok(1), str::parse) {
            Ok(step) if step > 0 => step,
            _ => return Err(format!("`{text}` has no step after the `/`")),
        };
        if first > last {
            return Err(format!("the range `{range}` goes backwards; write two, separated by a comma"));
        }
        Ok((first..=last).step_by(step).fold(0, |set, number| set | 1 << number))
    }

    /// The last number of a range. Sunday counts as 7 here, unless the range begins with Sunday.
    fn end(&self, first: &str, last: &str) -> Result<u64, String> {
        let is_sunday = self.names.first() == Some(&"sun") && last.eq_ignore_ascii_case("sun");
        if is_sunday && self.number(first)? > 0 { Ok(self.last) } else { self.number(last) }
    }

    fn number(&self, text: &str) -> Result<u64, String> {
        let named = |names: &[&str]| names.iter().position(|name| name.eq_ignore_ascii_case(text));
        if let Some(position) = named(self.names) {
            return Ok(self.first + position as u64);
        }
        let number = text.parse().ok().filter(|number| (self.first..=self.last).contains(number));
        number.filter(|_| !text.starts_with('+')).ok_or_else(|| {
            let names = match self.names {
                [first, .., last] => format!(", or {first} to {last}"),
                _ => String::new(),
            };
            let other = [&MONTH, &WEEKDAY].into_iter().find(|field| named(field.names).is_some());
            let why = other.map_or_else(|| format!("is no {}", self.what), |other| format!("is a {}, not a {}", other.what, self.what));
            format!("`{text}` {why}: {} to {}{names}", self.first, self.last)
        })
    }
}

impl Cron {
    /// Parses a pattern.
    ///
    /// # Errors
    /// What is wrong with the pattern, as the end of a sentence.
    pub fn parse(pattern: &str) -> Result<Self, String> {
        let pattern = match pattern.trim().to_lowercase().as_str() {
            "@yearly" | "@annually" => "0 0 1 1 *",
            "@monthly" => "0 0 1 * *",
            "@weekly" => "0 0 * * 0",
            "@daily" => "0 0 * * *",
            "@hourly" => "0 * * * *",
            nickname if nickname.starts_with('@') => {
                return Err("is not a cron pattern: there are @hourly, @daily, @weekly, @monthly and @yearly".to_owned());
            }
            _ => pattern,
        };
        let fields: Vec<&str> = pattern.split_whitespace().collect();
        let (second, fields) = match fields.as_slice() {
            fields if fields.len() == 5 => ("0", fields),
            [second, fields @ ..] if fields.len() == 5 => (*second, fields),
            fields => {
                return Err(format!(
                    "has {} fields, expected 5 (minute, hour, day of month, month, day of week), or 6 with seconds before them",
                    fields.len()
                ));
            }
        };
        let [minute, hour, day, month, weekday] = fields else { return Err("is not a cron pattern".to_owned()) };
        Self::of(second, minute, hour, day, month, weekday).map_err(|why| format!("is not a cron pattern: {why}"))
    }

    fn of(second: &str, minute: &str, hour: &str, day: &str, month: &str, weekday: &str) -> Result<Self, String> {
        let (weekday, together) = weekday.strip_prefix('+').map_or((weekday, false), |weekday| (weekday, true));
        // Other programs write `?` in a day field that matches every day.
        let [day, weekday] =
            [day, weekday].map(|field| field.strip_prefix('?').map_or_else(|| field.to_owned(), |rest| format!("*{rest}")));
        // Refuse what earlier versions can't parse: during an upgrade, a node with such a version
        // may become the leader that fires the schedule.
        let is_mixed =
            |field: &str| field != "*" && field.split(',').any(|item| item.strip_prefix('*').is_some_and(|rest| !rest.starts_with('/')));
        if let Some(field) = [second, minute, hour, day.as_str(), month, weekday.as_str()].into_iter().find(|field| is_mixed(field)) {
            return Err(format!("`{field}` has a `*` beside something else; `*` alone already means every one"));
        }
        let mut cron = Self {
            seconds: SECOND.list(second)?,
            minutes: MINUTE.list(minute)?,
            hours: HOUR.list(hour)?,
            days: 0,
            workdays: 0,
            months: MONTH.list(month)?,
            weekdays: [0; 7],
            both: together || day.starts_with('*') || weekday.starts_with('*'),
            repeats: [second, minute, hour].iter().any(|field| field.starts_with('*')),
        };
        for item in day.split(',') {
            match item.to_uppercase().as_str() {
                "L" => cron.days |= 1,
                "LW" => cron.workdays |= 1,
                near => match near.strip_suffix('W') {
                    Some(near) => cron.workdays |= 1 << DAY_OF_MONTH.number(near)?,
                    None => cron.days |= DAY_OF_MONTH.item(item)?,
                },
            }
        }
        for item in weekday.split(',') {
            let (days, weeks) = match (item.split_once('#'), item.strip_suffix(['l', 'L'])) {
                (Some((days, "l" | "L")), _) => (WEEKDAY.item(days)?, 1),
                (Some((days, week)), _) => match week.parse() {
                    Ok(week @ 1..=5) => (WEEKDAY.item(days)?, 1 << week),
                    _ => return Err(format!("`{item}` names no week of the month: 1 to 5")),
                },
                (None, Some("")) => return Err("`L` needs a day of the week before it: `5L` is the last Friday".to_owned()),
                (None, Some(day)) if WEEKDAY.number(day).is_ok() => (WEEKDAY.item(day)?, 1),
                _ => (WEEKDAY.item(item)?, EVERY_WEEK),
            };
            for number in (0..=7).filter(|number| days >> number & 1 == 1) {
                cron.weekdays[number % 7] |= weeks;
            }
        }
        Ok(cron)
    }

    /// Parses a stored pattern that [`Self::parse`] refuses, but that earlier versions accepted.
    /// The pattern keeps the meaning that it had there:
    ///
    /// - The name of a month or weekday stood for its number in every field, and empty items of a
    ///   list were ignored.
    /// - Only a day field that is `*` as a whole was a star field.
    /// - Only a pattern with a single second, minute and hour meant a time of the day.
    pub(crate) fn parse_as_before(pattern: &str) -> Result<Self, String> {
        let mut pattern = pattern.to_lowercase().replace("-sun", "-7");
        for field in [&WEEKDAY, &MONTH] {
            for (number, name) in (field.first..).zip(field.names) {
                pattern = pattern.replace(name, &number.to_string());
            }
        }
        let fields: Vec<&str> = pattern.split_whitespace().collect();
        let last = fields.len().saturating_sub(1);
        let fields = fields.iter().enumerate().map(|(place, field)| {
            let items: Vec<&str> = field.split(',').filter(|item| !item.is_empty() && (place < last || *item != "l")).collect();
            if items.is_empty() { "*".to_owned() } else { items.join(",") }
        });
        let fields: Vec<String> = fields.collect();
        let mut cron = Self::parse(&fields.join(" "))?;
        if let [times @ .., day, _, weekday] = fields.as_slice() {
            cron.both = weekday.starts_with('+') || [day, weekday].into_iter().any(|field| field == "*" || field == "?");
            let is_single = [cron.seconds, cron.minutes, cron.hours].into_iter().all(|set| set.count_ones() == 1);
            cron.repeats = !is_single || times.iter().any(|field| field.contains(['*', '/']));
        }
        Ok(cron)
    }

    /// The first matching clock time at or after `from`. `None` if there is none.
    pub fn next(&self, from: i64) -> Option<i64> {
        let mut date = NaiveDate::from_epoch_days(i32::try_from(from.div_euclid(DAY)).ok()?)?;
        let mut time = from.rem_euclid(DAY);
        let end = date.year() + YEARS;
        while date.year() <= end {
            if self.months >> date.month() & 1 == 0 {
                date = date.with_day(1)?.checked_add_months(Months::new(1))?;
                time = 0;
                continue;
            }
            if self.is_day(date)
                && let Some(found) = self.time_of_day(time)
            {
                return Some(i64::from(date.to_epoch_days()) * DAY + found);
            }
            date = date.succ_opt()?;
            time = 0;
        }
        None
    }

    /// The first matching second of a day, at or after the second `from`.
    fn time_of_day(&self, from: i64) -> Option<i64> {
        let hours = (from / 3600..24).filter(|hour| has(self.hours, *hour)).map(|hour| hour * 3600);
        let minutes = hours.flat_map(|hour| (0..60).filter(|minute| has(self.minutes, *minute)).map(move |minute| hour + minute * 60));
        let minutes = minutes.filter(|minute| minute + 60 > from);
        let mut seconds = minutes.flat_map(|minute| (0..60).filter(|second| has(self.seconds, *second)).map(move |second| minute + second));
        seconds.find(|second| *second >= from)
    }

    fn is_day(&self, date: NaiveDate) -> bool {
        let (day, length) = (date.day(), u32::from(date.num_days_in_month()));
        let weekday = date.weekday().num_days_from_sunday();
        let in_set = |set: u64, day: u32| set >> day & 1 == 1 || (day == length && set & 1 == 1);
        // The nearest working day is at most two days away.
        let mut near = day.saturating_sub(2).max(1)..=(day + 2).min(length);
        let by_month = in_set(self.days, day)
            || near.any(|near| in_set(self.workdays, near) && nearest_workday(near, (weekday + 7 + near - day) % 7, length) == day);
        let weeks = self.weekdays[weekday as usize];
        let by_week = weeks >> day.div_ceil(7) & 1 == 1 || (weeks & 1 == 1 && day + 7 > length);
        if self.both { by_month && by_week } else { by_month || by_week }
    }
}

fn has(set: u64, number: i64) -> bool {
    set >> number & 1 == 1
}

/// The working day that is nearest to a day, in the same month. `weekday` is that of the day, and
/// `length` is the number of days in the month.
fn nearest_workday(day: u32, weekday: u32, length: u32) -> u32 {
    match weekday {
        6 if day > 1 => day - 1,
        6 => day + 2,
        0 if day < length => day + 1,
        0 => day - 2,
        _ => day,
    }
}

#[cfg(test)]
mod tests {
    use chrono::DateTime;

    use super::*;

    /// The next times after 2026-11-24 00:00, which is a Tuesday.
    fn next(pattern: &str, count: usize) -> Vec<String> {
        let cron = Cron::parse(pattern).unwrap_or_else(|why| panic!("`{pattern}` {why}"));
        times(&cron, count)
    }

    fn times(cron: &Cron, count: usize) -> Vec<String> {
        let start = DateTime::parse_from_rfc3339("2026-11-24T00:00:00Z").unwrap().timestamp();
        let times = std::iter::successors(cron.next(start), |time| cron.next(time + 1)).take(count);
        times.map(|time| DateTime::from_timestamp(time, 0).unwrap().format("%a %y-%m-%d %H:%M:%S").to_string()).collect()
    }

    fn days(pattern: &str, count: usize) -> Vec<String> {
        next(pattern, count).into_iter().map(|time| time[..12].to_owned()).collect()
    }

    #[test]
    fn fields_take_numbers_names_ranges_steps_and_lists() {
        assert_eq!(next("30 2 * * *", 2), ["Tue 26-11-24 02:30:00", "Wed 26-11-25 02:30:00"]);
        assert_eq!(
            next("*/20 10-12/2,23 * * *", 7)[2..],
            ["Tue 26-11-24 10:40:00", "Tue 26-11-24 12:00:00", "Tue 26-11-24 12:20:00", "Tue 26-11-24 12:40:00", "Tue 26-11-24 23:00:00"]
        );
        assert_eq!(next("*/30 * * * * *", 3), ["Tue 26-11-24 00:00:00", "Tue 26-11-24 00:00:30", "Tue 26-11-24 00:01:00"]);
        assert_eq!(next("0 0 1 Jan,jul *", 2), ["Fri 27-01-01 00:00:00", "Thu 27-07-01 00:00:00"]);
        assert_eq!(next("@weekly", 1), ["Sun 26-11-29 00:00:00"]);
        assert_eq!(next("59 23 31 12 *", 1), ["Thu 26-12-31 23:59:00"]);
    }

    #[test]
    fn sunday_begins_a_week_and_ends_one() {
        for pattern in ["0 0 * * 0", "0 0 * * 7", "0 0 * * SUN", "0 0 * * SUN-SUN", "0 0 * * 7,0"] {
            assert_eq!(days(pattern, 2), ["Sun 26-11-29", "Sun 26-12-06"], "{pattern}");
        }
        for pattern in ["0 0 * * FRI-SUN", "0 0 * * 5-7", "0 0 * * 0,5,6"] {
            assert_eq!(days(pattern, 4), ["Fri 26-11-27", "Sat 26-11-28", "Sun 26-11-29", "Fri 26-12-04"], "{pattern}");
        }
        for pattern in ["0 0 * * mon-sun", "0 0 * * 0-7", "0 0 ? * *"] {
            assert_eq!(days(pattern, 7).len(), 7, "{pattern}");
            assert_eq!(days(pattern, 7)[6], "Mon 26-11-30", "{pattern}");
        }
    }

    #[test]
    fn a_day_matches_one_day_field_unless_one_begins_with_a_star() {
        assert_eq!(days("0 0 1,15 * MON", 4), ["Mon 26-11-30", "Tue 26-12-01", "Mon 26-12-07", "Mon 26-12-14"]);
        assert_eq!(days("0 0 */2 * MON", 3), ["Mon 26-12-07", "Mon 26-12-21", "Mon 27-01-11"], "odd days that are Mondays");
        assert_eq!(days("0 0 13 * */5", 2), ["Sun 26-12-13", "Sun 27-06-13"]);
        assert_eq!(days("0 0 13 * +FRI", 2), ["Fri 27-08-13", "Fri 28-10-13"]);
        assert_eq!(days("0 0 ? * MON", 2), ["Mon 26-11-30", "Mon 26-12-07"]);
    }

    #[test]
    fn last_days_working_days_and_weeks_of_the_month() {
        assert_eq!(days("0 0 L * *", 4), ["Mon 26-11-30", "Thu 26-12-31", "Sun 27-01-31", "Sun 27-02-28"]);
        assert_eq!(days("0 0 L,15 * *", 3), ["Mon 26-11-30", "Tue 26-12-15", "Thu 26-12-31"]);
        assert_eq!(days("0 0 LW * *", 3), ["Mon 26-11-30", "Thu 26-12-31", "Fri 27-01-29"]);
        assert_eq!(
            days("0 0 1W,15W * *", 6),
            ["Tue 26-12-01", "Tue 26-12-15", "Fri 27-01-01", "Fri 27-01-15", "Mon 27-02-01", "Mon 27-02-15"]
        );
        assert_eq!(days("0 0 1w 5 *", 1), ["Mon 27-05-03"], "not in the month before");
        for pattern in ["0 0 * * 5L", "0 0 * * fri#L"] {
            assert_eq!(days(pattern, 2), ["Fri 26-11-27", "Fri 26-12-25"], "{pattern}");
        }
        assert_eq!(days("0 0 * * fri#2,SUN#1", 3), ["Sun 26-12-06", "Fri 26-12-11", "Sun 27-01-03"]);
    }

    #[test]
    fn what_comes_seldom_is_found_and_what_never_comes_ends_the_search() {
        assert_eq!(days("0 0 29 2 +MON", 2), ["Mon 44-02-29", "Mon 72-02-29"]);
        assert_eq!(next("0 0 30 2 *", 1), [] as [&str; 0]);
        assert_eq!(next("0 0 31 4,6,9,11 *", 1), [] as [&str; 0]);
    }

    #[test]
    fn mistakes_say_what_is_expected() {
        for (pattern, why) in [
            ("* * *", "has 3 fields"),
            ("0 0 * * * * 2026", "has 7 fields"),
            ("61 * * * *", "`61` is no minute: 0 to 59"),
            ("0 0 * * jan", "`jan` is a month, not a day of the week: 0 to 7, or sun to sat"),
            ("0 0 * mon *", "`mon` is a day of the week, not a month"),
            ("0 0 * * SAT-MON", "goes backwards"),
            ("5/10 * * * *", "write `5-59` before the `/`"),
            ("*/0 * * * *", "no step"),
            ("*/x * * * *", "no step"),
            ("1,,2 * * * *", "`` is no minute"),
            ("0 0 * * L", "`5L`"),
            ("0 0 * * 5#6", "1 to 5"),
            ("0 0 0 * *", "`0` is no day of the month"),
            ("+5 * * * *", "`+5` is no minute"),
            ("0 0 * * ++1", "`+1`"),
            ("@reboot", "there are @hourly"),
            ("@midnight", "there are @hourly"),
            ("*,5 * * * *", "`*,5` has a `*` beside something else"),
            ("0 0 * * *#2", "beside something else"),
            ("0 0 1,* * *", "beside something else"),
            ("0 0 * * 1-5L", "`5L` is no day of the week"),
            ("0 0 * * jul", "`jul` is a month"),
            ("-5 * * * *", "`` is no minute"),
        ] {
            let error = Cron::parse(pattern).unwrap_err();
            assert!(error.contains(why), "{pattern}: {error}");
        }
    }

    #[test]
    fn stored_patterns_that_are_refused_now_mean_what_they_meant() {
        for (stored, means) in [
            ("0 0 * * jan", "0 0 * * 1"),
            ("0 0 * mon *", "0 0 * 1 *"),
            ("0,,30 8, * * *", "0,30 8 * * *"),
            ("0 0 15 * L", "0 0 15 * *"),
            ("0 0 L * 1,L,Mar", "0 0 L * 1,3"),
        ] {
            assert!(Cron::parse(stored).is_err(), "{stored}");
            let (stored, means) = (Cron::parse_as_before(stored).unwrap(), Cron::parse(means).unwrap());
            assert_eq!(times(&stored, 20), times(&means, 20));
        }
        let first = |pattern: &str| times(&Cron::parse_as_before(pattern).unwrap(), 1).remove(0);
        assert_eq!(first("0 0 */2 * jan"), "Wed 26-11-25 00:00:00", "an odd day or a Monday");
        assert_eq!(first("0 0 */2 * +jan"), "Mon 26-12-07 00:00:00", "both");
        for (pattern, repeats) in [("30 2 * * jan", false), ("30 2,14 * * jan", true), ("*/30 2 * * jan", true), ("0 30 2 * * jan", false)]
        {
            assert_eq!(Cron::parse_as_before(pattern).unwrap().repeats, repeats, "{pattern}");
        }
    }
}
