//! Keeps the versions of workflows that were read, until group 0 changes.
//!
//! Each start reads its workflow. These rows are old, so the disk would ask every file that is not merged before it finds them.

use std::collections::HashMap;

use parking_lot::Mutex;

use super::WorkflowVersion;
use crate::store::StoreError;

/// The cache is emptied when it would get larger than this.
const BYTES_MAX: usize = 4 << 20;

/// What an entry needs beside its definition, roughly.
const ENTRY_BYTES: usize = 512;

/// Namespace, name and version; 0 is the latest.
type Key = (String, String, u64);

/// Gives the same answers as the disk: it is off while a change is on its way to the disk.
#[derive(Default)]
pub(in crate::system) struct WorkflowCache(Mutex<Versions>);

#[derive(Default)]
struct Versions {
    found: HashMap<Key, WorkflowVersion>,
    bytes: usize,
    is_off: bool,
    /// Rises whenever the cache is switched, so that a read which began before is not kept.
    generation: u64,
}

impl WorkflowCache {
    /// Returns a version from memory, or else the result of `read`.
    pub(in crate::system) fn get(
        &self,
        (namespace, name, version): (&str, &str, u64),
        read: impl FnOnce() -> Result<Option<WorkflowVersion>, StoreError>,
    ) -> Result<Option<WorkflowVersion>, StoreError> {
        let key = (namespace.to_owned(), name.to_owned(), version);
        let generation = {
            let versions = self.0.lock();
            if let Some(found) = versions.found.get(&key) {
                return Ok(Some(found.clone()));
            }
            versions.generation
        };
        let Some(found) = read()? else { return Ok(None) };
        let mut versions = self.0.lock();
        if !versions.is_off && versions.generation == generation {
            versions.insert(key, found.clone());
        }
        Ok(Some(found))
    }

    /// Must be called before the state on the disk changes.
    pub(in crate::system) fn before_change(&self) {
        self.reset(true);
    }

    pub(in crate::system) fn after_change(&self) {
        self.reset(false);
    }

    fn reset(&self, is_off: bool) {
        let mut versions = self.0.lock();
        *versions = Versions { is_off, generation: versions.generation + 1, ..Versions::default() };
    }
}

impl Versions {
    fn insert(&mut self, key: Key, version: WorkflowVersion) {
        let bytes = ENTRY_BYTES + version.workflow.len() + version.reason.len();
        if self.bytes + bytes > BYTES_MAX {
            (self.found, self.bytes) = (HashMap::new(), 0);
        }
        self.bytes += bytes;
        self.found.insert(key, version);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The latest version that the cache reports while the disk has this one. `meanwhile` happens during a read of the disk.
    fn latest(cache: &WorkflowCache, version: u64, meanwhile: impl FnOnce()) -> u64 {
        let read = || {
            meanwhile();
            Ok(Some(WorkflowVersion { version, ..WorkflowVersion::default() }))
        };
        cache.get(("default", "deploy", 0), read).unwrap().unwrap().version
    }

    #[test]
    fn a_version_is_kept_only_between_changes() {
        let cache = WorkflowCache::default();
        assert_eq!([1, 99].map(|version| latest(&cache, version, || {})), [1, 1]);
        cache.before_change();
        assert_eq!([1, 2].map(|version| latest(&cache, version, || {})), [1, 2]);
        cache.after_change();
        let change = || {
            cache.before_change();
            cache.after_change();
        };
        assert_eq!([latest(&cache, 2, change), latest(&cache, 3, || {}), latest(&cache, 99, || {})], [2, 3, 3]);
    }

    #[test]
    fn large_definitions_take_limited_memory() {
        let cache = WorkflowCache::default();
        let large = WorkflowVersion { workflow: vec![0; 1 << 20].into(), ..WorkflowVersion::default() };
        for version in 1..20 {
            cache.get(("default", "deploy", version), || Ok(Some(large.clone()))).unwrap();
            assert!(cache.0.lock().found.len() <= 3);
        }
    }
}
