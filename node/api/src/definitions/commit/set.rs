//! Decides which set owns a definition.
//!
//! A set has a name, and belongs to a namespace. So two teams can both call theirs `git`. A member has a label: a shared one
//! `NAMESPACE/NAME`, and one in a namespace only `NAME`. Therefore group 0 also lists the members of each set that are in namespaces.
//! A definition with a label that no list has is from before format 5. It belongs to the first set of that name which reaches its
//! namespace.

use std::collections::{BTreeMap, BTreeSet};

use quorus_node_state::system::DefinitionKey;
use quorus_proto::log::{AppliedTogether, StoredSet};

/// How many names the remembered commits of a set have at most. The namespaces of older ones are pruned only on request.
const REMEMBERED_NAMES_MAX: usize = 10_000;

/// The set of a commit, among all sets.
pub(super) struct Set {
    namespace: String,
    name: String,
    stored: Vec<StoredSet>,
    /// For each listed member, the position of its set in `stored`.
    listed: BTreeMap<String, usize>,
}

/// The entry of a member in the list of its set.
fn entry(key: &DefinitionKey) -> String {
    format!("{}/{}/{}", key.kind, key.namespace, key.name)
}

/// The label of a member in a namespace, from the lists of the sets.
pub(super) fn listed_label(sets: Vec<StoredSet>, key: &DefinitionKey) -> Option<String> {
    sets.into_iter().find(|set| set.members.contains(&entry(key))).map(|set| set.name)
}

fn has_any(commit: &AppliedTogether, namespaces: &BTreeSet<&str>) -> bool {
    commit.namespaces.iter().any(|namespace| namespaces.contains(namespace.as_str()))
}

impl Set {
    pub(super) fn new(namespace: &str, name: &str, stored: Vec<StoredSet>) -> Self {
        let members =
            stored.iter().enumerate().flat_map(|(position, set)| set.members.iter().map(move |member| (member.clone(), position)));
        Self { namespace: namespace.to_owned(), name: name.to_owned(), listed: members.collect(), stored }
    }

    fn is(&self, set: &StoredSet) -> bool {
        (&set.namespace, &set.name) == (&self.namespace, &self.name)
    }

    /// The namespace that the set belongs to.
    pub(super) fn home(&self) -> &str {
        &self.namespace
    }

    fn commits(&self) -> &[AppliedTogether] {
        self.stored.iter().find(|set| self.is(set)).map(|set| set.commits.as_slice()).unwrap_or_default()
    }

    /// The namespaces whose last commit also had one of these.
    pub(super) fn applied_with(&self, named: &BTreeSet<&str>) -> BTreeSet<&str> {
        let (mut seen, mut found) = (BTreeSet::new(), BTreeSet::new());
        for commit in self.commits() {
            let is_related = has_any(commit, named);
            found.extend(commit.namespaces.iter().map(String::as_str).filter(|namespace| seen.insert(*namespace) && is_related));
        }
        found
    }

    /// The commits to remember after one with these namespaces.
    fn commits_after(&self, named: &BTreeSet<&str>, members: &BTreeSet<String>) -> Vec<AppliedTogether> {
        let mut commits = self.commits().to_vec();
        let newest = AppliedTogether { namespaces: named.iter().copied().map(str::to_owned).collect() };
        // Pipelines that take turns, and change nothing, write nothing.
        if commits.iter().find(|commit| has_any(commit, named)) != Some(&newest) {
            commits.insert(0, newest);
        }
        let mut left: BTreeSet<&str> = members.iter().filter_map(|member| member.split('/').nth(1)).collect();
        let mut names = 0;
        commits.retain(|commit| {
            let is_last_of_some = has_any(commit, &left);
            for namespace in &commit.namespaces {
                left.remove(namespace.as_str());
            }
            names += if is_last_of_some { commit.namespaces.len() } else { 0 };
            is_last_of_some && names <= REMEMBERED_NAMES_MAX
        });
        commits
    }

    /// The namespace of the set, and those in which it has listed members.
    pub(super) fn namespaces(&self) -> impl Iterator<Item = &str> {
        let members = self.stored.iter().filter(|set| self.is(set)).flat_map(|set| &set.members);
        members.filter_map(|member| member.split('/').nth(1)).chain([self.namespace.as_str()])
    }

    /// The label of a member.
    pub(super) fn label(&self, key: &DefinitionKey) -> String {
        if key.kind.is_shared { format!("{}/{}", self.namespace, self.name) } else { self.name.clone() }
    }

    /// Names the set of a definition with this label. `None` if it is this set.
    pub(super) fn other_owner(&self, key: &DefinitionKey, label: &str) -> Option<String> {
        let listing = self.listed.get(&entry(key)).map(|position| &self.stored[*position]).filter(|set| set.name == label);
        let (namespace, name) = match (listing, label.split_once('/')) {
            (Some(set), _) => (set.namespace.as_str(), label),
            (None, Some(parts)) if key.kind.is_shared => parts,
            (None, _) => return (label != self.label(key)).then(|| format!("set `{label}`")),
        };
        ((namespace, name) != (&self.namespace, &self.name)).then(|| format!("set `{name}` of namespace `{namespace}`"))
    }

    /// The lists that change if the set has these members afterwards. `named` has the namespaces of the commit.
    pub(super) fn changed<'k>(&self, members: impl Iterator<Item = &'k DefinitionKey>, named: &BTreeSet<&str>) -> Vec<StoredSet> {
        let members: BTreeSet<String> = members.filter(|key| !key.kind.is_shared).map(entry).collect();
        let without_them = |set: &StoredSet| {
            let kept: Vec<String> = set.members.iter().filter(|member| !members.contains(*member)).cloned().collect();
            (kept.len() < set.members.len()).then(|| StoredSet { members: kept, ..set.clone() })
        };
        let mut changed: Vec<_> = self.stored.iter().filter(|set| !self.is(set)).filter_map(without_them).collect();
        let commits = self.commits_after(named, &members);
        let own = StoredSet { namespace: self.namespace.clone(), name: self.name.clone(), members: members.into_iter().collect(), commits };
        if self.stored.iter().find(|set| self.is(set)).map_or(!own.members.is_empty(), |known| *known != own) {
            changed.push(own);
        }
        changed
    }
}

#[cfg(test)]
mod tests {
    use quorus_language::applying::Kind;

    use super::*;

    fn key(noun: &str, namespace: &str) -> DefinitionKey {
        DefinitionKey { kind: Kind::with_noun(noun).unwrap(), namespace: namespace.to_owned(), name: "a".to_owned() }
    }

    #[test]
    fn a_namespace_belongs_with_those_of_its_last_commit() {
        let members = ["a", "b", "c"].map(|namespace| key("workflow", namespace));
        let after = |set: &Set, named: &[&str]| set.changed(members.iter(), &named.iter().copied().collect());
        let with_a = |set: &Set| set.applied_with(&["a"].into()).into_iter().collect::<String>();
        let stored = after(&Set::new("default", "git", Vec::new()), &["a"]).into_iter();
        let mut set = Set::new("default", "git", stored.map(|set| StoredSet { commits: Vec::new(), ..set }).collect());
        assert_eq!((with_a(&set).as_str(), set.commits().len()), ("", 0), "before format 6");
        let steps: [(&[&str], &str, usize); 4] = [(&["a", "b"], "ab", 1), (&["c"], "ab", 2), (&["a"], "ab", 3), (&["b", "c"], "a", 2)];
        for (named, expected, remembered) in steps {
            set = Set::new("default", "git", after(&set, named));
            assert_eq!((with_a(&set).as_str(), set.commits().len()), (expected, remembered), "after {named:?}");
        }
        assert_eq!(after(&set, &["a"]), []);
    }

    #[test]
    fn sets_of_two_namespaces_can_have_the_same_name() {
        let (listed, unlisted, shared) = (key("workflow", "x"), key("schedule", "x"), key("limit", ""));
        let stored = Set::new("bank", "git", Vec::new()).changed([&listed, &shared].into_iter(), &["x"].into());
        let (bank, shop) = (Set::new("bank", "git", stored.clone()), Set::new("shop", "git", stored));
        assert_eq!(bank.namespaces().collect::<Vec<_>>(), ["x", "bank"]);
        for (key, label) in [(&listed, "git"), (&shared, "bank/git")] {
            assert_eq!(bank.other_owner(key, label), None);
            assert_eq!(shop.other_owner(key, label).unwrap(), "set `git` of namespace `bank`");
        }
        assert_eq!((shop.other_owner(&unlisted, "git"), shop.other_owner(&listed, "ci")), (None, Some("set `ci`".to_owned())));
        assert_eq!(bank.changed([&listed].into_iter(), &["x"].into()), []);
        let taken = shop.changed([&listed].into_iter(), &["x"].into());
        assert_eq!(taken.iter().map(|set| (set.namespace.as_str(), set.members.len())).collect::<Vec<_>>(), [("bank", 0), ("shop", 1)]);
    }
}
