//! The page that starts a run: a form made from the schema of the workflow's input.
//!
//! Parameters of the address fill in fields, such as `start?workflow=failover&input.region=eu`. So a runbook can link
//! to a form that is already filled in.

mod fields;

use axum::response::{IntoResponse, Redirect, Response};
use maud::{Markup, html};
use quorus_node_request::wire::{errors, errors::reason};
use quorus_proto::v1;
use quorus_spec::text;
use serde_json::Value;
use tonic::Status;
use tonic_types::StatusExt as _;

use self::fields::{Field, Mistakes};
use crate::{
    answer::{Page, Refusal, http_status},
    params::Params,
    parts::web_link,
    visitor::{Form, Visitor},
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
}

/// Shows the form for the workflow that the parameter `workflow` names.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let subject = Subject::find(&visitor, &params).await?;
    let filled = Filled { given: params.clone(), ..Filled::default() };
    Ok(visitor.show(&params, subject.page(&params, visitor.read_only, &new_request(), &filled)))
}

/// Starts a run with the input from a form, and redirects to it. If that fails, shows the form again with its values.
pub(crate) async fn start(params: Params, form: Form) -> Result<Response, Refusal> {
    let Form { visitor, fields: given } = form;
    let subject = Subject::find(&visitor, &params).await?;
    let mut request = given.get("request").to_owned();
    let (status, mistakes) = match fields::read(&subject.fields, &given) {
        Ok(input) => match visitor.api.runs().start_run(start_request(&params, &given, &request, input.as_ref())).await {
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
    let filled = Filled { given, sent: true, mistakes };
    let mut response = visitor.show(&params, subject.page(&params, None, &request, &filled));
    *response.status_mut() = status;
    Ok(response)
}

/// Creates a request id for a form, so that two clicks on its button start only one run.
fn new_request() -> String {
    uuid::Uuid::new_v4().to_string()
}

fn start_request(params: &Params, given: &Params, request: &str, input: Option<&Value>) -> v1::StartRunRequest {
    v1::StartRunRequest {
        namespace: params.namespace().to_owned(),
        workflow: params.get("workflow").to_owned(),
        run_id: given.get(fields::RUN_ID).to_owned(),
        request_id: format!("console-{request}"),
        input: input.map(|input| v1::Payload { data: input.to_string().into(), encoding: "json".to_owned() }),
        // An open cluster records this name. A secure cluster ignores it, and records the verified caller.
        principal: Some(v1::Principal { subject: "console".to_owned(), ..v1::Principal::default() }),
        ..v1::StartRunRequest::default()
    }
}

impl Subject {
    async fn find(visitor: &Visitor, params: &Params) -> Result<Self, Refusal> {
        let request =
            v1::GetWorkflowRequest { namespace: params.namespace().to_owned(), name: params.get("workflow").to_owned(), version: 0 };
        let workflow = visitor.api.workflows().get_workflow(request).await?.into_inner().workflow.unwrap_or_default();
        Ok(Self::new(workflow))
    }

    fn new(workflow: v1::WorkflowVersion) -> Self {
        let spec = workflow.workflow.as_ref().and_then(|workflow| workflow.spec.as_ref());
        let schema = spec.and_then(|spec| serde_json::from_str(&spec.input_schema.as_ref()?.json).ok());
        Self { fields: fields::of(schema.as_ref()), workflow }
    }

    /// Assigns the mistakes in an error of the API to the fields of the form.
    fn mistakes(&self, status: &Status) -> Mistakes {
        let violations = status.get_details_bad_request().map(|details| details.field_violations).unwrap_or_default();
        if violations.is_empty() {
            return [(String::new(), status.message().to_owned())].into();
        }
        let fields: Vec<_> = self.fields.iter().cloned().chain([fields::run_id()]).collect();
        fields::beside(&fields, violations.into_iter().map(|violation| (violation.field, violation.description)))
    }

    fn page(&self, params: &Params, read_only: Option<&str>, request: &str, filled: &Filled) -> Page {
        let metadata = self.workflow.workflow.clone().unwrap_or_default().metadata.unwrap_or_default();
        let title = format!("Start {}", metadata.name);
        let body = html! {
            h1 { (title) }
            @if !metadata.description.is_empty() { p { (metadata.description) } }
            @if !metadata.runbook.is_empty() { p { "Runbook: " (web_link(&metadata.runbook)) } }
            @if let Some(paused) = &self.workflow.paused {
                p class="unsure" {
                    "This workflow is paused since " (text::time(paused.since.as_ref())) ", so the run waits until somebody resumes it."
                    @if !paused.reason.is_empty() { " Reason: " (paused.reason) }
                }
            }
            @match read_only {
                None => { (self.form(params, request, filled)) }
                Some(why) => {
                    p class="quiet" { (why) " Use this command instead:" }
                    p { code { (self.command(params, &metadata.name)) } }
                }
            }
        };
        Page::new(title, body)
    }

    fn form(&self, params: &Params, request: &str, filled: &Filled) -> Markup {
        let address = params.elsewhere().with("workflow", params.get("workflow")).link("start");
        let fields = self.fields.iter().cloned().chain([fields::run_id()]);
        html! {
            @if let Some(mistake) = filled.mistakes.get("") { p class="bad" role="alert" { (mistake) } }
            @if filled.mistakes.keys().any(|name| !name.is_empty()) {
                p class="bad" role="alert" { "Nothing was started. The mistakes are shown beside the fields." }
            }
            form method="post" action=(address) {
                input id="request" type="hidden" name="request" value=(request);
                @for (number, field) in fields.enumerate() { (field.show(number, &filled.given, filled.sent, &filled.mistakes)) }
                button { "Start" }
            }
        }
    }

    /// The command line that starts the same run as the form.
    fn command(&self, params: &Params, name: &str) -> String {
        let namespace = text::namespace_option(params.namespace());
        let input = match fields::sample(&self.fields) {
            properties @ Value::Object(_) => text::shell_word(&properties.to_string()),
            _ => "JSON".to_owned(),
        };
        format!("quorus start {name}{namespace} --input {input}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let filled = Filled { given: Params::parse("input.region=eu&run_id=a+b"), sent: true, mistakes };
        let text = subject().page(&Params::parse("workflow=failover"), None, "r1", &filled).body.into_string();
        for part in [r#"value="eu""#, r#"value="a b""#, "it is &lt;wrong&gt;", "Nothing was started."] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        let other = subject().mistakes(&Status::unavailable("no leader"));
        assert_eq!(other.get("").map(String::as_str), Some("no leader"));
    }

    #[test]
    fn a_read_only_visitor_gets_a_command() {
        let text = subject().page(&Params::parse("namespace=shop"), Some("It is read-only."), "", &Filled::default()).body.into_string();
        assert!(text.contains("quorus start failover -n shop --input '{&quot;region&quot;:") && !text.contains("<form"), "{text}");
    }
}
