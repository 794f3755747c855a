//! Protects the console against requests that other sites make a browser send.
//!
//! A page of another site can make the visitor's browser send requests to a node that the site itself can't reach. An
//! open cluster accepts requests without a credential, so the console has to recognise such requests by their
//! headers:
//!
//! - `Host` has the host name in the address that the browser opened. The owner of a domain can make its name resolve
//!   to this machine (DNS rebinding), but the browser still sends that name.
//! - `Sec-Fetch-Site` and `Origin` tell which site a form comes from. They are also checked in a secure cluster,
//!   because browsers add the cookies of a login to some requests from other sites.

use std::net::IpAddr;

use axum::http::HeaderMap;
use quorus_node_base::config::ConsoleMode;

/// The header with which browsers tell whether a request comes from the same site. Pages can't change it.
const FETCH_SITE: &str = "sec-fetch-site";

/// The facts about a request that the guard checks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Circumstances<'r> {
    /// True if the cluster has access rules and knows who sends the request.
    pub(super) secure: bool,
    /// True if the request comes from this machine.
    pub(super) local: bool,
    /// The header `Host`. Empty if there is none.
    pub(super) host: &'r str,
}

impl Circumstances<'_> {
    /// Why the request is refused. `None` if it is not.
    pub(super) fn refusal(&self) -> Option<String> {
        let is_safe = self.secure || !self.local || !is_looked_up(self.host);
        (!is_safe).then(|| {
            format!(
                "The browser opened this machine under the name {}. That could be an attack by another site. Open the console at http://localhost. \
                 If a proxy on this machine sent the request, configure it to set the header Host to localhost.",
                self.host
            )
        })
    }

    /// Why the console allows no changes for this request. `None` if it allows them.
    pub(super) fn read_only(&self, mode: ConsoleMode) -> Option<&'static str> {
        match mode {
            ConsoleMode::Write if self.secure || self.local => None,
            ConsoleMode::Write => Some("In an open cluster, the console allows changes only from the machine of the node."),
            ConsoleMode::Off | ConsoleMode::Read => {
                Some("This console is read-only. The node's setting `console = \"write\"` allows changes.")
            }
        }
    }
}

/// Where a form was sent from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sender {
    /// The form was sent by a page of the console.
    Console,
    /// The form was sent by a page of another site.
    Another,
    /// Unknown. Browsers always send one of the headers, so this is another program.
    Unnamed,
}

/// Finds out where a form was sent from.
pub(super) fn sender(headers: &HeaderMap) -> Sender {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    // This header takes precedence, because behind a proxy, `Host` may differ from the name in `Origin`. Browsers
    // send it only over encrypted connections and to their own machine.
    let is_own = match (text(FETCH_SITE), text("origin")) {
        (Some(site), _) => site == "same-origin",
        (None, Some(origin)) => origin.split_once("://").is_some_and(|(_, host)| Some(host) == text("host")),
        (None, None) => return Sender::Unnamed,
    };
    if is_own { Sender::Console } else { Sender::Another }
}

/// True if the host is a name that needs DNS, and not an IP address or `localhost`.
fn is_looked_up(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => host.split(':').next().unwrap_or_default(),
    };
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    !name.is_empty() && name != "localhost" && !name.ends_with(".localhost") && name.parse::<IpAddr>().is_err()
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderName;

    use super::*;

    fn headers(list: &[(&'static str, &'static str)]) -> HeaderMap {
        list.iter().map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap())).collect()
    }

    #[test]
    fn a_foreign_host_name_for_this_machine_is_refused_in_an_open_cluster() {
        let here = |host| Circumstances { secure: false, local: true, host };
        for host in ["localhost:8401", "127.0.0.1:8401", "[::1]:8401", "dev.localhost", "LOCALHOST", "10.0.0.7", ""] {
            assert_eq!(here(host).refusal(), None, "{host}");
        }
        for host in ["evil.example.org:8401", "localhost.example.org"] {
            assert!(here(host).refusal().is_some_and(|why| why.contains(host)), "{host}");
            assert_eq!(Circumstances { secure: true, ..here(host) }.refusal(), None);
            assert_eq!(Circumstances { local: false, ..here(host) }.refusal(), None);
        }
    }

    #[test]
    fn changes_need_a_secure_cluster_or_the_same_machine() {
        let of = |secure, local| Circumstances { secure, local, host: "localhost" };
        assert!(of(true, false).read_only(ConsoleMode::Write).is_none() && of(false, true).read_only(ConsoleMode::Write).is_none());
        assert!(of(false, false).read_only(ConsoleMode::Write).is_some());
        assert!(of(true, true).read_only(ConsoleMode::Read).is_some());
    }

    #[test]
    fn a_form_of_another_origin_is_recognised() {
        let host = ("host", "node-1:8401");
        assert_eq!(sender(&headers(&[host, ("origin", "http://node-1:8401")])), Sender::Console);
        let by_proxy = headers(&[host, ("origin", "https://ops.example.org"), ("sec-fetch-site", "same-origin")]);
        assert_eq!(sender(&by_proxy), Sender::Console);
        for strange in ["http://evil.example.org", "null", "http://node-1:9000"] {
            assert_eq!(sender(&headers(&[host, ("origin", strange)])), Sender::Another, "{strange}");
        }
        for site in ["cross-site", "same-site", "none"] {
            assert_eq!(sender(&headers(&[host, ("origin", "http://node-1:8401"), ("sec-fetch-site", site)])), Sender::Another, "{site}");
        }
        assert_eq!(sender(&headers(&[host])), Sender::Unnamed);
    }
}
