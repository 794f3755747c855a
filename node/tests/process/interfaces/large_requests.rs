//! Tests that a node refuses requests that would take all its memory or stack, and goes on serving.

use quorus_proto::v1;
use serde_json::{Map, Value, json};

use crate::harness::*;

fn workflow(spec: &Value) -> String {
    json!({"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": "w"}, "spec": spec}).to_string()
}

fn with_references(count: usize) -> String {
    let mut parts: Map<_, _> = (0..count).map(|at| (format!("d{at}"), json!({"$ref": format!("#/$defs/d{}", at + 1)}))).collect();
    parts.insert(format!("d{count}"), json!({}));
    workflow(&json!({"input_schema": {"$ref": "#/$defs/d0", "$defs": parts}, "steps": [{"id": "a", "set": 1}]}))
}

#[tokio::test(flavor = "multi_thread")]
async fn definitions_that_grow_are_refused_while_a_run_is_served() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let refusal = async |definition| {
        let request = v1::ApplyWorkflowRequest { definition: Some(definition), ..Default::default() };
        client.apply_workflow(request).await.map(drop).unwrap_err().to_string()
    };
    let source = |text| v1::apply_workflow_request::Definition::Source(v1::Source { text, ..Default::default() });
    let uses = |level: u32| (0..10).map(|at| json!({"id": format!("s{at}"), "use": format!("t{}", level + 1)})).collect::<Vec<_>>();
    let mut templates: Map<_, _> = (0..12).map(|level| (format!("t{level}"), json!({"steps": uses(level)}))).collect();
    templates.insert("t12".to_owned(), json!({"steps": [{"id": "z", "set": 1}]}));
    let nested = workflow(&json!({"templates": templates, "steps": [{"id": "a", "use": "t0"}]}));

    let served = async {
        // This is the deepest schema that is accepted.
        let revision = apply(&client, &with_references(198)).await;
        start(&client, "w", "beside", revision).await;
        end(&client, "beside").await.status()
    };
    let (refusals, status) = tokio::join!(futures::future::join_all((0..4).map(|_| refusal(source(nested.clone())))), served);
    assert!(refusals.iter().all(|why| why.contains("more than 10000 steps")), "{refusals:?}");
    assert_eq!(status, v1::RunStatus::Succeeded);

    let why = refusal(source(with_references(5_000))).await;
    assert!(why.contains("nested more than 200 deep"), "{why}");
    let definitions = vec![v1::AnyDefinition::default(); 200_001];
    let request = v1::PlanDefinitionsRequest { commit: Some(v1::Commit { definitions, ..Default::default() }), ..Default::default() };
    let why = client.plan_definitions(request).await.unwrap_err().to_string();
    assert!(why.contains("more than 200000 steps"), "{why}");
}
