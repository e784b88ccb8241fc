//! Coordinates a change of a key's TTL: reads the dots and deadlines, then writes a renewal for
//! each unexpired value.
//!
//! ```text
//! request ─▶ read (`get`) ─▶ join the local entry, test the conditions, mint ─▶ write (`put`)
//! ```
//!
//! Invariant: no value is written, so a renewal cannot revive or hide one. Not here: what a renewal
//! means (`causality::renewal`), and the request (`wire::requests::renew`).

use ringdove_protocol::causality::{Dot, DotSet, Renewal, Seen};
use ringdove_protocol::ring::Token;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{Action, Basis, Get, Operation, Put, Read, Renew, Request, Write};

use crate::shard::Shard;
use crate::shard::core::Core;
use crate::shard::get::Purpose;
use crate::shard::in_flight::continuations::{PendingRenewal, RenewRequest};
use crate::shard::in_flight::typed::{ReplyForm, Survey, TypedRequest, timeout_ms};
use crate::shard::replies::ReplyTo;

impl Shard {
    /// Starts a renewal with its read. This node is a replica of the key. `write` has the key, the
    /// write level, the options and the timeout.
    pub(in crate::shard) fn begin_renewal(
        &mut self,
        reply_to: ReplyTo,
        write: Write,
        renew: Renew,
    ) {
        let put = &write.put;
        let token = Token::of(&put.key);
        let (key, timeout_ms) = (put.key.clone(), put.timeout_ms);
        let get =
            Get { key, floor: renew.only.clone(), level: renew.read, timeout_ms, forwarded: false };
        // The context is opened like the floor of a read, but only selects values: the read below
        // does not wait for it.
        let only = match self.core.floor_of(&get.key, &get.floor) {
            Ok(only) => (!renew.only.is_empty()).then_some(only),
            Err(reason) => return self.core.refuse(reply_to, token, reason),
        };
        let read = Read::from(get).with_options(write.options);
        let purpose = Purpose::Renew(Box::new(RenewRequest { write, renew, only }));
        self.gets.coordinate(&mut self.core, reply_to, token, read, DotSet::EMPTY, purpose);
    }

    /// Writes the renewals once the read has ended, if the conditions hold.
    pub(in crate::shard) fn write_renewal(&mut self, renewing: PendingRenewal) {
        let PendingRenewal { reply_to, requested, mut seen, deadlines, survey, deadline } =
            renewing;
        let began_ms = survey.began_ms;
        let RenewRequest { write: Write { put, options, .. }, renew, only } = requested;
        let (core, token) = (&mut self.core, Token::of(&put.key));
        let slot = token.slot();
        // The ring may have changed during the read.
        if !core.view.as_ref().is_some_and(|view| view.is_replica(slot)) {
            let operation = Operation::new(put.key, Action::Renew(renew))
                .with_level(put.level, put.strict)
                .with_options(options);
            return self.forwards.pass_on(
                &mut self.core,
                reply_to,
                Request::Operation(operation),
                deadline,
            );
        }
        // Another renewal may have been minted here during the read. This one must replace it, so
        // that renewals through one node are ordered, and a value has at most one renewal of each
        // actor.
        if holds(Rule::OwnCopyAgain) {
            let own = core.local_entry(slot, &put.key).map(|_, _| ());
            seen.join(&Seen::of(&own, core.store.clock(slot)));
        }
        let deadline_of = |dot: Dot| {
            // A value that has arrived here during the read is in none of its answers.
            let own = deadlines
                .get(&dot)
                .copied()
                .unwrap_or_else(|| core.store.expires(token, &put.key, dot));
            (dot, seen.renewals.deadline(dot, own))
        };
        let meant = seen.dots().filter(|dot| only.as_ref().is_none_or(|only| only.contains(*dot)));
        // Expiry is judged by the time before the replicas were asked, because their answers may
        // lack renewals that were written later.
        let unexpired = meant.map(deadline_of).filter(|(_, at)| at.is_none_or(|at| at > began_ms));
        let (values, ends): (Vec<Dot>, Vec<Option<u64>>) = unexpired.unzip();
        // A TTL starts after the read, so that a slow read cannot turn a short TTL into a delete.
        let new = renew.deadline_at(core.now.wall_ms);
        if !renew.conditions.hold_for(ends.into_iter(), new) {
            // The commands have the rule for answering a write that has found nothing to do.
            let values = u16::try_from(values.len()).unwrap_or(u16::MAX);
            let terms = (renew.read, options);
            let to = (reply_to, ReplyForm::Unrenewed { renew: Box::new(renew), values });
            let mut request = TypedRequest::reading(to, put.key, Vec::new(), terms, deadline);
            request.terms.write = Some((put.level, put.strict));
            return self.coordinator().begin_typed(request, Some(survey));
        }
        let Survey { answered, needed, .. } = survey;
        let is_short = options.available && answered < needed;
        let timeout_ms = timeout_ms(core.now.elapsed, deadline);
        // The put has no operation ID: a retry reads again, and is not matched with an earlier
        // attempt.
        let put = Put { timeout_ms, ..put };
        // As in Redis, a deadline in the past deletes the values.
        if new.is_some_and(|at| at <= core.now.wall_ms) {
            let basis =
                Basis::Context(core.seal_context(&put.key, only.as_ref().unwrap_or(&seen.context)));
            let delete = Write::from(Put { basis, ..put }).with_options(options);
            return self.puts.expire(core, &mut self.hints, reply_to, delete, is_short);
        }
        let renewals = renewals_of(core, &seen, &values, new);
        let write = Write::from(put).with_options(options);
        self.puts.renew(core, &mut self.hints, reply_to, write, renewals, is_short);
    }
}

/// The renewals that give these values a new deadline.
fn renewals_of(
    core: &Core,
    seen: &Seen<()>,
    values: &[Dot],
    deadline: Option<u64>,
) -> Vec<Renewal> {
    // A residual context may cover renewals that no answer showed. Replacing those could shorten a
    // TTL by accident.
    let known = if holds(Rule::RenewalBases) { &seen.bases } else { &seen.context };
    values
        .iter()
        .map(|value| seen.renewals.next(*value, deadline, known, core.now.wall_ms))
        .collect()
}
