//! Options of a [`Client`](crate::Client).

use std::{fmt, sync::Arc, time::Duration};

use quorus_proto::v1::Principal;

use crate::{ApiError, Connect, CredentialSource, DEFAULT_ENDPOINT, Encryption, nodes::region_from_environment};

/// Callback that is called before a call is repeated.
pub type OnRetry = Arc<dyn Fn(&Retrying<'_>) + Send + Sync>;

/// Options of a client. Each has a default.
#[derive(Clone)]
pub struct Options {
    /// Addresses of nodes, as `https://host:port`, `http://host:port` or `host:port`. One is enough; with more, the
    /// client can fail over. Default: [`DEFAULT_ENDPOINT`].
    pub endpoints: Vec<String>,
    /// Region of the caller. With one, the client learns the nodes of the cluster from the cluster, and
    /// prefers those whose label `region` has this value. The endpoints are asked if none of those
    /// answers. Default: `QUORUS_REGION` in the environment, or none.
    pub region: Option<String>,
    /// Time limit for a call with all its tries. A watch fails after this time without any answer.
    /// Default: 30 s.
    pub timeout: Duration,
    /// Time limit for one try. After it the next node is asked. Default: 10 s.
    pub try_timeout: Duration,
    /// Namespace for requests that name none. Default: `default`.
    pub namespace: String,
    /// Principal for requests that name none. It is recorded with every change.
    pub principal: Option<Principal>,
    /// Key or token that proves who calls. Default: `QUORUS_KEY` in the environment, or the content of the file
    /// `QUORUS_KEY_FILE`; otherwise none.
    pub credential: Option<String>,
    /// Returns the credential for each request, in place of `credential`. For tokens that are renewed while the
    /// client is in use.
    pub credential_source: Option<CredentialSource>,
    /// W3C trace context that is sent with every call.
    pub traceparent: Option<String>,
    /// Encrypts inputs and signals, and decrypts the values of runs. Default: neither.
    pub encryption: Option<Encryption>,
    /// Called before a call is repeated, for example to tell a waiting person the reason.
    pub on_retry: Option<OnRetry>,
    /// Opens the connections. Default: TCP, encrypted as the environment says ([`crate::Tls`]) if an endpoint begins
    /// with `https://`.
    pub connector: Option<Arc<dyn Connect>>,
}

/// Describes a call that is about to be repeated.
#[derive(Debug)]
pub struct Retrying<'a> {
    /// Address of the node that failed.
    pub endpoint: &'a str,
    /// The error of the failed try.
    pub error: &'a ApiError,
    /// Time since the first try.
    pub elapsed: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            endpoints: vec![DEFAULT_ENDPOINT.to_owned()],
            region: region_from_environment(),
            timeout: Duration::from_secs(30),
            try_timeout: Duration::from_secs(10),
            namespace: "default".to_owned(),
            principal: None,
            credential: None,
            credential_source: None,
            traceparent: None,
            encryption: None,
            on_retry: None,
            connector: None,
        }
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("endpoints", &self.endpoints)
            .field("region", &self.region)
            .field("timeout", &self.timeout)
            .field("try_timeout", &self.try_timeout)
            .field("namespace", &self.namespace)
            .field("principal", &self.principal)
            .field("traceparent", &self.traceparent)
            .field("encryption", &self.encryption)
            .finish_non_exhaustive()
    }
}
