//! Definitions of all kinds except workflows. Each function has a `match` with an arm for each
//! kind. Kinds without an arm are applied by their own commands.

use prost::Message;
use quorus_client::{Client, Error, v1};
use quorus_spec::{
    ReadResource,
    applying::{SET_LABEL, stored_limit},
};
use serde_json::Value;
use tonic::Code;

use super::{Applied, Latest, Name};
use crate::cli::{failure::Failure, render, term};

/// Size of a page. Nodes return no larger ones.
const PAGE: u32 = 1000;

/// The name that people see for a kind. `None` if this module does not handle the kind.
pub(super) fn kind(kind: &str) -> Option<&'static str> {
    match kind {
        "Limit" => Some("limit"),
        "Secret" => Some("secret"),
        "Access" => Some("access"),
        "Slo" => Some("slo"),
        "Maintenance" => Some("maintenance"),
        "Notifier" => Some("notifier"),
        "Calendar" => Some("calendar"),
        "Policy" => Some("policy"),
        "Schedule" => Some("schedule"),
        "Trigger" => Some("trigger"),
        _ => None,
    }
}

/// The definition as canonical YAML, made from the decoded message.
pub(super) fn yaml(name: &Name, read: &ReadResource, set: Option<&str>) -> String {
    let value = match name.kind {
        "limit" => limit(read, set).map(|limit| render::value(&stored_limit(limit))),
        "secret" => secret(read, set).map(|secret| render::value(&secret)),
        "access" => access(read, set).map(|access| render::value(&access)),
        "slo" => slo(name, read, set).map(|slo| render::value(&slo)),
        "maintenance" => maintenance(name, read, set).map(|maintenance| render::value(&maintenance)),
        "notifier" => notifier(read, set).map(|notifier| render::value(&notifier)),
        "calendar" => calendar(read, set).map(|calendar| render::value(&calendar)),
        "policy" => policy(read, set).map(|policy| render::value(&policy)),
        "schedule" => schedule(name, read, set).map(|schedule| render::value(&schedule)),
        "trigger" => trigger(name, read, set).map(|trigger| render::value(&trigger)),
        _ => return read.text.clone(),
    };
    value.and_then(|value| term::yaml(&value)).unwrap_or_else(|_| read.text.clone())
}

/// Gets the definition that the cluster has under this name.
pub(super) async fn latest(client: &Client, name: &Name) -> Result<Option<Latest>, Failure> {
    let found = match name.kind {
        "limit" => {
            let asked = client.list_limits(v1::ListLimitsRequest { name: name.name.clone() }).await;
            let found = if_found(asked)?.and_then(|answer| answer.limits.into_iter().next()?.limit);
            found.map(|limit| render::value(&stored_limit(limit)))
        }
        "secret" => {
            let asked = client.list_secrets(v1::ListSecretsRequest { name: name.name.clone() }).await;
            let found = if_found(asked)?.and_then(|answer| answer.secrets.into_iter().next()?.secret);
            found.map(|secret| render::value(&secret))
        }
        "access" => {
            let asked = client.list_access(v1::ListAccessRequest { name: name.name.clone() }).await;
            let found = if_found(asked)?.and_then(|answer| answer.access.into_iter().next()?.access);
            found.map(|access| render::value(&access))
        }
        "slo" => {
            let request = v1::ListSlosRequest { namespace: name.namespace.clone(), name: name.name.clone() };
            let found = if_found(client.list_slos(request).await)?.and_then(|answer| answer.slos.into_iter().next()?.slo);
            found.map(|slo| render::value(&slo))
        }
        "maintenance" => {
            let request = v1::ListMaintenancesRequest { namespace: name.namespace.clone(), name: name.name.clone() };
            let found = if_found(client.list_maintenances(request).await)?;
            found.and_then(|answer| answer.maintenances.into_iter().next()?.maintenance).map(|maintenance| render::value(&maintenance))
        }
        "notifier" => {
            let asked = client.list_notifiers(v1::ListNotifiersRequest { name: name.name.clone() }).await;
            let found = if_found(asked)?.and_then(|answer| answer.notifiers.into_iter().next()?.notifier);
            found.map(|notifier| render::value(&notifier))
        }
        "calendar" => {
            let asked = client.list_calendars(v1::ListCalendarsRequest { name: name.name.clone() }).await;
            let found = if_found(asked)?.and_then(|answer| answer.calendars.into_iter().next()?.calendar);
            found.map(|calendar| render::value(&calendar))
        }
        "policy" => {
            let asked = client.list_policies(v1::ListPoliciesRequest { name: name.name.clone() }).await;
            let found = if_found(asked)?.and_then(|answer| answer.policies.into_iter().next()?.policy);
            found.map(|policy| render::value(&policy))
        }
        "schedule" => {
            let request = v1::GetScheduleRequest { namespace: name.namespace.clone(), name: name.name.clone(), ..Default::default() };
            if_found(client.get_schedule(request).await)?.and_then(|state| state.schedule).map(|schedule| render::value(&schedule))
        }
        "trigger" => {
            let request = v1::GetTriggerRequest { namespace: name.namespace.clone(), name: name.name.clone() };
            if_found(client.get_trigger(request).await)?.and_then(|state| state.trigger).map(|trigger| render::value(&trigger))
        }
        _ => return Err(unsupported_kind(name)),
    };
    // These kinds have no versions. The cluster only has the latest definition.
    let latest = |value: Value| {
        let set = value["metadata"]["labels"][SET_LABEL].as_str().map(str::to_owned);
        Ok(Latest { version: 0, yaml: term::yaml(&value)?, set })
    };
    found.map(latest).transpose()
}

/// Applies a definition. For limits, secrets, access rules, objectives, maintenance, notifiers, calendars and policies the API
/// has no dry run, so with `dry_run` only this program checks the definition.
pub(super) async fn apply(client: &Client, name: &Name, read: &ReadResource, set: Option<&str>, dry_run: bool) -> Result<Applied, Failure> {
    match name.kind {
        "limit" => {
            let limit = Some(limit(read, set)?);
            if dry_run {
                return Ok(Applied { changed: true, version: 0, value: Value::Null, warnings: Vec::new() });
            }
            let answer = client.apply_limit(v1::ApplyLimitRequest { limit, principal: None }).await?;
            Ok(Applied { changed: answer.changed, version: 0, value: render::value(&answer), warnings: Vec::new() })
        }
        "secret" => {
            let secret = Some(secret(read, set)?);
            if dry_run {
                return Ok(Applied { changed: true, version: 0, value: Value::Null, warnings: Vec::new() });
            }
            let answer = client.apply_secret(v1::ApplySecretRequest { secret, principal: None }).await?;
            Ok(Applied { changed: answer.changed, version: 0, value: render::value(&answer), warnings: Vec::new() })
        }
        "access" => {
            let access = Some(access(read, set)?);
            if dry_run {
                return Ok(Applied { changed: true, version: 0, value: Value::Null, warnings: Vec::new() });
            }
            let answer = client.apply_access(v1::ApplyAccessRequest { access, principal: None }).await?;
            Ok(Applied { changed: answer.changed, version: 0, value: render::value(&answer), warnings: answer.warnings })
        }
        "slo" => {
            let slo = Some(slo(name, read, set)?);
            if dry_run {
                return Ok(Applied { changed: true, version: 0, value: Value::Null, warnings: Vec::new() });
            }
            let answer = client.apply_slo(v1::ApplySloRequest { slo, principal: None }).await?;
            Ok(Applied { changed: answer.changed, version: 0, value: render::value(&answer), warnings: Vec::new() })
        }
        "maintenance" => {
            let maintenance = Some(maintenance(name, read, set)?);
            if dry_run {
                return Ok(Applied { changed: true, version: 0, value: Value::Null, warnings: Vec::new() });
            }
            let answer = client.apply_maintenance(v1::ApplyMaintenanceRequest { maintenance, principal: None }).await?;
            Ok(Applied { changed: answer.changed, version: 0, value: render::value(&answer), warnings: Vec::new() })
        }
        "notifier" => {
            let notifier = Some(notifier(read, set)?);
            if dry_run {
                return Ok(Applied { changed: true, version: 0, value: Value::Null, warnings: Vec::new() });
            }
            let answer = client.apply_notifier(v1::ApplyNotifierRequest { notifier, principal: None }).await?;
            Ok(Applied { changed: answer.changed, version: 0, value: render::value(&answer), warnings: Vec::new() })
        }
        "calendar" => {
            let calendar = Some(calendar(read, set)?);
            if dry_run {
                return Ok(Applied { changed: true, version: 0, value: Value::Null, warnings: Vec::new() });
            }
            let answer = client.apply_calendar(v1::ApplyCalendarRequest { calendar, principal: None }).await?;
            Ok(Applied { changed: answer.changed, version: 0, value: render::value(&answer), warnings: Vec::new() })
        }
        "policy" => {
            let policy = Some(policy(read, set)?);
            if dry_run {
                return Ok(Applied { changed: true, version: 0, value: Value::Null, warnings: Vec::new() });
            }
            let answer = client.apply_policy(v1::ApplyPolicyRequest { policy, principal: None }).await?;
            let warnings = answer.warnings.iter().map(|warning| format!("{}; {}", warning.message, warning.hint)).collect();
            Ok(Applied { changed: answer.changed, version: 0, value: render::value(&answer), warnings })
        }
        "schedule" => {
            let schedule = Some(schedule(name, read, set)?);
            let answer = client.apply_schedule(v1::ApplyScheduleRequest { schedule, dry_run, ..Default::default() }).await?;
            Ok(Applied { changed: answer.changed, version: 0, value: render::value(&answer), warnings: Vec::new() })
        }
        "trigger" => {
            let trigger = Some(trigger(name, read, set)?);
            let answer = client.apply_trigger(v1::ApplyTriggerRequest { trigger, dry_run, ..Default::default() }).await?;
            Ok(Applied { changed: answer.changed, version: 0, value: render::value(&answer), warnings: Vec::new() })
        }
        _ => Err(unsupported_kind(name)),
    }
}

/// The schedules, triggers, objectives and maintenance of a set.
pub(super) async fn of_set(client: &Client, namespace: &str, set: &str) -> Result<Vec<Name>, Error> {
    let of_set = |metadata, kind| member(metadata, kind, set);
    let mut found = Vec::new();
    let mut request = v1::ListSchedulesRequest { namespace: namespace.to_owned(), page_size: PAGE, ..Default::default() };
    while let Some(page) = if_supported(client.list_schedules(request.clone()).await)? {
        found.extend(page.schedules.into_iter().filter_map(|state| of_set(state.schedule?.metadata, "schedule")));
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    let mut request = v1::ListTriggersRequest { namespace: namespace.to_owned(), page_size: PAGE, ..Default::default() };
    while let Some(page) = if_supported(client.list_triggers(request.clone()).await)? {
        found.extend(page.triggers.into_iter().filter_map(|state| of_set(state.trigger?.metadata, "trigger")));
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    let request = v1::ListSlosRequest { namespace: namespace.to_owned(), ..Default::default() };
    let slos = if_supported(client.list_slos(request).await)?.unwrap_or_default().slos;
    found.extend(slos.into_iter().filter_map(|status| of_set(status.slo?.metadata, "slo")));
    let request = v1::ListMaintenancesRequest { namespace: namespace.to_owned(), ..Default::default() };
    let maintenances = if_supported(client.list_maintenances(request).await)?.unwrap_or_default().maintenances;
    found.extend(maintenances.into_iter().filter_map(|status| of_set(status.maintenance?.metadata, "maintenance")));
    Ok(found)
}

/// The definitions of a set that the whole cluster shares.
pub(super) async fn shared_of_set(client: &Client, set: &str) -> Result<Vec<Name>, Error> {
    let limits = if_supported(client.list_limits(v1::ListLimitsRequest::default()).await)?.unwrap_or_default().limits;
    let secrets = if_supported(client.list_secrets(v1::ListSecretsRequest::default()).await)?.unwrap_or_default().secrets;
    let limits = limits.into_iter().filter_map(|status| member(status.limit?.metadata, "limit", set));
    let secrets = secrets.into_iter().filter_map(|status| member(status.secret?.metadata, "secret", set));
    let access = if_supported(client.list_access(v1::ListAccessRequest::default()).await)?.unwrap_or_default().access;
    let access = access.into_iter().filter_map(|status| member(status.access?.metadata, "access", set));
    let notifiers = if_supported(client.list_notifiers(v1::ListNotifiersRequest::default()).await)?.unwrap_or_default().notifiers;
    let notifiers = notifiers.into_iter().filter_map(|status| member(status.notifier?.metadata, "notifier", set));
    let calendars = if_supported(client.list_calendars(v1::ListCalendarsRequest::default()).await)?.unwrap_or_default().calendars;
    let calendars = calendars.into_iter().filter_map(|status| member(status.calendar?.metadata, "calendar", set));
    let policies = if_supported(client.list_policies(v1::ListPoliciesRequest::default()).await)?.unwrap_or_default().policies;
    let policies = policies.into_iter().filter_map(|status| member(status.policy?.metadata, "policy", set));
    Ok(limits.chain(secrets).chain(access).chain(notifiers).chain(calendars).chain(policies).collect())
}

fn member(metadata: Option<v1::Metadata>, kind: &'static str, set: &str) -> Option<Name> {
    let metadata = metadata.filter(|metadata| metadata.labels.get(SET_LABEL).is_some_and(|label| label == set))?;
    Some(Name { kind, namespace: metadata.namespace, name: metadata.name })
}

/// Deletes a definition that [`of_set`] or [`shared_of_set`] found.
pub(super) async fn delete(client: &Client, name: &Name) -> Result<(), Error> {
    let Name { kind, namespace, name } = name.clone();
    match kind {
        "limit" => client.delete_limit(v1::DeleteLimitRequest { name, principal: None }).await.map(drop),
        "secret" => client.delete_secret(v1::DeleteSecretRequest { name, principal: None }).await.map(drop),
        "access" => client.delete_access(v1::DeleteAccessRequest { name, principal: None }).await.map(drop),
        "slo" => client.delete_slo(v1::DeleteSloRequest { namespace, name, ..Default::default() }).await.map(drop),
        "maintenance" => client.delete_maintenance(v1::DeleteMaintenanceRequest { namespace, name, ..Default::default() }).await.map(drop),
        "notifier" => client.delete_notifier(v1::DeleteNotifierRequest { name, principal: None }).await.map(drop),
        "calendar" => client.delete_calendar(v1::DeleteCalendarRequest { name, principal: None }).await.map(drop),
        "policy" => client.delete_policy(v1::DeletePolicyRequest { name, principal: None }).await.map(drop),
        "schedule" => client.delete_schedule(v1::DeleteScheduleRequest { namespace, name, ..Default::default() }).await.map(drop),
        _ => client.delete_trigger(v1::DeleteTriggerRequest { namespace, name, ..Default::default() }).await.map(drop),
    }
}

fn limit(read: &ReadResource, set: Option<&str>) -> Result<v1::Limit, Failure> {
    let mut limit = decoded::<v1::Limit>(read)?;
    join(limit.metadata.get_or_insert_default(), set);
    Ok(limit)
}

fn secret(read: &ReadResource, set: Option<&str>) -> Result<v1::Secret, Failure> {
    let mut secret = decoded::<v1::Secret>(read)?;
    join(secret.metadata.get_or_insert_default(), set);
    Ok(secret)
}

fn access(read: &ReadResource, set: Option<&str>) -> Result<v1::Access, Failure> {
    let mut access = decoded::<v1::Access>(read)?;
    join(access.metadata.get_or_insert_default(), set);
    Ok(access)
}

fn slo(name: &Name, read: &ReadResource, set: Option<&str>) -> Result<v1::Slo, Failure> {
    let mut slo = decoded::<v1::Slo>(read)?;
    complete(&mut slo.metadata, name, set);
    Ok(slo)
}

fn maintenance(name: &Name, read: &ReadResource, set: Option<&str>) -> Result<v1::Maintenance, Failure> {
    let mut maintenance = decoded::<v1::Maintenance>(read)?;
    complete(&mut maintenance.metadata, name, set);
    Ok(maintenance)
}

fn notifier(read: &ReadResource, set: Option<&str>) -> Result<v1::Notifier, Failure> {
    let mut notifier = decoded::<v1::Notifier>(read)?;
    join(notifier.metadata.get_or_insert_default(), set);
    Ok(notifier)
}

fn calendar(read: &ReadResource, set: Option<&str>) -> Result<v1::Calendar, Failure> {
    let mut calendar = decoded::<v1::Calendar>(read)?;
    join(calendar.metadata.get_or_insert_default(), set);
    Ok(calendar)
}

fn policy(read: &ReadResource, set: Option<&str>) -> Result<v1::Policy, Failure> {
    let mut policy = decoded::<v1::Policy>(read)?;
    join(policy.metadata.get_or_insert_default(), set);
    Ok(policy)
}

fn schedule(name: &Name, read: &ReadResource, set: Option<&str>) -> Result<v1::Schedule, Failure> {
    let mut schedule = decoded::<v1::Schedule>(read)?;
    complete(&mut schedule.metadata, name, set);
    Ok(schedule)
}

fn trigger(name: &Name, read: &ReadResource, set: Option<&str>) -> Result<v1::Trigger, Failure> {
    let mut trigger = decoded::<v1::Trigger>(read)?;
    complete(&mut trigger.metadata, name, set);
    Ok(trigger)
}

/// Adds the namespace and the set, so that the metadata equal those that the cluster stores.
fn complete(metadata: &mut Option<v1::Metadata>, name: &Name, set: Option<&str>) {
    let metadata = metadata.get_or_insert_default();
    if metadata.namespace.is_empty() {
        let namespace = if name.namespace.is_empty() { quorus_spec::DEFAULT_NAMESPACE } else { &name.namespace };
        metadata.namespace = namespace.to_owned();
    }
    join(metadata, set);
}

fn join(metadata: &mut v1::Metadata, set: Option<&str>) {
    if let Some(set) = set {
        metadata.labels.insert(SET_LABEL.to_owned(), set.to_owned());
    }
}

/// The namespace that a definition names. Empty if it names none.
pub(super) fn namespace(kind: &str, read: &ReadResource) -> String {
    let metadata = match kind {
        "slo" => read.decode::<v1::Slo>().ok().and_then(|slo| slo.metadata),
        "maintenance" => read.decode::<v1::Maintenance>().ok().and_then(|maintenance| maintenance.metadata),
        "schedule" => read.decode::<v1::Schedule>().ok().and_then(|schedule| schedule.metadata),
        "trigger" => read.decode::<v1::Trigger>().ok().and_then(|trigger| trigger.metadata),
        _ => None,
    };
    metadata.unwrap_or_default().namespace
}

/// Returns `None` if the cluster does not know the method, or if the caller may not use it. Then there are no definitions
/// of this kind that this command could delete.
fn if_supported<T>(answer: Result<T, Error>) -> Result<Option<T>, Error> {
    match answer {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.api().is_some_and(|api| matches!(api.code, Code::Unimplemented | Code::PermissionDenied)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns `None` if the cluster has no such definition.
fn if_found<T>(answer: Result<T, Error>) -> Result<Option<T>, Failure> {
    match answer {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.api().is_some_and(|api| api.code == Code::NotFound) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn decoded<M: Message + prost::Name + Default>(read: &ReadResource) -> Result<M, Failure> {
    read.decode().map_err(|_| Failure::error(format!("`{}` is no {}", read.name, M::NAME)))
}

/// The failure for a kind that this module does not handle.
fn unsupported_kind(name: &Name) -> Failure {
    let failure = Failure::usage(format!("{} `{}` is not applied together with workflows", name.kind, name.name));
    failure.hint(format!("see `quorus {}s apply -f FILE`", name.kind))
}
