//! Ports for servers that other processes start, and addresses on which nobody listens.

use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::TcpSocket;

/// A port of loopback that stays reserved while this value lives, also while its server is down.
///
/// It is a socket that is bound, but does not listen. Linux then picks that port neither for an
/// outgoing connection nor for a bind to port 0. A server with `SO_REUSEADDR` can still bind to it by
/// its number. While no server listens, connections are refused.
pub struct Port {
    pub number: u16,
    _socket: Option<TcpSocket>,
}

impl Port {
    pub fn reserve() -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).unwrap();
        let number = socket.local_addr().unwrap().port();
        // Other systems would keep the server from listening.
        Self { number, _socket: cfg!(target_os = "linux").then_some(socket) }
    }
}

/// Reserves a port until this process ends.
pub fn reserved_port() -> u16 {
    Box::leak(Box::new(Port::reserve())).number
}
