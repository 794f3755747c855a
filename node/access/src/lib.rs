//! Who may do what: identifies the caller of each request, and checks the caller's permissions.
//!
//! - [`methods`](mod@methods): the table of all methods, with what each needs. [`permission`] has the roles.
//! - [`decision`]: whether a caller has a permission in a namespace, and what a refusal says.
//! - [`authentication`]: from a credential to a caller. `token.rs`, `local_admin.rs` and
//!   `node/base/src/api_key.rs` know one kind of credential each.
//! - [`admit`](mod@admit): all of this for one request.
//! - `opened.rs`: decides again about streams that are open while the rules change.
//! - `owner.rs`: checks the permissions of schedules and triggers, which act without a request.
//! - `issuer.rs`: requests to OIDC issuers, for their keys and for logins. `issuer_keys.rs` caches the keys.
//! - `definition.rs`: checks the definition of an OIDC issuer, and lists the logins of the console.
//! - `issuer_check.rs`: checks tokens without a cluster.
//! - `http_port.rs`: identifies the callers of the HTTP port.
//! - [`browser`]: recognises requests that other sites make a browser send.
//! - `rules.rs`: the access rules of group 0, in the form in which requests need them.
//!
//! Each node decides by its own replica of group 0. It asks another node only before it refuses an unknown key
//! (`catch_up.rs`). [`CheckAccess`] applies the rules to every gRPC request.

#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

mod admit;
mod authentication;
pub mod browser;
mod catch_up;
mod decision;
mod definition;
mod http_port;
mod issuer;
mod issuer_check;
mod issuer_keys;
mod layer;
mod local_admin;
mod methods;
mod opened;
mod owner;
mod permission;
mod rules;
mod signatures;
mod target;
mod token;

use std::{path::PathBuf, sync::Arc};

pub use layer::{AccessChecked, CheckAccess};
use parking_lot::Mutex;
use quorus_engine::Timestamp;
use quorus_node_base::{
    clock::Clock,
    trust::{Security, Trust},
};
use quorus_node_state::system::{AccessBook, SystemPort, SystemStore};
use quorus_raft::NodeId;

pub use self::{
    admit::{Admitted, Refused},
    authentication::credential_id,
    decision::{Where, decide},
    definition::fixed_keys,
    http_port::HttpGuard,
    issuer::{IssuerApi, IssuerProblem, Tokens},
    issuer_check::IssuerCheck,
    local_admin::{LIFE_MAX, create as create_local_admin},
    methods::{Needs, Place, is_stream, methods, needs_of},
    opened::Opened,
    permission::{Permission, ROLES},
    token::{TOKEN_BYTES_MAX, is_token_id},
};
use self::{catch_up::CatchUp, issuer_keys::IssuerKeys, rules::Rules};

/// The access rules of the cluster, as this node knows them. Cheap to clone.
#[derive(Clone)]
pub struct Access {
    inner: Arc<Inner>,
    /// The number of this node, if it was given.
    node: Option<NodeId>,
    catch_up: Option<Arc<CatchUp>>,
}

struct Inner {
    system: SystemStore,
    clock: Arc<dyn Clock>,
    data_dir: PathBuf,
    trust: Trust,
    keys: Arc<IssuerKeys>,
    /// The current rules, and the access book of group 0 from which they were compiled.
    rules: Mutex<(Arc<AccessBook>, Arc<Rules>)>,
}

impl Access {
    /// Reads the rules from group 0, and keys of local administrators from the data folder. `trust` knows the
    /// certificates of nodes.
    pub fn new(system: SystemStore, clock: Arc<dyn Clock>, data_dir: PathBuf, trust: Trust) -> Self {
        let book = system.access();
        let rules = Mutex::new((book.clone(), Arc::new(Rules::new(book))));
        Self { inner: Arc::new(Inner { system, clock, data_dir, trust, keys: Arc::default(), rules }), node: None, catch_up: None }
    }

    /// Gives the number of this node. Until group 0 lists it here, the rules count as incomplete.
    #[must_use]
    pub fn on_node(self, node: NodeId) -> Self {
        Self { node: Some(node), ..self }
    }

    /// Asks the leader of group 0 through this port before an unknown key is refused.
    #[must_use]
    pub fn catching_up(self, port: SystemPort) -> Self {
        Self { catch_up: Some(Arc::new(CatchUp::new(port))), ..self }
    }

    /// True while this node has not received the record of its own joining, and so may lack older keys and grants, too.
    fn lacks_rules(&self) -> bool {
        self.node.is_some_and(|node| self.inner.system.cluster().is_none_or(|cluster| !cluster.nodes.contains_key(&node)))
    }

    /// True if the access rules apply to everybody who calls this node: the cluster is in the mode `secure`.
    pub fn is_secure(&self) -> bool {
        // A node that joins knows the mode before it has the state of group 0.
        self.inner.system.is_secure() || self.inner.trust.security() == Security::Secure
    }

    fn rules(&self) -> Arc<Rules> {
        let book = self.inner.system.access();
        let mut made = self.inner.rules.lock();
        if !Arc::ptr_eq(&made.0, &book) {
            *made = (book.clone(), Arc::new(Rules::new(book)));
        }
        made.1.clone()
    }

    fn now(&self) -> Timestamp {
        self.inner.clock.now()
    }
}
