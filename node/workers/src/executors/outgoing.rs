//! HTTP calls for workflows.
//!
//! Invariants:
//! - A connection is only made to an allowed address, whatever the URL, the name service or a
//!   redirect says.
//! - An answer is read and unpacked only up to a limit.
//! - An error says whether the server may have received the request.

use std::{error::Error as StdError, io::ErrorKind, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use quorus_node_base::{
    causes::with_causes,
    net::{
        addresses::{AllowedAddresses, Refusal},
        compression::{self, NotUnpacked},
        http_client, http_url,
    },
};
use reqwest::{
    Client, ClientBuilder, Method, Request, Response, Url,
    dns::{Addrs, Name, Resolve, Resolving},
    header::{ACCEPT_ENCODING, CONTENT_ENCODING, HeaderMap, HeaderName, HeaderValue, LOCATION},
    redirect::Policy,
};
use tokio::time::Instant;
use tonic::codegen::http;

use super::{Outside, attempt::Fault, redirect};

/// Time limit for opening a connection.
const CONNECT_WITHIN: Duration = Duration::from_secs(10);
/// How many redirects one call follows.
const REDIRECTS_MAX: usize = 5;
/// How many idle connections are kept open for each host. Calls end and begin in waves, and each call beyond this number would
/// need a new connection.
const IDLE_MAX: usize = 512;
/// For how long an idle connection is kept open.
const IDLE_FOR: Duration = Duration::from_secs(30);
/// By how many bytes a compressed body may be longer than its content.
const PACKING_MAX: usize = 1024;

/// HTTP client for built-in steps. Cheap to clone.
#[derive(Clone)]
pub(super) struct Outgoing {
    public: GuardedClient,
    /// Also calls the private addresses that the node's settings allow.
    private: GuardedClient,
    /// Answers all requests in a simulation.
    pub(super) outside: Option<Arc<dyn Outside>>,
}

/// HTTP client that connects only to allowed addresses.
#[derive(Clone)]
struct GuardedClient {
    allowed_addresses: AllowedAddresses,
    client: Result<Client, Arc<str>>,
}

/// An HTTP call.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) method: Method,
    pub(super) url: Url,
    pub(super) headers: HeaderMap,
    pub(super) body: Option<Bytes>,
    pub(super) timeout: Option<Duration>,
    /// Longest body of an answer, in bytes. A longer one is an error.
    pub(super) body_max: usize,
    /// True if the step allows private addresses. The node's settings must allow them, too.
    pub(super) private: bool,
    /// True if the request contains secrets.
    pub(super) confidential: bool,
    /// False if a redirect is the answer. Otherwise, see [`redirect`].
    pub(super) follows_redirects: bool,
    /// True if the call posts an event. Then only the status of the answer counts.
    pub(super) is_event: bool,
}

/// The answer to a call, with any status.
#[derive(Clone, Debug)]
pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) headers: HeaderMap,
    /// The unpacked body.
    pub(super) body: Result<Bytes, NotUnpacked>,
    /// True after a 303 redirect: the request was carried out, and this is the answer to the GET
    /// that asked for its result.
    pub(super) of_result: bool,
}

impl Answer {
    /// True if the answer is a redirect that was not followed.
    pub(super) fn leads_elsewhere(&self) -> bool {
        (300..400).contains(&self.status) && self.headers.contains_key(LOCATION)
    }
}

/// Why a call has no answer.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    /// The address is not allowed.
    #[error("{why}")]
    AddressRefused {
        why: String,
        /// True after a 303 redirect: the request was carried out, and only its result has this
        /// address.
        of_result: bool,
    },
    /// The connection could not be opened.
    #[error("no connection to {host}: {why}")]
    NotConnected { host: String, why: String },
    /// The answer did not come in time.
    #[error("{host} did not answer in time")]
    TimedOut { host: String },
    /// The connection broke before the answer was complete.
    #[error("the connection to {host} broke: {why}")]
    Broken { host: String, why: String },
    /// The answer is longer than [`Call::body_max`].
    #[error("the body of the answer has more than {max} bytes")]
    TooLarge { max: usize },
    /// The HTTP client of this node could not be created, or the request could not be built.
    #[error("the node can't make calls: {0}")]
    Unable(Arc<str>),
}

impl CallError {
    /// The failure of an attempt whose call had this error.
    pub(super) fn fault(&self) -> Fault {
        let message = self.to_string();
        match self {
            Self::AddressRefused { of_result: true, .. } => Fault::new("QuorusAddressRefused", message).non_retryable(),
            Self::AddressRefused { of_result: false, .. } => Fault::new("QuorusAddressRefused", message).non_retryable().nothing_done(),
            Self::NotConnected { .. } => Fault::new("QuorusHttpConnection", message).nothing_done(),
            Self::Unable(_) => Fault::new("QuorusHttpUnable", message).nothing_done(),
            Self::TimedOut { .. } => Fault::new("QuorusHttpTimeout", message),
            Self::Broken { .. } => Fault::new("QuorusHttpConnection", message),
            Self::TooLarge { .. } => Fault::new("QuorusOutputTooLarge", message).non_retryable(),
        }
    }
}

/// The error for an address that is not allowed. It travels inside of errors of the HTTP library.
#[derive(Debug, thiserror::Error)]
#[error("{place} {why}")]
struct AddressRefused {
    place: String,
    why: Refusal,
}

impl Outgoing {
    /// Creates the client for steps. It calls public addresses, and for steps that allow it also
    /// the private ones in `allowed_addresses`.
    pub(super) fn new(allowed_addresses: AllowedAddresses) -> Self {
        // Without proxies: a proxy would resolve names by itself, and could connect to any address.
        let client = |allowed_addresses| GuardedClient::new(allowed_addresses, http_client::builder().no_proxy());
        Self { public: client(allowed_addresses.only_public()), private: client(allowed_addresses), outside: None }
    }

    /// Creates the client for addresses that the node's operator configures. It uses the proxies
    /// that the environment names.
    pub(super) fn of_operator() -> Self {
        let client = GuardedClient::new(AllowedAddresses::everywhere(), http_client::builder());
        Self { public: client.clone(), private: client, outside: None }
    }

    /// With `outside`, requests go there and not to the network.
    pub(super) fn answered_by(self, outside: Option<Arc<dyn Outside>>) -> Self {
        Self { outside, ..self }
    }

    /// Makes a call, and follows its redirects.
    pub(super) async fn send(&self, call: Call) -> Result<Answer, CallError> {
        let client = if call.private { &self.private } else { &self.public };
        client.send(call, self.outside.as_deref()).await
    }
}

impl GuardedClient {
    fn new(allowed_addresses: AllowedAddresses, builder: ClientBuilder) -> Self {
        let client = builder
            .user_agent(concat!("quorus/", env!("CARGO_PKG_VERSION")))
            .dns_resolver(Arc::new(GuardedResolver { allowed_addresses: allowed_addresses.clone() }))
            // The library must not follow redirects. [`GuardedClient::send`] checks each one, and
            // sends it as a new request.
            .redirect(Policy::none())
            // The library would unpack only one spelling of gzip, and report a damaged body as a broken connection.
            .no_gzip()
            .default_headers(HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static("gzip"))]))
            .connect_timeout(CONNECT_WITHIN)
            .pool_max_idle_per_host(IDLE_MAX)
            .pool_idle_timeout(IDLE_FOR)
            .build()
            .map_err(|error| Arc::from(with_causes(&error)));
        Self { allowed_addresses, client }
    }

    async fn send(&self, call: Call, outside: Option<&dyn Outside>) -> Result<Answer, CallError> {
        let client = self.client.as_ref().map_err(|why| CallError::Unable(why.clone()))?;
        let deadline = call.timeout.map(|timeout| Instant::now() + timeout);
        let mut history = RedirectHistory::default();
        let mut request = client.request(call.method, call.url).headers(call.headers);
        if let Some(body) = call.body {
            request = request.body(body);
        }
        let mut request = request.build().map_err(|error| CallError::Unable(with_causes(&error.without_url()).into()))?;
        loop {
            let host = host(request.url());
            check(&self.allowed_addresses, request.url()).map_err(|refused| history.address_refused(&refused))?;
            *request.timeout_mut() = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            let sent = if call.follows_redirects { request.try_clone() } else { None };
            let response = match outside {
                None => client.execute(request).await.map_err(|error| history.explain(error, &host))?,
                Some(outside) => Box::pin(exchange(outside, request, history)).await?,
            };
            let status = response.status().as_u16();
            let next = sent.and_then(|sent| {
                let is_done = status == 303 && !sent.method().is_safe();
                Some((redirect::next(sent, status, response.headers(), call.confidential)?, is_done))
            });
            let Some((next, is_done)) = next else {
                let headers = response.headers().clone();
                let body = match read(response, call.body_max).await {
                    Ok(body) => body,
                    Err(_) if call.is_event => Ok(Bytes::new()),
                    Err(Unread::TooLarge) => return Err(CallError::TooLarge { max: call.body_max }),
                    Err(Unread::Broken(error)) => return Err(history.explain(error, &host)),
                };
                return Ok(Answer { status, headers, body, of_result: history.of_result });
            };
            if history.redirects == REDIRECTS_MAX {
                return Err(CallError::Broken { host, why: format!("more than {REDIRECTS_MAX} redirects") });
            }
            history = RedirectHistory { redirects: history.redirects + 1, of_result: history.of_result || is_done };
            request = next;
        }
    }
}

/// Sends a request to the services of a simulation.
async fn exchange(outside: &dyn Outside, request: Request, history: RedirectHistory) -> Result<Response, CallError> {
    let (host, within) = (host(request.url()), request.timeout().copied().unwrap_or(Duration::MAX));
    let request = http::Request::<reqwest::Body>::try_from(request).map_err(|error| history.explain(error, &host))?;
    let request = request.map(|body| Bytes::copy_from_slice(body.as_bytes().unwrap_or_default()));
    match tokio::time::timeout(within, outside.exchange(request)).await {
        Ok(Ok(response)) => Ok(response.into()),
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused && history.redirects == 0 => {
            Err(CallError::NotConnected { host, why: error.to_string() })
        }
        Ok(Err(error)) => Err(CallError::Broken { host, why: error.to_string() }),
        Err(_) => Err(CallError::TimedOut { host }),
    }
}

/// Why the body of an answer could not be read.
enum Unread {
    TooLarge,
    Broken(reqwest::Error),
}

/// Reads a body of at most `max` bytes. One that can't be unpacked is still an answer, with a status that counts.
async fn read(mut response: Response, max: usize) -> Result<Result<Bytes, NotUnpacked>, Unread> {
    let packed_max = if response.headers().contains_key(CONTENT_ENCODING) { max + PACKING_MAX } else { max };
    let mut body = BytesMut::new();
    while let Some(chunk) = response.chunk().await.map_err(Unread::Broken)? {
        if body.len() + chunk.len() > packed_max {
            return Err(Unread::TooLarge);
        }
        body.extend_from_slice(&chunk);
    }
    match compression::unpack(response.headers(), body.freeze(), max) {
        Err(NotUnpacked::TooLarge(_)) => Err(Unread::TooLarge),
        unpacked => Ok(unpacked),
    }
}

/// The state of a call after earlier requests, such as redirects.
#[derive(Clone, Copy, Debug, Default)]
struct RedirectHistory {
    redirects: usize,
    /// True after a 303 redirect: the request was carried out, and the later requests only read its
    /// result.
    of_result: bool,
}

impl RedirectHistory {
    fn address_refused(self, refused: &AddressRefused) -> CallError {
        let why = if self.redirects == 0 { refused.to_string() } else { format!("the answer leads elsewhere: {refused}") };
        CallError::AddressRefused { why, of_result: self.of_result }
    }

    fn explain(self, error: reqwest::Error, host: &str) -> CallError {
        // Remove the URL from the error, because it may contain a secret.
        let error = error.without_url();
        let mut source = error.source();
        while let Some(inner) = source {
            if let Some(refused) = inner.downcast_ref::<AddressRefused>() {
                return self.address_refused(refused);
            }
            source = inner.source();
        }
        let (host, why) = (host.to_owned(), error.source().map_or_else(|| error.to_string(), with_causes));
        // Only without a redirect is it certain that no server has seen the request.
        if error.is_connect() && self.redirects == 0 {
            CallError::NotConnected { host, why }
        } else if error.is_timeout() {
            CallError::TimedOut { host }
        } else {
            CallError::Broken { host, why }
        }
    }
}

/// Parses a URL from a workflow.
pub(super) fn url(text: &str) -> Result<Url, Fault> {
    http_url::parse(text).map_err(|why| Fault::invalid(format!("`url` {why}")))
}

/// Parses a header from a workflow.
pub(super) fn header(name: &str, value: &str, confidential: bool) -> Result<(HeaderName, HeaderValue), Fault> {
    let name = HeaderName::from_bytes(name.as_bytes()).map_err(|_| Fault::invalid(format!("{name:?} is not a valid name of a header")))?;
    let why = if value.contains(char::is_control) {
        "has a line break or another control character; `trim()` removes the line break after the output of a command"
    } else {
        "has a character that is not ASCII; encode the value as the service expects, for example in base64"
    };
    let mut value = HeaderValue::from_str(value).map_err(|_| Fault::invalid(format!("the value of the header `{name}` {why}")))?;
    value.set_sensitive(confidential);
    Ok((name, value))
}

/// Checks the host of a URL. The addresses of a name are checked when it is resolved.
fn check(allowed_addresses: &AllowedAddresses, url: &Url) -> Result<(), AddressRefused> {
    allowed_addresses.check_host(url).map_err(|why| AddressRefused { place: http_url::host(url), why })?;
    match http_url::address(url) {
        Some(address) => allowed_addresses.check(address).map_err(|why| AddressRefused { place: address.to_string(), why }),
        None => Ok(()),
    }
}

struct GuardedResolver {
    allowed_addresses: AllowedAddresses,
}

impl Resolve for GuardedResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let allowed_addresses = self.allowed_addresses.clone();
        Box::pin(async move {
            let found: Vec<_> = tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            let allowed: Vec<_> = found.iter().copied().filter(|address| allowed_addresses.check(address.ip()).is_ok()).collect();
            if allowed.is_empty()
                && let Some((ip, why)) = found.iter().find_map(|refused| Some((refused.ip(), allowed_addresses.check(refused.ip()).err()?)))
            {
                let refused = AddressRefused { place: format!("{} ({ip})", name.as_str()), why };
                return Err(Box::new(refused) as Box<dyn StdError + Send + Sync>);
            }
            Ok(Box::new(allowed.into_iter()) as Addrs)
        })
    }
}

/// The host of an address, with its port unless that is the default.
pub(super) fn host(url: &Url) -> String {
    let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
    format!("{}{port}", url.host_str().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use reqwest::header::AUTHORIZATION;

    use super::*;
    use crate::executors::testing::{Stub, deaf, get};

    fn loopback() -> Outgoing {
        Outgoing::new(AllowedAddresses::new(vec!["127.0.0.0/8".parse().unwrap()]))
    }

    fn post(url: &str) -> Call {
        let headers = HeaderMap::from_iter([(AUTHORIZATION, HeaderValue::from_static("Bearer x"))]);
        Call { method: Method::POST, headers, body: Some("payload".into()), ..get(url) }
    }

    #[tokio::test]
    async fn addresses_out_of_reach_are_refused_in_urls_names_and_redirects() {
        let stub = Stub::start().await;
        let nowhere = Outgoing::new(AllowedAddresses::default());
        for url in
            [format!("http://127.0.0.1:{}/", stub.port), format!("http://localhost:{}/", stub.port), format!("http://[::1]:{}/", stub.port)]
        {
            let error = nowhere.send(get(&url)).await.unwrap_err();
            assert!(matches!(error, CallError::AddressRefused { .. }), "{url}: {error:?}");
            assert!(error.fault().failure().nothing_done);
        }
        // The node's settings allow the address, but the step does not allow private addresses.
        let error = loopback().send(Call { private: false, ..get(&stub.base()) }).await;
        assert!(matches!(error, Err(CallError::AddressRefused { .. })));
        assert_eq!(stub.requests().len(), 0, "no server was called");
        // One loopback address is allowed. A redirect to another one is refused.
        let some = Outgoing::new(AllowedAddresses::new(vec!["127.0.0.1/32".parse().unwrap()]));
        let held = std::net::TcpListener::bind("127.0.0.2:0").unwrap();
        let other = held.local_addr().unwrap();
        let away = |status: u16| format!("{}/redirect?status={status}&to=http://{other}/ok", stub.base());
        let refused = some.send(get(&away(302))).await.unwrap_err();
        assert!(refused.to_string().starts_with("the answer leads elsewhere: 127.0.0.2 is not a public address"), "{refused}");
        assert!(refused.fault().failure().nothing_done, "a GET changes nothing");
        for (status, nothing_done) in [(303, false), (307, true)] {
            let refused = some.send(post(&away(status))).await.unwrap_err();
            assert!(matches!(refused, CallError::AddressRefused { .. }), "{refused:?}");
            assert_eq!(refused.fault().failure().nothing_done, nothing_done, "303 says that the POST was carried out");
        }
        let here = format!("{}/redirect?to={}/ok", stub.base(), stub.base());
        assert_eq!(some.send(get(&here)).await.unwrap().status, 200);
    }

    #[tokio::test]
    async fn a_post_is_repeated_only_where_the_status_says_so() {
        let stub = Stub::start().await;
        let sent = |status: u16| {
            let (stub, before) = (&stub, stub.requests().len());
            async move {
                let answer = loopback().send(post(&format!("{}/redirect?status={status}&to=/echo", stub.base()))).await.unwrap();
                let followed: Vec<_> = stub.requests()[before + 1..].iter().map(|seen| (seen.method.clone(), seen.body.clone())).collect();
                (answer.status, followed)
            }
        };
        for status in [301, 302] {
            assert_eq!(sent(status).await, (status, vec![]), "the answer is the outcome");
        }
        assert_eq!(sent(303).await, (200, vec![("GET".to_owned(), Bytes::new())]));
        for status in [307, 308] {
            assert_eq!(sent(status).await, (200, vec![("POST".to_owned(), "payload".into())]));
        }
        let event = |path: &str| Call { follows_redirects: false, is_event: true, body_max: 3, ..post(&format!("{}{path}", stub.base())) };
        assert_eq!(loopback().send(event("/redirect?status=307&to=/echo")).await.unwrap().status, 307);
        assert_eq!(loopback().send(event("/echo")).await.unwrap().status, 200, "the length of the answer does not matter for an event");
    }

    #[tokio::test]
    async fn endless_redirects_end_and_secrets_stay_at_their_host() {
        let (stub, other) = (Stub::start().await, Stub::start().await);
        let outgoing = loopback();
        let round = format!("{}/redirect?to={}/loop", stub.base(), stub.base());
        let endless = outgoing.send(get(&round)).await.unwrap_err();
        assert!(endless.to_string().contains("more than 5 redirects"), "{endless}");
        assert_eq!(stub.requests().len(), 6);
        let call = Call { confidential: true, ..get(&format!("{}/redirect?to={}/ok", stub.base(), other.base())) };
        assert_eq!(outgoing.send(call).await.unwrap().status, 302, "the redirect itself is the answer");
        assert_eq!(other.requests().len(), 0);
        let away = format!("{}/redirect?status=307&to={}/redirect%3Fstatus=307%26to=/ok", stub.base(), other.base());
        assert_eq!(outgoing.send(post(&away)).await.unwrap().status, 200);
        let seen = other.requests();
        assert_eq!((seen.len(), seen[0].header("authorization"), seen[1].header("authorization")), (2, "", ""));
    }

    #[tokio::test]
    async fn a_call_ends_in_time_also_after_a_redirect() {
        let stub = Stub::start().await;
        let slow = format!("{}/redirect?to=/never", stub.base());
        let late = loopback().send(Call { timeout: Some(Duration::from_millis(200)), ..get(&slow) }).await.unwrap_err();
        assert!(matches!(late, CallError::TimedOut { .. }), "{late:?}");
    }

    #[tokio::test]
    async fn an_error_says_whether_the_request_may_have_been_seen() {
        let stub = Stub::start().await;
        let outgoing = loopback();
        let (_held, free) = deaf();
        let refused = outgoing.send(get(&format!("http://{free}/"))).await.unwrap_err();
        assert!(matches!(refused, CallError::NotConnected { .. }) && refused.fault().failure().nothing_done, "{refused:?}");
        let broken = outgoing.send(get(&format!("http://{}/", stub.hang_up().await))).await.unwrap_err();
        assert!(matches!(broken, CallError::Broken { .. }) && !broken.fault().failure().nothing_done, "{broken:?}");
        let slow = Call { timeout: Some(Duration::from_millis(50)), ..get(&format!("{}/never", stub.base())) };
        let slow = outgoing.send(slow).await.unwrap_err();
        assert!(matches!(slow, CallError::TimedOut { .. }) && !slow.fault().failure().nothing_done, "{slow:?}");
        let large = Call { body_max: 3, ..get(&format!("{}/ok", stub.base())) };
        assert!(matches!(outgoing.send(large).await.unwrap_err(), CallError::TooLarge { max: 3 }));
    }
}
