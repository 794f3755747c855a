//! Stores the latest try of the calls that were repeated, so that an earlier try which arrives late changes nothing.

use bytes::Bytes;
use prost::Message as _;
use quorus_proto::log::{CallTry, StoredTries};

use crate::{
    codec::decode,
    store::{
        SYSTEM_GROUP, StoreError,
        key::{Family, KeyWriter},
        overlay::Overlay,
    },
};

/// The number of repeated calls that are remembered.
const CALLS_KEPT: usize = 256;

fn key() -> Bytes {
    KeyWriter::new(SYSTEM_GROUP, Family::Tries, 0).finish()
}

/// Notes a try. Returns false if a later try of its call was applied.
pub(in crate::system) fn admit(overlay: &mut Overlay<'_>, tried: CallTry) -> Result<bool, StoreError> {
    let mut stored: StoredTries = overlay.get(&key())?.map(|bytes| decode("tries", bytes)).transpose()?.unwrap_or_default();
    if let Some(known) = stored.tries.iter().find(|known| known.call == tried.call).filter(|known| known.numbers >= tried.numbers) {
        return Ok(known.numbers == tried.numbers);
    }
    if tried.is_repeated() {
        stored.tries.retain(|known| known.call != tried.call);
        stored.tries.push(tried);
        stored.tries.drain(..stored.tries.len().saturating_sub(CALLS_KEPT));
        overlay.put(key(), stored.encode_to_vec().into());
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use quorus_raft::disk::{Disk, MemoryDisk};

    use super::*;

    #[test]
    fn only_tries_before_the_latest_one_of_a_remembered_call_are_refused() {
        let disk: &dyn Disk = &MemoryDisk::new();
        let mut overlay = Overlay::new(disk);
        let mut admits = |call: &str, numbers: &[u32]| admit(&mut overlay, CallTry { call: call.into(), numbers: numbers.into() }).unwrap();
        assert!(admits("a", &[0, 0]) && admits("a", &[0, 0]), "one try may have several commands");
        assert!(admits("a", &[0, 1, 3]) && admits("a", &[1, 0]) && admits("a", &[1, 0]));
        assert!(!admits("a", &[0, 0]) && !admits("a", &[0, 9]));
        assert!((0..2 * CALLS_KEPT).all(|call| admits(&format!("once{call}"), &[0])));
        assert!((1..CALLS_KEPT).all(|call| admits(&format!("twice{call}"), &[1])));
        assert!(!admits("a", &[0, 0]), "calls without a repetition take no room");
        assert!(admits("last", &[1]) && admits("a", &[0, 0]));
    }

    #[test]
    fn tries_keep_their_bytes_and_need_format_6() {
        use crate::{
            codec::golden,
            formats::Format,
            system::{Source, SystemCommand},
        };
        let tried = CallTry { call: "a".into(), numbers: vec![1, 0] };
        let source = Source { origin: None, call_try: Some(tried.clone()) };
        let encoded = |format| SystemCommand::CommitMark(7).encode_from(source.clone(), quorus_engine::Timestamp(1), format);
        golden::check("system_record_with_try_v6", &encoded(Format::V6));
        golden::check("stored_tries_v6", &StoredTries { tries: vec![tried] }.encode_to_vec());
    }
}
