//! Decodes the text in HTTP messages. A body has the charset that its `Content-Type` names. Without one, it is read like a file.
//!
//! Invariant: no charset is guessed, and no byte is replaced. Errors continue a sentence that begins with "the body".

use encoding_rs::Encoding;
use mime::Mime;
use quorus_secrets::{NotText, decode_text};
use reqwest::header::HeaderValue;
use serde_json::Value;

/// A charset that can be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Charset(&'static Encoding);

impl Charset {
    /// The charset with this name in the Encoding Standard of the WHATWG.
    pub fn named(name: &str) -> Option<Self> {
        // That standard reads ASCII as Windows-1252, which would turn each byte above 127 into some character.
        if ["ascii", "us-ascii"].iter().any(|ascii| name.eq_ignore_ascii_case(ascii)) {
            return Some(Self(encoding_rs::UTF_8));
        }
        Encoding::for_label_no_replacement(name.as_bytes()).map(Self)
    }

    /// Decodes text. A byte-order mark overrides the charset, and is removed.
    ///
    /// # Errors
    /// If the bytes are not text in this charset.
    pub fn decode(self, bytes: &[u8]) -> Result<String, String> {
        match self.0.decode(bytes) {
            (text, _, false) => Ok(text.into_owned()),
            (_, encoding, true) => Err(format!("is not text in {}", encoding.name())),
        }
    }
}

/// A header as text. Headers name no charset, so a byte that is not UTF-8 becomes an escape such as `\xfc`.
pub fn header(value: &HeaderValue) -> String {
    value.as_bytes().utf8_chunks().map(|chunk| format!("{}{}", chunk.valid(), chunk.invalid().escape_ascii())).collect()
}

/// The media type of a content type, in lower case and without parameters.
pub fn media_type(content_type: &str) -> String {
    content_type.split(';').next().unwrap_or_default().trim().to_lowercase()
}

/// Decodes and parses JSON.
///
/// # Errors
/// If the bytes are not text, or the text is not JSON.
pub fn json(content_type: &str, bytes: &[u8]) -> Result<Value, String> {
    parse_json(&json_text(content_type, bytes)?)
}

/// Decodes JSON, without parsing it.
///
/// # Errors
/// If the bytes are not text.
pub fn json_text(content_type: &str, bytes: &[u8]) -> Result<String, String> {
    let remedy = "name the charset that it has, as in `content-type: application/json; charset=iso-8859-1`";
    decode(content_type, bytes).map_err(|why| format!("{why}: {remedy}"))
}

/// Parses JSON. Integers beyond 64 bits become texts, because numbers would be rounded.
///
/// # Errors
/// If the text is not JSON.
pub fn parse_json(text: &str) -> Result<Value, String> {
    serde_json::from_str(&quorus_rules::wide_integers_as_texts(text)).map_err(|error| format!("is not JSON: {error}"))
}

/// Decodes text. `None` if the bytes are not text, and the media type does not say that they are.
///
/// # Errors
/// If the media type announces text that can't be decoded.
pub fn text(content_type: &str, bytes: &[u8]) -> Result<Option<String>, String> {
    let media = media_type(content_type);
    if media.starts_with("text/") || ["json", "xml", "html"].iter().any(|end| media.ends_with(end)) {
        return decode(content_type, bytes).map(Some);
    }
    // Other bytes than text may begin like the byte-order mark of UTF-16 by accident.
    let may_be_text = label(content_type).is_some() || str::from_utf8(bytes).is_ok();
    Ok(decode(content_type, bytes).ok().filter(|_| may_be_text))
}

fn decode(content_type: &str, bytes: &[u8]) -> Result<String, String> {
    let Some(label) = label(content_type) else { return decode_text(bytes).map_err(NotText::cause) };
    let charset = Charset::named(&label).ok_or_else(|| format!("is in the charset {label:?}, which can't be read"))?;
    charset.decode(bytes)
}

/// The name of the charset in a content type.
fn label(content_type: &str) -> Option<String> {
    // HTTP allows white space around a semicolon, and `mime` does not.
    let parts: Vec<_> = content_type.split(';').map(str::trim).collect();
    let parsed: Mime = parts.join(";").parse().ok()?;
    parsed.get_param(mime::CHARSET).map(|name| name.to_string()).filter(|name| !name.is_empty())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn json_is_read_in_the_charset_that_it_names() {
        let utf_16 =
            |unit: fn(u16) -> [u8; 2], mark: &str| format!("{mark}{{\"a\": \"ü\"}}").encode_utf16().flat_map(unit).collect::<Vec<_>>();
        for (content_type, bytes) in [
            ("application/json", "{\"a\": \"ü\"}".as_bytes().to_vec()),
            ("", "\u{feff}{\"a\": \"ü\"}".as_bytes().to_vec()),
            ("application/json; charset=iso-8859-1", b"{\"a\": \"\xfc\"}".to_vec()),
            ("application/json; Charset=\"Windows-1252\"", b"{\"a\": \"\xfc\"}".to_vec()),
            ("application/json; charset=utf-16", utf_16(u16::to_be_bytes, "\u{feff}")),
            ("application/json; charset=utf-16be", utf_16(u16::to_be_bytes, "")),
            ("application/json", utf_16(u16::to_le_bytes, "\u{feff}")),
        ] {
            assert_eq!(json(content_type, &bytes), Ok(json!({"a": "ü"})), "{content_type} {bytes:?}");
        }
    }

    #[test]
    fn what_can_not_be_read_is_told_with_a_remedy() {
        assert!(json("application/json", b"{\"a\": \"\xfc\"}").unwrap_err().contains("charset="));
        assert!(json("application/json; charset=nonsense", b"{}").unwrap_err().contains("\"nonsense\""));
        assert!(json("application/json", b"{\0}\0").unwrap_err().contains("UTF-16 without a byte-order mark"));
        assert_eq!(json("", b"").unwrap_err(), "is not JSON: EOF while parsing a value at line 1 column 0");
    }

    #[test]
    fn an_integer_keeps_all_its_digits() {
        assert_eq!(json("", b"[123456789012345678901, 1e21]"), Ok(json!(["123456789012345678901", 1e21])));
    }

    #[test]
    fn text_is_read_in_the_charset_that_it_names() {
        let table: [(&str, &[u8], &str); 10] = [
            ("text/plain; charset=US-ASCII", "ü".as_bytes(), "ü"),
            ("text/plain; charset=iso-8859-1", b"\xfc", "ü"),
            ("text/plain; charset=iso-8859-1", b"\xc3\xa9", "Ã©"),
            ("text/plain ;format=flowed ;\tcharset=Shift_JIS", b"\x82\xa0", "あ"),
            ("text/plain; charset=utf-8", b"a\0", "a\0"),
            ("text/plain; charset=", "ü".as_bytes(), "ü"),
            ("text/plain", "ü".as_bytes(), "ü"),
            ("text/csv", "\u{feff}ü".as_bytes(), "ü"),
            ("text/plain", b"\xff\xfe\xfc\0", "ü"),
            ("application/octet-stream", "ü".as_bytes(), "ü"),
        ];
        for (content_type, bytes, expected) in table {
            assert_eq!(text(content_type, bytes), Ok(Some(expected.to_owned())), "{content_type} {bytes:?}");
        }
    }

    #[test]
    fn only_text_is_text() {
        assert_eq!(text("image/png", b"\xff\xfea\0"), Ok(None));
        assert_eq!(text("image/png; charset=utf-8", b"\x89PNG"), Ok(None));
        let table: [(&str, &[u8], &str); 8] = [
            ("text/plain; charset=us-ascii", b"\xfc", "is not text in UTF-8"),
            ("text/plain", b"\xfc", "is not text in UTF-8"),
            ("text/html", b"<meta charset=windows-1252>\xfc", "is not text in UTF-8"),
            ("text/plain; charset=shift_jis", b"\x82", "is not text in Shift_JIS"),
            ("text/plain", b"a\0b\0", "UTF-16 without a byte-order mark"),
            ("text/plain", b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
            ("text/plain; charset=utf-32", b"a\0\0\0", "\"utf-32\""),
            ("text/plain; charset=ibm037", b"\xc1", "\"ibm037\""),
        ];
        for (content_type, bytes, why) in table {
            assert!(text(content_type, bytes).unwrap_err().contains(why), "{content_type} {bytes:?}");
        }
    }

    #[test]
    fn a_header_loses_no_byte() {
        let read = |bytes: &[u8]| header(&HeaderValue::from_bytes(bytes).unwrap());
        assert_eq!([read("\"ü\"".as_bytes()), read(b"\"\xfc\"")], ["\"ü\"", r#""\xfc""#]);
    }
}
