//! The seed list and the addresses behind it.
//!
//! Invariants: an address stays until a later look-up finds others, so an outage of the name server
//! changes nothing. A name has at most one look-up in flight. The caller resolves the names
//! ([`Effect::Resolve`]).

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use crate::event::{Effect, Now};
use crate::state::proposal::seeds_hash;

/// The least time between two look-ups of a name.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);
/// The most addresses of one name that are tried.
const MAX_ADDRESSES: usize = 256;

/// What is known of one seed's addresses.
#[derive(Debug, Clone, Default)]
pub(crate) struct Lookup {
    /// The addresses at which the seed may listen.
    pub addrs: Vec<SocketAddr>,
    /// Whether the last look-up found nothing.
    pub failed: bool,
    is_in_flight: bool,
}

impl Lookup {
    /// Whether a seed is a name, and not an IP address.
    pub(crate) fn is_name(seed: &str) -> bool {
        seed.parse::<SocketAddr>().is_err()
    }

    /// Whether there are probably several nodes behind this name. It is then unknown which of them
    /// the list means, and the first to answer must not be taken for all. One address of each IP
    /// family may still be one node.
    pub(crate) fn ambiguous(&self) -> bool {
        let far = |addr: &&SocketAddr| !addr.ip().is_loopback();
        let v4 = self.addrs.iter().filter(far).filter(|addr| addr.is_ipv4()).count();
        let v6 = self.addrs.iter().filter(far).filter(|addr| addr.is_ipv6()).count();
        v4 > 1 || v6 > 1
    }
}

/// The seed list in its canonical order and spelling, with the addresses of each seed.
#[derive(Debug)]
pub(crate) struct Seeds {
    lookups: BTreeMap<String, Lookup>,
    /// The hash of the list.
    pub hash: u64,
    next: Now,
}

impl Seeds {
    pub(crate) fn new(list: &[String]) -> Self {
        let lookup = |seed: &String| {
            let addrs = seed.parse().map(|addr| vec![addr]).unwrap_or_default();
            (seed.clone(), Lookup { addrs, ..Lookup::default() })
        };
        let lookups = list.iter().map(lookup).collect();
        Seeds { lookups, hash: seeds_hash(list), next: Duration::ZERO }
    }

    /// The seeds and what is known of each.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &Lookup)> {
        self.lookups.iter()
    }

    /// Every address behind the list.
    pub(crate) fn addrs(&self) -> BTreeSet<SocketAddr> {
        self.lookups.values().flat_map(|lookup| lookup.addrs.iter().copied()).collect()
    }

    /// The position in the list of the first seed that has this address.
    pub(crate) fn position(&self, addr: SocketAddr) -> Option<u16> {
        let has_it = |lookup: &Lookup| lookup.addrs.binary_search(&addr).is_ok();
        self.lookups.values().position(has_it).map(|position| position as u16)
    }

    /// Whether the name server has yet to say anything about some name.
    pub(crate) fn is_first_lookup_pending(&self) -> bool {
        self.lookups.values().any(|lookup| lookup.addrs.is_empty() && !lookup.failed)
    }

    /// Asks for the addresses of every name, unless that was done a moment ago.
    pub(crate) fn look_up(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if now < self.next {
            return;
        }
        self.next = now + LOOKUP_INTERVAL;
        for (seed, lookup) in self.lookups.iter_mut().filter(|(seed, _)| Lookup::is_name(seed)) {
            if !std::mem::replace(&mut lookup.is_in_flight, true) {
                effects.push(Effect::Resolve(seed.clone()));
            }
        }
    }

    /// Records the result of a look-up. Returns whether the seed has other addresses than before.
    pub(crate) fn resolved(
        &mut self,
        seed: &str,
        mut addrs: Vec<SocketAddr>,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let Some(lookup) = self.lookups.get_mut(seed) else { return false };
        lookup.is_in_flight = false;
        if addrs.is_empty() {
            if !std::mem::replace(&mut lookup.failed, true) {
                let sentence = format!("seed {seed} cannot be resolved; the node keeps trying");
                effects.push(Effect::Log(log::Level::Warn, sentence));
            }
            return false;
        }
        addrs.sort_unstable();
        addrs.dedup();
        addrs.truncate(MAX_ADDRESSES);
        lookup.failed = false;
        std::mem::replace(&mut lookup.addrs, addrs) != lookup.addrs
    }
}
