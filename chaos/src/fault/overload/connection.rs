//! Sends starts to one node, with as little work as possible.
//!
//! The load shares the machine with the nodes. A call through a tonic channel passes several tasks and timers, and takes more
//! CPU time than its refusal takes on the node. So this writes the same request to an HTTP/2 stream itself.

use anyhow::{Context as _, ensure};
use bytes::{BufMut as _, Bytes, BytesMut};
use h2::client::SendRequest;
use prost::Message as _;
use quorus_proto::v1::StartRunRequest;
use tokio::{net::TcpStream, sync::Mutex};
use tonic::{
    Code, Status,
    codegen::http::{HeaderMap, HeaderValue, Request, Uri, header},
};

use super::PATIENCE;

/// Calls that may be open before the node has told its limit.
const FIRST_CALLS: usize = 100;
/// The flag for compression and the length, which gRPC puts before a message.
const PREFIX_BYTES: usize = 5;

/// A connection that is made when it is needed, and again after it broke.
pub(super) struct Connection {
    method: Uri,
    timeout: HeaderValue,
    sender: Mutex<Option<SendRequest<Bytes>>>,
}

impl Connection {
    pub(super) fn to(endpoint: &str) -> anyhow::Result<Self> {
        let method: Uri = format!("{}/quorus.v1.RunService/StartRun", endpoint.trim_end_matches('/')).parse()?;
        ensure!(method.scheme_str() == Some("http"), "the load can't use TLS, so {endpoint} must begin with http://");
        Ok(Self { method, timeout: format!("{}S", PATIENCE.as_secs()).parse()?, sender: Mutex::default() })
    }

    /// Starts a run, and waits for the whole answer.
    pub(super) async fn start(&self, start: &StartRunRequest) -> Result<(), Status> {
        let end = self.call(start).await.map_err(|error| Status::unavailable(format!("{error:#}")))?;
        match Status::from_header_map(&end) {
            Some(status) if status.code() == Code::Ok => Ok(()),
            Some(status) => Err(status),
            None => Err(Status::unknown("the answer has no gRPC status")),
        }
    }

    /// Returns the last headers of the answer.
    async fn call(&self, start: &StartRunRequest) -> anyhow::Result<HeaderMap> {
        let answer = {
            let mut sender = self.sender().await?;
            let request = Request::post(self.method.clone())
                .header(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"))
                .header(header::TE, HeaderValue::from_static("trailers"))
                .header("grpc-timeout", &self.timeout);
            let (answer, mut stream) = sender.send_request(request.body(())?, false)?;
            stream.send_data(framed(start)?, true)?;
            answer
        };
        let (head, mut body) = answer.await?.into_parts();
        while let Some(data) = body.data().await {
            body.flow_control().release_capacity(data?.len())?;
        }
        Ok(body.trailers().await?.unwrap_or(head.headers))
    }

    async fn sender(&self) -> anyhow::Result<SendRequest<Bytes>> {
        let mut known = self.sender.lock().await;
        if let Some(sender) = known.clone()
            && let Ok(sender) = sender.ready().await
        {
            return Ok(sender);
        }
        // Boxed, so that the future of each start stays small.
        let sender = Box::pin(self.connect()).await?;
        Ok(known.insert(sender).clone())
    }

    async fn connect(&self) -> anyhow::Result<SendRequest<Bytes>> {
        let address = format!("{}:{}", self.method.host().unwrap_or_default(), self.method.port_u16().unwrap_or(80));
        let socket = TcpStream::connect(&address).await.with_context(|| format!("connecting to {address}"))?;
        socket.set_nodelay(true)?;
        let (sender, connection) = h2::client::Builder::new().initial_max_send_streams(FIRST_CALLS).handshake(socket).await?;
        // Each open call gets the error of the connection.
        tokio::spawn(connection);
        Ok(sender)
    }
}

fn framed(start: &StartRunRequest) -> anyhow::Result<Bytes> {
    let length = start.encoded_len();
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + length);
    frame.put_u8(0);
    frame.put_u32(length.try_into()?);
    start.encode(&mut frame)?;
    Ok(frame.freeze())
}

#[cfg(test)]
mod tests {
    use quorus_node_request::wire::errors;
    use quorus_sdk::ApiError;
    use tokio::net::TcpListener;
    use tonic::codegen::http::Response;

    use super::*;

    /// Treats each start as its run id says: accepts it, refuses it, or closes the connection.
    async fn serve(socket: TcpStream) {
        let mut connection = h2::server::handshake(socket).await.unwrap();
        let closed = tokio_util::sync::CancellationToken::new();
        while let Some(Some(Ok((request, mut respond)))) = closed.run_until_cancelled(connection.accept()).await {
            let closed = closed.clone();
            tokio::spawn(async move {
                assert_eq!(request.uri().path(), "/quorus.v1.RunService/StartRun");
                let frame = request.into_body().data().await.unwrap().unwrap();
                assert_eq!(usize::from(frame[PREFIX_BYTES - 1]), frame.len() - PREFIX_BYTES);
                match StartRunRequest::decode(&frame[PREFIX_BYTES..]).unwrap().run_id.as_str() {
                    "accepted" => {
                        let mut body = respond.send_response(Response::new(()), false).unwrap();
                        body.send_data(Bytes::from_static(&[0; PREFIX_BYTES]), false).unwrap();
                        body.send_trailers(Status::ok("").into_http::<()>().into_parts().0.headers).unwrap();
                    }
                    "refused" => drop(respond.send_response(errors::overloaded("requests").into_http(), true).unwrap()),
                    _ => {
                        closed.cancel();
                        std::future::pending::<()>().await;
                    }
                }
            });
        }
    }

    #[tokio::test]
    async fn a_start_gets_its_status_and_a_broken_connection_is_made_again() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let node = Connection::to(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
        tokio::spawn(async move {
            loop {
                serve(listener.accept().await.unwrap().0).await;
            }
        });
        let start = async |run_id: &str| node.start(&StartRunRequest { run_id: run_id.to_owned(), ..StartRunRequest::default() }).await;
        start("accepted").await.unwrap();
        let refusal = ApiError::from(start("refused").await.unwrap_err());
        assert!(refusal.code == Code::ResourceExhausted && refusal.retry_after.is_some(), "{refusal:?}");
        assert_eq!(start("closes").await.unwrap_err().code(), Code::Unavailable);
        start("accepted").await.unwrap();
    }
}
