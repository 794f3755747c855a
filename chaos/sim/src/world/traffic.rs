//! Counts the messages between nodes at the level of their connections, so that no message is
//! missed.
//!
//! Only connections that nodes open to other nodes are counted, in both directions. A simulation
//! runs on one thread, and so the count is kept per thread.

use std::{
    cell::Cell,
    io,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil::net::TcpStream;

thread_local! {
    static SO_FAR: Cell<Traffic> = const { Cell::new(Traffic { packets: 0, bytes: 0 }) };
}

/// The traffic between nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Writes to connections. On a real network a write is one packet, or several if it is large.
    pub packets: u64,
    /// Bytes of these writes.
    pub bytes: u64,
}

impl Traffic {
    /// The total since the simulation of this thread began.
    pub fn so_far() -> Self {
        SO_FAR.get()
    }

    fn add(bytes: usize) {
        let Self { packets, bytes: before } = SO_FAR.get();
        if bytes > 0 {
            SO_FAR.set(Self { packets: packets + 1, bytes: before + bytes as u64 });
        }
    }
}

/// A connection between nodes that counts its traffic.
pub(crate) struct Counted(pub(crate) TcpStream);

impl AsyncRead for Counted {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.0).poll_read(context, buffer);
        Traffic::add(buffer.filled().len() - before);
        read
    }
}

impl AsyncWrite for Counted {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.0).poll_write(context, bytes);
        if let Poll::Ready(Ok(written)) = &written {
            Traffic::add(*written);
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
