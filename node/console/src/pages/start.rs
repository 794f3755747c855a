//! The page that starts a run: a form made from the schema of the workflow's input.
//!
//! Parameters of the address fill in fields, such as `start?workflow=failover&input.region=eu`. So a runbook can link
//! to a form that is already filled in. With `again` and `uid`, it is filled in with the input of that run.

pub(super) mod again;
pub(super) mod fields;

use std::collections::BTreeMap;

use axum::response::{IntoResponse, Redirect, Response};
use maud::{Html, html};
use quorus_language::Schema;
use quorus_node_request::wire::{errors, errors::reason, limits};
use quorus_proto::v1;
use serde_json::Value;
use tonic::Status;
use tonic_types::StatusExt as _;

use self::{
    again::{Earlier, has_hidden},
    fields::{Field, Mistakes},
};
use crate::{
    answer::{Page, Refusal, http_status},
    offer,
    offer::{Question, command_line},
    params::Params,
    parts::{Tone, heading, icon, plain, result, web_link},
    visitor::{Form, Visitor},
    zone,
};

/// A workflow with the fields for its input.
struct Subject {
    workflow: v1::WorkflowVersion,
    fields: Vec<Field>,
}

/// The values and mistakes that a form shows.
#[derive(Default)]
struct Filled {
    given: Params,
    /// True if the form was sent, and is shown again because of mistakes.
    sent: bool,
    mistakes: Mistakes,
    /// What differs from the run that is started again.
    differences: Vec<String>,
}

/// The parameter that makes the form take the input as one JSON text.
const AS_JSON: &str = "json";

/// Shows the form for the workflow that the parameter `workflow` names.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let params = params.in_one_namespace();
    let mut subject = Subject::find(&visitor, &params).await?;
    let (params, filled) = match params.get("again") {
        "" => (params.clone(), Filled { given: params, ..Filled::default() }),
        _ => subject.like(&params, &Earlier::read(&visitor, &params).await?),
    };
    let why_not = offer::why_not(&visitor, &params, "StartRun").await;
    Ok(visitor.show(&params, subject.page(&params, why_not.as_deref(), &new_request(), &filled)))
}

/// Starts a run with the input from a form, and redirects to it. If that fails, shows the form again with its values.
pub(crate) async fn start(params: Params, form: Form) -> Result<Response, Refusal> {
    let Form { visitor, fields: given } = form;
    let subject = Subject::find(&visitor, &params).await?;
    let mut request = given.get("request").to_owned();
    let (status, mistakes) = match subject.start_request(&params, &given) {
        Ok(start) => match visitor.api.runs().start_run(start).await {
            Ok(answer) => {
                let run = answer.into_inner().run.unwrap_or_default();
                let next = params.elsewhere().with("id", &run.run_id).with("uid", &run.run_uid);
                return Ok(Redirect::to(&next.link("run")).into_response());
            }
            Err(status) if errors::reason_of(&status).as_deref() == Some(reason::REQUEST_ID_REUSED) => {
                request = new_request();
                let why = "This form has already started a run, so nothing was started now. Send it again to start another run.";
                (http_status(status.code()), [(String::new(), why.to_owned())].into())
            }
            Err(status) => (http_status(status.code()), subject.mistakes(&status)),
        },
        Err(mistakes) => (http_status(tonic::Code::InvalidArgument), mistakes),
    };
    let filled = Filled { given, sent: true, mistakes, differences: Vec::new() };
    let mut response = visitor.show(&params, subject.page(&params, None, &request, &filled));
    *response.status_mut() = status;
    Ok(response)
}

/// Creates a request id for a form, so that two clicks on its button start only one run.
fn new_request() -> String {
    uuid::Uuid::new_v4().to_string()
}

fn input_schema(workflow: &v1::WorkflowVersion) -> Option<Value> {
    serde_json::from_str(&workflow.workflow.as_ref()?.spec.as_ref()?.input_schema.as_ref()?.json).ok()
}

impl Subject {
    /// The request for the values of a form.
    fn start_request(&self, params: &Params, given: &Params) -> Result<v1::StartRunRequest, Mistakes> {
        let (input, mut mistakes) = fields::read_all(&self.fields, given);
        let labels = fields::read_labels(given).unwrap_or_else(|wrong| {
            mistakes.extend(wrong);
            BTreeMap::new()
        });
        let run_id = given.get(fields::RUN_ID).trim();
        if !run_id.is_empty() && !limits::is_name(run_id) {
            mistakes.insert(fields::RUN_ID.to_owned(), limits::NAME_RULE.to_owned());
        }
        if !mistakes.is_empty() {
            return Err(self.violations(input.as_ref()).into_iter().chain(mistakes).collect());
        }
        if !params.get("again").is_empty() && input.as_ref().is_some_and(has_hidden) {
            let why = "Nothing was started: the input still has \"[redacted]\" in place of a hidden value. Enter the real one.";
            return Err([(String::new(), why.to_owned())].into());
        }
        Ok(v1::StartRunRequest {
            namespace: params.namespace().to_owned(),
            workflow: params.get("workflow").to_owned(),
            run_id: run_id.to_owned(),
            request_id: format!("console-{}", given.get("request")),
            input: input.map(|input| v1::Payload { data: input.to_string().into(), encoding: "json".to_owned() }),
            labels,
            principal: offer::principal(),
            ..v1::StartRunRequest::default()
        })
    }

    /// The fields whose values violate the schema. If other fields can't be read, the API is not asked and can't name them.
    fn violations(&self, input: Option<&Value>) -> Mistakes {
        let schema = input_schema(&self.workflow).and_then(|schema| Schema::compile(&schema).ok());
        let found = schema.zip(input).map(|(schema, input)| schema.violations(input)).unwrap_or_default();
        let mut mistakes = fields::beside(&self.fields, found.into_iter().map(|one| (format!("input{}", one.path), one.message)));
        // The input as a whole lacks the fields that can't be read.
        mistakes.remove("");
        mistakes
    }

    /// Fills in the form like an earlier run. If the fields can't hold its input exactly, one field for JSON replaces
    /// them. Returns the parameters for the form, too.
    fn like(&mut self, params: &Params, earlier: &Earlier) -> (Params, Filled) {
        let (input, mut params) = (earlier.input.as_ref(), params.clone());
        let given = fields::fill(&self.fields, input).unwrap_or_else(|| {
            (self.fields, params) = (fields::as_json(), params.with(AS_JSON, "1"));
            fields::fill(&self.fields, input).unwrap_or_default()
        });
        let labels: Vec<_> = earlier.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let (own, latest) = (earlier.version, self.workflow.version);
        let differences = [
            (own != latest).then(|| format!("That run had version {own} of the workflow. The new one gets version {latest}.")),
            input.is_some_and(has_hidden).then(|| "Some of its values are secret, or you may not see them. Enter them again.".to_owned()),
        ];
        let (given, differences) = (given.with(fields::LABELS, &labels.join("\n")), differences.into_iter().flatten().collect());
        (params, Filled { given, sent: true, differences, ..Filled::default() })
    }

    async fn find(visitor: &Visitor, params: &Params) -> Result<Self, Refusal> {
        let request =
            v1::GetWorkflowRequest { namespace: params.namespace().to_owned(), name: params.get("workflow").to_owned(), version: 0 };
        let workflow = visitor.api.workflows().get_workflow(request).await?.into_inner().workflow.unwrap_or_default();
        Ok(if params.get(AS_JSON).is_empty() { Self::new(workflow) } else { Self { workflow, fields: fields::as_json() } })
    }

    fn new(workflow: v1::WorkflowVersion) -> Self {
        Self { fields: fields::of(input_schema(&workflow).as_ref()), workflow }
    }

    /// Assigns the mistakes in an error of the API to the fields of the form.
    fn mistakes(&self, status: &Status) -> Mistakes {
        let violations = status.get_details_bad_request().map(|details| details.field_violations).unwrap_or_default();
        if violations.is_empty() {
            return [(String::new(), status.message().to_owned())].into();
        }
        let fields: Vec<_> = self.fields.iter().cloned().chain([fields::run_id(), fields::labels()]).collect();
        fields::beside(&fields, violations.into_iter().map(|violation| (violation.field, violation.description)))
    }

    fn page(&self, params: &Params, why_not: Option<&str>, request: &str, filled: &Filled) -> Page {
        let metadata = self.workflow.workflow.clone().unwrap_or_default().metadata.unwrap_or_default();
        let again = params.get("again");
        let title = format!("Start {}{}", metadata.name, if again.is_empty() { "" } else { " again" });
        let definition = params.elsewhere().with("name", &metadata.name).link("workflow");
        let command = self.command(params, &metadata.name, filled);
        let body = html! {
            div class="start" {
                (heading(&title, &html! { a class="button" href=(definition) { (icon("workflow")) "Version " (self.workflow.version) } }))
                @if !metadata.description.is_empty() { p { (metadata.description) } }
                @if !metadata.runbook.is_empty() { p class="quiet" { "Runbook: " (web_link(&metadata.runbook)) } }
                @if !again.is_empty() {
                    p { "A new run with the input and the labels of " a href=(params.to_run(again, params.get("uid")).link("run")) { (again) } "." }
                    @for difference in &filled.differences { p class="unsure" { (Tone::Unsure.icon()) " " (difference) } }
                }
                @if let Some(paused) = &self.workflow.paused {
                    @let since = format!("Since {}. The run waits until somebody resumes the workflow.", zone::time(paused.since.as_ref()));
                    @let reasons: Vec<_> = [since.as_str(), paused.reason.as_str()].into_iter().filter(|text| !text.is_empty()).map(plain).collect();
                    (result(Tone::Paused, "This workflow is paused", &reasons))
                }
                @match why_not {
                    None => (self.form(params, request, filled, &command)),
                    Some(why) => div class="asking" { p class="quiet" { (why) } (command) },
                }
            }
        };
        Page::new(title, body).under("Workflows")
    }

    fn form(&self, params: &Params, request: &str, filled: &Filled, command: &Html) -> Html {
        let kept = ["workflow", "again", "uid", AS_JSON].iter().fold(params.elsewhere(), |kept, name| kept.with(name, params.get(name)));
        let show = |number: usize, field: &Field| field.show(number, &filled.given, filled.sent, &filled.mistakes);
        html! {
            form class="asking" method="post" action=(kept.link("start")) {
                @if let Some(mistake) = filled.mistakes.get("") { p class="refusal" role="alert" { (mistake) } }
                @if filled.mistakes.keys().any(|name| !name.is_empty()) {
                    p class="refusal" role="alert" { "Nothing was started. The mistakes are shown beside the fields." }
                }
                input id="request" type="hidden" name="request" value=(request);
                @for (number, field) in self.fields.iter().enumerate() { (show(number, field)) }
                hr;
                (show(self.fields.len(), &fields::run_id()))
                (show(self.fields.len() + 1, &fields::labels()))
                (command)
                div class="buttons" { button class="primary" { (icon("play")) "Start" } }
            }
        }
    }

    /// The command line that starts the same run as the form.
    fn command(&self, params: &Params, name: &str, filled: &Filled) -> Html {
        let input = fields::sample(&self.fields, &filled.given, filled.sent).map(|input| input.to_string()).unwrap_or_default();
        let options = [
            Question::text("input", "", "--input").filled(input),
            Question::text(fields::RUN_ID, "", "--id").filled(filled.given.get(fields::RUN_ID)),
            Question::repeated(fields::LABELS, "--label").filled(filled.given.get(fields::LABELS)),
        ];
        command_line(&format!("quorus start {name}{}", offer::in_namespace(params)), &options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parts::Fragment as _;

    fn subject() -> Subject {
        let schema =
            r#"{"type": "object", "required": ["region"], "properties": {"region": {"type": "string"}, "hosts": {"type": "array"}}}"#;
        let workflow = v1::Workflow {
            metadata: Some(v1::Metadata { name: "failover".into(), ..v1::Metadata::default() }),
            spec: Some(v1::WorkflowSpec { input_schema: Some(v1::JsonValue { json: schema.into() }), ..v1::WorkflowSpec::default() }),
            ..v1::Workflow::default()
        };
        Subject::new(v1::WorkflowVersion { workflow: Some(workflow), ..v1::WorkflowVersion::default() })
    }

    #[test]
    fn a_link_fills_in_the_form() {
        let params = Params::parse("workflow=failover&namespace=shop&input.region=eu");
        let filled = Filled { given: params.clone(), ..Filled::default() };
        let text = subject().page(&params, None, "r1", &filled).body.into_string();
        assert!(text.contains(r#"action="start?namespace=shop&amp;workflow=failover""#), "{text}");
        assert!(text.contains(r#"name="input.region" type="text" value="eu""#) && text.contains(r#"name="request" value="r1""#), "{text}");
    }

    #[test]
    fn mistakes_stand_beside_their_fields_and_nothing_typed_is_lost() {
        let violations = vec![("input.region".to_owned(), "it is <wrong>".to_owned()), ("run_id".to_owned(), "it has spaces".to_owned())];
        let mistakes = subject().mistakes(&errors::invalid(violations));
        assert_eq!(mistakes.keys().collect::<Vec<_>>(), ["input.region", "run_id"]);
        let filled = Filled { given: Params::parse("input.region=eu&run_id=a+b"), sent: true, mistakes, ..Filled::default() };
        let text = subject().page(&Params::parse("workflow=failover"), None, "r1", &filled).body.into_string();
        for part in [r#"value="eu""#, r#"value="a b""#, "it is &lt;wrong&gt;", "Nothing was started."] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        let other = subject().mistakes(&Status::unavailable("no leader"));
        assert_eq!(other.get("").map(String::as_str), Some("no leader"));
    }

    #[test]
    fn a_read_only_visitor_gets_a_command() {
        let text = subject().page(&Params::parse("namespace=shop"), Some("It is read-only."), "", &Filled::default()).body;
        assert!(offer::words(&text).contains(r#"quorus start failover -n shop --input '{"region":"..."}'"#), "{}", text.source());
        assert!(!text.source().contains("<form"), "{}", text.source());
    }

    #[test]
    fn a_run_is_started_again_with_exactly_its_input_and_never_with_a_hidden_value() {
        let again = |input: Value| {
            let earlier = Earlier { input: Some(input), labels: [("team".to_owned(), "a=b".to_owned())].into(), ..Earlier::default() };
            let mut subject = subject();
            let (params, filled) = subject.like(&Params::parse("workflow=failover&again=r"), &earlier);
            (subject.start_request(&params, &filled.given), params.get(AS_JSON).is_empty(), filled.differences)
        };
        for (input, has_fields) in [(r#"{"region":"eu"}"#, true), (r#"{"region":"eu","more":[null]}"#, false)] {
            let (request, shows_fields, _) = again(serde_json::from_str(input).unwrap());
            let request = request.unwrap();
            assert_eq!(
                (&request.input.unwrap().data[..], &request.labels["team"][..], shows_fields),
                (input.as_bytes(), "a=b", has_fields)
            );
        }
        let (request, _, differences) = again(serde_json::json!({"region": "[redacted]"}));
        assert!(request.unwrap_err()[""].contains("hidden value") && differences[0].contains("Enter them again"));
    }
}
