//! I30: what a task has recorded holds for all later attempts.
//!
//! - A call of a durable function returns to each attempt the value of its one entry in the journal.
//! - No step begins again after it has returned, and no wait ends early.
//! - If the run fails or is cancelled, each step that has begun is undone, the newest first. Otherwise none is.
//! - An attempt begins with the last checkpoint that was acknowledged, or with a later one.
//!
//! Sources: the records of tasks ([`Noted`]), histories. Assumes that a run has one function, and gets no retry, restart or skip.

use std::collections::BTreeMap;

use quorus_proto::v1::{EventType, RunStatus};

use super::i29_stored_data::json;
use crate::{
    Counterexample, Testimony,
    findings::{Findings, Invariant},
    joined::{Joined, RunView},
    record::journal::{Note, Noted},
    testimony::signed,
};

pub(crate) const INVARIANT: Invariant = Invariant { id: "I30", title: "journals and checkpoints hold for all attempts", check };

fn check(joined: &Joined<'_>, findings: &mut Findings) {
    let mut by_run: BTreeMap<&str, Vec<&Noted>> = BTreeMap::new();
    for noted in &joined.evidence.journals {
        by_run.entry(&noted.run_uid).or_default().push(noted);
    }
    // I2 reports work for runs that don't exist.
    for (run, notes) in by_run.iter().filter_map(|(uid, notes)| Some((joined.runs.get(uid)?, notes))) {
        for noted in notes {
            check_note(joined, run, notes, noted, findings);
        }
        check_undos(run, notes, findings);
    }
}

fn check_note(joined: &Joined<'_>, run: &RunView<'_>, notes: &[&Noted], noted: &Noted, findings: &mut Findings) {
    let of_step = || notes.iter().copied().filter(|other| other.step == noted.step);
    let mut earlier = of_step().filter(|other| other.token < noted.token);
    let mut forbid = |other: Option<&Noted>, summary: &str| {
        findings.expect(other.is_none(), || wrong(run, summary, other.into_iter().chain([noted])));
    };
    match &noted.note {
        Note::Began(call) => forbid(earlier.find(|other| returns(other, call)), "a recorded step began again"),
        Note::Resumed(number) => {
            forbid(earlier.find(|other| matches!(other.note, Note::Checkpointed(known) if known > *number)), "a checkpoint was lost");
        }
        Note::Waits(call, ms) if of_step().find(|other| other.note == noted.note) == Some(noted) => {
            let due_us = signed(noted.at_us + ms * 1000) - joined.clock.slack_us;
            forbid(of_step().find(|other| returns(other, call) && signed(other.at_us) < due_us), "a wait ended early");
        }
        Note::Returned(call, value) => {
            let entries = run.of_type(EventType::StepJournaled).filter(|event| event.step == noted.step);
            let values: Vec<_> =
                entries.filter(|event| event.journal.as_ref().is_some_and(|entry| entry.name == *call)).map(json).collect();
            findings.expect(values == std::slice::from_ref(value), || {
                wrong(run, &format!("for `{call}`, the journal has {values:?}"), [noted])
            });
        }
        Note::Waits(..) | Note::Undid(_) | Note::Checkpointed(_) => {}
    }
}

fn check_undos(run: &RunView<'_>, notes: &[&Noted], findings: &mut Findings) {
    let first = |note: &Note| notes.iter().position(|noted| noted.note == *note);
    let mut undone_before = usize::MAX;
    for (place, noted) in notes.iter().enumerate() {
        let Note::Began(call) = &noted.note else { continue };
        if first(&noted.note) != Some(place) {
            continue;
        }
        let undone = first(&Note::Undid(call.clone()));
        let (holds, mistake) = match (RunStatus::from_str_name(&run.record.status), undone) {
            (Some(RunStatus::Succeeded), _) => (undone.is_none(), "was undone, although its run succeeded"),
            (Some(RunStatus::Failed | RunStatus::Cancelled), None) => (false, "has begun, and was never undone"),
            (_, Some(undone)) => (undone < std::mem::replace(&mut undone_before, undone), "was undone after an earlier step"),
            (_, None) => continue,
        };
        let story = notes.iter().copied().filter(|noted| matches!(noted.note, Note::Began(_) | Note::Undid(_)));
        findings.expect(holds, || wrong(run, &format!("the function's step `{call}` {mistake}"), story));
    }
}

fn returns(noted: &Noted, call: &str) -> bool {
    matches!(&noted.note, Note::Returned(name, _) if name == call)
}

fn wrong<'a>(run: &RunView<'_>, summary: &str, notes: impl IntoIterator<Item = &'a Noted>) -> Counterexample {
    let testimony = |Noted { step, token, at_us, note, .. }: &Noted| Testimony {
        at_us: signed(*at_us),
        who: "task".to_owned(),
        said: format!("{step}, token {token}: {note:?}"),
    };
    Counterexample::new(run.name(), summary).with(notes.into_iter().map(testimony))
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{HistoryEvent, JournalEntry, Payload};

    use super::*;
    use crate::{record::Evidence, testing::Scene};

    /// The journal has the value 7 for `a`. Each note is of a later attempt, a second after the one before.
    fn violated(status: RunStatus, notes: &[Note]) -> u64 {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        let journal = Some(Box::new(JournalEntry { name: "a".to_owned(), ..JournalEntry::default() }));
        let (r#type, payload) = (EventType::StepJournaled.into(), Some(Payload { data: "7".into(), ..Payload::default() }));
        scene.push(&run, HistoryEvent { r#type, step: "main".to_owned(), journal, payload, ..HistoryEvent::default() });
        scene.end(&run, status);
        let noted =
            |(token, note): (u64, Note)| Noted { run_uid: run.clone(), step: "main".to_owned(), token, at_us: token * 1_000_000, note };
        let evidence = Evidence { journals: (1..).zip(notes.iter().cloned()).map(noted).collect(), ..scene.evidence() };
        let mut findings = Findings::default();
        check(&Joined::new(&evidence), &mut findings);
        findings.into_result(&INVARIANT, None).violated
    }

    fn began(call: &str) -> Note {
        Note::Began(call.to_owned())
    }

    #[test]
    fn what_was_recorded_holds_for_later_attempts() {
        let (returned, waits) =
            (|call: &str, value: u64| Note::Returned(call.to_owned(), value.into()), |ms| Note::Waits("a".to_owned(), ms));
        for (notes, count) in [
            (vec![began("a"), began("a"), returned("a", 7), returned("a", 7)], 0),
            (vec![returned("a", 7), returned("a", 8)], 1),
            (vec![returned("lost", 7)], 1),
            (vec![returned("a", 7), began("a")], 1),
            (vec![waits(2_000), waits(2_000), returned("a", 7)], 0),
            (vec![waits(2_000), returned("a", 7)], 1),
            (vec![Note::Resumed(0), Note::Checkpointed(1), Note::Resumed(2)], 0),
            (vec![Note::Checkpointed(2), Note::Resumed(1)], 1),
        ] {
            assert_eq!(violated(RunStatus::Succeeded, &notes), count, "{notes:?}");
        }
    }

    #[test]
    fn each_begun_step_of_a_failed_function_is_undone_newest_first() {
        let undid = |call: &str| Note::Undid(call.to_owned());
        assert_eq!(violated(RunStatus::Failed, &[began("a"), began("b"), began("b"), undid("b"), undid("b"), undid("a")]), 0);
        assert_eq!(violated(RunStatus::Failed, &[began("a"), began("b"), undid("a")]), 1);
        assert_eq!(violated(RunStatus::Cancelled, &[began("a"), began("b"), undid("a"), undid("b")]), 1);
        assert_eq!(violated(RunStatus::Succeeded, &[began("a"), undid("a")]), 1);
    }
}
