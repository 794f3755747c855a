//! The kinds of definitions. A new kind needs a row here. `call.rs` finds the RPCs of a kind by its name.

use std::{
    fmt,
    hash::{Hash, Hasher},
};

use quorus_proto::v1;

use crate::{Problem, ReadResource, access_problems, calendar_problems, compile_policy, limit_problems, notifier_problems, slo_problems};

/// Names the wrong fields of a secret.
type SecretCheck = fn(&v1::Secret) -> Vec<(String, String)>;
type Check = fn(&ReadResource, SecretCheck) -> Vec<Problem>;

/// A kind of definition.
#[derive(Debug)]
pub struct Kind {
    /// The kind as it is written in files, such as `Workflow`.
    pub name: &'static str,
    /// The kind in lower case.
    pub noun: &'static str,
    /// True if it belongs to the whole cluster instead of a namespace.
    pub is_shared: bool,
    check: Option<Check>,
}

/// All kinds, in an order in which they can be deleted: a definition comes before those that it may use.
pub static KINDS: [Kind; 12] = [
    Kind { name: "Schedule", noun: "schedule", is_shared: false, check: None },
    Kind { name: "Trigger", noun: "trigger", is_shared: false, check: None },
    Kind { name: "Slo", noun: "slo", is_shared: false, check: Some(|read, _| fields(read, slo_problems)) },
    Kind { name: "Maintenance", noun: "maintenance", is_shared: false, check: None },
    Kind { name: crate::KIND, noun: "workflow", is_shared: false, check: None },
    Kind { name: crate::TEMPLATE_KIND, noun: "template", is_shared: false, check: None },
    Kind { name: "Limit", noun: "limit", is_shared: true, check: Some(|read, _| fields(read, limit_problems)) },
    Kind { name: "Secret", noun: "secret", is_shared: true, check: Some(fields) },
    Kind { name: "Access", noun: "access", is_shared: true, check: Some(|read, _| fields(read, access_problems)) },
    Kind { name: "Notifier", noun: "notifier", is_shared: true, check: Some(|read, _| fields(read, notifier_problems)) },
    Kind { name: "Calendar", noun: "calendar", is_shared: true, check: Some(|read, _| fields(read, calendar_problems)) },
    Kind { name: "Policy", noun: "policy", is_shared: true, check: Some(policy) },
];

impl Kind {
    /// The kind that files write with this name.
    pub fn named(name: &str) -> Option<&'static Self> {
        KINDS.iter().find(|kind| kind.name == name)
    }

    /// The kind with this name in lower case.
    pub fn with_noun(noun: &str) -> Option<&'static Self> {
        KINDS.iter().find(|kind| kind.noun == noun)
    }

    /// The kind of a message.
    ///
    /// # Panics
    /// If the message is no definition.
    pub fn of<M: prost::Name>() -> &'static Self {
        Self::named(crate::kind_name(M::NAME)).unwrap_or_else(|| panic!("{} has no row in `KINDS`", M::NAME))
    }

    /// True for the kind of workflows.
    pub fn is_workflow(&self) -> bool {
        self.name == crate::KIND
    }

    /// True if only a node finds all mistakes in a definition of this kind.
    pub fn is_checked_by_cluster(&self) -> bool {
        self.check.is_none() && !self.is_workflow() && self.name != crate::TEMPLATE_KIND
    }

    /// Mistakes of a definition that a node would report although each field is valid by itself. Workflows have
    /// [`fn@crate::load`]. For secrets, `of_secret` names the wrong fields.
    pub fn problems(&self, read: &ReadResource, of_secret: SecretCheck, library: &crate::Library) -> Vec<Problem> {
        let of_template = || Some(library.problems(&read.decode().ok()?));
        self.check.map(|check| check(read, of_secret)).or_else(of_template).unwrap_or_default()
    }

    /// The position in the order in which definitions are applied: lower ranks come first. Workflows refer to what the cluster
    /// shares and to templates, and the other kinds refer to workflows.
    pub fn rank(&self) -> u8 {
        if self.is_shared {
            0
        } else if self.name == crate::TEMPLATE_KIND {
            1
        } else {
            2 + u8::from(!self.is_workflow())
        }
    }
}

/// Shows the kind in lower case.
impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.noun)
    }
}

impl PartialEq for Kind {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Kind {}

/// Kinds are sorted like [`KINDS`].
impl Ord for Kind {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        let position = |kind: &Self| KINDS.iter().position(|known| known == kind);
        position(self).cmp(&position(other))
    }
}

impl PartialOrd for Kind {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for Kind {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

fn fields<M: prost::Message + prost::Name + Default>(read: &ReadResource, check: fn(&M) -> Vec<(String, String)>) -> Vec<Problem> {
    let found = read.decode().map(|message| check(&message)).unwrap_or_default();
    found.into_iter().map(|(field, what)| Problem::error(&field, "invalid", format!("{field}: {what}"))).collect()
}

fn policy(read: &ReadResource, _: SecretCheck) -> Vec<Problem> {
    read.decode().ok().and_then(|policy| compile_policy(&policy).err()).unwrap_or_default()
}
