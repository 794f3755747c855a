//! The largest response that a caller accepts.
//!
//! gRPC libraries refuse messages above a limit, which is 4 MiB unless the program sets another
//! one. A caller that accepts larger messages says so in the metadata entry
//! [`MAX_MESSAGE_METADATA`]; all others get at most the default size.
//!
//! It is metadata and no field of requests, so that no method can forget it.

use prost::Message;
use quorus_proto::MAX_MESSAGE_METADATA;
use tonic::{Status, metadata::MetadataMap};

use super::{
    MESSAGE_BYTES_MAX, errors,
    request_context::{FORWARDED, RELAYED},
};

/// The largest message that gRPC libraries accept by default, in bytes.
pub(crate) const BYTES_DEFAULT: usize = 4 * 1024 * 1024;
/// The smallest size limit that a caller can set, in bytes. A step without its values has to fit.
pub(crate) const BYTES_MIN: usize = 64 * 1024;
/// Bytes reserved for the message around the measured parts.
pub(crate) const FRAME_BYTES: usize = 1024;

/// The size limit of a response, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SizeLimit(pub usize);

impl SizeLimit {
    /// Reads the limit from the metadata of a request.
    ///
    /// # Errors
    /// If the metadata entry is not a number, or is too small.
    pub fn of(metadata: &MetadataMap) -> Result<Self, Status> {
        let Some(said) = metadata.get(MAX_MESSAGE_METADATA) else {
            return Ok(Self(if takes_largest(metadata) { MESSAGE_BYTES_MAX } else { BYTES_DEFAULT }));
        };
        let bytes = said.to_str().ok().and_then(|text| text.parse::<usize>().ok()).filter(|bytes| *bytes >= BYTES_MIN);
        let bytes = bytes.ok_or_else(|| {
            let what = format!("must be a number from {BYTES_MIN} on; it is a metadata entry of the call");
            errors::invalid_field(MAX_MESSAGE_METADATA, what)
        })?;
        Ok(Self(bytes.min(MESSAGE_BYTES_MAX)))
    }

    /// The limit in bytes, as it is sent in the metadata entry.
    pub fn bytes(self) -> usize {
        self.0
    }

    /// Returns the remaining limit after a message was added to the response.
    pub fn beside(self, message: &impl Message) -> Self {
        Self(self.0.saturating_sub(message.encoded_len()))
    }

    /// Half of the limit, for one of two parts of a response.
    pub fn half(self) -> Self {
        self.share(2)
    }

    /// An equal share of the limit, for one of `count` parts of a response.
    pub fn share(self, count: usize) -> Self {
        Self(self.0 / count.max(1))
    }

    /// True if all parts fit into the limit.
    pub fn holds<M: Message>(self, parts: &[M]) -> bool {
        self.fitting(parts) == parts.len()
    }

    /// Keeps as many parts as fit, in their order, but at least one. Returns how many were removed.
    pub fn cut<M: Message>(self, parts: &mut Vec<M>) -> u32 {
        let kept = self.count(parts);
        let others = parts.len() - kept;
        parts.truncate(kept);
        u32::try_from(others).unwrap_or(u32::MAX)
    }

    /// Returns how many of these messages fit into the response, but at least 1.
    pub fn count<M: Message>(self, parts: &[M]) -> usize {
        self.fitting(parts).max(1).min(parts.len())
    }

    fn fitting<M: Message>(self, parts: &[M]) -> usize {
        let mut left = self.0.saturating_sub(FRAME_BYTES);
        let fits = |part: &&M| {
            // The size of the part with its protobuf tag and length.
            let size = part.encoded_len() + 8;
            let fits = size <= left;
            left = left.saturating_sub(size);
            fits
        };
        parts.iter().take_while(fits).count()
    }
}

/// True for other nodes, which accept the largest messages without a metadata entry.
fn takes_largest(metadata: &MetadataMap) -> bool {
    metadata.contains_key(FORWARDED) || metadata.contains_key(RELAYED)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;

    fn metadata(entries: &[(&'static str, &str)]) -> MetadataMap {
        let mut metadata = MetadataMap::new();
        for (name, value) in entries {
            metadata.insert(*name, value.parse().unwrap());
        }
        metadata
    }

    #[test]
    fn a_caller_gets_what_it_takes() {
        let size_limit = |entries: &[(&'static str, &str)]| {
            SizeLimit::of(&metadata(entries)).map(SizeLimit::bytes).map_err(|status| status.message().to_owned())
        };
        assert_eq!(size_limit(&[("user-agent", "grpc-python/1.62.0"), ("grpc-timeout", "9S")]), Ok(4 * MIB));
        assert_eq!(size_limit(&[(FORWARDED, "1")]), Ok(MESSAGE_BYTES_MAX), "another node");
        assert_eq!(size_limit(&[(FORWARDED, "1"), (MAX_MESSAGE_METADATA, "100000")]), Ok(100_000), "its caller decides");
        assert_eq!(size_limit(&[(MAX_MESSAGE_METADATA, "99999999999")]), Ok(MESSAGE_BYTES_MAX));
        for bad in ["", "-1", "4MB", "1000"] {
            let message = size_limit(&[(MAX_MESSAGE_METADATA, bad)]).unwrap_err();
            assert!(message.contains("max_message_bytes: must be a number from 65536 on"), "{message}");
        }
    }
}
