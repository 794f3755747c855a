//! Decides whether a gRPC request is allowed.
//!
//! To find the namespace of a request, the whole request is read here. Its service would read all of it anyway.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD as BASE64};
use bytes::Bytes;
use prost::Message;
use quorus_node_base::connection::ConnectedPeer;
use quorus_node_request::{
    caller::{Caller, CallerKind, Serving},
    wire::{CALLER_METADATA, MESSAGE_BYTES_MAX, errors},
};
use quorus_proto::peer;
use tonic::{
    Code, Status,
    body::Body,
    codegen::http::{HeaderMap, HeaderValue, Request},
};

use crate::{
    Access, Needs, Permission, Place, Where,
    authentication::Identity,
    decide,
    decision::{STRANGER, no_node, unauthenticated},
    methods,
    opened::{Opened, Origin, with_credential},
    target,
    target::Target,
};

/// Bytes before each message of a gRPC stream: whether it is compressed, and its length.
const FRAME_HEAD: usize = 5;
/// Only nodes may send metadata with this prefix.
const OWN_METADATA: &str = "quorus-";

/// A request that the access rules allow.
pub struct Admitted {
    /// The request, without its credential.
    pub request: Request<Body>,
    /// The caller, and the subject of the request.
    pub serving: Arc<Serving>,
    /// How the request opens a stream. `None` if it opens none.
    pub opened: Option<Opened>,
}

/// A request that the access rules refuse.
pub struct Refused {
    /// UNAUTHENTICATED or PERMISSION_DENIED, with what to do about it.
    pub status: Status,
    /// The caller, if known.
    pub caller: Option<Arc<Caller>>,
}

impl From<Status> for Refused {
    fn from(status: Status) -> Self {
        Self { status, caller: None }
    }
}

impl Access {
    /// Decides whether a request is allowed.
    ///
    /// # Errors
    /// If the request is refused. UNAVAILABLE if this node can't judge it yet.
    pub async fn admit(&self, request: Request<Body>) -> Result<Admitted, Refused> {
        // Clients and workers give up after a refusal, so a node that is still joining sends them to another node. It may
        // lack their keys, or take the cluster for secure although it is mixed by now.
        // The same holds for a request that a node forwards, of whose arrival this one has not heard yet.
        let is_outdated = self.lacks_rules() || request.extensions().get::<ConnectedPeer>().is_some_and(|peer| self.may_be_new_node(peer));
        let is_in_doubt = is_outdated && methods::needs_of(request.uri().path().trim_start_matches('/')) != Some(Needs::Node);
        self.judge(request).await.map_err(|refused| match refused.status.code() {
            Code::Unauthenticated | Code::PermissionDenied if is_in_doubt => {
                let message = "this node has not received the access rules of the cluster yet; try again, or ask another node";
                errors::retry_later(Code::Unavailable, errors::reason::NO_LEADER, message, Duration::from_millis(200)).into()
            }
            _ => refused,
        })
    }

    async fn judge(&self, mut request: Request<Body>) -> Result<Admitted, Refused> {
        let method = request.uri().path().trim_start_matches('/').to_owned();
        let needs = methods::needs_of(&method).ok_or_else(|| Status::unimplemented("there is no such method"))?;
        let peer = request.extensions().get::<ConnectedPeer>().cloned().unwrap_or_default();
        let node = self.node(&peer, &method);
        let identity = if node.is_some() {
            // A node that forwards a request names the sender in the metadata. If it names none, the node calls on its
            // own behalf.
            let caller = forwarded(request.headers()).filter(|_| needs != Needs::Node);
            // That node may not have heard of the revocation yet.
            if caller.as_ref().is_some_and(|caller| self.rules().is_revoked(&caller.credential)) {
                return Err(unauthenticated("this credential was revoked").into());
            }
            Identity { caller: caller.unwrap_or_else(|| Caller::node(peer.address)).into(), ..Identity::default() }
        } else {
            remove_own(request.headers_mut());
            let identity = match methods::works_without_majority(&method, needs) {
                true => self.authenticate(&peer, request.headers()).await,
                false => self.authenticate_lately(&peer, request.headers()).await,
            };
            match identity {
                // These methods are open to everybody. So a credential that is not accepted is no reason to refuse
                // the request: people who log in again may still send an expired token.
                Err(_) if needs == Needs::Nothing => Identity::default(),
                identity => identity?,
            }
        };
        // Services don't need the credential, and can't pass it on by mistake.
        let credential = request.headers_mut().remove("authorization");
        let Identity { caller, worker, notes, .. } = identity;
        let decided = decide_about(&caller, needs, request).await;
        let (mut request, target) = decided.map_err(|status| Refused { status, caller: Some(caller.clone()) })?;
        let shows_data = || decide(&caller, Permission::Data, Where::Namespace(&target.namespace)).is_ok();
        // The answers to starts, signals and approvals show a run, which may be that of another caller.
        let hides_data = matches!(needs, Needs::Permission(Permission::Read | Permission::Start | Permission::Approve, _)) && !shows_data();
        if node.is_none() && caller.kind != CallerKind::Stranger {
            request.headers_mut().insert(CALLER_METADATA, encode(&caller)?);
        }
        request.extensions_mut().insert(caller.clone());
        let opened = methods::is_stream(&method).then(|| {
            let origin = match node {
                None => Origin::Caller,
                Some(_) if caller.kind == CallerKind::Node => Origin::Node,
                Some(_) => Origin::Forwarded(caller.clone()),
            };
            Opened { peer, headers: with_credential(credential), method, needs, target: target.clone(), origin }
        });
        let serving = Arc::new(Serving { caller, namespace: target.namespace, hides_data, worker, notes });
        Ok(Admitted { request, serving, opened })
    }
}

/// Decides whether the caller may send this request. Returns the unchanged request, and the namespace that it is about.
async fn decide_about(caller: &Caller, needs: Needs, request: Request<Body>) -> Result<(Request<Body>, Target), Status> {
    let (permission, place) = match needs {
        Needs::Nothing => return Ok((request, Target::default())),
        Needs::Identity if caller.kind != CallerKind::Stranger => return Ok((request, Target::default())),
        Needs::Node if caller.kind == CallerKind::Node => return Ok((request, Target::default())),
        Needs::Node => return Err(no_node()),
        Needs::Permission(permission, place) if caller.kind != CallerKind::Stranger => (permission, place),
        // Callers without a credential are refused before the request is read.
        Needs::Identity | Needs::Permission(..) => return Err(unauthenticated(STRANGER)),
    };
    let (request, target) = read_target(request, place).await?;
    decide_in(caller, permission, place, &target)?;
    Ok((request, target))
}

/// Decides whether the caller has a permission in the namespace that a request is about.
pub(super) fn decide_in(caller: &Caller, permission: Permission, place: Place, target: &Target) -> Result<(), Status> {
    let place = match place {
        Place::Any => Where::Any,
        Place::FieldOrAny if target.namespace == quorus_node_request::caller::ALL_NAMESPACES => Where::Any,
        _ if target.namespace.is_empty() => Where::All,
        _ => Where::Namespace(&target.namespace),
    };
    decide(caller, permission, place)?;
    if target.ends_run { decide(caller, Permission::Repair, place) } else { Ok(()) }
}

/// Reads which namespace a request is about. Returns the unchanged request, too.
pub(super) async fn read_target(request: Request<Body>, place: Place) -> Result<(Request<Body>, Target), Status> {
    if matches!(place, Place::All | Place::Any) {
        return Ok((request, Target::default()));
    }
    let (head, body) = request.into_parts();
    let unread = |error: axum::Error| match Status::from_error(error.into()) {
        refusal if refusal.code() == Code::InvalidArgument => refusal,
        _ => Status::out_of_range(format!("the request is longer than {MESSAGE_BYTES_MAX} bytes, or broke off")),
    };
    let bytes = axum::body::to_bytes(axum::body::Body::new(body), MESSAGE_BYTES_MAX + FRAME_HEAD).await.map_err(unread)?;
    let malformed = || errors::invalid_field("request", "is not one message");
    let target = target::of(place, message(&bytes).ok_or_else(malformed)?).map_err(|_| malformed())?;
    Ok((Request::from_parts(head, Body::new(axum::body::Body::from(bytes))), target))
}

/// The only message of a request. Nodes accept no compressed ones.
fn message(bytes: &Bytes) -> Option<&[u8]> {
    let (head, message) = bytes.split_at_checked(FRAME_HEAD)?;
    let length = u32::from_be_bytes(head[1..].try_into().ok()?);
    (head[0] == 0 && usize::try_from(length) == Ok(message.len())).then_some(message)
}

/// Removes metadata that only nodes may send.
fn remove_own(headers: &mut HeaderMap) {
    let own: Vec<_> = headers.keys().filter(|name| name.as_str().starts_with(OWN_METADATA)).cloned().collect();
    for name in own {
        headers.remove(name);
    }
}

/// The sender of a request that a node forwards.
fn forwarded(headers: &HeaderMap) -> Option<Caller> {
    let text = headers.get(CALLER_METADATA)?.to_str().ok()?.trim_end_matches('=');
    let peer::Caller { kind, subject, issuer, credential, roles, address } = peer::Caller::decode(&*BASE64.decode(text).ok()?).ok()?;
    let roles = roles.into_iter().map(|(namespace, roles)| (namespace, roles.roles.into_iter().collect())).collect();
    // A newer node may send a kind that this version does not know. Such a caller counts as one without a credential,
    // who has no permissions.
    let kind = CallerKind::from_name(&kind).filter(|kind| *kind != CallerKind::Node).unwrap_or_default();
    Some(Caller { kind, subject, issuer, credential, roles, address: address.parse().ok() })
}

/// The caller as metadata of a request to another node.
fn encode(caller: &Caller) -> Result<HeaderValue, Status> {
    let roles: BTreeMap<_, _> = caller
        .roles
        .iter()
        .map(|(namespace, roles)| (namespace.clone(), peer::CallerRoles { roles: roles.iter().cloned().collect() }))
        .collect();
    let message = peer::Caller {
        kind: caller.kind.name().to_owned(),
        subject: caller.subject.clone(),
        issuer: caller.issuer.clone(),
        credential: caller.credential.clone(),
        roles,
        address: caller.address.map(|address| address.to_string()).unwrap_or_default(),
    };
    HeaderValue::from_str(&BASE64.encode(message.encode_to_vec())).map_err(|error| errors::internal(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_survives_the_way_to_another_node() {
        let caller = Caller {
            kind: CallerKind::Person,
            subject: "ada@example.org".into(),
            issuer: "corp".into(),
            credential: "ab12".into(),
            roles: [("shop".into(), ["author".into(), "managers".into()].into())].into(),
            address: "10.0.0.7:1234".parse().ok(),
        };
        let mut headers = HeaderMap::new();
        headers.insert(CALLER_METADATA, encode(&caller).unwrap());
        assert_eq!(forwarded(&headers), Some(caller.clone()));
        let node = Caller { kind: CallerKind::Node, ..caller };
        headers.insert(CALLER_METADATA, encode(&node).unwrap());
        assert_eq!(forwarded(&headers).map(|caller| caller.kind), Some(CallerKind::Stranger), "nodes don't forward themselves");
    }

    #[test]
    fn what_only_nodes_say_is_removed() {
        let mut headers = HeaderMap::new();
        for name in ["quorus-forwarded", CALLER_METADATA, "quorus-mark", "traceparent", "authorization"] {
            headers.insert(name, HeaderValue::from_static("x"));
        }
        remove_own(&mut headers);
        let mut left: Vec<_> = headers.keys().map(|name| name.as_str().to_owned()).collect();
        left.sort();
        assert_eq!(left, ["authorization", "traceparent"]);
    }

    #[tokio::test]
    async fn a_request_is_read_and_goes_on_unchanged() {
        let message = quorus_proto::v1::GetRunRequest { namespace: "shop".into(), ..Default::default() }.encode_to_vec();
        let mut bytes = vec![0, 0, 0, 0, u8::try_from(message.len()).unwrap()];
        bytes.extend(&message);
        let request = |bytes: Vec<u8>| Request::new(Body::new(axum::body::Body::from(bytes)));
        let (rest, target) = read_target(request(bytes.clone()), Place::Field).await.unwrap();
        assert_eq!(target.namespace, "shop");
        assert_eq!(axum::body::to_bytes(axum::body::Body::new(rest.into_body()), 1000).await.unwrap(), bytes);
        bytes.push(0);
        assert!(read_target(request(bytes), Place::Field).await.is_err(), "a second message could say something else");
    }
}
