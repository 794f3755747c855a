//! Masks secrets in texts that leave an executor. Also finds them in the forms to which programs
//! commonly convert them.
//!
//! This can't be complete: a program may change a secret in ways that nobody recognises.

use std::{borrow::Cow, collections::BTreeSet, fmt};

use base64::Engine as _;
use data_encoding::HEXLOWER;
use serde_json::Value;

/// Text that replaces a secret.
pub const MASK: &str = "***";

/// Minimum length of values that are masked. Shorter ones would also match unrelated words and
/// numbers.
const CHARS_MIN: usize = 4;
/// Minimum length of single lines that are masked in a value with several lines, such as a key in
/// PEM format.
const LINE_MIN: usize = 8;
/// Minimum length of the base64 form of a value. Shorter ones would also match other text.
const BASE64_MIN: usize = 6;

/// The end at which a text was cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// The start is missing: the text is the last part of a longer one.
    Start,
    /// The end is missing: the text is the first part of a longer one.
    End,
}

/// The texts to mask. The longest come first, so that a value is masked as a whole even if it
/// contains another one.
#[derive(Clone, Default)]
pub struct Mask {
    needles: Vec<String>,
    /// Strings in JSON that begin like this are not masked.
    spared: Option<&'static str>,
}

impl fmt::Debug for Mask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mask").finish_non_exhaustive()
    }
}

impl Mask {
    /// A mask for these values.
    pub fn new<'a>(values: impl Iterator<Item = &'a str>) -> Self {
        let mut needles = BTreeSet::new();
        for value in values {
            let lines = value.lines().filter(|line| line.len() >= LINE_MIN && line.len() < value.len());
            for text in std::iter::once(value).chain(lines).filter(|text| text.len() >= CHARS_MIN) {
                needles.extend(forms(text));
            }
        }
        let mut needles: Vec<String> = needles.into_iter().collect();
        needles.sort_by_key(|needle| std::cmp::Reverse(needle.len()));
        Self { needles, spared: None }
    }

    /// Does not mask strings in JSON that begin with `start`.
    #[must_use]
    pub fn sparing(self, start: &'static str) -> Self {
        Self { spared: Some(start), ..self }
    }

    /// Masks a text.
    pub fn text<'a>(&self, text: &'a str) -> Cow<'a, str> {
        let mut masked = Cow::Borrowed(text);
        for needle in &self.needles {
            if masked.contains(needle.as_str()) {
                masked = Cow::Owned(masked.replace(needle.as_str(), MASK));
            }
        }
        masked
    }

    /// Masks a text that was cut. Also masks the remaining part of a value at the cut.
    pub(crate) fn cut_text(&self, text: &str, cut: Cut) -> String {
        let mut masked = self.text(text).into_owned();
        let overlaps = self.needles.iter().map(|needle| match cut {
            Cut::End => overlap(needle.bytes(), masked.bytes()),
            Cut::Start => overlap(needle.bytes().rev(), masked.bytes().rev()),
        });
        let left = overlaps.max().unwrap_or_default();
        if left < CHARS_MIN {
            return masked;
        }
        match cut {
            Cut::End => {
                let start = (0..=masked.len() - left).rev().find(|at| masked.is_char_boundary(*at)).unwrap_or_default();
                masked.replace_range(start.., MASK);
            }
            Cut::Start => {
                let end = (left..=masked.len()).find(|at| masked.is_char_boundary(*at)).unwrap_or(masked.len());
                masked.replace_range(..end, MASK);
            }
        }
        masked
    }

    /// Masks data of any kind.
    pub fn bytes<'a>(&self, data: &'a [u8]) -> Cow<'a, [u8]> {
        without(data, self.needles.iter())
    }

    /// Masks the values that can't be found any more once the data has been decoded in another charset than UTF-8.
    pub(crate) fn before_decoding<'a>(&self, data: &'a [u8]) -> Cow<'a, [u8]> {
        without(data, self.needles.iter().filter(|needle| !needle.is_ascii()))
    }

    /// Masks JSON, which stays valid.
    pub fn json<'a>(&self, data: &'a [u8]) -> Cow<'a, [u8]> {
        // Without escapes in the JSON, a value can only occur unchanged, so a search of the bytes
        // is enough.
        let escaped = data.contains(&b'\\');
        if !escaped && !self.needles.iter().any(|needle| find(data, needle.as_bytes()).is_some()) {
            return Cow::Borrowed(data);
        }
        let Ok(value) = serde_json::from_slice::<Value>(data) else { return self.bytes(data) };
        let masked = self.value(value.clone());
        if masked == value { Cow::Borrowed(data) } else { Cow::Owned(masked.to_string().into_bytes()) }
    }

    fn value(&self, value: Value) -> Value {
        match value {
            Value::String(text) if self.spared.is_some_and(|start| text.starts_with(start)) => Value::String(text),
            Value::String(text) => Value::String(self.text(&text).into_owned()),
            Value::Array(items) => Value::Array(items.into_iter().map(|item| self.value(item)).collect()),
            Value::Object(fields) => {
                Value::Object(fields.into_iter().map(|(key, item)| (self.text(&key).into_owned(), self.value(item))).collect())
            }
            Value::Number(number) => match self.text(&number.to_string()) {
                Cow::Borrowed(_) => Value::Number(number),
                Cow::Owned(masked) => Value::String(masked),
            },
            Value::Bool(_) | Value::Null => value,
        }
    }
}

fn without<'a, 'n>(data: &'a [u8], needles: impl Iterator<Item = &'n String>) -> Cow<'a, [u8]> {
    needles.fold(Cow::Borrowed(data), |masked, needle| replaced(&masked, needle.as_bytes()).map_or(masked, Cow::Owned))
}

fn find(data: &[u8], needle: &[u8]) -> Option<usize> {
    let first = *needle.first()?;
    let mut from = 0;
    loop {
        let place = from + data.get(from..)?.iter().position(|byte| *byte == first)?;
        if data[place..].starts_with(needle) {
            return Some(place);
        }
        from = place + 1;
    }
}

fn replaced(data: &[u8], needle: &[u8]) -> Option<Vec<u8>> {
    let mut place = find(data, needle)?;
    let (mut out, mut rest) = (Vec::with_capacity(data.len()), data);
    loop {
        out.extend_from_slice(&rest[..place]);
        out.extend_from_slice(MASK.as_bytes());
        rest = &rest[place + needle.len()..];
        match find(rest, needle) {
            Some(next) => place = next,
            None => break,
        }
    }
    out.extend_from_slice(rest);
    Some(out)
}

/// Length of the longest prefix of `needle` that is also at the end of `text`.
fn overlap(needle: impl ExactSizeIterator<Item = u8>, text: impl ExactSizeIterator<Item = u8>) -> usize {
    let needle: Vec<u8> = needle.collect();
    // For each prefix of the needle, the length of its longest proper prefix that is also its
    // suffix (Knuth-Morris-Pratt).
    let mut shorter = vec![0; needle.len()];
    let step = |shorter: &[usize], mut matched: usize, byte: u8| {
        while matched > 0 && needle.get(matched) != Some(&byte) {
            matched = shorter[matched - 1];
        }
        matched + usize::from(needle.get(matched) == Some(&byte))
    };
    for at in 1..needle.len() {
        shorter[at] = step(&shorter, shorter[at - 1], needle[at]);
    }
    let before = text.len().saturating_sub(needle.len());
    text.skip(before).fold(0, |matched, byte| step(&shorter, matched, byte))
}

/// The forms in which programs print a value.
fn forms(text: &str) -> Vec<String> {
    let quoted = Value::from(text).to_string();
    let json = quoted[1..quoted.len() - 1].to_owned();
    let hex = HEXLOWER.encode(text.as_bytes());
    let percent = |kept: &[u8]| -> String {
        let is_kept = |byte: &u8| byte.is_ascii_alphanumeric() || kept.contains(byte);
        text.bytes().map(|byte| if is_kept(&byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") }).collect()
    };
    let mut forms = vec![
        text.to_owned(),
        // JSON escapes of different languages: Python escapes all but ASCII, Go escapes characters
        // of HTML, and PHP escapes slashes.
        escaped(&json, |c| !c.is_ascii()),
        escaped(&json, |c| "<>&".contains(c)),
        json.replace('/', "\\/"),
        json,
        // A file that was saved on Windows.
        text.replace('\n', "\r\n"),
        // Shells quote a value like this when they show commands or variables.
        text.replace('\'', "'\\''"),
        text.replace('\'', "'\"'\"'"),
        hex.to_uppercase(),
        hex,
    ];
    for kept in [&b"-._~"[..], b"-._~/"] {
        let encoded = percent(kept);
        forms.push(encoded.replace("%20", "+"));
        forms.push(lower_case_escapes(&encoded));
        forms.push(encoded);
    }
    forms.extend(base64(text));
    let wide = [u16::to_le_bytes, u16::to_be_bytes].map(|order| utf_16(text, order));
    forms.extend(wide.into_iter().filter(|form| form.chars().count() >= CHARS_MIN));
    forms
}

/// What remains of a value in UTF-16 when it is read as UTF-8. A command prints that if it shows a secret's file.
fn utf_16(text: &str, order: fn(u16) -> [u8; 2]) -> String {
    let bytes: Vec<u8> = text.encode_utf16().flat_map(order).collect();
    String::from_utf8_lossy(&bytes).trim_matches('\0').to_owned()
}

/// Replaces the selected characters in a JSON text by their numeric escapes.
fn escaped(json: &str, is_escaped: impl Fn(char) -> bool) -> String {
    let escape = |c: char| c.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")).collect::<String>();
    json.chars().map(|c| if is_escaped(c) { escape(c) } else { c.to_string() }).collect()
}

/// Converts escapes such as `%2F` to lower case.
fn lower_case_escapes(encoded: &str) -> String {
    let mut parts = encoded.split('%');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| format!("{text}%{}{}", part[..2].to_lowercase(), &part[2..]))
}

/// The base64 forms of a value, for each position at which it may start in the encoded text.
/// Characters that also depend on the text around the value are left out.
fn base64(text: &str) -> Vec<String> {
    let mut forms = Vec::new();
    for before in 0..3 {
        let bytes: Vec<u8> = std::iter::repeat_n(0, before).chain(text.bytes()).collect();
        let whole = bytes.len() * 8 / 6;
        for engine in [&base64::engine::general_purpose::STANDARD_NO_PAD, &base64::engine::general_purpose::URL_SAFE_NO_PAD] {
            let own = &engine.encode(&bytes)[(before * 8).div_ceil(6)..whole];
            if own.len() >= BASE64_MIN {
                forms.push(own.to_owned());
            }
            if before == 0 {
                forms.push(engine.encode(text));
            }
        }
    }
    forms
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mask(values: &[&str]) -> Mask {
        Mask::new(values.iter().copied())
    }

    fn json(mask: &Mask, text: &str) -> String {
        String::from_utf8(mask.json(text.as_bytes()).into_owned()).unwrap()
    }

    #[test]
    fn a_value_goes_in_each_common_form() {
        let mask = mask(&["pa ss/word\"1"]);
        let base64 = base64::engine::general_purpose::STANDARD.encode("pa ss/word\"1");
        for form in ["pa ss/word\"1", "pa ss/word\\\"1", "pa%20ss%2Fword%221", &base64] {
            let masked = mask.text(form);
            assert!(masked.contains(MASK) && !masked.contains("word"), "{form} -> {masked}");
        }
    }

    #[test]
    fn a_value_goes_if_its_file_in_utf_16_is_printed() {
        for value in ["tok-SECRET", "pässwort-SECRET"] {
            for order in [u16::to_le_bytes, u16::to_be_bytes] {
                let file: Vec<u8> = format!("\u{feff}{value}\r\n").encode_utf16().flat_map(order).collect();
                let masked = mask(&[value]).text(&String::from_utf8_lossy(&file)).replace(['\0', '\u{fffd}'], "");
                assert_eq!(masked, "***\r\n");
            }
        }
    }

    #[test]
    fn a_value_goes_in_what_programs_print() {
        let value = "pä's/w&rd \"1";
        let mask = mask(&[value]);
        for form in [
            "{\"a\": \"p\\u00e4's/w&rd \\\"1\"}",
            "{\"a\": \"pä's/w\\u0026rd \\\"1\"}",
            "{\"a\": \"pä's\\/w&rd \\\"1\"}",
            "export A='pä'\\''s/w&rd \"1'",
            "+ echo 'pä'\"'\"'s/w&rd \"1'",
            "a=p%c3%a4%27s%2fw%26rd%20%221",
            "a=p%C3%A4%27s/w%26rd+%221",
            "70c3a427732f77267264202231",
        ] {
            assert!(mask.text(form).contains(MASK), "{form}");
            // Also test the form inside of the JSON output of a command.
            let output = json(&mask, &serde_json::json!({ "stdout": form }).to_string());
            assert!(output.contains(MASK), "{output}");
        }
        for before in ["", "u:", "ann:", "bert:"] {
            let encoded = base64::engine::general_purpose::STANDARD.encode(format!("{before}{value}\n"));
            assert!(mask.text(&encoded).contains(MASK), "{before}");
        }
    }

    #[test]
    fn what_a_cut_leaves_of_a_value_goes_too() {
        let mask = mask(&["abcabcabd-ü-123456"]);
        assert_eq!(mask.cut_text("x abcabcabcab", Cut::End), "x abc***");
        assert_eq!(mask.cut_text("x abcabcabd-ü-123", Cut::End), "x ***");
        assert_eq!(mask.cut_text("ü-123456 x abca", Cut::Start), "*** x abca");
        assert_eq!(mask.cut_text("abcabcabd-ü-123456 abc", Cut::End), "*** abc", "too little to tell anything");
        assert_eq!(mask.cut_text("", Cut::End), "");
        assert_eq!(Mask::default().cut_text("a", Cut::Start), "a");
    }

    #[test]
    fn json_stays_json() {
        let mask = mask(&["12345678", "hunter22"]);
        assert_eq!(json(&mask, r#"{"a": 12345678, "hunter22": ["x hunter22"], "n": 9007199254740993}"#), {
            r#"{"a":"***","***":["x ***"],"n":9007199254740993}"#
        });
        assert_eq!(json(&mask, r#""\u0068unter22""#), r#""***""#, "escapes don't hide a value");
        let untouched = r#"{ "n": 1.0e400 }"#;
        assert_eq!(json(&mask, untouched), untouched, "what has no value stays byte for byte");
    }

    #[test]
    fn lines_of_a_long_value_are_masked_one_by_one() {
        let mask = mask(&["-----BEGIN KEY-----\nabcdefgh12345678\n-----END KEY-----"]);
        assert_eq!(mask.text("found abcdefgh12345678 here"), "found *** here");
    }

    #[test]
    fn a_longer_value_goes_before_a_part_of_it() {
        assert_eq!(mask(&["abcd", "abcdefgh"]).text("abcdefgh abcd"), "*** ***");
    }

    #[test]
    fn bytes_that_are_no_text_are_searched_as_well() {
        assert_eq!(mask(&["abcd"]).bytes(b"\xffabcd\xfeabcd\xfd").as_ref(), b"\xff***\xfe***\xfd");
    }

    #[test]
    fn what_is_too_short_is_left_alone() {
        assert_eq!(mask(&["1"]).text("11 runs"), "11 runs");
    }
}
