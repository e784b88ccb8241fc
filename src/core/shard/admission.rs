//! Requests of clients: refused at once, or given to the part that coordinates them.
//!
//! Invariant: a refused request has no effect. Not here: reasons that depend on the key's replicas (`put`, `get`).

use std::sync::LazyLock;
use std::time::Duration;

use super::Shard;
use super::core::reply::{Head, ReplyTo, WRONG_SHARD};
use super::event::{Now, Origin};
use super::get::Purpose;
use super::metrics::Metrics;
use crate::ring::Token;
use crate::storage::Disk;
use crate::wire::{
    self, Failure, FailureCode, Get, Header, KeyFilter, Kind, Put, Question, Renew, check_writer,
};

/// The error for a request that would have to wait for too long.
const BUSY: &str = "this node is overloaded; nothing was done; try later, or another node";
/// The error when a forwarded request reaches no replica.
const NOT_A_REPLICA: &str = "this node has no replica of the key any more, because data is \
                                   rebalancing; nothing was done; try again";
/// The error for a renewal before the ring is switched.
const NOT_SWITCHED: &str = "the cluster cannot renew a TTL yet; nothing was written; `ringdove status` shows who holds the upgrade back";

impl<D: Disk> Shard<D> {
    /// Whether there is room for a request about a key, and it came to the right shard.
    pub(super) fn admit(&mut self, token: Token, bytes: usize) -> Result<(), Failure> {
        if !self.core.is_in_shard(token.slot()) {
            return Err(Failure::new(FailureCode::Refused, WRONG_SHARD));
        }
        self.admit_work(bytes)
    }

    /// Whether there is a ring, and room for a request that holds this many bytes.
    pub(super) fn admit_work(&mut self, bytes: usize) -> Result<(), Failure> {
        let not_ready = match &self.core.view {
            None => Some(
                "this node has no ring yet; nothing was done; try another node, or see `ringdove status`",
            ),
            Some(view) if !view.is_member() => {
                Some("this node has left the cluster; nothing was done; ask another node")
            }
            Some(_) => None,
        };
        if let Some(message) = not_ready {
            return Err(Failure::new(FailureCode::NotReady, message));
        }
        let (requests, held) = self.in_flight();
        let unsynced = self.core.unsynced.len();
        if requests >= self.core.config.requests_max
            || held + bytes as u64 > self.core.config.request_bytes_max
            || unsynced >= self.core.config.unsynced_max
        {
            let message = format!(
                "this node is overloaded: {requests} requests with {held} bytes are in progress, and \
                 {unsynced} acknowledgements wait for its disk; nothing was done; try again later, or try \
                 another node"
            );
            return Err(self.overloaded(message));
        }
        if !self.is_below_request_limit(requests) {
            return Err(self.overloaded(BUSY));
        }
        Ok(())
    }

    /// Whether one more request can be answered soon, when so many are under way.
    fn is_below_request_limit(&mut self, requests: usize) -> bool {
        let Metrics { puts, gets, forwards, .. } = self.core.metrics;
        self.core.load_shedder.admits(self.core.now.elapsed, puts + gets + forwards, requests)
    }

    /// Whether the next request would be refused, because it would have to wait for long.
    pub fn is_full(&mut self, now: Now) -> bool {
        self.is_overloaded() && {
            self.core.now = now;
            !self.is_below_request_limit(self.in_flight().0)
        }
    }

    fn overloaded(&mut self, message: impl Into<String>) -> Failure {
        self.core.metrics.overloads += 1;
        Failure::new(FailureCode::Overloaded, message)
    }

    /// Whether requests are refused that would have to wait for long. Then those of a client that has many under way are
    /// refused, too, instead of left in its socket.
    pub fn is_overloaded(&self) -> bool {
        self.core.load_shedder.is_shedding()
    }

    /// Appends the frame that refuses a client's request because of that. A node without time must spend little on it.
    pub fn shed_request(&mut self, asked: &Header, out: &mut Vec<u8>) {
        static BODY: LazyLock<Vec<u8>> = LazyLock::new(|| {
            let mut body = Vec::new();
            Failure::new(FailureCode::Overloaded, BUSY).put(&mut body);
            body
        });
        self.core.metrics.overloads += 1;
        self.core.metrics.failures += 1;
        self.core.load_shedder.record_rejection();
        let (request, token, epoch) = (asked.request, asked.token, self.core.epoch());
        let header =
            Header { slot: token.slot(), epoch, request, token, ..Header::new(Kind::Failure) };
        wire::seal(header, out, |out| out.extend_from_slice(&BODY))
            .expect("a few words fit into a frame");
    }

    /// The driver has worked for so long since it last waited for anything. `left` says whether it left requests in its
    /// sockets because their clients have as many under way as they may.
    pub fn worked(&mut self, time: Duration, left: bool) {
        self.core.load_shedder.record_round(time, left);
    }

    /// A client's write, from the client or forwarded by a member.
    pub(super) fn on_put(&mut self, reply_to: ReplyTo, put: Put) {
        let token = Token::of(&put.key);
        let value = put.value.as_ref().map_or(0, bytes::Bytes::len);
        if let Err(failure) = self.admit(token, put.key.as_bytes().len() + value) {
            return self.core.refuse(reply_to, token, failure.code, failure.message);
        }
        if let Err(why) = check_writer(&put) {
            let message = format!("{why}; nothing was written");
            return self.core.refuse(reply_to, token, FailureCode::Refused, message);
        }
        let renew = Renew::of(&put);
        // A node that forwards a renewal has checked this, and may have heard of the switch before this one.
        if renew.is_some() && !put.forwarded && !self.has_renewals() {
            return self.core.refuse(reply_to, token, FailureCode::Refused, NOT_SWITCHED);
        }
        let replica = self.core.view.as_ref().is_some_and(|view| view.is_replica(token.slot()));
        match (replica, put.forwarded) {
            (true, _) => match renew {
                Some(renew) => self.begin_renewal(reply_to, put, renew),
                None => self.puts.coordinate(&mut self.core, &mut self.hints, reply_to, put),
            },
            (false, false) => self.forwards.put(&mut self.core, reply_to, put),
            (false, true) => {
                self.core.refuse(reply_to, token, FailureCode::NotReady, NOT_A_REPLICA)
            }
        }
    }

    /// A client's read, from the client or forwarded by a member.
    pub(super) fn on_get(&mut self, reply_to: ReplyTo, get: Get) {
        let token = Token::of(&get.key);
        if let Err(failure) = self.admit(token, get.key.as_bytes().len()) {
            return self.core.refuse(reply_to, token, failure.code, failure.message);
        }
        let floor = match self.core.floor_of(&get) {
            Ok(floor) => floor,
            Err(failure) => {
                return self.core.refuse(reply_to, token, failure.code, failure.message);
            }
        };
        let replica = self.core.view.as_ref().is_some_and(|view| view.is_replica(token.slot()));
        match (replica, get.forwarded) {
            (true, _) => {
                self.gets.coordinate(&mut self.core, reply_to, token, get, floor, Purpose::Show);
            }
            (false, false) => self.forwards.get(&mut self.core, reply_to, get),
            (false, true) => {
                self.core.refuse(reply_to, token, FailureCode::NotReady, NOT_A_REPLICA);
            }
        }
    }

    /// A client asks a question that several members must answer.
    pub(super) fn on_question(&mut self, origin: Origin, head: Head, question: Question) {
        if let Err(failure) = self.admit_work(0) {
            let reply_to = ReplyTo::Client(origin);
            return self.core.refuse(reply_to, head.token, failure.code, failure.message);
        }
        let (core, gathers) = (&mut self.core, &mut self.gathers);
        if let Question::Keys { bucket, prefix, after, limit } = question {
            let wanted = KeyFilter { bucket, prefix };
            return self.lists.on_question(core, &self.hints, origin, wanted, (&after, limit));
        }
        gathers.on_question(core, &self.hints, &self.anti_entropy, origin, head, question);
    }
}
