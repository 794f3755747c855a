//! How a node with a new data folder becomes a member: it asks any node of the cluster, and gets a
//! number.
//!
//! Invariant: the new node stores the incarnation of its folder before it asks. So if it dies on the way
//! and asks again, it gets the same number. Once it has stored a number, it says so when it asks, and is not added again:
//! it would never answer under a second number.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorus_node_access::credential_id;
use quorus_node_base::{
    causes,
    clock::Clock,
    connection::ConnectedPeer,
    crash_point,
    crash_point::CrashPoint,
    folder::identity::{Identity, IdentityError},
    observe::Check,
    trust,
    trust::{FROM_FILES, JoinToken, Roots, Security, SharedIssuer, Trust, hash_of_secret},
};
use quorus_node_request::wire::{errors, errors::reason};
use quorus_node_state::{
    formats::Format,
    system::{Certified, ClusterInfo, MembersChange, SystemAnswer, SystemCommand, SystemPort, SystemStore, TokenInfo, TrustChange},
};
use quorus_proto::peer::{
    IssuerKey, JoinRequest, JoinResponse, ProbeRequest, ProbeResponse, ShareTrustRequest, ShareTrustResponse, TrustBundle,
    node_service_client::NodeServiceClient,
};
use quorus_raft::{Peers, disk::Disk};
use rustls::pki_types::CertificateDer;
use tonic::{Code, Status};

/// Pause before all addresses are asked again.
const ASK_AGAIN: Duration = Duration::from_millis(500);
/// How long a node may take to answer: the leader of group 0 has to record the new member.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// How long a node may take to say which cluster it belongs to.
const PROBED_WITHIN: Duration = Duration::from_millis(800);
/// After this many rounds, a log line says what the node waits for. It is repeated after as many
/// rounds.
const MENTION_EVERY: u32 = 10;

/// Beginning of the message of a status if a server answered that does not speak gRPC.
const NO_GRPC: &str = "grpc-status header missing";

/// Why a node can't join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The identity of the data folder can't be read or written.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The certificates that the cluster has sent can't be used.
    #[error(transparent)]
    Trust(#[from] trust::Error),
    /// The cluster refuses the node.
    #[error("{address} refuses this node: {reason}")]
    Refused {
        /// The address of the node that answered.
        address: String,
        /// Why the cluster refuses the node.
        reason: String,
    },
    /// The cluster has removed the node before the node had received any state.
    #[error("the cluster has removed node {0}")]
    Removed(u64),
    /// The folder belongs to another cluster.
    #[error(
        "the data folder belongs to cluster {own}, but {address} is a node of cluster {other}: correct --join, or start with an empty data folder (--data-dir) to join that one"
    )]
    OtherCluster {
        /// The cluster that the data folder belongs to.
        own: String,
        /// The address of the node that answered.
        address: String,
        /// The cluster that the other node belongs to.
        other: String,
    },
}

/// The number of this node, and the addresses of all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    /// The number of this node.
    pub node: u64,
    /// The addresses of all nodes, this one included.
    pub addresses: BTreeMap<u64, String>,
}

/// Asks which node is at an address. `None` if it does not answer.
async fn probe(peers: &Peers, trust: &Trust, address: &str) -> Option<ProbeResponse> {
    let mut client = NodeServiceClient::new(peers.channel_to(&trust.uri(address))?);
    let answer = tokio::time::timeout(PROBED_WITHIN, client.probe(ProbeRequest::default())).await.ok()?.ok()?;
    Some(answer.into_inner())
}

/// The dependencies for joining a cluster.
pub struct Joining<'a> {
    /// The disk of this node.
    pub disk: &'a dyn Disk,
    /// Makes the incarnation of a new data folder.
    pub clock: &'a dyn Clock,
    /// Opens connections to other nodes.
    pub peers: &'a Peers,
    /// The addresses of some nodes of the cluster.
    pub ask: &'a [String],
    /// The address where other nodes reach this one.
    pub advertise: &'a str,
    /// The labels of this node, such as its region.
    pub labels: &'a BTreeMap<String, String>,
    /// The certificates of this node.
    pub trust: &'a Trust,
    /// Lets this node into a cluster that has certificates.
    pub token: Option<&'a JoinToken>,
}

impl Joining<'_> {
    /// Returns the number that this node has, or gets one. `known` is the cluster that the folder knows.
    /// Waits until a node of the cluster answers.
    ///
    /// # Errors
    /// If the cluster refuses this node or has removed it, or if the folder belongs to another cluster.
    pub async fn enter(&self, known: Option<&ClusterInfo>, ready: &Check) -> Result<Membership, JoinError> {
        let own = Identity::stored(self.disk)?;
        if let Some((Identity { node_id, .. }, cluster)) = own.as_ref().zip(known) {
            self.check_cluster(&cluster.cluster_id).await?;
            let addresses = cluster.nodes.iter().map(|(node, info)| (*node, info.address.clone())).collect();
            return Ok(Membership { node: *node_id, addresses });
        }
        let incarnation = match &own {
            Some(own) => own.incarnation.clone(),
            None => Identity::incarnation(self.disk, || format!("{:032x}", self.clock.unique()))?,
        };
        ready.wait_for("a node of the cluster that it joins");
        if !self.trust.is_certified() {
            self.trust.joins(self.token.map(|token| token.root));
        }
        let joined = own.and_then(|own| Some((own.cluster_id?, own.node_id)));
        let (address, answer) = self.ask(&incarnation, joined.is_some()).await?;
        let JoinResponse { cluster_id, node_id: node, addresses, trust } = answer;
        match joined {
            Some((own, _)) if own != cluster_id => return Err(JoinError::OtherCluster { own, address, other: cluster_id }),
            Some((_, own)) if own != node => return Err(JoinError::Removed(own)),
            Some(_) => {}
            // The certificates are stored first. Without them, the node could not ask again after a crash.
            None => {
                if let Some(bundle) = trust {
                    receive(self.trust, bundle)?;
                    self.trust.certify(node, None, self.clock.now())?;
                }
                Identity { node_id: node, incarnation, cluster_id: Some(cluster_id.clone()) }.store(self.disk)?;
            }
        }
        crash_point::reached(CrashPoint::Joined);
        tracing::info!(node, cluster = cluster_id, "joined the cluster");
        Ok(Membership { node, addresses: addresses.into_iter().collect() })
    }

    /// Checks that no configured address belongs to a node of another cluster than the data folder.
    async fn check_cluster(&self, own: &str) -> Result<(), JoinError> {
        let probes =
            self.ask.iter().map(|address| async move { Some((address.clone(), probe(self.peers, self.trust, address).await?.cluster_id)) });
        let answers: Vec<_> = futures::future::join_all(probes).await.into_iter().flatten().collect();
        match answers.into_iter().find(|(_, other)| !other.is_empty() && other != own) {
            Some((address, other)) => Err(JoinError::OtherCluster { own: own.to_owned(), address, other }),
            None => Ok(()),
        }
    }

    /// Asks one node after another until one has added this node.
    async fn ask(&self, incarnation: &str, has_joined: bool) -> Result<(String, JoinResponse), JoinError> {
        let request = JoinRequest {
            address: self.advertise.to_owned(),
            incarnation: incarnation.to_owned(),
            formats: Format::readable().map(Format::number).collect(),
            labels: self.labels.clone().into_iter().collect(),
            has_joined,
            token: self.token.map(JoinToken::secret).unwrap_or_default(),
        };
        for round in 1u32.. {
            let mut failed = Vec::new();
            for address in self.ask.iter().filter(|address| *address != self.advertise) {
                let Some(channel) = self.peers.channel_to(&self.trust.uri(address)) else { continue };
                let mut client = NodeServiceClient::new(channel);
                match tokio::time::timeout(ANSWER_WITHIN, client.join(request.clone())).await {
                    Ok(Ok(answer)) => return Ok((address.clone(), answer.into_inner())),
                    Ok(Err(status)) if is_final(status.code()) => {
                        let reason = if status.message().starts_with(NO_GRPC) {
                            "it is the HTTP port of a node, or no node at all; --join needs the port for gRPC, by default 7401".to_owned()
                        } else {
                            status.message().to_owned()
                        };
                        return Err(JoinError::Refused { address: address.clone(), reason });
                    }
                    Ok(Err(status)) => {
                        // This node does not trust the node at the address, so it has not sent the token.
                        if let Some(reason) = quorus_tls::distrust(&status) {
                            return Err(JoinError::Refused { address: address.clone(), reason: format!("it is not trusted: {reason}") });
                        }
                        failed.push(format!("{address}: {}", causes::of_call(&status)));
                    }
                    Err(_) => failed.push(format!("{address}: no answer")),
                }
            }
            if failed.is_empty() {
                failed.push("--join names no other node: add the address of one".to_owned());
            }
            if round % MENTION_EVERY == 1 {
                tracing::info!("waits for a node of the cluster that it joins ({})", failed.join("; "));
            }
            tokio::time::sleep(ASK_AGAIN).await;
        }
        Err(JoinError::Refused { address: self.ask.join(","), reason: "no node has answered".to_owned() })
    }
}

/// Why a join token does not count. `known` is what group 0 has recorded of it.
fn why_refused(secret: &[u8], known: Option<&TokenInfo>) -> &'static str {
    match known {
        _ if secret.is_empty() => "a join token is missing",
        Some(token) if token.used_by.len() >= token.uses as usize => "the join token was used already",
        Some(_) => "the join token is too old",
        None => "the join token is too old, or of another cluster",
    }
}

/// True if a node that answers with this gRPC code would give the same answer again.
fn is_final(code: Code) -> bool {
    matches!(code, Code::FailedPrecondition | Code::InvalidArgument | Code::PermissionDenied | Code::Unimplemented)
}

/// Stores the certificates and keys that another node has sent.
pub(super) fn receive(trust: &Trust, bundle: TrustBundle) -> Result<(), trust::Error> {
    let TrustBundle { root, issuers, security, link, root_before } = bundle;
    trust.receive(&Roots::new(&root, &link, &root_before), issuers_of(issuers), Security::from_number(security))
}

/// Reads the certificate issuers that another node has sent.
pub(super) fn issuers_of(sent: Vec<IssuerKey>) -> Vec<SharedIssuer> {
    let issuer = |IssuerKey { number, certificate, key }| SharedIssuer { number, certificate: certificate.to_vec(), key };
    sent.into_iter().map(issuer).collect()
}

/// Adds nodes that ask to join.
pub struct Registrar {
    system: SystemStore,
    port: SystemPort,
    peers: Arc<Peers>,
    trust: Trust,
}

impl Registrar {
    /// Creates the part of a node that answers [`Joining`].
    pub fn new(system: SystemStore, port: SystemPort, peers: Arc<Peers>, trust: Trust) -> Self {
        Self { system, port, peers, trust }
    }

    /// Adds a node, unless it is a member already, or was one of this or another cluster.
    ///
    /// # Errors
    /// If the node can't be added, or no leader was found.
    pub async fn add(&self, request: JoinRequest, peer: &ConnectedPeer) -> Result<JoinResponse, Status> {
        let JoinRequest { address, incarnation, formats, labels, has_joined, token } = request;
        let labels = labels.into_iter().collect();
        errors::must(!incarnation.is_empty(), "incarnation", "is required")?;
        let is_address = quorus_node_base::config::value::host_port(&address).is_ok();
        errors::must(is_address, "address", "must be a host and a port where others reach the node")?;
        self.port.read_barrier().await?;
        let cluster = self.system.cluster().ok_or_else(|| errors::no_leader(0))?;
        let member = cluster.nodes.iter().find(|(_, info)| info.incarnation == incarnation).map(|(node, _)| *node);
        if has_joined && member.is_none() {
            // This needs no token, because the answer to a probe says as much.
            return Ok(JoinResponse { cluster_id: cluster.cluster_id.clone(), ..JoinResponse::default() });
        }
        let refused = |reason, message: String| errors::status(Code::FailedPrecondition, reason, message);
        if !cluster.format.is_served() {
            return Err(errors::format_not_served(cluster.format));
        }
        if !formats.contains(&cluster.format.number()) {
            let message = format!("the cluster uses {}, which this quorusd can't read: start a newer one", cluster.format);
            return Err(refused(reason::FORMAT_NOT_ACTIVE, message));
        }
        let same_address = cluster.nodes.iter().find(|(_, info)| info.address == address && info.incarnation != incarnation);
        if let Some((node, info)) = same_address
            && let Some(found) = probe(&self.peers, &self.trust, &address).await
            && found.incarnation == info.incarnation
        {
            let message = format!("node {node} answers at {address} already: set --advertise to the address of the new node");
            return Err(refused(reason::NODE_ANSWERS, message));
        }
        let gets_certificate = cluster.trust.security == Security::Secure || !token.is_empty();
        if gets_certificate {
            self.let_in(&token, &incarnation, peer).await?;
        }
        let trust = if gets_certificate { self.bundle() } else { None };
        // The command would add a member again if it was removed since the read barrier.
        let node = match member {
            Some(node) => node,
            None => self.record(MembersChange::AddNode { address, incarnation, labels }).await?,
        };
        // A node that asks again may keep the issuers of the first answer. A new issuer must not sign until it has reported that one.
        if gets_certificate && !cluster.trust.certified.contains_key(&node) {
            // Other nodes accept connections of the new node only once group 0 lists its certificate. The new
            // node gets the newest key, and signs its certificate with it.
            let newest = trust.as_ref().map_or(FROM_FILES, |bundle| bundle.issuers.iter().map(|issuer| issuer.number).max().unwrap_or(0));
            let certified = Certified { newest_issuer: newest, signed_by: newest, ..Certified::default() };
            self.port.propose(&SystemCommand::ChangeTrust(TrustChange::Report { node, certified })).await?;
        }
        // The leader has applied the change, but this node may not have yet.
        self.port.read_barrier().await?;
        let cluster = self.system.cluster().ok_or_else(|| errors::no_leader(0))?;
        let addresses = cluster.nodes.iter().map(|(node, info)| (*node, info.address.clone())).collect();
        Ok(JoinResponse { cluster_id: cluster.cluster_id.clone(), node_id: node, addresses, trust })
    }

    /// Records a new node in group 0, and returns its number.
    async fn record(&self, addition: MembersChange) -> Result<u64, Status> {
        match self.port.propose(&SystemCommand::ChangeMembers(addition)).await? {
            SystemAnswer::NodeAdded { node, .. } => Ok(node),
            _ => Err(errors::outcome_unknown()),
        }
    }

    /// Gives the keys of the issuers to a node that may have them.
    ///
    /// # Errors
    /// If the node has neither a certificate nor a valid join token.
    pub async fn share(&self, request: ShareTrustRequest, peer: &ConnectedPeer) -> Result<ShareTrustResponse, Status> {
        let ShareTrustRequest { token, incarnation } = request;
        self.port.read_barrier().await?;
        self.let_in(&token, &incarnation, peer).await?;
        Ok(ShareTrustResponse { trust: self.bundle() })
    }

    /// Checks that a caller is a node, or has a join token, which is used then. A read barrier comes before.
    async fn let_in(&self, secret: &[u8], incarnation: &str, peer: &ConnectedPeer) -> Result<(), Status> {
        if !peer.encrypted {
            return Err(errors::tls_required());
        }
        let cluster = self.system.cluster().ok_or_else(|| errors::no_leader(0))?;
        let access = self.system.access();
        let shown = peer.certificate.as_ref().filter(|shown| !access.revoked.contains_key(&credential_id(&shown.fingerprint)));
        let node = shown.and_then(|certificate| self.trust.node_in(certificate));
        // A node whose certificates come from files has one before it joins, and needs no token.
        let joins_with_own = |node| self.trust.root().is_none() && !cluster.has_removed(node);
        if node.is_some_and(|node| cluster.trust.certified.contains_key(&node) || joins_with_own(node)) {
            return Ok(());
        }
        let hash = hash_of_secret(secret);
        if let Some(credentials) = self.trust.credentials() {
            match credentials.token() {
                Ok(token) if hash_of_secret(&token.secret()) == hash => return Ok(()),
                Ok(_) => {}
                Err(error) => tracing::warn!("no node can join with the secret of credentials_dir: {}", causes::with_causes(&error)),
            }
        }
        // Check the token here first. Otherwise anybody could fill the log of group 0 with wrong tokens.
        if cluster.trust.tokens.contains_key(&hash) {
            let change = TrustChange::UseToken { hash: hash.clone(), incarnation: incarnation.to_owned() };
            if let SystemAnswer::ClusterChanged { changed: true } = self.port.propose(&SystemCommand::ChangeTrust(change)).await? {
                return Ok(());
            }
            // Another node may have used the token since this node read the record in group 0.
            self.port.read_barrier().await?;
        }
        let known = self.system.cluster().and_then(|cluster| cluster.trust.tokens.get(&hash).cloned());
        let or_else = if self.trust.credentials().is_some() { ", or give all nodes the same files in credentials_dir" } else { "" };
        let message = format!("{}: make a new one with `quorus nodes token`{or_else}", why_refused(secret, known.as_ref()));
        Err(errors::status(Code::PermissionDenied, reason::JOIN_TOKEN_REFUSED, message))
    }

    fn bundle(&self) -> Option<TrustBundle> {
        let (roots, mut issuers) = self.trust.share()?;
        // If group 0 does not list a certificate issuer yet, the other nodes don't trust it, so a new node must not
        // get it.
        let listed = self.system.cluster().map(|cluster| cluster.trust.issuers.clone()).unwrap_or_default();
        issuers.retain(|issuer| listed.is_empty() || listed.contains_key(&issuer.number));
        let issuer = |SharedIssuer { number, certificate, key }| IssuerKey { number, certificate: certificate.into(), key };
        let issuers = issuers.into_iter().map(issuer).collect();
        let der = |certificate: Option<&CertificateDer<'_>>| certificate.map(|found| found.to_vec().into()).unwrap_or_default();
        Some(TrustBundle {
            root: der(Some(roots.newest())),
            issuers,
            security: self.trust.security().number(),
            link: der(roots.link()),
            root_before: der(roots.before()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_token_says_why() {
        let token =
            |used: &[&str]| TokenInfo { uses: 1, used_by: used.iter().map(|node| (*node).to_owned()).collect(), ..TokenInfo::default() };
        assert!(why_refused(b"", None).contains("missing"));
        assert!(why_refused(b"x", Some(&token(&["node-3"]))).contains("used"));
        assert!(why_refused(b"x", Some(&token(&[]))).contains("too old"));
        assert!(why_refused(b"x", None).contains("another cluster"));
    }
}
