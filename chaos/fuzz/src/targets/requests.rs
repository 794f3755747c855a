//! The body of a request to the HTTP API. It is read as the request of each method.
//!
//! What is read is written as one line of JSON, which reads back as the same.

use quorus_language::json::{methods, read, write};
use quorus_proto::REFERENCE_ENCODING;

use crate::{Target, seeds};

pub(super) const TARGET: Target = Target { name: "requests", check, seeds, words };

fn seeds() -> Vec<Vec<u8>> {
    let texts = seeds::quoted_in_tests("node/shared/language/tests/integration/json.rs");
    seeds::bytes(texts.into_iter().filter(|text| text.starts_with('{')))
}

fn words() -> Vec<String> {
    let mut words = seeds::words(r#"null true {} [] 1e999 -0 \ud83d \u0000 _raw "1h30m" "2026-03-01T08:00:00.5+01:00" "MQ==""#);
    for method in methods() {
        words.extend(method.input().fields().map(|field| format!("\"{}\":", field.name())));
    }
    words.sort();
    words.dedup();
    words
}

fn check(input: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(input) else { return false };
    let mut is_valid = false;
    for request in methods().map(|method| method.input()) {
        let Ok(message) = read(&request, text) else { continue };
        let written = write(&message);
        assert!(!written.contains('\n'), "{written}");
        // Only answers have references.
        if !written.contains(REFERENCE_ENCODING) {
            assert_eq!(write(&read(&request, &written).unwrap()), written);
        }
        is_valid = true;
    }
    is_valid
}
