//! The command line. Each command has its own file, and uses the client library.
//!
//! - `base` has what all commands use. A `Failure` is printed once, in this file. `output` writes to the terminal.
//! - The other folders have the commands, by subject. The arguments of a command are in its own file.
//!
//! Results go to stdout, everything else to stderr. So `quorus ... | jq` always works.

mod automation;
mod base;
mod cluster;
mod definitions;
mod drill;
mod flow;
mod objectives;
mod output;
mod policies;
mod runs;
mod security;
mod testing;
mod tools;
mod trial;
mod worker;

use std::{process::ExitCode, time::Duration};

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use self::{
    automation::{calendars, notifiers, schedules, triggers},
    base::{Failure, Globals, failure, help, latest, namespaces, slips},
    cluster::{backup, nodes, regions, restore},
    definitions::{apply, diff, import, init, plan, schema, templates, validate, workflows},
    flow::{concurrency, limits, queues, workers},
    objectives::{maintenance, report, slo},
    output::term,
    runs::{approvals, deadletters, files, start},
    security::{audit, auth, login, secrets, trust},
    tools::{api, bench, completions, context, mcp, stub, version},
};

/// How long the process waits at its end for tasks that are dropped.
const DROP_MAX: Duration = Duration::from_secs(1);

/// Quorus runs workflows on a cluster that survives the loss of its nodes.
#[derive(Debug, Parser)]
#[command(name = "quorus", version, max_term_width = 120, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    globals: Globals,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Write a first workflow, with its test
    Init(init::Args),
    /// Execute a workflow on this machine; needs no cluster; exit code 3 unless the run succeeds
    Try(trial::Args),
    /// Find out whether steps are safe to repeat, and are undone; executes them against your test systems, and needs no cluster
    Drill(drill::Args),
    /// Check workflow definitions without a cluster
    Validate(validate::Args),
    /// Show what a run of a workflow would do; needs no cluster; checks --input against its schema
    Plan(plan::Args),
    /// Explain a part of definitions, for example step.retry
    Explain(schema::ExplainArgs),
    /// Print the JSON Schema of definitions, for editors
    Schema(schema::SchemaArgs),
    /// Play workflows against scripted outcomes, in virtual time and without a cluster
    Test(testing::Args),
    /// Show what `apply` would change; exit code 1 if anything
    Diff(diff::Args),
    /// Make definitions known to the cluster
    Apply(apply::Args),
    /// List, show, pause and delete workflow definitions
    #[command(subcommand, visible_alias = "workflow")]
    Workflows(workflows::Command),
    /// List, show and delete templates: steps that workflows share
    #[command(subcommand, visible_alias = "template", after_help = templates::EXAMPLE)]
    Templates(templates::Command),
    /// Start a run of a workflow
    #[command(visible_alias = "run")]
    Start(start::Args),
    /// List, show, watch and stop runs
    #[command(subcommand)]
    Runs(runs::Command),
    /// Delete the files of removed runs; `runs files` lists and fetches files
    #[command(subcommand)]
    Files(files::Command),
    /// List the namespaces that are in use
    #[command(subcommand, visible_alias = "namespace")]
    Namespaces(namespaces::Command),
    /// Add up the runs and costs of a period, beside those of the period before
    #[command(after_help = report::EXAMPLES)]
    Report(report::Args),
    /// Start runs by the clock
    #[command(subcommand, visible_alias = "schedule")]
    Schedules(schedules::Command),
    /// Say on which days schedules don't fire
    #[command(subcommand, visible_alias = "calendar")]
    Calendars(calendars::Command),
    /// Start runs by events from outside
    #[command(subcommand, visible_alias = "trigger")]
    Triggers(triggers::Command),
    /// Show what waits for people
    #[command(subcommand)]
    Approvals(approvals::Command),
    /// List, redrive and discard failures that need a person
    #[command(subcommand)]
    Deadletters(deadletters::Command),
    /// Execute tasks
    #[command(subcommand)]
    Worker(worker::Command),
    /// Turn other formats into workflow definitions
    #[command(subcommand)]
    Import(import::Command),
    /// List, drain and undrain the workers of the cluster
    #[command(subcommand)]
    Workers(workers::Command),
    /// Show, pause and resume queues
    #[command(subcommand, visible_alias = "queue")]
    Queues(queues::Command),
    /// Limit the concurrency, rate and cost of steps across runs
    #[command(subcommand, visible_alias = "limit")]
    Limits(limits::Command),
    /// Show and close circuit breakers
    #[command(subcommand, visible_alias = "breaker")]
    Breakers(limits::BreakerCommand),
    /// Say where secrets are and who may use them
    #[command(subcommand, visible_alias = "secret")]
    Secrets(secrets::Command),
    /// Choose who gets messages about failures and waiting approvals
    #[command(subcommand, visible_alias = "notifier")]
    Notifiers(notifiers::Command),
    /// Set rules for workflows, starts and steps, and try them on past runs
    #[command(subcommand, visible_alias = "policy")]
    Policies(policies::Command),
    /// Say who may do what, and make keys
    #[command(subcommand)]
    Auth(auth::Command),
    /// Log in at an issuer that the cluster accepts
    #[command(after_help = login::EXAMPLES)]
    Login(login::Args),
    /// Show objectives with their error budgets, and write alert rules
    #[command(subcommand, visible_alias = "slos", after_help = slo::EXAMPLE)]
    Slo(slo::Command),
    /// Say when runs don't count for objectives, and cause no alerts
    #[command(subcommand, after_help = maintenance::EXAMPLE)]
    Maintenance(maintenance::Command),
    /// Show which runs hold concurrency keys
    #[command(subcommand)]
    Concurrency(concurrency::Command),
    /// Show the cluster
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// List, drain, remove and replace the nodes of the cluster
    #[command(subcommand, visible_alias = "node")]
    Nodes(nodes::Command),
    /// List, switch and drain the regions of the cluster
    #[command(subcommand, visible_alias = "region")]
    Regions(regions::Command),
    /// Show and replace the certificates of the nodes
    #[command(subcommand)]
    Trust(trust::Command),
    /// Back the cluster up, and show what can be restored
    #[command(subcommand)]
    Backup(backup::Command),
    /// Show what is in doubt after a restore from a backup, and release the cluster
    #[command(subcommand)]
    Restore(restore::Command),
    /// Show who did what, and check the audit logs
    #[command(subcommand)]
    Audit(audit::Command),
    /// Call the API, or print its OpenAPI file
    #[command(subcommand)]
    Api(api::Command),
    /// Let an assistant read the cluster, by the Model Context Protocol; it can change nothing
    #[command(after_help = mcp::EXAMPLE)]
    Mcp(mcp::Args),
    /// Put load on a cluster, or on one that it starts, and measure it
    #[command(after_help = quorus_bench_options::EXAMPLES, after_long_help = quorus_bench_options::FIGURES)]
    Bench(quorus_bench_options::Options),
    /// Stand in for services that workflows call
    #[command(subcommand)]
    Stub(stub::Command),
    /// Name clusters, and choose the one to talk to
    #[command(subcommand, visible_alias = "contexts")]
    Context(context::Command),
    /// Print a script that completes this command in a shell
    Completions(completions::Args),
    /// Print the version
    Version,
}

impl Command {
    /// Returns false for commands that need no cluster. They work even if the contexts can't be
    /// read.
    fn asks_a_cluster(&self) -> bool {
        if let Self::Bench(options) = self {
            return options.cluster.is_none();
        }
        if let Self::Report(args) = self {
            return args.asks_a_cluster();
        }
        if let Self::Policies(command) = self {
            return command.asks_a_cluster();
        }
        if let Self::Worker(command) = self {
            return command.asks_a_cluster();
        }
        if let Self::Slo(command) = self {
            return command.asks_a_cluster();
        }
        !matches!(
            self,
            Self::Init(_)
                | Self::Try(_)
                | Self::Drill(_)
                | Self::Validate(_)
                | Self::Explain(_)
                | Self::Schema(_)
                | Self::Stub(_)
                | Self::Test(_)
                | Self::Import(_)
                | Self::Context(_)
                | Self::Completions(_)
                | Self::Version
        )
    }
}

/// Parses the arguments, runs the command, and returns the exit code.
pub fn main() -> ExitCode {
    // The arguments may not be valid UTF-8, which the parser reports.
    let arguments: Vec<String> = std::env::args_os().skip(1).map(|argument| argument.to_string_lossy().into_owned()).collect();
    if arguments.first().is_some_and(|first| first == completions::names::COMMAND) {
        return completions::names::run(&arguments[1..]);
    }
    let mut program = help::with_groups(Cli::command());
    let parsed = program
        .try_get_matches_from_mut(std::env::args_os())
        .and_then(|mut matches| Ok((latest::names_in(&program, &matches), Cli::from_arg_matches_mut(&mut matches)?)));
    let (names, Cli { command, globals }) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => return unreadable(&error, &arguments),
    };
    let mut globals = globals.settled();
    globals.apply_style();
    if let Some(text) = std::env::var(quorus_language::scale::VARIABLE).ok().filter(|text| !text.is_empty()) {
        match text.trim().parse() {
            Ok(factor) => quorus_language::scale::set(factor),
            Err(_) => return Failure::usage(format!("QUORUS_LIMITS_SCALE is `{text}`, expected a whole number")).report(),
        }
    }
    if command.asks_a_cluster()
        && let Err(failure) = globals.resolve()
    {
        return failure.report();
    }
    let result = match tokio::runtime::Runtime::new() {
        Ok(runtime) => {
            let result = runtime.block_on(async {
                if command.asks_a_cluster() {
                    globals.load_keys().await?;
                    // `quorus login` creates a login, so it needs none.
                    if !matches!(command, Command::Login(_)) {
                        globals.session = login::session(&globals).await;
                    }
                }
                let ids = latest::find(names, &globals).await?;
                let command = if ids.is_empty() { command } else { with_ids(&ids)? };
                run(command, &globals).await.map_err(|failure| failure.with_ids(&ids))
            });
            // Attempts of a worker that has given up kill their commands when they are dropped, so the process has to live
            // until then. One of the threads may still be reading stdin, so the wait is short.
            runtime.shutdown_timeout(DROP_MAX);
            result
        }
        Err(error) => Err(Failure::error(format!("can't start: {error}"))),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

/// Parses the arguments again, with ids in the place of names such as `@latest`.
fn with_ids(ids: &latest::Ids) -> Result<Command, Failure> {
    let parsed = latest::reading(Cli::command(), ids).try_get_matches().and_then(|mut matches| Cli::from_arg_matches_mut(&mut matches));
    parsed.map(|cli| cli.command).map_err(|error| Failure::usage(error.to_string()))
}

/// Handles arguments that can't be parsed, and requests for help.
fn unreadable(error: &clap::Error, arguments: &[String]) -> ExitCode {
    // Printing fails only if nobody reads the output.
    let _ = error.print();
    if let Some(hint) = slips::hint(error, &Cli::command(), arguments) {
        term::note(&format!("\n{}", failure::hint_line(&hint)));
    }
    ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(quorus_sdk::exit_code::USAGE))
}

async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    match command {
        Command::Init(args) => init::run(&args, globals),
        Command::Try(args) => trial::run(args, globals).await,
        Command::Drill(args) => Box::pin(drill::run(args, globals)).await,
        Command::Validate(args) => validate::run(&args, globals),
        Command::Plan(args) => plan::run(&args, globals).await,
        Command::Explain(args) => schema::explain(&args, globals),
        Command::Schema(args) => schema::schema(&args, globals),
        Command::Bench(options) => bench::run(options, globals),
        Command::Stub(command) => stub::run(command, globals).await,
        Command::Test(args) => testing::run(&args, globals),
        Command::Diff(args) => diff::run(&args, globals).await,
        Command::Apply(args) => apply::run(args, globals).await,
        Command::Workflows(command) => workflows::run(command, globals).await,
        Command::Templates(command) => templates::run(command, globals).await,
        Command::Start(args) => start::run(args, globals).await,
        Command::Runs(command) => runs::run(command, globals).await,
        Command::Files(command) => files::run(command, globals).await,
        Command::Namespaces(command) => namespaces::run(command, globals).await,
        Command::Report(args) => report::run(args, globals).await,
        Command::Schedules(command) => schedules::run(command, globals).await,
        Command::Calendars(command) => calendars::run(command, globals).await,
        Command::Triggers(command) => triggers::run(command, globals).await,
        Command::Approvals(command) => approvals::run(command, globals).await,
        Command::Deadletters(command) => deadletters::run(command, globals).await,
        Command::Worker(command) => worker::run(command, globals).await,
        Command::Import(command) => import::run(&command, globals),
        Command::Workers(command) => workers::run(command, globals).await,
        Command::Queues(command) => queues::run(command, globals).await,
        Command::Limits(command) => limits::run(command, globals).await,
        Command::Breakers(command) => limits::run_breakers(command, globals).await,
        Command::Secrets(command) => secrets::run(command, globals).await,
        Command::Notifiers(command) => notifiers::run(command, globals).await,
        Command::Policies(command) => policies::run(command, globals).await,
        Command::Auth(command) => auth::run(command, globals).await,
        Command::Login(args) => login::run(args, globals).await,
        Command::Slo(command) => slo::run(command, globals).await,
        Command::Maintenance(command) => maintenance::run(command, globals).await,
        Command::Concurrency(command) => concurrency::run(command, globals).await,
        Command::Cluster(command) => cluster::run(command, globals).await,
        Command::Nodes(command) => nodes::run(command, globals).await,
        Command::Regions(command) => regions::run(command, globals).await,
        Command::Trust(command) => trust::run(command, globals).await,
        Command::Backup(command) => backup::run(command, globals).await,
        Command::Restore(command) => restore::run(command, globals).await,
        Command::Audit(command) => audit::run(command, globals).await,
        Command::Api(command) => api::run(command, globals).await,
        Command::Mcp(args) => mcp::run(&args, globals).await,
        Command::Context(command) => context::run(command, globals),
        Command::Completions(args) => completions::run(&args),
        Command::Version => version::run(globals),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Collects the commands below `command` whose help has no example.
    fn without_example(command: &clap::Command, path: &str, found: &mut Vec<String>) {
        let below: Vec<_> = command.get_subcommands().filter(|command| command.get_name() != "help").collect();
        let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        if below.is_empty() && !help.contains(path) {
            found.push(path.to_owned());
        }
        below.into_iter().for_each(|command| without_example(command, &format!("{path} {}", command.get_name()), found));
    }

    #[test]
    fn commands_for_access_show_an_example() {
        let mut found = Vec::new();
        for name in ["auth", "audit", "login", "trust"] {
            without_example(Cli::command().find_subcommand(name).unwrap(), &format!("quorus {name}"), &mut found);
        }
        assert_eq!(found, [""; 0]);
    }
}
