//! Durations in the form that people write: `250ms`, `30s`, `1h 30m`, `30d`, `1.5s`.
//!
//! Definitions, settings, flags, filters and expressions all read durations with
//! [`parse_duration`]. Months and years are refused, because their length varies. Plain numbers are
//! refused, because they don't show their unit.

use std::time::Duration;

const NANOS_PER_SECOND: u128 = 1_000_000_000;
/// The names of each unit, and its length in nanoseconds.
const UNITS: [(&[&str], u128); 5] = [
    (&["d"], 86_400 * NANOS_PER_SECOND),
    (&["h"], 3_600 * NANOS_PER_SECOND),
    (&["m", "min"], 60 * NANOS_PER_SECOND),
    (&["s", "sec"], NANOS_PER_SECOND),
    (&["ms"], 1_000_000),
];
/// The largest duration that protobuf allows, in seconds: about 10,000 years.
const SECONDS_MAX: u128 = 315_576_000_000;
const USUAL: &str = "write for example `30s`, `5m`, `1h30m`, `250ms` or `30d`";

/// Why a text is not a duration, and what to write instead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct DurationError {
    /// What is wrong with the text.
    pub reason: String,
    /// What to write instead.
    pub hint: String,
}

/// Parses a duration: one or more numbers with units, which are added up. Fractions of a nanosecond
/// are dropped.
///
/// # Errors
/// Returns what is wrong with the text, and what to write instead.
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    let fail = |reason: String, hint: &str| Err(DurationError { reason, hint: hint.into() });
    let mut rest = text.trim();
    if rest.is_empty() {
        return fail("a duration can't be empty".into(), USUAL);
    }
    if rest.starts_with('-') {
        return fail(format!("`{rest}` is negative"), "durations count forward");
    }
    if rest.starts_with('P') {
        return fail(format!("`{rest}` is in the ISO 8601 form"), USUAL);
    }
    if rest.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        return fail(format!("`{rest}` has no unit"), &format!("write `{rest}s` for seconds, `{rest}m` for minutes"));
    }
    let mut total = 0_u128;
    while !rest.is_empty() {
        let number_end = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
        let (number, tail) = rest.split_at(number_end);
        let tail = tail.trim_start();
        let unit_end = tail.find(|c: char| !c.is_alphabetic()).unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(unit_end);
        rest = tail.trim_start();
        let Some((_, unit_nanos)) = UNITS.iter().find(|(names, _)| names.contains(&unit)) else {
            return fail(unknown_unit(text, number, unit), unit_hint(unit));
        };
        let Some(nanos) = scaled(number, *unit_nanos) else {
            return fail(format!("`{text}` has no number before `{unit}`, or one that is too large"), USUAL);
        };
        total += nanos;
    }
    if total > SECONDS_MAX * NANOS_PER_SECOND {
        return fail(format!("`{text}` is longer than 10,000 years"), "leave a timeout out to have none");
    }
    // The conversions can't fail, because the total was checked above.
    let seconds = u64::try_from(total / NANOS_PER_SECOND).unwrap_or(u64::MAX);
    Ok(Duration::new(seconds, u32::try_from(total % NANOS_PER_SECOND).unwrap_or(0)))
}

/// Multiplies a decimal number with a unit. `None` if the text is not a number or the result is too
/// large.
fn scaled(number: &str, unit: u128) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.len() > 15 || whole.len() + fraction.len() == 0 || fraction.contains('.') {
        return None;
    }
    // More than 18 decimal digits make a difference of less than a nanosecond, even for days.
    let fraction = &fraction[..fraction.len().min(18)];
    let read = |digits: &str| if digits.is_empty() { Some(0) } else { digits.parse::<u128>().ok() };
    let scale = 10_u128.pow(u32::try_from(fraction.len()).ok()?);
    Some(read(whole)? * unit + read(fraction)? * unit / scale)
}

fn unknown_unit(text: &str, number: &str, unit: &str) -> String {
    if number.is_empty() || unit.is_empty() {
        format!("`{text}` is not a duration")
    } else {
        format!("`{text}`: there is no unit `{unit}`")
    }
}

fn unit_hint(unit: &str) -> &'static str {
    match unit.to_lowercase().trim_end_matches('s') {
        "mo" | "month" | "mon" => "months differ in length; write days, for example `30d`",
        "y" | "yr" | "year" => "years differ in length; write days, for example `365d`",
        "w" | "wk" | "week" => "write days, for example `7d`",
        "day" => "write `d` for days",
        "hr" | "hour" | "h" => "write `h` for hours",
        "min" | "minute" | "m" => "write `m` for minutes, `ms` for milliseconds",
        "sec" | "second" | "" if !unit.is_empty() => "write `s` for seconds",
        "milli" | "msec" | "millisecond" => "write `ms` for milliseconds",
        _ => USUAL,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_forms_are_read() {
        for (text, nanos) in [
            ("30s", 30_000_000_000),
            ("5m", 300_000_000_000),
            ("1h30m", 5_400_000_000_000),
            ("1h 30m", 5_400_000_000_000),
            ("30m 1 h", 5_400_000_000_000),
            ("30d", 2_592_000_000_000_000),
            ("250ms", 250_000_000),
            ("1.5s", 1_500_000_000),
            ("0.5h", 1_800_000_000_000),
            (".5s", 500_000_000),
            ("1s500ms", 1_500_000_000),
            ("5min 3sec", 303_000_000_000),
            ("0.33333333333333331s", 333_333_333),
            ("0s", 0),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_nanos(nanos)), "{text}");
        }
    }

    #[test]
    fn what_is_ambiguous_or_wrong_is_refused_with_a_hint() {
        for (text, hint) in [
            ("", "30s"),
            ("30", "30s"),
            ("1month", "30d"),
            ("2mo", "30d"),
            ("1y", "365d"),
            ("2weeks", "7d"),
            ("PT30S", "30s"),
            ("-5s", "forward"),
            ("10 minutes", "`m`"),
            ("5M", "`m`"),
            ("s", "30s"),
            (".s", "30s"),
            ("1.2.3s", "30s"),
            ("soon", "30s"),
            ("1e9999s", "30s"),
            ("400000000000s", "leave"),
            ("9999999999999999d", "30s"),
            ("1ü", "30s"),
        ] {
            let error = parse_duration(text).unwrap_err();
            assert!(error.hint.contains(hint), "{text}: {error:?}");
        }
    }
}
