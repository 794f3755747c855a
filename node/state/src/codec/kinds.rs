//! Names of the kinds of stored events and outcomes, from the descriptors. Tests compare them with
//! the kinds that they cover, to find one that was forgotten.

use std::{collections::BTreeSet, sync::LazyLock};

use prost_reflect::{DescriptorPool, DynamicMessage, OneofDescriptor};

/// The type of stored events.
pub(crate) const EVENT: &str = "quorus.log.v1.Event";
/// The type of stored outcomes of attempts.
pub(crate) const OUTCOME: &str = "quorus.log.v1.Outcome";

static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| DescriptorPool::decode(quorus_proto::DESCRIPTORS).unwrap());

/// The names of all kinds of a message, for example `step_queued`.
pub(crate) fn all(message: &str) -> BTreeSet<String> {
    kind(message).fields().map(|field| field.name().to_owned()).collect()
}

/// The name of the kind that an encoded message has.
pub(crate) fn of(message: &str, bytes: &[u8]) -> String {
    let kind = kind(message);
    let decoded = DynamicMessage::decode(kind.parent_message().clone(), bytes).unwrap();
    let field = kind.fields().find(|field| decoded.has_field(field)).unwrap();
    field.name().to_owned()
}

fn kind(message: &str) -> OneofDescriptor {
    let message = POOL.get_message_by_name(message).unwrap();
    message.oneofs().find(|choice| choice.name() == "kind").unwrap()
}
