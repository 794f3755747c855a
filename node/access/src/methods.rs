//! The table of all methods: what each needs, and where its request names the namespace. A method without an entry
//! is refused.

use std::{collections::BTreeMap, sync::LazyLock};

use crate::{
    Permission,
    Permission::{Approve, ClusterAdmin, ClusterOperate, ClusterRead, Data, Define, Purge, Read, Repair, Start, Work},
};

/// The credential or permission that the caller of a method needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// Everybody may call the method.
    Nothing,
    /// Everybody with a valid credential may call the method.
    Identity,
    /// Only nodes of the cluster may call the method.
    Node,
    /// The caller needs a permission.
    Permission(Permission, Place),
}

/// How the namespace of a request is found, for which the caller needs a permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// The namespace is the first field of the request.
    Field,
    /// The same, but for `*` the permission in one namespace is enough. The service then leaves out the others.
    FieldOrAny,
    /// The namespace is that of the definition in the first field of the request.
    Definition,
    /// The namespace is that of the workflow in the request, which is a message or a text.
    Workflow,
    /// The namespace is that of the run to start. A start that ends another run also needs the permission `repair`.
    Run,
    /// The namespace is that of the run to start and signal. A start that ends another run also needs the permission
    /// `repair`.
    SignalledRun,
    /// The namespace is that of the dry run to start. A start that ends another dry run also needs the permission `repair`.
    DryRun,
    /// The namespace is part of the reference to a value in the request.
    Reference,
    /// The namespace is that of the run whose logs are read. If the request names none, the permission is needed in
    /// all namespaces.
    Logs,
    /// The permission in one namespace is enough, no matter which.
    Any,
    /// The permission is needed in all namespaces.
    All,
}

use Place::{All, Any, Definition, DryRun, Field, FieldOrAny, Logs, Reference, Run, SignalledRun, Workflow};

const fn needs(permission: Permission, place: Place) -> Needs {
    Needs::Permission(permission, place)
}

/// All services for clients, with their methods.
const SERVICES: &[(&str, &[(&str, Needs)])] = &[
    (
        "quorus.v1.AccessService",
        &[
            ("ApplyAccess", needs(ClusterAdmin, All)),
            ("CheckAccess", Needs::Identity),
            ("CreateKey", needs(ClusterAdmin, All)),
            ("DeleteAccess", needs(ClusterAdmin, All)),
            ("GetAccessMatrix", Needs::Identity),
            ("GetLogin", Needs::Nothing),
            ("ListAccess", needs(ClusterAdmin, All)),
            ("ListKeys", needs(ClusterAdmin, All)),
            ("RevokeCredential", needs(ClusterAdmin, All)),
            ("WhoAmI", Needs::Nothing),
        ],
    ),
    (
        "quorus.v1.AuditLogService",
        &[
            ("GetAuditHead", Needs::Node),
            ("ListAuditEntries", needs(ClusterAdmin, All)),
            ("ListAuditHashes", needs(ClusterAdmin, All)),
            ("ReadAuditLines", needs(ClusterAdmin, All)),
        ],
    ),
    ("quorus.v1.AuditService", &[("ExportReplica", needs(ClusterAdmin, All))]),
    (
        "quorus.v1.BackupService",
        &[
            ("GetBackupStatus", needs(ClusterRead, All)),
            // This method reads an archive at an address in the request, with the credentials of the node.
            ("ListBackups", needs(ClusterAdmin, All)),
            ("StartBackup", needs(ClusterAdmin, All)),
            ("StopBackup", needs(ClusterAdmin, All)),
        ],
    ),
    (
        "quorus.v1.ClusterService",
        &[
            ("ChangeNode", needs(ClusterOperate, All)),
            ("CompareReplicas", needs(ClusterOperate, All)),
            ("FinalizeFormat", needs(ClusterAdmin, All)),
            ("GetClusterStatus", needs(ClusterRead, All)),
            ("GetDiagnostics", needs(ClusterAdmin, All)),
            ("GetErasure", needs(ClusterAdmin, All)),
            // Clients with a region call this to find near nodes.
            ("ListNodes", Needs::Identity),
            ("SetLeaderRegions", needs(ClusterOperate, All)),
            ("DrainRegion", needs(ClusterOperate, All)),
            ("UndrainRegion", needs(ClusterOperate, All)),
            ("SetStrictRules", needs(ClusterAdmin, All)),
            ("SetUnverifiedApprovals", needs(ClusterAdmin, All)),
            ("StartErasure", needs(ClusterAdmin, All)),
        ],
    ),
    ("quorus.v1.ConcurrencyService", &[("ListConcurrency", needs(Read, Field))]),
    // The service checks each definition as the method of its kind would.
    ("quorus.v1.DefinitionService", &[("ApplyDefinitions", Needs::Identity), ("PlanDefinitions", Needs::Identity)]),
    ("quorus.v1.FileService", &[("GetFile", needs(Data, Field))]),
    (
        "quorus.v1.IndexService",
        &[
            ("CountRuns", needs(Read, FieldOrAny)),
            ("DiscardDeadLetter", needs(Repair, Field)),
            ("ListDeadLetters", needs(Read, Field)),
            ("ListNamespaces", needs(Read, Any)),
            ("PurgeRun", needs(Purge, Field)),
            ("RedriveDeadLetter", needs(Repair, Field)),
        ],
    ),
    (
        "quorus.v1.LifecycleService",
        &[
            ("AnnotateRun", needs(Repair, Field)),
            ("ApproveStep", needs(Approve, Field)),
            ("CompensateRun", needs(Repair, Field)),
            ("ExplainRun", needs(Read, Field)),
            ("ListApprovals", needs(Read, Field)),
            ("MigrateRun", needs(Repair, Field)),
            ("PauseRun", needs(Repair, Field)),
            ("RestartRun", needs(Repair, Field)),
            ("ResumeRun", needs(Repair, Field)),
            ("RetryRun", needs(Repair, Field)),
            ("SignalRun", needs(Start, Field)),
            ("SignalWithStartRun", needs(Start, SignalledRun)),
            ("SkipStep", needs(Repair, Field)),
        ],
    ),
    (
        "quorus.v1.LimitService",
        &[
            ("ApplyLimit", needs(ClusterOperate, All)),
            ("DeleteLimit", needs(ClusterOperate, All)),
            ("ListLimits", needs(ClusterRead, All)),
            ("ResetBreaker", needs(ClusterOperate, All)),
        ],
    ),
    ("quorus.v1.LogService", &[("GetRunLogs", needs(Data, Logs))]),
    (
        "quorus.v1.NotifierService",
        &[
            ("ApplyNotifier", needs(ClusterAdmin, All)),
            ("DeleteNotifier", needs(ClusterAdmin, All)),
            ("ListNotifiers", needs(ClusterRead, All)),
            // This method sends messages to receivers outside of the cluster.
            ("TestNotifier", needs(ClusterAdmin, All)),
        ],
    ),
    (
        "quorus.v1.PolicyService",
        &[
            ("ApplyPolicy", needs(ClusterAdmin, All)),
            ("DeletePolicy", needs(ClusterAdmin, All)),
            // Authors and starters have to know the rules that judge them.
            ("ListPolicies", needs(Read, Any)),
            ("OverridePolicy", needs(ClusterOperate, All)),
        ],
    ),
    (
        "quorus.v1.QueueService",
        &[("ListQueues", needs(ClusterRead, All)), ("PauseQueue", needs(ClusterOperate, All)), ("ResumeQueue", needs(ClusterOperate, All))],
    ),
    ("quorus.v1.RestoreService", &[("GetRestoreReport", needs(ClusterRead, All)), ("ReleaseCluster", needs(ClusterAdmin, All))]),
    (
        "quorus.v1.RunService",
        &[
            ("CancelRun", needs(Repair, Field)),
            ("CheckRun", needs(Work, Field)),
            ("GetPayload", needs(Data, Reference)),
            ("GetRun", needs(Read, Field)),
            ("GetRunHistory", needs(Read, Field)),
            ("ListItems", needs(Read, Field)),
            ("ListRuns", needs(Read, FieldOrAny)),
            ("StartDryRun", needs(Start, DryRun)),
            ("StartRun", needs(Start, Run)),
            ("TerminateRun", needs(Repair, Field)),
            ("WatchRun", needs(Read, Field)),
        ],
    ),
    (
        "quorus.v1.ScheduleService",
        &[
            ("ApplyCalendar", needs(ClusterOperate, All)),
            ("ApplySchedule", needs(Define, Definition)),
            ("BackfillSchedule", needs(Start, Field)),
            ("CancelBackfill", needs(Repair, Field)),
            ("DeleteCalendar", needs(ClusterOperate, All)),
            ("DeleteSchedule", needs(Define, Field)),
            ("GetSchedule", needs(Read, Field)),
            ("ListCalendars", needs(Read, Any)),
            ("ListFirings", needs(Read, Field)),
            ("ListSchedules", needs(Read, Field)),
            ("OverrideCalendar", needs(ClusterOperate, All)),
            ("PauseSchedule", needs(Repair, Field)),
            ("ResumeSchedule", needs(Repair, Field)),
            ("TriggerSchedule", needs(Start, Field)),
        ],
    ),
    (
        "quorus.v1.SecretService",
        &[("ApplySecret", needs(ClusterAdmin, All)), ("DeleteSecret", needs(ClusterAdmin, All)), ("ListSecrets", needs(ClusterRead, All))],
    ),
    (
        "quorus.v1.SloService",
        &[
            ("ApplyMaintenance", needs(Define, Definition)),
            ("ApplySlo", needs(Define, Definition)),
            ("DeleteMaintenance", needs(Define, Field)),
            ("DeleteSlo", needs(Define, Field)),
            ("ListMaintenances", needs(Read, Field)),
            ("ListSlos", needs(Read, Field)),
            ("OverrideSlo", needs(Repair, Field)),
        ],
    ),
    (
        "quorus.v1.TemplateService",
        &[("ApplyTemplate", needs(Define, Definition)), ("DeleteTemplate", needs(Define, Field)), ("ListTemplates", needs(Read, Field))],
    ),
    (
        "quorus.v1.TriggerService",
        &[
            ("ApplyTrigger", needs(Define, Definition)),
            ("DeleteTrigger", needs(Define, Field)),
            ("GetTrigger", needs(Read, Field)),
            ("ListTriggers", needs(Read, Field)),
            ("PauseTrigger", needs(Repair, Field)),
            ("ResumeTrigger", needs(Repair, Field)),
            ("TestTrigger", needs(Define, Field)),
        ],
    ),
    (
        "quorus.v1.TrustService",
        &[
            ("CreateJoinToken", needs(ClusterAdmin, All)),
            ("DropRoot", needs(ClusterAdmin, All)),
            ("GetTrust", needs(ClusterRead, All)),
            ("RotateIssuer", needs(ClusterAdmin, All)),
            ("SetSecurity", needs(ClusterAdmin, All)),
        ],
    ),
    (
        "quorus.v1.WorkerAdminService",
        &[
            ("DrainWorker", needs(ClusterOperate, All)),
            ("ListWorkers", needs(ClusterRead, All)),
            ("UndrainWorker", needs(ClusterOperate, All)),
        ],
    ),
    ("quorus.v1.WorkerService", &[("Work", needs(Work, All))]),
    (
        "quorus.v1.WorkflowService",
        &[
            ("ApplyWorkflow", needs(Define, Workflow)),
            ("DeleteWorkflow", needs(Define, Field)),
            ("GetWorkflow", needs(Read, Field)),
            ("ListWorkflowVersions", needs(Read, Field)),
            ("ListWorkflows", needs(Read, Field)),
            ("PauseWorkflow", needs(Repair, Field)),
            ("PlanWorkflow", needs(Read, Any)),
            ("ResumeWorkflow", needs(Repair, Field)),
        ],
    ),
];

/// Methods that a node calls before it has a certificate. `Join` and `ShareTrust` need a join token instead. `Probe`
/// only returns which node this is, so everybody may call it.
const JOINING: &[&str] = &["quorus.peer.v1.NodeService/Join", "quorus.peer.v1.NodeService/Probe", "quorus.peer.v1.NodeService/ShareTrust"];

/// Services whose methods all need the same credential, except for those in [`JOINING`]. Each entry has the beginning
/// of the paths.
const WHOLE: &[(&str, Needs)] =
    &[("quorus.peer.v1.", Needs::Node), ("grpc.health.v1.Health/", Needs::Nothing), ("grpc.reflection.", Needs::Identity)];

/// Methods with a stream, which can be open while the access rules change.
const STREAMS: &[&str] = &[
    "quorus.v1.AuditService/ExportReplica",
    "quorus.v1.RunService/WatchRun",
    "quorus.v1.WorkerService/Work",
    "quorus.peer.v1.DispatchService/Link",
    "quorus.peer.v1.RaftService/Exchange",
    "quorus.peer.v1.RaftService/InstallSnapshot",
];

/// True if a method has a stream in one direction or both.
pub fn is_stream(method: &str) -> bool {
    STREAMS.contains(&method) || method.starts_with("grpc.reflection.")
}

/// Returns what the caller of a method needs; `None` if the method is not in the table. `method` is like
/// `quorus.v1.RunService/StartRun`.
pub fn needs_of(method: &str) -> Option<Needs> {
    static TABLE: LazyLock<BTreeMap<String, Needs>> = LazyLock::new(|| {
        let joining = JOINING.iter().map(|method| ((*method).to_owned(), Needs::Nothing));
        methods().chain(joining).collect()
    });
    let whole = || WHOLE.iter().find(|(prefix, _)| method.starts_with(prefix)).map(|(_, needs)| *needs);
    TABLE.get(method).copied().or_else(whole)
}

/// All methods for clients, and what they need.
pub fn methods() -> impl Iterator<Item = (String, Needs)> {
    SERVICES.iter().flat_map(|(service, methods)| methods.iter().map(move |(name, needs)| (format!("{service}/{name}"), *needs)))
}

/// True if a method takes a credential that no majority has confirmed lately. These methods tell operators what is wrong
/// with a cluster, and callers who they are. None shows a run or a definition, or changes anything.
pub(crate) fn works_without_majority(method: &str, needs: Needs) -> bool {
    const STATUS: [&str; 3] = [
        "quorus.v1.ClusterService/GetClusterStatus",
        "quorus.v1.BackupService/GetBackupStatus",
        "quorus.v1.RestoreService/GetRestoreReport",
    ];
    (matches!(needs, Needs::Nothing | Needs::Identity) && !method.starts_with("quorus.v1.DefinitionService/")) || STATUS.contains(&method)
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use prost_types::{DescriptorProto, FileDescriptorSet};

    use super::*;

    /// The manual's page about access rules.
    const MANUAL: &str = include_str!("../../../docs/operate/access.md");

    /// The name of the first field of a message, and its type if that is a message.
    fn first_field(message: &DescriptorProto) -> (&str, &str) {
        let first = message.field.iter().find(|field| field.number() == 1);
        first.map_or(("", ""), |field| (field.name(), field.type_name()))
    }

    #[test]
    fn every_method_has_an_entry_that_fits_its_request() {
        let files = FileDescriptorSet::decode(quorus_proto::DESCRIPTORS).unwrap().file;
        let mut known: BTreeMap<_, _> = methods().collect();
        for file in files.iter().filter(|file| file.package().starts_with("quorus.")) {
            for (service, method) in file.service.iter().flat_map(|service| service.method.iter().map(move |method| (service, method))) {
                let name = format!("{}.{}/{}", file.package(), service.name(), method.name());
                let needs = needs_of(&name).unwrap_or_else(|| panic!("{name} has no entry in the table of methods"));
                known.remove(&name);
                assert_eq!(is_stream(&name), method.client_streaming() || method.server_streaming(), "{name}");
                if file.package() == "quorus.peer.v1" {
                    assert_eq!(needs == Needs::Node, service.name() != "NodeService", "{name}");
                    continue;
                }
                let input = method.input_type().rsplit('.').next().unwrap();
                let message = files.iter().flat_map(|file| &file.message_type).find(|message| message.name() == input).unwrap();
                let (field, kind) = first_field(message);
                match needs {
                    Needs::Permission(_, Place::Field) => assert_eq!(field, "namespace", "{name}"),
                    Needs::Permission(_, Place::Definition) => {
                        let definitions =
                            ["Maintenance", "Schedule", "Slo", "StepTemplate", "Trigger"].map(|name| format!(".quorus.v1.{name}"));
                        assert!(definitions.iter().any(|known| known == kind), "{name}: {kind}");
                    }
                    Needs::Permission(permission, Place::All) => {
                        assert!(permission.is_of_cluster(), "{name}");
                        assert_ne!(field, "namespace", "{name} is about one namespace");
                    }
                    _ => {}
                }
            }
        }
        assert_eq!(known, BTreeMap::new(), "these methods don't exist");
    }

    #[test]
    fn the_manual_has_the_same_table() {
        for permission in Permission::ALL {
            let row = MANUAL.lines().find(|line| line.starts_with(&format!("| `{permission}` |")));
            let row = row.unwrap_or_else(|| panic!("docs/operate/access.md has no row for {permission}"));
            let cells: Vec<_> = row.split('|').map(str::trim).collect();
            let listed = |cell: &str| cell.split(", ").map(|word| word.trim_matches('`').to_owned()).collect::<Vec<_>>();
            let of_permission = |needs: &Needs| matches!(needs, Needs::Permission(needed, _) if *needed == permission);
            let mut names: Vec<_> = methods().filter(|(_, needs)| of_permission(needs)).collect();
            names.sort_by_key(|(name, _)| name.to_string());
            let names: Vec<_> = names.iter().filter_map(|(name, _)| name.split_once('/')).map(|(_, name)| name.to_owned()).collect();
            assert_eq!(listed(cells[2]), names, "methods that need {permission}");
            assert_eq!(listed(cells[3]), permission.roles().collect::<Vec<_>>(), "roles with {permission}");
        }
    }

    #[test]
    fn what_is_not_in_the_table_is_unknown() {
        assert_eq!(needs_of("quorus.v1.RunService/Guess"), None);
        assert_eq!(needs_of("quorus.peer.v1.SystemService/Propose"), Some(Needs::Node));
        assert_eq!(needs_of("quorus.peer.v1.NodeService/Join"), Some(Needs::Nothing));
        assert_eq!(needs_of("quorus.peer.v1.NodeService/Guess"), Some(Needs::Node));
        assert_eq!(needs_of("grpc.health.v1.Health/Check"), Some(Needs::Nothing));
    }
}
