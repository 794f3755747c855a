//! Tests of the definition language through the public interface of this crate.

#![allow(clippy::unwrap_used, reason = "a test that can't go on says so by panicking")]

mod cel_spec;
mod defaults;
mod diagnostics;
mod examples;
mod growth;
mod guesses;
mod http_auth;
mod json;
mod language;
mod limits;
mod mistakes;
mod on_crash;
mod order;
mod reading;
mod reference;
mod round_trip;
mod sql;
mod templates;
