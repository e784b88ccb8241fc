//! Scans one member's keys in token order: those in its index for the slots that it replicates, and
//! those of its hints for other slots.
//!
//! Invariant: the clock and the keys of a slot are read at the same moment. However many keys there
//! are, and however few of them match, a scan stops after a bounded number of steps and says how
//! far it came. It always advances by at least one token.

use std::ops::ControlFlow;

use crate::causality::{Dot, DotSet, Entry, Renewal};
use crate::key::Key;
use crate::ring::{Feature, MemberNumber, Scope, Slot, Token, View};
use crate::rules::{Rule, holds};
use crate::shard::core::Core;
use crate::shard::hints::Hints;
use crate::shard::replica_sets::votes::is_reader;
use crate::shard::replies::Head;
use crate::storage::Disk;
use crate::storage::{Collection, Position};
use crate::types::{DataType, Section, Subkey};
use crate::wire::{Decline, List, Listed, ListedSlot, PeerMessage};

/// The bytes that are counted for a slot or a key, besides its clock or its name.
const OVERHEAD: usize = 24;
/// A collection with this many values is listed without their dots.
const SAMPLE_DOTS: usize = 8;
/// The most values that are visited to find out whether one has outlived its key's TTL record.
const UNSEEN_VALUES_MAX: usize = 1024;

/// Answers a member's request for this node's keys in a range of tokens.
pub(in crate::shard) fn on_list<D: Disk>(
    core: &mut Core<D>,
    hints: &Hints,
    from: MemberNumber,
    head: Head,
    list: &List,
) {
    let Some(view) = core.view.clone() else { return };
    if !core.holds_class(list.class, list.classes) || list.through < list.from {
        return;
    }
    // The requester counts quorums by its ring, so both must agree on the replica sets.
    let answer = if head.epoch == core.epoch() {
        PeerMessage::Listed(list_local_keys(core, hints, &view, list))
    } else {
        PeerMessage::Declined(Decline::OtherRing)
    };
    core.send(from, head, answer);
}

/// The keys of this node in a range of tokens, as far as the budget goes.
pub(super) fn list_local_keys<D: Disk>(
    core: &mut Core<D>,
    hints: &Hints,
    view: &View,
    list: &List,
) -> Listed {
    let mut listed = scan(core, hints, view, list);
    let now_ms = list.began_ms.unwrap_or(core.now.wall_ms);
    for of_slot in &mut listed.slots {
        of_slot
            .keys
            .retain(|(key, _)| !key.is_subkey() || !has_expired(core, &key.parent(), now_ms));
    }
    listed
}

/// Whether all members and increments of a key have expired, as far as this replica knows. In doubt
/// they have not, because a list may have a key too many, but none too few.
fn has_expired<D: Disk>(core: &mut Core<D>, key: &Key, now_ms: u64) -> bool {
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

/// Like [`list_local_keys`], but with the collections that have expired.
fn scan<D: Disk>(core: &Core<D>, hints: &Hints, view: &View, list: &List) -> Listed {
    let mut budget = Budget {
        keys: list.limit as usize,
        bytes: list.bytes as usize,
        steps: core.config.list_steps,
    };
    let mut slots = Vec::new();
    let in_class = |slot: &Slot| slot.shard(list.classes) == list.class;
    for (slot, may_have_keys) in slots_to_visit(core, hints, list).filter(|it| in_class(&it.0)) {
        let first = slot.first_token().max(list.from);
        if budget.is_exhausted() && first > list.from {
            return Listed { through: Token(first.0 - 1), slots };
        }
        budget.steps = budget.steps.saturating_sub(1);
        let is_replica = is_reader(view.ring.partition(slot), view.me);
        let counts = !is_replica || !core.is_catching_up(slot, Scope::Cluster);
        let (clock, expired, keys) = (DotSet::EMPTY, Vec::new(), Vec::new());
        let mut of_slot = ListedSlot { slot, counts, clock, expired, keys };
        let ended = match is_replica {
            true if !may_have_keys => ControlFlow::Continue(()),
            true => add_keys(core, view, list, &mut budget, first, &mut of_slot),
            false => add_hinted(core, hints, list, &mut budget, first, &mut of_slot),
        };
        // A clock is sent even without keys, because it shows which values were deleted. That of a
        // node which is not a replica would mark all values as deleted.
        if is_replica && !(list.is_sparse && of_slot.keys.is_empty() && counts) {
            of_slot.clock = core.store.clock(slot).clone();
        }
        // An omitted slot is taken to be empty and to count for the quorum.
        if !of_slot.clock.is_empty() || !of_slot.keys.is_empty() || !counts {
            let actors = of_slot.clock.by_actor().count();
            budget.bytes = budget.bytes.saturating_sub(OVERHEAD * (1 + actors));
            slots.push(of_slot);
        }
        if let ControlFlow::Break(through) = ended {
            return Listed { through, slots };
        }
    }
    Listed { through: list.through, slots }
}

/// The slots of a list that an answer may have to name, each with whether the index may have
/// wanted keys in it.
fn slots_to_visit<'a, D: Disk>(
    core: &'a Core<D>,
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

/// Adds the wanted keys of a slot. Returns the last token that was listed if the budget ends before
/// the next one.
fn add_keys<D: Disk>(
    core: &Core<D>,
    view: &View,
    list: &List,
    budget: &mut Budget,
    first: Token,
    of_slot: &mut ListedSlot,
) -> ControlFlow<Token> {
    let mut last = None;
    let mut collections = core.store.collections_from(of_slot.slot, first).peekable();
    let mut plain = core.store.keys_from(of_slot.slot, first).peekable();
    loop {
        let typed = collections
            .next_if(|((token, _), _)| plain.peek().is_none_or(|key| *token < key.token));
        let token =
            typed.as_ref().map(|((token, _), _)| *token).or(plain.peek().map(|key| key.token));
        let Some(token) = token.filter(|token| *token <= list.through) else { break };
        budget.visit(token, last, first > list.from)?;
        last = Some(token);
        if let Some((at, collection)) = typed {
            if collection.is_live() && list.wanted.has(at.1.as_bytes()) {
                budget.spend(at.1.as_bytes().len() + OVERHEAD * SAMPLE_DOTS);
                add_collection(core, &at, &collection, of_slot);
            } else if collection.has_ttl_record() && list.wanted.has(at.1.as_bytes()) {
                budget.spend(at.1.as_bytes().len() + OVERHEAD);
                add_ttl_records(core, &at.1, collection.expires_at(), of_slot);
            }
            continue;
        }
        let key = plain.next().expect("it has the token");
        let bytes = key.bytes();
        if !list.wanted.has(&bytes) {
            continue;
        }
        let mut entry = key.dots();
        let expired = key.expired(list.began_ms.unwrap_or(core.now.wall_ms));
        budget.bytes = budget.bytes.saturating_sub(OVERHEAD * expired.len());
        if view.ring.has(Feature::Renewals) && holds(Rule::ListHidden) {
            // Another replica may have a renewal that this one missed, so the requester decides.
            of_slot.expired.extend(expired);
        } else if !expired.is_empty() {
            // The slot's clock has the dots of the omitted values, so they count as deleted.
            let unexpired = entry.values().iter().filter(|(dot, _)| !expired.contains(dot));
            entry = Entry::from_parts(unexpired.copied().collect(), entry.residual().clone());
        }
        if !entry.is_empty() {
            budget.spend(bytes.len() + entry.renewals().bytes() as usize);
            of_slot.keys.push((key.key(), entry));
        }
    }
    ControlFlow::Continue(())
}

/// Lists the TTL records of a key without members in its plain entry, each as a renewal of itself. A
/// value that has replaced the members with `KEEPTTL` may yet get their deadline.
fn add_ttl_records<D: Disk>(
    core: &Core<D>,
    key: &Key,
    deadline: Option<u64>,
    of_slot: &mut ListedSlot,
) {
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
fn add_collection<D: Disk>(
    core: &Core<D>,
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

/// Adds the wanted keys from the hints of a slot that this node does not replicate. Returns like
/// [`add_keys`].
fn add_hinted<D: Disk>(
    core: &Core<D>,
    hints: &Hints,
    list: &List,
    budget: &mut Budget,
    first: Token,
    of_slot: &mut ListedSlot,
) -> ControlFlow<Token> {
    let mut last = None;
    let end =
        Slot::new(of_slot.slot.number() + 1).map_or(u64::MAX, |next| next.first_token().0 - 1);
    for (token, key) in hints.keys_of(first..=Token(end).min(list.through)) {
        budget.visit(token, last, first > list.from)?;
        last = Some(token);
        // The replica that coordinated a command has its members.
        if !key.is_subkey() && list.wanted.has(key.as_bytes()) {
            let (entry, clock) = hints.entry_of(core, &key);
            budget.spend(key.as_bytes().len() + entry.renewals().bytes() as usize);
            of_slot.clock.union(&clock);
            of_slot.keys.push((key, entry));
        }
    }
    ControlFlow::Continue(())
}

/// What is left of an answer's limits.
struct Budget {
    keys: usize,
    bytes: usize,
    /// Keys and slots that may still be looked at.
    steps: usize,
}

impl Budget {
    /// Charges a step for the next key, or ends the scan before its token. `began` says whether the
    /// scan has passed an earlier slot.
    fn visit(&mut self, token: Token, last: Option<Token>, began: bool) -> ControlFlow<Token> {
        // A cursor is a token, so the keys of one token are never split. The first token is always
        // listed, so that the list makes progress.
        if self.is_exhausted() && (began || last.is_some()) && last != Some(token) {
            return ControlFlow::Break(Token(token.0 - 1));
        }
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
