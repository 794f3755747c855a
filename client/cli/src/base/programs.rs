//! Finds the other programs of Quorus, which some commands start.

use std::path::PathBuf;

use super::failure::Failure;

/// Path of a program in the folder of this one. If it is not there, its name, to be found in PATH.
pub(crate) fn beside(name: &str) -> PathBuf {
    let beside = std::env::current_exe().ok().map(|this| this.with_file_name(name));
    beside.filter(|path| path.is_file()).unwrap_or_else(|| name.into())
}

/// The failure for a program that was not found. `what` says what it is.
pub(crate) fn missing(what: &str, name: &str) -> Failure {
    Failure::error(format!("{what} `{name}` is neither beside this program nor in PATH"))
        .hint(format!("build it: cargo build --workspace --locked --bins; or put `{name}` beside `quorus`"))
}
