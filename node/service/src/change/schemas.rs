//! Checks inputs and signal payloads against the schemas that workflows declare for them.

use quorus_engine::{Payload, Plan};
use quorus_node_base::aside;
use quorus_node_request::wire::errors;
use quorus_node_state::store::ShardStore;
use serde_json::Value;
use tonic::Status;

use crate::ServiceContext;

/// Larger values take too long for a thread that serves requests.
const INLINE_BYTES: usize = 4 * 1024;

fn by_size<T>(data: &[u8], work: impl FnOnce() -> T) -> T {
    if data.len() <= INLINE_BYTES { work() } else { aside::blocking(work) }
}

/// Returns the input that a run gets: the given one with the defaults of the workflow's schema. Refuses an input that does
/// not match the schema. The error has every violation.
pub fn check_input(plan: &Plan, given: Option<&Payload>) -> Result<Payload, Status> {
    let given = given.cloned().unwrap_or_default();
    let Some(schema) = &plan.input_schema else { return Ok(given) };
    let input = by_size(&given.data, || with_defaults(plan, &given)).unwrap_or(given);
    errors::must(input.data.len() <= Payload::BYTES_MAX, "input", "is larger than 2 MiB with the defaults of `input_schema`")?;
    by_size(&input.data, || fits("input", schema, &input.data, &input.encoding)).map(|()| input)
}

/// The input with the defaults of the workflow's schema. `None` if there are none to add.
pub(crate) fn with_defaults(plan: &Plan, given: &Payload) -> Option<Payload> {
    let schema = plan.input_schema.as_ref().filter(|_| given.is_json())?;
    let value = if given.data.is_empty() { Value::Null } else { serde_json::from_slice(&given.data).ok()? };
    quorus_language::with_defaults(schema, &value).map(|filled| Payload::json(&filled))
}

/// Refuses a signal whose payload does not match the schema that the workflow declares for it. Otherwise its integers lose `.0`.
pub(crate) fn check_signal(plan: &Plan, name: &str, payload: &mut Option<Payload>) -> Result<(), Status> {
    let Some(schema) = plan.signals.get(name) else { return Ok(()) };
    let (data, encoding) = payload.as_ref().map(|payload| (payload.data.as_ref(), payload.encoding.as_str())).unwrap_or_default();
    let with_integers = || quorus_language::with_integers(schema, &serde_json::from_slice(data).ok()?);
    if let Some(changed) = by_size(data, || fits("payload", schema, data, encoding).map(|()| with_integers()))? {
        *payload = Some(Payload::json(&changed));
    }
    Ok(())
}

/// Refuses a signal to an existing run if the payload does not match the workflow's schema. The
/// leader calls this, so its replica knows every run that was acknowledged.
pub(crate) fn check_signal_of_run(
    context: &ServiceContext,
    store: &ShardStore,
    (namespace, run_id): (&str, &str),
    (name, payload): (&str, &mut Option<Payload>),
) -> Result<(), Status> {
    let Some(uid) = store.current_uid(namespace, run_id).map_err(|error| errors::internal(&error))? else { return Ok(()) };
    let Some(run) = store.load_run(uid).map_err(|error| errors::internal(&error))? else { return Ok(()) };
    let plan = context.plans.get(store, run.digest()).map_err(|error| errors::internal(&error))?;
    check_signal(&plan, name, payload)
}

fn fits(field: &str, schema: &Value, data: &[u8], encoding: &str) -> Result<(), Status> {
    if !matches!(encoding, "" | "json") {
        let what = format!("has the encoding `{encoding}`, but there is a schema for it, which only json can fit");
        return Err(errors::invalid_field(field, what));
    }
    let parsed = if data.is_empty() { Ok(Value::Null) } else { serde_json::from_slice(data) };
    let value = parsed.map_err(|error| errors::invalid_field(field, format!("is not JSON: {error}")))?;
    // The schema compiled when the workflow was applied, so a failure here is a fault of this node.
    let schema = quorus_language::Schema::compile(schema).map_err(|why| errors::internal(&std::io::Error::other(why)))?;
    let violations = schema.violations(&value).into_iter();
    let violations: Vec<_> = violations.map(|violation| (format!("{field}{}", violation.path), violation.message)).collect();
    if violations.is_empty() { Ok(()) } else { Err(errors::invalid(violations)) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tonic_types::StatusExt as _;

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
            signals: [("go".to_owned(), json!({"type": "object", "properties": {"count": {"type": "integer"}, "note": {"default": ""}}}))]
                .into(),
            steps: vec![step],
            ..quorus_engine::Definition::default()
        };
        quorus_engine::plan(&definition).unwrap()
    }

    #[test]
    fn a_run_gets_the_defaults_and_an_input_without_any_is_not_rewritten() {
        let plan = plan(json!({"type": "object", "required": ["base"], "properties": {"base": {"default": "main"}}}));
        assert_eq!(check_input(&plan, None).unwrap(), Payload::json(&json!({"base": "main"})));
        let given = Payload { data: r#"{ "base": 1.50 }"#.into(), encoding: String::new() };
        assert_eq!(check_input(&plan, Some(&given)).unwrap(), given);
        let large = Payload::json(&json!({"text": "x".repeat(Payload::BYTES_MAX - 12)}));
        assert!(check_input(&plan, Some(&large)).unwrap_err().message().contains("2 MiB"));
    }

    #[test]
    fn what_does_not_fit_is_refused_with_every_violation() {
        let plan = plan(json!({"type": "object", "required": ["version"], "properties": {"regions": {"items": {"type": "string"}}}}));
        let input = |data: &'static [u8]| Payload { data: data.into(), encoding: String::new() };
        assert!(check_input(&plan, Some(&input(br#"{"version": 1, "regions": ["a"]}"#))).is_ok());
        let status = check_input(&plan, Some(&input(br#"{"regions": ["a", 2]}"#))).unwrap_err();
        let violations = status.get_details_bad_request().unwrap().field_violations;
        let mut fields: Vec<String> = violations.into_iter().map(|violation| violation.field).collect();
        fields.sort();
        assert_eq!(fields, ["input", "input.regions[1]"]);
        assert!(check_input(&plan, None).is_err(), "nothing is null, which is no object");
        assert!(check_input(&plan, Some(&Payload { data: "x".into(), encoding: "aes".into() })).is_err());
        assert!(check_signal(&plan, "go", &mut Some(Payload::json(&json!({})))).is_ok());
        assert!(check_signal(&plan, "go", &mut Some(Payload::json(&json!([])))).is_err());
        assert!(check_signal(&plan, "go", &mut None).is_err());
    }

    #[test]
    fn a_signal_gets_integers_where_its_schema_has_them_but_no_defaults() {
        let mut payload = Some(Payload::json(&json!({"count": 12.0, "share": 1.0})));
        check_signal(&plan(json!({})), "go", &mut payload).unwrap();
        assert_eq!(payload.unwrap().data.as_ref(), br#"{"count":12,"share":1.0}"#);
    }
}
