//! Whom this node trusts, and how it proves who it is: certificates, keys, and encrypted connections.
//!
//! The cluster makes its certificates itself ([`authority`]), and keeps them in the data folder
//! ([`store`]). Every node has the key of the issuer, and signs its own certificate with it. Group 0 lists
//! the issuers that count, and the nodes that have a certificate (`system`);
//! `members::Keeper` makes this node follow that. Certificates can also come from files of the
//! operator ([`files`]), and the root from [`credentials`] that were made before the cluster.
//!
//! No single node signs for all, because certificates would expire while it is gone.
//!
//! Invariants:
//! - A node without a certificate behaves as if this module did not exist, and encrypts nothing.
//! - A certificate of another trust domain never identifies a node of this cluster.
//! - A connection to a node with a known number fails if its certificate has another number.

mod accept;
mod authority;
mod credentials;
mod dial;
mod files;
mod keys;
mod restored;
mod roots;
mod socket;
mod store;
mod token;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

pub use accept::{Accepted, SecureListener, greeted};
pub use credentials::{Credentials, ProvidedKey};
pub(crate) use dial::channel;
pub use files::Files;
pub use keys::{SharedIssuer, copy, found_in};
use parking_lot::Mutex;
use quorus_tls::{KeyHash, Protocol};
pub use restored::KeptRoot;
pub use roots::{NextRoot, Roots};
use rustls::{RootCertStore, ServerConfig};
pub use token::{JoinToken, TOKEN_VARIABLE, hash_of_secret};

use self::{authority::Validity, keys::Issuer, store::Store};
use crate::connection::PeerCertificate;

/// Stands for the number of an issuer if certificates come from files of the operator.
pub const FROM_FILES: u32 = u32::MAX;

/// How the connections of a cluster are protected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Security {
    /// Connections need not be encrypted. Not every node has a certificate.
    #[default]
    Open,
    /// Connections need not be encrypted, but every node has a certificate.
    Mixed,
    /// All connections are encrypted.
    Secure,
}

impl Security {
    /// All modes, from the weakest to the strongest.
    pub const ALL: [Self; 3] = [Self::Open, Self::Mixed, Self::Secure];

    /// The mode with this number. One that this version does not know counts as the strongest.
    pub fn from_number(number: u32) -> Self {
        match number {
            0 => Self::Open,
            1 => Self::Mixed,
            _ => Self::Secure,
        }
    }

    /// The number of the mode in messages.
    pub fn number(self) -> u32 {
        match self {
            Self::Open => 0,
            Self::Mixed => 1,
            Self::Secure => 2,
        }
    }

    fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|security| security.to_string() == name)
    }
}

impl fmt::Display for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Open => "open",
            Self::Mixed => "mixed",
            Self::Secure => "secure",
        })
    }
}

/// Why certificates or keys can't be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file can't be read or written.
    #[error("can't use the file {path}")]
    File {
        /// The path of the file.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// A certificate can't be made.
    #[error("can't make a certificate: {0}")]
    Make(#[from] rcgen::Error),
    /// A certificate can't be read.
    #[error("can't read a certificate: {0}")]
    Certificate(String),
    /// Certificates and keys don't fit together.
    #[error("can't use a certificate or its key: {0}")]
    Tls(#[from] quorus_tls::Error),
    /// The clock is far away from any year in which a certificate could be valid.
    #[error("can't make a certificate: the clock is wrong")]
    Clock,
    /// The file with the join token can't be read.
    #[error("can't read {path}, the file with the join token")]
    TokenFile {
        /// The path of the file.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// A file in the folder with credentials is missing or wrong.
    #[error("{path} {what}")]
    Credentials {
        /// The path of the file.
        path: PathBuf,
        /// What is wrong with it.
        what: String,
    },
    /// The text of a join token is malformed.
    #[error("this is not a join token, or not a whole one: it begins with quorus-join-, and `quorus nodes token` prints one")]
    Token,
    /// The cluster has no issuer of its own, so nothing can sign certificates.
    #[error("this node has no intermediate CA that could sign certificates")]
    NoIssuer,
    /// This node does not have the key of the root certificate.
    #[error("the key of the root is not on this node: copy it to {0} for the time of the change")]
    NoRootKey(PathBuf),
    /// The key that a restore was given is not that of the newest root in the backup.
    #[error(
        "{0} is not the key of the newest root that the backup has. Give the file ca.key of that root, or leave --restore-root-key out to \
         get a new root"
    )]
    OtherRootKey(PathBuf),
    /// Several nodes make a secure cluster together, and have no common root certificate.
    #[error(
        "nodes that make a secure cluster with --peers need certificates before: give tls.cert, tls.key and tls.ca, or begin with --init \
         and let the other nodes --join"
    )]
    NoCommonRoot,
}

/// The settings for certificates: the folder, and the names that they are valid for.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The data folder.
    pub data_dir: PathBuf,
    /// Host names and addresses where the node is reached.
    pub hosts: Vec<String>,
    /// Further names for the certificate. They may be those of other machines, such as a load balancer.
    pub names: Vec<String>,
    /// Certificates that the operator provides.
    pub files: Option<Files>,
    /// The credentials that were made before the cluster.
    pub credentials: Option<Credentials>,
}

/// The certificates and keys of a node. Cheap to clone.
#[derive(Clone, Default)]
pub struct Trust(Arc<Inner>);

#[derive(Default)]
struct Inner {
    /// `None` if the node never has certificates, as in most simulations.
    store: Option<Store>,
    /// What the certificate is valid for.
    hosts: Vec<String>,
    /// The addresses of this machine.
    addresses: Vec<IpAddr>,
    files: Option<Files>,
    credentials: Option<Credentials>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    security: Security,
    /// The nodes that have a certificate, as group 0 says.
    certified: BTreeSet<u64>,
    roots: Option<Roots>,
    issuers: BTreeMap<u32, Issuer>,
    own: Option<Own>,
    /// The root of the cluster that this node is about to join, and of which it has no certificate yet.
    joining: Option<KeyHash>,
}

/// The certificate of this node, ready to use.
struct Own {
    identity: Arc<quorus_tls::Identity>,
    validity: Validity,
    /// Number of the issuer that has signed the node's certificate.
    signed_by: u32,
    anchors: Arc<RootCertStore>,
    /// The trust domain in the certificate, which is that of the cluster.
    domain: Option<String>,
    grpc: Arc<ServerConfig>,
    http: Arc<ServerConfig>,
}

impl Trust {
    /// Reads what the data folder has.
    ///
    /// # Errors
    /// If a file can't be read, or is damaged.
    pub fn open(options: Options) -> Result<Self, Error> {
        let Options { data_dir, mut hosts, names, files, credentials } = options;
        let addresses = hosts.iter().filter_map(|host| host.parse().ok()).collect();
        for name in names {
            if !hosts.contains(&name) {
                hosts.push(name);
            }
        }
        let inner = Inner { store: Some(Store::of(&data_dir)), hosts, addresses, files, credentials, state: Mutex::default() };
        let trust = Self(Arc::new(inner));
        trust.read()?;
        Ok(trust)
    }

    /// True if this node can have certificates.
    pub fn is_possible(&self) -> bool {
        self.0.store.is_some()
    }

    /// The credentials that were made before the cluster, if this node has them.
    pub fn credentials(&self) -> Option<&Credentials> {
        self.0.credentials.as_ref()
    }

    /// How the connections of the cluster are protected, as far as this node knows.
    pub fn security(&self) -> Security {
        self.0.state.lock().security
    }

    /// True if this node has a certificate.
    pub fn is_certified(&self) -> bool {
        self.0.state.lock().own.is_some()
    }

    /// The hash of the key of the cluster's root; `None` if this node does not have the root, or if certificates come from
    /// files. While two roots count, it is that of the old one, because a node may not have a certificate of the new one yet.
    pub fn root(&self) -> Option<KeyHash> {
        let state = self.0.state.lock();
        let roots = state.roots.as_ref()?;
        quorus_tls::key_hash(roots.before().unwrap_or(roots.newest())).ok()
    }

    /// The number of the node of this cluster that a certificate is for; `None` if it is for something else.
    /// Authorities of the operator may have signed certificates of other clusters, too.
    pub fn node_in(&self, certificate: &PeerCertificate) -> Option<u64> {
        let state = self.0.state.lock();
        let own = state.own.as_ref()?.domain.as_deref()?;
        quorus_tls::node_of(&certificate.name).filter(|_| quorus_tls::trust_domain(&certificate.name) == Some(own))
    }

    /// The file with the certificate that clients need.
    pub fn ca_file(&self) -> Option<PathBuf> {
        self.0.files.as_ref().map(|files| files.ca.clone()).or_else(|| Some(self.0.store.as_ref()?.path("ca.pem")))
    }

    /// True if an address is one of this machine.
    pub fn is_own_address(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        address.is_loopback() || self.0.addresses.contains(&address)
    }

    /// True if connections to a node are encrypted.
    pub fn encrypts(&self, node: u64) -> bool {
        let state = self.0.state.lock();
        state.own.is_some() && (state.security == Security::Secure || state.certified.contains(&node))
    }

    /// The URI for an address whose node is not known.
    pub fn uri(&self, address: &str) -> String {
        let state = self.0.state.lock();
        // With certificates from files, each node has its certificate before it joins.
        let is_encrypted = |own: &Own| state.security == Security::Secure || (own.signed_by == FROM_FILES && state.certified.is_empty());
        let is_encrypted = state.joining.is_some() || state.own.as_ref().is_some_and(is_encrypted);
        format!("{}://{address}", if is_encrypted { "https" } else { "http" })
    }

    /// Sets the key of the root that other nodes must have, while this node has no certificate itself.
    pub fn joins(&self, root: Option<KeyHash>) {
        self.0.state.lock().joining = root;
    }

    /// Follows what group 0 has recorded: the security, the nodes with certificates, and the issuers and roots that
    /// count. Nothing changes before an issuer is recorded.
    ///
    /// # Errors
    /// If a file can't be written.
    pub fn follow(
        &self,
        security: Security,
        certified: BTreeSet<u64>,
        issuers: &BTreeMap<u32, &[u8]>,
        roots: Option<Roots>,
    ) -> Result<(), Error> {
        let Some(store) = &self.0.store else { return Ok(()) };
        if issuers.is_empty() {
            return Ok(());
        }
        let mut state = self.0.state.lock();
        if state.security != security {
            store.write("security", &security.to_string())?;
            state.security = security;
        }
        state.certified = certified;
        self.keep_issuers(store, &mut state, issuers)?;
        roots.map_or(Ok(()), |roots| self.keep_roots(store, &mut state, roots))
    }

    /// The settings for an incoming connection; `None` if this node has no certificate.
    fn server(&self, protocol: Protocol) -> Option<Arc<ServerConfig>> {
        let state = self.0.state.lock();
        let own = state.own.as_ref()?;
        Some(match protocol {
            Protocol::Http2 => own.grpc.clone(),
            Protocol::Http1 => own.http.clone(),
        })
    }
}

impl fmt::Debug for Trust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Trust").field("security", &self.security()).finish_non_exhaustive()
    }
}

/// Puts a token into a data folder. The node uses it by itself, now or at its next start.
///
/// # Errors
/// If the file can't be written.
pub fn leave_token(data_dir: &Path, token: &JoinToken) -> Result<(), Error> {
    Store::of(data_dir).write("token", &token.text())
}
