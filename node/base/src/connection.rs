//! Incoming connections of a node, over any kind of network.

use std::{
    io::{self, IoSlice},
    net::{SocketAddr, TcpListener as StdListener},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::{Buf as _, BytesMut};
use futures::{StreamExt, stream::BoxStream};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tonic::transport::server::{Connected, TcpIncoming};

/// Accepts incoming connections.
pub trait Listen: Send + Sync + 'static {
    /// Returns a stream of new connections. It can be called again after the first stream was
    /// dropped; connections that arrive in between wait.
    ///
    /// # Errors
    /// If the socket can't be used.
    fn incoming(&self) -> io::Result<BoxStream<'static, io::Result<Connection>>>;
}

/// A stream of bytes in both directions.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

/// Who is at the other end of a connection, as far as the connection itself proves it. Requests have it
/// among their extensions.
#[derive(Clone, Debug, Default)]
pub struct ConnectedPeer {
    /// The address of the other end, if the network has addresses.
    pub address: Option<SocketAddr>,
    /// True if the connection is encrypted.
    pub encrypted: bool,
    /// The certificate of the other end; `None` if it has shown none.
    pub certificate: Option<Arc<PeerCertificate>>,
}

/// A certificate that this cluster trusts, and whose key the other end has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerCertificate {
    /// The name in the certificate, such as `spiffe://TRUST/node/1`.
    pub name: String,
    /// SHA-256 of the certificate.
    pub fingerprint: [u8; 32],
}

/// An incoming connection that was accepted.
pub struct Connection {
    io: Box<dyn Io>,
    peer: ConnectedPeer,
    /// What [`Connection::peek`] has taken from `io`.
    unread: BytesMut,
}

impl Connection {
    /// Creates a connection from a stream of bytes. Nothing is known of the other end.
    pub fn new(io: impl Io) -> Self {
        Self::with(io, ConnectedPeer::default())
    }

    /// Creates a connection from a stream of bytes, whose other end is known.
    pub fn with(io: impl Io, peer: ConnectedPeer) -> Self {
        Self { io: Box::new(io), peer, unread: BytesMut::new() }
    }

    /// Waits for the next `count` bytes, and leaves them to be read. If it is cancelled, no byte is lost.
    ///
    /// # Errors
    /// If the connection breaks or ends before that.
    pub async fn peek(&mut self, count: usize) -> io::Result<&[u8]> {
        while self.unread.len() < count {
            if self.io.read_buf(&mut self.unread).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(&self.unread[..count])
    }
}

/// The connections to a TCP port of this machine.
///
/// Sets `TCP_NODELAY`. Without it, each message on a stream after the first waits for an
/// acknowledgement, which the other side delays by 40 ms on Linux. The option of the server
/// builder has no effect on a listener that is passed to it.
///
/// # Errors
/// If the socket can't be used.
pub fn tcp_streams(port: &StdListener) -> io::Result<BoxStream<'static, io::Result<TcpStream>>> {
    let listener = port.try_clone()?;
    listener.set_nonblocking(true)?;
    Ok(TcpIncoming::from(tokio::net::TcpListener::from_std(listener)?).with_nodelay(Some(true)).boxed())
}

impl Connected for Connection {
    type ConnectInfo = ConnectedPeer;

    fn connect_info(&self) -> ConnectedPeer {
        self.peer.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            return Pin::new(&mut self.io).poll_read(context, buffer);
        }
        let count = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread[..count]);
        self.unread.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, context: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}
