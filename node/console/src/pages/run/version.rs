//! The ETags of pages about a run. They make the updates of a page cheap.
//!
//! The script in the browser requests the page every two seconds. If nothing has changed, the node reads only the
//! head of the run and responds with 304. It does not read the steps, and it does not write a line into the audit
//! log, as it does whenever the data of a run is shown.

use prost_types::Timestamp;
use quorus_node_base::clock::{Clock as _, SystemClock};
use quorus_proto::v1;

use crate::{answer::fingerprint, params::Params, visitor::Visitor};

/// An ETag expires after this time even if the run has no new event. What the run waits for can change without an
/// event, and so can its log lines.
const OUTDATED_MS: i64 = 30_000;
const LOGS_OUTDATED_MS: i64 = 5_000;

/// The parts of an ETag: the run, its last event on the page, and the time at which the page was made.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Version {
    run_uid: String,
    started_ms: i64,
    sequence: u64,
    /// The time at which the page was made, divided by the time after which its ETag expires.
    period: i64,
    /// A hash of the visitor's name. The next visitor with the same browser may have fewer permissions.
    reader: String,
}

/// The ETag of a page that is made now.
pub(super) fn of(visitor: &Visitor, params: &Params, run: &v1::Run) -> String {
    let started_ms = run.started_at.map_or(0, |time| time.seconds * 1000 + i64::from(time.nanos) / 1_000_000);
    let (run_uid, reader) = (run.run_uid.clone(), fingerprint(visitor.name.as_bytes()));
    Version { run_uid, started_ms, sequence: run.sequence, period: period(params), reader }.to_text()
}

/// True if the browser's version of the page is still valid.
pub(super) async fn is_current(visitor: &Visitor, params: &Params) -> bool {
    let is_of_now = |version: &Version| version.period == period(params) && version.reader == fingerprint(visitor.name.as_bytes());
    let Some(version) = Version::parse(&visitor.has).filter(is_of_now) else { return false };
    let time = |ms: i64| Some(Timestamp { seconds: ms.div_euclid(1000), nanos: (ms.rem_euclid(1000) * 1_000_000) as i32 });
    // This call reads a single entry of an index: the id determines the shard, and the start time the position in its
    // list.
    let request = v1::ListRunsRequest {
        namespace: params.namespace().to_owned(),
        filter: format!("id={}", params.get("id")),
        started_after: time(version.started_ms),
        started_before: time(version.started_ms + 1),
        ..v1::ListRunsRequest::default()
    };
    let Ok(answer) = visitor.api.runs().list_runs(request).await else { return false };
    answer.into_inner().runs.iter().any(|run| run.run_uid == version.run_uid && run.sequence == version.sequence)
}

fn period(params: &Params) -> i64 {
    SystemClock.now().0 / if params.get("tab") == "logs" { LOGS_OUTDATED_MS } else { OUTDATED_MS }
}

impl Version {
    fn to_text(&self) -> String {
        format!("\"{}.{}.{}.{}.{}\"", self.run_uid, self.started_ms, self.sequence, self.period, self.reader)
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.trim_matches('"').split('.');
        let run_uid = parts.next()?.to_owned();
        let mut number = || parts.next()?.parse::<i64>().ok();
        let (started_ms, sequence, period) = (number()?, number()?, number()?);
        Some(Self { run_uid, started_ms, sequence: u64::try_from(sequence).ok()?, period, reader: parts.next()?.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_of_a_page_survives_the_browser() {
        let version =
            Version { run_uid: "0a".to_owned(), started_ms: 1_764_014_401_250, sequence: 7, period: 58_800_480, reader: "b1".to_owned() };
        assert_eq!(Version::parse(&version.to_text()), Some(version));
        assert_eq!(Version::parse("\"0123456789abcdef\""), None, "the fingerprint of another page");
        assert_eq!(Version::parse(""), None);
    }
}
