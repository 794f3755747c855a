//! Tests the scenarios that only call services. Each has a run with `stub.yaml` and one with
//! `bad.stub.yaml`. The tests check how the runs end, and every change that the stubs received.

use std::fs;

use quorus_proto::v1::{CompensationState, RunStatus};
use serde_json::{Value, json};

use crate::examples::scenarios::{STUB, Scenario, examples, failure_of, listed, node, output_of, prometheus, rests};

/// The scenarios that `commands.rs` and `incidents.rs` test.
const TESTED_ELSEWHERE: [&str; 5] = ["release", "etl-partitions", "spot-training", "incident-remediation", "post-mortem"];

/// The scenarios that need containers or Kubernetes. `make test-deploy` tests them.
const IN_CONTAINERS: [&str; 2] = ["blue-green-kubernetes", "image-fan-out"];

/// How a run is expected to end.
enum End {
    /// It succeeds with this output.
    Output(Value),
    /// It fails with one of these types, and has nothing to undo.
    Failed(&'static str),
    /// It fails with one of these types, and all of its compensations succeed.
    Undone(&'static str),
    NeedsAttention,
}

struct Case {
    example: &'static str,
    /// Values that replace those in `input.json`. A run that fails has its own concurrency key, because all run at the same time.
    input: Value,
    end: End,
    changes: &'static [&'static str],
}

const CANARY_IS_PROMOTED: &[&str] = &[
    r#"POST /services/payments/canary {"version":"2.1.0"}"#,
    r#"PUT /services/payments/traffic {"canary":5}"#,
    r#"POST /services/payments/promote {"version":"2.1.0"}"#,
];

const WARMED_UP_AND_DOWN: &[&str] = &[
    r#"PUT /services/shop/replicas {"replicas":4}"#,
    "POST /services/shop/caches/fill",
    r#"PUT /services/shop/replicas {"replicas":6}"#,
    "POST /services/shop/caches/fill",
    r#"PUT /services/shop/replicas {"replicas":8}"#,
    "POST /services/shop/caches/fill",
    r#"PUT /services/shop/replicas {"replicas":2}"#,
];

fn good_cases() -> Vec<Case> {
    vec![
        Case {
            example: "failover",
            input: json!({}),
            end: End::Output(json!({"cluster": "orders-db", "primary": "replica"})),
            changes: &[
                "POST /orders-db/primary/fence",
                "POST /orders-db/replica/promote",
                "POST /orders-db/replica/promote",
                r#"PUT /orders-db/endpoint {"primary":"replica"}"#,
            ],
        },
        Case {
            example: "secret-rotation",
            input: json!({"grace": "1s"}),
            end: End::Output(json!({"version": 8, "revoked": true})),
            changes: &[
                "POST /credentials/orders-db/versions",
                r#"PUT /consumers/orders {"version":8}"#,
                r#"PUT /consumers/reports {"version":8}"#,
                "DELETE /credentials/orders-db/versions/7",
            ],
        },
        Case { example: "autoscale-warmup", input: json!({"lasts": "1s"}), end: End::Output(Value::Null), changes: WARMED_UP_AND_DOWN },
        Case {
            example: "compliance-scan",
            input: json!({}),
            end: End::Output(json!({"scanned": 3, "unreachable": 0, "open": 1})),
            changes: &[
                "POST /findings/F-1/fix",
                r#"POST /tickets {"account":"shop","findings":["F-2"]}"#,
                r#"POST /reports {"status":"succeeded"}"#,
            ],
        },
        // With more clouds, the order of the requests would vary.
        Case {
            example: "multi-cloud",
            input: json!({"others": ["beta"]}),
            end: End::Output(json!({"version": "7", "clouds": 2})),
            changes: &[
                r#"POST /alpha/deployments {"version":"7"}"#,
                r#"POST /beta/deployments {"version":"7"}"#,
                r#"PUT /dns {"version":"7"}"#,
            ],
        },
        Case {
            example: "feature-rollout",
            input: json!({"soak": "1s"}),
            end: End::Output(json!({"feature": "new-basket", "stages": 4})),
            changes: &[
                r#"PUT /features/new-basket {"percent":1}"#,
                r#"PUT /features/new-basket {"percent":10}"#,
                r#"PUT /features/new-basket {"percent":50}"#,
                r#"PUT /features/new-basket {"percent":100}"#,
                "POST /features/new-basket/permanent",
            ],
        },
        Case {
            example: "canary",
            input: json!({}),
            end: End::Output(json!({"service": "payments", "version": "2.1.0"})),
            changes: CANARY_IS_PROMOTED,
        },
        Case {
            example: "blue-green",
            input: json!({"soak": "2s"}),
            end: End::Output(json!({"active": "green", "version": "12"})),
            changes: &[
                r#"POST /ledger/sets/green {"version":"12"}"#,
                r#"POST /ledger/replication {"from":"blue","to":"green"}"#,
                r#"PUT /ledger/active {"set":"green"}"#,
                "DELETE /ledger/sets/blue",
            ],
        },
    ]
}

fn bad_cases() -> Vec<Case> {
    vec![
        // The promotion can't be undone. So the old primary stays fenced, and people are called.
        Case {
            example: "failover",
            input: json!({"cluster": "users-db"}),
            end: End::NeedsAttention,
            changes: &[
                "POST /users-db/primary/fence",
                "POST /users-db/replica/promote",
                r#"PUT /users-db/endpoint {"primary":"replica"}"#,
                r#"PUT /users-db/endpoint {"primary":"replica"}"#,
                r#"PUT /users-db/endpoint {"primary":"replica"}"#,
                r#"POST /pages {"cluster":"users-db","runbook":"failover"}"#,
            ],
        },
        Case {
            example: "secret-rotation",
            input: json!({"credential": "users-db"}),
            end: End::Undone("QuorusHttpStatus"),
            changes: &[
                "POST /credentials/users-db/versions",
                r#"PUT /consumers/orders {"version":8}"#,
                r#"PUT /consumers/reports {"version":8}"#,
                r#"PUT /consumers/reports {"version":7}"#,
                r#"PUT /consumers/orders {"version":7}"#,
                "DELETE /credentials/users-db/versions",
            ],
        },
        Case { example: "autoscale-warmup", input: json!({}), end: End::Undone("QuorusGateFailed"), changes: WARMED_UP_AND_DOWN },
        Case {
            example: "compliance-scan",
            input: json!({}),
            end: End::Failed("NotCompliant"),
            changes: &[
                "POST /findings/F-1/fix",
                r#"POST /tickets {"account":"shop","findings":["F-1","F-2"]}"#,
                r#"POST /reports {"status":"failed"}"#,
            ],
        },
        // A cloud that answers 503 may have made the change, so that change is undone, too.
        Case {
            example: "multi-cloud",
            input: json!({"others": ["gamma"]}),
            end: End::Undone("QuorusHttpStatus"),
            changes: &[
                r#"POST /alpha/deployments {"version":"7"}"#,
                r#"POST /gamma/deployments {"version":"7"}"#,
                r#"POST /gamma/deployments {"version":"7"}"#,
                r#"POST /gamma/deployments {"version":"7"}"#,
                "DELETE /gamma/deployments/7",
                "DELETE /alpha/deployments/7",
            ],
        },
        Case {
            example: "feature-rollout",
            input: json!({"feature": "old-basket", "soak": "10m"}),
            end: End::Undone("QuorusGuardBreached"),
            changes: &[r#"PUT /features/old-basket {"percent":1}"#, r#"PUT /features/old-basket {"percent":0}"#],
        },
        // The comparison and the guard read the same metric, so either of them may fail first.
        Case {
            example: "canary",
            input: json!({"service": "billing"}),
            end: End::Undone("QuorusGateFailed|QuorusGuardBreached"),
            changes: &[
                r#"POST /services/billing/canary {"version":"2.1.0"}"#,
                r#"PUT /services/billing/traffic {"canary":5}"#,
                r#"PUT /services/billing/traffic {"canary":0}"#,
                "DELETE /services/billing/canary",
            ],
        },
        Case {
            example: "blue-green",
            input: json!({"service": "audit", "soak": "10m"}),
            end: End::Undone("QuorusGuardBreached"),
            changes: &[
                r#"POST /audit/sets/green {"version":"12"}"#,
                r#"POST /audit/replication {"from":"blue","to":"green"}"#,
                r#"PUT /audit/active {"set":"green"}"#,
                r#"PUT /audit/active {"set":"blue"}"#,
                "DELETE /audit/replication",
                "DELETE /audit/sets/green",
            ],
        },
    ]
}

#[test]
fn every_scenario_is_tested_on_a_node() {
    let mut listed = listed();
    listed.sort();
    for cases in [good_cases(), bad_cases()] {
        let mut tested: Vec<_> = cases.iter().map(|case| case.example).chain(TESTED_ELSEWHERE).chain(IN_CONTAINERS).collect();
        tested.sort_unstable();
        assert_eq!(tested, listed);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn scenarios_make_their_changes_and_undo_them_after_a_failure() {
    let cluster = node().await;
    let client = cluster.client();
    let mut started = Vec::new();
    for (cases, path, stub) in [(good_cases(), "good", "stub.yaml"), (bad_cases(), "bad", "bad.stub.yaml")] {
        for case in cases {
            let (scenario, id) = (Scenario::apply(&cluster, case.example, Some(stub)), format!("{}-{path}", case.example));
            scenario.start(&cluster, &id, &case.input);
            started.push((case, scenario, id));
        }
    }

    for (case, scenario, id) in &started {
        match &case.end {
            End::Output(output) => assert_eq!(output_of(&rests(&client, id, RunStatus::Succeeded).await), *output, "{id}"),
            End::Failed(types) | End::Undone(types) => {
                let run = rests(&client, id, RunStatus::Failed).await;
                assert!(types.split('|').any(|expected| expected == failure_of(&run)), "{run:#?}");
                assert!(matches!(case.end, End::Failed(_)) || run.compensation() == CompensationState::Completed, "{run:#?}");
            }
            End::NeedsAttention => drop(rests(&client, id, RunStatus::NeedsAttention).await),
        }
        scenario.assert_changes(case.changes).await;
        for request in scenario.requests().await {
            let to_the_vault = request["path"].as_str().unwrap().starts_with("/credentials/");
            assert_eq!(request["headers"]["authorization"].as_str(), to_the_vault.then_some("Bearer token-of-the-vault"), "{request}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs prometheus"]
async fn the_canary_is_promoted_with_a_real_prometheus() {
    let cluster = node().await;
    let canary = Scenario::apply(&cluster, "canary", Some("stub.yaml"));
    let config = fs::read_to_string(examples().join("canary/prometheus.conf")).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let (_prometheus, url) = prometheus(&config.replace(STUB, &canary.address), dir.path()).await;
    canary.start(&cluster, "canary", &json!({"prometheus": url}));
    rests(&cluster.client(), "canary", RunStatus::Succeeded).await;
    canary.assert_changes(CANARY_IS_PROMOTED).await;
}
