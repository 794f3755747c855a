//! Checks the certificate of a server.

use std::sync::Arc;

use rustls::{
    CertificateError, DigitallySignedStruct, Error, PeerIncompatible, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};

use crate::{KeyHash, key_hash, names, node_of, provider, trust_domain};

/// Who may sign the certificate of a server.
#[derive(Clone, Debug)]
pub enum Anchors {
    /// These authorities.
    Certificates(Arc<RootCertStore>),
    /// The authority whose key has this hash. The server sends the authority's certificate.
    Pinned(KeyHash),
}

/// Who the server has to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expected {
    /// The node with this number.
    Node(u64),
    /// Any node, or the host that was dialled.
    AnyNode,
}

/// Checks who has signed a server's certificate, and whom it names.
#[derive(Debug)]
pub struct Verifier {
    anchors: Anchors,
    expected: Expected,
    /// The trust domain that nodes must have. `None` accepts each.
    domain: Option<String>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Creates the check.
    pub fn new(anchors: Anchors, expected: Expected) -> Self {
        Self { anchors, expected, domain: None, algorithms: provider().signature_verification_algorithms }
    }

    /// Refuses nodes of other trust domains. An authority may sign the certificates of several clusters.
    #[must_use]
    pub fn within(self, domain: Option<String>) -> Self {
        Self { domain, ..self }
    }

    /// The authorities that count for this server.
    fn roots(&self, sent: &[CertificateDer<'_>]) -> Result<Arc<RootCertStore>, Error> {
        match &self.anchors {
            Anchors::Certificates(roots) => Ok(Arc::clone(roots)),
            Anchors::Pinned(hash) => {
                let is_pinned = |certificate: &&CertificateDer<'_>| key_hash(certificate).is_ok_and(|found| found == *hash);
                let Some(authority) = sent.iter().find(is_pinned) else {
                    return Err(Error::General(format!("the server belongs to another cluster: no authority has the key {hash}")));
                };
                let mut roots = RootCertStore::empty();
                roots.add(authority.clone().into_owned())?;
                Ok(Arc::new(roots))
            }
        }
    }

    fn check_names(&self, certificate: &CertificateDer<'_>, dialled: &ServerName<'_>) -> Result<(), Error> {
        let found = names(certificate).map_err(|_| Error::InvalidCertificate(CertificateError::BadEncoding))?;
        if let Some(own) = self.domain.as_deref()
            && let Some(name) = found.iter().find(|name| node_of(name).is_some() && trust_domain(name) != Some(own))
        {
            return Err(Error::General(format!("the server belongs to another cluster: it is {name}, and this cluster is spiffe://{own}")));
        }
        let mut nodes = found.iter().filter_map(|name| node_of(name));
        match self.expected {
            Expected::Node(node) if nodes.any(|found| found == node) => Ok(()),
            Expected::Node(node) => {
                Err(Error::General(format!("the certificate names {}, but this is the address of node {node}", found.join(", "))))
            }
            Expected::AnyNode if nodes.next().is_some() => Ok(()),
            Expected::AnyNode => verify_server_name(&ParsedCertificate::try_from(certificate)?, dialled),
        }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let roots = self.roots(intermediates)?;
        let parsed = ParsedCertificate::try_from(end_entity)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &roots, intermediates, now, self.algorithms.all)?;
        self.check_names(end_entity, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::PeerIncompatible(PeerIncompatible::ServerDoesNotSupportTls12Or13))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
