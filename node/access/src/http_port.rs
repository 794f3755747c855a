//! Authentication and authorization at the HTTP port. The same credentials are accepted as for gRPC: a key or token
//! as `Authorization: Bearer`, or a certificate.
//!
//! A route calls [`Access::http_caller`] to identify the caller, and [`decide`] to check the caller's permissions.
//! [`HttpGuard`] does that for metrics and other details of the node.

use std::sync::{Arc, OnceLock};

use futures::future::{BoxFuture, FutureExt as _};
use quorus_node_base::{
    connection::ConnectedPeer,
    observe::{Guard, Shown},
    trust::{Security, Trust},
};
use quorus_node_request::{
    audit::{AuditLog, Line, Verdict},
    caller::{Caller, CallerKind},
    wire::{errors, errors::reason},
};
use tonic::{
    Code, Status,
    codegen::http::{Extensions, HeaderMap, request::Parts},
};

use crate::{
    Access, Permission, Where, decide,
    decision::{STRANGER, unauthenticated},
};

impl Access {
    /// Identifies the caller of a request to the HTTP port, with their roles. `None` if the cluster is not in the mode
    /// `secure`: then everybody may do everything.
    ///
    /// `extensions` are those of the request. They contain the [`ConnectedPeer`], which [`quorus_node_base::observe::Http`] adds.
    /// `headers` must have the credential as `authorization`; they can be those of the request.
    ///
    /// # Errors
    /// UNAUTHENTICATED if there is a credential that is not accepted, and TLS_REQUIRED if the connection is not
    /// encrypted. A request without a credential is no error: its caller has no roles.
    pub async fn http_caller(&self, extensions: &Extensions, headers: &HeaderMap) -> Result<Option<Arc<Caller>>, Status> {
        self.caller_by(extensions, headers, true).await
    }

    async fn caller_by(
        &self,
        extensions: &Extensions,
        headers: &HeaderMap,
        needs_recent_rules: bool,
    ) -> Result<Option<Arc<Caller>>, Status> {
        if !self.is_secure() {
            return Ok(None);
        }
        let peer = extensions.get::<ConnectedPeer>().cloned().unwrap_or_default();
        if !peer.encrypted {
            return Err(errors::tls_required());
        }
        if self.node(&peer, "").is_some() {
            return Ok(Some(Arc::new(Caller::node(peer.address))));
        }
        let identity =
            if needs_recent_rules { self.authenticate_lately(&peer, headers).await } else { self.authenticate(&peer, headers).await };
        Ok(Some(identity?.caller))
    }
}

/// Decides who may see metrics and other details at the HTTP port of a node. The guard exists from the start of the
/// process. In a secure cluster, it refuses every request until the node knows the access rules. Cheap to clone.
#[derive(Clone, Default)]
pub struct HttpGuard {
    trust: Trust,
    /// True if everybody may see the metrics.
    shows_metrics: bool,
    rules: Arc<OnceLock<(Access, AuditLog)>>,
}

impl HttpGuard {
    /// Creates the guard of a node with these certificates. With `shows_metrics`, everybody may see its metrics.
    pub fn new(trust: Trust, shows_metrics: bool) -> Self {
        Self { trust, shows_metrics, rules: Arc::default() }
    }

    /// Begins to decide by the access rules. Refusals are written into the audit log.
    pub fn open(&self, access: Access, audit: AuditLog) {
        // If the rules are already set, they stay. They are the same, because a process has one node.
        drop(self.rules.set((access, audit)));
    }

    async fn admit(&self, shown: Shown, request: &Parts) -> Result<(), Status> {
        let peer = request.extensions.get::<ConnectedPeer>().cloned().unwrap_or_default();
        let is_for_all = match shown {
            Shown::Metrics => self.shows_metrics,
            // Requests from the machine itself are allowed, so that an administrator can find out why the node does
            // not start.
            Shown::Details => peer.address.is_some_and(|address| self.trust.is_own_address(address.ip())),
            Shown::Version => false,
        };
        if is_for_all || self.trust.security() < Security::Secure {
            return Ok(());
        }
        let starting =
            || errors::status(Code::Unavailable, reason::NO_LEADER, "the node is starting, and does not know the access rules yet");
        let (access, audit) = self.rules.get().ok_or_else(starting)?;
        // Metrics and the details of probes are needed most while there is no majority.
        let (caller, decided) = match access.caller_by(&request.extensions, &request.headers, false).await {
            Ok(None) => return Ok(()),
            Ok(Some(caller)) => {
                let decided = may_see(&caller, shown);
                (caller, decided)
            }
            Err(refusal) => (Arc::default(), Err(refusal)),
        };
        // A refused probe gets an answer without details, so there is no refusal to record.
        if decided.is_err() && shown != Shown::Details {
            audit.append(Line {
                subject: caller.subject.clone(),
                issuer: caller.issuer.clone(),
                credential: caller.credential.clone(),
                address: peer.address.map(|address| address.to_string()).unwrap_or_default(),
                method: format!("{} {}", request.method, request.uri.path()),
                verdict: Verdict::Denied,
                error: decided.as_ref().err().and_then(errors::reason_of).unwrap_or_default(),
                ..Line::default()
            });
        }
        decided
    }
}

impl Guard for HttpGuard {
    fn admits<'a>(&'a self, shown: Shown, request: &'a Parts) -> BoxFuture<'a, Result<(), Status>> {
        self.admit(shown, request).boxed()
    }
}

fn may_see(caller: &Caller, shown: Shown) -> Result<(), Status> {
    match shown {
        Shown::Version if caller.kind == CallerKind::Stranger => Err(unauthenticated(STRANGER)),
        Shown::Version => Ok(()),
        Shown::Metrics | Shown::Details => decide(caller, Permission::ClusterRead, Where::All),
    }
}

#[cfg(test)]
mod tests {
    use quorus_engine::Timestamp;
    use quorus_node_base::trust::Options;
    use quorus_node_state::system::SystemStore;
    use tonic::codegen::http::Request;

    use super::*;

    fn request(address: &str, encrypted: bool) -> Parts {
        let mut request = Request::new(());
        request.extensions_mut().insert(ConnectedPeer { address: address.parse().ok(), encrypted, ..ConnectedPeer::default() });
        request.into_parts().0
    }

    #[tokio::test]
    async fn strangers_see_nothing_of_a_secure_node() {
        let folder = tempfile::tempdir().unwrap();
        let trust = Trust::open(Options { data_dir: folder.path().to_owned(), ..Options::default() }).unwrap();
        let guards = [false, true].map(|shows_metrics| HttpGuard::new(trust.clone(), shows_metrics));
        let [guard, open_guard] = &guards;
        let (stranger, here) = (request("10.0.0.9:1", true), request("127.0.0.1:1", false));
        let all = [Shown::Metrics, Shown::Version, Shown::Details];
        for shown in all {
            assert!(guard.admits(shown, &stranger).await.is_ok(), "an open cluster shows everything");
        }

        trust.found(Security::Secure, Timestamp(1_800_000_000_000)).unwrap();
        let codes = async |request: &Parts| {
            let mut codes = Vec::new();
            for shown in all {
                codes.push(guard.admits(shown, request).await.err().map(|refusal| refusal.code()));
            }
            codes
        };
        assert_eq!(codes(&stranger).await, [Some(Code::Unavailable); 3], "the rules are not known yet");
        let system = SystemStore::open(Arc::new(quorus_raft::disk::MemoryDisk::new())).unwrap();
        let access = Access::new(system, Arc::new(quorus_node_base::clock::SystemClock), folder.path().to_owned(), trust.clone());
        guards.iter().for_each(|guard| guard.open(access.clone(), AuditLog::none()));
        assert_eq!(codes(&stranger).await, [Some(Code::Unauthenticated); 3]);
        let unencrypted = [Some(Code::FailedPrecondition), Some(Code::FailedPrecondition), None];
        assert_eq!(codes(&here).await, unencrypted, "the details help to start the node");
        assert!(open_guard.admits(Shown::Metrics, &stranger).await.is_ok());
        assert!(open_guard.admits(Shown::Version, &stranger).await.is_err());
    }
}
