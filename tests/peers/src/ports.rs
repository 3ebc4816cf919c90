//! Free ports for servers.

use std::net::TcpListener;
use std::sync::atomic::{AtomicU32, Ordering};

/// The first port for members.
const FIRST_PORT: u16 = 12_000;
/// The number of port pairs. All are below 32,768, where Linux's range for outgoing connections
/// begins.
const PORT_PAIRS: u32 = 10_000;

/// Two free ports, for clients and for peers. They lie below the range for outgoing connections:
/// otherwise such a connection could take them before a member starts, or while it is down.
///
/// # Panics
/// No two ports are free.
pub fn free_ports() -> [u16; 2] {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let is_free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
    for _ in 0..PORT_PAIRS {
        let pair = (std::process::id() % 1_000_000) * 97 + NEXT.fetch_add(1, Ordering::Relaxed);
        let offset = u16::try_from(pair % PORT_PAIRS * 2).expect("within the range");
        let (client, peer) = (FIRST_PORT + offset, FIRST_PORT + offset + 1);
        if is_free(client) && is_free(peer) {
            return [client, peer];
        }
    }
    panic!("no two free ports between {FIRST_PORT} and {}", u32::from(FIRST_PORT) + 2 * PORT_PAIRS);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_outside_the_outgoing_range() {
        let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap();
        let first: u16 = range.split_whitespace().next().unwrap().parse().unwrap();
        let mut given: Vec<u16> = (0..200).flat_map(|_| free_ports()).collect();
        assert!(given.iter().all(|port| *port < first), "{given:?} from {range}");
        given.sort_unstable();
        given.dedup();
        assert_eq!(given.len(), 400, "no port is returned twice");
    }
}
