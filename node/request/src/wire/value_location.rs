//! Names the values of runs, steps and events, as references to them do: `run/output`,
//! `step/output/ID` or `event/payload/SEQUENCE`.

use std::fmt;

/// The kinds of values that a reference can point to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueKind {
    /// The input of a run.
    Input,
    /// The output of a run or step.
    Output,
    /// The last checkpoint of a step.
    Checkpoint,
    /// The details of the failure of a run, step or event.
    Failure,
    /// The details of why a run needs attention.
    Attention,
    /// The payload of a history event.
    Payload,
}

impl ValueKind {
    const ALL: [(Self, &'static str); 6] = [
        (Self::Input, "input"),
        (Self::Output, "output"),
        (Self::Checkpoint, "checkpoint"),
        (Self::Failure, "failure"),
        (Self::Attention, "attention"),
        (Self::Payload, "payload"),
    ];
}

/// The run, step or event that has a value, and the kind of the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueLocation<'a> {
    /// A value of the run itself.
    Run(ValueKind),
    /// A value of a step, by the id of the step.
    Step(&'a str, ValueKind),
    /// A value of a history event, by the sequence of the event.
    Event(u64, ValueKind),
}

impl<'a> ValueLocation<'a> {
    /// Parses the text of a location; `None` if it is not one.
    pub fn parse(text: &'a str) -> Option<Self> {
        let mut words = text.splitn(3, '/');
        let (of, kind, id) = (words.next()?, words.next()?, words.next());
        let kind = ValueKind::ALL.iter().find(|(_, name)| *name == kind)?.0;
        match (of, id) {
            ("run", None) => Some(Self::Run(kind)),
            ("step", Some(id)) => Some(Self::Step(id, kind)),
            ("event", Some(id)) => Some(Self::Event(id.parse().ok()?, kind)),
            _ => None,
        }
    }

    /// Values of a lower rank are replaced by references first. The output of the run has the
    /// highest rank, because it is what callers want most.
    pub(super) fn rank(self) -> u8 {
        match self {
            Self::Run(ValueKind::Output) => 2,
            Self::Run(ValueKind::Input) => 1,
            _ => 0,
        }
    }
}

impl fmt::Display for ValueLocation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |kind: &ValueKind| ValueKind::ALL.iter().find(|(known, _)| known == kind).map_or("", |(_, name)| name);
        match self {
            Self::Run(kind) => write!(f, "run/{}", name(kind)),
            Self::Step(id, kind) => write!(f, "step/{}/{id}", name(kind)),
            Self::Event(sequence, kind) => write!(f, "event/{}/{sequence}", name(kind)),
        }
    }
}

/// The first part of a reference, which names the run.
pub fn run_name(namespace: &str, run_id: &str, run_uid: &str) -> String {
    format!("{namespace}/{run_id}/{run_uid}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_survives_its_text() {
        for (kind, _) in ValueKind::ALL {
            for location in [ValueLocation::Run(kind), ValueLocation::Step("regions[3].build", kind), ValueLocation::Event(17, kind)] {
                assert_eq!(ValueLocation::parse(&location.to_string()), Some(location));
            }
        }
    }
}
