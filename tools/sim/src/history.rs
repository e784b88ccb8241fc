//! The history of the clients' operations and their results: the only input of most checkers.
//!
//! Invariant: operations are numbered in the order of their invocation. A client treats causal
//! contexts as opaque and only remembers which response gave each, so the checkers would work
//! against any store.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use ringdove_protocol::causality::Dot;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Epoch, Slot, Token};
use ringdove_protocol::wire::{Level, Options, Source};

use crate::promises::{Group, Handover, promised_to};

/// The ID of an operation, which is its index in the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct OpId(pub(crate) u32);

impl fmt::Display for OpId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "op{}", self.0)
    }
}

/// A key of the run, with its position on the ring.
#[derive(Debug, Clone)]
pub(crate) struct WorkloadKey {
    /// The key.
    pub(crate) key: Key,
    /// The key as text, as it appears inside its values.
    pub(crate) name: String,
    /// The key's token on the ring.
    pub(crate) token: Token,
    /// The key's slot.
    pub(crate) slot: Slot,
}

/// The kind of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Kind {
    /// To write these bytes.
    Put(Bytes),
    /// To delete.
    Delete,
    /// To read.
    Get,
    /// To give the key's values this deadline, in milliseconds since 1970, or none.
    Renew(Option<u64>),
}

/// A value as a read showed it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Shown {
    pub(crate) dot: Dot,
    /// When the value was written, by its coordinator's clock.
    pub(crate) stamp: u64,
    /// The deadline that the value was written with.
    pub(crate) own: Option<u64>,
    /// The deadline that the read reported.
    pub(crate) deadline: Option<u64>,
}

/// What a write said it replaces, or a read must have seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Basis {
    /// Nothing.
    Blind,
    /// Everything that its coordinator sees. Not for reads.
    Overwrite,
    /// What a causal context covers. For a read, the context is its floor.
    Context,
}

/// How an operation ended, as its client knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The operation has not ended.
    Pending,
    /// The store acknowledged the operation.
    Ok,
    /// The store promised that the operation never has an effect.
    Failed,
    /// The operation may or may not have had an effect.
    Unknown,
}

/// The circumstances of an answer in a run with sites.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Answered {
    /// The epoch of the last step that the coordinator knew of the key's replica set.
    pub(crate) since: u32,
    /// The coordinator's zone, if every ring has counted copies by zone from the one that the
    /// coordinator had when the request was sent.
    pub(crate) zone: Option<&'static str>,
    /// Whether a replica was settling or being covered for in that step.
    pub(crate) in_step: bool,
    /// Whether the replica set had taken another step meanwhile.
    pub(crate) is_stale: bool,
}

/// One operation of one client.
#[derive(Debug, Clone)]
pub(crate) struct Op {
    /// The operation's ID.
    pub(crate) id: OpId,
    /// The session that issued the operation.
    pub(crate) session: usize,
    /// The key's index in [`History::keys`].
    pub(crate) key: usize,
    /// The kind of operation.
    pub(crate) kind: Kind,
    /// What a write replaces, or a read must have seen.
    pub(crate) basis: Basis,
    /// The writes shown by the response whose context was sent. For an overwrite, the writes that
    /// its coordinator had in its own replica just before.
    pub(crate) seen: Vec<OpId>,
    /// The level asked for.
    pub(crate) level: Level,
    /// Whether the operation is local or available.
    pub(crate) options: Options,
    /// For a local operation that was answered, the zone of its node and how many replicas of the
    /// key that zone has. `None` if replica sets change in the run.
    pub(crate) zone: Option<(&'static str, usize)>,
    /// Whether the bucket's policy chose the level and the options.
    pub(crate) by_policy: bool,
    /// In a run with sites, under which ring the operation was answered.
    pub(crate) answered: Answered,
    /// The node asked.
    pub(crate) node: usize,
    /// When the operation was invoked.
    pub(crate) invoked: Duration,
    /// When the operation returned. `None` while it is pending, or if its outcome is unknown.
    pub(crate) returned: Option<Duration>,
    /// How the operation ended.
    pub(crate) outcome: Outcome,
    /// The writes whose values a read showed.
    pub(crate) shown: Vec<OpId>,
    /// The deadlines of the values that a read showed.
    pub(crate) deadlines: Vec<Shown>,
    /// How many replicas stored a write or answered a read, according to the response.
    pub(crate) replicas: u8,
    /// How many replicas the level required.
    pub(crate) needed: u8,
    /// Where a read's answer comes from.
    pub(crate) source: Source,
    /// Every dot that the observer saw minted for the operation.
    pub(crate) dots: Vec<Dot>,
    /// Whether a write counts replicas only, no fallbacks.
    pub(crate) strict: bool,
    /// The number of attempts.
    pub(crate) tries: u32,
    /// The dots of a write whose first attempt had succeeded on a quorum, when the reply was dropped.
    pub(crate) dots_when_done: Vec<Dot>,
    /// The dot in the last reply to a write.
    pub(crate) reply_dot: Option<Dot>,
    /// Whether a dot was minted for this delete, or for one that the observer cannot tell from it.
    pub(crate) may_be_minted: bool,
    /// What each attempt at an overwrite had seen, by its dot.
    pub(crate) attempts: Vec<(Dot, Vec<OpId>)>,
    /// Whether a restore destroyed the write's last durable copy.
    pub(crate) excused: bool,
    /// The TTL of the written value, in milliseconds.
    pub(crate) ttl_ms: Option<u64>,
    /// When a majority of replicas may first find the value expired. Set at the end of the run.
    pub(crate) expires_from: Option<Duration>,
    /// When a replica that missed renewals may first hide the value. Set at the end of the run.
    pub(crate) hidden_from: Option<Duration>,
    /// Whether a renewal may have removed the value's TTL. Set at the end of the run.
    pub(crate) may_persist: bool,
}

impl Op {
    /// Whether nodes may still work on this write. An earlier attempt may arrive after a later one
    /// was answered.
    pub(crate) fn may_go_on(&self) -> bool {
        matches!(self.outcome, Outcome::Pending | Outcome::Unknown) || self.tries > 1
    }

    /// A new read without a floor. Other operations are built from it by overriding fields.
    pub(crate) fn read(
        id: OpId,
        session: usize,
        key: usize,
        node: usize,
        level: Level,
        invoked: Duration,
    ) -> Self {
        Op {
            id,
            session,
            key,
            kind: Kind::Get,
            basis: Basis::Blind,
            seen: Vec::new(),
            level,
            options: Options::NONE,
            zone: None,
            by_policy: false,
            answered: Answered::default(),
            node,
            invoked,
            returned: None,
            outcome: Outcome::Pending,
            shown: Vec::new(),
            deadlines: Vec::new(),
            replicas: 0,
            needed: 0,
            source: Source::Owners,
            dots: Vec::new(),
            strict: false,
            tries: 0,
            dots_when_done: Vec::new(),
            reply_dot: None,
            may_be_minted: false,
            attempts: Vec::new(),
            excused: false,
            ttl_ms: None,
            expires_from: None,
            hidden_from: None,
            may_persist: false,
        }
    }

    /// Whether the operation is a put or a delete.
    pub(crate) fn is_write(&self) -> bool {
        matches!(self.kind, Kind::Put(_) | Kind::Delete)
    }

    /// Whether the operation asked for level `quorum` or `all` of the whole replica set, and that
    /// many replicas answered.
    pub(crate) fn is_quorum(&self) -> bool {
        self.quorum_of() == Some(Group::Cluster)
    }

    /// The group of which the operation asked for a quorum, and reached one. A local operation has
    /// none unless copies were counted by zone.
    pub(crate) fn quorum_of(&self) -> Option<Group> {
        let asked = matches!(self.level, Level::Quorum | Level::All);
        let group = match self.options.local {
            true => self.answered.zone.map(Group::Zone),
            false => Some(Group::Cluster),
        };
        group.filter(|_| asked && self.needed > 0 && self.replicas >= self.needed)
    }

    /// Whether the operation is a put.
    pub(crate) fn is_put(&self) -> bool {
        matches!(self.kind, Kind::Put(_))
    }
}

/// All operations of a run.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// The keys of the run.
    pub(crate) keys: Vec<WorkloadKey>,
    /// The operations, by number.
    pub(crate) ops: Vec<Op>,
    /// The changes of the ring that pass promises on or end them, oldest first.
    pub(crate) handovers: Vec<Handover>,
}

impl History {
    /// The groups whose quorums must have a finished write at the time `until`, under the replica
    /// set of the epoch `since`.
    pub(crate) fn promised_to(&self, write: &Op, until: Duration, since: Epoch) -> Vec<Group> {
        let Some((group, returned)) = write.quorum_of().zip(write.returned) else {
            return Vec::new();
        };
        let slot = self.keys[write.key].slot;
        let handovers = self.handovers.iter().filter(|it| it.slot == slot && it.at <= until);
        promised_to(group, write.invoked..returned, since, handovers)
    }

    /// Whether the quorum of a later operation must have met a finished write.
    pub(crate) fn must_meet(&self, write: &Op, later: &Op) -> bool {
        later.quorum_of().zip(later.returned).is_some_and(|(group, returned)| {
            self.promised_to(write, returned, Epoch(later.answered.since)).contains(&group)
        })
    }

    /// The operation with this ID.
    pub(crate) fn op(&self, id: OpId) -> &Op {
        &self.ops[id.0 as usize]
    }

    /// The operation with this ID, for updating.
    pub(crate) fn op_mut(&mut self, id: OpId) -> &mut Op {
        &mut self.ops[id.0 as usize]
    }

    /// The ID that the next operation will get.
    pub(crate) fn next_id(&self) -> OpId {
        OpId(self.ops.len() as u32)
    }

    /// Whether nodes may still be working on an overwriting put.
    pub(crate) fn awaits_overwrite(&self) -> bool {
        let puts = |op: &Op| matches!(op.kind, Kind::Put(_)) && op.basis == Basis::Overwrite;
        self.ops.iter().any(|op| puts(op) && op.may_go_on())
    }

    /// The operation that a client named with this operation id.
    pub(crate) fn by_operation(&self, operation: u128) -> Option<OpId> {
        let number = u32::try_from(operation.checked_sub(1)?).ok()?;
        ((number as usize) < self.ops.len()).then_some(OpId(number))
    }

    /// The operation id that a client gives an operation.
    pub(crate) fn operation(id: OpId) -> u128 {
        u128::from(id.0) + 1
    }

    /// Formats an operation as one line of a trace or violation.
    pub(crate) fn describe(&self, id: OpId) -> String {
        let op = self.op(id);
        let kind = match (&op.kind, op.basis) {
            (Kind::Get, Basis::Context) => "get with floor".to_owned(),
            (Kind::Get, _) => "get".to_owned(),
            (Kind::Put(_), basis) => format!("put {basis:?}"),
            (Kind::Renew(deadline), _) => format!("renew until {deadline:?}"),
            (Kind::Delete, basis) => format!("delete {basis:?}"),
        };
        let dots: Vec<String> = op.dots.iter().map(Dot::to_string).collect();
        format!(
            "{id} {kind} {} via n{} {} level {}{}{} invoked {:?} {:?} replicas {} dots [{}] seen {}",
            self.keys[op.key].name,
            op.node + 1,
            if op.session == usize::MAX {
                "at last".into()
            } else {
                format!("session {}", op.session)
            },
            op.level,
            match op.answered.zone {
                Some(zone) if op.options.local => format!(" local in {zone}"),
                None if op.options.local => " local".to_owned(),
                Some(_) | None => String::new(),
            },
            if op.options.available { " available" } else { "" },
            op.invoked,
            op.outcome,
            op.replicas,
            dots.join(" "),
            list(&op.seen),
        )
    }
}

/// Formats a set of operation IDs.
pub(crate) fn list<'a>(ops: impl IntoIterator<Item = &'a OpId>) -> String {
    let names: Vec<String> = ops.into_iter().map(OpId::to_string).collect();
    format!("{{{}}}", names.join(" "))
}
