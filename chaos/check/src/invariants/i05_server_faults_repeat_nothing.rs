//! I5: faults of servers alone cause no second attempt.
//!
//! Condition: every fault is one of nodes, disks, clocks or links between nodes, and no outage is
//! longer than a lease. Then, for every step `s` that workers execute and every generation `g` of
//! it:
//! - no attempt of `(s, g)` was abandoned because its worker was lost;
//! - `attempts(s, g) <= 1 + attempts of (s, g) that failed, were released, timed out or were
//!   cancelled`;
//! - the ledger has at most one `begin` per attempt.
//!
//! An outage is a period in which some shard may have no leader that workers can reach. It is
//! estimated from the faults, and rather too long than too short. A killed node counts as an outage
//! for the time of an election or, while at least half of the nodes are down, until they are back.
//! Any other fault counts for as long as it is in force. Outages less than [`APART_US`] apart are
//! merged.
//!
//! Sources: faults, histories, ledger. Limits: if the condition does not hold, the invariant is not
//! applicable, and the reason says why. A generation is not judged if one of its attempts went to a
//! worker that misbehaves on purpose, since such a worker is meant to lose its lease.

use std::collections::BTreeSet;

use crate::{
    findings::{Findings, Invariant},
    joined::{Joined, Window},
    record::MISBEHAVING_PREFIX,
    verdict::Counterexample,
};

pub(crate) const INVARIANT: Invariant = Invariant { id: "I5", title: "faults of nodes alone repeat no step", check };

/// How long a shard is assumed to have no leader after a node died.
const ELECTION_US: i64 = 3_000_000;

/// Minimum time between two outages in which workers can renew their leases.
const APART_US: i64 = 1_000_000;

fn check(joined: &Joined<'_>, findings: &mut Findings) {
    if let Some(why) = out_of_scope(joined) {
        return findings.not_applicable(why);
    }
    for run in joined.runs.values() {
        for (step, view) in &run.steps {
            let attempts: Vec<_> = view.attempts.iter().filter(|attempt| !attempt.is_builtin()).collect();
            for generation in attempts.iter().map(|attempt| attempt.generation).collect::<BTreeSet<_>>() {
                let mine: Vec<_> = attempts.iter().filter(|attempt| attempt.generation == generation).collect();
                if mine.iter().any(|attempt| attempt.leased.worker.starts_with(MISBEHAVING_PREFIX)) {
                    continue;
                }
                let explained = |outcome: &str| matches!(outcome, "failed" | "timed_out" | "released" | "suspended" | "cancelled");
                let excuses = mine.iter().filter(|attempt| explained(attempt.outcome())).count();
                let lost = mine.iter().any(|attempt| attempt.outcome() == "abandoned");
                findings.expect(!lost && mine.len() <= 1 + excuses, || {
                    let summary =
                        if lost { "a healthy worker was given up" } else { "the step was granted again without a reported failure" };
                    let from = mine.first().map_or(0, |attempt| joined.clock.at_us(attempt.leased));
                    let to = mine.last().map_or(0, |attempt| joined.clock.at_us(attempt.leased));
                    Counterexample::new(run.name(), summary)
                        .step(*step)
                        .with(
                            mine.iter()
                                .flat_map(|attempt| [Some(attempt.leased), attempt.ended])
                                .flatten()
                                .map(|event| joined.clock.event(event)),
                        )
                        .with(joined.executions(run.uid(), step).iter().flat_map(|execution| execution.testimony()))
                        .with(joined.faults_between(from, to))
                });
            }
        }
    }
    for ((uid, step), executions) in &joined.executed {
        let mut begun = BTreeSet::new();
        for execution in executions.iter().filter(|execution| execution.begin.is_some()) {
            findings.expect(begun.insert((execution.attempt, execution.token)), || {
                let same = executions.iter().filter(|other| (other.attempt, other.token) == (execution.attempt, execution.token));
                let run = joined.runs.get(uid).map_or_else(|| (*uid).to_owned(), |run| run.name());
                Counterexample::new(run, "an attempt was executed twice").step(*step).with(same.flat_map(|execution| execution.testimony()))
            });
        }
    }
}

fn out_of_scope(joined: &Joined<'_>) -> Option<String> {
    if joined.windows.is_empty() {
        return Some("there was no fault".to_owned());
    }
    if let Some(window) = joined.windows.iter().find(|window| !window.fault.of_servers_only()) {
        return Some(format!("there were faults of workers ({} of {})", window.fault.kind, window.fault.targets.join(", ")));
    }
    let longest = outages(joined).into_iter().map(|(from, to)| to.saturating_sub(from)).max().unwrap_or(0);
    (longest >= joined.lease_us()).then(|| {
        let long = if longest > joined.lease_us() * 1000 { "without an end".to_owned() } else { format!("of {} s", longest / 1_000_000) };
        format!("an outage {long} is not shorter than a lease ({} s)", joined.lease_us() / 1_000_000)
    })
}

/// Periods in which a shard may have no leader that workers can reach, merged and sorted.
fn outages(joined: &Joined<'_>) -> Vec<(i64, i64)> {
    let nodes: BTreeSet<u64> = joined.evidence.replicas.iter().map(|replica| replica.node).collect();
    let mut single: Vec<(i64, i64)> = joined
        .windows
        .iter()
        // A node that joins causes no outage, and neither does the storage of a backup.
        .filter(|window| window.fault.kind != "join" && !window.fault.kind.starts_with("storage-"))
        .map(|window| match is_death(window) {
            true => (window.from_us, if is_majority(joined, window, nodes.len()) { window.to_us } else { window.from_us + ELECTION_US }),
            false => (window.from_us, window.to_us),
        })
        .collect();
    single.sort_unstable();
    let mut merged: Vec<(i64, i64)> = Vec::new();
    for (from, to) in single {
        match merged.last_mut() {
            Some(last) if from <= last.1.saturating_add(APART_US) => last.1 = last.1.max(to),
            _ => merged.push((from, to)),
        }
    }
    merged
}

/// True if the fault ends a node's process: its streams close, and workers reconnect to another
/// node at once.
fn is_death(window: &Window<'_>) -> bool {
    let kind = window.fault.kind.as_str();
    let ends = ["kill", "term", "restart", "upgrade", "downgrade", "stop", "wipe", "drain", "leave", "remove", "replace"];
    ends.iter().any(|word| kind.contains(word)) && !kind.contains("pause")
}

/// True if at least half of the nodes were down at some time during the window.
fn is_majority(joined: &Joined<'_>, window: &Window<'_>, nodes: usize) -> bool {
    let at_once = |other: &&Window<'_>| is_death(other) && other.from_us < window.to_us && window.from_us < other.to_us;
    let gone: BTreeSet<&str> = joined.windows.iter().filter(at_once).flat_map(|window| &window.fault.targets).map(String::as_str).collect();
    gone.len() * 2 >= nodes
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::EventType;

    use crate::{
        record::Evidence,
        testing::{Scene, assert_only, result},
        verdict::Verdict,
    };

    fn with(fault: &str, target: &str, lasts_ms: u64, abandon: bool) -> Evidence {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        scene.fault(fault, target, lasts_ms);
        if abandon {
            scene.abandon(&run, "a", 31_000);
        }
        scene.task(&run, "a");
        scene.succeed(&run);
        scene.evidence()
    }

    #[test]
    fn a_step_that_a_dead_node_repeated_is_found() {
        assert_only(&with("kill", "node-1", 60_000, false), &[]);
        assert_only(&with("kill", "node-1", 60_000, true), &["I5"]);
        assert_only(&with("partition", "link-1-2", 10_000, true), &["I5"]);
    }

    #[test]
    fn a_worker_that_misbehaves_on_purpose_is_given_up_as_it_should_be() {
        let mut evidence = with("kill", "node-1", 5_000, true);
        for record in evidence.replicas.iter_mut().flat_map(|replica| &mut replica.runs) {
            for event in record.events.iter_mut().filter(|event| event.r#type() == EventType::StepLeased && event.attempt == 1) {
                event.worker = "misbehaving-forget-4".to_owned();
            }
        }
        assert_eq!(result(&evidence, "I5").violations.len(), 0);
    }

    #[test]
    fn a_begin_twice_is_found() {
        let mut evidence = with("kill", "node-1", 5_000, false);
        let mut again = evidence.ledger.clone();
        for line in &mut again {
            line.mono_us += 60_000_000;
        }
        evidence.ledger.extend(again);
        assert_only(&evidence, &["I5"]);
    }

    #[test]
    fn it_says_why_it_says_nothing() {
        for (fault, target, lasts_ms) in [("worker-pause", "worker-1", 5_000), ("partition", "link-1-2", 31_000)] {
            let evidence = with(fault, target, lasts_ms, true);
            let result = result(&evidence, "I5");
            assert_eq!(result.verdict, Verdict::NotApplicable);
            assert!(!result.reason.is_empty());
        }
    }

    #[test]
    fn two_of_three_nodes_down_are_an_outage() {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        scene.fault("kill", "node-1", 40_000);
        scene.fault("kill", "node-2", 40_000);
        scene.succeed(&run);
        let result = result(&scene.evidence(), "I5");
        assert_eq!(result.verdict, Verdict::NotApplicable, "{}", result.reason);
    }
}
