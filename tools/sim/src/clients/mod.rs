//! The simulated clients, which choose operations and keep causal contexts for writes and floors.
//!
//! Invariant: a session has one operation at a time, and sends a context only with its own key.
//!
//! Not here: how requests and responses travel, and how responses are checked (`requests`).

pub(crate) mod bank;
pub(crate) mod commands;
pub(crate) mod followers;
pub(crate) mod leases;
mod levels;
pub(crate) mod listings;
mod probes;
mod requests;
mod results;
pub(crate) mod snapshots;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ringdove_protocol::causality::{DotSet, open_context};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Epoch, Ring};
use ringdove_protocol::wire::{
    self, Action, Frame, Get, Level, Operation, Options, Put, Renew, Request, Ttl, Write,
};

use crate::history::{Answered, Basis, History, Kind, Op, OpId, Outcome};
use crate::mix::{Pipelines, Workload};
use crate::node::Node;
use crate::random::SimRng;
use crate::value::{self, compose};

/// A causal context, and the writes shown by the response that gave it.
#[derive(Debug, Clone)]
pub(crate) struct SavedContext {
    pub(crate) bytes: Bytes,
    pub(crate) shown: Vec<OpId>,
}

/// One client.
#[derive(Debug, Default)]
pub(crate) struct Session {
    /// The node that the client prefers.
    home: usize,
    /// Whether the client's reads carry a floor, and so may go to any node.
    guarded: bool,
    /// The last few contexts that the client received for each key, oldest first.
    contexts: BTreeMap<usize, Vec<SavedContext>>,
}

/// A request that a client waits for.
#[derive(Debug)]
pub(crate) struct Waiting {
    pub(crate) op: OpId,
    pub(crate) node: usize,
    /// The start number of the node's process, and the node's count of pauses, at the time of
    /// sending.
    pub(crate) start: u64,
    pub(crate) pauses: u64,
    /// Whether the node was a replica of the key when the request came.
    pub(crate) replica: bool,
    /// Whether the request was sent as a batched command, which has no timeout of its own.
    pub(crate) is_batched: bool,
    /// The node's wall clock and its skew when the request arrived.
    pub(crate) wall_ms: u64,
    pub(crate) skew_ms: i64,
    /// The epoch of each node's ring at the time of sending.
    pub(crate) epochs: Vec<Epoch>,
    /// Under which ring the request was answered, once it is.
    pub(crate) answered: Answered,
    pub(crate) answered_under: Epoch,
}

/// A write as it was sent, to be retried under the same operation ID.
#[derive(Debug, Clone)]
struct Sent {
    basis: wire::Basis,
    strict: bool,
    tries: u32,
}

/// All clients of a run.
#[derive(Debug)]
pub(crate) struct Clients {
    pub(crate) rng: SimRng,
    floor_rng: SimRng,
    ttl_rng: SimRng,
    options_rng: SimRng,
    workload: Workload,
    /// The clients.
    pub(crate) sessions: Vec<Session>,
    pub(crate) waiting: BTreeMap<u64, Waiting>,
    sent: BTreeMap<OpId, Sent>,
    floors: BTreeMap<OpId, Bytes>,
    requests: u64,
    issued: usize,
}

/// How many contexts a session remembers for a key.
const CONTEXTS_KEPT: usize = 4;
/// The least and greatest TTL, in milliseconds.
const TTL_MS: (u64, u64) = (100, 10_000);
/// How likely a renewal takes the TTL away.
const PERSISTS: f64 = 0.1;
/// The most attempts at one write.
const TRIES_MAX: u32 = 4;

impl Clients {
    /// The clients of this seed.
    pub(crate) fn new(seed: u64, workload: &Workload) -> Self {
        let mut rng = SimRng::new(seed, "clients");
        let mut floor_rng = SimRng::new(seed, "floors");
        let session = |_| Session {
            home: rng.range(0, 1 << 16) as usize,
            guarded: floor_rng.chance(workload.floors),
            ..Session::default()
        };
        let sessions = (0..workload.sessions).map(session).collect();
        Clients {
            rng,
            floor_rng,
            ttl_rng: SimRng::new(seed, "lifetimes"),
            options_rng: SimRng::new(seed, "options"),
            workload: workload.clone(),
            sessions,
            waiting: BTreeMap::new(),
            sent: BTreeMap::new(),
            floors: BTreeMap::new(),
            requests: 0,
            issued: 0,
        }
    }

    /// Draws the time that a client waits before its next operation.
    pub(crate) fn think(&mut self) -> Duration {
        self.rng.around(self.workload.think)
    }

    /// Whether no client waits for an answer.
    pub(crate) fn idle(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Whether all operations have been issued and have ended.
    pub(crate) fn done(&self) -> bool {
        self.issued_all() && self.idle()
    }

    pub(crate) fn remember(&mut self, session: usize, key: usize, saved: SavedContext) {
        if let Some(session) = self.sessions.get_mut(session) {
            let contexts = session.contexts.entry(key).or_default();
            contexts.push(saved);
            if contexts.len() > CONTEXTS_KEPT {
                contexts.remove(0);
            }
        }
    }

    /// The floor of a session's next read of this key, if the session uses floors.
    fn floor(&self, session: usize, key: usize) -> Option<SavedContext> {
        let session = self.sessions.get(session).filter(|session| session.guarded)?;
        session.contexts.get(&key)?.last().cloned()
    }

    /// The deletes of this key that a node may have coordinated with this context. A stored delete
    /// carries no operation ID, so there may be several candidates. `doing`, the operation of the
    /// current step, takes precedence, and is the only one that may get a second dot.
    pub(crate) fn deleting(
        &self,
        history: &History,
        ring: &Ring,
        node: usize,
        key: &Key,
        context: &DotSet,
        doing: Option<OpId>,
    ) -> Vec<OpId> {
        let fits = |op: &&Op| {
            let workload_key = &history.keys[op.key];
            // An earlier attempt may reach its node after a retry through another one has ended.
            let is_here = doing == Some(op.id)
                || op.node == node && matches!(op.outcome, Outcome::Pending | Outcome::Unknown);
            let same = op.kind == Kind::Delete && workload_key.key == *key;
            let sent = self.sent.get(&op.id).map(|sent| &sent.basis);
            let seen = match sent {
                Some(wire::Basis::Context(saved)) => {
                    open_context(&ring.secret, &ring.dead, key, saved)
                        .is_ok_and(|seen| seen == *context)
                }
                Some(wire::Basis::Blind) => context.is_empty(),
                Some(wire::Basis::Overwrite) => true,
                None => false,
            };
            is_here && same && (op.dots.is_empty() || doing == Some(op.id)) && seen
        };
        let may_be: Vec<OpId> = history.ops.iter().filter(fits).map(|op| op.id).collect();
        doing.filter(|op| may_be.contains(op)).map_or(may_be, |op| vec![op])
    }

    /// Chooses a context for this key: mostly the session's last, sometimes an older one or another
    /// session's.
    fn choose_context(&mut self, session: usize, key: usize) -> Option<SavedContext> {
        let whose = if self.rng.chance(self.workload.borrowed) {
            self.rng.index(self.sessions.len())
        } else {
            session
        };
        let stale = self.rng.chance(self.workload.stale);
        let contexts =
            self.sessions[whose].contexts.get(&key).filter(|contexts| !contexts.is_empty())?;
        let at = if stale { self.rng.index(contexts.len()) } else { contexts.len() - 1 };
        Some(contexts[at].clone())
    }

    /// Whether clients have issued all that they will.
    pub(crate) fn issued_all(&self) -> bool {
        self.issued >= self.workload.ops
    }

    /// Whether clients have issued three quarters of their operations.
    pub(crate) fn issued_most(&self) -> bool {
        self.issued * 4 >= self.workload.ops * 3
    }

    /// Draws a session's next operation. Returns `None` if the chosen node is down, and the session
    /// then prefers another. With `pipelines`, they choose the node.
    pub(crate) fn next(
        &mut self,
        session: usize,
        nodes: &[Node],
        history: &History,
        now: Duration,
        pipelines: Option<Pipelines>,
    ) -> Option<Op> {
        let stays = self.rng.chance(self.workload.sticky);
        let home = &mut self.sessions[session].home;
        let node = if stays { *home % nodes.len() } else { self.rng.index(nodes.len()) };
        let node = pipelines.map_or(node, |it| it.node(now, nodes.len()));
        if nodes[node].process.is_none() {
            *home += 1;
            return None;
        }
        self.issued += 1;
        let key = self.rng.index(history.keys.len());
        let level = self.rng.pick(&self.workload.levels);
        let kind = self.rng.weighted(&self.workload.kinds);
        let saved = self.choose_context(session, key);
        let options = Options::NONE
            .with_local(self.options_rng.chance(self.workload.local))
            .with_available(self.options_rng.chance(self.workload.available));
        let op = Op { options, ..Op::read(history.next_id(), session, key, node, level, now) };
        if self.workload.renewals > 0.0 && self.ttl_rng.chance(self.workload.renewals) {
            let persists = self.ttl_rng.chance(PERSISTS);
            let deadline = nodes[node].now(now).wall_ms + self.ttl_rng.range(TTL_MS.0, TTL_MS.1);
            let strict = self.ttl_rng.chance(self.workload.strict);
            return Some(Op { kind: Kind::Renew((!persists).then_some(deadline)), strict, ..op });
        }
        let op = Op { by_policy: self.options_rng.chance(self.workload.by_policy), ..op };
        let (basis, sent, seen) = match (kind, saved) {
            (1 | 4, Some(saved)) => {
                (Basis::Context, wire::Basis::Context(saved.bytes), saved.shown)
            }
            (2, _) => (Basis::Blind, wire::Basis::Blind, Vec::new()),
            (3 | 5, _) => (Basis::Overwrite, wire::Basis::Overwrite, Vec::new()),
            // A write that needs a context becomes a read while the session has none.
            (_, _) => return Some(self.with_floor(op, nodes)),
        };
        let kind = if kind > 3 {
            Kind::Delete
        } else {
            let len = self.rng.range(0, self.workload.value_len as u64) as usize;
            let key = history.keys[key].name.clone();
            Kind::Put(compose(&value::Origin { key, session, seq: op.id.0 }, len))
        };
        let expires = !matches!(kind, Kind::Delete) && self.ttl_rng.chance(self.workload.ttls);
        let ttl_ms = expires.then(|| self.ttl_rng.range(TTL_MS.0, TTL_MS.1));
        let strict = self.rng.chance(self.workload.strict);
        self.sent.insert(op.id, Sent { basis: sent, strict, tries: 0 });
        Some(Op { kind, basis, seen, strict, ttl_ms, ..op })
    }

    /// If the session uses floors, turns `read` into a read at level `one` and at any running node,
    /// with the session's last context as its floor.
    fn with_floor(&mut self, read: Op, nodes: &[Node]) -> Op {
        let Some(floor) = self.floor(read.session, read.key) else { return read };
        let any = self.floor_rng.index(nodes.len());
        let node = if nodes[any].process.is_some() { any } else { read.node };
        self.floors.insert(read.id, floor.bytes);
        let (level, seen) = (Level::One, floor.shown);
        Op { node, level, by_policy: false, basis: Basis::Context, seen, ..read }
    }

    /// Builds the request for an attempt at an operation, and returns it with its timeout.
    pub(crate) fn request(
        &mut self,
        history: &History,
        id: OpId,
        nodes: &[Node],
        healed: bool,
    ) -> (Frame<Request>, Duration) {
        self.requests += 1;
        let (request, op) = (self.requests, history.op(id));
        let (low, high) = self.workload.timeout_ms;
        let timeout = if healed { 10_000 } else { self.rng.range(low, high) };
        let workload_key = &history.keys[op.key];
        let (level, options) = match op.by_policy {
            true => (Level::default(), Options::NONE.with_by_policy(true)),
            false => (op.level, op.options),
        };
        let message = match (&op.kind, self.sent.get_mut(&id)) {
            (Kind::Put(_) | Kind::Delete, Some(sent)) => {
                sent.tries += 1;
                let value =
                    if let Kind::Put(bytes) = &op.kind { Some(bytes.clone()) } else { None };
                let put = Put {
                    key: workload_key.key.clone(),
                    value,
                    basis: sent.basis.clone(),
                    level,
                    strict: sent.strict && !op.by_policy,
                    operation: History::operation(id),
                    again: sent.tries > 1,
                    writer: format!("session {}", op.session),
                    timeout_ms: timeout as u32,
                    forwarded: false,
                };
                Request::Put(Write::from(put).with_ttl(op.ttl_ms.map(Ttl::of_ms)))
            }
            (Kind::Renew(deadline), _) => {
                let action = Action::Renew(Renew::new(*deadline, op.level));
                let operation = Operation::new(workload_key.key.clone(), action)
                    .with_level(op.level, op.strict);
                Request::Operation(operation.with_timeout_ms(timeout as u32))
            }
            _ => Request::from(Get {
                key: workload_key.key.clone(),
                floor: self.floors.get(&id).cloned().unwrap_or_default(),
                level,
                timeout_ms: timeout as u32,
                forwarded: false,
            }),
        };
        // Every other write stands for that of a Redis client. Without routing a node ignores that.
        let is_routed = matches!(message, Request::Put(_)) && self.requests.is_multiple_of(2);
        let message = message.with_options(options.with_routed(is_routed));
        let waiting = Waiting {
            is_batched: false,
            op: id,
            node: op.node,
            start: nodes[op.node].starts,
            pauses: nodes[op.node].pauses,
            replica: true,
            wall_ms: 0,
            skew_ms: 0,
            epochs: nodes.iter().map(|node| node.ring.epoch).collect(),
            answered: Answered::default(),
            answered_under: Epoch(1),
        };
        self.waiting.insert(request, waiting);
        let (slot, token) = (workload_key.slot, workload_key.token);
        let frame = Frame { slot, epoch: Epoch(1), request, token, message };
        (frame, Duration::from_millis(timeout))
    }

    /// Decides whether a client retries a write whose outcome is unknown.
    pub(crate) fn tries_again(&mut self, id: OpId) -> bool {
        let tries = self.sent.get(&id).map_or(TRIES_MAX, |sent| sent.tries);
        tries < TRIES_MAX && self.rng.chance(self.workload.retry)
    }
}
