//! Rows of a group that hold one number.

pub mod mark;
pub(crate) mod revision;

use bytes::Bytes;

use super::{StoreError, reader::Reader};
use crate::codec::CodecError;

fn encode(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

/// 0 if the row is missing.
fn get(reader: &(impl Reader + ?Sized), key: &[u8], what: &'static str) -> Result<u64, StoreError> {
    let Some(bytes) = reader.read(key)? else { return Ok(0) };
    let bytes = bytes.as_ref().try_into().map_err(|_| CodecError::Length { what, expected: 8, actual: bytes.len() })?;
    Ok(u64::from_be_bytes(bytes))
}
