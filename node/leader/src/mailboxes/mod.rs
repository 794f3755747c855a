//! What the rest of a node sees of the shards that it leads: the mailboxes of their runs, and the
//! requests that are put into them.
//!
//! [`crate::dispatch`] and the API send requests; the run actors of [`crate::actors`] answer them.
//!
//! Reading order: [`request`] (the messages to a run actor), [`credit`] (the capacity of workers
//! that comes with a request), [`mailbox`] (the waiting requests of a run), [`led`] (the shards),
//! [`permits`] (how many runs are woken at a time).

mod credit;
mod led;
mod mailbox;
mod permits;
mod request;

pub use credit::{Credit, CreditOwner, ReservedCredit, SessionKey};
pub use led::{LedShard, LedShards, ShardMessage};
pub(crate) use mailbox::Mailbox;
pub use permits::{WOKEN_MAX, WakePermits};
pub(crate) use request::Decided;
pub use request::{Answer, Ask, OnConflict, OnReuse, Refusal, Reply, Request, StartAsk, StartedSlot};
