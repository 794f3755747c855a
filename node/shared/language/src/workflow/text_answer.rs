//! Warns of a call whose answer is JSON, but stays a text.

use quorus_engine::Problem;
use quorus_proto::v1::{Step, step::Kind};

/// The JSON APIs of AWS answer in the media type of the request, which does not end with `json`.
pub(super) fn warning(path: &str, step: &Step) -> Option<Problem> {
    let Some(Kind::Http(http)) = &step.kind else { return None };
    let is_of_aws = |(name, value): (&String, &String)| name.eq_ignore_ascii_case("Content-Type") && value.contains("/x-amz-json");
    (http.answer_encoding.is_empty() && http.headers.iter().any(is_of_aws)).then(|| {
        Problem::error(format!("{path}.http.headers"), "answer-is-text", "the JSON that AWS answers stays a text, so `body` has no fields")
            .with_hint("in `http`, write `answer_encoding: json` for a value, or `answer_encoding: utf-8` for the text")
            .as_warning()
    })
}
