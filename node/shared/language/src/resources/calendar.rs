//! Checks the fields of a calendar, and reads its days.

use quorus_engine::Zone;
use quorus_proto::v1::Calendar;
use quorus_rules::{is_name, violation};

const DAY: i64 = 24 * 60 * 60;

/// Returns all mistakes in a calendar, each as the name of the field and what is wrong with it.
pub fn calendar_problems(calendar: &Calendar) -> Vec<(String, String)> {
    let mut problems = Vec::new();
    let mut must = |ok: bool, field: &str, what: &str| problems.extend(violation(ok, field, what));
    let metadata = calendar.metadata.clone().unwrap_or_default();
    must(is_name(&metadata.name), "metadata.name", "must have 1 to 200 letters, digits, `.`, `_`, `-` or `:`");
    must(metadata.namespace.is_empty(), "metadata.namespace", "must be empty: a calendar belongs to the whole cluster");
    let spec = calendar.spec.clone().unwrap_or_default();
    must(!spec.days.is_empty(), "spec.days", "is required: which days are left out? For example `[2026-12-25]`");
    for (index, text) in spec.days.iter().enumerate() {
        let what = "must be a day such as `2026-12-25`, or a range such as `2026-12-24..2027-01-01`";
        must(calendar_days(text).is_some(), &format!("spec.days[{index}]"), what);
    }
    let is_zone = spec.time_zone.is_empty() || Zone::find(&spec.time_zone).is_some();
    must(is_zone, "spec.time_zone", "must be an IANA name such as `Europe/Berlin`");
    problems
}

/// Parses a day or a range of days. Returns the first and the last day, both as days since 1970-01-01.
pub fn calendar_days(text: &str) -> Option<(i64, i64)> {
    let (first, last) = text.split_once("..").unwrap_or((text, text));
    let range = (calendar_day(first.trim())?, calendar_day(last.trim())?);
    (range.0 <= range.1).then_some(range)
}

/// Parses a day such as `2026-12-25`, and returns it in days since 1970-01-01.
pub fn calendar_day(text: &str) -> Option<i64> {
    let mut parts = text.splitn(3, '-');
    let (year, month, day) = (parts.next()?, parts.next()?, parts.next()?);
    let is_written_out = [(year, 4), (month, 2), (day, 2)].iter().all(|(part, length)| part.len() == *length);
    let time = prost_types::Timestamp::date(year.parse().ok()?, month.parse().ok()?, day.parse().ok()?).ok()?;
    is_written_out.then(|| time.seconds.div_euclid(DAY))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_are_single_ones_or_ranges() {
        assert_eq!(calendar_days("1970-01-02"), Some((1, 1)));
        assert_eq!(calendar_days("1970-01-31..1970-02-01"), Some((30, 31)));
        for text in ["", "2026-02-30", "2026-1-1", "26-01-01", "2026-01-02..2026-01-01", "2026-01-01..", "christmas"] {
            assert_eq!(calendar_days(text), None, "{text}");
        }
    }

    #[test]
    fn a_calendar_names_days() {
        let mistakes = |spec: &str| {
            let text = format!("api_version: quorus/v1\nkind: Calendar\nmetadata: {{name: freeze}}\nspec: {spec}\n");
            let calendar: Calendar = crate::read_resource(&text, "c.yaml", "Calendar").unwrap();
            calendar_problems(&calendar).into_iter().map(|(field, _)| field).collect::<Vec<_>>()
        };
        assert_eq!(mistakes("{days: ['2026-12-24..2027-01-01', '2026-05-01'], time_zone: Europe/Berlin}"), [""; 0]);
        assert_eq!(mistakes("{}"), ["spec.days"]);
        assert_eq!(mistakes("{days: [monday], time_zone: Berlin}"), ["spec.days[0]", "spec.time_zone"]);
    }
}
