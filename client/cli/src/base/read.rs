//! Reads files and stdin as text. It accepts the encodings in which editors and shells save text.
//!
//! A byte-order mark tells the encoding. Without a mark, the zero bytes around the first character
//! tell it, because that character is ASCII in all files that are read here. All kinds of line ends
//! become `\n`. An old code page can't be detected, so such a text is refused: a guess could change
//! names and values.

use std::{
    fmt::Display,
    fs,
    io::{self, Read},
    path::Path,
};

use quorus_executors::yaml::{ignored_tags, with_standard_tags};

use super::failure::Failure;
use crate::output::term;

/// Reads a file as text.
pub(crate) fn file(path: &Path) -> Result<String, Failure> {
    let name = path.display();
    let bytes = fs::read(path).map_err(|error| Failure::error(format!("can't read `{name}`: {error}")))?;
    text(bytes, &format!("`{name}`"))
}

/// Reads YAML in which a number or a boolean may have quotes, and a tag such as `!!str` may have a single `!`.
pub(crate) fn yaml<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, serde_saphyr::Error> {
    serde_saphyr::from_str_with_options(&with_standard_tags(text), serde_saphyr::options! { coerce_quoted_scalars: true })
}

/// Says on stderr which tags of a file have no effect. Such a file is accepted, as it was by earlier releases.
pub(crate) fn warn_of_tags(name: impl Display, text: &str) {
    for (line, tag) in ignored_tags(text) {
        term::note(&format!("warning: {name}:{line}: the YAML tag `{tag}` is ignored; remove it, or put the whole value in quotes\n"));
    }
}

/// Reads a file as text that is then parsed as YAML with tags, and warns of the ignored ones.
pub(crate) fn yaml_file(path: &Path) -> Result<String, Failure> {
    file(path).inspect(|text| warn_of_tags(path.display(), text))
}

/// Says what is wrong with a file in YAML. The library's own `Display` gives advice for programs in Rust.
pub(crate) fn yaml_mistake(error: &serde_saphyr::Error) -> String {
    let text = error.render_with_formatter(&serde_saphyr::UserMessageFormatter);
    text.replace("null is not allowed here", "this is empty or null, but needs a text")
}

/// Reads all of stdin as text.
pub(crate) fn stdin() -> Result<String, Failure> {
    let mut bytes = Vec::new();
    io::stdin().read_to_end(&mut bytes).map_err(|error| Failure::error(format!("can't read stdin: {error}")))?;
    text(bytes, "stdin")
}

/// Reads a file as text, or stdin if the argument is `-`.
pub(crate) fn argument(argument: &str) -> Result<String, Failure> {
    if argument == "-" { stdin() } else { file(Path::new(argument)) }
}

/// Decodes bytes to text. `name` is the name of the file in error messages.
pub(crate) fn text(bytes: Vec<u8>, name: &str) -> Result<String, Failure> {
    let (encoding, mark) = Encoding::of(&bytes);
    let text = match encoding {
        Encoding::Utf8 => utf8(bytes, name)?,
        Encoding::Utf16 { big } => {
            let unit = |pair: &[u8; 2]| if big { u16::from_be_bytes(*pair) } else { u16::from_le_bytes(*pair) };
            let (pairs, rest) = bytes[mark..].as_chunks();
            let text: Result<String, _> = char::decode_utf16(pairs.iter().map(unit)).collect();
            text.ok().filter(|_| rest.is_empty()).ok_or_else(|| broken(name, "UTF-16"))?
        }
        Encoding::Utf32 { big } => {
            let unit = |four: &[u8; 4]| char::from_u32(if big { u32::from_be_bytes(*four) } else { u32::from_le_bytes(*four) });
            let (fours, rest) = bytes[mark..].as_chunks();
            let text: Option<String> = fours.iter().map(unit).collect();
            text.filter(|_| rest.is_empty()).ok_or_else(|| broken(name, "UTF-32"))?
        }
    };
    Ok(quorus_language::applying::plain(text))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Encoding {
    Utf8,
    Utf16 { big: bool },
    Utf32 { big: bool },
}

impl Encoding {
    /// The encoding of a text, by the rules of YAML (5.2) and JSON, and the length of its
    /// byte-order mark.
    fn of(bytes: &[u8]) -> (Self, usize) {
        match bytes {
            [0, 0, 0xfe, 0xff, ..] => (Self::Utf32 { big: true }, 4),
            [0xff, 0xfe, 0, 0, ..] => (Self::Utf32 { big: false }, 4),
            [0xfe, 0xff, ..] => (Self::Utf16 { big: true }, 2),
            [0xff, 0xfe, ..] => (Self::Utf16 { big: false }, 2),
            [0, 0, 0, 1..=255, ..] => (Self::Utf32 { big: true }, 0),
            [1..=255, 0, 0, 0, ..] => (Self::Utf32 { big: false }, 0),
            [0, 1..=255, ..] => (Self::Utf16 { big: true }, 0),
            [1..=255, 0, ..] => (Self::Utf16 { big: false }, 0),
            // A UTF-8 mark is removed later, together with the marks of files that were joined.
            _ => (Self::Utf8, 0),
        }
    }
}

fn utf8(bytes: Vec<u8>, name: &str) -> Result<String, Failure> {
    String::from_utf8(bytes).map_err(|error| {
        let (at, bytes) = (error.utf8_error().valid_up_to(), error.as_bytes());
        let line = bytes[..at].iter().filter(|byte| **byte == b'\n').count() + 1;
        let failure = Failure::error(format!("{name} is no text in UTF-8: there is a byte 0x{:02X} in line {line}", bytes[at]));
        if bytes.contains(&0) {
            return failure.hint("is it a text file?");
        }
        failure.hint("save it as UTF-8; if it has an old encoding such as Windows-1252, `iconv -f WINDOWS-1252 -t UTF-8 FILE` converts it")
    })
}

fn broken(name: &str, encoding: &str) -> Failure {
    Failure::error(format!("{name} begins like a text in {encoding}, but is not valid")).hint("save it as UTF-8")
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# Grüße 🌍\nname: x\n";

    fn units(text: &str, bytes: impl Fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn a_tag_with_a_single_mark_gives_its_type() {
        let written = "a: !seq [!str 1, !int '2', !float '0.5', !bool 'true', !null '', !other 3]\nb: !map {c: !str }\n";
        let expected = serde_json::json!({"a": ["1", 2, 0.5, true, null, 3], "b": {"c": ""}});
        assert_eq!(yaml::<serde_json::Value>(written).unwrap(), expected);
    }

    #[test]
    fn what_says_its_encoding_is_read() {
        let marked = format!("\u{feff}{TEXT}");
        let wide = |text: &str, bytes: fn(u32) -> [u8; 4]| text.chars().flat_map(|c| bytes(u32::from(c))).collect::<Vec<u8>>();
        let forms = [
            TEXT.into(),
            marked.clone().into_bytes(),
            units(&marked, u16::to_le_bytes),
            units(&marked, u16::to_be_bytes),
            units(TEXT, u16::to_le_bytes),
            units(TEXT, u16::to_be_bytes),
            wide(&marked, u32::to_le_bytes),
            wide(TEXT, u32::to_be_bytes),
            TEXT.replace('\n', "\r\n").into_bytes(),
            TEXT.replace('\n', "\r").into_bytes(),
        ];
        for form in forms {
            assert_eq!(text(form.clone(), "x").unwrap(), TEXT, "{form:02x?}");
        }
        assert_eq!(text(Vec::new(), "x").unwrap(), "");
    }

    #[test]
    fn joined_files_lose_each_mark_and_a_mark_within_a_line_stays() {
        let joined = format!("\u{feff}{TEXT}---\r\n\u{feff}{TEXT}a: \"\u{feff}\"\n");
        assert_eq!(text(joined.into_bytes(), "x").unwrap(), format!("{TEXT}---\n{TEXT}a: \"\u{feff}\"\n"));
    }

    #[test]
    fn an_old_code_page_is_named_with_its_place_and_the_remedy() {
        let failure = text(b"a: b\nname: Gr\xfc\xdfe\n".to_vec(), "`x.yaml`").unwrap_err();
        assert_eq!(
            failure.text(),
            "`x.yaml` is no text in UTF-8: there is a byte 0xFC in line 2; save it as UTF-8; if it has an old encoding such as Windows-1252, `iconv -f WINDOWS-1252 -t UTF-8 FILE` converts it"
        );
        assert!(text(b"PK\x03\x04\xff\x00\x00".to_vec(), "x").unwrap_err().text().ends_with("is it a text file?"));
        assert!(text(b"\xff\xfea".to_vec(), "x").unwrap_err().text().contains("UTF-16"));
    }
}
