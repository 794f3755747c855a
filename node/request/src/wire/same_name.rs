//! Enums whose values have the same names in the engine and in messages. Each name is listed only
//! here, for both directions, and for stored messages as well as for those of the API.

use quorus_engine::{
    AttentionCause, BudgetPer, Compensation, JournalKind, OnConflict, OutcomeKind, Phase, PolicyMode, PolicyVerdict, Repair, RunStatus,
    SkipCause, StepStatus,
};
use quorus_node_base::trust::Security;
use quorus_proto::{
    log::{self, FiringCause, FiringStatus, OverlapPolicy},
    v1,
};

/// An enum of the engine or the node with the same names as the enum `M` of the messages.
pub trait SameName<M>: Sized {
    /// Converts an engine value to the enum value of the messages with the same name.
    fn to_proto(self) -> M;

    /// Converts a value of a message; `None` for `Unspecified`, unless that stands for a value.
    fn from_proto(value: M) -> Option<Self>;
}

macro_rules! same_names {
    ($engine:ident in [$($package:ident::$message:ident),*] $names:tt) => {
        $(same_names!($engine = $package::$message $names);)*
    };
    ($engine:ident = $package:ident::$message:ident { $($name:ident),* $(; Unspecified = $unnamed:ident)? }) => {
        impl SameName<$package::$message> for $engine {
            fn to_proto(self) -> $package::$message {
                match self {
                    $(Self::$unnamed => $package::$message::Unspecified,)?
                    $(Self::$name => $package::$message::$name,)*
                }
            }

            fn from_proto(value: $package::$message) -> Option<Self> {
                match value {
                    $package::$message::Unspecified => None$(.or(Some(Self::$unnamed)))?,
                    $($package::$message::$name => Some(Self::$name),)*
                }
            }
        }
    };
}

same_names!(RunStatus in [log::RunStatus, v1::RunStatus] {
    Running, Failing, Cancelling, Succeeded, Failed, Cancelled, Terminated, Queued, Compensating, NeedsAttention
});
same_names!(StepStatus in [log::StepStatus, v1::StepStatus] {
    Pending, Queued, Leased, Waiting, BackingOff, Succeeded, Failed, Skipped, Cancelled, Running, Awaiting
});
same_names!(OutcomeKind in [log::OutcomeKind] { Succeeded, Failed, TimedOut, Abandoned, Released, Cancelled, Suspended, Blocked, Continued });
same_names!(JournalKind in [log::JournalKind, v1::JournalKind] { Step, Wait, Publish, Begin, Cancel, Patch, Retry, Stop });
same_names!(SkipCause in [log::SkipCause] { If, Upstream, UpstreamFailure, RunOn, Operator, DryRun, DryRunStop });
same_names!(AttentionCause in [log::AttentionCause] { Hold, NoReturn, CompensationFailed, CompensationTimeout });
same_names!(Repair in [log::Repair] { Retry, RestartFrom, Skip, Compensate, Migrate });
same_names!(OnConflict in [log::SlotConflict] { Queue, Reject, Replace });
same_names!(Phase in [log::Phase] { Closing, Stopping, Observing, Compensating, Compensated, Finally, Rewinding; Unspecified = Forward });
same_names!(Compensation in [log::Compensation] { Running, Completed; Unspecified = None });
same_names!(PolicyMode in [log::PolicyMode] { DryRun, Warn, Enforce });
same_names!(PolicyVerdict in [log::PolicyVerdict] { Violated, Denied, Excepted, Overridden });
same_names!(BudgetPer in [v1::BudgetPer] { Run, Hour, Day, Month });
same_names!(Security in [v1::Security] { Open, Mixed, Secure });
same_names!(FiringStatus in [v1::FiringStatus] { Starting, Waiting, Started, Skipped, Failed; Unspecified = Unspecified });
same_names!(FiringCause in [v1::FiringCause] { Time, Backfill, Manual; Unspecified = Unspecified });
same_names!(OverlapPolicy in [v1::OverlapPolicy] { Skip, BufferOne, Allow, CancelOther, TerminateOther; Unspecified = Unspecified });
