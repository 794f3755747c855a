//! Decides which calls of each method are written to the audit log, and which methods are refused while it
//! can't be written.

use std::{collections::HashMap, sync::LazyLock};

use prost::Message as _;
use prost_types::FileDescriptorSet;
use quorus_proto::DESCRIPTORS;

use super::message::{Fields, Messages};

/// The package of the services for clients. Of calls between nodes, only refusals are written: clients cause
/// these calls, and their own calls are written.
const PACKAGE: &str = "quorus.v1";

/// Decides which calls of a method are written into the audit log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Care {
    /// Only refused calls are written to the audit log.
    Refusals,
    /// Each call is written to the audit log.
    Calls,
    /// Each call is written. While the audit log can't be written, calls are refused.
    Guarded,
    /// Like `Guarded`, but the audit log line is also synced to disk before the answer is sent.
    Synced,
}

/// A method of the API.
#[derive(Debug)]
pub(super) struct Method {
    /// Service and method, such as `RunService/StartRun`.
    pub(super) name: String,
    pub(super) care: Care,
    /// The fields of its requests that are read.
    pub(super) fields: Fields,
}

/// All methods, by the path of their calls.
static METHODS: LazyLock<HashMap<String, Method>> = LazyLock::new(|| {
    // Decoding can't fail: the build generates the descriptors together with the services.
    let files = FileDescriptorSet::decode(DESCRIPTORS).unwrap_or_default();
    let messages = Messages::of(&files);
    let mut methods = HashMap::new();
    for file in &files.file {
        for service in &file.service {
            for method in &service.method {
                let care = if file.package() == PACKAGE { care(service.name(), method.name()) } else { Care::Refusals };
                let fields = if care == Care::Refusals { Fields::default() } else { messages.fields(method.input_type()) };
                let name = format!("{}/{}", service.name(), method.name());
                methods.insert(format!("/{}.{name}", file.package()), Method { name, care, fields });
            }
        }
    }
    methods
});

/// Stands for all methods that do not exist.
static OTHER: LazyLock<Method> = LazyLock::new(|| Method { name: "unknown".to_owned(), care: Care::Refusals, fields: Fields::default() });

/// The API method with this path.
pub(super) fn method(path: &str) -> &'static Method {
    METHODS.get(path).unwrap_or_else(other)
}

/// The entry for a method that does not exist.
pub(super) fn other() -> &'static Method {
    &OTHER
}

/// True if a method, such as `RunService/GetRun`, only reads.
pub fn only_reads(method: &str) -> bool {
    const VERBS: [&str; 11] = ["Get", "List", "Watch", "Count", "Explain", "Plan", "Test", "Check", "WhoAmI", "Read", "Export"];
    let name = method.rsplit('/').next().unwrap_or_default();
    // The test of a notifier sends messages to receivers outside of the cluster.
    name != "TestNotifier" && VERBS.iter().any(|verb| name.starts_with(verb))
}

/// Returns which calls of a client method are written. A new method needs no entry here: its calls are
/// written unless its name says that it only reads.
fn care(service: &str, method: &str) -> Care {
    match (service, method) {
        // These methods return payloads, log lines and files, which users may want to protect.
        ("RunService", "GetRun" | "GetPayload" | "GetRunHistory" | "ListItems" | "WatchRun")
        | ("LogService", "GetRunLogs")
        | ("FileService", "GetFile")
        | ("AuditService", "ExportReplica") => Care::Guarded,
        ("AuditLogService", "ListAuditEntries" | "ReadAuditLines") => Care::Calls,
        // The history of a run has the leases and outcomes that workers send on their streams.
        ("WorkerService", _) => Care::Refusals,
        _ if only_reads(method) => Care::Refusals,
        (
            "ClusterService" | "BackupService" | "RestoreService" | "SecretService" | "AccessService" | "TrustService" | "PolicyService"
            | "DefinitionService",
            _,
        ) => Care::Synced,
        _ => Care::Calls,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_changes_something_or_shows_data_is_written() {
        let care = |path: &str| method(&format!("/quorus.{path}")).care;
        for (path, expected) in [
            ("v1.RunService/StartRun", Care::Calls),
            ("v1.RunService/GetRun", Care::Guarded),
            ("v1.FileService/GetFile", Care::Guarded),
            ("v1.NotifierService/TestNotifier", Care::Calls),
            ("v1.RunService/ListRuns", Care::Refusals),
            ("v1.WorkflowService/DeleteWorkflow", Care::Calls),
            ("v1.SecretService/DeleteSecret", Care::Synced),
            ("v1.ClusterService/ChangeNode", Care::Synced),
            ("v1.ClusterService/GetClusterStatus", Care::Refusals),
            ("v1.WorkerService/Work", Care::Refusals),
            ("peer.v1.SystemService/Propose", Care::Refusals),
            ("v1.RunService/Guess", Care::Refusals),
        ] {
            assert_eq!(care(path), expected, "{path}");
        }
        assert_eq!(method("/wp-login.php").name, "unknown");
    }
}
