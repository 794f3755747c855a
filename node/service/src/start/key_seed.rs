//! Derives the seed of a run's idempotency keys from its request (ADR 0132). The derivation must never change: a backup may
//! be restored by a later version.

use quorus_engine::{KeySeed, Payload, Timestamp};
use quorus_node_request::labels;
use quorus_node_state::system::ClusterInfo;
use serde_json::Value;

use super::{OF_NODES, StartRun};

/// The seed of the run that a request starts now. `None` for a run whose keys are new in any case.
pub(super) fn of_start(cluster: &ClusterInfo, start: &StartRun, now: Timestamp) -> Option<KeySeed> {
    // A poll must get today's answer, and not the one that a service has kept for its key.
    if start.dry_run || start.labels.contains_key(labels::POLL) {
        return None;
    }
    // A scheduled time comes only once, so its keys need no period.
    let period = if is_scheduled_time(start) { 0 } else { cluster.key_period(now) };
    let is_of_node = OF_NODES.iter().any(|prefix| start.request_id.starts_with(prefix));
    let input = of_input(start.input.as_ref().filter(|_| !is_of_node));
    let names = [cluster.key_cluster_id(), &start.namespace, &start.run_id, &start.request_id, &start.workflow];
    Some(KeySeed::of(&[&KeySeed::of(&names.map(str::as_bytes)).0, &period.to_be_bytes(), &input.0]))
}

/// True for the run `NAME-TIME` of a schedule. The ids of backfills and of firings by hand have a further part.
fn is_scheduled_time(start: &StartRun) -> bool {
    let time = start.labels.get(labels::SCHEDULE).and_then(|name| start.run_id.strip_prefix(name.as_str())?.strip_prefix('-'));
    start.request_id.starts_with("schedule:") && time.is_some_and(|time| !time.contains('-'))
}

/// Inputs that differ only in their formatting or in the order of their members have the same result.
fn of_input(input: Option<&Payload>) -> KeySeed {
    let Some(input) = input.filter(|input| !input.data.is_empty()) else { return KeySeed::of(&[b"null"]) };
    match input.is_json().then(|| serde_json::from_slice::<Value>(&input.data)) {
        Some(Ok(mut value)) => {
            value.sort_all_objects();
            KeySeed::of(&[value.to_string().as_bytes()])
        }
        _ => KeySeed::of(&[input.encoding.as_bytes(), &input.data]),
    }
}

#[cfg(test)]
mod tests {
    use quorus_node_state::store::REQUEST_KEPT;
    use quorus_proto::v1;

    use super::*;

    fn cluster(id: &str) -> ClusterInfo {
        ClusterInfo { cluster_id: id.into(), ..ClusterInfo::default() }
    }

    fn start(run_id: &str, request_id: &str, input: &'static str) -> StartRun {
        let input = Some(v1::Payload { data: input.into(), encoding: "json".into() });
        StartRun::from(v1::StartRunRequest { run_id: run_id.into(), request_id: request_id.into(), input, ..Default::default() })
    }

    fn seed(start: &StartRun) -> Option<KeySeed> {
        of_start(&cluster("a"), start, Timestamp(0))
    }

    fn a_week_later(start: &StartRun) -> Option<KeySeed> {
        of_start(&cluster("a"), start, Timestamp(0).plus(REQUEST_KEPT))
    }

    #[test]
    fn only_the_same_request_has_the_same_seed() {
        let input = r#"{"a": 1, "b": {"c": 2, "d": 3}}"#;
        let first = start("r", "q", input);
        assert_eq!(seed(&first), seed(&start("r", "q", r#"{"b":{"d":3,"c":2},"a":1}"#)));
        let others = [
            seed(&start("r", "q", "1")),
            seed(&start("r", "p", input)),
            seed(&start("s", "q", input)),
            seed(&StartRun { workflow: "x".into(), ..first.clone() }),
            seed(&StartRun { namespace: "x".into(), ..first.clone() }),
            of_start(&cluster("b"), &first, Timestamp(0)),
            a_week_later(&first),
        ];
        assert!(!others.contains(&seed(&first)), "{others:?}");
    }

    #[test]
    fn an_event_is_known_by_its_id_until_that_is_forgotten() {
        let event = start("r", "trigger:t:1", "1");
        assert_eq!(seed(&event), seed(&start("r", "trigger:t:1", "2")));
        assert_ne!(seed(&event), a_week_later(&event));
    }

    #[test]
    fn only_a_scheduled_time_keeps_its_seed_for_ever() {
        for (run_id, is_kept) in [("a-b-20270101T000000Z", true), ("a-b-20270101T000000Z-b12", false), ("a-b-now-0123456789ab", false)] {
            let firing = StartRun { labels: [(labels::SCHEDULE.to_owned(), "a-b".to_owned())].into(), ..start(run_id, "schedule:1:x", "") };
            assert_eq!(seed(&firing) == a_week_later(&firing), is_kept, "{run_id}");
        }
    }
}
