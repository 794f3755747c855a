//! The figures of a report as texts, and notes about what they lack.

use quorus_proto::{
    time::{millis, timestamp},
    v1,
};
use quorus_text::time;

use super::{Figures, MANUAL_MINUTES, Period, Report};

/// A note names this many workflows, and counts the others.
const NAMED_MAX: usize = 5;

/// A note for each period that lacks removed runs. Nodes know only the first and the last start of those, so a period
/// between the two may have had no runs. `remedy` ends each note.
pub fn removed_notes(report: &Report, removed: &[v1::RemovedRuns], remedy: &str) -> Vec<String> {
    let starts = |runs: &v1::RemovedRuns| [runs.first_started_at, runs.last_started_at].map(|time| millis(time.unwrap_or_default()));
    let note = |(name, period): (&str, Period)| {
        let within: Vec<_> = removed.iter().filter(|runs| period.overlaps(starts(runs)[0], starts(runs)[1])).collect();
        let last = within.iter().map(|runs| starts(runs)[1]).max()?;
        let is_certain = within.iter().flat_map(|runs| starts(runs)).any(|start| period.contains(start));
        Some(format!(
            "{name} period {} incomplete: retention or a purge has removed runs of {} that started until {}. {remedy}",
            if is_certain { "is" } else { "may be" },
            named(within.iter().map(|runs| runs.workflow.as_str()).collect()),
            instant(last),
        ))
    };
    [("this", report.current), ("the previous", report.previous)].into_iter().filter_map(note).collect()
}

/// A note for each figure that lacks some runs.
pub fn figure_notes(report: &Report) -> Vec<String> {
    let mut notes = Vec::new();
    if report.polls > 0 {
        notes.push(format!("polls of triggers count as runs only in the rows of their workflows; this period has {}", report.polls));
    }
    if !report.bad_minutes.is_empty() {
        let workflows = named(report.bad_minutes.iter().map(String::as_str).collect());
        notes.push(format!("the label {MANUAL_MINUTES} is no number from 0 in runs of {workflows}, so they count as saving no time"));
    }
    notes
}

fn named(workflows: Vec<&str>) -> String {
    let names = workflows[..workflows.len().min(NAMED_MAX)].join(", ");
    if workflows.len() > NAMED_MAX { format!("{names} and {} more", workflows.len() - NAMED_MAX) } else { names }
}

pub fn success(figures: &Figures) -> Option<String> {
    figures.results.success_text()
}

/// A whole amount as it is, any other with two decimals. An amount below 0.1 has two digits after its zeros.
pub fn amount(amount: f64) -> String {
    let decimals = if amount.fract() == 0.0 { 0.0 } else { (1.0 - amount.log10().floor()).clamp(2.0, 9.0) };
    format!("{amount:.*}", decimals as usize)
}

/// A time in milliseconds since 1970, as date and time in UTC.
pub fn instant(millis: i64) -> String {
    time(Some(&timestamp(millis)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_names_a_few_workflows_and_counts_the_others() {
        assert_eq!(named(vec!["a", "b", "c", "d", "e", "f", "g"]), "a, b, c, d, e and 2 more");
    }
}
