//! Picks members of a collection at random, each with the same chance.
//!
//! Members are stored in the order of their hashes, without ranks. The member after a random hash
//! would be chosen in proportion to the gap before it. So this uses rejection sampling: it divides
//! the hashes into equal intervals, picks an interval and a place in it, and tries again if the
//! interval has no member in that place.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use ringdove_protocol::types::{Content, DataType};
use ringdove_protocol::wire::{CommandError, CommandResult};

use super::{Execution, Stop};

/// A sample from a collection with up to this many members is drawn from a list of all.
const LISTED_MAX: u64 = 256;
/// A sample is drawn without a pause. It may have this many times the members of a step, because
/// drawing one costs much less than writing one.
const SAMPLE_STEPS: usize = 8;
/// The average number of members in an interval.
const MEMBERS_PER_INTERVAL: u64 = 4;
/// The places of an interval. About one member in a thousand is in a fuller interval, and has a
/// slightly lower chance.
const PLACES: usize = 12;
/// The end of the range of members' hashes.
const HASH_END: u64 = 1 << 53;

impl Execution<'_> {
    pub(super) fn sample(
        &mut self,
        data_type: DataType,
        count: u64,
        distinct: bool,
        contents: bool,
    ) -> Result<CommandResult, Stop> {
        self.check_type(data_type)?;
        let len = self.member_count(data_type);
        let most = (SAMPLE_STEPS * self.core.config.members_per_step) as u64;
        let count = if distinct || len == 0 { count.min(len) } else { count };
        let too_large = Stop::Error(CommandError::SampleTooLarge(most));
        if count > most {
            return Err(too_large);
        }
        self.paged(|it| {
            let names = it
                .draw_by_hash(data_type, count as usize, distinct)
                .unwrap_or_else(|| it.draw_from_list(data_type, count as usize, distinct));
            it.steps = it.steps.saturating_sub(names.len());
            let mut members = Vec::with_capacity(names.len());
            for name in names {
                let content = it.content_if(contents, data_type, &name)?.unwrap_or(Content::EMPTY);
                if !it.add_to_answer(name.len() + content.size()) {
                    return Err(too_large);
                }
                members.push((name, content));
            }
            Ok(CommandResult::Members { members, next: None })
        })
    }

    fn draw_from_list(&mut self, data_type: DataType, count: usize, distinct: bool) -> Vec<Bytes> {
        let len = self.member_count(data_type) as usize;
        let live = self.cells_of(data_type, 0).filter(|cell| cell.is_live);
        let mut names = Vec::from_iter(live.take(len).map(|cell| cell.member));
        if !distinct {
            return (0..count).filter_map(|_| names.choose(&mut self.core.rng).cloned()).collect();
        }
        names.shuffle(&mut self.core.rng);
        names.truncate(count);
        names
    }

    /// Draws members by rejection sampling. Returns `None` if listing all of them is cheaper.
    fn draw_by_hash(
        &mut self,
        data_type: DataType,
        count: usize,
        distinct: bool,
    ) -> Option<Vec<Bytes>> {
        let len = self.member_count(data_type);
        if len <= LISTED_MAX.max((2 * PLACES * count) as u64) {
            return None;
        }
        let hashes = self.hashes_in_use(data_type)?;
        let intervals = len / MEMBERS_PER_INTERVAL;
        let width = (hashes.end - hashes.start).div_ceil(intervals);
        let mut visits_left = len as usize;
        let mut drawn = BTreeSet::new();
        let mut names = Vec::with_capacity(count);
        while names.len() < count {
            let start = hashes.start + width * self.core.rng.random_range(0..intervals);
            let within = self.cells_of(data_type, start).take_while(|it| it.hash < start + width);
            let cells = Vec::from_iter(within.filter(|cell| cell.is_live));
            visits_left = visits_left.checked_sub(cells.len() + 1)?;
            let place = self.core.rng.random_range(0..PLACES.max(cells.len()));
            if let Some(cell) = cells.get(place)
                && (!distinct || drawn.insert(cell.member.clone()))
            {
                names.push(cell.member.clone());
            }
        }
        Some(names)
    }

    /// A range that has the hashes of all members, and little more. It is narrow if a client has
    /// removed or copied members in the order of a scan.
    fn hashes_in_use(&self, data_type: DataType) -> Option<Range<u64>> {
        let start = self.cells_of(data_type, 0).next()?.hash;
        let mut end = HASH_END;
        loop {
            let earlier = end - (end - start).div_ceil(8);
            if self.cells_of(data_type, earlier).next().is_some() {
                return Some(start..end);
            }
            end = earlier;
        }
    }
}
