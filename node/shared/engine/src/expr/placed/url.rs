//! Builds a URL from written text and values. The text before a value decides its place:
//!
//! | place | example | what happens to the value |
//! |---|---|---|
//! | the beginning | `${base}/x`, `https://${host}/x` | nothing |
//! | user or password | `https://me:${p}@host` | delimiters are encoded |
//! | a part of the host | `https://${region}.example.org` | a delimiter that would choose another host is refused |
//! | the path | `/files/${name}` | `/` and escapes stay, `?` and `#` are encoded, the segments `.` and `..` are refused |
//! | the rest, from its own `/` or `?` on | `${base}${rest}` | as a path and a whole query |
//! | the name or value of a parameter | `?who=${name}` | everything is encoded |
//! | a whole query | `?${query}` | `&`, `=` and escapes stay |
//!
//! The result is parsed where it is called, by the rules of the WHATWG. That parser reads `\` as `/`, resolves
//! `%2e%2e` like `..`, and drops tabs and line breaks. It encodes the other characters that a URL can't have.

use std::ops::Range;

use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// Everything but the unreserved characters of RFC 3986.
const IN_PARAMETER: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const IN_QUERY: &AsciiSet = &CONTROLS.add(b' ').add(b'#').add(b'%');
const IN_PATH: &AsciiSet = &IN_QUERY.add(b'?').add(b'\\');
const IN_USER: &AsciiSet = &IN_PATH.add(b'/').add(b'@');
/// The characters that end the host and its port.
const AFTER_HOST: [char; 4] = ['/', '\\', '?', '#'];

const OTHER_HOST: &str = "the value is a part of the URL's host, and has a `/`, `\\`, `?`, `#` or `@` that would choose another host";
const LEAVES_PATH: &str = "the value makes `.` or `..` a segment of the URL's path, which would lead to another path";

/// A part of a URL.
#[derive(Clone, Copy, Debug)]
pub enum UrlPart<'t> {
    /// Text of the definition. It is never changed.
    Written(&'t str),
    /// A value that is inserted.
    Value(UrlValue<'t>),
}

/// A value in a URL.
#[derive(Clone, Copy, Debug)]
pub struct UrlValue<'t> {
    /// The value as a text.
    pub text: &'t str,
    /// True if escapes such as `%20` in the value are not encoded again.
    pub is_encoded: bool,
    /// True if the definition itself begins the value with a parameter, such as `&page=`.
    pub adds_parameters: bool,
}

/// Why a value can't stand in a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UrlFault {
    /// The index of the part that has the value.
    pub part: usize,
    /// The reason. It does not contain the value.
    pub why: &'static str,
}

/// Encodes a name or value of a query or a form.
pub fn url_encoded(text: &str) -> String {
    utf8_percent_encode(text, IN_PARAMETER).to_string()
}

/// Joins the parts of a URL, and encodes each value for its place.
///
/// # Errors
/// If a value would lead to another host or path than the written text says.
pub fn build_url(parts: &[UrlPart<'_>]) -> Result<String, UrlFault> {
    let mut url = String::new();
    let mut in_path = Vec::new();
    for (index, part) in parts.iter().enumerate() {
        let value = match part {
            UrlPart::Written(text) => {
                url.push_str(text);
                continue;
            }
            UrlPart::Value(value) => value,
        };
        let written_after: String = parts[index + 1..].iter().filter_map(UrlPart::written).collect();
        let start = url.len();
        match place(&url, value.text) {
            Place::Beginning => url.push_str(value.text),
            Place::Host { is_begun } => {
                url.push_str(&in_host(value.text, is_begun, &written_after).ok_or(UrlFault { part: index, why: OTHER_HOST })?);
            }
            Place::Path => {
                // After `/` or `-`, the definition expects a name. After a complete segment, the rest of the URL can follow.
                let follows_value = matches!(parts[..index].last(), Some(UrlPart::Value(_)));
                let follows_segment = follows_value || url.ends_with(char::is_alphanumeric);
                let is_last = written_after.is_empty() || written_after.starts_with('&');
                let is_rest = follows_segment && is_last && value.text.starts_with(['/', '?']);
                let text = without_line_end(value.text);
                let divided = text.split_once('?').filter(|_| is_rest || value.adds_parameters);
                url.push_str(&keeping_escapes(divided.map_or(text, |(path, _)| path), IN_PATH));
                in_path.push((index, start..url.len()));
                if let Some((_, query)) = divided {
                    url.push('?');
                    url.push_str(&keeping_escapes(query, IN_QUERY));
                }
            }
            Place::Query { is_after_name } => url.push_str(&in_query(value, is_after_name, &written_after)),
        }
    }
    match in_path.into_iter().find(|(_, range)| touches_dot_segment(&url, range)) {
        Some((part, _)) => Err(UrlFault { part, why: LEAVES_PATH }),
        None => Ok(url),
    }
}

impl<'t> UrlPart<'t> {
    fn written(&self) -> Option<&'t str> {
        match self {
            Self::Written(text) => Some(text),
            Self::Value(_) => None,
        }
    }
}

enum Place {
    Beginning,
    /// Between the scheme and the path. `is_begun` is true if a part of the host stands before the value.
    Host {
        is_begun: bool,
    },
    Path,
    Query {
        is_after_name: bool,
    },
}

/// The place of a value that follows the text `before`.
fn place(before: &str, value: &str) -> Place {
    let Some((_, rest)) = before.split_once("://") else { return Place::Beginning };
    if let Some((_, query)) = rest.split_once(['?', '#']) {
        return Place::Query { is_after_name: query.rsplit('&').next().is_some_and(|parameter| parameter.contains('=')) };
    }
    let is_begun = !rest.is_empty() && !rest.ends_with('@');
    if rest.contains(AFTER_HOST) || (is_begun && !rest.ends_with(':') && value.starts_with(['/', '?'])) {
        return Place::Path;
    }
    Place::Host { is_begun }
}

/// `None` if the value would choose another host than the text around it says.
fn in_host(value: &str, is_begun: bool, written_after: &str) -> Option<String> {
    let host_after = written_after.split(AFTER_HOST).next().unwrap_or_default();
    if host_after.contains('@') {
        return Some(keeping_escapes(without_line_end(value), IN_USER));
    }
    let drops_before = is_begun && value.split(AFTER_HOST).next().is_some_and(|host| host.contains('@'));
    let drops_after = host_after.starts_with(|c: char| c.is_alphanumeric() || ".-:".contains(c)) && value.contains(AFTER_HOST);
    (!drops_before && !drops_after).then(|| value.to_owned())
}

fn in_query(value: &UrlValue<'_>, is_after_name: bool, written_after: &str) -> String {
    let is_name = written_after.split('&').next().is_some_and(|rest| rest.contains('='));
    let continues_query = value.adds_parameters && value.text.starts_with('&');
    if continues_query || !(is_after_name || is_name) {
        keeping_escapes(without_line_end(value.text), IN_QUERY)
    } else if value.is_encoded {
        keeping_escapes(value.text, IN_PARAMETER)
    } else {
        url_encoded(value.text)
    }
}

/// The output of a command ends with a line break, which is no part of a name.
fn without_line_end(text: &str) -> &str {
    text.trim_end_matches(['\r', '\n'])
}

/// True if the text begins with an escape such as `%2F`.
pub(super) fn is_escape(text: &str) -> bool {
    matches!(text.as_bytes(), [b'%', high, low, ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit())
}

/// Encodes the characters of `set`, except for each `%` that begins an escape.
fn keeping_escapes(text: &str, set: &'static AsciiSet) -> String {
    let mut encoded = String::with_capacity(text.len());
    let mut done = 0;
    for (at, _) in text.match_indices('%').filter(|(at, _)| is_escape(&text[*at..])) {
        encoded.extend(utf8_percent_encode(&text[done..at], set));
        encoded.push('%');
        done = at + 1;
    }
    encoded.extend(utf8_percent_encode(&text[done..], set));
    encoded
}

/// True if one of the segments in which this range of the path lies is `.` or `..`.
fn touches_dot_segment(url: &str, range: &Range<usize>) -> bool {
    let begins_segment = url[range.clone()].starts_with('/');
    let start = if begins_segment { range.start } else { url[..range.start].rfind('/').unwrap_or_default() };
    let end = url[range.end..].find(AFTER_HOST).map_or(url.len(), |length| range.end + length);
    url[start..end].split('/').any(|segment| {
        // Some servers remove parameters such as `;a=b` from a segment before they resolve it.
        let name: Vec<u8> = percent_decode_str(segment.split(';').next().unwrap_or_default()).collect();
        name == b"." || name == b".."
    })
}
