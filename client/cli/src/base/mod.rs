//! What all commands use: options, the client, failures, and reading files.

pub(crate) mod answered;
pub(crate) mod args;
pub(crate) mod client;
pub(crate) mod console;
pub(crate) mod encrypted;
pub(crate) mod failure;
pub(crate) mod help;
pub(crate) mod input;
pub(crate) mod latest;
pub(crate) mod names;
pub(crate) mod namespaces;
pub(crate) mod overrides;
pub(crate) mod private;
pub(crate) mod programs;
pub(crate) mod read;
pub(crate) mod repeat;
pub(crate) mod slips;

pub(crate) use self::{
    args::{Format, Globals},
    failure::Failure,
};
