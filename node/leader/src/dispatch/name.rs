//! The opaque name of a lease. It identifies the shard, the run and the attempt. A lease has the same name under
//! every leader.

use bytes::Bytes;
use prost::Message;
use quorus_engine::{AttemptRef, RunUid, SLOTS_MAX, StepId, Token};
use quorus_node_request::routing::RunKey;
use quorus_proto::peer;

/// Longest lease name that is accepted, in bytes. Steps inside many nested containers have long
/// names, but none is this long.
const BYTES_MAX: usize = 64 * 1024;

/// The fields of the message [`peer::LeaseName`]. Its texts are slices of the encoded name, so that reading it copies
/// nothing.
#[derive(Clone, PartialEq, prost::Message)]
struct Fields {
    #[prost(uint32, tag = "1")]
    shard: u32,
    #[prost(bytes = "bytes", tag = "2")]
    namespace: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    run_id: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    run_uid: Bytes,
    #[prost(bytes = "bytes", tag = "5")]
    step: Bytes,
    #[prost(uint32, tag = "6")]
    attempt: u32,
    #[prost(uint64, tag = "7")]
    token: u64,
    #[prost(uint32, tag = "8")]
    slots: u32,
}

impl Fields {
    fn read(bytes: &Bytes) -> Option<Self> {
        Self::decode((bytes.len() <= BYTES_MAX).then(|| bytes.clone())?).ok().filter(|fields| fields.slots <= SLOTS_MAX)
    }

    /// Namespace, run id and step.
    fn texts(&self) -> Option<[&str; 3]> {
        Some([text(&self.namespace)?, text(&self.run_id)?, text(&self.step)?])
    }

    fn uid(&self) -> Option<RunUid> {
        RunUid::from_bytes(&self.run_uid)
    }
}

/// Messages leave a single slot out. So nothing differs for tasks that take one, and their leases keep the names that
/// earlier versions gave them.
pub(super) fn slots_on_wire(slots: u32) -> u32 {
    if slots > 1 { slots } else { 0 }
}

fn text(bytes: &Bytes) -> Option<&str> {
    std::str::from_utf8(bytes).ok()
}

/// A decoded lease name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseName {
    /// The shard that owns the run.
    pub shard: u32,
    /// Namespace and id of the run.
    pub key: RunKey,
    /// Unique id of the run. A run id can be used again, this id can't.
    pub uid: RunUid,
    /// The attempt: its step, its number and its fencing token.
    pub attempt: AttemptRef,
    /// How many of the worker's slots the task takes. At least 1.
    pub slots: u32,
}

impl LeaseName {
    /// The bytes that the worker gets and sends back. The same lease always has the same bytes.
    pub fn encode(&self) -> Bytes {
        self.to_proto().encode_to_vec().into()
    }

    /// The message whose encoding is [`Self::encode`].
    pub fn to_proto(&self) -> peer::LeaseName {
        peer::LeaseName {
            shard: self.shard,
            namespace: self.key.namespace.to_string(),
            run_id: self.key.run_id.to_string(),
            run_uid: Bytes::copy_from_slice(&self.uid.to_bytes()),
            step: self.attempt.step.to_string(),
            attempt: self.attempt.attempt,
            token: self.attempt.token.0,
            slots: slots_on_wire(self.slots),
        }
    }

    /// `None` if the bytes are not a lease name.
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        let fields = Fields::read(bytes)?;
        let [namespace, run_id, step] = fields.texts()?;
        Some(Self {
            shard: fields.shard,
            key: RunKey::new(namespace, run_id),
            uid: fields.uid()?,
            attempt: AttemptRef { step: StepId::from(step), attempt: fields.attempt, token: Token(fields.token) },
            slots: fields.slots.max(1),
        })
    }

    /// The shard of a lease. `None` if the bytes are not a lease name.
    pub fn decode_shard(bytes: &Bytes) -> Option<u32> {
        let fields = Fields::read(bytes)?;
        fields.texts().zip(fields.uid()).map(|_| fields.shard)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_survives_the_way_to_the_worker_and_back() {
        let name = LeaseName {
            shard: 7,
            key: RunKey::new("default", "r"),
            uid: RunUid(42),
            attempt: AttemptRef { step: "build".into(), attempt: 2, token: Token(9) },
            slots: 1,
        };
        let decode = |bytes: &Bytes| LeaseName::decode(bytes).inspect(|name| assert_eq!(LeaseName::decode_shard(bytes), Some(name.shard)));
        assert_eq!(decode(&name.encode()), Some(name.clone()));
        assert_eq!(name.to_proto().slots, 0, "the name is that of earlier versions");
        let large = LeaseName { slots: 4, ..name.clone() };
        assert_eq!(decode(&large.encode()), Some(large));
        let too_large = LeaseName { slots: SLOTS_MAX + 1, ..name.clone() };
        let not_text = peer::LeaseName { step: "ab".into(), ..name.to_proto() }.encode_to_vec();
        let not_text: Vec<u8> = not_text.into_iter().map(|byte| if byte == b'b' { 0xff } else { byte }).collect();
        let endless = LeaseName { key: RunKey::new(&"n".repeat(BYTES_MAX), "r"), ..name };
        for (bytes, why) in [
            (Bytes::from_static(b"\xff\xff"), "no message"),
            (Bytes::new(), "an empty name has no uid"),
            (not_text.into(), "the step is not a text"),
            (too_large.encode(), "no task takes so many slots"),
            (endless.encode(), "a longer name could break the link to the leader"),
        ] {
            assert_eq!((LeaseName::decode(&bytes), LeaseName::decode_shard(&bytes)), (None, None), "{why}");
        }
    }
}
