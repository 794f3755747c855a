//! Definitions of all kinds, with the calls that read and apply each kind.

use quorus_proto::{
    REASON_METADATA,
    v1::{self, apply_workflow_request, notifier_service_client::NotifierServiceClient, secret_service_client::SecretServiceClient},
};
use quorus_spec::{DEFAULT_NAMESPACE, ReadResource, applying, render, value_to_yaml};
use tonic::{Code, Request, Status, metadata::MetadataValue};

use crate::{calls::Calls, offer};

macro_rules! definitions {
    ($($kind:ident),*) => {
        /// A definition without mistakes.
        #[derive(Clone, Debug)]
        pub(super) enum Definition {
            $($kind(Box<v1::$kind>)),*
        }

        impl Definition {
            pub(super) const KINDS: &[&str] = &[$(stringify!($kind)),*];

            /// `None` if the document has mistakes.
            pub(super) fn decode(read: &ReadResource) -> Option<Self> {
                match read.kind.as_str() {
                    $(stringify!($kind) => read.decode::<v1::$kind>().ok().map(Self::from),)*
                    _ => None,
                }
            }

            /// The kind as it is written in files, such as `Workflow`.
            pub(super) fn kind(&self) -> &'static str {
                match self {
                    $(Self::$kind(_) => stringify!($kind)),*
                }
            }

            pub(super) fn metadata(&self) -> v1::Metadata {
                match self {
                    $(Self::$kind(message) => message.metadata.clone().unwrap_or_default()),*
                }
            }

            pub(super) fn metadata_mut(&mut self) -> &mut v1::Metadata {
                match self {
                    $(Self::$kind(message) => message.metadata.get_or_insert_default()),*
                }
            }

            fn value(&self) -> serde_json::Value {
                match self {
                    $(Self::$kind(message) => render::value(message.as_ref())),*
                }
            }
        }

        $(impl From<v1::$kind> for Definition {
            fn from(message: v1::$kind) -> Self {
                Self::$kind(Box::new(message))
            }
        })*
    };
}

definitions!(Workflow, Schedule, Trigger, Slo, Maintenance, Limit, Secret, Access, Notifier, Calendar, Policy);

/// The answer of the cluster to a definition.
#[derive(Debug, Default)]
pub(super) struct Applied {
    pub(super) changed: bool,
    /// 0 for kinds without versions.
    pub(super) version: u64,
    /// Warnings that only the cluster can give.
    pub(super) warnings: Vec<String>,
}

impl Definition {
    /// The kind in lower case.
    pub(super) fn noun(&self) -> String {
        self.kind().to_lowercase()
    }

    /// The namespace that the definition belongs to. `None` if it belongs to the whole cluster.
    pub(super) fn namespace(&self) -> Option<String> {
        let named = self.metadata().namespace;
        (!applying::is_shared(&self.noun())).then(|| if named.is_empty() { DEFAULT_NAMESPACE.to_owned() } else { named })
    }

    /// Canonical YAML: equal definitions have equal texts.
    pub(super) fn yaml(&self) -> String {
        match self {
            Self::Workflow(workflow) => applying::workflow_yaml(workflow),
            Self::Limit(limit) => value_to_yaml(&render::value(&applying::stored_limit(*limit.clone()))),
            other => value_to_yaml(&other.value()),
        }
    }

    /// The definition that the cluster has under the same name, with its version.
    pub(super) async fn stored(&self, api: &Calls) -> Result<Option<(Self, u64)>, Status> {
        match self.ask_for_stored(api, 0).await {
            Err(status) if status.code() == Code::NotFound => Ok(None),
            found => found,
        }
    }

    /// Like [`Self::stored`], but with the error of the API if there is none. `version` is that of a workflow, or 0
    /// for the latest.
    pub(super) async fn ask_for_stored(&self, api: &Calls, version: u64) -> Result<Option<(Self, u64)>, Status> {
        let (namespace, name) = (self.namespace().unwrap_or_default(), self.metadata().name);
        // The definition in the first entry of a list.
        macro_rules! listed {
            ($call:expr, $list:ident, $field:ident) => {
                Box::pin($call).await?.into_inner().$list.into_iter().find_map(|status| status.$field).map(Self::from)
            };
        }
        let found = match self {
            Self::Workflow(_) => {
                let answer = api.workflows().get_workflow(v1::GetWorkflowRequest { namespace, name, version }).await?.into_inner();
                return Ok(answer.workflow.and_then(|stored| Some((stored.workflow?.into(), stored.version))));
            }
            Self::Schedule(_) => {
                let answer = api.schedules().get_schedule(v1::GetScheduleRequest { namespace, name, ..Default::default() }).await?;
                answer.into_inner().schedule.and_then(|state| state.schedule).map(Self::from)
            }
            Self::Trigger(_) => {
                let answer = api.triggers().get_trigger(v1::GetTriggerRequest { namespace, name }).await?;
                answer.into_inner().trigger.and_then(|state| state.trigger).map(Self::from)
            }
            Self::Slo(_) => listed!(api.slos().list_slos(v1::ListSlosRequest { namespace, name }), slos, slo),
            Self::Maintenance(_) => {
                listed!(api.slos().list_maintenances(v1::ListMaintenancesRequest { namespace, name }), maintenances, maintenance)
            }
            Self::Limit(_) => listed!(api.limits().list_limits(v1::ListLimitsRequest { name }), limits, limit),
            Self::Secret(_) => listed!(api.secrets().list_secrets(v1::ListSecretsRequest { name }), secrets, secret),
            Self::Access(_) => listed!(api.access().list_access(v1::ListAccessRequest { name }), access, access),
            Self::Notifier(_) => listed!(api.notifiers().list_notifiers(v1::ListNotifiersRequest { name }), notifiers, notifier),
            Self::Calendar(_) => listed!(api.schedules().list_calendars(v1::ListCalendarsRequest { name }), calendars, calendar),
            Self::Policy(_) => listed!(api.policies().list_policies(v1::ListPoliciesRequest { name }), policies, policy),
        };
        Ok(found.map(|definition| (definition, 0)))
    }

    /// Applies the definition. With `dry_run`, the cluster only checks it, if the API has a dry run for its kind.
    pub(super) async fn apply(&self, api: &Calls, dry_run: bool, reason: &str) -> Result<Applied, Status> {
        let principal = offer::principal();
        // Sends a request with the definition in `$field`, and the reason.
        macro_rules! send {
            ($client:ident.$method:ident, $request:ident { $field:ident: $definition:expr $(, $more:ident)* }) => {{
                let request = v1::$request { $field: Some(*$definition), principal, $($more),* };
                Box::pin(api.$client().$method(with_reason(request, reason))).await?.into_inner()
            }};
        }
        let plain = |changed| Applied { changed, ..Applied::default() };
        let warned = |changed, problems: Vec<v1::Problem>| Applied { warnings: problems.iter().map(warning).collect(), ..plain(changed) };
        Ok(match self.clone() {
            Self::Workflow(workflow) => {
                let definition = Some(apply_workflow_request::Definition::Workflow(*workflow));
                let request = with_reason(v1::ApplyWorkflowRequest { definition, dry_run, principal }, reason);
                let answer = api.workflows().apply_workflow(request).await?.into_inner();
                let version = answer.workflow.map_or(0, |stored| stored.version);
                Applied { changed: answer.changed, version, warnings: applying::cluster_warnings(&answer.warnings) }
            }
            Self::Schedule(it) => {
                let next = 0;
                let answer = send!(schedules.apply_schedule, ApplyScheduleRequest { schedule: it, dry_run, next });
                warned(answer.changed, answer.warnings)
            }
            Self::Trigger(it) => {
                let answer = send!(triggers.apply_trigger, ApplyTriggerRequest { trigger: it, dry_run });
                warned(answer.changed, answer.warnings)
            }
            _ if dry_run => Applied::default(),
            Self::Slo(it) => plain(send!(slos.apply_slo, ApplySloRequest { slo: it }).changed),
            Self::Maintenance(it) => plain(send!(slos.apply_maintenance, ApplyMaintenanceRequest { maintenance: it }).changed),
            Self::Limit(it) => plain(send!(limits.apply_limit, ApplyLimitRequest { limit: it }).changed),
            Self::Secret(it) => plain(send!(secrets.apply_secret, ApplySecretRequest { secret: it }).changed),
            Self::Notifier(it) => plain(send!(notifiers.apply_notifier, ApplyNotifierRequest { notifier: it }).changed),
            Self::Calendar(it) => plain(send!(schedules.apply_calendar, ApplyCalendarRequest { calendar: it }).changed),
            Self::Access(it) => {
                let answer = send!(access.apply_access, ApplyAccessRequest { access: it });
                Applied { warnings: answer.warnings, ..plain(answer.changed) }
            }
            Self::Policy(it) => {
                let answer = send!(policies.apply_policy, ApplyPolicyRequest { policy: it });
                warned(answer.changed, answer.warnings)
            }
        })
    }
}

// No other page calls these services.
impl Calls {
    fn secrets(&self) -> SecretServiceClient<Self> {
        SecretServiceClient::new(self.clone())
    }

    fn notifiers(&self) -> NotifierServiceClient<Self> {
        NotifierServiceClient::new(self.clone())
    }
}

fn warning(problem: &v1::Problem) -> String {
    if problem.hint.is_empty() { problem.message.clone() } else { format!("{}; {}", problem.message, problem.hint) }
}

/// A request with the reason for the audit log, if there is one.
fn with_reason<M>(message: M, reason: &str) -> Request<M> {
    let mut request = Request::new(message);
    if !reason.is_empty() {
        request.metadata_mut().insert_bin(REASON_METADATA, MetadataValue::from_bytes(reason.as_bytes()));
    }
    request
}
