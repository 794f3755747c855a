//! Tests of whole hosts, with real or simulated connections and disks.

#![allow(clippy::unwrap_used, unreachable_pub, reason = "a test that can't go on says so by panicking")]
#![allow(clippy::disallowed_methods, reason = "the tasks of tests are no part of a node")]

mod early_purges;
mod hanging_caller;
mod hanging_disk;
mod hosts;
mod kill;
mod learners;
mod snapshots;
mod splits;
mod support;
mod turmoil;
