//! Open streams when the access rules change. The node checks them again, like a new call.
//!
//! A stream that was opened without access rules ends when the cluster becomes `secure`, even if its caller has the
//! permission: what the rules add to a stream, such as the identity of a worker, is added when it is opened. The same
//! holds for streams between nodes, which would otherwise stay unencrypted.

use std::{sync::Arc, time::Duration};

use quorus_engine::Timestamp;
use quorus_node_base::connection::ConnectedPeer;
use quorus_node_request::{
    caller::{Caller, CallerKind},
    wire::{errors, errors::reason, is_sent_on},
};
use tonic::{
    Code, Status,
    body::Body,
    codegen::http::{HeaderMap, HeaderValue, Request, header::AUTHORIZATION},
};

use crate::catch_up::STREAMS_EVERY;
use crate::{
    Access, Needs,
    admit::{decide_in, read_target},
    decision::{STRANGER, no_node, unauthenticated},
    methods,
    target::Target,
};

/// The longest time between two checks of an open stream, in milliseconds. Changes of group 0 are noticed at once;
/// files of local administrators are not.
const LOOK_EVERY_MS: u64 = 60_000;
/// The shortest time between two checks of an open stream, in milliseconds. A more frequent check would be useless,
/// because tokens are accepted for some seconds after they have expired.
const LOOK_AGAIN_MS: u64 = 500;

/// How a stream was opened: what it takes to decide about it again. It has the credential, so it can't be printed.
pub struct Opened {
    pub(super) peer: ConnectedPeer,
    /// The metadata of the request, of which only the credential is kept.
    pub(super) headers: HeaderMap,
    pub(super) method: String,
    pub(super) needs: Needs,
    pub(super) target: Target,
    pub(super) origin: Origin,
}

/// Who has opened a stream, and whether access rules applied to it then.
pub(super) enum Origin {
    /// The caller is at the other end of the connection.
    Caller,
    /// The stream was opened by the node at the other end of the connection, on its own behalf.
    Node,
    /// Another node has forwarded the request of this caller. That node decides about the roles.
    Forwarded(Arc<Caller>),
    /// There were no access rules, and the caller is at the other end of the connection.
    Unbound,
    /// There were no access rules, and the request says that another node has sent it on.
    UnboundForwarded,
}

/// Builds metadata that has only the credential of a stream.
pub(super) fn with_credential(credential: Option<HeaderValue>) -> HeaderMap {
    credential.map(|credential| (AUTHORIZATION, credential)).into_iter().collect()
}

impl Access {
    /// Records how a stream is opened while no access rules apply to it. `None` for requests without a stream.
    ///
    /// # Errors
    /// If the request can't be read.
    pub async fn note(&self, request: Request<Body>) -> Result<(Request<Body>, Option<Opened>), Status> {
        let method = request.uri().path().trim_start_matches('/').to_owned();
        let peer = request.extensions().get::<ConnectedPeer>().cloned().unwrap_or_default();
        let needs = methods::needs_of(&method).filter(|_| methods::is_stream(&method));
        let Some(needs) = needs else { return Ok((request, None)) };
        let headers = with_credential(request.headers().get(AUTHORIZATION).cloned());
        let origin = match self.node(&peer, &method) {
            Some(_) => Origin::Node,
            None if is_sent_on(request.headers()) => Origin::UnboundForwarded,
            None => Origin::Unbound,
        };
        let (request, target) = match needs {
            Needs::Permission(_, place) if !matches!(origin, Origin::Node) => read_target(request, place).await?,
            _ => (request, Target::default()),
        };
        Ok((request, Some(Opened { peer, headers, method, needs, target, origin })))
    }

    /// Waits until a call like the one that opened a stream would be refused. Returns the refusal.
    pub async fn refusal(self, opened: Opened) -> Status {
        // Subscribe before the first decision, so that no change is missed. `self` has the senders, so neither
        // channel closes.
        let (mut book, mut cluster) = (self.inner.system.watch_access(), self.inner.system.watch_cluster());
        loop {
            if !self.is_secure() {
                cluster.changed().await.ok();
                continue;
            }
            let expires = match self.decide_again(&opened).await {
                Ok(expires) => expires,
                Err(refusal) => return refusal,
            };
            let left = expires.map_or(LOOK_EVERY_MS, |expires| u64::try_from(expires.0 - self.now().0).unwrap_or(0));
            let pause = Duration::from_millis(left.clamp(LOOK_AGAIN_MS, LOOK_EVERY_MS));
            tokio::select! {
                _ = book.changed() => {}
                _ = cluster.changed() => {}
                () = tokio::time::sleep(pause) => {}
                () = self.until_rules_are_old(), if matches!(opened.origin, Origin::Caller) => {}
            }
        }
    }

    /// Returns when no majority has confirmed the rules for too long.
    async fn until_rules_are_old(&self) {
        let Some(catch_up) = &self.catch_up else { return std::future::pending().await };
        loop {
            tokio::time::sleep(STREAMS_EVERY).await;
            if catch_up.confirm().await.is_err() {
                return;
            }
        }
    }

    /// Decides about an open stream as about a new call. Returns when the credential expires.
    async fn decide_again(&self, opened: &Opened) -> Result<Option<Timestamp>, Status> {
        let is_node = || self.node(&opened.peer, &opened.method).is_some();
        match &opened.origin {
            Origin::Node | Origin::Forwarded(_) if !is_node() => return Err(no_node()),
            Origin::Node => return Ok(None),
            Origin::Forwarded(caller) if self.rules().accepts(caller) => return Ok(None),
            Origin::Forwarded(_) => return Err(unauthenticated("this credential was revoked")),
            // The node that forwarded the stream knows the caller, and opens the stream again if the caller has the
            // permission.
            Origin::UnboundForwarded => return Err(open_again()),
            Origin::Unbound if !opened.peer.encrypted => return Err(errors::tls_required()),
            // The certificate may have been listed after the stream was opened.
            Origin::Unbound if is_node() => return Ok(None),
            Origin::Caller | Origin::Unbound => {}
        }
        let identity = self.authenticate_lately(&opened.peer, &opened.headers).await?;
        match opened.needs {
            Needs::Permission(permission, place) => decide_in(&identity.caller, permission, place, &opened.target)?,
            Needs::Node => return Err(no_node()),
            Needs::Identity if identity.caller.kind == CallerKind::Stranger => return Err(unauthenticated(STRANGER)),
            Needs::Identity | Needs::Nothing => {}
        }
        if matches!(opened.origin, Origin::Unbound) { Err(open_again()) } else { Ok(identity.expires) }
    }
}

/// The error for a caller who has the permission, and a stream to which no access rules were applied.
fn open_again() -> Status {
    let message = "the cluster has become secure, and the stream was opened before: open it again";
    errors::retry_later(Code::Unavailable, reason::DRAINING, message, Duration::from_millis(50))
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use prost::Message;
    use quorus_node_base::{
        api_key,
        clock::SystemClock,
        trust::{self, Credentials, Security, Trust},
    };
    use quorus_node_state::{
        formats::Format,
        system::{ClusterInfo, SystemCommand, SystemReplica, SystemStore, TrustChange, key_entry},
    };
    use quorus_proto::{
        log::{AccessEntry, ApiKey, ChangeAccess, access_entry::Entry},
        v1::WatchRunRequest,
    };
    use quorus_raft::{
        Entry as LogEntry, StateMachine,
        disk::{Batch, Disk, Durability, MemoryDisk},
    };
    use tokio::time::Instant;

    use super::*;

    const KEY: &str = "quorus_00000000000000a1_secret";
    const WORK: &str = "quorus.v1.WorkerService/Work";
    const LINK: &str = "quorus.peer.v1.DispatchService/Link";

    /// The group 0 of an open cluster.
    struct Group {
        disk: Arc<dyn Disk>,
        replica: SystemReplica,
        access: Access,
        index: u64,
    }

    impl Group {
        fn new() -> Self {
            Self::with(Trust::default())
        }

        fn with(trust: Trust) -> Self {
            let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
            let system = SystemStore::open(disk.clone()).unwrap();
            let access = Access::new(system.clone(), Arc::new(SystemClock), "no-such-folder".into(), trust);
            let mut group = Self { disk, replica: SystemReplica::new(system), access, index: 0 };
            group.apply(&SystemCommand::RegisterCluster(ClusterInfo { format: Format::NEWEST, ..ClusterInfo::default() }));
            group
        }

        fn apply(&mut self, command: &SystemCommand) {
            self.index += 1;
            let record = command.encode(Timestamp(1000), self.access.inner.system.format());
            let mut batch = Batch::new();
            self.replica.apply(&[LogEntry { index: self.index, term: 1, record }], &mut batch).unwrap();
            self.disk.write(batch, Durability::Buffered).unwrap();
            self.replica.applied(self.index);
        }

        fn become_secure(&mut self) {
            self.apply(&SystemCommand::ChangeTrust(TrustChange::SetSecurity(Security::Secure)));
        }

        /// Gives [`KEY`] a role, or removes the key.
        fn set_key(&mut self, role: Option<&str>) {
            let key = |role: &str| ApiKey {
                hash: api_key::hash(KEY).to_vec().into(),
                owner: "program".into(),
                expires_ms: i64::MAX,
                roles: vec![role.to_owned()],
                ..ApiKey::default()
            };
            let entry = role.map(|role| AccessEntry { entry: Some(Entry::Key(key(role))) });
            self.apply(&SystemCommand::ChangeAccess(ChangeAccess { name: key_entry("00000000000000a1"), entry, principal: None }));
        }
    }

    fn request(method: &str, body: Body, encrypted: bool, key: Option<&str>) -> Request<Body> {
        let mut request = Request::new(body);
        *request.uri_mut() = format!("/{method}").parse().unwrap();
        request.extensions_mut().insert(ConnectedPeer { encrypted, ..ConnectedPeer::default() });
        if let Some(key) = key {
            request.headers_mut().insert(AUTHORIZATION, format!("Bearer {key}").parse().unwrap());
        }
        request
    }

    #[tokio::test]
    async fn a_node_that_has_just_joined_refuses_no_client_for_good() {
        let mut group = Group::new();
        group.become_secure();
        let joining = group.access.clone().on_node(4);
        for (access, key, code) in [
            (&joining, Some(KEY), tonic::Code::Unavailable),
            (&joining, None, tonic::Code::Unavailable),
            (&group.access, None, tonic::Code::Unauthenticated),
            (&group.access, Some(KEY), tonic::Code::Unauthenticated),
        ] {
            let refused = access.admit(request(WORK, Body::empty(), true, key)).await.err();
            assert_eq!(refused.map(|refused| refused.status.code()), Some(code), "{key:?}");
        }
    }

    #[tokio::test]
    async fn a_key_of_the_folder_with_credentials_is_not_refused_before_the_cluster_has_stored_it() {
        let folder = tempfile::tempdir().unwrap();
        let credentials = Credentials::in_folder(folder.path());
        credentials.create(&[], Timestamp(1000)).unwrap();
        let provided = std::fs::read_to_string(folder.path().join("worker.key")).unwrap();
        let options = trust::Options { data_dir: folder.path().join("data"), credentials: Some(credentials), ..trust::Options::default() };
        let mut group = Group::with(Trust::open(options).unwrap());
        group.become_secure();
        for (key, code) in [(provided.trim(), tonic::Code::Unavailable), (KEY, tonic::Code::Unauthenticated)] {
            let refused = group.access.admit(request(WORK, Body::empty(), true, Some(key))).await.err();
            assert_eq!(refused.map(|refused| refused.status.code()), Some(code));
        }
    }

    #[tokio::test]
    async fn a_stream_of_an_open_cluster_ends_when_that_becomes_secure() {
        for (method, role, encrypted, key, reason) in [
            (WORK, "worker", false, Some(KEY), reason::TLS_REQUIRED),
            (WORK, "worker", true, None, reason::NOT_LOGGED_IN),
            (WORK, "viewer", true, Some(KEY), reason::PERMISSION_DENIED),
            // The worker may open the stream again, and is then bound to its identity.
            (WORK, "worker", true, Some(KEY), reason::DRAINING),
            (LINK, "worker", false, None, reason::TLS_REQUIRED),
            (LINK, "worker", true, Some(KEY), reason::NOT_LOGGED_IN),
        ] {
            let mut group = Group::new();
            group.set_key(Some(role));
            let (_, opened) = group.access.note(request(method, Body::empty(), encrypted, key)).await.unwrap();
            let mut refusal = pin!(group.access.clone().refusal(opened.unwrap()));
            assert!(futures::poll!(&mut refusal).is_pending(), "nobody is refused in an open cluster");
            group.become_secure();
            assert_eq!(errors::reason_of(&refusal.await).as_deref(), Some(reason), "{method}, {role}, {encrypted}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_ends_within_a_second_after_its_caller_lost_the_role_or_the_key() {
        for (role, reason) in
            [(Some("starter"), None), (Some("worker"), Some(reason::PERMISSION_DENIED)), (None, Some(reason::NOT_LOGGED_IN))]
        {
            let mut group = Group::new();
            group.become_secure();
            group.set_key(Some("viewer"));
            let message = WatchRunRequest { namespace: "shop".into(), ..WatchRunRequest::default() }.encode_to_vec();
            let mut frame = vec![0_u8];
            frame.extend(u32::try_from(message.len()).unwrap().to_be_bytes());
            frame.extend(message);
            let body = Body::new(axum::body::Body::from(frame));
            let admitted = group.access.admit(request("quorus.v1.RunService/WatchRun", body, true, Some(KEY))).await;
            let Ok(opened) = admitted.map(|admitted| admitted.opened.unwrap()) else { panic!("a viewer may watch runs") };
            let mut refusal = pin!(group.access.clone().refusal(opened));
            assert!(futures::poll!(&mut refusal).is_pending());
            let changed = Instant::now();
            group.set_key(role);
            match reason {
                Some(reason) => {
                    assert_eq!(errors::reason_of(&refusal.await).as_deref(), Some(reason));
                    assert!(changed.elapsed() < Duration::from_secs(1), "simulated time: {:?}", changed.elapsed());
                }
                None => assert!(futures::poll!(&mut refusal).is_pending(), "the new role is enough"),
            }
        }
    }
}
