//! Variables that are meant for many programs: those of OpenTelemetry, and `RUST_LOG`.
//!
//! Invariant: none of them keeps a node from starting. A platform sets them, perhaps for another program. So a value that a
//! node can't use is ignored with a warning.

use std::collections::BTreeMap;

use super::{
    layers::{Layer, Text},
    problem::{Origin, Problem},
    value,
};

/// The environment, by the names of the variables. No value is empty.
type Variables = BTreeMap<String, String>;

/// The address for traces alone. Unlike the other addresses, it has the whole path.
pub(super) const TRACES_ENDPOINT: &str = "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT";
/// The address for all signals.
pub(super) const ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
const EXPORTER: &str = "OTEL_TRACES_EXPORTER";
const SAMPLER: &str = "OTEL_TRACES_SAMPLER";
const SAMPLER_ARGUMENT: &str = "OTEL_TRACES_SAMPLER_ARG";

/// Why a variable can't stand for a setting. `None` if it can. An address is not repeated, because it may have a secret.
pub(super) fn why_ignored(name: &str, variables: &Variables) -> Option<String> {
    let text = variables.get(name)?;
    match name {
        "RUST_LOG" => value::log_filter(text).err(),
        TRACES_ENDPOINT | ENDPOINT => {
            let protocol =
                ["OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "OTEL_EXPORTER_OTLP_PROTOCOL"].iter().find_map(|name| variables.get(*name));
            let why = if protocol.is_some_and(|protocol| is(protocol, "grpc")) {
                "it is for OTLP over gRPC"
            } else if variables.get(EXPORTER).is_some_and(|list| !list.split(',').any(|exporter| is(exporter, "otlp"))) {
                "OTEL_TRACES_EXPORTER does not name otlp"
            } else if value::url(text).is_err() {
                "it is not an http or https URL"
            } else {
                return None;
            };
            Some(format!("{why}; to send traces, set otlp_endpoint to a receiver of OTLP over HTTP, such as http://localhost:4318"))
        }
        _ => None,
    }
}

/// The settings that a switch of OpenTelemetry turns off. Their own variables are not read then.
pub(super) fn switched_off(variables: &Variables) -> Layer {
    let switches = [("OTEL_SDK_DISABLED", "true"), (EXPORTER, "none")];
    let off = switches.into_iter().find(|(name, word)| variables.get(*name).is_some_and(|text| is(text, word)));
    off.map(|(name, _)| ("otlp_endpoint", Text { text: String::new(), origin: Origin::Env(name.to_owned()) })).into_iter().collect()
}

/// The value of `otlp_sampling` that the sampler of OpenTelemetry stands for. `None` if no sampler is named.
pub(super) fn sampling(variables: &Variables) -> Option<Result<Text, Problem>> {
    let sampler = variables.get(SAMPLER)?.trim().to_ascii_lowercase();
    let ignored = |name: &str, why: &str| Problem::new(Origin::Env(name.to_owned()), format!("is ignored: {why}"));
    let text = match sampler.trim_start_matches("parentbased_") {
        "always_on" => "1",
        "always_off" => "0",
        "traceidratio" => variables.get(SAMPLER_ARGUMENT).map_or("1", String::as_str),
        _ => return Some(Err(ignored(SAMPLER, "nodes don't have this sampler; otlp_sampling sets the share of traces"))),
    };
    Some(match value::ratio(text) {
        Ok(_) => Ok(Text { text: text.to_owned(), origin: Origin::Env(SAMPLER.to_owned()) }),
        Err(why) => Err(ignored(SAMPLER_ARGUMENT, &why)),
    })
}

fn is(text: &str, word: &str) -> bool {
    text.trim().eq_ignore_ascii_case(word)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, layers, resolve};

    /// The configuration of a node with this environment, and the warnings.
    fn with(variables: &[(&str, &str)]) -> (Config, Vec<String>) {
        let mut warnings = Vec::new();
        let layer = layers::environment(variables.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())), &mut warnings);
        (resolve([layer], Vec::new()).unwrap().config, warnings.iter().map(ToString::to_string).collect())
    }

    fn address(variables: &[(&str, &str)]) -> Option<String> {
        let (config, warnings) = with(variables);
        assert!(warnings.is_empty(), "{warnings:?}");
        config.otlp.map(|otlp| otlp.url.to_string())
    }

    #[test]
    fn a_value_that_a_node_cannot_use_is_a_warning() {
        let unusable: [&[(&str, &str)]; 7] = [
            &[(ENDPOINT, "collector:4317")],
            &[(TRACES_ENDPOINT, "collector:4317")],
            &[(ENDPOINT, "http://collector:4317"), ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")],
            &[(ENDPOINT, "http://collector:4318"), (EXPORTER, "zipkin")],
            &[(SAMPLER, "xray")],
            &[(SAMPLER_ARGUMENT, "5%"), (SAMPLER, "traceidratio")],
            &[("RUST_LOG", "other=loud")],
        ];
        for variables in unusable {
            let (config, warnings) = with(variables);
            assert_eq!(config, Config::alone(1, "quorus-data"));
            let begins = format!("env {}: is ignored: ", variables[0].0);
            assert!(matches!(&warnings[..], [warning] if warning.starts_with(&begins) && !warning.contains("collector")), "{warnings:?}");
        }
    }

    #[test]
    fn the_most_specific_address_counts() {
        let (all, traces, own) =
            ((ENDPOINT, "http://a/otlp/?key=1"), (TRACES_ENDPOINT, "http://t/in"), ("QUORUS_OTLP_ENDPOINT", "http://q:4318"));
        assert_eq!(address(&[all]).unwrap(), "http://a/otlp/v1/traces?key=1");
        assert_eq!(address(&[all, traces]).unwrap(), "http://t/in");
        assert_eq!(address(&[all, traces, own, ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")]).unwrap(), "http://q:4318/v1/traces");
        assert_eq!(address(&[(own.0, "http://q/v1/traces")]).unwrap(), "http://q/v1/traces");
        let protocols = [("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"), ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "http/protobuf")];
        assert!(address(&[traces, protocols[0], protocols[1], (EXPORTER, "console, otlp")]).is_some());
    }

    #[test]
    fn traces_can_be_turned_off_and_sampled() {
        let endpoint = (ENDPOINT, "http://a");
        for off in [("OTEL_SDK_DISABLED", "TRUE"), (EXPORTER, "none")] {
            assert_eq!(address(&[endpoint, ("QUORUS_OTLP_ENDPOINT", "http://q"), off]), None);
        }
        assert!(address(&[endpoint, ("OTEL_SDK_DISABLED", "false")]).is_some());
        let ratio = [endpoint, (SAMPLER, "parentbased_traceidratio"), (SAMPLER_ARGUMENT, "0.25"), ("QUORUS_OTLP_SAMPLING", "0.5")];
        assert_eq!(with(&ratio[..3]).0.otlp.unwrap().sampling, 250_000);
        assert_eq!(with(&ratio).0.otlp.unwrap().sampling, 500_000);
    }
}
