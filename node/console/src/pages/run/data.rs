//! Values, such as the input and the output of a run, and the tab that shows these two.

use maud::{Html, html};
use quorus_engine::with_values_in_place;
use quorus_proto::{
    REFERENCE_ENCODING,
    v1::{self, Payload},
};
use quorus_text as text;
use serde_json::Value;

use super::ansi::{Line, Style};
use crate::visitor::Visitor;

/// A longer value is cut, in characters. The command line prints all of it.
const VALUE_MAX: usize = 50_000;

/// The input and the output of the run.
pub(super) async fn view(visitor: &Visitor, run: &v1::Run) -> Html {
    let (input, output) = tokio::join!(resolved(visitor, run.input.as_ref()), resolved(visitor, run.output.as_ref()));
    html! { h2 { "Input" } (value_or_none(input.as_ref())) h2 { "Output" } (value_or_none(output.as_ref())) }
}

/// The value for which a payload stands. The API sends references if a run has many large values.
pub(super) async fn resolved(visitor: &Visitor, payload: Option<&Payload>) -> Option<Payload> {
    let Some(reference) = payload.filter(|payload| payload.encoding == REFERENCE_ENCODING) else { return payload.cloned() };
    let request = v1::GetPayloadRequest { reference: String::from_utf8_lossy(&reference.data).into_owned() };
    visitor.api.runs().get_payload(request).await.ok().and_then(|answer| answer.into_inner().payload).or(payload.cloned())
}

/// A value, or a note that there is none.
pub(super) fn value_or_none(payload: Option<&Payload>) -> Html {
    payload.filter(|payload| !payload.data.is_empty()).map_or_else(|| html! { p class="quiet" { "None." } }, value)
}

/// A value, with line breaks if it is JSON.
pub(super) fn value(payload: &Payload) -> Html {
    if payload.encoding == REFERENCE_ENCODING {
        return html! { "too large for a page; " code { "quorus runs output" } " prints it" };
    }
    parsed(payload).map_or_else(|| html! { (text::payload(payload, VALUE_MAX)) }, json)
}

/// `None` if a payload is not JSON.
pub(super) fn parsed(payload: &Payload) -> Option<Value> {
    matches!(payload.encoding.as_str(), "" | "json").then(|| serde_json::from_slice(&payload.data).ok()).flatten()
}

/// Shows JSON. Members that are texts of several lines, such as `stdout`, follow the others as lines.
pub(super) fn json(mut value: Value) -> Html {
    let mut texts = Vec::new();
    if let Some(members) = value.as_object_mut() {
        members.retain(|name, member| {
            let lines = member.as_str().filter(|text| text.trim_end().contains('\n'));
            texts.extend(lines.map(|lines| (name.clone(), lines.to_owned())));
            lines.is_none()
        });
    }
    let has_others = texts.is_empty() || value.as_object().is_some_and(|members| !members.is_empty());
    let room = VALUE_MAX / (texts.len() + usize::from(has_others));
    let pretty = format!("{value:#}");
    let is_cut = texts.iter().map(|(_, text)| text).chain([&pretty]).any(|text| text.chars().count() > room);
    html! {
        @if has_others { pre tabindex="0" { (text::cut(&pretty, room)) } }
        @for (name, lines) in &texts { p class="member" { (name) } pre tabindex="0" { (terminal(&text::cut(lines, room))) } }
        @if is_cut { p class="quiet" { "The value is cut. " code { "quorus runs history -o json" } " prints all of it." } }
    }
}

/// Lines as a terminal shows them, with links.
pub(crate) fn terminal(lines: &str) -> Html {
    let mut style = Style::default();
    html! { @for line in lines.lines() { (Line::parse(line, &mut style).markup()) "\n" } }
}

/// The input of a step for people: a command has its values in their places, and secrets are written as in definitions.
pub(super) fn readable_input(input: &Payload) -> Option<Value> {
    let mut input = with_values_in_place(parsed(input)?);
    name_secrets(&mut input);
    Some(input)
}

fn name_secrets(value: &mut Value) {
    match value {
        Value::String(given) => *given = text::with_secret_names(given),
        Value::Array(values) => values.iter_mut().for_each(name_secrets),
        Value::Object(members) => members.values_mut().for_each(name_secrets),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_json_is_read() {
        let of = |data: &str, encoding: &str| value(&Payload { data: data.to_owned().into(), encoding: encoding.to_owned() }).into_string();
        assert_eq!(value_or_none(Some(&Payload::default())).into_string(), "<p class=\"quiet\">None.</p>");
        assert_eq!(of("[1]", ""), "<pre tabindex=\"0\">[\n  1\n]</pre>");
        assert_eq!(of("[1]", "aes"), "(3 bytes of aes)");
        assert!(of("n/r/7/step/output/s3", REFERENCE_ENCODING).contains("quorus runs output"));
        assert!(of(&format!("\"{}\"", "x".repeat(100_000)), "json").len() < 60_000);
    }

    #[test]
    fn a_text_of_several_lines_is_shown_as_lines() {
        let text = json(serde_json::json!({"exit_code": 1, "stdout": "a <b>\n\u{1b}[31mb\n"})).into_string();
        assert!(text.contains("exit_code") && text.contains("a &lt;b&gt;\n<span class=\"ansi-red\">b</span>\n"), "{text}");
    }
}
