//! I18: the experiment tested what it promised to test.
//!
//! - The counts meet the demands in `expects` of the setup. [`crate::coverage`] lists the names, [`crate::demand`]
//!   their prefixes. A limit that is not kept is a violation, because it breaks a promise of the cluster.
//!   A fault that hit no work does not count.
//! - The test runner reported no error, such as a failed action or an interruption.
//! - At least one operation succeeded.
//!
//! If any of these does not hold, the verdict on the experiment is unknown or, with a violation
//! elsewhere, violated; it is never valid.
//!
//! Sources: all evidence. Limits: installed snapshots and membership changes are only counted as
//! the faults report them.

use crate::{
    demand::{Bound, Demand},
    findings::{Findings, Invariant},
    joined::Joined,
    verdict::Counterexample,
};

pub(crate) const INVARIANT: Invariant = Invariant { id: "I18", title: "the experiment tested what it promised", check };

fn check(joined: &Joined<'_>, findings: &mut Findings) {
    demands(joined, findings);
    if joined.coverage().get("operations.ok") == 0 {
        findings.unknown("nothing was done: no call ended ok");
    }
}

/// The rules that need no calls of clients.
pub(crate) fn demands(joined: &Joined<'_>, findings: &mut Findings) {
    let coverage = joined.coverage();
    for error in &joined.evidence.harness_errors {
        findings.unknown(error);
    }
    findings.look();
    // `expects` for an invariant, such as `I7`, is checked with that invariant.
    let setup = &joined.evidence.setup;
    for (text, wanted) in setup.expects.iter().filter(|(name, _)| !crate::is_invariant(name)) {
        let demand = Demand::of(text, setup.release_build);
        if !demand.counts {
            continue;
        }
        let name = demand.name;
        let limit = match demand.bound {
            Bound::AtMost => "at most",
            Bound::AtLeast => "at least",
            Bound::Needed => {
                findings.look();
                let counted = coverage.get(name);
                if counted < *wanted {
                    let idle = coverage.find(&format!("{name}.idle")).map(|idle| format!(", and {idle} that hit no work"));
                    findings.unknown(format!("{name}: {counted} of {wanted} that the experiment promised{}", idle.unwrap_or_default()));
                }
                continue;
            }
        };
        match coverage.find(name) {
            Some(counted) => findings.expect(demand.is_met(counted, *wanted), || {
                Counterexample::new("", format!("{name}: {counted}, and it must be {limit} {wanted}"))
            }),
            None => findings.unknown(format!("{name}: it was not measured, and must be {limit} {wanted}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        judge,
        record::{Call, Ending, Evidence, Figure},
        testing::{Scene, result},
        verdict::Verdict,
    };

    fn legal() -> Evidence {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        scene.task(&run, "a");
        scene.leader_fault("kill", "node-1", 1_000);
        scene.lease(&run, "b");
        scene.leader_fault("kill", "node-2", 1_000);
        scene.finish(&run, "b");
        scene.succeed(&run);
        scene.evidence()
    }

    #[test]
    fn a_promise_that_is_kept_is_valid_and_one_that_is_not_is_unknown() {
        let mut evidence = legal();
        assert_eq!(judge(&evidence).verdict, Verdict::Valid);
        for (name, count) in
            [("kill", 2), ("faults.kill.on_leader", 2), ("leader_changes_with_open_leases", 1), ("I4", 2), ("operations.start.ok", 1)]
        {
            evidence.setup.expects.insert(name.to_owned(), count);
            assert_eq!(judge(&evidence).verdict, Verdict::Valid, "{name}");
            let mut more = evidence.clone();
            more.setup.expects.insert(name.to_owned(), 1_000);
            assert_eq!(judge(&more).verdict, Verdict::Unknown, "{name}");
        }
    }

    #[test]
    fn a_fault_that_hit_no_work_does_not_count() {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        scene.leader_fault("kill", "node-1", 1_000);
        scene.pass(2_000);
        scene.lease(&run, "a");
        scene.fault("worker-kill", "worker-2", 1_000);
        scene.fault("worker-cut", "worker-1", 1_000);
        scene.finish(&run, "a");
        scene.succeed(&run);
        let mut evidence = scene.evidence();
        let coverage = judge(&evidence).coverage;
        assert_eq!(["kill", "worker-kill", "worker-cut", "faults", "faults.idle"].map(|name| coverage.get(name)), [0, 0, 1, 1, 2]);
        evidence.setup.expects.insert("kill".to_owned(), 1);
        assert_eq!(result(&evidence, "I18").reason, "kill: 0 of 1 that the experiment promised, and 1 that hit no work");
    }

    #[test]
    fn a_limit_that_is_not_kept_is_violated() {
        let judged = |name: &str, wanted: u64, release_build: bool| {
            let mut evidence = legal();
            let figure = |value| Figure { name: "kill.gap_ms".to_owned(), value, at_us: 0 };
            evidence.figures = vec![figure(80), figure(120), figure(90)];
            evidence.setup.release_build = release_build;
            evidence.setup.expects.insert(name.to_owned(), wanted);
            judge(&evidence).verdict
        };
        assert_eq!([2, 1].map(|wanted| judged("max.kill", wanted, false)), [Verdict::Valid, Verdict::Violated]);
        assert_eq!([2, 3].map(|wanted| judged("min.kill", wanted, false)), [Verdict::Valid, Verdict::Violated]);
        assert_eq!([120, 119].map(|wanted| judged("release.max.kill.gap_ms", wanted, true)), [Verdict::Valid, Verdict::Violated]);
        assert_eq!(judged("release.max.kill.gap_ms", 1, false), Verdict::Valid, "a debug build is slow");
        assert_eq!(judged("max.kill.nothing", 1, false), Verdict::Unknown, "nobody has measured it");
    }

    #[test]
    fn figures_without_a_fault_are_judged_by_their_own_names() {
        let judged = |name: &str, wanted: u64| {
            let mut evidence = legal();
            let figure = |name: &str, value| Figure { name: name.to_owned(), value, at_us: 0 };
            evidence.figures = vec![figure("home.no", 0), figure("home.no", 1), figure("b.step_rate_percent", 95)];
            evidence.figures.push(figure("b.step_rate_percent", 89));
            evidence.setup.expects.insert(name.to_owned(), wanted);
            judge(&evidence).verdict
        };
        assert_eq!([1, 0].map(|wanted| judged("max.home.no", wanted)), [Verdict::Valid, Verdict::Violated], "one answer was no");
        assert_eq!([89, 90].map(|wanted| judged("min.b.step_rate_percent", wanted)), [Verdict::Valid, Verdict::Violated]);
        assert_eq!(judged("max.faults.home.no", 0), Verdict::Unknown);
    }

    #[test]
    fn a_refused_call_has_failed_unless_its_run_has_gone_on() {
        let failed = |call: Call, ending: Option<Ending>| {
            let mut evidence = legal();
            let mut operation = evidence.operations[0].clone();
            (operation.id, operation.call, operation.ending) = (99, call, ending);
            evidence.operations.push(operation);
            judge(&evidence).coverage.get("failed_calls")
        };
        let get = || Call::Get { run_id: "r".to_owned(), stale: false };
        let cancel = || Call::Cancel { run_id: "r".to_owned() };
        let late = Call::Complete { run_uid: "u".to_owned(), step: "a".to_owned(), attempt: 1, token: 1, repeated: false, late: true };
        let refused = |reason: &str| Some(Ending::Fail { reason: reason.to_owned() });
        assert_eq!(failed(get(), refused("RUN_NOT_FOUND")), 1);
        assert_eq!(failed(cancel(), refused("RUN_ENDED")), 0);
        assert_eq!(failed(cancel(), refused("OVERLOADED")), 1);
        assert_eq!(failed(cancel(), Some(Ending::Info { what: "no answer in time".to_owned() })), 1);
        assert_eq!(failed(cancel(), None), 1);
        assert_eq!(failed(late, refused("STALE_LEASE")), 0, "the worker was to be refused");
    }

    #[test]
    fn a_promise_of_what_nobody_counts_and_a_fault_of_the_runner_are_unknown() {
        let mut evidence = legal();
        evidence.setup.expects.insert("earthquakes".to_owned(), 1);
        assert!(result(&evidence, "I18").reason.contains("earthquakes: 0 of 1"));
        let mut evidence = legal();
        evidence.harness_errors.push("a probe did not start".to_owned());
        assert_eq!(judge(&evidence).verdict, Verdict::Unknown);
        assert_eq!(judge(&Evidence::default()).verdict, Verdict::Unknown, "nothing was done");
    }

    #[test]
    fn a_violation_beats_an_unknown() {
        let mut evidence = legal();
        evidence.harness_errors.push("a probe did not start".to_owned());
        evidence.replicas[1].digest = "other".to_owned();
        assert_eq!(judge(&evidence).verdict, Verdict::Violated);
    }
}
