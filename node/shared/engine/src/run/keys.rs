//! Idempotency keys. They are derived from a seed that a run gets again if it is lost and its start is repeated (ADR 0132).
//!
//! Invariant: no derivation ever changes, because other systems have stored the keys.

use sha2::{Digest, Sha256};

use crate::{FunctionChild, RunInfo, StepId, StepState};

/// What the idempotency keys of a run are derived from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeySeed(pub [u8; 16]);

impl KeySeed {
    /// The seed for something that these parts identify.
    pub fn of(parts: &[&[u8]]) -> Self {
        let mut hash = Sha256::new();
        for part in parts {
            hash.update((part.len() as u64).to_be_bytes());
            hash.update(part);
        }
        Self(shortened(hash))
    }

    /// Returns `None` unless there are exactly 16 bytes.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }
}

fn shortened(hash: Sha256) -> [u8; 16] {
    let whole = hash.finalize();
    std::array::from_fn(|index| whole[index])
}

impl RunInfo {
    /// The idempotency key of a step. All attempts of one generation share it.
    pub fn idempotency_key(&self, step: &StepId, generation: u32) -> [u8; 16] {
        let seed = self.key_seed.map_or(self.uid.to_bytes(), |seed| seed.0);
        shortened(Sha256::new().chain_update(seed).chain_update(generation.to_be_bytes()).chain_update(step.as_str()))
    }

    /// The idempotency key of a step's next attempt. A retry may have kept it, and each round of a function has its own.
    pub fn current_key(&self, step: &StepId, state: &StepState) -> [u8; 16] {
        let key = self.idempotency_key(step, state.generation.saturating_sub(state.kept_generations));
        match state.journal.as_ref().map_or(0, |journal| journal.round) {
            0 => key,
            round => KeySeed::of(&[&key, &round.to_be_bytes()]).0,
        }
    }

    /// The seed of a child run that a function starts with a `Begin`.
    pub fn begun_child_key_seed(&self, step: &StepId, state: &StepState, child: &FunctionChild, workflow: &str) -> KeySeed {
        let (position, name) = (child.entry.begin.to_be_bytes(), child.entry.name.as_bytes());
        KeySeed::of(&[&self.current_key(step, state), b"begin", &position, name, workflow.as_bytes()])
    }

    /// The seed of the child run that a step starts. A `workflow` step has one child in each generation, and a durable
    /// function one in each wait. The number of the attempt is left out, because it depends on lost workers.
    pub fn child_key_seed(&self, step: &StepId, state: &StepState, workflow: &str) -> KeySeed {
        let waits = state.journal.as_ref().map_or(0, |journal| journal.waits);
        let name = state.journal.as_ref().and_then(|journal| journal.wait.as_ref()).map_or("", |wait| &wait.entry.name);
        KeySeed::of(&[&self.current_key(step, state), &waits.to_be_bytes(), name.as_bytes(), workflow.as_bytes()])
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::{JournalState, RunUid};

    #[test]
    fn a_run_without_a_seed_keeps_its_keys() {
        let info = RunInfo { uid: RunUid(7), ..RunInfo::default() };
        assert_eq!(u128::from_be_bytes(info.idempotency_key(&"pay".into(), 1)), 0x306f_8cf1_ea6d_f8dd_e295_4e86_0481_1ab4);
    }

    #[test]
    fn each_child_has_a_seed_of_its_own_that_a_repeated_parent_finds_again() {
        let seeds = |uid, attempt| {
            let info = RunInfo { uid: RunUid(uid), key_seed: Some(KeySeed([1; 16])), ..RunInfo::default() };
            [("a", 0, 0, "w"), ("b", 0, 0, "w"), ("a", 1, 0, "w"), ("a", 0, 1, "w"), ("a", 0, 0, "x")].map(
                |(step, generation, waits, workflow)| {
                    let journal = Some(Box::new(JournalState { waits, ..JournalState::default() }));
                    info.child_key_seed(&step.into(), &StepState { generation, attempt, journal, ..StepState::default() }, workflow).0
                },
            )
        };
        assert_eq!(seeds(1, 1), seeds(2, 3));
        assert_eq!(BTreeSet::from(seeds(1, 1)).len(), 5);
    }
}
