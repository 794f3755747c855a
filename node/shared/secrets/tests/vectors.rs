//! Plays the vectors about secrets that all libraries share. `client/conformance/README.md` has their form.

#![allow(clippy::unwrap_used, reason = "a test that can't go on says so by panicking")]

use data_encoding::HEXLOWER;
use quorus_proto::v1::Task;
use quorus_secrets::{Resolved, SecretLocation, Secrets, read_text};
use serde_json::Value;

const VECTORS: &str = include_str!("../../../../client/conformance/vectors/masking.json");
const TEXT_FILES: &str = include_str!("../../../../client/conformance/vectors/text.json");

fn cases(list: &str) -> Vec<Value> {
    serde_json::from_str::<Value>(VECTORS).unwrap()[list].as_array().unwrap().clone()
}

fn text<'a>(case: &'a Value, field: &str) -> &'a str {
    case[field].as_str().unwrap()
}

fn parsed(json: &[u8]) -> Value {
    serde_json::from_slice(json).unwrap()
}

/// Saves the bytes of a case in the file `saved`, and reads it as a text and as a secret.
async fn text_and_secret(case: &Value) -> [Result<String, String>; 2] {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("saved");
    std::fs::write(&path, HEXLOWER.decode(text(case, "hex").as_bytes()).unwrap()).unwrap();
    let secrets = Secrets::with_folder(Some(folder.path().to_owned()));
    let secret = secrets.read(&SecretLocation::file("saved").unwrap()).await;
    [read_text(&path).map_err(|error| error.to_string()), secret]
}

#[tokio::test]
async fn a_file_has_its_text_or_is_refused() {
    let vectors = parsed(TEXT_FILES.as_bytes());
    for case in vectors["read"].as_array().unwrap() {
        let expected = ["text", "secret"].map(|field| Ok(text(case, field).to_owned()));
        assert_eq!(text_and_secret(case).await, expected, "{case}");
    }
    for case in vectors["refused"].as_array().unwrap() {
        let [of_text, of_secret] = text_and_secret(case).await.map(|read| read.expect_err(text(case, "name")));
        assert!(of_text.ends_with("; save it as UTF-8"), "{case}: {of_text}");
        assert!(of_secret.ends_with(&format!("saved can't be used: {of_text}")), "{case}: {of_secret}");
    }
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
