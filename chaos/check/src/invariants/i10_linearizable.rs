//! I10: what clients are told about a run is linearizable.
//!
//! A run is treated as a register. Its versions are the sequences `1..n` of its history, and the
//! history gives each version one status. Every answer that has a status is assigned a version: the
//! sequence that it names or, if it names none, the first allowed version with that status. Then:
//! - the version exists and has the reported status, so no client was told a status that the run
//!   never had;
//! - for operations `p`, `q` that did not ask for stale answers: if `p` ended before `q` was
//!   invoked, `version(p) <= version(q)`. So no client reads an older state than any client was
//!   told before. A read with `max_staleness` counts as invoked that much earlier;
//! - no such operation is answered "not found" after the start of the run was acknowledged, and
//!   before the run was removed.
//!
//! The history orders the versions totally, so these rules are all that linearizability requires,
//! and no search is needed. The first allowed version is always the best choice, because a version
//! only sets a lower limit for later answers.
//!
//! Sources: operations, histories. Limits: answers without a sequence and a status are not judged,
//! nor are lists. If several runs had the same run id, the uid in the answer says which run is
//! meant.

use std::collections::BTreeMap;

use crate::{
    findings::{Findings, Invariant},
    joined::{Joined, RunView},
    record::{Answer, Call, Operation},
    standing, testimony,
    verdict::Counterexample,
};

pub(crate) const INVARIANT: Invariant = Invariant { id: "I10", title: "what clients are told about a run is linearizable", check };

fn check(joined: &Joined<'_>, findings: &mut Findings) {
    let mut told: BTreeMap<&str, Vec<(&Operation, &Answer)>> = BTreeMap::new();
    for (operation, answer) in joined.done().filter(|(operation, _)| !matches!(operation.call, Call::Complete { .. })) {
        if let Some(run) = joined.about(operation).first().filter(|_| !answer.status.is_empty() || answer.sequence > 0) {
            told.entry(run.uid()).or_default().push((operation, answer));
        }
    }
    for (uid, answers) in &told {
        register(joined, &joined.runs[uid], answers, findings);
    }
    not_found(joined, findings);
}

fn register(joined: &Joined<'_>, run: &RunView<'_>, answers: &[(&Operation, &Answer)], findings: &mut Findings) {
    let versions = standing::statuses(&run.record.events);
    // Versions by status, to find the first one at or above a lower limit quickly.
    let mut of_status: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for (position, status) in versions.iter().enumerate() {
        of_status.entry(status.as_str_name()).or_default().push(position as u64 + 1);
    }
    // At the same time, an invocation sorts before an end: an answer only limits the operations
    // that were invoked strictly later.
    let mut moments: Vec<(u64, bool, usize)> = Vec::new();
    for (position, (operation, _)) in answers.iter().enumerate() {
        let older_ms = if let Call::GetRecent { max_staleness_ms, .. } = operation.call { max_staleness_ms } else { 0 };
        moments.push((operation.invoked_us.saturating_sub(older_ms * 1000), false, position));
        moments.push((operation.ended_us.unwrap_or(u64::MAX), true, position));
    }
    moments.sort_by_key(|(at, is_end, position)| (*at, *is_end, *position));
    let mut floor: (u64, Option<usize>) = (0, None);
    let mut placed: Vec<u64> = vec![0; answers.len()];
    for (_, is_end, position) in moments {
        let (operation, answer) = answers[position];
        let stale = matches!(operation.call, Call::Get { stale: true, .. });
        if is_end {
            if placed[position] > floor.0 && !stale {
                floor = (placed[position], Some(position));
            }
            continue;
        }
        let lowest = if stale { 0 } else { floor.0 };
        let version = place(answer, lowest, &versions, &of_status);
        findings.expect(version.is_ok(), || {
            let history = run
                .record
                .events
                .iter()
                .filter(|event| event.sequence.abs_diff(answer.sequence) <= 1 || Some(event.sequence) == floor.1.map(|_| floor.0));
            Counterexample::new(run.name(), version.err().unwrap_or_default())
                .with(testimony::operation(operation))
                .with(floor.1.filter(|_| !stale).into_iter().flat_map(|position| testimony::operation(answers[position].0)))
                .with(history.map(|event| joined.clock.event(event)))
        });
        placed[position] = version.unwrap_or(0);
    }
}

/// Finds the version that an answer reports, or says why there is none.
fn place(
    answer: &Answer,
    floor: u64,
    versions: &[quorus_proto::v1::RunStatus],
    of_status: &BTreeMap<&str, Vec<u64>>,
) -> Result<u64, &'static str> {
    if answer.sequence > 0 {
        let status = usize::try_from(answer.sequence - 1).ok().and_then(|position| versions.get(position));
        return match status {
            None => Err("an answer has more events than the run"),
            Some(status) if !answer.status.is_empty() && answer.status != status.as_str_name() => {
                Err("a client was told a status that the run did not have with that many events")
            }
            Some(_) if answer.sequence < floor => Err("an answer has an older state than a client got before this request was sent"),
            Some(_) => Ok(answer.sequence),
        };
    }
    let known = of_status.get(answer.status.as_str()).ok_or("a client was told a status that the run never had")?;
    let first = known.partition_point(|version| *version < floor);
    known.get(first).copied().ok_or("an answer has a status that had ended before the request was sent")
}

fn not_found(joined: &Joined<'_>, findings: &mut Findings) {
    let mut acked: BTreeMap<&str, &Operation> = BTreeMap::new();
    for start in joined.starts().filter(|start| start.operation.answer().is_some()) {
        let known = acked.entry(start.run_id).or_insert(start.operation);
        if start.operation.acked_us() < known.acked_us() {
            *known = start.operation;
        }
    }
    for operation in &joined.evidence.operations {
        let Some(start) = acked.get(operation.call.run()) else { continue };
        let is_read = matches!(operation.call, Call::Get { stale: false, .. });
        let Some(reason) = operation.refusal().filter(|_| is_read && start.acked_us() < testimony::signed(operation.invoked_us)) else {
            continue;
        };
        let cause = || joined.met_removal(operation).then_some(crate::requests::REMOVED);
        findings.expect_or_excuse(!reason.to_ascii_uppercase().contains("NOT_FOUND"), cause, || {
            Counterexample::new(operation.call.run(), "a client was told that a run is not there after its start was acknowledged")
                .with(testimony::operation(start))
                .with(testimony::operation(operation))
        });
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        record::{Answer, Call, Ending, Evidence, Operation},
        testing::{Scene, assert_only},
    };

    /// A run with two steps, and reads at three versions, one after the other.
    fn legal() -> Evidence {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        scene.get(&run, false);
        scene.task(&run, "a");
        scene.get(&run, false);
        scene.get(&run, true);
        scene.succeed(&run);
        scene.get(&run, false);
        scene.evidence()
    }

    fn reads(evidence: &mut Evidence) -> Vec<&mut Operation> {
        evidence.operations.iter_mut().filter(|operation| matches!(operation.call, Call::Get { .. })).collect()
    }

    fn answer(operation: &mut Operation) -> &mut Answer {
        match &mut operation.ending {
            Some(Ending::Ok(answer)) => answer,
            _ => panic!("not done"),
        }
    }

    #[test]
    fn reads_that_rise_are_legal() {
        assert_only(&legal(), &[]);
        // Reads are also judged without sequences, by their status.
        let mut evidence = legal();
        for operation in reads(&mut evidence) {
            answer(operation).sequence = 0;
        }
        assert_only(&evidence, &[]);
    }

    #[test]
    fn a_read_that_goes_back_is_found_unless_it_asked_for_a_stale_answer() {
        for (position, stale) in [(3, false), (2, true)] {
            let mut evidence = legal();
            let mut reads = reads(&mut evidence);
            let before = answer(reads[0]).clone();
            *answer(reads[position]) = before;
            assert_only(&evidence, if stale { &[] } else { &["I10"] });
        }
    }

    #[test]
    fn a_read_may_go_back_only_by_its_staleness() {
        for (max_staleness_ms, expected) in [(3_000, &[][..]), (1_000, &["I10"])] {
            let mut evidence = legal();
            let mut reads = reads(&mut evidence);
            *answer(reads[3]) = answer(reads[0]).clone();
            reads[3].call = Call::GetRecent { run_id: "r".to_owned(), max_staleness_ms };
            reads[3].invoked_us += 2_000_000;
            reads[3].ended_us = reads[3].ended_us.map(|ended| ended + 2_000_000);
            assert_only(&evidence, expected);
        }
    }

    #[test]
    fn a_status_that_never_was_or_was_over_is_found() {
        let mut evidence = legal();
        answer(reads(&mut evidence)[1]).status = "RUN_STATUS_CANCELLED".to_owned();
        assert_only(&evidence, &["I10"]);
        let mut evidence = legal();
        let mut all = reads(&mut evidence);
        answer(all[3]).sequence = 0;
        let mut after = all[3].clone();
        after.id = 99;
        after.invoked_us += 1_000_000;
        after.ended_us = after.ended_us.map(|ended| ended + 1_000_000);
        answer(&mut after).status = "RUN_STATUS_RUNNING".to_owned();
        evidence.operations.push(after);
        assert_only(&evidence, &["I10"]);
        let mut evidence = legal();
        answer(reads(&mut evidence)[3]).sequence += 1;
        assert_only(&evidence, &["I10"]);
    }

    #[test]
    fn a_read_that_overlaps_the_one_that_knew_more_is_legal() {
        let mut evidence = legal();
        let mut all = reads(&mut evidence);
        let (early, late) = (all[0].invoked_us, answer(all[0]).clone());
        // The second read is invoked before any client was told of the second version.
        all[1].invoked_us = early;
        *answer(all[1]) = late;
        assert_only(&evidence, &[]);
    }

    #[test]
    fn a_run_that_is_not_found_after_its_start_is_found() {
        let mut evidence = legal();
        reads(&mut evidence)[1].ending = Some(Ending::Fail { reason: "RUN_NOT_FOUND".to_owned() });
        assert_only(&evidence, &["I10"]);
    }
}
