//! Messages of the API, as nodes exchange them with clients, workers and each other: conversion to
//! and from engine types, errors, upper limits, and the metadata of requests.
//!
//! Every other module may use these, so they use no other module of this crate but [`crate::caller`].
//!
//! Invariant: protobuf types are converted to engine types in [`from_proto`], and engine types to
//! protobuf types in [`to_proto`] and [`history_event`].

mod call_tries;
mod details;
pub mod errors;
pub mod from_proto;
pub mod history_event;
pub mod journal;
pub mod limits;
pub mod reason;
mod request_context;
pub mod room;
mod same_name;
pub(crate) mod size_limit;
pub(crate) mod step_count;
pub mod to_proto;
pub mod value_location;

pub use call_tries::CallTries;
pub use limits::{CAPACITY_MAX, LINK_BYTES_MAX, MESSAGE_BYTES_MAX, TASK_BYTES_MAX};
pub use request_context::{CALLER_METADATA, RequestContext, given_reason, is_sent_on};
pub use same_name::SameName;
pub use size_limit::SizeLimit;
