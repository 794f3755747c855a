//! The commands for schedules, calendars, triggers and notifiers.

pub(crate) mod calendars;
mod firing_results;
pub(crate) mod notifiers;
pub(crate) mod schedule_view;
pub(crate) mod schedules;
pub(crate) mod triggers;
