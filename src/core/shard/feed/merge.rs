//! Merges the parts of a node's shards into a page of changes and its cursor, or into a reset.
//!
//! Invariant: a position passes a change only if the page has its key. A gap is forgotten only when
//! all journals were read to their ends after the other replicas had the missing writes.

use std::collections::{BTreeMap, BTreeSet};

use ringdove_protocol::ring::{MemberNumber, Ring, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{
    CHANGES_MAX, ChangePage, ChangeQuery, ChangedKey, FeedPositions, Gap, JournalPage,
    JournalPosition, Level, MemberPositions,
};

use crate::shard::event::FeedPart;
use crate::shard::gather::names;

type Pages = BTreeMap<(MemberNumber, u16), JournalPage>;

/// The highest member number that a cluster has assigned.
pub(super) fn highest_number(ring: &Ring) -> u16 {
    ring.members.iter().map(|member| member.number.0).fold(ring.highest, u16::max)
}

/// The answer to a query, from the parts of all shards of a node. The shards have checked the
/// query.
pub fn merge_changes(view: &View, query: &ChangeQuery, parts: Vec<FeedPart>) -> ChangePage {
    let (ring, mut pages, mut missing) = (&*view.ring, Pages::new(), BTreeSet::new());
    for mut part in parts {
        pages.append(&mut part.pages);
        missing.append(&mut part.missing);
    }
    // The view may have changed since the shards asked, and each of them had its own.
    for member in ring.members.iter().map(|it| it.number).filter(|it| *it != view.me) {
        let shards = view.peers.get(&member).map_or(1, |peer| peer.shards.max(1));
        if !(0..shards).all(|shard| pages.contains_key(&(member, shard))) {
            missing.insert(member);
        }
    }
    let before = query.cursor.as_ref().and_then(|cursor| FeedPositions::decode(cursor).ok());
    let from_now = |pages: &Pages, is_reset| ChangePage {
        is_reset,
        missing: names(view, &missing),
        ..ChangePage::new(Vec::new(), positions_at_end(ring, pages).encode())
    };
    let Some(before) = before else { return from_now(&pages, false) };
    let changes = take_changes(&mut pages, query.limit.clamp(1, CHANGES_MAX) as usize);
    let mut positions = advance(ring, &before, &pages);
    if members_with_gaps(&positions) >= smallest_quorum(ring) && holds(Rule::FeedResets) {
        return from_now(&pages, true);
    }
    let has_more = pages.values().any(|page| page.position.next < page.end);
    if !has_more && missing.is_empty() && positions.highest == highest_number(ring) {
        close_gaps(&mut positions, &before);
    }
    let missing = names(view, &missing);
    ChangePage { has_more, missing, ..ChangePage::new(changes, positions.encode()) }
}

/// Takes up to `limit` keys from the pages in turns, and sets the position of each page to its
/// first change that was left.
fn take_changes(pages: &mut Pages, limit: usize) -> Vec<ChangedKey> {
    // The first page in turn varies, so that a small limit starves no journal.
    let first = pages.values().fold(0_u64, |sum, page| sum.wrapping_add(page.position.next));
    let mut open = Vec::from_iter(
        pages.values_mut().map(|page| (page.changes.drain(..), &mut page.position.next)),
    );
    let first = first.checked_rem(open.len() as u64).unwrap_or(0);
    open.rotate_left(first as usize);
    let (mut changes, mut places) = (Vec::<ChangedKey>::new(), BTreeMap::<_, usize>::new());
    while !open.is_empty() {
        open.retain_mut(|(rest, next)| {
            let Some((number, change)) = rest.next() else { return false };
            let key = (change.bucket.clone(), change.key.clone());
            if let Some(place) = places.get(&key) {
                changes[*place].has_conflict |= change.has_conflict;
            } else if changes.len() < limit {
                places.insert(key, changes.len());
                changes.push(change);
            } else {
                **next = number;
                return false;
            }
            true
        });
    }
    changes
}

/// The positions of a consumer that begins now.
fn positions_at_end(ring: &Ring, pages: &Pages) -> FeedPositions {
    let members = ring.members.iter().map(|member| (member.number, MemberPositions::default()));
    let mut members: BTreeMap<_, _> = members.collect();
    for ((member, shard), page) in pages {
        let position = JournalPosition { next: page.end, gap: Gap::None, ..page.position };
        members.entry(*member).or_default().shards.insert(*shard, position);
    }
    FeedPositions { cluster: ring.cluster, highest: highest_number(ring), members }
}

/// The positions after these pages, with the members that have joined or left since.
fn advance(ring: &Ring, before: &FeedPositions, pages: &Pages) -> FeedPositions {
    let (mut members, highest) = (before.members.clone(), highest_number(ring));
    let joined = (before.highest..highest).map(|number| MemberNumber(number + 1));
    for member in joined.chain(ring.members.iter().map(|member| member.number)) {
        members.entry(member).or_default();
    }
    for ((member, shard), page) in pages {
        members.entry(*member).or_default().shards.insert(*shard, page.position);
    }
    for (member, positions) in &mut members {
        // A higher number is that of a member of which only the node before had heard.
        if member.0 <= highest && ring.member(*member).is_none() {
            *positions = MemberPositions { has_left: true, shards: BTreeMap::new() };
        }
    }
    FeedPositions { cluster: ring.cluster, highest: highest.max(before.highest), members }
}

fn members_with_gaps(positions: &FeedPositions) -> usize {
    let has_gap =
        |it: &&MemberPositions| it.has_left || it.shards.values().any(|at| at.gap != Gap::None);
    positions.members.values().filter(has_gap).count()
}

/// The number of replicas that a quorum read asks, in the partition that has the fewest. A read may
/// find none of the other replicas if that many have gaps.
pub fn smallest_quorum(ring: &Ring) -> usize {
    let replicas = ring.partitions.iter().map(|partition| partition.row.len()).min();
    Level::Quorum.needed(replicas.unwrap_or(1)).max(1)
}

/// Forgets the gaps whose writes the other replicas had before their journals were read. A member
/// leaves only after it has handed over its data, or after an operator has given that up.
fn close_gaps(positions: &mut FeedPositions, before: &FeedPositions) {
    positions.members.retain(|member, _| !before.members.get(member).is_some_and(|it| it.has_left));
    for (member, of_member) in &mut positions.members {
        for (shard, position) in &mut of_member.shards {
            let was = before.of(*member, *shard).map(|it| (it.journal, it.gap));
            if position.gap == Gap::Replicated && was == Some((position.journal, Gap::Replicated)) {
                position.gap = Gap::None;
            }
        }
    }
}
