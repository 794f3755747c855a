//! The page about one approval: what has to be approved, who may approve it, and the form for the decision.

use axum::{
    http::StatusCode,
    response::{IntoResponse, Redirect, Response},
};
use futures::FutureExt as _;
use maud::{Html, html};
use quorus_engine::StepId;
use quorus_proto::v1::{self, StepState, StepStatus};
use quorus_text as text;

use super::{
    Subject,
    data::{value, value_or_none},
    definition::Definition,
    of_run,
    selection::Selected,
    version, whole,
};
use crate::{
    answer::{Page, Refusal, fingerprint},
    approver::Approver,
    offer::{Offer, Offers, Question, in_namespace},
    pages::{
        approvals::so_far,
        change::{still_newest, unknown},
        start::fields::{self, Field, Mistakes},
    },
    params::Params,
    parts::{Tone, block, pairs, plain, step_tone, verdict, when},
    visitor::{Form, Visitor},
};

/// The data that the page shows.
struct Shown {
    run: v1::Run,
    step: StepState,
    /// The steps that the approval needs. Empty if the workflow was deleted.
    needed: Vec<StepState>,
    /// A form that was sent and is shown again, with its mistakes.
    sent: Option<(Params, Mistakes)>,
}

/// The hidden field that says that the form had fields for values.
const ASKED: &str = "asked";
/// The hidden field with the values that the page has shown. The cluster refuses them if the step has others by now.
const SEEN: &str = "seen";

/// Shows the approval that the parameters `id`, `uid` and `step` name.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    if version::is_current(&visitor, &params).await {
        return Ok(visitor.unchanged());
    }
    show(&visitor, &params, None).boxed().await
}

fn subject(params: &Params) -> Subject<'_> {
    Subject { namespace: params.namespace(), run_id: params.get("id"), run_uid: params.get("uid").to_owned() }
}

/// Reads the run and the approval that the parameters name.
async fn find(visitor: &Visitor, params: &Params) -> Result<(v1::Run, Selected), Refusal> {
    let id = params.get("step");
    let run = whole(visitor, &subject(params)).await?;
    let subject = Subject { run_uid: run.run_uid.clone(), ..subject(params) };
    let unknown = || Refusal::new(StatusCode::NOT_FOUND, format!("The run has no approval {id} now."));
    let selected = Selected::read(visitor, &subject, &run, id, |_| false).boxed().await?.ok_or_else(unknown)?;
    Ok((run, selected))
}

async fn show(visitor: &Visitor, params: &Params, sent: Option<(Params, Mistakes)>) -> Result<Response, Refusal> {
    let id = params.get("step");
    let (run, Selected { step, in_item, .. }) = find(visitor, params).await?;
    // The run does not list an approval in an item once it is given.
    if step.approval.is_none() {
        return Ok(Redirect::to(&of_run(params).with("step", id).link("run")).into_response());
    }
    let subject = Subject { run_uid: run.run_uid.clone(), ..subject(params) };
    // The page is also useful without the definition, so an error is ignored.
    let plan = Definition::read(visitor, &subject, &run).boxed().await.map(|definition| definition.steps).unwrap_or_default();
    let needed = needed(&plan, id, if in_item.is_empty() { &run.steps } else { &in_item });
    let approver = Approver::of(visitor, params).await?;
    let version = Some(version::of(visitor, params, &run));
    let shown = Shown { run, step, needed, sent };
    Ok(visitor.show(params, Page { version, ..Page::new(format!("Approve {id}"), body(params, &shown, &approver)).under("Approvals") }))
}

/// The schema of the values that the next approver has to give.
fn asked(approval: &v1::ApprovalState) -> Option<serde_json::Value> {
    serde_json::from_str(&approval.input_schema).ok().filter(|_| approval.values.is_empty())
}

/// The values in a form, or its mistakes by field.
fn read_values(schema: &serde_json::Value, given: &Params) -> Result<v1::Payload, Mistakes> {
    let fields = fields::of(Some(schema));
    let (values, unreadable) = fields::read_all(&fields, given);
    let values = values.unwrap_or_default();
    let filled = quorus_language::with_defaults(schema, &values).unwrap_or_else(|| values.clone());
    let violations = quorus_language::Schema::compile(schema).map(|schema| schema.violations(&filled)).unwrap_or_default();
    let mut mistakes = fields::beside(&fields, violations.into_iter().map(|one| (format!("input{}", one.path), one.message)));
    if !unreadable.is_empty() {
        // The values as a whole lack the fields that can't be read.
        mistakes.remove("");
    }
    mistakes.extend(unreadable);
    if mistakes.is_empty() { Ok(v1::Payload { data: values.to_string().into(), encoding: "json".to_owned() }) } else { Err(mistakes) }
}

/// The fields for the values.
fn ask(fields: Vec<Field>, sent: Option<&(Params, Mistakes)>) -> Html {
    let (given, mistakes) = sent.cloned().unwrap_or_default();
    html! {
        input type="hidden" name=(ASKED) value="1";
        @if let Some(mistake) = mistakes.get("") { p class="refusal" role="alert" { (mistake) } }
        @else if !mistakes.is_empty() { p class="refusal" role="alert" { "Nothing was approved. The mistakes are shown beside the fields." } }
        @for (number, field) in fields.into_iter().enumerate() { (field.checked_by_server().show(number, &given, sent.is_some(), &mistakes)) }
    }
}

/// The steps that a step needs, among those of its item or run.
fn needed(plan: &[v1::PlannedStep], path: &str, beside: &[StepState]) -> Vec<StepState> {
    let path = StepId::from(path);
    let needs = plan.iter().find(|step| step.step == path.planned()).map(|step| step.needs.as_slice()).unwrap_or_default();
    let is_needed = |state: &&StepState| needs.iter().any(|need| state.step.rsplit('.').next() == Some(need));
    beside.iter().filter(is_needed).cloned().collect()
}

fn body(params: &Params, shown: &Shown, approver: &Approver) -> Html {
    let Shown { run, step, needed, .. } = shown;
    let approval = step.approval.clone().unwrap_or_default();
    let given = approval.decisions.iter().filter(|decision| decision.approved).count();
    let words = match step.status() {
        StepStatus::Awaiting => format!("waits for {}", text::plural((approval.required as usize).saturating_sub(given), "approval")),
        StepStatus::Succeeded => "approved".to_owned(),
        _ => quorus_views::states::of_step(step, Default::default()),
    };
    let tone = if step.status() == StepStatus::Awaiting { Tone::Approval } else { step_tone(step.status()) };
    let failure = text::failure(step.failure.as_ref());
    let reasons: Vec<_> =
        [approval.description.as_str(), failure.as_str()].into_iter().filter(|reason| !reason.is_empty()).map(plain).collect();
    html! {
        h1 { "Approve " (text::named(&step.step, &step.item_name)) " of " (run.run_id) }
        (verdict(tone, &words, &reasons))
        @if !approval.values.is_empty() {
            (block("values", "Approved values", &value(&v1::Payload { data: approval.values.clone().into(), encoding: String::new() })))
        }
        @if step.status() == StepStatus::Awaiting { (block("decide", "Decide", &decide(params, shown, &approval, approver))) }
        (block("about", "About the approval", &about(params, run, step, &approval)))
        (block("input", "Input of the run", &value_or_none(run.input.as_ref())))
        (before(needed))
    }
}

/// The form for the decision, or the reason why the visitor can't decide.
fn decide(params: &Params, shown: &Shown, approval: &v1::ApprovalState, approver: &Approver) -> Html {
    let Shown { run, step, sent, .. } = shown;
    let schema = asked(approval);
    let names = schema.iter().filter_map(|schema| schema["required"].as_array()).flatten().filter_map(|name| name.as_str());
    let options: String = names.map(|name| format!(" --input {}=VALUE", text::shell_word(name))).collect();
    let offer = |change: &'static str, about: &'static str| {
        let (run_id, path) = (text::shell_word(&run.run_id), text::shell_word(&step.step));
        let options = if change == "approve" { options.as_str() } else { "" };
        let offer = Offer::new(change, about, format!("quorus runs {change} {run_id} {path}{}{options}", in_namespace(params)));
        let roles = approval.approvers.iter().map(|role| (role.clone(), role.clone())).collect();
        if approver.is_asked() { offer.ask(Question::choice("role", "Your role", "--role", roles)) } else { offer }
    };
    let reject = Offer { needs_reason: true, ..offer("reject", "the step fails") }.danger();
    let questions = html! {
        @if let Some(schema) = &schema { (ask(fields::of(Some(schema)), sent.as_ref())) }
        @if approver.is_asked() {
            label for="name" { "Your name" }
            input id="name" name="name" maxlength="200" autocomplete="username" value=[sent.as_ref().map(|(given, _)| given.get("name"))] required;
        }
    };
    let offers = Offers {
        address: params.link("approval"),
        fields: vec![("uid", run.run_uid.clone()), ("sequence", run.sequence.to_string()), (SEEN, approval.values.clone())],
        questions,
        offers: vec![offer("approve", "the run continues when enough people have approved"), reject],
    };
    // For a child run, the person who started its first ancestor counts. This response does not have that name, so
    // the API alone checks it.
    let starter = run.started_by.as_ref().filter(|_| run.parent.is_none());
    offers.show(approver.why_not(approval, starter).as_deref())
}

fn about(params: &Params, run: &v1::Run, step: &StepState, approval: &v1::ApprovalState) -> Html {
    let labels: Vec<_> = run.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let decision = |decision: &v1::Decision| {
        let by = text::person(decision.principal.as_ref());
        let what = if decision.approved { "approved by" } else { "rejected by" };
        html! { li { (what) " " (by) " " (when(decision.time.as_ref())) @if !decision.reason.is_empty() { ": " (decision.reason) } } }
    };
    let rows = vec![
        ("Run", html! { a href=(of_run(params).link("run")) { (run.run_id) } }),
        ("Workflow", html! { (run.workflow) ", version " (run.workflow_version) }),
        ("Started by", plain(&text::person(run.started_by.as_ref().filter(|by| !by.subject.is_empty())))),
        ("Labels", plain(&labels.join(", "))),
        ("Who may approve", plain(&approval.approvers.join(", "))),
        ("Excluded", if approval.exclude_starter { plain("the person who started the run") } else { Html::default() }),
        ("So far", so_far(approval)),
        ("Decisions", html! { @if !approval.decisions.is_empty() { ul { @for one in &approval.decisions { (decision(one)) } } } }),
        ("Waits since", when(step.ready_at.as_ref())),
        ("Until", when(step.due_at.as_ref())),
    ];
    pairs("About the approval", rows)
}

/// The outputs of the steps that the approval needs, such as a plan of changes.
fn before(needed: &[StepState]) -> Html {
    html! {
        @for (state, output) in needed.iter().filter_map(|state| Some((state, state.output.as_ref()?))) {
            (block(&format!("output-{}", state.step), &format!("Output of {}", state.step), &value(output)))
        }
    }
}

/// Records the decision of a form, and redirects to the approval.
pub(crate) async fn change(params: Params, form: Form) -> Result<Response, Refusal> {
    let (visitor, fields) = (form.visitor, form.fields);
    let reject = match fields.get("change") {
        "approve" => false,
        "reject" => true,
        _ => return Err(unknown()),
    };
    still_newest(&visitor.api, params.namespace(), params.get("id"), fields.get("uid")).await?;
    // In a secure cluster, name and roles come from the credential.
    let subject = Some(visitor.name.as_str()).filter(|name| !name.is_empty()).unwrap_or(fields.get("name")).to_owned();
    if subject.is_empty() {
        return Err(Refusal::new(StatusCode::BAD_REQUEST, "Who decides? The form needs your name. Nothing was changed."));
    }
    let seen = Some(fields.get(SEEN)).filter(|seen| !reject && !seen.is_empty());
    let mut values = seen.map(|seen| v1::Payload { data: seen.to_owned().into(), encoding: "json".to_owned() });
    if !reject && !fields.get(ASKED).is_empty() {
        let approval = find(&visitor, &params).boxed().await?.1.step.approval.unwrap_or_default();
        match read_values(&serde_json::from_str(&approval.input_schema).unwrap_or_default(), &fields) {
            Ok(given) => values = Some(given),
            Err(mistakes) => {
                let mut response = show(&visitor, &params, Some((fields, mistakes))).boxed().await?;
                *response.status_mut() = StatusCode::BAD_REQUEST;
                return Ok(response);
            }
        }
    }
    let roles = Some(fields.get("role")).filter(|role| !role.is_empty()).map(str::to_owned).into_iter().collect();
    // If the form is sent twice, the request id is the same, so the decision counts once. The name is part of the id,
    // so that two people who see the same page can both decide.
    let decision = format!("{} {} {} {subject}", fields.get("uid"), params.get("step"), fields.get("sequence"));
    let request = v1::ApproveStepRequest {
        namespace: params.namespace().to_owned(),
        run_id: params.get("id").to_owned(),
        step: params.get("step").to_owned(),
        reject,
        values,
        reason: fields.get("reason").to_owned(),
        principal: Some(v1::Principal { subject, roles, ..v1::Principal::default() }),
        request_id: format!("console-{}", fingerprint(decision.as_bytes())),
    };
    visitor.api.lifecycle().approve_step(request).await?;
    Ok(Redirect::to(&params.link("approval")).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(status: StepStatus) -> Shown {
        let approval = v1::ApprovalState {
            approvers: vec!["managers".into()],
            required: 2,
            description: "Look at the plan.".into(),
            ..Default::default()
        };
        let step = StepState { step: "hosts[3].ok".into(), status: status.into(), approval: Some(approval), ..StepState::default() };
        let output = Some(v1::Payload { data: r#""2 to destroy""#.into(), encoding: String::new() });
        let plan = StepState { step: "hosts[3].plan".into(), output, ..StepState::default() };
        let input = Some(v1::Payload { data: r#"{"to":"<b>"}"#.into(), encoding: String::new() });
        let run = v1::Run { run_id: "r".into(), run_uid: "a1".into(), input, ..v1::Run::default() };
        let ok = v1::PlannedStep { step: "ok".into(), needs: vec!["plan".into()], ..Default::default() };
        Shown { needed: needed(&[ok], &step.step, &[plan]), run, step, sent: None }
    }

    #[test]
    fn the_first_approver_is_asked_for_values_and_the_next_one_sees_them() {
        let schema = serde_json::json!({"required": ["ticket"], "properties": {"ticket": {"type": "string"}, "percent": {"type": "integer", "maximum": 50}}});
        let page = |values: &str| {
            let mut shown = shown(StepStatus::Awaiting);
            let approval = shown.step.approval.as_mut().unwrap();
            (approval.input_schema, approval.values) = (schema.to_string(), values.to_owned());
            body(&Params::default(), &shown, &Approver::default()).into_string()
        };
        assert!(page("").contains(r#"name="input.ticket""#) && page("").contains("--input ticket=VALUE"));
        let second = page(r#"{"ticket":"<OPS-7>"}"#);
        assert!(second.contains("&lt;OPS-7&gt;") && !second.contains("input.ticket"), "{second}");
        let read = |form| read_values(&schema, &Params::parse(form));
        assert_eq!(read("input.ticket=7&input.percent=5").unwrap().data, r#"{"ticket":"7","percent":5}"#);
        assert_eq!(read("input.percent=51").unwrap_err().keys().collect::<Vec<_>>(), ["input.percent", "input.ticket"]);
    }

    #[test]
    fn people_see_what_they_approve() {
        let params = Params::parse("id=r&uid=a1&step=hosts%5B3%5D.ok");
        let text = body(&params, &shown(StepStatus::Awaiting), &Approver::default()).into_string();
        for part in ["waits for 2 approvals", "Look at the plan.", "&lt;b&gt;", "2 to destroy", r#"value="approve""#, " --role managers"] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        let text = body(&params, &shown(StepStatus::Succeeded), &Approver::default()).into_string();
        assert!(text.contains("approved") && !text.contains("<form"), "{text}");
    }
}
