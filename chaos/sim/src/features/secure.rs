//! Makes the cluster of a seed secure: nodes have real certificates, all connections are encrypted, and clients and
//! workers have keys. `admin` administers that cluster.
//!
//! Certificates are real files, in a data folder for each machine. Their paths are relative to the folder of the process,
//! so that no message depends on where that is. Keys and signatures follow from the seed ([`chance::own_cryptography`]).

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use anyhow::Context as _;
use quorus_chaos_base::random::Rng;
use quorus_node::platform;
use quorus_node_base::{
    api_key,
    clock::Clock as _,
    config::Config,
    trust::{self, Security, Trust},
};
use quorus_sdk::Options;
use quorus_tls::{Anchors, ClientConfig, Expected, Verifier};
pub(crate) use quorus_workload::site::request;

use super::Feature;
use crate::{
    scene::Scene,
    world::{
        chance,
        net::{self, SimulatedNet},
        node::OffClock,
    },
};

/// The operator's copy of the root's key.
pub(crate) const ROOT_KEY: &str = "ca.key";
/// The file with the token for nodes that join.
pub(crate) const TOKEN: &str = "join-token";

/// Empty unless the cluster is secure. Global, since a process has only one simulated world.
static CREDENTIALS: OnceLock<Credentials> = OnceLock::new();

/// What those need who call a secure cluster.
pub(crate) struct Credentials {
    /// The settings of TLS, which trust the root of the cluster.
    pub(crate) tls: Arc<ClientConfig>,
    /// The key of all clients and operators.
    pub(crate) clients: String,
    /// The key of all workers.
    pub(crate) workers: String,
    /// A key that is revoked during the faults.
    pub(crate) retired: String,
}

/// The credentials; None unless the cluster is secure.
pub(crate) fn credentials() -> Option<&'static Credentials> {
    CREDENTIALS.get()
}

/// Makes the root and the first issuer if the seed has the feature, and gives the issuer to the first nodes.
pub(crate) fn begin(scene: &Scene) -> anyhow::Result<()> {
    if !scene.features.has(Feature::Secure) {
        return Ok(());
    }
    chance::own_cryptography();
    trust::found_in(&data_folder(1), Security::Secure, OffClock::default().now())?;
    for machine in 2..=scene.nodes {
        trust::copy(&data_folder(1), &data_folder(machine))?;
    }
    fs::rename(trust_file(1, ROOT_KEY), ROOT_KEY).context("moving the key of the root away")?;
    let root = quorus_tls::certificates(&fs::read(trust_file(1, "ca.pem")).context("reading the certificate of the root")?)?;
    let tls = Arc::new(quorus_tls::client(Verifier::new(Anchors::Certificates(quorus_tls::roots(&root)?), Expected::AnyNode), None)?);
    let mut dice = Rng::for_purpose(scene.seed, "keys");
    let [clients, workers, retired] = [(); 3].map(|()| api_key::new(dice.draw().to_le_bytes(), [(); 32].map(|()| dice.draw() as u8)).1);
    CREDENTIALS.set(Credentials { tls, clients, workers, retired }).ok().context("a process simulates only one seed")
}

/// The data folder of a machine. It has only certificates and keys.
pub(crate) fn data_folder(machine: u64) -> PathBuf {
    net::host(machine).into()
}

/// The path of a certificate or key on a machine.
pub(crate) fn trust_file(machine: u64, name: &str) -> PathBuf {
    data_folder(machine).join("trust").join(name)
}

/// The certificate of the issuer that has signed the certificate on a machine.
pub(crate) fn issuer(machine: u64) -> Option<Vec<u8>> {
    let chain = quorus_tls::certificates(&fs::read(trust_file(machine, "node.pem")).ok()?).ok()?;
    chain.get(1).map(|issuer| issuer.to_vec())
}

/// Deletes the data folder of a machine that loses its disk.
pub(crate) fn wipe(machine: u64) {
    if credentials().is_some() {
        // A machine that never had a node has no folder.
        fs::remove_dir_all(data_folder(machine)).ok();
    }
}

/// Adds what a node of a secure cluster needs to a configuration, and reads the certificates in its data folder.
pub(crate) fn open(data_folder: &Path, mut config: Config) -> Result<(Config, Trust), trust::Error> {
    if credentials().is_none() {
        return Ok((config, Trust::default()));
    }
    config.node.data_dir = data_folder.to_owned();
    match &mut config.restore {
        // Nothing but the backup says that the new cluster is secure.
        Some(restore) => restore.root_key = Some(ROOT_KEY.into()),
        None if config.join.is_empty() => config.secure = true,
        None => config.token_file = Some(TOKEN.into()),
    }
    let trust = platform::trust(&config)?;
    Ok((config, trust))
}

/// The options with which a client reaches the cluster, whether that is secure or not.
pub(crate) fn client_options() -> Options {
    let credential = credentials().map(|credentials| credentials.clients.clone());
    Options { connector: Some(Arc::new(SimulatedNet)), credential, ..Options::default() }
}
