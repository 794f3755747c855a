//! The progress of a data folder: how often its node was started with it, and which of its writes are synced.
//!
//! A folder stores the boot ids of its latest starts, and other nodes store the latest one that
//! they heard of. The number of starts alone is not enough: an old copy that is started again has
//! as many starts as the folder that it replaces, but another boot id.

use std::collections::VecDeque;

use quorus_proto::peer::FolderProgress;

/// How many boot ids a folder stores. A copy that was made more starts ago is recognised only by
/// its number of starts.
const STARTS_KEPT: usize = 64;

/// The progress of a data folder, as its node reports it to others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// How often the node was started with the folder.
    pub starts: u64,
    /// The boot id of the latest start.
    pub boot: u128,
    /// Sequence number of the last synced write.
    pub synced: u64,
}

impl Progress {
    /// Returns the report to store for a folder. `known` is the stored report, `told` is the new
    /// one.
    pub fn remembered(known: Option<Self>, told: Self) -> Self {
        match known {
            Some(known) if known.boot == told.boot => Self { synced: known.synced.max(told.synced), ..known },
            Some(known) if known.starts >= told.starts => known,
            _ => told,
        }
    }

    /// Converts a message; `None` if it is malformed.
    pub fn from_proto(message: &FolderProgress) -> Option<Self> {
        let boot = u128::from_be_bytes(message.boot_id[..].try_into().ok()?);
        Some(Self { starts: message.starts, boot, synced: message.synced })
    }

    /// Converts the report to a message.
    pub fn to_proto(self) -> FolderProgress {
        FolderProgress { starts: self.starts, boot_id: self.boot.to_be_bytes().to_vec().into(), synced: self.synced }
    }

    /// Converts the report to the text that is stored.
    pub fn encode(self) -> String {
        format!("{} {:032x} {}", self.starts, self.boot, self.synced)
    }

    /// Parses the result of [`Self::encode`].
    pub fn decode(text: &str) -> Option<Self> {
        let mut parts = text.split(' ');
        let (starts, boot, synced) = (parts.next()?, parts.next()?, parts.next()?);
        Some(Self { starts: starts.parse().ok()?, boot: u128::from_str_radix(boot, 16).ok()?, synced: synced.parse().ok()? })
    }
}

/// The starts of a node with a data folder.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Starts {
    count: u64,
    /// The boot ids of the latest starts, newest first.
    recent: VecDeque<u128>,
}

impl Starts {
    /// How often the node was started with the folder.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// The boot id of the latest start.
    pub fn last(&self) -> Option<u128> {
        self.recent.front().copied()
    }

    /// Adds the boot id of a start.
    pub fn push(&mut self, boot: u128) {
        self.count += 1;
        self.recent.push_front(boot);
        self.recent.truncate(STARTS_KEPT);
    }

    /// True if the start that another node has heard of is one of these. A start that is too old to
    /// be checked counts as one of them.
    pub fn include(&self, heard: &Progress) -> bool {
        let Some(later) = self.count.checked_sub(heard.starts) else { return false };
        let boot = usize::try_from(later).ok().and_then(|later| self.recent.get(later));
        boot.is_none_or(|boot| *boot == heard.boot)
    }

    /// Converts the starts to the text that is stored.
    pub fn encode(&self) -> String {
        self.recent.iter().fold(self.count.to_string(), |text, boot| format!("{text} {boot:032x}"))
    }

    /// Parses the result of [`Self::encode`].
    pub fn decode(text: &str) -> Option<Self> {
        let (count, recent) = text.split_once(' ')?;
        let recent = recent.split(' ').map(|boot| u128::from_str_radix(boot, 16).ok()).collect::<Option<_>>()?;
        Some(Self { count: count.parse().ok()?, recent })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(starts: u64, boot: u128, synced: u64) -> Progress {
        Progress { starts, boot, synced }
    }

    fn starts(boots: &[u128]) -> Starts {
        let mut starts = Starts::default();
        boots.iter().for_each(|boot| starts.push(*boot));
        starts
    }

    #[test]
    fn an_old_copy_does_not_know_the_start_that_came_after_it() {
        let heard = progress(3, 30, 100);
        assert!(starts(&[10, 20, 30]).include(&heard));
        assert!(starts(&[10, 20, 30, 40, 50]).include(&heard), "nobody told of the later ones");
        assert!(!starts(&[10, 20]).include(&heard));
        assert!(!starts(&[10, 20, 31]).include(&heard), "the copy was started, too");
        assert!(!starts(&[10, 20, 31, 41, 51]).include(&heard), "and again and again");
    }

    #[test]
    fn starts_are_kept_for_a_while_and_stored() {
        let long = starts(&(1..=200).collect::<Vec<_>>());
        assert_eq!(long.count(), 200);
        assert!(!long.include(&progress(150, 7, 0)));
        assert!(long.include(&progress(20, 7, 0)), "too long ago to tell");
        assert_eq!(Starts::decode(&long.encode()), Some(long));
        assert_eq!(Progress::decode(&progress(2, 77, 9).encode()), Some(progress(2, 77, 9)));
        assert_eq!(Progress::from_proto(&progress(2, 77, 9).to_proto()), Some(progress(2, 77, 9)));
        for damaged in ["", "3", "x 01", "3 y"] {
            assert_eq!(Starts::decode(damaged), None, "{damaged}");
            assert_eq!(Progress::decode(damaged), None, "{damaged}");
        }
    }

    #[test]
    fn what_is_remembered_only_rises() {
        let known = progress(3, 30, 100);
        assert_eq!(Progress::remembered(None, known), known);
        assert_eq!(Progress::remembered(Some(known), progress(3, 30, 120)), progress(3, 30, 120));
        assert_eq!(Progress::remembered(Some(known), progress(3, 30, 90)), known);
        assert_eq!(Progress::remembered(Some(known), progress(4, 40, 130)), progress(4, 40, 130));
        assert_eq!(Progress::remembered(Some(known), progress(3, 31, 130)), known, "an old copy that was started");
    }
}
