//! The invariants, each in a file with its formal statement. The simulation itself adds those that need more than the evidence.

pub mod features;
mod i01_no_lost_submission;
mod i02_no_phantom;
pub(crate) mod i03_one_outcome;
pub(crate) mod i04_one_live_attempt;
mod i05_server_faults_repeat_nothing;
mod i06_nothing_orphaned;
mod i07_compensation;
mod i08_order;
pub(crate) mod i09_never_early;
mod i10_linearizable;
mod i11_signals_and_cancels;
mod i12_late_completion;
mod i13_replicas_agree;
pub(crate) mod i14_power_loss;
mod i15_corruption;
pub(crate) mod i16_unique_ids;
mod i17_overload;
pub(crate) mod i18_coverage;
pub mod i19_backups;
mod i20_denied_steps;
pub mod i21_progress;
pub mod i22_whole_commits;
mod i23_at_most_once;

use crate::findings::Invariant;

/// All invariants, in the order of their numbers.
pub(crate) const INVARIANTS: &[Invariant] = &[
    i01_no_lost_submission::INVARIANT,
    i02_no_phantom::INVARIANT,
    i03_one_outcome::INVARIANT,
    i04_one_live_attempt::INVARIANT,
    i05_server_faults_repeat_nothing::INVARIANT,
    i06_nothing_orphaned::INVARIANT,
    i07_compensation::INVARIANT,
    i08_order::INVARIANT,
    i09_never_early::INVARIANT,
    i10_linearizable::INVARIANT,
    i11_signals_and_cancels::INVARIANT,
    i12_late_completion::INVARIANT,
    i13_replicas_agree::INVARIANT,
    i14_power_loss::INVARIANT,
    i15_corruption::INVARIANT,
    i16_unique_ids::INVARIANT,
    i17_overload::INVARIANT,
    i18_coverage::INVARIANT,
    i20_denied_steps::INVARIANT,
    i23_at_most_once::INVARIANT,
    features::i24_keys_and_limits::INVARIANT,
    features::i25_schedules_and_triggers::INVARIANT,
    features::i26_effects::INVARIANT,
    features::i27_services_work::INVARIANT,
    features::i28_no_unplanned_end::INVARIANT,
    features::i29_stored_data::INVARIANT,
    features::i30_journals::INVARIANT,
];
