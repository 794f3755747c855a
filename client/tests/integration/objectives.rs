//! Tests the alert rules that `quorus slo rules` writes, and those of the example, with the real `promtool` and in its virtual time.

use std::{fs, path::Path, process::Command};

/// Input of `promtool test rules`: the counters of one node over time, and the alerts that must fire.
const TESTS: &str = r#"
rule_files: [slos.rules]
evaluation_interval: 30s
tests:
  - name: one bad run in an hour pages nobody
    interval: 1m
    input_series:
      - {series: 'quorus_slo_runs_total{slo="release-success",workflow="release",result="good"}', values: '0x200'}
      - {series: 'quorus_slo_runs_total{slo="release-success",workflow="release",result="bad"}', values: '0x60 1x140'}
    alert_rule_test:
      - {eval_time: 62m, alertname: QuorusSloBurnsFast, exp_alerts: []}
      - {eval_time: 100m, alertname: QuorusSloBurnsFast, exp_alerts: []}
      - {eval_time: 100m, alertname: QuorusSloBurnsSlowly, exp_alerts: []}

  - name: when ten of twenty runs are bad, somebody is paged within six minutes, and not when they are good again
    interval: 1m
    input_series:
      - {series: 'quorus_slo_runs_total{slo="release-success",workflow="release",result="good"}', values: '0x60 0+2x5 10x60 10+2x60'}
      - {series: 'quorus_slo_runs_total{slo="release-success",workflow="release",result="bad"}', values: '0x60 0+2x5 10x121'}
    alert_rule_test:
      - eval_time: 66m
        alertname: QuorusSloBurnsFast
        exp_alerts: [PAGE]
      - eval_time: 100m
        alertname: QuorusSloBurnsFast
        exp_alerts: [PAGE]
      - {eval_time: 170m, alertname: QuorusSloBurnsFast, exp_alerts: []}

  - name: nobody is paged during maintenance
    interval: 1m
    input_series:
      - {series: 'quorus_slo_runs_total{slo="release-success",workflow="release",result="good"}', values: '0x60 0+2x5 10x60'}
      - {series: 'quorus_slo_runs_total{slo="release-success",workflow="release",result="bad"}', values: '0x60 0+2x5 10x60'}
      - {series: 'quorus_maintenance{workflow="release",instance="a"}', values: '1x130'}
      - {series: 'quorus_maintenance{workflow="release",instance="b"}', values: '1x130'}
    alert_rule_test:
      - {eval_time: 66m, alertname: QuorusSloBurnsFast, exp_alerts: []}
      - {eval_time: 66m, alertname: QuorusSloBurnsSlowly, exp_alerts: []}

  - name: missing data are no success
    interval: 1m
    input_series:
      - {series: 'quorus_slo_runs_total{slo="release-in-time",workflow="release",result="good"}', values: '0x60'}
    alert_rule_test:
      - eval_time: 20m
        alertname: QuorusSloWithoutData
        exp_alerts: [MISSING]
"#;

/// The labels and annotations that the alerts of an objective have in `examples/observability/slos.yaml`.
fn alert(severity: &str, summary: &str, description: &str) -> String {
    let labels =
        format!("{{namespace: default, owner: platform, severity: {severity}, slo: release-success, team: platform, workflow: release}}");
    let links = "runbook_url: 'https://runbooks.example.org/release', link: 'https://grafana.example.org/d/quorus-on-call'";
    format!("{{exp_labels: {labels}, exp_annotations: {{summary: '{summary}', description: '{description}', {links}}}}}")
}

fn rules(arguments: &[&str]) -> String {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/observability/slos.yaml");
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorus"));
    let output = command.args(["slo", "rules", "-f"]).arg(file).args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn accepts(program: &str, arguments: &[&str], folder: &Path) {
    let output = Command::new(program).args(arguments).current_dir(folder).output().unwrap_or_else(|error| panic!("{program}: {error}"));
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{program} {arguments:?}: {stdout}{stderr}");
}

#[test]
fn each_objective_has_an_alert_that_pages() {
    let text = rules(&[]);
    assert_eq!(text.matches("alert: QuorusSloBurnsFast\n").count(), 2, "{text}");
}

#[test]
#[ignore = "needs prometheus"]
fn people_are_paged_when_many_runs_are_bad_and_not_for_one() {
    let text = rules(&[]);
    let page = alert(
        "page",
        "release-success uses up its error budget fast",
        "50% of the runs of release were bad. The objective is that 99.5% are good in 7d.",
    );
    let missing = alert(
        "ticket",
        "release-success has no data",
        "No node of the cluster is scraped, or the objective was deleted. Without data it looks as if all were well.",
    );
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("slos.rules"), text).unwrap();
    fs::write(folder.path().join("test.yml"), TESTS.replace("PAGE", &page).replace("MISSING", &missing)).unwrap();
    accepts("promtool", &["check", "rules", "slos.rules"], folder.path());
    accepts("promtool", &["test", "rules", "test.yml"], folder.path());
}

/// Nine days of runs. In the last day `slow` takes 300 s instead of 60 s, and half of the runs of `broken` are bad. `young` is
/// as slow and as bad, but has too few earlier runs. `steady` gets a little slower, and a tenth of its runs is always bad.
const UNUSUAL: &str = r#"
rule_files: [quorus.rules]
evaluation_interval: 1h
tests:
  - interval: 1h
    input_series:
      - {series: 'quorus_run_duration_seconds_sum{workflow="steady"}', values: '0+60x190 11490+90x25'}
      - {series: 'quorus_run_duration_seconds_count{workflow="steady"}', values: '0+1x216'}
      - {series: 'quorus_run_duration_seconds_sum{workflow="slow"}', values: '0+60x190 11700+300x25'}
      - {series: 'quorus_run_duration_seconds_count{workflow="slow"}', values: '0+1x216'}
      - {series: 'quorus_run_duration_seconds_sum{workflow="young"}', values: '_x190 0+60x2 420+300x23'}
      - {series: 'quorus_run_duration_seconds_count{workflow="young"}', values: '_x190 0+1x26'}
      - {series: 'quorus_workflow_results_total{workflow="steady",result="good"}', values: '0+9x216'}
      - {series: 'quorus_workflow_results_total{workflow="steady",result="bad"}', values: '0+1x216'}
      - {series: 'quorus_workflow_results_total{workflow="broken",result="good"}', values: '0+10x190 1905+5x25'}
      - {series: 'quorus_workflow_results_total{workflow="broken",result="bad"}', values: '_x190 0+5x26'}
      - {series: 'quorus_workflow_results_total{workflow="young",result="good"}', values: '_x190 0+1x26'}
      - {series: 'quorus_workflow_results_total{workflow="young",result="bad"}', values: '_x192 0+1x24'}
    alert_rule_test:
      - {eval_time: 190h, alertname: QuorusRunsSlowerThanUsual, exp_alerts: []}
      - {eval_time: 190h, alertname: QuorusMoreFailuresThanUsual, exp_alerts: []}
      - eval_time: 216h
        alertname: QuorusRunsSlowerThanUsual
        exp_alerts:
          - exp_labels: {workflow: slow, severity: ticket, owner: platform}
            exp_annotations:
              summary: runs of slow take more than twice as long as usual
              description: In the last day they took 5m 0s on average. `quorus runs why` names the slow steps of a run.
              runbook_url: https://runbooks.example.org/quorus/runs#usual-durations
      - eval_time: 216h
        alertname: QuorusMoreFailuresThanUsual
        exp_alerts:
          - exp_labels: {workflow: broken, severity: ticket, owner: platform}
            exp_annotations:
              summary: runs of broken fail more than twice as often as usual
              description: In the last day 50% of them were bad. `quorus runs why` says what helped before.
              runbook_url: https://runbooks.example.org/quorus/runs#earlier-failures
"#;

#[test]
#[ignore = "needs prometheus"]
fn workflows_that_are_slower_or_fail_more_than_in_earlier_weeks_get_a_ticket() {
    let folder = tempfile::tempdir().unwrap();
    fs::copy(Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/observability/quorus.rules"), folder.path().join("quorus.rules"))
        .unwrap();
    fs::write(folder.path().join("test.yml"), UNUSUAL).unwrap();
    accepts("promtool", &["test", "rules", "test.yml"], folder.path());
}

#[test]
#[ignore = "needs prometheus, alertmanager"]
fn prometheus_and_alertmanager_accept_the_examples() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/observability");
    accepts("promtool", &["check", "rules", "quorus.rules"], &folder);
    accepts("amtool", &["check-config", "alertmanager.conf"], &folder);
}

/// Input of `promtool test rules` for the alert about policies.
const DENIALS: &str = r#"
rule_files: [quorus.rules]
tests:
  - interval: 1m
    input_series:
      - {series: 'quorus_policy_decisions_total{policy="once",verdict="denied"}', values: '0x20 1x70'}
      - {series: 'quorus_policy_decisions_total{policy="rarely",verdict="denied"}', values: '0+1x90'}
      - {series: 'quorus_policy_decisions_total{policy="rarely",verdict="allowed"}', values: '0+99x90'}
      - {series: 'quorus_policy_decisions_total{policy="on-trial",verdict="violated"}', values: '0+9x90'}
      - {series: 'quorus_policy_decisions_total{policy="often",verdict="denied",instance="a"}', values: '0+1x40 40x50'}
      - {series: 'quorus_policy_decisions_total{policy="often",verdict="allowed",instance="b"}', values: '0+3x90'}
    alert_rule_test:
      - eval_time: 30m
        alertname: QuorusPolicyDeniesOften
        exp_alerts:
          - exp_labels: {policy: often, severity: ticket, owner: platform}
            exp_annotations:
              summary: policy often denies 25% of what it judges
              runbook_url: https://runbooks.example.org/quorus/troubleshooting#a-policy-denies-often
      - {eval_time: 60m, alertname: QuorusPolicyDeniesOften, exp_alerts: []}
"#;

#[test]
#[ignore = "needs prometheus"]
fn a_policy_that_denies_often_causes_an_alert_and_single_denials_cause_none() {
    let folder = tempfile::tempdir().unwrap();
    let rules = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/observability/quorus.rules");
    fs::copy(rules, folder.path().join("quorus.rules")).unwrap();
    fs::write(folder.path().join("test.yml"), DENIALS).unwrap();
    accepts("promtool", &["test", "rules", "test.yml"], folder.path());
}

#[test]
fn other_programs_get_openslo() {
    let text = rules(&["--format", "openslo"]);
    assert_eq!(text.matches("apiVersion: openslo/v1\n").count(), 2, "{text}");
    assert!(text.contains("target: 0.995\n") && text.contains("duration: 7d\n"), "{text}");
}
