//! Checks that the calls to a bank and its queue are atomic and strictly serializable.
//!
//! Each value names the writes that it has seen, and writes commute. So a call must come after the
//! writes that it has seen of an account, and before the other writes of that account. It must also
//! come after the calls that had ended when it began. An order exists exactly if these demands have no
//! cycle.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::Violation;

/// The number that stands for the queue among the accounts. Its writes are the pushes.
pub(crate) const QUEUE: usize = 9;
/// The time after which replicas take a transaction for left. Without faults none may last as long.
const CALM_LATENCY_MAX: Duration = Duration::from_secs(2);

/// What a client was told.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Done,
    /// A balance was not the one that the client had seen.
    Unmet,
    Refused,
    Unknown,
}

/// One request to the bank.
#[derive(Debug, Clone)]
pub(crate) struct BankCall {
    pub(crate) id: usize,
    pub(crate) invoked: Duration,
    pub(crate) ended: Option<Duration>,
    pub(crate) verdict: Verdict,
    /// The accounts to which it adds its bit.
    pub(crate) writes: Vec<usize>,
    /// The bits that accounts had before the call: by its answer, or by its conditions.
    pub(crate) saw: BTreeMap<usize, u64>,
    /// The jobs that it has seen: those that were taken, and then those that wait.
    pub(crate) jobs: Vec<u64>,
    /// How many of them were taken, if it has read the queue.
    pub(crate) taken_before: Option<usize>,
    /// Whether it takes a job, unless its answer has shown that there was none.
    pub(crate) takes: bool,
}

impl BankCall {
    pub(crate) fn new(id: usize, invoked: Duration) -> Self {
        BankCall {
            id,
            invoked,
            ended: None,
            verdict: Verdict::Unknown,
            writes: Vec::new(),
            saw: BTreeMap::new(),
            jobs: Vec::new(),
            taken_before: None,
            takes: false,
        }
    }

    /// Whether the call's write of an account is among these bits of it.
    fn is_in(&self, account: usize, bits: u64) -> bool {
        self.writes.contains(&account) && bits >> self.id & 1 == 1
    }

    /// Whether the call must come before another one. Both have taken effect.
    fn precedes(&self, other: &BankCall) -> bool {
        let is_seen = other.saw.iter().any(|(account, bits)| self.is_in(*account, *bits));
        let misses = self
            .saw
            .iter()
            .any(|(account, bits)| other.writes.contains(account) && !other.is_in(*account, *bits));
        let by_takes = self
            .taken_before
            .zip(other.taken_before)
            .is_some_and(|(own, theirs)| own < theirs || own == theirs && other.takes);
        let by_time =
            self.verdict == Verdict::Done && self.ended.is_some_and(|it| it < other.invoked);
        is_seen || self.id != other.id && (misses || by_takes || by_time)
    }
}

impl fmt::Display for BankCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "b{} ({:?}, writes {:?}", self.id, self.verdict, self.writes)?;
        for (account, bits) in &self.saw {
            let ids = Vec::from_iter((0..64).filter(|id| bits >> id & 1 == 1));
            write!(f, ", {account} had {ids:?}")?;
        }
        f.write_str(")")
    }
}

/// Checks all calls, of which the last has read everything. Returns how many were put in order.
pub(crate) fn check(calls: &[BankCall]) -> Result<u64, Violation> {
    let last = calls.last().expect("there is an audit");
    let mut effective = Vec::new();
    for call in calls {
        let found = call.writes.iter().filter(|it| call.is_in(**it, last.saw[*it])).count();
        let (is_whole, is_absent) = (found == call.writes.len(), found == 0);
        let fits = match call.verdict {
            Verdict::Done => is_whole,
            Verdict::Unmet | Verdict::Refused => is_absent,
            Verdict::Unknown => is_whole || is_absent,
        };
        if !fits {
            return Err(Violation::new(
                "atomic",
                format!("{call} is in {found} accounts of {last}"),
            ));
        }
        if call.verdict == Verdict::Done || !is_absent {
            effective.push(call);
        }
    }
    for call in &effective {
        let is_lost = call.saw.iter().any(|(account, bits)| bits & !last.saw[account] != 0);
        if is_lost || !last.jobs.starts_with(&call.jobs) {
            return Err(Violation::new("atomic", format!("{call} has seen what {last} lacks")));
        }
    }
    check_conditions(calls, &effective)?;
    check_queue(calls, last)?;
    check_order(&effective)?;
    Ok(effective.len() as u64)
}

/// A condition is unmet only if a write that its client had not seen may have come before it.
fn check_conditions(calls: &[BankCall], effective: &[&BankCall]) -> Result<(), Violation> {
    for call in calls.iter().filter(|it| it.verdict == Verdict::Unmet) {
        let is_cause = |other: &&BankCall| {
            let is_new = |(account, bits): (&usize, &u64)| {
                other.writes.contains(account) && !other.is_in(*account, *bits)
            };
            Some(other.invoked) <= call.ended && call.saw.iter().any(is_new)
        };
        if !effective.iter().any(is_cause) {
            return Err(Violation::new("serializable", format!("{call} had no reason to fail")));
        }
    }
    Ok(())
}

/// Each job is in the lists once, and is taken by one call.
fn check_queue(calls: &[BankCall], last: &BankCall) -> Result<(), Violation> {
    let takes = |verdict| calls.iter().filter(|it| it.takes && it.verdict == verdict).count();
    let possible = takes(Verdict::Done)..=takes(Verdict::Done) + takes(Verdict::Unknown);
    let is_once = last.jobs.len() == last.saw[&QUEUE].count_ones() as usize;
    match last.taken_before {
        Some(taken) if is_once && possible.contains(&taken) => Ok(()),
        taken => Err(Violation::new(
            "queue",
            format!("{taken:?} of {:?} are taken, by {possible:?} calls", last.jobs),
        )),
    }
}

fn check_order(effective: &[&BankCall]) -> Result<(), Violation> {
    let before = |call: &BankCall| {
        Vec::from_iter(effective.iter().filter(|it| it.precedes(call)).map(|it| it.id))
    };
    let mut left = BTreeMap::from_iter(effective.iter().map(|it| (it.id, (*it, before(it)))));
    while let Some(&next) =
        left.iter().find(|(_, it)| !it.1.iter().any(|id| left.contains_key(id))).map(|(id, _)| id)
    {
        left.remove(&next);
    }
    let Some(&first) = left.keys().next() else { return Ok(()) };
    // Each call that is left follows another, so going back ends in a cycle.
    let mut path = vec![first];
    loop {
        let earlier = &left[path.last().expect("it has the first")].1;
        let next = *earlier.iter().find(|id| left.contains_key(id)).expect("it would have gone");
        if let Some(at) = path.iter().position(|it| *it == next) {
            let cycle = Vec::from_iter(path[at..].iter().rev().map(|id| left[id].0.to_string()));
            return Err(Violation::new(
                "serializable",
                format!("a cycle: {}", cycle.join(" before ")),
            ));
        }
        path.push(next);
    }
}

/// Checks that no call has starved or deadlocked in a run without faults.
pub(crate) fn check_calm(calls: &[BankCall]) -> Result<(), Violation> {
    let is_served = |it: &&BankCall| {
        matches!(it.verdict, Verdict::Done | Verdict::Unmet)
            && it.ended.is_some_and(|at| at < it.invoked + CALM_LATENCY_MAX)
    };
    match calls.iter().find(|it| !is_served(it)) {
        Some(call) => Err(Violation::new(
            "progress",
            format!("{call} began at {:?}, and ended at {:?}", call.invoked, call.ended),
        )),
        None => Ok(()),
    }
}
