//! Tests of templates: one run with all steps, copies in workflows, and who may use them.

use serde_json::json;

use super::{User, doc, exec, has, workflow};
use crate::harness::*;

fn greet(word: &str, shared_with: &str) -> String {
    let steps = format!("{{id: say, {}}}", exec(&format!("echo {word} ${{input.name}}")));
    let schema = "{required: [name], properties: {name: {type: string}}}";
    doc(
        "Template",
        "greet",
        &format!("shared_with: [{shared_with}], input_schema: {schema}, steps: [{steps}], output: '${{steps.say.output.stdout}}'"),
    )
}

fn twice(template: &str) -> String {
    let steps = format!(
        "{{id: a, use: {template}, with: {{name: Ada}}}}, {{id: b, needs: [a], use: {template}, with: {{name: '${{input.who}}'}}}}"
    );
    doc("Workflow", "w", &format!("steps: [{steps}], output: ['${{steps.a.output}}', '${{steps.b.output}}']"))
}

fn output(user: &User, run: &str) -> serde_json::Value {
    user.ok(&format!(r#"start w --id {run} --wait --input {{"who":"$(Bob)"}}"#));
    user.json(&format!("runs get {run}"))["output"].clone()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_workflow_keeps_its_copy_of_a_template_until_it_is_applied_again() {
    let cluster = Cluster::start(1).await;
    let user = User::admin(&cluster);
    let _worker = user.worker("--concurrency 2");
    has(&user.ends(false, "apply -f -", &twice("greet")), &["there is no template `greet`"]);
    user.apply(&format!("{}{}", twice("greet"), greet("hello", "")));
    assert_eq!(output(&user, "first"), json!(["hello Ada\n", "hello $(Bob)\n"]));
    has(&user.ok("runs logs first"), &["a-say", "hello Ada", "b-say", "hello $(Bob)"]);

    has(&user.typed("diff -f -", &greet("bye", "")).1, &["default/w is behind"]);
    user.apply(&greet("bye", ""));
    assert_eq!(output(&user, "second")[0], "hello Ada\n");
    has(&user.ok("templates list"), &["greet", "w"]);
    has(&user.typed("diff -f -", &twice("greet")).1, &["bye"]);
    user.apply(&twice("greet"));
    user.ok("templates delete greet");
    assert_eq!(output(&user, "third")[0], "bye Ada\n");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_team_uses_only_shared_templates_and_policies_see_their_steps() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let admin = User::admin(&cluster);
    let (platform, shop, _worker) = (admin.member("owner", "platform"), admin.member("owner", "shop"), admin.worker("--concurrency 2"));
    platform.apply(&greet("unshared", ""));
    let refused = shop.ends(false, "apply -f -", &twice("platform/greet"));
    has(&refused, &["there is no template `platform/greet`"]);
    assert!(!refused.contains("unshared"), "{refused}");
    platform.apply(&greet("hello", "shop"));
    shop.apply(&twice("platform/greet"));
    assert_eq!(output(&shop, "shared")[0], "hello Ada\n");

    admin.apply(&doc(
        "Policy",
        "silence",
        "at: apply, require: \"steps.all(step, !step.id.endsWith('say'))\", message: nothing is said, mode: enforce",
    ));
    has(&shop.ends(false, "apply -f -", &twice("platform/greet").replace("Ada", "Eve")), &["nothing is said"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_item_in_a_template_is_redriven_with_the_parameters_of_its_use() {
    let cluster = Cluster::start(1).await;
    let user = User::admin(&cluster);
    let (_worker, dir) = (user.worker("--concurrency 2"), tempfile::tempdir().unwrap());
    let each = format!("{{id: all, for_each: {{in: [x], max_failures: 1, steps: [{{id: read, {}}}]}}}}", exec("cat ${input.dir}/${item}"));
    user.apply(&doc("Template", "scan", &format!("steps: [{each}]")));
    user.apply(&workflow("w", "{id: files, use: scan, with: {dir: '${input.folder}'}}"));
    user.ok(&format!("start w --id r --wait --input {}", json!({"folder": dir.path()})));
    std::fs::write(dir.path().join("x"), "found it").unwrap();
    user.ok("deadletters redrive r --item files-all[0] --yes");
    let again = user.json("runs list --limit 1")["runs"][0]["run_id"].as_str().unwrap().to_owned();
    user.until_run(&again, "succeeded").await;
    has(&user.ok(&format!("runs logs {again}")), &["found it"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_text_gets_the_namespace_of_its_request_and_the_templates_there() {
    use quorus_proto::v1;

    let cluster = Cluster::start(1).await;
    let (user, client) = (User::admin(&cluster), cluster.client());
    user.ends(true, "apply -n shop -f -", &doc("Template", "t", "steps: [{id: b, set: 1}]"));
    let source = v1::Source { text: doc("Workflow", "w", "steps: [{id: a, use: t}]"), name: "w.yaml".into() };
    for (namespace, codes) in [("shop", &[][..]), ("", &["unknown-template"])] {
        let definition = Some(v1::plan_workflow_request::Definition::Source(source.clone()));
        let plan = client.plan_workflow(v1::PlanWorkflowRequest { definition, namespace: namespace.into(), input: None }).await.unwrap();
        assert_eq!(plan.problems.iter().map(|problem| problem.code.as_str()).collect::<Vec<_>>(), codes);
    }
    let definition = Some(v1::apply_workflow_request::Definition::Source(source.clone()));
    let request = v1::ApplyWorkflowRequest { definition, namespace: "shop".into(), ..Default::default() };
    assert!(client.apply_workflow(request.clone()).await.unwrap().changed);
    super::has(&user.ends(true, "apply -n shop -f -", &source.text), &["unchanged"]);
    let plain = v1::Source { text: doc("Workflow", "w", "steps: [{id: a, set: 1}]"), ..source };
    let definition = Some(v1::apply_workflow_request::Definition::Source(plain));
    let error = client.apply_workflow(v1::ApplyWorkflowRequest { definition, namespace: "No Name".into(), ..request }).await.unwrap_err();
    assert_eq!(error.reason(), "INVALID_WORKFLOW", "{error}");
}
