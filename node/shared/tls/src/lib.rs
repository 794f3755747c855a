//! TLS between nodes, workers and clients. Used by nodes and by the client library.
//!
//! Only version 1.3 is spoken. No session is resumed, because a resumed one would skip the check of the
//! certificates. The cryptography is passed explicitly, so it does not depend on what the process has
//! chosen for other connections.
//!
//! The certificate of a node names the node: `spiffe://TRUST/node/N`. Whoever dials a node by its number
//! checks that number ([`Expected::Node`]), not only who has signed the certificate.

mod certificate;
mod config;
mod connect;
mod verify;

pub use certificate::{KeyHash, certificates, fingerprint, key_hash, names, node_of, pem, private_key, trust_domain};
pub use config::{Identity, Protocol, client, provider, roots, server};
pub use connect::{BoxError, Io, Stream, connect, distrust, encrypt};
pub use rustls::ClientConfig;
pub use verify::{Anchors, Expected, Verifier};

/// Why certificates or keys can't be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The text has no certificate or key in PEM.
    #[error("it is not PEM: {0}")]
    Pem(String),
    /// The text of a hash is malformed.
    #[error("`{0}` is not the hash of a key: 64 hexadecimal digits")]
    Hash(String),
    /// The certificate or key is not valid, or they don't belong together.
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}
