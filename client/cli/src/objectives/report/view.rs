//! A report as tables for people, and as JSON.

use std::{collections::BTreeSet, time::Duration};

use quorus_proto::time::timestamp;
use quorus_views::report::{By, Compared, Figures, Period, Report, amount, instant, success};
use serde_json::{Map, Value, json};

use crate::output::{table::table_with, text::span};

/// The tables, and below them the notes. Each cell has the figure of the previous period in brackets.
pub(super) fn text(report: &Report, notes: &[String]) -> String {
    let mut parts =
        vec![format!("Runs started from {}\nIn brackets: from {}\n", period_text(report.current), period_text(report.previous))];
    let mut rows: Vec<(&str, &Compared)> = report.groups.iter().filter_map(|(name, group)| Some((name.as_deref()?, group))).collect();
    rows.extend(report.groups.get(&None).map(|group| ("(none)", group)));
    match rows.len() {
        0 => parts.push("There are no runs in these periods.\n".to_owned()),
        1 => {}
        _ => rows.push(("(total)", &report.total)),
    }
    let group = match &report.by {
        By::Workflow => "WORKFLOW".to_owned(),
        By::Label(name) => name.to_uppercase(),
    };
    parts.extend([runs_table(&group, &rows), usage_table(&group, &rows)]);
    parts.push(notes.iter().map(|note| format!("Note: {note}\n")).collect());
    parts.retain(|part| !part.is_empty());
    parts.join("\n")
}

fn runs_table(group: &str, rows: &[(&str, &Compared)]) -> String {
    let row = |(name, compared): &(&str, &Compared)| {
        let count = |of: fn(&Figures) -> u64| cell(compared, |figures| Some(of(figures).to_string()));
        [
            (*name).to_owned(),
            count(|figures| figures.runs),
            cell(compared, |figures| Some(figures.runs - figures.ended).filter(|open| *open > 0).map(|open| open.to_string())),
            cell(compared, success),
            cell(compared, |figures| Some(figures.results.repaired).filter(|runs| *runs > 0).map(|runs| runs.to_string())),
            cell(compared, |figures| figures.results.duration(50).map(span)),
            cell(compared, |figures| figures.results.duration(95).map(span)),
            count(|figures| figures.counts.preemptions),
            count(|figures| figures.counts.repairs),
            count(|figures| figures.counts.denied_steps),
            cell(compared, |figures| figures.minutes_saved.map(|minutes| format!("{:.1}h", minutes / 60.0))),
        ]
    };
    let header = [group, "RUNS", "OPEN", "SUCCESS", "REPAIRED", "P50", "P95", "PREEMPTIONS", "REPAIRS", "DENIED STEPS", "TIME SAVED"];
    table_with(header, &["OPEN", "SUCCESS", "REPAIRED", "P50", "P95", "TIME SAVED"], rows.iter().map(row))
}

fn usage_table(group: &str, rows: &[(&str, &Compared)]) -> String {
    let mut lines = Vec::new();
    for (name, compared) in rows {
        let units: BTreeSet<&String> = compared.current.usage.keys().chain(compared.previous.usage.keys()).collect();
        lines.extend(units.into_iter().map(|unit| {
            [
                (*name).to_owned(),
                unit.clone(),
                cell(compared, |figures| Some(amount(figures.usage.get(unit).copied().unwrap_or(0.0)))),
                cell(compared, |figures| figures.per_run(unit).map(amount)),
                cell(compared, |figures| figures.per_item(unit).map(amount)),
            ]
        }));
    }
    table_with([group, "UNIT", "USAGE", "PER RUN", "PER ITEM"], &["PER ITEM"], lines)
}

/// A figure of both periods. Empty if neither has it.
fn cell(compared: &Compared, figure: impl Fn(&Figures) -> Option<String>) -> String {
    match (figure(&compared.current), figure(&compared.previous)) {
        (None, None) => String::new(),
        (current, previous) => format!("{} ({})", current.as_deref().unwrap_or("-"), previous.as_deref().unwrap_or("-")),
    }
}

fn period_text(period: Period) -> String {
    format!("{} to {}", instant(period.since), instant(period.until))
}

/// The report for programs. Amounts are not rounded, and a figure that does not exist is null.
pub(super) fn value(report: &Report, notes: &[String]) -> Value {
    let period = |period: Period| json!({"since": timestamp(period.since).to_string(), "until": timestamp(period.until).to_string()});
    let group = |(name, group): (&Option<String>, &Compared)| json!({"name": name, "current": figures(&group.current), "previous": figures(&group.previous)});
    let by = match &report.by {
        By::Workflow => "workflow".to_owned(),
        By::Label(name) => format!("label.{name}"),
    };
    json!({
        "by": by,
        "current": period(report.current),
        "previous": period(report.previous),
        "groups": report.groups.iter().map(group).collect::<Vec<_>>(),
        "total": {"current": figures(&report.total.current), "previous": figures(&report.total.previous)},
        "notes": notes,
    })
}

fn figures(figures: &Figures) -> Value {
    let seconds = |percent| figures.results.duration(percent).as_ref().map(Duration::as_secs_f64);
    let by_unit = |of: fn(&Figures, &str) -> Option<f64>| -> Map<String, Value> {
        figures.usage.keys().filter_map(|unit| Some((unit.clone(), Value::from(of(figures, unit)?)))).collect()
    };
    json!({
        "runs": figures.runs,
        "ended": figures.ended,
        "succeeded": figures.succeeded(),
        "repaired": figures.results.repaired,
        "success": figures.results.success(),
        "p50_seconds": seconds(50),
        "p95_seconds": seconds(95),
        "items": figures.counts.items,
        "preemptions": figures.counts.preemptions,
        "repairs": figures.counts.repairs,
        "denied_steps": figures.counts.denied_steps,
        "minutes_saved": figures.minutes_saved,
        "usage": figures.usage,
        "usage_per_run": by_unit(Figures::per_run),
        "usage_per_item": by_unit(Figures::per_item),
    })
}
