//! The stored state of a shard: one file for each key family, with its layout and its lifetime.
//!
//! | family | key after the group | value | written by |
//! |---|---|---|---|
//! | `epoch` | `E` | leadership | `OpenEpoch` |
//! | `id` | `N` namespace, run id | uid of the newest run | start |
//! | `info` | `R` uid | the part of a run that never changes | start |
//! | `payload` | `P` uid, 0 or 1, and `P` uid, 2, number | input or output, and a value | start, end, and a decision with a large input or output |
//! | `head` | `h` uid | the part of a run that decisions change | each decision |
//! | `step` | `S` uid, step | state of the step | each event of the step |
//! | `history` | `H` uid, sequence | events | each decision |
//! | `timer` | `T` due, uid, kind, step | - | each change of the deadline that it belongs to |
//! | `open` | `O` uid | - | when the run gets its first queued or leased step |
//! | `list` | `I` namespace, start, uid | fields that filters ask for | start, change of status |
//! | `listed` | `a` namespace, start, uid and `J` namespace, workflow, start, uid | - | start, end |
//! | `search` | `2` namespace, field, name, value, start, uid and `3` | - and the coverage | start, change of a search value |
//! | `expiry` | `Z` class, time, uid | - | end |
//! | `removed` | `d` namespace, workflow | first and last start of its removed runs | the removal of a run |
//! | `place` | `X`, `A` and `B` uid, step | - | each change of the state that it is derived from |
//! | `discarded` | `b` uid, step | generation | a discard |
//! | `signal` | `G` uid, name, sequence | a signal | its arrival, its end |
//! | `request` | `Q` and `q` | uid, time | start, change with a request id |
//! | `definition` | `D` digest and `4` | definition, and the search for unused ones | first use, and an erasure |
//! | `meter` | `U` until, owner, unit | total | usage of a budget that runs share |
//! | `mark` | `M` | the highest mark | a record with a higher mark |
//! | `revision` | `V` | a revision of group 0 that leaders must know | a record with a higher one |
//! | `notice` | `n` uid, sequence, number | a message to a receiver of a notifier | a decision that a notifier reports; deleted when the message was sent |
//!
//! Invariants: keys begin with the group, so that a snapshot is the range of one prefix. Only
//! `replica` writes. State has a key of its own for each run, step and timer, so the cost of a step
//! does not grow with its run. The indexes always equal what the heads and steps say; the tests of
//! `replica` recompute them.
//!
//! Everything outside of `replica` reads the state through [`ShardStore`].

mod error;
pub mod index;
mod numbers;
mod shard;

pub mod definition;
pub(crate) mod discarded;
pub(crate) mod epoch;
pub mod head;
pub mod history;
pub(crate) mod id;
pub mod info;
pub mod key;
pub(crate) mod meter;
pub(crate) mod neighbours;
pub(crate) mod notice;
pub(crate) mod overlay;
pub(crate) mod payload;
pub mod reader;
pub(crate) mod removed;
pub(crate) mod request;
pub(crate) mod signal;
pub mod step;
pub(crate) mod stored_bytes;
pub mod testing;

pub use numbers::mark;
pub(crate) use numbers::revision;

pub use epoch::Epoch;
pub use error::StoreError;
pub(crate) use error::unless_damaged;
pub use index::{
    expiry::{Expired, ExpiryPage},
    list::{LIST_SCANNED_MAX, ListMerge, ListedRun, RunCount, RunCursor, RunPage, RunSummary, row_of},
    open::OpenStep,
    place::{PlaceEntry, RunPlace},
    removable::RemovableRun,
    search::{Coverage, Unindexed},
    timer::{Timer, TimerEntry},
};
pub use notice::NoticeKey;
pub use removed::RemovedRuns;
pub use request::{CHANGE_MARK, REQUEST_KEPT, Request, RequestDigest, id_of_change};
pub use shard::{LoadedRun, ShardStore, digest};
pub use step::ItemPage;

/// The id of group 0.
pub const SYSTEM_GROUP: quorus_raft::GroupId = 0;
