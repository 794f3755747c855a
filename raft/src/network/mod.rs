//! The network between the replicas of a group. The calls of all groups share lanes: one stream for
//! each pair of nodes and kind of traffic.
//!
//! ```text
//! replica ─ client ─ AppendSession ─┐                            ┌─ session ─ replica
//! replica ─ client ─────────────────┼─ Link ══ Exchange stream ══ ┼─ call ──── replica
//! replica ─ client ─ AppendSession ─┘   (one per node and lane)   └─ session ─ replica
//! ```
//!
//! Calls that are queued at the same time travel in one frame. The answers of an append session
//! come in the order of its calls. Every call has a deadline. If a lane receives nothing for too
//! long, it is closed together with its connection, because a lost packet may have blocked the
//! connection.

mod append;
mod client;
pub(crate) mod contact;
mod convert;
pub(crate) mod dial;
mod link;
pub(crate) mod peers;
pub(crate) mod pulse;
mod sending;
mod service;
mod snapshot;

pub(crate) use client::ClientFactory;
pub(crate) use link::Links;
pub(crate) use sending::Sending;
pub use service::Endpoint;

/// Largest message, in bytes. An append contains at least one entry, so the largest entry must fit.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// A frame is complete once its messages have at least this many bytes.
pub(crate) const FRAME_BYTES: usize = 1 << 20;
