//! The content of messages, independent of the kind of receiver.

use std::collections::BTreeMap;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use prost::Message as _;
use quorus_engine::{AttentionCause, Captions, Failure, RunInfo, StepState, Timestamp};
use quorus_node_leader::actors::PlanCache;
use quorus_node_request::definitions::{notifier::event_of, resource::short_hash};
use quorus_node_service::captions::of_stored;
use quorus_node_state::store::{RunSummary, ShardStore, StoreError, digest};
use quorus_proto::{
    log::{Notice, NoticeCause, NoticeSubject},
    v1::{Metadata, NotifierEvent, Workflow},
};
use quorus_text::{cut, named, shell_word};

/// All characters that must be encoded in a path segment of a URL.
const PLAIN: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// PagerDuty accepts keys of at most 255 characters.
const KEY_MAX: usize = 255;
/// A longer reason is cut, in characters.
const REASON_MAX: usize = 800;

/// A message to a receiver of a notifier.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Message {
    /// The kind of event. Unspecified for a test message.
    pub event: NotifierEvent,
    /// Identifies the condition that the message reports. All messages about its begin and its end have the same key,
    /// no matter which node sends them.
    pub key: String,
    /// The key that the message shares with those about other runs. `None` if it is not grouped.
    pub group: Option<String>,
    /// True if the message reports that the condition is over.
    pub over: bool,
    /// When the condition began or ended.
    pub time: Timestamp,
    /// The condition that the message reports, in one line.
    pub title: String,
    /// The cause of the condition. Empty if it is not known.
    pub reason: String,
    /// More details of the condition, by name.
    pub facts: BTreeMap<String, String>,
    /// An address with more information. Empty if the notifier defines none.
    pub link: String,
}

/// The name of an event in definitions, such as `slo_burns`.
pub(crate) fn name_of(event: NotifierEvent) -> String {
    event.as_str_name().trim_start_matches("NOTIFIER_EVENT_").to_ascii_lowercase()
}

impl Message {
    /// The title, marked if the condition is over.
    pub(crate) fn headline(&self) -> String {
        if self.over { format!("Over: {}", self.title) } else { self.title.clone() }
    }

    /// The key by which receivers put messages into one alert.
    pub(crate) fn alert_key(&self) -> &str {
        self.group.as_deref().unwrap_or(&self.key)
    }

    /// Puts a message about a run into the alert of its workflow. That the condition is over for one run must not resolve
    /// this alert, so such a message keeps its own key.
    pub(crate) fn group_by_workflow(&mut self, namespace: &str, workflow: &str) {
        self.group = (!self.over).then(|| key(&format!("quorus/workflow/{namespace}/{workflow}/{}", name_of(self.event))));
    }

    /// Creates the message about a run. `link` is the template in the notifier's definition.
    pub fn of_run(notice: &Notice, store: &ShardStore, plans: &PlanCache, run: &RunSummary, link: &str) -> Result<Self, StoreError> {
        let info = &run.info;
        let metadata = definition_of(store, digest(info, &run.head))?.metadata.unwrap_or_default();
        let event = event_of(notice.cause());
        // The key contains the approval step, because a run can wait for several approvals at the same time.
        let about = if event == NotifierEvent::ApprovalWaits { format!("/{}", notice.step) } else { String::new() };
        let captions = |captions: &Captions<'_>| (captions.item_name(&notice.step), captions.description(&notice.step));
        let (item, description) = of_stored(store, plans, info.uid, captions).unwrap_or_default();
        let is_blocked = notice.cause() == NoticeCause::NeedsAttention && run.head.attention.is_none() && !notice.step.is_empty();
        let blocked = if is_blocked { store.step(info.uid, &notice.step.as_str().into())?.filter(StepState::is_blocked) } else { None };
        let (title, reason) = match blocked.and_then(|state| state.failure) {
            Some(failure) => (
                format!("Run {}/{} needs attention: its function is blocked, and waits for other code", info.namespace, info.run_id),
                format!("{}: {}", failure.kind, failure.message),
            ),
            None => words(notice, run, &item, &description),
        };
        Ok(Self {
            event,
            key: key(&format!("quorus/run/{}/{}{about}", info.uid, name_of(event))),
            group: None,
            over: notice.over,
            time: Timestamp(notice.time_ms),
            title,
            reason: cut(&reason, REASON_MAX),
            facts: facts(&notice.step, info, &metadata, item),
            link: link_to(link, &info.namespace, &info.run_id),
        })
    }

    /// Creates the message about a schedule or an objective.
    pub(crate) fn of_subject(notice: &Notice, subject: &NoticeSubject) -> Self {
        let event = event_of(notice.cause());
        Self {
            event,
            key: key(&format!("quorus/{}/{}", subject.key, name_of(event))),
            group: None,
            over: notice.over,
            time: Timestamp(notice.time_ms),
            title: subject.title.clone(),
            reason: cut(&subject.reason, REASON_MAX),
            facts: subject.facts.clone(),
            link: subject.link.clone(),
        }
    }

    /// Creates the message of `quorus notifiers test`.
    pub fn test(notifier: &str, now: Timestamp) -> Self {
        Self {
            key: key(&format!("quorus/test/{notifier}/{}", now.0)),
            time: now,
            title: format!("Test of notifier {notifier}"),
            reason: "somebody asked for this message; there is nothing to do".to_owned(),
            ..Self::default()
        }
    }
}

/// The title and the reason of a message about a run. `item` and `description` belong to the step of the notice.
fn words(notice: &Notice, run: &RunSummary, item: &str, description: &str) -> (String, String) {
    let (info, head) = (&run.info, &run.head);
    let name = format!("{}/{}", info.namespace, info.run_id);
    let at_item = if item.is_empty() { String::new() } else { format!(" at {item}") };
    let told = |failure: Option<&Failure>| failure.map(|failure| format!("{}: {}", failure.kind, failure.message));
    match notice.cause() {
        NoticeCause::Failed => (format!("Run {name} failed{at_item}"), told(head.failure.as_ref()).unwrap_or_default()),
        NoticeCause::Late => {
            let expected = head.expected_by.map(|by| format!("it should have been done by {by}"));
            (format!("Run {name} is late"), expected.unwrap_or_default())
        }
        NoticeCause::NeedsAttention => {
            let attention = head.attention.as_ref();
            let cause = attention.map_or("", |attention| match attention.cause {
                // The message also has the failure, which explains this cause. So the cause needs no text.
                AttentionCause::Hold => "",
                AttentionCause::NoReturn => "it failed or was cancelled after a point of no return",
                AttentionCause::CompensationFailed => "a compensation failed",
                AttentionCause::CompensationTimeout => "compensation took too long",
            });
            let failure = told(attention.and_then(|attention| attention.failure.as_ref()).or(head.failure.as_ref()));
            let reason = [cause.to_owned(), failure.unwrap_or_default()].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>();
            (format!("Run {name} needs attention{at_item}"), reason.join(": "))
        }
        NoticeCause::ApprovalWaits => {
            let [run, step, namespace] = [&info.run_id, &notice.step, &info.namespace].map(|text| shell_word(text));
            let how = format!("`quorus runs approve {run} {step} -n {namespace}` approves it");
            let reason = match description {
                _ if notice.over => String::new(),
                "" => how,
                // Leave room for the command.
                description => format!("{}\n{how}", cut(description, REASON_MAX / 2)),
            };
            (format!("Step {} of run {name} waits for an approval", named(&notice.step, item)), reason)
        }
        // Notices with these causes have a subject, or are for triggers.
        NoticeCause::Unspecified | NoticeCause::Ended | NoticeCause::AtRisk | NoticeCause::Missing | NoticeCause::SloBurns => {
            (format!("Run {name}"), String::new())
        }
    }
}

/// Facts about a run. Those without a value are left out.
pub(super) fn facts(step: &str, info: &RunInfo, metadata: &Metadata, item: String) -> BTreeMap<String, String> {
    let label = |names: &[&str]| names.iter().find_map(|name| info.labels.get(*name)).cloned().unwrap_or_default();
    let or = |text: &str, otherwise: &[&str]| if text.is_empty() { label(otherwise) } else { text.to_owned() };
    let all = [
        ("namespace", info.namespace.clone()),
        ("workflow", info.workflow.clone()),
        ("run", info.run_id.clone()),
        ("run_uid", info.uid.to_string()),
        ("step", step.to_owned()),
        ("item", item),
        ("owner", or(&metadata.owner, &["owner", "team"])),
        ("runbook", or(&metadata.runbook, &["runbook"])),
        ("command", format!("quorus runs why {} -n {}", shell_word(&info.run_id), shell_word(&info.namespace))),
        ("trace_id", info.traceparent.split('-').nth(1).unwrap_or_default().to_owned()),
    ];
    known_facts(all)
}

/// Builds the details of a message, without those that are empty.
pub(crate) fn known_facts(all: impl IntoIterator<Item = (&'static str, String)>) -> BTreeMap<String, String> {
    all.into_iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (name.to_owned(), value)).collect()
}

/// The definition of a run. Empty if it can't be decoded.
pub(super) fn definition_of(store: &ShardStore, digest: &[u8; 32]) -> Result<Workflow, StoreError> {
    Ok(store.definition(digest)?.and_then(|definition| Workflow::decode(definition).ok()).unwrap_or_default())
}

/// Fills in the `link` of a notifier.
pub(super) fn link_to(template: &str, namespace: &str, run_id: &str) -> String {
    template.replace("{namespace}", &encoded(namespace)).replace("{run}", &encoded(run_id))
}

fn encoded(text: &str) -> String {
    utf8_percent_encode(text, PLAIN).to_string()
}

/// Shortens a key that is too long for PagerDuty. Different keys stay different, because the result contains a hash.
fn key(text: &str) -> String {
    if text.len() <= KEY_MAX {
        return text.to_owned();
    }
    let hash = short_hash(&[text]);
    let begin: String = text.chars().take(100).collect();
    format!("{begin}-{hash}")
}

#[cfg(test)]
mod tests {
    use quorus_engine::{Attention, RunHead, RunUid};
    use quorus_node_state::store::testing::disk_with;

    use super::*;

    fn run() -> RunSummary {
        let labels = [("team".to_owned(), "payments".to_owned()), ("runbook".to_owned(), "https://wiki.example/r".to_owned())].into();
        let info = RunInfo {
            namespace: "shop".to_owned(),
            run_id: "order #7".to_owned(),
            uid: RunUid(7),
            workflow: "pay".to_owned(),
            labels,
            traceparent: "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".to_owned(),
            ..RunInfo::default()
        };
        let failure = Failure { kind: "CardRefused".to_owned(), message: "no money".to_owned(), ..Failure::default() };
        let attention =
            Attention { cause: AttentionCause::Hold, step: Some("charge".into()), failure: Some(failure.clone()), since: Timestamp(1) };
        let head = RunHead { failure: Some(failure), attention: Some(attention), expected_by: Some(Timestamp(0)), ..RunHead::default() };
        RunSummary { info, head }
    }

    fn notice(cause: NoticeCause, step: &str) -> Notice {
        Notice { cause: cause.into(), step: step.to_owned(), time_ms: 5, ..Notice::default() }
    }

    fn message(notice: &Notice) -> Message {
        let store = ShardStore::new(disk_with([]), 1);
        Message::of_run(notice, &store, &PlanCache::default(), &run(), "https://console.example/{namespace}/{run}").unwrap()
    }

    #[test]
    fn a_message_has_the_event_the_owner_and_a_link() {
        let message = message(&notice(NoticeCause::Failed, "charge"));
        assert_eq!((message.title.as_str(), message.reason.as_str()), ("Run shop/order #7 failed", "CardRefused: no money"));
        assert_eq!(message.link, "https://console.example/shop/order%20%237");
        let fact = |name: &str| message.facts.get(name).map(String::as_str);
        assert_eq!(fact("command"), Some("quorus runs why 'order #7' -n shop"));
        assert_eq!((fact("owner"), fact("runbook"), fact("step")), (Some("payments"), Some("https://wiki.example/r"), Some("charge")));
        assert_eq!(fact("trace_id"), Some("0af7651916cd43dd8448eb211c80319c"));
    }

    #[test]
    fn the_key_depends_on_the_run_and_the_cause_alone() {
        let key = |cause, step: &str, over| message(&Notice { over, time_ms: 99, ..notice(cause, step) }).key;
        assert_eq!(key(NoticeCause::Failed, "charge", false), key(NoticeCause::Failed, "", true));
        assert_eq!(key(NoticeCause::ApprovalWaits, "a", false), key(NoticeCause::ApprovalWaits, "a", true));
        let different = [
            key(NoticeCause::Failed, "", false),
            key(NoticeCause::Late, "", false),
            key(NoticeCause::ApprovalWaits, "a", false),
            key(NoticeCause::ApprovalWaits, "b", false),
            key(NoticeCause::ApprovalWaits, &"long".repeat(100), false),
        ];
        assert_eq!(different.iter().collect::<std::collections::BTreeSet<_>>().len(), different.len());
        assert!(different.iter().all(|key| key.len() <= KEY_MAX), "{different:?}");
    }

    #[test]
    fn a_grouped_message_has_the_key_of_its_workflow_and_event_and_resolves_nothing() {
        let grouped = |cause, over| {
            let mut message = message(&Notice { over, ..notice(cause, "charge") });
            message.group_by_workflow(&run().info.namespace, &run().info.workflow);
            message.alert_key().to_owned()
        };
        assert_eq!(grouped(NoticeCause::Failed, false), "quorus/workflow/shop/pay/failed");
        assert_eq!(grouped(NoticeCause::ApprovalWaits, false), "quorus/workflow/shop/pay/approval_waits");
        assert_eq!(grouped(NoticeCause::Failed, true), message(&notice(NoticeCause::Failed, "")).key);
    }

    #[test]
    fn a_message_names_the_item_and_asks_the_question() {
        let (title, _) = words(&notice(NoticeCause::Failed, "hosts[76].scan"), &run(), "host-077", "");
        assert_eq!(title, "Run shop/order #7 failed at host-077");
        let (title, reason) = words(&notice(NoticeCause::ApprovalWaits, "hosts[76].ask"), &run(), "host-077", "Restart it?");
        assert_eq!(title, "Step hosts[76].ask (host-077) of run shop/order #7 waits for an approval");
        assert!(reason.starts_with("Restart it?\n`quorus runs approve"), "{reason}");
    }

    #[test]
    fn a_reason_that_is_cut_says_so() {
        let mut run = run();
        run.head.failure = Some(Failure { message: "x".repeat(REASON_MAX), ..Failure::default() });
        let message =
            Message::of_run(&notice(NoticeCause::Failed, ""), &ShardStore::new(disk_with([]), 1), &PlanCache::default(), &run, "").unwrap();
        assert!(message.reason.ends_with("x…") && message.reason.chars().count() == REASON_MAX, "{}", message.reason);
    }

    #[test]
    fn each_cause_has_its_own_words() {
        let said = |cause, step: &str| {
            let Message { title, reason, .. } = message(&notice(cause, step));
            format!("{title}; {reason}")
        };
        assert_eq!(said(NoticeCause::Late, ""), "Run shop/order #7 is late; it should have been done by 1970-01-01T00:00:00Z");
        assert_eq!(said(NoticeCause::NeedsAttention, ""), "Run shop/order #7 needs attention; CardRefused: no money");
        let asked = "Step ask of run shop/order #7 waits for an approval; `quorus runs approve 'order #7' ask -n shop` approves it";
        assert_eq!(said(NoticeCause::ApprovalWaits, "ask"), asked);
    }
}
