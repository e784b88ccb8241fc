//! The envelope around datagrams between members: encryption, authentication and replay protection.
//!
//! | bytes | content |
//! |---|---|
//! | 4 + 1 + 3 | `RDOV`, version 3, the first bytes of the secret's ID |
//! | 12 | random nonce |
//! | … | ciphertext (AES-256-GCM-SIV) |
//! | 16 | tag |
//!
//! The plaintext is the kind (1 byte), the sender's process nonce (8), the sender's counter (8),
//! the receiver's process nonce (8) and the datagram.
//!
//! A *process nonce* is a random number that a process draws when it starts. A datagram is accepted
//! if it names the process nonce of the receiving process, and if its counter is new for the
//! sender's process nonce. So a recorded datagram cannot be replayed, even after a restart, and
//! neither a clock nor a disk is needed. A sender learns the process nonce behind an address in
//! this way:
//!
//! ```text
//! a ── datagram for an unknown nonce ───▶ b     has no effect
//! a ◀─ introduction: "I am R" ─────────── b     echoes the counter of that datagram
//! a ── the same datagram, for R ────────▶ b     is accepted
//! ```
//!
//! If `b` has restarted, the first datagram after that is lost, like any that the network drops.
//!
//! During a secret rotation each datagram is sent once under every secret. The copies have the same
//! counter, so only one is accepted. The sender need not know which secrets the receiver has.
//!
//! Invariant: no payload is returned twice, whatever arrives. The network can still delay a
//! datagram.

use std::collections::HashMap;
use std::net::SocketAddr;

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use super::random;
use super::secret::{ClusterSecret, Purpose, SecretId};
use super::secret_file::Secrets;

const MAGIC: &[u8; 4] = b"RDOV";
const VERSION: u8 = 3;
const HEAD_BYTES: usize = 8;
const PAYLOAD: u8 = 0;
const INTRODUCTION: u8 = 1;
/// The number of counter values, up to the highest one seen, that may still arrive out of order.
const REPLAY_WINDOW_SIZE: u64 = 128;
/// The most peer addresses that are remembered. Forgetting one costs another introduction.
const PEERS_MAX: usize = 4096;

/// Seals and opens the datagrams of one process.
pub struct Envelope {
    keys: Vec<GossipKey>,
    plain: bool,
    process_nonce: u64,
    count: u64,
    /// The replay window of each sender's process nonce. Only a member can add one, by restarting.
    replay_windows: HashMap<u64, ReplayWindow>,
    peers: HashMap<SocketAddr, Peer>,
}

struct GossipKey {
    hint: [u8; 3],
    key: LessSafeKey,
}

/// What is known about the node at an address.
#[derive(Default)]
struct Peer {
    process_nonce: Option<u64>,
    /// The counter of the last datagram that was sent to the node.
    last: u64,
    /// The last datagram, if it named no process nonce. No process can have accepted it in that
    /// form, so it is sent again after the introduction.
    unconfirmed: Option<Vec<u8>>,
}

/// The counter values that have been received from one process nonce.
#[derive(Debug, Default, Clone, Copy)]
struct ReplayWindow {
    highest: u64,
    /// Bit `n` stands for the counter value `highest - n`.
    seen: u128,
}

/// The result of opening a packet.
#[derive(Debug, PartialEq, Eq)]
pub enum Opened {
    /// An accepted datagram.
    Datagram(Vec<u8>),
    /// No datagram. The caller must send these packets to this address.
    Send(SocketAddr, Vec<Vec<u8>>),
    /// No datagram: the packet is invalid, a replay, or needs no answer.
    Nothing,
    /// No datagram, because the sender has another secret or none.
    Foreign,
}

/// The encrypted part of a packet, in the clear.
struct Plaintext<'a> {
    kind: u8,
    process_nonce: u64,
    count: u64,
    to: u64,
    body: &'a [u8],
}

impl ReplayWindow {
    /// Records a counter value, and returns whether it is new.
    fn check_and_record(&mut self, count: u64) -> bool {
        if count > self.highest {
            let ahead = count - self.highest;
            self.seen = if ahead < REPLAY_WINDOW_SIZE { self.seen << ahead } else { 0 };
            self.highest = count;
        }
        let late = self.highest - count;
        // A value below the window may have been seen before, so it is rejected.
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

    fn seal(&self, plaintext: &Plaintext<'_>) -> Vec<u8> {
        let mut nonce = [0; NONCE_LEN];
        random::fill(&mut nonce);
        let mut sealed = Vec::with_capacity(plaintext.body.len() + 64);
        sealed.push(plaintext.kind);
        for number in [plaintext.process_nonce, plaintext.count, plaintext.to] {
            sealed.extend_from_slice(&number.to_be_bytes());
        }
        sealed.extend_from_slice(plaintext.body);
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
            process_nonce: number(1),
            count: number(9),
            to: number(17),
            body,
        })
    }
}

impl Envelope {
    /// The envelope of a process that is starting. It draws a new process nonce.
    pub fn new(secrets: Option<&Secrets>) -> Self {
        let mut process_nonce = [0; 8];
        random::fill(&mut process_nonce);
        let mut envelope = Envelope {
            keys: Vec::new(),
            plain: false,
            process_nonce: u64::from_be_bytes(process_nonce),
            count: 0,
            replay_windows: HashMap::new(),
            peers: HashMap::new(),
        };
        envelope.set_secrets(secrets);
        envelope
    }

    /// Uses these secrets from now on. Without any, datagrams travel unencrypted.
    pub fn set_secrets(&mut self, secrets: Option<&Secrets>) {
        let all = secrets.map_or(&[][..], |secrets| &secrets.all);
        self.keys = all.iter().map(GossipKey::new).collect();
        self.plain = secrets.is_none_or(|secrets| secrets.plain);
    }

    /// The packets that carry a datagram to an address.
    pub fn seal(&mut self, to: SocketAddr, datagram: Vec<u8>) -> Vec<Vec<u8>> {
        if self.keys.is_empty() {
            return vec![datagram];
        }
        if self.peers.len() >= PEERS_MAX && !self.peers.contains_key(&to) {
            self.peers.clear();
        }
        self.count += 1;
        let peer = self.peers.entry(to).or_default();
        peer.last = self.count;
        let process_nonce = peer.process_nonce;
        peer.unconfirmed = process_nonce.is_none().then(|| datagram.clone());
        let mut packets = self.packets(PAYLOAD, process_nonce.unwrap_or(0), &datagram);
        // A node that has never introduced itself may have no secret yet, so it also gets a
        // plaintext copy while those are allowed.
        packets.extend((self.plain && process_nonce.is_none()).then_some(datagram));
        packets
    }

    fn packets(&self, kind: u8, to: u64, body: &[u8]) -> Vec<Vec<u8>> {
        let plaintext =
            Plaintext { kind, process_nonce: self.process_nonce, count: self.count, to, body };
        self.keys.iter().map(|key| key.seal(&plaintext)).collect()
    }

    /// Opens a packet from an address.
    pub fn open(&mut self, from: SocketAddr, packet: &[u8]) -> Opened {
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
        let Some(plaintext) = self.keys[at].open(head, nonce, &mut sealed) else {
            return Opened::Nothing;
        };
        // The sender does not know this process nonce, or the packet is a replay from before a
        // restart. Only payloads are answered, so that two nodes cannot exchange introductions for
        // ever.
        if plaintext.to != self.process_nonce {
            return if plaintext.kind == PAYLOAD {
                self.introduce(at, from, &plaintext)
            } else {
                Opened::Nothing
            };
        }
        if !self
            .replay_windows
            .entry(plaintext.process_nonce)
            .or_default()
            .check_and_record(plaintext.count)
        {
            return Opened::Nothing;
        }
        match plaintext.kind {
            PAYLOAD => Opened::Datagram(plaintext.body.to_vec()),
            _ => self.on_introduction(plaintext.process_nonce, plaintext.body),
        }
    }

    /// Accepts a datagram without an envelope only while plaintext is allowed, and never from a
    /// node that is known to have a secret.
    fn open_plain(&self, from: SocketAddr, packet: &[u8]) -> Opened {
        let has_secret = self.peers.get(&from).is_some_and(|peer| peer.process_nonce.is_some());
        if self.plain && !has_secret {
            Opened::Datagram(packet.to_vec())
        } else if packet.starts_with(MAGIC) {
            self.foreign(from)
        } else {
            Opened::Nothing
        }
    }

    /// Classifies a packet under an unknown secret. From a known peer it is no sign of a wrong
    /// secret, because a node sends each datagram under all of its secrets.
    fn foreign(&self, from: SocketAddr) -> Opened {
        let is_known = self.peers.get(&from).is_some_and(|peer| peer.process_nonce.is_some());
        if is_known { Opened::Nothing } else { Opened::Foreign }
    }

    /// Tells the sender of a datagram this process's process nonce.
    fn introduce(&mut self, key: usize, from: SocketAddr, about: &Plaintext<'_>) -> Opened {
        self.count += 1;
        let body = about.count.to_be_bytes();
        let (process_nonce, count) = (self.process_nonce, self.count);
        let plaintext = Plaintext {
            kind: INTRODUCTION,
            process_nonce,
            count,
            to: about.process_nonce,
            body: &body,
        };
        Opened::Send(from, vec![self.keys[key].seal(&plaintext)])
    }

    /// Handles an introduction, which answers this process's datagram with the counter `count`.
    fn on_introduction(&mut self, process_nonce: u64, count: &[u8]) -> Opened {
        let Ok(count) = count.try_into().map(u64::from_be_bytes) else { return Opened::Nothing };
        // The source address of a packet is not authenticated, but the echoed counter is.
        let Some((&to, peer)) = self.peers.iter_mut().find(|(_, peer)| peer.last == count) else {
            return Opened::Nothing;
        };
        peer.process_nonce = Some(process_nonce);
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
