//! Describes what a step that a dry run has skipped would have done.

use quorus_engine::{KindName, with_values_in_place};
use quorus_proto::v1::Payload;
use serde_json::Value;

/// Members of the request of an `http` step that say how it is sent, and not what is sent.
const SETTINGS: [&str; 4] = ["allow_private", "expect", "max_body_bytes", "on_crash"];

/// What a step would have done, for people.
#[derive(Debug, PartialEq, Eq)]
pub struct Would {
    /// One line, such as "would wait for the signal go".
    pub action: String,
    /// The members of the step's input that are not empty, with their values. Secrets are names.
    pub input: Vec<(String, String)>,
}

/// Reads the output of a step that a dry run has skipped.
pub fn would(output: &Payload) -> Would {
    let mut told: Value = serde_json::from_slice(&output.data).unwrap_or_default();
    let mut with = told.get_mut("with").map(Value::take).unwrap_or_default();
    let field = |name: &str| told[name].as_str().unwrap_or_default();
    let mut take = |name: &str| with.as_object_mut().and_then(|with| with.remove(name)).as_ref().map(shown).unwrap_or_default();
    let action = match KindName::from_name(field("kind")) {
        Some(KindName::Task) => format!("would run the task {} on the queue {}", field("type"), field("queue")),
        Some(KindName::Http) => {
            let action = format!("would send {} {}", take("method"), take("url"));
            for name in SETTINGS {
                take(name);
            }
            action
        }
        Some(KindName::Emit) => format!("would emit the event {}", take("type")),
        Some(KindName::Wait) => format!("would wait until {}", take("until")),
        Some(KindName::Repeat) => format!("would be repeated until {}", take("until")),
        Some(KindName::Signal) => format!("would wait for the signal {}", field("name")),
        Some(KindName::Approval) => "would wait for an approval".to_owned(),
        Some(KindName::Workflow) => format!("would start the workflow {}", field("name")),
        Some(KindName::Gate) => "would watch its group".to_owned(),
        // The caller may not see the value, or it is too large for the message.
        _ => format!("would be executed with {}", super::payload(output, 80)),
    };
    let input = match with_values_in_place(with) {
        Value::Object(members) => members.into_iter().collect(),
        other => vec![("with".to_owned(), other)],
    };
    let input = input.into_iter().filter(|(_, value)| !is_empty(value)).map(|(name, value)| (name, shown(&value))).collect();
    Would { action, input }
}

fn is_empty(value: &Value) -> bool {
    value.is_null() || value.as_object().is_some_and(serde_json::Map::is_empty)
}

/// A text as it is, and any other value as JSON. Secrets are written as in definitions.
fn shown(value: &Value) -> String {
    super::with_secret_names(&value.as_str().map_or_else(|| value.to_string(), str::to_owned))
}

#[cfg(test)]
mod tests {
    use quorus_engine::SECRET_MARKER;
    use serde_json::json;

    use super::*;

    fn of(told: &Value) -> (String, Vec<String>) {
        let Would { action, input } = would(&Payload { data: told.to_string().into(), encoding: String::new() });
        (action, input.into_iter().map(|(name, value)| format!("{name}: {value}")).collect())
    }

    #[test]
    fn a_command_has_its_values_in_place_and_the_names_of_its_secrets() {
        let env = json!({"QUORUS_VALUE_1": "web-1", "QUORUS_VALUE_2": format!("{SECRET_MARKER}token}}}}")});
        let with = json!({"command": "restart ${QUORUS_VALUE_1} ${QUORUS_VALUE_2}", "env": env});
        let (action, input) = of(&json!({"kind": "task", "type": "exec", "queue": "ops", "with": with}));
        assert_eq!(action, "would run the task exec on the queue ops");
        assert_eq!(input, ["command: restart web-1 ${secrets.token}"]);
    }

    #[test]
    fn a_request_is_shown_without_its_settings() {
        let with = json!({"method": "PUT", "url": "https://a.example/b", "headers": {}, "body": {"n": 1}, "expect": ["2xx"]});
        let (action, input) = of(&json!({"kind": "http", "with": with}));
        assert_eq!((action.as_str(), input), ("would send PUT https://a.example/b", vec![r#"body: {"n":1}"#.to_owned()]));
    }

    #[test]
    fn a_hidden_value_stays_hidden() {
        assert_eq!(of(&json!("[redacted]")), (r#"would be executed with "[redacted]""#.to_owned(), Vec::new()));
    }
}
