//! `quorus-chaos recheck DIR`: judges a results folder again, and writes `results.json` beside the
//! evidence.
//!
//! The text output is a table of the invariants, the counterexamples with their evidence, the
//! reasons for unknown verdicts, and the counts of coverage.

use std::{collections::BTreeMap, fmt::Write as _, path::PathBuf, process::ExitCode};

use super::{Counterexample, InvariantResult, Results, Verdict, judge};
use crate::record::folder::Folder;

/// The file with the verdicts that only a running simulation can reach, such as those about its restores.
pub const OBSERVED: &str = "observed.json";

/// The verdict for the violations that a simulation has seen beside the invariants, each in a sentence. `None` without any.
pub fn observed_violations<'a>(found: impl IntoIterator<Item = &'a String>) -> Option<InvariantResult> {
    let mut findings = crate::Findings::default();
    found.into_iter().for_each(|found| findings.expect(false, || Counterexample::new("", found)));
    Some(findings.into_named("sim", "the further checks of the simulation hold", None)).filter(|result| result.verdict == Verdict::Violated)
}

/// The command line of `recheck`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The results folder
    pub dir: PathBuf,
    /// How to write the verdicts
    #[arg(short, long, value_enum, default_value_t = Output::Human)]
    pub output: Output,
}

/// The format of the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Output {
    /// Text for people
    Human,
    /// The content of `results.json`
    Json,
}

/// Judges the folder, writes `results.json` and prints the verdicts.
pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let results = judge_folder(&Folder::open(args.dir))?;
    match args.output {
        Output::Human => anstream::print!("{}", human(&results)),
        Output::Json => anstream::println!("{}", serde_json::to_string_pretty(&results)?),
    }
    Ok(exit_code(results.verdict))
}

/// Judges the evidence and the journal of the experiment, and writes `results.json`.
pub fn judge_folder(folder: &Folder) -> anyhow::Result<Results> {
    let mut results = judge(&folder.read()?);
    let observed: Option<Vec<InvariantResult>> = folder.read_json(OBSERVED)?;
    observed.into_iter().flatten().for_each(|result| results.add(result));
    let journal: Option<serde_json::Value> = folder.read_json("journal.json")?;
    if results.verdict != Verdict::Violated && journal.is_some_and(|journal| journal["deviated"] == true) {
        results.verdict = Verdict::Deviated;
    }
    folder.write_json("results.json", &results)?;
    Ok(results)
}

/// The exit code for a verdict: 0 valid or not applicable, 1 violated or deviated, 2 unknown.
pub fn exit_code(verdict: Verdict) -> ExitCode {
    match verdict {
        Verdict::Valid | Verdict::NotApplicable => ExitCode::SUCCESS,
        Verdict::Violated | Verdict::Deviated => ExitCode::from(1),
        Verdict::Unknown | Verdict::NotChecked => ExitCode::from(2),
    }
}

/// The results as text for people.
pub fn human(results: &Results) -> String {
    let mut text = String::new();
    // Writing to a string can't fail.
    let _ = write_human(results, &mut text);
    text
}

fn write_human(results: &Results, text: &mut String) -> std::fmt::Result {
    let commit = if results.commit.is_empty() { "unknown" } else { &results.commit };
    writeln!(text, "{}: seed {}, commit {commit}\n", results.title, results.seed)?;
    let width = results.invariants.iter().map(|result| result.title.chars().count()).max().unwrap_or(0);
    writeln!(text, "{:<4} {:<width$}  {:<14} {:>8} {:>10} {:>8}", "", "invariant", "verdict", "facts", "violations", "excused")?;
    for result in &results.invariants {
        let (verdict, facts, violations) = (result.verdict.name(), result.checked, result.violated);
        writeln!(
            text,
            "{:<4} {:<width$}  {verdict:<14} {facts:>8} {violations:>10} {:>8}",
            result.id,
            result.title,
            result.excused_count()
        )?;
    }
    if results.invariants.iter().any(|result| !result.excused.is_empty()) {
        writeln!(text, "\nExcused")?;
        for result in &results.invariants {
            for (cause, count) in &result.excused {
                writeln!(text, "  {:<4} {count:>6}  {cause}", result.id)?;
            }
        }
    }
    for result in results.invariants.iter().filter(|result| result.violated > 0) {
        writeln!(text, "\n{} is violated: {}", result.id, result.title)?;
        for counterexample in &result.violations {
            write_counterexample(counterexample, text)?;
        }
        let more = result.violated.saturating_sub(result.violations.len() as u64);
        if more > 0 {
            writeln!(text, "  and {more} more")?;
        }
    }
    if !results.reasons.is_empty() {
        writeln!(text, "\nUnknown")?;
        for reason in &results.reasons {
            writeln!(text, "  {reason}")?;
        }
    }
    for (verdict, heading) in [(Verdict::NotApplicable, "Not applicable"), (Verdict::NotChecked, "Not checked")] {
        let mut why: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for result in results.invariants.iter().filter(|result| result.verdict == verdict) {
            why.entry(result.reason.as_str()).or_default().push(&result.id);
        }
        if !why.is_empty() {
            writeln!(text, "\n{heading}")?;
        }
        for (reason, ids) in why {
            writeln!(text, "  {}: {reason}", ids.join(", "))?;
        }
    }
    writeln!(text, "\nSeen")?;
    for (name, count) in results.coverage.0.iter().filter(|(_, count)| **count > 0) {
        writeln!(text, "  {name:<34} {count:>8}")?;
    }
    let none: Vec<&str> = results.coverage.0.iter().filter(|(_, count)| **count == 0).map(|(name, _)| name.as_str()).collect();
    if !none.is_empty() {
        writeln!(text, "  none of: {}", none.join(", "))?;
    }
    writeln!(text, "\nVerdict: {}", results.verdict.name())
}

fn write_counterexample(counterexample: &Counterexample, text: &mut String) -> std::fmt::Result {
    let place = match (counterexample.run.as_str(), counterexample.step.as_str()) {
        ("", "") => String::new(),
        (run, "") => format!("run {run}: "),
        (run, step) => format!("run {run}, step {step}: "),
    };
    writeln!(text, "\n  {place}{}", counterexample.summary)?;
    let width = counterexample.evidence.iter().map(|testimony| testimony.who.chars().count()).max().unwrap_or(0);
    for testimony in &counterexample.evidence {
        // In seconds, as the HTML report shows times.
        let at = testimony.at_us as f64 / 1e6;
        writeln!(text, "    {at:>12.6} s  {:<width$}  {}", testimony.who, testimony.said)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Scene;

    /// A step is executed again although only a node died, and again because its worker froze. One compensation was
    /// promised, and none happened.
    fn results() -> Results {
        let mut scene = Scene::new();
        let run = scene.start("order-7", "w");
        scene.leader_fault("kill", "node-1", 4_000);
        scene.abandon(&run, "charge", 31_000);
        scene.fault("worker-pause", "worker-1", 40_000);
        scene.abandon(&run, "charge", 31_000);
        scene.task(&run, "charge");
        scene.succeed(&run);
        scene.get(&run, false);
        let mut evidence = scene.evidence();
        evidence.setup.expects.insert("compensations".to_owned(), 1);
        judge(&evidence)
    }

    #[test]
    fn people_read_a_table_and_the_stories_of_what_went_wrong() {
        insta::assert_snapshot!(human(&results()));
    }

    #[test]
    fn programs_read_back_what_was_written() {
        let results = results();
        let text = serde_json::to_string(&results).unwrap();
        assert_eq!(serde_json::from_str::<Results>(&text).unwrap(), results);
    }

    #[tokio::test]
    async fn a_folder_is_judged_and_its_results_are_written_beside_the_evidence() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = Folder::create(temporary.path()).unwrap();
        folder.write(&Scene::new().evidence()).unwrap();
        let args = Args { dir: temporary.path().to_owned(), output: Output::Json };
        let code = run(args).await.unwrap();
        assert_eq!(format!("{code:?}"), format!("{:?}", exit_code(Verdict::Unknown)), "nothing was done");
        let written: Results = serde_json::from_slice(&std::fs::read(folder.file("results.json")).unwrap()).unwrap();
        assert_eq!(written.verdict, Verdict::Unknown);
    }

    #[test]
    fn a_valid_day_is_not_valid_with_a_deviation_or_without_one_of_its_files() {
        let temporary = tempfile::tempdir().unwrap();
        let (folder, mut scene) = (Folder::create(temporary.path()).unwrap(), Scene::new());
        let run = scene.start("order-7", "w");
        scene.task(&run, "charge");
        scene.succeed(&run);
        folder.write(&scene.evidence()).unwrap();
        folder.seal(folder.files_of_evidence().unwrap()).unwrap();
        let evidence = folder.read().unwrap();
        assert_eq!(judge_folder(&folder).unwrap().verdict, Verdict::Valid);

        assert!(evidence.setup.files.iter().any(|name| name.starts_with("audit/")));
        for name in &evidence.setup.files {
            std::fs::remove_file(folder.file(name)).unwrap();
            let results = judge_folder(&folder).unwrap();
            assert!(results.verdict != Verdict::Valid && results.reasons.concat().contains(name), "{name}: {results:?}");
            folder.write(&evidence).unwrap();
        }
        std::fs::write(folder.file("services.json"), "{}").unwrap();
        assert!(judge_folder(&folder).unwrap().reasons.concat().contains("services.json is shorter"));
        folder.write(&evidence).unwrap();
        folder.write_json(OBSERVED, &[crate::invariants::i19_backups::judge(&evidence, &[], &["a file is missing".to_owned()])]).unwrap();
        assert_eq!(judge_folder(&folder).unwrap().verdict, Verdict::Violated);
        std::fs::remove_file(folder.file(OBSERVED)).unwrap();
        folder.write_json("journal.json", &serde_json::json!({"deviated": true})).unwrap();
        folder.seal(["journal.json".to_owned()]).unwrap();
        assert_eq!(judge_folder(&folder).unwrap().verdict, Verdict::Deviated);
        std::fs::remove_file(folder.file("journal.json")).unwrap();
        assert_eq!(judge_folder(&folder).unwrap().verdict, Verdict::Unknown);
    }
}
