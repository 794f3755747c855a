//! What group 0 knows of certificates: how connections are protected, which issuers and roots are valid, which
//! nodes have a certificate, and the tokens with which nodes join.
//!
//! A new issuer signs only once every certified node trusts it, and the old one is removed only once no
//! certificate of it is in use. Both follow from what the nodes report, so no operator has to act. Roots are trusted by
//! clients, which report nothing, so an operator decides when the old root is removed.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorus_engine::Timestamp;
use quorus_node_base::trust::{FROM_FILES, Roots, Security, Trust};
use quorus_proto::log::{self, change_trust::Change};
use quorus_raft::NodeId;

use super::ClusterInfo;
use crate::codec::CodecError;

/// The record about certificates in group 0. Since format 3.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TrustInfo {
    /// How connections are protected.
    pub security: Security,
    /// The certificates of the valid issuers, by number.
    pub issuers: BTreeMap<u32, Bytes>,
    /// The root certificates that clients may trust, by the numbers of their first issuers.
    pub roots: BTreeMap<u32, RootInfo>,
    /// The nodes that have a certificate.
    pub certified: BTreeMap<NodeId, Certified>,
    /// The tokens with which nodes can join, by the hashes of their secrets.
    pub tokens: BTreeMap<Bytes, TokenInfo>,
}

/// A root certificate, which signs issuers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RootInfo {
    /// The certificate of the root.
    pub certificate: Bytes,
    /// A certificate for the key of this root, signed by the previous root. Empty for the first root.
    pub link: Bytes,
}

/// The certificates that a node has reported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Certified {
    /// The newest certificate issuer whose key the node has, or [`FROM_FILES`].
    pub newest_issuer: u32,
    /// The issuer of the node's own certificate, or [`FROM_FILES`].
    pub signed_by: u32,
    /// Until when the node's own certificate is valid. 0 if the node has not reported it yet.
    pub until: Timestamp,
}

/// A token with which nodes can join.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TokenInfo {
    /// When the join token expires.
    pub expires: Timestamp,
    /// How many nodes can join with the token.
    pub uses: u32,
    /// The incarnations of the nodes that have joined with the token.
    pub used_by: BTreeSet<String>,
}

/// A change of [`TrustInfo`].
#[derive(Clone, Debug, PartialEq)]
pub enum TrustChange {
    /// Says how connections are protected.
    SetSecurity(Security),
    /// Adds an issuer of node certificates.
    AddIssuer {
        /// The number of the certificate issuer, higher than all before.
        number: u32,
        /// The certificate of the issuer.
        certificate: Bytes,
        /// The root certificate that has signed the issuer, if it is new.
        root: Option<RootInfo>,
        /// The security of a new cluster, if this is the first certificate issuer.
        security: Security,
    },
    /// Tells which certificates a node has.
    Report {
        /// The node that reports its certificates.
        node: NodeId,
        /// The certificates of the node.
        certified: Certified,
    },
    /// Adds a join token.
    AddToken {
        /// The hash of the token's secret.
        hash: Bytes,
        /// When the join token expires.
        expires: Timestamp,
        /// How many nodes can join with the token.
        uses: u32,
    },
    /// Uses a join token.
    UseToken {
        /// The hash of the token's secret.
        hash: Bytes,
        /// The incarnation of the node that joins.
        incarnation: String,
    },
    /// Drops the root certificates before the one with this number.
    DropRoots {
        /// The number of the oldest root certificate that stays.
        before: u32,
    },
}

impl TrustInfo {
    /// The certificates that group 0 lists for a new cluster. The first nodes of a secure cluster have
    /// certificates before it exists. They accept each other only if these are listed from the beginning.
    pub fn of_founders(trust: &Trust, nodes: impl Iterator<Item = NodeId>) -> Self {
        let (newest_issuer, signed_by) = trust.progress();
        if trust.security() < Security::Secure || signed_by == 0 {
            return Self::default();
        }
        let certified = nodes.map(|node| (node, Certified { newest_issuer, signed_by, ..Certified::default() })).collect();
        Self { security: Security::Secure, certified, ..Self::default() }
    }

    /// The issuer that signs new certificates: the newest one whose key every certified node has.
    pub fn signer(&self) -> Option<u32> {
        let held = self.certified.values().map(|certified| certified.newest_issuer).min().unwrap_or(FROM_FILES);
        self.issuers.keys().rev().find(|number| **number <= held).or(self.issuers.keys().next()).copied()
    }

    /// The number of the root certificate that has signed an issuer.
    pub fn root_of(&self, issuer: u32) -> Option<u32> {
        self.roots.range(..=issuer).next_back().map(|(number, _)| *number)
    }

    /// The root certificates as nodes send them; `None` if none is recorded.
    pub fn sent_roots(&self) -> Option<Roots> {
        let mut roots = self.roots.values().rev();
        let newest = roots.next()?;
        let before = roots.next().map(|before| &before.certificate[..]).unwrap_or_default();
        Some(Roots::new(&newest.certificate, &newest.link, before))
    }
}

impl ClusterInfo {
    /// The nodes that have no certificate.
    pub fn uncertified(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.keys().copied().filter(|node| !self.trust.certified.contains_key(node))
    }

    /// Applies a change. Returns false if nothing had to be changed, or if the token is not valid.
    pub(super) fn change_trust(&mut self, time: Timestamp, change: TrustChange) -> bool {
        match change {
            TrustChange::SetSecurity(security) => {
                let is_possible = security == Security::Open || self.uncertified().next().is_none();
                is_possible && std::mem::replace(&mut self.trust.security, security) != security
            }
            TrustChange::AddIssuer { number, certificate, root, security } => {
                let newest = self.trust.issuers.keys().last().copied();
                if newest.is_some_and(|newest| newest >= number) {
                    return false;
                }
                if newest.is_none() {
                    self.trust.security = self.trust.security.max(security);
                }
                self.trust.issuers.insert(number, certificate);
                self.trust.roots.extend(root.map(|root| (number, root)));
                true
            }
            TrustChange::Report { node, certified } => {
                if !self.nodes.contains_key(&node) || self.trust.certified.insert(node, certified) == Some(certified) {
                    return false;
                }
                self.forget_issuers();
                true
            }
            TrustChange::AddToken { hash, expires, uses } => {
                self.trust.tokens.retain(|_, token| token.expires > time);
                self.trust.tokens.insert(hash, TokenInfo { expires, uses, used_by: BTreeSet::new() }).is_none()
            }
            TrustChange::UseToken { hash, incarnation } => {
                let Some(token) = self.trust.tokens.get_mut(&hash).filter(|token| token.expires > time) else { return false };
                // A node whose first answer was lost repeats its request. That does not use the token again.
                if !token.used_by.contains(&incarnation) {
                    if token.used_by.len() >= token.uses as usize {
                        return false;
                    }
                    token.used_by.insert(incarnation);
                }
                true
            }
            TrustChange::DropRoots { before } => {
                let TrustInfo { issuers, roots, .. } = &mut self.trust;
                // A node may still have a certificate of each issuer that counts.
                let is_unused = issuers.keys().next().is_some_and(|oldest| *oldest >= before);
                let count = roots.len();
                if is_unused && roots.contains_key(&before) {
                    roots.retain(|number, _| *number >= before);
                }
                roots.len() < count
            }
        }
    }

    /// Removes issuers of which no certificate is in use, and nodes that have left.
    pub(super) fn forget_issuers(&mut self) {
        let Self { nodes, trust, .. } = self;
        trust.certified.retain(|node, _| nodes.contains_key(node));
        let oldest = trust.certified.values().map(|certified| certified.signed_by).min().unwrap_or(0);
        let newest = trust.issuers.keys().last().copied().unwrap_or(0);
        trust.issuers.retain(|number, _| *number >= oldest.min(newest));
    }
}

/// Adds what the cluster knows of certificates to its protobuf message.
pub(super) fn add_to_proto(trust: &TrustInfo, cluster: log::Cluster) -> log::Cluster {
    log::Cluster {
        security: trust.security.number(),
        issuers: trust.issuers.iter().map(|(number, certificate)| issuer_to_proto(*number, certificate)).collect(),
        certified_nodes: trust.certified.iter().map(|(node, certified)| certified_to_proto(*node, *certified)).collect(),
        roots: trust.roots.iter().map(|(number, root)| root_to_proto(*number, root)).collect(),
        join_tokens: trust.tokens.iter().map(|(hash, token)| token_to_proto(hash, token)).collect(),
        ..cluster
    }
}

/// Takes what the cluster knows of certificates from its protobuf message.
pub(super) fn take_from_proto(proto: &mut log::Cluster) -> TrustInfo {
    let token = |token: log::StoredJoinToken| {
        let info = TokenInfo { expires: Timestamp(token.expires_ms), uses: token.uses, used_by: token.used_by.into_iter().collect() };
        (token.secret_hash, info)
    };
    TrustInfo {
        security: Security::from_number(proto.security),
        issuers: std::mem::take(&mut proto.issuers).into_iter().map(|issuer| (issuer.number, issuer.certificate)).collect(),
        roots: std::mem::take(&mut proto.roots).into_iter().map(root_from_proto).collect(),
        certified: std::mem::take(&mut proto.certified_nodes).into_iter().map(certified_from_proto).collect(),
        tokens: std::mem::take(&mut proto.join_tokens).into_iter().map(token).collect(),
    }
}

fn issuer_to_proto(number: u32, certificate: &Bytes) -> log::TrustedIssuer {
    log::TrustedIssuer { number, certificate: certificate.clone() }
}

fn root_to_proto(number: u32, root: &RootInfo) -> log::TrustedRoot {
    log::TrustedRoot { number, certificate: root.certificate.clone(), link: root.link.clone() }
}

fn root_from_proto(proto: log::TrustedRoot) -> (u32, RootInfo) {
    (proto.number, RootInfo { certificate: proto.certificate, link: proto.link })
}

fn certified_to_proto(node_id: NodeId, certified: Certified) -> log::CertifiedNode {
    let Certified { newest_issuer, signed_by, until } = certified;
    log::CertifiedNode { node_id, newest_issuer, signed_by, valid_until_ms: until.0 }
}

fn certified_from_proto(proto: log::CertifiedNode) -> (NodeId, Certified) {
    let log::CertifiedNode { node_id, newest_issuer, signed_by, valid_until_ms } = proto;
    (node_id, Certified { newest_issuer, signed_by, until: Timestamp(valid_until_ms) })
}

fn token_to_proto(hash: &Bytes, token: &TokenInfo) -> log::StoredJoinToken {
    log::StoredJoinToken {
        secret_hash: hash.clone(),
        expires_ms: token.expires.0,
        uses: token.uses,
        used_by: token.used_by.iter().cloned().collect(),
    }
}

/// Converts a change to its protobuf message.
pub(super) fn change_to_proto(change: &TrustChange) -> log::ChangeTrust {
    let change = match change {
        TrustChange::SetSecurity(security) => Change::SetSecurity(security.number()),
        TrustChange::AddIssuer { number, certificate, root, security } => Change::AddIssuer(log::AddIssuer {
            issuer: Some(issuer_to_proto(*number, certificate)),
            security: security.number(),
            root: root.as_ref().map(|root| root_to_proto(*number, root)),
        }),
        TrustChange::Report { node, certified } => Change::ReportNode(certified_to_proto(*node, *certified)),
        TrustChange::AddToken { hash, expires, uses } => {
            Change::AddToken(token_to_proto(hash, &TokenInfo { expires: *expires, uses: *uses, used_by: BTreeSet::new() }))
        }
        TrustChange::UseToken { hash, incarnation } => {
            Change::UseToken(log::UseJoinToken { secret_hash: hash.clone(), incarnation: incarnation.clone() })
        }
        TrustChange::DropRoots { before } => Change::DropRootsBefore(*before),
    };
    log::ChangeTrust { change: Some(change) }
}

/// Converts a protobuf message to a change.
pub(super) fn change_from_proto(proto: log::ChangeTrust) -> Result<TrustChange, CodecError> {
    Ok(match proto.change.ok_or(CodecError::UnknownKind { what: "change of the cluster's certificates" })? {
        Change::SetSecurity(security) => TrustChange::SetSecurity(Security::from_number(security)),
        Change::AddIssuer(log::AddIssuer { issuer, security, root }) => {
            let log::TrustedIssuer { number, certificate } = issuer.unwrap_or_default();
            let root = root.map(|root| root_from_proto(root).1);
            TrustChange::AddIssuer { number, certificate, root, security: Security::from_number(security) }
        }
        Change::ReportNode(report) => {
            let (node, certified) = certified_from_proto(report);
            TrustChange::Report { node, certified }
        }
        Change::AddToken(token) => {
            TrustChange::AddToken { hash: token.secret_hash, expires: Timestamp(token.expires_ms), uses: token.uses }
        }
        Change::UseToken(log::UseJoinToken { secret_hash, incarnation }) => TrustChange::UseToken { hash: secret_hash, incarnation },
        Change::DropRootsBefore(before) => TrustChange::DropRoots { before },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::NodeInfo;

    fn cluster() -> ClusterInfo {
        ClusterInfo { nodes: [1, 2].map(|node| (node, NodeInfo::default())).into(), ..ClusterInfo::default() }
    }

    fn change(cluster: &mut ClusterInfo, change: TrustChange) -> bool {
        assert_eq!(change_from_proto(change_to_proto(&change)).unwrap(), change, "it is stored as it is");
        let changed = cluster.change_trust(Timestamp(1_000), change);
        let mut proto = add_to_proto(&cluster.trust, log::Cluster::default());
        assert_eq!(take_from_proto(&mut proto), cluster.trust);
        changed
    }

    fn report(cluster: &mut ClusterInfo, node: NodeId, newest_issuer: u32, signed_by: u32) -> bool {
        change(cluster, TrustChange::Report { node, certified: Certified { newest_issuer, signed_by, until: Timestamp(5_000) } })
    }

    fn add_issuer(cluster: &mut ClusterInfo, number: u32) -> bool {
        let certificate = Bytes::from(vec![u8::try_from(number).unwrap()]);
        change(cluster, TrustChange::AddIssuer { number, certificate, root: None, security: Security::Open })
    }

    #[test]
    fn a_root_is_dropped_only_once_no_node_uses_it() {
        let mut cluster = cluster();
        let add = |number: u32| {
            let [certificate, root, link] = ["issuer", "root", "link"].map(|name| Bytes::from(format!("{name}-{number}")));
            let root = Some(RootInfo { certificate: root, link: if number == 1 { Bytes::new() } else { link } });
            TrustChange::AddIssuer { number, certificate, root, security: Security::Open }
        };
        change(&mut cluster, add(1));
        report(&mut cluster, 1, 1, 1);
        report(&mut cluster, 2, 1, 1);
        assert_eq!(cluster.trust.sent_roots(), Some(Roots::new(b"root-1", b"", b"")));
        change(&mut cluster, add(3));
        assert_eq!(cluster.trust.sent_roots(), Some(Roots::new(b"root-3", b"link-3", b"root-1")));
        assert_eq!([1, 2, 3, 4].map(|issuer| cluster.trust.root_of(issuer)), [Some(1), Some(1), Some(3), Some(3)]);
        report(&mut cluster, 1, 3, 3);
        assert!(!change(&mut cluster, TrustChange::DropRoots { before: 3 }), "node 2 has a certificate of the old root");
        report(&mut cluster, 2, 3, 3);
        assert!(!change(&mut cluster, TrustChange::DropRoots { before: 2 }), "there is no such root");
        assert!(change(&mut cluster, TrustChange::DropRoots { before: 3 }));
        assert!(!change(&mut cluster, TrustChange::DropRoots { before: 3 }), "asked again");
        assert_eq!(cluster.trust.sent_roots(), Some(Roots::new(b"root-3", b"", b"")));
    }

    #[test]
    fn a_cluster_is_secure_only_if_every_node_has_a_certificate() {
        let mut cluster = cluster();
        add_issuer(&mut cluster, 1);
        report(&mut cluster, 1, 1, 1);
        assert!(!change(&mut cluster, TrustChange::SetSecurity(Security::Secure)));
        assert_eq!(cluster.uncertified().collect::<Vec<_>>(), [2]);
        report(&mut cluster, 2, 1, 1);
        assert!(change(&mut cluster, TrustChange::SetSecurity(Security::Secure)));
        assert!(!change(&mut cluster, TrustChange::SetSecurity(Security::Secure)));
        assert!(change(&mut cluster, TrustChange::SetSecurity(Security::Open)), "and back");
    }

    #[test]
    fn a_new_issuer_signs_once_all_trust_it_and_the_old_one_goes_last() {
        let mut cluster = cluster();
        add_issuer(&mut cluster, 1);
        for node in [1, 2] {
            report(&mut cluster, node, 1, 1);
        }
        assert!(add_issuer(&mut cluster, 2) && !add_issuer(&mut cluster, 2));
        report(&mut cluster, 1, 2, 1);
        assert_eq!(cluster.trust.signer(), Some(1), "node 2 does not trust the new one yet");
        report(&mut cluster, 2, 2, 1);
        assert_eq!(cluster.trust.signer(), Some(2));
        report(&mut cluster, 1, 2, 2);
        assert_eq!(cluster.trust.issuers.len(), 2, "node 2 still has a certificate of the old one");
        report(&mut cluster, 2, 2, 2);
        assert_eq!(cluster.trust.issuers.keys().collect::<Vec<_>>(), [&2]);
    }

    #[test]
    fn a_token_counts_for_its_time_and_its_nodes() {
        let mut cluster = cluster();
        let add =
            |hash: &'static [u8], expires| TrustChange::AddToken { hash: Bytes::from_static(hash), expires: Timestamp(expires), uses: 1 };
        let with = |hash: &'static [u8], node: &str| TrustChange::UseToken { hash: Bytes::from_static(hash), incarnation: node.to_owned() };
        assert!(change(&mut cluster, add(b"a", 2_000)) && change(&mut cluster, add(b"old", 1_000)));
        assert!(change(&mut cluster, with(b"a", "node-3")));
        assert!(change(&mut cluster, with(b"a", "node-3")), "it asked again");
        assert!(!change(&mut cluster, with(b"a", "node-4")), "used");
        assert!(!change(&mut cluster, with(b"old", "node-4")), "too late");
        assert!(!change(&mut cluster, with(b"other", "node-4")), "unknown");
    }
}
