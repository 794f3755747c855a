//! Recognises requests that other sites make a browser send to the HTTP port.
//!
//! A page of another site can make the visitor's browser send requests to a node that the site itself can't reach. An
//! open cluster accepts requests without a credential, so the node has to recognise such requests by their
//! headers:
//!
//! - `Host` has the host name in the address that the browser opened. The owner of a domain can make its name resolve
//!   to this machine (DNS rebinding), but the browser still sends that name.
//! - `Sec-Fetch-Site` and `Origin` tell which site a request comes from. They are also checked in a secure cluster,
//!   because browsers add the cookies of a login to some requests from other sites.

use std::net::IpAddr;

use tonic::codegen::http::HeaderMap;

/// The header with which browsers tell whether a request comes from the same site. Pages can't change it.
const FETCH_SITE: &str = "sec-fetch-site";

/// Where a request was sent from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    /// The request was sent by a page of this node.
    Own,
    /// The request was sent by a page of another site.
    Another,
    /// Unknown. Browsers always send one of the headers, so this is another program.
    Unnamed,
}

/// Finds out where a request was sent from.
pub fn sender(headers: &HeaderMap) -> Sender {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    // This header takes precedence, because behind a proxy, `Host` may differ from the name in `Origin`. Browsers
    // send it only over encrypted connections and to their own machine.
    let is_own = match (text(FETCH_SITE), text("origin")) {
        (Some(site), _) => site == "same-origin",
        (None, Some(origin)) => origin.split_once("://").is_some_and(|(_, host)| Some(host) == text("host")),
        (None, None) => return Sender::Unnamed,
    };
    if is_own { Sender::Own } else { Sender::Another }
}

/// True if the host is a name that needs DNS, and not an IP address or `localhost`.
pub fn is_looked_up(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => host.split(':').next().unwrap_or_default(),
    };
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    !name.is_empty() && name != "localhost" && !name.ends_with(".localhost") && name.parse::<IpAddr>().is_err()
}

#[cfg(test)]
mod tests {
    use tonic::codegen::http::HeaderName;

    use super::*;

    fn headers(list: &[(&'static str, &'static str)]) -> HeaderMap {
        list.iter().map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap())).collect()
    }

    #[test]
    fn a_form_of_another_origin_is_recognised() {
        let host = ("host", "node-1:8401");
        assert_eq!(sender(&headers(&[host, ("origin", "http://node-1:8401")])), Sender::Own);
        let by_proxy = headers(&[host, ("origin", "https://ops.example.org"), ("sec-fetch-site", "same-origin")]);
        assert_eq!(sender(&by_proxy), Sender::Own);
        for strange in ["http://evil.example.org", "null", "http://node-1:9000"] {
            assert_eq!(sender(&headers(&[host, ("origin", strange)])), Sender::Another, "{strange}");
        }
        for site in ["cross-site", "same-site", "none"] {
            assert_eq!(sender(&headers(&[host, ("origin", "http://node-1:8401"), ("sec-fetch-site", site)])), Sender::Another, "{site}");
        }
        assert_eq!(sender(&headers(&[host])), Sender::Unnamed);
    }
}
