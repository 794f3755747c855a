//! A cache of compiled plans, which all runs with the same workflow definition share.
//!
//! A plan depends on nothing but the stored definition. So it is never stored itself: it is
//! compiled when a run needs it, and found by the digest of the definition.

use std::{collections::BTreeMap, sync::Arc};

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

/// Plans in the cache. The least recently used plan is removed first.
const PLANS_MAX: usize = 256;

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
    plans: BTreeMap<[u8; 32], (u64, Arc<Plan>)>,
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
        let (plan, problems) = quorus_spec::check(&workflow);
        let Some(plan) = plan else {
            let why = problems.iter().map(|problem| format!("{}: {}", problem.path, problem.message)).collect::<Vec<_>>().join("; ");
            return Err(unusable(why));
        };
        let plan = Arc::new(plan);
        let mut plans = self.plans.lock();
        plans.used += 1;
        let used = plans.used;
        if plans.plans.len() >= PLANS_MAX
            && let Some(oldest) = plans.plans.iter().min_by_key(|(_, (used, _))| *used).map(|(digest, _)| *digest)
        {
            plans.plans.remove(&oldest);
        }
        plans.plans.insert(*digest, (used, plan.clone()));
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

    fn cached(&self, digest: &[u8; 32]) -> Option<Arc<Plan>> {
        let mut plans = self.plans.lock();
        plans.used += 1;
        let used = plans.used;
        let (last, plan) = plans.plans.get_mut(digest)?;
        *last = used;
        Some(plan.clone())
    }
}
