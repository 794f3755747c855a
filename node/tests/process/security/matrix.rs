//! Tests that in a secure cluster, each role may call exactly the methods that `quorus auth matrix` lists for it.

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use quorus_node_access::{Needs, Place, ROLES, needs_of};
use quorus_proto::v1::{self, apply_workflow_request::Definition};
use tonic::{
    Code, Request, Status,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    transport::Channel,
};

use crate::{harness::*, security::access::channel};

/// A codec for messages that are already encoded.
#[derive(Clone, Copy)]
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

/// An invalid request, so that no service carries it out. It contains a namespace if the method needs one.
fn request(method: &str) -> Vec<u8> {
    let namespace = || "shop".to_owned();
    let metadata = || Some(v1::Metadata { namespace: namespace(), ..Default::default() });
    let start = || v1::StartRunRequest { namespace: namespace(), ..Default::default() };
    let Some(Needs::Permission(_, place)) = needs_of(method) else { return vec![0xff; 3] };
    match place {
        Place::Field | Place::FieldOrAny => v1::GetRunRequest { namespace: namespace(), ..Default::default() }.encode_to_vec(),
        Place::Definition => {
            let schedule = Some(v1::Schedule { metadata: metadata(), ..Default::default() });
            v1::ApplyScheduleRequest { schedule, ..Default::default() }.encode_to_vec()
        }
        Place::Workflow => {
            let definition = Some(Definition::Workflow(v1::Workflow { metadata: metadata(), ..Default::default() }));
            v1::ApplyWorkflowRequest { definition, ..Default::default() }.encode_to_vec()
        }
        Place::Run => start().encode_to_vec(),
        Place::SignalledRun => v1::SignalWithStartRunRequest { start: Some(start()), ..Default::default() }.encode_to_vec(),
        Place::DryRun => v1::StartDryRunRequest { start: Some(start()) }.encode_to_vec(),
        Place::Reference => v1::GetPayloadRequest { reference: "shop/r/1/input".into() }.encode_to_vec(),
        Place::Logs => v1::GetRunLogsRequest { namespace: namespace(), ..Default::default() }.encode_to_vec(),
        Place::Any | Place::All => vec![0xff; 3],
    }
}

/// True if the access rules allow the call of a method. The call itself may fail.
pub async fn lets_in(channel: &Channel, method: &str, key: Option<&str>) -> bool {
    let mut request = Request::new(Bytes::from(request(method)));
    if let Some(key) = key {
        request.metadata_mut().insert("authorization", format!("Bearer {key}").parse().unwrap());
    }
    let mut client = Grpc::new(channel.clone());
    client.ready().await.unwrap();
    let answer = client.unary(request, format!("/{method}").parse().unwrap(), Raw).await;
    answer.map_or_else(|status| !matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated), |_| true)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_method_answers_those_whom_the_matrix_names() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let (admin, channel) = (cluster.local_admin(), channel(&cluster));
    let methods = cluster.secure_client().access_matrix().await.unwrap().methods;
    let mut identities = vec![("", None)];
    for (number, (role, _)) in ROLES.iter().enumerate() {
        let describe = |key: &mut v1::AccessKey| match *role {
            "worker" => key.queues = vec!["build".into()],
            role => key.roles = vec![role.into()],
        };
        identities.push((*role, Some(key(&admin, &format!("{number:016x}"), describe).await)));
    }
    for method in &methods {
        for (role, key) in &identities {
            let expected = match method.needs.as_str() {
                "anybody" => true,
                "any identity" => key.is_some(),
                // The keys are for programs, and only people may approve.
                "nodes" | "approve" => false,
                _ => method.roles.iter().any(|allowed| allowed == role),
            };
            assert_eq!(lets_in(&channel, &method.method, key.as_deref()).await, expected, "{role:?} calls {}", method.method);
        }
    }
}
