//! Triggers with `poll`: a workflow fetches the events.
//!
//! The leader of group 0 starts its run with the stored cursor, waits for its end, and gives the events their effect in their order.
//! Only then does it store the new cursor. The request id of the run has the number of the poll, so a new leader finds the same run, and
//! repeats the same requests. All polls of a trigger have one run id, so they never overlap.
//!
//! A poll is a run so that it has secrets, retries, policies and logs, and the node needs no client for any broker.

use quorus_engine::ENCRYPTED_MARKER;
use quorus_node_base::tasks::Restartable;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::FutureExt as _;
use quorus_node_request::{
    definitions::trigger::{Polls, Source},
    labels,
    wire::{
        RequestContext,
        errors::{self, reason},
        from_proto,
    },
};
use quorus_node_service::{Answered, Change, ChangeRun, ServiceContext, change_run, read_run, start_run};
use quorus_proto::{
    log::{EndPoll, StoredPoll, change_trigger},
    v1::{self, RunStatus},
};
use serde_json::Value;
use tokio::{task::JoinSet, time::Instant};

use super::{
    deliver::{ANSWER_WITHIN, Active, Refusal, as_owner, is_held},
    event::Event,
};
use crate::notifiers::leads_system;

/// The longest pause before a trigger, a run or the leadership is looked at again.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Group 0 stores the cursor after each poll.
const CURSOR_BYTES_MAX: usize = 64 * 1024;

/// The id of the runs that poll for a trigger.
pub fn run_id(trigger: &str) -> String {
    format!("quorus.poll.{trigger}")
}

/// The output of a poll.
#[derive(Debug, Default)]
pub struct Fetched {
    /// The events, in their order.
    pub events: Vec<Event>,
    /// The new cursor as JSON. `None` to keep the old one.
    cursor: Option<String>,
    more: bool,
}

impl Fetched {
    /// Reads the output of a poll's run.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn of(mut output: Value) -> Result<Self, String> {
        let Some(Value::Array(events)) = output.get_mut("events").map(Value::take) else {
            return Err("the output of a poll must be `{events: [...], cursor: ...}`, and this one has no list `events`".to_owned());
        };
        let cursor = Some(&output["cursor"]).filter(|cursor| !cursor.is_null()).map(Value::to_string);
        if cursor.as_ref().is_some_and(|cursor| cursor.len() > CURSOR_BYTES_MAX) {
            return Err(format!("the cursor has more than {} KiB", CURSOR_BYTES_MAX / 1024));
        }
        Ok(Self { events: events.into_iter().map(|body| Event::found(None, body)).collect(), cursor, more: output["more"] == true })
    }

    /// True if the next poll follows at once: the output has `more`, and the cursor has changed. Otherwise polls would never pause.
    /// The text of an encrypted cursor always changes, so it counts only if the poll has events.
    fn goes_on_from(&self, before: &str) -> bool {
        let moves = |cursor: &String| cursor != before && !(self.events.is_empty() && cursor.contains(ENCRYPTED_MARKER));
        self.more && self.cursor.as_ref().is_some_and(moves)
    }
}

/// Keeps one task for each trigger that polls, while this node leads group 0.
pub(super) async fn run(context: Arc<ServiceContext>) {
    let mut book = context.system.watch_triggers();
    let (mut tasks, mut running) = (JoinSet::new(), BTreeMap::new());
    while book.wait_for(|book| !book.polls.is_empty()).await.is_ok() {
        while let Some(ended) = tasks.try_join_next_with_id() {
            if ended.as_ref().is_err_and(tokio::task::JoinError::is_panic) {
                context.host.tasks().part_panicked(Restartable::Polls);
            }
            let id = ended.map_or_else(|error| error.id(), |(id, ())| id);
            running.retain(|_, task| *task != id);
        }
        for key in context.system.triggers().polls.iter().filter(|_| is_in_charge(&context)) {
            running.entry(key.clone()).or_insert_with(|| tasks.spawn(keep_polling(context.clone(), key.clone())).id());
        }
        let _timed_out = tokio::time::timeout(LOOK_EVERY, book.changed()).await;
    }
}

fn is_in_charge(context: &ServiceContext) -> bool {
    leads_system(context) && !is_held(context)
}

async fn keep_polling(context: Arc<ServiceContext>, (namespace, name): (String, String)) {
    // An earlier leader may have recorded polls that this replica has not applied yet.
    if context.port.read_barrier().await.is_err() {
        return;
    }
    while is_in_charge(&context) {
        let trigger = match Active::read(&context, &namespace, &name) {
            Ok(Some(trigger)) => trigger,
            Ok(None) => return,
            Err(error) => {
                tracing::error!(namespace, trigger = name, error, "a trigger can't be read");
                return tokio::time::sleep(Duration::from_secs(60)).await;
            }
        };
        let Source::Polls(polls) = &trigger.definition.source else { return };
        let before = trigger.state.poll.clone().unwrap_or_default();
        // A clock that was set back does not stop the polls.
        let since = Duration::from_millis(context.clock.now().0.abs_diff(before.polled_at_ms));
        let is_due = before.more || since >= polls.every || trigger.state.applied_at_ms > before.polled_at_ms;
        if trigger.state.pause.is_some() || !is_due {
            tokio::time::sleep(if is_due { LOOK_EVERY } else { LOOK_EVERY.min(polls.every - since) }).await;
        } else if (Poll { context: &context, trigger: &trigger, polls, before }).carry_out().await.is_none() {
            return;
        }
    }
}

/// One poll of a trigger. Its methods return `None` if this node stops working on it, and leaves it to a later task.
struct Poll<'p> {
    context: &'p Arc<ServiceContext>,
    trigger: &'p Active,
    polls: &'p Polls,
    before: StoredPoll,
}

impl Poll<'_> {
    async fn carry_out(&self) -> Option<()> {
        let mut after = StoredPoll { polls: self.before.polls + 1, cursor: self.before.cursor.clone(), ..StoredPoll::default() };
        let failure = match self.fetch().await? {
            Ok(fetched) => {
                after.events = u32::try_from(fetched.events.len()).unwrap_or(u32::MAX);
                let refusal = self.deliver(&fetched.events).await?.err();
                if refusal.is_none() {
                    after.more = fetched.goes_on_from(&after.cursor);
                    after.cursor = fetched.cursor.unwrap_or(after.cursor);
                }
                refusal
            }
            Err(why) => Some(why),
        };
        // A poll that has failed with an earlier definition says nothing about the present one.
        self.is_current()?;
        after.polled_at_ms = self.context.clock.now().0;
        let failure = failure.map(|why| self.trigger.failure(self.context, &why, String::new()));
        let end = EndPoll { uid: self.trigger.state.uid, poll: Some(after), failure: failure.clone() };
        self.trigger.record(self.context, change_trigger::Change::EndPoll(end), failure.as_ref()).await.ok()
    }

    /// `None` once the trigger was changed, paused or deleted, or this node no longer leads.
    fn is_current(&self) -> Option<()> {
        let now = self.context.system.trigger(&self.trigger.namespace, &self.trigger.name).ok()??;
        (is_in_charge(self.context) && now == self.trigger.state).then_some(())
    }

    /// Repeats a request while its refusals pass by themselves, but no longer than a poll may take.
    async fn persist<T, F: Future<Output = Result<T, Refusal>>>(&self, request: impl Fn() -> F) -> Option<Result<T, String>> {
        let began = Instant::now();
        loop {
            self.is_current()?;
            match request().await {
                Err(refusal) if refusal.passes && began.elapsed() < self.polls.timeout => tokio::time::sleep(LOOK_EVERY).await,
                result => return Some(result.map_err(|refusal| refusal.message)),
            }
        }
    }

    async fn deliver(&self, events: &[Event]) -> Option<Result<(), String>> {
        for (index, event) in events.iter().enumerate() {
            if let Err(why) = self.persist(|| self.trigger.deliver(self.context, event, "")).await? {
                return Some(Err(format!("event {} of {}: {why}", index + 1, events.len())));
            }
        }
        Some(Ok(()))
    }

    async fn fetch(&self) -> Option<Result<Fetched, String>> {
        let run = loop {
            let uid = match self.persist(|| self.start()).await? {
                Ok(Started::Run(uid)) => uid,
                Ok(Started::Removed) => return Some(Ok(Fetched::default())),
                Ok(Started::Blocked) => String::new(),
                Err(why) => return Some(Err(format!("the poll can't start: {why}"))),
            };
            match self.end_of(&uid).await? {
                Ok(run) if !uid.is_empty() => break run,
                Ok(_) => {}
                Err(why) => return Some(Err(why)),
            }
        };
        // The next poll fetches the same events as one whose run was removed.
        let Some(run) = run else { return Some(Ok(Fetched::default())) };
        let logs = format!("`quorus runs logs {} -n {}` says more", run_id(&self.trigger.name), self.trigger.namespace);
        Some(match (run.status(), run.output, run.failure) {
            (RunStatus::Succeeded, output, _) => {
                Fetched::of(output.and_then(|output| serde_json::from_slice(&output.data).ok()).unwrap_or_default())
            }
            (RunStatus::Failed, _, Some(failure)) => Err(format!("the poll failed: {}: {}; {logs}", failure.r#type, failure.message)),
            _ => Err(format!("the poll was stopped; {logs}")),
        })
    }

    async fn start(&self) -> Result<Started, Refusal> {
        let Active { namespace, name, state, .. } = self.trigger;
        let mut input = self.polls.input.clone();
        input.extend(serde_json::from_str(&self.before.cursor).ok().map(|cursor| ("cursor".to_owned(), cursor)));
        let mut start = as_owner(v1::StartRunRequest {
            namespace: namespace.clone(),
            workflow: self.polls.workflow.clone(),
            run_id: run_id(name),
            request_id: format!("trigger:poll:{}:{}:{}", state.uid, state.revision, self.before.polls),
            input: Some(v1::Payload { data: Value::Object(input).to_string().into(), encoding: String::new() }),
            labels: [(labels::POLL.to_owned(), name.clone())].into(),
            // The workflow may have been applied together with the trigger.
            min_revision: state.revision,
            principal: Some(self.trigger.owner(self.context)?),
            ..v1::StartRunRequest::default()
        });
        match start_run(self.context, &RequestContext::within(ANSWER_WITHIN), &mut start).boxed().await {
            Ok(Answered::Here(started)) => Ok(Started::Run(started.uid.to_string())),
            Ok(Answered::Elsewhere(answer)) => Ok(Started::Run(answer.run.unwrap_or_default().run_uid)),
            Err(status) => match errors::reason_of(&status).as_deref() {
                Some(reason::RUN_EXISTS) => Ok(Started::Blocked),
                Some(reason::RUN_PURGED) => Ok(Started::Removed),
                _ => Err(status.into()),
            },
        }
    }

    /// Waits for the end of a poll's run, and returns it unless it was removed. One that takes too long is cancelled.
    async fn end_of(&self, uid: &str) -> Option<Result<Option<v1::Run>, String>> {
        let (namespace, run_id, began) = (&self.trigger.namespace, run_id(&self.trigger.name), Instant::now());
        let read =
            || async { Ok(read_run(self.context, &RequestContext::within(ANSWER_WITHIN), (namespace, &run_id), uid).boxed().await?) };
        loop {
            let started_at = match self.persist(read).await? {
                Ok(Some(run)) if run.ended_at.is_none() => run.started_at.as_ref().map(from_proto::time).unwrap_or_default(),
                ended => return Some(ended),
            };
            if Duration::from_millis(u64::try_from(self.context.clock.now().0 - started_at.0).unwrap_or(0)) > self.polls.timeout {
                let why = format!("the poll took longer than its `timeout` of {:?}", self.polls.timeout);
                let principal = from_proto::principal_of_node(self.trigger.owner(self.context).unwrap_or_default());
                let change = Change::Cancel { reason: why.clone(), compensate: false };
                let mut cancel = ChangeRun { namespace: namespace.clone(), run_id: run_id.clone(), principal, change };
                // If this fails, the next poll finds the run in its way, and tries again.
                let _failed = change_run(self.context, &RequestContext::within(ANSWER_WITHIN), &mut cancel).boxed().await;
                return Some(Err(format!("{why}; `quorus runs explain {run_id} -n {namespace}` says more")));
            }
            tokio::time::sleep((began.elapsed() / 4).clamp(Duration::from_millis(10), LOOK_EVERY)).await;
        }
    }
}

enum Started {
    /// The uid of the poll's run.
    Run(String),
    /// The run of an earlier poll has not ended.
    Blocked,
    /// The poll has had its run, which is no longer kept.
    Removed,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn more_polls_at_once_only_after_progress() {
        let encrypted = json!(format!("{ENCRYPTED_MARKER}key:AAAA}}}}"));
        for (events, cursor, goes_on) in [
            (json!([]), json!(2), true),
            (json!([1]), json!(1), false),
            (json!([1]), Value::Null, false),
            (json!([1]), encrypted.clone(), true),
            (json!([]), encrypted, false),
        ] {
            let output = json!({"events": events, "cursor": cursor, "more": true});
            assert_eq!(Fetched::of(output.clone()).unwrap().goes_on_from("1"), goes_on, "{output}");
        }
    }
}
