//! Reads that lead to commands on a counter or a collection.
//!
//! A survey only collects the replicas' clocks. Any other read that finds subkeys on a replica is
//! handed over as well, because its plain values alone would be a wrong answer.
//!
//! Not here: the commands (`shard::commands`).

use bytes::Bytes;
use ringdove_protocol::causality::{Dot, Renewal, Seen};
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{Command, Get, Level, Read};

use super::{GetRequest, Purpose};
use crate::shard::core::Core;
use crate::shard::in_flight::continuations::Ready;
use crate::shard::in_flight::typed::{Agreement, ReplyForm, Survey, TypedRequest};
use crate::shard::local_replica::{is_number, may_be_number};
use crate::storage::ValuePointer;

impl GetRequest {
    /// Whether the read ends with its clocks, and not with its values.
    pub(super) fn is_typed(&self, core: &Core) -> bool {
        let has_subkeys = || {
            self.met_subkeys && holds(Rule::ReportSubkeys)
                || core.store.is_typed(self.token, self.key.as_bytes())
        };
        match &self.purpose {
            Purpose::Survey { .. } => true,
            Purpose::ShowPlain => false,
            // A context selects plain values.
            Purpose::Renew(requested) => requested.only.is_none() && has_subkeys(),
            Purpose::Show | Purpose::Remove(_) => has_subkeys(),
        }
    }

    /// Whether the read may leave the expiry of plain values to the commands.
    fn may_hand_over(&self) -> bool {
        match &self.purpose {
            Purpose::Show | Purpose::Remove(_) => true,
            Purpose::Renew(requested) => requested.only.is_none(),
            Purpose::Survey { .. } | Purpose::ShowPlain => false,
        }
    }

    /// Whether the read would hide a value, although one that it has replaced has a running renewal.
    /// A value that was written with `KEEPTTL` gets that renewal when the local copy catches up,
    /// which the commands wait for.
    pub(super) fn may_miss_kept_ttl(&self, core: &Core, joined: &Seen<()>) -> bool {
        let is_orphaned = |(_, renewal): &(Dot, Renewal)| {
            renewal.deadline.is_none_or(|at| at > self.began_ms)
                && joined.dots().all(|dot| dot != renewal.value)
        };
        !self.ahead.is_empty()
            && self.may_hand_over()
            && self.answers.values().flat_map(|it| it.renewals.all()).any(is_orphaned)
            && joined.dots().any(|dot| self.hides(core, joined, dot))
            && holds(Rule::KeptTtlFollows)
    }

    /// Whether the read would delete a value whose ended renewal is still needed. The commands must
    /// do that, because they keep it as a TTL record.
    pub(super) fn ends_needed_renewal(&self, core: &mut Core, joined: &Seen<()>) -> bool {
        let is_ended = |dot: &Dot| joined.renewals.renews(*dot) && self.hides(core, joined, *dot);
        let ended = Vec::from_iter(joined.dots().filter(is_ended));
        if !self.may_hand_over() || ended.is_empty() || !self.has_majority(core) {
            return false;
        }
        let local = core.local_entry(self.slot(), &self.key);
        ended.into_iter().any(|dot| {
            let longest = joined.renewals.of(dot).max_by_key(|(_, it)| it.deadline);
            let is_missed = longest.is_some_and(|(_, it)| core.may_be_missed(self.slot(), it));
            // Only the commands can wait for the disk in order to find out.
            let could_be_number = |pointer: &ValuePointer| {
                let read = core.store.read_at_once(*pointer);
                read.is_none_or(|read| read.is_ok_and(|value| is_number(&value)))
            };
            is_missed
                || local.value(dot).filter(|it| may_be_number(**it)).is_some_and(could_be_number)
        })
    }

    fn has_majority(&self, core: &Core) -> bool {
        let replicas =
            core.view.as_ref().map_or(0, |view| view.ring.replica_set(self.slot()).len());
        self.counted() >= Level::Quorum.needed(replicas)
    }

    /// What a read that has enough answers has found out about the replicas.
    pub(super) fn take_survey(&mut self, core: &Core) -> Survey {
        let mut ahead = std::mem::take(&mut self.ahead);
        ahead.retain(|(member, _)| {
            self.answers.contains_key(member) && !self.recovering.contains(member)
        });
        let counts =
            |it: &&MemberNumber| self.answers.contains_key(it) && !self.recovering.contains(it);
        let agrees = |it: &&MemberNumber| core.is_me(**it) || self.agreeing.contains(it);
        let replicas = self.replica_set.iter().filter(counts).filter(agrees).count() as u8;
        let (answered, needed) = self.reported_answers();
        let others = self.clocks.iter().filter(|(it, _)| self.counts(**it) && !core.is_me(**it));
        Survey {
            began_ms: self.began_ms,
            ahead,
            clocks: others.map(|(member, clock)| (*member, clock.clone())).collect(),
            answered,
            needed,
            is_majority: self.has_majority(core),
            agreement: Agreement { replicas, durable: self.durable },
        }
    }

    /// Passes a read that has enough answers on to the commands.
    pub(super) fn hand_over(&mut self, core: &mut Core) {
        let Some(reply_to) = self.reply_to.take() else { return };
        let survey = self.take_survey(core);
        let (key, terms, deadline) = (self.key.clone(), (self.level, self.options), self.deadline);
        let request = match std::mem::replace(&mut self.purpose, Purpose::Show) {
            Purpose::Survey { group, .. } => {
                return core.ready.push_back(Ready::Surveyed(group, survey));
            }
            Purpose::Remove(_) => TypedRequest::reading(
                (reply_to, ReplyForm::Sweep(Vec::new())),
                key,
                Vec::new(),
                terms,
                deadline,
            ),
            Purpose::Renew(requested) => {
                TypedRequest::renewal(reply_to, requested.write, &requested.renew, deadline)
            }
            Purpose::Show | Purpose::ShowPlain => {
                let get = Get {
                    key: key.clone(),
                    floor: match self.floor.is_empty() {
                        true => Bytes::new(),
                        false => core.seal_context(&key, &self.floor),
                    },
                    level: self.level,
                    timeout_ms: 0,
                    forwarded: false,
                };
                let plain =
                    Box::new((Read::from(get).with_options(self.options), self.floor.clone()));
                let explain =
                    Command::Explain { data_type: DataType::String, member: Bytes::new() };
                let commands = vec![Command::Describe, Command::GET, explain];
                TypedRequest::reading(
                    (reply_to, ReplyForm::Read(plain)),
                    key,
                    commands,
                    terms,
                    deadline,
                )
            }
        };
        core.ready.push_back(Ready::Typed(Box::new((request, Some(survey)))));
    }
}
