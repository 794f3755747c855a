//! The services about access rules, certificates and the audit log.

pub(crate) mod access_service;
pub(crate) mod audit_log_service;
pub(crate) mod rotation;
pub(crate) mod trust_service;
