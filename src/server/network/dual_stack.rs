//! Reaches a node over its other IP family when the address that it advertises does not work.
//!
//! A node advertises one address, but on a dual-stack network its hellos also travel over the other
//! family, because every record of a seed is called. This module remembers the address that such a
//! hello shows. A connection tries it if the advertised address fails or is slow (Happy Eyeballs,
//! RFC 8305). Datagrams follow on a datagram link, as they do whenever UDP gets no answer.
//!
//! Invariant: a second address makes up only for an advertised address that has worked for its node. So a
//! mistyped address, or another node's, neither enters the ring nor keeps a member up.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures_lite::FutureExt;
use ringdove_control::unusable;
use ringdove_io::rt;
use ringdove_protocol::ring::NodeId;
use ringdove_protocol::wire::datagram::Hello;

/// How long the advertised address is tried alone.
const HEAD_START: Duration = Duration::from_millis(250);
/// How long a second address is used after the last hello that showed it. Members call their seeds
/// every five seconds, and a member that is down more often.
const VALIDITY: Duration = Duration::from_secs(30);
/// The most nodes whose second addresses are remembered.
const MAX_NODES: usize = 1024;

/// The addresses of other nodes in the IP family that they do not advertise.
#[derive(Debug, Clone, Default)]
pub(in crate::server) struct SecondAddresses {
    entries: Arc<Mutex<BTreeMap<NodeId, Entry>>>,
    probed: Arc<Mutex<BTreeMap<NodeId, ProbedAddress>>>,
}

/// The address to which a member's heartbeats are sent.
#[derive(Debug, Clone, Copy)]
struct ProbedAddress {
    addr: SocketAddr,
    /// The sequence number of the first probe that went there.
    first_seq: u64,
    is_answered: bool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    advertised: SocketAddr,
    second: SocketAddr,
    expires: Instant,
}

impl SecondAddresses {
    fn entries(&self, now: Instant) -> MutexGuard<'_, BTreeMap<NodeId, Entry>> {
        let mut entries = lock(&self.entries);
        entries.retain(|_, entry| now < entry.expires);
        entries
    }

    /// Notes that a member is sent a probe at an address.
    pub(in crate::server) fn note_probe(&self, id: NodeId, addr: SocketAddr, seq: u64) {
        let mut probed = lock(&self.probed);
        if probed.get(&id).is_none_or(|it| it.addr != addr || seq < it.first_seq) {
            probed.insert(id, ProbedAddress { addr, first_seq: seq, is_answered: false });
        }
        // A member that is dropped here is back with its next probe.
        if probed.len() > MAX_NODES {
            probed.pop_first();
        }
    }

    /// Notes a member's ack. It proves the address to which the probe went, on whichever way it has
    /// come back: its own source may be a link that the member has dialled.
    pub(in crate::server) fn note_ack(&self, id: NodeId, seq: u64) {
        if let Some(probed) = lock(&self.probed).get_mut(&id) {
            probed.is_answered |= seq >= probed.first_seq;
        }
    }

    /// Notes the second address of the sender of a hello, if the hello shows one.
    pub(in crate::server) fn note(&self, from: SocketAddr, hello: &Hello, now: Instant) {
        let advertised = hello.card.addr;
        // A question may have come over TCP, from a port on which nothing listens.
        let second =
            if hello.answer { hello.at } else { SocketAddr::new(from.ip(), advertised.port()) };
        let has_answered = |it: &ProbedAddress| it.addr == advertised && it.is_answered;
        let is_proven =
            hello.is_reached || lock(&self.probed).get(&hello.card.id).is_some_and(has_answered);
        let is_usable = |addr: SocketAddr| !addr.ip().is_loopback() && unusable(addr).is_none();
        if second.is_ipv4() == advertised.is_ipv4()
            || !is_proven
            || !is_usable(advertised)
            || !is_usable(second)
        {
            return;
        }
        let mut entries = self.entries(now);
        if entries.len() < MAX_NODES || entries.contains_key(&hello.card.id) {
            entries.insert(hello.card.id, Entry { advertised, second, expires: now + VALIDITY });
        }
    }

    /// The second address of the node that advertises `addr`.
    fn of(&self, addr: SocketAddr, now: Instant) -> Option<SocketAddr> {
        let entries = self.entries(now);
        let own = entries.values().filter(|entry| entry.advertised == addr);
        let second = own.max_by_key(|entry| entry.expires)?.second;
        // An address that has led to several nodes belongs to a load balancer.
        let is_shared = entries.values().any(|it| it.second == second && it.advertised != addr);
        (!is_shared).then_some(second)
    }

    /// Connects to the node that advertises `addr`, with `connect` for each attempt. If all fail, the
    /// error is that of the advertised address.
    pub(in crate::server) async fn connect<T, F: Future<Output = io::Result<T>>>(
        &self,
        addr: SocketAddr,
        connect: impl Fn(SocketAddr) -> F,
    ) -> io::Result<T> {
        let mut first = pin!(connect(addr));
        let Some(second) = self.of(addr, Instant::now()) else { return first.await };
        let fallback = async {
            rt::sleep(HEAD_START).await;
            connect(second).await
        };
        let mut fallback = pin!(fallback);
        let advertised_ends = async { (true, first.as_mut().await) };
        match advertised_ends.or(async { (false, fallback.as_mut().await) }).await {
            (_, Ok(connected)) => Ok(connected),
            (true, Err(error)) => fallback.await.map_err(|_| error),
            (false, Err(_)) => first.await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use ringdove_protocol::wire::datagram::FounderInfo;

    use super::*;

    fn addr(ip: &str) -> SocketAddr {
        SocketAddr::new(ip.parse().unwrap(), 7400)
    }

    /// The answer at `at` of a node that advertises `advertised`.
    fn answer(id: u64, advertised: SocketAddr, at: SocketAddr) -> Hello {
        let card = FounderInfo::anonymous(NodeId(id.into()), advertised);
        Hello { answer: true, is_reached: true, ..Hello::anonymous(card, at) }
    }

    #[test]
    fn a_hello_over_the_other_family_shows_a_second_address_for_a_while() {
        let [v4, v6, own] = ["192.0.2.1", "2001:db8::1", "2001:db8::9"].map(addr);
        let now = Instant::now();
        let question = Hello { answer: false, ..answer(1, v4, own) };
        for hello in [answer(1, v4, v6), question] {
            let known = SecondAddresses::default();
            known.note(SocketAddr::new(v6.ip(), 50_000), &hello, now);
            assert_eq!(known.of(v4, now), Some(v6));
            assert_eq!(known.of(v4, now + VALIDITY), None);
        }
    }

    #[test]
    fn a_wrong_address_and_a_load_balancer_give_no_second_address() {
        let [v4, other, loopback, v6] =
            ["192.0.2.1", "192.0.2.2", "127.0.1.1", "2001:db8::1"].map(addr);
        let now = Instant::now();
        for hellos in [
            vec![Hello { is_reached: false, ..answer(1, v4, v6) }],
            vec![answer(1, loopback, v6)],
            vec![answer(1, v4, other)],
            vec![answer(1, v4, v6), answer(2, other, v6)],
        ] {
            let known = SecondAddresses::default();
            hellos.iter().for_each(|hello| known.note(hello.at, hello, now));
            assert_eq!(known.of(hellos[0].card.addr, now), None, "{hellos:?}");
        }
    }

    #[test]
    fn a_member_that_has_moved_must_have_answered_at_its_new_address() {
        let [v4, v6] = ["192.0.2.1", "2001:db8::1"].map(addr);
        let known = SecondAddresses::default();
        let now = Instant::now();
        let moved = Hello { is_reached: false, ..answer(1, v4, v6) };
        let id = moved.card.id;
        known.note_probe(id, addr("192.0.2.9"), 1);
        known.note_probe(id, v4, 2);
        known.note_probe(id, v4, 3);
        for (answerer, seq, expected) in [(NodeId(2), 2, None), (id, 1, None), (id, 2, Some(v6))] {
            known.note_ack(answerer, seq);
            known.note(v6, &moved, now);
            assert_eq!(known.of(v4, now), expected);
        }
    }

    #[test]
    fn a_connection_takes_the_family_that_works() {
        let [v4, v6] = ["192.0.2.1", "2001:db8::1"].map(addr);
        let known = SecondAddresses::default();
        known.note(v6, &answer(1, v4, v6), Instant::now());
        // `None` stands for a network that drops the packets.
        let connect = |at_v4: Option<Result<(), ErrorKind>>, at_v6| {
            let attempt = |to| async move {
                match if to == v4 { at_v4 } else { at_v6 } {
                    Some(outcome) => outcome.map(|()| to).map_err(io::Error::from),
                    None => std::future::pending().await,
                }
            };
            rt::block_on(known.connect(v4, attempt)).map_err(|error| error.kind())
        };
        let refused = Some(Err(ErrorKind::ConnectionRefused));
        assert_eq!(connect(Some(Ok(())), Some(Ok(()))), Ok(v4));
        assert_eq!(connect(None, Some(Ok(()))), Ok(v6));
        assert_eq!(connect(refused, Some(Ok(()))), Ok(v6));
        assert_eq!(
            connect(refused, Some(Err(ErrorKind::TimedOut))),
            Err(ErrorKind::ConnectionRefused)
        );
    }
}
