//! Parses all URLs that a node calls.
//!
//! **Invariant:** a URL is parsed by the same parser for its call and for rules about its host. Two
//! parsers can find different hosts in one text, such as `http://a.example\@b.example`. Then a rule
//! for one host would allow a call to the other.

use std::net::IpAddr;

pub use quorus_engine::host_of as host;
use reqwest::Url;

/// Why a node can't call a URL. The error never contains the text of the URL, which may have a
/// secret in it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoHttpUrl {
    /// The text can't be parsed as a URL.
    #[error("can't be read: {0}")]
    Unreadable(String),
    /// The URL is not an http or https URL, or has no host.
    #[error("must begin with http:// or https:// and have a host")]
    NotHttp,
}

/// Parses an http or https URL.
pub fn parse(text: &str) -> Result<Url, NoHttpUrl> {
    let url = Url::parse(text).map_err(|error| NoHttpUrl::Unreadable(error.to_string()))?;
    if matches!(url.scheme(), "http" | "https") && url.has_host() { Ok(url) } else { Err(NoHttpUrl::NotHttp) }
}

/// The IP address in a URL; `None` if the URL has a host name.
pub fn address(url: &Url) -> Option<IpAddr> {
    host(url).parse().ok()
}

/// Converts the host in a rule to the form of [`host`]. A text that is not a host stays as it is,
/// and matches no URL.
pub fn named_host(text: &str) -> String {
    let is_bare_v6 = text.contains(':') && !text.starts_with('[');
    let url = if is_bare_v6 { format!("http://[{text}]/") } else { format!("http://{text}/") };
    let is_host = !text.contains(['/', '\\', '?', '#', '@']);
    parse(&url).ok().filter(|_| is_host).map_or_else(|| text.to_owned(), |url| host(&url))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host_of(text: &str) -> Option<String> {
        parse(text).ok().map(|url| host(&url))
    }

    #[test]
    fn a_host_is_the_one_that_is_called_however_the_url_is_written() {
        for called in [
            "http:evil.test",
            "http:/evil.test/x",
            "https:\\\\evil.test",
            "http://evil.test\\@good.test",
            "http://good.test@evil.test:8080/",
            "http://good.test%2f@evil.test",
            "HTTP://EVIL.test./?good.test",
            " http://ev\til.test#@good.test",
        ] {
            assert_eq!(host_of(called).as_deref(), Some("evil.test"), "{called}");
        }
        assert_eq!(host_of("http://[::FFFF:7f00:1]:80/").as_deref(), Some("::ffff:7f00:1"));
        assert_eq!(host_of("http://0x7f.1/").as_deref(), Some("127.0.0.1"));
    }

    #[test]
    fn other_texts_are_refused_without_being_repeated() {
        for (text, why) in
            [("ftp://evil.test", "must begin"), ("/relative", "can't be read"), ("http://", "can't be read"), ("data:,x", "must")]
        {
            let said = parse(text).unwrap_err().to_string();
            assert!(said.contains(why) && !said.contains("evil"), "{text}: {said}");
        }
    }

    #[test]
    fn a_rule_names_a_host_as_people_write_it() {
        for (written, host) in [("Registry.Example.org", "registry.example.org"), ("::1", "::1"), ("[::1]", "::1"), ("a.test.", "a.test")] {
            assert_eq!(named_host(written), host);
        }
        for other in ["a.test/b.test", "a@b.test", "b.test\\c", "", "a b"] {
            assert_eq!(named_host(other), other, "no host");
        }
    }
}
