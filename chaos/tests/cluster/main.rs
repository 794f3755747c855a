//! Tests of the program `quorus-chaos`, and of the stage.

#![allow(clippy::unwrap_used, reason = "a test that can't go on says so by panicking")]

mod network;
mod own_cluster;
mod power;
mod simulation;
mod stage_disks;
