//! Stores the values of a decision, and lets steps and the run refer to them.
//!
//! Folding never reads the data of an input or output. So a step in the replica has a placeholder for data that is a value of
//! the run. Such a step is small enough for the cache, and no value is read back.

use std::collections::HashMap;

use bytes::Bytes;
use quorus_engine::{Event, Payload, StepState};
use quorus_proto::log;
use quorus_raft::{
    GroupId,
    disk::{Batch, Table},
};

use super::CachedRun;
use crate::{
    codec::{StepValues, ValueAt},
    store::{history, payload},
};

/// The placeholder is empty, and has the address of this byte. So it differs from the empty data that an event may bring.
static PLACEHOLDER: [u8; 1] = [0];

fn placeholder() -> Bytes {
    Bytes::from_static(&PLACEHOLDER[..0])
}

impl CachedRun {
    /// Writes the values of a decision whose events were just folded, unless its chunk of the history gets the value. Returns the
    /// number of the run's rows with values before them, or 0 if the decision adds none.
    pub(in crate::replica) fn add_values(&mut self, group: GroupId, decision: &log::RunBatch, events: &[Event], batch: &mut Batch) -> u32 {
        if decision.values.is_empty() || events.is_empty() {
            return 0;
        }
        let before = self.stored.notes.values;
        let values = Values::of(decision, before);
        if let Values::Rows(_) = values {
            for value in &decision.values {
                self.stored.notes.values += 1;
                batch.put(Table::State, payload::value_key(group, self.uid, self.stored.notes.values), value.clone());
            }
        }
        for step in events.iter().filter_map(Event::step) {
            let Some(cached) = self.steps.get_mut(step) else { continue };
            for (payload, at) in places(&mut cached.state, &mut cached.values) {
                if let Some(payload) = payload
                    && let Some(found) = values.find(payload)
                {
                    (payload.data, *at) = (placeholder(), Some(found));
                }
            }
        }
        if let Some(at) = self.head.output.as_ref().and_then(|output| values.find(output)) {
            self.write_output(group, Some(at), batch);
        }
        if let Values::Rows(_) = values { before } else { 0 }
    }
}

/// The places of a decision's values, by the addresses of their data. The data of an event is a clone of its value, so both have the
/// same address.
pub(super) enum Values {
    Chunk(*const u8, ValueAt),
    Rows(HashMap<*const u8, u32>),
}

impl Values {
    /// `before` is the number of the run's rows with values.
    pub(super) fn of(decision: &log::RunBatch, before: u32) -> Self {
        match history::value_at(decision) {
            Some(at) => Self::Chunk(decision.values[0].as_ptr(), at),
            None => Self::Rows(decision.values.iter().map(|value| value.as_ptr()).zip(before + 1..).collect()),
        }
    }

    /// The place of the value that is the data of a payload in one of the decision's events.
    pub(super) fn find(&self, payload: &Payload) -> Option<ValueAt> {
        let data = (!payload.data.is_empty()).then_some(payload.data.as_ptr())?;
        match self {
            Self::Chunk(value, at) => (*value == data).then_some(*at),
            Self::Rows(numbers) => numbers.get(&data).copied().map(ValueAt::Row),
        }
    }
}

/// Puts placeholders into a step that was read from its row.
pub(super) fn after_reading(state: &mut StepState, values: &mut StepValues) {
    for (payload, at) in places(state, values) {
        if let Some(payload) = payload.as_mut().filter(|_| at.is_some()) {
            payload.data = placeholder();
        }
    }
}

/// Forgets the value of each input or output that an event has removed or replaced.
pub(super) fn before_writing(state: &mut StepState, values: &mut StepValues) {
    for (payload, at) in places(state, values) {
        if payload.as_ref().is_none_or(|payload| payload.data.as_ptr() != PLACEHOLDER.as_ptr()) {
            *at = None;
        }
    }
}

fn places<'a>(state: &'a mut StepState, values: &'a mut StepValues) -> [(&'a mut Option<Payload>, &'a mut Option<ValueAt>); 2] {
    [(&mut state.input, &mut values.input), (&mut state.output, &mut values.output)]
}
