//! Tests that budgets, policies and approvals have no ways around them.

use super::{User, doc, exec, has, workflow};
use crate::{
    harness::*,
    security::{access::Issuer, http_port::ask},
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn invented_units_hide_no_price_and_no_unit_of_a_budget() {
    let cluster = Cluster::start(1).await;
    let user = User::admin(&cluster);
    let _worker = user.worker("--concurrency 1 --price usd=7200/h");
    user.apply(&doc("Limit", "tokens", "task_type: exec, budget: {unit: tokens, limit: 500, per: month}"));
    let invent = exec("for i in $(seq 20); do echo a$i=1 >>$QUORUS_USAGE_FILE; done; echo tokens=7 >>$QUORUS_USAGE_FILE; sleep 0.1");
    user.apply(&workflow("w", &format!("{{id: a, {invent}}}")));
    user.ok("start w --id r --wait");
    let usage = &user.json("runs get r")["usage"];
    assert!(usage["usd"].as_f64().is_some_and(|usd| usd > 0.0) && usage["tokens"].as_f64() == Some(7.0), "{usage}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denied_compensation_waits_for_a_person() {
    let cluster = Cluster::start(1).await;
    let (user, _worker) = (User::admin(&cluster), User::admin(&cluster).worker("--concurrency 2"));
    let policy = "at: step, match: \"step.kind == 'task'\", require: \"!step.with.command.contains('forbidden')\", mode: enforce";
    let steps = format!("{{id: a, {}, compensate: {{{}}}}}, {{id: f, needs: [a], fail: {{}}}}", exec("true"), exec("echo forbidden"));
    user.apply(&[doc("Policy", "words", policy), workflow("w", &steps)].concat());
    user.fails("start w --id before --wait");
    assert_eq!(user.json("runs get before")["compensation"], "completed");

    user.apply(&doc("Policy", "words", &format!("{policy}, deny_compensations: true")));
    user.ok("start w --id r");
    user.until_run("r", "needs_attention").await;
    has(&user.ok("runs why r"), &["words"]);
    assert!(!user.ok("runs logs r").contains("forbidden"));
    user.ok("policies override words --run r --for 1h --reason test");
    user.ok("runs retry r");
    assert_eq!(user.until_run("r", "failed").await["compensation"], "completed");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_version_does_not_escape_a_policy() {
    let cluster = Cluster::start(1).await;
    let user = User::admin(&cluster);
    user.apply(&workflow("w", "{id: unchecked, signal: {name: go}}"));
    user.apply(&workflow("w", "{id: checked, signal: {name: go}}"));
    user.apply(&workflow("parent", "{id: c, workflow: {name: w, version: 1}}"));
    user.apply(&doc("Policy", "checked", "at: apply, require: \"steps.all(s, s.id != 'unchecked')\", mode: enforce"));
    has(&user.ok("start w --workflow-version 1"), &["quorus cluster set rules strict"]);

    user.ok("cluster set rules strict --reason test");
    has(&user.fails("start w --workflow-version 1"), &["version 1 of workflow w", "POLICY_DENIED"]);
    has(&user.fails("start parent --id parent --wait"), &["QuorusPolicyDenied"]);
    assert!(!user.ok("runs why parent").contains("runs why child-"), "there is no such run");
    user.ok("start w --id latest --workflow-version 2");
    has(&user.fails("runs migrate latest --to-version 1 --reason test"), &["POLICY_DENIED"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_knows_the_hosts_in_constants() {
    let cluster = Cluster::start(1).await;
    let user = User::admin(&cluster);
    user.apply(&doc("Policy", "hosts", "at: apply, require: \"steps.all(s, !('bad.example.org' in s.hosts))\", mode: enforce"));
    let calls = |host: &str| {
        doc("Workflow", "w", &format!("constants: {{api: 'https://{host}'}}, steps: [{{id: a, http: {{url: '${{constants.api}}/x'}}}}]"))
    };
    has(&user.ends(false, "apply -f -", &calls("bad.example.org")), &["POLICY_DENIED"]);
    user.apply(&calls("good.example.org"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn who_posts_to_a_trigger_can_not_approve_its_run() {
    let ((cluster, _), issuer) = (Cluster::start_secure(1).await, Issuer::start().await);
    let admin = User::admin(&cluster);
    let grants = "grants: [{who: ['corp:ada', 'corp:bob'], roles: [starter, approver, managers], namespaces: [shop]}]";
    admin.apply(&doc("Access", "corp", &format!("issuer: {{url: '{}', audience: quorus}}, {grants}", issuer.url)));
    let shop = admin.member("owner", "shop");
    shop.apply(&workflow("w", "{id: ok, approval: {approvers: [managers], exclude_starter: true}}"));
    shop.apply(&doc("Trigger", "t", "auth: {unsigned: true}, start: {workflow: w, run_id: posted}"));
    let [ada, bob] = ["ada", "bob"].map(|name| User { key: Some(issuer.token(name, "quorus")), ..shop.clone() });
    assert_eq!(ask(&cluster, "POST /hooks/shop/t", bob.key.as_deref(), "{}").await.0, 202);
    shop.until("approvals list", "posted").await;
    has(&shop.ok("runs describe posted"), &["for an event of corp:bob"]);
    has(&bob.fails("runs approve posted ok"), &["start"]);
    ada.ok("runs approve posted ok");
    shop.until_run("posted", "succeeded").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_override_is_not_for_a_later_run_with_the_same_id() {
    let cluster = Cluster::start(1).await;
    let (user, _worker) = (User::admin(&cluster), User::admin(&cluster).worker("--concurrency 2"));
    user.ok("cluster set rules strict --reason test");
    let parent = |name: &str, child: &str| workflow(name, &format!("{{id: a, workflow: {{name: {child}}}}}"));
    let policy = doc("Policy", "none", "at: step, require: \"step.kind != 'task'\", mode: enforce");
    user.apply(
        &[parent("top", "middle"), parent("middle", "low"), workflow("low", &format!("{{id: a, {}}}", exec("true"))), policy].concat(),
    );
    user.fails("start top --id r --wait");
    user.ok("policies override none --run r --for 1h --reason test");
    user.ok("runs retry r");
    user.until_run("r", "succeeded").await;
    for workflow in ["top", "low"] {
        user.fails(&format!("start {workflow} --id r --wait"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parent_names_the_child_whose_compensation_waits_for_a_person() {
    let cluster = Cluster::start(1).await;
    let (user, _worker) = (User::admin(&cluster), User::admin(&cluster).worker("--concurrency 2"));
    let policy = doc(
        "Policy",
        "none",
        "at: step, require: \"step.role != 'compensation' || step.kind != 'task'\", mode: enforce, deny_compensations: true",
    );
    let child = workflow("child", &format!("{{id: a, {0}, compensate: {{{0}}}}}", exec("true")));
    user.apply(
        &[policy, child, workflow("parent", "{id: a, workflow: {name: child, compensate_child: true}}, {id: f, needs: [a], fail: {}}")]
            .concat(),
    );
    user.ok("start parent --id p");
    user.until("runs list --parent p", "needs").await;
    let child = user.json("runs list --parent p")["runs"][0]["run_id"].as_str().unwrap().to_owned();
    has(&user.ok("runs why p"), &[&format!("quorus runs why {child}")]);
    user.ok("policies override none --run p --for 1h --reason test");
    assert!(!user.ok(&format!("runs retry {child}")).contains("without it"));
    assert_eq!(user.until_run("p", "failed").await["compensation"], "completed");
}
