//! Unpacks the bodies of HTTP messages, as their `Content-Encoding` says.
//!
//! Invariant: no more than the caller's limit is unpacked, however small the packed body is.

use std::io::Read;

use bytes::Bytes;
use flate2::bufread::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use reqwest::header::{CONTENT_ENCODING, HeaderMap};

/// How many times a body may be compressed.
const LAYERS_MAX: usize = 3;
/// Registered compressions that nodes can't unpack.
const UNSUPPORTED: [&str; 6] = ["br", "compress", "dcb", "dcz", "x-compress", "zstd"];

/// Why a body can't be unpacked. The messages continue a sentence that begins with "the body".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotUnpacked {
    /// The unpacked body is longer than the limit.
    #[error("has more than {0} bytes when it is unpacked")]
    TooLarge(usize),
    /// The compression is not one that nodes know.
    #[error("is compressed with {0:?}, but only gzip and deflate can be unpacked")]
    Unsupported(String),
    /// The body is not what its header says.
    #[error("can't be unpacked as {coding}, which its `Content-Encoding` names: {why}")]
    Damaged { coding: String, why: String },
    /// The header names too many compressions.
    #[error("is compressed more than {LAYERS_MAX} times")]
    TooManyLayers,
}

/// Unpacks a body to at most `max` bytes.
///
/// # Errors
/// If the body can't be unpacked, or is too long.
pub fn unpack(headers: &HeaderMap, mut body: Bytes, max: usize) -> Result<Bytes, NotUnpacked> {
    // The answer to HEAD has the headers of a body, but no body.
    if body.is_empty() {
        return Ok(body);
    }
    let lines = headers.get_all(CONTENT_ENCODING).iter().map(|line| super::charset::header(line).to_ascii_lowercase());
    let named = lines.collect::<Vec<_>>().join(",");
    let codings: Vec<_> = named.split(',').map(str::trim).filter(|coding| !["", "identity", "none"].contains(coding)).collect();
    if codings.len() > LAYERS_MAX {
        return Err(NotUnpacked::TooManyLayers);
    }
    for coding in codings.into_iter().rev() {
        body = match coding {
            "gzip" | "x-gzip" => read(MultiGzDecoder::new(&*body), coding, max)?,
            "deflate" if has_zlib_header(&body) => read(ZlibDecoder::new(&*body), coding, max)?,
            // Some servers leave out the header that the standard demands.
            "deflate" => read(DeflateDecoder::new(&*body), coding, max)?,
            // Some servers name the charset here, or another word that is no compression.
            _ if !UNSUPPORTED.contains(&coding) && std::str::from_utf8(&body).is_ok() => body,
            _ => return Err(NotUnpacked::Unsupported(coding.to_owned())),
        };
    }
    if body.len() > max { Err(NotUnpacked::TooLarge(max)) } else { Ok(body) }
}

fn read(decoder: impl Read, coding: &str, max: usize) -> Result<Bytes, NotUnpacked> {
    let mut unpacked = Vec::new();
    match decoder.take(max as u64 + 1).read_to_end(&mut unpacked) {
        Ok(length) if length > max => Err(NotUnpacked::TooLarge(max)),
        Ok(_) => Ok(unpacked.into()),
        Err(error) => Err(NotUnpacked::Damaged { coding: coding.to_owned(), why: error.to_string() }),
    }
}

/// Checks the method and the checksum in the first two bytes (RFC 1950).
fn has_zlib_header(body: &[u8]) -> bool {
    matches!(*body, [first, second, ..] if first & 0x0f == 8 && u16::from_be_bytes([first, second]).is_multiple_of(31))
}

#[cfg(test)]
mod tests {
    use flate2::{
        Compression,
        read::{DeflateEncoder, GzEncoder, ZlibEncoder},
    };

    use super::*;

    const TEXT: &[u8] = b"some text, and some more text";

    fn packed(mut encoder: impl Read) -> Vec<u8> {
        let mut bytes = Vec::new();
        encoder.read_to_end(&mut bytes).unwrap();
        bytes
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        packed(GzEncoder::new(bytes, Compression::fast()))
    }

    fn zlib(bytes: &[u8]) -> Vec<u8> {
        packed(ZlibEncoder::new(bytes, Compression::fast()))
    }

    fn unpacked(coding: &str, body: &[u8]) -> Result<Bytes, NotUnpacked> {
        unpack(&HeaderMap::from_iter([(CONTENT_ENCODING, coding.parse().unwrap())]), Bytes::copy_from_slice(body), 100)
    }

    #[test]
    fn each_common_form_is_unpacked() {
        let table = [
            ("gzip", gzip(TEXT)),
            ("X-GZIP", [gzip(&TEXT[..4]), gzip(&TEXT[4..])].concat()),
            ("deflate", zlib(TEXT)),
            ("deflate", packed(DeflateEncoder::new(TEXT, Compression::fast()))),
            ("deflate, gzip", gzip(&zlib(TEXT))),
            ("identity", TEXT.to_vec()),
            ("UTF-8", TEXT.to_vec()),
        ];
        for (coding, body) in table {
            assert_eq!(unpacked(coding, &body).as_deref(), Ok(TEXT), "{coding}");
        }
        assert_eq!(unpacked("br", b""), Ok(Bytes::new()));
    }

    #[test]
    fn what_can_not_be_unpacked_is_refused_with_the_reason() {
        assert_eq!(unpacked("gzip", &gzip(&[0; 100])).unwrap().len(), 100);
        assert_eq!(unpacked("gzip", &gzip(&[0; 101])), Err(NotUnpacked::TooLarge(100)));
        assert_eq!(unpacked("br", TEXT), Err(NotUnpacked::Unsupported("br".to_owned())));
        assert_eq!(unpacked("lz4", b"\xff"), Err(NotUnpacked::Unsupported("lz4".to_owned())));
        assert_eq!(unpacked("gzip,gzip,gzip,gzip", TEXT), Err(NotUnpacked::TooManyLayers));
        for (coding, body) in [("gzip", TEXT), ("gzip", &gzip(TEXT)[..20]), ("deflate", &zlib(TEXT)[..12])] {
            assert!(matches!(unpacked(coding, body), Err(NotUnpacked::Damaged { .. })), "{coding} {body:?}");
        }
    }
}
