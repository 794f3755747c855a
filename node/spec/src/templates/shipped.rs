//! The templates that come with Quorus. They are ordinary definitions, in the folder `library` of this crate.

use std::sync::OnceLock;

use quorus_proto::v1::StepTemplate;

use super::library::Entry;

/// The namespace of these templates.
pub const SHIPPED_NAMESPACE: &str = "quorus";

macro_rules! texts {
    ($($name:literal),+) => { [$(($name, include_str!(concat!("../../library/", $name, ".yaml")))),+] };
}

/// The name and the text of each template that comes with Quorus.
pub const SHIPPED: [(&str, &str); 9] =
    texts!["download", "email", "git-checkout", "kubectl-apply", "postgres-execute", "postgres-query", "slack", "sqlite", "terraform"];

/// Each is read when it is first used.
static ENTRIES: [OnceLock<Option<Entry>>; SHIPPED.len()] = [const { OnceLock::new() }; SHIPPED.len()];

/// Their full names.
pub(super) fn names() -> impl Iterator<Item = String> {
    SHIPPED.iter().map(|(name, _)| format!("{SHIPPED_NAMESPACE}/{name}"))
}

pub(super) fn entry(full_name: &str) -> Option<&'static Entry> {
    let position = names().position(|name| name == full_name)?;
    ENTRIES[position].get_or_init(|| Entry::read(SHIPPED[position].1, full_name)).as_ref()
}

/// The templates that come with Quorus.
pub fn shipped_templates() -> impl Iterator<Item = &'static StepTemplate> {
    names().filter_map(|name| Some(&entry(&name)?.template))
}
