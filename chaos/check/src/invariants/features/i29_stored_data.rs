//! I29: stored data stays whole until it is due, and then goes without a rest.
//!
//! - A removed run had ended. Its retention was over, or a client had asked for the purge.
//! - A run that is due or was purged is gone, does not come back, and is in no key. No other run loses a row with it.
//! - A disk deletes no log entry that its state would need after a crash.
//! - Clients read the values that follow from their inputs.
//! - The search index has exactly the ids and search values of the histories. A search finds each matching run once, and no other.
//!
//! Sources: [`crate::record::Stored`], histories, operations.

use std::collections::{BTreeMap, BTreeSet};

use quorus_proto::v1::{EventType, HistoryEvent, RunStatus};
use serde_json::Value;

use crate::{
    Counterexample,
    findings::{Findings, Invariant},
    joined::Joined,
    record::{
        Call, Operation, RecordedRun, RemovedRun,
        stored::{Listing, LogPurge},
    },
    testimony::{self, signed},
};

pub(crate) const INVARIANT: Invariant = Invariant { id: "I29", title: "stored data is whole until it is due, and then goes", check };

/// How long a healthy cluster may keep a run that is due: 15 s for a batch, and as long for an election.
const REMOVED_WITHIN_US: i64 = 30_000_000;
/// A run that still has messages to deliver so long after it was due is looked at only every ten minutes.
const RECHECKED_FOR_US: i64 = 25_000_000;

fn check(joined: &Joined<'_>, findings: &mut Findings) {
    let stored = &joined.evidence.stored;
    for removed in &stored.removed {
        check_removed(joined, removed, findings);
    }
    for uid in &stored.harmed {
        findings.expect(false, || Counterexample::new(uid, "the run stays, but had rows in a range that was deleted for its neighbours"));
    }
    for (shard, rows) in &stored.rows {
        let Some(replica) = joined.shards.get(shard).and_then(|replicas| replicas.first()) else { continue };
        for run in &replica.runs {
            check_kept(joined, run, findings);
            let Some(indexed) = &rows.indexed else { continue };
            let (found, expected) = (indexed.get(&run.run_uid).cloned().unwrap_or_default(), index_entries(run));
            findings.expect(found == expected, || about(run, format!("the search index has {found:?}, and the history {expected:?}")));
        }
    }
    for LogPurge { group, at_us, index, durable_index } in &stored.log_purges {
        findings.expect(index <= durable_index, || {
            let purge = format!("at {} ms, a log of group {group} was purged up to entry {index}", at_us / 1000);
            Counterexample::new("", format!("{purge}, but its state was durable only up to {durable_index}"))
        });
    }
    for value in &stored.values {
        findings.expect(value.found_sha256 == value.expected_sha256, || {
            Counterexample::new(&value.run_id, format!("{} came back changed", value.what))
        });
    }
    for list in &stored.lists {
        check_list(joined, list, findings);
    }
}

fn check_removed(joined: &Joined<'_>, RemovedRun { run, shard, removed_us }: &RemovedRun, findings: &mut Findings) {
    let is_due = due_us(joined, run).is_some_and(|due_us| due_us <= signed(*removed_us) + joined.clock.slack_us);
    // A purge has no request id, so a try may arrive after a later one was refused.
    let is_purged = purges(joined, run).any(|purge| purge.invoked_us <= *removed_us);
    findings.expect(end(run).is_some() && (is_due || is_purged), || {
        let why = if end(run).is_some() { "without a purge, before its retention was over" } else { "before its end" };
        about(run, format!("the run was removed at {} ms, {why}", removed_us / 1000)).with(end(run).map(|end| joined.clock.event(end)))
    });
    let left = joined.evidence.stored.rows.get(shard).and_then(|rows| rows.left.get(&run.run_uid));
    findings.expect(left.is_none(), || {
        about(run, format!("the run was removed, but is still in keys of the families {:?}", left.cloned().unwrap_or_default()))
    });
}

fn check_kept(joined: &Joined<'_>, run: &RecordedRun, findings: &mut Findings) {
    for purge in purges(joined, run) {
        findings
            .expect(purge.answer().is_none(), || about(run, "the run was purged, but is still there").with(testimony::operation(purge)));
    }
    let (Some(due_us), setup) = (due_us(joined, run), &joined.evidence.setup) else { return };
    let is_delivered_late = run.events.last().is_some_and(|last| joined.clock.at_us(last) > due_us + RECHECKED_FOR_US);
    findings.expect_or_excuse(
        signed(setup.exported_us) < due_us.max(signed(setup.healed_us)) + REMOVED_WITHIN_US,
        || is_delivered_late.then_some("the run delivered a message long after its end"),
        || about(run, "the run is still there long after its retention").with(end(run).map(|end| joined.clock.event(end))),
    );
}

fn check_list(joined: &Joined<'_>, list: &Listing, findings: &mut Findings) {
    let search = format!("the search for `{}` at {} ms", list.filter, list.ended_us / 1000);
    let is_wanted = |run: &RecordedRun| {
        run.events.first().is_some_and(|start| json(start)["customer"].as_str().is_some_and(|name| name.starts_with(&list.customers)))
    };
    let is_known = |operation: &Operation| operation.answer().is_some() && operation.acked_us() <= signed(list.complete_us);
    let mut found = BTreeSet::new();
    for uid in &list.uids {
        let is_right = joined.runs.get(uid.as_str()).is_some_and(|run| is_wanted(run.record) && !purges(joined, run.record).any(is_known));
        findings
            .expect(found.insert(uid.as_str()) && is_right, || Counterexample::new(uid, format!("{search} has this run wrongly or twice")));
    }
    for run in joined.runs.values().map(|run| run.record).filter(|run| is_wanted(run)) {
        let mut answers = operations(joined, run).filter(|operation| is_known(operation)).filter_map(Operation::answer);
        let has_value = answers.any(|answer| !list.needs_success || answer.status == RunStatus::Succeeded.as_str_name());
        if has_value && joined.evidence.removed_us(&run.run_uid).is_none_or(|removed_us| removed_us > list.ended_us) {
            findings.expect(found.contains(run.run_uid.as_str()), || about(run, format!("{search} lacks this run")));
        }
    }
}

fn about(run: &RecordedRun, summary: impl Into<String>) -> Counterexample {
    Counterexample::new(format!("{} ({})", run.run_id, run.run_uid), summary)
}

/// The end of a run that no repair has opened again.
fn end(run: &RecordedRun) -> Option<&HistoryEvent> {
    let last = run.events.iter().rfind(|event| matches!(event.r#type(), EventType::RunEnded | EventType::RunReopened))?;
    (last.r#type() == EventType::RunEnded).then_some(last)
}

fn due_us(joined: &Joined<'_>, run: &RecordedRun) -> Option<i64> {
    Some(joined.clock.at_us(end(run)?) + signed(*joined.evidence.stored.retention_ms.get(&run.workflow)?) * 1000)
}

fn operations<'a>(joined: &'a Joined<'a>, run: &'a RecordedRun) -> impl Iterator<Item = &'a Operation> {
    joined.operations.get(run.run_id.as_str()).into_iter().flatten().copied()
}

fn purges<'a>(joined: &'a Joined<'a>, run: &'a RecordedRun) -> impl Iterator<Item = &'a Operation> {
    operations(joined, run).filter(|operation| matches!(operation.call, Call::Purge { .. }))
}

/// The payload of an event; null if it has none.
pub(super) fn json(event: &HistoryEvent) -> Value {
    event.payload.as_ref().and_then(|payload| serde_json::from_slice(&payload.data).ok()).unwrap_or_default()
}

fn index_entries(run: &RecordedRun) -> BTreeSet<String> {
    let sets = run.events.iter().filter(|event| event.r#type() == EventType::SearchValuesSet);
    let values: BTreeMap<_, _> =
        sets.flat_map(|set| serde_json::from_value::<BTreeMap<String, String>>(json(set)).unwrap_or_default()).collect();
    let values = values.iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| format!("search.{name}={value}"));
    // A key has only the beginning of a long id.
    values.chain([format!("id={:.200}", run.run_id)]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        record::{Answer, Ending, Evidence, Stored, stored::ReadValue, stored::Rows},
        testing::Scene,
    };

    /// `uid-1` was removed after its retention. `uid-2` stays, and a search has found it.
    fn valid() -> Evidence {
        let mut scene = Scene::new();
        for (run_id, workflow) in [("gone", "brief"), ("kept", "lasting")] {
            let run = scene.start(run_id, workflow);
            scene.succeed(&run);
        }
        scene.heal();
        let mut evidence = scene.evidence();
        evidence.replicas.truncate(1);
        let run = evidence.replicas[0].runs.remove(0);
        evidence.replicas[0].runs[0].events[0].payload.as_mut().unwrap().data = r#"{"customer": "acme"}"#.into();
        let uids = vec!["uid-2".to_owned()];
        evidence.stored = Stored {
            retention_ms: [("brief".to_owned(), 5_000)].into(),
            removed: vec![RemovedRun { run, shard: 1, removed_us: 6_500_000 }],
            rows: [(1, Rows { indexed: Some([("uid-2".to_owned(), ["id=kept".to_owned()].into())].into()), ..Rows::default() })].into(),
            lists: vec![Listing { customers: "ac".to_owned(), complete_us: 2_000_000, ended_us: 2_100_000, uids, ..Listing::default() }],
            ..Stored::default()
        };
        evidence
    }

    fn violated<T>(change: impl FnOnce(&mut Evidence) -> T) -> u64 {
        let (mut evidence, mut findings) = (valid(), Findings::default());
        change(&mut evidence);
        check(&Joined::new(&evidence), &mut findings);
        findings.into_result(&INVARIANT, None).violated
    }

    fn purge(evidence: &mut Evidence, run_id: &str, ending: Ending) {
        let (call, ending) = (Call::Purge { run_id: run_id.to_owned() }, Some(ending));
        evidence.operations.push(Operation {
            id: 9,
            client: "c".to_owned(),
            call,
            invoked_us: 3_000_000,
            ended_us: Some(3_100_000),
            ending,
        });
    }

    fn rows(evidence: &mut Evidence) -> &mut Rows {
        evidence.stored.rows.get_mut(&1).unwrap()
    }

    #[test]
    fn a_removal_needs_an_end_and_a_cause() {
        assert_eq!(violated(|_| ()), 0);
        assert_eq!(violated(|evidence| evidence.stored.removed[0].removed_us = 4_000_000), 1);
        assert_eq!(violated(|evidence| evidence.stored.removed[0].run.events.pop()), 1);
        for (run_id, count) in [("gone", 0), ("another", 1)] {
            assert_eq!(
                violated(|evidence| (evidence.stored.retention_ms.clear(), purge(evidence, run_id, Ending::Ok(Answer::default())))),
                count
            );
        }
    }

    #[test]
    fn what_is_due_or_purged_must_go_whole_and_alone() {
        assert_eq!(violated(|evidence| evidence.stored.retention_ms.insert("lasting".to_owned(), 5_000)), 1);
        assert_eq!(violated(|evidence| purge(evidence, "kept", Ending::Ok(Answer::default()))), 1);
        assert_eq!(violated(|evidence| rows(evidence).left.insert("uid-1".to_owned(), ['P'].into())), 1);
        assert_eq!(violated(|evidence| evidence.stored.harmed.insert("uid-2".to_owned())), 1);
    }

    #[test]
    fn a_log_is_purged_only_as_far_as_the_state_is_durable() {
        for (index, count) in [(7, 0), (8, 1)] {
            assert_eq!(
                violated(|evidence| evidence.stored.log_purges.push(LogPurge { index, durable_index: 7, ..LogPurge::default() })),
                count
            );
        }
    }

    #[test]
    fn wrong_indexes_lists_and_values_are_found() {
        assert_eq!(violated(|evidence| rows(evidence).indexed = Some(BTreeMap::new())), 1);
        assert_eq!(violated(|evidence| evidence.stored.lists[0].uids.clear()), 1);
        for uid in ["uid-1", "uid-2"] {
            assert_eq!(violated(|evidence| evidence.stored.lists[0].uids.push(uid.to_owned())), 1);
        }
        let [run_id, what, expected_sha256, found_sha256] = ["kept", "the output", "a", "b"].map(str::to_owned);
        assert_eq!(violated(|evidence| evidence.stored.values.push(ReadValue { run_id, what, expected_sha256, found_sha256 })), 1);
    }

    #[test]
    fn a_removed_run_keeps_its_history_for_all_invariants() {
        let evidence = valid();
        assert_eq!(serde_json::from_str::<Stored>(&serde_json::to_string(&evidence.stored).unwrap()).unwrap(), evidence.stored);
        assert!(evidence.histories().contains_key("uid-1") && Joined::new(&evidence).runs.contains_key("uid-1"));
    }
}
