//! The command line of `quorusd`.
//!
//! The flags for settings are built from the table of settings, so that none can be missing: see
//! [`settings`]. The exit codes are the same in the whole project: 0 ok, 1 error, 2 usage. 2 also
//! stands for a wrong configuration, and for other errors that a restart can't mend. `quorusd serve` adds 3
//! for a node that the cluster has removed.

mod admin;
mod backup;
mod recover;
mod settings;
mod trust;

use std::{
    io,
    net::IpAddr,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::Context as _;
use clap::{CommandFactory as _, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;
use quorus_node_base::observe::diagnostics;
use quorus_node_base::{
    config::{Drill, Invalid, print},
    folder,
    net::addresses::{AllowedAddresses, IpNet},
    version::Version,
};
use quorus_raft::disk::{RocksDisk, RocksOptions};

use self::{backup::BackupCommand, recover::RecoverCommand, settings::SettingArgs, trust::TrustCommand};
use crate::{dev, serve};

/// A node of Quorus: replicated workflows without a database or a broker.
#[derive(Debug, Parser)]
#[command(name = "quorusd", version, max_term_width = 120)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run one node, with settings from file, environment and flags.
    Serve {
        #[command(flatten)]
        settings: SettingArgs,
        /// For `quorus drill`: pass the messages of workers through this socket.
        #[arg(long, hide = true)]
        drill: Option<PathBuf>,
        /// For `quorus drill`: a host that steps may call.
        #[arg(long, hide = true, requires = "drill")]
        drill_host: Vec<String>,
    },
    /// Run a cluster on this machine, for trying things out and for development.
    Dev(DevArgs),
    /// Confirm that a copied or restored data folder is the latest one of its node. The node must
    /// be stopped.
    ///
    /// A node with such a folder waits at its start until every other node has answered, because
    /// one of them may know of a later folder. This command ends the wait if some nodes are lost.
    /// If anything was written to the original after the copy was made, acknowledged work can be
    /// lost.
    AcceptCopy {
        /// The data folder of the node.
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
    },
    /// Bring a cluster back after the disks of a majority were destroyed. All nodes must be stopped.
    ///
    /// Run `inspect` on each data folder that is left, `plan` with all results, and `apply` on each
    /// folder. What only the lost nodes had is lost.
    #[command(subcommand)]
    Recover(RecoverCommand),
    /// Check the backup of a cluster. `quorus backup` makes it.
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Make the credentials of a new cluster, give the nodes of an open one their certificates, and make keys of
    /// administrators.
    #[command(subcommand)]
    Trust(TrustCommand),
    /// Show the configuration.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Show the version of this program.
    Version {
        /// Format of the output.
        #[arg(short, long, value_enum, default_value = "text")]
        output: VersionOutput,
    },
    /// Write a completion script for a shell.
    Completions {
        /// Shell that the script is for.
        shell: Shell,
    },
}

#[derive(Debug, clap::Args)]
struct DevArgs {
    /// Number of nodes.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    /// Folder for the data and logs of the nodes, which is kept and used again. Default: a new
    /// folder that is deleted at the end.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// gRPC port of the first node; the other nodes use the next ports. 0 chooses free ports.
    #[arg(long, default_value_t = 7401)]
    port: u16,
    /// HTTP port of the first node; the other nodes use the next ports. 0 chooses free ports.
    #[arg(long, default_value_t = 8401)]
    http_port: u16,
    /// Encrypt all connections, with certificates that are made for this cluster.
    #[arg(long)]
    secure: bool,
    /// Restart a node two seconds after it died.
    #[arg(long)]
    restart: bool,
    /// Write the logs of the nodes only to files, not to the terminal.
    #[arg(long)]
    quiet: bool,
    /// Also run a worker that executes the commands of these queues, separated by commas. Default:
    /// the queue `default`.
    #[arg(long, num_args = 0..=1, default_missing_value = "default", value_delimiter = ',', value_name = "QUEUES")]
    worker: Vec<String>,
    /// For `quorus try`: write the nodes as a line of JSON, and end with standard input.
    #[arg(long, hide = true, conflicts_with = "data")]
    attached: bool,
    /// Flags for each node, as for `quorusd serve`.
    #[arg(last = true, value_name = "SERVE FLAGS")]
    flags: Vec<String>,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Show each setting with its origin, or all mistakes in the configuration.
    Print {
        /// Format of the output; toml is a file with the same settings.
        #[arg(short, long, value_enum, default_value = "table")]
        output: ConfigOutput,
        #[command(flatten)]
        settings: SettingArgs,
    },
    /// Say whether `http`, `gate` and `emit` steps may call an address with this configuration. Nothing is called.
    Reach {
        /// An IP address. Names are not looked up.
        address: IpAddr,
        #[command(flatten)]
        settings: SettingArgs,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum ConfigOutput {
    Table,
    Json,
    Toml,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum VersionOutput {
    Text,
    Json,
}

/// Runs the command that the command line names, and returns the exit code.
pub fn run() -> ExitCode {
    match answer(Cli::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            anstream::eprintln!("{}: {error:#}", painted_error());
            ExitCode::from(if error.is::<Invalid>() { serve::USAGE } else { 1 })
        }
    }
}

fn answer(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Serve { settings, drill, drill_host } => {
            let mut resolved = load(&settings)?;
            resolved.config.drill = drill.map(|socket| Drill { socket, hosts: drill_host });
            diagnostics::set_settings(&print::table(&resolved));
            serve::run(resolved.config)
        }
        Command::Dev(args) => dev::run(dev::Options {
            nodes: args.nodes,
            data: args.data,
            port: args.port,
            http_port: args.http_port,
            secure: args.secure,
            restart: args.restart,
            quiet: args.quiet,
            worker_queues: args.worker,
            attached: args.attached,
            flags: args.flags,
        }),
        Command::AcceptCopy { data_dir } => accept_copy(&data_dir),
        Command::Recover(command) => recover::run(command),
        Command::Backup(command) => backup::run(command),
        Command::Trust(command) => trust::run(command),
        Command::Config(ConfigCommand::Print { output, settings }) => {
            let resolved = load(&settings)?;
            anstream::print!(
                "{}",
                match output {
                    ConfigOutput::Table => print::table(&resolved),
                    ConfigOutput::Json => print::json(&resolved),
                    ConfigOutput::Toml => print::toml(&resolved),
                }
            );
            Ok(())
        }
        Command::Config(ConfigCommand::Reach { address, settings }) => {
            anstream::println!("{}", reach(address, load(&settings)?.config.http_allow_private)?);
            Ok(())
        }
        Command::Version { output } => {
            match output {
                VersionOutput::Text => anstream::println!("{}", Version::current()),
                VersionOutput::Json => anstream::print!("{}", Version::current().json()),
            }
            Ok(())
        }
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "quorusd", &mut script);
            io::Write::write_all(&mut io::stdout(), &script).context("writing the completion script")
        }
    }
}

/// Opens the data folder of a node that is stopped. Damaged files of its database stay there: to remove them, their tables
/// would have to be copied. The node does that when it starts, if there is room.
fn open_folder(data_dir: &Path) -> anyhow::Result<RocksDisk> {
    let database = data_dir.join("db");
    anyhow::ensure!(database.join("CURRENT").exists(), "{} is not the data folder of a node", data_dir.display());
    let options = RocksOptions { copy_bytes_max: 0, ..RocksOptions::default() };
    RocksDisk::open(&database, &options).context("opening the data folder; is its node stopped?")
}

fn accept_copy(data_dir: &Path) -> anyhow::Result<()> {
    let disk = open_folder(data_dir)?;
    folder::accept_copy(&disk).context("writing to the data folder")?;
    anstream::println!("{} counts as the latest data folder of its node", data_dir.display());
    Ok(())
}

/// Says how steps may call an address, or fails with the reason why they may not.
fn reach(address: IpAddr, allowed: Vec<IpNet>) -> anyhow::Result<String> {
    AllowedAddresses::new(allowed).check(address).map_err(|refusal| anyhow::anyhow!("{address} {refusal}"))?;
    let is_private = AllowedAddresses::default().check(address).is_err();
    let condition = if is_private { " that say `allow_private: true`" } else { "" };
    Ok(format!("{address} can be called by steps{condition}"))
}

/// Resolves the configuration. Writes warnings to standard error.
fn load(settings: &SettingArgs) -> Result<quorus_node_base::config::Resolved, Invalid> {
    let (resolved, warnings) = settings.resolve(settings::variables(std::env::vars_os())?)?;
    for warning in warnings {
        anstream::eprintln!("warning: {warning}");
    }
    Ok(resolved)
}

fn painted_error() -> impl std::fmt::Display {
    let style = anstyle::AnsiColor::Red.on_default().bold();
    format!("{style}error{style:#}")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use quorus_raft::disk::{Batch, DamagedFile, Disk as _, Durability, Obstacle, Table};

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn commands_for_a_stopped_node_copy_no_table_to_remove_a_damaged_file() {
        let folder = tempfile::tempdir().unwrap();
        let database = folder.path().join("db");
        let mut batch = Batch::new();
        batch.put(Table::State, "key", "value");
        RocksDisk::open(&database, &RocksOptions::default()).unwrap().write(batch, Durability::Flushed).unwrap();
        let mut files = fs::read_dir(&database).unwrap().map(|entry| entry.unwrap().path());
        let table = files.find(|path| path.extension().is_some_and(|end| end == "sst")).unwrap();
        fs::write(database.join("DAMAGED"), format!("{}\n", table.file_name().unwrap().display())).unwrap();

        accept_copy(folder.path()).unwrap();
        assert!(table.exists());
        let disk = open_folder(folder.path()).unwrap();
        assert!(matches!(disk.damaged(), [DamagedFile { obstacle: Obstacle::NoRoom { .. }, .. }]), "{:?}", disk.damaged());
    }

    #[test]
    fn a_flag_that_is_given_twice_counts_once() {
        let cli = Cli::try_parse_from(["quorusd", "config", "print", "--shards", "4", "--shards", "8"]).unwrap();
        let Command::Config(ConfigCommand::Print { settings, .. }) = cli.command else { panic!("not config print: {cli:?}") };
        assert_eq!(settings.resolve([]).unwrap().0.config.shards, 8);
    }

    #[test]
    fn an_operator_can_ask_which_addresses_steps_may_call() {
        let asked = ["quorusd", "config", "reach", "10.1.2.3", "--http-allow-private", "10.1.0.0/16"];
        let Command::Config(ConfigCommand::Reach { address, settings }) = Cli::try_parse_from(asked).unwrap().command else {
            panic!("not config reach")
        };
        let allowed = settings.resolve([]).unwrap().0.config.http_allow_private;
        assert_eq!(reach(address, allowed.clone()).unwrap(), "10.1.2.3 can be called by steps that say `allow_private: true`");
        assert!(reach("10.2.0.1".parse().unwrap(), allowed).unwrap_err().to_string().starts_with("10.2.0.1 is not a public address"));
        assert_eq!(reach("1.1.1.1".parse().unwrap(), Vec::new()).unwrap(), "1.1.1.1 can be called by steps");
    }

    #[test]
    fn dev_passes_flags_after_two_dashes_on() {
        let cli = Cli::try_parse_from(["quorusd", "dev", "--nodes", "3", "--", "--lease", "5s"]).unwrap();
        let Command::Dev(args) = cli.command else { panic!("not dev: {cli:?}") };
        assert_eq!((args.nodes, args.flags), (3, vec!["--lease".to_owned(), "5s".to_owned()]));
    }

    #[test]
    fn a_variable_that_is_no_text_is_a_mistake_only_if_it_is_a_setting() {
        use std::{ffi::OsString, os::unix::ffi::OsStringExt as _};
        let latin_1 = |name: &str| settings::variables([(OsString::from(name), OsString::from_vec(b"K\xf6ln".to_vec()))]);
        assert!(latin_1("OTEL_SERVICE_NAME").unwrap().is_empty());
        assert!(latin_1("QUORUS_DATA_DIR").unwrap_err().to_string().contains("env QUORUS_DATA_DIR: is no text in UTF-8"));
    }
}
