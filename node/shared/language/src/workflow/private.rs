//! Warns of a call to a private address that its step does not allow. An alert would fail only when it is needed.

use std::net::{Ipv4Addr, Ipv6Addr};

use quorus_engine::Problem;
use quorus_proto::v1::{EmitStep, HttpStep};

pub(super) fn of_http(path: &str, http: &HttpStep) -> Option<Problem> {
    warning(format!("{path}.http.url"), &http.url).filter(|_| !http.allow_private)
}

pub(super) fn of_emit(path: &str, emit: &EmitStep) -> Option<Problem> {
    let mut sinks = emit.sinks.iter().enumerate().filter(|(_, sink)| !sink.allow_private);
    sinks.find_map(|(index, sink)| warning(format!("{path}.emit.sinks[{index}].http"), &sink.http))
}

fn warning(path: String, url: &str) -> Option<Problem> {
    let authority = url.split_once("://")?.1.split(['/', '?', '#']).next()?.rsplit('@').next()?;
    let host = authority.strip_prefix('[').map_or(authority.split(':').next(), |rest| rest.split(']').next())?;
    let is_private = host.eq_ignore_ascii_case("localhost")
        || host.parse::<Ipv4Addr>().is_ok_and(|ip| ip.is_loopback() || ip.is_private())
        || host.parse::<Ipv6Addr>().is_ok_and(|ip| ip.is_loopback() || ip.is_unique_local());
    is_private.then(|| {
        Problem::error(path, "private-address", format!("`{host}` is a private address, so the call fails with `QuorusAddressRefused`"))
            .with_hint("write `allow_private: true` beside it or in `defaults`; the nodes' `http_allow_private` must have it, too")
            .as_warning()
    })
}
