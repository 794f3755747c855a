//! `quorus restore`: shows what is in doubt after a cluster was restored from a backup, and lets it go on.

use clap::{Subcommand, ValueEnum};
use quorus_sdk::v1::{
    DoubtfulRun, DoubtfulStep, GetRestoreReportResponse, MissedFirings, OverdueTimers, ReleaseClusterRequest, UndoneChange,
};

use crate::{
    base::{Failure, Format, Globals, client},
    output::{
        render,
        table::{facts, table, table_with},
        term,
        text::{plural, time},
    },
};

/// What no list can show, because the restored state does not have it.
const BEYOND_LISTS: &str =
    "After the release, every run that had not ended executes its remaining steps, even if the old cluster has done them.
`quorus runs list --status open -n NAMESPACE` lists all such runs.
Steps with `on_crash: fail` are not repeated: each waits for a person, see `quorus runs why`.
Runs that began after the restored time are lost. If a client or a sender of events repeats such a start, the run executes again.
";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show what may have happened after the restored time
    Report,
    /// Release a held cluster
    Release {
        /// Fire overdue timers, or shift them by the time passed
        #[arg(long, value_enum, default_value = "fire", hide_possible_values = true, value_name = "WORD")]
        overdue: Overdue,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Overdue {
    Fire,
    Shift,
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    match command {
        Command::Report => {
            let report = client.restore_report().await?;
            term::print_as(globals, || render::value(&report), || tables(&report))
        }
        Command::Release { overdue } => {
            let overdue = match overdue {
                Overdue::Fire => OverdueTimers::Fire,
                Overdue::Shift => OverdueTimers::Shift,
            };
            let answer = client.release_cluster(ReleaseClusterRequest { overdue: overdue.into(), principal: None }).await?;
            if globals.output == Format::Table {
                term::remark(globals, if answer.changed { "the cluster continues" } else { "the cluster was not held" });
                return Ok(());
            }
            term::print_as(globals, || render::value(&answer), String::new)
        }
    }
}

fn tables(report: &GetRestoreReportResponse) -> String {
    let held = report.held.as_ref().map(|held| quorus_text::hold(&held.reason, report.superseded));
    let known = report.known_until.as_ref().map(|until| format!("known until {}; repeat later ones", time(Some(until))));
    let open: Vec<_> = report.open_run_counts.iter().map(|(namespace, count)| format!("{count} in {namespace}")).collect();
    let head = [
        ("Backup", report.source.clone()),
        ("Restored to", time(report.restored_to.as_ref())),
        ("Restored at", time(report.restored_at.as_ref())),
        ("Held", held.unwrap_or_else(|| "no, it was released".to_owned())),
        ("Revocations", known.unwrap_or_default()),
        ("Open runs", open.join(", ")),
    ];
    let head = facts(head.into_iter().chain(report.warnings.iter().map(|warning| ("Warning", warning.clone()))));
    let withdrawn = table(["ENTRY", "WHAT HAPPENED"], report.withdrawn.iter().map(|entry| [entry.name.clone(), entry.what.clone()]));
    let undone = table_with(["TIME", "WHAT", "NAMESPACE", "NAME", "WHO"], &["NAMESPACE", "NAME", "WHO"], report.undone.iter().map(change));
    let runs = table(["NAMESPACE", "RUN", "WORKFLOW"], report.open_runs.iter().map(open_run));
    let open_count: u64 = report.open_run_counts.values().sum();
    let steps = |steps: &[DoubtfulStep]| table(["NAMESPACE", "RUN", "STEP", "ATTEMPT", "WORKER"], steps.iter().map(step));
    let missed = table(["NAMESPACE", "SCHEDULE", "TIMES", "FIRST"], report.schedules.iter().map(firings));
    let parts = [
        head,
        part(report.withdrawn_count, report.withdrawn.len(), "withdrawal", "of rights since then, still in force", &withdrawn),
        part(report.undone_count, report.undone.len(), "change", "since then, undone by the restore", &undone),
        part(open_count, report.open_runs.len(), "run", "not ended, whose remaining steps may be repeated", &runs),
        part(report.leased_count, report.leased.len(), "step", "being executed, to be repeated after the release", &steps(&report.leased)),
        part(report.awaiting_count, report.awaiting.len(), "step", "waiting for a signal or an approval", &steps(&report.awaiting)),
        part(report.schedules_count, report.schedules.len(), "schedule", "due to fire since then", &missed),
        if report.source.is_empty() { String::new() } else { BEYOND_LISTS.to_owned() },
    ];
    parts.iter().filter(|part| !part.is_empty()).map(String::as_str).collect::<Vec<_>>().join("\n")
}

/// A table with a line that says what it lists, and how many entries it leaves out.
fn part(count: u64, listed: usize, noun: &str, what: &str, table: &str) -> String {
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    match count.saturating_sub(listed) {
        _ if count == 0 => String::new(),
        _ if listed == 0 => format!("{} {what}; only the role cluster-admin sees which\n", plural(count, noun)),
        0 => format!("{} {what}:\n{table}", plural(count, noun)),
        _ => format!("{} {what}, the first {listed}:\n{table}", plural(count, noun)),
    }
}

fn step(step: &DoubtfulStep) -> [String; 5] {
    let attempt = if step.attempt == 0 { "-".to_owned() } else { step.attempt.to_string() };
    let worker = if step.worker.is_empty() { "-".to_owned() } else { step.worker.clone() };
    [step.namespace.clone(), step.run_id.clone(), step.step.clone(), attempt, worker]
}

fn open_run(run: &DoubtfulRun) -> [String; 3] {
    [run.namespace.clone(), run.run_id.clone(), run.workflow.clone()]
}

fn change(change: &UndoneChange) -> [String; 5] {
    [time(change.time.as_ref()), change.what.clone(), change.namespace.clone(), change.name.clone(), change.subject.clone()]
}

fn firings(missed: &MissedFirings) -> [String; 4] {
    [missed.namespace.clone(), missed.schedule.clone(), missed.count.to_string(), time(missed.first.as_ref())]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_counts_what_it_does_not_list() {
        let step = DoubtfulStep { namespace: "n".into(), run_id: "r".into(), step: "s".into(), attempt: 2, worker: "w".into() };
        let report = GetRestoreReportResponse { source: "file:///b".into(), leased_count: 3, leased: vec![step], ..Default::default() };
        let text = tables(&report);
        assert!(text.contains("3 steps being executed, to be repeated after the release, the first 1:\n"), "{text}");
        assert!(!text.contains("schedule") && !text.contains("waiting"), "{text}");
    }

    #[test]
    fn a_report_names_open_runs_and_says_that_all_their_steps_may_be_repeated() {
        let report = GetRestoreReportResponse {
            source: "file:///b".into(),
            open_run_counts: [("bank".to_owned(), 2), ("shop".to_owned(), 1)].into(),
            open_runs: vec![DoubtfulRun { namespace: "shop".into(), run_id: "r".into(), workflow: "order".into() }],
            withdrawn_count: 1,
            warnings: vec!["the cluster has a new root".into()],
            ..Default::default()
        };
        let text = tables(&report);
        assert!(text.contains("2 in bank, 1 in shop") && text.contains("the cluster has a new root"), "{text}");
        assert!(text.contains("3 runs not ended, whose remaining steps may be repeated, the first 1:\n"), "{text}");
        assert!(text.contains("1 withdrawal of rights since then, still in force; only the role cluster-admin"), "{text}");
        assert!(text.ends_with(BEYOND_LISTS), "{text}");
    }
}
