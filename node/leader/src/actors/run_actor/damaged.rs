//! Serves a run with damaged data when no other node takes over its shard.
//!
//! Invariant: a run without its values is only terminated, or has its outbox emptied after its end. It is used for one request.

use quorus_engine::{Command, Run};
use quorus_node_state::store::StoreError;

use super::{LoadError, PlanError, RunState, empties_outbox};
use crate::mailboxes::{Ask, Refusal, Request};

impl RunState {
    /// Refuses requests up to the first one that needs no values, which alone stays in `requests`. Returns `error` if it is
    /// no damage, or if the leadership has not been offered to other nodes yet.
    pub(super) fn load_damaged(&mut self, error: LoadError, requests: &mut Vec<Request>) -> Result<(), LoadError> {
        let is_kept = self.with.context.fitness.is_kept(self.with.led.group.id());
        let damage = match error {
            LoadError::Store(damage @ StoreError::DamagedRun { .. }) if is_kept => damage.to_string(),
            LoadError::Store(damage) | LoadError::Plan(PlanError::Store(damage)) if is_kept && damage.is_damage() => {
                format!(
                    "the definition or the id of run {} is damaged. If no other node has a good replica, restore a backup",
                    self.with.key
                )
            }
            other => return Err(other),
        };
        if !std::mem::replace(&mut self.has_logged_damage, true) {
            tracing::error!(run = %self.with.key, error = %damage, "the run is damaged; its requests are refused");
        }
        self.loaded = false;
        let mut waiting = std::mem::take(requests).into_iter();
        for request in waiting.by_ref() {
            self.run = match self.without_values(&request) {
                Err(LoadError::Store(error) | LoadError::Plan(PlanError::Store(error))) if error.is_damage() => None,
                run => run?,
            };
            if self.run.is_some() {
                requests.push(request);
                break;
            }
            request.reply.send(Err(Refusal::Broken(damage.clone())));
        }
        if !waiting.as_slice().is_empty() {
            self.with.mailbox.put_back(waiting);
        }
        Ok(())
    }

    /// The run that a request is for; `None` if the request may need its values.
    fn without_values(&mut self, request: &Request) -> Result<Option<Run>, LoadError> {
        let terminates = matches!(request.ask, Ask::Command(Command::Terminate { .. }));
        if !terminates && !empties_outbox(&request.ask) {
            return Ok(None);
        }
        let (store, key) = (&self.with.store, &self.with.key);
        let newest = store.current_uid(&key.namespace, &key.run_id)?;
        let Some(uid) = request.uid.or(newest) else { return Ok(None) };
        let Some(loaded) = store.load_without_values(uid)?.filter(|run| terminates || run.head.status.is_final()) else { return Ok(None) };
        let plan = self.with.context.plans.get(store, loaded.digest())?;
        self.history_bytes = store.rebuilt_bytes(uid)?;
        Ok(Some(Run::load(loaded.info, loaded.head, loaded.steps, loaded.signals, plan)))
    }
}
