//! Free ports for servers.
//!
//! A port looks free while its server is down. So each process takes its ports from blocks that it
//! has reserved by binding a name in Linux's abstract socket namespace.

use std::collections::VecDeque;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::{Mutex, PoisonError};

/// All are below 32,768, where Linux's range for outgoing connections begins: such a connection
/// could take a port before a member starts, or while it is down.
const PORTS: Range<u16> = 12_000..32_000;
const BLOCK_PORTS: u16 = 100;
/// A process that needs more gives back its oldest block.
const MOST_BLOCKS: usize = 64;

/// The blocks of this process, and the rest of the newest.
struct Reserved {
    blocks: VecDeque<UnixDatagram>,
    unused: Range<u16>,
}

impl Reserved {
    const NONE: Reserved = Reserved { blocks: VecDeque::new(), unused: 0..0 };

    fn port(&mut self) -> u16 {
        let mut firsts = PORTS.step_by(BLOCK_PORTS.into());
        loop {
            let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok_and(release);
            if let Some(port) = self.unused.find(is_free) {
                return port;
            }
            let first = firsts.next().unwrap_or_else(|| panic!("no port of {PORTS:?} is free"));
            let name = SocketAddr::from_abstract_name(format!("holdfast-test-ports-{first}"));
            if let Ok(block) = name.and_then(|name| UnixDatagram::bind_addr(&name)) {
                self.blocks.push_front(block);
                self.blocks.truncate(MOST_BLOCKS);
                self.unused = first..first + BLOCK_PORTS;
            }
        }
    }
}

/// Frees a listener's port. Closing is not enough: a process that another thread is starting has a
/// copy of the socket until it calls `exec`.
fn release(listener: TcpListener) -> bool {
    TcpStream::from(OwnedFd::from(listener)).shutdown(Shutdown::Both).is_ok()
}

/// Two free ports, for clients and for peers.
///
/// # Panics
/// No two ports are free.
pub fn free_ports() -> [u16; 2] {
    static RESERVED: Mutex<Reserved> = Mutex::new(Reserved::NONE);
    let mut reserved = RESERVED.lock().unwrap_or_else(PoisonError::into_inner);
    [reserved.port(), reserved.port()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_released_port_is_free_while_a_copy_of_its_socket_is_open() {
        let address = ("127.0.0.1", free_ports()[0]);
        let listener = TcpListener::bind(address).unwrap();
        let _copy = listener.try_clone().unwrap();
        assert!(release(listener));
        TcpListener::bind(address).unwrap();
    }

    #[test]
    fn ports_are_outside_the_outgoing_range() {
        let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap();
        let first: u16 = range.split_whitespace().next().unwrap().parse().unwrap();
        let mut given: Vec<u16> = (0..200).flat_map(|_| free_ports()).collect();
        assert!(given.iter().all(|port| *port < first), "{given:?} from {range}");
        let mut other_process = Reserved::NONE;
        given.extend((0..150).map(|_| other_process.port()));
        given.sort_unstable();
        given.dedup();
        assert_eq!(given.len(), 550, "no port is returned twice");
    }
}
