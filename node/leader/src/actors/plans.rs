//! A cache of compiled plans, which all runs with the same workflow definition share.
//!
//! A plan depends on nothing but the stored definition. So it is never stored itself: it is
//! compiled when a run needs it, and found by the digest of the definition.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use quorus_engine::{ApprovalsBehind, FoundDefinition, Plan, Run, approvals_behind};
use quorus_node_base::aside;
use quorus_node_state::{
    store::{ShardStore, StoreError},
    system::SystemStore,
};
use quorus_proto::v1::Workflow;

/// Idle plans in the cache: those that no run or request holds. The least recently used plan is removed first.
const PLANS_MAX: usize = 256;
/// The estimated memory of the idle plans.
const BYTES_MAX: usize = 512 * 1024 * 1024;
/// What a planned step needs beside its values, roughly.
const STEP_BYTES: usize = 1024;
/// What a JSON value or a node of an expression needs, roughly.
const NODE_BYTES: usize = 128;

/// Why no plan could be made.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    /// The disk failed, or holds data that this version can't read.
    #[error("the definition can't be read")]
    Store(#[from] StoreError),
    /// The shard has not stored the definition with this digest.
    #[error("the shard has no definition with digest {0}")]
    Missing(String),
    /// The stored definition does not compile, because another version of Quorus accepted it.
    #[error("the stored definition {digest} can't be used by this version: {why}")]
    Unusable {
        /// SHA-256 of the definition, in hex.
        digest: String,
        /// The problems that the check of the definition found.
        why: String,
    },
}

/// The cache of compiled plans. Cheap to clone.
#[derive(Clone, Default)]
pub struct PlanCache {
    plans: Arc<Mutex<Plans>>,
}

#[derive(Default)]
struct Plans {
    used: u64,
    plans: BTreeMap<[u8; 32], Entry>,
}

struct Entry {
    used: u64,
    bytes: usize,
    plan: Arc<Plan>,
}

impl Plans {
    /// Returns the entries that were removed. A plan in use stays: removing it would free nothing, and the next run would make a copy.
    fn insert(&mut self, digest: [u8; 32], plan: Arc<Plan>, bytes: usize) -> Vec<Entry> {
        let idle = self.plans.iter().filter(|(_, entry)| Arc::strong_count(&entry.plan) == 1);
        let mut idle: Vec<_> = idle.map(|(digest, entry)| (Reverse(entry.used), entry.bytes, *digest)).collect();
        idle.sort_unstable();
        let (mut count, mut sum, mut removed) = (0, 0, Vec::new());
        for (_, size, other) in idle {
            if count < PLANS_MAX && sum + size <= BYTES_MAX {
                count += 1;
                sum += size;
            } else {
                removed.extend(self.plans.remove(&other));
            }
        }
        self.used += 1;
        removed.extend(self.plans.insert(digest, Entry { used: self.used, bytes, plan }));
        removed
    }
}

/// The memory of a plan, roughly. Values and expressions have about one node for each punctuation mark.
fn estimated_bytes(workflow: &Workflow, plan: &Plan) -> usize {
    let expanded = quorus_language::expanded(workflow).encode_to_vec();
    let nodes = expanded.iter().filter(|byte| byte.is_ascii_punctuation()).count();
    expanded.len() + nodes * NODE_BYTES + plan.steps.len() * STEP_BYTES
}

impl PlanCache {
    /// Returns the plan of a definition that the shard has stored.
    ///
    /// # Errors
    /// If the shard does not have the definition, or it does not compile.
    pub fn get(&self, store: &ShardStore, digest: &[u8; 32]) -> Result<Arc<Plan>, PlanError> {
        if let Some(plan) = self.cached(digest) {
            return Ok(plan);
        }
        let definition = store.definition(digest)?.ok_or_else(|| PlanError::Missing(data_encoding::HEXLOWER.encode(digest)))?;
        self.compile(digest, definition)
    }

    /// Returns the plan of the given definition, and compiles it if it is not in the cache.
    ///
    /// # Errors
    /// If the definition does not compile.
    pub fn compile(&self, digest: &[u8; 32], definition: Bytes) -> Result<Arc<Plan>, PlanError> {
        if let Some(plan) = self.cached(digest) {
            return Ok(plan);
        }
        // Another task may compile it while this one waits for its turn.
        aside::blocking(|| self.cached(digest).map_or_else(|| self.add(digest, definition), Ok))
    }

    fn add(&self, digest: &[u8; 32], definition: Bytes) -> Result<Arc<Plan>, PlanError> {
        let unusable = |why: String| PlanError::Unusable { digest: data_encoding::HEXLOWER.encode(digest), why };
        let workflow = Workflow::decode(definition).map_err(|error| unusable(error.to_string()))?;
        let (plan, problems) = quorus_language::check(&workflow);
        let Some(plan) = plan else {
            let why = problems.iter().map(|problem| format!("{}: {}", problem.path, problem.message)).collect::<Vec<_>>().join("; ");
            return Err(unusable(why));
        };
        let plan = Arc::new(plan);
        let bytes = estimated_bytes(&workflow, &plan);
        let removed = self.plans.lock().insert(*digest, plan.clone(), bytes);
        // Freeing large plans takes time, so the lock is released first.
        drop(removed);
        Ok(plan)
    }

    /// Finds the approvals that people have to give in the child workflows of a run. Uses the
    /// workflow definitions that the cluster has now.
    ///
    /// # Errors
    /// If the store can't be read.
    pub fn approvals_behind(&self, system: &SystemStore, run: &Run) -> Result<ApprovalsBehind, StoreError> {
        let info = run.info();
        approvals_behind(run.plan(), &info.pinned, |name, version| {
            let version = version.unwrap_or(0);
            Ok(match system.workflow(&info.namespace, name, version)? {
                Some(found) => self.compile(&found.digest, found.workflow).map_or(FoundDefinition::Lost, FoundDefinition::Plan),
                None if system.had_workflow(&info.namespace, name, version)? => FoundDefinition::Lost,
                None => FoundDefinition::Nothing,
            })
        })
    }

    /// Why the latest version of a workflow can't be started with this input. A fault of this node gives no reason.
    pub(crate) fn refusal(
        &self,
        system: &SystemStore,
        (namespace, name): (&str, &str),
        input: Option<&quorus_engine::Payload>,
    ) -> Option<String> {
        let Some(found) = system.workflow(namespace, name, 0).ok()? else { return Some("it does not exist; apply it".to_owned()) };
        let plan = self.compile(&found.digest, found.workflow).ok()?;
        let schema = plan.input_schema.as_ref()?;
        let text = input.map(|input| &input.data[..]).filter(|data| !data.is_empty()).unwrap_or(b"null");
        let given: serde_json::Value = serde_json::from_slice(text).ok()?;
        let given = quorus_language::with_defaults(schema, &given).unwrap_or(given);
        // The message of a violation may quote a value, which those who see the run may not be allowed to see.
        let wrong = quorus_language::Schema::compile(schema).ok()?.violations(&given).into_iter().next()?;
        Some(format!("`input{}` does not fit its `input_schema`", wrong.path))
    }

    fn cached(&self, digest: &[u8; 32]) -> Option<Arc<Plan>> {
        let mut plans = self.plans.lock();
        plans.used += 1;
        let used = plans.used;
        let entry = plans.plans.get_mut(digest)?;
        entry.used = used;
        Some(entry.plan.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A workflow that uses a template with 1,000 values.
    fn planned(uses: usize) -> (Workflow, Arc<Plan>) {
        let steps: Vec<_> = (0..uses).map(|number| serde_json::json!({"id": format!("s{number}"), "use": "t"})).collect();
        let spec = serde_json::json!({"templates": {"t": {"steps": [{"id": "a", "set": vec![1; 1_000]}]}}, "steps": steps});
        let text = format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: w}}\nspec: {spec}");
        let workflow = quorus_language::read(&text, "w.yaml").workflow.unwrap();
        let plan = quorus_language::check(&workflow).0.unwrap();
        (workflow, Arc::new(plan))
    }

    #[test]
    fn the_size_of_a_plan_counts_each_use_of_a_template() {
        let (workflow, plan) = planned(20);
        assert!(estimated_bytes(&workflow, &plan) > 20_000 * NODE_BYTES);
    }

    #[test]
    fn the_oldest_idle_plans_are_removed_by_size() {
        let (mut plans, in_use) = (Plans::default(), planned(1).1);
        plans.insert([0; 32], Arc::clone(&in_use), BYTES_MAX);
        for number in 1..=5 {
            plans.insert([number; 32], planned(1).1, BYTES_MAX / 2);
        }
        assert_eq!(plans.plans.keys().map(|digest| digest[0]).collect::<Vec<_>>(), [0, 3, 4, 5]);
    }
}
