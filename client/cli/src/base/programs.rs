//! Finds the other programs of Quorus, which some commands start.

use std::path::PathBuf;

use quorus_bench_options::PROGRAM as LOAD_TOOL;

use super::failure::Failure;

/// Path of a program in the folder of this one. If it is not there, its name, to be found in PATH.
pub(crate) fn beside(name: &str) -> PathBuf {
    let beside = std::env::current_exe().ok().map(|this| this.with_file_name(name));
    beside.filter(|path| path.is_file()).unwrap_or_else(|| name.into())
}

/// The failure for a program that was not found. `what` says what it is. The hint names the package that has it.
pub(crate) fn missing(what: &str, name: &str) -> Failure {
    let package = if name == LOAD_TOOL { "quorus-tools" } else { "quorus" };
    let version = env!("CARGO_PKG_VERSION");
    Failure::error(format!("{what} `{name}` is neither beside this program nor in PATH"))
        .hint(format!("install the package `{package}` {version} (.deb, archive or wheel); in a checkout, run `make build`"))
}
