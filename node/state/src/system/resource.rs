//! Stores resources that the whole cluster shares, such as notifiers. There are few, so every node keeps
//! all of them in memory, as one immutable [`ResourceBook`].

use std::{collections::BTreeMap, ops::ControlFlow, sync::Arc};

use bytes::Bytes;
use prost::Message;
use quorus_engine::{Principal, RunUid, Timestamp};
use quorus_node_request::definitions::{calendar::Calendar, notifier::Notifier};
use quorus_proto::{
    log::{self, ChangeResource, Notice, ResourceChanged, StoredResource},
    v1::Slo,
};

use super::{
    Override, SYSTEM_GROUP,
    overlay::Overlay,
    policy::{self, POLICY, POLICY_OVERRIDE, PolicyBook, policy_override_entry},
    replica::AppliedAt,
};
use crate::{
    codec,
    formats::Format,
    slo::SloKey,
    store::{
        StoreError,
        key::{Family, KeyReader, KeyWriter},
        reader::Reader,
    },
};

/// Prefix of the names of notifiers.
const NOTIFIER: &str = "notifier/";
/// Prefix of the names of calendars.
const CALENDAR: &str = "calendar/";
/// Prefix of the names of overrides. The rest is the name of the calendar.
const OVERRIDE: &str = "override/";
/// Prefix of the names of objectives whose budgets are spent.
const SPENT: &str = "spent/";
/// Prefix of the names of runs that will probably fail.
const AT_RISK: &str = "at-risk/";
/// Prefix of the names of notices.
const NOTICE: &str = "notice/";

/// All resources that the cluster shares.
#[derive(Debug, Default)]
pub struct ResourceBook {
    /// Notifiers, by their names.
    pub notifiers: BTreeMap<String, Kept<Notifier>>,
    /// Calendars, by their names.
    pub calendars: BTreeMap<String, Kept<Calendar>>,
    /// The latest override of each calendar, by the calendar's name. It may be over.
    pub overrides: BTreeMap<String, Override>,
    /// Objectives with a raised alarm, because their budget is spent. The definitions are those at the time of the
    /// alarm.
    pub spent: BTreeMap<SloKey, Slo>,
    /// Runs with a raised alarm, because they will probably fail. Since format 6.
    pub at_risk: BTreeMap<RunUid, log::RunAtRisk>,
    /// Notices that belong to no decision about a run, by the names of their entries.
    pub notices: BTreeMap<String, Notice>,
    /// The policies, with their overrides.
    pub policies: Arc<PolicyBook>,
}

impl ResourceBook {
    /// True if a calendar can hold changes back.
    pub fn may_hold_changes(&self) -> bool {
        self.calendars.values().any(|calendar| calendar.resource.holds_changes())
    }

    /// The override of a calendar that is in force at this time.
    pub fn overridden_at(&self, calendar: &str, time: Timestamp) -> Option<&Override> {
        self.overrides.get(calendar).filter(|made| made.until > time)
    }

    /// The calendar that holds changes back at this time, and the end of its days. If there are several, the one that
    /// ends last.
    pub fn holding_changes(&self, time: Timestamp) -> Option<(&str, Timestamp)> {
        let holds = |name: &str, calendar: &Calendar| calendar.holds_changes() && self.overridden_at(name, time).is_none();
        let holding = self.calendars.iter().filter(|(name, calendar)| holds(name, &calendar.resource));
        let until = holding.filter_map(|(name, calendar)| Some((name.as_str(), calendar.resource.left_out_until(time)?)));
        until.max_by_key(|(_, until)| *until)
    }
}

/// A resource, and its last change.
#[derive(Debug)]
pub struct Kept<T> {
    /// The definition of the notifier or calendar.
    pub resource: Arc<T>,
    /// When the resource was last changed.
    pub changed_at: Timestamp,
    /// Who last changed the resource.
    pub changed_by: Principal,
}

/// The name of a notifier's entry.
pub fn notifier_entry(name: &str) -> String {
    format!("{NOTIFIER}{name}")
}

/// The name of a calendar's entry.
pub fn calendar_entry(name: &str) -> String {
    format!("{CALENDAR}{name}")
}

/// The name of the entry of a calendar's override.
pub fn calendar_override_entry(calendar: &str) -> String {
    format!("{OVERRIDE}{calendar}")
}

/// The name of the entry of an objective whose budget is spent.
pub fn spent_entry(key: &SloKey) -> String {
    format!("{SPENT}{}/{}", key.namespace, key.name)
}

/// The name of the entry of a run that will probably fail.
pub fn at_risk_entry(uid: RunUid) -> String {
    format!("{AT_RISK}{uid}")
}

/// True for a change of a calendar or of its override.
pub(super) fn is_about_calendar(command: &ChangeResource) -> bool {
    command.name.starts_with(CALENDAR) || command.name.starts_with(OVERRIDE)
}

/// The name of a notice's entry. By these names, the notices for a receiver are sorted by time.
pub fn notice_entry(notice: &Notice) -> String {
    let Notice { notifier, receiver, time_ms, cause, over, .. } = notice;
    let about = notice.subject.as_ref().map_or("", |subject| subject.key.as_str());
    format!("{NOTICE}{notifier}/{receiver}/{time_ms}/{cause}/{over}/{about}")
}

pub(super) fn key(name: &str) -> Bytes {
    KeyWriter::new(SYSTEM_GROUP, Family::Resource, name.len()).last(name.as_bytes()).finish()
}

/// Sets or deletes a resource, such as a notifier. If a calendar or a policy is deleted, its overrides are deleted, too.
pub(super) fn change(overlay: &mut Overlay<'_>, at: AppliedAt, command: ChangeResource) -> Result<ResourceChanged, StoreError> {
    // Older formats can't store resources.
    if at.format < Format::V3 {
        return Ok(ResourceChanged { changed: false, revision: at.index });
    }
    if let Some(name) = command.name.strip_prefix(POLICY_OVERRIDE) {
        return Ok(ResourceChanged { changed: policy::change_override(overlay, at, name, &command)?, revision: at.index });
    }
    let key = key(&command.name);
    let known = overlay.get(&key)?.map(|bytes| codec::decode::<StoredResource>("resource", bytes)).transpose()?;
    let changed = known.map(|known| known.resource).unwrap_or_default() != command.resource;
    if changed && command.resource.is_empty() {
        overlay.delete(key);
        if let Some(calendar) = command.name.strip_prefix(CALENDAR) {
            overlay.delete(self::key(&calendar_override_entry(calendar)));
        } else if let Some(name) = command.name.strip_prefix(POLICY) {
            overlay.delete(self::key(&policy_override_entry(name)));
        }
    } else if changed {
        let revision = if command.name.starts_with(POLICY) { at.index } else { 0 };
        let stored = StoredResource { resource: command.resource, changed_at_ms: at.time.0, changed_by: command.principal, revision };
        overlay.put(key, stored.encode_to_vec().into());
    }
    Ok(ResourceChanged { changed, revision: at.index })
}

/// For the audit log: the API method behind a change, the name of the resource, and the reason. `None` for notices and
/// alarms, which the cluster writes itself.
pub(super) fn audited_call(command: &ChangeResource) -> Option<(&'static str, &str, String)> {
    let (kind, name) = command.name.split_at(command.name.find('/').map_or(0, |end| end + 1));
    let what = match (kind, command.resource.is_empty()) {
        (NOTIFIER, false) => "ApplyNotifier",
        (NOTIFIER, true) => "DeleteNotifier",
        (CALENDAR, false) => "ApplyCalendar",
        (CALENDAR, true) => "DeleteCalendar",
        (OVERRIDE, _) => {
            let made = codec::decode::<log::Override>("override", command.resource.clone());
            return Some(("OverrideCalendar", name, made.map(|made| made.reason).unwrap_or_default()));
        }
        (POLICY, false) => "ApplyPolicy",
        (POLICY, true) => "DeletePolicy",
        (POLICY_OVERRIDE, _) => {
            let made = codec::decode::<log::PolicyOverride>("override", command.resource.clone());
            return Some(("OverridePolicy", name, made.map(|made| made.reason).unwrap_or_default()));
        }
        (NOTICE | SPENT | AT_RISK, _) => return None,
        (_, false) => "ApplyResource",
        (_, true) => "DeleteResource",
    };
    Some((what, name, String::new()))
}

/// Reads all resources. `before` has the policies that are compiled already.
pub(super) fn read(reader: &(impl Reader + ?Sized), before: &Arc<PolicyBook>) -> Result<ResourceBook, StoreError> {
    let mut book = ResourceBook::default();
    let mut of_policies = Vec::new();
    reader.visit(&KeyWriter::new(SYSTEM_GROUP, Family::Resource, 0).range(), |key, value| {
        let entry = KeyReader::new(key)?.last_text()?.to_owned();
        let stored: StoredResource = codec::decode("resource", Bytes::copy_from_slice(value))?;
        if let Some(name) = entry.strip_prefix(NOTIFIER) {
            let notifier = Notifier::new(codec::decode("notifier", stored.resource)?);
            book.notifiers.insert(name.to_owned(), kept(notifier, stored.changed_at_ms, stored.changed_by));
        } else if let Some(name) = entry.strip_prefix(CALENDAR) {
            let calendar = Calendar::new(codec::decode("calendar", stored.resource)?);
            book.calendars.insert(name.to_owned(), kept(calendar, stored.changed_at_ms, stored.changed_by));
        } else if let Some(calendar) = entry.strip_prefix(OVERRIDE) {
            let log::Override { until_ms, reason } = codec::decode("override", stored.resource)?;
            let by = stored.changed_by.map(codec::principal_from_proto).unwrap_or_default();
            let made = Override { until: Timestamp(until_ms), reason, since: Timestamp(stored.changed_at_ms), by };
            book.overrides.insert(calendar.to_owned(), made);
        } else if let Some((namespace, name)) = entry.strip_prefix(SPENT).and_then(|key| key.split_once('/')) {
            let key = SloKey { namespace: namespace.to_owned(), name: name.to_owned() };
            book.spent.insert(key, codec::decode("objective", stored.resource)?);
        } else if entry.starts_with(AT_RISK) {
            let risk: log::RunAtRisk = codec::decode("run at risk", stored.resource)?;
            book.at_risk.insert(codec::uid_from_proto(&risk.run_uid)?, risk);
        } else if entry.starts_with(NOTICE) {
            book.notices.insert(entry, codec::decode("notice", stored.resource)?);
        } else if entry.starts_with(POLICY) || entry.starts_with(POLICY_OVERRIDE) {
            of_policies.push((entry, stored));
        }
        // Only a newer version writes other kinds of resources. It is safe to ignore them: if it were not, the format
        // would be newer, too, and this version would not start.
        Ok(ControlFlow::Continue(()))
    })?;
    book.policies = PolicyBook::of(of_policies, before)?;
    Ok(book)
}

fn kept<T>(resource: T, changed_at_ms: i64, changed_by: Option<log::Principal>) -> Kept<T> {
    let changed_by = changed_by.map(codec::principal_from_proto).unwrap_or_default();
    Kept { resource: Arc::new(resource), changed_at: Timestamp(changed_at_ms), changed_by }
}
