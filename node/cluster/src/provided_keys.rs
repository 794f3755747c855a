//! Keeps the API keys of the folder with credentials in the access rules.
//!
//! Any node adds a key that is missing. Only the leader of group 0 changes one, because nodes get changed files at
//! different times. It also renews the keys, so a key expires only after it has left the folder.
//!
//! Invariant: a key that was revoked stays refused, although the folder still has it.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use quorus_engine::Timestamp;
use quorus_node_base::{
    causes,
    clock::Clock,
    tasks::Restartable,
    trust::{Credentials, ProvidedKey},
};
use quorus_node_state::system::{AccessBook, SYSTEM_GROUP, SystemCommand, SystemPort, SystemStore, key_entry};
use quorus_proto::log::{AccessEntry, ApiKey, ChangeAccess, Principal, access_entry::Entry};
use quorus_raft::Host;
use tokio_util::sync::CancellationToken;

/// Pause between two readings of the folder.
const LOOK_AGAIN: Duration = Duration::from_secs(2);
const DAY_MS: i64 = 86_400_000;
/// How long a key is valid after it was added or renewed.
const VALID_MS: i64 = 90 * DAY_MS;
/// A key is renewed when it has less time left than this.
const RENEW_BELOW_MS: i64 = 60 * DAY_MS;

/// The dependencies for keeping the keys.
pub struct ProvidedKeys {
    /// The folder with the keys.
    pub credentials: Credentials,
    /// The replicas on this node.
    pub host: Host,
    /// The state of group 0.
    pub system: SystemStore,
    /// The way to the leader of group 0.
    pub port: SystemPort,
    /// The clock that decides when a key is renewed.
    pub clock: Arc<dyn Clock>,
}

impl ProvidedKeys {
    /// Tries once to add the keys, and then starts the task that follows the folder.
    pub async fn start(self, stop: CancellationToken) {
        let said = self.keep(&BTreeSet::new()).await;
        self.host.tasks().clone().restartable(Restartable::ProvidedKeys, &stop, (self, said), |(keys, said)| {
            Box::pin(async move {
                loop {
                    tokio::time::sleep(LOOK_AGAIN).await;
                    *said = keys.keep(said).await;
                }
            })
        });
    }

    /// Returns the faults, and warns of those that were not `said` before.
    async fn keep(&self, said: &BTreeSet<String>) -> BTreeSet<String> {
        let mut faults = BTreeSet::new();
        for provided in self.credentials.keys() {
            let kept = match provided.map_err(|error| causes::with_causes(&error)) {
                Ok(provided) => self.keep_one(&provided).await,
                Err(fault) => Err(fault),
            };
            faults.extend(kept.err());
        }
        for fault in faults.difference(said) {
            tracing::warn!("a key of credentials_dir can't be used: {fault}");
        }
        faults
    }

    async fn keep_one(&self, provided: &ProvidedKey) -> Result<(), String> {
        let leads = self.host.group(SYSTEM_GROUP).is_some_and(|group| group.leadership().borrow().here);
        let wanted = || to_store(provided, &self.system.access(), leads, self.clock.now());
        if wanted()?.is_none() {
            return Ok(());
        }
        // Another node may have added or revoked the key a moment ago.
        self.port.read_barrier().await.map_err(|status| status.message().to_owned())?;
        let Some(key) = wanted()? else { return Ok(()) };
        let command = SystemCommand::ChangeAccess(ChangeAccess {
            name: key_entry(&provided.id),
            entry: Some(AccessEntry { entry: Some(Entry::Key(key)) }),
            principal: Some(Principal { subject: Credentials::AUTHOR.to_owned(), ..Principal::default() }),
        });
        self.port.propose(&command).await.map(drop).map_err(|status| status.message().to_owned())
    }
}

/// What the access rules have to store for a key; `None` if they stay as they are. Fails if the key was revoked.
fn to_store(provided: &ProvidedKey, book: &AccessBook, leads: bool, now: Timestamp) -> Result<Option<ApiKey>, String> {
    let ProvidedKey { id, key } = provided;
    if book.revoked.contains_key(id) {
        return Err(format!("the key {id} in {}.key was revoked. Replace the file", key.owner));
    }
    let stays = book.keys.get(id).is_some_and(|known| {
        let is_same = known.entry == ApiKey { expires_ms: known.entry.expires_ms, ..key.clone() };
        let is_provided = known.change.changed_by.as_ref().is_some_and(|by| by.subject == Credentials::AUTHOR);
        !leads || (is_same && is_provided && known.entry.expires_ms - now.0 >= RENEW_BELOW_MS)
    });
    Ok((!stays).then(|| ApiKey { expires_ms: now.0 + VALID_MS, ..key.clone() }))
}

#[cfg(test)]
mod tests {
    use quorus_node_state::system::Entered;
    use quorus_proto::log::StoredAccess;

    use super::*;

    #[test]
    fn a_provided_key_is_added_by_any_node_renewed_by_the_leader_and_never_brought_back() {
        let provided = ProvidedKey { id: "1".into(), key: ApiKey { owner: "worker".into(), ..ApiKey::default() } };
        let day = |days: i64| Timestamp(days * DAY_MS);
        let mut book = AccessBook::default();
        let entry = to_store(&provided, &book, false, day(0)).unwrap().unwrap();
        let changed_by = Some(Principal { subject: Credentials::AUTHOR.into(), ..Principal::default() });
        book.keys.insert("1".into(), Entered { entry, change: StoredAccess { changed_by, ..StoredAccess::default() } });
        assert_eq!(to_store(&provided, &book, true, day(30)), Ok(None));
        assert_eq!(to_store(&provided, &book, false, day(31)), Ok(None));
        assert_eq!(to_store(&provided, &book, true, day(31)).unwrap().unwrap().expires_ms, day(121).0);

        let changed = ProvidedKey { key: ApiKey { queues: vec!["gpu".into()], ..provided.key.clone() }, ..provided.clone() };
        assert_eq!(to_store(&changed, &book, false, day(1)), Ok(None));
        assert_eq!(to_store(&changed, &book, true, day(1)).unwrap().unwrap().queues, ["gpu"]);

        book.keys.clear();
        book.revoked.insert("1".into(), Entered::default());
        assert!(to_store(&provided, &book, true, day(1)).is_err());
    }
}
