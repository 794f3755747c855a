//! Connects with two kinds of certificates that kubectl takes, and rustls does not.
//!
//! - The server shows the very certificate that the kubeconfig trusts, and that is marked as an authority.
//! - The client's certificate has the first version of X.509, which `openssl x509 -req` makes without extensions.

use std::sync::Arc;

use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder};
use hyper_util::{client::legacy, rt::TokioExecutor};
use kube::{Client, Config, client::ConfigExt as _, config::AuthInfo};
use rustls::{
    DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::aws_lc_rs::sign::any_supported_type,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject as _},
    sign::{CertifiedKey, SingleCertAndKey},
};
use secrecy::ExposeSecret as _;

use crate::Failure;

/// True for the error of rustls about one of the two kinds.
pub(crate) fn are_unusual(error: &str) -> bool {
    error.contains("CaUsedAsEndEntity") || error.contains("UnsupportedCertVersion")
}

pub(crate) fn client(mut config: Config) -> Result<Client, Failure> {
    let identity = take_identity(&mut config.auth_info)?;
    let mut tls = config.rustls_client_config()?;
    if let Some(identity) = identity {
        tls.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(identity));
    }
    if let Some(trusted) = config.root_cert.clone().filter(|_| !config.accept_invalid_certs) {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned().map(CertificateDer::from));
        let usual = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), tls.crypto_provider().clone()).build()?;
        tls.dangerous().set_certificate_verifier(Arc::new(OrTrustedItself { trusted, usual }));
    }
    let mut connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_only();
    if let Some(name) = config.tls_server_name.clone() {
        connector = connector.with_server_name_resolver(FixedServerNameResolver::new(name.try_into()?));
    }
    let http = legacy::Client::builder(TokioExecutor::new()).build(connector.enable_http1().build());
    let layers = tower::ServiceBuilder::new().layer(config.base_uri_layer()).option_layer(config.auth_layer()?);
    Ok(Client::new(layers.layer(config.extra_headers_layer()?).map_err(Failure::from).service(http), config.default_namespace))
}

/// Removes the client's certificate and key from the settings, and reads them without a check of the certificate.
fn take_identity(user: &mut AuthInfo) -> Result<Option<CertifiedKey>, Failure> {
    let pem = |data: Option<String>, file: Option<String>| match data {
        Some(data) => Ok::<_, Failure>(Some(data_encoding::BASE64_MIME.decode(data.as_bytes())?)),
        None => Ok(file.map(std::fs::read).transpose()?),
    };
    let chain = pem(user.client_certificate_data.take(), user.client_certificate.take())?;
    let key = pem(user.client_key_data.take().map(|key| key.expose_secret().to_owned()), user.client_key.take())?;
    let Some((chain, key)) = chain.zip(key) else { return Ok(None) };
    let chain = CertificateDer::pem_slice_iter(&chain).collect::<Result<_, _>>()?;
    Ok(Some(CertifiedKey::new(chain, any_supported_type(&PrivateKeyDer::from_pem_slice(&key)?)?)))
}

/// Also accepts a server that has the key of a trusted certificate. With that key, it could sign any other one.
#[derive(Debug)]
struct OrTrustedItself {
    trusted: Vec<Vec<u8>>,
    usual: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for OrTrustedItself {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.trusted.iter().any(|trusted| **trusted == **own) {
            return Ok(ServerCertVerified::assertion());
        }
        self.usual.verify_server_cert(own, chain, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls12_signature(message, own, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls13_signature(message, own, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}
