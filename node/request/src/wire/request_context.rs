//! What nodes know of a request beside its message: origin, deadline and metadata. All of it goes
//! along when a node sends the request to another one.

use std::{
    ops::Range,
    sync::{Arc, OnceLock},
    time::Duration,
};

use quorus_proto::{LEADER_METADATA, LEADER_SHARDS_METADATA, MAX_MESSAGE_METADATA, REASON_CHARS_MAX, REASON_METADATA};
use tokio::time::Instant;
use tonic::{
    Request, Response, Status,
    codegen::http::HeaderMap,
    metadata::{AsciiMetadataValue, MetadataMap, MetadataValue},
};

use super::{CallTries, SizeLimit};

/// Metadata key of a request that another node forwarded, because it takes this node for the
/// leader.
pub(crate) const FORWARDED: &str = "quorus-forwarded";
/// Metadata key of a request that was relayed by a node without a replica of the shard.
pub(crate) const RELAYED: &str = "quorus-relayed";
/// Metadata key with the authenticated sender of a request, for the nodes that the request is forwarded to. Only
/// nodes can set it.
pub const CALLER_METADATA: &str = "quorus-caller-bin";
/// Deadline of a request whose client set none.
const DEADLINE_DEFAULT: Duration = Duration::from_secs(10);
/// The longest deadline. Longer ones are cut to this; clients retry after it.
const DEADLINE_MAX: Duration = Duration::from_secs(60);
/// This node answers this much before the caller's timeout ends (or a fifth of the timeout, if that
/// is less).
const ANSWER_SOONER: Duration = Duration::from_millis(200);

/// Origin, deadline and metadata of a request.
#[derive(Clone)]
pub struct RequestContext {
    /// True if another node forwarded the request to this one.
    pub forwarded: bool,
    /// True if the request was relayed by a node that has no replica of this shard.
    pub relayed: bool,
    /// When this node got the request.
    pub began: Instant,
    /// When this node answers at the latest: slightly before the caller gives up.
    pub deadline: Instant,
    /// The numbers of the tries that this node makes.
    pub tries: Arc<CallTries>,
    metadata: MetadataMap,
    /// The address of the node that led the shard of the request's run, once that is known, and the shards of its group.
    leader: OnceLock<(AsciiMetadataValue, Option<AsciiMetadataValue>)>,
}

impl RequestContext {
    /// Reads a request's metadata.
    pub fn of<T>(request: &Request<T>) -> Self {
        let metadata = request.metadata();
        let timeout = metadata.get("grpc-timeout").and_then(|value| value.to_str().ok()).and_then(parse_timeout);
        Self {
            forwarded: metadata.contains_key(FORWARDED),
            relayed: metadata.contains_key(RELAYED),
            began: Instant::now(),
            deadline: deadline(timeout.unwrap_or(DEADLINE_DEFAULT)),
            tries: Arc::new(CallTries::of(metadata)),
            metadata: metadata.clone(),
            leader: OnceLock::new(),
        }
    }

    /// The context of a request that this node makes itself, and that has this much time.
    pub fn within(timeout: Duration) -> Self {
        Self { deadline: deadline(timeout), ..Self::of(&Request::new(())) }
    }

    /// Records the address of the node that led the shard of the request's run. `shards` are those of the run's group,
    /// and `shard_count` is the number of all.
    pub fn led_by(&self, address: &str, shards: Range<u32>, shard_count: u32) {
        if let Ok(address) = address.parse() {
            let shards = format!("{}-{}/{shard_count}", shards.start, shards.end.saturating_sub(1));
            self.leader.set((address, shards.parse().ok())).ok();
        }
    }

    /// Records the leader that another node names in its answer.
    pub fn led_as_in<T>(&self, answer: &Response<T>) {
        if let Some(leader) = answer.metadata().get(LEADER_METADATA) {
            self.leader.set((leader.clone(), answer.metadata().get(LEADER_SHARDS_METADATA).cloned())).ok();
        }
    }

    /// Builds the answer, which names the leader if it is known.
    pub fn answer<T>(&self, message: T) -> Response<T> {
        let mut answer = Response::new(message);
        if let Some((leader, shards)) = self.leader.get() {
            answer.metadata_mut().insert(LEADER_METADATA, leader.clone());
            if let Some(shards) = shards {
                answer.metadata_mut().insert(LEADER_SHARDS_METADATA, shards.clone());
            }
        }
        answer
    }

    /// Returns a metadata entry as text; `None` if it is missing or not ASCII.
    pub fn metadata(&self, name: &str) -> Option<String> {
        self.metadata.get(name)?.to_str().ok().map(str::to_owned)
    }

    /// Returns the size limit that the caller sets for the response.
    pub fn size_limit(&self) -> Result<SizeLimit, Status> {
        SizeLimit::of(&self.metadata)
    }

    /// Builds the same request for a node that has a replica of the shard, because this node has
    /// none. That node brings it to the leader.
    pub fn relay<T>(&self, message: T) -> Request<T> {
        let mut request = self.forward(message);
        request.metadata_mut().remove(FORWARDED);
        request.metadata_mut().insert(RELAYED, MetadataValue::from_static("1"));
        request
    }

    /// Builds the same request for another node, with the time that is left as its timeout.
    pub fn forward<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert(FORWARDED, MetadataValue::from_static("1"));
        for name in ["traceparent", "tracestate"] {
            if let Some(value) = self.metadata.get(name) {
                request.metadata_mut().insert(name, value.clone());
            }
        }
        for name in [CALLER_METADATA, REASON_METADATA] {
            if let Some(value) = self.metadata.get_bin(name) {
                request.metadata_mut().insert_bin(name, value.clone());
            }
        }
        if let Ok(size_limit) = self.size_limit() {
            request.metadata_mut().insert(MAX_MESSAGE_METADATA, size_limit.bytes().into());
        }
        request.set_timeout(self.deadline.saturating_duration_since(Instant::now()));
        request
    }
}

/// True if another node forwarded the request.
pub fn is_sent_on(headers: &HeaderMap) -> bool {
    headers.contains_key(FORWARDED) || headers.contains_key(RELAYED)
}

/// The reason that the metadata of a request give, as it is recorded. `None` if they give none.
pub fn given_reason(headers: &HeaderMap) -> Option<String> {
    if !headers.contains_key(REASON_METADATA) {
        return None;
    }
    let bytes = MetadataMap::from_headers(headers.clone()).get_bin(REASON_METADATA)?.to_bytes().ok()?;
    Some(quorus_text::cut(&String::from_utf8_lossy(&bytes), REASON_CHARS_MAX))
}

/// When a request with this timeout is answered at the latest. This is slightly before the caller
/// gives up, so that the caller learns what is wrong, and not only that its time ran out.
fn deadline(timeout: Duration) -> Instant {
    let timeout = timeout.min(DEADLINE_MAX);
    Instant::now() + timeout - (timeout / 5).min(ANSWER_SOONER)
}

/// Reads a gRPC timeout such as `500m` or `10S`.
fn parse_timeout(text: &str) -> Option<Duration> {
    let unit = text.chars().last()?;
    let amount: u64 = text.get(..text.len() - unit.len_utf8())?.parse().ok()?;
    Some(match unit {
        'H' => Duration::from_secs(amount.checked_mul(3600)?),
        'M' => Duration::from_secs(amount.checked_mul(60)?),
        'S' => Duration::from_secs(amount),
        'm' => Duration::from_millis(amount),
        'u' => Duration::from_micros(amount),
        'n' => Duration::from_nanos(amount),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_read_as_grpc_writes_them() {
        assert_eq!(parse_timeout("500m"), Some(Duration::from_millis(500)));
        assert_eq!(parse_timeout("10S"), Some(Duration::from_secs(10)));
        for bad in ["", "S", "1x", "99999999999999999999S", "-1S", "1é"] {
            assert_eq!(parse_timeout(bad), None, "{bad}");
        }
    }

    #[test]
    fn a_reason_goes_along_to_other_nodes_and_a_long_one_is_marked_as_cut() {
        let forwarded = |reason: &str| {
            let mut request = Request::new(());
            request.metadata_mut().insert_bin(REASON_METADATA, MetadataValue::from_bytes(reason.as_bytes()));
            given_reason(&RequestContext::of(&request).forward(()).metadata().clone().into_headers()).unwrap()
        };
        assert_eq!(forwarded("größer\nals gestern"), "größer\nals gestern");
        assert_eq!(forwarded(&"é".repeat(300)), "é".repeat(REASON_CHARS_MAX - 1) + "…");
        assert_eq!(given_reason(&HeaderMap::new()), None);
    }

    #[test]
    fn an_answer_names_the_leader_that_another_node_named() {
        let (asked, relaying) = (RequestContext::within(DEADLINE_DEFAULT), RequestContext::within(DEADLINE_DEFAULT));
        assert!(asked.answer(()).metadata().get(LEADER_METADATA).is_none());
        asked.led_by("http://n2:7401", 33..65, 64);
        relaying.led_as_in(&asked.answer(()));
        assert_eq!(relaying.answer(()).metadata().get(LEADER_METADATA).unwrap(), "http://n2:7401");
        assert_eq!(relaying.answer(()).metadata().get(LEADER_SHARDS_METADATA).unwrap(), "33-64/64");
    }
}
