//! The evidence of an experiment, from which every verdict is made.
//!
//! It has three independent sources: the requests of clients with their answers ([`operation`]),
//! what workers wrote down before and after they acted ([`quorus_sdk::LedgerEntry`]), and what
//! every replica has applied ([`replica`]). Also recorded are the injected faults ([`fault`]), what was
//! measured meanwhile ([`figure`]), and the predicted behaviour of the workflows ([`shape`]). [`Evidence`] has all of it; [`folder`]
//! stores it on disk, and [`export`] fetches the replicas of a real cluster.
//!
//! Invariants: all `_us` times are microseconds of one monotonic clock (in a simulation: simulated
//! time since the start). Only [`ends`] takes something from a server's log. The record types are only ever
//! extended.

pub mod automation;
pub mod ends;
pub mod evidence;
pub mod export;
pub mod fault;
pub mod figure;
pub mod folder;
pub mod journal;
pub mod operation;
pub mod probe;
pub mod replica;
pub mod services;
pub mod shape;
pub mod stored;

pub use automation::{Automation, Concurrency};
pub use ends::{End, EndCause, Ends};
pub use evidence::{Evidence, OwnRuns};
pub use export::{Exported, export_all};
pub use fault::{Fault, FaultPhase};
pub use figure::Figure;
pub use operation::{Answer, Call, Ending, Operation};
pub use probe::Probe;
pub use replica::{RecordedRun, Replica};
pub use services::{Checked, ServiceCheck, ServiceRequest, Services};
pub use shape::{Prediction, Shape, StepShape};
pub use stored::{RemovedRun, Stored};

/// Prefix of the names of workers that break the protocol on purpose. Only the prefix that their key demands may come before it.
pub const MISBEHAVING_PREFIX: &str = "misbehaving-";
