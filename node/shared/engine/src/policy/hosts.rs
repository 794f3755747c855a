//! Finds the hosts that `http`, `emit` and `gate` steps call. Policies and limits see the same hosts.
//!
//! Invariant: URLs are read by the parser that the call uses. Two parsers can find different hosts in one text.

use std::collections::BTreeSet;

use serde_json::Value;
use url::Url;

use crate::expr::with_secrets_named;

/// The host of a URL in the form that rules use: lower case, without port, without a dot at the end, and without the
/// brackets of an IPv6 address.
pub fn host_of(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    let host = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
    host.strip_suffix('.').unwrap_or(host).to_owned()
}

/// The host of every URL in the request of a built-in step. Leaves out URLs that can't be parsed, because the step can't
/// call them, either.
pub fn called_hosts(request: &Value) -> BTreeSet<String> {
    let mut hosts = BTreeSet::new();
    collect(request, &called_host, &mut hosts);
    hosts
}

/// The hosts in the `http`, `emit` or `gate` of a step as it is written. Leaves out those that depend on an expression, unless
/// it only names one of the workflow's `constants`.
pub fn foreseen_hosts(written: &Value, constants: &Value) -> BTreeSet<String> {
    let mut hosts = BTreeSet::new();
    collect(written, &|url| foreseen_host(url, constants), &mut hosts);
    hosts
}

fn collect(value: &Value, host: &dyn Fn(&str) -> Option<String>, hosts: &mut BTreeSet<String>) {
    match value {
        Value::Object(members) => {
            for (name, member) in members {
                match (name.as_str(), member) {
                    ("url" | "http" | "token_url", Value::String(url)) => hosts.extend(host(url)),
                    ("aws", aws) if aws["assume_role"].is_object() => {
                        let given = aws["assume_role"]["sts_url"].as_str().filter(|url| !url.is_empty()).map(str::to_owned);
                        hosts.extend(given.or_else(|| aws["region"].as_str().map(sts_url)).and_then(|url| host(&url)));
                    }
                    // The `Host` header chooses one of several sites that share an address. So its
                    // host counts, too.
                    ("headers", Value::Object(headers)) => {
                        let named = headers.iter().filter(|(name, _)| name.eq_ignore_ascii_case("host"));
                        hosts.extend(named.filter_map(|(_, site)| host(&format!("http://{}/", site.as_str()?))));
                    }
                    // The keys of `queries` are names that the author chose, which may look like
                    // the fields of a request.
                    ("queries", Value::Object(queries)) => queries.values().for_each(|query| collect(query, host, hosts)),
                    // Skip the fields with data of the workflow's author, which may look like a
                    // request.
                    ("body" | "data" | "form" | "parameters" | "query" | "signal", _) => {}
                    _ => collect(member, host, hosts),
                }
            }
        }
        Value::Array(items) => items.iter().for_each(|item| collect(item, host, hosts)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Where a step assumes a role of AWS, unless it names another address.
pub fn sts_url(region: &str) -> String {
    format!("https://sts.{region}.amazonaws.com{}", if region.starts_with("cn-") { ".cn" } else { "" })
}

/// How rules name a host that only a secret has. The name of the secret follows. No real host has a `:`.
pub const HOST_OF_SECRET: &str = "secret:";

/// The name of the first secret that has a part of the URL before its path.
pub fn secret_with_host(url: &str) -> Option<String> {
    let named = with_secrets_named(url);
    let (before, rest) = named.split_once("${secrets.")?;
    // The parser of URLs takes any number of slashes and backslashes before the host.
    let authority = before.split_once(':').map_or("", |(_, rest)| rest.trim_start_matches(|c: char| "/\\".contains(c) || c.is_control()));
    (!authority.contains(['/', '\\', '?', '#'])).then(|| rest.split('}').next().unwrap_or_default().to_owned())
}

fn called_host(url: &str) -> Option<String> {
    if let Some(secret) = secret_with_host(url) {
        return Some(format!("{HOST_OF_SECRET}{secret}"));
    }
    Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https") && url.has_host()).map(|url| host_of(&url))
}

/// The host of a URL in a definition. `None` if it depends on an expression.
fn foreseen_host(url: &str, constants: &Value) -> Option<String> {
    let constant = |source: &str| {
        if let Some(name) = source.trim().strip_prefix("secrets.") {
            return Some(format!("${{secrets.{name}}}"));
        }
        let path = source.trim().strip_prefix("constants")?.replace(['[', ']', '\'', '"'], ".");
        let member = |value: &Value, part: &str| value.get(part).or_else(|| value.get(part.parse::<usize>().ok()?)).cloned();
        let value = path.split('.').filter(|part| !part.is_empty()).try_fold(constants.clone(), |value, part| member(&value, part))?;
        Some(value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    };
    let with = |unknown: &str| {
        let mut parts = url.split("${");
        let first = parts.next().unwrap_or_default().to_owned();
        let filled = parts
            .map(|part| part.split_once('}').unwrap_or_default())
            .fold(first, |text, (source, rest)| text + constant(source).as_deref().unwrap_or(unknown) + rest);
        called_host(&filled)
    };
    with("1").filter(|host| with("2").as_ref() == Some(host))
}
