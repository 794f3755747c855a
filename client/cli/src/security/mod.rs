//! The commands for access, logins, certificates, secrets and the audit log.

pub(crate) mod audit;
pub(crate) mod auth;
pub(crate) mod login;
pub(crate) mod secrets;
pub(crate) mod trust;
