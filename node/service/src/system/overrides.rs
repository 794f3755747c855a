//! Overrides, which let changes begin although an objective or a calendar holds them back.

use std::time::Duration;

use quorus_node_request::wire::{errors, limits, to_proto};
use quorus_node_state::system::Override;
use quorus_proto::{log, v1};
use tonic::Status;

use crate::ServiceContext;

/// The longest duration of an override.
const LASTS_MAX: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// Checks a request for an override, and returns the override to store. `None` if the request ends an earlier one.
pub fn wanted(context: &ServiceContext, lasts: Option<prost_types::Duration>, reason: String) -> Result<Option<log::Override>, Status> {
    let Some(lasts) = lasts.map(|lasts| Duration::try_from(lasts).unwrap_or_default()) else { return Ok(None) };
    errors::must_all(&[
        (!lasts.is_zero() && lasts <= LASTS_MAX, "lasts", "must be above 0 and at most 7 days"),
        (!reason.is_empty(), "reason", "is required, so that others know why there is an override"),
    ])?;
    limits::check_reason(&reason)?;
    let lasts = i64::try_from(lasts.as_millis()).unwrap_or(i64::MAX);
    Ok(Some(log::Override { until_ms: context.clock.now().0.saturating_add(lasts), reason }))
}

/// Converts an override to the message of the API.
pub fn status(made: &Override) -> v1::Override {
    v1::Override {
        until: Some(to_proto::time(made.until)),
        reason: made.reason.clone(),
        since: Some(to_proto::time(made.since)),
        by: Some(to_proto::principal(&made.by)),
    }
}
