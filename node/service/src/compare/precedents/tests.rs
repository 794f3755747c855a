//! Precedents among made-up runs.

use quorus_node_request::wire::to_proto;

use super::*;

const NOW: Timestamp = Timestamp(10 * 60 * 60 * 1000);

fn minutes_ago(minutes: u64) -> Option<prost_types::Timestamp> {
    Some(to_proto::time(NOW.minus(Millis(minutes * 60_000))))
}

/// A run that started this many minutes ago, and has these repairs of `push` after a failure `Down`.
fn run(minutes: u64, status: RunStatus, repairs: &[(&str, &str)]) -> v1::Run {
    let repair = |(repair, step): &(&str, &str)| v1::RunRepair {
        repair: (*repair).to_owned(),
        step: (*step).to_owned(),
        failure_type: "Down".to_owned(),
        failed_step: "push".to_owned(),
        time: minutes_ago(minutes),
        ..v1::RunRepair::default()
    };
    let has_failed = matches!(status, RunStatus::Failed | RunStatus::NeedsAttention);
    v1::Run {
        namespace: "shop".to_owned(),
        run_id: format!("r{minutes}"),
        run_uid: format!("{minutes}"),
        status: status.into(),
        started_at: minutes_ago(minutes),
        ended_at: minutes_ago(minutes).filter(|_| matches!(status, RunStatus::Succeeded | RunStatus::Failed)),
        failure: has_failed.then(|| failure("Down", &format!("hosts[{minutes}].push"))),
        repairs: repairs.iter().map(repair).collect(),
        ..v1::Run::default()
    }
}

fn failure(kind: &str, step: &str) -> v1::Failure {
    v1::Failure { r#type: kind.to_owned(), message: format!("step {step} failed: no route"), ..v1::Failure::default() }
}

fn precedents(run: &v1::Run, others: &[v1::Run], can_migrate: bool) -> v1::Precedents {
    let failure = run.failure.as_ref().unwrap();
    find(run, &FailureKey::new(&failure.r#type, &failure.message), others, can_migrate, NOW)
}

fn told(precedents: &v1::Precedents) -> Vec<String> {
    let line = |r: &v1::Remedy| format!("{} {}/{} {}: {}", r.repair, r.helped, r.tried, r.last_run_id, r.command);
    precedents.remedies.iter().map(line).collect()
}

#[test]
fn only_the_same_step_with_the_same_type_of_failure_is_a_precedent() {
    let own = run(0, RunStatus::Failed, &[]);
    let other = |kind, step| v1::Run { failure: Some(failure(kind, step)), ..run(1, RunStatus::Failed, &[]) };
    let others = [
        own.clone(),
        other("Down", "pull"),
        other("Denied", "push"),
        run(5, RunStatus::NeedsAttention, &[]),
        run(90, RunStatus::Succeeded, &[("retry", "")]),
    ];
    let found = precedents(&own, &others, false);
    assert_eq!((found.other_runs, found.started_in_last_hour, found.newest_run_id.as_str()), (2, 1, "r5"));
    assert_eq!(told(&found), ["retry 1/1 r90: quorus runs retry r0 -n shop"]);

    let unheard_of = precedents(&other("Full", "push"), &others, false);
    assert_eq!((unheard_of.other_runs, unheard_of.remedies.len()), (0, 0));
}

#[test]
fn a_repair_helped_if_the_failure_did_not_return_and_the_run_succeeded() {
    let own = run(0, RunStatus::NeedsAttention, &[("retry", "")]);
    let others = [
        run(1, RunStatus::Running, &[("retry", "")]),
        run(2, RunStatus::Failed, &[("retry", ""), ("compensate", "")]),
        run(3, RunStatus::Succeeded, &[("retry", ""), ("skip", "hosts[3].push")]),
        run(4, RunStatus::Succeeded, &[("retry", "")]),
        run(5, RunStatus::Succeeded, &[("skip", "hosts[5].push")]),
        run(6, RunStatus::Failed, &[("restart", "build")]),
    ];
    let expected =
        ["skip 2/2 r3: quorus runs skip r0 -n shop 'hosts[0].push'", "retry 1/4 r4: quorus runs retry r0 -n shop", "restart 0/1 r6: "];
    assert_eq!(told(&precedents(&own, &others, false)), expected);
    let ended = precedents(&run(0, RunStatus::Failed, &[]), &others, false);
    assert_eq!(told(&ended)[0], "skip 2/2 r3: ", "a step of a run that has ended can't be skipped");
}

#[test]
fn a_retry_after_a_migration_is_a_remedy_of_its_own() {
    let own = run(0, RunStatus::Failed, &[]);
    let others = [run(1, RunStatus::Succeeded, &[("retry", ""), ("migrate", ""), ("retry", "")])];
    let expected = ["retry 1/1 r1: quorus runs migrate r0 -n shop && quorus runs retry r0 -n shop", "retry 0/1 r1: "];
    assert_eq!(told(&precedents(&own, &others, true)), expected);
    assert_eq!(told(&precedents(&own, &others, false))[0], "retry 1/1 r1: ", "the run has the latest version");
}

#[test]
fn a_retry_is_no_remedy_against_a_policy() {
    let own = v1::Run { failure: Some(failure(failure_type::POLICY_DENIED, "push")), ..run(0, RunStatus::Failed, &[]) };
    let mut overridden = run(5, RunStatus::Succeeded, &[("retry", "")]);
    overridden.repairs[0].failure_type = failure_type::POLICY_DENIED.to_owned();
    let found = precedents(&own, &[overridden], false);
    assert_eq!((found.other_runs, found.remedies.len()), (1, 0));
}
