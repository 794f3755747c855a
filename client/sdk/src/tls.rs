//! Encrypted connections: the certificates that a client or a worker trusts, and its own one.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use quorus_tls::{Anchors, Expected, Identity, KeyHash, Verifier, certificates, connect, private_key, roots};
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

use crate::{Connect, Error};

/// The certificates that a client trusts, and its own one. Used for endpoints with `https://`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tls {
    /// File with the certificates of the authorities that the client trusts, in PEM.
    pub ca_file: Option<PathBuf>,
    /// SHA-256 of the public key of the cluster's root, in hexadecimal. It can take the place of `ca_file`.
    pub ca_hash: Option<String>,
    /// File with the certificate of this client, in PEM. Most clients need none.
    pub cert_file: Option<PathBuf>,
    /// File with the key of that certificate.
    pub key_file: Option<PathBuf>,
}

impl Tls {
    /// Reads `QUORUS_CA_FILE`, `QUORUS_CA_HASH`, `QUORUS_CERT_FILE` and `QUORUS_CERT_KEY_FILE`.
    pub fn from_environment() -> Self {
        let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
        Self {
            ca_file: set("QUORUS_CA_FILE").map(PathBuf::from),
            ca_hash: set("QUORUS_CA_HASH").and_then(|hash| hash.into_string().ok()),
            cert_file: set("QUORUS_CERT_FILE").map(PathBuf::from),
            key_file: set("QUORUS_CERT_KEY_FILE").map(PathBuf::from),
        }
    }

    /// Reads the files. The result opens connections for [`crate::Options::connector`] and for workers.
    ///
    /// # Errors
    /// If no authority is named, or a file can't be used.
    pub fn connector(&self) -> Result<Arc<dyn Connect>, Error> {
        let anchors = match (&self.ca_file, &self.ca_hash) {
            (Some(file), _) => {
                let found = certificates(&read(file)?).and_then(|certificates| roots(&certificates));
                Anchors::Certificates(found.map_err(|error| unusable(file, &error))?)
            }
            (None, Some(hash)) => Anchors::Pinned(hash.parse::<KeyHash>().map_err(|error| Error::Tls(error.to_string()))?),
            (None, None) => {
                return Err(Error::Tls("name the cluster's certificate with QUORUS_CA_FILE, or its hash with QUORUS_CA_HASH".to_owned()));
            }
        };
        let identity = match (&self.cert_file, &self.key_file) {
            (Some(cert), Some(key)) => Some(Identity {
                chain: certificates(&read(cert)?).map_err(|error| unusable(cert, &error))?,
                key: private_key(&read(key)?).map_err(|error| unusable(key, &error))?,
            }),
            (None, None) => None,
            _ => return Err(Error::Tls("QUORUS_CERT_FILE and QUORUS_CERT_KEY_FILE belong together".to_owned())),
        };
        let config = quorus_tls::client(Verifier::new(anchors, Expected::AnyNode), identity.as_ref());
        Ok(Arc::new(Connector(Arc::new(config.map_err(|error| Error::Tls(error.to_string()))?))))
    }
}

/// The given connector, or that of the environment if connections are encrypted.
pub(crate) fn connector(given: Option<Arc<dyn Connect>>, encrypted: bool) -> Result<Option<Arc<dyn Connect>>, Error> {
    match given {
        None if encrypted => Tls::from_environment().connector().map(Some),
        given => Ok(given),
    }
}

fn read(file: &Path) -> Result<Vec<u8>, Error> {
    quorus_secrets::read_text(file).map(String::into_bytes).map_err(|error| Error::Tls(format!("can't read {}: {error}", file.display())))
}

fn unusable(file: &Path, error: &quorus_tls::Error) -> Error {
    Error::Tls(format!("can't use {}: {error}", file.display()))
}

/// Opens encrypted connections.
#[derive(Debug)]
struct Connector(Arc<quorus_tls::ClientConfig>);

impl Connect for Connector {
    fn channel(&self, endpoint: &Endpoint) -> Channel {
        let (config, within) = (Arc::clone(&self.0), endpoint.get_connect_timeout());
        endpoint.connect_with_connector_lazy(service_fn(move |uri: Uri| connect(uri, Arc::clone(&config), within)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn somebody_must_be_trusted() {
        assert!(Tls::default().connector().unwrap_err().to_string().contains("QUORUS_CA_FILE"));
        let pinned = |hash: &str| Tls { ca_hash: Some(hash.to_owned()), ..Tls::default() }.connector();
        assert!(pinned(&"ab".repeat(32)).is_ok());
        assert!(pinned("ab").unwrap_err().to_string().contains("64 hexadecimal digits"));
    }

    #[test]
    fn a_certificate_needs_its_key() {
        let tls = Tls { ca_hash: Some("ab".repeat(32)), cert_file: Some("client.pem".into()), ..Tls::default() };
        assert!(tls.connector().unwrap_err().to_string().contains("QUORUS_CERT_KEY_FILE"));
    }
}
