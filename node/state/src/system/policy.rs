//! The policies of the cluster with their overrides. They are stored as resources, and each node keeps them compiled.
//!
//! Invariant: an override exists only while its policy does.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quorus_engine::{
    Policies, PolicyInForce, PolicyMode, PolicyOverride, PolicyPoint, PolicyVerdict, PolicyViolation, Principal, Timestamp, Verdicts,
};
use quorus_node_base::observe::handles::{self, Counter};
use quorus_proto::{
    log::{self, ChangeResource, StoredResource},
    v1,
};

use super::{overlay::Overlay, replica::AppliedAt, resource::key};
use crate::{codec, store::StoreError};

/// Prefix of the names of policies.
pub(super) const POLICY: &str = "policy/";
/// Prefix of the names of the entries with overrides. The rest is the name of the policy.
pub(super) const POLICY_OVERRIDE: &str = "policy-override/";

/// The name of a policy's entry.
pub fn policy_entry(name: &str) -> String {
    format!("{POLICY}{name}")
}

/// The name of the entry with a policy's overrides. A change of it has one `log.PolicyOverride`.
pub fn policy_override_entry(policy: &str) -> String {
    format!("{POLICY_OVERRIDE}{policy}")
}

/// All policies of the cluster, sorted by name.
#[derive(Debug, Default)]
pub struct PolicyBook {
    policies: Policies,
    /// The same policies in the same order.
    stored: Vec<StoredPolicy>,
    /// The entries that the book was made from.
    entries: Vec<(String, StoredResource)>,
}

/// A policy as it was applied.
#[derive(Debug)]
pub struct StoredPolicy {
    /// The definition.
    pub message: v1::Policy,
    /// When the policy was last changed.
    pub changed_at: Timestamp,
    /// Who last changed the policy.
    pub changed_by: Principal,
    /// The counters of the metric: allowed, violated, denied, excepted, overridden.
    counters: [Counter; 5],
}

impl PolicyBook {
    /// Makes the book from its entries. Other resources change much more often, so what `before` has compiled is used again.
    pub(super) fn of(entries: Vec<(String, StoredResource)>, before: &Arc<Self>) -> Result<Arc<Self>, StoreError> {
        if before.entries == entries {
            return Ok(before.clone());
        }
        let (mut policies, mut stored) = (Vec::new(), Vec::new());
        for (entry, resource) in &entries {
            let Some(name) = entry.strip_prefix(POLICY) else { continue };
            let message: v1::Policy = codec::decode("policy", resource.resource.clone())?;
            let known = before.get(name).filter(|(_, known)| known.message == message).map(|(known, _)| known.policy.clone());
            let policy = known.unwrap_or_else(|| Arc::new(quorus_language::stored_policy(&message)));
            let overrides = entries.iter().find(|(other, _)| other.strip_prefix(POLICY_OVERRIDE) == Some(name));
            let overrides = overrides_of(overrides.map(|(_, overrides)| overrides))?.into_iter().map(override_from_proto).collect();
            policies.push(PolicyInForce { policy, revision: resource.revision, overrides });
            stored.push(StoredPolicy {
                message,
                changed_at: Timestamp(resource.changed_at_ms),
                changed_by: resource.changed_by.clone().map(codec::principal_from_proto).unwrap_or_default(),
                counters: ["allowed", "violated", "denied", "excepted", "overridden"]
                    .map(|verdict| handles::policy_decisions(name, verdict)),
            });
        }
        Ok(Arc::new(Self { policies: Policies::new(policies), stored, entries }))
    }

    /// The compiled policies, which judge.
    pub fn policies(&self) -> &Policies {
        &self.policies
    }

    /// True if the cluster has no policy.
    pub fn is_empty(&self) -> bool {
        self.stored.is_empty()
    }

    /// Each policy, compiled and as it was applied.
    pub fn all(&self) -> impl Iterator<Item = (&PolicyInForce, &StoredPolicy)> {
        self.policies.all().iter().zip(&self.stored)
    }

    /// The policy with this name.
    pub fn get(&self, name: &str) -> Option<(&PolicyInForce, &StoredPolicy)> {
        self.all().find(|(known, _)| known.policy.definition().name == name)
    }

    /// True if the caller of a start may get a warning.
    pub fn warns_at_start(&self) -> bool {
        self.all()
            .map(|(known, _)| known.policy.definition())
            .any(|policy| (policy.at, policy.mode) == (PolicyPoint::Start, PolicyMode::Warn))
    }

    /// Adds the verdicts of [`Self::policies`] to the metric.
    pub fn count(&self, verdicts: &Verdicts) {
        for stored in verdicts.allowed.iter().filter_map(|position| self.stored.get(*position)) {
            stored.counters[0].increment(1);
        }
        for PolicyViolation { policy, verdict, .. } in &verdicts.violations {
            let counter = match verdict {
                PolicyVerdict::Violated => 1,
                PolicyVerdict::Denied => 2,
                PolicyVerdict::Excepted => 3,
                PolicyVerdict::Overridden => 4,
            };
            if let Some((_, stored)) = self.get(policy) {
                stored.counters[counter].increment(1);
            }
        }
    }
}

fn overrides_of(entry: Option<&StoredResource>) -> Result<Vec<log::PolicyOverride>, StoreError> {
    let encoded = entry.map(|entry| entry.resource.clone()).unwrap_or_default();
    Ok(codec::decode::<log::PolicyOverrides>("overrides of a policy", encoded)?.overrides)
}

fn override_from_proto(made: log::PolicyOverride) -> PolicyOverride {
    let log::PolicyOverride { namespace, workflow, run_id, run_uid, since_ms, until_ms, reason, by } = made;
    let by = by.map(codec::principal_from_proto).unwrap_or_default();
    let run_uid = u128::from_str_radix(&run_uid, 16).ok().map(quorus_engine::RunUid);
    PolicyOverride { namespace, workflow, run_id, run_uid, since: Timestamp(since_ms), until: Timestamp(until_ms), reason, by }
}

/// Makes or ends an override of a policy, and drops those that have ended. Returns false if there was nothing to change.
pub(super) fn change_override(
    overlay: &mut Overlay<'_>,
    at: AppliedAt,
    policy: &str,
    command: &ChangeResource,
) -> Result<bool, StoreError> {
    // A command that can't be read is refused in the same way on each replica.
    let Ok(wanted) = log::PolicyOverride::decode(command.resource.clone()) else { return Ok(false) };
    if overlay.get(&key(&policy_entry(policy)))?.is_none() {
        return Ok(false);
    }
    let entry = key(&command.name);
    let known = overlay.get(&entry)?.map(|bytes| codec::decode::<StoredResource>("resource", bytes)).transpose()?;
    let mut overrides = overrides_of(known.as_ref())?;
    overrides.retain(|made| made.until_ms > at.time.0);
    let in_force = overrides.len();
    overrides.retain(|made| (&made.namespace, &made.workflow, &made.run_id) != (&wanted.namespace, &wanted.workflow, &wanted.run_id));
    if wanted.until_ms != 0 {
        overrides.push(log::PolicyOverride { since_ms: at.time.0, by: command.principal.clone(), ..wanted });
    } else if overrides.len() == in_force {
        return Ok(false);
    }
    let resource = Bytes::from(log::PolicyOverrides { overrides }.encode_to_vec());
    let stored = StoredResource { resource, changed_at_ms: at.time.0, changed_by: command.principal.clone(), revision: 0 };
    overlay.put(entry, stored.encode_to_vec().into());
    Ok(true)
}
