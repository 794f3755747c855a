//! The settings of TLS connections.

use std::sync::Arc;

use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    client::Resumption,
    crypto::{CryptoProvider, aws_lc_rs},
    pki_types::{CertificateDer, PrivateKeyDer},
    server::{NoServerSessionStorage, WebPkiClientVerifier},
    version::TLS13,
};

use crate::{Error, Verifier};

/// What is spoken over the encrypted connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// gRPC.
    Http2,
    /// Probes, metrics and hooks.
    Http1,
}

impl Protocol {
    fn name(self) -> Vec<u8> {
        match self {
            Self::Http2 => b"h2".to_vec(),
            Self::Http1 => b"http/1.1".to_vec(),
        }
    }
}

/// A certificate with its key, and the certificates that lead from it to an authority.
#[derive(Debug)]
pub struct Identity {
    /// The certificate, then the one that signed it, and so on.
    pub chain: Vec<CertificateDer<'static>>,
    /// The private key of the first certificate.
    pub key: PrivateKeyDer<'static>,
}

/// The cryptography of all these connections.
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

/// Authorities that may sign certificates.
///
/// # Errors
/// If a certificate is malformed.
pub fn roots<'a>(certificates: impl IntoIterator<Item = &'a CertificateDer<'static>>) -> Result<Arc<RootCertStore>, Error> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates {
        roots.add(certificate.clone())?;
    }
    Ok(Arc::new(roots))
}

/// The settings of the side that dials. It shows its certificate if it has one.
///
/// # Errors
/// If the certificate does not belong to the key.
pub fn client(verifier: Verifier, identity: Option<&Identity>) -> Result<ClientConfig, Error> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match identity {
        Some(identity) => builder.with_client_auth_cert(identity.chain.clone(), identity.key.clone_key())?,
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![Protocol::Http2.name()];
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// The settings of the side that accepts. A client needs no certificate, but one that it shows must be
/// signed by one of `clients`.
///
/// # Errors
/// If the certificate does not belong to the key, or `clients` is empty.
pub fn server(identity: &Identity, clients: Arc<RootCertStore>, protocol: Protocol) -> Result<ServerConfig, Error> {
    let verifier = WebPkiClientVerifier::builder_with_provider(clients, provider())
        .allow_unauthenticated()
        .build()
        .map_err(|error| rustls::Error::General(error.to_string()))?;
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier)
        .with_single_cert(identity.chain.clone(), identity.key.clone_key())?;
    config.alpn_protocols = vec![protocol.name()];
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    Ok(config)
}
