//! Makes certificates: of the root, of issuers, and of nodes.
//!
//! The root signs issuers, and an issuer signs nodes. Clients trust the root, so they don't notice when an
//! issuer is replaced. Nodes trust the issuers that group 0 lists, so an issuer whose key is lost can be
//! taken out.

use std::net::IpAddr;

use quorus_engine::Timestamp;
use quorus_tls::{Identity, KeyHash, key_hash};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
    PublicKeyData as _, SanType,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use sha2::{Digest as _, Sha256};
use time::OffsetDateTime;
use x509_parser::{extensions::GeneralName, parse_x509_certificate};

use super::{Error, Roots};

/// Seconds of a day.
const DAY: i64 = 86_400;
/// Certificates are valid from this long before they are made, because clocks differ. In seconds.
const CLOCKS_DIFFER: i64 = 3_600;
/// How long the certificate of the root is valid, in days.
const ROOT_DAYS: i64 = 3_650;
/// How long the certificate of an issuer is valid, in days.
pub(super) const ISSUER_DAYS: i64 = 365;
/// How long the certificate of a node is valid, in days.
pub(super) const NODE_DAYS: i64 = 30;

/// Something that signs certificates, with its own certificate.
pub(super) struct Authority {
    pub(super) certificate: CertificateDer<'static>,
    key: KeyPair,
}

impl Authority {
    /// Makes a new root certificate with its key.
    pub(super) fn root(now: Timestamp) -> Result<Self, Error> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        Ok(Self { certificate: root_params("Quorus root", None, now)?.self_signed(&key)?.der().clone(), key })
    }

    /// Creates the root that replaces this one, and the link: a certificate of the new key that this root has signed.
    /// `number` makes the names of roots unique.
    pub(super) fn next_root(&self, number: u32, now: Timestamp) -> Result<(Self, CertificateDer<'static>), Error> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let mut params = next_root_params(&self.certificate, number, now)?;
        let certificate = params.self_signed(&key)?.der().clone();
        params.use_authority_key_identifier_extension = true;
        let link = params.signed_by(&key, &self.signer()?)?.der().clone();
        Ok((Self { certificate, key }, link))
    }

    /// Creates the root certificate that replaces one whose key is lost. The old root can't sign the new one, so there
    /// is no link between the two.
    pub(super) fn root_after_lost(lost: &CertificateDer<'_>, number: u32, now: Timestamp) -> Result<Self, Error> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        Ok(Self { certificate: next_root_params(lost, number, now)?.self_signed(&key)?.der().clone(), key })
    }

    /// True if the key belongs to the certificate.
    pub(super) fn has_own_key(&self) -> Result<bool, Error> {
        let hash = KeyHash(Sha256::digest(self.key.subject_public_key_info()).into());
        Ok(hash == key_hash(&self.certificate)?)
    }

    /// Reads an authority from its certificate and its key in PEM.
    pub(super) fn read(certificate: CertificateDer<'static>, key: &str) -> Result<Self, Error> {
        Ok(Self { certificate, key: KeyPair::from_pem(key)? })
    }

    /// The private key in PEM.
    pub(super) fn key_pem(&self) -> String {
        self.key.serialize_pem()
    }

    /// Makes a certificate issuer with this number.
    pub(super) fn issuer(&self, number: u32, now: Timestamp) -> Result<Self, Error> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let mut params = params(&format!("Quorus issuer {number}"), Some(&self.certificate), now, ISSUER_DAYS, Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.use_authority_key_identifier_extension = true;
        Ok(Self { certificate: params.signed_by(&key, &self.signer()?)?.der().clone(), key })
    }

    /// Makes the certificate of a node. `hosts` are the host names and addresses where it is reached, for
    /// programs that check only those. `roots` are those of the cluster.
    pub(super) fn node(&self, node: u64, hosts: Vec<String>, roots: &Roots, now: Timestamp) -> Result<Identity, Error> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let mut params = params(&format!("Quorus node {node}"), Some(&self.certificate), now, NODE_DAYS, hosts)?;
        params.subject_alt_names.push(SanType::URI(node_name(roots.newest(), node)?.try_into()?));
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        let certificate = params.signed_by(&key, &self.signer()?)?.der().clone();
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
        // The chain includes the root certificate, because a node that joins knows only the hash of the root's key.
        Ok(Identity { chain: [certificate, self.certificate.clone()].into_iter().chain(roots.sent()).collect(), key })
    }

    fn signer(&self) -> Result<Issuer<'_, &KeyPair>, Error> {
        Ok(Issuer::from_ca_cert_der(&self.certificate, &self.key)?)
    }
}

/// The name in the certificate of a node.
fn node_name(root: &CertificateDer<'_>, node: u64) -> Result<String, Error> {
    Ok(format!("spiffe://{}/node/{node}", domain(root)?))
}

/// The trust domain of a cluster. It is a part of the hash of its first root's key, so it differs from cluster to cluster.
/// Later roots name it.
fn domain(root: &CertificateDer<'_>) -> Result<String, Error> {
    if let Some(domain) = quorus_tls::names(root)?.iter().find_map(|name| quorus_tls::trust_domain(name)) {
        return Ok(domain.to_owned());
    }
    Ok(key_hash(root)?.to_string()[..16].to_owned())
}

/// True if the certificate of an issuer names this root as its signer. All roots of a cluster have different names.
pub(super) fn is_below(issuer: &CertificateDer<'_>, root: &CertificateDer<'_>) -> bool {
    match (parse_x509_certificate(issuer), parse_x509_certificate(root)) {
        (Ok((_, issuer)), Ok((_, root))) => issuer.issuer().as_raw() == root.subject().as_raw(),
        _ => false,
    }
}

fn next_root_params(before: &CertificateDer<'_>, number: u32, now: Timestamp) -> Result<CertificateParams, Error> {
    let mut params = root_params(&format!("Quorus root {number}"), Some(before), now)?;
    // The trust domain stays the same, so the names of the nodes do, too.
    params.subject_alt_names.push(SanType::URI(format!("spiffe://{}", domain(before)?).try_into()?));
    Ok(params)
}

fn root_params(name: &str, before: Option<&CertificateDer<'_>>, now: Timestamp) -> Result<CertificateParams, Error> {
    let mut params = params(name, before, now, ROOT_DAYS, Vec::new())?;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

/// A certificate is valid from the same time as `earlier`, which signs or precedes it. So clients accept it even if
/// the clock of the node that makes it is far ahead.
fn params(
    name: &str,
    earlier: Option<&CertificateDer<'_>>,
    now: Timestamp,
    days: i64,
    hosts: Vec<String>,
) -> Result<CertificateParams, Error> {
    let now = now.0.div_euclid(1_000);
    let time = |seconds: i64| OffsetDateTime::from_unix_timestamp(seconds).map_err(|_| Error::Clock);
    let mut params = CertificateParams::new(hosts)?;
    let inherited = earlier.map(Validity::of).transpose()?.map_or(i64::MAX, |validity| validity.from.0.div_euclid(1_000));
    params.not_before = time(inherited.min(now - CLOCKS_DIFFER))?;
    params.not_after = time(now + days * DAY)?;
    params.distinguished_name.push(DnType::CommonName, name);
    Ok(params)
}

/// True if a certificate names a host, which is a name or an IP address.
pub(super) fn has_host(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let Ok((_, parsed)) = parse_x509_certificate(certificate) else { return false };
    let Ok(Some(names)) = parsed.subject_alternative_name() else { return false };
    names.value.general_names.iter().any(|name| match (name, host.parse::<IpAddr>()) {
        (GeneralName::IPAddress(named), Ok(IpAddr::V4(ip))) => **named == ip.octets(),
        (GeneralName::IPAddress(named), Ok(IpAddr::V6(ip))) => **named == ip.octets(),
        (GeneralName::DNSName(named), Err(_)) => *named == host,
        _ => false,
    })
}

/// When a certificate is valid, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Validity {
    from: Timestamp,
    pub(super) until: Timestamp,
}

impl Validity {
    /// Reads the times from a certificate.
    pub(super) fn of(certificate: &CertificateDer<'_>) -> Result<Self, Error> {
        let (_, parsed) = parse_x509_certificate(certificate).map_err(|error| Error::Certificate(error.to_string()))?;
        let validity = parsed.validity();
        let time = |seconds: i64| Timestamp(seconds.saturating_mul(1_000));
        Ok(Self { from: time(validity.not_before.timestamp()), until: time(validity.not_after.timestamp()) })
    }

    /// True if only a third is left of the `days` for which such certificates are made: 10 of the 30 days of a node.
    /// The last third is for repairs, if the renewal fails.
    pub(super) fn is_due(self, days: i64, now: Timestamp) -> bool {
        now.0 >= self.until.0.saturating_sub(days * DAY * 1_000 / 3)
    }
}

#[cfg(test)]
mod tests {
    use quorus_tls::{names, node_of};

    use super::*;

    const NOW: Timestamp = Timestamp(1_800_000_000_000);

    fn roots(root: &Authority) -> Roots {
        Roots::new(&root.certificate, &[], &[])
    }

    fn days_later(days: i64) -> Timestamp {
        Timestamp(NOW.0 + days * DAY * 1_000)
    }

    #[test]
    fn the_certificate_of_a_node_names_it_and_its_hosts() {
        let root = Authority::root(NOW).unwrap();
        let issuer = root.issuer(1, NOW).unwrap();
        let node = issuer.node(3, vec!["node-3.test".to_owned(), "10.0.0.3".to_owned()], &roots(&root), NOW).unwrap();
        let names = names(&node.chain[0]).unwrap();
        assert_eq!(names.iter().find_map(|name| node_of(name)), Some(3));
        assert!(names.contains(&"node-3.test".to_owned()), "{names:?}");
        assert_eq!(node.chain[1..], [issuer.certificate, root.certificate]);
    }

    #[test]
    fn a_node_is_renewed_after_twenty_of_thirty_days() {
        let root = Authority::root(NOW).unwrap();
        let node = root.issuer(1, NOW).unwrap().node(1, Vec::new(), &roots(&root), NOW).unwrap();
        let validity = Validity::of(&node.chain[0]).unwrap();
        assert!(!validity.is_due(NODE_DAYS, NOW) && !validity.is_due(NODE_DAYS, days_later(19)));
        assert!(validity.is_due(NODE_DAYS, days_later(20)) && validity.until == days_later(30));
    }

    #[test]
    fn certificates_of_a_node_whose_clock_is_ahead_are_valid_at_once() {
        let root = Authority::root(NOW).unwrap();
        let (next, link) = root.next_root(2, days_later(1)).unwrap();
        let issuer = next.issuer(2, days_later(1)).unwrap();
        let node = issuer.node(1, Vec::new(), &roots(&next), days_later(2)).unwrap();
        for certificate in node.chain.iter().chain([&link]) {
            assert!(Validity::of(certificate).unwrap().from < NOW);
        }
        assert!(!Validity::of(&node.chain[0]).unwrap().is_due(NODE_DAYS, days_later(21)));
    }

    #[test]
    fn an_authority_goes_on_after_a_restart() {
        let root = Authority::root(NOW).unwrap();
        let read = Authority::read(root.certificate.clone(), &root.key_pem()).unwrap();
        let issuer = read.issuer(2, NOW).unwrap();
        assert!(issuer.node(1, Vec::new(), &roots(&root), NOW).is_ok());
    }
}
