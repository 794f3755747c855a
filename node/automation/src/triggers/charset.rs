//! Decodes text. The charset comes from the sender's `Content-Type`, or from a byte-order mark.

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use serde_json::Value;

/// Parses JSON in any charset. The error message continues a sentence that begins with "the body".
pub(crate) fn json(content_type: &str, bytes: &[u8]) -> Result<Value, String> {
    let encoding = match bytes {
        // JSON begins with an ASCII character. If one of the first two bytes is zero, they are one
        // unit of UTF-16.
        [0, _, ..] => UTF_16BE,
        [_, 0, ..] => UTF_16LE,
        // Neither byte is zero, so this is not UTF-16, even if the sender says so.
        _ => named(content_type, bytes).filter(|encoding| ![UTF_16BE, UTF_16LE].contains(encoding)).unwrap_or(UTF_8),
    };
    // A byte-order mark overrides the charset that the sender names. `decode` removes the mark.
    let (text, encoding, malformed) = encoding.decode(bytes);
    if malformed {
        let remedy = "name the charset that it has, as in `content-type: application/json; charset=iso-8859-1`";
        return Err(format!("is not text in {}: {remedy}", encoding.name()));
    }
    serde_json::from_str(&text).map_err(|error| format!("is not JSON: {error}"))
}

/// Decodes text. `None` if the bytes are not text.
pub(crate) fn text(content_type: &str, bytes: &[u8]) -> Option<String> {
    let (text, _, malformed) = match named(content_type, bytes) {
        Some(encoding) => encoding.decode(bytes),
        // Without a named charset, only UTF-8 counts as text. Other bytes may begin like a
        // byte-order mark by accident.
        None => return std::str::from_utf8(bytes).ok().map(str::to_owned),
    };
    (!malformed).then(|| text.into_owned())
}

/// The charset that a content type names. `None` if it names none, or an unknown one.
fn named(content_type: &str, bytes: &[u8]) -> Option<&'static Encoding> {
    let charset = content_type.split(';').skip(1).find_map(|parameter| {
        let (name, value) = parameter.split_once('=')?;
        name.trim().eq_ignore_ascii_case("charset").then(|| value.trim().trim_matches('"'))
    })?;
    let encoding = Encoding::for_label_no_replacement(charset.as_bytes())?;
    // Some senders name a charset with one byte per character, but write UTF-8. Such a charset can
    // decode all bytes, so it would hide the mistake. Text in it is hardly ever valid UTF-8.
    let is_utf_8 = encoding.is_single_byte() && std::str::from_utf8(bytes).is_ok();
    Some(if is_utf_8 { UTF_8 } else { encoding })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn json_is_read_in_every_charset() {
        let utf_16 =
            |unit: fn(u16) -> [u8; 2], mark: &str| format!("{mark}{{\"a\": \"ü\"}}").encode_utf16().flat_map(unit).collect::<Vec<_>>();
        for (content_type, bytes) in [
            ("application/json", "{\"a\": \"ü\"}".as_bytes().to_vec()),
            ("", "\u{feff}{\"a\": \"ü\"}".as_bytes().to_vec()),
            ("application/json; charset=iso-8859-1", b"{\"a\": \"\xfc\"}".to_vec()),
            ("application/json; Charset=\"Windows-1252\"", b"{\"a\": \"\xfc\"}".to_vec()),
            ("application/json; charset=iso-8859-1", "{\"a\": \"ü\"}".as_bytes().to_vec()),
            ("application/json; charset=utf-16", "{\"a\": \"ü\"}".as_bytes().to_vec()),
            ("application/json; charset=utf-16", utf_16(u16::to_be_bytes, "\u{feff}")),
            ("application/json; charset=utf-16", utf_16(u16::to_be_bytes, "")),
            ("application/json", utf_16(u16::to_le_bytes, "\u{feff}")),
            ("application/json", utf_16(u16::to_le_bytes, "")),
        ] {
            assert_eq!(json(content_type, &bytes), Ok(json!({"a": "ü"})), "{content_type} {bytes:?}");
        }
    }

    #[test]
    fn what_can_not_be_read_is_told_with_a_remedy() {
        assert!(json("application/json", b"{\"a\": \"\xfc\"}").unwrap_err().contains("charset="));
        assert!(json("application/json; charset=nonsense", b"{").unwrap_err().contains("not JSON"));
        assert_eq!(json("", b"").unwrap_err(), "is not JSON: EOF while parsing a value at line 1 column 0");
    }

    #[test]
    fn only_text_is_text() {
        assert_eq!(text("text/plain; charset=iso-8859-1", b"\xfcber").as_deref(), Some("über"));
        assert_eq!(text("text/plain", "über".as_bytes()).as_deref(), Some("über"));
        assert_eq!(text("image/png", b"\xff\xfea\0"), None);
    }
}
