//! What people see of the calls of built-in steps: the last measurement of a gate, and the answer that an `http` step refused.
//!
//! Both are data of the run, so callers who may not see data get neither.

use quorus_engine::{BuiltIn, Payload, PlannedStep, StepState};
use quorus_text::brief;
use serde_json::Value;

use super::commands::visible;

/// Longest text that is shown, in characters.
const CHARS_MAX: usize = 500;

/// What the failed attempt of a built-in step saw last. `None` for other steps.
pub(super) fn of_failure(step: &PlannedStep, state: &StepState) -> Option<String> {
    let details = state.failure.as_ref()?.details.as_ref()?;
    match step.kind.task()?.builtin? {
        BuiltIn::Gate => of_gate(details),
        BuiltIn::Http => of_answer(&visible(details)?),
        BuiltIn::Emit => None,
    }
}

/// The last measurement in the last lines of a gate.
pub(super) fn of_gate(last_lines: &Payload) -> Option<String> {
    let last_lines = visible(last_lines)?;
    Some(format!("last measured: {}", brief(last_lines["stdout"].as_str()?.lines().last()?, CHARS_MAX)))
}

fn of_answer(answer: &Value) -> Option<String> {
    let body = match &answer["body"] {
        _ if answer["body_encoding"] == "base64" => return None,
        Value::Null => return None,
        Value::String(text) => brief(text, CHARS_MAX),
        json => brief(&json.to_string(), CHARS_MAX),
    };
    Some(format!("got the answer: {body}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_gate_shows_its_last_line() {
        let lines = Payload::json(&json!({"stdout": "value = 97\nvalue = 95\n", "stderr": ""}));
        assert_eq!(of_gate(&lines).unwrap(), "last measured: value = 95");
        assert_eq!(of_gate(&Payload::json(&json!({"values": {}}))), None);
    }

    #[test]
    fn an_answer_shows_the_beginning_of_its_body() {
        assert_eq!(of_answer(&json!({"body": {"error": "no database"}})).unwrap(), r#"got the answer: {"error":"no database"}"#);
        assert!(of_answer(&json!({"body": "line\n".repeat(1000)})).unwrap().ends_with('…'));
        for answer in [json!({"status": 503}), json!({"body": "AAAA", "body_encoding": "base64"}), json!("[redacted]")] {
            assert_eq!(of_answer(&answer), None, "{answer}");
        }
    }
}
