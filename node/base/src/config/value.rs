//! Parses and formats the values of settings: durations, addresses, peers.
//!
//! The message for a mistake ends with an example, because that is what its reader needs next.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use chrono::DateTime;
use quorus_engine::Timestamp;
use reqwest::Url;

pub use crate::net::host_port;
use crate::net::{
    addresses::{self, IpNet},
    http_url,
};

/// Parses a duration such as `30s`, `500ms`, `1h 30m` or `2d`, in whole milliseconds.
pub fn duration(text: &str) -> Result<Duration, String> {
    let duration = quorus_engine::parse_duration(text).map_err(|error| format!("{error}; {}", error.hint))?;
    u64::try_from(duration.as_millis()).map(Duration::from_millis).map_err(|_| format!("'{text}' is too long"))
}

/// Formats a duration in the largest units that fit. [`duration`] can parse the result.
pub fn format_duration(duration: Duration) -> String {
    let mut rest = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let mut words = Vec::new();
    for (unit_ms, unit) in [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s"), (1, "ms")] {
        if rest >= unit_ms {
            words.push(format!("{}{unit}", rest / unit_ms));
            rest %= unit_ms;
        }
    }
    if words.is_empty() { "0s".to_owned() } else { words.join(" ") }
}

/// Parses address ranges that are separated by commas. An empty text is an empty list.
pub fn cidrs(text: &str) -> Result<Vec<IpNet>, String> {
    text.split(',').map(str::trim).filter(|range| !range.is_empty()).map(addresses::range).collect()
}

/// Parses an http or https URL. An empty text is `None`.
pub fn url(text: &str) -> Result<Option<Url>, String> {
    if text.is_empty() {
        return Ok(None);
    }
    let wrong = |_| format!("'{text}' is not an http or https URL: it begins with http:// or https://, and has a host");
    http_url::parse(text).map(Some).map_err(wrong)
}

/// The address for traces below the address of a receiver of OTLP. An address that has this path already stays as it is.
pub fn url_of_traces(mut url: Url) -> Url {
    const PATH: &str = "/v1/traces";
    let path = format!("{}{PATH}", url.path().trim_end_matches('/').trim_end_matches(PATH));
    url.set_path(&path);
    url
}

/// Checks that a text is a log level, or directives for the log filter.
pub fn log_filter(text: &str) -> Result<String, String> {
    let filter = tracing_subscriber::EnvFilter::builder().parse(text);
    filter.map(|_| text.to_owned()).map_err(|error| format!("'{text}' is not a log level: {error}; write for example info"))
}

/// Parses the URL of an archive of backups. An empty text is `None`. Only its beginning is checked here.
pub fn archive(text: &str) -> Result<Option<String>, String> {
    match text {
        "" => Ok(None),
        _ if text.starts_with("file:///") || text.starts_with("s3://") => Ok(Some(text.to_owned())),
        _ => Err(format!("'{text}' is no place of backups; write for example file:///mnt/backup or s3://bucket/quorus")),
    }
}

/// Parses storages that are separated by commas, and returns their URLs. A folder may be a path, as for workers.
pub fn storages(text: &str) -> Result<Vec<String>, String> {
    let url = |place: &str| match place {
        _ if place.starts_with("file:///") || place.starts_with("s3://") => Ok(place.to_owned()),
        _ if place.contains("://") => Err(format!("'{place}' is not a storage; write for example /mnt/files or s3://bucket/quorus")),
        _ => std::path::absolute(place).map(|folder| format!("file://{}", folder.display())).map_err(|error| format!("'{place}': {error}")),
    };
    text.split(',').map(str::trim).filter(|place| !place.is_empty()).map(url).collect()
}

/// Parses a time with its offset, such as `2027-01-31T12:00:00Z`. `latest` is `None`. A time without a fraction means
/// the end of its second, because texts for people show times without their fractions.
pub fn time(text: &str) -> Result<Option<Timestamp>, String> {
    if text.trim() == "latest" {
        return Ok(None);
    }
    let wrong = |_| format!("'{text}' is not a time; write for example 2027-01-31T12:00:00Z or latest");
    let time = DateTime::parse_from_rfc3339(text.trim()).map_err(wrong)?.timestamp_millis();
    let rest_of_second = if text.contains('.') { 0 } else { 999 };
    Ok(Some(Timestamp(time + rest_of_second)))
}

/// Parses an IP address with a port.
pub fn socket(text: &str) -> Result<SocketAddr, String> {
    text.parse().map_err(|_| format!("'{text}' is not an IP address with a port; write for example 0.0.0.0:7401 or [::]:7401"))
}

/// Parses hosts with ports that are separated by commas. An empty text is an empty list.
pub fn host_ports(text: &str) -> Result<Vec<String>, String> {
    text.split(',').map(str::trim).filter(|host| !host.is_empty()).map(host_port).collect()
}

/// Parses host names and IP addresses that are separated by commas. An empty text is an empty list.
pub fn hosts(text: &str) -> Result<Vec<String>, String> {
    let host = |host: &str| match rustls::pki_types::ServerName::try_from(host) {
        Ok(_) => Ok(host.trim_end_matches('.').to_owned()),
        Err(_) => Err(format!("'{host}' is not a host name or an IP address; write for example quorus.example.org, without a port")),
    };
    text.split(',').map(str::trim).filter(|host| !host.is_empty()).map(host).collect()
}

/// Parses labels such as `region=eu,zone=b`. An empty text has none.
pub fn labels(text: &str) -> Result<BTreeMap<String, String>, String> {
    let is_word = |word: &str| !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | '/'));
    let mut labels = BTreeMap::new();
    for label in text.split(',').map(str::trim).filter(|label| !label.is_empty()) {
        let wrong = || format!("'{label}' is not a label; write for example region=eu-west,zone=b");
        let (name, value) = label.split_once('=').map(|(name, value)| (name.trim(), value.trim())).ok_or_else(wrong)?;
        if !is_word(name) || !is_word(value) {
            return Err(wrong());
        }
        if labels.insert(name.to_owned(), value.to_owned()).is_some() {
            return Err(format!("the label {name} is given twice"));
        }
    }
    Ok(labels)
}

/// Parses a number from 0 to 1, such as `0.05`. Returns it in millionths.
pub fn ratio(text: &str) -> Result<u32, String> {
    let ratio = text.trim().parse::<f64>().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
    let ratio = ratio.ok_or_else(|| format!("'{text}' is not a number from 0 to 1; write for example 0.05"))?;
    Ok((ratio * 1e6).round() as u32)
}

/// Parses `true` or `false`.
pub fn switch(text: &str) -> Result<bool, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err(format!("'{text}' is neither true nor false")),
    }
}

/// Parses peers such as `1=host:port,2=host:port`.
pub fn peers(text: &str) -> Result<BTreeMap<u64, String>, String> {
    let mut peers = BTreeMap::new();
    for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        let (id, address) =
            entry.split_once('=').ok_or_else(|| format!("'{entry}' is not a peer; write for example 1=node-1.example.org:7401"))?;
        let id =
            id.trim().parse().ok().filter(|id| *id > 0).ok_or_else(|| format!("'{}' is not a node id: a number from 1 on", id.trim()))?;
        let address = host_port(address.trim())?;
        if let Some(other) = peers.iter().find_map(|(other, taken)| (*taken == address).then_some(*other)) {
            return Err(format!("peers {other} and {id} have the same address {address}"));
        }
        if peers.insert(id, address).is_some() {
            return Err(format!("peer {id} is named twice"));
        }
    }
    if peers.is_empty() { Err("no peer is named; write for example 1=node-1.example.org:7401".to_owned()) } else { Ok(peers) }
}

/// Formats peers. [`peers`] can parse the result.
pub fn format_peers(peers: &BTreeMap<u64, String>) -> String {
    peers.iter().map(|(id, address)| format!("{id}={address}")).collect::<Vec<_>>().join(",")
}
