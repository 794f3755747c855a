//! The service for certificates: how connections are protected, and how new nodes get in.

use std::time::Duration;

use quorus_engine::Timestamp;
use quorus_node_base::{
    connection::ConnectedPeer,
    trust::{FROM_FILES, JoinToken, Security, hash_of_secret},
};
use quorus_node_request::wire::{RequestContext, SameName, errors, errors::reason, to_proto};
use quorus_node_state::system::{ClusterInfo, RootInfo, SystemCommand, TrustChange};
use quorus_proto::v1::{self, trust_service_server::TrustService};
use rustls::pki_types::CertificateDer;
use tonic::{Code, Request, Response, Status};

use crate::{Api, Reply};

/// How long a join token is valid if the request sets no time.
const TOKEN_VALID_FOR: Duration = Duration::from_secs(3_600);
/// Longest time for which a join token can be valid.
const TOKEN_VALID_FOR_MAX: Duration = Duration::from_secs(24 * 3_600);
/// How many nodes may join with one token.
const TOKEN_USES_MAX: u32 = 99;

#[quorus_macros::service]
impl TrustService for Api {
    async fn get_trust(&self, _: Request<v1::GetTrustRequest>) -> Reply<v1::GetTrustResponse> {
        let cluster = self.context.system.cluster().ok_or_else(|| errors::no_leader(0))?;
        let nodes = cluster.nodes.keys().map(|node| {
            let certified = cluster.trust.certified.get(node);
            let issuer = certified.map_or(0, |certified| certified.signed_by);
            let until = certified.map(|certified| certified.until).filter(|until| until.0 > 0);
            v1::NodeCertificate {
                node_id: *node,
                certified: certified.is_some(),
                issuer: if issuer == FROM_FILES { 0 } else { issuer },
                root: cluster.trust.root_of(issuer).unwrap_or(0),
                valid_until: until.map(to_proto::time),
            }
        });
        Ok(Response::new(v1::GetTrustResponse {
            security: cluster.trust.security.to_proto().into(),
            root_key_hash: self.context.trust.root().map(|hash| hash.to_string()).unwrap_or_default(),
            nodes: nodes.collect(),
            issuers: cluster.trust.issuers.keys().copied().collect(),
            roots: cluster.trust.roots.iter().rev().map(|(number, root)| root_to_message(*number, root)).collect(),
        }))
    }

    async fn set_security(&self, request: Request<v1::SetSecurityRequest>) -> Reply<v1::SetSecurityResponse> {
        let request_context = RequestContext::of(&request);
        let _permit = self.context.admission.change()?;
        let security =
            Security::from_proto(request.into_inner().security()).ok_or_else(|| errors::invalid_field("security", "is required"))?;
        let cluster = self.latest().await?;
        if security > Security::Open {
            refuse_uncertified(&cluster)?;
        }
        let changed = self.change_trust(&request_context, TrustChange::SetSecurity(security)).await?;
        if !changed {
            // A node without a certificate may have joined since the check above.
            let cluster = self.latest().await?;
            if cluster.trust.security != security {
                refuse_uncertified(&cluster)?;
                return Err(errors::outcome_unknown());
            }
        }
        Ok(Response::new(v1::SetSecurityResponse { changed }))
    }

    async fn create_join_token(&self, request: Request<v1::CreateJoinTokenRequest>) -> Reply<v1::CreateJoinTokenResponse> {
        let request_context = RequestContext::of(&request);
        let _permit = self.context.admission.change()?;
        // A node with a join token receives the issuer's key. So tokens are made only for requests from this
        // machine, and for callers with a certificate of the cluster.
        let peer = request.extensions().get::<ConnectedPeer>().cloned().unwrap_or_default();
        let is_here = peer.address.is_none_or(|address| self.context.trust.is_own_address(address.ip()));
        if !is_here && peer.certificate.is_none() {
            let message = "join tokens are only made on the machine of a node, or for callers with a certificate of the cluster: run \
                           `quorus nodes token` there";
            return Err(errors::status(Code::PermissionDenied, reason::JOIN_TOKEN_REFUSED, message));
        }
        let v1::CreateJoinTokenRequest { valid_for, uses, .. } = request.into_inner();
        let valid_for = match valid_for.map(Duration::try_from) {
            None => TOKEN_VALID_FOR,
            Some(Ok(valid_for)) if !valid_for.is_zero() && valid_for <= TOKEN_VALID_FOR_MAX => valid_for,
            Some(_) => return Err(errors::invalid_field("valid_for", "must be more than 0, and at most a day")),
        };
        errors::must(uses <= TOKEN_USES_MAX, "uses", &format!("must be at most {TOKEN_USES_MAX}"))?;
        let cluster = self.latest().await?;
        let root = self.context.trust.root().filter(|_| !cluster.trust.issuers.is_empty()).ok_or_else(no_issuer)?;
        let token = JoinToken::new(root);
        let lasts = i64::try_from(valid_for.as_millis()).unwrap_or(i64::MAX);
        let expires = Timestamp(self.context.clock.now().0.saturating_add(lasts));
        let change = TrustChange::AddToken { hash: hash_of_secret(&token.secret()), expires, uses: uses.max(1) };
        self.change_trust(&request_context, change).await?;
        Ok(Response::new(v1::CreateJoinTokenResponse { token: token.text(), expires_at: Some(to_proto::time(expires)) }))
    }

    async fn rotate_issuer(&self, request: Request<v1::RotateIssuerRequest>) -> Reply<v1::RotateIssuerResponse> {
        let request_context = RequestContext::of(&request);
        let _permit = self.context.admission.change()?;
        self.rotate(&request_context, &request.into_inner()).await.map(Response::new)
    }

    async fn drop_root(&self, request: Request<v1::DropRootRequest>) -> Reply<v1::DropRootResponse> {
        let request_context = RequestContext::of(&request);
        let _permit = self.context.admission.change()?;
        let cluster = self.latest().await?;
        let newest = cluster.trust.roots.keys().last().copied().ok_or_else(no_issuer)?;
        if cluster.trust.roots.len() == 1 {
            return Ok(Response::new(v1::DropRootResponse { changed: false }));
        }
        let late = cluster.trust.certified.iter().filter(|(_, certified)| certified.signed_by < newest);
        let late: Vec<_> = late.map(|(node, _)| node.to_string()).collect();
        if !late.is_empty() {
            return Err(unfinished(&format!("these nodes still have certificates of the old root: {}", late.join(", "))));
        }
        let changed = self.change_trust(&request_context, TrustChange::DropRoots { before: newest }).await?;
        Ok(Response::new(v1::DropRootResponse { changed }))
    }
}

impl Api {
    /// What group 0 records about the cluster, read after a read barrier.
    pub(crate) async fn latest(&self) -> Result<std::sync::Arc<ClusterInfo>, Status> {
        self.context.port.read_barrier().await?;
        self.context.system.cluster().ok_or_else(|| errors::no_leader(0))
    }

    pub(crate) async fn change_trust(&self, request_context: &RequestContext, change: TrustChange) -> Result<bool, Status> {
        let answer = self.context.port.propose_for(request_context, &SystemCommand::ChangeTrust(change)).await?;
        crate::cluster::node_change::cluster_changed(&answer)
    }
}

fn root_to_message(number: u32, root: &RootInfo) -> v1::TrustedRoot {
    let certificate = CertificateDer::from(root.certificate.to_vec());
    let key_hash = quorus_tls::key_hash(&certificate).map(|hash| hash.to_string()).unwrap_or_default();
    v1::TrustedRoot { number, key_hash, certificate: quorus_tls::pem([&certificate]) }
}

pub(crate) fn unfinished(message: &str) -> Status {
    errors::status(Code::FailedPrecondition, reason::ROTATION_UNFINISHED, message)
}

fn refuse_uncertified(cluster: &ClusterInfo) -> Result<(), Status> {
    let without: Vec<_> = cluster.uncertified().map(|node| node.to_string()).collect();
    if without.is_empty() {
        return Ok(());
    }
    let message = format!("these nodes have no certificate: {}. Run `quorusd trust adopt` there", without.join(", "));
    Err(errors::status(Code::FailedPrecondition, reason::NODES_WITHOUT_CERTIFICATE, message))
}

pub(crate) fn no_issuer() -> Status {
    let message =
        "the cluster makes no certificates: it has none yet (`quorusd trust adopt` makes them, within seconds), or they come from files";
    errors::status(Code::FailedPrecondition, reason::NO_ISSUER, message)
}
