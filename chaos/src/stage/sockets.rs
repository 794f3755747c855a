//! Finds the process that has opened a TCP connection. Only Linux tells this.

use std::{
    cell::LazyCell,
    collections::BTreeMap,
    fs,
    io::{Read as _, Write as _},
    net::{SocketAddr, SocketAddrV4},
    path::PathBuf,
};

use socket2::{Socket, Type};

// The numbers and the layout of the messages are those of `sock_diag(7)`.
const AF_INET: u8 = 2;
const AF_NETLINK: i32 = 16;
const NETLINK_SOCK_DIAG: i32 = 4;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
const TCP_LISTEN: u8 = 10;
const REQUEST_BYTES: u32 = 72;
// Positions of fields in the answer, in bytes.
const KIND_AT: usize = 4;
const STATE_AT: usize = 17;
const INODE_AT: usize = 84;

/// The nodes whose processes have opened the connections from these addresses. Those of other processes are left out.
pub(super) fn opened_by(pids: &BTreeMap<u64, u32>, sources: &[SocketAddr], to: SocketAddr) -> BTreeMap<SocketAddr, u64> {
    let (mut networks, mut nodes) = (BTreeMap::new(), BTreeMap::new());
    for (node, pid) in pids {
        // Processes in the same network have the same table.
        let Ok(network) = fs::read_link(format!("/proc/{pid}/ns/net")) else { continue };
        let sockets = networks.entry(network).or_insert_with(|| sockets_of(*pid, sources, to));
        let files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        nodes.extend(files.filter_map(|file| Some((*sockets.get(&fs::read_link(file.path()).ok()?)?, *node))));
    }
    nodes
}

/// The connections from these addresses in the network of a process, by the names that their sockets have as open files.
fn sockets_of(pid: u32, sources: &[SocketAddr], to: SocketAddr) -> BTreeMap<PathBuf, SocketAddr> {
    let table = LazyCell::new(|| fs::read_to_string(format!("/proc/{pid}/net/tcp")).unwrap_or_default());
    let socket = |from: &SocketAddr| {
        let (SocketAddr::V4(source), SocketAddr::V4(to)) = (*from, to) else { return None };
        let inode = look_up(source, to).or_else(|| find_in(&table, source, to))?;
        Some((format!("socket:[{inode}]").into(), *from))
    };
    sources.iter().filter_map(socket).collect()
}

/// The inode of a socket in the network of this process. `None` if there is no such socket, or the kernel does not tell.
///
/// Nodes connect many times a second to the address of a node that was replaced. Reading the whole table for each
/// connection would take a fifth of a core (measured).
fn look_up(from: SocketAddrV4, to: SocketAddrV4) -> Option<u32> {
    let header = [&REQUEST_BYTES.to_ne_bytes()[..], &SOCK_DIAG_BY_FAMILY.to_ne_bytes(), &NLM_F_REQUEST.to_ne_bytes(), &[0; 8]].concat();
    let (all_states, any_interface, no_cookie) = ([u8::MAX; 4], [0; 4], [u8::MAX; 8]);
    let ports = [from.port().to_be_bytes(), to.port().to_be_bytes()].concat();
    let addresses = [&from.ip().octets()[..], &[0; 12], &to.ip().octets(), &[0; 12]].concat();
    let request = [&header[..], &[AF_INET, IPPROTO_TCP, 0, 0], &all_states, &ports, &addresses, &any_interface, &no_cookie].concat();
    let mut kernel = Socket::new(AF_NETLINK.into(), Type::DGRAM, Some(NETLINK_SOCK_DIAG.into())).ok()?;
    kernel.write_all(&request).ok()?;
    let mut answer = [0; INODE_AT + 4];
    kernel.set_nonblocking(true).ok()?;
    kernel.read_exact(&mut answer).ok()?;
    // If there is no such connection, the answer is an error, or a socket that listens at the port.
    let is_found = answer[KIND_AT..][..2] == SOCK_DIAG_BY_FAMILY.to_ne_bytes() && answer[STATE_AT] != TCP_LISTEN;
    answer.last_chunk().filter(|_| is_found).copied().map(u32::from_ne_bytes)
}

/// The inode of a socket according to the text of `/proc/net/tcp`.
fn find_in(table: &str, from: SocketAddrV4, to: SocketAddrV4) -> Option<u32> {
    let line = &table[table.find(&format!(" {} {} ", in_table(from), in_table(to)))?..];
    line.split_whitespace().nth(8)?.parse().ok()
}

/// An address as the kernel writes it into its table.
fn in_table(address: SocketAddrV4) -> String {
    format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_known_by_the_process_that_has_opened_it() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let to = listener.local_addr().unwrap();
        let stream = std::net::TcpStream::connect(to).unwrap();
        let from = stream.local_addr().unwrap();
        let own = BTreeMap::from([(4, std::process::id())]);
        assert_eq!(opened_by(&own, &[to, from], to), [(from, 4)].into());
        assert!(opened_by(&BTreeMap::new(), &[from], to).is_empty());
        drop(stream);
        assert!(opened_by(&own, &[from], to).is_empty());
    }

    #[test]
    fn the_kernel_and_its_table_name_the_same_socket() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (Ok(SocketAddr::V4(from)), Ok(SocketAddr::V4(to))) = (stream.local_addr(), stream.peer_addr()) else { panic!("not IPv4") };
        let listed = find_in(&fs::read_to_string("/proc/net/tcp").unwrap(), from, to).unwrap();
        assert_eq!(look_up(from, to), Some(listed));
        assert_eq!(look_up(from, SocketAddrV4::new(*to.ip(), 1)), None);
        assert_eq!(look_up(to, SocketAddrV4::new(*to.ip(), 1)), None, "the listener is no connection");
    }
}
