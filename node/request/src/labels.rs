//! The labels that say what has started a run. Filters, notifiers and indicators rely on them, so only nodes set them.

use std::collections::BTreeMap;

use quorus_proto::v1;
use tonic::Status;

use crate::{
    caller::{self, CallerKind},
    wire::{RequestContext, errors},
};

/// The label with the name of the schedule that started a run.
pub const SCHEDULE: &str = "quorus.schedule";
/// The label with the id of the backfill that started a run.
pub const BACKFILL: &str = "quorus.backfill";
/// The label with the name of the trigger that started a run.
pub const TRIGGER: &str = "quorus.trigger";
/// The label with the name of the trigger for which a run fetches events.
pub const POLL: &str = quorus_text::results::POLL_LABEL;
/// The label with the begin of the alert that started a run.
pub const ALERT: &str = "quorus.alert_started_at";

/// True if only nodes may set the label with this name.
fn is_reserved(name: &str) -> bool {
    [SCHEDULE, BACKFILL, TRIGGER, POLL, ALERT].contains(&name)
}

/// The labels of a workflow that its runs get.
pub fn inherited(of_workflow: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut labels = of_workflow.clone();
    labels.retain(|name, _| !is_reserved(name));
    labels
}

/// The labels of a run that its child runs get. Those of Quorus say what has started the run, or which set has its workflow.
pub fn handed_on(of_run: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut labels = of_run.clone();
    labels.retain(|name, _| !name.starts_with("quorus."));
    labels
}

/// A warning for each label of a workflow that its runs don't get. Clients know the code, and always show the warning.
pub fn warnings(of_workflow: &BTreeMap<String, String>) -> Vec<v1::Problem> {
    let warning = |name: &String| v1::Problem {
        path: "metadata.labels".to_owned(),
        code: "reserved-label".to_owned(),
        message: format!("runs don't get the label `{name}` from their workflow, because only Quorus sets it"),
        hint: "choose another name".to_owned(),
        warning: true,
        ..v1::Problem::default()
    };
    of_workflow.keys().filter(|name| is_reserved(name)).map(warning).collect()
}

/// Checks the labels of a start that came over the API.
///
/// # Errors
/// INVALID_ARGUMENT if a label is reserved, and the start is not that of a node.
pub fn check_start(labels: &BTreeMap<String, String>, request_context: &RequestContext) -> Result<(), Status> {
    // Without access rules, callers are not known. The node that sent the request on has checked it.
    let is_of_node = || {
        caller::serving(|serving| serving.caller.kind == CallerKind::Node).unwrap_or(request_context.forwarded || request_context.relayed)
    };
    let violation = |name: &String| (format!("labels.{name}"), "is set only by Quorus: leave it out, or choose another name".to_owned());
    let violations: Vec<_> = labels.keys().filter(|name| is_reserved(name) && !is_of_node()).map(violation).collect();
    if violations.is_empty() { Ok(()) } else { Err(errors::invalid(violations)) }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use super::*;
    use crate::caller::{Caller, Serving};

    fn labels(names: &[&str]) -> BTreeMap<String, String> {
        names.iter().map(|name| ((*name).to_owned(), "x".to_owned())).collect()
    }

    #[tokio::test]
    async fn only_nodes_say_what_has_started_a_run() {
        let direct = RequestContext::within(Duration::from_secs(1));
        let (forwarded, relayed) = (RequestContext::of(&direct.forward(())), RequestContext::of(&direct.relay(())));
        let by = |kind| Arc::new(Serving { caller: Caller { kind, ..Caller::default() }.into(), ..Serving::default() });
        for name in [SCHEDULE, BACKFILL, TRIGGER, ALERT] {
            let labels = labels(&["team", name]);
            assert!(check_start(&labels, &direct).unwrap_err().message().contains(name));
            assert!(check_start(&labels, &forwarded).is_ok() && check_start(&labels, &relayed).is_ok());
            assert!(by(CallerKind::Person).call(|| check_start(&labels, &forwarded)).is_err());
            assert!(by(CallerKind::Node).call(|| check_start(&labels, &forwarded)).is_ok());
        }
        assert!(check_start(&labels(&["team", "quorus.dev/set"]), &direct).is_ok());
    }

    #[test]
    fn a_workflow_passes_on_no_reserved_label() {
        let of_workflow = labels(&["team", "quorus.dev/set", SCHEDULE]);
        assert_eq!(inherited(&of_workflow), labels(&["team", "quorus.dev/set"]));
        assert!(matches!(&warnings(&of_workflow)[..], [warning] if warning.message.contains(SCHEDULE)));
    }
}
