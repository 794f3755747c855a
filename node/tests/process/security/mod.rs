//! Tests of encrypted connections, identities and access rules.

mod access;
mod audit_log;
mod auth;
mod http_port;
mod issuers;
pub mod logins;
mod matrix;
mod modes;
mod own_certificates;
mod owners;
pub mod policies;
mod secure;
