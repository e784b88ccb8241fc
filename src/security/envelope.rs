//! The envelope around datagrams between members: encrypted, authenticated, and taken once.
//!
//! | bytes | |
//! |---|---|
//! | 4 + 1 + 3 | `RDOV`, version 3, the beginning of the secret's ID |
//! | 12 | random nonce |
//! | … | sealed with AES-256-GCM-SIV: kind (1), the sender's life (8), its count (8), the receiver's life (8), the datagram |
//! | 16 | tag |
//!
//! A *life* is a random number of a process. A datagram counts if it names the life of the process that gets it, and if its
//! count is new for the life that sent it. So one that was recorded counts neither a second time nor after a restart, without
//! clocks or disks. A sender learns the life behind an address in this way:
//!
//! ```text
//! a ── datagram for an unknown life ──▶ b     it has no effect
//! a ◀─ introduction: "I am L" ───────── b     repeats the count of that datagram
//! a ── the same datagram, for L ──────▶ b     it counts
//! ```
//!
//! If `b` has restarted, the first datagram after that is lost, like any that the network drops.
//!
//! While there are two secrets, each datagram is sent under both; the copies have one count, so one of them is taken. That
//! needs no knowledge of which secrets the other node has.
//!
//! Invariant: no payload is returned twice, whatever arrives. One limit remains: the network can delay a datagram.

use std::collections::HashMap;
use std::net::SocketAddr;

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::rand;

use super::secret::{ClusterSecret, Purpose, SecretId};
use super::secret_file::Secrets;

const MAGIC: &[u8; 4] = b"RDOV";
const VERSION: u8 = 3;
const HEAD_BYTES: usize = 8;
const PAYLOAD: u8 = 0;
const INTRODUCTION: u8 = 1;
/// Counts that may arrive this much late.
const REPLAY_WINDOW_SIZE: u64 = 128;
/// Addresses that are remembered. One that is forgotten costs an introduction.
const PEERS_MAX: usize = 4096;

/// Seals and opens the datagrams of one process.
pub(crate) struct Envelope {
    keys: Vec<GossipKey>,
    plain: bool,
    run_id: u64,
    count: u64,
    /// The counts of each life that was heard. Only members add one, by a restart.
    replay_windows: HashMap<u64, ReplayWindow>,
    peers: HashMap<SocketAddr, Peer>,
}

struct GossipKey {
    hint: [u8; 3],
    key: LessSafeKey,
}

/// The node behind an address.
#[derive(Default)]
struct Peer {
    run_id: Option<u64>,
    /// The count of the last datagram for it.
    last: u64,
    /// That datagram, if it named no life: so no process has taken it, and it will be sent again.
    unconfirmed: Option<Vec<u8>>,
}

/// The counts that came from one life.
#[derive(Debug, Default, Clone, Copy)]
struct ReplayWindow {
    highest: u64,
    /// Bit `n` stands for the count `highest - n`.
    seen: u128,
}

/// What came out of an envelope.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Opened {
    /// A datagram.
    Datagram(Vec<u8>),
    /// Nothing, but these will be sent.
    Send(SocketAddr, Vec<Vec<u8>>),
    /// Nothing.
    Nothing,
    /// Nothing, because its sender has another secret, or none.
    Foreign,
}

/// The sealed part of a datagram.
struct Plaintext<'a> {
    kind: u8,
    run_id: u64,
    count: u64,
    to: u64,
    body: &'a [u8],
}

impl ReplayWindow {
    /// Notes a count, and returns whether it is new.
    fn check_and_record(&mut self, count: u64) -> bool {
        if count > self.highest {
            let ahead = count - self.highest;
            self.seen = if ahead < REPLAY_WINDOW_SIZE { self.seen << ahead } else { 0 };
            self.highest = count;
        }
        let late = self.highest - count;
        let bit = if late < REPLAY_WINDOW_SIZE { 1 << late } else { 0 };
        let is_new = bit != 0 && self.seen & bit == 0;
        self.seen |= bit;
        is_new
    }
}

impl GossipKey {
    fn new(secret: &ClusterSecret) -> Self {
        let id = SecretId::of(secret);
        let key = UnboundKey::new(&AES_256_GCM_SIV, &*secret.key(Purpose::Gossip));
        let key = LessSafeKey::new(key.expect("the key has 32 bytes"));
        GossipKey { hint: id.0[..3].try_into().expect("8 bytes"), key }
    }

    fn seal(&self, letter: &Plaintext<'_>) -> Vec<u8> {
        let mut nonce = [0; NONCE_LEN];
        rand::fill(&mut nonce).expect("the system gives random bytes");
        let mut sealed = Vec::with_capacity(letter.body.len() + 64);
        sealed.push(letter.kind);
        for number in [letter.run_id, letter.count, letter.to] {
            sealed.extend_from_slice(&number.to_be_bytes());
        }
        sealed.extend_from_slice(letter.body);
        let [a, b, c] = self.hint;
        let head = [MAGIC.as_slice(), &[VERSION, a, b, c]].concat();
        let nonced = Nonce::assume_unique_for_key(nonce);
        let done = self.key.seal_in_place_append_tag(nonced, Aad::from(&head), &mut sealed);
        done.expect("a datagram is short enough");
        [&head, nonce.as_slice(), &sealed].concat()
    }

    fn open<'a>(&self, head: &[u8], nonce: Nonce, sealed: &'a mut [u8]) -> Option<Plaintext<'a>> {
        let open = self.key.open_in_place(nonce, Aad::from(head), sealed).ok()?;
        let (numbers, body) = open.split_at_checked(25)?;
        let number =
            |at: usize| u64::from_be_bytes(numbers[at..at + 8].try_into().expect("8 bytes"));
        Some(Plaintext {
            kind: numbers[0],
            run_id: number(1),
            count: number(9),
            to: number(17),
            body,
        })
    }
}

impl Envelope {
    /// For a process that begins now.
    pub(crate) fn new(secrets: Option<&Secrets>) -> Self {
        let mut run_id = [0; 8];
        rand::fill(&mut run_id).expect("the system gives random bytes");
        let mut envelope = Envelope {
            keys: Vec::new(),
            plain: false,
            run_id: u64::from_be_bytes(run_id),
            count: 0,
            replay_windows: HashMap::new(),
            peers: HashMap::new(),
        };
        envelope.set_secrets(secrets);
        envelope
    }

    /// Uses other secrets from now on. Without any, datagrams travel as they are.
    pub(crate) fn set_secrets(&mut self, secrets: Option<&Secrets>) {
        let all = secrets.map_or(&[][..], |secrets| &secrets.all);
        self.keys = all.iter().map(GossipKey::new).collect();
        self.plain = secrets.is_none_or(|secrets| secrets.plain);
    }

    /// The packets that carry a datagram to an address.
    pub(crate) fn seal(&mut self, to: SocketAddr, datagram: Vec<u8>) -> Vec<Vec<u8>> {
        if self.keys.is_empty() {
            return vec![datagram];
        }
        if self.peers.len() >= PEERS_MAX && !self.peers.contains_key(&to) {
            self.peers.clear();
        }
        self.count += 1;
        let peer = self.peers.entry(to).or_default();
        peer.last = self.count;
        let run_id = peer.run_id;
        peer.unconfirmed = run_id.is_none().then(|| datagram.clone());
        let mut packets = self.packets(PAYLOAD, run_id.unwrap_or(0), &datagram);
        packets.extend((self.plain && run_id.is_none()).then_some(datagram));
        packets
    }

    fn packets(&self, kind: u8, to: u64, body: &[u8]) -> Vec<Vec<u8>> {
        let letter = Plaintext { kind, run_id: self.run_id, count: self.count, to, body };
        self.keys.iter().map(|key| key.seal(&letter)).collect()
    }

    /// Opens a packet from an address.
    pub(crate) fn open(&mut self, from: SocketAddr, packet: &[u8]) -> Opened {
        let Some((head, rest)) = packet.split_at_checked(HEAD_BYTES) else {
            return Opened::Nothing;
        };
        if head[..4] != *MAGIC || head[4] != VERSION {
            return self.open_plain(from, packet);
        }
        let Some((nonce, sealed)) = rest.split_at_checked(NONCE_LEN) else {
            return Opened::Nothing;
        };
        let mut sealed = sealed.to_vec();
        let Some(at) = self.keys.iter().position(|key| key.hint == head[5..]) else {
            return self.foreign(from);
        };
        let nonce = Nonce::try_assume_unique_for_key(nonce).expect("just cut");
        let Some(letter) = self.keys[at].open(head, nonce, &mut sealed) else {
            return Opened::Nothing;
        };
        if letter.to != self.run_id {
            return if letter.kind == PAYLOAD {
                self.introduce(at, from, &letter)
            } else {
                Opened::Nothing
            };
        }
        if !self.replay_windows.entry(letter.run_id).or_default().check_and_record(letter.count) {
            return Opened::Nothing;
        }
        match letter.kind {
            PAYLOAD => Opened::Datagram(letter.body.to_vec()),
            _ => self.on_introduction(letter.run_id, letter.body),
        }
    }

    /// A datagram without an envelope counts only while that is allowed, and never from a node that can do better.
    fn open_plain(&self, from: SocketAddr, packet: &[u8]) -> Opened {
        let knows_better = self.peers.get(&from).is_some_and(|peer| peer.run_id.is_some());
        if self.plain && !knows_better {
            Opened::Datagram(packet.to_vec())
        } else if packet.starts_with(MAGIC) {
            self.foreign(from)
        } else {
            Opened::Nothing
        }
    }

    /// A packet under no secret that is known here. A node that has a known one, too, sends each datagram under all of its own.
    fn foreign(&self, from: SocketAddr) -> Opened {
        let is_known = self.peers.get(&from).is_some_and(|peer| peer.run_id.is_some());
        if is_known { Opened::Nothing } else { Opened::Foreign }
    }

    /// Tells the sender of a datagram which life this is.
    fn introduce(&mut self, key: usize, from: SocketAddr, about: &Plaintext<'_>) -> Opened {
        self.count += 1;
        let body = about.count.to_be_bytes();
        let (run_id, count) = (self.run_id, self.count);
        let letter = Plaintext { kind: INTRODUCTION, run_id, count, to: about.run_id, body: &body };
        Opened::Send(from, vec![self.keys[key].seal(&letter)])
    }

    /// Another node answered the datagram with this count by an introduction.
    fn on_introduction(&mut self, run_id: u64, count: &[u8]) -> Opened {
        let Ok(count) = count.try_into().map(u64::from_be_bytes) else { return Opened::Nothing };
        let Some((&to, peer)) = self.peers.iter_mut().find(|(_, peer)| peer.last == count) else {
            return Opened::Nothing;
        };
        peer.run_id = Some(run_id);
        match peer.unconfirmed.take() {
            Some(datagram) => Opened::Send(to, self.seal(to, datagram)),
            None => Opened::Nothing,
        }
    }
}

impl std::fmt::Debug for Envelope {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Envelope").field("keys", &self.keys.len()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
