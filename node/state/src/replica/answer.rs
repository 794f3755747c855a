//! The answer that the proposer of a record gets once the record is applied.
//!
//! Encoded as `[1][0 or 1]` for an epoch (1: opened), and as `[2][one byte for each batch, purge
//! and discard]` for other records. Answers never leave the process, so this encoding may change
//! with any version.

use bytes::Bytes;

/// The result of applying a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordAnswer {
    /// Result of a record that opens an epoch.
    Epoch {
        /// False if a newer epoch is already open, or if the shard belongs to another group now.
        opened: bool,
    },
    /// One answer for each batch, then one for each purge, then one for each discard, in the order
    /// of the record.
    Batches(Vec<BatchAnswer>),
}

/// The result of one batch, purge or discard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchAnswer {
    /// The batch was folded, the run was removed, or the dead letter was discarded.
    Applied,
    /// Nothing changed: the record does not have the term of the open epoch, or the shard belongs to another
    /// group now. Its leader must stop deciding.
    StaleTerm,
    /// Nothing changed: the run has another sequence than the decision was made on, or there is no
    /// such run. The leader has to load the run and decide again. A purge also gets this answer if
    /// the run has not ended or its outbox is not empty. So does a start or a migration whose definition was deleted.
    StaleSequence,
    /// Nothing changed: the run id belongs to another run than the start replaces, or that run has
    /// not ended. The leader has to load the run and decide again.
    IdTaken,
    /// Nothing changed: the batch contradicts itself, for example with an invalid uid. This is a
    /// bug of the proposer. Every replica gives the same answer, so the replica does not stop.
    Malformed,
}

impl RecordAnswer {
    /// Encodes the answer for the log.
    pub fn encode(&self) -> Bytes {
        match self {
            Self::Epoch { opened } => Bytes::copy_from_slice(&[1, u8::from(*opened)]),
            Self::Batches(answers) => {
                let mut bytes = Vec::with_capacity(1 + answers.len());
                bytes.push(2);
                bytes.extend(answers.iter().map(|answer| answer.to_byte()));
                bytes.into()
            }
        }
    }

    /// Decodes an answer; `None` if the bytes are not an encoded answer.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        match bytes {
            [1, opened @ (0 | 1)] => Some(Self::Epoch { opened: *opened == 1 }),
            [2, answers @ ..] => Some(Self::Batches(answers.iter().map(|byte| BatchAnswer::from_byte(*byte)).collect::<Option<_>>()?)),
            _ => None,
        }
    }
}

impl BatchAnswer {
    fn to_byte(self) -> u8 {
        match self {
            Self::Applied => 0,
            Self::StaleTerm => 1,
            Self::StaleSequence => 2,
            Self::IdTaken => 3,
            Self::Malformed => 4,
        }
    }

    fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            0 => Some(Self::Applied),
            1 => Some(Self::StaleTerm),
            2 => Some(Self::StaleSequence),
            3 => Some(Self::IdTaken),
            4 => Some(Self::Malformed),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_come_back() {
        use BatchAnswer::*;
        for answer in [
            RecordAnswer::Epoch { opened: true },
            RecordAnswer::Epoch { opened: false },
            RecordAnswer::Batches(vec![]),
            RecordAnswer::Batches(vec![Applied, StaleTerm, StaleSequence, IdTaken, Malformed]),
        ] {
            assert_eq!(RecordAnswer::decode(&answer.encode()), Some(answer));
        }
        for bytes in [&[][..], &[0], &[1], &[1, 2], &[2, 5], &[3, 0]] {
            assert_eq!(RecordAnswer::decode(bytes), None);
        }
    }
}
