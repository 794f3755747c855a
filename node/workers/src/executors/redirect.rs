//! Builds the next request after a redirect.
//!
//! | status | method | what follows |
//! |---|---|---|
//! | 301, 302 | POST | nothing: a GET, which browsers make of it, would not carry the request out |
//! | 301, 302 | another | the same request |
//! | 303 | HEAD | the same request |
//! | 303 | another | a GET without body: the request was carried out, its result is elsewhere |
//! | 307, 308 | any | the same request |
//!
//! Credentials are only sent to the host that they are for. A request that contains secrets is
//! never sent to another host.

use quorus_node_base::net::http_url;
use reqwest::{
    Method, Request, Url,
    header::{self, HeaderMap, HeaderName},
};

/// Headers that are for one host only.
const CREDENTIALS: [HeaderName; 4] = [header::AUTHORIZATION, header::COOKIE, header::PROXY_AUTHORIZATION, header::HOST];
/// Headers that describe the body. A GET without a body must not have them.
const OF_BODY: [HeaderName; 6] = [
    header::CONTENT_TYPE,
    header::CONTENT_LENGTH,
    header::CONTENT_ENCODING,
    header::CONTENT_LANGUAGE,
    header::CONTENT_LOCATION,
    header::TRANSFER_ENCODING,
];

/// The next request after the answer to `sent`. `None` if no request follows, so that this answer
/// is the final one.
pub(super) fn next(mut sent: Request, status: u16, answer: &HeaderMap, confidential: bool) -> Option<Request> {
    let becomes_get = match (status, sent.method()) {
        (301 | 302, &Method::POST) => return None,
        (303, &Method::HEAD) | (301 | 302 | 307 | 308, _) => false,
        (303, _) => true,
        _ => return None,
    };
    let to = location(sent.url(), answer)?;
    if !is_same_host(sent.url(), &to) {
        if confidential {
            return None;
        }
        for name in CREDENTIALS {
            sent.headers_mut().remove(name);
        }
    }
    if becomes_get {
        *sent.method_mut() = Method::GET;
        *sent.body_mut() = None;
        for name in OF_BODY {
            sent.headers_mut().remove(name);
        }
    }
    *sent.url_mut() = to;
    Some(sent)
}

fn location(from: &Url, answer: &HeaderMap) -> Option<Url> {
    // Bytes beyond ASCII go back to the server as they came, whatever their charset is.
    let escaped = |byte: &u8| if byte.is_ascii() { char::from(*byte).to_string() } else { format!("%{byte:02X}") };
    let text: String = answer.get(header::LOCATION)?.as_bytes().iter().map(escaped).collect();
    let mut to = http_url::parse(from.join(&text).ok()?.as_str()).ok()?;
    // The credentials must not come from the server that sends the redirect.
    to.set_username("").and_then(|()| to.set_password(None)).ok()?;
    Some(to)
}

/// True if both URLs have the same host and port. The scheme may change from http to https.
fn is_same_host(from: &Url, to: &Url) -> bool {
    let same_port = from.scheme() == to.scheme() && from.port_or_known_default() == to.port_or_known_default();
    let is_upgrade = from.scheme() == "http" && to.scheme() == "https";
    from.host() == to.host() && (same_port || is_upgrade)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the request that follows a redirect, as `METHOD URL body headers`. The first request
    /// has a body and credentials.
    fn follows(method: &str, from: &str, status: u16, to: &str, confidential: bool) -> Option<String> {
        let mut sent = Request::new(method.parse().unwrap(), from.parse().unwrap());
        *sent.body_mut() = Some("body".into());
        for (name, value) in [("authorization", "Bearer x"), ("content-type", "text/plain"), ("idempotency-key", "k")] {
            sent.headers_mut().insert(name, value.parse().unwrap());
        }
        let answer = HeaderMap::from_iter([(header::LOCATION, to.parse().unwrap())]);
        let next = next(sent, status, &answer, confidential)?;
        let body = next.body().and_then(|body| body.as_bytes()).map(String::from_utf8_lossy).unwrap_or_default();
        let headers: Vec<_> = next.headers().keys().map(HeaderName::as_str).collect();
        Some(format!("{} {} {body} {}", next.method(), next.url(), headers.join(",")))
    }

    #[test]
    fn what_follows_depends_on_status_and_method() {
        let follows = |method: &str, status| follows(method, "http://a.test/x?y", status, "z", false);
        let same = |method: &str| Some(format!("{method} http://a.test/z body authorization,content-type,idempotency-key"));
        for status in [301, 302] {
            assert_eq!(follows("POST", status), None);
            for method in ["GET", "HEAD", "PUT", "DELETE"] {
                assert_eq!(follows(method, status), same(method), "{method} {status}");
            }
        }
        for method in ["GET", "POST", "PATCH"] {
            assert_eq!(follows(method, 303), Some("GET http://a.test/z  authorization,idempotency-key".to_owned()), "{method}");
        }
        assert_eq!(follows("HEAD", 303), same("HEAD"));
        for status in [307, 308] {
            assert_eq!((follows("POST", status), follows("GET", status)), (same("POST"), same("GET")));
        }
        for status in [200, 201, 300, 304, 305, 400] {
            assert_eq!(follows("GET", status), None, "{status}");
        }
    }

    #[test]
    fn credentials_stay_at_their_host_which_may_change_to_https() {
        let table = [
            ("http://a.test/", "https://a.test/", true),
            ("http://a.test:8080/", "https://a.test:8443/", true),
            ("http://a.test/", "http://a.test:80/y", true),
            ("https://a.test/", "http://a.test/", false),
            ("http://a.test/", "http://a.test:8080/", false),
            ("https://a.test/", "https://a.test:8443/", false),
            ("http://a.test/", "http://b.test/", false),
            ("http://a.test/", "https://www.a.test/", false),
            ("http://a.test/", "//b.test/", false),
        ];
        for (from, to, stay) in table {
            let open = follows("GET", from, 302, to, false).unwrap();
            assert_eq!(open.contains("authorization"), stay, "{from} to {to}: {open}");
            assert_eq!(follows("GET", from, 302, to, true).is_some(), stay, "{from} to {to}, with secrets");
        }
    }

    #[test]
    fn an_answer_that_leads_nowhere_is_the_outcome() {
        for to in ["ftp://a.test/", "mailto:a@b.test", "http://", "javascript:0"] {
            assert_eq!(follows("GET", "http://a.test/", 302, to, false), None, "{to}");
        }
        let request = Request::new(Method::GET, "http://a.test/".parse().unwrap());
        assert!(next(request, 302, &HeaderMap::new(), false).is_none());
        let named = follows("GET", "http://a.test/", 302, "http://me:pass@a.test/y", false).unwrap();
        assert!(named.starts_with("GET http://a.test/y "), "{named}");
    }
}
