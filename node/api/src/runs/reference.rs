//! References to values of runs. A response has a reference in place of a value that is too large
//! for the caller, who gets the value with `GetPayload`.
//!
//! A reference is `namespace/run id/uid/` and a [`ValueLocation`]; ids have no slash. A value that
//! is too large for one message is returned in parts. The reference to the next part has `#`, the
//! offset, `-` and a digest of the whole value at its end, so that parts of different values are
//! never joined.

use quorus_engine::{Failure, Payload, RunUid, StepId};
use quorus_node_request::wire::{
    SizeLimit, errors,
    errors::reason,
    history_event, to_proto,
    value_location::{ValueKind, ValueLocation},
};
use quorus_node_service::ServiceContext;
use quorus_node_state::store::{ShardStore, StoreError, digest};
use quorus_proto::v1;
use quorus_raft::GroupId;
use sha2::{Digest, Sha256};
use tonic::{Code, Status};

use super::write_only;

/// Bytes reserved for the message around a part of a value.
const FRAME_BYTES: usize = 4 * 1024;

/// A parsed reference to a value of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reference<'a> {
    /// Namespace of the run.
    pub(crate) namespace: &'a str,
    /// Id of the run.
    pub(crate) run_id: &'a str,
    uid: RunUid,
    location: ValueLocation<'a>,
    /// The reference without offset and digest.
    text: &'a str,
    next: Option<(usize, &'a str)>,
}

impl<'a> Reference<'a> {
    /// Parses a reference; `None` if the text is not one.
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let (text, next) = match text.split_once('#') {
            Some((text, next)) => {
                let (from, digest) = next.split_once('-')?;
                (text, Some((from.parse().ok()?, digest)))
            }
            None => (text, None),
        };
        let mut words = text.splitn(4, '/');
        let (namespace, run_id, uid, location) = (words.next()?, words.next()?, words.next()?, words.next()?);
        let uid = RunUid(u128::from_str_radix(uid, 16).ok()?);
        Some(Self { namespace, run_id, uid, location: ValueLocation::parse(location)?, text, next })
    }

    /// Returns the value, or as much of it as the caller accepts.
    pub(crate) fn resolve(
        &self,
        context: &ServiceContext,
        shard: GroupId,
        size_limit: SizeLimit,
    ) -> Result<v1::GetPayloadResponse, Status> {
        let store = context.store(shard);
        let known = store.run_summary(self.uid).map_err(|error| errors::internal(&error))?;
        if known.is_none_or(|run| run.info.namespace != self.namespace || run.info.run_id != self.run_id) {
            return Err(errors::run_not_found(self.namespace, self.run_id));
        }
        let value = self.find(context, &store)?.ok_or_else(|| self.gone())?;
        self.part(value, size_limit.bytes().saturating_sub(FRAME_BYTES)).ok_or_else(|| self.gone())
    }

    fn gone(&self) -> Status {
        let message = format!("run {:?} does not have this value any more; ask for the run again", self.run_id);
        errors::status(Code::NotFound, reason::PAYLOAD_NOT_FOUND, message)
    }

    fn find(&self, context: &ServiceContext, store: &ShardStore) -> Result<Option<v1::Payload>, Status> {
        let internal = |error: StoreError| errors::internal(&error);
        let details = |failure: Option<Failure>| failure.and_then(|failure| failure.details);
        let found: Option<Payload> = match self.location {
            ValueLocation::Run(kind) => {
                let Some(head) = store.run_head(self.uid).map_err(internal)? else { return Ok(None) };
                match kind {
                    ValueKind::Input => {
                        let Some(info) = store.run_info(self.uid).map_err(internal)? else { return Ok(None) };
                        let plan = context.plans.get(store, digest(&info, &head)).map_err(|error| errors::internal(&error))?;
                        return Ok(Some(write_only::shown_input(&plan, &info.input)));
                    }
                    ValueKind::Output => head.output,
                    ValueKind::Failure => details(head.failure),
                    ValueKind::Attention => details(head.attention.and_then(|attention| attention.failure).or(head.failure)),
                    ValueKind::Checkpoint | ValueKind::Payload => None,
                }
            }
            ValueLocation::Step(id, kind) => {
                let Some(state) = store.step(self.uid, &StepId::from(id)).map_err(internal)? else { return Ok(None) };
                match kind {
                    ValueKind::Output => state.output,
                    ValueKind::Checkpoint => state.checkpoint,
                    ValueKind::Failure => details(state.failure),
                    ValueKind::Input | ValueKind::Attention | ValueKind::Payload => None,
                }
            }
            ValueLocation::Event(sequence, kind) => {
                let events = store.history(self.uid, sequence, 1).map_err(internal)?;
                let mut wire: Vec<_> = events.iter().map(|(sequence, event)| history_event::event(*sequence, event)).collect();
                write_only::hide(&context.plans, store, &events, &mut wire);
                let Some(event) = wire.pop() else { return Ok(None) };
                return Ok(match kind {
                    ValueKind::Payload => event.payload,
                    ValueKind::Failure => event.failure.and_then(|failure| failure.details),
                    ValueKind::Input | ValueKind::Output | ValueKind::Checkpoint | ValueKind::Attention => None,
                });
            }
        };
        Ok(found.as_ref().map(to_proto::payload))
    }

    /// Returns the next part of a value, with at most `bytes_max` bytes. `None` if the value has
    /// changed since its first part was returned.
    fn part(&self, mut value: v1::Payload, bytes_max: usize) -> Option<v1::GetPayloadResponse> {
        if self.next.is_none() && value.data.len() <= bytes_max {
            return Some(v1::GetPayloadResponse { payload: Some(value), next_reference: String::new() });
        }
        let whole = data_encoding::HEXLOWER.encode(&Sha256::digest(&value.data)[..8]);
        let from = match self.next {
            Some((from, digest)) if digest == whole && from <= value.data.len() => from,
            Some(_) => return None,
            None => 0,
        };
        let to = value.data.len().min(from + bytes_max);
        let next_reference = if to < value.data.len() { format!("{}#{to}-{whole}", self.text) } else { String::new() };
        value.data = value.data.slice(from..to);
        Some(v1::GetPayloadResponse { payload: Some(value), next_reference })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_reference_is_none() {
        for text in
            ["", "n/r/7", "n/r/x/run/output", "n/r/7/run/everything", "n/r/7/event/payload/x", "n/r/7/run/output#9", "n/r/7/run/output/a"]
        {
            assert_eq!(Reference::parse(text), None, "{text}");
        }
    }

    #[test]
    fn the_parts_of_a_value_are_the_value() {
        let value = |text: &'static str| v1::Payload { data: text.into(), encoding: "json".to_owned() };
        let mut reference = "n/r/7/run/output".to_owned();
        let mut whole = Vec::new();
        while !reference.is_empty() {
            let part = Reference::parse(&reference).unwrap().part(value("[1, 2, 3]"), 4).unwrap();
            let payload = part.payload.unwrap();
            assert!(payload.data.len() <= 4 && payload.encoding == "json");
            whole.extend_from_slice(&payload.data);
            if !part.next_reference.is_empty() {
                let next = Reference::parse(&part.next_reference).unwrap();
                assert_eq!(next.part(value("[3, 2, 1]"), 4), None, "another value is there now");
            }
            reference = part.next_reference;
        }
        assert_eq!(whole, b"[1, 2, 3]");
    }
}
