//! Hides `writeOnly` values from clients.
//!
//! An expression can copy a `writeOnly` input into a step, where it is no longer hidden. A value
//! that must never be seen has to be a secret.

use quorus_engine::{Event, EventKind, Payload, Plan};
use quorus_node_leader::actors::PlanCache;
use quorus_node_request::wire::to_proto;
use quorus_node_state::store::ShardStore;
use quorus_proto::v1;
use serde_json::Value;

/// Converts the input of a run, without its `writeOnly` values.
pub(crate) fn shown_input(plan: &Plan, input: &Payload) -> v1::Payload {
    let Some(schema) = plan.input_schema.as_ref().filter(|schema| quorus_language::has_write_only(schema)) else {
        return to_proto::payload(input);
    };
    match serde_json::from_slice::<Value>(&input.data) {
        Ok(mut value) => {
            quorus_language::redact(schema, &mut value);
            to_proto::payload(&Payload::json(&value))
        }
        Err(_) => v1::Payload::default(),
    }
}

/// Hides `writeOnly` inputs in history events. `wire` has the same events as `events`, converted
/// for clients.
pub(crate) fn hide(plans: &PlanCache, store: &ShardStore, events: &[(u64, Event)], wire: &mut [v1::HistoryEvent]) {
    for ((_, event), wire) in events.iter().zip(wire) {
        if let EventKind::RunStarted(info) = &event.kind {
            // Without the plan, it is unknown which values are `writeOnly`, so the input is left
            // out.
            wire.payload = plans.get(store, &info.digest).ok().map(|plan| shown_input(&plan, &info.input));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn plan(input_schema: Value) -> Plan {
        let step = quorus_engine::StepDefinition {
            id: "a".into(),
            kind: Some(quorus_engine::Kind::Set(json!(1))),
            ..quorus_engine::StepDefinition::default()
        };
        let definition = quorus_engine::Definition {
            name: "w".into(),
            input_schema: Some(input_schema),
            steps: vec![step],
            ..quorus_engine::Definition::default()
        };
        quorus_engine::plan(&definition).unwrap()
    }

    #[test]
    fn what_is_only_written_is_not_shown() {
        let plan = plan(json!({"properties": {"password": {"writeOnly": true}}}));
        let shown = shown_input(&plan, &Payload::json(&json!({"user": "ann", "password": "geheim"})));
        assert_eq!(serde_json::from_slice::<Value>(&shown.data).unwrap(), json!({"user": "ann", "password": "[redacted]"}));
        let opaque = Payload { data: "geheim".into(), encoding: "aes".into() };
        assert!(shown_input(&plan, &opaque).data.is_empty());
    }
}
