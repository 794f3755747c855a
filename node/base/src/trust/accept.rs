//! Incoming connections that may be encrypted. The first byte shows it: a TLS handshake begins with 22, and no HTTP
//! request does.
//!
//! Each handshake has its own task, so that a slow client delays no other one.

use std::{
    io,
    net::{SocketAddr, TcpListener as StdListener},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt as _, stream::BoxStream};
use quorus_tls::Protocol;
use rustls::{ServerConfig, pki_types::CertificateDer};
use tokio::{net::TcpStream, task::JoinSet, time::timeout};
use tokio_rustls::TlsAcceptor;

use super::{Trust, socket::Socket};
use crate::connection::{ConnectedPeer, Connection, Io, Listen, PeerCertificate, tcp_streams};

/// The first byte of a TLS handshake.
const HANDSHAKE: u8 = 22;
/// How many clients may be in their handshake at a time. Further ones are disconnected, and try again.
const HANDSHAKES_MAX: usize = 256;
/// How long a client may take for its first byte and the handshake.
const GREETED_WITHIN: Duration = Duration::from_secs(10);

/// A TCP port of this machine, for connections with and without encryption.
pub struct SecureListener {
    port: StdListener,
    trust: Trust,
}

impl SecureListener {
    /// Uses a port that is already bound.
    pub fn new(port: StdListener, trust: Trust) -> Self {
        Self { port, trust }
    }
}

impl Listen for SecureListener {
    fn incoming(&self) -> io::Result<BoxStream<'static, io::Result<Connection>>> {
        Ok(greeted(tcp_streams(&self.port)?, self.trust.clone(), Protocol::Http2))
    }
}

/// A connection of which nothing was read yet: one of TCP, or of a simulation.
pub trait Accepted: Send + 'static {
    /// The address of the other end, if the network has addresses.
    fn address(&self) -> Option<SocketAddr>;

    /// Waits for the first byte, and leaves it to be read again. `None` if the connection ends without one.
    fn first_byte(&mut self) -> impl Future<Output = Option<u8>> + Send;

    /// The bytes of the connection.
    fn into_io(self) -> impl Io;
}

impl Accepted for TcpStream {
    fn address(&self) -> Option<SocketAddr> {
        self.peer_addr().ok()
    }

    async fn first_byte(&mut self) -> Option<u8> {
        let mut first = [0];
        (self.peek(&mut first).await.ok()? > 0).then_some(first[0])
    }

    fn into_io(self) -> impl Io {
        Socket::new(self)
    }
}

/// Turns accepted connections into connections whose other end is known.
pub fn greeted<S: Accepted>(
    streams: BoxStream<'static, io::Result<S>>,
    trust: Trust,
    protocol: Protocol,
) -> BoxStream<'static, io::Result<Connection>> {
    let greeter = Greeter { streams, trust, protocol, greeting: JoinSet::new() };
    futures::stream::unfold(greeter, |mut greeter| async move { Some((greeter.next().await?, greeter)) }).boxed()
}

struct Greeter<S> {
    streams: BoxStream<'static, io::Result<S>>,
    trust: Trust,
    protocol: Protocol,
    /// The handshakes that are not finished. They are aborted when this struct is dropped.
    greeting: JoinSet<Option<Connection>>,
}

enum Next<S> {
    Accepted(Option<io::Result<S>>),
    Greeted(Option<Connection>),
}

impl<S: Accepted> Greeter<S> {
    /// The next connection that is ready for requests. `None` if the port is closed.
    async fn next(&mut self) -> Option<io::Result<Connection>> {
        loop {
            let next = tokio::select! {
                accepted = self.streams.next() => Next::Accepted(accepted),
                Some(greeted) = self.greeting.join_next() => Next::Greeted(greeted.ok().flatten()),
            };
            match next {
                Next::Greeted(Some(connection)) => return Some(Ok(connection)),
                Next::Greeted(None) => {}
                Next::Accepted(None) => return None,
                Next::Accepted(Some(Err(error))) => return Some(Err(error)),
                Next::Accepted(Some(Ok(stream))) => match self.trust.server(self.protocol) {
                    None => return Some(Ok(plain(stream))),
                    Some(config) if self.greeting.len() < HANDSHAKES_MAX => {
                        self.greeting.spawn(async move { timeout(GREETED_WITHIN, greet(stream, config)).await.ok().flatten() });
                    }
                    Some(_) => tracing::debug!("disconnects a client, because too many are in their handshake"),
                },
            }
        }
    }
}

fn plain(stream: impl Accepted) -> Connection {
    let peer = ConnectedPeer { address: stream.address(), ..ConnectedPeer::default() };
    Connection::with(stream.into_io(), peer)
}

async fn greet(mut stream: impl Accepted, config: Arc<ServerConfig>) -> Option<Connection> {
    if stream.first_byte().await? != HANDSHAKE {
        return Some(plain(stream));
    }
    let address = stream.address();
    let encrypted = match TlsAcceptor::from(config).accept(stream.into_io()).await {
        Ok(encrypted) => encrypted,
        Err(error) => {
            tracing::debug!(?address, %error, "a client could not be greeted");
            return None;
        }
    };
    let certificate = encrypted.get_ref().1.peer_certificates().and_then(<[_]>::first).map(|shown| Arc::new(described(shown)));
    Some(Connection::with(encrypted, ConnectedPeer { address, encrypted: true, certificate }))
}

fn described(certificate: &CertificateDer<'_>) -> PeerCertificate {
    let names = quorus_tls::names(certificate).unwrap_or_default();
    PeerCertificate { name: names.into_iter().next().unwrap_or_default(), fingerprint: quorus_tls::fingerprint(certificate) }
}
