//! I19: what a backup calls restorable can be restored, and is a state that the cluster has had.
//!
//! For each cluster that was restored to a time:
//!
//! - Each run has all events that a client was told of before that time.
//! - It has no run that was first asked for after the backup had called that time restorable.
//! - The history of each run is the beginning of its history in the old cluster.
//! - The shards fit together: no run knows of something that its parent or its child has not done yet.
//!
//! A run may be missing if it was removed before the backup had that time, or if it has a short retention: a restored cluster
//! removes runs, too.
//!
//! The evidence of an experiment has no restored clusters. The simulation makes them, and adds this verdict to the others.

use std::collections::BTreeMap;

use quorus_proto::v1::{EventType, HistoryEvent};

use crate::{
    Counterexample, Findings, InvariantResult,
    record::{Call, Ending, Evidence, RecordedRun},
    requests::REMOVED,
};

/// Runs by their uid.
type Runs<'a> = BTreeMap<&'a str, &'a RecordedRun>;

/// A cluster that was restored from a backup, before it was released.
#[derive(Clone, Debug, Default)]
pub struct Restored {
    /// The restored time, for messages.
    pub time: String,
    /// All that was acknowledged until this time must be there.
    pub complete_us: u64,
    /// When the backup first called the time restorable.
    pub shown_us: u64,
    /// The runs of all shards.
    pub runs: Vec<RecordedRun>,
}

/// Judges restored clusters. `failures` are restores that did not work, each in a sentence.
pub fn judge(evidence: &Evidence, restored: &[Restored], failures: &[String]) -> InvariantResult {
    let mut findings = Findings::default();
    for failure in failures {
        findings.expect(false, || Counterexample::new("", failure));
    }
    let old = evidence.histories();
    for cluster in restored {
        let runs: Runs<'_> = cluster.runs.iter().map(|run| (run.run_uid.as_str(), run)).collect();
        let is_removed = |uid: &str| {
            let expires = old.get(uid).is_some_and(|run| evidence.stored.retention_ms.contains_key(&run.workflow));
            !runs.contains_key(uid) && (expires || evidence.removed_us(uid).is_some_and(|removed| removed <= cluster.shown_us))
        };
        // The removal of one of the runs `about` excuses the fact.
        let mut expect = |holds: bool, about: &[&str], run: &str, what: &str| {
            let cause = || about.iter().any(|uid| is_removed(uid)).then_some(REMOVED);
            findings.expect_or_excuse(holds, cause, || Counterexample::new(run, format!("restored to {}: run {run} {what}", cluster.time)));
        };
        let mut first_asked: BTreeMap<&str, u64> = BTreeMap::new();
        for operation in &evidence.operations {
            if let Call::Start { run_id, .. } = &operation.call {
                first_asked.entry(run_id).or_insert(operation.invoked_us);
            }
            let Some(Ending::Ok(answer)) = &operation.ending else { continue };
            if !answer.run_uid.is_empty() && operation.ended_us.is_some_and(|ended| ended <= cluster.complete_us) {
                let is_there = runs.get(answer.run_uid.as_str()).is_some_and(|run| run.events.len() as u64 >= answer.sequence);
                expect(is_there, &[&answer.run_uid], operation.call.run(), "lacks what was acknowledged before that time");
            }
        }
        for run in cluster.runs.iter().filter(|run| !crate::record::evidence::is_unrecorded(&run.workflow)) {
            let is_later = run.parent_uid.is_empty() && first_asked.get(run.run_id.as_str()).is_some_and(|asked| *asked > cluster.shown_us);
            expect(!is_later, &[], &run.run_id, "was started after the backup had that time");
            let is_beginning = old.get(run.run_uid.as_str()).is_some_and(|old| old.events.starts_with(&run.events));
            expect(is_beginning, &[], &run.run_id, "has a history that it never had in the old cluster");
        }
        for child in old.values().filter(|run| !run.parent_uid.is_empty()) {
            let Some(parent) = old.get(child.parent_uid.as_str()) else { continue };
            let misfit = misfit(parent, child, &runs);
            expect(misfit.is_none(), &[&parent.run_uid, &child.run_uid], &child.run_id, misfit.unwrap_or_default());
        }
    }
    findings.into_named("I19", "a backup can be restored", None)
}

/// Why the restored states of a parent and its child don't fit together; None if they do. The two arguments are their
/// whole histories, which say what is the cause of what.
fn misfit(parent: &RecordedRun, child: &RecordedRun, restored: &Runs<'_>) -> Option<&'static str> {
    let requested =
        parent.events.iter().find(|event| event.r#type() == EventType::ChildRequested && event.child_run_uid == child.run_uid)?;
    // The step may request another child later.
    let later = parent.events.iter().filter(|event| event.sequence > requested.sequence && event.step == requested.step);
    let later: Vec<&HistoryEvent> = match requested.journal {
        Some(_) => later.filter(|event| event.child_run_uid == child.run_uid).collect(),
        None => later.filter(|event| event.journal.is_none()).take_while(|event| event.r#type() != EventType::ChildRequested).collect(),
    };
    let of_parent = |kind: EventType| later.iter().copied().find(|event| event.r#type() == kind);
    let of_child = |kind: EventType| child.events.iter().find(|event| event.r#type() == kind);
    let has = |run: &RecordedRun, event: &HistoryEvent| {
        restored.get(run.run_uid.as_str()).is_some_and(|run| run.events.len() as u64 >= event.sequence)
    };
    let (began, ended, recorded) = (of_child(EventType::RunStarted), of_child(EventType::RunEnded), of_parent(EventType::ChildEnded));
    let causes = [
        ((child, began), (parent, Some(requested)), "exists, but its parent has not asked for it"),
        ((parent, of_parent(EventType::ChildStarted)), (child, began), "does not exist, but its parent knows that it has begun"),
        ((parent, recorded), (child, ended), "has not ended, but its parent knows its end"),
        ((child, of_child(EventType::ParentNotified)), (parent, recorded), "has told its end to its parent, which does not know it"),
    ];
    causes
        .into_iter()
        .find_map(|((affected, effect), (causing, cause), what)| (has(affected, effect?) && !has(causing, cause?)).then_some(what))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Verdict,
        record::{Answer, Operation, RemovedRun, Replica},
    };

    fn run(uid: &str, parent: &str, kinds: &[EventType]) -> RecordedRun {
        let event = |(sequence, kind): (u64, &EventType)| HistoryEvent {
            sequence,
            r#type: (*kind).into(),
            child_run_uid: "child".to_owned(),
            ..HistoryEvent::default()
        };
        let events = (1..).zip(kinds).map(event).collect();
        RecordedRun { run_id: uid.to_owned(), run_uid: uid.to_owned(), parent_uid: parent.to_owned(), events, ..RecordedRun::default() }
    }

    /// A parent with its child. The start of the parent takes from microsecond 10 to 20.
    fn evidence() -> Evidence {
        use EventType::{ChildEnded, ChildRequested, ChildStarted, ParentNotified, RunEnded, RunStarted};
        let parent = run("parent", "", &[RunStarted, ChildRequested, ChildStarted, ChildEnded, RunEnded]);
        let child = run("child", "parent", &[RunStarted, RunEnded, ParentNotified]);
        let ending = Some(Ending::Ok(Answer { run_uid: "parent".to_owned(), sequence: 2, ..Answer::default() }));
        let (request_id, workflow, input_sha256) = Default::default();
        let call = Call::Start { run_id: "parent".to_owned(), request_id, workflow, input_sha256, retried: false };
        let operation = Operation { id: 1, client: "c".to_owned(), call, invoked_us: 10, ended_us: Some(20), ending };
        let replica = Replica { shard: 1, runs: vec![parent, child], ..Replica::default() };
        Evidence { operations: vec![operation], replicas: vec![replica], ..Evidence::default() }
    }

    /// A cluster that has the first so many events of the parent and of the child.
    fn restored(events: [usize; 2], complete_us: u64, shown_us: u64) -> Restored {
        let mut runs = evidence().replicas.remove(0).runs;
        runs.iter_mut().zip(events).for_each(|(run, events)| run.events.truncate(events));
        runs.retain(|run| !run.events.is_empty());
        Restored { time: "noon".to_owned(), complete_us, shown_us, runs }
    }

    fn first_violation(restored: Restored) -> String {
        judge(&evidence(), &[restored], &[]).violations.first().map(|violation| violation.summary.clone()).unwrap_or_default()
    }

    #[test]
    fn shards_must_be_cut_at_points_that_fit_together() {
        for fits in [[1, 0], [2, 0], [2, 2], [3, 1], [4, 2], [5, 3]] {
            assert_eq!(judge(&evidence(), &[restored(fits, 0, 99)], &[]).verdict, Verdict::Valid, "{fits:?}");
        }
        for (cut, what) in [([1, 1], "has not asked"), ([3, 0], "has begun"), ([4, 1], "has not ended"), ([3, 3], "has told its end")] {
            let found = first_violation(restored(cut, 0, 99));
            assert!(found.contains(what), "{cut:?}: {found}");
        }
    }

    #[test]
    fn a_restored_cluster_has_what_was_before_its_time_and_nothing_else() {
        assert_eq!(first_violation(restored([1, 0], 19, 99)), "");
        assert_eq!(first_violation(restored([1, 0], 20, 99)), "restored to noon: run parent lacks what was acknowledged before that time");
        assert!(first_violation(restored([1, 0], 0, 9)).contains("was started after"));
        let mut changed = restored([2, 0], 0, 99);
        changed.runs[0].events[1].step = "another".to_owned();
        assert!(first_violation(changed).contains("never had"));
    }

    #[test]
    fn a_restore_that_fails_is_a_violation() {
        assert_eq!(judge(&evidence(), &[], &["a file is missing".to_owned()]).verdict, Verdict::Violated);
    }

    #[test]
    fn only_a_removal_before_the_backup_excuses_a_missing_run() {
        for (removed_us, violated) in [(50, 0), (100, 1)] {
            let mut evidence = evidence();
            let run = evidence.replicas[0].runs.remove(0);
            evidence.stored.removed.push(RemovedRun { run, shard: 1, removed_us });
            assert_eq!(judge(&evidence, &[restored([0, 0], 20, 99)], &[]).violated, violated);
        }
    }
}
