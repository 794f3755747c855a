//! Tests of whole clusters: real processes with real disks and sockets. They compare the results
//! with what the workers executed.

#![allow(clippy::unwrap_used, unreachable_pub, reason = "a test that can't go on says so by panicking")]
#![allow(clippy::disallowed_methods, reason = "the tasks of tests are no part of a node")]

mod automation;
mod backup;
mod cluster;
mod console;
mod examples;
mod harness;
mod interfaces;
mod library;
mod runs;
mod security;
mod teams;
mod workers;
