//! Keeps a response within the size that its caller accepts.
//!
//! A list that is too long ends earlier, and its page token continues from there. A large value is
//! replaced by a reference, which `GetPayload` resolves (see [`super::value_location`]).
//!
//! Invariant: a response says what was left out of it.

use std::{cmp::Reverse, collections::BTreeSet};

use prost::Message;
use quorus_engine::DeadLetterCause;
use quorus_proto::{REFERENCE_ENCODING, v1};

use super::{
    SizeLimit, limits,
    size_limit::FRAME_BYTES,
    value_location::{ValueKind, ValueLocation, run_name},
};

/// Smaller values are not replaced by references, because each reference costs the reader a call.
/// If the size limit is low, values from a 16th of it on are replaced, too.
const REFERRED_BYTES_MIN: usize = 32 * 1024;

impl SizeLimit {
    /// Shortens a page to the limit, and returns true if parts were removed. If the first part
    /// alone is too large, its large values become references. `run` names the run of a part, see
    /// [`run_name`].
    pub fn page<M: Values>(self, parts: &mut Vec<M>, run: impl Fn(&M) -> String) -> bool {
        if let Some(first) = parts.first_mut() {
            self.refer(first, run);
        }
        self.cut(parts) > 0
    }

    /// Shortens a run to the limit. First, large values become references, those of steps before
    /// the run's own values; then the last steps are removed.
    pub fn run(self, run: &mut v1::Run) {
        self.refer(run, |run| run_name(&run.namespace, &run.run_id, &run.run_uid));
        if run.encoded_len() + FRAME_BYTES > self.0 && !run.steps.is_empty() {
            let steps = std::mem::take(&mut run.steps);
            let kept = self.beside(run).count(&steps);
            run.steps = steps;
            if kept < run.steps.len() {
                run.steps.truncate(kept);
                run.more_steps = run.steps.last().map(|last| last.step.clone()).unwrap_or_default();
            }
        }
    }

    /// Removes the spec from a definition that is too large, and records how large the definition
    /// was.
    pub fn version(self, version: &mut v1::WorkflowVersion) {
        if version.encoded_len() + FRAME_BYTES > self.0
            && let Some(workflow) = &mut version.workflow
        {
            version.left_out_bytes = workflow.encoded_len() as u64;
            workflow.spec = None;
        }
    }

    /// Shortens a page of definitions to the limit, and returns true if some were removed.
    pub fn versions(self, versions: &mut Vec<v1::WorkflowVersion>) -> bool {
        versions.iter_mut().take(1).for_each(|first| self.version(first));
        self.cut(versions) > 0
    }

    /// Keeps the problems that fit, and adds one that says how many others there are.
    pub fn problems(self, problems: &mut Vec<v1::Problem>) {
        let kept = self.count(problems);
        let more = problems.split_off(kept);
        if !more.is_empty() {
            problems.push(v1::Problem {
                code: "left-out".to_owned(),
                message: format!("{} more did not fit into this answer", more.len()),
                warning: more.iter().all(|problem| problem.warning),
                ..v1::Problem::default()
            });
        }
    }

    /// Replaces large values by references until the message fits, as far as possible. First it cuts a reason that takes most of the room.
    fn refer<M: Values>(self, message: &mut M, run: impl Fn(&M) -> String) {
        let mut excess = (message.encoded_len() + FRAME_BYTES).saturating_sub(self.0);
        if excess == 0 {
            return;
        }
        if let Some(reason) = message.reason_mut().filter(|reason| reason.len() > self.0 / 2) {
            *reason = limits::short_reason(reason);
            excess = (message.encoded_len() + FRAME_BYTES).saturating_sub(self.0);
        }
        let mut found = Vec::new();
        message.values(&mut |location, value| found.push((location.rank(), Reverse(value.data.len()), found.len())));
        found.retain(|(_, Reverse(size), _)| *size >= REFERRED_BYTES_MIN.min(self.0 / 16));
        found.sort_unstable();
        let mut chosen = BTreeSet::new();
        for (_, Reverse(size), index) in found {
            if excess == 0 {
                break;
            }
            excess = excess.saturating_sub(size);
            chosen.insert(index);
        }
        let run = run(message);
        let mut index = 0;
        message.values(&mut |location, value| {
            if chosen.contains(&index) {
                *value = v1::Payload { data: format!("{run}/{location}").into(), encoding: REFERENCE_ENCODING.to_owned() };
            }
            index += 1;
        });
        *message.references() += u32::try_from(chosen.len()).unwrap_or(u32::MAX);
    }
}

/// Gets each value of a message, and where in the message it stands.
type Visit<'v> = dyn FnMut(ValueLocation<'_>, &mut v1::Payload) + 'v;

/// A part of a response with values that can be fetched separately.
pub trait Values: Message {
    /// Calls `visit` for each value in the message.
    fn values(&mut self, visit: &mut Visit<'_>);
    /// The field that counts the values that were replaced by references.
    fn references(&mut self) -> &mut u32;
    /// The reason in the message, if it can be long.
    fn reason_mut(&mut self) -> Option<&mut String> {
        None
    }
}

impl Values for v1::Run {
    fn reason_mut(&mut self) -> Option<&mut String> {
        self.stopped_by.as_mut().map(|stop| &mut stop.reason)
    }

    fn values(&mut self, visit: &mut Visit<'_>) {
        self.steps.iter_mut().for_each(|step| step.values(visit));
        self.failure
            .iter_mut()
            .flat_map(|failure| &mut failure.details)
            .for_each(|value| visit(ValueLocation::Run(ValueKind::Failure), value));
        self.input.iter_mut().for_each(|value| visit(ValueLocation::Run(ValueKind::Input), value));
        self.output.iter_mut().for_each(|value| visit(ValueLocation::Run(ValueKind::Output), value));
    }

    fn references(&mut self) -> &mut u32 {
        &mut self.references
    }
}

impl Values for v1::StepState {
    fn values(&mut self, visit: &mut Visit<'_>) {
        let of = |kind| ValueLocation::Step(&self.step, kind);
        self.failure.iter_mut().flat_map(|failure| &mut failure.details).for_each(|value| visit(of(ValueKind::Failure), value));
        self.checkpoint.iter_mut().for_each(|value| visit(of(ValueKind::Checkpoint), value));
        self.output.iter_mut().for_each(|value| visit(of(ValueKind::Output), value));
    }

    fn references(&mut self) -> &mut u32 {
        &mut self.references
    }
}

impl Values for v1::HistoryEvent {
    fn reason_mut(&mut self) -> Option<&mut String> {
        Some(&mut self.reason)
    }

    fn values(&mut self, visit: &mut Visit<'_>) {
        let of = |kind| ValueLocation::Event(self.sequence, kind);
        self.failure.iter_mut().flat_map(|failure| &mut failure.details).for_each(|value| visit(of(ValueKind::Failure), value));
        self.payload.iter_mut().for_each(|value| visit(of(ValueKind::Payload), value));
    }

    fn references(&mut self) -> &mut u32 {
        &mut self.references
    }
}

/// True for a dead letter of an item that failed, false for one of a run that needs attention.
pub fn is_item(letter: &v1::DeadLetter) -> bool {
    letter.cause == DeadLetterCause::ItemFailed
}

impl Values for v1::DeadLetter {
    fn values(&mut self, visit: &mut Visit<'_>) {
        let location =
            if is_item(self) { ValueLocation::Step(&self.step, ValueKind::Failure) } else { ValueLocation::Run(ValueKind::Attention) };
        self.failure.iter_mut().flat_map(|failure| &mut failure.details).for_each(|value| visit(location, value));
    }

    fn references(&mut self) -> &mut u32 {
        &mut self.references
    }
}

impl Values for v1::PendingApproval {
    fn values(&mut self, visit: &mut Visit<'_>) {
        self.step.iter_mut().for_each(|step| step.values(visit));
    }

    fn references(&mut self) -> &mut u32 {
        &mut self.step.get_or_insert_default().references
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::size_limit::{BYTES_DEFAULT, BYTES_MIN};

    const MIB: usize = 1024 * 1024;

    fn value(size: usize) -> Option<v1::Payload> {
        Some(v1::Payload { data: vec![b'1'; size].into(), encoding: String::new() })
    }

    fn run(steps: usize, size: usize) -> v1::Run {
        let step = |number| v1::StepState { step: format!("s{number}"), output: value(size), ..v1::StepState::default() };
        let (namespace, run_id, run_uid) = ("n".to_owned(), "r".to_owned(), "7".to_owned());
        v1::Run { namespace, run_id, run_uid, steps: (0..steps).map(step).collect(), ..v1::Run::default() }
    }

    fn is_reference(value: &Option<v1::Payload>) -> bool {
        value.as_ref().is_some_and(|value| value.encoding == REFERENCE_ENCODING)
    }

    #[test]
    fn a_long_reason_is_cut_only_if_it_does_not_fit() {
        for (limit, last) in [(BYTES_DEFAULT, 'x'), (BYTES_MIN, '…')] {
            let reason = "x".repeat(limits::REASON_BYTES_MAX);
            let mut events = vec![v1::HistoryEvent { reason: reason.clone(), ..v1::HistoryEvent::default() }];
            SizeLimit(limit).page(&mut events, |_| String::new());
            assert!(events[0].encoded_len() <= limit && events[0].reason.ends_with(last));

            let mut stopped = v1::Run { stopped_by: Some(v1::Decision { reason, ..v1::Decision::default() }), ..run(2, 10) };
            SizeLimit(limit).run(&mut stopped);
            assert!(stopped.encoded_len() <= limit && stopped.stopped_by.unwrap().reason.ends_with(last));
        }
    }

    #[test]
    fn what_fits_is_not_touched() {
        let mut whole = run(5, 100_000);
        let before = whole.clone();
        SizeLimit(MIB).run(&mut whole);
        assert_eq!(whole, before);
    }

    #[test]
    fn large_values_become_references_the_runs_own_output_last() {
        let mut large = v1::Run { input: value(1_600_000), output: value(1_600_000), ..run(5, 1_600_000) };
        SizeLimit(BYTES_DEFAULT).run(&mut large);
        assert!(large.encoded_len() <= BYTES_DEFAULT);
        assert_eq!((large.references, large.steps.len(), large.more_steps.as_str()), (5, 5, ""));
        assert!(large.steps.iter().all(|step| is_reference(&step.output)));
        assert!(!is_reference(&large.input) && !is_reference(&large.output));
        assert_eq!(large.steps[3].output.as_ref().unwrap().data, "n/r/7/step/output/s3");

        SizeLimit(2 * MIB).run(&mut large);
        assert_eq!(large.references, 6, "a run that is shortened again counts all");
        assert!(is_reference(&large.input) && !is_reference(&large.output));
    }

    #[test]
    fn of_many_small_steps_the_first_are_there() {
        let mut many = run(2_000, 1_000);
        SizeLimit(MIB).run(&mut many);
        assert!(many.encoded_len() <= MIB && many.steps.len() > 900, "{}", many.steps.len());
        assert_eq!((many.references, &many.more_steps), (0, &many.steps.last().unwrap().step));
    }

    #[test]
    fn a_page_ends_where_it_is_full_and_is_never_empty() {
        let event = |sequence| v1::HistoryEvent { sequence, payload: value(600_000), ..v1::HistoryEvent::default() };
        let mut events: Vec<_> = (1..=9).map(event).collect();
        assert!(SizeLimit(2 * MIB).page(&mut events, |_| "n/r/7".to_owned()));
        assert_eq!((events.len(), events[0].references), (3, 0));
        assert!(!SizeLimit(2 * MIB).page(&mut events, |_| String::new()), "the rest fits");

        let mut events: Vec<_> = (1..=9).map(event).collect();
        assert!(SizeLimit(BYTES_MIN).page(&mut events, |_| "n/r/7".to_owned()));
        assert_eq!((events.len(), events[0].references), (1, 1));
        assert_eq!(events[0].payload.as_ref().unwrap().data, "n/r/7/event/payload/1");
        assert!(!SizeLimit(BYTES_MIN).page(&mut Vec::<v1::HistoryEvent>::new(), |_| String::new()));
    }
}
