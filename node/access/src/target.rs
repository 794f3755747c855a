//! Finds the namespace that a request is about.
//!
//! Requests are read here and again by their service, both times by the same library, so the two always agree. Most
//! requests have the namespace in their first field; for those, nothing else is decoded.

use prost::{DecodeError, Message};
use quorus_proto::v1::{self, apply_workflow_request::Definition};

use crate::Place;

/// The namespace and other facts in a request that the decision about it needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Target {
    /// The namespace that the request is about. Empty if it is about none.
    pub(super) namespace: String,
    /// True if the request can end another run.
    pub(super) ends_run: bool,
}

/// A request with the namespace in its first field.
#[derive(Clone, PartialEq, Message)]
struct InNamespace {
    #[prost(string, tag = "1")]
    namespace: String,
}

/// Any request with a definition in its first field. All definitions have their metadata in the same field, so one
/// type can decode them all.
#[derive(Clone, PartialEq, Message)]
struct Defining {
    #[prost(message, optional, tag = "1")]
    definition: Option<Defined>,
}

#[derive(Clone, PartialEq, Message)]
struct Defined {
    #[prost(message, optional, tag = "3")]
    metadata: Option<v1::Metadata>,
}

/// Reads what a request is about. `message` is the encoded request.
pub(super) fn of(place: Place, message: &[u8]) -> Result<Target, DecodeError> {
    let namespace = match place {
        Place::Field | Place::FieldOrAny => InNamespace::decode(message)?.namespace,
        Place::Definition => {
            let definition = Defining::decode(message)?.definition;
            definition.and_then(|definition| definition.metadata).unwrap_or_default().namespace
        }
        Place::Workflow => {
            let request = v1::ApplyWorkflowRequest::decode(message)?;
            let workflow = match request.definition {
                Some(Definition::Workflow(workflow)) => Some(workflow),
                // The text is only read: whether it is valid depends on the templates of the cluster.
                Some(Definition::Source(source)) => quorus_language::read(&source.text, &source.name).workflow,
                None => None,
            };
            let named = workflow.and_then(|workflow| workflow.metadata).unwrap_or_default().namespace;
            if named.is_empty() { request.namespace } else { named }
        }
        Place::Run => return Ok(of_run(v1::StartRunRequest::decode(message)?)),
        Place::SignalledRun => return Ok(of_run(v1::SignalWithStartRunRequest::decode(message)?.start.unwrap_or_default())),
        Place::DryRun => return Ok(of_run(v1::StartDryRunRequest::decode(message)?.start.unwrap_or_default())),
        Place::Reference => {
            let reference = v1::GetPayloadRequest::decode(message)?.reference;
            reference.split('/').next().unwrap_or_default().to_owned()
        }
        // Without a namespace, the request is about the runs of all namespaces.
        Place::Logs => return Ok(Target { namespace: v1::GetRunLogsRequest::decode(message)?.namespace, ends_run: false }),
        Place::Any | Place::All => return Ok(Target::default()),
    };
    Ok(Target { namespace: or_default(namespace), ends_run: false })
}

fn of_run(start: v1::StartRunRequest) -> Target {
    let ends_run = matches!(start.on_conflict(), v1::ConflictPolicy::TerminateExisting | v1::ConflictPolicy::CancelExisting);
    Target { namespace: or_default(start.namespace), ends_run }
}

/// The namespace that a request means.
pub(super) fn or_default(namespace: String) -> String {
    if namespace.is_empty() { quorus_language::DEFAULT_NAMESPACE.to_owned() } else { namespace }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn namespace(place: Place, message: &impl Message) -> String {
        of(place, &message.encode_to_vec()).unwrap().namespace
    }

    #[test]
    fn the_namespace_is_found_wherever_it_is() {
        let metadata = || Some(v1::Metadata { name: "x".into(), namespace: "shop".into(), ..v1::Metadata::default() });
        let get = v1::GetRunRequest { namespace: "shop".into(), run_id: "r".into(), ..v1::GetRunRequest::default() };
        assert_eq!(namespace(Place::Field, &get), "shop");
        assert_eq!(namespace(Place::Field, &v1::GetRunRequest::default()), "default");
        let schedule = Some(v1::Schedule { metadata: metadata(), ..v1::Schedule::default() });
        assert_eq!(namespace(Place::Definition, &v1::ApplyScheduleRequest { schedule, ..Default::default() }), "shop");
        let trigger = Some(v1::Trigger { metadata: metadata(), ..v1::Trigger::default() });
        assert_eq!(namespace(Place::Definition, &v1::ApplyTriggerRequest { trigger, ..Default::default() }), "shop");
        let workflow = Definition::Workflow(v1::Workflow { metadata: metadata(), ..v1::Workflow::default() });
        let apply = v1::ApplyWorkflowRequest { definition: Some(workflow), ..Default::default() };
        assert_eq!(namespace(Place::Workflow, &apply), "shop");
        let text =
            "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: x, namespace: shop}\nspec: {steps: [{id: a, task: {type: t}}]}\n";
        let source = Definition::Source(v1::Source { text: text.into(), name: "x.yaml".into() });
        assert_eq!(namespace(Place::Workflow, &v1::ApplyWorkflowRequest { definition: Some(source), ..Default::default() }), "shop");
        for (text, meant) in [(text.to_owned(), "shop"), (text.replace(", namespace: shop", ""), "bank")] {
            let definition = Some(Definition::Source(v1::Source { text, ..Default::default() }));
            let request = v1::ApplyWorkflowRequest { definition, namespace: "bank".into(), ..Default::default() };
            assert_eq!(namespace(Place::Workflow, &request), meant);
        }
        assert_eq!(namespace(Place::Logs, &v1::GetRunLogsRequest { namespace: "shop".into(), ..Default::default() }), "shop");
        assert_eq!(namespace(Place::Logs, &v1::GetRunLogsRequest::default()), "");
        assert_eq!(namespace(Place::Reference, &v1::GetPayloadRequest { reference: "shop/r/7/input".into() }), "shop");
    }

    #[test]
    fn a_start_that_ends_another_run_is_noticed() {
        let mut start = v1::StartRunRequest { namespace: "shop".into(), ..v1::StartRunRequest::default() };
        assert_eq!(of(Place::Run, &start.encode_to_vec()).unwrap(), Target { namespace: "shop".into(), ends_run: false });
        start.set_on_conflict(v1::ConflictPolicy::TerminateExisting);
        let both = v1::SignalWithStartRunRequest { start: Some(start), ..v1::SignalWithStartRunRequest::default() };
        assert_eq!(of(Place::SignalledRun, &both.encode_to_vec()).unwrap(), Target { namespace: "shop".into(), ends_run: true });
    }
}
