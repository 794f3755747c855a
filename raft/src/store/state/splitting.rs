//! Applies the entry that splits a group, see [`crate::group::split`].

use super::{StateStore, restore};
use crate::{
    ShardId,
    disk::{Batch, Durability, Table},
    group::split,
    runtime::blocking,
    store::{
        StoreError, codec,
        keys::{self, Meta},
        shards::Shards,
    },
    types::LogId,
};

impl StateStore {
    /// Applies a split. All earlier entries are applied or deferred.
    pub(super) async fn split(&mut self, id: LogId, at: ShardId) -> Result<(), StoreError> {
        self.log.written(id.index).await?;
        self.apply_deferred()?;
        if std::mem::replace(&mut self.failed, true) {
            return Err(StoreError::Corrupt("an earlier entry could not be applied".to_owned()));
        }
        let (shared, mut batch) = (&self.shared, Batch::new());
        let (group, applied) = (shared.group, codec::encode_applied_with(Some(id), &self.encoded_membership));
        if self.is_unlogged {
            // Otherwise a crash could keep the logged batch below, and lose rows that the new group begins with.
            shared.check(blocking(|| shared.disk.write(Batch::new(), Durability::Flushed)).map_err(StoreError::from))?;
            batch.put(Table::State, self.unlogged_key.clone(), applied);
        } else {
            batch.put(Table::Meta, keys::meta(group, Meta::Applied), applied);
        }
        let mut machine = shared.lock(self.generation)?;
        let before = Shards::read(&*shared.disk.view(), group)?.end;
        if group < at && at < before {
            split::divide(&*shared.disk, group..before, at, id, &self.membership, &mut batch)?;
            // The node can open the new replica as soon as it is stored. That must come after the announcement, which it removes.
            let mut written = Ok(());
            shared.split_off.send_modify(|groups| {
                written = shared.disk.write(batch, Durability::Buffered);
                groups.insert(at, before);
            });
            shared.check(written.map_err(StoreError::from))?;
            shared.set_shards(at);
            tracing::info!(group, new_group = at, shards = before - at, "the group is split");
        } else {
            shared.check(shared.disk.write(batch, Durability::Buffered).map_err(StoreError::from))?;
        }
        restore(machine.as_mut())?;
        drop(machine);
        shared.applied.send_replace(id.index);
        (self.last, self.failed) = (Some(id), false);
        Ok(())
    }
}
