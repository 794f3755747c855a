//! The definitions of schedules, triggers, maintenance, calendars and notifiers: checked, and compiled to what
//! their firings, events and messages need. Without I/O.
//!
//! - [`resource`]: what all kinds have in common.
//! - [`schedule`], with [`timing`] and [`cron`]: when a schedule fires, and what it starts.
//! - [`calendar`]: on which days schedules don't fire.
//! - [`maintenance`]: when maintenance takes place.
//! - [`trigger`]: what a trigger makes of an event.
//! - [`notifier`]: which events of which runs a notifier reports.

pub mod calendar;
pub(crate) mod cron;
pub mod maintenance;
pub mod notifier;
pub mod resource;
pub mod schedule;
pub mod timing;
pub mod trigger;

pub use quorus_language::scale;
