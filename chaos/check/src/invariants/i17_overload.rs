//! I17: the cluster refuses overload and recovers from it.
//!
//! For every fault of overload, in force from `t` to `u`:
//! - every start that was definitely refused between `t` and `u + `[`RECOVERY_US`] was refused
//!   because the cluster was at capacity, because its run exists already, or because a
//!   fault has filled a disk at about that time;
//! - no read is refused because the cluster is at capacity;
//! - after `u + `[`RECOVERY_US`] no start is refused because the cluster is at capacity, unless
//!   enough changes to fill one node have collected during a fault of nodes. If there are starts
//!   while no other fault is in force, nor was shortly before, at least one succeeded;
//! - if the setup says that `b` starts may be in progress at once: of the starts that succeeded and
//!   were sent only once, never more than [`BOUND_TIMES`]` * b` were in progress. The factor is
//!   needed because a client waits for a start longer than a node processes it. Starts that were
//!   sent again are not counted, since they waited at the client between two tries.
//!
//! Sources: operations, faults, setup. Limits: a fault is an overload if its kind contains
//! `overload`, `burst` or `flood`. I1 and I6 check that accepted runs continue. Without a start
//! after the recovery, the recovery is not judged; `expects` in the setup can demand one. If the
//! setup names no `b`, the last rule is not judged.

use crate::{
    causes,
    findings::{Findings, Invariant},
    joined::Joined,
    record::{Call, Operation},
    testimony::{self, signed},
    verdict::Counterexample,
};

pub(crate) const INVARIANT: Invariant = Invariant { id: "I17", title: "overload is refused, and recovered from", check };

/// How long a cluster may take to recover after the load has dropped.
const RECOVERY_US: i64 = 15_000_000;

/// How many times the configured number of concurrent starts may be in progress from the clients'
/// point of view.
const BOUND_TIMES: u64 = 6;

/// Words in the reasons of refusals because the cluster was at capacity.
const NO_ROOM: [&str; 6] = ["RESOURCE_EXHAUSTED", "EXHAUSTED", "OVERLOAD", "BUSY", "NO_ROOM", "TOO_MANY"];

/// Words in the reasons of refusals that are unrelated to load.
const OTHER: [&str; 4] = ["EXISTS", "CONFLICT", "PURGED", "NO_LEADER"];

fn check(joined: &Joined<'_>, findings: &mut Findings) {
    let loads: Vec<_> =
        joined.windows.iter().filter(|window| ["overload", "burst", "flood"].iter().any(|word| window.fault.kind.contains(word))).collect();
    if loads.is_empty() {
        return findings.not_applicable("there was no overload");
    }
    let says = |operation: &Operation, words: &[&str]| {
        let reason = operation.refusal().unwrap_or_default().to_ascii_uppercase();
        words.iter().any(|word| reason.contains(word))
    };
    let until = loads.iter().map(|window| window.to_us.saturating_add(RECOVERY_US)).max().unwrap_or(i64::MAX);
    for operation in joined.evidence.operations.iter().filter(|operation| operation.refusal().is_some()) {
        let (is_start, is_read) = (matches!(operation.call, Call::Start { .. }), matches!(operation.call, Call::Get { .. }));
        let at = signed(operation.invoked_us);
        let load = loads.iter().find(|window| window.from_us <= at && at <= window.to_us.saturating_add(RECOVERY_US));
        let mut full_disks = joined.windows.iter().filter(|window| window.fault.kind == "disk-full");
        let is_of_disk = says(operation, &["DISK_FULL"])
            && full_disks.any(|window| window.from_us - RECOVERY_US <= at && at <= window.to_us.saturating_add(RECOVERY_US));
        let summary = match load {
            Some(_) if is_start && !says(operation, &NO_ROOM) && !says(operation, &OTHER) => {
                "a start was refused under load for another reason than missing capacity"
            }
            Some(_) if is_read && says(operation, &NO_ROOM) => "a read was refused for missing capacity",
            None if is_start && at > until && says(operation, &NO_ROOM) => {
                "a start was refused for missing capacity long after the load had dropped"
            }
            _ => "",
        };
        let is_crowded = || load.is_none() && was_at_capacity(joined, operation);
        let cause = || is_of_disk.then_some("a disk was full").or_else(|| is_crowded().then_some("changes collected during a fault"));
        findings.expect_or_excuse(summary.is_empty(), cause, || {
            Counterexample::new(operation.call.run(), summary)
                .with(testimony::operation(operation))
                .with(loads.iter().map(|window| testimony::fault(window.fault)))
        });
    }
    let is_calm = |operation: &Operation| {
        let (from, to) = (signed(operation.invoked_us), operation.acked_us());
        !joined.windows.iter().any(|window| window.from_us <= to && from <= window.to_us.saturating_add(RECOVERY_US))
    };
    let after: Vec<_> = joined
        .starts()
        .map(|start| start.operation)
        .filter(|operation| signed(operation.invoked_us) > until && operation.ending.is_some() && is_calm(operation))
        .collect();
    if !after.is_empty() {
        findings.expect(after.iter().any(|operation| operation.answer().is_some()), || {
            Counterexample::new("", "no start was done after the load had dropped")
                .with(after.iter().take(3).flat_map(|operation| testimony::operation(operation)))
        });
    }
    bounded(joined, findings);
}

/// True if nodes had a fault, and other changes may have filled the node that refused. Clients don't learn which node has a
/// change or refuses it, so the changes of all nodes count. Refused starts don't, so a cluster that refuses all has no excuse.
fn was_at_capacity(joined: &Joined<'_>, refused: &Operation) -> bool {
    let (room, from_us, to_us) = (joined.evidence.setup.changes_at_one_node, signed(refused.invoked_us), refused.acked_us());
    let others = joined.evidence.operations.iter().filter(|other| {
        let is_change = !matches!(other.call, Call::Get { .. } | Call::GetRecent { .. } | Call::Complete { .. });
        is_change && other.may_have_been_done() && signed(other.invoked_us) <= to_us && from_us <= other.acked_us()
    });
    room > 0 && causes::nodes_were_hit(joined, from_us, to_us) && most_at_once(&others.collect::<Vec<_>>()).0 >= room
}

fn bounded(joined: &Joined<'_>, findings: &mut Findings) {
    let bound = joined.evidence.setup.starts_at_once;
    if bound == 0 {
        return;
    }
    let was_sent_once = |operation: &&Operation| matches!(operation.call, Call::Start { retried: false, .. });
    let done: Vec<&Operation> =
        joined.starts().map(|start| start.operation).filter(was_sent_once).filter(|operation| operation.answer().is_some()).collect();
    let (most, last) = most_at_once(&done);
    findings.expect(most <= bound.saturating_mul(BOUND_TIMES), || {
        let summary = format!("{most} starts were under way at once and done, where there is room for {bound}");
        Counterexample::new("", summary).with(last.into_iter().flat_map(testimony::operation))
    });
}

/// The largest number of the operations that were in progress at once, and the one whose invocation reached it.
fn most_at_once<'e>(operations: &[&'e Operation]) -> (u64, Option<&'e Operation>) {
    // At the same time, ends sort before invocations: a start that was just answered is no longer
    // in progress.
    let mut moments: Vec<(i64, bool, usize)> = Vec::new();
    for (position, operation) in operations.iter().enumerate() {
        moments.extend([(signed(operation.invoked_us), true, position), (operation.acked_us(), false, position)]);
    }
    moments.sort_unstable();
    let (mut under_way, mut most, mut last) = (0_u64, 0, None);
    for (_, begins, position) in moments {
        under_way = if begins { under_way + 1 } else { under_way.saturating_sub(1) };
        if under_way > most {
            (most, last) = (under_way, operations.get(position).copied());
        }
    }
    (most, last)
}

#[cfg(test)]
mod tests {
    use crate::{
        record::{Call, Ending, Evidence},
        testing::{Scene, assert_only, result},
        verdict::Verdict,
    };

    /// A start that is refused with `reason` during an overload, and another one `later_ms` later,
    /// which is refused with `later` if that is given.
    fn with(reason: &str, later_ms: u64, later: Option<&str>) -> Evidence {
        let mut scene = Scene::new();
        scene.fault("overload", "node-1", 5_000);
        scene.refused("r", reason);
        scene.pass(later_ms);
        match later {
            Some(reason) => scene.refused("later", reason),
            None => {
                let run = scene.start("later", "w");
                scene.succeed(&run);
            }
        }
        scene.evidence()
    }

    #[test]
    fn refusals_for_want_of_room_and_a_recovery_are_legal() {
        assert_only(&with("RESOURCE_EXHAUSTED", 60_000, None), &[]);
        assert_eq!(result(&with("RESOURCE_EXHAUSTED", 60_000, None), "I17").verdict, Verdict::Valid);
        assert_only(&with("RUN_EXISTS", 60_000, None), &[]);
        assert_only(&with("RESOURCE_EXHAUSTED", 1_000, Some("RESOURCE_EXHAUSTED")), &[]);
    }

    #[test]
    fn a_refusal_for_another_reason_is_found() {
        assert_only(&with("INTERNAL", 60_000, None), &["I17"]);
    }

    #[test]
    fn a_cluster_that_does_not_recover_is_found() {
        assert_only(&with("RESOURCE_EXHAUSTED", 60_000, Some("RESOURCE_EXHAUSTED")), &["I17"]);
        assert_only(&with("RESOURCE_EXHAUSTED", 60_000, Some("INTERNAL")), &["I17"]);
    }

    /// The verdict on a refusal long after an overload, during a fault of this kind, while two other starts are in progress. One
    /// node has room for two changes, and the cluster for six.
    fn late(fault: &str, change: impl Fn(&mut Evidence)) -> Verdict {
        let mut scene = Scene::new();
        scene.fault("overload", "node-1", 5_000);
        scene.pass(60_000);
        scene.fault(fault, "node-2", 5_000);
        scene.refused("late", "OVERLOADED");
        for run_id in ["a", "b", "c"] {
            scene.pass(10);
            let run = scene.start(run_id, "w");
            scene.succeed(&run);
        }
        let mut evidence = scene.evidence();
        (evidence.setup.starts_at_once, evidence.setup.changes_at_one_node) = (6, 2);
        let [refused, a, b, ..] = &mut evidence.operations[..] else { panic!() };
        (a.invoked_us, b.invoked_us) = (refused.invoked_us, refused.invoked_us);
        change(&mut evidence);
        result(&evidence, "I17").verdict
    }

    #[test]
    fn a_late_refusal_is_excused_if_changes_of_any_kind_may_have_filled_one_node() {
        assert_eq!(late("isolate", |_| ()), Verdict::Valid);
        assert_eq!(late("isolate", |evidence| evidence.operations[1].call = Call::Cancel { run_id: "a".to_owned() }), Verdict::Valid);
        let unanswered = || Some(Ending::Info { what: "silence".to_owned() });
        assert_eq!(late("isolate", |evidence| evidence.operations[1].ending = unanswered()), Verdict::Valid);
    }

    #[test]
    fn a_late_refusal_is_found_without_a_fault_of_nodes() {
        assert_eq!(late("clock-offset", |_| ()), Verdict::Violated);
    }

    #[test]
    fn a_late_refusal_is_found_with_too_few_changes_at_once() {
        let changes: [fn(&mut Evidence); 5] = [
            |evidence| evidence.setup.changes_at_one_node = 3,
            |evidence| evidence.setup.changes_at_one_node = 0,
            |evidence| evidence.operations[1].call = Call::Get { run_id: "a".to_owned(), stale: false },
            |evidence| evidence.operations[1].ending = Some(Ending::Fail { reason: "OVERLOADED".to_owned() }),
            // The refusal takes long, and the others follow each other.
            |evidence| {
                let [refused, a, b, ..] = &mut evidence.operations[..] else { panic!() };
                (refused.ended_us, b.invoked_us) = (b.ended_us, a.ended_us.unwrap());
            },
        ];
        assert_eq!(changes.map(|change| late("isolate", change)), [Verdict::Violated; 5]);
    }

    #[test]
    fn starts_that_are_all_done_where_there_is_room_for_few_are_found() {
        let crowd = |count: usize| {
            let mut scene = Scene::new();
            scene.fault("overload", "node-1", 5_000);
            for number in 0..count {
                let run = scene.start(&format!("r{number}"), "w");
                scene.succeed(&run);
            }
            let mut evidence = scene.evidence();
            evidence.setup.starts_at_once = 2;
            let last = evidence.operations.iter().filter_map(|operation| operation.ended_us).max();
            for operation in &mut evidence.operations {
                operation.ended_us = last;
            }
            evidence
        };
        assert_only(&crowd(12), &[]);
        assert_only(&crowd(13), &["I17"]);
        let mut patient = crowd(13);
        if let Call::Start { retried, .. } = &mut patient.operations[0].call {
            *retried = true;
        }
        assert_only(&patient, &[]);
        let mut unknown = crowd(13);
        unknown.setup.starts_at_once = 0;
        assert_only(&unknown, &[]);
    }

    #[test]
    fn a_read_that_is_refused_for_want_of_room_is_found() {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        scene.fault("overload", "node-1", 5_000);
        scene.get(&run, false);
        scene.succeed(&run);
        let mut evidence = scene.evidence();
        evidence.operations[1].ending = Some(Ending::Fail { reason: "RESOURCE_EXHAUSTED".to_owned() });
        assert_only(&evidence, &["I17"]);
    }
}
