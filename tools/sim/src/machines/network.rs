//! The network between machines: datagrams, and messages on connections.
//!
//! Invariant: a message goes to the node that listens at its address at the time of arrival.

use std::net::SocketAddr;
use std::time::Duration;

use ringdove_control::Control;
use ringdove_protocol::ring::NodeId;
use ringdove_protocol::wire::control::ControlMessage;
use ringdove_protocol::wire::datagram::MAX_DATAGRAM;

use super::{Item, Machines, Node, Observer};
use crate::random::SimRng;

/// Faults and delays of the network and the disks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Conditions {
    /// The fractions of datagrams that are lost and duplicated.
    pub(crate) loss: f64,
    pub(crate) double: f64,
    /// The latency of a datagram and of a disk write: the mean, or the maximum if `bounded`.
    pub(crate) delay: Duration,
    pub(crate) disk: Duration,
    pub(crate) bounded: bool,
}

impl Conditions {
    pub(crate) const HEALTHY: Conditions = Conditions {
        loss: 0.0,
        double: 0.1,
        delay: Duration::from_millis(2),
        disk: Duration::from_millis(3),
        bounded: false,
    };

    pub(super) fn late(&self, rng: &mut SimRng, time: Duration) -> Duration {
        if self.bounded { time.mul_f64(rng.fraction()) } else { rng.around(time) }
    }
}

/// The initial address of the machine with this index.
pub(crate) fn addr(index: usize) -> SocketAddr {
    let [high, low] = (index as u16 + 1).to_be_bytes();
    ([10, 0, high, low], 7400).into()
}

impl<W: Observer> Machines<W> {
    /// The node at `addr`.
    pub(super) fn index_at(&mut self, addr: SocketAddr) -> Option<usize> {
        let listens = |node: &Node| node.addr == addr || node.outside == Some(addr);
        let known = self.indexes.get(&addr).copied().filter(|index| listens(&self.nodes[*index]));
        let index = known.or_else(|| self.nodes.iter().position(listens));
        self.indexes.extend(index.map(|index| (addr, index)));
        index
    }

    fn is_cut(&self, from: usize, to: usize) -> bool {
        self.nodes[from].part != self.nodes[to].part || self.cut.contains(&(from, to))
    }

    fn delay(&mut self, from: usize, to: usize) -> Duration {
        let slow = self.slow.get(&(from, to)).copied().unwrap_or_default();
        self.conditions.late(&mut self.rng, self.conditions.delay) + slow
    }

    pub(super) fn send(&mut self, from: usize, to: SocketAddr, bytes: Vec<u8>) {
        assert!(bytes.len() <= MAX_DATAGRAM, "{} bytes", bytes.len());
        self.sent = (self.sent.0 + bytes.len() as u64, self.sent.1 + 1);
        let target = self.index_at(to);
        let can_arrive = self.observer.sends(self.now, from, target, &bytes);
        let Some(at) = target.filter(|at| can_arrive && !self.is_cut(from, *at)) else { return };
        let source = self.nodes[from].outside.unwrap_or(self.nodes[from].addr);
        for _ in 0..1 + usize::from(self.rng.chance(self.conditions.double)) {
            if at == from || !self.rng.chance(self.conditions.loss) {
                let after = self.delay(from, at);
                self.later(after, Item::Datagram { to, from: source, bytes: bytes.clone() });
            }
        }
    }

    /// Sends a message on a connection, which may break. Only the node with this ID accepts it.
    pub(super) fn tell(
        &mut self,
        from: usize,
        to: NodeId,
        at: Option<SocketAddr>,
        message: Box<ControlMessage>,
    ) {
        let Some(message) = self.observer.tells(message) else { return };
        let at = match at {
            Some(at) => self.index_at(at),
            None => self.ids.get(&to).copied(),
        };
        let id = |at: usize| self.nodes[at].machine.as_ref().map(Control::id);
        let Some(at) = at.filter(|at| id(*at) == Some(to)) else { return };
        let Some(sender) = id(from) else { return };
        let broken = self.is_cut(from, at) || self.is_cut(at, from);
        if !broken && !self.rng.chance(self.conditions.loss / 2.0) {
            let (after, to) = (self.delay(from, at), self.nodes[at].addr);
            self.later(after, Item::Told { to, from: sender, message });
        }
    }
}
