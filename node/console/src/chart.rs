//! Scales and labels for charts. Times are milliseconds, and positions are percentages of the width, so a chart fits
//! any screen without distorting its text.

use std::time::Duration;

use maud::{Html, html};
use prost_types::Timestamp;
use quorus_proto::time::millis;
pub(crate) use quorus_proto::time::timestamp;
use quorus_text as text;

use crate::zone;

pub(crate) const SECOND: i64 = 1000;
pub(crate) const MINUTE: i64 = 60 * SECOND;
pub(crate) const HOUR: i64 = 60 * MINUTE;
pub(crate) const DAY: i64 = 24 * HOUR;

/// A time in milliseconds since 1970.
pub(crate) fn ms(time: &Timestamp) -> i64 {
    millis(*time)
}

/// A rounded duration, such as `4.2s`.
pub(crate) fn span(ms: i64) -> String {
    text::span(Duration::from_millis(u64::try_from(ms).unwrap_or(0)))
}

/// A duration with all its units, for the ticks of an axis: `0`, `250ms`, `1.5s`, `2h4m10s`.
pub(crate) fn exact_span(ms: i64) -> String {
    match ms {
        0 => "0".to_owned(),
        ..SECOND => format!("{ms}ms"),
        _ => {
            let whole = [(ms / DAY, "d"), (ms % DAY / HOUR, "h"), (ms % HOUR / MINUTE, "m")].map(|(count, unit)| (count as f64, unit));
            let parts = whole.into_iter().chain([((ms % MINUTE) as f64 / SECOND as f64, "s")]);
            parts.filter(|(count, _)| *count > 0.0).map(|(count, unit)| format!("{count}{unit}")).collect()
        }
    }
}

/// The shortest round duration of at least `least_ms`.
pub(crate) fn time_step(least_ms: i64) -> i64 {
    let of = |unit: i64, counts: &'static [i64]| counts.iter().map(move |count| count * unit);
    let sixty = &[1, 2, 5, 10, 15, 30];
    let short = of(1, &[1, 2, 5, 10, 20, 50, 100, 200, 500]).chain(of(SECOND, sixty)).chain(of(MINUTE, sixty));
    let mut steps = short.chain(of(HOUR, &[1, 2, 3, 6, 12])).chain(of(DAY, &[1, 2, 7, 14]));
    steps.find(|step| *step >= least_ms).unwrap_or_else(|| (least_ms + 30 * DAY - 1) / (30 * DAY) * 30 * DAY)
}

/// A time in the chosen zone, as precise as ticks need it that are `step_ms` apart. Midnight is shown as the date.
pub(crate) fn time_label(at_ms: i64, step_ms: i64) -> String {
    let at_ms = zone::local_ms(at_ms);
    let whole = text::time(Some(&timestamp(at_ms)));
    let part = match step_ms {
        _ if at_ms % DAY == 0 => 5..10,
        ..MINUTE => 11..19,
        _ => 11..16,
    };
    whole.get(part).unwrap_or(&whole).to_owned()
}

/// A time in the chosen zone, on an axis that covers `covered_ms`. It has its date if the axis is longer than a few hours.
pub(crate) fn moment(at_ms: i64, covered_ms: i64) -> String {
    let whole = zone::time(Some(&timestamp(at_ms)));
    whole.get(if covered_ms > 6 * HOUR { 5..16 } else { 11..19 }).unwrap_or(&whole).to_owned()
}

/// A position or a width as the value of an SVG attribute.
pub(crate) fn percent(place: f64) -> String {
    format!("{place:.2}%")
}

/// The smallest value that `share` percent of the values don't exceed. `None` without values.
pub(crate) fn percentile(values: impl IntoIterator<Item = i64>, share: usize) -> Option<i64> {
    let mut values: Vec<_> = values.into_iter().collect();
    values.sort_unstable();
    values.get((values.len() * share).div_ceil(100).checked_sub(1)?).copied()
}

/// Explains the marks of a chart. Each entry has the classes of a mark and its meaning.
pub(crate) fn legend<'a>(entries: impl IntoIterator<Item = (&'a str, &'a str)>) -> Html {
    html! { ul class="chart-legend" aria-label="Legend" { @for (class, words) in entries { li { i class=(class) {} (words) } } } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_round_and_their_labels_exact() {
        assert_eq!([0, 130, 11_000, 40 * MINUTE, 45 * DAY].map(time_step), [1, 200, 15 * SECOND, HOUR, 60 * DAY]);
        assert_eq!([0, 250, 1500, 90_000, DAY + 10_000].map(exact_span), ["0", "250ms", "1.5s", "1m30s", "1d10s"]);
        let labels = [(DAY, HOUR), (DAY + HOUR, HOUR), (DAY + 15 * SECOND, 15 * SECOND)].map(|(at, step)| time_label(at, step));
        assert_eq!(labels, ["01-02", "01:00", "00:00:15"]);
        assert_eq!([HOUR, DAY].map(|covered| moment(DAY + HOUR, covered)), ["01:00:00", "01-02 01:00"]);
    }

    #[test]
    fn a_percentile_is_one_of_the_values() {
        assert_eq!((percentile((1..=20).rev(), 50), percentile(1..=20, 95)), (Some(10), Some(19)));
        assert_eq!((percentile([7], 95), percentile([], 50)), (Some(7), None));
    }
}
