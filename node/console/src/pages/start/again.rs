//! Fills in the start form with the input and the labels of an earlier run.

use std::collections::BTreeMap;

use quorus_engine::REDACTED;
use quorus_node_request::labels;
use quorus_proto::{REFERENCE_ENCODING, v1};
use serde_json::Value;
use tonic::Status;

use crate::{params::Params, visitor::Visitor};

/// The run that is started again.
#[derive(Debug, Default)]
pub(super) struct Earlier {
    pub(super) version: u64,
    pub(super) input: Option<Value>,
    /// The labels that the run got from its start, and not from its workflow, a schedule or a trigger.
    pub(super) labels: BTreeMap<String, String>,
}

impl Earlier {
    /// Reads the run that the parameters `again` and `uid` name.
    pub(super) async fn read(visitor: &Visitor, params: &Params) -> Result<Self, Status> {
        let (namespace, run_id, run_uid) = (params.namespace().to_owned(), params.get("again").to_owned(), params.get("uid").to_owned());
        let request = v1::GetRunRequest { namespace: namespace.clone(), run_id, run_uid, ..Default::default() };
        let run = visitor.api.runs().get_run(request).await?.into_inner().run.unwrap_or_default();
        let request = v1::GetWorkflowRequest { namespace, name: run.workflow.clone(), version: run.workflow_version };
        // If that version was deleted, its labels count as those of the start.
        let version = visitor.api.workflows().get_workflow(request).await.ok().and_then(|answer| answer.into_inner().workflow);
        let of_workflow = version.and_then(|version| version.workflow?.metadata).unwrap_or_default().labels;
        let labels = own_labels(&run, &of_workflow);
        Ok(Self { version: run.workflow_version, input: value(visitor, run.input.unwrap_or_default()).await?, labels })
    }
}

/// The labels that a run got from its start.
pub(crate) fn own_labels(run: &v1::Run, of_workflow: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut labels = labels::inherited(&run.labels);
    labels.retain(|name, value| of_workflow.get(name) != Some(value));
    labels
}

/// True if the run has its input itself, as JSON without hidden values.
pub(crate) fn shows_whole_input(run: &v1::Run) -> bool {
    run.input.as_ref().filter(|input| !input.data.is_empty()).is_none_or(|input| {
        matches!(input.encoding.as_str(), "" | "json") && serde_json::from_slice(&input.data).is_ok_and(|value| !has_hidden(&value))
    })
}

async fn value(visitor: &Visitor, mut payload: v1::Payload) -> Result<Option<Value>, Status> {
    if payload.encoding == REFERENCE_ENCODING {
        // An input always fits into one answer.
        let request = v1::GetPayloadRequest { reference: String::from_utf8_lossy(&payload.data).into_owned() };
        payload = visitor.api.runs().get_payload(request).await?.into_inner().payload.unwrap_or_default();
    }
    if payload.data.is_empty() {
        return Ok(None);
    }
    let input = serde_json::from_slice(&payload.data).ok().filter(|_| matches!(payload.encoding.as_str(), "" | "json"));
    let why = "The input of this run is encrypted as a whole, or is not JSON. The form can't hold it; use `quorus start`.";
    input.map(Some).ok_or_else(|| Status::failed_precondition(why))
}

/// True if a part of the value is only the mark for a hidden one.
pub(super) fn has_hidden(value: &Value) -> bool {
    match value {
        Value::Array(elements) => elements.iter().any(has_hidden),
        Value::Object(members) => members.values().any(has_hidden),
        other => other == REDACTED,
    }
}
