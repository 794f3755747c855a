//! The work that only a shard's leader does: it decides requests, acts on the decisions and fires
//! timers.
//!
//! Requests come through the mailboxes of [`crate::mailboxes`]. Reading order: [`run_actor`] (decides), [`proposer`]
//! (replicates decisions), [`timers`] (fires timers), [`retention`] (removes ended runs), [`shard`] (binds all of
//! them to one term), [`export`], [`dead_letter`], [`effects`], [`outbox`], [`courier`] and [`run_messages`] (deliver
//! the outbox of runs), [`meters`] (usage of budgets that runs share), [`results`] (the results of runs, for
//! indicators and objectives), [`notices`] (messages for the receivers of notifiers), [`people`] (who counts as one
//! approver), [`plans`], [`task`] and [`secrets`].
//!
//! Invariant: nothing exists only in an actor's memory.

mod courier;
mod dead_letter;
mod drift;
mod effects;
mod export;
mod meters;
mod notices;
mod outbox;
mod pauses;
mod people;
mod plans;
mod policies;
mod proposer;
mod results;
mod retention;
mod run_actor;
mod run_messages;
mod scan;
mod secrets;
mod shard;
mod task;
mod timers;

pub use dead_letter::DeadLetter;
pub use export::Exporter;
pub(crate) use outbox::{OutboxEntry, OutboxSender};
pub use plans::{PlanCache, PlanError};
pub use results::alert_time;
pub use retention::{RemoveError, Retention};
pub use run_messages::RunMessages;
pub use secrets::places as secret_places;
pub use shard::{ActorFailed, LeaderContext, LedGroup, ShardArguments, ShardSupervisor};
