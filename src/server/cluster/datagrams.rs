//! The datagrams of the control machine. They travel over UDP, encrypted if the node has a secret, or
//! on `datagram_links` where UDP does not pass.
//!
//! Not here: what the datagrams say (`control`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use futures_lite::FutureExt;
use rand::RngExt;
use ringdove_control::{Dialled, Notice, Secrecy, Severity};
use ringdove_io::rt::UdpSocket;
use ringdove_io::security::{Envelope, NodeSecurity, Opened, Stream};
use ringdove_protocol::ring::NodeId;
use ringdove_protocol::timeouts::TimeoutFactor;
use ringdove_protocol::wire::datagram::{Datagram, FounderInfo, Hello};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::{SendFlags, sendto};

use super::datagram_links::{Arrival, DatagramLinks};
use super::hello_queue::HelloQueue;
use crate::server::auth::auth_failures::AuthFailureLog;
use crate::server::auth::secrets::NodeSecrets;
use crate::server::network::dual_stack::SecondAddresses;
use crate::server::network::links::Links;
use crate::server::network::listen::canonical;
use crate::server::notices::Notices;

/// The size of the receive buffer. It is larger than any valid datagram, so a truncated one is
/// invalid.
const DATAGRAM_BYTES: usize = 2048;
/// The round number of the hellos that only try whether UDP passes. Their answers repeat it.
const UDP_CHECK_ROUND: u64 = u64::MAX;
/// The code of the notice that UDP does not pass.
const UDP_NOTICE: &str = "udp-blocked";
/// The code of the notice that a node is reached only over the IP family that it does not advertise.
const FAMILY_NOTICE: &str = "other-ip-family";
/// The most addresses that a notice lists.
const MAX_LISTED: usize = 4;

/// Sends and receives datagrams under the active secrets.
pub(in crate::server) struct Datagrams {
    socket: UdpSocket,
    is_ipv6: bool,
    envelope: Envelope,
    /// The secrets that the envelope uses.
    security: Option<Arc<NodeSecurity>>,
    links: DatagramLinks,
    hellos: HelloQueue,
    arrived: async_channel::Receiver<Arrival>,
    /// The simulated cuts between the nodes of this process.
    cuts: Links,
    /// The address by which `cuts` know this node, and a made-up ID under which it tries UDP.
    card: FounderInfo,
}

/// A packet as it was received.
pub(in crate::server) struct Packet {
    pub(in crate::server) from: SocketAddr,
    bytes: Vec<u8>,
    /// Whether it came over UDP, and so is still in its envelope.
    is_udp: bool,
}

impl Datagrams {
    /// The datagrams of the node that advertises `addr`.
    pub(in crate::server) fn new(
        socket: UdpSocket,
        addr: SocketAddr,
        secrets: &Arc<NodeSecrets>,
        cuts: Links,
        factor: TimeoutFactor,
    ) -> Self {
        let security = secrets.current();
        let (links, arrived) = DatagramLinks::new(Arc::clone(secrets), factor);
        Datagrams {
            is_ipv6: socket.local_addr().is_ok_and(|addr| addr.is_ipv6()),
            socket,
            envelope: Envelope::new(security.as_ref().map(|security| security.secrets())),
            security,
            links,
            arrived,
            cuts,
            hellos: HelloQueue::default(),
            card: FounderInfo::anonymous(NodeId(rand::rng().random()), addr),
        }
    }

    /// Switches to the current secrets. Returns whether they have changed.
    pub(in crate::server) fn renew(&mut self, secrets: &NodeSecrets) -> bool {
        let current = secrets.current();
        let same =
            |old: &Arc<NodeSecurity>| current.as_ref().is_some_and(|new| Arc::ptr_eq(old, new));
        let renews = !self.security.as_ref().is_none_or(same);
        if renews {
            self.envelope.set_secrets(current.as_ref().map(|security| security.secrets()));
            self.security = current;
        }
        renews
    }

    /// The second addresses that hellos have shown.
    pub(in crate::server) fn second_addresses(&self) -> &SecondAddresses {
        &self.links.second_addresses
    }

    /// The state of the secrets, for the control machine.
    pub(in crate::server) fn secrecy(&self) -> Secrecy {
        let secrecy = self.security.as_ref().map(|security| Secrecy {
            newest: security.ids()[0].number(),
            older: security.ids().len() > 1,
            plain: security.accepts_plain(),
        });
        secrecy.unwrap_or_default()
    }

    /// Waits for the next packet. Cancelling the call loses no packet.
    pub(in crate::server) async fn receive(&self) -> io::Result<Packet> {
        let udp = async {
            let mut bytes = vec![0; DATAGRAM_BYTES];
            let (len, from) = self.socket.recv_from(&mut bytes).await?;
            bytes.truncate(len);
            Ok(Packet { from: canonical(from), bytes, is_udp: true })
        };
        let tcp = async {
            let (from, bytes) = self.arrived.recv().await.map_err(io::Error::other)?;
            Ok(Packet { from, bytes, is_udp: false })
        };
        udp.race(tcp).await
    }

    /// Opens a packet, and returns its datagram if that is for the control machine.
    pub(in crate::server) fn open(
        &mut self,
        packet: Packet,
        auth_failures: &AuthFailureLog,
    ) -> Option<Vec<u8>> {
        let Packet { from, bytes, is_udp } = packet;
        if !self.cuts.open(from, self.card.addr) {
            return None;
        }
        let opened = match is_udp {
            true => self.envelope.open(from, &bytes),
            false => {
                self.links.note_arrival(from);
                Opened::Datagram(bytes)
            }
        };
        match opened {
            Opened::Datagram(bytes) => return self.inspect(from, bytes),
            Opened::Send(to, packets) => self.send_packets(to, packets),
            Opened::Foreign => auth_failures.record(from),
            Opened::Nothing => {}
        }
        None
    }

    /// Notes what a datagram shows about the ways to its sender. Returns it unless it only
    /// answers a check of UDP.
    fn inspect(&mut self, from: SocketAddr, bytes: Vec<u8>) -> Option<Vec<u8>> {
        let hello = match Datagram::decode(&bytes) {
            Ok(Datagram::Hello(hello)) => hello,
            Ok(Datagram::Ack(beat)) => {
                self.links.second_addresses.note_ack(beat.head.from, beat.seq);
                return Some(bytes);
            }
            Ok(_) | Err(_) => return Some(bytes),
        };
        self.hellos.on_heard(if hello.answer { hello.at } else { from }, Instant::now());
        // That answer may come over TCP, because the other node judges its own direction.
        if hello.answer && hello.round == UDP_CHECK_ROUND {
            self.links.close_to(hello.at);
            return None;
        }
        self.links.second_addresses.note(from, &hello, Instant::now());
        Some(bytes)
    }

    /// Sends a datagram without waiting. It may be lost.
    pub(in crate::server) fn send(&mut self, to: SocketAddr, datagram: Vec<u8>) {
        let decoded = Datagram::decode(&datagram);
        if let Ok(Datagram::Probe(beat)) = &decoded {
            self.links.second_addresses.note_probe(beat.head.to, to, beat.seq);
        }
        if !self.cuts.open(self.card.addr, to) || self.links.send(to, &datagram) {
            return;
        }
        let is_call = matches!(decoded, Ok(Datagram::Hello(hello)) if !hello.answer);
        if is_call && self.hellos.is_silent(to, Instant::now()) {
            self.hellos.push(to, datagram);
            return self.send_queued_hellos();
        }
        let packets = self.envelope.seal(to, datagram);
        self.send_packets(to, packets);
    }

    fn send_queued_hellos(&mut self) {
        while !self.hellos.is_empty()
            && self.is_half_empty()
            && let Some((to, hello)) = self.hellos.pop()
        {
            let packets = self.envelope.seal(to, hello);
            self.send_packets(to, packets);
        }
    }

    /// Linux reports a UDP socket as writable only while half of its buffer is free, but takes datagrams
    /// until all of it is used. That leaves the other half to the heartbeats.
    fn is_half_empty(&self) -> bool {
        let mut polled = [PollFd::new(&self.socket, PollFlags::OUT)];
        poll(&mut polled, Some(&Timespec::default())).is_ok()
            && polled[0].revents().contains(PollFlags::OUT)
    }

    /// Tries TCP for these addresses, and UDP for those that have a link.
    pub(in crate::server) fn seek(&mut self, mut silent: BTreeSet<SocketAddr>) {
        self.send_queued_hellos();
        let me = self.card.addr;
        silent.retain(|addr| self.cuts.open(me, *addr) && self.cuts.open(*addr, me));
        self.links.set_silent(&silent);
        for at in self.links.udp_checks() {
            let hello = Hello { round: UDP_CHECK_ROUND, ..Hello::anonymous(self.card.clone(), at) };
            let packets = self.envelope.seal(at, Datagram::Hello(hello).encode());
            self.send_packets(at, packets);
        }
    }

    /// Takes over a connection on which another node sends datagrams.
    pub(super) fn accept(&mut self, stream: Stream) {
        self.links.accept(stream);
    }

    /// Closes all connections, because their source address may be gone.
    pub(super) fn close_links(&mut self) {
        self.links.close();
    }

    /// Why TCP has not helped with some silent addresses.
    pub(super) fn failures(&self) -> BTreeMap<SocketAddr, Dialled> {
        self.links.failures()
    }

    /// Sets or clears the notices that UDP, or a whole IP family, does not pass.
    pub(super) fn update_notices(&self, notices: &Notices) {
        let (direct, indirect): (Vec<_>, Vec<_>) =
            self.links.without_udp().into_iter().partition(|(addr, reached)| addr == reached);
        // An IPv4 socket sends no UDP to the IPv6 addresses of seeds.
        let direct =
            Vec::from_iter(direct.iter().filter(|(addr, _)| self.is_ipv6 || addr.is_ipv4()));
        let udp = listed(direct.iter().map(|(addr, _)| addr.to_string())).map(|addrs| {
            let fact = format!("UDP does not pass from this node to {addrs}, or back.");
            Notice::new(UDP_NOTICE, Severity::Note, fact)
                .effect("Heartbeats and gossip go over TCP instead, which needs no action.")
        });
        notices.replace(UDP_NOTICE, udp);
        let ways = indirect.iter().map(|(addr, reached)| format!("{addr} only at {reached}"));
        let family = listed(ways).map(|ways| {
            Notice::new(FAMILY_NOTICE, Severity::Note, format!("This node reaches {ways}."))
                .effect("Members use the other IP family, but clients may be sent to the advertised address.")
                .remedy("Repair the network, or restart that node with an --advertise that works.")
        });
        notices.replace(FAMILY_NOTICE, family);
    }

    fn send_packets(&self, to: SocketAddr, packets: Vec<Vec<u8>>) {
        if !self.cuts.open(self.card.addr, to) {
            return;
        }
        // Not every system lets an IPv6 socket send to a plain IPv4 address.
        let mapped: SocketAddr = match to {
            SocketAddr::V4(to) if self.is_ipv6 => (to.ip().to_ipv6_mapped(), to.port()).into(),
            to => to,
        };
        for packet in packets {
            if let Err(error) = sendto(&self.socket, &packet, SendFlags::DONTWAIT, &mapped) {
                log::debug!("a datagram to {to} was not sent: {error}");
            }
        }
    }
}

/// The first few items, with commas; `None` if there is none.
fn listed(items: impl ExactSizeIterator<Item = String>) -> Option<String> {
    let more = if items.len() > MAX_LISTED { " and others" } else { "" };
    let shown = Vec::from_iter(items.take(MAX_LISTED));
    (!shown.is_empty()).then(|| shown.join(", ") + more)
}
