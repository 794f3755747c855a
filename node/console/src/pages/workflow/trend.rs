//! Charts of the last runs of a workflow over time: how long they took, and how they ended.

use maud::{Html, html};
use quorus_proto::v1::{Run, RunStatus};
use quorus_text as text;
use quorus_views::report::{Outcome, Results};

use super::runs::{self, describe, started_ms, took_ms};
use crate::{
    chart::{exact_span, legend, moment, percent, percentile, time_label, time_step, timestamp},
    pages::runs::state::State,
    params::Params,
    parts::{Tone, run_tone},
    zone,
};

/// The time of the runs is divided into at most about this many periods, and has at most about this many ticks.
const PERIODS: i64 = 40;
const TICKS: i64 = 5;
/// A duration of more than this many times the 95th percentile is drawn at the top, so that the others stay apart.
const OUTLIER_TIMES: i64 = 3;
/// The parts of a bar, from the bottom to the top. The last one has all other runs.
const RESULTS: [(Tone, &str); 6] = [
    (Tone::Bad, "failed"),
    (Tone::Unsure, "need attention"),
    (Tone::Undone, "repaired"),
    (Tone::Good, "succeeded"),
    (Tone::Quiet, "cancelled"),
    (Tone::Busy, "active"),
];

/// The time axis of the results. It begins and ends at multiples of `period_ms`.
struct Times {
    from_ms: i64,
    to_ms: i64,
    period_ms: i64,
}

impl Times {
    fn of(runs: &[Run]) -> Self {
        let (first, last) = (runs.iter().map(started_ms).min().unwrap_or(0), runs.iter().map(started_ms).max().unwrap_or(0));
        let period_ms = time_step(((last - first) / PERIODS).max(1000));
        let to_ms = (last / period_ms + 1) * period_ms;
        Self { from_ms: (first / period_ms * period_ms).min(to_ms - PERIODS / 4 * period_ms), to_ms, period_ms }
    }

    fn place(&self, at_ms: i64) -> f64 {
        (at_ms - self.from_ms) as f64 * 100.0 / (self.to_ms - self.from_ms) as f64
    }

    fn ticks(&self) -> Vec<(f64, String)> {
        let step = time_step((self.to_ms - self.from_ms) / TICKS);
        let times = zone::ticks(self.from_ms, self.to_ms, step).into_iter();
        times.map(|at_ms| (self.place(at_ms), time_label(at_ms, step))).take_while(|(place, _)| *place < 96.0).collect()
    }
}

/// The frame of a chart: labels below it, and lines for `levels`, which divide the height evenly.
fn frame(ticks: &[(f64, String)], levels: &[String], marks: &Html) -> Html {
    html! {
        svg class="trend" aria-hidden="true" {
            @for (index, label) in levels.iter().enumerate() {
                @let y = percent(100.0 - index as f64 * 100.0 / (levels.len() - 1) as f64);
                line x2="100%" y1=(y) y2=(y) {}
                text class="level" x="-8" y=(y) dy="4" { (label) }
            }
            @for (place, label) in ticks { text x=(percent(*place)) y="100%" dy="18" { (label) } }
            (marks)
        }
    }
}

/// Draws both charts. `runs` are sorted from the newest to the oldest.
pub(super) fn view(params: &Params, runs: &[Run]) -> Html {
    let times = Times::of(runs);
    let about = format!("last {}, in the order of their start ({})", text::plural(runs.len(), "run"), zone::name());
    let about = if runs.iter().any(|run| run.repaired) { format!("{about}, without repaired ones") } else { about };
    let is_there = |(part, _): &(usize, _)| runs.iter().any(|run| result(run) == *part);
    let results_there = RESULTS.into_iter().enumerate().filter(is_there).map(|(_, (tone, words))| (tone.class(), words));
    let cancelled = runs.iter().any(|run| run_tone(run.status()) == Tone::Quiet).then_some(("soft dot", "cancelled"));
    html! {
        section class="card" {
            h2 { "Durations" span class="quiet" { (about) } }
            (durations(params, runs))
            (legend([("good dot", "succeeded"), ("bad dot", "failed")].into_iter().chain(cancelled).chain([("median", "median")])))
        }
        section class="card" {
            h2 { "Results" span class="quiet" { "runs per " (exact_span(times.period_ms)) " (" (zone::name()) ")" } }
            (results(params, runs, &times))
            (legend(results_there))
        }
    }
}

/// A dot for each run that has ended, and a line where a newer version begins. The runs are evenly spaced, so that
/// those which started together don't hide each other.
fn durations(params: &Params, runs: &[Run]) -> Html {
    let x = |age: usize| 100.0 - (age as f64 + 0.5) * 100.0 / runs.len() as f64;
    let all = || runs.iter().filter_map(took_ms);
    let longest_ms = all().max().unwrap_or(0);
    let shown_ms = longest_ms.min(percentile(all(), 95).unwrap_or(0) * OUTLIER_TIMES).max(1);
    let step = time_step((shown_ms + 3) / 4);
    let steps = (shown_ms + step - 1) / step;
    let y = |ms: i64| percent(100.0 - (ms as f64 * 100.0 / (steps * step) as f64).min(100.0));
    let label = |level: i64| format!("{}{}", if level == steps && longest_ms > steps * step { "≥" } else { "" }, exact_span(level * step));
    let mut ended: Vec<_> = runs.iter().enumerate().filter_map(|(age, run)| Some((run, x(age), took_ms(run)?))).collect();
    // Failures are drawn last, so that other dots don't hide them.
    ended.sort_by_key(|(run, ..)| run_tone(run.status()) == Tone::Bad);
    let marks = html! {
        @for (place, version) in new_versions(runs) {
            line class="version" x1=(percent(place)) x2=(percent(place)) y1="-14" y2="100%" {}
            text class="version" x=(percent(place)) dx="4" y="-6" { "v" (version) }
        }
        @if let Some(ms) = Results::of(runs).duration(50).map(|median| median.as_millis() as i64) { line class="median" x2="100%" y1=(y(ms)) y2=(y(ms)) {} }
        @for (run, place, ms) in ended {
            a href=(params.to_run(&run.run_id, &run.run_uid).link("run")) tabindex="-1" {
                title { (describe(run, State::Status(run.status()))) }
                circle class=(run_tone(run.status()).class()) cx=(percent(place)) cy=(y(ms)) r=(if runs.len() > 100 { 3 } else { 4 }) {}
            }
        }
    };
    let covered_ms = runs.first().map_or(0, started_ms) - runs.last().map_or(0, started_ms);
    let (count, tick) = (runs.len().min(3), |age: usize| (x(age), moment(started_ms(&runs[age]), covered_ms)));
    let ticks: Vec<_> = (0..count).map(|third| tick((2 * third + 1) * runs.len() / (2 * count))).collect();
    frame(&ticks, &(0..=steps).map(label).collect::<Vec<_>>(), &marks)
}

/// The positions at which a newer version was first used. Of several that are close together, the newest is kept.
fn new_versions(runs: &[Run]) -> Vec<(f64, u64)> {
    let mut newest = runs.last().map_or(0, |run| run.workflow_version);
    let mut found = Vec::<(f64, u64)>::new();
    for (index, run) in runs.iter().rev().enumerate() {
        if run.workflow_version > newest {
            newest = run.workflow_version;
            let place = index as f64 * 100.0 / runs.len() as f64;
            found.pop_if(|(before, _)| place - *before < 6.0);
            found.push((place, newest));
        }
    }
    found
}

/// The index of a run's part in [`RESULTS`].
fn result(run: &Run) -> usize {
    let own = if Outcome::of(run) == Some(Outcome::Repaired) { Tone::Undone } else { run_tone(run.status()) };
    // A run that is being compensated is active.
    let own = if run.status() == RunStatus::Compensating { Tone::Busy } else { own };
    RESULTS.iter().position(|(tone, _)| *tone == own).unwrap_or(RESULTS.len() - 1)
}

/// A bar for each period, which leads to its runs.
fn results(params: &Params, runs: &[Run], times: &Times) -> Html {
    let mut periods = vec![[0_usize; RESULTS.len()]; ((times.to_ms - times.from_ms) / times.period_ms) as usize];
    for run in runs {
        periods[((started_ms(run) - times.from_ms) / times.period_ms) as usize][result(run)] += 1;
    }
    let most = periods.iter().map(|counts| counts.iter().sum()).max().unwrap_or(0).max(1_usize);
    let step = [1, 2, 5, 10, 20, 50, 100, 200].into_iter().find(|step| step * 4 >= most).unwrap_or(most);
    let (steps, width) = (most.div_ceil(step), 100.0 / periods.len() as f64);
    let height = |count: usize| count as f64 * 100.0 / (steps * step) as f64;
    let time = |index: usize| timestamp(times.from_ms + index as i64 * times.period_ms);
    let marks = html! {
        @for (index, counts) in periods.iter().enumerate().filter(|(_, counts)| counts.iter().any(|count| *count > 0)) {
            @let parts = || RESULTS.iter().zip(counts).enumerate().filter(|(_, (_, count))| **count > 0);
            @let words: Vec<_> = parts().map(|(_, ((_, words), count))| format!("{count} {words}")).collect();
            a href=(runs::link(params, params.get("name"), &format!("started>={} started<{}", time(index), time(index + 1)))) tabindex="-1" {
                title { (zone::time(Some(&time(index)))) ": " (words.join(", ")) }
                @for (part, ((tone, _), count)) in parts() {
                    rect class=(tone.class()) x=(percent((index as f64 + 0.12) * width)) width=(percent(width * 0.76))
                        y=(percent(100.0 - height(counts[..=part].iter().sum()))) height=(percent(height(*count))) {}
                }
            }
        }
    };
    frame(&times.ticks(), &(0..=steps).map(|level| (level * step).to_string()).collect::<Vec<_>>(), &marks)
}

#[cfg(test)]
mod tests {
    use super::{runs::example, *};

    const DAY: i64 = 86_400;

    #[test]
    fn each_period_counts_its_results_and_leads_to_its_runs() {
        let runs = [
            Run { workflow_version: 2, ..example(31 * DAY, RunStatus::Queued, None) },
            example(DAY + 60, RunStatus::Failed, Some(3)),
            example(DAY + 30, RunStatus::Succeeded, Some(8)),
            example(DAY, RunStatus::Succeeded, Some(9)),
        ];
        let text = view(&Params::parse("name=etl"), &runs).into_string();
        for part in [
            "runs per 1d",
            "1970-01-02 00:00:00Z: 1 failed, 2 succeeded",
            "1970-02-01 00:00:00Z: 1 active",
            "workflow%3Detl+started%3E%3D1970-01-02T00%3A00%3A00Z+started%3C1970-01-03T00%3A00%3A00Z",
            ">v2<",
        ] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        assert_eq!(text.matches("<circle").count(), 3, "an active run has no duration");
    }

    #[test]
    fn one_very_long_run_does_not_flatten_the_others() {
        let runs: Vec<_> = (0..50).map(|at| example(DAY - at, RunStatus::Succeeded, Some(if at == 7 { DAY } else { 10 }))).collect();
        let text = durations(&Params::default(), &runs).into_string();
        assert!(text.contains("≥30s") && text.contains(r#"cy="66.67%""#) && text.contains("succeeded in 1d00h"), "{text}");
    }

    #[test]
    fn a_single_run_that_took_no_time_can_be_drawn() {
        let text = view(&Params::default(), &[example(DAY, RunStatus::Succeeded, Some(0))]).into_string();
        assert!(text.contains("<circle") && !text.contains("NaN") && !text.contains("inf"), "{text}");
    }
}
