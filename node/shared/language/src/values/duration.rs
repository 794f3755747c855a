//! Converts durations between texts and messages. The engine decides which texts are valid.

use prost_types::Duration;
use quorus_engine::DurationError;

const NANOS_PER_SECOND: u128 = 1_000_000_000;
/// The larger units that a duration is written with, and their length in nanoseconds.
const UNITS: [(&str, u128); 3] = [("d", 86_400 * NANOS_PER_SECOND), ("h", 3_600 * NANOS_PER_SECOND), ("m", 60 * NANOS_PER_SECOND)];

/// Parses a duration in the same way as [`quorus_engine::parse_duration`].
///
/// ```
/// let duration = quorus_language::parse_duration("1h30m").unwrap();
/// assert_eq!(duration.seconds, 5400);
/// assert_eq!(quorus_language::format_duration(&duration), "1h30m");
/// assert!(quorus_language::parse_duration("1month").unwrap_err().hint.contains("30d"));
/// ```
///
/// # Errors
/// Returns what is wrong with the text, and what to write instead.
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    let duration = quorus_engine::parse_duration(text)?;
    // The conversions can't fail: the parser allows no larger duration than the message.
    Ok(Duration {
        seconds: i64::try_from(duration.as_secs()).unwrap_or(i64::MAX),
        nanos: i32::try_from(duration.subsec_nanos()).unwrap_or(0),
    })
}

/// The shortest text that [`parse_duration`] reads as the same duration. A negative duration gets a
/// sign, but no definition can contain one.
pub fn format_duration(duration: &Duration) -> String {
    let total = i128::from(duration.seconds) * 1_000_000_000 + i128::from(duration.nanos);
    let (sign, mut rest) = (if total < 0 { "-" } else { "" }, total.unsigned_abs());
    if rest == 0 {
        return "0s".into();
    }
    if rest < NANOS_PER_SECOND && rest.is_multiple_of(1_000_000) {
        return format!("{sign}{}ms", rest / 1_000_000);
    }
    let mut text = sign.to_owned();
    for (unit, nanos) in &UNITS {
        if rest >= *nanos {
            text.push_str(&format!("{}{unit}", rest / nanos));
            rest %= nanos;
        }
    }
    let (seconds, nanos) = (rest / NANOS_PER_SECOND, rest % NANOS_PER_SECOND);
    if nanos > 0 {
        let fraction = format!("{nanos:09}");
        text.push_str(&format!("{seconds}.{}s", fraction.trim_end_matches('0')));
    } else if seconds > 0 {
        text.push_str(&format!("{seconds}s"));
    }
    text
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn what_is_printed_is_read_back(seconds in 0i64..=315_576_000_000, nanos in 0i32..1_000_000_000) {
            let nanos = if seconds == 315_576_000_000 { 0 } else { nanos };
            let duration = Duration { seconds, nanos };
            prop_assert_eq!(parse_duration(&format_duration(&duration)).unwrap(), duration);
        }

        #[test]
        fn no_text_panics(text in "\\PC*") {
            let _ = parse_duration(&text);
        }
    }
}
