//! Keeps a connection open although many of its calls were given up.

use tonic::transport::Server;

/// How many calls of a connection may be given up by their sender before this node has begun them. Beyond that, HTTP/2
/// closes the connection with all its other calls. Its default is 20. But another node gives up all calls that it has
/// forwarded when the leader changes, and it can have some thousands.
const GIVEN_UP_CALLS_MAX: usize = 10_000;

/// Starts to build the server.
pub(super) fn builder() -> Server {
    Server::builder().http2_max_pending_accept_reset_streams(Some(GIVEN_UP_CALLS_MAX))
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::{TcpListener, TcpStream},
    };
    use tokio_stream::wrappers::TcpListenerStream;

    use super::*;

    const HEADERS: u8 = 1;
    const RST_STREAM: u8 = 3;
    const SETTINGS: u8 = 4;
    const PING: u8 = 6;
    const GOAWAY: u8 = 7;
    const END_HEADERS: u8 = 4;

    fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
        [&[0, 0, u8::try_from(payload.len()).unwrap(), kind, flags][..], &stream.to_be_bytes()[..], payload].concat()
    }

    #[tokio::test]
    async fn a_connection_stays_open_if_calls_were_given_up_while_the_node_stood_still() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut connection = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut sent = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        sent.extend(frame(SETTINGS, 0, 0, &[]));
        for stream in (1..1000).step_by(2) {
            // `POST http /` from the static table of HPACK, and then the code CANCEL.
            sent.extend(frame(HEADERS, END_HEADERS, stream, &[0x83, 0x86, 0x84]));
            sent.extend(frame(RST_STREAM, 0, stream, &[0, 0, 0, 8]));
        }
        sent.extend(frame(PING, 0, 0, &[0; 8]));
        connection.write_all(&sent).await.unwrap();

        let (_reporter, health) = tonic_health::server::health_reporter();
        tokio::spawn(builder().add_service(health).serve_with_incoming(TcpListenerStream::new(listener)));
        loop {
            let mut head = [0; 9];
            connection.read_exact(&mut head).await.unwrap();
            let mut payload = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
            connection.read_exact(&mut payload).await.unwrap();
            assert_ne!(head[3], GOAWAY, "{}", String::from_utf8_lossy(&payload));
            if head[3] == PING {
                break;
            }
        }
    }
}
