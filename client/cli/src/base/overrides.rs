//! The flags of the commands that let changes begin although an objective or a calendar holds them back.

use std::time::Duration;

use quorus_sdk::Error;

use super::{args::duration, failure::Failure};

/// How long changes may begin, and why
#[derive(Debug, clap::Args)]
#[group(id = "overriding")]
pub(crate) struct Override {
    /// How long changes may begin, at most 7d
    #[arg(long = "for", value_name = "DURATION", value_parser = duration, required_unless_present = "end", conflicts_with = "end")]
    lasts: Option<Duration>,
    /// The reason, which others can read
    #[arg(long, value_name = "TEXT", required_unless_present = "end")]
    reason: Option<String>,
    /// End an earlier override
    #[arg(long)]
    end: bool,
}

impl Override {
    /// The duration and the reason for the request. Without a duration, the request ends an earlier override.
    pub(crate) fn request(&self) -> (Option<prost_types::Duration>, String) {
        // The parser accepts no duration that the message can't have.
        (self.lasts.and_then(|lasts| lasts.try_into().ok()), self.reason.clone().unwrap_or_default())
    }

    /// Describes the effect of the request. `changed` is from the answer.
    pub(crate) fn effect(&self, changed: bool) -> String {
        match (self.end, changed) {
            (false, _) => format!("changes may begin for {}", quorus_language::format_duration(&self.request().0.unwrap_or_default())),
            (true, true) => "the override has ended".to_owned(),
            (true, false) => "there is no override".to_owned(),
        }
    }
}

/// The failure of a request for an override.
pub(crate) fn refused(error: Error) -> Failure {
    match error.api().and_then(|api| api.violations.iter().find(|violation| violation.field == "lasts")) {
        // People have written the flag, not the field of the request.
        Some(violation) => Failure::new(error.exit_code(), format!("--for: {}", violation.description)),
        None => error.into(),
    }
}
