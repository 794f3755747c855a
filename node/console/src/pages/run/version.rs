//! The ETags of pages about a run. They make the updates of a page cheap.
//!
//! The script in the browser requests the page every two seconds. If nothing has changed, the node reads only the
//! head of the run and responds with 304. It does not read the steps, and it does not write lines into the audit
//! log, as it does whenever the data of a run is shown.

use quorus_node_base::clock::{Clock as _, SystemClock};
use quorus_proto::{
    time::{millis, timestamp},
    v1,
};
use quorus_views::states::Settled;

use crate::{answer::fingerprint, params::Params, visitor::Visitor};

/// The page of an active run expires after this time even if the run has no new event. What the run waits for can change
/// without one.
const ACTIVE_MS: u64 = 30_000;
/// The page of a run that has ended, or that needs attention, expires after this time.
const AT_REST_MS: u64 = 600_000;
/// A page of a run with more than [`MANY_EVENTS`] stays valid for this time, unless the run's status changes. Such a run
/// often has new events, and its page needs many reads.
const LARGE_MS: u64 = 5_000;
const MANY_EVENTS: u64 = 1_000;

/// The parts of an ETag.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Version {
    run_uid: String,
    started_ms: i64,
    /// The last event on the page.
    sequence: u64,
    made_ms: i64,
    /// True if the page shows a redrive that has not succeeded. Its success adds no event to this run.
    awaits_redrive: bool,
    /// A hash of [`state`].
    state: String,
    /// A hash of [`view`].
    view: String,
}

/// The ETag of a page that is made now.
pub(super) fn of(visitor: &Visitor, params: &Params, run: &v1::Run) -> String {
    Version::of(run, SystemClock.now().0, view(visitor, params)).to_text()
}

/// True if the browser's version of the page is still valid.
pub(super) async fn is_current(visitor: &Visitor, params: &Params) -> bool {
    let Some(version) = Version::parse(&visitor.has).filter(|version| version.view == view(visitor, params)) else { return false };
    // This call reads a single entry of an index: the id determines the shard, and the start time the position in its
    // list.
    let request = v1::ListRunsRequest {
        namespace: params.namespace().to_owned(),
        filter: format!("id={}", params.get("id")),
        started_after: Some(timestamp(version.started_ms)),
        started_before: Some(timestamp(version.started_ms.saturating_add(1))),
        ..v1::ListRunsRequest::default()
    };
    let Ok(answer) = visitor.api.runs().list_runs(request).await else { return false };
    answer.into_inner().runs.iter().any(|run| version.is_valid(run, SystemClock.now().0))
}

/// What a page depends on beside the run. The next visitor with the same browser may have fewer permissions.
fn view(visitor: &Visitor, params: &Params) -> String {
    let (version, zone) = (env!("CARGO_PKG_VERSION"), crate::zone::name());
    fingerprint(format!("{version} {:?} {} {} {zone}", visitor.read_only, params.text(), visitor.name).as_bytes())
}

/// What a page must show at once when it changes.
fn state(run: &v1::Run) -> String {
    fingerprint(format!("{} {}", run.status, run.paused).as_bytes())
}

impl Version {
    fn of(run: &v1::Run, made_ms: i64, view: String) -> Self {
        let started_ms = run.started_at.map_or(0, millis);
        let awaits_redrive = run.steps.iter().any(|step| step.repair.is_some() && Settled::of(step).is_none());
        Self { run_uid: run.run_uid.clone(), started_ms, sequence: run.sequence, made_ms, awaits_redrive, state: state(run), view }
    }

    fn is_valid(&self, run: &v1::Run, now_ms: i64) -> bool {
        // The last log lines can arrive after the end of a run.
        let has_ended = run.ended_at.is_some_and(|end| millis(end).saturating_add_unsigned(ACTIVE_MS) < self.made_ms);
        let valid_ms = match run.sequence == self.sequence {
            true if self.awaits_redrive => LARGE_MS,
            true if has_ended || run.status() == v1::RunStatus::NeedsAttention => AT_REST_MS,
            true => ACTIVE_MS,
            false if self.sequence > MANY_EVENTS => LARGE_MS,
            false => 0,
        };
        run.run_uid == self.run_uid && state(run) == self.state && now_ms.abs_diff(self.made_ms) < valid_ms
    }

    fn to_text(&self) -> String {
        let Self { run_uid, started_ms, sequence, made_ms, awaits_redrive, state, view } = self;
        format!("\"{run_uid}.{started_ms}.{sequence}.{made_ms}.{}.{state}.{view}\"", u8::from(*awaits_redrive))
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.trim_matches('"').split('.');
        let run_uid = parts.next()?.to_owned();
        let mut number = || parts.next()?.parse::<i64>().ok();
        let (started_ms, sequence, made_ms) = (number()?, u64::try_from(number()?).ok()?, number()?);
        let awaits_redrive = number()? == 1;
        Some(Self {
            run_uid,
            started_ms,
            sequence,
            made_ms,
            awaits_redrive,
            state: parts.next()?.to_owned(),
            view: parts.next()?.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(sequence: u64, status: v1::RunStatus) -> v1::Run {
        v1::Run { run_uid: "0a".into(), sequence, status: status.into(), ..v1::Run::default() }
    }

    #[test]
    fn the_version_of_a_page_survives_the_browser() {
        let version = Version::of(&run(7, v1::RunStatus::Running), 1_764_014_401_250, "b1".to_owned());
        assert_eq!(Version::parse(&version.to_text()), Some(version));
        assert_eq!(Version::parse("\"0123456789abcdef\""), None, "the fingerprint of another page");
        assert_eq!(Version::parse(""), None);
    }

    /// How often a page is made in an hour if the browser asks every two seconds.
    fn pages_in_an_hour(run_at: impl Fn(u64) -> v1::Run) -> usize {
        let mut has: Option<Version> = None;
        let is_made = |second: &u64| {
            let (run, now_ms) = (run_at(*second), *second as i64 * 1000);
            let is_made = !has.as_ref().is_some_and(|has| has.is_valid(&run, now_ms));
            if is_made {
                has = Some(Version::of(&run, now_ms, String::new()));
            }
            is_made
        };
        (0..3600).step_by(2).filter(is_made).count()
    }

    #[test]
    fn an_open_page_rarely_reads_a_run_that_does_not_change_or_is_large() {
        use v1::RunStatus::{Failed, Running};
        assert_eq!(pages_in_an_hour(|_| v1::Run { ended_at: Some(timestamp(0)), ..run(7, Failed) }), 8);
        assert_eq!(pages_in_an_hour(|_| run(7, Running)), 120);
        assert_eq!(pages_in_an_hour(|second| run(5000 + second * 100, Running)), 600);
        let version = Version::of(&run(5000, Running), 0, String::new());
        assert!(!version.is_valid(&run(5001, Failed), 1), "another status is shown at once");
        assert!(!Version::of(&run(7, Running), 0, String::new()).is_valid(&run(8, Running), 1), "and each event of a small run");
    }
}
