//! The replica that has the routed operations of each client's connection for each key.
//!
//! A connection may send several operations for a key without waiting. If the key's route changes
//! between two of them, the later must not overtake the earlier. Not here: holding it back
//! (`forward::router`).

use std::collections::hash_map::Entry;

use foldhash::HashMap;
use ringdove_protocol::ring::{MemberNumber, Token};

use crate::shard::event::Origin;

/// A connection and a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::shard) struct ClientKey {
    driver: u16,
    connection: u64,
    token: Token,
}

impl ClientKey {
    pub(in crate::shard) fn of(origin: Origin, token: Token) -> Self {
        // The steps of transactions have no order, and one may wait for another. So each counts as
        // a request for a key of its own.
        let token = if origin.is_step() { Token(origin.request) } else { token };
        ClientKey { driver: origin.driver, connection: origin.connection, token }
    }
}

#[derive(Debug)]
struct Route {
    replica: MemberNumber,
    /// The client's IDs of the operations in flight.
    requests: foldhash::HashSet<u64>,
}

/// The routes of all operations in flight.
#[derive(Debug, Default)]
pub(in crate::shard) struct ClientRoutes(HashMap<ClientKey, Route>);

/// The operations that were in flight at some moment.
#[derive(Debug)]
pub(in crate::shard) struct Snapshot(Vec<(ClientKey, u64)>);

impl ClientRoutes {
    /// The operations that are in flight now.
    pub(in crate::shard) fn snapshot(&self) -> Snapshot {
        let of_key = self.0.iter().map(|(key, route)| route.requests.iter().map(|id| (*key, *id)));
        Snapshot(of_key.flatten().collect())
    }

    /// Whether any operation of a snapshot is still in flight. The others are removed from it.
    pub(in crate::shard) fn has_any_of(&self, Snapshot(earlier): &mut Snapshot) -> bool {
        earlier.retain(|(key, id)| self.0.get(key).is_some_and(|it| it.requests.contains(id)));
        !earlier.is_empty()
    }

    /// The replica to which a connection's operations for a key have gone, if any is in flight.
    pub(in crate::shard) fn replica_of(&self, key: ClientKey) -> Option<MemberNumber> {
        self.0.get(&key).map(|route| route.replica)
    }

    /// Records that an operation goes to this replica.
    pub(in crate::shard) fn begin(&mut self, origin: Origin, token: Token, replica: MemberNumber) {
        let new = || Route { replica, requests: Default::default() };
        let route = self.0.entry(ClientKey::of(origin, token)).or_insert_with(new);
        route.requests.insert(origin.request);
    }

    /// Records that a client's request of any kind has been answered.
    pub(in crate::shard) fn end(&mut self, origin: Origin, token: Token) {
        if !self.0.is_empty()
            && let Entry::Occupied(mut route) = self.0.entry(ClientKey::of(origin, token))
        {
            route.get_mut().requests.remove(&origin.request);
            if route.get().requests.is_empty() {
                route.remove();
            }
        }
    }
}
