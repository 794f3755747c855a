//! The secrets of one attempt.

use std::{borrow::Cow, collections::BTreeMap, fmt};

use quorus_proto::v1::Payload;

use crate::{Cut, MARKER_END, MARKER_START, mask::Mask};

/// The values of an attempt's secrets, by name. They are kept only as long as the attempt.
#[derive(Clone, Default)]
pub struct Resolved {
    values: BTreeMap<String, String>,
    mask: Mask,
}

impl Resolved {
    pub(crate) fn new(values: BTreeMap<String, String>) -> Self {
        let mask = Mask::new(values.values().map(String::as_str));
        Self { values, mask }
    }

    /// The same secrets, and further values to mask, such as a token that was fetched with them.
    #[must_use]
    pub fn masking(&self, further: Vec<String>) -> Self {
        // No marker has such a name.
        let further = further.into_iter().enumerate().map(|(number, value)| (format!(" {number}"), value));
        Self::new(self.values.clone().into_iter().chain(further).collect())
    }

    /// True if the attempt has no secrets.
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Replaces the markers of known secrets in a JSON text by their values. Markers are always
    /// inside of JSON strings, so the rest of the text stays unchanged, including every digit of
    /// its numbers. Markers with other names stay, too.
    pub fn put_into_json(&self, json: &str) -> String {
        self.put_into(json, |value| {
            let quoted = serde_json::Value::from(value).to_string();
            quoted[1..quoted.len() - 1].to_owned()
        })
    }

    /// Replaces the markers of known secrets in a plain text by their values.
    pub fn put_into_text(&self, text: &str) -> String {
        self.put_into(text, str::to_owned)
    }

    fn put_into(&self, text: &str, form: impl Fn(&str) -> String) -> String {
        let mut out = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(start) = rest.find(MARKER_START) {
            let after = &rest[start + MARKER_START.len()..];
            let found = after.find(MARKER_END).and_then(|end| Some((end, self.values.get(&after[..end])?)));
            match found {
                Some((end, value)) => {
                    out.push_str(&rest[..start]);
                    out.push_str(&form(value));
                    rest = &after[end + MARKER_END.len()..];
                }
                None => {
                    out.push_str(&rest[..start + MARKER_START.len()]);
                    rest = after;
                }
            }
        }
        out.push_str(rest);
        out
    }

    /// Masks all values in a text.
    pub fn mask_text<'a>(&self, text: &'a str) -> Cow<'a, str> {
        self.mask.text(text)
    }

    /// Masks all values in a text that was cut, including the remaining part of a value at the cut.
    pub fn mask_cut_text(&self, text: &str, cut: Cut) -> String {
        self.mask.cut_text(text, cut)
    }

    /// Masks the values that are not ASCII. If the bytes are then decoded in a wrong charset, these would be garbled, but readable.
    pub fn mask_before_decoding<'a>(&self, data: &'a [u8]) -> Cow<'a, [u8]> {
        self.mask.before_decoding(data)
    }

    /// Masks all values in a payload.
    pub fn mask_payload(&self, payload: Payload) -> Payload {
        if self.is_empty() {
            return payload;
        }
        let json = payload.encoding.is_empty() || payload.encoding == "json";
        let data = self.mask_bytes(&payload.data, json).into_owned().into();
        Payload { data, encoding: payload.encoding }
    }

    /// Masks all values in the bytes of a payload. The result is valid JSON if the payload was.
    pub fn mask_bytes<'a>(&self, data: &'a [u8], json: bool) -> Cow<'a, [u8]> {
        if json { self.mask.json(data) } else { self.mask.bytes(data) }
    }
}

impl fmt::Debug for Resolved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.values.keys()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::marker;

    fn resolved() -> Resolved {
        Resolved::new(BTreeMap::from([("token".to_owned(), "a\"b\\c".to_owned())]))
    }

    #[test]
    fn json_stays_json_and_its_numbers_stay_as_they_were() {
        let json = format!("{{\"n\": 123456789012345678901234567890, \"auth\": \"Bearer {}\"}}", marker("token"));
        let put = resolved().put_into_json(&json);
        assert!(put.contains("123456789012345678901234567890"));
        let value: serde_json::Value = serde_json::from_str(&put).unwrap();
        assert_eq!(value["auth"], "Bearer a\"b\\c");
    }

    #[test]
    fn other_markers_stay() {
        let text = format!("{} {} {{{{quorus.secret:", marker("token"), marker("other"));
        assert_eq!(resolved().put_into_text(&text), format!("a\"b\\c {} {{{{quorus.secret:", marker("other")));
    }

    #[test]
    fn debug_output_has_names_only() {
        assert_eq!(format!("{:?}", resolved()), "{\"token\"}");
    }
}
