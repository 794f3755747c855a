//! Checks what workers report. A worker may be written in any language, without our client library.
//!
//! An outcome always ends its attempt, because a worker repeats an outcome until it is
//! acknowledged. So an output that can't be stored becomes a failure that names the reason. A
//! checkpoint that can't be stored is refused. The executors inside of nodes are not checked here.
//!
//! Invariant: a checked outcome fits into a message between nodes
//! ([`quorus_node_request::wire::MESSAGE_BYTES_MAX`]). So does the progress of one attempt in a checked heartbeat.

use quorus_node_request::wire::limits::{NAME_CHARS_MAX, is_name};
use std::collections::BTreeMap;

use bytes::Bytes;
use quorus_engine::{PayloadFault, failure_type, is_unit};
use quorus_lease::{LOG_LINE_BYTES_MAX, cut_with_mark};
use quorus_node_request::wire::errors::reason;
use quorus_proto::{
    REFERENCE_ENCODING,
    v1::{self, task_outcome::Result as Ending},
};

/// Failure types with this prefix are reserved for nodes.
const RESERVED: &str = "Quorus";
/// Reserved failure types that workers may use, too: the client library reports missing secrets,
/// and [`super::oversized`] reports outputs that are too large. A durable function passes on the failure of its child run.
const OF_BOTH: [&str; 4] =
    [failure_type::SECRET_UNAVAILABLE, failure_type::OUTPUT_TOO_LARGE, failure_type::CHILD_FAILED, failure_type::CHILD_REFUSED];
/// Prefix that is put before a reserved failure type if a worker may not use it.
const OF_WORKER: &str = "Worker.";
/// Longest text of a failure, in bytes; the rest is cut off. The engine keeps 8 KiB, which leaves
/// room for what is added here.
const TEXT_BYTES_MAX: usize = 7 * 1024;
/// Maximum number of units of usage in one report. The others are dropped: a run counts far fewer.
const UNITS_MAX: usize = 256;

/// Returns the outcome as it will be recorded, and the refusal of its checkpoint if that can't be
/// stored.
pub(super) fn outcome(outcome: v1::TaskOutcome) -> (v1::TaskOutcome, Option<v1::CheckpointRefused>) {
    let v1::TaskOutcome { lease, result, mut usage } = outcome;
    countable(&mut usage);
    let mut refused = None;
    let result = result.map(|ending| match ending {
        Ending::Succeeded(output) => match check(&output) {
            Ok(()) => Ending::Succeeded(output),
            Err(fault) => Ending::Failed(not_kept(&fault)),
        },
        Ending::Failed(failure) => Ending::Failed(reported(failure)),
        Ending::Released(v1::TaskReleased { checkpoint }) => {
            let checkpoint = checkpoint.filter(|checkpoint| {
                refused = check(checkpoint).err().map(|fault| refusal(&lease, 0, &fault));
                refused.is_none()
            });
            Ending::Released(v1::TaskReleased { checkpoint })
        }
        Ending::Suspended(wait) => match check_wait(&wait) {
            Ok(()) => Ending::Suspended(wait),
            Err(why) => {
                let (kind, message) = (failure_type::INVALID_WAIT.to_owned(), format!("the wait is not possible: {why}"));
                Ending::Failed(v1::Failure { r#type: kind, message, non_retryable: true, ..v1::Failure::default() })
            }
        },
        Ending::Blocked(failure) => Ending::Blocked(reported(failure)),
        Ending::Continued(next) => match next.input.iter().try_for_each(check) {
            Ok(()) => Ending::Continued(next),
            Err(fault) => {
                let (kind, message) = (failure_type::INVALID_WAIT.to_owned(), format!("the input of the next round {fault}"));
                let failure = v1::Failure { r#type: kind, message, non_retryable: true, ..v1::Failure::default() };
                if next.repairable { Ending::Blocked(failure) } else { Ending::Failed(failure) }
            }
        },
        Ending::Cancelled(cancelled) => Ending::Cancelled(cancelled),
    });
    (v1::TaskOutcome { lease, result, usage }, refused)
}

/// Longest end of a stream in a heartbeat, in bytes.
const STREAM_END_BYTES_MAX: usize = 8 * 1024;

/// Removes from a heartbeat what can't be stored. Returns the refusals of checkpoints.
pub(super) fn heartbeat(heartbeat: &mut v1::Heartbeat) -> Vec<v1::CheckpointRefused> {
    let mut refused = Vec::new();
    for progress in &mut heartbeat.progress {
        countable(&mut progress.usage);
        for line in &mut progress.logs {
            cut_with_mark(&mut line.text, LOG_LINE_BYTES_MAX);
            cut_with_mark(&mut line.stream, LOG_LINE_BYTES_MAX);
        }
        if let Some(fault) = progress.checkpoint.as_ref().and_then(|checkpoint| check(checkpoint).err()) {
            progress.checkpoint = None;
            refused.push(refusal(&progress.lease, heartbeat.id, &fault));
        }
        let has_checkpoint = progress.checkpoint.is_some();
        if let Some(message) = progress.journal.as_mut().and_then(|append| check_append(append, has_checkpoint).err()) {
            (progress.journal, progress.checkpoint) = (None, None);
            let (lease, reason) = (progress.lease.clone(), reason::INVALID_ARGUMENT.to_owned());
            refused.push(v1::CheckpointRefused { lease, heartbeat_id: heartbeat.id, reason, message });
        }
    }
    for ends in &mut heartbeat.stream_ends {
        cut_with_mark(&mut ends.stdout, STREAM_END_BYTES_MAX);
        cut_with_mark(&mut ends.stderr, STREAM_END_BYTES_MAX);
    }
    refused
}

/// Checks the entries of an append, and makes their failures fit for storage.
fn check_append(append: &mut v1::JournalAppend, has_checkpoint: bool) -> Result<(), String> {
    use v1::JournalKind::{Begin, Cancel, Patch, Publish, Step};

    /// The 3 MiB that the API promises, and room for a library that counts a little differently.
    const BYTES_MAX: usize = 4 * 1024 * 1024;
    if has_checkpoint {
        return Err("a checkpoint and entries of the journal can't be stored together".to_owned());
    }
    if append.poll.is_some() && !append.entries.is_empty() {
        return Err("an append has entries or a poll, but not both".to_owned());
    }
    append.poll.iter().try_for_each(check_waits)?;
    for entry in &mut append.entries {
        check_call(entry)?;
        if !matches!(entry.kind(), Step | Publish | Begin | Cancel | Patch) {
            return Err(format!("the entry `{}` is of a kind that workers don't write", entry.name));
        }
        entry.value.iter().try_for_each(check).map_err(|fault| format!("the value of `{}` {fault}", entry.name))?;
        entry.failure = entry.failure.take().map(reported);
    }
    if prost::Message::encoded_len(append) > BYTES_MAX { Err("an append has at most 3 MiB".to_owned()) } else { Ok(()) }
}

fn check_wait(wait: &v1::TaskSuspended) -> Result<(), String> {
    wait.entry.iter().try_for_each(check_call)?;
    if let Some(v1::task_suspended::Time::Until(time)) = &wait.time {
        check_time(time)?;
    }
    wait.waits.iter().try_for_each(check_waits)?;
    wait.signals.iter().chain(Some(&wait.child).filter(|child| !child.is_empty())).try_for_each(|name| check_name(name))?;
    wait.child_input.iter().try_for_each(check).map_err(|fault| format!("the input of the child run {fault}"))
}

fn check_waits(several: &v1::JournalWaits) -> Result<(), String> {
    several.waits.iter().try_for_each(|wait| {
        wait.entry.iter().try_for_each(check_call)?;
        if let Some(v1::journal_wait::Time::Until(time)) = &wait.time {
            check_time(time)?;
        }
        wait.signals.iter().try_for_each(|name| check_name(name))
    })
}

fn check_name(name: &str) -> Result<(), String> {
    if is_name(name) {
        return Ok(());
    }
    let shown: String = name.chars().take(NAME_CHARS_MAX).collect();
    Err(format!("{shown:?} is no name of a signal or a workflow: use letters, digits, `.`, `_` and `-`"))
}

fn check_call(entry: &v1::JournalEntry) -> Result<(), String> {
    const FINGERPRINT_BYTES_MAX: usize = 32;
    if !entry.child.is_empty() {
        check_name(&entry.child)?;
    }
    if entry.name.len().max(entry.undo.len()) > NAME_CHARS_MAX {
        return Err(format!("the name of a call, and that of its undo, has at most {NAME_CHARS_MAX} bytes"));
    }
    if entry.fingerprint.len() > FINGERPRINT_BYTES_MAX {
        return Err(format!("a fingerprint has at most {FINGERPRINT_BYTES_MAX} bytes"));
    }
    entry.started_at.iter().chain(&entry.ended_at).try_for_each(check_time)
}

/// Later times can't be shown as JSON.
fn check_time(time: &prost_types::Timestamp) -> Result<(), String> {
    const YEAR_10000: i64 = 253_402_300_800;
    if (0..YEAR_10000).contains(&time.seconds) { Ok(()) } else { Err("a time must be between the years 1970 and 9999".to_owned()) }
}

fn check(payload: &v1::Payload) -> Result<(), PayloadFault> {
    // This encoding marks references, which answers have in place of values that are too large.
    // For a reference from a worker, clients would look for a value that does not exist.
    if payload.encoding == REFERENCE_ENCODING {
        return Err(PayloadFault::Reference);
    }
    quorus_rules::check_payload(&payload.data, &payload.encoding)
}

/// The failure for an output that can't be stored. It is not retried: the work was done, and
/// another attempt would give the same output.
fn not_kept(fault: &PayloadFault) -> v1::Failure {
    let kind = match fault {
        PayloadFault::TooLarge(_) => failure_type::OUTPUT_TOO_LARGE,
        PayloadFault::NotJson(_) | PayloadFault::NotANumber(_) | PayloadFault::WideInteger(_) | PayloadFault::Reference => {
            failure_type::INVALID_OUTPUT
        }
    };
    v1::Failure { r#type: kind.to_owned(), message: format!("the output {fault}"), non_retryable: true, ..v1::Failure::default() }
}

/// Makes a worker's failure fit for storage. Its type can't be mistaken for a failure type of the
/// node.
fn reported(mut failure: v1::Failure) -> v1::Failure {
    cut_with_mark(&mut failure.r#type, TEXT_BYTES_MAX);
    cut_with_mark(&mut failure.message, TEXT_BYTES_MAX);
    if failure.r#type.starts_with(RESERVED) && !OF_BOTH.contains(&failure.r#type.as_str()) {
        failure.r#type.insert_str(0, OF_WORKER);
    }
    if let Some(fault) = failure.details.as_ref().and_then(|details| check(details).err()) {
        failure.details = None;
        failure.message.push_str(&format!(" (without its details: the value {fault})"));
    }
    failure
}

fn refusal(lease: &Bytes, heartbeat_id: u64, fault: &PayloadFault) -> v1::CheckpointRefused {
    let reason = match fault {
        PayloadFault::TooLarge(_) => reason::PAYLOAD_TOO_LARGE,
        PayloadFault::NotJson(_) | PayloadFault::NotANumber(_) | PayloadFault::WideInteger(_) | PayloadFault::Reference => {
            reason::INVALID_ARGUMENT
        }
    };
    v1::CheckpointRefused { lease: lease.clone(), heartbeat_id, reason: reason.to_owned(), message: format!("the checkpoint {fault}") }
}

/// Keeps usage that can be added up. One amount that is not finite would make every later sum
/// useless.
fn countable(usage: &mut BTreeMap<String, f64>) {
    usage.retain(|unit, amount| is_unit(unit) && amount.is_finite());
    while usage.len() > UNITS_MAX {
        usage.pop_last();
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    fn payload(data: impl Into<Bytes>) -> v1::Payload {
        v1::Payload { data: data.into(), encoding: String::new() }
    }

    fn large() -> v1::Payload {
        payload(vec![b'1'; 9 * 1024 * 1024])
    }

    fn of(result: Ending) -> v1::TaskOutcome {
        v1::TaskOutcome { lease: "l".into(), result: Some(result), ..v1::TaskOutcome::default() }
    }

    fn failure(result: Ending) -> v1::Failure {
        let (taken, refused) = outcome(of(result));
        assert!(taken.encoded_len() < 64 * 1024 && taken.lease == "l" && refused.is_none(), "{taken:?}");
        let Some(Ending::Failed(failure)) = taken.result else { panic!("{taken:?}") };
        failure
    }

    #[test]
    fn an_output_that_can_not_be_kept_ends_its_attempt_with_the_reason() {
        for (output, kind, part) in [
            (large(), "QuorusOutputTooLarge", "2 MiB"),
            (payload("{\"loss\": NaN}"), "QuorusInvalidOutput", "NaN"),
            (payload("123456789012345678901"), "QuorusInvalidOutput", "64 bits"),
            (v1::Payload { encoding: REFERENCE_ENCODING.to_owned(), ..payload("r/output") }, "QuorusInvalidOutput", "GetPayload"),
        ] {
            let failure = failure(Ending::Succeeded(output));
            assert_eq!((failure.r#type.as_str(), failure.non_retryable, failure.nothing_done), (kind, true, false));
            assert!(failure.message.contains(part), "{}", failure.message);
        }
        let kept = of(Ending::Succeeded(payload("[1.5]")));
        assert_eq!(outcome(kept.clone()), (kept, None));
    }

    #[test]
    fn a_failure_of_a_worker_does_not_pass_for_one_of_the_node() {
        let kind = |kind: &str| failure(Ending::Failed(v1::Failure { r#type: kind.into(), ..v1::Failure::default() })).r#type;
        assert_eq!(kind("QuorusStepTimeout"), "Worker.QuorusStepTimeout");
        assert_eq!(kind("QuorusSecretUnavailable"), "QuorusSecretUnavailable", "the client library reports it");
        assert_eq!(kind("Broken"), "Broken");
    }

    #[test]
    fn a_failure_keeps_what_fits_of_it() {
        let endless = "é".repeat(5_000_000);
        let failure =
            failure(Ending::Failed(v1::Failure { message: endless, details: Some(large()), retry_after_ms: 5, ..v1::Failure::default() }));
        assert!(failure.details.is_none() && failure.retry_after_ms == 5 && failure.message.ends_with("reference to it)"));
    }

    #[test]
    fn a_checkpoint_that_can_not_be_kept_is_refused_and_the_rest_of_its_heartbeat_counts() {
        let progress = |lease: &'static str, checkpoint| v1::TaskProgress {
            journal: None,
            lease: lease.into(),
            checkpoint: Some(checkpoint),
            usage: [("usd".to_owned(), 1.0), ("tokens".to_owned(), f64::NAN)].into(),
            logs: vec![v1::LogLine { text: "x".repeat(1_000_000), ..v1::LogLine::default() }],
        };
        let progress = vec![progress("a", large()), progress("b", payload("[1]")), progress("c", payload("[NaN]"))];
        let mut beat = v1::Heartbeat { id: 7, leases: vec!["a".into(), "b".into(), "c".into()], progress, ..Default::default() };
        let refused: Vec<_> = heartbeat(&mut beat).into_iter().map(|one| (one.lease, one.heartbeat_id, one.reason)).collect();
        assert_eq!(refused, [("a".into(), 7, "PAYLOAD_TOO_LARGE".to_owned()), ("c".into(), 7, "INVALID_ARGUMENT".to_owned())]);
        assert_eq!(beat.progress.iter().map(|one| one.checkpoint.is_some()).collect::<Vec<_>>(), [false, true, false]);
        assert!(beat.leases.len() == 3 && beat.progress.iter().all(|one| one.usage == [("usd".to_owned(), 1.0)].into()));
        assert!(beat.progress.iter().all(|one| one.logs[0].text.len() == 4096 && one.logs[0].text.ends_with("x… [cut]")));
    }

    #[test]
    fn a_task_that_is_given_back_is_free_also_without_its_checkpoint() {
        let (taken, refused) = outcome(of(Ending::Released(v1::TaskReleased { checkpoint: Some(large()) })));
        assert_eq!(taken.result, Some(Ending::Released(v1::TaskReleased::default())));
        assert_eq!(refused.map(|refused| (refused.lease, refused.heartbeat_id)), Some(("l".into(), 0)));
    }
}
