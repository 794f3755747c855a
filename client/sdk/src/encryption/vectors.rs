//! Plays the vectors about encryption that all libraries share. `client/conformance/README.md` has their form.

use quorus_proto::v1::Payload;
use serde_json::Value;

use super::{Encryption, EncryptionError};

fn vectors() -> Value {
    serde_json::from_str(include_str!("../../../conformance/vectors/encryption.json")).unwrap()
}

fn payload(json: &Value) -> Payload {
    Payload { data: json.as_str().unwrap().to_owned().into(), encoding: "json".to_owned() }
}

fn value(payload: &Payload) -> Value {
    serde_json::from_slice(&payload.data).unwrap()
}

#[test]
fn values_are_encrypted_as_in_the_vectors() {
    let vectors = vectors();
    for case in vectors["encrypt"].as_array().unwrap() {
        let fields = case["fields"].as_array().unwrap().iter().map(|field| field.as_str().unwrap());
        let encryption = Encryption::from_text(vectors["keys"].as_str().unwrap()).unwrap().fields(fields);
        let encrypted = encryption.encrypt(payload(&case["plain"]), case["salt"].as_str().unwrap().as_bytes()).unwrap();
        assert_eq!(value(&encrypted), value(&payload(&case["encrypted"])), "{}", case["name"]);
    }
}

#[test]
fn values_are_decrypted_as_in_the_vectors() {
    let vectors = vectors();
    let encryption = Encryption::from_text(vectors["keys"].as_str().unwrap()).unwrap();
    for case in vectors["decrypt"].as_array().unwrap() {
        match (encryption.decrypt(payload(&case["encrypted"])), case["error"].as_str()) {
            (Ok(plain), None) => assert_eq!(value(&plain), value(&payload(&case["plain"])), "{}", case["name"]),
            (Err(EncryptionError::UnknownKey(_)), Some("unknown_key")) | (Err(EncryptionError::Damaged), Some("damaged")) => {}
            (result, _) => panic!("{}: {result:?}", case["name"]),
        }
    }
}

#[test]
fn misspelt_fields_are_warned_of_as_in_the_vectors() {
    let vectors = vectors();
    for case in vectors["misspelt"].as_array().unwrap() {
        let fields = case["fields"].as_array().unwrap().iter().map(|field| field.as_str().unwrap());
        let encryption = Encryption::from_text(vectors["keys"].as_str().unwrap()).unwrap().fields(fields);
        for _ in 0..2 {
            encryption.encrypt_output(payload(&case["plain"])).unwrap();
        }
        let meant: Value = encryption.warned.0.lock().iter().map(|(_, meant)| meant.clone()).collect();
        assert_eq!(meant, case["meant"], "{}", case["name"]);
    }
}

#[test]
fn the_bad_keys_of_the_vectors_are_refused() {
    let vectors = vectors();
    for case in vectors["bad_keys"].as_array().unwrap() {
        assert!(matches!(Encryption::from_text(case["keys"].as_str().unwrap()), Err(EncryptionError::Keys(_))), "{}", case["name"]);
    }
}
