//! Turns the bytes of a file into text: definitions, inputs, settings, secrets, keys, certificates and the results of commands.
//!
//! A file is UTF-8, or begins with the byte-order mark of UTF-8 or UTF-16. `client/conformance/vectors/text.json` has the cases.
//!
//! Invariant: no encoding is guessed, and no byte is replaced. Both could change a value unnoticed.

use std::{fs, io, path::Path};

/// Why bytes are not text. It has nothing of the content, which may be secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it {}; save it as UTF-8", self.cause())]
pub enum NotText {
    /// Some bytes are no character.
    Malformed {
        /// The name of the encoding in which they were read.
        encoding: &'static str,
        /// The line with the first of them, from 1.
        line: usize,
    },
    /// UTF-32, and UTF-16 without a mark, can be valid UTF-8. Only these characters tell them from a text.
    Nul,
}

impl NotText {
    /// The cause without the remedy. It continues a sentence that begins with the name of the bytes.
    pub fn cause(self) -> String {
        match self {
            Self::Malformed { encoding, line } => format!("is not text in {encoding} (line {line})"),
            Self::Nul => "has NUL characters, as UTF-32 and UTF-16 without a byte-order mark do".to_owned(),
        }
    }
}

/// Decodes UTF-8, or what a byte-order mark names. That mark is removed, and nothing else is changed.
///
/// # Errors
/// If the bytes are anything else.
pub fn decode_text(bytes: &[u8]) -> Result<String, NotText> {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if text.contains('\0') {
        return Err(NotText::Nul);
    }
    if is_malformed {
        let valid = text.chars().take_while(|character| *character != char::REPLACEMENT_CHARACTER);
        let line = 1 + valid.filter(|character| *character == '\n').count();
        return Err(NotText::Malformed { encoding: encoding.name(), line });
    }
    Ok(text.into_owned())
}

/// Like [`decode_text`], for files that people join, such as certificates. Each of them has brought its mark.
pub(crate) fn decode_joined(bytes: &[u8]) -> Result<String, NotText> {
    let text = decode_text(bytes)?;
    Ok(text.split_inclusive('\n').map(|line| line.trim_start_matches('\u{feff}')).collect())
}

/// Reads a text without its byte-order marks.
///
/// Unlike [`crate::read_file`], this also reads a pipe, because the person who starts the program chooses the path.
///
/// # Errors
/// If the file can't be read, or is [`NotText`].
pub fn read_text(path: &Path) -> io::Result<String> {
    decode_joined(&fs::read(path)?).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_has_the_cause_and_the_remedy() {
        let message = |bytes: &[u8]| decode_text(bytes).unwrap_err().to_string();
        assert_eq!(message(b"a: b\r\nname: Gr\xfc\xdfe\r\n"), "it is not text in UTF-8 (line 2); save it as UTF-8");
        assert_eq!(message(b"\xff\xfea"), "it is not text in UTF-16LE (line 1); save it as UTF-8");
        assert_eq!(message(b"\xe4\0"), "it has NUL characters, as UTF-32 and UTF-16 without a byte-order mark do; save it as UTF-8");
    }
}
