//! Lists keys, a page at a time, from all replicas that are up.
//!
//! 1. The shard chooses a range of tokens that should fill a page (`range`).
//! 2. It sends `List` to each replica. Each one, and the shard itself, returns its keys of that
//!    range with their dots, and the clocks of the slots (`scan`).
//! 3. The shard joins the answers (`join`), and the node merges the pages of its shards (`merge`).
//!
//! No value is read, because a key's dots and its slot's clock tell what a read would find. Each
//! replica also sends the key's renewals, and names the values that had expired when the page
//! began. A later time would be wrong: a TTL may have been extended after the others answered. The keys
//! of a serial bucket go by the clock of its coordinator instead, through which all their writes pass.
//!
//! A list of one bucket is *sparse* at first: the replicas skip the slots without a wanted key, so
//! a small bucket costs little. If one has skipped a slot in which another lists a key, that key
//! may have been deleted. The page is then asked for again, with all clocks.
//!
//! A page in byte order takes two such rounds (`sorted`): one for the names in its range (`names`),
//! and one for their entries.
//!
//! Invariant: a page has every key that a quorum read is sure to find, or it names the members
//! without which there is no quorum. All members are asked under one ring.

mod join;
mod merge;
mod names;
mod range;
mod scan;
mod sorted;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ringdove_protocol::ring::{MemberNumber, Ring, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{
    ClusterAnswer, FailureReason, KeyBounds, KeyFilter, KeyPage, KeyQuery, List, Listed, NameRange,
    PeerMessage, Response, TypedKeyPage,
};

use self::sorted::SortedPage;
use super::core::Core;
use super::event::Origin;
use super::gather;
use super::hints::Hints;
use super::in_flight::gate::Held;
use super::in_flight::waiting::Waiting;
use super::replica_sets::classes::{classes, leading_slot};
use super::replica_sets::votes::{is_reader, readers};
use super::replies::{Head, ReplyTo};

pub use merge::{merge_pages, merge_sorted_pages};
pub(super) use scan::{on_list, warm_list};

/// The least number of bytes that a member may send, however many members are asked.
const ANSWER_BYTES_MIN: usize = 16 << 10;
/// After a quarter of the timeout, a page is answered without the late members if the others are a
/// quorum.
const STRAGGLER_WAIT_DIVISOR: u32 = 4;
/// A page that the change of a ring has overtaken is asked for again with its limit divided by this.
const RETRY_LIMIT_DIVISOR: u32 = 4;

/// The page that a client asks for.
#[derive(Debug, Clone)]
struct PageRequest {
    wanted: KeyFilter,
    from: Token,
    limit: u32,
    is_sparse: bool,
    /// See [`KeyQuery::for_deletion`].
    for_deletion: bool,
    /// How long each round waits for the members that a quorum needs.
    patience: Duration,
    /// The state of a page in byte order.
    sorted: Option<SortedPage>,
}

/// What a member answered for a class of slots.
#[derive(Debug)]
struct ReplicaList {
    member: MemberNumber,
    class: u16,
    classes: u16,
    listed: Listed,
}

/// A page whose answers are being collected.
#[derive(Debug)]
pub(super) struct PageDraft {
    origin: Origin,
    asked: PageRequest,
    deadline: Duration,
    /// The wall clock before the members were asked.
    began_ms: u64,
    /// The ring under which all members are asked.
    ring: Arc<Ring>,
    /// The last token of the page, unless a member stops earlier.
    through: Token,
    /// Members whose answer may still come, with the class of slots that it is about.
    waiting: BTreeSet<(MemberNumber, u16)>,
    parts: Vec<ReplicaList>,
    /// Whether a member has another ring than this node. Both will soon have the newer one.
    other_ring: bool,
    /// What this shard has yet to list itself, while that waits for the disk.
    own_list: Option<List>,
}

/// The pages whose answers are being collected.
#[derive(Debug, Default)]
pub(super) struct Lists {
    pub(super) waiting: Waiting<PageDraft>,
}

impl Lists {
    /// Begins the page of keys that a client asks for. With bounds it is in byte order.
    pub(super) fn on_question(
        &mut self,
        core: &mut Core,
        hints: &Hints,
        origin: Origin,
        query: KeyQuery,
        bounds: Option<KeyBounds>,
    ) {
        let KeyQuery { bucket, prefix, after, limit, for_deletion, patience_ms } = query;
        let patience = core.config.question_patience(patience_ms);
        let wanted = KeyFilter { bucket, prefix };
        let limit = limit.clamp(1, core.config.list_max);
        let asked = match bounds {
            None => KeyPage::first_token(&after).map(|from| PageRequest {
                for_deletion,
                patience,
                is_sparse: wanted.bucket.is_some(),
                wanted,
                from,
                limit,
                sorted: None,
            }),
            Some(KeyBounds { start, end, has_history }) => {
                KeyBounds::first_name(&after).map(|from| PageRequest {
                    for_deletion,
                    patience,
                    wanted,
                    from: Token(0),
                    limit: sorted::share_of(limit, core.config.shards),
                    is_sparse: false,
                    sorted: Some(SortedPage::new(NameRange {
                        from,
                        bounds: KeyBounds::new(start, end).with_history(has_history),
                    })),
                })
            }
        };
        let Some(asked) = asked else {
            return core.refuse(ReplyTo::Client(origin), Token(0), FailureReason::InvalidCursor);
        };
        self.begin(core, hints, origin, asked, core.now.elapsed + patience);
    }

    /// Asks all replicas that are up, and the members that may keep hints.
    fn begin(
        &mut self,
        core: &mut Core,
        hints: &Hints,
        origin: Origin,
        mut asked: PageRequest,
        deadline: Duration,
    ) {
        let Some(view) = core.view.clone() else { return };
        let id = core.ids.draw();
        let through;
        (asked.from, through) = match &asked.sorted {
            Some(sorted) => sorted.tokens(),
            None => (asked.from, range::last_token(core, &view, &asked)),
        };
        let mut members = replicas(&view.ring, asked.from, through);
        // While a replica is down, any member may keep hints of writes that no replica has.
        let needs_hints = members.iter().any(|member| !view.is_up(*member));
        if needs_hints {
            members.extend(view.ring.members.iter().map(|member| member.number));
        }
        members.retain(|member| view.is_up(*member));
        // The members share one budget, so that a page's memory does not grow with the cluster.
        let bytes = core.config.list_bytes_max / members.len().max(1);
        let bytes = u32::try_from(bytes.max(ANSWER_BYTES_MIN)).unwrap_or(u32::MAX);
        let mut draft = PageDraft {
            origin,
            asked,
            deadline,
            began_ms: core.now.wall_ms,
            ring: Arc::clone(&view.ring),
            through,
            waiting: BTreeSet::new(),
            parts: Vec::new(),
            other_ring: false,
            own_list: None,
        };
        for member in members {
            let is_me = member == view.me;
            let own_shards = core.config.shards;
            let classes = if is_me { own_shards } else { classes(own_shards, &view, member) };
            for class in core.own_classes(classes) {
                let may_know = |token: Token| {
                    token.slot().shard(classes) == class
                        && (needs_hints || is_reader(view.ring.partition(token.slot()), member))
                };
                let asked = &draft.asked;
                let list = List {
                    class,
                    classes,
                    from: asked.from,
                    through,
                    wanted: asked.wanted.clone(),
                    limit: asked.limit,
                    bytes,
                    is_sparse: asked.is_sparse,
                    began_ms: Some(draft.began_ms),
                    selection: asked.sorted.as_ref().map(|it| it.selection_for(may_know)),
                };
                draft.waiting.insert((member, class));
                if is_me {
                    draft.own_list = Some(list);
                } else {
                    core.send(member, Head::slot(leading_slot(class), id), PeerMessage::List(list));
                }
            }
        }
        let straggler_wait = core.config.question_timeout / STRAGGLER_WAIT_DIVISOR;
        self.waiting.begin(id, (core.now.elapsed + straggler_wait).min(deadline), 0);
        if let Some(token) = draft.own_list.as_ref().and_then(|list| warm_list(core, id, list)) {
            core.gate.hold(token, Held::List(id));
            return self.waiting.restore(id, draft);
        }
        self.list_own_keys(core, hints, id, draft);
    }

    /// Goes on with a page whose rows have been read from the disk, unless it has ended.
    pub(super) fn on_gate_open(&mut self, core: &mut Core, hints: &Hints, id: u64) {
        if let Some(draft) = self.waiting.take(id) {
            self.list_own_keys(core, hints, id, draft);
        }
    }

    fn list_own_keys(&mut self, core: &mut Core, hints: &Hints, id: u64, mut draft: PageDraft) {
        if let Some(list) = draft.own_list.take() {
            let List { class, classes, .. } = list;
            let member = core.me();
            draft.waiting.remove(&(member, class));
            match scan::list_under(core, hints, draft.ring.epoch, &list) {
                Some(listed) => draft.parts.push(ReplicaList { member, class, classes, listed }),
                None => draft.other_ring = true,
            }
        }
        self.advance(core, hints, id, draft);
    }

    /// Adds a member's keys to the page.
    pub(super) fn on_listed(
        &mut self,
        core: &mut Core,
        hints: &Hints,
        id: u64,
        mut draft: PageDraft,
        (member, class): (MemberNumber, u16),
        listed: Listed,
    ) {
        if !draft.waiting.remove(&(member, class)) {
            return self.waiting.restore(id, draft);
        }
        let classes = core.classes_with(member);
        draft.parts.push(ReplicaList { member, class, classes, listed });
        self.advance(core, hints, id, draft);
    }

    /// Stops waiting for a member that does not answer, or whose release cannot list keys.
    pub(super) fn on_peer_lost(
        &mut self,
        core: &mut Core,
        hints: &Hints,
        id: u64,
        mut draft: PageDraft,
        from: MemberNumber,
    ) {
        draft.waiting.retain(|(member, _)| *member != from);
        self.advance(core, hints, id, draft);
    }

    /// Stops waiting for a member that has another ring than this node.
    pub(super) fn on_other_ring(
        &mut self,
        core: &mut Core,
        hints: &Hints,
        id: u64,
        mut draft: PageDraft,
        from: MemberNumber,
    ) {
        draft.other_ring = true;
        self.on_peer_lost(core, hints, id, draft, from);
    }

    /// Handles the page's timer: some members are late, or it is time to ask again under a newer
    /// ring.
    pub(super) fn on_timer(&mut self, core: &mut Core, hints: &Hints, id: u64, draft: PageDraft) {
        // With no answer pending, the timer was set to ask again.
        if core.now.elapsed < draft.deadline && draft.waiting.is_empty() {
            self.waiting.remove(id);
            let PageDraft { origin, mut asked, deadline, .. } = draft;
            // During a rebalancing the ring changes so often that a long scan may never fit between
            // two changes.
            if asked.sorted.is_none() {
                asked.limit = asked.limit.div_ceil(RETRY_LIMIT_DIVISOR);
            }
            return self.begin(core, hints, origin, asked, deadline);
        }
        let (page, missing) = draft.page(&core.config);
        // Without a quorum the late members are needed, so they get the rest of the timeout.
        if core.now.elapsed < draft.deadline && !missing.is_empty() {
            self.waiting.rearm(id, draft.deadline);
            return self.waiting.restore(id, draft);
        }
        self.finish(core, hints, id, draft, page, missing);
    }

    fn advance(&mut self, core: &mut Core, hints: &Hints, id: u64, draft: PageDraft) {
        if !draft.waiting.is_empty() {
            return self.waiting.restore(id, draft);
        }
        let (page, missing) = draft.page(&core.config);
        // The rings will soon agree, so a retry is better than a page without a quorum.
        if draft.other_ring && !missing.is_empty() && core.now.elapsed < draft.deadline {
            let soon = core.now.elapsed + core.config.replica_set_retry;
            self.waiting.rearm(id, soon.min(draft.deadline));
            return self.waiting.restore(id, draft);
        }
        self.finish(core, hints, id, draft, page, missing);
    }

    fn finish(
        &mut self,
        core: &mut Core,
        hints: &Hints,
        id: u64,
        mut draft: PageDraft,
        mut page: TypedKeyPage,
        mut missing: BTreeSet<MemberNumber>,
    ) {
        if draft.asked.is_sparse && draft.lacks_clocks() {
            // The second attempt gets its own time, because a late member may have used this up.
            draft.deadline = core.now.elapsed + draft.asked.patience;
            draft.asked.is_sparse = false;
            if !holds(Rule::ListAsksAgain) {
                draft.waiting.clear();
                self.waiting.rearm(id, core.now.elapsed);
                return self.waiting.restore(id, draft);
            }
            self.waiting.remove(id);
            return self.begin(core, hints, draft.origin, draft.asked, draft.deadline);
        }
        self.waiting.remove(id);
        if let Some(mut sorted) = draft.asked.sorted.take() {
            if sorted.on_round((&draft.parts, page), missing, draft.asked.limit) {
                let asked = PageRequest { sorted: Some(sorted), ..draft.asked };
                let deadline = core.now.elapsed + asked.patience;
                return self.begin(core, hints, draft.origin, asked, deadline);
            }
            (page, missing) = sorted.finish();
        }
        let missing =
            core.view.as_ref().map_or_else(Vec::new, |view| gather::names(view, &missing));
        // The node drops the types when it has merged the pages, if the client has not asked.
        let answer = Response::ClusterAnswer(ClusterAnswer::Keys(TypedKeyPage { missing, ..page }));
        core.reply(ReplyTo::Client(draft.origin), Token(0), answer);
    }
}

/// All replicas of a range of tokens, each once.
fn replicas(ring: &Ring, from: Token, through: Token) -> BTreeSet<MemberNumber> {
    let (first, last) = (ring.partition_index(from.slot()), ring.partition_index(through.slot()));
    ring.partitions[first..=last.max(first)].iter().flat_map(readers).collect()
}
