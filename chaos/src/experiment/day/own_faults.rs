//! Turns the actions that an experiment marks with `fault` into records of faults. Each is in force while its action runs.

use chrono::DateTime;
use quorus_check::record::{Fault, FaultPhase};

use super::super::journal::{Journal, Run};

/// The first id, far above those of the fault controller.
const FIRST_ID: u64 = 1_000_000;

/// The begin and the end of each marked action. `wall_at_zero_ms` is the wall time at which the experiment's clock was 0.
pub(super) fn of(journal: &Journal, wall_at_zero_ms: i64) -> Vec<Fault> {
    let at_us = |time: &str| u64::try_from(DateTime::parse_from_rfc3339(time).ok()?.timestamp_micros() - wall_at_zero_ms * 1000).ok();
    let records = |(id, run): (u64, &Run)| {
        let target = run.activity["fault"].as_str()?;
        let is_refused = run.activity["provider"]["type"] == "http" && run.output["status"].as_u64() >= Some(400);
        let phase = if run.done() && !is_refused { FaultPhase::Installed } else { FaultPhase::Indeterminate };
        let (kind, targets, note) = (Fault::OWN.to_owned(), vec![target.to_owned()], run.name().to_owned());
        let begin = Fault { id, kind, targets, phase, at_us: at_us(&run.start)?, led_shards: Vec::new(), note };
        let end = Fault { phase: FaultPhase::Healed, at_us: at_us(&run.end)?, ..begin.clone() };
        Some([begin, end])
    };
    (FIRST_ID..).zip(journal.run.iter().chain(&journal.rollbacks)).filter_map(records).flatten().collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn marked_actions_are_faults_and_those_that_failed_are_in_doubt() {
        let run = |fault: Value, provider: &str, status: u32| -> Run {
            let activity = json!({"name": "Delete it", "fault": fault, "provider": {"type": provider}});
            let times = ("1970-01-01T00:00:03.000000+00:00", "1970-01-01T00:00:05.500000+00:00");
            let run = json!({"activity": activity, "output": {"status": status}, "status": "succeeded", "start": times.0, "end": times.1, "duration": 2.5});
            serde_json::from_value(run).unwrap()
        };
        let run = vec![
            run(Value::Null, "process", 0),
            run(json!("pod a"), "process", 0),
            run(json!("b"), "process", 1),
            run(json!("c"), "http", 503),
        ];
        let faults = of(&Journal { run, ..Journal::begin(Value::Null) }, 1_000);
        let told: Vec<_> = faults.iter().map(|fault| (fault.targets[0].as_str(), fault.phase, fault.at_us)).collect();
        assert_eq!(told[..2], [("pod a", FaultPhase::Installed, 2_000_000), ("pod a", FaultPhase::Healed, 4_500_000)]);
        assert_eq!((told.len(), told[2].1, told[4].1), (6, FaultPhase::Indeterminate, FaultPhase::Indeterminate));
    }
}
