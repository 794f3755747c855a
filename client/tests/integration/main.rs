//! Tests of the library and of the program `quorus`, with fake nodes or with none.

#![allow(clippy::unwrap_used, unreachable_pub, reason = "a test that can't go on says so by panicking")]

mod bench;
mod bulk;
mod cli;
mod client;
mod definitions;
mod exec;
mod export;
mod fake;
mod init;
mod login;
mod near;
mod nodes;
mod objectives;
mod policies;
mod process;
mod scale;
mod scenarios;
mod tools;
mod worker;
