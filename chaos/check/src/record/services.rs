//! What the service saw that nodes call by HTTP, and the results of the last check of all nodes.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The evidence of I26 and I27.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Services {
    /// The ledger of the service, in the order of arrival.
    pub requests: Vec<ServiceRequest>,
    /// The workflows whose runs a notifier reports. Each event begins at most once in such a run.
    pub reported: Vec<String>,
    /// The paths of that notifier's receivers.
    pub receivers: Vec<String>,
    /// The results of the last check.
    pub last_check: Vec<ServiceCheck>,
}

/// A request that reached the service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceRequest {
    /// Its place in the ledger. The answer has it as `number`.
    pub number: usize,
    /// When it arrived.
    pub at_us: u64,
    /// Id of the node that sent it.
    pub node: u64,
    /// Uid of the run whose attempt sent it. Empty if a notifier did.
    pub run_uid: String,
    /// The step of that attempt.
    pub step: String,
    /// The number of that attempt.
    pub attempt: u32,
    /// The path of the URL.
    pub path: String,
    /// The header `Idempotency-Key`.
    pub key: String,
    /// The body. Null if it is not JSON.
    pub body: Value,
    /// True if the service carried it out.
    pub done: bool,
    /// When the node got an answer with the status 200. None after any other answer, or without one.
    pub accepted_us: Option<u64>,
    /// Only for the query of a gate.
    pub metric: Option<Metric>,
}

/// The answer to the query of a gate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Metric {
    /// True if the value meets the gate's condition.
    pub healthy: bool,
    /// The `hold_for` of the gate.
    pub hold_ms: u64,
}

/// The result of the last check for one service of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceCheck {
    /// Id of the node. 0 if it is not known.
    pub node: u64,
    /// What was tried, such as `http` or `schedule`.
    pub service: String,
    /// What came of it.
    pub outcome: Checked,
}

/// Whether a service works, or why it was not tried.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Checked {
    /// It did its work.
    Works,
    /// It did not, with what was seen.
    Fails(String),
    /// The node is drained, or is being removed.
    NotActive,
    /// The node has no vote in a group whose leader does this work.
    NoVote,
    /// No shard was led in the region of the node, so it got no step.
    NotNear,
    /// Only drains could move leaderships, and they chose other nodes.
    NotChosen,
    /// The test has failed because runs are stuck, so the leaders were left as they are.
    RunsAreStuck,
}
