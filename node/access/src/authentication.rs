//! Finds out who sends a request, from the credential that it shows.

use std::{sync::Arc, time::Duration};

use data_encoding::HEXLOWER;
use quorus_engine::Timestamp;
use quorus_node_base::{
    api_key,
    connection::{ConnectedPeer, PeerCertificate},
    trust::{Credentials, Security},
};
use quorus_node_request::{
    caller::{ALL_NAMESPACES, Caller, CallerKind, WorkerBounds},
    wire::errors,
};
use quorus_node_state::system::ClusterInfo;
use quorus_proto::log::ApiKey;
use quorus_raft::NodeId;
use tonic::{
    Code, Status,
    body::Body,
    codegen::http::{HeaderMap, Request},
};

use crate::{
    Access, Needs,
    decision::{no_node, not_accepted, unauthenticated},
    local_admin, methods, rules,
    rules::{CERTIFICATE_ISSUER, KEY_ISSUER, LOCAL_ISSUER, Roles, Rules},
    token,
};

/// Services by which a node gets the record of group 0. They can't wait until that record lists the caller, which may
/// have joined while this node was down.
const BRING_RECORD: &[&str] = &["quorus.peer.v1.RaftService/", "quorus.peer.v1.NodeService/"];
/// How many bytes of a SHA-256 name a credential.
const ID_BYTES: usize = 8;

/// A caller, and what the credential allows.
#[derive(Clone, Debug, Default)]
pub(super) struct Identity {
    pub(super) caller: Arc<Caller>,
    /// When the credential expires. `None` if the connection proves the identity, or nothing does.
    pub(super) expires: Option<Timestamp>,
    /// The names and queues that a worker with this credential may have.
    pub(super) worker: WorkerBounds,
    /// Why the caller may have fewer roles than expected.
    pub(super) notes: Vec<String>,
}

impl Access {
    /// The node of the cluster that calls this method, if one does: its certificate is of this cluster, and group 0 lists
    /// the node.
    pub(super) fn node(&self, peer: &ConnectedPeer, method: &str) -> Option<NodeId> {
        let certificate = peer.certificate.as_ref()?;
        let node = self.inner.trust.node_in(certificate)?;
        if self.inner.system.access().revoked.contains_key(&credential_id(&certificate.fingerprint)) {
            return None;
        }
        // While a new cluster is being created, group 0 lists no nodes yet, so every node is accepted.
        let is_listed = self.inner.system.cluster().is_none_or(|cluster| is_listed(&cluster, node, method));
        is_listed.then_some(node)
    }

    /// True if the caller has a certificate of this cluster for a node that may have joined since this one last heard of group 0.
    pub(super) fn may_be_new_node(&self, peer: &ConnectedPeer) -> bool {
        let node = peer.certificate.as_ref().and_then(|certificate| self.inner.trust.node_in(certificate));
        let cluster = self.inner.system.cluster();
        node.zip(cluster).is_some_and(|(node, cluster)| !cluster.trust.certified.contains_key(&node) && !cluster.has_removed(node))
    }

    /// Checks that a node sent a call to an internal method, in a cluster that does not enforce access rules. That is
    /// only possible in the mode `mixed`, and if every node has a certificate.
    ///
    /// # Errors
    /// UNAUTHENTICATED.
    pub fn check_node_call(&self, request: &Request<Body>) -> Result<(), Status> {
        let can_tell = |cluster: &ClusterInfo| cluster.trust.security == Security::Mixed && cluster.uncertified().next().is_none();
        if self.inner.system.cluster().is_none_or(|cluster| !can_tell(&cluster)) {
            return Ok(());
        }
        let method = request.uri().path().trim_start_matches('/');
        if methods::needs_of(method) != Some(Needs::Node) || brings_record(method) {
            return Ok(());
        }
        let peer = request.extensions().get::<ConnectedPeer>().cloned().unwrap_or_default();
        self.node(&peer, method).map(|_| ()).ok_or_else(no_node)
    }

    /// Finds out who sends a request. A sender without a credential is of the kind [`CallerKind::Stranger`].
    ///
    /// # Errors
    /// UNAUTHENTICATED if there is a credential that is not accepted.
    pub(super) async fn authenticate(&self, peer: &ConnectedPeer, headers: &HeaderMap) -> Result<Identity, Status> {
        let shown = headers.get("authorization").map(|value| value.to_str().unwrap_or_default());
        let identity = match (shown, &peer.certificate) {
            (Some(shown), _) => {
                let bearer = shown.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
                let (_, credential) = bearer.ok_or_else(|| unauthenticated("the credential is not of the form `Bearer ...`"))?;
                let credential = credential.trim();
                if credential.starts_with(api_key::PREFIX) { self.by_key(credential).await? } else { self.by_token(credential).await? }
            }
            (None, Some(certificate)) => self.by_certificate(certificate)?,
            (None, None) => Identity::default(),
        };
        if identity.caller.kind != CallerKind::Stranger && !self.accepts(&identity.caller) {
            return Err(unauthenticated("this credential was revoked"));
        }
        let caller = Caller { address: peer.address, ..Arc::unwrap_or_clone(identity.caller) };
        Ok(Identity { caller: caller.into(), ..identity })
    }

    /// Like [`Self::authenticate`], by rules that are known to be recent. A node that hears nothing from the others would
    /// accept a revoked credential for ever.
    ///
    /// # Errors
    /// Also NO_LEADER, if no majority confirms the rules.
    pub(super) async fn authenticate_lately(&self, peer: &ConnectedPeer, headers: &HeaderMap) -> Result<Identity, Status> {
        let rules = self.rules();
        let identity = self.authenticate(peer, headers).await?;
        // The key of a local administrator is a file of this node.
        let needs_rules = identity.caller.kind != CallerKind::Stranger && identity.caller.issuer != LOCAL_ISSUER;
        let Some(catch_up) = self.catch_up.as_ref().filter(|_| needs_rules) else { return Ok(identity) };
        catch_up.confirm().await?;
        if Arc::ptr_eq(&rules, &self.rules()) { Ok(identity) } else { self.authenticate(peer, headers).await }
    }

    /// True if the credential of an authenticated caller is still accepted.
    pub(super) fn accepts(&self, caller: &Caller) -> bool {
        let is_there = caller.issuer != LOCAL_ISSUER || local_admin::is_valid(&self.inner.data_dir, &caller.credential, self.now());
        is_there && self.rules().accepts(caller)
    }

    async fn by_key(&self, shown: &str) -> Result<Identity, Status> {
        let now = self.now();
        if let Some(admin) = local_admin::find(&self.inner.data_dir, shown, now) {
            tracing::warn!(by = %admin.by, key = api_key::id(shown), "a key of a local administrator is used");
            let caller = Caller {
                kind: CallerKind::Service,
                subject: admin.by.clone(),
                issuer: LOCAL_ISSUER.to_owned(),
                credential: api_key::id(shown).unwrap_or_default().to_owned(),
                roles: [(ALL_NAMESPACES.to_owned(), ["cluster-admin".to_owned()].into())].into(),
                address: None,
            };
            return Ok(Identity { caller: caller.into(), expires: Some(admin.expires()), ..Identity::default() });
        }
        let (hash, mut rules) = (api_key::hash(shown), self.rules());
        let may_be_new = |rules: &Rules| rules.key(&hash).is_none() && api_key::id(shown).is_some_and(|id| !rules.is_revoked(id));
        if let Some(catch_up) = &self.catch_up
            && may_be_new(&rules)
        {
            catch_up.wait().await?;
            rules = self.rules();
        }
        if may_be_new(&rules) && self.is_provided(&hash) {
            let message = "the cluster has not stored this key of credentials_dir yet; try again";
            return Err(errors::retry_later(Code::Unavailable, errors::reason::NO_LEADER, message, Duration::from_millis(200)));
        }
        let unknown = "this cluster does not know the key (it was revoked, or `quorusd trust admin` made it for another node)";
        let (id, known) = rules.key(&hash).ok_or_else(|| unauthenticated(unknown))?;
        let expires = Timestamp(known.expires_ms);
        if expires <= now {
            return Err(unauthenticated("the key has expired"));
        }
        let mut roles = Roles::new();
        rules::add_key(&mut roles, known);
        rules.add_grants(&format!("{KEY_ISSUER}:{}", known.owner), &mut roles);
        let is_worker = !known.queues.is_empty();
        let caller = Caller {
            kind: if is_worker { CallerKind::Worker } else { CallerKind::Service },
            subject: known.owner.clone(),
            issuer: KEY_ISSUER.to_owned(),
            credential: id.to_owned(),
            roles,
            address: None,
        };
        let namespaces = if is_worker { known.namespaces.clone() } else { Vec::new() };
        let worker = WorkerBounds { queues: known.queues.clone(), namespaces, name_prefix: known.name_prefix.clone() };
        Ok(Identity { caller: caller.into(), expires: Some(expires), worker, notes: Vec::new() })
    }

    /// True if this node's folder with credentials has the key. The cluster stores such a key within seconds.
    fn is_provided(&self, hash: &[u8]) -> bool {
        let keys = self.inner.trust.credentials().map(Credentials::keys).unwrap_or_default();
        keys.iter().flatten().any(|provided| provided.key.hash[..] == *hash)
    }

    async fn by_token(&self, shown: &str) -> Result<Identity, Status> {
        let rules = self.rules();
        let verified = token::verify(shown, &rules, &self.inner.keys, self.now()).await.map_err(not_accepted)?;
        let issuer = verified.issuer;
        let mut caller = Caller {
            kind: if issuer.spec.programs { CallerKind::Service } else { CallerKind::Person },
            subject: verified.subject,
            issuer: issuer.name.clone(),
            credential: verified.id,
            ..Caller::default()
        };
        if issuer.has_large_rules() {
            quorus_node_base::aside::CLAIMS.run(async { issuer.add_roles(&verified.claims, &mut caller.roles) }).await;
        } else {
            issuer.add_roles(&verified.claims, &mut caller.roles);
        }
        rules.add_grants(&caller.who(), &mut caller.roles);
        Ok(Identity { caller: caller.into(), expires: Some(verified.expires), notes: verified.notes, ..Identity::default() })
    }

    /// A person or program with the roles from grants and keys, without those from the claims of a token.
    pub fn known_as(&self, who: &str) -> Caller {
        let (issuer, subject) = who.split_once(':').unwrap_or(("", who));
        let rules = self.rules();
        let is_person = rules.issuers().any(|known| known.name == issuer && !known.spec.programs);
        let kind = if is_person { CallerKind::Person } else { CallerKind::Service };
        let mut caller = Caller { kind, subject: subject.to_owned(), issuer: issuer.to_owned(), ..Caller::default() };
        rules.add_grants(who, &mut caller.roles);
        let (book, now) = (self.inner.system.access(), self.now());
        let is_valid = |key: &ApiKey| issuer == KEY_ISSUER && key.owner == subject && key.expires_ms > now.0;
        for key in book.keys.values().filter(|key| is_valid(&key.entry)) {
            rules::add_key(&mut caller.roles, &key.entry);
        }
        caller
    }

    fn by_certificate(&self, certificate: &PeerCertificate) -> Result<Identity, Status> {
        if let Some(node) = self.inner.trust.node_in(certificate)
            && self.inner.system.cluster().is_some_and(|cluster| cluster.has_removed(node))
        {
            return Err(errors::node_removed(node));
        }
        let mut caller = Caller {
            kind: CallerKind::Service,
            subject: certificate.name.clone(),
            issuer: CERTIFICATE_ISSUER.to_owned(),
            credential: credential_id(&certificate.fingerprint),
            ..Caller::default()
        };
        self.rules().add_grants(&caller.who(), &mut caller.roles);
        Ok(Identity { caller: caller.into(), ..Identity::default() })
    }
}

/// True if a node with a certificate of this cluster may call this method as a node.
fn is_listed(cluster: &ClusterInfo, node: NodeId, method: &str) -> bool {
    cluster.trust.certified.contains_key(&node) || (brings_record(method) && !cluster.has_removed(node))
}

fn brings_record(method: &str) -> bool {
    BRING_RECORD.iter().any(|service| method.starts_with(service))
}

/// The id of a certificate: the beginning of its SHA-256.
pub fn credential_id(hash: &[u8]) -> String {
    HEXLOWER.encode(&hash[..ID_BYTES])
}

#[cfg(test)]
mod tests {
    use quorus_node_state::system::{Certified, NodeInfo, TrustInfo};

    use super::*;

    #[test]
    fn a_node_that_was_removed_is_no_node_for_any_method() {
        let trust = TrustInfo { certified: [(1, Certified::default())].into(), ..TrustInfo::default() };
        // Node 2 was removed. Node 4 has joined, but this node has not heard of it yet.
        let nodes = [1, 3].map(|node| (node, NodeInfo::default())).into();
        let cluster = ClusterInfo { nodes, last_node: 3, trust, ..ClusterInfo::default() };
        for (node, raft, other) in [(1, true, true), (2, false, false), (3, true, false), (4, true, false)] {
            assert_eq!(is_listed(&cluster, node, "quorus.peer.v1.RaftService/Exchange"), raft, "node {node}");
            assert_eq!(is_listed(&cluster, node, "quorus.peer.v1.SystemService/Propose"), other, "node {node}");
        }
    }
}
