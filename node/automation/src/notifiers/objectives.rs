//! Raises an alarm when the error budget of an objective is spent, and ends it when the budget has recovered.
//!
//! Group 0 stores the raised alarms, so each new leader knows them. It stores the objective as it was at that time.
//! So the same receivers get the message about the end, even if the objective was changed or deleted.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use prost::Message as _;
use quorus_engine::Timestamp;
use quorus_node_base::tasks::Restartable;
use quorus_node_request::wire::errors;
use quorus_node_service::ServiceContext;
use quorus_node_state::{
    slo::{Count, SloKey},
    system::{SloBook, SystemCommand, spent_entry},
};
use quorus_proto::{
    log::{ChangeResource, NoticeCause, NoticeSubject},
    v1::{NotifierEvent, Slo},
};
use quorus_text::shell_word;
use serde_json::json;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{
    alarm::{Alarm, raise},
    lanes::leads_system,
    message::known_facts,
};

/// Pause between two checks of the budgets.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Starts the task that checks the budgets until `stop` is cancelled. It does something only while this node leads
/// group 0.
pub(super) fn start(api: Arc<ServiceContext>, stop: CancellationToken) {
    api.host.tasks().restartable(Restartable::Objectives, &stop, api.clone(), |api| {
        Box::pin(async move {
            loop {
                tokio::time::sleep(LOOK_EVERY).await;
                if let Err(status) = look(api).await {
                    tracing::debug!(%status, "the budgets of objectives can't be checked yet");
                }
            }
        })
    });
}

/// Raises alarms for budgets that were spent since the last check, and ends those for budgets that have recovered.
async fn look(api: &ServiceContext) -> Result<(), Status> {
    let resources = api.system.resources();
    let is_asked_for = resources.notifiers.values().any(|notifier| notifier.resource.is_on(NotifierEvent::SloBurns));
    if !is_asked_for && resources.spent.is_empty() {
        return Ok(());
    }
    // With a wrong clock, the wrong runs would be counted. A restored cluster may be a test of the backup, so it
    // sends no messages.
    let is_held = api.system.cluster().is_some_and(|cluster| cluster.held.is_some());
    if !leads_system(api) || is_held || api.clock_bound.is_outside() {
        return Ok(());
    }
    // After the barrier, this replica has everything that earlier leaders recorded.
    api.port.read_barrier().await?;
    let (resources, book, now) = (api.system.resources(), api.system.objectives(), api.clock.now());
    for (key, stored) in &book.slos {
        let count = api.system.count_for(key, &stored.objective, now).map_err(|error| errors::internal(&error))?;
        let is_spent = count.is_spent(&stored.objective);
        match resources.spent.get(key) {
            None if is_spent && is_asked_for && !is_in_maintenance(&book, key, &stored.slo, now) => {
                tell(api, key, &stored.slo, alarm(key, &stored.slo, words(count), false, now)).await?;
            }
            Some(told) if !is_spent => tell(api, key, told, alarm(key, told, words(count), true, now)).await?,
            _ => {}
        }
    }
    for (key, told) in resources.spent.iter().filter(|(key, _)| !book.slos.contains_key(*key)) {
        tell(api, key, told, alarm(key, told, "the objective was deleted".to_owned(), true, now)).await?;
    }
    Ok(())
}

/// Raises or ends an alarm, and records that. If this leader dies in between, the next one repeats it.
async fn tell(api: &ServiceContext, key: &SloKey, slo: &Slo, alarm: Alarm) -> Result<(), Status> {
    raise(api, &alarm).await?;
    let resource = if alarm.over { Bytes::new() } else { slo.encode_to_vec().into() };
    let change = ChangeResource { name: spent_entry(key), resource, principal: None };
    api.port.propose(&SystemCommand::ChangeResource(change)).await.map(drop)
}

/// True if maintenance of all workflows of an objective is under way.
fn is_in_maintenance(book: &SloBook, key: &SloKey, slo: &Slo, now: Timestamp) -> bool {
    let workflows = slo.spec.as_ref().map_or(&[][..], |spec| spec.workflows.as_slice());
    !workflows.is_empty() && workflows.iter().all(|workflow| book.in_maintenance(&key.namespace, workflow, now))
}

fn words(Count { good, bad }: Count) -> String {
    format!("{bad} of {} runs were bad", good.saturating_add(bad))
}

fn alarm(key: &SloKey, slo: &Slo, reason: String, over: bool, time: Timestamp) -> Alarm {
    let (metadata, spec) = (slo.metadata.clone().unwrap_or_default(), slo.spec.clone().unwrap_or_default());
    let run = |workflow: &String| json!({"namespace": key.namespace, "workflow": workflow, "labels": metadata.labels});
    Alarm {
        cause: NoticeCause::SloBurns,
        over,
        time,
        about: spec.workflows.iter().map(run).collect(),
        subject: NoticeSubject {
            key: format!("slo/{}/{}", key.namespace, key.name),
            title: format!("The error budget of objective {}/{} is spent", key.namespace, key.name),
            reason,
            facts: known_facts([
                ("namespace", key.namespace.clone()),
                ("slo", key.name.clone()),
                ("workflow", spec.workflows.join(",")),
                ("owner", metadata.owner.clone()),
                ("runbook", metadata.runbook.clone()),
                ("command", format!("quorus slo status {} -n {}", shell_word(&key.name), shell_word(&key.namespace))),
            ]),
            link: spec.link,
        },
    }
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{Metadata, SloSpec};

    use super::*;

    #[test]
    fn an_alarm_is_about_each_workflow_of_the_objective() {
        let key = SloKey { namespace: "shop".to_owned(), name: "orders".to_owned() };
        let labels = [("team".to_owned(), "payments".to_owned())].into();
        let metadata = Metadata { name: "orders".to_owned(), owner: "ada".to_owned(), labels, ..Metadata::default() };
        let spec = SloSpec { workflows: vec!["pay".to_owned(), "ship".to_owned()], ..SloSpec::default() };
        let slo = Slo { metadata: Some(metadata), spec: Some(spec), ..Slo::default() };
        let alarm = |over| alarm(&key, &slo, words(Count { good: 5, bad: 3 }), over, Timestamp(1));
        let Alarm { about, subject, .. } = alarm(false);
        let of = |workflow: &str| json!({"namespace": "shop", "workflow": workflow, "labels": {"team": "payments"}});
        assert_eq!(about, [of("pay"), of("ship")]);
        assert_eq!((subject.reason.as_str(), subject.facts["workflow"].as_str()), ("3 of 8 runs were bad", "pay,ship"));
        assert_eq!(subject.facts["command"], "quorus slo status orders -n shop");
        assert!(!subject.facts.contains_key("runbook"), "nobody has named one");
        assert_eq!(alarm(true).subject.key, subject.key, "receivers end what they began");
    }
}
