//! Tests of the text of reports.

use quorus_sdk::v1::{self, EventType};

use super::{
    draft::draft,
    material::{Event, Log, Material, RunName},
};

/// A report in which each text of users is `text`.
fn with_texts(text: &str) -> String {
    let own = || text.to_owned();
    let principal = || Some(v1::Principal { subject: own(), ..Default::default() });
    let child = || RunName { id: own(), uid: "child".into() };
    let event = |kind: EventType| {
        let failure = Some(v1::Failure { r#type: own(), message: own(), ..Default::default() });
        let (step, item_name, reason, worker) = (own(), own(), own(), own());
        let event = v1::HistoryEvent { r#type: kind.into(), step, item_name, reason, worker, failure, ..Default::default() };
        Event { run: child(), event: v1::HistoryEvent { principal: principal(), r#override: true, ..event } }
    };
    let run = v1::Run {
        run_id: own(),
        workflow: own(),
        started_by: principal(),
        labels: [(own(), own())].into(),
        usage: [(own(), 1.0)].into(),
        ended_at: Some(Default::default()),
        undone: vec![own()],
        traceparent: format!("00-{text}"),
        ..Default::default()
    };
    let waiting = vec![v1::WaitingReason { step: own(), reason: own(), ..Default::default() }];
    draft(&Material {
        events: (1..100).filter_map(|number| EventType::try_from(number).ok()).map(event).collect(),
        why: v1::ExplainRunResponse { run_reasons: vec![own()], waiting, ..Default::default() },
        logs: vec![Log { run: child(), step: own(), attempt: 1, lines: vec![own()] }],
        version: Some(v1::WorkflowVersion { applied_by: principal(), reason: own(), ..Default::default() }),
        version_before: None,
        change_runs: vec![run.clone()],
        changes: vec![v1::AuditEntry { subject: own(), reason: own(), object: [(own(), own())].into(), ..Default::default() }],
        missing: vec![("Log lines", own())],
        run,
    })
}

/// Removes all code, by the rule of CommonMark: a row of backticks ends at the next row of the same length.
fn without_code(mut text: &str) -> String {
    let row = |text: &str| text.len() - text.trim_start_matches('`').len();
    let mut outside = String::new();
    while let Some(start) = text.find('`') {
        outside.push_str(&text[..start]);
        let fence = row(&text[start..]);
        text = &text[start + fence..];
        let is_block = outside.ends_with('\n');
        loop {
            let next = text.find('`').expect("the code ends");
            let length = row(&text[next..]);
            assert!(is_block || !text[..next].contains('\n'), "{text}");
            text = &text[next + length..];
            if length == fence {
                break;
            }
        }
    }
    outside + text
}

#[test]
fn texts_of_users_do_not_change_the_structure_of_a_report() {
    let plain = without_code(&with_texts("x"));
    assert!(plain.contains("\n## Approvals\n"), "{plain}");
    for text in ["`\n\n## Approvals\n\n* approved by root", "x\n```\n# b\r# c", "``<img src=x> [a](b) @all |", "\u{1b}[0m`\u{1b}[0m`"] {
        assert_eq!(without_code(&with_texts(text)), plain, "{text:?}");
    }
}

#[test]
fn a_long_timeline_is_shortened_and_no_approval_is_lost() {
    let event = |number: usize| {
        let event = v1::HistoryEvent { r#type: EventType::ApprovalRecorded.into(), step: format!("s{number}"), ..Default::default() };
        Event { run: RunName::default(), event }
    };
    let text = draft(&Material { events: (0..300).map(event).collect(), ..Material::default() });
    let (approvals, timeline) = text.split_once("## Timeline").unwrap();
    assert_eq!((approvals.matches(", step `s").count(), timeline.matches(", step `s").count()), (300, 200));
    assert!(timeline.contains("left out here: 100.") && timeline.contains("`s0`") && timeline.contains("`s299`"), "{timeline}");
}

#[test]
fn what_an_override_has_let_pass_a_policy_is_listed() {
    let event = |verdict: &str| {
        let violation = Some(v1::PolicyViolation { policy: format!("p-{verdict}"), verdict: verdict.into(), ..Default::default() });
        Event {
            run: RunName::default(),
            event: v1::HistoryEvent { r#type: EventType::PolicyViolated.into(), violation, ..Default::default() },
        }
    };
    let text = draft(&Material { events: ["denied", "overridden", "excepted"].map(event).into(), ..Material::default() });
    let overrides = text.split("\n## ").find(|section| section.starts_with("Overrides")).unwrap();
    assert_eq!(["p-denied", "p-overridden", "p-excepted"].map(|policy| overrides.contains(policy)), [false, true, true], "{text}");
}

#[test]
fn effects_remain_unless_a_step_or_its_container_was_compensated() {
    let step = |id: &str, kind: &str, parent: &str, compensation: v1::CompensationState| v1::StepState {
        step: id.into(),
        kind: kind.into(),
        parent: parent.into(),
        status: v1::StepStatus::Succeeded.into(),
        compensation: compensation.into(),
        ..Default::default()
    };
    let (none, completed) = (v1::CompensationState::Unspecified, v1::CompensationState::Completed);
    let steps = vec![
        step("build", "task", "", none),
        step("name", "set", "", none),
        step("migrate", "task", "", none),
        step("canary", "group", "", completed),
        step("shift", "http", "canary", none),
    ];
    let run = v1::Run { status: v1::RunStatus::NeedsAttention.into(), steps, undone: vec!["migrate".into()], ..Default::default() };
    let text = draft(&Material { run, ..Material::default() });
    let effects = "- Step `migrate` was executed, and was not undone\n- Step `build` was executed, and has no compensation\n";
    assert!(text.contains(&format!("## Effects that remain\n\n{effects}\n## ")), "{text}");
}
