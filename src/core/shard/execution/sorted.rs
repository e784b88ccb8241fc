//! The commands that need the members of a sorted set in the order of their scores.

use bytes::Bytes;
use ringdove_protocol::types::DataType::SortedSet;
use ringdove_protocol::types::{Content, Order, Range, Score};
use ringdove_protocol::wire::CommandResult;

use super::{Execution, Progress, Stop};
use crate::shard::core::orders::CachedOrder;

/// The order of a sorted set with up to this many entries is built for each command, and not kept.
const UNCACHED_MAX: u64 = 32;
/// For each member that it has written, a request that runs at once may put this many members in
/// order. That is enough to build an order again which was discarded because of those writes.
const ORDERED_PER_WRITE: usize = 8;

impl Execution<'_> {
    fn update_score(&mut self, order: &mut Order, member: &[u8]) -> Result<(), Stop> {
        order.set(member, self.content(SortedSet, member)?.and_then(|it| it.score()));
        Ok(())
    }

    /// Brings an order up to date, or pauses on the way.
    fn refresh(&mut self, cached: &mut CachedOrder) -> Result<(), Stop> {
        if self.scratch().is_none() && !self.request.is_transaction {
            if cached.unbuilt_from.is_some_and(|from| from > 0) {
                self.shorten_step();
            }
            return self.update_order(cached);
        }
        // The steps of these requests are their limit, so the order has steps of its own. A serial
        // request begins again after a pause, and must then get further than its own writes.
        let given = self.core.config.members_per_step + ORDERED_PER_WRITE * self.draft.deltas.len();
        let own_steps = std::mem::replace(&mut self.steps, given);
        let result = self.update_order(cached);
        self.steps_given += given - self.steps;
        self.steps = own_steps;
        self.keeps_progress = result == Err(Stop::Pause);
        result
    }

    /// Takes a step that writes nothing, and so needs no room in the batch.
    fn read_step(&mut self) -> Result<(), Stop> {
        self.steps = self.steps.checked_sub(1).ok_or(Stop::Pause)?;
        Ok(())
    }

    /// Goes on building an order, and then updates the members that have changed.
    fn update_order(&mut self, cached: &mut CachedOrder) -> Result<(), Stop> {
        if let Some(from) = cached.unbuilt_from {
            self.await_cells(SortedSet, from)?;
            // One cell more than there are steps, so that the loop pauses unless it is the end.
            for cell in Vec::from_iter(self.cells_of(SortedSet, from).take(self.steps + 1)) {
                cached.unbuilt_from = Some(cell.hash);
                self.read_step()?;
                self.update_score(&mut cached.order, &cell.member)?;
            }
            cached.unbuilt_from = None;
        }
        while let Some(member) = cached.changed.first().cloned() {
            self.read_step()?;
            self.update_score(&mut cached.order, &member)?;
            cached.changed.pop_first();
        }
        Ok(())
    }

    /// Calls `look` with the order of the key's sorted set.
    pub(super) fn with_order<T>(&mut self, look: impl FnOnce(&Order) -> T) -> Result<T, Stop> {
        self.check_type(SortedSet)?;
        let (at, entries) =
            ((self.token, self.key.clone()), self.collection().map_or(0, |it| it.entries()));
        // What is hidden differs from request to request. Such a key is small, or hidden whole.
        if entries <= UNCACHED_MAX || self.hidden.rest.is_some() {
            let (mut order, len) = (Order::default(), self.member_count(SortedSet) as usize);
            for cell in
                Vec::from_iter(self.cells_of(SortedSet, 0).filter(|it| it.is_live).take(len))
            {
                self.update_score(&mut order, &cell.member)?;
            }
            return Ok(look(&order));
        }
        let most = self.core.config.order_bytes_max;
        if self.member_count(SortedSet) * Order::MEMBER_BYTES > most {
            return Err(Stop::OrderTooLarge);
        }
        let mut cached = self.core.orders.take(&at);
        let result = self.refresh(&mut cached).map(|()| look(&cached.order));
        // The lengths of the names show only while the order is built.
        let is_too_large = cached.order.memory() > most;
        self.core.orders.keep(at.clone(), cached);
        if is_too_large {
            self.core.orders.discard(&at);
            return Err(Stop::OrderTooLarge);
        }
        result
    }

    pub(super) fn rank(&mut self, member: &[u8], reverse: bool) -> Result<CommandResult, Stop> {
        self.with_order(|order| {
            CommandResult::Rank(order.score(member).map(|score| {
                let rank = order.rank(score, member);
                (if reverse { order.len() - 1 - rank } else { rank } as u64, score)
            }))
        })
    }

    pub(super) fn range(
        &mut self,
        range: &Range,
        reverse: bool,
        after: Option<&(Score, Bytes)>,
        skip: u64,
        limit: Option<u64>,
    ) -> Result<CommandResult, Stop> {
        // A transaction has more steps, so that its next command need not wait for another page.
        let config = &self.core.config;
        let page = config.members_per_step.max(match self.scratch() {
            Some(_) if self.key.is_serial() => self.steps,
            Some(_) => self.steps.min(config.members_per_transaction / 4),
            None => self.steps / 4,
        });
        let (found, wanted) = self.with_order(|order| {
            let mut span = order.span(range, reverse);
            if let Some((score, name)) = after {
                let rank = order.rank(*score, name);
                match reverse {
                    true => span.end = span.end.min(rank),
                    false => {
                        span.start =
                            span.start.max(rank + usize::from(order.score(name) == Some(*score)))
                    }
                }
            }
            let skip = skip.min(span.len() as u64) as usize;
            let wanted = limit.unwrap_or(u64::MAX).min((span.len() - skip) as u64) as usize;
            let count = wanted.min(page);
            let first = if reverse { span.end - skip - count } else { span.start + skip };
            let mut found = order.members(first..first + count);
            if reverse {
                found.reverse();
            }
            (found, wanted)
        })?;
        // Bringing the order up to date may have used up the steps, and must not be in vain.
        self.steps = self.steps.max(1);
        self.paged(|it| {
            it.steps = it.steps.saturating_sub(found.len());
            let fitting =
                found.into_iter().take_while(|(_, name)| it.add_to_answer(name.len() + 8));
            let members =
                Vec::from_iter(fitting.map(|(score, name)| (name, Content::Score(score))));
            let next = Some((wanted - members.len()) as u64).filter(|left| *left > 0);
            Ok(CommandResult::Members { members, next })
        })
    }

    pub(super) fn remove_range(
        &mut self,
        range: &Range,
        progress: &mut Progress,
    ) -> Result<CommandResult, Stop> {
        loop {
            // Updating the order after these removals takes as many steps again.
            let page = self.core.config.members_per_step.div_ceil(2);
            let (span, done) = (&mut progress.span, progress.done);
            let members = self.with_order(|order| {
                let now = order.span(range, false);
                // The ranks behind the removed members move up, and new members must not keep the
                // command going for ever.
                let began = span.get_or_insert_with(|| now.clone());
                let first = began.start;
                let now = if matches!(range, Range::Ranks(..)) {
                    first..order.len().max(first)
                } else {
                    now
                };
                order.members(now.start..now.start + now.len().min(began.len() - done).min(page))
            })?;
            for (_, member) in &members {
                progress.count += u64::from(self.remove_member(SortedSet, member)?);
                progress.done += 1;
            }
            if members.is_empty()
                || progress.span.as_ref().is_some_and(|it| progress.done == it.len())
            {
                self.delete_unused_ttl_records(false)?;
                return Ok(CommandResult::Count(progress.count));
            }
        }
    }
}
