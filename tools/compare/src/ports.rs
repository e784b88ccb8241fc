//! Free ports for the stores, below the range that the system uses for outgoing connections.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::RangeInclusive;

use crate::Fallible;

/// Each running tool uses the ports of one block, because a store may listen only minutes after it
/// was given its port.
const BLOCKS: [u16; 3] = [17600, 17850, 18100];
const BLOCK: u16 = 250;

/// Hands out each port once.
pub struct Ports {
    rest: RangeInclusive<u16>,
    /// Listens on the first port of the block, so that other tools leave the block alone.
    _lease: TcpListener,
}

impl Ports {
    pub fn new() -> Fallible<Self> {
        for first in BLOCKS {
            if let Ok(lease) = TcpListener::bind((Ipv4Addr::LOCALHOST, first)) {
                return Ok(Ports { rest: first + 1..=first + BLOCK - 1, _lease: lease });
            }
        }
        let [first, second, third] = BLOCKS;
        Err(format!("one of the ports {first}, {second} and {third} must be free").into())
    }

    /// A port that is free on loopback.
    pub fn take(&mut self) -> Fallible<u16> {
        self.take_on(&[Ipv4Addr::LOCALHOST])
    }

    /// So many ports that are free on loopback.
    pub fn take_several(&mut self, count: u8) -> Fallible<Vec<u16>> {
        (0..count).map(|_| self.take()).collect()
    }

    /// A port that is free on each of these addresses, for TCP and UDP.
    pub fn take_on(&mut self, hosts: &[Ipv4Addr]) -> Fallible<u16> {
        let is_free = |port: &u16| {
            hosts.iter().all(|host| {
                let addr = SocketAddr::from((*host, *port));
                TcpListener::bind(addr).is_ok() && UdpSocket::bind(addr).is_ok()
            })
        };
        let last = *self.rest.end();
        let port = self.rest.find(is_free);
        port.ok_or_else(|| format!("too few ports up to {last} are free on loopback").into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_tools_get_different_ports() {
        let (mut one, mut other) = (Ports::new().unwrap(), Ports::new().unwrap());
        let ports = [one.take(), one.take(), other.take(), other.take()].map(Result::unwrap);
        let mut distinct = ports.to_vec();
        distinct.sort_unstable();
        distinct.dedup();
        assert_eq!(distinct.len(), 4, "{ports:?}");
    }
}
