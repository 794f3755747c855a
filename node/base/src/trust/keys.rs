//! Makes, renews, shares and forgets the certificates and keys of a node.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use quorus_engine::Timestamp;
use quorus_tls::{Identity, Protocol, certificates, pem, private_key, roots};
use rustls::pki_types::CertificateDer;

use super::{
    Credentials, Error, FROM_FILES, Own, Security, State, Trust,
    authority::{Authority, ISSUER_DAYS, NODE_DAYS, Validity, has_host, is_below},
    roots::Roots,
    store::Store,
};

/// An issuer of certificates for nodes.
pub(super) struct Issuer {
    pub(super) certificate: CertificateDer<'static>,
    /// The key in PEM; `None` until another node has sent it.
    key: Option<String>,
}

/// A certificate issuer with its key, as nodes send it to each other over encrypted connections.
#[derive(Clone)]
pub struct SharedIssuer {
    /// The number of the issuer of node certificates.
    pub number: u32,
    /// The certificate of the issuer.
    pub certificate: Vec<u8>,
    /// The key of the certificate issuer in PEM.
    pub key: String,
}

impl Trust {
    /// Makes a root certificate and the first issuer, unless this node has an issuer.
    ///
    /// # Errors
    /// If a file can't be written.
    pub fn found(&self, security: Security, now: Timestamp) -> Result<(), Error> {
        let Some(store) = &self.0.store else { return Ok(()) };
        if self.0.files.is_some() {
            store.write("security", &security.to_string())?;
        } else if self.0.state.lock().issuers.values().all(|issuer| issuer.key.is_none()) {
            found(store, self.credentials(), security, now)?;
        }
        self.read()
    }

    /// Reads the files again.
    ///
    /// # Errors
    /// If a file can't be read, or is damaged.
    pub fn read(&self) -> Result<(), Error> {
        let Some(store) = &self.0.store else { return Ok(()) };
        let mut state = self.0.state.lock();
        if let Some(security) = store.read("security")?.as_deref().map(str::trim).and_then(Security::named) {
            state.security = security;
        }
        if let Some(files) = &self.0.files {
            let (identity, authorities) = files.read()?;
            state.own = Some(Own::new(identity, FROM_FILES, &authorities)?);
            return Ok(());
        }
        state.roots = Roots::read(store)?;
        for number in store.issuers()? {
            let Some(certificate) = read_certificate(store, &format!("issuer-{number}.pem"))? else { continue };
            let key = store.read(&format!("issuer-{number}.key"))?.filter(|key| is_key_of(key, &certificate));
            state.issuers.insert(number, Issuer { certificate, key });
        }
        if let (Some(chain), Some(key)) = (store.read("node.pem")?, store.read("node.key")?) {
            let identity = Identity { chain: certificates(chain.as_bytes())?, key: private_key(key.as_bytes())? };
            // A crash between the two files leaves a certificate with another key. A new one is made then.
            state.own = own(identity, &state.issuers).inspect_err(|error| tracing::warn!(%error, "makes a new certificate")).ok();
        }
        Ok(())
    }

    /// Makes a certificate for this node if it has none, if a third of its time is left, or if a newer
    /// issuer signs now. `signer` is the number of that issuer; `None` for the newest one. Returns true if
    /// the certificate is new.
    ///
    /// # Errors
    /// If a file can't be written, or no issuer is known.
    pub fn certify(&self, node: u64, signer: Option<u32>, now: Timestamp) -> Result<bool, Error> {
        let Some(store) = &self.0.store else { return Ok(false) };
        if let Some(files) = &self.0.files {
            return self.reload(files);
        }
        let mut state = self.0.state.lock();
        let Some(roots) = state.roots.clone() else { return Ok(false) };
        // After a crash, the record of group 0 can be older than the certificate. The other nodes may have dropped its signer.
        let signer = signer.map(|signer| state.own.as_ref().map_or(signer, |own| own.signed_by.max(signer)));
        let signs = |number: &u32, issuer: &Issuer| issuer.key.is_some() && signer.is_none_or(|signer| *number <= signer);
        let newest = state.issuers.iter().rev().find(|(number, issuer)| signs(number, issuer));
        let (number, issuer) = newest.map(|(number, issuer)| (*number, issuer)).ok_or(Error::NoIssuer)?;
        let fits = |own: &Own| own.signed_by == number && own.names(node) && own.is_valid_for(&self.0.hosts);
        if state.own.as_ref().is_some_and(|own| fits(own) && !own.validity.is_due(NODE_DAYS, now)) {
            return Ok(false);
        }
        let authority = Authority::read(issuer.certificate.clone(), issuer.key.as_deref().unwrap_or_default())?;
        let identity = authority.node(node, self.0.hosts.clone(), &roots, now)?;
        store.write("node.key", &key_pem(&identity)?)?;
        store.write("node.pem", &pem(&identity.chain))?;
        state.own = Some(own(identity, &state.issuers)?);
        state.joining = None;
        Ok(true)
    }

    fn reload(&self, files: &super::Files) -> Result<bool, Error> {
        let (identity, authorities) = files.read()?;
        let mut state = self.0.state.lock();
        if state.own.as_ref().is_some_and(|own| own.identity.chain == identity.chain && own.has_anchors(&authorities)) {
            return Ok(false);
        }
        state.own = Some(Own::new(identity, FROM_FILES, &authorities)?);
        Ok(true)
    }

    /// Keeps the certificate issuers that group 0 lists, and one that is newer than these, because it is about to be
    /// recorded. The others no longer count.
    pub(super) fn keep_issuers(&self, store: &Store, state: &mut State, listed: &BTreeMap<u32, &[u8]>) -> Result<(), Error> {
        if self.0.files.is_some() {
            return Ok(());
        }
        let newest = listed.keys().last().copied().unwrap_or(0);
        let counts = |number: u32, issuer: &Issuer| listed.get(&number).map_or(number > newest, |listed| **listed == *issuer.certificate);
        let gone: Vec<u32> = state.issuers.iter().filter(|(number, issuer)| !counts(**number, issuer)).map(|(number, _)| *number).collect();
        let new: Vec<u32> = listed.keys().copied().filter(|number| gone.contains(number) || !state.issuers.contains_key(number)).collect();
        if gone.is_empty() && new.is_empty() {
            return Ok(());
        }
        for number in gone {
            store.remove(&format!("issuer-{number}.key"))?;
            store.remove(&format!("issuer-{number}.pem"))?;
            state.issuers.remove(&number);
        }
        for number in new {
            let certificate = CertificateDer::from(listed.get(&number).map(|listed| listed.to_vec()).unwrap_or_default());
            store.write(&format!("issuer-{number}.pem"), &pem([&certificate]))?;
            state.issuers.insert(number, Issuer { certificate, key: None });
        }
        // The node keeps its certificate, but checks the certificates of other nodes with the new issuers.
        if let Some(Own { identity, signed_by, .. }) = state.own.take() {
            let issuers: Vec<_> = state.issuers.values().map(|issuer| issuer.certificate.clone()).collect();
            state.own = Some(Own::shared(identity, signed_by, &issuers)?);
        }
        Ok(())
    }

    /// The newest issuer whose key this node has, and the issuer of its own certificate; 0 for none.
    pub fn progress(&self) -> (u32, u32) {
        let state = self.0.state.lock();
        let signed_by = state.own.as_ref().map_or(0, |own| own.signed_by);
        if signed_by == FROM_FILES {
            return (FROM_FILES, FROM_FILES);
        }
        let newest = state.issuers.iter().rev().find(|(_, issuer)| issuer.key.is_some()).map_or(0, |(number, _)| *number);
        (newest, signed_by)
    }

    /// The certificate of an issuer; for [`FROM_FILES`], that of the first authority in the file.
    pub fn issuer(&self, number: u32) -> Option<Vec<u8>> {
        if let Some(files) = &self.0.files {
            return files.read().ok()?.1.first().map(|authority| authority.to_vec());
        }
        self.0.state.lock().issuers.get(&number).map(|issuer| issuer.certificate.to_vec())
    }

    /// Until when the certificate of this node is valid.
    pub fn valid_until(&self) -> Option<Timestamp> {
        self.0.state.lock().own.as_ref().map(|own| own.validity.until)
    }

    /// True if this node has the key of this issuer, or if its certificates come from files.
    pub fn holds(&self, number: u32) -> bool {
        self.0.files.is_some() || self.0.state.lock().issuers.get(&number).is_some_and(|issuer| issuer.key.is_some())
    }

    /// True if this certificate issuer should be replaced soon.
    pub fn issuer_is_due(&self, number: u32, now: Timestamp) -> bool {
        let state = self.0.state.lock();
        let validity = state.issuers.get(&number).and_then(|issuer| Validity::of(&issuer.certificate).ok());
        validity.is_some_and(|validity| validity.is_due(ISSUER_DAYS, now))
    }

    /// Creates an issuer that group 0 does not know yet. Returns its number and its certificate. `newest` is the
    /// newest issuer that group 0 knows.
    ///
    /// Repeated calls return the same issuer until group 0 has recorded it. An earlier proposal may still be
    /// committed, so its key must not be replaced.
    ///
    /// # Errors
    /// If this node does not have the key of the root.
    pub fn next_issuer(&self, newest: u32, now: Timestamp) -> Result<(u32, Vec<u8>), Error> {
        let (store, root) = self.root_authority()?;
        if let Some(made) = self.made_issuer(newest, &root.certificate, now) {
            return Ok(made);
        }
        let number = self.free_number(newest);
        let issuer = root.issuer(number, now)?;
        write_issuer(store, number, &issuer.certificate, &issuer.key_pem())?;
        self.read()?;
        Ok((number, issuer.certificate.to_vec()))
    }

    /// An issuer below this root certificate that this node has created, and that group 0 has not recorded yet.
    pub(super) fn made_issuer(&self, newest: u32, root: &CertificateDer<'_>, now: Timestamp) -> Option<(u32, Vec<u8>)> {
        let state = self.0.state.lock();
        let is_fresh =
            |certificate: &CertificateDer<'_>| Validity::of(certificate).is_ok_and(|validity| !validity.is_due(ISSUER_DAYS, now));
        let is_usable = |issuer: &Issuer| issuer.key.is_some() && is_below(&issuer.certificate, root) && is_fresh(&issuer.certificate);
        let (number, issuer) = state.issuers.range(newest.saturating_add(1)..).find(|(_, issuer)| is_usable(issuer))?;
        Some((*number, issuer.certificate.to_vec()))
    }

    /// A number that no certificate issuer has yet, neither on this node nor in group 0.
    pub(super) fn free_number(&self, newest: u32) -> u32 {
        self.0.state.lock().issuers.keys().last().copied().unwrap_or(0).max(newest) + 1
    }

    /// The root certificates and all issuers, for a node that may have them.
    pub fn share(&self) -> Option<(Roots, Vec<SharedIssuer>)> {
        let state = self.0.state.lock();
        let shared = |(number, issuer): (&u32, &Issuer)| {
            Some(SharedIssuer { number: *number, certificate: issuer.certificate.to_vec(), key: issuer.key.clone()? })
        };
        Some((state.roots.clone()?, state.issuers.iter().filter_map(shared).collect()))
    }

    /// Stores what another node has shared with this one, which is new.
    ///
    /// # Errors
    /// If a file can't be written, or a certificate is damaged.
    pub fn receive(&self, roots: &Roots, issuers: Vec<SharedIssuer>, security: Security) -> Result<(), Error> {
        let Some(store) = &self.0.store else { return Ok(()) };
        if Roots::read(store)?.is_some_and(|known| known.newest() != roots.newest()) {
            // This key was created by mistake, and belongs to another root.
            store.remove("ca.key")?;
        }
        roots.write(store)?;
        store.write("security", &security.to_string())?;
        self.add_issuers(issuers)?;
        store.remove("token")
    }

    /// Stores issuers that another node has shared. The roots come from group 0, because that node may not have followed it yet.
    ///
    /// # Errors
    /// If a file can't be written, or a certificate is damaged.
    pub fn add_issuers(&self, issuers: Vec<SharedIssuer>) -> Result<(), Error> {
        let Some(store) = &self.0.store else { return Ok(()) };
        for SharedIssuer { number, certificate, key } in issuers {
            write_issuer(store, number, &CertificateDer::from(certificate), &key)?;
        }
        self.read()
    }

    /// The token that was left for this node, see [`super::leave_token`].
    pub fn left_token(&self) -> Option<super::JoinToken> {
        self.0.store.as_ref()?.read("token").ok()??.parse().ok()
    }
}

/// Makes a root certificate and the first issuer in a data folder that has none. Returns false if it has.
///
/// # Errors
/// If a file can't be written.
pub fn found_in(data_dir: &Path, security: Security, now: Timestamp) -> Result<bool, Error> {
    let store = Store::of(data_dir);
    if !store.issuers()?.is_empty() {
        return Ok(false);
    }
    found(&store, None, security, now)?;
    Ok(true)
}

/// Gives the issuers of one data folder to another one. The key of the root certificate stays where it is.
///
/// # Errors
/// If a file can't be read or written.
pub fn copy(from: &Path, to: &Path) -> Result<(), Error> {
    let (from, to) = (Store::of(from), Store::of(to));
    let issuers = from.issuers()?.into_iter().flat_map(|number| [format!("issuer-{number}.key"), format!("issuer-{number}.pem")]);
    for name in ["ca.pem".to_owned(), "security".to_owned()].into_iter().chain(issuers) {
        if let Some(text) = from.read(&name)? {
            to.write(&name, &text)?;
        }
    }
    Ok(())
}

/// Makes the first issuer, below the root of `credentials` or a new one. The key of the former stays in their folder.
pub(super) fn found(store: &Store, credentials: Option<&Credentials>, security: Security, now: Timestamp) -> Result<(), Error> {
    let root = credentials.map_or_else(|| Authority::root(now), Credentials::authority)?;
    let issuer = root.issuer(1, now)?;
    if credentials.is_none() {
        store.write("ca.key", &root.key_pem())?;
    }
    store.write("ca.pem", &pem([&root.certificate]))?;
    store.write("security", &security.to_string())?;
    // The issuer is written last, because a folder with an issuer counts as complete.
    write_issuer(store, 1, &issuer.certificate, &issuer.key_pem())
}

pub(super) fn write_issuer(store: &Store, number: u32, certificate: &CertificateDer<'_>, key: &str) -> Result<(), Error> {
    store.write(&format!("issuer-{number}.key"), key)?;
    store.write(&format!("issuer-{number}.pem"), &pem([certificate]))
}

fn read_certificate(store: &Store, name: &str) -> Result<Option<CertificateDer<'static>>, Error> {
    let Some(text) = store.read(name)? else { return Ok(None) };
    Ok(certificates(text.as_bytes())?.into_iter().next())
}

/// True if a key in PEM belongs to the certificate. The two belong to different issuers if `quorusd trust adopt` has
/// made an issuer while this node stored the certificate of the recorded one.
fn is_key_of(key: &str, certificate: &CertificateDer<'static>) -> bool {
    Authority::read(certificate.clone(), key).and_then(|authority| authority.has_own_key()).unwrap_or(false)
}

/// The own certificate, if one of these issuers has signed it.
fn own(identity: Identity, issuers: &BTreeMap<u32, Issuer>) -> Result<Own, Error> {
    let signed_by = issuers.iter().find(|(_, issuer)| identity.chain.get(1) == Some(&issuer.certificate)).ok_or(Error::NoIssuer)?.0;
    let anchors: Vec<_> = issuers.values().map(|issuer| issuer.certificate.clone()).collect();
    Own::new(identity, *signed_by, &anchors)
}

fn key_pem(identity: &Identity) -> Result<String, Error> {
    Ok(rcgen::KeyPair::try_from(identity.key.secret_der())?.serialize_pem())
}

impl Own {
    pub(super) fn new(identity: Identity, signed_by: u32, authorities: &[CertificateDer<'static>]) -> Result<Self, Error> {
        Self::shared(Arc::new(identity), signed_by, authorities)
    }

    fn shared(identity: Arc<Identity>, signed_by: u32, authorities: &[CertificateDer<'static>]) -> Result<Self, Error> {
        let first = identity.chain.first().ok_or_else(|| Error::Certificate("there is none".to_owned()))?;
        let validity = Validity::of(first)?;
        let anchors = roots(authorities)?;
        let grpc = Arc::new(quorus_tls::server(&identity, anchors.clone(), Protocol::Http2)?);
        let http = Arc::new(quorus_tls::server(&identity, anchors.clone(), Protocol::Http1)?);
        let domain = quorus_tls::names(first)?.iter().find_map(|name| quorus_tls::trust_domain(name)).map(str::to_owned);
        Ok(Self { identity, validity, signed_by, anchors, domain, grpc, http })
    }

    fn names(&self, node: u64) -> bool {
        let names = self.identity.chain.first().and_then(|certificate| quorus_tls::names(certificate).ok()).unwrap_or_default();
        names.iter().any(|name| quorus_tls::node_of(name) == Some(node))
    }

    fn is_valid_for(&self, hosts: &[String]) -> bool {
        self.identity.chain.first().is_some_and(|certificate| hosts.iter().all(|host| has_host(certificate, host)))
    }

    fn has_anchors(&self, authorities: &[CertificateDer<'static>]) -> bool {
        roots(authorities).is_ok_and(|roots| roots.roots == self.anchors.roots)
    }
}

#[cfg(test)]
mod tests;
