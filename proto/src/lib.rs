//! The contract: what clients and workers send, what nodes send each other, what is stored.
//!
//! Generated from `proto/*.proto`, which are the reference. Fields and messages are only added, never changed: see the golden files of the
//! crates that store them.
//!
//! The build needs no protoc. Stored messages import nothing of the API, so definitions are stored as their
//! encoded bytes.

// Generated code documents itself by the comments of the .proto files, and tonic's part of it has none.
#![allow(clippy::doc_lazy_continuation, clippy::large_enum_variant, unreachable_pub)]

pub mod time;
mod unary;

// Modules mirror the packages, since generated code refers from one to another by relative paths.
mod quorus {
    pub mod v1 {
        tonic::include_proto!("quorus.v1");
    }
    pub mod peer {
        pub mod v1 {
            tonic::include_proto!("quorus.peer.v1");
        }
    }
    pub mod log {
        pub mod v1 {
            tonic::include_proto!("quorus.log.v1");
        }
    }
}

/// What is stored.
pub use quorus::log::v1 as log;
/// Node to node.
pub use quorus::peer::v1 as peer;
/// The public API.
pub use quorus::v1;

/// Metadata with the id of a cluster. Nodes add it to their answers; clients send back what they got first, so that nobody else carries out what is meant for that cluster.
pub const CLUSTER_METADATA: &str = "quorus-cluster";

/// Metadata of an answer about one run: the address of the node that led the run's shard.
pub const LEADER_METADATA: &str = "quorus-leader-node";

/// Metadata beside [`LEADER_METADATA`], such as `1-32/64`: the first and the last shard of the run's group, and the number of all shards.
pub const LEADER_SHARDS_METADATA: &str = "quorus-leader-shards";

/// Metadata in which callers say how many bytes a message to them may have. Without it: 4 MiB, as gRPC libraries have it by default.
pub const MAX_MESSAGE_METADATA: &str = "max_message_bytes";

/// Metadata with the reason for a call, as a text in UTF-8. It counts if the request has no `reason` of its own.
pub const REASON_METADATA: &str = "quorus-reason-bin";

/// Metadata with a random id for a call and the number of the try, from 0, such as `4f1c.2`. With it, a try that arrives late does
/// not change definitions or settings after a later try.
pub const TRY_METADATA: &str = "quorus-try";

impl log::CallTry {
    /// True if the call may have had an earlier try.
    pub fn is_repeated(&self) -> bool {
        self.numbers.iter().any(|number| *number > 0)
    }
}

/// How many characters of [`REASON_METADATA`] are recorded.
pub const REASON_CHARS_MAX: usize = 256;

/// The label of a worker with the units of its prices, with spaces between them. A run always counts these units.
pub const PRICES_LABEL: &str = "quorus.prices";

/// The label that names the region of a node or a worker.
pub const REGION_LABEL: &str = "region";

/// An entry in the metadata of an error's `ErrorInfo`: the message says what to do, although other errors with this reason don't.
pub const HAS_REMEDY_DETAIL: &str = "has_remedy";

/// An entry in the metadata of `NOT_AN_APPROVER`: the request has none of the roles that the step wants.
pub const LACKS_ROLE_DETAIL: &str = "lacks_role";

/// The encoding of a payload that stands for another one: its data is the text that `RunService.GetPayload` takes.
pub const REFERENCE_ENCODING: &str = "quorus-reference";

/// Descriptors of every file, with comments: for reflection, the spec reader and `quorus api call`.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
