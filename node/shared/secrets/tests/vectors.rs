//! Plays the vectors about secrets that all libraries share. `client/conformance/README.md` has their form.

#![allow(clippy::unwrap_used, reason = "a test that can't go on says so by panicking")]

use quorus_proto::v1::Task;
use quorus_secrets::{Resolved, Secrets};
use serde_json::Value;

const VECTORS: &str = include_str!("../../../../client/conformance/vectors/masking.json");

fn cases(list: &str) -> Vec<Value> {
    serde_json::from_str::<Value>(VECTORS).unwrap()[list].as_array().unwrap().clone()
}

fn text<'a>(case: &'a Value, field: &str) -> &'a str {
    case[field].as_str().unwrap()
}

fn parsed(json: &[u8]) -> Value {
    serde_json::from_slice(json).unwrap()
}

async fn secrets_of(case: &Value) -> Resolved {
    let values = case["secrets"].as_object().unwrap();
    let secrets =
        values.iter().fold(Secrets::default(), |secrets, (name, value)| secrets.with_value(name.as_str(), value.as_str().unwrap()));
    secrets.resolve(&Task { secrets: values.keys().cloned().collect(), ..Task::default() }).await.unwrap()
}

#[tokio::test]
async fn secrets_are_inserted_as_in_the_vectors() {
    for case in cases("insert") {
        let inserted = secrets_of(&case).await.put_into_json(text(&case, "json"));
        assert_eq!(parsed(inserted.as_bytes()), parsed(text(&case, "inserted").as_bytes()), "{}", case["name"]);
    }
}

#[tokio::test]
async fn texts_are_masked_as_in_the_vectors() {
    for case in cases("text") {
        assert_eq!(secrets_of(&case).await.mask_text(text(&case, "text")), text(&case, "masked"), "{}", case["name"]);
    }
}

#[tokio::test]
async fn json_is_masked_as_in_the_vectors() {
    for case in cases("json") {
        let masked = secrets_of(&case).await.mask_bytes(text(&case, "json").as_bytes(), true);
        assert_eq!(parsed(&masked), parsed(text(&case, "masked").as_bytes()), "{}", case["name"]);
    }
}
