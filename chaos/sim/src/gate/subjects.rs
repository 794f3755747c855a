//! What has to meet a fault: each kind of step (`step.http`), of history event (`event.run_late`) and of changing call
//! (`call.PauseQueue`). They come from the descriptors of the API, so a new one is demanded without a change here.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use prost::Message as _;
use prost_types::FileDescriptorSet;
use quorus_check::{
    in_shape,
    record::{Evidence, Fault, FaultPhase},
};
use quorus_node_request::audit::only_reads;

use super::calls;

/// How long a fault counts after its end. Calls that it has held up are answered only then.
const RECOVERY_US: u64 = 3_000_000;

/// The names of all subjects.
pub(super) fn all() -> anyhow::Result<BTreeSet<String>> {
    let mut all = BTreeSet::new();
    for file in FileDescriptorSet::decode(quorus_proto::DESCRIPTORS)?.file.iter().filter(|file| file.package() == "quorus.v1") {
        let methods = file.service.iter().flat_map(|service| &service.method).filter(|method| changes(method.name()));
        all.extend(methods.map(|method| format!("call.{}", method.name())));
        let events = file.enum_type.iter().filter(|values| values.name() == "EventType").flat_map(|values| &values.value);
        all.extend(events.filter(|event| event.number() != 0).map(|event| of_event(event.name())));
        for step in file.message_type.iter().filter(|message| message.name() == "Step") {
            let kind = (0..).zip(&step.oneof_decl).find(|(_, oneof)| oneof.name() == "kind").map(|(index, _)| index);
            all.extend(step.field.iter().filter(|field| field.oneof_index == kind).map(|field| format!("step.{}", field.name())));
        }
    }
    Ok(all)
}

fn changes(method: &str) -> bool {
    !only_reads(method) && method != "CompareReplicas"
}

fn of_event(name: &str) -> String {
    format!("event.{}", name.trim_start_matches("EVENT_TYPE_").to_lowercase())
}

/// How often each subject occurred during a fault that had hit a leader, or the recovery from it. Only calls that succeeded count.
pub(crate) fn met(evidence: &Evidence) -> BTreeMap<String, u64> {
    let periods = periods(&evidence.faults, evidence.setup.healed_us);
    let mut met = BTreeMap::new();
    let mut count = |subject: String, at_us: u64| {
        if periods.iter().any(|period| (period.start..period.end.min(evidence.setup.healed_us) + RECOVERY_US).contains(&at_us)) {
            *met.entry(subject).or_default() += 1;
        }
    };
    for (method, at_us) in calls::answered().into_iter().filter(|(method, _)| changes(method)) {
        count(format!("call.{method}"), at_us);
    }
    for run in evidence.histories().values() {
        let steps = evidence.shapes.get(&run.workflow).map_or(&[][..], |shape| &shape.steps);
        for event in &run.events {
            let wall_ms = event.time.map_or(0, quorus_proto::time::millis);
            let Ok(at_us) = u64::try_from((wall_ms - evidence.setup.wall_at_zero_ms) * 1000) else { continue };
            count(of_event(event.r#type().as_str_name()), at_us);
            let path = in_shape(&event.step);
            if let Some(step) = steps.iter().find(|step| step.step == path) {
                count(format!("step.{}", step.kind), at_us);
            }
        }
    }
    met
}

/// True if a fault that has hit a leader is not healed yet.
pub(crate) fn is_under_fault(faults: &[Fault]) -> bool {
    periods(faults, u64::MAX).iter().any(|period| period.end == u64::MAX)
}

/// The times of the faults that hit a leader. A clock within its bound and a crowd of clients break nothing, so they are left out.
fn periods(faults: &[Fault], healed_us: u64) -> Vec<Range<u64>> {
    let begun = faults.iter().filter(|fault| fault.phase == FaultPhase::Installed && !fault.led_shards.is_empty());
    let end = |id| faults.iter().find(|fault| fault.id == id && fault.phase == FaultPhase::Healed).map_or(healed_us, |end| end.at_us);
    begun.filter(|fault| !["clock-offset", "overload"].contains(&fault.kind.as_str())).map(|fault| fault.at_us..end(fault.id)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_descriptors_give_steps_events_and_changing_calls() {
        let all = all().unwrap();
        for subject in ["step.http", "step.for_each", "event.run_late", "call.PauseQueue", "call.TestNotifier"] {
            assert!(all.contains(subject), "{subject}");
        }
        for other in ["step.needs", "event.unspecified", "call.GetRun", "call.Propose"] {
            assert!(!all.contains(other), "{other}");
        }
    }

    #[test]
    fn only_harmful_faults_of_leaders_count() {
        let fault = |id, kind: &str, phase, at_us, led: &[u32]| Fault {
            id,
            kind: kind.to_owned(),
            targets: Vec::new(),
            phase,
            at_us,
            led_shards: led.to_vec(),
            note: String::new(),
        };
        let faults = [
            fault(1, "kill", FaultPhase::Installed, 10, &[1]),
            fault(1, "kill", FaultPhase::Healed, 20, &[]),
            fault(2, "kill", FaultPhase::Installed, 30, &[]),
            fault(3, "clock-offset", FaultPhase::Installed, 40, &[1]),
            fault(4, "pause", FaultPhase::Skipped, 50, &[1]),
            fault(5, "pause", FaultPhase::Installed, 60, &[0]),
        ];
        assert_eq!(periods(&faults, 100), [10..20, 60..100]);
        assert!(is_under_fault(&faults) && !is_under_fault(&faults[..5]));
    }
}
