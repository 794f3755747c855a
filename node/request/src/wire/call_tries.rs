//! Numbers the tries of a call that changes group 0. A try without an answer may arrive after the call has succeeded, and
//! would undo later changes. Group 0 refuses it by its number.
//!
//! The metadata has the id of the call and the number of the client's try, such as `4f1c.2`. Each node adds a number for its
//! own tries. Invariant: a try that begins later has higher numbers, compared from the left.

use std::sync::{
    OnceLock,
    atomic::{AtomicU32, Ordering},
};

use quorus_proto::{TRY_METADATA, log::CallTry};
use tonic::metadata::{AsciiMetadataValue, MetadataMap};

/// Group 0 stores the id and the numbers, so both are bounded.
const ID_BYTES_MAX: usize = 64;
const NUMBERS_MAX: usize = 8;

/// The tries that this node makes for one request.
pub struct CallTries {
    given: Option<AsciiMetadataValue>,
    /// Most requests change nothing in group 0, so this is read only when it is needed.
    received: OnceLock<CallTry>,
    own: AtomicU32,
}

impl CallTries {
    pub(super) fn of(metadata: &MetadataMap) -> Self {
        Self { given: metadata.get(TRY_METADATA).cloned(), received: OnceLock::new(), own: AtomicU32::new(0) }
    }

    /// The try that is being made. Without valid metadata, the request is a call of its own.
    pub fn current(&self) -> CallTry {
        let new = || CallTry { call: uuid::Uuid::new_v4().simple().to_string(), numbers: Vec::new() };
        let mut current = self.received.get_or_init(|| self.given.as_ref().and_then(parse).unwrap_or_else(new)).clone();
        current.numbers.push(self.own.load(Ordering::Relaxed));
        current
    }

    /// Begins the next try.
    pub fn advance(&self) {
        self.own.fetch_add(1, Ordering::Relaxed);
    }

    /// Gives the current try to another node, with the metadata of a request.
    pub fn hand_on(&self, metadata: &mut MetadataMap) {
        let CallTry { call, numbers } = self.current();
        if let Ok(value) = numbers.iter().fold(call, |text, number| format!("{text}.{number}")).parse() {
            metadata.insert(TRY_METADATA, value);
        }
        // What this node does afterwards must come after all tries of the other one.
        self.advance();
    }
}

fn parse(value: &AsciiMetadataValue) -> Option<CallTry> {
    let (call, numbers) = value.to_str().ok()?.split_once('.')?;
    let numbers: Vec<u32> = numbers.split('.').map(|number| number.parse().ok()).collect::<Option<_>>()?;
    ((1..=ID_BYTES_MAX).contains(&call.len()) && numbers.len() <= NUMBERS_MAX).then(|| CallTry { call: call.to_owned(), numbers })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn received(text: &str) -> CallTries {
        let mut metadata = MetadataMap::new();
        metadata.insert(TRY_METADATA, text.parse().unwrap());
        CallTries::of(&metadata)
    }

    #[test]
    fn later_tries_have_higher_numbers_through_all_nodes() {
        let (first, mut metadata) = (received("abc.1"), MetadataMap::new());
        first.hand_on(&mut metadata);
        let leader = CallTries::of(&metadata);
        let mut tries = vec![leader.current()];
        leader.advance();
        tries.extend([leader.current(), first.current(), received("abc.2").current()]);
        assert!(tries.iter().all(|one| one.call == "abc"));
        assert!(tries.is_sorted_by(|earlier, later| earlier.numbers < later.numbers), "{tries:?}");
    }

    #[test]
    fn a_request_without_valid_metadata_is_a_call_of_its_own() {
        for text in ["", "abc", ".1", "abc.x", "abc.-1", "abc.1.2.3.4.5.6.7.8.9", &format!("{}.1", "a".repeat(65))] {
            let (one, other) = (received(text), received(text));
            assert_eq!((one.current().numbers, one.current().call), (vec![0], one.current().call), "{text}");
            assert_ne!(one.current().call, other.current().call);
        }
    }
}
