//! Finds the user who owns the other end of a loopback connection, in Linux's tables of TCP sockets
//! (see `proc_net(5)`).
//!
//! Invariant: a socket whose owner is not certain has none.

use std::io;
use std::net::{IpAddr, SocketAddr};

/// The state `ESTABLISHED` in the tables.
const ESTABLISHED: &str = "01";
/// The kernel returns a table in pieces, and may skip a row if sockets come and go in between.
const ATTEMPTS: usize = 3;

/// The user ID of the socket at `from` that is connected to `to`.
pub(in crate::server) fn owner(from: SocketAddr, to: SocketAddr) -> io::Result<Option<u32>> {
    for _ in 0..ATTEMPTS {
        let ipv4 = std::fs::read_to_string("/proc/net/tcp")?;
        // An IPv6 socket can connect to an IPv4 address. A kernel without IPv6 lacks this table.
        let ipv6 = || std::fs::read_to_string("/proc/net/tcp6").ok();
        let found = owner_in(&ipv4, from, to).or_else(|| owner_in(&ipv6()?, from, to));
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

/// Looks a socket up in the text of one table.
pub(crate) fn owner_in(table: &str, from: SocketAddr, to: SocketAddr) -> Option<u32> {
    let plain = |addr: SocketAddr| Some((addr.ip().to_canonical(), addr.port()));
    table.lines().find_map(|row| {
        let fields: Vec<&str> = row.split_ascii_whitespace().take(10).collect();
        let [_, local, remote, state, _, _, _, user, _, inode] = fields[..] else { return None };
        // A socket that its process has closed has no inode, and may be shown as root's.
        let is_open = state == ESTABLISHED && inode != "0";
        (is_open && address(local) == plain(from) && address(remote) == plain(to))
            .then(|| user.parse().ok())?
    })
}

/// Parses `ADDRESS:PORT` in hexadecimal. The address consists of 32-bit words in the machine's byte
/// order.
fn address(text: &str) -> Option<(IpAddr, u16)> {
    let (words, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for word in words.as_bytes().chunks(8) {
        bytes.extend(u32::from_str_radix(str::from_utf8(word).ok()?, 16).ok()?.to_ne_bytes());
    }
    let ipv4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
    let ip = ipv4.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok()?;
    Some((ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn an_open_socket_has_its_owner_and_a_closed_one_has_none() {
        let me = rustix::process::geteuid().as_raw();
        for (listen, dial) in [("127.0.0.1", "127.0.0.1"), ("127.0.0.1", "::ffff:127.0.0.1")] {
            let listener = TcpListener::bind((listen, 0)).unwrap();
            let to = listener.local_addr().unwrap();
            let client = match TcpStream::connect((dial, to.port())) {
                Ok(client) => client,
                // This machine has no IPv6.
                Err(_) if dial != listen => continue,
                Err(error) => panic!("{error}"),
            };
            let (_accepted, from) = listener.accept().unwrap();
            assert_eq!(owner(from, to).unwrap(), Some(me), "{dial}");
            drop(client);
            assert_eq!(owner(from, to).unwrap(), None, "{dial}");
        }
    }

    #[cfg(target_endian = "little")]
    #[test]
    fn the_owner_is_that_of_the_calling_end() {
        let table = "\
            sl local_address rem_address st tx_queue rx_queue tr tm->when retrnsmt uid timeout inode\n\
            0: 0100007F:1D38 0100007F:9C40 01 0:0 00:0 0 1000 0 71 1\n\
            1: 0100007F:9C40 0100007F:1D38 01 0:0 00:0 0 1001 0 72 1\n";
        let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
        assert_eq!(owner_in(table, at(40_000), at(7480)), Some(1001));
        assert_eq!(owner_in(table, at(40_001), at(7480)), None);
    }
}
