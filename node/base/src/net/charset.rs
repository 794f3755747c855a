//! Decodes the text in HTTP messages. The charset comes from a byte-order mark, from the sender's
//! `Content-Type`, or from the declaration in an XML or HTML document. Without any, it is UTF-8.
//!
//! Invariant: no byte is replaced. Errors continue a sentence that begins with "the body".

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, mem::decode_latin1};
use reqwest::header::HeaderValue;
use serde_json::Value;

/// How far into an XML or HTML document its charset may be declared, in bytes.
const DECLARED_WITHIN: usize = 1024;

/// A charset that can be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Charset(&'static Encoding);

impl Charset {
    /// The charset with this name in the Encoding Standard of the WHATWG.
    pub fn named(name: &str) -> Option<Self> {
        Encoding::for_label_no_replacement(name.as_bytes()).map(Self)
    }

    /// Decodes text. A byte-order mark overrides the charset, and is removed.
    ///
    /// # Errors
    /// If the bytes are not text in this charset.
    pub fn decode(self, bytes: &[u8]) -> Result<String, String> {
        // The mark of UTF-32 can begin like that of UTF-16.
        if matches!(bytes, [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..]) {
            return Err("is in UTF-32, which can't be read".to_owned());
        }
        match self.0.decode(bytes) {
            (text, _, false) => Ok(text.into_owned()),
            (_, encoding, true) => Err(format!("is not text in {}", encoding.name())),
        }
    }
}

/// A header as text. HTTP allows only ASCII, but some senders write UTF-8 or ISO 8859-1.
pub fn header(value: &HeaderValue) -> String {
    let bytes = value.as_bytes();
    std::str::from_utf8(bytes).map_or_else(|_| decode_latin1(bytes).into_owned(), str::to_owned)
}

/// The media type of a content type, in lower case and without parameters.
pub fn media_type(content_type: &str) -> String {
    content_type.split(';').next().unwrap_or_default().trim().to_lowercase()
}

/// Parses JSON in any charset.
///
/// # Errors
/// If the bytes are not text, or the text is not JSON.
pub fn json(content_type: &str, bytes: &[u8]) -> Result<Value, String> {
    parse_json(&json_text(content_type, bytes)?)
}

/// Decodes JSON in any charset, without parsing it.
///
/// # Errors
/// If the bytes are not text.
pub fn json_text(content_type: &str, bytes: &[u8]) -> Result<String, String> {
    let encoding = match bytes {
        // JSON begins with an ASCII character. If one of the first two bytes is zero, they are one
        // unit of UTF-16.
        [0, _, ..] => UTF_16BE,
        [_, 0, ..] => UTF_16LE,
        // Neither byte is zero, so this is not UTF-16, even if the sender says so.
        _ => label(content_type)
            .and_then(|label| named(label, bytes))
            .filter(|encoding| ![UTF_16BE, UTF_16LE].contains(encoding))
            .unwrap_or(UTF_8),
    };
    let remedy = "name the charset that it has, as in `content-type: application/json; charset=iso-8859-1`";
    Charset(encoding).decode(bytes).map_err(|why| format!("{why}: {remedy}"))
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
    let is_markup = media.ends_with("xml") || media.ends_with("html");
    let is_text = is_markup || media.starts_with("text/") || media.ends_with("json");
    let label = label(content_type).or_else(|| is_markup.then(|| declared(bytes)).flatten());
    let decoded = match label.map(|label| (label, named(label, bytes))) {
        Some((_, Some(encoding))) => Charset(encoding).decode(bytes),
        Some((label, None)) if Encoding::for_bom(bytes).is_none() && !is_plain_utf_8(label, bytes) => {
            Err(format!("is in the charset {label:?}, which can't be read"))
        }
        // Other bytes than text may begin like a byte-order mark by accident.
        _ if !is_text && std::str::from_utf8(bytes).is_err() => return Ok(None),
        _ => Charset(UTF_8).decode(bytes),
    };
    if is_text { decoded.map(Some) } else { Ok(decoded.ok()) }
}

/// The name of the charset in a content type.
fn label(content_type: &str) -> Option<&str> {
    content_type.split(';').skip(1).find_map(|parameter| {
        let (name, value) = parameter.split_once('=')?;
        name.trim().eq_ignore_ascii_case("charset").then(|| value.trim().trim_matches(['"', '\'']))
    })
}

/// The name in `<?xml encoding="...">` or `<meta charset="...">`. A document that is valid UTF-8 is read as such.
fn declared(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).err()?;
    let head = bytes[..bytes.len().min(DECLARED_WITHIN)].utf8_chunks().next()?.valid();
    let lower = head.to_ascii_lowercase();
    let start = ["encoding=", "charset="].iter().find_map(|key| Some(lower.find(key)? + key.len()))?;
    head[start..].trim_start_matches(['"', '\'']).split(['"', '\'', ' ', ';', '/', '>']).next()
}

/// The charset in which to read bytes with this label. `None` if the label is unknown.
fn named(label: &str, bytes: &[u8]) -> Option<&'static Encoding> {
    let Charset(encoding) = Charset::named(label)?;
    // Some senders name a charset with one byte per character, but write UTF-8. Such a charset can
    // decode all bytes, so it would hide the mistake. Text in it is hardly ever valid UTF-8.
    if encoding.is_single_byte() && std::str::from_utf8(bytes).is_ok() {
        return Some(UTF_8);
    }
    // This label does not say which byte comes first. The zero byte of an ASCII character does.
    let is_big_endian = label.eq_ignore_ascii_case("utf-16") && bytes.first() == Some(&0);
    Some(if is_big_endian { UTF_16BE } else { encoding })
}

/// True if text with an unknown label, such as `utf8mb4`, can be read as UTF-8. UTF-7, UTF-32 and
/// ISO 2022 are valid UTF-8, too, but mean other characters.
fn is_plain_utf_8(label: &str, bytes: &[u8]) -> bool {
    !label.eq_ignore_ascii_case("utf-7") && std::str::from_utf8(bytes).is_ok_and(|text| !text.contains(['\0', '\x1b']))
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
    fn an_integer_keeps_all_its_digits() {
        assert_eq!(json("", b"[123456789012345678901, 1e21]"), Ok(json!(["123456789012345678901", 1e21])));
    }

    #[test]
    fn text_is_read_in_the_charset_that_is_named_anywhere() {
        let table: [(&str, &[u8]); 9] = [
            ("text/plain; charset=iso-8859-1", b"\xfc"),
            ("text/plain", "ü".as_bytes()),
            ("text/csv", "\u{feff}ü".as_bytes()),
            ("application/octet-stream", "ü".as_bytes()),
            ("text/plain; charset=utf8mb4", "ü".as_bytes()),
            ("text/plain", b"\xff\xfe\xfc\0"),
            ("text/plain; charset=utf-16", b"\0\xfc"),
            ("application/xml", b"<?xml version='1.0' encoding='ISO-8859-1'?>\xfc"),
            ("text/html", b"<meta CHARSET=windows-1252>\xfc"),
        ];
        for (content_type, bytes) in table {
            let text = text(content_type, bytes).unwrap().unwrap();
            assert_eq!(text.rsplit('>').next(), Some("ü"), "{content_type} {bytes:?}");
        }
    }

    #[test]
    fn only_text_is_text() {
        assert_eq!(text("image/png", b"\xff\xfea\0"), Ok(None));
        assert_eq!(text("image/png; charset=utf-8", b"\x89PNG"), Ok(None));
        let table: [(&str, &[u8], &str); 4] = [
            ("text/plain", b"\xfc", "is not text in UTF-8"),
            ("text/plain", b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
            ("text/plain; charset=utf-32", b"a\0\0\0", "\"utf-32\""),
            ("text/plain; charset=ibm037", b"\xc1", "\"ibm037\""),
        ];
        for (content_type, bytes, why) in table {
            assert!(text(content_type, bytes).unwrap_err().contains(why), "{content_type} {bytes:?}");
        }
    }
}
