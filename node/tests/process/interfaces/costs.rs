//! Tests of prices and of `quorus report`, with the real programs.

use quorus_proto::v1::RunStatus;
use serde_json::{Value, json};

use super::verbs::{NOT_GOOD, OK, shows, type_in};
use crate::{
    examples::scenarios::Running,
    harness::{runs::until_status, *},
};

/// Each of its two items takes at least 0.2 s. The last step fails until there is the file `input.needs`.
const RENDER: &str = r#"
api_version: quorus/v1
kind: Workflow
metadata: {name: render, labels: {team: a, manual_minutes: "30"}}
spec:
  steps:
    - id: frames
      for_each:
        in: "${[1, 2]}"
        max_parallel: 1
        steps:
          - {id: draw, task: {type: exec}, with: {command: [sleep, "0.2"]}}
    - id: publish
      needs: [frames]
      task: {type: exec}
      with: {command: [test, -e, "${input.needs}"]}
      retry: {max_attempts: 1}
"#;

const LARGE: &str = r#"
api_version: quorus/v1
kind: Workflow
metadata: {name: large}
spec: {steps: [{id: draw, task: {type: exec, slots: 2}, with: {command: [sleep, "0.5"]}}]}
"#;

/// The cluster stores it with defaults, which are no difference to the file.
const TEAMS: &str = "
api_version: quorus/v1
kind: Limit
metadata: {name: teams}
spec: {match: has(run.labels.team), key: '${run.labels.team}', budget: {unit: usd, limit: 500, per: month}}
";

fn report(cluster: &Cluster, more: &[&str]) -> Value {
    serde_json::from_str(&type_in(cluster, OK, &[&["report", "--by", "label.team", "-o", "json"], more].concat())).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_adds_up_the_price_of_runs_from_the_cluster_and_from_its_export() {
    let export_dir = tempfile::tempdir().unwrap();
    let export_dir = export_dir.path().to_str().unwrap();
    let cluster = Cluster::start_with(1, &[("QUORUS_EXPORT_DIR", export_dir)]).await;
    let client = cluster.client();
    apply(&client, RENDER).await;
    // One slot costs a dollar a second.
    let _worker = Running(quorus(&cluster).args(["worker", "exec", "--concurrency", "2", "--price", "usd=7200/h"]).spawn().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let (there, missing, export) = (dir.path().to_owned(), dir.path().join("missing"), dir.path().join("runs.jsonl"));
    for (id, team, needs, code) in [("one", "team=a", &there, OK), ("two", "team=a", &missing, NOT_GOOD), ("three", "team=b", &there, OK)] {
        let input = json!({"needs": needs}).to_string();
        type_in(&cluster, code, &["start", "render", "--id", id, "--label", team, "--input", &input, "--wait"]);
    }
    std::fs::write(&missing, "").unwrap();
    type_in(&cluster, OK, &["runs", "retry", "two"]);
    until_status(&client, "two", RunStatus::Succeeded).await;

    for id in ["one", "three"] {
        let run = end(&client, id).await;
        let recorded = quorus_text::between(run.started_at.as_ref(), run.ended_at.as_ref()).unwrap().as_secs_f64();
        let usd = run.usage["usd"];
        assert!(0.4 <= usd && usd <= recorded + 0.01, "{usd} usd for a run of {recorded} s");
    }
    let listed = type_in(&cluster, OK, &["runs", "list", "--label", "team=a", "-o", "jsonl"]);
    let sum: f64 = listed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["usage"]["usd"].as_f64().unwrap()).sum();
    let of_cluster = report(&cluster, &[]);
    let (group, figures) = (&of_cluster["groups"][0], &of_cluster["groups"][0]["current"]);
    assert_eq!((&group["name"], &figures["usage"]["usd"], &group["previous"]["runs"]), (&json!("a"), &json!(sum), &json!(0)));
    let counted = ["runs", "succeeded", "items", "repairs", "preemptions", "minutes_saved"].map(|name| figures[name].as_f64().unwrap());
    assert_eq!(counted, [2.0, 2.0, 4.0, 1.0, 0.0, 60.0], "{figures}");
    assert_eq!((&of_cluster["total"]["current"]["runs"], &of_cluster["notes"]), (&json!(3), &json!([])));

    let limit = dir.path().join("teams.yaml");
    std::fs::write(&limit, TEAMS).unwrap();
    for command in ["apply", "diff"] {
        type_in(&cluster, OK, &[command, "-f", limit.to_str().unwrap()]);
    }

    let export = export.to_str().unwrap();
    type_in(&cluster, OK, &["runs", "export", "--to", export]);
    type_in(&cluster, OK, &["runs", "purge", "--label", "team=b", "--yes"]);
    shows(&cluster, &["report"], &["render    2 (0)", "this period is incomplete", "has removed runs of render"]);
    assert_eq!(report(&cluster, &["--workflow", "other"])["notes"], json!([]));
    let of_export = report(&cluster, &["-f", export]);
    assert_eq!((&of_export["groups"], &of_export["total"]), (&of_cluster["groups"], &of_cluster["total"]));
    assert_eq!(report(&cluster, &["-f", export_dir])["groups"], json!([of_cluster["groups"][1]]), "the node has exported team b");

    apply(&client, LARGE).await;
    type_in(&cluster, OK, &["start", "large", "--id", "large", "--wait"]);
    let run = end(&client, "large").await;
    let recorded = quorus_text::between(run.started_at.as_ref(), run.ended_at.as_ref()).unwrap().as_secs_f64();
    let usd = run.usage["usd"];
    assert!(1.0 <= usd && usd <= 2.0 * (recorded + 0.01), "{usd} usd for two slots in a run of {recorded} s");
}
