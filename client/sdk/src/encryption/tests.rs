//! Tests of what is encrypted, and of what comes back.

use data_encoding::BASE64;
use serde_json::json;

use super::*;

fn key(id: &str, byte: u8) -> String {
    format!("{id}:{}\n", BASE64.encode(&[byte; 32]))
}

fn encryption() -> Encryption {
    Encryption::from_text(&key("k1", 1)).unwrap()
}

fn payload(value: &Value) -> Payload {
    Payload { data: value.to_string().into(), encoding: "json".to_owned() }
}

fn value(payload: &Payload) -> Value {
    serde_json::from_slice(&payload.data).unwrap()
}

#[test]
fn only_the_chosen_fields_are_encrypted() {
    let order = json!({"id": 7, "card": {"number": 4111, "name": "Ann"}, "items": [{"note": "a"}, {"note": null}, {}]});
    let encryption = encryption().fields(["card", "items.note", "missing"]);
    let stored = encryption.encrypt_output(payload(&order)).unwrap();
    let seen = value(&stored);
    assert_eq!((&seen["id"], &seen["items"][2]), (&json!(7), &json!({})));
    for encrypted in [&seen["card"], &seen["items"][0]["note"], &seen["items"][1]["note"]] {
        assert!(encrypted.as_str().unwrap().starts_with("{{quorus.encrypted:k1:"), "{encrypted}");
    }
    assert_eq!(value(&encryption.decrypt(stored).unwrap()), order);
}

#[test]
fn a_value_keeps_its_type_and_is_found_in_texts() {
    let encryption = encryption();
    let (number, name) = (encryption.encrypt_value(&json!(4111)).unwrap(), encryption.encrypt_value(&json!("A\"nn")).unwrap());
    let text = format!("{} has {}!", name.as_str().unwrap(), number.as_str().unwrap());
    let plain = encryption.decrypt(payload(&json!({"number": number, "text": text}))).unwrap();
    assert_eq!(value(&plain), json!({"number": 4111, "text": "A\"nn has 4111!"}));
}

#[test]
fn a_repeated_request_is_the_same_and_other_ones_differ() {
    let encryption = encryption().whole_values();
    let encrypt = |salt: &[u8]| encryption.encrypt(payload(&json!("s3cret")), salt).unwrap().data;
    assert_eq!(encrypt(b"request-1"), encrypt(b"request-1"));
    assert_ne!(encrypt(b"request-1"), encrypt(b"request-2"));
}

#[test]
fn keys_are_replaced_one_after_the_other() {
    let old = encryption().whole_values().encrypt_output(payload(&json!(1))).unwrap();
    let both = Encryption::from_text(&format!("# the new one first\n{}{}", key("k2", 2), key("k1", 1))).unwrap().whole_values();
    assert_eq!(value(&both.decrypt(old.clone()).unwrap()), json!(1));
    let new = both.encrypt_output(payload(&json!(1))).unwrap();
    assert_eq!(encryption().decrypt(new), Err(EncryptionError::UnknownKey("k2".to_owned())));
    let other = Encryption::from_text(&key("k1", 3)).unwrap();
    assert_eq!(other.decrypt(old.clone()), Err(EncryptionError::Damaged));
    let mut shown = Some(old.clone());
    other.show(&mut shown);
    assert_eq!(shown, Some(old), "who can't decrypt a value sees it as it is");
}

#[test]
fn a_value_that_is_not_json_is_encrypted_as_a_whole() {
    let image = Payload { data: vec![0xff, 0, 1].into(), encoding: "png".to_owned() };
    let stored = encryption().whole_values().encrypt_output(image.clone()).unwrap();
    assert_eq!(stored.encoding, "quorus-encrypted+png");
    assert_eq!(encryption().decrypt(stored).unwrap(), image);
    assert_eq!(encryption().fields(["a"]).encrypt_output(image.clone()).unwrap(), image);
}

#[test]
fn without_a_choice_nothing_is_encrypted() {
    let order = payload(&json!({"card": 1}));
    assert_eq!(encryption().encrypt_output(order.clone()).unwrap(), order);
    assert!(!encryption().misses_fields(&order));
    assert!(encryption().fields(["no_such_field"]).misses_fields(&order) && !encryption().whole_values().misses_fields(&order));
    assert_eq!(encryption().encrypt_checkpoint(order.clone()).unwrap(), order);
    let checkpoint = encryption().fields(["card"]).encrypt_checkpoint(order.clone()).unwrap();
    assert!(value(&checkpoint).is_string(), "a checkpoint is encrypted as a whole");
}

#[test]
fn errors_have_neither_keys_nor_values() {
    let wide = Payload { data: r#"{"card": 123456789012345678901234567890}"#.into(), encoding: String::new() };
    let error = encryption().fields(["card"]).encrypt_output(wide).unwrap_err().to_string();
    assert!(error.contains("64 bits") && !error.contains("12345"), "{error}");
    for (keys, why) in [("", "there are none"), ("c2VjcmV0", "line 1"), ("\nk1:c2VjcmV0", "line 2"), ("a b:c2VjcmV0", "the id")] {
        let error = Encryption::from_text(keys).unwrap_err().to_string();
        assert!(error.contains(why) && !error.contains("c2VjcmV0"), "{error}");
    }
    assert!(Encryption::from_text(&(key("k1", 1) + &key("k1", 2))).is_err());
    assert_eq!(format!("{:?}", encryption().keys), "{\"k1\"}");
}

#[test]
fn the_variables_name_keys_and_fields() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("k1:{}=\n", "A".repeat(43))).unwrap();
    let read =
        |keys: Option<&std::ffi::OsStr>, fields: Option<&str>| Encryption::from_variables(keys.map(Into::into), fields.map(Into::into));
    let paths =
        |fields| read(Some(file.path().as_os_str()), fields).unwrap().unwrap().paths.iter().map(|path| path.join("/")).collect::<Vec<_>>();
    assert_eq!(paths(Some("card, patient.name,")), ["card", "patient/name"]);
    assert_eq!(paths(Some(".")), [""]);
    assert!(paths(None).is_empty() && read(None, None).unwrap().is_none());
    assert!(read(None, Some("card")).unwrap_err().to_string().contains("QUORUS_ENCRYPTION_KEYS is not"));
    assert!(read(Some("vault:a#b".as_ref()), None).unwrap_err().to_string().contains("must name a file"));
}
