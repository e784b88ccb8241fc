//! The history of the calls on counters and collections, as their clients saw it.
//!
//! Each increment and each write of a cell has an amount of its own, which is a power of three. The
//! digits of a sum therefore name the calls that it consists of, and a digit 2 shows that one
//! counts twice or is subtracted. Each call reads its key before it changes it, so the history also
//! knows what a reset has seen. In a history with fractions, the amounts count a unit below 1.
//!
//! Not here: choosing and sending calls (`clients::commands`), and the promises
//! (`checkers::commands`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use ringdove_protocol::causality::{Actor, Dot};
use ringdove_protocol::key::Key;
use ringdove_protocol::types::{Content, DataType, Decimal, Score};
use ringdove_protocol::wire::{Increment, Level, Options, Version};

use crate::history::{Outcome, WorkloadKey};

/// The request number of the first call. Plain operations count their requests from 1.
pub(crate) const FIRST_REQUEST: u64 = 1 << 40;

/// Whether the request with this number is a call, and not a plain operation.
pub(crate) fn is_call(request: u64) -> bool {
    request >= FIRST_REQUEST
}

/// The most amounts of one cell. Their sum is exact in a double.
const AMOUNTS_MAX: usize = 33;

/// The position of a call in the history.
pub(crate) type CallId = usize;

/// A key that takes commands.
#[derive(Debug)]
pub(crate) struct TypedKey {
    pub(crate) at: WorkloadKey,
    /// The type of each cell, in the order of [`DataType::ALL`].
    pub(crate) types: Vec<DataType>,
    /// How many digits an amount has after the point. Those of a score are binary, so that its sums
    /// are exact.
    pub(crate) places: u32,
    /// For each cell, the calls that have an amount. The n-th has 3 to the power of n.
    pub(crate) amounts: Vec<Vec<CallId>>,
}

impl TypedKey {
    /// Gives a call the next amount of a cell, if one is left.
    pub(crate) fn draw_amount(&mut self, cell: usize, call: CallId) -> Option<i64> {
        let calls = &mut self.amounts[cell];
        (calls.len() < AMOUNTS_MAX).then(|| {
            calls.push(call);
            3i64.pow(calls.len() as u32 - 1)
        })
    }

    /// Whether clients write several types to the key.
    pub(crate) fn is_mixed(&self) -> bool {
        self.types.first() != self.types.last()
    }

    /// The cell whose type a call reads or writes last. The reads take turns among the cells.
    pub(crate) fn cell_of(&self, call: &Call) -> usize {
        match call.deed {
            Deed::Increment { cell, .. } | Deed::Write { cell, .. } | Deed::Remove { cell } => cell,
            Deed::Read | Deed::Delete | Deed::Expire(_) => call.id % self.types.len(),
        }
    }

    /// Whether a deed removes what it sees of a cell.
    pub(crate) fn is_reset_by(&self, of: usize, deed: Deed) -> bool {
        match deed {
            Deed::Write { cell, .. } if self.types[cell] == DataType::String => true,
            Deed::Write { cell, .. } | Deed::Remove { cell } => cell == of,
            Deed::Delete => true,
            Deed::Read | Deed::Increment { .. } | Deed::Expire(_) => false,
        }
    }

    /// An amount as the text of a string or a field.
    pub(crate) fn text(&self, amount: i64) -> String {
        let (one, width) = (10i64.pow(self.places), self.places as usize);
        match self.places {
            0 => amount.to_string(),
            _ => format!("{}.{:0width$}", amount / one, amount % one),
        }
    }

    /// An amount as a score.
    pub(crate) fn score(&self, amount: i64) -> Score {
        Score::new(amount as f64 / f64::from(1u32 << self.places)).expect("a number")
    }

    /// An amount as an increment of a cell.
    pub(crate) fn increment(&self, cell: usize, amount: i64) -> Increment {
        match (self.types[cell], self.places) {
            (DataType::SortedSet, _) => Increment::Score(self.score(amount)),
            (_, 0) => Increment::Integer(amount),
            _ => {
                Increment::Decimal(Decimal::parse(self.text(amount).as_bytes()).expect("a number"))
            }
        }
    }

    /// The inverse of [`TypedKey::text`] and [`TypedKey::score`].
    fn amount_of(&self, content: &Content) -> Option<u64> {
        let digits = match content {
            Content::Bytes(text) => {
                let text = std::str::from_utf8(text).ok()?;
                let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
                let zeros = (self.places as usize).checked_sub(fraction.len())?;
                format!("{whole}{fraction}{}", "0".repeat(zeros))
            }
            Content::Score(score) => (score.get() * f64::from(1u32 << self.places)).to_string(),
        };
        digits.parse().ok()
    }

    /// The calls whose amounts a cell's content consists of. `None` if it is not such a sum.
    pub(crate) fn summands(&self, cell: usize, content: &Content) -> Option<BTreeSet<CallId>> {
        let mut sum = if self.types[cell] == DataType::Set { 0 } else { self.amount_of(content)? };
        let mut calls = BTreeSet::new();
        for call in &self.amounts[cell] {
            match sum % 3 {
                0 => {}
                1 => _ = calls.insert(*call),
                _ => return None,
            }
            sum /= 3;
        }
        (sum == 0).then_some(calls)
    }
}

/// What a call does after it has read its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Deed {
    Read,
    Increment {
        cell: usize,
        amount: i64,
    },
    Write {
        cell: usize,
        amount: i64,
    },
    Remove {
        cell: usize,
    },
    Delete,
    /// Makes the key expire when its node's clock shows what it will at this time, or never.
    Expire(Option<Duration>),
}

impl Deed {
    /// The cell that gets a value or an increment.
    pub(crate) fn adds_to(self) -> Option<usize> {
        match self {
            Deed::Increment { cell, .. } | Deed::Write { cell, .. } => Some(cell),
            Deed::Read | Deed::Remove { .. } | Deed::Delete | Deed::Expire(_) => None,
        }
    }
}

/// One request of a client, or one of the writes of a transaction.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub(crate) id: CallId,
    /// `None` for the calls that examine the cluster after it has converged.
    pub(crate) session: Option<usize>,
    /// The calls of its request. Several are a transaction, and run in this order.
    pub(crate) parts: Range<CallId>,
    /// Whether it reads a key that an export has listed. No session waits for it then.
    pub(crate) is_export: bool,
    pub(crate) key: usize,
    pub(crate) node: usize,
    pub(crate) deed: Deed,
    /// Whether it is a plain get, overwrite or renewal instead of commands.
    pub(crate) is_plain: bool,
    /// Whether its commands are a serial operation.
    pub(crate) is_serial: bool,
    /// Whether it writes its cell only if that is absent. If not, its deed becomes a read.
    pub(crate) is_conditional: bool,
    /// The call whose version the key must still have. If it has not, the deed becomes a read.
    pub(crate) if_version_of: Option<CallId>,
    /// The level of its read and of its write.
    pub(crate) level: Level,
    pub(crate) strict: bool,
    pub(crate) options: Options,
    pub(crate) invoked: Duration,
    /// When it has stopped having effects; `Duration::MAX` while that is not known.
    pub(crate) ended: Duration,
    pub(crate) outcome: Outcome,
    pub(crate) is_short: bool,
    /// Whether another node may be working on it.
    pub(crate) is_forwarded: bool,
    /// Whether the answer says that it has written something.
    pub(crate) wrote: bool,
    /// The calls whose values and increments it has read, if its answer tells.
    pub(crate) saw: Option<BTreeSet<CallId>>,
    /// The version that a serial call has read.
    pub(crate) saw_version: Option<Version>,
    /// The deadline that the key had when the call read it, on a clock without skew.
    pub(crate) saw_deadline: Option<Duration>,
    /// Whether its deed was rejected, because the key had only other types. It has still read.
    pub(crate) is_wrong_type: bool,
    /// Whether all nodes are known to have answered each other's reads while it was in flight.
    pub(crate) is_connected: bool,
    /// The dots that were minted in its slot while it was in flight, which include its own.
    pub(crate) dots: Vec<Dot>,
    /// Whether a disk rollback has destroyed the last copy of one of those.
    pub(crate) is_excused: bool,
}

impl Call {
    /// A read at level `all`.
    pub(crate) fn read(id: CallId, key: usize, node: usize, now: Duration) -> Self {
        Call {
            id,
            session: None,
            parts: id..id + 1,
            is_export: false,
            key,
            node,
            deed: Deed::Read,
            is_plain: false,
            is_serial: false,
            is_conditional: false,
            if_version_of: None,
            level: Level::All,
            strict: true,
            options: Options::NONE,
            invoked: now,
            ended: Duration::MAX,
            outcome: Outcome::Pending,
            is_short: false,
            is_forwarded: false,
            wrote: false,
            saw: None,
            saw_version: None,
            saw_deadline: None,
            is_wrong_type: false,
            is_connected: false,
            dots: Vec::new(),
            is_excused: false,
        }
    }

    /// Whether a majority of all replicas has taken part in the call's read and in its write.
    pub(crate) fn has_quorum(&self) -> bool {
        let is_full = self.outcome == Outcome::Ok && !self.is_short && !self.options.local;
        is_full && self.level != Level::One
    }

    /// Whether the call is known to have had no effect.
    pub(crate) fn is_refused(&self) -> bool {
        self.outcome == Outcome::Failed || self.is_wrong_type
    }

    /// Whether the call may have deleted what only a minority of the replicas saw as expired. It
    /// must be available for that, or replace the whole key anyway.
    pub(crate) fn may_expire_alone(&self, key: &TypedKey) -> bool {
        let needs_majority = self.level != Level::One && self.options == Options::NONE;
        let may_delete = match self.deed {
            Deed::Read | Deed::Expire(_) => false,
            Deed::Delete => true,
            Deed::Write { cell, .. } if key.types[cell] == DataType::String => true,
            Deed::Write { .. } | Deed::Increment { .. } | Deed::Remove { .. } => {
                self.options.available
            }
        };
        may_delete && !needs_majority && !self.is_connected
    }

    /// Whether the call has read the value or the increment of another.
    pub(crate) fn shows(&self, other: &Call) -> bool {
        self.saw.as_ref().is_some_and(|saw| saw.contains(&other.id))
    }

    /// Whether the call has read all that an `earlier` one wrote, because their quorums overlap.
    pub(crate) fn follows(&self, earlier: &Call) -> bool {
        earlier.has_quorum() && self.has_quorum() && earlier.ended < self.invoked
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Call { id, key, deed, level, outcome, .. } = self;
        write!(f, "c{id} ({deed:?} of key {key} at n{} level {level}", self.node + 1)?;
        let flags = [
            (self.is_plain, "plain"),
            (self.is_serial, "serial"),
            (self.is_conditional, "if absent"),
            (self.is_export, "export"),
            (self.strict, "strict"),
            (self.options.local, "local"),
            (self.options.available, "available"),
            (self.is_short, "short"),
            (self.is_wrong_type, "wrong type"),
        ];
        flags.iter().filter(|(is_set, _)| *is_set).try_for_each(|(_, it)| write!(f, " {it}"))?;
        if self.parts.len() > 1 {
            write!(f, " in transaction c{}", self.parts.start)?;
        }
        self.if_version_of.iter().try_for_each(|it| write!(f, " if version of c{it}"))?;
        write!(f, ", {outcome:?})")
    }
}

/// All calls of a run.
#[derive(Debug, Default)]
pub(crate) struct Calls {
    /// The keys, which are all in one slot.
    pub(crate) keys: Vec<TypedKey>,
    pub(crate) all: Vec<Call>,
    /// The calls whose clients wait.
    pub(crate) open: BTreeSet<CallId>,
    /// The last counter of each actor in the keys' slot.
    minted: BTreeMap<Actor, u64>,
}

impl Calls {
    /// The history of these keys, before any call.
    pub(crate) fn new(keys: Vec<TypedKey>) -> Self {
        Calls { keys, ..Calls::default() }
    }

    /// The name that a call gives as its writer.
    pub(crate) fn writer(id: CallId) -> String {
        format!("c{id}")
    }

    /// The call that has written a cell under this name. The calls of a transaction share the name
    /// of the first, and write each cell at most once.
    pub(crate) fn by_writer(&self, writer: &str, cell: usize) -> Option<CallId> {
        let first = self.all.get(writer.strip_prefix('c')?.parse::<CallId>().ok()?)?;
        let writes_it = |it: &&Call| matches!(it.deed, Deed::Write { cell: of, .. } if of == cell);
        Some(self.parts_of(first).iter().find(writes_it).unwrap_or(first).id)
    }

    /// The calls that were sent in one request with this one.
    pub(crate) fn parts_of(&self, call: &Call) -> &[Call] {
        &self.all[call.parts.clone()]
    }

    /// The version that a call requires, if it has such a condition.
    pub(crate) fn required_version(&self, call: &Call) -> Option<Version> {
        self.all[call.if_version_of?].saw_version
    }

    /// Notes that a node has passed on a request for this key, which may be that of an open call.
    pub(crate) fn note_forward(&mut self, node: usize, key: &Key) {
        for id in &self.open {
            let call = &mut self.all[*id];
            call.is_forwarded |= call.node == node && self.keys[call.key].at.key == *key;
        }
    }

    /// Attributes the dots that an actor has minted since its previous step to the open calls.
    pub(crate) fn note_minted(&mut self, actor: Actor, counter: u64) {
        let before = self.minted.insert(actor, counter).unwrap_or(0);
        for id in &self.open {
            self.all[*id].dots.extend((before + 1..=counter).map(|it| Dot::new(actor, it)));
        }
    }
}

/// The name of a cell's member.
pub(crate) fn member(key: &TypedKey, cell: usize) -> Bytes {
    if key.types[cell] == DataType::String { Bytes::new() } else { format!("m{cell}").into() }
}
