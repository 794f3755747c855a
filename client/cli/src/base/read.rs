//! Reads files and stdin as text, by the rule of [`quorus_secrets::decode_text`]. All kinds of line ends become `\n`.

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
    text(&bytes, &format!("`{name}`"))
}

/// Reads YAML in which a number or a boolean may have quotes, and a tag such as `!!str` may have a single `!`.
pub(crate) fn yaml<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, serde_saphyr::Error> {
    serde_saphyr::from_str_with_options(&with_standard_tags(text), serde_saphyr::options! { coerce_quoted_scalars: true })
}

/// Says on stderr which tags of a file have no effect. Such a file is accepted.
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
    text(&bytes, "stdin")
}

/// Reads a file as text, or stdin if the argument is `-`.
pub(crate) fn argument(argument: &str) -> Result<String, Failure> {
    if argument == "-" { stdin() } else { file(Path::new(argument)) }
}

/// Decodes bytes to text. `name` is the name of the file in error messages.
pub(crate) fn text(bytes: &[u8], name: &str) -> Result<String, Failure> {
    let text = quorus_secrets::decode_text(bytes).map_err(|why| Failure::error(format!("can't read {name}: {why}")))?;
    Ok(quorus_language::applying::plain(text))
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
        let forms = [
            TEXT.into(),
            marked.clone().into_bytes(),
            units(&marked, u16::to_le_bytes),
            units(&marked, u16::to_be_bytes),
            TEXT.replace('\n', "\r\n").into_bytes(),
            TEXT.replace('\n', "\r").into_bytes(),
        ];
        for form in forms {
            assert_eq!(text(&form, "x").unwrap(), TEXT, "{form:02x?}");
        }
        assert_eq!(text(b"", "x").unwrap(), "");
    }

    #[test]
    fn joined_files_lose_each_mark_and_a_mark_within_a_line_stays() {
        let joined = format!("\u{feff}{TEXT}---\r\n\u{feff}{TEXT}a: \"\u{feff}\"\n");
        assert_eq!(text(joined.as_bytes(), "x").unwrap(), format!("{TEXT}---\n{TEXT}a: \"\u{feff}\"\n"));
    }

    #[test]
    fn another_encoding_is_named_with_its_file_and_the_remedy() {
        let message = |bytes: &[u8]| text(bytes, "`x.yaml`").unwrap_err().text();
        assert_eq!(message(b"a: b\nname: Gr\xfc\xdfe\n"), "can't read `x.yaml`: it is not text in UTF-8 (line 2); save it as UTF-8");
        assert!(message(&units(TEXT, u16::to_le_bytes)).contains("UTF-16 without a byte-order mark"));
    }
}
