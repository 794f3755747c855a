//! Tests of commits: definitions that are applied together, and the sets that own them.

use super::{User, doc, has, workflow};
use crate::harness::*;

const SYNC: &str = "apply -f - --set git --prune --yes";

fn plain(name: &str) -> String {
    workflow(name, "{id: a, set: 1}")
}

fn schedule(name: &str, workflow: &str) -> String {
    doc("Schedule", name, &format!("cron: '0 3 1 1 *', run: {{workflow: {workflow}}}"))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_commit_is_judged_by_its_result_and_its_dry_run_ends_the_same() {
    let cluster = Cluster::start(1).await;
    let user = User::admin(&cluster);
    let (parent, nightly) = (workflow("parent", "{id: a, workflow: {name: child}}"), schedule("nightly", "report"));
    let hook = doc("Trigger", "hook", "auth: {unsigned: true}, start: {workflow: child}");
    user.ends(true, SYNC, &[&*nightly, &hook, &parent, &plain("child"), &plain("report")].concat());
    let state = || ["workflows", "schedules", "triggers", "policies"].map(|kind| user.json(&format!("{kind} list")));
    let before = state();

    let policy = doc("Policy", "named", "at: apply, require: \"workflow.name != 'bad'\", mode: enforce");
    let all = [&*nightly, &hook, &parent, &plain("child"), &plain("new")].concat();
    let refused = [
        ([all.clone(), plain("report"), policy, plain("bad")].concat(), vec!["workflow bad", "POLICY_DENIED"]),
        (all, vec!["workflow `report` can't be deleted", "schedule `nightly`"]),
        ([&*nightly, &hook, &plain("report")].concat(), vec!["trigger `hook`"]),
    ];
    for (commit, texts) in refused {
        let said = user.ends(false, SYNC, &commit);
        has(&said, &texts);
        assert!(!said.contains("wait for the runs"), "{said}");
        assert_eq!(user.ends(false, &format!("{SYNC} --dry-run"), &commit), said);
        assert_eq!(state(), before);
    }
    for line in [&format!("{SYNC} --dry-run"), SYNC] {
        has(&user.ends(true, line, &parent), &["deleted", "workflow `child` is still named by workflow `parent`"]);
    }
    assert_eq!(user.json("workflows list")["workflows"].as_array().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_set_owns_its_definitions_and_is_pruned_in_namespaces_that_were_applied_together() {
    let cluster = Cluster::start(1).await;
    let user = User::admin(&cluster);
    let of = |namespace: &str| {
        [plain(&format!("report, namespace: {namespace}")), schedule(&format!("nightly, namespace: {namespace}"), "report")].concat()
    };
    user.ends(true, SYNC, &[of("old"), of("new")].concat());
    has(&user.ends(false, "diff -f - --set git", &of("new")), &["-  namespace: old"]);
    has(&user.ends(true, SYNC, &of("new")), &["schedule nightly deleted (namespace old)"]);
    user.within("old").fails("schedules describe nightly");

    let other = "apply -f - --set ci --prune --yes";
    has(&user.ends(false, other, &of("new")), &["set `git` of namespace `default`", "--take-over"]);
    has(&user.within("new").ends(false, SYNC, &of("new")), &["set `git` of namespace `default`"]);
    user.within("new").ends(true, SYNC, &plain("own"));
    user.within("new").ok("schedules describe nightly");
    user.ends(true, &format!("{other} --take-over"), &of("new"));
    assert!(!user.ends(true, SYNC, &plain("rest")).contains("deleted"));
    user.within("new").ok("schedules describe nightly");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn of_two_syncs_of_five_hundred_definitions_at_once_one_stays_whole() {
    let cluster = Cluster::start(1).await;
    let user = User::admin(&cluster);
    let commit = |side: &str| (0..500).map(|number| plain(&format!("{side}-{number}"))).collect::<String>();
    std::thread::scope(|threads| {
        for side in ["left", "right"] {
            let (mut command, commit) = (user.command(SYNC), commit(side));
            threads.spawn(move || {
                let mut child = command.stdin(std::process::Stdio::piped()).spawn().unwrap();
                std::io::Write::write_all(&mut child.stdin.take().unwrap(), commit.as_bytes()).unwrap();
                assert!(child.wait().unwrap().success());
            });
        }
    });
    let listed = user.ok("workflows list");
    let mut counts = ["left-", "right-"].map(|side| listed.matches(side).count());
    counts.sort_unstable();
    assert_eq!(counts, [0, 500]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn each_part_of_a_commit_needs_its_own_permission() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let author = User::admin(&cluster).member("author", "shop");
    let author = User { namespace: None, ..author };
    let own = plain("own, namespace: shop");
    for other in [plain("other, namespace: bank"), doc("Limit", "l", "concurrency: 1")] {
        has(&author.ends(false, "apply -f - --yes", &format!("{own}{other}")), &["PERMISSION_DENIED"]);
        author.fails("workflows get own -n shop");
    }
    let denied = || User::admin(&cluster).ends(true, "audit list --verdict denied", "");
    eventually("the audit log has the refusals", || async { denied().contains("PlanDefinitions").then_some(()) }).await;
    let answer = author.typed("apply -f - -o json", &own).1;
    has(&answer, &["\"changed\": true", "\"version\"", "\"name\": \"own\""]);
}

#[tokio::test(flavor = "multi_thread")]
async fn tabs_and_odd_spaces_in_a_policy_are_named_as_the_cause() {
    let cluster = Cluster::start(1).await;
    for (indent, cause) in [("\t", "tabs"), ("\u{a0}\u{a0}", "U+00A0")] {
        let text =
            format!("api_version: quorus/v1\nkind: Policy\nmetadata: {{name: p}}\nspec:\n{indent}at: apply\n{indent}require: 'true'\n");
        let said = User::admin(&cluster).ends(false, "policies check -f -", &text);
        assert!(said.contains(cause) && !said.contains("`kind` is missing"), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_policy_is_confirmed_through_every_node_and_open_parents_of_a_pruned_workflow_are_named() {
    let cluster = Cluster::start(3).await;
    let user = User::admin(&cluster);
    user.ends(
        true,
        SYNC,
        &[workflow("parent", "{id: go, signal: {name: go}}, {id: a, needs: [go], workflow: {name: child}}"), plain("child")].concat(),
    );
    user.ok("start parent --id open");
    for node in 1..=3 {
        let policy = doc("Policy", &format!("p{node}"), "at: apply, require: 'true'");
        let said = user.ends(true, &format!("apply -f - --endpoints {}", cluster.endpoint_of(node)), &policy);
        assert!(!said.contains("not confirmed"), "{said}");
    }
    has(&user.ends(true, SYNC, &plain("parent")), &["open runs of workflow `parent` may still start workflow `child`"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn pipelines_with_one_set_do_not_prune_each_other() {
    let cluster = Cluster::start(1).await;
    let user = User::admin(&cluster);
    let of = |namespace: &str| plain(&format!("billing, namespace: {namespace}"));
    for namespace in ["default", "prod", "staging"].repeat(2) {
        let said = user.ends(true, SYNC, &of(namespace));
        assert!(!said.contains("deleted"), "{said}");
    }
    for line in [SYNC, &format!("{SYNC} --dry-run"), "diff -f - --set git"] {
        has(&user.ends(true, line, &of("staging")), &["namespace `prod` keeps 1 definition", "--prune-namespace default"]);
    }
    has(&user.ends(false, "diff -f - --set git --prune-namespace prod", &of("staging")), &["-  namespace: prod"]);
    has(&user.ends(false, &format!("{SYNC} --prune-namespace a/b"), &of("staging")), &["prune_namespaces[0]"]);
    has(&user.ends(true, &format!("{SYNC} --prune-namespace prod"), &of("staging")), &["workflow billing deleted (namespace prod)"]);
    user.ok("workflows get billing");
    user.ends(true, &format!("{SYNC} --prune-namespace *"), &of("staging"));
    user.fails("workflows get billing");
}

#[tokio::test(flavor = "multi_thread")]
async fn pruning_keeps_what_the_older_version_of_an_open_run_names() {
    let cluster = Cluster::start(1).await;
    let user = User::admin(&cluster);
    let parent = workflow("parent", "{id: go, signal: {name: go}}, {id: a, needs: [go], workflow: {name: child}}");
    user.ends(true, SYNC, &[parent, plain("child")].concat());
    user.ok("start parent --id open");
    let sync = format!("{SYNC} --keep-in-use");
    // The parent is changed first, and then removed.
    for remaining in ["parent", "new"] {
        has(&user.ends(true, &sync, &plain(remaining)), &["`open` may need workflow `child`"]);
    }
    user.ok("runs signal open go");
    user.until_run("open", "succeeded").await;
    has(&user.ends(true, &sync, &plain("new")), &["workflow parent deleted", "workflow child deleted"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_run_delays_only_the_pruning_of_what_it_needs() {
    let cluster = Cluster::start(1).await;
    let user = User::admin(&cluster);
    let old = user.within("old");
    let first = [
        workflow("parent, namespace: old", "{id: go, signal: {name: go}}, {id: a, needs: [go], workflow: {name: child}}"),
        workflow("child, namespace: old", "{id: a, workflow: {name: leaf}}"),
        plain("leaf, namespace: old"),
        schedule("nightly, namespace: old", "parent"),
        plain("unused"),
    ];
    user.ends(true, SYNC, &first.concat());
    old.ok("start parent --id open");
    has(&user.ends(false, SYNC, &plain("new")), &["`open`", "--keep-in-use"]);
    user.fails("workflows get new");

    let sync = format!("{SYNC} --keep-in-use");
    let said = user.ends(true, &sync, &plain("new"));
    has(&said, &["workflow new applied", "workflow unused deleted", "schedule nightly deleted", "`open`", "workflow `leaf` is named by"]);
    old.ok("runs signal open go");
    old.until_run("open", "succeeded").await;
    has(&user.ends(true, &sync, &plain("new")), &["workflow parent deleted", "workflow child deleted", "workflow leaf deleted"]);
}
