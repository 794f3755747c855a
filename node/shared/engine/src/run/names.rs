//! The names that the API has for kinds, roles, statuses, outcomes and causes. A text field compares equal to the value that it names.

use crate::{AttentionCause, OutcomeKind, Phase, PolicyMode, PolicyVerdict, Repair, RunStatus, SkipCause, StepStatus};

macro_rules! names {
    (#[$doc:meta] pub enum $type:ident: $($variant:ident = $name:literal,)+) => {
        #[$doc]
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[allow(missing_docs, reason = "the variants are the words of the API")]
        pub enum $type { $($variant,)+ }

        names! { $type: $($variant = $name,)+ }
    };
    ($type:ident: $($variant:ident = $name:literal,)+) => {
        impl $type {
            /// The name that users see.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)+ }
            }

            /// `None` for an unknown name, which a newer node may send.
            pub fn from_name(name: &str) -> Option<Self> {
                [$(Self::$variant),+].into_iter().find(|value| value.name() == name)
            }
        }

        impl PartialEq<$type> for String {
            fn eq(&self, other: &$type) -> bool {
                self.as_str() == other.name()
            }
        }
    };
}

names! {
    /// The kind of a step as the API names it. `Item` is an item or an iteration of a loop.
    pub enum KindName:
    Task = "task", Http = "http", Emit = "emit", Gate = "gate", Wait = "wait",
    Set = "set", Signal = "signal", Approval = "approval", Group = "group", ForEach = "for_each",
    Repeat = "repeat", Workflow = "workflow", Fail = "fail", Item = "item",
}
names! {
    /// The role of a step as the API names it. The state of a step has an empty text in place of `Body`.
    pub enum RoleName:
    Body = "body", Finally = "finally", OnAttention = "on_attention", Compensation = "compensation", Guard = "guard",
}
names! {
    /// Why a run or an item is a dead letter.
    pub enum DeadLetterCause:
    Hold = "hold", NoReturn = "no_return", CompensationFailed = "compensation_failed", CompensationTimeout = "compensation_timeout",
    ItemFailed = "item_failed",
}
// Metrics and traces use these.
names! { RunStatus:
    Running = "running", Failing = "failing", Cancelling = "cancelling", Succeeded = "succeeded", Failed = "failed",
    Cancelled = "cancelled", Terminated = "terminated", Queued = "queued", Compensating = "compensating",
    NeedsAttention = "needs_attention",
}
// Expressions and messages use these.
names! { StepStatus:
    Pending = "pending", Queued = "queued", Leased = "leased", Waiting = "waiting", BackingOff = "backing_off", Succeeded = "succeeded",
    Failed = "failed", Skipped = "skipped", Cancelled = "cancelled", Running = "running", Awaiting = "awaiting",
}
names! { AttentionCause:
    Hold = "hold", NoReturn = "point_of_no_return", CompensationFailed = "compensation_failed",
    CompensationTimeout = "compensation_timeout",
}
names! { SkipCause:
    If = "if", Upstream = "upstream", UpstreamFailure = "upstream", RunOn = "run_on", Operator = "operator",
    DryRun = "dry_run", DryRunStop = "dry_run_stop",
}
names! { Phase:
    Forward = "running", Closing = "closing", Stopping = "stopping", Observing = "observing", Compensating = "compensating",
    Compensated = "compensated", Finally = "finally", Rewinding = "rewinding",
}
names! { PolicyMode: DryRun = "dry_run", Warn = "warn", Enforce = "enforce", }
names! { PolicyVerdict: Violated = "violated", Denied = "denied", Excepted = "excepted", Overridden = "overridden", }
names! { OutcomeKind:
    Succeeded = "succeeded", Failed = "failed", TimedOut = "timed_out", Abandoned = "abandoned", Released = "released",
    Suspended = "suspended", Cancelled = "cancelled", Blocked = "blocked", Continued = "continued",
}
names! { Repair:
    Retry = "retry", RestartFrom = "restart", Skip = "skip", Compensate = "compensate", Migrate = "migrate",
}
