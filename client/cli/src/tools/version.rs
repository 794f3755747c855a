//! `quorus version`: prints the versions of this program and of the API.

use serde_json::json;

use crate::{
    base::{Failure, Globals},
    output::term,
};

pub(crate) fn run(globals: &Globals) -> Result<(), Failure> {
    let version = env!("CARGO_PKG_VERSION");
    term::print_as(globals, || json!({"version": version, "api": "quorus.v1"}), || format!("quorus {version}, API quorus.v1\n"))
}
