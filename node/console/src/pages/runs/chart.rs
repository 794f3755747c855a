//! Draws the chart of runs by start time and state. Each bar is a link to its runs.

use maud::{Html, html};

use super::{
    counts::{Bar, Counts, WIDTHS},
    state::State,
};
use crate::{
    chart::{DAY, MINUTE, percent, timestamp},
    params::Params,
    parts::Tone,
    zone,
};

/// The height of the highest bar, in percent of the drawing. The times are below it.
const HEIGHT: f64 = 76.0;
/// The smallest height of a bar, and of its problems, so that one failure among thousands of runs can be seen.
const PART_MIN: f64 = 3.0;
/// The largest number of times on the axis.
const TICKS_MAX: i64 = 8;

/// A number with a comma between thousands.
pub(crate) fn number(count: u64) -> String {
    match count {
        0..1000 => count.to_string(),
        _ => format!("{},{:03}", number(count / 1000), count % 1000),
    }
}

/// The number of runs in a state or in all states, with a mark if there may be more.
pub(crate) fn runs(counts: &Counts, state: Option<State>) -> String {
    format!("{}{}", if counts.is_whole() { "" } else { "≥ " }, number(counts.runs(state)))
}

/// The number of runs in each state, as links that choose the state. They are the legend of the chart.
pub(crate) fn states(params: &Params, counts: &Counts) -> Html {
    let chosen = State::named(params.get("state"));
    let link = |state: &str| params.with("state", state).with("page", "").link("runs");
    html! {
        div class="run-states" role="group" aria-label="State" {
            a class="chip" href=(link("")) aria-current=[chosen.is_none().then_some("true")] { "all " b { (runs(counts, None)) } }
            @for state in State::ALL.into_iter().filter(|state| counts.runs(Some(*state)) > 0 || chosen == Some(*state)) {
                @let is_chosen = chosen == Some(state);
                a class={ "chip " (state.tone().class()) } href=(link(&if is_chosen { String::new() } else { state.name() }))
                    aria-current=[is_chosen.then_some("true")] {
                    (state.tone().icon()) (state.words()) " " b { (runs(counts, Some(state))) }
                }
            }
        }
    }
}

/// The chart of the runs in the state of the parameter `state`, or in all states.
pub(crate) fn chart(params: &Params, counts: &Counts) -> Html {
    let (Some(first), Some(last)) = (counts.bars.first(), counts.bars.last()) else { return Html::default() };
    let chosen = State::named(params.get("state"));
    let most = counts.bars.iter().map(|bar| bar.runs(chosen)).max().unwrap_or_default();
    let width = 100.0 / counts.bars.len() as f64;
    let x = |time: i64| (time - first.from) as f64 / (last.until - first.from) as f64 * 100.0;
    let draw = |bar: &Bar| {
        let (from, until) = (bar.from.max(counts.from.unwrap_or(i64::MIN)), bar.until.min(counts.until.unwrap_or(i64::MAX)));
        let link = params.with("since", "").with("page", "").with("from", &from.to_string()).with("until", &until.to_string());
        html! {
            a href=(link.link("runs")) {
                title { (period(from, until)) "\n" (summary(bar, chosen)) }
                rect class=(if bar.is_whole { "column" } else { "column uncounted" })
                    x=(percent(x(bar.from))) width=(percent(width)) height=(percent(HEIGHT)) {}
                @for (state, top, height) in parts(bar, chosen, most) {
                    rect class={ "part " (state.tone().class()) } x=(percent(x(bar.from) + width * 0.1)) width=(percent(width * 0.8))
                        y=(percent(top)) height=(percent(height)) {}
                }
            }
        }
    };
    // The clock may have been changed during the time of the chart.
    let label = Some(zone::label(first.from)).filter(|label| *label == zone::label(last.until)).unwrap_or_else(|| "local".to_owned());
    html! {
        div class="run-chart" {
            div class="scale" aria-hidden="true" { span { (number(most.max(1))) } span title=(zone::name()) { (label) } }
            svg role="group" aria-label="Runs by start time" {
                line class="top-line" x2="100%" {}
                line x2="100%" y1=(percent(HEIGHT)) y2=(percent(HEIGHT)) {}
                g class="ticks" aria-hidden="true" {
                    @for (time, words) in ticks(first.from, last.until).iter().filter(|(time, _)| (2.0..97.0).contains(&x(*time))) {
                        g {
                            line x1=(percent(x(*time))) x2=(percent(x(*time))) y1=(percent(HEIGHT)) y2=(percent(HEIGHT + 4.0)) {}
                            text x=(percent(x(*time))) y="98%" { (words) }
                        }
                    }
                }
                @for bar in counts.bars.iter().filter(|bar| bar.runs(chosen) > 0 || !bar.is_whole) { (draw(bar)) }
            }
        }
        @if !counts.is_whole() { p class="quiet" { "There are too many runs to count all of them. Click on a grey part to count its runs." } }
    }
}

/// The states that a bar shows, with their numbers of runs.
fn shown(bar: &Bar, chosen: Option<State>) -> impl Iterator<Item = (State, u64)> {
    let states = State::ALL.into_iter().filter(move |state| chosen.is_none_or(|chosen| chosen == *state));
    states.map(|state| (state, bar.runs(Some(state)))).filter(|(_, runs)| *runs > 0)
}

/// The parts of a bar from the bottom up: their state, top and height. The highest bar has `most` runs.
fn parts(bar: &Bar, chosen: Option<State>, most: u64) -> Vec<(State, f64, f64)> {
    let all = bar.runs(chosen) as f64;
    let of_run = (HEIGHT / most as f64).max(PART_MIN / all);
    let least = |state: State| if matches!(state.tone(), Tone::Bad | Tone::Unsure) { PART_MIN } else { 0.0 };
    let heights: Vec<_> = shown(bar, chosen).map(|(state, runs)| (state, (runs as f64 * of_run).max(least(state)))).collect();
    let scale = (HEIGHT / heights.iter().map(|(_, height)| height).sum::<f64>()).min(1.0);
    let mut top = HEIGHT;
    let stack = |(state, height): (State, f64)| {
        top = (top - height * scale).max(0.0);
        (state, top, height * scale)
    };
    heights.into_iter().map(stack).collect()
}

fn summary(bar: &Bar, chosen: Option<State>) -> String {
    let counted = shown(bar, chosen).map(|(state, runs)| format!("{}: {}", state.words(), number(runs)));
    counted.chain((!bar.is_whole).then(|| "not all runs are counted".to_owned())).collect::<Vec<_>>().join("\n")
}

/// The day and the time of day in the chosen zone, such as `Nov 24` and `20:00:01`.
fn day_and_clock(ms: i64) -> (String, String) {
    const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let time = zone::time(Some(&timestamp(ms)));
    let number = |at: usize| time.get(at..at + 2).and_then(|digits| digits.parse::<usize>().ok()).unwrap_or_default();
    let month = MONTHS.get(number(5).wrapping_sub(1)).unwrap_or(&"");
    (format!("{month} {}", number(8)), time.get(11..19).unwrap_or_default().to_owned())
}

/// A span of time in few words, such as `Nov 24, 20:00 to 21:00 UTC`.
pub(super) fn period(from: i64, until: i64) -> String {
    let ((first_day, first), (last_day, last)) = (day_and_clock(from), day_and_clock(until));
    let digits = if from % MINUTE == 0 && until % MINUTE == 0 { 5 } else { 8 };
    let (first, last) = (text_begin(&first, digits), text_begin(&last, digits));
    let is_one_day = zone::local_ms(from).div_euclid(DAY) == zone::local_ms(until).div_euclid(DAY);
    let last_day = if is_one_day { String::new() } else { format!("{last_day}, ") };
    let first_label = if zone::offset_ms(from) == zone::offset_ms(until) { String::new() } else { format!(" {}", zone::label(from)) };
    format!("{first_day}, {first}{first_label} to {last_day}{last} {}", zone::label(until))
}

fn text_begin(text: &str, length: usize) -> &str {
    text.get(..length).unwrap_or(text)
}

/// Round times for the axis, with their words.
fn ticks(from: i64, until: i64) -> Vec<(i64, String)> {
    let step = WIDTHS.into_iter().find(|step| (until - from) / step <= TICKS_MAX).unwrap_or(i64::MAX);
    let words = |time: i64| {
        let (day, clock) = day_and_clock(time);
        match step {
            _ if step > 28 * DAY => text_begin(&zone::time(Some(&timestamp(time))), 10).to_owned(),
            _ if zone::local_ms(time) % DAY == 0 => day,
            ..MINUTE => clock,
            _ => text_begin(&clock, 5).to_owned(),
        }
    };
    zone::ticks(from, until, step).into_iter().map(|time| (time, words(time))).collect()
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::RunStatus;

    use super::*;
    use crate::chart::{HOUR, SECOND};

    /// 2025-11-24 20:00:00 UTC.
    const EIGHT: i64 = 1_764_014_400_000;
    const FAILED: State = State::Status(RunStatus::Failed);
    const SUCCEEDED: State = State::Status(RunStatus::Succeeded);

    fn bar(hour: i64, failed: u64, succeeded: u64) -> Bar {
        let from = EIGHT + hour * HOUR;
        Bar { from, until: from + HOUR, by_state: [(FAILED, failed), (SUCCEEDED, succeeded)].into(), is_whole: true }
    }

    #[test]
    fn heights_are_proportional_but_one_failure_can_be_seen() {
        assert_eq!(parts(&bar(0, 10, 10), None, 38), [(FAILED, 56.0, 20.0), (SUCCEEDED, 36.0, 20.0)]);
        assert_eq!(parts(&bar(0, 0, 2), None, 100_000), [(SUCCEEDED, HEIGHT - PART_MIN, PART_MIN)]);
        assert_eq!(parts(&bar(0, 10, 19), Some(SUCCEEDED), 19), [(SUCCEEDED, 0.0, HEIGHT)]);
        let parts = parts(&bar(0, 1, 99_999), None, 100_000);
        assert!(parts[0].2 > 2.0 && parts[0].2 + parts[1].2 < HEIGHT + 0.001, "{parts:?}");
    }

    #[test]
    fn a_bar_links_to_exactly_the_runs_that_it_counts() {
        let counts = Counts { bars: vec![bar(0, 1, 1200), bar(1, 0, 0)], from: Some(EIGHT + MINUTE), ..Counts::default() };
        let text = chart(&Params::parse("since=2h&workflow=etl&page=7.a"), &counts).into_string();
        assert!(text.contains("runs?from=1764014460000&amp;until=1764018000000&amp;workflow=etl\""), "{text}");
        assert!(text.contains("Nov 24, 20:01 to 21:00 UTC\nfailed: 1\nsucceeded: 1,200"), "{text}");
        assert_eq!((text.matches("<a ").count(), text.contains("too many")), (1, false), "{text}");
    }

    #[test]
    fn what_was_not_counted_is_marked() {
        let counts = Counts { bars: vec![Bar { is_whole: false, ..bar(0, 0, 0) }, bar(1, 0, 7)], ..Counts::default() };
        let text = chart(&Params::default(), &counts).into_string();
        assert!(text.contains("column uncounted") && text.contains("too many runs"), "{text}");
        assert!(states(&Params::default(), &counts).into_string().contains("succeeded <b>≥ 7</b>"));
    }

    #[test]
    fn the_axis_has_round_times_and_names_a_new_day() {
        let words = |from, until| ticks(from, until).into_iter().map(|(_, words)| words).collect::<Vec<_>>();
        assert_eq!(words(EIGHT + MINUTE, EIGHT + 6 * HOUR), ["21:00", "22:00", "23:00", "Nov 25", "01:00", "02:00"]);
        assert_eq!(words(EIGHT - 9 * SECOND, EIGHT + 39 * SECOND), ["20:00:00", "20:00:10", "20:00:20", "20:00:30"]);
        assert_eq!(period(EIGHT, EIGHT + DAY), "Nov 24, 20:00 to Nov 25, 20:00 UTC");
        zone::within("Asia/Calcutta", || {
            assert_eq!(words(EIGHT - 3 * HOUR, EIGHT + 3 * HOUR), ["23:00", "Nov 25", "01:00", "02:00", "03:00", "04:00"]);
            assert_eq!(period(EIGHT, EIGHT + HOUR), "Nov 25, 01:30 to 02:30 UTC+5:30");
        });
    }
}
