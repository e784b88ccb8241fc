//! One port for TCP and UDP. On `[::]` it takes both IPv6 and IPv4, whatever the system's default.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;

use ringdove_io::rt;
use rustix::io::Errno;
use rustix::net::{self, AddressFamily, SocketType, sockopt};

/// The number of tries to find a port that is free for both TCP and UDP, when any port will do.
const PORT_TRIES: usize = 32;
/// How many connections may wait to be accepted. The system may allow fewer.
const BACKLOG: i32 = 4096;

/// Listens for TCP and UDP on one port.
pub(in crate::server) fn listen(
    addr: SocketAddr,
) -> io::Result<(rt::TcpListener, rt::UdpSocket, SocketAddr)> {
    for _ in 1..PORT_TRIES {
        let tcp = match bind(addr, SocketType::STREAM) {
            // The same setting must work on a kernel without IPv6.
            Err(Errno::AFNOSUPPORT) if addr.ip() == Ipv6Addr::UNSPECIFIED => {
                return listen((Ipv4Addr::UNSPECIFIED, addr.port()).into());
            }
            tcp => tcp?,
        };
        net::listen(&tcp, BACKLOG)?;
        let tcp = std::net::TcpListener::from(tcp);
        let bound = tcp.local_addr()?;
        match bind(bound, SocketType::DGRAM) {
            Ok(udp) => return Ok((rt::adopt_listener(tcp)?, rt::adopt_udp(udp.into())?, bound)),
            Err(Errno::ADDRINUSE) if addr.port() == 0 => {}
            Err(why) => return Err(why.into()),
        }
    }
    let why = format!("no port is free for TCP and UDP alike after {PORT_TRIES} tries");
    Err(io::Error::other(why))
}

fn bind(addr: SocketAddr, kind: SocketType) -> rustix::io::Result<OwnedFd> {
    let family = if addr.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    #[cfg(target_os = "linux")]
    let socket = net::socket_with(family, kind, net::SocketFlags::CLOEXEC, None)?;
    #[cfg(not(target_os = "linux"))]
    let socket = net::socket(family, kind, None)?;
    if addr.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    // A restart must not wait for the connections of the previous process to time out.
    sockopt::set_socket_reuseaddr(&socket, kind == SocketType::STREAM)?;
    net::bind(&socket, &addr)?;
    Ok(socket)
}

/// An address in the form in which nodes compare it. A socket on `[::]` shows an IPv4 address as
/// `::ffff:a.b.c.d`.
pub(in crate::server) fn canonical(addr: SocketAddr) -> SocketAddr {
    match addr.ip().to_canonical() {
        IpAddr::V4(ip) => (ip, addr.port()).into(),
        IpAddr::V6(_) => addr,
    }
}

/// Whether this machine has an IP address. Only such an address can be bound.
pub(crate) fn is_local(ip: IpAddr) -> bool {
    // Another error, such as a lack of file descriptors, says nothing about the address.
    let bound = bind((ip, 0).into(), SocketType::DGRAM);
    !matches!(bound, Err(Errno::ADDRNOTAVAIL | Errno::AFNOSUPPORT | Errno::INVAL))
}
