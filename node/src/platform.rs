//! What a node needs from its environment: disk, clock, network, and incoming connections.
//!
//! In production, these are the machine's. A simulation provides its own, and starts the same node
//! on them.

use std::{
    collections::BTreeMap,
    net::{SocketAddr, TcpListener as StdListener},
    sync::Arc,
    time::Duration,
};

use quorus_node_base::{
    clock,
    clock::Clock,
    config::Config,
    connection::Listen,
    disk_space::DiskSpace,
    folder::identity::{Identity, IdentityError},
    net::AddressBook,
    observe::{Check, Readiness},
    tasks::Restartable,
    trust,
    trust::{Credentials, SecureListener, Security, Trust},
};
pub use quorus_node_leader::mailboxes::WOKEN_MAX;
use quorus_node_request::audit::AuditLog;
use quorus_node_state::archive::Storages;
use quorus_node_workers::{
    executors::Outside,
    gateway::{StepLogs, StepPrinter},
};
use quorus_raft::{
    Net, Options,
    disk::{Disk, DiskError, RocksDisk, RocksOptions},
};
use quorus_tasks::Tasks;
use tokio_util::sync::CancellationToken;

/// Why a part of the environment can't be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The port for incoming connections can't be bound.
    #[error("can't listen on {address}: another process may use the port")]
    Listen {
        /// The address with the port.
        address: SocketAddr,
        /// The error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// The data folder can't be opened.
    #[error("can't open the data folder {path}")]
    DataFolder {
        /// The path of the folder.
        path: std::path::PathBuf,
        /// The error of the database.
        #[source]
        source: DiskError,
    },
    /// The folder for the log lines of steps, or for the audit log, can't be used.
    #[error("can't use the folder {path}")]
    StepLogs {
        /// The path of the folder.
        path: std::path::PathBuf,
        /// The error of the operating system.
        #[source]
        source: std::io::Error,
    },
}

/// The environment of a node: disk, clock, network and incoming connections.
pub struct Platform {
    /// The database of the node.
    pub disk: Arc<dyn Disk>,
    /// The wall clock, and the source of unique ids.
    pub clock: Arc<dyn Clock>,
    /// The addresses and connections of other nodes.
    pub net: Arc<dyn Net>,
    /// The listener for incoming gRPC connections.
    pub listener: Arc<dyn Listen>,
    /// The certificates of the node, which protect its connections.
    pub trust: Trust,
    /// The files for the log lines of steps.
    pub logs: StepLogs,
    /// The audit log of this node.
    pub audit: AuditLog,
    /// The room on the disk with the data folder.
    pub space: DiskSpace,
    /// The folders and object storages for backups.
    pub storages: Storages,
    /// Answers the HTTP requests of built-in steps and notifiers. `None`: they go to the network of the machine.
    pub outside: Option<Arc<dyn Outside>>,
    /// The options of the replication. The identity of the node and its Raft times are taken from
    /// the configuration.
    pub replication: Options,
    /// How many runs leaders wake at a time. With a small number, a few runs are a backlog in a simulation.
    pub woken_max: u32,
}

impl Platform {
    /// The platform of this machine. Binds the port first, so that a second process fails before it
    /// opens the data folder.
    ///
    /// # Errors
    /// If the port is taken, or the data folder can't be used.
    pub fn of_machine(config: &Config, space: DiskSpace, trust: Trust, tasks: Tasks) -> Result<Self, Error> {
        let listener = StdListener::bind(config.listen).map_err(|source| listen_error(config.listen, source))?;
        let path = config.node.data_dir.join("db");
        let data_error = |source| Error::DataFolder { path: path.clone(), source };
        // While a table is copied and its files are merged, the copy can have twice the size of the table.
        let copy_bytes_max = space.free_bytes().map_or(u64::MAX, |free| free / 2);
        let sizes = quorus_node_base::crash_point::small_memtable_bytes().map_or_else(RocksOptions::default, RocksOptions::with_memtables);
        let options = RocksOptions { copy_bytes_max, tasks: tasks.clone(), ..sizes };
        let disk: Arc<dyn Disk> = Arc::new(RocksDisk::open(&path, &options).map_err(data_error)?);
        let printer = config.log.steps.then(|| StepPrinter::new(disk.clone()));
        let logs_error = |source| Error::StepLogs { path: config.node.data_dir.join("logs"), source };
        let audit_error = |source| Error::StepLogs { path: config.node.data_dir.join("audit"), source };
        let clock = clock::of_this_process();
        // The only configured address is that of this node, under the number of a new folder. That may be another node's.
        let is_other = !matches!(node_of_folder(&*disk, config), Ok(None));
        let peers = if is_other { BTreeMap::new() } else { config.peers.clone() };
        Ok(Self {
            audit: AuditLog::open(&config.node.data_dir, config.audit_retention, clock.clone(), &tasks).map_err(audit_error)?,
            disk,
            clock,
            net: Arc::new(AddressBook::new(peers).secured_by(trust.clone())),
            listener: Arc::new(SecureListener::new(listener, trust.clone())),
            trust,
            logs: StepLogs::open(&config.node.data_dir, printer, &tasks).map_err(logs_error)?,
            space,
            storages: Storages::default(),
            outside: None,
            replication: Options { tasks, ..Options::default() },
            woken_max: WOKEN_MAX,
        })
    }

    /// Starts the background tasks of the node.
    pub(crate) fn tasks(&self) -> &Tasks {
        &self.replication.tasks
    }
}

/// The number of the node that a data folder belongs to, if no setting gives the number, and it is not that of a new folder.
pub(crate) fn node_of_folder(disk: &dyn Disk, config: &Config) -> Result<Option<u64>, IdentityError> {
    if !config.node.id_from_folder {
        return Ok(None);
    }
    Ok(Identity::stored(disk)?.map(|own| own.node_id).filter(|node| *node != config.node.id))
}

/// Builds the error for a port that can't be bound.
pub(crate) fn listen_error(address: SocketAddr, source: std::io::Error) -> Error {
    Error::Listen { address, source }
}

/// Reads the certificates of a node from its data folder.
///
/// # Errors
/// If a file can't be read, or is damaged.
pub fn trust(config: &Config) -> Result<Trust, trust::Error> {
    let host = config.advertise.rsplit_once(':').map_or("", |(host, _)| host.trim_start_matches('[').trim_end_matches(']'));
    let mut hosts = vec![host.to_owned()];
    for ip in [config.listen.ip(), config.http_listen.ip()].into_iter().filter(|ip| !ip.is_unspecified()) {
        hosts.push(ip.to_string());
        hosts.extend(ip.is_loopback().then(|| "localhost".to_owned()));
    }
    hosts.sort();
    hosts.dedup();
    let credentials = config.credentials_dir.as_deref().map(Credentials::in_folder);
    Trust::open(trust::Options {
        data_dir: config.node.data_dir.clone(),
        hosts,
        names: config.tls_names.clone(),
        files: config.tls.clone(),
        credentials,
    })
}

/// Name of the readiness check that warns of an open cluster.
const OPEN: &str = "encryption";
/// Pause between two checks whether the cluster has become secure.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Warns if others can use this node, and everything that it does, without any proof of who they are: in the log, and
/// among the readiness checks until the cluster is secure.
pub(crate) fn warn_if_open(config: &Config, trust: &Trust, readiness: &Readiness, tasks: &Tasks, stop: &CancellationToken) {
    let done = stop.child_token();
    let state = (open_warning(config, trust, readiness), trust.clone(), done.clone());
    tasks.restartable(Restartable::OpenWarning, &done, state, |(warning, trust, done)| {
        Box::pin(async move {
            if let Some(check) = warning {
                while trust.security() < Security::Secure {
                    tokio::time::sleep(LOOK_EVERY).await;
                }
                check.pass();
            }
            done.cancel();
        })
    });
}

fn open_warning(config: &Config, trust: &Trust, readiness: &Readiness) -> Option<Check> {
    let is_open = trust.is_possible() && trust.security() < Security::Secure;
    if !is_open || config.insecure || config.listen.ip().to_canonical().is_loopback() {
        return None;
    }
    tracing::warn!(
        listen = %config.listen,
        "ANYBODY WHO REACHES THIS ADDRESS CAN USE AND CHANGE THE CLUSTER, and read what is sent. New clusters are protected with \
         --init --secure, existing ones with `quorusd trust adopt`. --insecure silences this warning"
    );
    let check = readiness.check(OPEN);
    check.warn(format!("anybody who reaches {} can use and change the cluster", config.listen));
    Some(check)
}

#[cfg(test)]
mod tests {
    use quorus_engine::Timestamp;

    use super::*;

    #[test]
    fn the_address_of_a_load_balancer_is_not_one_of_this_machine() {
        let folder = tempfile::tempdir().unwrap();
        let tls_names = vec!["192.0.2.7".to_owned()];
        let trust = trust(&Config { advertise: "192.0.2.1:7401".to_owned(), tls_names, ..Config::alone(1, folder.path()) }).unwrap();
        assert!(trust.is_own_address([192, 0, 2, 1].into()) && !trust.is_own_address([192, 0, 2, 7].into()));
    }

    #[tokio::test(start_paused = true)]
    async fn an_open_node_that_others_reach_says_so_until_it_is_secure() {
        let folder = tempfile::tempdir().unwrap();
        let trust = Trust::open(trust::Options { data_dir: folder.path().to_owned(), ..trust::Options::default() }).unwrap();
        let here = Config::alone(1, folder.path());
        let reached = Config { listen: SocketAddr::from(([0, 0, 0, 0], 7401)), ..here.clone() };
        let silenced = Config { insecure: true, ..reached.clone() };
        let (readiness, stop) = (Readiness::default(), CancellationToken::new());
        for quiet in [here, silenced] {
            warn_if_open(&quiet, &trust, &readiness, &Tasks::default(), &stop);
            assert!(readiness.verdict().checks.is_empty());
        }
        warn_if_open(&reached, &trust, &readiness, &Tasks::default(), &stop);
        let verdict = readiness.verdict();
        assert!(verdict.ready && verdict.warnings[0].1.contains("0.0.0.0:7401"), "{verdict:?}");

        trust.found(Security::Secure, Timestamp(1_800_000_000_000)).unwrap();
        tokio::time::sleep(2 * LOOK_EVERY).await;
        assert!(readiness.verdict().warnings.is_empty());
    }
}
