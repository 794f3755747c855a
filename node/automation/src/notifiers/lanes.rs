//! Finds the notices of the groups that this node leads, and sends them.
//!
//! Each receiver has a lane, which sends its messages one after another. So a receiver that does not answer delays no
//! other. A notice is removed once its message was accepted. A lane itself only remembers when to try again.

use std::{collections::BTreeMap, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::FutureExt as _;
use quorus_node_base::{observe::names, tasks::Restartable};
use quorus_node_leader::mailboxes::LedShard;
use quorus_node_service::ServiceContext;
use quorus_node_state::{
    store::{NoticeKey, StoreError},
    system::{SYSTEM_GROUP, SystemCommand},
};
use quorus_proto::{
    log::{self, ChangeResource, Notice, NoticeCause},
    v1::{NotifierReceiver, notifier_receiver::Receiver},
};
use tokio::{task::JoinHandle, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{
    message::Message,
    pace::Pace,
    sender::{NotSent, Sender},
};

/// Minimum pause between two searches for notices.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const LOOK_EVERY_MAX: Duration = Duration::from_secs(60);
/// Maximum number of rows that are read from the store at a time.
pub(super) const PART: usize = 500;
/// Maximum number of messages that a lane gets at a time.
const MESSAGES_MAX: usize = 100;
/// Pause of a lane after its first failure. It doubles with each further one.
const AGAIN_AFTER: Duration = Duration::from_secs(1);
const AGAIN_AFTER_MAX: Duration = Duration::from_secs(60);
/// A message is dropped if its receiver has not accepted it for a day.
const GIVE_UP_AFTER_MS: i64 = 24 * 60 * 60 * 1000;

/// The name of a notifier, and the position of the receiver in its list.
type ReceiverKey = (String, u32);
/// Identifies the condition that a notice reports: the uid of the run or 0, the cause, and the step or the subject.
type About = (u128, i32, String);

/// Sends notices until `stop` is cancelled.
pub(super) fn start(api: Arc<ServiceContext>, stop: CancellationToken) {
    // The lanes outlive a restart, so that no message is sent a second time while it is under way.
    let state = (api.clone(), Pace::default(), Lanes::new(), stop.clone());
    api.host.tasks().restartable(Restartable::Notifiers, &stop, state, |(api, pace, lanes, stop)| {
        Box::pin(async move {
            let mut resources = api.system.watch_resources();
            // Without notifiers there is nothing to do.
            if resources.wait_for(|book| !book.notifiers.is_empty()).await.is_err() {
                return;
            }
            let sender = Sender::new(api);
            loop {
                let began = Instant::now();
                look(api, &sender, pace, lanes, stop).await;
                let pause = pause_after(began, LOOK_EVERY);
                tokio::select! {
                    () = tokio::time::sleep(pause) => {}
                    // A change of group 0 may be a new notice, so the search begins at once.
                    changed = resources.changed() => {
                        if changed.is_err() {
                            return;
                        }
                    }
                }
            }
        })
    });
}

/// The pause after a search: `shortest`, or twenty times as long as a search that took long.
pub(super) fn pause_after(began: Instant, shortest: Duration) -> Duration {
    (began.elapsed() * 20).clamp(shortest, LOOK_EVERY_MAX)
}

/// The state of sending to one receiver.
#[derive(Default)]
struct Lane {
    /// The task that sends messages.
    work: Option<JoinHandle<Result<(), Pause>>>,
    failures: u32,
    /// No message is sent before this time.
    again_at: Option<Instant>,
}

/// A lane has to pause, because its receiver accepted no message, or has asked for a pause.
#[derive(Default)]
struct Pause {
    /// The time that the receiver has asked for, or zero.
    at_least: Duration,
    /// True if it has accepted a message before. Then the pause does not grow, or a receiver with a rate limit would get ever fewer.
    any_sent: bool,
}

impl Lane {
    /// If the task has ended, computes when to send again.
    async fn settle(&mut self) {
        let Some(work) = self.work.take_if(|work| work.is_finished()) else { return };
        match work.await.unwrap_or(Err(Pause::default())) {
            Ok(()) => (self.failures, self.again_at) = (0, None),
            Err(Pause { at_least, any_sent }) => {
                let failures = if any_sent { 0 } else { self.failures };
                let pause = quorus_rules::doubling_pause(AGAIN_AFTER, AGAIN_AFTER_MAX, failures).max(at_least);
                (self.failures, self.again_at) = (failures + 1, Some(Instant::now() + pause));
            }
        }
    }

    fn is_free(&self) -> bool {
        self.work.is_none() && self.again_at.is_none_or(|time| time <= Instant::now())
    }
}

/// The lanes of all receivers that have unfinished work or failures.
type Lanes = BTreeMap<ReceiverKey, Lane>;

/// Finds the notices of all receivers, and gives each free lane its messages.
async fn look(api: &Arc<ServiceContext>, sender: &Sender, pace: &Pace, lanes: &mut Lanes, stop: &CancellationToken) {
    for lane in lanes.values_mut() {
        lane.settle().await;
    }
    lanes.retain(|_, lane| lane.work.is_some() || lane.failures > 0);
    // A restored cluster may be a test of the backup, so it sends no messages before it is released.
    if api.system.cluster().is_some_and(|cluster| cluster.held.is_some()) {
        return;
    }
    let mut found = Found::default();
    for led in api.led.terms().into_iter().filter_map(|(shard, _)| api.led.get(shard)) {
        if let Err(error) = found.read(api, lanes, &led) {
            tracing::error!(shard = led.shard, %error, "notices can't be read");
        }
    }
    if leads_system(api) {
        for (name, notice) in &api.system.resources().notices {
            found.add(lanes, None, Entry::System(name.clone()), notice.clone());
        }
    }
    for (receiver, owed) in found.0 {
        let mut owed: Vec<Owed> = owed.into_values().collect();
        owed.sort_by_key(|owed| owed.last.time_ms);
        let (api, sender, pace, stop) = (api.clone(), sender.clone(), pace.clone(), stop.clone());
        let work = async move {
            let sent = stop.run_until_cancelled(AssertUnwindSafe(send_all(&api, &sender, &pace, owed)).catch_unwind()).await;
            sent.unwrap_or(Ok(Ok(()))).unwrap_or_else(|_| {
                api.host.tasks().part_panicked(Restartable::Notifiers);
                Err(Pause::default())
            })
        };
        lanes.entry(receiver).or_default().work = Some(quorus_tasks::short("notifier-lane", work));
    }
}

/// True if this node leads group 0, as far as it knows.
pub(crate) fn leads_system(api: &ServiceContext) -> bool {
    api.host.group(SYSTEM_GROUP).is_some_and(|group| group.leadership().borrow().here)
}

/// Where a notice is stored: in a shard, or in group 0.
#[derive(Clone, Debug, PartialEq)]
enum Entry {
    Shard(NoticeKey),
    System(String),
}

/// A message that must be sent to a receiver, and the notices that are removed afterwards.
///
/// All of these notices are about the same condition, and only the last one is sent. So nobody is woken up for a
/// problem that is already over.
struct Owed {
    /// The leadership of the run's shard. `None` if the notices are in group 0.
    led: Option<LedShard>,
    last: Notice,
    entries: Vec<Entry>,
}

/// The messages for each free lane.
#[derive(Default)]
struct Found(BTreeMap<ReceiverKey, BTreeMap<About, Owed>>);

impl Found {
    /// Adds the notices of a shard.
    fn read(&mut self, api: &ServiceContext, lanes: &Lanes, led: &LedShard) -> Result<(), StoreError> {
        let store = api.store(led.shard);
        let mut after = None;
        loop {
            let part = store.notices_after(after, PART)?;
            let is_last = part.len() < PART;
            after = part.last().map(|(key, _)| *key);
            for (key, notice) in part.into_iter().filter(|(_, notice)| notice.cause() != NoticeCause::Ended) {
                self.add(lanes, Some(led), Entry::Shard(key), notice);
            }
            if is_last {
                return Ok(());
            }
        }
    }

    /// Adds a notice. Notices about the same condition must be added in the order of their times.
    fn add(&mut self, lanes: &Lanes, led: Option<&LedShard>, entry: Entry, notice: Notice) {
        let receiver = (notice.notifier.clone(), notice.receiver);
        if lanes.get(&receiver).is_some_and(|lane| !lane.is_free()) {
            return;
        }
        let about = match &entry {
            // Approvals are distinguished by step, because a run can wait for several at the same time.
            Entry::Shard(key) if notice.cause() == NoticeCause::ApprovalWaits => (key.uid.0, notice.cause, notice.step.clone()),
            Entry::Shard(key) => (key.uid.0, notice.cause, String::new()),
            Entry::System(_) => (0, notice.cause, notice.subject.as_ref().map(|subject| subject.key.clone()).unwrap_or_default()),
        };
        let lane = self.0.entry(receiver).or_default();
        if lane.len() >= MESSAGES_MAX && !lane.contains_key(&about) {
            return;
        }
        let owed = lane.entry(about).or_insert_with(|| Owed { led: led.cloned(), last: Notice::default(), entries: Vec::new() });
        owed.last = notice;
        owed.entries.push(entry);
    }
}

/// Sends messages to one receiver.
async fn send_all(api: &ServiceContext, sender: &Sender, pace: &Pace, all: Vec<Owed>) -> Result<(), Pause> {
    let (mut any_sent, mut any_failed) = (false, false);
    for owed in all {
        let Err(error) = owed.send(api, sender, pace).await else {
            any_sent = true;
            continue;
        };
        any_failed = true;
        metrics::counter!(names::NOTIFICATIONS, "result" => "failed").increment(1);
        let Notice { notifier, receiver, .. } = &owed.last;
        tracing::warn!(notifier, receiver, %error, "a receiver did not accept a message, which is sent again later");
        if let Some(at_least) = error.retry_after {
            return Err(Pause { at_least, any_sent });
        }
        if error.for_all {
            break;
        }
    }
    if any_sent || !any_failed { Ok(()) } else { Err(Pause::default()) }
}

impl Owed {
    /// Sends the message, and removes its notices.
    async fn send(&self, api: &ServiceContext, sender: &Sender, pace: &Pace) -> Result<(), NotSent> {
        // If this node was replaced as leader without noticing it, its notices may be outdated.
        if !self.is_led(api).await {
            return Ok(());
        }
        let message = self.message(api).map_err(|error| NotSent::for_all(error.to_string()))?;
        if let Some((receiver, _)) = &message {
            let nodes = api.system.cluster().map_or(1, |cluster| cluster.nodes.len());
            pace.turn(receiver, nodes).await;
        }
        let result = match message {
            None => {
                let Notice { notifier, receiver, .. } = &self.last;
                tracing::warn!(notifier, receiver, cause = ?self.last.cause(), "a message is dropped, because its run or its receiver was deleted");
                "dropped"
            }
            Some((receiver, message)) => match sender.send(&receiver, &message).await {
                Ok(()) => {
                    if pages(&receiver, &message) {
                        let fact = |name: &str| message.facts.get(name).map_or("", String::as_str);
                        count_page(api, fact("namespace"), fact("workflow"));
                    }
                    "sent"
                }
                Err(error) if api.clock.now().0.saturating_sub(self.last.time_ms) > GIVE_UP_AFTER_MS => {
                    tracing::error!(notifier = self.last.notifier, key = message.key, %error, "a message is dropped, because its receiver has not accepted it for a day");
                    "dropped"
                }
                Err(error) => return Err(error),
            },
        };
        metrics::counter!(names::NOTIFICATIONS, "result" => result).increment(1);
        self.remove(api).await;
        Ok(())
    }

    async fn is_led(&self, api: &ServiceContext) -> bool {
        match &self.led {
            Some(led) => led.confirmed().await,
            None => api.port.read_barrier().await.is_ok() && leads_system(api),
        }
    }

    /// The receiver and its message. `None` if the receiver or the run was deleted.
    fn message(&self, api: &ServiceContext) -> Result<Option<(NotifierReceiver, Message)>, StoreError> {
        let book = api.system.resources();
        let Some(notifier) = book.notifiers.get(&self.last.notifier).map(|notifier| &notifier.resource) else { return Ok(None) };
        let place = usize::try_from(self.last.receiver).unwrap_or(usize::MAX);
        let Some(receiver) = notifier.receivers().get(place).cloned() else { return Ok(None) };
        let link = notifier.message.spec.as_ref().map_or("", |spec| spec.link.as_str());
        if let Some(subject) = &self.last.subject {
            let mut message = Message::of_subject(&self.last, subject);
            if self.last.cause() == NoticeCause::AtRisk {
                let [namespace, workflow, run] =
                    ["namespace", "workflow", "run"].map(|fact| subject.facts.get(fact).map_or("", String::as_str));
                message.link = super::message::link_to(link, namespace, run);
                if notifier.groups_by_workflow() {
                    message.group_by_workflow(namespace, workflow);
                }
            }
            return Ok(Some((receiver, message)));
        }
        let (Some(led), Some(Entry::Shard(key))) = (&self.led, self.entries.last()) else { return Ok(None) };
        let store = api.store(led.shard);
        let Some(run) = store.shown_summary(key.uid)? else { return Ok(None) };
        let mut message = Message::of_run(&self.last, &store, &api.plans, &run, link)?;
        if notifier.groups_by_workflow() {
            message.group_by_workflow(&run.info.namespace, &run.info.workflow);
        }
        Ok(Some((receiver, message)))
    }

    /// Removes the notices. If that fails, the message is sent again.
    async fn remove(&self, api: &ServiceContext) {
        let mut sent_notices = Vec::new();
        for entry in &self.entries {
            match entry {
                Entry::Shard(key) => sent_notices.push(key.sent()),
                Entry::System(name) => {
                    let change = ChangeResource { name: name.clone(), resource: Bytes::new(), principal: None };
                    if let Err(error) = api.port.propose(&SystemCommand::ChangeResource(change)).await {
                        tracing::debug!(%error, "a notice is not removed yet");
                    }
                }
            }
        }
        if let Some(led) = self.led.as_ref().filter(|_| !sent_notices.is_empty())
            && let Err(error) = led.propose(log::Record { sent_notices, ..log::Record::default() }).await
        {
            tracing::debug!(%error, "notices are not removed yet");
        }
    }
}

/// True if a message pages a person: one to PagerDuty, unless it reports the end of a problem.
fn pages(receiver: &NotifierReceiver, message: &Message) -> bool {
    !message.over && matches!(receiver.receiver, Some(Receiver::Pagerduty(_)))
}

/// Counts a message that pages a person.
pub(super) fn count_page(api: &ServiceContext, namespace: &str, workflow: &str) {
    let workflow = api.system.objectives().workflow_label(namespace, workflow);
    metrics::counter!(names::PAGES, "workflow" => workflow).increment(1);
}

#[cfg(test)]
mod tests {
    use quorus_engine::RunUid;

    use super::*;

    fn notice(cause: NoticeCause, step: &str, over: bool) -> Notice {
        Notice { notifier: "n".to_owned(), cause: cause.into(), step: step.to_owned(), over, ..Notice::default() }
    }

    fn entry(uid: u128, seq: u64) -> Entry {
        Entry::Shard(NoticeKey { uid: RunUid(uid), seq, number: 0 })
    }

    #[test]
    fn only_the_last_notice_about_a_condition_is_sent() {
        let (lanes, mut found) = (Lanes::new(), Found::default());
        found.add(&lanes, None, entry(1, 1), notice(NoticeCause::Failed, "a", false));
        found.add(&lanes, None, entry(1, 2), notice(NoticeCause::ApprovalWaits, "a", false));
        found.add(&lanes, None, entry(1, 2), notice(NoticeCause::ApprovalWaits, "b", false));
        found.add(&lanes, None, entry(1, 3), notice(NoticeCause::Failed, "", true));
        found.add(&lanes, None, entry(2, 3), notice(NoticeCause::Failed, "", false));
        let owed: Vec<_> = found.0.into_values().flat_map(BTreeMap::into_values).map(|owed| (owed.last.over, owed.entries.len())).collect();
        assert_eq!(owed.len(), 4);
        assert_eq!(owed.iter().filter(|(over, entries)| *over && *entries == 2).count(), 1, "{owed:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn the_pause_grows_while_a_receiver_accepts_no_messages_and_is_at_least_what_it_asks_for() {
        let mut lane = Lane::default();
        let mut pauses = Vec::new();
        for (round, asked_for) in [0, 30, 1, 0, 0, 0, 0, 300, 0, 3, 0].into_iter().enumerate() {
            let work = tokio::spawn(async move { Err(Pause { at_least: Duration::from_secs(asked_for), any_sent: round == 9 }) });
            while !work.is_finished() {
                tokio::task::yield_now().await;
            }
            lane.work = Some(work);
            lane.settle().await;
            assert!(!lane.is_free());
            let pause = lane.again_at.unwrap() - Instant::now();
            pauses.push(pause.as_secs());
            tokio::time::advance(pause).await;
            assert!(lane.is_free());
        }
        assert_eq!(pauses, [1, 30, 4, 8, 16, 32, 60, 300, 60, 3, 2]);
    }
}
