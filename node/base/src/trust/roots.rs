//! The roots that clients trust, and how one root takes the place of another.
//!
//! The new root's key also gets a certificate that the old root has signed: the link. While both roots count, nodes send
//! the link, so clients that know only the old root accept certificates of the new one. Nodes themselves trust issuers, and
//! need no root.

use std::iter;

use quorus_engine::Timestamp;
use quorus_tls::{Identity, certificates, pem};
use rustls::pki_types::CertificateDer;

use super::{Credentials, Error, Own, State, Trust, authority::Authority, keys::write_issuer, store::Store};

/// The file with the key of a new root certificate, until group 0 has recorded that root.
const NEXT_KEY: &str = "next-ca.key";
/// The file with the certificate of a new root, and with its link if it has one.
const NEXT: &str = "next-ca.pem";

/// The root certificates that are accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Roots {
    newest: CertificateDer<'static>,
    /// The link from the newest root to the one before, and the certificate of that one. `None` if only the newest counts.
    before: Option<[CertificateDer<'static>; 2]>,
}

/// A new root certificate with its first issuer, as group 0 has to record them.
#[derive(Clone, Debug)]
pub struct NextRoot {
    /// The number of the issuer, which is also that of the root certificate.
    pub number: u32,
    /// The certificate of the root.
    pub root: Vec<u8>,
    /// A second certificate for the new root's key, signed by the previous root. Empty if the key of the previous
    /// root is lost.
    pub link: Vec<u8>,
    /// The certificate of the issuer.
    pub issuer: Vec<u8>,
}

impl Roots {
    /// Takes certificates in DER: that of the newest root; the link to the root before, and that root. The last two are empty
    /// if only the newest root counts.
    pub fn new(newest: &[u8], link: &[u8], before: &[u8]) -> Self {
        let certificate = |der: &[u8]| CertificateDer::from(der.to_vec());
        let before = (!link.is_empty() && !before.is_empty()).then(|| [certificate(link), certificate(before)]);
        Self { newest: certificate(newest), before }
    }

    /// The newest root certificate, which signs issuers.
    pub fn newest(&self) -> &CertificateDer<'static> {
        &self.newest
    }

    /// The link from the newest root certificate to the one before.
    pub fn link(&self) -> Option<&CertificateDer<'static>> {
        self.before.as_ref().map(|[link, _]| link)
    }

    /// The previous root certificate, if it is still valid.
    pub fn before(&self) -> Option<&CertificateDer<'static>> {
        self.before.as_ref().map(|[_, root]| root)
    }

    /// What a node sends after the certificate of its issuer. The link comes first, because some libraries end their search
    /// at the first certificate that fits.
    pub(super) fn sent(&self) -> impl Iterator<Item = CertificateDer<'static>> {
        self.before.iter().flatten().chain(iter::once(&self.newest)).cloned()
    }

    pub(super) fn read(store: &Store) -> Result<Option<Self>, Error> {
        let Some(text) = store.read("ca.pem")? else { return Ok(None) };
        let mut roots = certificates(text.as_bytes())?.into_iter();
        let Some(newest) = roots.next() else { return Ok(None) };
        let link = store.read("link.pem")?.map(|text| certificates(text.as_bytes())).transpose()?;
        let link = link.and_then(|link| link.into_iter().next());
        Ok(Some(Self { newest, before: link.zip(roots.next()).map(<[_; 2]>::from) }))
    }

    /// Stores the root certificates. `ca.pem`, which clients use, is written last. If the node stops before that, it
    /// stores all files again.
    pub(super) fn write(&self, store: &Store) -> Result<(), Error> {
        match self.link() {
            Some(link) => store.write("link.pem", &pem([link]))?,
            None => store.remove("link.pem")?,
        }
        store.write("ca.pem", &pem(iter::once(&self.newest).chain(self.before())))
    }
}

impl Trust {
    /// Creates a new root certificate with its first issuer, both of which group 0 does not know yet. `newest` is the
    /// newest issuer that it knows. Repeated calls return the same root until group 0 has recorded it.
    ///
    /// # Errors
    /// If this node does not have the key of the current root.
    pub fn next_root(&self, newest: u32, now: Timestamp) -> Result<NextRoot, Error> {
        let (store, present) = self.root_authority()?;
        if let Some(made) = self.made_root(newest, true, now)? {
            return Ok(made);
        }
        let number = self.free_number(newest);
        let (root, link) = present.next_root(number, now)?;
        self.write_next(store, number, &root, Some(link), now)
    }

    /// Creates a new root certificate like [`Self::next_root`], but without a signature of the current root, whose key
    /// is lost.
    ///
    /// # Errors
    /// If this node has no root, or a file can't be written.
    pub fn root_after_lost(&self, newest: u32, now: Timestamp) -> Result<NextRoot, Error> {
        if let Some(made) = self.made_root(newest, false, now)? {
            return Ok(made);
        }
        let (store, lost) = self.present_root()?;
        let number = self.free_number(newest);
        self.write_next(store, number, &Authority::root_after_lost(&lost, number, now)?, None, now)
    }

    /// The new root certificate that this node has created, and that group 0 has not recorded yet. `is_linked` chooses
    /// between a root that the current one has signed and one that it has not.
    ///
    /// # Errors
    /// If a file can't be read.
    pub fn made_root(&self, newest: u32, is_linked: bool, now: Timestamp) -> Result<Option<NextRoot>, Error> {
        let (store, _) = self.present_root()?;
        let (Some(text), Some(key)) = (store.read(NEXT)?, store.read(NEXT_KEY)?) else { return Ok(None) };
        let mut certificates = certificates(text.as_bytes())?.into_iter();
        let (Some(root), link) = (certificates.next(), certificates.next()) else { return Ok(None) };
        let root = Authority::read(root, &key)?;
        if link.is_some() != is_linked || !root.has_own_key()? {
            return Ok(None);
        }
        let link = link.map(|link| link.to_vec()).unwrap_or_default();
        let made = self.made_issuer(newest, &root.certificate, now);
        Ok(made.map(|(number, issuer)| NextRoot { number, root: root.certificate.to_vec(), link, issuer }))
    }

    /// Stores a new root, and creates its first issuer. The certificate of the root is written last: without it, the
    /// other files are ignored.
    fn write_next(
        &self,
        store: &Store,
        number: u32,
        root: &Authority,
        link: Option<CertificateDer<'static>>,
        now: Timestamp,
    ) -> Result<NextRoot, Error> {
        let issuer = root.issuer(number, now)?;
        store.remove(NEXT)?;
        store.write(NEXT_KEY, &root.key_pem())?;
        write_issuer(store, number, &issuer.certificate, &issuer.key_pem())?;
        store.write(NEXT, &pem(iter::once(&root.certificate).chain(&link)))?;
        self.read()?;
        let link = link.map(|link| link.to_vec()).unwrap_or_default();
        Ok(NextRoot { number, root: root.certificate.to_vec(), link, issuer: issuer.certificate.to_vec() })
    }

    /// True if this node has the key of the newest root certificate.
    pub fn has_root_key(&self) -> bool {
        self.root_authority().is_ok()
    }

    /// The certificate of the newest root.
    fn present_root(&self) -> Result<(&Store, CertificateDer<'static>), Error> {
        let store = self.0.store.as_ref().filter(|_| self.0.files.is_none()).ok_or(Error::NoIssuer)?;
        let root = self.0.state.lock().roots.as_ref().ok_or(Error::NoIssuer)?.newest.clone();
        Ok((store, root))
    }

    /// The newest root certificate with its key.
    pub(super) fn root_authority(&self) -> Result<(&Store, Authority), Error> {
        let (store, root) = self.present_root()?;
        for key in self.root_keys(store)? {
            let root = Authority::read(root.clone(), &key)?;
            // A file may contain the key of a former root certificate.
            if root.has_own_key()? {
                return Ok((store, root));
            }
        }
        Err(Error::NoRootKey(store.path("ca.key")))
    }

    /// The keys of roots that this node has, in PEM: in its data folder, and among its credentials.
    pub(super) fn root_keys(&self, store: &Store) -> Result<Vec<String>, Error> {
        let provided = self.credentials().map(Credentials::root_key).transpose()?.flatten();
        Ok(store.read("ca.key")?.into_iter().chain(provided).collect())
    }

    /// Keeps the root certificates that group 0 lists, and sends them from the next connection on.
    pub(super) fn keep_roots(&self, store: &Store, state: &mut State, listed: Roots) -> Result<(), Error> {
        if self.0.files.is_some() || state.roots.as_ref() == Some(&listed) {
            return Ok(());
        }
        if let Some(key) = store.read(NEXT_KEY)? {
            let root = Authority::read(listed.newest.clone(), &key);
            if root.and_then(|root| root.has_own_key()).unwrap_or(false) {
                store.write("ca.key", &key)?;
                store.remove(NEXT)?;
                store.remove(NEXT_KEY)?;
            }
        }
        if let Some(own) = &state.own {
            let chain = own.identity.chain.iter().take(2).cloned().chain(listed.sent()).collect();
            let identity = Identity { chain, key: own.identity.key.clone_key() };
            store.write("node.pem", &pem(&identity.chain))?;
            let issuers: Vec<_> = state.issuers.values().map(|issuer| issuer.certificate.clone()).collect();
            state.own = Some(Own::new(identity, own.signed_by, &issuers)?);
        }
        listed.write(store)?;
        state.roots = Some(listed);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{
        collections::{BTreeMap, BTreeSet},
        path::Path,
    };

    use quorus_tls::{Anchors, Expected, Verifier, roots};
    use rustls::{
        client::danger::ServerCertVerifier as _,
        pki_types::{ServerName, UnixTime},
    };

    use super::*;
    use crate::trust::{Options, Security};

    fn node(folder: &Path) -> Trust {
        Trust::open(Options { data_dir: folder.to_owned(), ..Options::default() }).unwrap()
    }

    fn now() -> Timestamp {
        crate::clock::Clock::now(&crate::clock::SystemClock)
    }

    /// True if a client with this file accepts the node.
    fn accepts(ca_file: &str, node: &Trust) -> bool {
        accepted(Anchors::Certificates(roots(&certificates(ca_file.as_bytes()).unwrap()).unwrap()), node)
    }

    fn accepted(anchors: Anchors, node: &Trust) -> bool {
        let chain = node.0.state.lock().own.as_ref().unwrap().identity.chain.clone();
        let name = ServerName::try_from("node.test").unwrap();
        Verifier::new(anchors, Expected::Node(1)).verify_server_cert(&chain[0], &chain[1..], &name, &[], UnixTime::now()).is_ok()
    }

    #[test]
    fn clients_of_the_old_root_go_on_until_it_is_dropped() {
        let folder = tempfile::tempdir().unwrap();
        let first = node(folder.path());
        first.found(Security::Secure, now()).unwrap();
        first.certify(1, None, now()).unwrap();
        let ca_file = || std::fs::read_to_string(folder.path().join("trust/ca.pem")).unwrap();
        let (old_file, old_hash) = (ca_file(), first.root().unwrap());
        let (old_root, old_issuer) = (certificates(old_file.as_bytes()).unwrap().remove(0), first.issuer(1).unwrap());

        let next = first.next_root(1, now()).unwrap();
        assert_eq!(ca_file(), old_file, "nothing changes before group 0 has recorded it");
        let follow = |issuers: BTreeMap<u32, &[u8]>, roots: Roots| {
            first.follow(Security::Secure, BTreeSet::from([1]), &issuers, Some(roots)).unwrap();
        };
        follow(BTreeMap::from([(1, &old_issuer[..]), (2, &next.issuer[..])]), Roots::new(&next.root, &next.link, &old_root));
        let both = ca_file();
        assert!(accepts(&old_file, &first) && accepts(&both, &first), "the old issuer still signs");
        let old_name = first.0.state.lock().own.as_ref().unwrap().domain.clone();
        assert!(first.certify(1, Some(2), now()).unwrap());
        assert_eq!(first.0.state.lock().own.as_ref().unwrap().domain, old_name, "nodes with old certificates know the new ones");
        assert!(accepts(&old_file, &first) && accepts(&both, &first));
        assert!(accepted(Anchors::Pinned(old_hash), &first));
        assert_eq!(first.root(), Some(old_hash), "tokens name the root that every node can prove");
        assert!(accepts(&old_file, &node(folder.path())), "after a restart");

        follow(BTreeMap::from([(2, &next.issuer[..])]), Roots::new(&next.root, &[], &[]));
        assert!(!accepts(&old_file, &first) && accepts(&both, &first) && accepts(&ca_file(), &first));
        assert!(!accepted(Anchors::Pinned(old_hash), &first) && accepted(Anchors::Pinned(first.root().unwrap()), &first));
        assert!(first.next_issuer(2, now()).is_ok(), "the key of the new root is here");
    }

    #[test]
    fn a_root_whose_key_is_lost_is_replaced_by_one_that_clients_know_before() {
        let folder = tempfile::tempdir().unwrap();
        let first = node(folder.path());
        first.found(Security::Secure, now()).unwrap();
        first.certify(1, None, now()).unwrap();
        let ca_file = || std::fs::read_to_string(folder.path().join("trust/ca.pem")).unwrap();
        let old_file = ca_file();
        let (old_root, old_issuer) = (certificates(old_file.as_bytes()).unwrap().remove(0), first.issuer(1).unwrap());
        std::fs::remove_file(folder.path().join("trust/ca.key")).unwrap();
        assert!(matches!(first.next_root(1, now()), Err(Error::NoRootKey(_))));

        let next = first.root_after_lost(1, now()).unwrap();
        assert_eq!(first.root_after_lost(1, now()).unwrap().root, next.root, "clients get the one that is used later");
        let both = format!("{old_file}{}", pem([&CertificateDer::from(next.root.clone())]));
        assert!(accepts(&both, &first) && accepts(&old_file, &first));
        let issuers = BTreeMap::from([(1, &old_issuer[..]), (next.number, &next.issuer[..])]);
        let roots = Roots::new(&next.root, &next.link, &old_root);
        first.follow(Security::Secure, BTreeSet::from([1]), &issuers, Some(roots)).unwrap();
        assert!(accepts(&both, &first) && accepts(&old_file, &first), "the old issuer still signs");
        assert!(first.certify(1, Some(next.number), now()).unwrap());
        assert!(accepts(&both, &first) && accepts(&ca_file(), &first) && !accepts(&old_file, &first));
        assert!(first.has_root_key());
    }

    #[test]
    fn the_key_of_another_root_signs_nothing() {
        let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [one, other] = [0, 1].map(|index| node(folders[index].path()));
        for cluster in [&one, &other] {
            cluster.found(Security::Open, now()).unwrap();
        }
        let [to, from] = folders.each_ref().map(|folder| folder.path().join("trust/ca.key"));
        std::fs::copy(from, to).unwrap();
        assert!(matches!(one.next_issuer(1, now()), Err(Error::NoRootKey(_))));
        assert!(matches!(one.next_root(1, now()), Err(Error::NoRootKey(_))));
    }
}
