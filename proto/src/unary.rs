//! Hides the types of messages from tonic, whose code for a unary call would otherwise be compiled again for each method.
//!
//! The build script makes the generated clients and servers use this module.

use prost::{
    EncodeError, Message,
    bytes::{Buf, Bytes},
};
use tonic::{
    Request, Response, Status,
    codec::{self, DecodeBuf, EncodeBuf},
    codegen::BoxFuture,
    server::UnaryService,
};

type Encode = dyn Fn(&mut EncodeBuf<'_>) -> Result<(), EncodeError> + Send + Sync;
type Answer = BoxFuture<Response<Outgoing>, Status>;

/// A message, which is encoded directly into the buffer of the connection.
pub(crate) struct Outgoing(Box<Encode>);

pub(crate) fn outgoing(message: impl Message + 'static) -> Outgoing {
    Outgoing(Box::new(move |buffer| message.encode(buffer)))
}

pub(crate) fn decoded<M: Message + Default>(response: Response<Bytes>) -> Result<Response<M>, Status> {
    let (metadata, bytes, extensions) = response.into_parts();
    Ok(Response::from_parts(metadata, M::decode(bytes).map_err(internal)?, extensions))
}

pub(crate) fn method<M: Message + Default>(
    mut typed: impl UnaryService<M, Response: Message + 'static, Future: Send + 'static> + Send + 'static,
) -> Method {
    Method(Box::new(move |request| {
        let (metadata, extensions, bytes) = request.into_parts();
        let answer = M::decode(bytes).map(|message| typed.call(Request::from_parts(metadata, extensions, message)));
        Box::pin(async move { Ok(answer.map_err(internal)?.await?.map(outgoing)) })
    }))
}

fn internal(error: impl ToString) -> Status {
    Status::internal(error.to_string())
}

pub(crate) struct Method(Box<dyn FnMut(Request<Bytes>) -> Answer + Send>);

impl UnaryService<Bytes> for Method {
    type Response = Outgoing;
    type Future = Answer;

    fn call(&mut self, request: Request<Bytes>) -> Answer {
        self.0(request)
    }
}

pub(crate) struct Codec;

impl codec::Codec for Codec {
    type Encode = Outgoing;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl codec::Encoder for Codec {
    type Item = Outgoing;
    type Error = Status;

    fn encode(&mut self, message: Outgoing, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.0(buffer).map_err(internal)
    }
}

impl codec::Decoder for Codec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
