//! The salvage of a damaged log, in the reference model.
//!
//! The surviving values are valid, and so is what they had seen. But the clock would claim lost
//! data, so it is reduced to the dots of the surviving values, and the delete log and the low-water
//! mark are discarded. The reference cannot know which records were lost. It checks the surviving
//! ones, and continues from them.
//!
//! Not here: how the replica catches up afterwards (`actors`), and which records a log has.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::cluster_model::{Checked, ClusterModel, OfKey, check};
use super::reference::{Change, Dot, Dots, Entry, Place, Slot, Values};
use super::shard_model::{Hint, Image, ShardModel, dot, dots};
use crate::shard::Shard;

impl ClusterModel {
    /// A shard starts on the salvaged part of its log.
    pub(super) fn follow_salvage(&mut self, model: &mut ShardModel, shard: &Shard) -> Checked {
        let store = shard.store();
        let before = std::mem::take(&mut model.now);
        let mut saved = Image { recovering: store.recovering(), ..Image::default() };
        check(saved.recovering, || "it lost data, and would count for reads".to_owned())?;
        for number in self.keys.clone() {
            let slot = ringdove_protocol::ring::Slot::new(number).expect("a slot");
            let had = before.slots.get(&number).cloned().unwrap_or_default();
            let held = before.held.iter().filter(|(slot, _)| *slot == number).map(|(_, dot)| *dot);
            let held: BTreeSet<Dot> = held.collect();
            let mut left = Slot { clock: dots(store.clock(slot)), ..Slot::default() };
            for ((token, key), entry) in store.walk(slot, None) {
                let live = entry.dots().map(dot).collect();
                let entry =
                    Entry { values: self.known(number, &live)?, residual: dots(entry.residual()) };
                let at = (token.0, key);
                self.check_saved(&at, (&had, &held), &entry)?;
                left.entries.insert(at, entry);
            }
            let live = left.entries.values().flat_map(|entry| entry.values.keys().copied());
            let claims = left.clock == Dots::of(live);
            check(claims, || format!("its clock claims more than is left: {:?}", left.clock))?;
            let body = store.deletes(slot).next().is_some() || !store.mark(slot).is_empty();
            check(!body, || "it would tell of deletes that it may have lost".to_owned())?;
            if left != Slot::default() {
                saved.slots.insert(number, left);
            }
        }
        for (_, head) in store.hints() {
            let context = dots(&head.delta.context);
            let live = head.delta.values.iter().map(|(at, _)| dot(*at)).collect();
            let (values, deleted) =
                (self.known(head.slot.number(), &live)?, head.delta.deleted.map(dot));
            let replaced = head.delta.replaced.iter().copied().map(dot).collect();
            let change = Change { values, deleted, replaced, context };
            saved.hints.push(Hint { owed_to: head.owed_to, key: head.key.clone(), change });
        }
        let clock = |slot: &u16| saved.slots.get(slot).map(|copy| copy.clock.clone());
        let clocks = self.keys.iter().map(|slot| (*slot, clock(slot).unwrap_or_default()));
        let clocks = clocks.collect();
        self.went_back(model.member, &clocks);
        (model.now, model.durable) = (saved.clone(), saved);
        self.counts.salvaged += 1;
        Ok(())
    }

    /// The originally written values of these dots.
    fn known(&self, slot: u16, live: &BTreeSet<Dot>) -> Result<Values, String> {
        let value = |dot: &Dot| {
            let (_, value) = self.written.get(&(slot, *dot))?;
            Some((*dot, Rc::clone(value.as_ref()?)))
        };
        let known = live.iter().map(|dot| value(dot).ok_or(format!("nobody wrote {dot:?}")));
        known.collect()
    }

    /// Checks that a salvaged entry claims only dots that the replica had seen, and that no
    /// replaced value can come back.
    fn check_saved(
        &mut self,
        at: &Place,
        (had, held): (&Slot, &BTreeSet<Dot>),
        left: &Entry,
    ) -> Checked {
        let before = had.entry(at);
        let mut seen = had.clock.clone();
        seen.join(&before.residual);
        let mut claimed = left.residual.clone();
        left.values.keys().for_each(|dot| claimed.add(*dot));
        check(claimed.within(&seen), || {
            format!("{} had not seen {claimed:?}, but {seen:?}", at.1)
        })?;
        if !left.values.keys().eq(before.values.keys()) {
            // Its last record is lost, and an older one describes an older state.
            self.counts.older_records += 1;
            return Ok(());
        }
        let of_key = |((_, dot), (key, _)): (&(u16, Dot), &OfKey)| (*key == at.1).then_some(*dot);
        let mut replaced = self.written.iter().filter_map(of_key).filter(|dot| held.contains(dot));
        let back = replaced.find(|dot| !claimed.has(*dot));
        check(back.is_none(), || format!("{} had replaced {back:?}, and forgot that", at.1))
    }
}
