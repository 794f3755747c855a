//! Reads the small text files that people hand to a program: tokens, keys, certificates and settings.
//!
//! Editors and shells of Windows write a byte-order mark, and often UTF-16. Unlike [`crate::read_file`], these functions
//! also read pipes, because the person who starts the program chooses the path.

use std::{fs, io, path::Path};

/// The byte-order mark in UTF-8.
const MARK: &[u8] = "\u{feff}".as_bytes();

/// Reads a text in UTF-8 or UTF-16, without byte-order marks.
///
/// # Errors
/// If the file can't be read, or has another encoding.
pub fn read_text(path: &Path) -> io::Result<String> {
    String::from_utf8(read_pem(path)?).map_err(|_| not_text())
}

/// Like [`read_text`], but leaves other encodings as they are. A PEM file may have any bytes between its sections.
///
/// # Errors
/// If the file can't be read, or is damaged UTF-16.
pub fn read_pem(path: &Path) -> io::Result<Vec<u8>> {
    let bytes = from_utf_16(fs::read(path)?).ok_or_else(not_text)?;
    // If several files were joined, each has brought its mark.
    Ok(bytes.split_inclusive(|byte| *byte == b'\n').flat_map(|line| line.strip_prefix(MARK).unwrap_or(line)).copied().collect())
}

/// Converts UTF-16 to UTF-8, and returns other bytes unchanged. `None` if the UTF-16 is damaged.
fn from_utf_16(bytes: Vec<u8>) -> Option<Vec<u8>> {
    // Without a mark, the zero byte of the first character tells the order. That character is ASCII in all these files.
    let unit: fn([u8; 2]) -> u16 = match bytes.as_slice() {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => u16::from_be_bytes,
        _ => return Some(bytes),
    };
    let (pairs, rest) = bytes.as_chunks::<2>();
    let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(unit)).collect();
    text.ok().filter(|_| rest.is_empty()).map(String::into_bytes)
}

fn not_text() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "it is no text in UTF-8 or UTF-16; save it as UTF-8")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file_with(bytes: &[u8]) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), bytes).unwrap();
        file
    }

    #[test]
    fn a_text_is_the_same_however_it_was_saved() {
        let text = "# Grüße\r\ntoken\r\n";
        for saved in [text.to_owned(), format!("\u{feff}{text}"), "\u{feff}# Grüße\r\n\u{feff}token\r\n".to_owned()] {
            let utf_16 = |unit: fn(u16) -> [u8; 2]| saved.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
            for bytes in [saved.clone().into_bytes(), utf_16(u16::to_le_bytes), utf_16(u16::to_be_bytes)] {
                assert_eq!(read_text(file_with(&bytes).path()).unwrap(), text, "{bytes:02x?}");
            }
        }
    }

    #[test]
    fn another_encoding_is_refused_except_between_the_sections_of_pem() {
        let latin_1 = file_with(b"Gr\xfc\xdfe\n");
        assert!(read_text(latin_1.path()).unwrap_err().to_string().contains("save it as UTF-8"));
        assert_eq!(read_pem(latin_1.path()).unwrap(), b"Gr\xfc\xdfe\n");
        assert!(read_pem(file_with(b"\xff\xfea").path()).is_err());
    }
}
