//! Lists one member's keys in token order: those in its index for the slots that it replicates, and
//! those of its hints for other slots. It scans a range of tokens, or looks up the named keys.
//!
//! Invariant: the clock and the keys of a slot are read at the same moment. However many keys there
//! are, and however few of them match, a scan stops after a bounded number of steps and says how
//! far it came. It always advances by at least one token.

use std::ops::{ControlFlow, RangeInclusive};

use ringdove_protocol::causality::{Dot, DotSet, Entry, Renewal};
use ringdove_protocol::key::{Key, is_serial};
use ringdove_protocol::ring::{
    CLOCK_SKEW_MAX_MS, Epoch, MemberNumber, SLOTS, Scope, Slot, Token, View,
};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::{DataType, Section, Subkey};
use ringdove_protocol::wire::{Decline, List, Listed, ListedSlot, PeerMessage, Selection};

use super::names::list_names;
use crate::shard::core::Core;
use crate::shard::hints::Hints;
use crate::shard::replica_sets::votes::is_reader;
use crate::shard::replies::Head;
use crate::storage::{Collection, IndexedKey, Position};

/// The bytes that are counted for a slot or a key, besides its clock or its name.
const OVERHEAD: usize = 24;
/// A collection with this many values is listed without their dots.
const SAMPLE_DOTS: usize = 8;
/// The most values that are visited to find out whether one has outlived its key's TTL record.
const UNSEEN_VALUES_MAX: usize = 1024;
/// A slot whose entries are not all cached costs this many steps, for a seek in each run.
const STORED_SLOT_STEPS: usize = 16;
/// How many of the keys that a list names have their index entries prefetched together.
const PREFETCH_KEYS: usize = 16;
/// The rows of slots that are at most this far apart are read ahead together.
const NEAR_SLOTS: u16 = 64;

/// Answers a member's request for this node's keys in a range of tokens.
pub(in crate::shard) fn on_list(
    core: &mut Core,
    hints: &Hints,
    from: MemberNumber,
    head: Head,
    list: &List,
) {
    if core.view.is_none()
        || !core.holds_class(list.class, list.classes)
        || list.through < list.from
    {
        return;
    }
    let listed = list_under(core, hints, head.epoch, list);
    core.send(
        from,
        head,
        listed.map_or(PeerMessage::Declined(Decline::OtherRing), PeerMessage::Listed),
    );
}

/// Begins to read the rows that a list needs, unless they are in the page cache. Returns the token
/// at whose gate the list with this ID then waits.
pub(in crate::shard) fn warm_list(core: &mut Core, id: u64, list: &List) -> Option<Token> {
    if !core.store.has_index_on_disk() || !core.may_hold() {
        return None;
    }
    let tickets = match &list.selection {
        Some(Selection::Names(range)) => {
            core.store.warm_names(&range.first(&list.wanted), list.limit)
        }
        Some(Selection::Keys(keys)) => keys
            .iter()
            .flat_map(|key| core.store.warm_listed(Token::of(key), key.as_bytes()))
            .collect(),
        None => stored_ranges(core, list)
            .into_iter()
            .flat_map(|it| core.store.warm_tokens(it))
            .collect(),
    };
    // A list is about many tokens, so it waits at one that holds up no request.
    core.close_gate(Token(id), tickets)
}

/// The ranges of tokens in which a scan will read the runs.
fn stored_ranges(core: &Core, list: &List) -> Vec<RangeInclusive<Token>> {
    let first = list.from.slot();
    let slots: Box<dyn Iterator<Item = Slot>> = match &list.wanted.bucket {
        Some(bucket) => Box::new(core.store.slots_of_bucket(bucket, first).map(|(slot, _)| slot)),
        None => Box::new((first.number()..SLOTS).filter_map(Slot::new)),
    };
    let mut ranges: Vec<RangeInclusive<Token>> = Vec::new();
    let mut steps = 0;
    for slot in slots.take_while(|slot| *slot <= list.through.slot()) {
        let Some(entries) = core.store.stored_entries_of(slot) else { continue };
        let last = last_token(slot).min(list.through);
        let is_near =
            |it: &mut RangeInclusive<Token>| slot.number() - it.end().slot().number() <= NEAR_SLOTS;
        let start =
            ranges.pop_if(is_near).map_or(slot.first_token().max(list.from), |it| *it.start());
        ranges.push(start..=last);
        steps += STORED_SLOT_STEPS + entries as usize;
        if steps >= core.config.list_steps {
            break;
        }
    }
    ranges
}

fn last_token(slot: Slot) -> Token {
    Token(Slot::new(slot.number() + 1).map_or(u64::MAX, |next| next.first_token().0 - 1))
}

/// What this node has for a list, unless its ring is not that of this epoch. The requester counts
/// quorums by its ring, so both must agree on the replica sets.
pub(super) fn list_under(
    core: &mut Core,
    hints: &Hints,
    epoch: Epoch,
    list: &List,
) -> Option<Listed> {
    let view = core.view.clone().filter(|_| epoch == core.epoch())?;
    match &list.selection {
        Some(Selection::Names(range)) => list_names(core, hints, &view, (list, range)),
        Some(Selection::Keys(keys)) => {
            let keys = Vec::from_iter(keys.iter().map(|key| (Token::of(key), key.clone())));
            let listed = look_up(core, hints, &view, (list, &keys));
            Some(without_expired(core, list, listed))
        }
        None => {
            let listed = scan(core, hints, &view, list);
            Some(without_expired(core, list, listed))
        }
    }
}

/// The time by which this replica judges whether a key of a slot has expired.
///
/// A serial bucket has the time of its coordinator. The other replicas do not know that time, so they
/// name only what has expired by every clock.
fn judging_time(core: &Core, list: &List, slot: Slot, is_serial: bool) -> u64 {
    let began_ms = list.began_ms.unwrap_or(core.now.wall_ms);
    if !is_serial {
        return began_ms;
    }
    let coordinates = core.view.as_ref().is_some_and(|view| view.is_first_coordinator(slot))
        && !core.is_catching_up(slot, Scope::Cluster);
    if coordinates { core.now.wall_ms } else { began_ms.saturating_sub(CLOCK_SKEW_MAX_MS) }
}

/// Drops the collections that have expired.
fn without_expired(core: &mut Core, list: &List, mut listed: Listed) -> Listed {
    for ListedSlot { slot, keys, .. } in &mut listed.slots {
        keys.retain(|(key, _)| {
            let now_ms = judging_time(core, list, *slot, key.is_serial());
            !key.is_subkey()
                || !core.allow_blocking(|core| has_expired(core, &key.parent(), now_ms))
        });
    }
    listed
}

/// Whether all members and increments of a key have expired, as far as this replica knows. In doubt
/// they have not, because a list may have a key too many, but none too few.
fn has_expired(core: &mut Core, key: &Key, now_ms: u64) -> bool {
    let token = Token::of(key);
    let is_past = |deadline: Option<u64>| deadline.is_some_and(|at| at <= now_ms);
    match core.store.collection(token, key) {
        Some(collection) if !is_past(collection.expires_at()) => return false,
        Some(_) if core.is_kept_by_renewal(token, key, now_ms) => return false,
        Some(collection) if !is_past(collection.latest_deadline()) => {}
        _ => return true,
    }
    // The TTL record has ended, but it may not reach a value that its writer had not seen.
    let mut seen = DotSet::EMPTY;
    for (_, pointer) in core.local_entry(token.slot(), &Subkey::ttl_record().key(key)).values() {
        let Ok(record) = core.store.read_now(*pointer) else { return false };
        seen.union(&record.meta.context);
    }
    let may_live = |subkey: &Key| {
        let parts = Subkey::of(subkey).filter(|it| matches!(it.section, Section::Cells(_)));
        let is_running =
            |dot: Dot| !seen.contains(dot) && !is_past(core.store.expires(token, subkey, dot));
        parts.is_some_and(|parts| {
            let entry = core.local_entry(token.slot(), subkey);
            entry.dots().any(|dot| parts.is_live(dot) && is_running(dot))
        })
    };
    let is_in_doubt = |count: usize, subkey: &Key| {
        count >= UNSEEN_VALUES_MAX || subkey.parts() == key.parts() && may_live(subkey)
    };
    match core.store.subkeys_unknown_to(token.slot(), &seen) {
        Some(unseen) => !unseen.enumerate().any(|(count, subkey)| is_in_doubt(count, subkey)),
        None => {
            let all = core.store.subkeys(token, &Subkey::first_position(key));
            !all.enumerate().any(|(count, (subkey, _))| is_in_doubt(count, &subkey))
        }
    }
}

/// The keys of this node in a range of tokens, as far as the budget goes.
fn scan(core: &Core, hints: &Hints, view: &View, list: &List) -> Listed {
    let mut answer = Answer::new(core, view, list);
    let in_class = |slot: &Slot| slot.shard(list.classes) == list.class;
    for (slot, may_have_keys) in slots_to_visit(core, hints, list).filter(|it| in_class(&it.0)) {
        let first = slot.first_token().max(list.from);
        if answer.budget.is_exhausted() && first > list.from {
            return answer.up_to(Token(first.0 - 1));
        }
        answer.begin_slot(slot);
        let ended = match answer.is_replica() {
            true if !may_have_keys => ControlFlow::Continue(()),
            true => answer.add_keys(first),
            false => {
                answer.add_hinted(hints, hints.keys_of(first..=last_token(slot).min(list.through)))
            }
        };
        answer.end_slot();
        if let ControlFlow::Break(through) = ended {
            return answer.up_to(through);
        }
    }
    answer.up_to(list.through)
}

/// What this node has of some keys, which are in token order, as far as the budget goes.
fn look_up(core: &Core, hints: &Hints, view: &View, (list, keys): (&List, &[Position])) -> Listed {
    let mut answer = Answer::new(core, view, list);
    // The requester has limited the keys already, and one of them may take several lines.
    answer.budget.keys = usize::MAX;
    let mut ahead = keys.chunks(PREFETCH_KEYS);
    let mut prefetched = 0;
    for of_slot in keys.chunk_by(|one, other| one.0.slot() == other.0.slot()) {
        // Nearly every key is in another slot, so the cache misses dominate unless they overlap.
        while prefetched < of_slot.len()
            && let Some(next) = ahead.next()
        {
            core.store.prefetch(&Vec::from_iter(next.iter().map(|(token, _)| *token)));
            prefetched += next.len();
        }
        prefetched -= of_slot.len();
        answer.begin_slot(of_slot[0].0.slot());
        let ended = match answer.is_replica() {
            true => of_slot.iter().try_for_each(|at| answer.add_key(at)),
            false => {
                let is_hinted = |at: &&Position| hints.keys_of(at.0..=at.0).any(|it| it == **at);
                answer.add_hinted(hints, of_slot.iter().filter(is_hinted).cloned())
            }
        };
        answer.end_slot();
        if let ControlFlow::Break(through) = ended {
            return answer.up_to(through);
        }
    }
    answer.up_to(list.through)
}

/// The slots of a list that an answer may have to name, each with whether the index may have
/// wanted keys in it.
fn slots_to_visit<'a>(
    core: &'a Core,
    hints: &Hints,
    list: &List,
) -> Box<dyn Iterator<Item = (Slot, bool)> + 'a> {
    let (first, last) = (list.from.slot(), list.through.slot());
    let all = (first.number()..=last.number()).filter_map(Slot::new);
    let Some(bucket) = &list.wanted.bucket else { return Box::new(all.map(|slot| (slot, true))) };
    let with_keys = core.store.slots_of_bucket(bucket, first).map(|(slot, _)| slot);
    let mut with_keys = with_keys.take_while(move |slot| *slot <= last).peekable();
    let is_settled = !core.is_recovering() && core.transitions.incoming.is_empty();
    if list.is_sparse && is_settled && hints.keys_of(list.from..=list.through).next().is_none() {
        return Box::new(with_keys.map(|slot| (slot, true)));
    }
    Box::new(all.map(move |slot| (slot, with_keys.next_if_eq(&slot).is_some())))
}

/// An answer to which slots are added in order.
///
/// The methods that add keys break with the last token that was listed if the budget ends before the
/// next one.
struct Answer<'a> {
    core: &'a Core,
    view: &'a View,
    list: &'a List,
    budget: Budget,
    /// The last of them is the current one.
    slots: Vec<ListedSlot>,
}

impl<'a> Answer<'a> {
    fn new(core: &'a Core, view: &'a View, list: &'a List) -> Self {
        let budget = Budget {
            keys: list.limit as usize,
            bytes: list.bytes as usize,
            steps: core.config.list_steps,
            from: list.from,
            last: None,
        };
        Answer { core, view, list, budget, slots: Vec::new() }
    }

    fn up_to(self, through: Token) -> Listed {
        Listed { through, slots: self.slots, names: None }
    }

    fn current(&mut self) -> &mut ListedSlot {
        self.slots.last_mut().expect("a slot has begun")
    }

    /// Whether this node replicates the current slot.
    fn is_replica(&mut self) -> bool {
        let slot = self.current().slot;
        is_reader(self.view.ring.partition(slot), self.view.me)
    }

    fn begin_slot(&mut self, slot: Slot) {
        self.budget.steps = self.budget.steps.saturating_sub(1);
        self.budget.last = None;
        let is_replica = is_reader(self.view.ring.partition(slot), self.view.me);
        self.slots.push(ListedSlot {
            slot,
            counts: !is_replica || !self.core.is_catching_up(slot, Scope::Cluster),
            clock: DotSet::EMPTY,
            expired: Vec::new(),
            keys: Vec::new(),
        });
    }

    fn end_slot(&mut self) {
        let is_replica = self.is_replica();
        let mut of_slot = self.slots.pop().expect("a slot has begun");
        // A clock is sent even without keys, because it shows which values were deleted. That of a
        // node which is not a replica would mark all values as deleted.
        if is_replica && !(self.list.is_sparse && of_slot.keys.is_empty() && of_slot.counts) {
            of_slot.clock = self.core.store.clock(of_slot.slot).clone();
        }
        // An omitted slot is taken to be empty and to count for the quorum.
        if !of_slot.clock.is_empty() || !of_slot.keys.is_empty() || !of_slot.counts {
            let actors = of_slot.clock.by_actor().count();
            self.budget.bytes = self.budget.bytes.saturating_sub(OVERHEAD * (1 + actors));
            self.slots.push(of_slot);
        }
    }

    /// Adds the wanted keys of the current slot from a token on.
    fn add_keys(&mut self, first: Token) -> ControlFlow<Token> {
        let store = &self.core.store;
        if store.stored_entries_of(first.slot()).is_some() {
            self.budget.steps = self.budget.steps.saturating_sub(STORED_SLOT_STEPS);
        }
        let mut collections = store.collections_from(first.slot(), first).peekable();
        let mut plain = store.keys_from(first.slot(), first).peekable();
        loop {
            let typed = collections
                .next_if(|((token, _), _)| plain.peek().is_none_or(|key| *token < key.token));
            let token =
                typed.as_ref().map(|((token, _), _)| *token).or(plain.peek().map(|key| key.token));
            let Some(token) = token.filter(|token| *token <= self.list.through) else {
                return ControlFlow::Continue(());
            };
            self.budget.visit(token)?;
            match typed {
                Some((at, collection)) => self.add_typed(&at, &collection),
                None => self.add_plain(&plain.next().expect("it has the token")),
            }
        }
    }

    fn add_key(&mut self, at: &Position) -> ControlFlow<Token> {
        self.budget.visit(at.0)?;
        if let Some(plain) = self.core.store.indexed_key(at.0, &at.1) {
            self.add_plain(&plain);
        }
        if let Some(collection) = self.core.store.collection(at.0, &at.1) {
            self.add_typed(at, &collection);
        }
        ControlFlow::Continue(())
    }

    fn add_typed(&mut self, at: &Position, collection: &Collection) {
        let core = self.core;
        let bytes = at.1.as_bytes();
        if collection.is_live() && self.list.wanted.has(bytes) {
            self.budget.spend(bytes.len() + OVERHEAD * SAMPLE_DOTS);
            add_collection(core, at, collection, self.current());
        } else if collection.has_ttl_record() && self.list.wanted.has(bytes) {
            self.budget.spend(bytes.len() + OVERHEAD);
            add_ttl_records(core, &at.1, collection.expires_at(), self.current());
        }
    }

    fn add_plain(&mut self, key: &IndexedKey<'_>) {
        let bytes = key.bytes();
        if !self.list.wanted.has(&bytes) {
            return;
        }
        let mut entry = key.dots();
        let expired =
            key.expired(judging_time(self.core, self.list, key.token.slot(), is_serial(&bytes)));
        self.budget.bytes = self.budget.bytes.saturating_sub(OVERHEAD * expired.len());
        if holds(Rule::ListHidden) {
            // Another replica may have a renewal that this one missed, so the requester decides.
            self.current().expired.extend(expired);
        } else if !expired.is_empty() {
            // The slot's clock has the dots of the omitted values, so they count as deleted.
            let unexpired = entry.values().iter().filter(|(dot, _)| !expired.contains(dot));
            entry = Entry::from_parts(unexpired.copied().collect(), entry.residual().clone());
        }
        if !entry.is_empty() {
            self.budget.spend(bytes.len() + entry.renewals().bytes() as usize);
            self.current().keys.push((key.key(), entry));
        }
    }

    /// Adds the wanted ones of these keys from their hints.
    fn add_hinted(
        &mut self,
        hints: &Hints,
        keys: impl Iterator<Item = Position>,
    ) -> ControlFlow<Token> {
        for (token, key) in keys {
            self.budget.visit(token)?;
            // The replica that coordinated a command has its members.
            if !key.is_subkey() && self.list.wanted.has(key.as_bytes()) {
                let (entry, clock) = hints.entry_of(self.core, &key);
                self.budget.spend(key.as_bytes().len() + entry.renewals().bytes() as usize);
                self.current().clock.union(&clock);
                self.current().keys.push((key, entry));
            }
        }
        ControlFlow::Continue(())
    }
}

/// Lists the TTL records of a key without members in its plain entry, each as a renewal of itself. A
/// value that has replaced the members with `KEEPTTL` may yet get their deadline.
fn add_ttl_records(core: &Core, key: &Key, deadline: Option<u64>, of_slot: &mut ListedSlot) {
    if deadline.is_some_and(|at| at <= core.now.wall_ms) {
        return;
    }
    let records = core.local_entry(of_slot.slot, &Subkey::ttl_record().key(key));
    let renewal = |dot| (dot, Renewal { value: dot, began: 0, deadline, context: DotSet::EMPTY });
    let plain = of_slot.keys.pop_if(|(last, _)| last == key).map(|(_, entry)| entry);
    let plain = plain.unwrap_or_default();
    let renewals =
        plain.renewals().all().iter().cloned().chain(records.dots().map(renewal)).collect();
    of_slot.keys.push((key.clone(), plain.with_renewals(renewals)));
}

/// Lists each type that a key has under subkeys: a collection under the subkey of its empty member,
/// and a counter under that of the TTL record. A small one comes with the dots of all its values
/// and TTL records, and a large one with none.
fn add_collection(
    core: &Core,
    (token, key): &Position,
    collection: &Collection,
    of_slot: &mut ListedSlot,
) {
    let first = Subkey::ttl_record().key(key);
    let is_small = collection.entries() <= 4 * SAMPLE_DOTS as u64;
    for data_type in DataType::ALL.into_iter().filter(|it| collection.members(*it) > 0) {
        let mut dots = Vec::new();
        for (key, entry) in core.store.subkeys(*token, &first).take_while(|_| is_small) {
            let subkey = Subkey::of(&key).filter(|it| it.section == Section::Cells(data_type));
            dots.extend(entry.dots().filter(|dot| subkey.is_some_and(|it| it.is_live(*dot))));
        }
        if dots.len() >= SAMPLE_DOTS {
            dots.clear();
        }
        // A replica that lacks a TTL record may think that the key has expired.
        if !dots.is_empty() && collection.has_ttl_record() && holds(Rule::ListNamesTtl) {
            dots.extend(core.local_entry(token.slot(), &first).dots());
        }
        dots.sort_unstable();
        let marker = match data_type {
            DataType::String => first.clone(),
            _ => Subkey::member(data_type, b"").key(key),
        };
        let values = dots.into_iter().map(|dot| (dot, ())).collect();
        of_slot.keys.push((marker, Entry::from_parts(values, DotSet::EMPTY)));
    }
}

/// What is left of an answer's limits.
struct Budget {
    keys: usize,
    bytes: usize,
    /// Keys and slots that may still be looked at.
    steps: usize,
    /// The first token of the list.
    from: Token,
    /// The last token that was looked at in the current slot.
    last: Option<Token>,
}

impl Budget {
    /// Charges a step for the next key, or ends the scan before its token.
    fn visit(&mut self, token: Token) -> ControlFlow<Token> {
        // A cursor is a token, so the keys of one token are never split. The first token is always
        // listed, so that the list makes progress.
        let has_begun = token.slot() > self.from.slot() || self.last.is_some();
        if self.is_exhausted() && has_begun && self.last != Some(token) {
            return ControlFlow::Break(Token(token.0 - 1));
        }
        self.last = Some(token);
        self.steps = self.steps.saturating_sub(1);
        ControlFlow::Continue(())
    }

    /// Charges a listed key of this many bytes.
    fn spend(&mut self, bytes: usize) {
        self.keys = self.keys.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(OVERHEAD + bytes);
    }

    fn is_exhausted(&self) -> bool {
        self.keys == 0 || self.bytes == 0 || self.steps == 0
    }
}
