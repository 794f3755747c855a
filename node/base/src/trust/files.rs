//! Certificates that the operator provides, such as those of cert-manager or SPIRE. They are read again when
//! they change.

use std::path::{Path, PathBuf};

use quorus_tls::{Identity, certificates, private_key};
use rustls::pki_types::CertificateDer;

use super::Error;

/// The files with the certificate of this node, its key, and the authorities that count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    /// The file with the node's certificate, followed by those of the authorities that signed it.
    pub cert: PathBuf,
    /// The file with the private key of the certificate.
    pub key: PathBuf,
    /// The file with the authorities whose certificates are accepted.
    pub ca: PathBuf,
}

impl Files {
    /// Reads the files. Fails while they are being replaced one by one, because then the key does not belong to the
    /// certificate.
    pub(super) fn read(&self) -> Result<(Identity, Vec<CertificateDer<'static>>), Error> {
        let read = |path: &Path| quorus_secrets::read_text(path).map_err(|source| Error::File { path: path.to_owned(), source });
        let identity = Identity { chain: certificates(read(&self.cert)?.as_bytes())?, key: private_key(read(&self.key)?.as_bytes())? };
        Ok((identity, certificates(read(&self.ca)?.as_bytes())?))
    }
}
