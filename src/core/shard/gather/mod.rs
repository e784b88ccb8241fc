//! Scatter-gather for `explain`, `siblings`, `status` and `doctor`: asks all members, and combines
//! their answers.
//!
//! Invariant: the combined answer names the members that are missing from it. It is sent when all
//! members that are up have answered or are unreachable, or at the timeout.

mod inspect;

use std::collections::{BTreeMap, BTreeSet};

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Epoch, MemberNumber, Token, View};
use ringdove_protocol::wire::{
    Answer, CopyProgress, Count, Counted, Explanation, FailureReason, Inspect, Inspected, Level,
    PeerMessage, Question, RecoveryState, Response, ShardProblems, SiblingInfo, SiblingList,
};

use super::anti_entropy::AntiEntropy;
use super::core::Core;
use super::event::{Effect, Gathered, Origin};
use super::hints::Hints;
use super::in_flight::waiting::Waiting;
use super::replica_sets::classes::{classes, leading_slot};
use super::replies::{Head, ReplyTo};

use inspect::{inspect_locally, local_counts};

pub(super) use inspect::{on_count, on_inspect};

/// A question in flight.
#[derive(Debug)]
pub(super) struct Gather {
    origin: Origin,
    asked: Gathering,
    /// The epoch of this node's ring when it asked.
    epoch: Epoch,
    /// Members whose answer may still come, with the class of slots that it is about.
    waiting: BTreeSet<(MemberNumber, u16)>,
    /// Members that did not answer.
    missing: BTreeSet<MemberNumber>,
}

/// The question, and the answers so far.
#[derive(Debug)]
enum Gathering {
    Explain(Key, BTreeMap<MemberNumber, Inspected>),
    Siblings {
        limit: usize,
        keys: BTreeMap<Key, u16>,
        more: bool,
        catching_up: BTreeSet<MemberNumber>,
    },
    Status(Gathered),
}

/// The questions in flight.
#[derive(Debug, Default)]
pub(super) struct Gathers {
    pub(super) waiting: Waiting<Gather>,
}

impl Gathers {
    /// Begins a client's question that all members must answer.
    pub(super) fn on_question(
        &mut self,
        core: &mut Core,
        hints: &Hints,
        anti_entropy: &AntiEntropy,
        origin: Origin,
        head: Head,
        question: Question,
    ) {
        let reply_to = ReplyTo::Client(origin);
        let limit_max = core.config.list_max;
        match question {
            Question::Explain { bucket, key } => match Key::new(&bucket, &key) {
                Ok(key) if core.is_in_shard(Token::of(&key).slot()) => {
                    self.ask_about(core, hints, origin, key);
                }
                Ok(_) => core.refuse(reply_to, head.token, FailureReason::WrongShard),
                Err(error) => {
                    core.refuse(reply_to, head.token, error.into());
                }
            },
            Question::Siblings { bucket, limit } => {
                let limit = limit.clamp(1, limit_max);
                let (keys, more, catching_up) = (BTreeMap::new(), false, BTreeSet::new());
                let asked = Gathering::Siblings { limit: limit as usize, keys, more, catching_up };
                self.ask_counts(core, hints, anti_entropy, origin, asked, (bucket, limit));
            }
            // Of the problems that `doctor` reports, shards know only which data members lack.
            Question::Status | Question::Doctor => {
                self.ask_counts(
                    core,
                    hints,
                    anti_entropy,
                    origin,
                    Gathering::Status(Gathered::default()),
                    (None, 0),
                );
            }
            Question::Members
            | Question::Ring
            | Question::Plan { .. }
            | Question::Change { .. }
            | Question::Force { .. }
            | Question::Keys { .. } => {
                core.refuse(reply_to, head.token, FailureReason::NotForShards);
            }
        }
    }

    /// Asks all members that are up for their counts of this shard's slots.
    fn ask_counts(
        &mut self,
        core: &mut Core,
        hints: &Hints,
        anti_entropy: &AntiEntropy,
        origin: Origin,
        asked: Gathering,
        (bucket, limit): (Option<String>, u32),
    ) {
        let Some(view) = core.view.clone() else { return };
        let id = core.ids.draw();
        let mut gather = new_gather(core, origin, asked);
        for member in others(core) {
            if !view.is_up(member) {
                gather.missing.insert(member);
                continue;
            }
            let classes = classes(core.config.shards, &view, member);
            for class in core.own_classes(classes) {
                let count = Count { class, classes, bucket: bucket.clone(), limit };
                core.send(member, Head::slot(leading_slot(class), id), PeerMessage::Count(count));
                gather.waiting.insert((member, class));
            }
        }
        let (class, classes) = (core.config.shard, core.config.shards);
        let count = Count { class, classes, bucket, limit };
        let own = local_counts(core, hints, anti_entropy, &view, &count);
        gather.waiting.insert((view.me, class));
        self.insert(core, id, gather);
        self.on_progress(id, &anti_entropy.progress(core, &view, &count));
        self.on_counted(core, id, view.me, class, own);
    }

    /// Adds what a shard knows of the members' copies.
    pub(super) fn on_progress(&mut self, id: u64, parts: &[(MemberNumber, CopyProgress)]) {
        let Some(mut gather) = self.waiting.take(id) else { return };
        if let Gathering::Status(gathered) = &mut gather.asked {
            for (member, part) in parts {
                gathered.recovering.entry(*member).or_default().copy.add(part);
            }
        }
        self.waiting.restore(id, gather);
    }

    /// Notes the epoch under which a member has counted. Members with different rings may each leave
    /// a slot to the other, so the one with the older ring is reported as behind.
    pub(super) fn on_epoch(&mut self, core: &Core, id: u64, from: MemberNumber, epoch: Epoch) {
        let Some(gather) = self.waiting.take(id) else { return };
        let asked_under = gather.epoch;
        self.waiting.restore(id, gather);
        if epoch != asked_under {
            let behind = if epoch < asked_under { from } else { core.me() };
            let part = CopyProgress { may_be_behind: true, ..CopyProgress::default() };
            self.on_progress(id, &[(behind, part)]);
        }
    }

    /// Asks all members that are up for everything that they have of a key.
    fn ask_about(&mut self, core: &mut Core, hints: &Hints, origin: Origin, key: Key) {
        let token = Token::of(&key);
        let asked = Gathering::Explain(key.clone(), BTreeMap::new());
        let id = core.ids.draw();
        let mut gather = new_gather(core, origin, asked);
        // Members outside the replica set are asked too, because they may keep hints.
        for member in others(core) {
            if core.is_up(member) {
                let inspect = PeerMessage::Inspect(Inspect { key: key.clone() });
                core.send(member, Head::key(token, id), inspect);
                gather.waiting.insert((member, 0));
            } else {
                gather.missing.insert(member);
            }
        }
        gather.waiting.insert((core.me(), 0));
        self.insert(core, id, gather);
        inspect_locally(core, hints, id, key);
    }

    fn insert(&mut self, core: &Core, id: u64, gather: Gather) {
        let wake = core.now.elapsed + core.config.question_timeout;
        self.waiting.insert(id, wake, 0, gather);
    }

    /// Adds what a member, or this node itself, has of a key.
    pub(super) fn on_inspected(
        &mut self,
        core: &mut Core,
        id: u64,
        from: MemberNumber,
        inspected: Inspected,
    ) {
        let Some(mut gather) = self.waiting.take(id) else { return };
        if let Gathering::Explain(_, replicas) = &mut gather.asked
            && gather.waiting.remove(&(from, 0))
        {
            replicas.insert(from, inspected);
        }
        self.finish_if_complete(core, id, gather);
    }

    /// Adds the counts of a member, or of this node itself, for a class of slots.
    pub(super) fn on_counted(
        &mut self,
        core: &mut Core,
        id: u64,
        from: MemberNumber,
        class: u16,
        counted: Counted,
    ) {
        let Some(mut gather) = self.waiting.take(id) else { return };
        if gather.waiting.remove(&(from, class)) {
            match &mut gather.asked {
                Gathering::Explain(..) => {}
                Gathering::Siblings { keys, more, catching_up, .. } => {
                    *more |= counted.more;
                    // A hint may conflict with what its replica has. While a member is down, its
                    // own name tells more than the names of those that keep its hints.
                    let delivers_hints =
                        counted.hints > 0 && gather.missing.is_empty() && catching_up.is_empty();
                    if counted.behind > 0 || counted.recovering > 0 || delivers_hints {
                        catching_up.insert(from);
                    }
                    for (key, count) in counted.siblings {
                        // Replicas may disagree until they converge. The highest count is shown.
                        let most = keys.entry(key).or_default();
                        *most = count.max(*most);
                    }
                }
                Gathering::Status(gathered) => {
                    gathered.keys += counted.keys;
                    gathered.bytes += counted.bytes;
                    gathered.conflicts += counted.conflicts;
                    gathered.hints += counted.hints;
                    let ShardProblems { unreadable, is_key_memory_full } = counted.problems();
                    let lags = counted.recovering > 0 || counted.behind > 0;
                    if lags || is_key_memory_full || !unreadable.is_empty() {
                        let Counted { recovering: slots, missed, behind, .. } = counted;
                        let missed = missed.into_iter().collect();
                        let own = from == core.me();
                        // The answer does not carry a member's limit, so only this node's is known.
                        let limit = if own { core.config.key_memory_max } else { 0 };
                        let full_key_memory = is_key_memory_full.then_some(limit);
                        let more = RecoveryState {
                            slots,
                            missed,
                            behind,
                            full_key_memory,
                            unreadable,
                            ..RecoveryState::default()
                        };
                        gathered.recovering.entry(from).or_default().add(more);
                    }
                }
            }
        }
        self.finish_if_complete(core, id, gather);
    }

    /// Stops waiting for a member whose connection broke.
    pub(super) fn on_peer_lost(
        &mut self,
        core: &mut Core,
        id: u64,
        mut gather: Gather,
        from: MemberNumber,
    ) {
        let before = gather.waiting.len();
        gather.waiting.retain(|(member, _)| *member != from);
        if gather.waiting.len() < before {
            gather.missing.insert(from);
        }
        self.finish_if_complete(core, id, gather);
    }

    /// Answers at the timeout, without the members that are late.
    pub(super) fn on_timer(&mut self, core: &mut Core, id: u64, mut gather: Gather) {
        let late: BTreeSet<MemberNumber> = gather.waiting.iter().map(|(from, _)| *from).collect();
        gather.missing.extend(late);
        gather.waiting.clear();
        self.finish_if_complete(core, id, gather);
    }

    fn finish_if_complete(&mut self, core: &mut Core, id: u64, gather: Gather) {
        if !gather.waiting.is_empty() {
            return self.waiting.restore(id, gather);
        }
        self.waiting.remove(id);
        let view = core.view.clone().expect("admitted only with a ring");
        let Gather { origin, asked, missing, .. } = gather;
        let reply_to = ReplyTo::Client(origin);
        match asked {
            Gathering::Explain(key, replicas) => {
                let token = Token::of(&key);
                let explanation = Explanation::of(&view, &key, &replicas, names(&view, &missing));
                core.reply(reply_to, token, Response::Answer(Answer::Explain(explanation)));
            }
            Gathering::Siblings { limit, keys, more, catching_up } => {
                let more = more || keys.len() > limit;
                let line = |(key, siblings): (Key, u16)| SiblingInfo {
                    bucket: key.bucket().to_owned(),
                    key: key.key().to_vec(),
                    siblings,
                };
                let keys = keys.into_iter().take(limit).map(line).collect();
                let lacks_quorum = view.ring.partitions.iter().any(|it| {
                    let answered = it.row.iter().filter(|replica| !missing.contains(replica));
                    answered.count() < Level::Quorum.needed(it.row.len())
                });
                let missing = names(&view, &(&missing | &catching_up));
                let list = SiblingList { keys, more, missing, lacks_quorum };
                core.reply(reply_to, Token(0), Response::Answer(Answer::Siblings(list)));
            }
            Gathering::Status(gathered) => {
                let gathered = Gathered { missing: missing.into_iter().collect(), ..gathered };
                // The control plane adds what it knows of the ring and the members.
                core.effects.push(Effect::Gathered(origin, gathered));
            }
        }
    }
}

fn new_gather(core: &Core, origin: Origin, asked: Gathering) -> Gather {
    Gather {
        origin,
        asked,
        epoch: core.epoch(),
        waiting: BTreeSet::new(),
        missing: BTreeSet::new(),
    }
}

fn others(core: &Core) -> Vec<MemberNumber> {
    let view = core.view.as_ref().expect("admitted only with a ring");
    let members = view.ring.members.iter().map(|member| member.number);
    members.filter(|member| *member != view.me).collect()
}

/// The names of these members.
pub(super) fn names(view: &View, members: &BTreeSet<MemberNumber>) -> Vec<String> {
    members.iter().map(|number| view.name_of(*number)).collect()
}
