//! Replaces the issuer of the nodes' certificates, and the root above it.
//!
//! A request can be repeated while it is unknown whether the earlier one succeeded: this node keeps the keys and
//! certificates that it has made until group 0 has recorded them.

use quorus_node_base::{
    trust,
    trust::{NextRoot, Security},
};
use quorus_node_request::wire::{RequestContext, errors, errors::reason};
use quorus_node_state::system::{ClusterInfo, RootInfo, TrustChange};
use quorus_proto::v1;
use quorus_raft::NodeId;
use rustls::pki_types::CertificateDer;
use tonic::{Code, Status};

use super::trust_service::{no_issuer, unfinished};
use crate::Api;

impl Api {
    pub(crate) async fn rotate(
        &self,
        request_context: &RequestContext,
        request: &v1::RotateIssuerRequest,
    ) -> Result<v1::RotateIssuerResponse, Status> {
        let cluster = self.latest().await?;
        let newest = cluster.trust.issuers.keys().last().copied().ok_or_else(no_issuer)?;
        if request.lost_key {
            return self.replace_lost_root(request_context, request, &cluster, newest).await;
        }
        let begun = if request.root { cluster.trust.roots.keys().nth(1).copied() } else { Some(newest) };
        if self.is_replaced(&cluster, newest) {
            return match begun {
                Some(issuer) => Ok(v1::RotateIssuerResponse { issuer, ..Default::default() }),
                None => Err(unfinished("an intermediate CA is being replaced, and the root can only be replaced after that")),
            };
        }
        if request.root
            && let Some(issuer) = begun
        {
            return Ok(v1::RotateIssuerResponse { issuer, ..Default::default() });
        }
        let (now, trust) = (self.context.clock.now(), &self.context.trust);
        let refused = |error| refusal(self.context.node_id, error);
        let (number, certificate, root) = if request.root {
            let NextRoot { number, root, link, issuer } = trust.next_root(newest, now).map_err(refused)?;
            (number, issuer, Some(RootInfo { certificate: root.into(), link: link.into() }))
        } else {
            let (number, issuer) = trust.next_issuer(newest, now).map_err(refused)?;
            (number, issuer, None)
        };
        let change = TrustChange::AddIssuer { number, certificate: certificate.into(), root, security: Security::Open };
        let issuer = if self.change_trust(request_context, change).await? {
            number
        } else {
            // An earlier try has recorded this certificate issuer, or another issuer was recorded first.
            self.latest().await?.trust.issuers.keys().last().copied().unwrap_or(number)
        };
        Ok(v1::RotateIssuerResponse { issuer, ..Default::default() })
    }

    /// Makes a root certificate without a signature of the current root, whose key is lost. The nodes use it after a
    /// second request, which confirms that all clients trust it.
    async fn replace_lost_root(
        &self,
        request_context: &RequestContext,
        request: &v1::RotateIssuerRequest,
        cluster: &ClusterInfo,
        newest: u32,
    ) -> Result<v1::RotateIssuerResponse, Status> {
        let answer = |issuer, root: &[u8], node_id| {
            let root_certificate = quorus_tls::pem([&CertificateDer::from(root.to_vec())]);
            v1::RotateIssuerResponse { issuer, root_certificate, node_id }
        };
        let roots = &cluster.trust.roots;
        if let Some((number, root)) = roots.last_key_value().filter(|(_, root)| roots.len() > 1 && root.link.is_empty()) {
            return Ok(answer(*number, &root.certificate, 0));
        }
        let (now, trust) = (self.context.clock.now(), &self.context.trust);
        let refused = |error| refusal(self.context.node_id, error);
        if trust.has_root_key() {
            let message = "the key of the root is not lost, because this node has it: leave lost_key (--lost-key) out";
            return Err(errors::invalid_field("lost_key", message));
        }
        if self.is_replaced(cluster, newest) {
            return Err(unfinished("an intermediate CA is being replaced, and the root can only be replaced after that"));
        }
        let made = if request.confirmed {
            let missing = || {
                let message = "this node has created no new root: first repeat the request without `confirmed` (--yes), or send it to the node that has";
                errors::status(Code::FailedPrecondition, reason::NO_ROOT_KEY, message)
            };
            trust.made_root(newest, false, now).map_err(refused)?.ok_or_else(missing)?
        } else {
            trust.root_after_lost(newest, now).map_err(refused)?
        };
        let NextRoot { number, root, link, issuer } = made;
        let told = answer(number, &root, self.context.node_id);
        if request.confirmed {
            let root = Some(RootInfo { certificate: root.into(), link: link.into() });
            let change = TrustChange::AddIssuer { number, certificate: issuer.into(), root, security: Security::Open };
            self.change_trust(request_context, change).await?;
        }
        Ok(told)
    }

    /// True while the nodes change to the newest certificate issuer. That can't end if the only node with the issuer's
    /// key was lost. Then this is false, so that another issuer can be made.
    fn is_replaced(&self, cluster: &ClusterInfo, newest: u32) -> bool {
        let is_held = self.context.trust.holds(newest) || cluster.trust.certified.values().any(|node| node.newest_issuer >= newest);
        cluster.trust.issuers.len() > 1 && is_held
    }
}

/// `node` is the number of this node. The caller may have several endpoints, and not know which of them answered.
fn refusal(node: NodeId, error: trust::Error) -> Status {
    match error {
        trust::Error::NoRootKey(path) => {
            let message = format!(
                "the key of the root is not on node {node}, which answered: call the node that has it, with --endpoints, or copy it to \
                 {} on node {node} for the time of the change",
                path.display()
            );
            errors::status(Code::FailedPrecondition, reason::NO_ROOT_KEY, message)
        }
        trust::Error::NoIssuer => no_issuer(),
        error => errors::internal(&error),
    }
}
