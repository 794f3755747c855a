//! Tests of the programs `quorus-chaos` and `quorus-demo`, and of the stage.

#![allow(clippy::unwrap_used, reason = "a test that can't go on says so by panicking")]

mod demo;
mod network;
mod simulation;
mod stage_disks;
