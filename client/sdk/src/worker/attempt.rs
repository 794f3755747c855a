//! Executes one attempt: writes to the ledger, calls the function, writes to the ledger again, and
//! reports the outcome.
//!
//! The function runs in its own tokio task. So a panic becomes a failure of the attempt, and an
//! attempt that does not stop can be dropped. The attempt is first asked to stop. It is dropped
//! [`DROP_AFTER`] after the end of its grace period.

use std::{
    any::Any,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use quorus_proto::v1::{Failure, Payload, Task, TaskCancelled, TaskOutcome, TaskReleased, task_outcome::Result as Ending};
use quorus_secrets::{Resolved, Secrets};
use tokio::{sync::Semaphore, task::JoinError};
use tracing::{info, warn};

use super::{
    CancelReason, Output, TaskContext, TaskError,
    context::Report,
    price::{Price, charged},
    registry::{Function, Registry},
};
use crate::{Encryption, EncryptionError, Ledger, LedgerEntry, LedgerEvent, PAYLOAD_BYTES_MAX, content_digest};

/// Time between the end of the grace period and dropping the attempt. It is enough to reap a killed
/// process, and to read its last output.
const DROP_AFTER: Duration = Duration::from_secs(1);

/// Largest type or message of a failure, in bytes. The cluster stores no more.
const TEXT_BYTES_MAX: usize = 8 * 1024;

/// Data that all attempts of a worker share.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) registry: Registry,
    pub(super) ledger: Option<Ledger>,
    pub(super) secrets: Secrets,
    pub(super) encryption: Option<Encryption>,
    /// The worker's name and incarnation, in the form that the ledger has.
    pub(super) worker: String,
    /// A permit for each slot of the worker. Nodes may briefly send more tasks than the worker's capacity
    /// when it changes its session. These tasks wait here.
    pub(super) permits: Arc<Semaphore>,
    /// What the whole worker costs.
    pub(super) prices: Vec<Price>,
    /// The number of all permits.
    pub(super) slots: u32,
}

/// Executes an attempt, and reports its outcome to the driver.
pub(super) async fn execute(shared: Arc<Shared>, context: TaskContext) {
    let lease = context.task.lease.clone();
    let (reports, reported) = (context.reports.clone(), context.reported.clone());
    let result = attempt(&shared, context).await;
    let usage = reported.usage.lock().clone();
    // The send fails only if the driver has ended. Then the worker has no leases either.
    let _ = reports.send(Report::Ended(TaskOutcome { lease, result: Some(result), usage }));
}

async fn attempt(shared: &Shared, mut context: TaskContext) -> Ending {
    let Some(function) = shared.registry.get(&context.task.r#type) else {
        let message = format!("this worker executes {:?}, not `{}`", shared.registry.task_types(), context.task.r#type);
        return failed(TaskError::failed("UnknownTaskType", message).nothing_done());
    };
    let slots = context.task.slots.clamp(1, shared.slots);
    let _permit = tokio::select! {
        biased;
        _ = context.cancelled() => return cancelled_before_start(&context),
        permit = shared.permits.acquire_many(slots) => permit,
    };
    // A copy of the task without the values of secrets, for the ledger. The ledger has digests of
    // the input, and the digest of a short secret could reveal it.
    let task = context.task.clone();
    if !task.secrets.is_empty()
        && let Err(error) = put_secrets_in(shared, &mut context).await
    {
        return failed(error);
    }
    if let Err(error) = decrypt(&mut context) {
        return failed(TaskError::failed("DecryptionFailed", error.to_string()).nothing_done());
    }
    if let Err(error) = write_ledger(shared, &task, LedgerEvent::Begin, None).await {
        return failed(TaskError::failed("LedgerUnavailable", error.to_string()).nothing_done());
    }
    let started = tokio::time::Instant::now();
    info!(run = task.run_id, step = task.step, attempt = task.attempt, r#type = task.r#type, "attempt begins");
    let add_usage = |unit: &str, amount: f64| context.add_cost(unit, amount);
    let ending = charged(&shared.prices, f64::from(slots) / f64::from(shared.slots), add_usage, run(function, &context)).await;
    let ending = encrypted(&context, masked(&context.secrets, ending));
    let lost = context.cancellation().is_some_and(|cancellation| cancellation.reason == CancelReason::LeaseLost);
    let outcome = if lost { "lost" } else { name(&ending) };
    info!(run = task.run_id, step = task.step, attempt = task.attempt, outcome, ms = started.elapsed().as_millis() as u64, "attempt ended");
    if let Err(error) = write_ledger(shared, &task, LedgerEvent::End, Some((outcome, &ending))).await {
        // The attempt has already taken effect. If its outcome were not reported, it would be
        // executed again.
        warn!(%error, run = task.run_id, step = task.step, "the end of an attempt could not be written to the ledger");
    }
    ending
}

/// Replaces the markers of secrets in the task's input by their values, for this attempt only.
async fn put_secrets_in(shared: &Shared, context: &mut TaskContext) -> Result<(), TaskError> {
    let resolved = shared.secrets.resolve(&context.task).await;
    let resolved = resolved.map_err(|error| TaskError::failed("QuorusSecretUnavailable", error.to_string()).nothing_done())?;
    let mut task = Task::clone(&context.task);
    if let Some(input) = &mut task.input {
        // Only JSON input has markers. The cluster does not look into other encodings.
        if let Ok(text) = std::str::from_utf8(&input.data) {
            input.data = resolved.put_into_json(text).into();
        }
    }
    context.task = Arc::new(task);
    context.secrets = Arc::new(resolved);
    Ok(())
}

/// Decrypts the task's input and checkpoint, for this attempt only. This comes after the secrets:
/// otherwise an encrypted value could refer to a secret, which only the definition may do.
fn decrypt(context: &mut TaskContext) -> Result<(), EncryptionError> {
    let Some(encryption) = &context.encryption else { return Ok(()) };
    context.reported.decrypted.get_or_init(|| context.task.input.as_ref().map(|input| encryption.mask_of(input)).unwrap_or_default());
    let mut task = Task::clone(&context.task);
    let recorded = task.journal.iter_mut().chain(&mut task.undo).map(|entry| &mut entry.value);
    for payload in [&mut task.input, &mut task.checkpoint].into_iter().chain(recorded) {
        *payload = payload.take().map(|payload| encryption.decrypt(payload)).transpose()?;
    }
    context.task = Arc::new(task);
    Ok(())
}

/// Encrypts the output or the details of a failure, as far as the worker's options say.
fn encrypted(context: &TaskContext, ending: Ending) -> Ending {
    let Some(encryption) = context.output_encryption() else { return ending };
    let result = match ending {
        Ending::Succeeded(output) => encryption.encrypt_output(output).map(|output| succeeded(Output(output))),
        Ending::Failed(mut failure) => {
            failure.message = context.without_decrypted(failure.message);
            let details = failure.details.take().map(|details| encryption.encrypt_output(details)).transpose();
            // The mask comes after the encryption, so that the encrypted fields keep their values.
            let masked =
                |details| context.reported.decrypted.get().into_iter().fold(details, |details, mask| Encryption::masked(mask, details));
            details.map(|details| failed(TaskError::Failed(Failure { details: details.map(masked), ..failure })))
        }
        // The checkpoint was encrypted when the attempt made it.
        Ending::Released(_) | Ending::Suspended(_) | Ending::Blocked(_) | Ending::Continued(_) | Ending::Cancelled(_) => return ending,
    };
    result.unwrap_or_else(|error| failed(TaskError::failed("EncryptionFailed", error.to_string()).non_retryable()))
}

/// Masks all values of secrets in the result of an attempt.
fn masked(secrets: &Resolved, ending: Ending) -> Ending {
    if secrets.is_empty() {
        return ending;
    }
    match ending {
        Ending::Succeeded(output) => Ending::Succeeded(secrets.mask_payload(output)),
        Ending::Failed(failure) => Ending::Failed(Failure {
            r#type: secrets.mask_text(&failure.r#type).into_owned(),
            message: secrets.mask_text(&failure.message).into_owned(),
            details: failure.details.map(|details| secrets.mask_payload(details)),
            ..failure
        }),
        // The checkpoint was masked when the attempt made it.
        Ending::Released(_) | Ending::Suspended(_) | Ending::Blocked(_) | Ending::Continued(_) | Ending::Cancelled(_) => ending,
    }
}

/// Calls the function and waits until it returns. Drops it if it does not stop in time.
async fn run(function: Function, context: &TaskContext) -> Ending {
    let mut handle = tokio::spawn(function(context.clone()));
    let joined = tokio::select! {
        joined = &mut handle => joined,
        () = drop_deadline(context) => {
            handle.abort();
            handle.await
        }
    };
    let joined = match context.end_of_calls(matches!(joined, Ok(Ok(_)))) {
        Some(Ok(ending)) => return ending,
        Some(Err(error)) => Ok(Err(error)),
        None => joined,
    };
    match joined {
        Ok(Ok(output)) => succeeded(output),
        Ok(Err(TaskError::Failed(failure))) => failed(TaskError::Failed(failure)),
        Ok(Err(TaskError::Released)) => released(context),
        Ok(Err(TaskError::Cancelled { nothing_done })) if context.is_tidying_up() => Ending::Cancelled(TaskCancelled { nothing_done }),
        Ok(Err(TaskError::Cancelled { nothing_done })) => stopped(context, nothing_done),
        Err(error) => match panic_message(error) {
            Some(message) => failed(TaskError::failed("Panic", message)),
            None => stopped(context, false),
        },
    }
}

async fn drop_deadline(context: &TaskContext) {
    context.grace_over().await;
    tokio::time::sleep(DROP_AFTER).await;
}

fn succeeded(output: Output) -> Ending {
    if output.0.data.len() <= PAYLOAD_BYTES_MAX {
        return Ending::Succeeded(output.0);
    }
    let message = format!("the output has {} bytes, the bound is {PAYLOAD_BYTES_MAX}", output.0.data.len());
    failed(TaskError::failed("OutputTooLarge", message).non_retryable())
}

fn failed(error: TaskError) -> Ending {
    let TaskError::Failed(mut failure) = error else { return Ending::Failed(Failure::default()) };
    // Shorten long texts. Otherwise the outcome could be too large for a message, and sending it
    // again would never help.
    for text in [&mut failure.r#type, &mut failure.message] {
        quorus_lease::cut_with_mark(text, TEXT_BYTES_MAX);
    }
    if failure.details.as_ref().is_some_and(|details| details.data.len() > PAYLOAD_BYTES_MAX) {
        failure.details = None;
        failure.message.push_str(" (details left out: too large)");
    }
    Ending::Failed(failure)
}

/// Result of an attempt that stopped because it was told to. If the reason is that this worker
/// stops, the task is released, so that another worker can execute it.
fn stopped(context: &TaskContext, nothing_done: bool) -> Ending {
    match context.cancellation().map(|cancellation| cancellation.reason) {
        Some(CancelReason::Shutdown) => released(context),
        Some(CancelReason::Requested(_) | CancelReason::LeaseLost) => Ending::Cancelled(TaskCancelled { nothing_done }),
        None => failed(TaskError::failed("Cancelled", "the function says that it was cancelled, but nobody asked it to stop")),
    }
}

fn cancelled_before_start(context: &TaskContext) -> Ending {
    stopped(context, true)
}

fn released(context: &TaskContext) -> Ending {
    let checkpoint: Option<Payload> = context.reported.checkpoint.lock().clone();
    Ending::Released(TaskReleased { checkpoint })
}

fn name(ending: &Ending) -> &'static str {
    match ending {
        Ending::Succeeded(_) => "succeeded",
        Ending::Failed(_) => "failed",
        Ending::Cancelled(_) => "cancelled",
        Ending::Released(_) => "released",
        Ending::Suspended(_) => "suspended",
        Ending::Blocked(_) => "blocked",
        Ending::Continued(_) => "continued",
    }
}

fn panic_message(error: JoinError) -> Option<String> {
    let payload: Box<dyn Any + Send> = error.try_into_panic().ok()?;
    let text = payload.downcast_ref::<&str>().map(|text| (*text).to_owned()).or_else(|| payload.downcast_ref::<String>().cloned());
    Some(text.unwrap_or_else(|| "the function panicked".to_owned()))
}

async fn write_ledger(shared: &Shared, task: &Task, event: LedgerEvent, ended: Option<(&str, &Ending)>) -> Result<(), crate::LedgerError> {
    let Some(ledger) = &shared.ledger else { return Ok(()) };
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let entry = LedgerEntry {
        time_ms: since_epoch.as_millis() as u64,
        input_sha256: if ended.is_none() { content_digest(task.input.as_ref()) } else { String::new() },
        output_sha256: match ended {
            Some((_, Ending::Succeeded(output))) => content_digest(Some(output)),
            _ => String::new(),
        },
        outcome: ended.map(|(outcome, _)| outcome.to_owned()).unwrap_or_default(),
        ..LedgerEntry::about(task, event, &shared.worker)
    };
    ledger.write(entry).await
}
