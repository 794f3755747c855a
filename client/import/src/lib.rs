//! Converts other formats to definitions, for `quorus import`: [`argo`] those of Argo Workflows, and [`wfformat`] recorded scientific
//! workflows.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod argo;
#[cfg(test)]
mod tests;
pub mod wfformat;
