//! The indicator of drift: counts the steps with the label `sli: drift` by what they found.

use quorus_engine::{Payload, StepStatus};
use quorus_node_base::observe::names;

const IN_SYNC: &str = "in_sync";
const DRIFT: &str = "drift";
const FAILED: &str = "failed";

/// The outputs that mean that nothing differs, without white space.
const EMPTY: [&str; 7] = ["", "null", "false", "0", "[]", "{}", "\"\""];

/// Counts a check that has ended. `workflow` is the value of the metric's label.
pub(super) fn count(workflow: &str, status: StepStatus, output: Option<&Payload>) {
    let Some(found) = result(status, output) else { return };
    // The other results begin at 0, because Prometheus sees no increase in the first value of a series.
    for result in [IN_SYNC, DRIFT, FAILED] {
        metrics::counter!(names::DRIFT_CHECKS, "workflow" => workflow.to_owned(), "result" => result).increment(u64::from(result == found));
    }
}

/// `None` for a check that was skipped or cancelled.
fn result(status: StepStatus, output: Option<&Payload>) -> Option<&'static str> {
    let is_empty = |output: &Payload| {
        EMPTY.iter().any(|empty| output.data.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).eq(empty.bytes()))
    };
    match status {
        StepStatus::Succeeded if output.is_none_or(is_empty) => Some(IN_SYNC),
        StepStatus::Succeeded => Some(DRIFT),
        StepStatus::Failed => Some(FAILED),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_output_that_is_not_empty_is_drift() {
        let of = |text: &'static str| result(StepStatus::Succeeded, Some(&Payload { data: text.into(), ..Payload::default() }));
        for text in ["[]", "[ ]\n", "{}", "null", "false", "0", "\"\""] {
            assert_eq!(of(text), Some(IN_SYNC), "{text}");
        }
        for text in ["[{}]", "{\"a\": 1}", "true", "2", "\"ttl\""] {
            assert_eq!(of(text), Some(DRIFT), "{text}");
        }
        let without_output = [StepStatus::Succeeded, StepStatus::Failed, StepStatus::Skipped].map(|status| result(status, None));
        assert_eq!(without_output, [Some(IN_SYNC), Some(FAILED), None]);
    }
}
