//! Asks Linux which TCP connections wait for an acknowledgement, through `sock_diag(7)`. That needs no
//! privilege, and one request covers all connections of a port.
//!
//! Not here: what follows from the answer (`listener/vanished.rs`).

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::time::Duration;

/// The size of `struct nlmsghdr`.
const HEADER_BYTES: usize = 16;
/// The size of `struct inet_diag_msg`, whose last field is the inode. Attributes follow it.
const MESSAGE_BYTES: usize = 72;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// The attribute that holds a `struct tcp_info`.
const INET_DIAG_INFO: u16 = 2;

/// Identifies an open socket by its inode, which all its descriptors share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::server) struct SocketId(pub(in crate::server) u64);

impl SocketId {
    pub(in crate::server) fn of(socket: impl AsFd) -> Option<Self> {
        rustix::fs::fstat(socket).ok().map(|stat| SocketId(stat.st_ino))
    }
}

/// The state of one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SocketReport {
    pub(in crate::server) id: SocketId,
    /// How many retransmissions, window probes or keepalive probes in a row have had no answer.
    pub(in crate::server) unanswered: u8,
    /// The time since the other end last sent data or an acknowledgement.
    pub(in crate::server) silence: Duration,
    /// Whether data waits to be sent or acknowledged although the other end has room for it.
    pub(in crate::server) waits_for_network: bool,
}

/// Reports on the connections that were accepted at `listen`, and can still send.
#[cfg(target_os = "linux")]
pub(in crate::server) fn connections_at(listen: SocketAddr) -> io::Result<Vec<SocketReport>> {
    use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};
    /// The kernel sends at most 32 KiB at a time.
    const BUFFER_BYTES: usize = 32 << 10;
    // The kernel prepares each part of its answer when the one before is read, so no read has to wait.
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let protocol = Some(net::netlink::SOCK_DIAG);
    let socket = net::socket_with(AddressFamily::NETLINK, SocketType::DGRAM, flags, protocol)?;
    net::send(&socket, &request(listen), SendFlags::empty())?;
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut reports = Vec::new();
    loop {
        let (len, _) = net::recv(&socket, &mut buffer[..], RecvFlags::empty())?;
        if parse(&buffer[..len], &mut reports)? {
            return Ok(reports);
        }
    }
}

#[cfg(not(target_os = "linux"))]
pub(in crate::server) fn connections_at(_: SocketAddr) -> io::Result<Vec<SocketReport>> {
    Err(io::ErrorKind::Unsupported.into())
}

/// A `struct nlmsghdr` with a `struct inet_diag_req_v2`.
#[cfg(target_os = "linux")]
fn request(listen: SocketAddr) -> Vec<u8> {
    use rustix::net::AddressFamily;
    const REQUEST_BYTES: u32 = 72;
    const NLM_F_REQUEST_AND_DUMP: u16 = 0x301;
    const IPPROTO_TCP: u8 = 6;
    const ESTABLISHED_OR_CLOSE_WAIT: u32 = 1 << 1 | 1 << 8;
    // The connections of a dual-stack port are IPv6 sockets, also those of IPv4 clients.
    let family = if listen.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let mut bytes = Vec::from(REQUEST_BYTES.to_ne_bytes());
    bytes.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    bytes.extend(NLM_F_REQUEST_AND_DUMP.to_ne_bytes());
    bytes.resize(HEADER_BYTES, 0);
    bytes.extend([family.as_raw() as u8, IPPROTO_TCP, 1 << (INET_DIAG_INFO - 1), 0]);
    bytes.extend(ESTABLISHED_OR_CLOSE_WAIT.to_ne_bytes());
    bytes.extend(listen.port().to_be_bytes());
    bytes.resize(REQUEST_BYTES as usize, 0);
    bytes
}

/// Adds the reports in one part of the kernel's answer. Returns whether that was the last part.
pub(crate) fn parse(mut bytes: &[u8], reports: &mut Vec<SocketReport>) -> io::Result<bool> {
    loop {
        let len = u32::from_ne_bytes(field(bytes, 0)?) as usize;
        let body = bytes.get(HEADER_BYTES..len).ok_or_else(malformed)?;
        match u16::from_ne_bytes(field(bytes, 4)?) {
            NLMSG_DONE | NLMSG_ERROR => {
                return match i32::from_ne_bytes(field(body, 0)?) {
                    0 => Ok(true),
                    negated => Err(io::Error::from_raw_os_error(negated.wrapping_neg())),
                };
            }
            SOCK_DIAG_BY_FAMILY => reports.extend(report(body)?),
            _ => {}
        }
        bytes = after(bytes, len);
        if bytes.is_empty() {
            return Ok(false);
        }
    }
}

/// `None` for a socket without a `tcp_info`, such as one that has just closed.
fn report(message: &[u8]) -> io::Result<Option<SocketReport>> {
    let inode = u32::from_ne_bytes(field(message, MESSAGE_BYTES - 4)?);
    let mut attributes = after(message, MESSAGE_BYTES);
    while !attributes.is_empty() {
        let len = usize::from(u16::from_ne_bytes(field(attributes, 0)?));
        let value = attributes.get(4..len).ok_or_else(malformed)?;
        if u16::from_ne_bytes(field(attributes, 2)?) == INET_DIAG_INFO {
            let [retransmits, probes] = field(value, 2)?;
            let last_data_recv = u32::from_ne_bytes(field(value, 52)?);
            let last_ack_recv = u32::from_ne_bytes(field(value, 56)?);
            // Older kernels lack the last two of these fields.
            let number = |at| field(value, at).map_or(0, u32::from_ne_bytes);
            let [mss, unacknowledged, unsent, window] = [16, 24, 144, 228].map(number);
            return Ok(Some(SocketReport {
                waits_for_network: (unacknowledged > 0 || unsent > 0) && window > mss,
                id: SocketId(inode.into()),
                unanswered: retransmits.max(probes),
                silence: Duration::from_millis(last_data_recv.min(last_ack_recv).into()),
            }));
        }
        attributes = after(attributes, len);
    }
    Ok(None)
}

fn field<const LEN: usize>(bytes: &[u8], at: usize) -> io::Result<[u8; LEN]> {
    bytes.get(at..).and_then(<[u8]>::first_chunk).copied().ok_or_else(malformed)
}

/// The bytes after an item of this length and its padding.
fn after(bytes: &[u8], len: usize) -> &[u8] {
    bytes.get(len.next_multiple_of(4)..).unwrap_or_default()
}

fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the kernel's answer is malformed")
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn the_kernel_reports_each_accepted_connection_of_a_port() {
        for ip in ["127.0.0.1", "::ffff:127.0.0.1"] {
            let listener = match TcpListener::bind((ip, 0)) {
                Ok(listener) => listener,
                // This machine has no IPv6.
                Err(_) if ip.contains(':') => continue,
                Err(error) => panic!("{error}"),
            };
            let listen = listener.local_addr().unwrap();
            // So many reports take several parts.
            let connect = |_| (TcpStream::connect(listen).unwrap(), listener.accept().unwrap().0);
            let connections = Vec::from_iter((0..120).map(connect));
            let reports = connections_at(listen).unwrap();
            for (client, accepted) in &connections {
                let report = |socket| reports.iter().find(|it| Some(it.id) == SocketId::of(socket));
                assert_eq!(report(accepted).map(|it| it.unanswered), Some(0), "{ip}");
                assert_eq!(report(client), None);
            }
        }
    }

    #[test]
    fn a_refusal_of_the_kernel_is_an_error() {
        let mut answer = Vec::from(20_u32.to_ne_bytes());
        answer.extend(NLMSG_DONE.to_ne_bytes());
        answer.resize(HEADER_BYTES, 0);
        answer.extend((-2_i32).to_ne_bytes());
        assert_eq!(parse(&answer, &mut Vec::new()).unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}
