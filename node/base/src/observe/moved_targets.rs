//! Keeps log filters working that name a module of version 0.2.0, such as `quorus_node::dispatch=debug`.
//!
//! The target of a log line is the path of its module. In that version, all modules were in the crate `quorus_node`.

const FORMER_CRATE: &str = "quorus_node::";

/// Each module of that crate that wrote to the log, and its path today.
const MOVED: &[(&str, &str)] = &[
    ("access", "quorus_node_access"),
    ("api", "quorus_node_api"),
    ("api::limit_service", "quorus_node_api::flow::limit_service"),
    ("attention", "quorus_node_automation::notifiers::attention"),
    ("audit", "quorus_node_request::audit"),
    ("audit_hashes", "quorus_node_automation::audit_hashes"),
    ("backup", "quorus_node_cluster::backup"),
    ("balance", "quorus_node_cluster::balance"),
    ("bootstrap", "quorus_node_cluster::bootstrap"),
    ("clock", "quorus_node_base::clock"),
    ("clock_bound", "quorus_node_base::clock::bound"),
    ("clock_guard", "quorus_node_leader::clock_guard"),
    ("damaged_files", "quorus_node_cluster::damaged_files"),
    ("definitions", "quorus_node_request::definitions"),
    ("disk_space", "quorus_node_base::disk_space"),
    ("dispatch", "quorus_node_leader::dispatch"),
    ("executors", "quorus_node_workers::executors"),
    ("finalizer", "quorus_node_cluster::finalizer"),
    ("fitness", "quorus_node_cluster::fitness"),
    ("folder", "quorus_node_base::folder"),
    ("gateway", "quorus_node_workers::gateway"),
    ("health", "quorus_node_api::server::health"),
    ("leader", "quorus_node_leader::actors"),
    ("liveness", "quorus_node_cluster::liveness"),
    ("members", "quorus_node_cluster::members"),
    ("notifiers", "quorus_node_automation::notifiers"),
    ("observe", "quorus_node_base::observe"),
    ("recover", "quorus_node_cluster::recover"),
    ("replicas", "quorus_node_leader::local_replicas"),
    ("restore", "quorus_node_cluster::restore"),
    ("restore::service", "quorus_node_api::cluster::restore_service"),
    ("schedules", "quorus_node_automation::schedules"),
    ("service", "quorus_node_service"),
    ("service::owned", "quorus_node_service::start::owned"),
    ("service::purge", "quorus_node_service::change::purge"),
    ("service::reads", "quorus_node_service::read::fresh"),
    ("service::workflow_pause", "quorus_node_service::system::workflow_pause"),
    ("supervisor", "quorus_node_leader::supervisor"),
    ("system", "quorus_node_state::system"),
    ("traces", "quorus_node_leader::traces"),
    ("triggers", "quorus_node_automation::triggers"),
    ("trust", "quorus_node_base::trust"),
    ("wire", "quorus_node_request::wire"),
    ("zones", "quorus_node_base::clock::zones"),
];

/// The directives that do today what those of `filter` did for the modules that have moved.
pub(super) fn directives(filter: &str) -> Vec<String> {
    let former = filter.split(',').filter_map(|directive| directive.trim().strip_prefix(FORMER_CRATE));
    let mut former: Vec<_> = former.map(|directive| directive.split_at(directive.find(['[', '=']).unwrap_or(directive.len()))).collect();
    // Of two directives with the same target, the later one counts. It must be the one that was more specific.
    former.sort_by_key(|(target, _)| target.len());
    let mut today = Vec::new();
    for (target, rest) in former {
        for (from, to) in MOVED {
            // A target stands for all modules whose paths begin with it.
            if let Some(inner) = target.strip_prefix(from).or_else(|| from.starts_with(target).then_some("")) {
                today.push(format!("{to}{inner}{rest}"));
            }
        }
    }
    today
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn each_path_names_a_module() {
        for (_, to) in MOVED {
            let (package, module) = to.split_once("::").unwrap_or((to, "lib"));
            let folder = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name(package.strip_prefix("quorus_node_").unwrap());
            let module = folder.join("src").join(module.replace("::", "/"));
            assert!(module.is_dir() || module.with_extension("rs").is_file(), "{to} has moved again");
        }
    }
}
