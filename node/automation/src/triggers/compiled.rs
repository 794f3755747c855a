//! Keeps compiled triggers. A post needs its trigger before the sender is known, so it must not cost a compilation.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use quorus_node_base::aside;
use quorus_node_request::definitions::{
    resource::INLINE_BYTES_MAX,
    trigger::{self, Definition},
};
use quorus_proto::log::StoredTrigger;

/// The cache is emptied when its encoded definitions would get larger than this.
const BYTES_MAX: usize = 4 * 1024 * 1024;

#[derive(Default)]
pub(super) struct CompiledTriggers(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    by_digest: BTreeMap<Vec<u8>, Arc<Definition>>,
    bytes: usize,
}

impl CompiledTriggers {
    pub(super) async fn get(&self, state: &StoredTrigger) -> Result<Arc<Definition>, String> {
        match self.cached(state) {
            Some(definition) => Ok(definition),
            None if state.definition.len() <= INLINE_BYTES_MAX => self.add(state),
            // Another post may compile it while this one waits for its turn.
            None => aside::READS.run(async { self.cached(state).map_or_else(|| self.add(state), Ok) }).await,
        }
    }

    fn cached(&self, state: &StoredTrigger) -> Option<Arc<Definition>> {
        self.0.lock().by_digest.get(&state.digest[..]).cloned()
    }

    fn add(&self, state: &StoredTrigger) -> Result<Arc<Definition>, String> {
        let definition = Arc::new(trigger::decode(state.definition.clone())?.1);
        let mut kept = self.0.lock();
        if let Some(known) = kept.by_digest.get(&state.digest[..]) {
            return Ok(known.clone());
        }
        if kept.bytes + state.definition.len() > BYTES_MAX {
            *kept = Kept::default();
        }
        kept.bytes += state.definition.len();
        kept.by_digest.insert(state.digest.to_vec(), definition.clone());
        Ok(definition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(workflow: &str) -> StoredTrigger {
        let yaml = "api_version: quorus/v1\nkind: Trigger\nmetadata: {name: t}\nspec: {auth: {unsigned: true}, start: {workflow: w}}";
        let mut message: quorus_proto::v1::Trigger = quorus_language::read_resource(yaml, "t.yaml", trigger::KIND).unwrap();
        message.spec.as_mut().unwrap().start.as_mut().unwrap().workflow = workflow.into();
        let (definition, digest) = trigger::canonical(&message);
        StoredTrigger { definition, digest, ..StoredTrigger::default() }
    }

    #[tokio::test]
    async fn posts_share_a_compiled_trigger_until_the_cache_is_full() {
        let cache = CompiledTriggers::default();
        let first = cache.get(&stored("a")).await.unwrap();
        assert_eq!(cache.get(&stored("b")).await.unwrap().workflow(), Some("b"));
        assert!(Arc::ptr_eq(&first, &cache.get(&stored("a")).await.unwrap()));
        let large = stored(&"c".repeat(BYTES_MAX));
        cache.get(&large).await.unwrap();
        assert!(cache.cached(&large).is_some() && cache.cached(&stored("a")).is_none());
    }
}
