//! The chart of usage over time. Each bar is divided by the groups that use most.

use std::collections::BTreeMap;

use maud::{Html, html};
use quorus_views::report::{Period, amount, instant};

use super::{
    moment, name,
    sums::{Group, MINUTE_MS, Sums},
};
use crate::zone;

/// The number of groups that have a colour of their own.
pub(super) const SERIES: usize = 6;
/// The largest number of times at the axis.
const TIMES: i64 = 7;
const DAY_MS: i64 = 86_400_000;
/// The smallest and the largest number of bars, roughly.
const BARS_MIN: i64 = 20;
const BARS_MAX: i64 = 60;
/// The lengths of time that a bar can stand for, in minutes. Longer ones are whole days.
const BAR_MINUTES: [i64; 6] = [1, 5, 15, 60, 360, 1440];

/// The begin of the first bar, and the length of a bar. The time before the first usage gets no room.
fn bars_of(period: Period, first_used: i64) -> (i64, i64) {
    let since = first_used.min(period.until - BARS_MIN * MINUTE_MS).max(period.since);
    let least = (period.until - since) / BARS_MAX;
    let fitting = BAR_MINUTES.iter().map(|minutes| minutes * MINUTE_MS).find(|length| *length >= least);
    let length = fitting.unwrap_or((least / DAY_MS + 1) * DAY_MS);
    (since - since % length, length)
}

fn length_words(length: i64) -> String {
    let (one, noun) =
        [(DAY_MS, "day"), (60 * MINUTE_MS, "hour")].into_iter().find(|(one, _)| length >= *one).unwrap_or((MINUTE_MS, "minute"));
    if length == one { noun.to_owned() } else { format!("{} {noun}s", length / one) }
}

/// The class with the colour of the group at a place of the ranking.
pub(super) fn colour(place: usize) -> String {
    if place < SERIES { format!("series-{}", place + 1) } else { "series-rest".to_owned() }
}

/// The distance between the lines of the scale: 1, 2 or 5 times a power of ten, so that at most five reach `most`.
fn scale_step(most: f64) -> f64 {
    let power = 10_f64.powf((most / 5.0).log10().floor());
    [1.0, 2.0, 5.0].map(|factor| factor * power).into_iter().find(|step| step * 5.0 >= most).unwrap_or(10.0 * power)
}

fn percent(part: f64) -> String {
    format!("{:.3}%", part * 100.0)
}

/// Draws the usage of one unit. `ranking` has the groups, that with the most usage first. `link` is the address of the
/// runs that started in a span of time. `choices` are shown beside the title.
pub(super) fn chart(sums: &Sums, unit: &str, ranking: &[&Group], choices: &Html, link: impl Fn(i64, i64) -> String) -> Html {
    let (period, groups) = (sums.report.current, || sums.usage.get(unit).into_iter().flatten());
    let (begin, length) = bars_of(period, groups().filter_map(|(_, minutes)| minutes.keys().next().copied()).min().unwrap_or(0));
    // Each bar has the usage of the groups with a colour, and then that of the others.
    let mut bars: BTreeMap<i64, [f64; SERIES + 1]> = BTreeMap::new();
    for (group, minutes) in groups() {
        let place = ranking.iter().take(SERIES).position(|ranked| *ranked == group).unwrap_or(SERIES);
        minutes.iter().for_each(|(minute, used)| bars.entry(minute - minute % length).or_default()[place] += used);
    }
    let head = html! {
        div class="titled" { h2 { (unit) " per " (length_words(length)) } span class="quiet" { "by the start of the run, in " (zone::name()) } (choices) }
    };
    let most = bars.values().map(|parts| parts.iter().sum()).fold(0.0, f64::max);
    if !most.is_normal() {
        return html! { (head) p class="empty" { "No run of this period has used " (unit) "." } };
    }
    let count = (period.until - begin - 1) / length + 1;
    let across = |time: i64| (time - begin) as f64 / (count * length) as f64;
    let (width, step) = (1.0 / count as f64, scale_step(most));
    let lines = (most / step).ceil();
    let top = lines * step;
    let bar = |time: i64, parts: &[f64]| {
        let shown = || parts.iter().enumerate().filter(|(_, used)| **used > 0.0);
        let name = |place: usize| ranking.get(place).filter(|_| place < SERIES).map_or("others", |group| name(group));
        let lines: Vec<_> = shown().map(|(place, used)| format!("{}: {}", name(place), amount(*used))).collect();
        let title = format!("{} {unit} from {}\n{}", amount(parts.iter().sum()), moment(time), lines.join("\n"));
        html! {
            a href=(link(time.max(period.since), (time + length).min(period.until))) {
                title { (title) }
                rect class="column" x=(percent(across(time))) width=(percent(width)) height="100%" {}
                @for (place, used) in shown() {
                    @let up_to: f64 = parts[..=place].iter().sum();
                    rect class=(colour(place)) x=(percent(across(time) + width * 0.12)) width=(percent(width * 0.76))
                        y=(percent(1.0 - up_to / top)) height=(percent(used / top)) {}
                }
            }
        }
    };
    html! {
        (head)
        div class="usage-chart" {
            svg width="100%" height="100%" role="group" aria-label={ "Usage of " (unit) " over time" } {
                @for line in 0..=lines as u32 {
                    @let y = percent(1.0 - f64::from(line) / lines);
                    line x2="100%" y1=(y) y2=(y) {}
                    text x="-8" y=(y) dy="4" text-anchor="end" { (short(f64::from(line) * step)) }
                }
                g class="moments" {
                    @for (time, words) in times(begin, count * length, length) {
                        text x=(percent(across(time) + width / 2.0)) y="100%" dy="18" text-anchor="middle" { (words) }
                    }
                }
                @for (time, parts) in &bars { (bar(*time, parts)) }
            }
        }
    }
}

/// A number of the scale, such as `0.2` or `40k`.
fn short(number: f64) -> String {
    let (size, letter) =
        [(1e12, "T"), (1e9, "G"), (1e6, "M"), (1e4, "k")].into_iter().find(|(size, _)| number >= *size).unwrap_or((1.0, ""));
    format!("{}{letter}", quorus_text::amount(number / if letter == "k" { 1e3 } else { size }))
}

/// Round times for the axis, with their texts.
fn times(begin: i64, span: i64, bar_ms: i64) -> Vec<(i64, String)> {
    let round = [5, 10, 30, 60, 240, 720, 1440].map(|minutes| minutes * 60_000).into_iter().chain((2..).map(|days| days * DAY_MS));
    let step = round.take(4000).find(|step| step % bar_ms == 0 && span / step <= TIMES).unwrap_or(span);
    let words = |time: i64| {
        let time = zone::local_ms(time);
        let place = if bar_ms > 7 * DAY_MS {
            0..10
        } else if time % DAY_MS == 0 {
            5..10
        } else {
            11..16
        };
        instant(time).get(place).unwrap_or_default().to_owned()
    };
    zone::ticks(begin, begin + span - 1, step).into_iter().map(|time| (time, words(time))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scale_has_round_numbers() {
        assert_eq!([0.07, 1.0, 4.2, 11.0, 260_000.0].map(|most| short(scale_step(most))), ["0.02", "0.2", "1", "5", "100k"]);
    }

    #[test]
    fn the_bars_begin_with_the_first_usage() {
        let month = Period { since: 10 * DAY_MS, until: 40 * DAY_MS };
        assert_eq!(bars_of(month, 10 * DAY_MS + 1), (10 * DAY_MS, DAY_MS));
        assert_eq!(bars_of(month, 39 * DAY_MS), (39 * DAY_MS, 60 * MINUTE_MS));
        assert_eq!(bars_of(month, month.until - 1), (month.until - BARS_MIN * MINUTE_MS, MINUTE_MS));
    }

    #[test]
    fn the_axis_has_days_or_times_of_the_day() {
        let words = |begin, span, bar_ms| times(begin, span, bar_ms).into_iter().map(|(_, words)| words).collect::<Vec<_>>().join(" ");
        assert_eq!(words(DAY_MS / 2, 3 * DAY_MS, DAY_MS / 4), "12:00 01-02 12:00 01-03 12:00 01-04");
        assert_eq!(words(0, 31 * DAY_MS, DAY_MS), "01-01 01-05 01-09 01-13 01-17 01-21 01-25 01-29");
    }
}
