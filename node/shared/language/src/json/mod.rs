//! Requests and answers of the API as JSON, for messages whose type is known only at run time.
//!
//! The form is that of [`crate::render`], with two differences that let it hold every message. Bytes are in base64. A payload
//! that is not JSON stands in a field `NAME_raw`, so that it can't be mistaken for a value.
//!
//! - [`fn@read`] and [`fn@write`] convert in the two directions. `text` splits JSON without converting its values.
//! - [`fn@openapi`] describes the form and all [`methods`].
//! - [`DynamicCodec`] sends such messages with gRPC.
//!
//! Invariant: [`fn@read`] gives back the message that [`fn@write`] got, except for white space in payloads. It refuses
//! references, which only answers have.
//! Invariant: the text of a payload is never converted, so no number in it is rounded.

mod codec;
mod openapi;
mod read;
mod text;
mod write;

use prost_reflect::{FieldDescriptor, MethodDescriptor};

pub use self::{
    codec::DynamicCodec,
    openapi::openapi,
    read::{Mistake, read},
    write::write,
};
use crate::render::POOL;

/// The package with the methods that clients may call. The other packages are for calls between nodes.
const PACKAGE: &str = "quorus.v1";
const PAYLOAD: &str = "quorus.v1.Payload";
const WORKFLOW: &str = "quorus.v1.Workflow";
const STEP_TEMPLATE: &str = "quorus.v1.StepTemplate";
const TIMESTAMP: &str = "google.protobuf.Timestamp";
/// The suffix of the field for a payload that is not JSON.
const RAW: &str = "_raw";

/// All methods that clients may call.
pub fn methods() -> impl Iterator<Item = MethodDescriptor> {
    let services = POOL.services().filter(|service| service.package_name() == PACKAGE);
    services.flat_map(|service| service.methods().collect::<Vec<_>>())
}

/// The path of a method at the HTTP port. `None` if the method takes a stream, which needs gRPC.
pub fn http_path(method: &MethodDescriptor) -> Option<String> {
    (!method.is_client_streaming()).then(|| format!("/v1/{}/{}", method.parent_service().name(), method.name()))
}

fn is_payload(field: &FieldDescriptor) -> bool {
    field.kind().as_message().is_some_and(|message| message.full_name() == PAYLOAD)
}
