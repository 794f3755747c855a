//! Requests and answers of the API as JSON, and the OpenAPI file that describes them.

use std::{collections::HashMap, fs};

use prost::{Message, Name};
use prost_reflect::{DynamicMessage, Kind, MapKey, MessageDescriptor, Value as Wire};
use quorus_language::{
    json::{http_path, methods, openapi, read, write},
    render::{self, POOL},
};
use quorus_proto::v1;
use serde_json::{Value, json};

fn descriptor(name: &str) -> MessageDescriptor {
    POOL.get_message_by_name(&format!("quorus.v1.{name}")).unwrap()
}

fn dynamic<M: Message + Name>(message: &M) -> DynamicMessage {
    DynamicMessage::decode(POOL.get_message_by_name(&M::full_name()).unwrap(), &message.encode_to_vec()[..]).unwrap()
}

/// A message in which every field is set, and the last one of each oneof.
fn filled(of: &MessageDescriptor, depth: usize) -> DynamicMessage {
    assert!(depth < 20, "{} contains itself, so reading it needs a limit of depth", of.full_name());
    match of.full_name() {
        "google.protobuf.Timestamp" => return dynamic(&prost_types::Timestamp { seconds: 1_764_014_401, nanos: 5 }),
        "google.protobuf.Duration" => return dynamic(&prost_types::Duration { seconds: 90_061, nanos: 500_000_000 }),
        "quorus.v1.Payload" => return dynamic(&v1::Payload { data: r#"{"data":"MQ=="}"#.into(), encoding: String::new() }),
        "quorus.v1.Template" => return dynamic(&v1::Template { json: r#"{"a":"${b}"}"#.into() }),
        "quorus.v1.Workflow" => return dynamic(&quorus_language::read(include_str!("../data/release.yaml"), "x").workflow.unwrap()),
        "quorus.v1.StepTemplate" => {
            let shipped = quorus_language::read_resources(include_str!("../../library/slack.yaml"), "x");
            return dynamic(&shipped[0].decode::<v1::StepTemplate>().unwrap());
        }
        _ => {}
    }
    let single = |kind: Kind| match kind {
        Kind::Message(of) => Wire::Message(filled(&of, depth + 1)),
        Kind::Enum(of) => Wire::EnumNumber(of.values().map(|value| value.number()).max().unwrap()),
        Kind::Bool => Wire::Bool(true),
        Kind::String => Wire::String("\"ä\n".into()),
        Kind::Bytes => Wire::Bytes(vec![0xff, 0].into()),
        Kind::Double => Wire::F64(0.1),
        Kind::Int32 => Wire::I32(i32::MIN),
        Kind::Uint32 => Wire::U32(u32::MAX),
        Kind::Int64 => Wire::I64(i64::MIN + 1),
        Kind::Uint64 => Wire::U64(u64::MAX - 1),
        other => panic!("there is no sample of {other:?}"),
    };
    let mut message = DynamicMessage::new(of.clone());
    for field in of.fields() {
        let wire = match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                Wire::Map(HashMap::from([(MapKey::String("k".into()), single(entry.map_entry_value_field().kind()))]))
            }
            kind if field.is_list() => Wire::List(vec![single(kind); 2]),
            kind => single(kind),
        };
        message.set_field(&field, wire);
    }
    message
}

#[test]
fn the_json_of_every_method_reads_back_and_fits_the_openapi_file() {
    let (mut document, mut all) = (openapi(), json!({}));
    for method in methods().filter(|method| http_path(method).is_some()) {
        for of in [method.input(), method.output()] {
            let message = filled(&of, 0);
            let text = write(&message);
            assert_eq!(write(&read(&of, &text).unwrap()), text, "{}", of.name());
            assert!(!text.contains('\n'));
            all[of.name()] = text.parse().unwrap();
            document["properties"][of.name()] = json!({"$ref": format!("#/components/schemas/{}", of.name())});
        }
    }
    for schema in document["components"]["schemas"].as_object_mut().unwrap().values_mut() {
        if schema.get("properties").is_some() {
            schema["additionalProperties"] = false.into();
        }
        if let Some(words) = schema.get("x-extensible-enum").cloned() {
            schema["enum"] = words;
        }
    }
    let validator = jsonschema::options().build(&document).unwrap();
    let errors: Vec<_> = validator.iter_errors(&all).map(|error| error.to_string()).collect();
    assert_eq!(errors, [""; 0]);
    assert!(!validator.is_valid(&json!({"GetRunResponse": {"run": {"status": "asleep"}}})));
}

#[test]
fn the_json_of_a_run_is_that_of_the_command_line() {
    let run = filled(&descriptor("Run"), 0);
    assert_eq!(write(&run).parse::<Value>().unwrap(), render::value(&run.transcode_to::<v1::Run>().unwrap()));
}

#[test]
fn the_json_of_a_payload_keeps_its_digits_and_other_payloads_are_no_values() {
    let input = |json: &str| read(&descriptor("StartRunRequest"), json).unwrap().transcode_to::<v1::StartRunRequest>().unwrap().input;
    let written = |data: &'static str, encoding: &str| {
        let input = Some(v1::Payload { data: data.into(), encoding: encoding.into() });
        write(&dynamic(&v1::StartRunRequest { input, ..Default::default() }))
    };
    let numbers = "[9007199254740993,0.10000000000000000001,1E2]";
    assert_eq!(input(&format!(r#"{{"input": {numbers} }}"#)).unwrap().data, numbers);
    assert_eq!(written(numbers, "json"), format!(r#"{{"input":{numbers}}}"#));
    assert_eq!(input(r#"{"input": null, "run_id": null}"#).unwrap().data, "null");

    let raw = r#"{"input_raw":{"encoding":"aes","data":"MQ=="}}"#;
    assert_eq!(written("1", "aes"), raw);
    assert_eq!(input(raw), Some(v1::Payload { data: "1".into(), encoding: "aes".into() }));
    assert_eq!(written("r1", "quorus-reference"), r#"{"input_raw":{"encoding":"quorus-reference","reference":"r1"}}"#);
}

#[test]
fn a_mistake_in_the_json_of_a_request_names_its_field() {
    let long = format!(r#"{{"statuses": [{}"failed"]}}"#, r#""failed","#.repeat(100_000));
    let cases = [
        ("GetRunRequest", r#"{"run_id": "a"} x"#, "request: is not JSON: trailing characters at line 1 column 17"),
        ("GetRunRequest", "[]", "request: must be an object, not []"),
        ("GetRunRequest", r#"{"runId": "a"}"#, "runId: is no field of GetRunRequest; did you mean `run_id`?"),
        ("GetRunRequest", r#"{"run_id": "a", "run_id": "b"}"#, "run_id: is given twice"),
        ("GetRunRequest", r#"{"run_id": 7}"#, "run_id: must be a text, not 7"),
        ("GetRunRequest", r#"{"max_staleness": 5}"#, "max_staleness: must be a duration"),
        ("ListRunsRequest", r#"{"statuses": ["failed", "asleep"]}"#, "statuses[1]: must be one of \""),
        ("ListRunsRequest", r#"{"page_size": -1}"#, "page_size: must be a whole number from 0 to 4294967295, not -1"),
        ("ListRunsRequest", r#"{"labels": {"team": null}}"#, "labels.team: must be a text, not null"),
        ("ListRunsRequest", r#"{"started_after": "gestern früh"}"#, "started_after: must be a time"),
        ("ListRunsRequest", long.as_str(), "statuses: makes the request too long"),
        ("StartRunRequest", r#"{"min_revision": 18446744073709551616}"#, "min_revision: must be a whole number"),
        ("StartRunRequest", r#"{"input": 1, "input_raw": {}}"#, "input_raw: can't be given together with `input`"),
        ("StartRunRequest", r#"{"input_raw": {"data": "%"}}"#, "input_raw.data: must be a text in base64"),
        ("ScheduleSpec", r#"{"every": "1h", "cron": "0 * * * *"}"#, "cron: can't be given together with `every`"),
        (
            "ApplyWorkflowRequest",
            r#"{"workflow": {"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": "a"}, "spec": {"stesp": []}}}"#,
            "workflow.spec.stesp: unknown field `stesp`",
        ),
    ];
    for (name, json, expected) in cases {
        let mistake = read(&descriptor(name), json).unwrap_err().to_string();
        assert!(mistake.starts_with(expected), "{mistake}");
    }
}

#[test]
fn the_openapi_file_says_what_the_code_says() {
    let (path, text) = (concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/openapi.json"), format!("{:#}\n", openapi()));
    if std::env::var_os("UPDATE").is_some() {
        fs::write(path, &text).unwrap();
    }
    assert!(fs::read_to_string(path).unwrap() == text, "docs/openapi.json is out of date: UPDATE=1 make test ONLY=the_openapi_file");
}

#[test]
fn a_template_that_is_nested_too_deep_is_refused() {
    let steps = format!("{}[]{}", r#"[{"id":"a","group":{"steps":"#.repeat(5_000), "}}]".repeat(5_000));
    let template = format!(r#"{{"api_version":"quorus/v1","kind":"Template","metadata":{{"name":"t"}},"spec":{{"steps":{steps}}}}}"#);
    assert!(read(&descriptor("ApplyTemplateRequest"), &format!(r#"{{"template":{template}}}"#)).is_err());
}
