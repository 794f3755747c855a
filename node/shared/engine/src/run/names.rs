//! The names that the API has for kinds of steps, outcomes and repairs. A text field compares equal to the value that it names.

use crate::{OutcomeKind, Repair};

/// The kind of a step as the API names it. `Item` is an item or an iteration of a loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the variants are the words of the language")]
pub enum KindName {
    Task,
    Http,
    Emit,
    Gate,
    Wait,
    Set,
    Signal,
    Approval,
    Group,
    ForEach,
    Repeat,
    Workflow,
    Fail,
    Item,
}

macro_rules! names {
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

names! { KindName:
    Task = "task", Http = "http", Emit = "emit", Gate = "gate", Wait = "wait",
    Set = "set", Signal = "signal", Approval = "approval", Group = "group", ForEach = "for_each",
    Repeat = "repeat", Workflow = "workflow", Fail = "fail", Item = "item",
}
names! { OutcomeKind:
    Succeeded = "succeeded", Failed = "failed", TimedOut = "timed_out", Abandoned = "abandoned", Released = "released",
    Suspended = "suspended", Cancelled = "cancelled",
}
names! { Repair:
    Retry = "retry", RestartFrom = "restart", Skip = "skip", Compensate = "compensate", Migrate = "migrate",
}
