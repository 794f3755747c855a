//! Tests of what a person on call needs of the command line: search, all namespaces, the latest run, and completion.

use std::{
    path::Path,
    process::{Command, Stdio},
};

use serde_json::{Value, json};

use super::verbs::{OK, shows, type_in};
use crate::{examples::scenarios::Running, harness::*};

const DEFINITIONS: &str = r#"
api_version: quorus/v1
kind: Workflow
metadata: {name: billing}
spec:
  input_schema: {type: object, properties: {customer: {type: string}, retry: {properties: {count: {type: integer}}}}}
  search: {customer: "${input.customer}"}
  steps:
    - {id: talk, task: {type: exec}, with: {command: "seq 5"}}
    - {id: charge, needs: [talk], fail: {type: Down, message: connection refused}}
---
api_version: quorus/v1
kind: Workflow
metadata: {name: patch-fleet}
spec:
  steps:
    - {id: hosts, for_each: {in: [1, 2, 3], max_failures: 3, steps: [{id: patch, if: item != 2, fail: {type: Bad, message: no space}}]}}
---
api_version: quorus/v1
kind: Workflow
metadata: {name: gate}
spec:
  steps: [{id: sign_off, approval: {approvers: [managers]}}]
---
api_version: quorus/v1
kind: Workflow
metadata: {name: family}
spec:
  steps: [{id: child, workflow: {name: gate}}]
---
api_version: quorus/v1
kind: Trigger
metadata: {name: after-billing}
spec:
  after: {workflows: [billing]}
  start: {workflow: gate}
"#;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Returns stdout and stderr of a command that must succeed.
fn output(mut command: Command) -> (String, String) {
    command.env("NO_COLOR", "1").stdout(Stdio::piped()).stderr(Stdio::piped());
    let output = tokio::task::block_in_place(|| command.output()).unwrap();
    let (stdout, stderr) = (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap());
    assert!(output.status.success(), "{command:?}: {stdout}{stderr}");
    (stdout, stderr)
}

fn typed(cluster: &Cluster, line: &str) -> (String, String) {
    let mut command = quorus(cluster);
    command.args(words(line)).env("TZ", "XST8");
    output(command)
}

fn json_of(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&typed(cluster, &format!("{line} -o json")).0).unwrap()
}

async fn until(cluster: &Cluster, line: &str, text: &str) -> String {
    eventually(&format!("`{line}` shows {text:?}"), || async { Some(typed(cluster, line).0).filter(|shown| shown.contains(text)) }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_on_call_finds_and_names_runs_in_all_namespaces() {
    let cluster = Cluster::start_with(1, &[("QUORUS_UNVERIFIED_APPROVALS", "allow")]).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("all.yaml");
    std::fs::write(&file, DEFINITIONS).unwrap();
    for namespace in ["default", "shop"] {
        type_in(&cluster, OK, &["apply", "-f", file.to_str().unwrap(), "-n", namespace]);
    }
    let _worker = Running(quorus(&cluster).args(["worker", "exec"]).spawn().unwrap());

    let (stdout, stderr) = typed(&cluster, "start billing --id bill:1 -i customer=007 -i retry.count=3");
    assert_eq!(stdout, "run bill:1 of billing started\n");
    assert!(stderr.starts_with("in a browser: http://") && stderr.contains("/ui/run?id=bill%3A1&namespace=default&uid="), "{stderr}");
    for command in ["describe", "why"] {
        assert!(typed(&cluster, &format!("runs {command} bill:1")).1.contains(&stderr));
    }
    assert_eq!(json_of(&cluster, "runs get bill:1")["input"], json!({"customer": "007", "retry": {"count": 3}}));
    typed(&cluster, "start patch-fleet --id patch-1 -n shop");

    runs_are_found(&cluster).await;
    lists_cover_all_namespaces(&cluster).await;
    the_latest_run_has_a_name(&cluster).await;
    many_runs_are_approved(&cluster).await;
    logs_have_a_tail_and_times_a_zone(&cluster).await;
    bash_completes_names(&cluster);
}

async fn runs_are_found(cluster: &Cluster) {
    let found = until(cluster, "runs list refused CONNECTION", "bill:1").await;
    assert!(found.contains("customer=007") && found.contains("Down: step charge failed: connection refused"), "{found}");
    shows(cluster, &["runs", "list", "connection refused", "search.customer=007"], &["bill:1"]);
    shows(cluster, &["runs", "list", "refused connection"], &["no such runs"]);
    shows(cluster, &["runs", "retry", "--filter", "refused", "--dry-run"], &["would retry 1 run"]);
    shows(cluster, &words("runs list fleet"), &["no such runs in namespace default"]);
    let all = until(cluster, "runs list fleet -A", "succeeded, 2 failed items").await;
    assert!(all.starts_with("NAMESPACE  RUN") && all.contains("\nshop       patch-1"), "{all}");
    assert_eq!(json_of(cluster, "runs list -A --count")["count"], 2);
}

async fn lists_cover_all_namespaces(cluster: &Cluster) {
    assert_eq!(typed(cluster, "namespaces list").0, "NAME\ndefault\nshop\n");
    typed(cluster, "schedules create yearly --every 300d --workflow billing -i retry.count=1 -i customer=7 -n shop");
    typed(cluster, "start gate --id other -n shop");
    for (list, name) in [("workflows", "gate"), ("schedules", "yearly"), ("triggers", "after-billing"), ("approvals", "other")] {
        until(cluster, &format!("{list} list -A"), &format!("\nshop       {name}")).await;
    }
    assert_eq!(json_of(cluster, "approvals list -A")["approvals"][0]["namespace"], "shop");
    shows(cluster, &words("deadletters list -A --limit 1"), &["\nshop       patch-1", "there are more"]);
    shows(cluster, &words("deadletters list"), &["no dead letters in namespace default"]);
}

async fn the_latest_run_has_a_name(cluster: &Cluster) {
    typed(cluster, "start family --id parent");
    until(cluster, "runs list --parent @latest", "gate").await;
    shows(cluster, &words("runs annotate @latest @latest"), &["@latest is run parent of family, started ", "run parent is running"]);
    assert!(typed(cluster, "runs history parent").0.contains("@latest"), "the remark is no name of a run");
    assert_eq!(json_of(cluster, "runs get @latest:billing")["run_id"], "bill:1");
    assert!(type_in(cluster, 5, &words("runs cancel @latest:patch-fleet")).contains("no run for @latest:patch-fleet in namespace default"));
}

async fn many_runs_are_approved(cluster: &Cluster) {
    typed(cluster, "start gate --id wave-1");
    typed(cluster, "start gate --id wave-2");
    until(cluster, "approvals list", "wave-1").await;
    until(cluster, "approvals list", "wave-2").await;
    shows(cluster, &words("runs list wave-1"), &["waits for approval"]);
    shows(cluster, &words("runs approve --status open --dry-run"), &["would approve 3 steps", "sign_off"]);
    assert!(type_in(cluster, 2, &words("runs approve --filter wave --role managers")).contains("say --yes"));
    shows(cluster, &words("runs reject sign_off --filter wave-1 --role managers --reason no --yes"), &["1 run rejected"]);
    shows(cluster, &words("runs approve --filter wave --role managers --yes"), &["1 step approved"]);
    typed(cluster, "runs wait wave-2");
    assert_eq!(json_of(cluster, "approvals list")["approvals"].as_array().unwrap().len(), 1, "the child still waits");
}

async fn logs_have_a_tail_and_times_a_zone(cluster: &Cluster) {
    until(cluster, "runs logs bill:1", "5\n").await;
    assert_eq!(typed(cluster, "runs logs bill:1 talk --tail 2").0, "4\n5\n");
    assert!(typed(cluster, "runs history bill:1").0.contains("Z  run  "));
    assert!(typed(cluster, "runs history bill:1 --times local").0.contains("-08:00  run  "));
    assert!(typed(cluster, "runs describe bill:1 --times local").0.contains("-08:00 ("));
}

fn bash_completes_names(cluster: &Cluster) {
    let programs = Path::new(quorus(cluster).get_program()).parent().unwrap().to_owned();
    // Each call gets the line, the text that bash replaces, and the words as bash splits them.
    let script = r#"
        source <(quorus completions bash)
        tab() { COMP_LINE=$1 COMP_POINT=${#1} COMP_WORDS=("${@:3}") COMP_CWORD=$(($# - 3)); _quorus quorus "$2" ""; echo "${COMPREPLY[*]}"; }
        tab 'quorus --timeout 1m runs logs bill:' '' quorus --timeout 1m runs logs bill :
        tab 'quorus --timeout 1m -n shop runs why pa' pa quorus --timeout 1m -n shop runs why pa
        tab 'quorus --timeout 1m runs list --workflow=pa' pa quorus --timeout 1m runs list --workflow = pa
        tab 'quorus --timeout 1m start -n ' '' quorus --timeout 1m start -n ''
        tab 'quorus namesp' namesp quorus namesp
        export QUORUS_ENDPOINTS=$NOBODY
        tab 'quorus --timeout 50ms runs why ' '' quorus --timeout 50ms runs why ''
    "#;
    let mut bash = Command::new("bash");
    bash.args(["-c", script]).env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").unwrap()));
    bash.env("QUORUS_ENDPOINTS", cluster.endpoints().join(",")).env("NOBODY", format!("127.0.0.1:{}", reserved_port()));
    assert_eq!(output(bash), ("1\npatch-1\npatch-fleet\ndefault shop\nnamespaces namespace\n\n".to_owned(), String::new()));
}
