//! Checks values that come from outside before they are stored. A value must not be too large. If
//! it claims to be JSON, every expression must later read exactly what was written.
//!
//! All places where values come in use this check. It reads the text once and copies nothing.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

/// Maximum size of a payload in bytes.
pub const PAYLOAD_BYTES_MAX: usize = 2 * 1024 * 1024;

/// 2^63. Integers from here on may not fit into 64 bits.
const WIDE: f64 = 9_223_372_036_854_775_808.0;
/// Maximum number of characters of a number that a message quotes.
const SHOWN_MAX: usize = 40;

/// Why a value is not stored. The messages continue a sentence such as "the output ...".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PayloadFault {
    /// The value is larger than [`PAYLOAD_BYTES_MAX`].
    #[error("is larger than 2 MiB, it has {0} bytes; keep the data elsewhere and pass a reference to it")]
    TooLarge(usize),
    /// The value is not valid JSON.
    #[error("is not JSON: {0}")]
    NotJson(String),
    /// The value contains `NaN` or an infinity, which JSON does not have.
    #[error("is not JSON: it has the number {0}, which JSON can't express; use null or a text")]
    NotANumber(String),
    /// The value contains an integer that would be rounded.
    #[error("has the integer {0}, which does not fit into 64 bits and would be rounded; write it as a text")]
    WideInteger(String),
    /// The value is a reference. Answers that would be too long have references in place of values.
    #[error("is a reference to a value, not the value; get it with GetPayload")]
    Reference,
}

/// Checks a value from outside before it becomes a payload.
///
/// # Errors
/// Returns why the value can't be stored.
pub fn check_payload(data: &[u8], encoding: &str) -> Result<(), PayloadFault> {
    if data.len() > PAYLOAD_BYTES_MAX {
        return Err(PayloadFault::TooLarge(data.len()));
    }
    // Empty data stands for null.
    if data.is_empty() || !is_json(encoding) {
        return Ok(());
    }
    let mut may_be_wide = false;
    let mut json = serde_json::Deserializer::from_slice(data);
    let read = Skim(&mut may_be_wide).deserialize(&mut json).and_then(|()| json.end());
    match read {
        Err(error) => {
            let number = words(data).find(|word| is_no_number(word));
            Err(number.map_or_else(|| PayloadFault::NotJson(error.to_string()), |word| PayloadFault::NotANumber(shown(word))))
        }
        // The number may also be a floating-point number, which is allowed. Only the text
        // tells.
        Ok(()) if may_be_wide => words(data).find(|word| is_wide(word)).map_or(Ok(()), |word| Err(PayloadFault::WideInteger(shown(word)))),
        Ok(()) => Ok(()),
    }
}

/// Replaces integers that don't fit into 64 bits by texts. For callers that may change a value
/// which [`check_payload`] would refuse.
pub fn wide_integers_as_texts(json: &str) -> String {
    let (mut changed, mut done) = (String::with_capacity(json.len() + 2), 0);
    for word in words(json.as_bytes()).filter(|word| is_wide(word)) {
        let begin = word.as_ptr().addr() - json.as_ptr().addr();
        let end = begin + word.len();
        changed.extend([&json[done..begin], "\"", &json[begin..end], "\""]);
        done = end;
    }
    changed.push_str(&json[done..]);
    changed
}

/// True if values with this encoding are JSON.
pub fn is_json(encoding: &str) -> bool {
    encoding.is_empty() || encoding == "json"
}

/// Parses a JSON value without keeping it. Sets the flag if a number may have been an integer that
/// does not fit into 64 bits.
struct Skim<'a>(&'a mut bool);

impl<'de> DeserializeSeed<'de> for Skim<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Skim<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, number: f64) -> Result<(), E> {
        *self.0 |= number.abs() >= WIDE;
        Ok(())
    }

    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(Skim(&mut *self.0))?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        while entries.next_key_seed(Skim(&mut *self.0))?.is_some() {
            entries.next_value_seed(Skim(&mut *self.0))?;
        }
        Ok(())
    }
}

/// The tokens outside of strings: numbers, `true`, `null`, and invalid words.
fn words(mut json: &[u8]) -> impl Iterator<Item = &[u8]> {
    let in_word = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.');
    std::iter::from_fn(move || {
        loop {
            match json {
                [] => return None,
                [b'"', text @ ..] => json = after_text(text),
                [first, ..] if in_word(first) => {
                    let end = json.iter().position(|byte| !in_word(byte)).unwrap_or(json.len());
                    let (word, rest) = json.split_at(end);
                    json = rest;
                    return Some(word);
                }
                [_, rest @ ..] => json = rest,
            }
        }
    })
}

fn after_text(mut text: &[u8]) -> &[u8] {
    loop {
        match text {
            [] => return text,
            [b'"', rest @ ..] => return rest,
            [b'\\', _, rest @ ..] | [_, rest @ ..] => text = rest,
        }
    }
}

fn is_no_number(word: &[u8]) -> bool {
    let word = word.strip_prefix(b"-").unwrap_or(word);
    ["nan", "inf", "infinity"].iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
}

fn is_wide(word: &[u8]) -> bool {
    let digits = word.strip_prefix(b"-").unwrap_or(word);
    let text = std::str::from_utf8(word).unwrap_or_default();
    digits.iter().all(u8::is_ascii_digit) && text.parse::<i64>().is_err() && text.parse::<u64>().is_err()
}

fn shown(word: &[u8]) -> String {
    let text = String::from_utf8_lossy(&word[..word.len().min(SHOWN_MAX)]);
    if word.len() > SHOWN_MAX { format!("{text}...") } else { text.into_owned() }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn fault(json: &str) -> Option<PayloadFault> {
        check_payload(json.as_bytes(), "").err()
    }

    #[test]
    fn what_is_kept_is_read_later_as_it_was_written() {
        let kept = [
            "",
            "null",
            " [1, -2, 2.5, true, \"NaN 123456789012345678901234567890\"] ",
            "{\"a\\\"\": {\"b\": [[], {}, \"\\ud83d\\ude00\"]}}",
            "[18446744073709551615, -9223372036854775808]",
            "[1e30, 123456789012345678901234567890.0, -0]",
        ];
        for json in kept {
            assert_eq!(fault(json), None, "{json}");
        }
    }

    #[test]
    fn what_no_expression_could_read_is_not_kept() {
        let deep = "[".repeat(200) + &"]".repeat(200);
        // A parser that only skips values would accept the last three.
        for json in ["{", "[1,]", "1 2", "{\"a\": undefined}", &deep, "\"\\ud800\"", "1e999"] {
            assert!(matches!(fault(json), Some(PayloadFault::NotJson(_))), "{json}: {:?}", fault(json));
            assert!(serde_json::from_str::<Value>(json).is_err(), "{json}");
        }
        assert!(matches!(check_payload(b"\"\xff\"", "json"), Err(PayloadFault::NotJson(_))));
    }

    #[test]
    fn numbers_that_json_does_not_have_are_named() {
        for (json, number) in [("{\"NaN\": NaN}", "NaN"), ("[1, -Infinity]", "-Infinity"), ("nan", "nan")] {
            assert_eq!(fault(json), Some(PayloadFault::NotANumber(number.to_owned())), "{json}");
        }
    }

    #[test]
    fn integers_that_would_be_rounded_are_named() {
        for (json, number) in
            [("[1e30, 18446744073709551616]", "18446744073709551616"), ("{\"a\": -9223372036854775809}", "-9223372036854775809")]
        {
            assert_eq!(fault(json), Some(PayloadFault::WideInteger(number.to_owned())), "{json}");
        }
        let Some(PayloadFault::WideInteger(shown)) = fault(&"9".repeat(300)) else { panic!("it is finite") };
        assert_eq!(shown.len(), SHOWN_MAX + 3);
    }

    #[test]
    fn integers_that_would_be_rounded_can_be_made_texts() {
        let json = r#"{"é 18446744073709551616": [-9223372036854775809, 7], "b": 18446744073709551616}"#;
        let exact = r#"{"é 18446744073709551616": ["-9223372036854775809", 7], "b": "18446744073709551616"}"#;
        assert_eq!(wide_integers_as_texts(json), exact);
        assert_eq!(wide_integers_as_texts(exact), exact);
    }

    #[test]
    fn other_encodings_are_only_bounded() {
        assert_eq!(check_payload(b"\xff{", "octets"), Ok(()));
        let large = vec![b'1'; PAYLOAD_BYTES_MAX + 1];
        assert_eq!(check_payload(&large, "octets"), Err(PayloadFault::TooLarge(large.len())));
    }
}
