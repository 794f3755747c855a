//! Stores the values of a decision, and lets steps and the run refer to them.
//!
//! Folding never reads the data of an input or output. So a step in the replica has a placeholder for data that is a value of
//! the run. Such a step is small enough for the cache, and no value is read back.

use std::collections::HashMap;

use bytes::Bytes;
use quorus_engine::{Event, Payload, StepState};
use quorus_raft::{
    GroupId,
    disk::{Batch, Table},
};

use super::CachedRun;
use crate::{codec::StepValues, store::payload};

/// The placeholder is empty, and has the address of this byte. So it differs from the empty data that an event may bring.
static PLACEHOLDER: [u8; 1] = [0];

fn placeholder() -> Bytes {
    Bytes::from_static(&PLACEHOLDER[..0])
}

impl CachedRun {
    /// Writes the values of a decision whose events were just folded. Returns the number of the run's values before them, or 0
    /// if the decision has none.
    pub(in crate::replica) fn add_values(&mut self, group: GroupId, values: &[Bytes], events: &[Event], batch: &mut Batch) -> u32 {
        if values.is_empty() || events.is_empty() {
            return 0;
        }
        let before = self.stored.notes.values;
        // The data of an event is a clone of its value, so both have the same address.
        let mut numbers = HashMap::with_capacity(values.len());
        for value in values {
            self.stored.notes.values += 1;
            batch.put(Table::State, payload::value_key(group, self.uid, self.stored.notes.values), value.clone());
            numbers.insert(value.as_ptr(), self.stored.notes.values);
        }
        for step in events.iter().filter_map(Event::step) {
            let Some(cached) = self.steps.get_mut(step) else { continue };
            for (payload, number) in places(&mut cached.state, &mut cached.values) {
                let Some(payload) = payload.as_mut().filter(|payload| !payload.data.is_empty()) else { continue };
                if let Some(found) = numbers.get(&payload.data.as_ptr()) {
                    (payload.data, *number) = (placeholder(), *found);
                }
            }
        }
        if let Some(number) = self.head.output.as_ref().and_then(|output| number_among(values, output)) {
            self.write_output(group, before + number, batch);
        }
        before
    }
}

/// The number, from 1, of the decision's value that is the data of a payload in one of its events.
pub(super) fn number_among(values: &[Bytes], payload: &Payload) -> Option<u32> {
    let is_data = |value: &Bytes| !value.is_empty() && value.as_ptr_range() == payload.data.as_ptr_range();
    (1..).zip(values).find_map(|(number, value)| is_data(value).then_some(number))
}

/// Puts placeholders into a step that was read from its row.
pub(super) fn after_reading(state: &mut StepState, values: &mut StepValues) {
    for (payload, number) in places(state, values) {
        if let Some(payload) = payload.as_mut().filter(|_| *number > 0) {
            payload.data = placeholder();
        }
    }
}

/// Forgets the number of each input or output that an event has removed or replaced.
pub(super) fn before_writing(state: &mut StepState, values: &mut StepValues) {
    for (payload, number) in places(state, values) {
        if payload.as_ref().is_none_or(|payload| payload.data.as_ptr() != PLACEHOLDER.as_ptr()) {
            *number = 0;
        }
    }
}

fn places<'a>(state: &'a mut StepState, values: &'a mut StepValues) -> [(&'a mut Option<Payload>, &'a mut u32); 2] {
    [(&mut state.input, &mut values.input), (&mut state.output, &mut values.output)]
}
