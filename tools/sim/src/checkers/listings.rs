//! The promises of a list of keys.
//!
//! - A page has only keys that were written, that match its filter and that lie between its
//!   cursors, in the order of their tokens or their bytes.
//! - A page that names no missing member has every key that a quorum read is sure to find. Leaving
//!   a key out is therefore judged as a quorum read that has found nothing.
//!
//! Not here: that a list of a converged cluster has no other keys (`world::listings`).

use std::fmt;
use std::time::Duration;

use ringdove_protocol::key::DEFAULT_BUCKET;
use ringdove_protocol::wire::{KeyBounds, KeyPage, KeyQuery, Level, TypedKeyPage};

use super::Violation;
use super::commands::{Circumstances, check_read};
use crate::calls::{Call, Calls};
use crate::counts::Counts;
use crate::history::{History, Op, Outcome, WorkloadKey};
use crate::promises::Group;

/// A page of a listing, as its client has got it.
#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) query: KeyQuery,
    /// The range of a page in byte order.
    pub(crate) bounds: Option<KeyBounds>,
    pub(crate) node: usize,
    pub(crate) invoked: Duration,
    pub(crate) ended: Duration,
    pub(crate) answer: TypedKeyPage,
}

impl Page {
    /// Whether the page lists a key.
    pub(crate) fn has(&self, key: &WorkloadKey) -> bool {
        self.answer.keys.iter().any(|it| it.info.key == key.name.as_bytes())
    }

    /// The place of a key in the page's order.
    fn place_of(&self, key: &WorkloadKey) -> Vec<u8> {
        match self.bounds {
            Some(_) => format!("{DEFAULT_BUCKET}\0{}", key.name).into_bytes(),
            None => key.token.0.to_be_bytes().to_vec(),
        }
    }

    /// The place at which the page of a cursor begins.
    fn place_at(&self, cursor: &str) -> Option<Vec<u8>> {
        match self.bounds {
            Some(_) => KeyBounds::first_name(cursor),
            None => KeyPage::first_token(cursor).map(|it| it.0.to_be_bytes().to_vec()),
        }
    }

    /// Whether a key matches the page's filter, and lies between its cursors.
    fn covers(&self, key: &WorkloadKey) -> bool {
        let is_from =
            |cursor: &str| self.place_at(cursor).is_some_and(|it| it <= self.place_of(key));
        key.name.as_bytes().starts_with(&self.query.prefix)
            && self.bounds.as_ref().is_none_or(|it| it.has(key.name.as_bytes()))
            && is_from(&self.query.after)
            && (self.answer.next.is_empty() || !is_from(&self.answer.next))
    }

    /// Whether the page says that a quorum has nothing of a key.
    fn denies(&self, key: &WorkloadKey) -> bool {
        self.answer.missing.is_empty() && self.covers(key) && !self.has(key)
    }
}

impl fmt::Display for Page {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Page { query, node, invoked, ended, answer, .. } = self;
        let names =
            Vec::from_iter(answer.keys.iter().map(|it| String::from_utf8_lossy(&it.info.key)));
        write!(f, "the page {names:?} of n{} ({invoked:?} to {ended:?}, ", node + 1)?;
        write!(f, "from {:?} to {:?}, missing {:?})", query.after, answer.next, answer.missing)
    }
}

/// What the pages of a run are compared with.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Writes<'a> {
    pub(crate) history: &'a History,
    pub(crate) calls: &'a Calls,
    pub(crate) lease: Option<&'a WorkloadKey>,
    pub(crate) run: Circumstances<'a>,
}

/// Finds the first promise that a page breaks.
pub(crate) fn check(page: &Page, writes: Writes<'_>, counts: &mut Counts) -> Result<(), Violation> {
    let broken = |what: String| Violation::new("list", format!("{page} {what}"));
    counts.listed_pages += 1;
    check_form(page, writes).map_err(|what| broken(what.to_owned()))?;
    // No client deletes the plain key of a run with commands, or gives it a TTL.
    let is_owed = |op: &&Op| {
        let has_quorum = op.quorum_of() == Some(Group::Cluster);
        let is_earlier =
            op.outcome == Outcome::Ok && op.returned.is_some_and(|at| at < page.invoked);
        op.is_put() && has_quorum && is_earlier && page.denies(&writes.history.keys[op.key])
    };
    if let Some(op) = writes.history.ops.iter().find(is_owed).filter(|_| writes.run.disks_kept) {
        return Err(broken(format!("lacks {}", writes.history.describe(op.id))));
    }
    for (key, _) in writes.calls.keys.iter().enumerate().filter(|(_, it)| page.denies(&it.at)) {
        let read = Call {
            session: Some(0),
            level: Level::Quorum,
            ended: page.ended,
            outcome: Outcome::Ok,
            saw: Some([].into()),
            ..Call::read(writes.calls.all.len(), key, page.node, page.invoked)
        };
        counts.unlisted_keys += 1;
        check_read(writes.calls, &read, writes.run, counts)
            .map_err(|it| broken(format!("is like a quorum read in which {}", it.what)))?;
    }
    Ok(())
}

fn check_form(page: &Page, writes: Writes<'_>) -> Result<(), &'static str> {
    let typed = writes.calls.keys.iter().map(|it| &it.at);
    let known = Vec::from_iter(writes.history.keys.iter().chain(typed).chain(writes.lease));
    let mut last = None;
    for info in page.answer.keys.iter().map(|it| &it.info) {
        let is_named =
            |it: &&&WorkloadKey| it.name.as_bytes() == info.key && info.bucket == DEFAULT_BUCKET;
        let key = known.iter().find(is_named).ok_or("has a key that no client has written")?;
        if !page.covers(key) || last.replace(page.place_of(key)) >= last {
            return Err("has a key that is out of place");
        }
    }
    if page.answer.keys.len() > page.query.limit as usize {
        return Err("exceeds its limit");
    }
    let (from, next) = (&page.query.after, &page.answer.next);
    if !next.is_empty() && page.place_at(next) <= page.place_at(from) {
        return Err("makes no progress");
    }
    Ok(())
}
