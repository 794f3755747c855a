//! The targets. The comment of each file says what its input is, and what must hold beside "no panic".

mod archives;
mod cron;
mod definitions;
mod filters;
mod hooks;
mod records;
mod requests;
mod shell;
mod templates;
mod tokens;

use crate::Target;

/// All targets.
pub static TARGETS: [Target; 10] = [
    definitions::TARGET,
    templates::TARGET,
    shell::TARGET,
    cron::TARGET,
    filters::TARGET,
    tokens::TARGET,
    hooks::TARGET,
    requests::TARGET,
    records::TARGET,
    archives::TARGET,
];
