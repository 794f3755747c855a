//! The working state of one run: its stored entries, and an index that is derived from them.
//!
//! [`Run`] is a cache on the leader. It can be rebuilt from the stored head and entries at any
//! time, and only [`Run::apply`] and [`Run::take_over`] change it. The derived part ([`index`]) is updated with each
//! event. This costs as much as the event's step has dependents, however large the run is. A
//! [`Draft`] is a layer over a run that holds decisions which are not applied yet.

mod captions;
mod documents;
mod draft;
mod index;
mod instance;
mod joins;
mod keys;
mod layered;
mod names;
mod owed;
mod search;
mod sizes;
mod state;
mod states;
mod timers;
mod view;

pub use captions::{Audience, Captions};
pub(crate) use documents::detailed_failure;
pub(crate) use draft::Draft;
pub use draft::NextState;
pub(crate) use index::EntryKey;
pub use instance::goes_forward;
pub(crate) use instance::{Instance, ScopeId, ancestors, downstream, entry_at, in_scope, steps_total};
pub(crate) use joins::{Verdict, verdict};
pub use keys::KeySeed;
pub use names::{DeadLetterCause, KindName, RoleName};
pub use owed::Owed;
pub(crate) use search::WithoutWriteOnly;
pub use sizes::{OPEN_BYTES_MAX, OPEN_ENTRIES_MAX, open_bytes};
pub use state::{Progress, Run};
pub(crate) use states::States;
pub(crate) use view::View;
