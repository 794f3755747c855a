//! I22: on each replica and at each time, a set has the definitions of one commit, or none yet. Only the simulation checks this.

use std::collections::BTreeMap;

use crate::{
    findings::Findings,
    verdict::{Counterexample, InvariantResult},
};

/// The members of a set by name, each with the number of the commit that it is from.
pub type Members = BTreeMap<String, usize>;

/// The commits of one set, and what became of them.
#[derive(Default)]
pub struct Commits {
    pub sent: Vec<Members>,
    pub acknowledged: u64,
    /// Each state of the set that a replica has had, with the first such replica.
    pub seen: BTreeMap<Members, String>,
}

pub fn judge(commits: &Commits) -> InvariantResult {
    let mut findings = Findings::default();
    for (members, replica) in &commits.seen {
        findings.expect(members.is_empty() || commits.sent.contains(members), || {
            Counterexample::new("", format!("{replica} has had these members, which are those of no commit: {members:?}"))
        });
    }
    findings.expect(commits.acknowledged == 0 || commits.seen.keys().any(|members| !members.is_empty()), || {
        Counterexample::new("", format!("{} commits were acknowledged, and no replica has had any", commits.acknowledged))
    });
    findings.into_named("I22", "a commit is applied whole or not at all", None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mixture_of_two_commits_is_found() {
        let members = |a, b| Members::from([("a".to_owned(), a), ("b".to_owned(), b)]);
        for (seen, expected) in [(members(1, 1), 0), (members(1, 0), 1), (Members::new(), 1)] {
            let commits = Commits { sent: vec![members(0, 0), members(1, 1)], acknowledged: 2, seen: [(seen, "node-1".to_owned())].into() };
            assert_eq!(judge(&commits).violated, expected);
        }
    }
}
