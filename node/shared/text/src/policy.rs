//! Texts about policies.

use quorus_proto::v1;

use super::lower;

/// What an override of a policy covers. An empty name stands for all.
pub fn override_scope(namespace: &str, workflow: &str, run_id: &str) -> String {
    let parts = [("run", run_id), ("workflow", workflow), ("namespace", namespace)];
    let parts: Vec<String> = parts.iter().filter(|(_, name)| !name.is_empty()).map(|(noun, name)| format!("{noun} {name}")).collect();
    if parts.is_empty() { "everything in all namespaces".to_owned() } else { parts.join(" of ") }
}

/// When a policy judges, for example `start`.
pub fn policy_point(spec: &v1::PolicySpec) -> String {
    lower(spec.at().as_str_name(), "POLICY_POINT_")
}

/// The mode of a policy, for example `dry_run`.
pub fn policy_mode(spec: &v1::PolicySpec) -> String {
    match spec.mode() {
        v1::PolicyMode::Unspecified => "dry_run".to_owned(),
        mode => lower(mode.as_str_name(), "POLICY_MODE_"),
    }
}
