//! What operators give for all requests with spans: their headers, and the attributes of their resource.
//!
//! Invariant: a variable of OpenTelemetry that has a mistake is ignored with a warning. It may be meant for another program.

use std::{collections::BTreeMap, path::Path};

use opentelemetry_proto::tonic::resource::v1::Resource;
use percent_encoding::percent_decode_str;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};

use super::{Error, span};

/// The variables with headers. The first one that is set counts.
const HEADERS_VARIABLES: [&str; 2] = ["OTEL_EXPORTER_OTLP_TRACES_HEADERS", "OTEL_EXPORTER_OTLP_HEADERS"];
const ATTRIBUTES_VARIABLE: &str = "OTEL_RESOURCE_ATTRIBUTES";
const SERVICE_NAME: &str = "service.name";

/// The headers in the file, or else those in the environment. `variable` reads a variable.
pub(super) fn headers(file: Option<&Path>, variable: impl Fn(&str) -> Option<String>) -> Result<HeaderMap, Error> {
    if let Some(file) = file {
        let path = file.display().to_string();
        let text = quorus_secrets::read_text(file).map_err(|source| Error::File { path: path.clone(), source })?;
        return parse_headers(&text).map_err(|position| Error::Header { path, position });
    }
    let usable = |name: &str| parse_headers(&variable(name)?).map_err(|position| warn_of(name, position)).ok();
    Ok(HEADERS_VARIABLES.into_iter().find_map(usable).unwrap_or_default())
}

/// The resource of all spans. `variable` reads a variable.
pub(super) fn resource(variable: impl Fn(&str) -> Option<String>) -> Resource {
    let mut attributes = BTreeMap::from([(SERVICE_NAME.to_owned(), "quorus".to_owned())]);
    match parse_pairs(&variable(ATTRIBUTES_VARIABLE).unwrap_or_default()) {
        Ok(given) => attributes.extend(given),
        Err(position) => warn_of(ATTRIBUTES_VARIABLE, position),
    }
    attributes.extend(variable("OTEL_SERVICE_NAME").map(|name| (SERVICE_NAME.to_owned(), name)));
    Resource { attributes: attributes.iter().map(|(key, value)| span::text(key, value)).collect(), ..Resource::default() }
}

/// The entry is not repeated, because it may be a secret.
fn warn_of(variable: &str, position: usize) {
    tracing::warn!("{variable} is ignored, because its entry {position} is malformed; write NAME=VALUE, and commas between several");
}

/// Parses pairs such as `x-api-key=secret,x-team=a%2Cb`. Returns the position of the first one that has a mistake.
fn parse_pairs(text: &str) -> Result<Vec<(String, String)>, usize> {
    let parse = |pair: &str| {
        let (name, value) = pair.split_once('=').filter(|(name, _)| !name.is_empty())?;
        Some((name.trim().to_owned(), percent_decode_str(value.trim()).decode_utf8().ok()?.into_owned()))
    };
    let given = text.split([',', '\n']).map(str::trim).filter(|pair| !pair.is_empty());
    (1_usize..).zip(given).map(|(position, pair)| parse(pair).ok_or(position)).collect()
}

fn parse_headers(text: &str) -> Result<HeaderMap, usize> {
    let mut headers = HeaderMap::new();
    for (position, (name, value)) in (1_usize..).zip(parse_pairs(text)?) {
        let name: HeaderName = name.parse().map_err(|_| position)?;
        let mut value = HeaderValue::from_str(&value).map_err(|_| position)?;
        value.set_sensitive(true);
        headers.insert(name, value);
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn among(variables: &[(&str, &str)], name: &str) -> Option<String> {
        variables.iter().find(|(known, _)| *known == name).map(|(_, text)| (*text).to_owned())
    }

    #[test]
    fn headers_are_written_as_for_other_programs() {
        let headers = parse_headers("Authorization=Basic%20YTpi, x-team = a%2Cb\nx-key=k=1,\n").unwrap();
        let value = |name: &str| headers[name].to_str().unwrap().to_owned();
        assert_eq!(
            (headers.len(), value("authorization"), value("x-team"), value("x-key")),
            (3, "Basic YTpi".into(), "a,b".into(), "k=1".into())
        );
        assert_eq!(parse_headers("").unwrap().len(), 0);
        for wrong in ["x-key", "a=1,b c=2", "a=%0a", "a=%ff"] {
            assert!(parse_headers(wrong).is_err(), "{wrong}");
        }
        assert_eq!(parse_headers("a=1,secret").unwrap_err(), 2);
    }

    #[test]
    fn malformed_headers_are_a_mistake_in_the_file_and_ignored_in_the_environment() {
        let [of_traces, of_all] = HEADERS_VARIABLES;
        let given = |variables: &[(&str, &str)]| headers(None, |name| among(variables, name)).unwrap();
        assert_eq!(given(&[(of_traces, "a=1"), (of_all, "a=2")])["a"], "1");
        assert!(given(&[(of_all, "Bearer secret")]).is_empty());
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "\u{feff}a=1\r\nBearer secret").unwrap();
        assert!(matches!(headers(Some(file.path()), |_| None), Err(Error::Header { position: 2, .. })));
    }

    #[test]
    fn the_resource_has_the_name_and_the_attributes_of_the_environment() {
        let given = |variables: &[(&str, &str)]| resource(|name| among(variables, name)).attributes;
        let named = |name: &str| span::text(SERVICE_NAME, name);
        assert_eq!(given(&[(ATTRIBUTES_VARIABLE, "a=1,malformed")]), [named("quorus")]);
        let attributes = (ATTRIBUTES_VARIABLE, "service.name=flows,env=eu%20west");
        assert_eq!(given(&[attributes]), [span::text("env", "eu west"), named("flows")]);
        assert_eq!(given(&[attributes, ("OTEL_SERVICE_NAME", "jobs")])[1], named("jobs"));
    }
}
