//! Tests of the API and of the two command lines.

mod assistant;
mod command_line;
mod command_output;
mod costs;
mod dev;
mod drill;
mod dry_run;
mod foreign_client;
mod http_api;
mod large_requests;
mod on_call;
mod policies;
mod post_mortem;
mod reflection;
mod refusals;
mod trial;
mod verbs;
