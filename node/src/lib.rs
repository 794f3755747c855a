//! The library behind `quorusd`, a node of Quorus.
//!
//! The modules are listed by layer, from the lowest to the highest. A module uses only modules of
//! its own layer and of the layers before it, and no two modules need each other
//! (`scripts/tidy.sh` checks both). So read upwards to learn what a module stands on, and downwards
//! to learn who uses it. `ARCHITECTURE.md` says more about each module.

// The futures of requests are nested deeper than the compiler's default limit.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used))]

// The machine: clocks, addresses, connections and certificates.
pub mod addresses;
pub mod api_key;
pub mod caller;
pub mod causes;
pub mod child_process;
pub mod clock;
pub mod clock_bound;
pub mod connection;
mod crash_point;
pub mod http_client;
mod http_url;
pub mod identity;
pub mod net;
pub mod origin;
pub mod steady_clock;
pub mod trust;
pub mod version;
pub mod zones;

// Settings, the data folder, logs and metrics.
pub mod config;
pub mod disk_space;
pub mod folder;
pub mod observe;

// Requests of clients: messages, definitions, permits, and the audit log.
pub mod admission;
pub mod audit;
mod definitions;
pub mod wire;

// Stored data: keys, encodings, limits and objectives, and the archive of backups.
pub mod archive;
pub mod codec;
pub mod formats;
pub mod limits;
pub mod query;
pub mod slo;
pub mod store;

// Replicated state: the shards and group 0 with the access rules, and the way to their leaders.
pub mod access;
pub mod changes;
pub mod replica;
pub mod routing;
pub mod system;

// The other nodes: who answers, who can lead, and what all of them can read.
pub mod backup;
pub mod balance;
pub mod finalizer;
pub mod fitness;
pub mod liveness;
pub mod members;
pub mod other_nodes;

// The leaders of shards: they decide about runs and hand out tasks.
pub mod clock_guard;
pub mod dispatch;
pub mod leader;
pub mod leadership;
pub mod supervisor;
pub mod traces;

// Workers: those that connect to this node, and the built-in one.
pub mod executors;
pub mod gateway;

// The functions behind the API: they start, signal and change runs.
pub mod service;

// The gRPC services.
pub mod api;

// Parts of the node that use these functions without a request: schedules, triggers and notifications.
mod audit_hashes;
pub mod automation;
mod notifiers;
pub mod schedules;
pub mod triggers;

// The process: all of the above, started and stopped.
pub mod bootstrap;
pub mod cli;
pub mod console;
pub mod damaged_files;
pub mod dev;
mod disk_guard;
mod drain;
mod health;
mod indicators;
mod marks;
mod misdirected;
pub mod node;
pub mod platform;
pub mod recover;
pub mod replicas;
pub mod restore;
mod serve;
pub mod server;
mod tls_required;
