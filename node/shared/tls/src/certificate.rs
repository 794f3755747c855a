//! What is in a certificate, and the texts of certificates and keys.

use std::{fmt, str::FromStr};

use data_encoding::{BASE64, HEXLOWER, HEXLOWER_PERMISSIVE};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use sha2::{Digest as _, Sha256};
use webpki::EndEntityCert;

use crate::Error;

/// Length of a line of PEM, in characters.
const PEM_LINE: usize = 64;

/// SHA-256 of the public key of an authority, as `SubjectPublicKeyInfo`. It stays the same when the
/// authority renews its certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyHash(pub [u8; 32]);

impl fmt::Display for KeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0))
    }
}

impl FromStr for KeyHash {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let wrong = || Error::Hash(text.to_owned());
        let bytes = HEXLOWER_PERMISSIVE.decode(text.trim().as_bytes()).map_err(|_| wrong())?;
        <[u8; 32]>::try_from(bytes).map(Self).map_err(|_| wrong())
    }
}

/// The hash of the public key in a certificate.
///
/// # Errors
/// If the certificate is malformed.
pub fn key_hash(certificate: &CertificateDer<'_>) -> Result<KeyHash, Error> {
    let parsed = parse(certificate)?;
    Ok(KeyHash(Sha256::digest(parsed.subject_public_key_info()).into()))
}

/// SHA-256 of a certificate.
pub fn fingerprint(certificate: &CertificateDer<'_>) -> [u8; 32] {
    Sha256::digest(certificate).into()
}

/// The names in a certificate: first URIs, then host names.
///
/// # Errors
/// If the certificate is malformed.
pub fn names(certificate: &CertificateDer<'_>) -> Result<Vec<String>, Error> {
    let parsed = parse(certificate)?;
    Ok(parsed.valid_uri_names().chain(parsed.valid_dns_names()).map(str::to_owned).collect())
}

/// The number of the node that a name stands for; `None` if it stands for something else.
pub fn node_of(name: &str) -> Option<u64> {
    let (_, path) = name.strip_prefix("spiffe://")?.split_once('/')?;
    path.strip_prefix("node/")?.parse().ok()
}

/// The trust domain of a name in the form of SPIFFE: all that one authority vouches for.
pub fn trust_domain(name: &str) -> Option<&str> {
    name.strip_prefix("spiffe://")?.split('/').next()
}

fn parse<'a>(certificate: &'a CertificateDer<'a>) -> Result<EndEntityCert<'a>, Error> {
    EndEntityCert::try_from(certificate).map_err(|_| Error::Tls(rustls::Error::InvalidCertificate(rustls::CertificateError::BadEncoding)))
}

/// Reads all certificates of a PEM text.
///
/// # Errors
/// If there is none, or one is malformed.
pub fn certificates(text: &[u8]) -> Result<Vec<CertificateDer<'static>>, Error> {
    let found: Vec<CertificateDer<'static>> =
        CertificateDer::pem_slice_iter(text).collect::<Result<_, _>>().map_err(|error| Error::Pem(error.to_string()))?;
    if found.is_empty() { Err(Error::Pem("it has no certificate".to_owned())) } else { Ok(found) }
}

/// Reads the private key of a PEM text.
///
/// # Errors
/// If there is none, or it is malformed.
pub fn private_key(text: &[u8]) -> Result<PrivateKeyDer<'static>, Error> {
    PrivateKeyDer::from_pem_slice(text).map_err(|error| Error::Pem(error.to_string()))
}

/// Writes certificates as PEM.
pub fn pem<'a, 'b: 'a>(certificates: impl IntoIterator<Item = &'a CertificateDer<'b>>) -> String {
    let mut text = String::new();
    for certificate in certificates {
        let encoded = BASE64.encode(certificate);
        text.push_str("-----BEGIN CERTIFICATE-----\n");
        let mut rest = encoded.as_str();
        while !rest.is_empty() {
            let (line, after) = rest.split_at(rest.len().min(PEM_LINE));
            text.push_str(line);
            text.push('\n');
            rest = after;
        }
        text.push_str("-----END CERTIFICATE-----\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_nodes_have_a_number() {
        assert_eq!(node_of("spiffe://shop.example/node/12"), Some(12));
        for other in ["spiffe://shop.example/worker/12", "spiffe://shop.example/a/node/12", "https://shop.example/node/12", "node/12"] {
            assert_eq!(node_of(other), None, "{other}");
        }
        assert_eq!(trust_domain("spiffe://shop.example/node/12"), Some("shop.example"));
    }

    #[test]
    fn a_hash_reads_back() {
        let hash = KeyHash([0xab; 32]);
        assert_eq!(hash.to_string().parse::<KeyHash>().ok(), Some(hash));
        assert!("abc".parse::<KeyHash>().is_err());
    }

    #[test]
    fn certificates_read_back() {
        let one = CertificateDer::from(vec![7; 100]);
        assert_eq!(certificates(pem([&one, &one]).as_bytes()).ok(), Some(vec![one.clone(), one]));
        assert!(certificates(b"nothing").is_err());
    }
}
