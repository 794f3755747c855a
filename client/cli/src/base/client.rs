//! Creates the client of a command. If a call takes long, the client tells the person the reason.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quorus_sdk::{Client, Options, Retrying};

use super::{answered, args::Globals, failure::Failure};
use crate::{output::term, security::login::Session};

/// Default time limit of a call. It is longer than a change of leader, but short enough for a
/// waiting person.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// Connection problems that are shorter than this are not reported.
const NOTICE_AFTER: Duration = Duration::from_secs(1);

/// Creates a client from the global options.
pub(crate) fn connect(globals: &Globals) -> Result<Client, Failure> {
    connect_with(globals, globals.timeout.unwrap_or(CALL_TIMEOUT), Options::default())
}

/// Like [`connect`], with a trace context that is sent with every call.
pub(crate) fn connect_with_trace(globals: &Globals, traceparent: Option<String>) -> Result<Client, Failure> {
    connect_with(globals, globals.timeout.unwrap_or(CALL_TIMEOUT), Options { traceparent, ..Options::default() })
}

/// Creates a client for commands that wait for a run. There, `--timeout` limits the wait, and the
/// caller enforces it. A single call still has at least the default limit.
pub(crate) fn connect_to_wait(globals: &Globals, traceparent: Option<String>) -> Result<Client, Failure> {
    connect_with(globals, globals.timeout.unwrap_or(CALL_TIMEOUT).max(CALL_TIMEOUT), Options { traceparent, ..Options::default() })
}

/// Like [`connect`], for calls that keep a node busy for up to a minute.
pub(crate) fn connect_for_long_calls(globals: &Globals) -> Result<Client, Failure> {
    let timeout = globals.timeout.unwrap_or(Duration::from_secs(60));
    connect_with(globals, timeout, Options { try_timeout: timeout, ..Options::default() })
}

/// `base` has the options that do not come from the global ones.
fn connect_with(globals: &Globals, timeout: Duration, base: Options) -> Result<Client, Failure> {
    let told = AtomicBool::new(false);
    let quiet = globals.quiet;
    let on_retry = move |retrying: &Retrying<'_>| {
        if !quiet && retrying.elapsed >= NOTICE_AFTER && !told.swap(true, Ordering::Relaxed) {
            term::note(&format!("no answer from {} yet ({}), trying on\n", retrying.endpoint, retrying.error));
        }
    };
    let options = Options {
        endpoints: globals.endpoints.clone(),
        region: globals.region.clone(),
        timeout,
        namespace: globals.namespace.clone().unwrap_or_else(|| "default".to_owned()),
        principal: Some(globals.principal()),
        credential_source: globals.session.as_ref().map(Session::source),
        encryption: globals.encryption.clone(),
        on_retry: Some(Arc::new(on_retry)),
        connector: globals.connector()?,
        ..base
    };
    let client = Client::new(options)?;
    let region = globals.region.as_ref().filter(|region| !region.is_empty());
    if globals.endpoints.len() < 2 && region.is_none() {
        return Ok(client);
    }
    // The node to begin with depends on the region, so the region is a part of what is looked up.
    let known: Vec<_> = globals.endpoints.iter().cloned().chain(region.map(|region| format!("region={region}"))).collect();
    let last = answered::recall(&known);
    Ok(client.remembering(last.as_deref(), move |address| answered::remember(&known, address)))
}
