//! Clusters of real processes into which faults can be injected.
//!
//! - [`plan`] and [`play`]: a stage, which is a cluster with a proxy for each direction of each
//!   link between nodes, clients and workers.
//! - [`members`]: nodes that join a running stage, and nodes that leave it. [`advertised`]: the
//!   addresses that the cluster records. `sockets`: which process has connected to one of them.
//! - [`network`]: a separate network for a stage, with virtual cables that can be pulled.
//! - [`dev`]: a cluster that `quorusd dev` started. Only its processes can be acted on.
//! - [`versions`]: the programs between which nodes can change.
//! - [`regions`]: where nodes, clients and workers stand, and the delays between these regions.
//! - [`clocks`]: the clocks of the nodes.
//! - [`disks`]: disks of the nodes that can lose power, be full, be slow and fail.
//! - [`target_cluster`]: one interface for both kinds of clusters, on which the faults act.
//! - [`card`]: `stage.json`, which tells other tools where everything is.
//! - [`control`]: the socket by which commands reach the process that owns the cluster, and its
//!   client.
//! - [`server`]: the server of that socket.
//! - [`target`]: the meaning of `--target`.
//! - [`command`]: the command `cluster`.
//!
//! Invariants: every process that a stage started ends with it, however it ends. A lasting fault is
//! healed by the process that owns the stage, not by the one that requested it. Start processes
//! from the main thread.

pub mod advertised;
pub mod card;
pub mod clocks;
pub mod command;
pub mod control;
pub mod dev;
pub mod disks;
pub mod members;
pub mod network;
pub mod plan;
pub mod play;
pub mod regions;
pub mod server;
mod sockets;
pub mod target;
pub mod target_cluster;
pub mod versions;

pub use card::Card;
pub use control::Remote;
pub use plan::{DiskKind, Plan};
pub use play::Stage;
pub use target::Target;
pub use target_cluster::TargetCluster;
