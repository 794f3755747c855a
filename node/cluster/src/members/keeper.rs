//! Makes the certificates of this node follow group 0: it renews its certificate, fetches the keys of new
//! issuers from other nodes, and reports what it has.
//!
//! It compares the record with the node's files again and again, so every failed step is repeated. A
//! certificate is renewed when a third of its time is left, which is enough for many tries.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use quorus_engine::Timestamp;
use quorus_node_base::{
    clock::Clock,
    tasks::Restartable,
    trust,
    trust::{FROM_FILES, JoinToken, Security, Trust, hash_of_secret},
};
use quorus_node_state::system::{Certified, ClusterInfo, RootInfo, SystemCommand, SystemPort, SystemStore, TrustChange, TrustInfo};
use quorus_proto::peer::{ShareTrustRequest, ShareTrustResponse, node_service_client::NodeServiceClient};
use quorus_raft::{NodeId, Peers};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::join::{issuers_of, receive};

/// Pause between two checks of the certificates, if the record in group 0 does not change.
const LOOK_AGAIN: Duration = Duration::from_secs(10);
/// The same while this node has no certificate. An operator may wait for it to notice `quorusd trust adopt`.
const LOOK_FOR_ADOPTION: Duration = Duration::from_secs(1);
/// Pause between two warnings of the same fault, in milliseconds.
const REMIND_MS: i64 = 3_600_000;
/// How long another node may take to send the keys.
const SHARED_WITHIN: Duration = Duration::from_secs(5);
/// How long the first join token of a new cluster is valid, in milliseconds.
const FIRST_TOKEN_MS: i64 = 3_600_000;

/// Why the certificates of this node can't be brought up to date.
#[derive(Debug, thiserror::Error)]
enum Error {
    /// A certificate or a key can't be used.
    #[error(transparent)]
    Trust(#[from] trust::Error),
    /// Group 0 did not answer.
    #[error("{}", .0.message())]
    Group(#[from] Box<Status>),
    /// No other node has sent the keys of the certificate issuer.
    #[error("no node has sent the keys of the intermediate CA: {0}")]
    NotShared(String),
}

/// Keeps the certificates of this node.
pub struct Keeper {
    /// The number of this node.
    pub me: NodeId,
    /// The incarnation of this node's data folder.
    pub incarnation: String,
    /// The certificates of this node.
    pub trust: Trust,
    /// The state of group 0.
    pub system: SystemStore,
    /// The way to the leader of group 0.
    pub port: SystemPort,
    /// The connections to the other nodes.
    pub peers: Arc<Peers>,
    /// The clock that decides when a certificate is renewed.
    pub clock: Arc<dyn Clock>,
    /// How many nodes can join with the token that a new cluster prints. 0 if it prints none.
    pub invites: u32,
    /// The address where others reach this node.
    pub address: String,
}

impl Keeper {
    /// Starts the task, which reacts to changes of group 0.
    pub fn start(self, stop: CancellationToken) {
        if !self.trust.is_possible() {
            return;
        }
        self.port.tasks().clone().restartable(Restartable::Certificates, &stop, self, |keeper| {
            Box::pin(async move {
                let mut record = keeper.system.watch_cluster();
                let mut said = (String::new(), Timestamp(0));
                loop {
                    let cluster = record.borrow_and_update().clone();
                    let mut pause = if keeper.trust.progress().0 == 0 { LOOK_FOR_ADOPTION } else { LOOK_AGAIN };
                    if let Some(cluster) = cluster.filter(|cluster| cluster.nodes.contains_key(&keeper.me))
                        && let Err(error) = keeper.keep(&cluster).await
                    {
                        pause = LOOK_AGAIN;
                        let (text, now) = (error.to_string(), keeper.clock.now());
                        if text != said.0 || now.0 - said.1.0 >= REMIND_MS {
                            tracing::warn!(error = text, "the certificates of this node are not as they should be");
                            said = (text, now);
                        }
                    }
                    tokio::select! {
                        changed = record.changed() => if changed.is_err() {
                            return;
                        },
                        () = tokio::time::sleep(pause) => {}
                    }
                }
            })
        });
    }

    /// Takes all steps that this node can take now.
    async fn keep(&mut self, cluster: &ClusterInfo) -> Result<(), Error> {
        let (trust, record, now) = (self.trust.clone(), &cluster.trust, self.clock.now());
        follow(&trust, cluster)?;
        if trust.progress().0 == 0 {
            // `quorusd trust adopt` may have stored certificates or a token meanwhile.
            trust.read()?;
            // If this node has made a certificate issuer itself, but group 0 has recorded another one, the recorded
            // one counts.
            follow(&trust, cluster)?;
            if let Some(token) = trust.left_token() {
                self.adopt(cluster, &token).await?;
            }
        }
        let (held, _) = trust.progress();
        if held == 0 {
            return Ok(());
        }
        if record.issuers.is_empty()
            && let Some(certificate) = trust.issuer(held)
        {
            let security = trust.security();
            let number = if held == FROM_FILES { 1 } else { held };
            let root = trust.share().map(|(roots, _)| RootInfo { certificate: roots.newest().to_vec().into(), link: Bytes::new() });
            return self.change(TrustChange::AddIssuer { number, certificate: certificate.into(), root, security }).await;
        }
        let newest = record.issuers.keys().last().copied();
        // If the newest key can't be fetched, the node continues to use an older one.
        let fetched = if newest.is_none_or(|newest| trust.holds(newest)) { Ok(()) } else { self.fetch(cluster).await };
        if trust.certify(self.me, record.signer(), now)? {
            tracing::info!("this node has a new certificate");
        }
        let (_, signed_by) = trust.progress();
        let newest_issuer = if signed_by == FROM_FILES { FROM_FILES } else { newest_held(&trust, record) };
        let certified = Certified { newest_issuer, signed_by, until: trust.valid_until().unwrap_or_default() };
        if signed_by > 0 && record.certified.get(&self.me) != Some(&certified) {
            return self.change(TrustChange::Report { node: self.me, certified }).await;
        }
        if self.invites > 0 && signed_by > 0 {
            self.invite(now).await?;
        }
        if let Some(newest) = newest.filter(|newest| record.issuers.len() == 1 && trust.issuer_is_due(*newest, now)) {
            self.replace_issuer(newest, now).await?;
        }
        fetched
    }

    async fn change(&self, change: TrustChange) -> Result<(), Error> {
        self.port.propose(&SystemCommand::ChangeTrust(change)).await.map(drop).map_err(|status| Box::new(status).into())
    }

    /// Replaces an issuer that ends soon, if the key of the root certificate is on this node.
    async fn replace_issuer(&self, newest: u32, now: Timestamp) -> Result<(), Error> {
        let (number, certificate) = self.trust.next_issuer(newest, now)?;
        self.change(TrustChange::AddIssuer { number, certificate: certificate.into(), root: None, security: Security::Open }).await
    }

    /// Prints the join token and the command with which other nodes join a new cluster.
    async fn invite(&mut self, now: Timestamp) -> Result<(), Error> {
        let Some(root) = self.trust.root() else { return Ok(()) };
        let token = JoinToken::new(root);
        let (hash, expires) = (hash_of_secret(&token.secret()), Timestamp(now.0 + FIRST_TOKEN_MS));
        self.change(TrustChange::AddToken { hash, expires, uses: self.invites }).await?;
        self.invites = 0;
        anstream::println!(
            "This cluster speaks only TLS. Other nodes join within an hour, with this token in a file:\n\n  {}\n\n  \
             quorusd serve --join {} --token-file FILE --advertise HOST:PORT\n\nClients need the file {}, and a key. \
             `quorusd trust admin` makes the first one",
            token.text(),
            self.address,
            self.trust.ca_file().unwrap_or_default().display(),
        );
        Ok(())
    }

    /// Gets the keys of new issuers. This node proves who it is with its certificate.
    async fn fetch(&self, cluster: &ClusterInfo) -> Result<(), Error> {
        let others = cluster.trust.certified.keys().filter(|node| **node != self.me);
        let mut failed = Vec::new();
        for node in others {
            let Ok(channel) = self.peers.channel(*node) else { continue };
            let request = ShareTrustRequest { token: Bytes::new(), incarnation: self.incarnation.clone() };
            match share(NodeServiceClient::new(channel), request).await {
                Ok(answer) => {
                    self.trust.add_issuers(issuers_of(answer.trust.unwrap_or_default().issuers))?;
                    if cluster.trust.issuers.keys().last().is_some_and(|newest| self.trust.holds(*newest)) {
                        return Ok(());
                    }
                }
                Err(error) => failed.push(format!("node {node}: {error}")),
            }
        }
        Err(Error::NotShared(failed.join("; ")))
    }

    /// Gets the keys with a token, because this node has no certificate yet.
    async fn adopt(&self, cluster: &ClusterInfo, token: &JoinToken) -> Result<(), Error> {
        self.trust.joins(Some(token.root));
        let mut failed = Vec::new();
        for (node, info) in cluster.nodes.iter().filter(|(node, _)| **node != self.me) {
            let Some(channel) = self.peers.channel_to(&format!("https://{}", info.address)) else { continue };
            let request = ShareTrustRequest { token: token.secret(), incarnation: self.incarnation.clone() };
            match share(NodeServiceClient::new(channel), request).await {
                Ok(answer) => {
                    self.trust.joins(None);
                    return Ok(receive(&self.trust, answer.trust.unwrap_or_default())?);
                }
                Err(error) => failed.push(format!("node {node}: {error}")),
            }
        }
        self.trust.joins(None);
        Err(Error::NotShared(failed.join("; ")))
    }
}

/// The number of the newest recorded certificate issuer whose key this node has; 0 if it has none.
fn newest_held(trust: &Trust, record: &TrustInfo) -> u32 {
    record.issuers.keys().rev().copied().find(|number| trust.holds(*number)).unwrap_or(0)
}

async fn share(mut client: NodeServiceClient<tonic::transport::Channel>, request: ShareTrustRequest) -> Result<ShareTrustResponse, String> {
    match tokio::time::timeout(SHARED_WITHIN, client.share_trust(request)).await {
        Ok(Ok(answer)) => Ok(answer.into_inner()),
        Ok(Err(status)) => Err(quorus_node_base::causes::of_call(&status)),
        Err(_) => Err("no answer".to_owned()),
    }
}

/// Makes the connections of this node follow what group 0 has recorded.
///
/// # Errors
/// If a file can't be written.
pub fn follow(trust: &Trust, cluster: &ClusterInfo) -> Result<(), trust::Error> {
    let record = &cluster.trust;
    let issuers: BTreeMap<u32, &[u8]> = record.issuers.iter().map(|(number, certificate)| (*number, &certificate[..])).collect();
    let certified: BTreeSet<NodeId> = record.certified.keys().copied().collect();
    trust.follow(record.security, certified, &issuers, record.sent_roots())
}
