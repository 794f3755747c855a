//! The services that apply, list and delete definitions.

pub(crate) mod calendars;
pub(crate) mod commit;
mod consequences;
pub(crate) mod kind;
pub(crate) mod notifier_service;
pub(crate) mod policy_service;
pub(crate) mod schedule_service;
pub(crate) mod secret_service;
pub(crate) mod slo_service;
mod template_service;
pub(crate) mod trigger_service;
pub(crate) mod workflow_service;
