//! `quorus bench`: puts load on a cluster and measures it. The work is done by the program
//! `quorus-bench`, which is in the same folder as this one.
//!
//! The load tool is a separate program because it starts and kills nodes, and needs libraries that
//! this command must not depend on. This command knows all of its options, so that help, completion
//! and error messages work as for other commands. It passes the options on, together with the
//! endpoints of the context.

use std::{io, process::Command};

use quorus_bench_options::{CONFIGURATION, Configuration, Format as Output, Options, PROGRAM};

use crate::base::{Failure, Format, Globals, programs};

pub(crate) fn run(options: Options, globals: &Globals) -> Result<(), Failure> {
    let configuration = serde_json::to_string(&configuration(options, globals))
        .map_err(|error| Failure::error(format!("can't hand over the options: {error}")))?;
    let program = programs::beside(PROGRAM);
    let mut command = Command::new(&program);
    command.arg(CONFIGURATION).arg(configuration);
    let error = replace_process(command);
    if error.kind() == io::ErrorKind::NotFound {
        return Err(programs::missing("the load tool", PROGRAM));
    }
    Err(Failure::error(format!("can't start {}: {error}", program.display())))
}

fn configuration(options: Options, globals: &Globals) -> Configuration {
    let output = match globals.output {
        Format::Table => Output::Table,
        Format::Json => Output::Json,
        Format::Yaml => Output::Yaml,
    };
    let namespace = globals.namespace.clone().unwrap_or_else(|| "default".to_owned());
    Configuration { endpoints: globals.endpoints.clone(), namespace, output, quiet: globals.quiet, options }
}

/// Replaces this process by the program, so that its output, exit code and signals need no
/// forwarding. Returns only if that failed.
fn replace_process(mut command: Command) -> io::Error {
    std::os::unix::process::CommandExt::exec(&mut command)
}
