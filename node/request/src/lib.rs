//! What a node does with a request before it looks at any state.
//!
//! - [`wire`]: messages and errors of the API, and their conversion to engine types.
//! - [`definitions`]: checks and compiles schedules, triggers, calendars and notifiers.
//! - [`caller`], [`origin`]: who sent the request.
//! - [`labels`]: the labels of runs that only nodes may set.
//! - [`admission`]: permits, so that overload causes refusals.
//! - [`costly`]: the methods that compute for too long for a thread that serves.
//! - [`routing`]: the shard of a run, and the way to its leader.
//! - [`audit`]: the log of who asked for what.

#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

pub mod admission;
pub mod audit;
pub mod caller;
pub mod costly;
pub mod definitions;
pub mod labels;
pub mod origin;
pub mod routing;
pub mod wire;
