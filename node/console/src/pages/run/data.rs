//! The tab with the input and the output of a run.

use maud::{Markup, html};
use quorus_proto::{REFERENCE_ENCODING, v1::Payload};
use quorus_spec::text;

use super::{Subject, whole};
use crate::{answer::Refusal, parts::block, visitor::Visitor};

/// A longer value is cut, in characters. The command line prints all of it.
const VALUE_MAX: usize = 50_000;

/// The input and the output of the run.
pub(super) async fn view(visitor: &Visitor, subject: &Subject<'_>) -> Result<Markup, Refusal> {
    let run = whole(visitor, subject).await?;
    Ok(html! {
        (block("input", "Input", &value_or_none(run.input.as_ref())))
        (block("output", "Output", &value_or_none(run.output.as_ref())))
    })
}

/// A value, or a note that there is none.
pub(super) fn value_or_none(payload: Option<&Payload>) -> Markup {
    payload.filter(|payload| !payload.data.is_empty()).map_or_else(|| html! { p { "None." } }, value)
}

/// A value, with line breaks if it is JSON.
pub(super) fn value(payload: &Payload) -> Markup {
    if payload.encoding == REFERENCE_ENCODING {
        return html! { "too large for a page; " code { "quorus runs output" } " prints it" };
    }
    let is_json = matches!(payload.encoding.as_str(), "" | "json");
    let parsed: Option<serde_json::Value> = if is_json { serde_json::from_slice(&payload.data).ok() } else { None };
    match parsed.and_then(|value| serde_json::to_string_pretty(&value).ok()) {
        Some(pretty) => html! { pre tabindex="0" { (text::cut(&pretty, VALUE_MAX)) } },
        None => html! { (text::payload(payload, VALUE_MAX)) },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_json_is_read() {
        let of = |data: &str, encoding: &str| value(&Payload { data: data.to_owned().into(), encoding: encoding.to_owned() }).into_string();
        assert_eq!(value_or_none(Some(&Payload::default())).into_string(), "<p>None.</p>");
        assert_eq!(of("[1]", ""), "<pre tabindex=\"0\">[\n  1\n]</pre>");
        assert_eq!(of("[1]", "aes"), "(3 bytes of aes)");
        assert!(of("n/r/7/step/output/s3", REFERENCE_ENCODING).contains("quorus runs output"));
        assert!(of(&format!("\"{}\"", "x".repeat(100_000)), "json").len() < 60_000);
    }
}
