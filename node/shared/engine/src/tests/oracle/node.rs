//! The steps of random plans, and the outcomes that they can have.

use std::fmt;

/// A step of a random plan.
#[derive(Clone)]
pub(super) struct Node {
    pub(super) id: String,
    /// Positions of the earlier steps that this one depends on.
    pub(super) needs: Vec<usize>,
    pub(super) run_on: Run,
    /// True if the `if` of the step is false.
    pub(super) off: bool,
    pub(super) continue_on_error: bool,
    /// Maximum number of tries of a task, a child run or a container.
    pub(super) attempts: u32,
    /// Maximum number of tries of the compensation, if the step has one.
    pub(super) undo: Option<u32>,
    pub(super) no_return: bool,
    /// True if the step has a timeout, which may expire.
    pub(super) timeout: bool,
    pub(super) kind: NodeKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Run {
    Success,
    Failure,
    Always,
}

#[derive(Clone, Debug)]
pub(super) enum NodeKind {
    Task(Executor),
    Set,
    Fail,
    Wait,
    /// With `only`, the step takes only signals with this number.
    Signal {
        name: &'static str,
        only: Option<u8>,
        buffered: bool,
    },
    Approval {
        required: usize,
    },
    /// With `undoes`, the child run can undo its own work. With `stays`, it continues without its
    /// parent.
    Child {
        undoes: bool,
        stays: bool,
    },
    Group(Vec<Node>),
    Each {
        items: usize,
        parallel: usize,
        tolerated: usize,
        body: Vec<Node>,
    },
    /// The condition of the loop holds after `until` iterations.
    Repeat {
        until: usize,
        most: usize,
        body: Vec<Node>,
    },
}

/// The process that executes the attempts of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Executor {
    Worker,
    Http,
    Gate,
}

/// How an attempt, a child run or a wait ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Report {
    Succeeded,
    Failed {
        fatal: bool,
        nothing_done: bool,
    },
    TimedOut,
    Abandoned,
    Released,
    /// The attempt was asked to stop, and did.
    Stopped {
        nothing_done: bool,
    },
    /// The attempt was asked to stop, but the grace period expired.
    Cut,
    /// The timeout of the step expired.
    StepTimedOut,
    /// The child run ended like this.
    Child(ChildEnd),
    /// One of a few people decides an approval.
    Word {
        who: u8,
        yes: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChildEnd {
    Failed { fatal: bool },
    Cancelled,
    Terminated,
    Refused,
}

/// An open entry that is not a container: an attempt, a child run or a wait, of a step or of its
/// compensation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Live {
    pub(super) doing: Activity,
    /// True if the entry was asked to stop.
    pub(super) stopping: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Activity {
    Attempt,
    Sleep,
    Signal,
    Approval,
    Child,
}

/// How the run ends, or that it needs attention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Verdict {
    Succeeded,
    Failed,
    Cancelled,
    NeedsAttention,
}

/// Prints a node on one line, so that a counter-example is readable.
impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.id)?;
        if !self.needs.is_empty() {
            write!(f, " after {:?}", self.needs)?;
        }
        if self.run_on != Run::Success {
            write!(f, " on {:?}", self.run_on)?;
        }
        for (is_so, word) in
            [(self.off, "off"), (self.continue_on_error, "goes on"), (self.no_return, "no return"), (self.timeout, "times out")]
        {
            if is_so {
                write!(f, " {word}")?;
            }
        }
        if self.attempts > 1 {
            write!(f, " tries {}", self.attempts)?;
        }
        if let Some(attempts) = self.undo {
            write!(f, " undo {attempts}")?;
        }
        match &self.kind {
            NodeKind::Task(Executor::Worker) => Ok(()),
            NodeKind::Group(body) => write!(f, " group {body:?}"),
            NodeKind::Each { items, parallel, tolerated, body } => {
                write!(f, " each {items} by {parallel}, {tolerated} may fail {body:?}")
            }
            NodeKind::Repeat { until, most, body } => write!(f, " repeat until {until} of {most} {body:?}"),
            other => write!(f, " {other:?}"),
        }
    }
}

impl Node {
    pub(super) fn body(&self) -> &[Node] {
        match &self.kind {
            NodeKind::Group(body) | NodeKind::Each { body, .. } | NodeKind::Repeat { body, .. } => body,
            NodeKind::Task(_)
            | NodeKind::Set
            | NodeKind::Fail
            | NodeKind::Wait
            | NodeKind::Signal { .. }
            | NodeKind::Approval { .. }
            | NodeKind::Child { .. } => &[],
        }
    }

    pub(super) fn is_container(&self) -> bool {
        matches!(self.kind, NodeKind::Group(_) | NodeKind::Each { .. } | NodeKind::Repeat { .. })
    }
}
