//! Separates the connections that carry Raft's messages from all others, so that other threads can serve them.
//!
//! A connection that is not recognised, for example behind a proxy, works all the same. Its messages only wait behind the
//! other work of the node.

use std::{future::ready, io, time::Duration};

use futures::{StreamExt as _, stream::BoxStream};
use quorus_node_base::connection::Connection;
use quorus_raft::LANE_HEADER_LIST_SIZE;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;

type Incoming = BoxStream<'static, io::Result<Connection>>;

/// What each client of HTTP/2 sends first. A frame with its settings follows (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER_BYTES: usize = 9;
const SETTING_BYTES: usize = 6;
const MAX_HEADER_LIST_SIZE: u16 = 6;
/// A connection that is silent for this long is no lane.
const SETTINGS_WITHIN: Duration = Duration::from_millis(500);
/// How many new connections are examined at a time.
const EXAMINED_MAX: usize = 1_024;

/// Returns the lanes of Raft, and the other connections. The first stream only gets its connections while the second is polled.
pub(super) fn split(incoming: Incoming) -> (Incoming, Incoming) {
    let (lanes, received) = mpsc::unbounded_channel();
    let examine = async |accepted: io::Result<Connection>| {
        let mut connection = accepted?;
        let is_lane = matches!(timeout(SETTINGS_WITHIN, is_lane(&mut connection)).await, Ok(Ok(true)));
        Ok((connection, is_lane))
    };
    let others = incoming.map(examine).buffer_unordered(EXAMINED_MAX).filter_map(move |examined: io::Result<_>| {
        ready(match examined {
            Ok((connection, true)) => lanes.send(Ok(connection)).err().map(|refused| refused.0),
            other => Some(other.map(|(connection, _)| connection)),
        })
    });
    (UnboundedReceiverStream::new(received).boxed(), others.boxed())
}

async fn is_lane(connection: &mut Connection) -> io::Result<bool> {
    let settings_begin = PREFACE.len() + FRAME_HEADER_BYTES;
    // A client of another protocol may wait for an answer after a few bytes.
    if connection.peek(1).await? != &PREFACE[..1] {
        return Ok(false);
    }
    let Some(&[0, 0, length, ..]) = connection.peek(settings_begin).await?.strip_prefix(PREFACE) else { return Ok(false) };
    let settings = &connection.peek(settings_begin + usize::from(length)).await?[settings_begin..];
    let wanted = [&MAX_HEADER_LIST_SIZE.to_be_bytes()[..], &LANE_HEADER_LIST_SIZE.to_be_bytes()].concat();
    Ok(settings.chunks(SETTING_BYTES).any(|setting| setting == wanted))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    fn greeting(header_list_size: u32) -> Vec<u8> {
        [PREFACE, &[0, 0, 12, 4, 0, 0, 0, 0, 0], &[0, 2, 0, 0, 0, 0, 0, 6], &header_list_size.to_be_bytes(), b"and more"].concat()
    }

    /// Sends the bytes one by one. Returns whether the connection is taken for a lane.
    async fn is_taken_for_lane(sent: Vec<u8>) -> bool {
        let (mut client, server) = tokio::io::duplex(1);
        let (mut lanes, mut others) = split(futures::stream::iter([Ok(Connection::new(server))]).boxed());
        let mut received = vec![0; sent.len()];
        let write = async { client.write_all(&sent).await.unwrap() };
        let read = async {
            let other = others.next().await;
            let is_lane = other.is_none();
            let mut connection = if is_lane { lanes.next().await } else { other }.unwrap().unwrap();
            connection.read_exact(&mut received).await.unwrap();
            is_lane
        };
        let ((), is_lane) = tokio::join!(write, read);
        assert_eq!(received, sent, "the server gets all bytes");
        is_lane
    }

    #[tokio::test(start_paused = true)]
    async fn only_lanes_are_separated_and_no_byte_is_lost() {
        assert!(is_taken_for_lane(greeting(LANE_HEADER_LIST_SIZE)).await);
        for other in [greeting(16_384), b"GET / HTTP/1.1\r\n\r\n".to_vec(), PREFACE.to_vec(), Vec::new()] {
            assert!(!is_taken_for_lane(other).await);
        }
    }
}
