//! Upper limits for the parts of a request. They are checked where a request arrives, so that no
//! later code has to.

use quorus_engine::Payload;
use quorus_proto::REFERENCE_ENCODING;
pub use quorus_rules::{NAME_CHARS_MAX, is_name};
use tonic::{Code, Status};

use super::errors::{self, reason};

/// The largest gRPC message that a node accepts, in bytes: the largest payload with its message
/// around it.
pub const MESSAGE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The largest message on a link between nodes, in bytes. Such a message wraps a worker's message,
/// so it must be allowed to be larger: otherwise one large message would break the link again and
/// again.
pub const LINK_BYTES_MAX: usize = MESSAGE_BYTES_MAX + 1024 * 1024;
/// The largest message with a task, in bytes. A compensation has its own journal, and a part of the journal that it undoes.
pub const TASK_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Longest reason that is stored, in bytes. An answer with it has to fit into the 4 MiB that gRPC libraries accept.
pub const REASON_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Longest copy of a reason, in characters.
const REASON_CHARS_MAX: usize = 4096;
/// Maximum number of labels of a start request.
pub const LABELS_MAX: usize = 64;
/// Maximum number of entries on a page of a list.
pub(crate) const PAGE_MAX: u32 = 1000;
/// Entries on a page of a list if the request names no number.
pub(crate) const PAGE_DEFAULT: u32 = 100;
/// How many of the latest firings are returned with a schedule.
pub const RECENT: usize = 10;
/// The highest result of a count of runs: counting stops there.
pub const COUNT_MAX: u64 = 1_000_000;
/// The default maximum for counting runs.
pub const COUNT_DEFAULT: u64 = 10_000;
/// Maximum number of queues that a worker can serve.
pub const QUEUES_MAX: usize = 100;
/// Maximum number of tasks that a worker can execute at a time.
pub const CAPACITY_MAX: u32 = 100_000;
/// Maximum number of leases that a worker can show when it connects.
pub const HELD_MAX: usize = 100_000;
/// The smallest message size limit that a worker can set, in bytes.
pub const WORKER_ROOM_MIN: u64 = 64 * 1024;

/// The violation for a text that is not a valid name, see [`is_name`].
pub const NAME_RULE: &str = "must have 1 to 200 letters, digits, `.`, `_`, `-` or `:`";

/// Refuses a payload that is too large.
pub fn check_size(field: &str, payload: &Payload) -> Result<(), Status> {
    let bytes = payload.data.len();
    if bytes <= Payload::BYTES_MAX {
        return Ok(());
    }
    let message = format!("{field}: has {bytes} bytes, and may have 2 MiB; store the data elsewhere, and pass a reference to it");
    Err(errors::status(Code::InvalidArgument, reason::PAYLOAD_TOO_LARGE, message))
}

/// Refuses a payload that is too large, a reference, or malformed (see [`quorus_rules::check_payload`]).
pub fn check_payload(field: &str, payload: Option<&Payload>) -> Result<(), Status> {
    let Some(payload) = payload else { return Ok(()) };
    check_size(field, payload)?;
    errors::must(payload.encoding != REFERENCE_ENCODING, field, errors::IS_REFERENCE)?;
    quorus_rules::check_payload(&payload.data, &payload.encoding).map_err(|fault| errors::invalid_field(field, fault.to_string()))
}

/// Fills in the default namespace if none is given.
pub fn fill_namespace(namespace: &mut String) {
    if namespace.is_empty() {
        *namespace = quorus_language::DEFAULT_NAMESPACE.to_owned();
    }
}

/// Fills in the default namespace if none is given, and checks it.
pub fn check_namespace(namespace: &mut String) -> Result<(), Status> {
    fill_namespace(namespace);
    errors::must(is_name(namespace), "namespace", NAME_RULE)
}

/// Fills in the default namespace, and checks the names.
pub fn check_run_key(namespace: &mut String, run_id: &str) -> Result<(), Status> {
    fill_namespace(namespace);
    errors::must_all(&[(is_name(namespace), "namespace", NAME_RULE), (is_name(run_id), "run_id", NAME_RULE)])
}

/// Refuses a reason that is too large to store.
pub fn check_reason(text: &str) -> Result<(), Status> {
    if text.len() <= REASON_BYTES_MAX {
        return Ok(());
    }
    let what = format!("has {} bytes, and may have 2 MiB; store the text elsewhere, and give a link to it", text.len());
    Err(errors::invalid_field("reason", what))
}

/// A short copy of a stored reason, for lists and messages that repeat it. It ends with `…` if it was cut.
pub fn short_reason(text: &str) -> String {
    quorus_text::cut(text, REASON_CHARS_MAX)
}

/// The page size to use for the requested one. 0 means that the request names none.
pub fn page_size(asked: u32) -> usize {
    let size = if asked == 0 { PAGE_DEFAULT } else { asked.min(PAGE_MAX) };
    size as usize
}
