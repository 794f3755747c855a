//! Tests of budgets on real nodes. The usage that attempts report counts on whichever node they
//! run. When the budget is used up, no new attempt begins.

use quorus_proto::v1::{self, RunStatus};
use quorus_sdk::{Client, Output, TaskContext};

use crate::{harness::*, workers::flow::until_limit_is_known};

async fn get(client: &Client, run_id: &str) -> Option<v1::Run> {
    client.get_run(v1::GetRunRequest { run_id: run_id.to_owned(), ..Default::default() }).await.ok()
}

/// A worker whose attempts report a usage of four dollars each.
fn costly(cluster: &Cluster, record: &Record) -> Working {
    work(cluster, "w", 4, record, |context: TaskContext| async move {
        context.add_usage("usd", 1.5);
        context.add_usage("usd", 2.5);
        Ok(Output::from(serde_json::json!(1)))
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_without_money_waits_for_more_also_when_its_leader_dies() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client();
    let yaml = chain("train", 4).replace("spec:\n", "spec:\n  budget: {unit: usd, limit: 8}\n");
    let revision = apply(&client, &yaml).await;
    let record = Record::default();
    let _worker = costly(&cluster, &record);
    let shard = start(&client, "train", "r", revision).await.shard;
    let held = || async { get(&client, "r").await.filter(|run| run.budget.as_ref().is_some_and(|budget| budget.exceeded)) };
    let run = eventually("the run is out of budget", held).await;
    assert_eq!((run.status(), run.steps_ended, run.usage["usd"]), (RunStatus::Running, 2, 8.0));
    assert_eq!(run.steps[1].usage["usd"], 4.0);

    let leader = cluster.leader_of(shard).await;
    cluster.kill(leader);
    let resume = |raise_budget, request_id: &str| {
        client.resume_run(v1::ResumeRunRequest { run_id: "r".into(), raise_budget, request_id: request_id.into(), ..Default::default() })
    };
    let refused = resume(0.0, "without").await.unwrap_err();
    assert_eq!(refused.api().map(|error| error.reason.as_str()), Some("BUDGET_EXCEEDED"), "{refused:?}");
    assert_eq!(record.attempts().len(), 2, "nothing began meanwhile");
    resume(8.0, "with").await.unwrap();
    resume(8.0, "with").await.unwrap();
    let ended = end(&client, "r").await;
    assert_eq!((ended.status(), ended.usage["usd"]), (RunStatus::Succeeded, 16.0));
    let budget = ended.budget.unwrap();
    assert_eq!((budget.limit, budget.exceeded), (16.0, false), "raised once");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_budget_of_a_limit_is_for_all_runs_on_all_nodes() {
    let cluster = Cluster::start_three_leaders().await;
    let client = cluster.client();
    let limit = |most| v1::Limit {
        metadata: Some(v1::Metadata { name: "money".into(), ..Default::default() }),
        spec: Some(v1::LimitSpec {
            target: Some(v1::limit_spec::Target::TaskType("work".into())),
            budget: Some(v1::Budget { unit: "usd".into(), limit: most, per: v1::BudgetPer::Month.into(), ..Default::default() }),
            ..Default::default()
        }),
        ..Default::default()
    };
    let put = |most| client.apply_limit(v1::ApplyLimitRequest { limit: Some(limit(most)), ..Default::default() });
    put(20.0).await.unwrap();
    until_limit_is_known(&cluster).await;
    let revision = apply(&client, &chain("paid", 1)).await;
    let record = Record::default();
    let _worker = costly(&cluster, &record);
    let status =
        || async { client.list_limits(v1::ListLimitsRequest { name: "money".into(), usage: false }).await.ok()?.limits.pop()?.uses.pop() };
    // The runs execute one after another, on different shards, until the reported sum reaches the
    // budget.
    for run in 0..5 {
        start(&client, "paid", &format!("r-{run}"), revision).await;
        assert_eq!(end(&client, &format!("r-{run}")).await.status(), RunStatus::Succeeded);
        let used = f64::from(run + 1) * 4.0;
        eventually(&format!("{used} dollars are counted"), || async { status().await.filter(|status| status.used >= used) }).await;
    }
    for run in 5..8 {
        start(&client, "paid", &format!("r-{run}"), revision).await;
    }
    eventually("they wait for the next month", || async { status().await.filter(|status| status.waiting == 3) }).await;
    assert_eq!(record.attempts().len(), 5);

    // A higher budget lets the waiting runs begin, too.
    put(1_000.0).await.unwrap();
    for run in 5..8 {
        assert_eq!(end(&client, &format!("r-{run}")).await.status(), RunStatus::Succeeded);
    }
    eventually("all of it is counted", || async { status().await.filter(|status| status.used == 32.0) }).await;
}

const TRAIN: &str = "
api_version: quorus/v1
kind: Workflow
metadata: {name: train}
spec:
  steps:
    - {id: fit, task: {type: work}, compensate: {task: {type: work}}}
    - {id: go, needs: [fit], signal: {name: go}}
    - {id: tune, needs: [go], task: {type: work}}
  finally:
    - {id: release, task: {type: work}}
";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_tasks_of_a_team_wait_for_its_budget_while_its_compensations_and_other_teams_go_on() {
    let cluster = Cluster::start_with(1, &[]).await;
    let client = cluster.client();
    let limit = "
api_version: quorus/v1
kind: Limit
metadata: {name: teams}
spec: {match: \"run.labels.team != 'free'\", key: '${run.labels.team}', budget: {unit: usd, limit: 4, per: month}}
";
    let limit = Some(quorus_language::read_resource::<v1::Limit>(limit, "teams.yaml", "Limit").unwrap());
    client.apply_limit(v1::ApplyLimitRequest { limit, ..Default::default() }).await.unwrap();
    apply(&client, &chain("short", 1)).await;
    let min_revision = apply(&client, TRAIN).await;
    let record = Record::default();
    let _worker = costly(&cluster, &record);
    let start_for = |team: &str, workflow: &str, run_id: &str| {
        let labels = [("team".to_owned(), team.to_owned())].into();
        client.start_run(v1::StartRunRequest {
            workflow: workflow.into(),
            run_id: run_id.into(),
            labels,
            min_revision,
            ..Default::default()
        })
    };
    let uses =
        || async { Some(client.list_limits(v1::ListLimitsRequest { name: "teams".into(), usage: false }).await.ok()?.limits.pop()?.uses) };
    let of_a = || async { uses().await?.into_iter().find(|used| used.key == "a") };

    start_for("a", "train", "a").await.unwrap();
    eventually("the budget of team a is used up", || async { of_a().await.filter(|used| used.used == 4.0) }).await;
    client.signal_run(v1::SignalRunRequest { run_id: "a".into(), name: "go".into(), ..Default::default() }).await.unwrap();
    eventually("its next task waits", || async { of_a().await.filter(|used| used.waiting == 1) }).await;
    let why = client.explain_run(v1::ExplainRunRequest { run_id: "a".into(), ..Default::default() }).await.unwrap();
    assert!(why.waiting[0].reason.starts_with("the budget of the limit teams of a: 4 of 4 usd are used"), "{:?}", why.waiting);

    for (team, run_id) in [("b", "b"), ("free", "free-1"), ("free", "free-2")] {
        start_for(team, "short", run_id).await.unwrap();
        assert_eq!(end(&client, run_id).await.status(), RunStatus::Succeeded);
    }
    client.cancel_run(v1::CancelRunRequest { run_id: "a".into(), ..Default::default() }).await.unwrap();
    assert_eq!(end(&client, "a").await.status(), RunStatus::Cancelled);
    let executed: Vec<_> = record.attempts().into_iter().filter(|attempt| attempt.run_id == "a").map(|attempt| attempt.step).collect();
    assert_eq!(executed, ["fit", "fit:compensate", "release"]);
    eventually("the compensation and the final step count, too", || async { of_a().await.filter(|used| used.used == 12.0) }).await;
    assert!(uses().await.unwrap().iter().all(|used| used.key != "free"));
}
