//! Finds out which receivers of notifiers must get a message because of a decision about a run. For each of them
//! there is a notice. The notices are replicated in the same record as the decision: either both are applied, or
//! neither. So no notice is lost with a leader, and there is none for a decision that was not applied.
//!
//! A trigger that follows a run learns of its end in the same way.
//!
//! If a run fails or becomes late during maintenance, there is no notice, and none when that is over.

use std::{collections::BTreeSet, sync::Arc};

use quorus_engine::{Event, EventKind, PlannedKind, Run, RunStatus, StepId, StepStatus, Timestamp};
use quorus_node_base::observe::names;
use quorus_node_request::{definitions::notifier::event_of, labels, wire::to_proto};
use quorus_node_state::system::{Follower, ResourceBook, SloBook, SystemStore};
use quorus_proto::{
    log::{self, NoticeCause},
    v1::NotifierEvent,
};

/// The state of a run before a decision, as far as notifiers report it.
pub(super) struct Told {
    book: Arc<ResourceBook>,
    /// The approval steps that the decision may affect.
    approvals: BTreeSet<StepId>,
    before: Standing,
}

/// The state of a run, as far as notifiers report it.
#[derive(Default)]
struct Standing {
    /// When the run failed. `None` unless it has this status.
    failed: Option<Timestamp>,
    /// When the run became late. `None` if it is not late, or has ended.
    late: Option<Timestamp>,
    /// 0 if the run needs no attention. Otherwise it differs for each time: 1 for a blocked function, else 1 more than their count.
    attention: u32,
    /// The approval steps that wait for people.
    waiting: BTreeSet<StepId>,
}

/// A condition that begins or ends for a run. The `bool` is true if it ends.
type Change = (NoticeCause, Option<StepId>, bool);

impl Told {
    /// Captures the state of the run before `events` are applied. `None` if the cluster has no notifiers, and for a dry run.
    pub(super) fn before(book: Arc<ResourceBook>, run: &Run, events: &[Event]) -> Option<Self> {
        if book.notifiers.is_empty() || run.info().dry_run {
            return None;
        }
        let is_on = |event| book.notifiers.values().any(|notifier| notifier.resource.is_on(event));
        let approvals = if is_on(NotifierEvent::ApprovalWaits) { changed_approvals(run, events) } else { BTreeSet::new() };
        let before = Standing::of(run, &approvals);
        Some(Self { book, approvals, before })
    }

    /// Creates the notices for the changes that `events` caused. They are already applied to `run`. `objectives` has the
    /// times of maintenance.
    pub(super) fn notices(self, run: &Run, events: &[Event], objectives: &SloBook) -> Vec<log::Notice> {
        let changes = self.before.changes(Standing::of(run, &self.approvals));
        if changes.is_empty() {
            return Vec::new();
        }
        let info = run.info();
        let read = quorus_language::matched_run(info);
        let time_ms = events.last().map_or(0, |event| event.time.0);
        let notifiers: Vec<_> = self.book.notifiers.iter().filter(|(_, notifier)| notifier.resource.is_about(&read)).collect();
        let mut notices = Vec::new();
        for (cause, step, over) in changes {
            let began = if over { self.before.began(cause) } else { Some(Timestamp(time_ms)) };
            let can_be_muted = matches!(cause, NoticeCause::Failed | NoticeCause::Late);
            let muted_by = began.filter(|_| can_be_muted).and_then(|began| objectives.muted_by(&info.namespace, &info.workflow, began));
            if let Some(maintenance) = muted_by {
                if !over && notifiers.iter().any(|(_, notifier)| notifier.resource.is_on(event_of(cause))) {
                    let event = if cause == NoticeCause::Failed { "failed" } else { "late" };
                    metrics::counter!(names::NOTIFICATIONS_MUTED, "event" => event).increment(1);
                    tracing::warn!(namespace = %info.namespace, run = %info.run_id, event, maintenance, "maintenance mutes a notice");
                }
                continue;
            }
            let step = if over { step } else { step.or_else(|| failed_step(run, cause)) };
            let step = step.map(|step| step.to_string()).unwrap_or_default();
            for (name, notifier) in notifiers.iter().filter(|(_, notifier)| notifier.resource.is_on(event_of(cause))) {
                if over && notifier.resource.groups_by_workflow() {
                    continue;
                }
                for (receiver, _) in (0..).zip(notifier.resource.receivers()) {
                    notices.push(log::Notice {
                        notifier: (*name).clone(),
                        receiver,
                        cause: cause.into(),
                        step: step.clone(),
                        over,
                        time_ms,
                        ..log::Notice::default()
                    });
                }
            }
        }
        notices
    }
}

impl Standing {
    fn of(run: &Run, approvals: &BTreeSet<StepId>) -> Self {
        let head = run.head();
        let is_open = !head.status.is_final();
        Self {
            // The failure of a child run is not reported, because its parent decides whether it is a problem. Polls that fail are
            // reported once, by their trigger.
            failed: (head.status == RunStatus::Failed && run.info().parent.is_none() && !run.info().labels.contains_key(labels::POLL))
                .then(|| head.ended_at.unwrap_or_default()),
            late: head.late_since.filter(|_| is_open),
            attention: if head.status == RunStatus::NeedsAttention { head.attentions + 1 } else { u32::from(is_open && head.blocked > 0) },
            waiting: approvals.iter().filter(|step| is_open && run.step_status(step) == StepStatus::Awaiting).cloned().collect(),
        }
    }

    /// When the run failed or became late. `None` for other causes.
    fn began(&self, cause: NoticeCause) -> Option<Timestamp> {
        match cause {
            NoticeCause::Failed => self.failed,
            NoticeCause::Late => self.late,
            _ => None,
        }
    }

    /// The conditions that ended and those that began between two states, in this order.
    fn changes(&self, after: Self) -> Vec<Change> {
        let mut changes: Vec<Change> = Vec::new();
        changes.extend(self.waiting.difference(&after.waiting).map(|step| (NoticeCause::ApprovalWaits, Some(step.clone()), true)));
        let causes = [
            (NoticeCause::Late, u32::from(self.late.is_some()), u32::from(after.late.is_some())),
            (NoticeCause::NeedsAttention, self.attention, after.attention),
            (NoticeCause::Failed, u32::from(self.failed.is_some()), u32::from(after.failed.is_some())),
        ];
        // If a run stopped needing attention and needs it again within one decision, the count has risen, and there
        // is a new message with the new reason.
        changes.extend(causes.iter().filter(|(_, before, now)| *before > 0 && *now == 0).map(|(cause, ..)| (*cause, None, true)));
        changes.extend(causes.iter().filter(|(_, before, now)| *now > 0 && before != now).map(|(cause, ..)| (*cause, None, false)));
        changes.extend(after.waiting.difference(&self.waiting).map(|step| (NoticeCause::ApprovalWaits, Some(step.clone()), false)));
        changes
    }
}

/// A notice for each trigger that follows an end among these events. A dry run has none, and neither has a run that repeats one item.
pub(super) fn for_triggers(system: &SystemStore, run: &Run, events: &[Event]) -> Vec<log::Notice> {
    let info = run.info();
    let mut ends = events
        .iter()
        .filter_map(|event| if let EventKind::RunEnded { status, .. } = event.kind { Some((status, event.time)) } else { None });
    let Some((status, time)) = ends.next_back().filter(|_| !info.dry_run) else { return Vec::new() };
    let book = system.triggers();
    let followers = book.following(&info.namespace, &info.workflow).iter();
    let notice = |follower: &Follower| log::Notice {
        notifier: follower.name.clone(),
        trigger_uid: follower.uid,
        cause: NoticeCause::Ended.into(),
        time_ms: time.0,
        generation: if follower.each_end { run.head().generation } else { 0 },
        ..log::Notice::default()
    };
    followers
        .filter(|follower| info.redrives().is_none() && follower.statuses.contains(&to_proto::run_status(status)))
        .map(notice)
        .collect()
}

/// The approval steps that may begin or stop waiting because of these events.
fn changed_approvals(run: &Run, events: &[Event]) -> BTreeSet<StepId> {
    let is_approval = |step: &&StepId| run.planned(step).is_some_and(|planned| matches!(planned.kind, PlannedKind::Approval(_)));
    let mut steps: BTreeSet<StepId> = events.iter().filter_map(Event::step).filter(is_approval).cloned().collect();
    if events.iter().any(|event| matches!(event.kind, EventKind::RunEnded { .. })) {
        // A terminated run ends without an event for each of its steps.
        steps.extend(run.open_steps().map(|(step, _)| step).filter(is_approval).cloned());
    }
    steps
}

/// The step that made a run fail or need attention. `None` if no step did.
fn failed_step(run: &Run, cause: NoticeCause) -> Option<StepId> {
    if !matches!(cause, NoticeCause::Failed | NoticeCause::NeedsAttention) {
        return None;
    }
    let attention = run.head().attention.as_ref().filter(|_| cause == NoticeCause::NeedsAttention);
    if let Some(step) = attention.and_then(|attention| attention.step.clone()) {
        return Some(step);
    }
    if cause == NoticeCause::NeedsAttention && attention.is_none() {
        return run.open_steps().find(|(_, state)| state.is_blocked()).map(|(id, _)| id.clone());
    }
    // A container fails because of a step inside of it, so only steps without a body are causes.
    let is_reason = |id: &StepId| run.is_current(id) && run.planned(id).is_some_and(|planned| planned.body.is_empty());
    let failed = run.steps().iter().filter(|(id, state)| state.status == StepStatus::Failed && !state.handled && is_reason(id));
    // Other steps may have failed earlier, in items whose loop tolerates that.
    let named = run.head().failure.as_ref().and_then(|failure| quorus_engine::failed_step(&failure.message)).map(|(step, _)| step);
    let is_in_named = |id: &StepId| {
        let rest = named.as_ref().and_then(|named| id.as_str().strip_prefix(named.as_str()));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['[', '.']))
    };
    failed.min_by_key(|(id, state)| (!is_in_named(id), state.ended_at)).map(|(id, _)| id.clone())
}

#[cfg(test)]
mod tests {
    use quorus_engine::{
        ApprovalDefinition, AttentionCause, Definition, Failure, Kind, Parent, Phase, Principal, RunInfo, StepDefinition, plan,
    };
    use quorus_node_request::definitions::{maintenance, notifier::Notifier};
    use quorus_node_state::{
        slo::SloKey,
        system::{Kept, StoredMaintenance},
    };
    use quorus_proto::v1::{Notifier as NotifierMessage, NotifierReceiver, NotifierSpec};

    use super::*;

    const ALL: [NotifierEvent; 4] =
        [NotifierEvent::Failed, NotifierEvent::Late, NotifierEvent::NeedsAttention, NotifierEvent::ApprovalWaits];

    const NOTHING: [(NoticeCause, String, bool); 0] = [];

    /// One notifier with two receivers.
    fn book(on: &[NotifierEvent], condition: &str) -> Arc<ResourceBook> {
        let on = on.iter().map(|event| (*event).into()).collect();
        let to = vec![NotifierReceiver::default(); 2];
        let spec = NotifierSpec { on, r#match: condition.to_owned(), to, ..NotifierSpec::default() };
        let resource = Arc::new(Notifier::new(NotifierMessage { spec: Some(spec), ..NotifierMessage::default() }));
        let kept = Kept { resource, changed_at: Timestamp(0), changed_by: Principal::default() };
        Arc::new(ResourceBook { notifiers: [("payments".to_owned(), kept)].into(), ..ResourceBook::default() })
    }

    /// A run of a workflow with one approval step.
    fn run(info: RunInfo) -> Run {
        let ask = Kind::Approval(ApprovalDefinition { approvers: vec!["owners".to_owned()], ..ApprovalDefinition::default() });
        let step = StepDefinition { id: "ask".into(), kind: Some(ask), ..StepDefinition::default() };
        let plan = plan(&Definition { name: "w".into(), steps: vec![step], ..Definition::default() }).unwrap();
        let mut run = Run::new(info.clone(), Arc::new(plan));
        run.apply(&Event { time: Timestamp(1), kind: EventKind::RunStarted(Box::new(info)) });
        run
    }

    /// The notices of a decision: the cause, the step, and whether the condition is over.
    fn told(run: &mut Run, book: &Arc<ResourceBook>, kinds: Vec<EventKind>) -> Vec<(NoticeCause, String, bool)> {
        told_at(run, book, (9, &SloBook::default()), kinds)
    }

    fn told_at(
        run: &mut Run,
        book: &Arc<ResourceBook>,
        (time, objectives): (i64, &SloBook),
        kinds: Vec<EventKind>,
    ) -> Vec<(NoticeCause, String, bool)> {
        let events: Vec<_> = kinds.into_iter().map(|kind| Event { time: Timestamp(time), kind }).collect();
        let told = Told::before(book.clone(), run, &events);
        events.iter().for_each(|event| run.apply(event));
        let notices = told.map(|told| told.notices(run, &events, objectives)).unwrap_or_default();
        assert!(notices.iter().all(|notice| (notice.notifier.as_str(), notice.time_ms) == ("payments", time)));
        let (first, second): (Vec<_>, Vec<_>) = notices.into_iter().partition(|notice| notice.receiver == 0);
        assert_eq!(first.len(), second.len(), "every receiver is told");
        first.into_iter().map(|notice| (notice.cause(), notice.step.clone(), notice.over)).collect()
    }

    fn asks() -> EventKind {
        EventKind::StepAwaiting { step: "ask".into(), step_deadline: None, restores: 0 }
    }

    fn ended(status: RunStatus) -> EventKind {
        EventKind::RunEnded {
            status,
            output: None,
            failure: Some(Failure::default()),
            principal: None,
            reason: String::new(),
            unknown_result: false,
        }
    }

    #[test]
    fn each_condition_is_reported_once_at_its_begin_and_once_at_its_end() {
        use NoticeCause::{ApprovalWaits, Failed, Late, NeedsAttention};
        let book = book(&ALL, "run.labels.team == 'payments'");
        let labels = [("team".to_owned(), "payments".to_owned())].into();
        let mut run = run(RunInfo { labels, expected_by: Some(Timestamp(5)), ..RunInfo::default() });
        let ask = || "ask".to_owned();
        assert_eq!(told(&mut run, &book, vec![asks()]), [(ApprovalWaits, ask(), false)]);
        assert_eq!(told(&mut run, &book, vec![EventKind::RunLate]), [(Late, String::new(), false)]);
        let paused = EventKind::RunPaused { principal: Principal::default(), reason: String::new() };
        assert_eq!(told(&mut run, &book, vec![paused]), NOTHING);
        let over = [(ApprovalWaits, ask(), true), (Late, String::new(), true), (Failed, String::new(), false)];
        assert_eq!(told(&mut run, &book, vec![ended(RunStatus::Failed)]), over);
        let reopened = EventKind::RunReopened { phase: Phase::Forward, deadline: None, notify: None };
        let again = told(&mut run, &book, vec![reopened]);
        assert!(again.contains(&(Failed, String::new(), true)), "{again:?}");
        assert!(!again.iter().any(|(cause, ..)| *cause == Late), "nothing is expected of a run that is being repaired");
        let attention = || EventKind::AttentionRequested { cause: AttentionCause::Hold, step: None, failure: None, amends: false };
        assert_eq!(told(&mut run, &book, vec![attention()]), [(NeedsAttention, String::new(), false)]);
    }

    #[test]
    fn the_repair_of_one_run_does_not_resolve_the_alert_of_its_workflow() {
        let mut message = book(&ALL, "").notifiers["payments"].resource.message.clone();
        message.spec.as_mut().unwrap().set_group_by(quorus_proto::v1::NotifierGrouping::Workflow);
        let kept = Kept { resource: Arc::new(Notifier::new(message)), changed_at: Timestamp(0), changed_by: Principal::default() };
        let book = Arc::new(ResourceBook { notifiers: [("payments".to_owned(), kept)].into(), ..ResourceBook::default() });
        let mut run = run(RunInfo::default());
        assert_eq!(told(&mut run, &book, vec![ended(RunStatus::Failed)]), [(NoticeCause::Failed, String::new(), false)]);
        let reopened = EventKind::RunReopened { phase: Phase::Forward, deadline: None, notify: None };
        assert_eq!(told(&mut run, &book, vec![reopened]), NOTHING);
    }

    #[test]
    fn a_dry_run_notifies_nobody() {
        let mut run = run(RunInfo { dry_run: true, ..RunInfo::default() });
        assert_eq!(told(&mut run, &book(&ALL, ""), vec![ended(RunStatus::Failed)]), NOTHING);
    }

    /// Maintenance of the workflow `shop/w` from second 10 to second 20.
    fn in_maintenance(applied: i64) -> SloBook {
        let text = "api_version: quorus/v1\nkind: Maintenance\nmetadata: {name: m}\nspec: {workflows: [w], at: '1970-01-01T00:00:10Z', lasts: 10s}\n";
        let maintenance = quorus_language::read_resource(text, "m.yaml", "Maintenance").unwrap();
        let compiled = Arc::new(maintenance::compile(&maintenance).unwrap());
        let stored = StoredMaintenance { maintenance, compiled, changed_at: Timestamp(applied), changed_by: Principal::default() };
        let mut book = SloBook::default();
        book.maintenances.insert(SloKey { namespace: "shop".to_owned(), name: "m".to_owned() }, stored);
        book
    }

    #[test]
    fn maintenance_mutes_what_begins_in_it_but_no_request_for_approval() {
        use NoticeCause::{ApprovalWaits, Failed, Late};
        let (book, objectives) = (book(&ALL, ""), in_maintenance(0));
        let of = |workflow: &str| run(RunInfo { namespace: "shop".to_owned(), workflow: workflow.to_owned(), ..RunInfo::default() });
        let at = |run: &mut Run, time: i64, kind: EventKind| -> Vec<_> {
            told_at(run, &book, (time, &objectives), vec![kind]).into_iter().map(|(cause, _, over)| (cause, over)).collect()
        };
        let reopened = || EventKind::RunReopened { phase: Phase::Forward, deadline: None, notify: None };
        let mut muted = of("w");
        assert_eq!(at(&mut muted, 11_000, EventKind::RunLate), []);
        assert_eq!(at(&mut of("w"), 12_000, asks()), [(ApprovalWaits, false)]);
        assert_eq!(at(&mut muted, 13_000, ended(RunStatus::Failed)), []);
        assert_eq!(at(&mut muted, 21_000, reopened()), [], "nobody was told of the failure");
        assert_eq!(at(&mut muted, 22_000, ended(RunStatus::Failed)), [(Failed, false)]);

        let mut earlier = of("w");
        assert_eq!(at(&mut earlier, 9_000, EventKind::RunLate), [(Late, false)]);
        assert_eq!(at(&mut earlier, 11_000, ended(RunStatus::Failed)), [(Late, true)], "an open alert is resolved");
        assert_eq!(at(&mut of("other"), 11_000, ended(RunStatus::Failed)), [(Failed, false)]);

        let mut reported = of("w");
        told_at(&mut reported, &book, (11_000, &SloBook::default()), vec![ended(RunStatus::Failed)]);
        let over = told_at(&mut reported, &book, (13_000, &in_maintenance(12_000)), vec![reopened()]);
        assert_eq!(over, [(Failed, String::new(), true)], "the maintenance was applied after the failure");
    }

    #[test]
    fn only_the_events_of_a_notifier_are_reported() {
        let info = || RunInfo { namespace: "shop".to_owned(), ..RunInfo::default() };
        let failed = || vec![asks(), ended(RunStatus::Failed)];
        assert_eq!(told(&mut run(info()), &book(&ALL, "run.namespace == 'bank'"), failed()), NOTHING);
        assert_eq!(told(&mut run(info()), &book(&[NotifierEvent::Late], ""), failed()), NOTHING);
        assert_eq!(told(&mut run(info()), &Arc::default(), failed()), NOTHING);
        assert_eq!(told(&mut run(info()), &book(&ALL, ""), failed()), [(NoticeCause::Failed, String::new(), false)]);
        let child = RunInfo { parent: Some(Parent::default()), ..info() };
        assert_eq!(told(&mut run(child), &book(&ALL, ""), failed()), NOTHING, "the parent run says what this means");
    }
}
