//! Policies in tests: loads them, and compares their verdicts with the expectations.

use std::{collections::BTreeSet, path::Path};

use quorus_engine::{Policies, Policy, PolicyInForce, PolicyVerdict};
use serde::Deserialize;
use serde_saphyr::Spanned;

use super::{check::Mismatch, file::Case, world::World};
use crate::policies::files::{self, Mistakes};

/// The names of policies in an expectation.
#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "expected the name of a policy, or a list of such names")]
pub(crate) enum Names {
    One(String),
    Several(Vec<String>),
}

impl Names {
    fn set(&self) -> BTreeSet<&str> {
        match self {
            Self::One(name) => BTreeSet::from([name.as_str()]),
            Self::Several(names) => names.iter().map(String::as_str).collect(),
        }
    }
}

/// The policies of a test file.
#[derive(Debug, Default)]
pub(super) struct TestPolicies {
    /// With all their exceptions.
    written: Policies,
    /// Without the exceptions that have ended by now.
    today: Policies,
}

impl TestPolicies {
    /// Reads a file or a folder.
    pub(super) fn read(path: &Path) -> Result<Self, Mistakes> {
        let written = files::read(&[path.display().to_string()])?;
        let today = Policies::new(written.iter().map(files::as_of_today).map(Policy::new).map(PolicyInForce::from));
        Ok(Self { written: Policies::new(written.into_iter().map(PolicyInForce::from)), today })
    }

    /// The policies for a test. The default start is in the past, and no exception may apply there that has ended in the cluster.
    pub(super) fn of(&self, case: &Case) -> &Policies {
        if case.start.is_some() { &self.written } else { &self.today }
    }
}

/// Returns the expectations about policies that were not met. A denial of the workflow or of the start must be expected.
pub(super) fn check(world: &World<'_>) -> Vec<Mismatch> {
    let case = world.case();
    let expect = &case.expect;
    let mut mismatches = Vec::new();
    for (expected, verdict) in [(&expect.denied, PolicyVerdict::Denied), (&expect.violated, PolicyVerdict::Violated)] {
        mismatches.extend(expected.as_ref().and_then(|expected| compare(world, expected, verdict)));
    }
    if let Some(denial) = &world.denial
        && (expect.denied.is_none() || expect.needs_a_run() || !case.actions.is_empty())
    {
        let reasons: Vec<String> = denial.violations.iter().map(ToString::to_string).collect();
        let label = "such a test expects only `denied` and `violated`, and has no actions".to_owned();
        mismatches.push(Mismatch { at: case.name.referenced, message: format!("no run begins: {}", reasons.join("; ")), label });
    }
    mismatches
}

fn compare(world: &World<'_>, expected: &Spanned<Names>, verdict: PolicyVerdict) -> Option<Mismatch> {
    let violations = &world.trace.violations;
    let found: BTreeSet<&str> = violations.iter().filter(|one| one.verdict == verdict).map(|one| one.policy.as_str()).collect();
    let wanted = expected.value.set();
    let label = match wanted.difference(&found).next() {
        None if found == wanted => return None,
        None => "there are more".to_owned(),
        Some(missing) => match violations.iter().find(|one| one.policy == *missing) {
            Some(one) => format!("its verdict is `{}`, in mode {}", one.verdict.name(), one.mode.name()),
            None if world.policies.all().iter().any(|one| one.policy.definition().name == *missing) => {
                format!("nothing violates `{missing}`")
            }
            None => format!("`policies` of this file has no policy `{missing}`"),
        },
    };
    let list =
        |names: &BTreeSet<&str>| if names.is_empty() { "none".to_owned() } else { names.iter().copied().collect::<Vec<_>>().join(", ") };
    let message = format!("the policies with the verdict `{}` are: {}; expected: {}", verdict.name(), list(&found), list(&wanted));
    Some(Mismatch { at: expected.referenced, message, label })
}
