//! Builds errors that fit into HTTP headers.
//!
//! The code, the message and the details of an error are sent in headers. Many gRPC libraries
//! refuse headers above 8 KiB, and then report that in place of the error. gRPC sends the message
//! twice, so the message is short; what is wrong with each field is only in the details. Both say
//! what was left out.

use std::{collections::HashMap, time::Duration};

use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

use super::errors::DOMAIN;

/// Maximum number of bytes of headers for one error. 2 KiB are left for headers that nodes and
/// proxies add.
const HEADER_BYTES_MAX: usize = 6 * 1024;
/// Bytes of [`HEADER_BYTES_MAX`] that the details take without message and violations.
const ENVELOPE_BYTES: usize = 600;
/// Bytes of [`HEADER_BYTES_MAX`] for the message if the error has violations, too.
const TEXT_BYTES_MAX: usize = 2 * 1024;
/// Longest description of one violation, in bytes.
const DESCRIPTION_BYTES_MAX: usize = 1024;
/// Longest value of an entry in the metadata, in bytes.
const ENTRY_BYTES_MAX: usize = 512;

/// A field, and what is wrong with it.
pub(super) type Violation = (String, String);

/// Builds an error with a reason. `violations` says what is wrong with the request, `retry_after`
/// when the caller may retry.
pub(super) fn refusal(
    code: Code,
    reason: &str,
    text: impl Into<String>,
    violations: Vec<Violation>,
    retry_after: Option<Duration>,
) -> Status {
    let listed = listed(&violations);
    let mut more = HashMap::new();
    if listed < violations.len() {
        more.insert("violations".to_owned(), violations.len().to_string());
        more.insert("listed".to_owned(), listed.to_string());
    }
    let text_bytes_max = if violations.is_empty() { HEADER_BYTES_MAX - ENVELOPE_BYTES } else { TEXT_BYTES_MAX };
    let mut details = ErrorDetails::with_error_info(reason, DOMAIN, more);
    for (field, what) in violations.into_iter().take(listed) {
        details.add_bad_request_violation(field, cut(what, DESCRIPTION_BYTES_MAX));
    }
    if retry_after.is_some() {
        details.set_retry_info(retry_after);
    }
    Status::with_error_details(code, cut_to_header(text.into(), text_bytes_max), details)
}

/// Adds an entry to the metadata of an error's `ErrorInfo`.
pub(super) fn with_entry(error: &Status, name: &str, value: &str) -> Status {
    let mut details = error.get_error_details();
    let Some(mut info) = details.error_info().cloned() else { return error.clone() };
    info.metadata.insert(name.to_owned(), cut(value.to_owned(), ENTRY_BYTES_MAX));
    details.set_error_info(info.reason, info.domain, info.metadata);
    Status::with_error_details(error.code(), error.message(), details)
}

/// How many violations fit into the headers, but at least one.
pub(super) fn listed(violations: &[Violation]) -> usize {
    let mut left = HEADER_BYTES_MAX - ENVELOPE_BYTES - TEXT_BYTES_MAX;
    let fits = |(field, what): &&Violation| {
        // Each part has a tag and a length, and the details are sent in base64.
        let size = (field.len() + what.len().min(DESCRIPTION_BYTES_MAX) + 10) * 4 / 3;
        let fits = size <= left;
        left = left.saturating_sub(size);
        fits
    };
    violations.iter().take_while(fits).count().max(1).min(violations.len())
}

/// The size of a character of the message in the headers, in thirds of a byte. The message is sent
/// twice: percent-encoded, and in base64.
fn header_thirds(character: char) -> usize {
    let is_plain = character.is_ascii_graphic() && !"\"#%<>`?{}".contains(character);
    let length = character.len_utf8();
    4 * length + 3 * if is_plain { 1 } else { 3 * length }
}

fn cut_to_header(text: String, bytes_max: usize) -> String {
    let mut left = 3 * bytes_max;
    let fits = |(_, character): &(usize, char)| {
        let size = header_thirds(*character);
        let fits = size <= left;
        left = left.saturating_sub(size);
        fits
    };
    let end = text.char_indices().take_while(fits).last().map_or(0, |(at, character)| at + character.len_utf8());
    cut(text, end)
}

/// Cuts a text to a length. A text that was cut ends with `...`.
fn cut(mut text: String, bytes_max: usize) -> String {
    if text.len() > bytes_max {
        text.truncate(text.floor_char_boundary(bytes_max.saturating_sub(3)));
        text.push_str("...");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The size of a status in the headers, names of the headers included.
    fn headers(status: &Status) -> usize {
        let response = status.clone().into_http::<tonic::body::Body>();
        response.headers().iter().map(|(name, value)| name.as_str().len() + value.len() + 32).sum()
    }

    fn violations(count: usize, what: &str) -> Vec<Violation> {
        (0..count).map(|index| (format!("spec.steps[{index}].needs[0]"), what.to_owned())).collect()
    }

    #[test]
    fn every_refusal_fits_into_the_headers_that_clients_take() {
        for what in ["is wrong", &"x".repeat(5000), &"ü ".repeat(300), &"{\"%\"}\n".repeat(900)] {
            for count in [0, 1, 2, 40, 10_000] {
                for text in [what.to_owned(), what.repeat(20)] {
                    let status =
                        refusal(Code::InvalidArgument, "INVALID_WORKFLOW", text, violations(count, what), Some(Duration::from_millis(7)));
                    assert!(headers(&status) <= 7 * 1024, "{count} x {what:.9}: {}", headers(&status));
                    let told = status.get_details_bad_request().map_or(0, |bad| bad.field_violations.len());
                    assert!(told >= count.min(1));
                    let info = status.get_details_error_info().unwrap();
                    let left_out =
                        info.metadata.get("violations").map(|all| (all.parse().unwrap(), info.metadata["listed"].parse().unwrap()));
                    assert_eq!(left_out, (told < count).then_some((count, told)), "it says what it leaves out");
                }
            }
        }
    }

    #[test]
    fn what_is_short_stays_as_it_is() {
        let status = refusal(Code::NotFound, "RUN_NOT_FOUND", "there is no run \"ü\"", Vec::new(), None);
        assert_eq!(status.message(), "there is no run \"ü\"");
        let long = refusal(Code::NotFound, "RUN_NOT_FOUND", "a".repeat(9000), Vec::new(), None);
        assert!(long.message().ends_with("a...") && long.message().len() > 2000);
    }
}
