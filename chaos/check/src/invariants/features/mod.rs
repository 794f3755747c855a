//! The invariants of single features.

pub(crate) mod i24_keys_and_limits;
pub(crate) mod i25_schedules_and_triggers;
pub(crate) mod i26_effects;
pub(crate) mod i27_services_work;
pub(crate) mod i28_no_unplanned_end;
pub(crate) mod i29_stored_data;
pub(crate) mod i30_journals;
