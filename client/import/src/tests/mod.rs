//! Tests of the importers through their public functions.

mod argo;
mod wfformat;
