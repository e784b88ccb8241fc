//! Picks members of a collection at random, each with the same chance.
//!
//! Members are stored in the order of their hashes, without ranks. The member after a random hash
//! would be chosen in proportion to the gap before it. So this uses rejection sampling: it divides
//! the hashes into equal intervals, picks an interval and a place in it, and tries again if the
//! interval has no member in that place.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use rand::rngs::ChaCha8Rng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use ringdove_protocol::key::Key;
use ringdove_protocol::types::{Content, DataType, Section, Subkey};
use ringdove_protocol::wire::{CommandError, CommandResult};

use super::{Execution, Stop};
use crate::shard::in_flight::gate::Attempt;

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

/// What is to be drawn.
struct Draw {
    data_type: DataType,
    count: usize,
    distinct: bool,
    rng: ChaCha8Rng,
}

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
        // After a wait for the disk, the same members are drawn again.
        let seed = self.core.gate.take_seed(self.gate_token);
        let seed = seed.unwrap_or_else(|| self.core.rng.random());
        let mut draw = Draw {
            data_type,
            count: count as usize,
            distinct,
            rng: ChaCha8Rng::seed_from_u64(seed),
        };
        let sample = self.paged(|it| {
            let names = match it.draw_by_hash(&mut draw)? {
                Some(names) => names,
                None => it.draw_from_list(&mut draw)?,
            };
            if contents {
                it.await_values_of(data_type, &names)?;
            }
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
        });
        if sample == Err(Stop::Cold) {
            self.core.gate.keep_seed(self.gate_token, seed);
        }
        sample
    }

    fn draw_from_list(&mut self, draw: &mut Draw) -> Result<Vec<Bytes>, Stop> {
        let Draw { data_type, count, distinct, ref mut rng } = *draw;
        let len = self.member_count(data_type) as usize;
        let mut attempt = Attempt::default();
        self.warm_rows(&self.position_of(data_type, 0), len, &mut attempt);
        self.end_attempt(attempt)?;
        let live = self.cells_of(data_type, 0).filter(|cell| cell.is_live);
        let mut names = Vec::from_iter(live.take(len).map(|cell| cell.member));
        if !distinct {
            return Ok((0..count).filter_map(|_| names.choose(rng).cloned()).collect());
        }
        names.shuffle(rng);
        names.truncate(count);
        Ok(names)
    }

    /// Draws members by rejection sampling. Returns `None` if listing all of them is cheaper.
    fn draw_by_hash(&mut self, draw: &mut Draw) -> Result<Option<Vec<Bytes>>, Stop> {
        let Draw { data_type, count, distinct, ref mut rng } = *draw;
        let len = self.member_count(data_type);
        if len <= LISTED_MAX.max((2 * PLACES * count) as u64) {
            return Ok(None);
        }
        let Some(hashes) = self.hashes_in_use(data_type)? else { return Ok(None) };
        let intervals = len / MEMBERS_PER_INTERVAL;
        let width = (hashes.end - hashes.start).div_ceil(intervals);
        let mut visits_left = len as usize;
        let mut drawn = BTreeSet::new();
        let mut names = Vec::with_capacity(count);
        let mut attempt = Attempt::default();
        // The intervals that are being read are passed over, so that all are read side by side.
        let mut cold_intervals = 0;
        let tries_per_member = PLACES / MEMBERS_PER_INTERVAL as usize;
        while names.len() + cold_intervals / tries_per_member < count && !attempt.is_full() {
            let start = hashes.start + width * rng.random_range(0..intervals);
            let place = rng.random::<f64>();
            if self.warm_rows(&self.position_of(data_type, start), PLACES, &mut attempt) {
                cold_intervals += 1;
                continue;
            }
            let within = self.cells_of(data_type, start).take_while(|it| it.hash < start + width);
            let cells = Vec::from_iter(within.filter(|cell| cell.is_live));
            let Some(left) = visits_left.checked_sub(cells.len() + 1) else { break };
            visits_left = left;
            if let Some(cell) = cells.get((place * PLACES.max(cells.len()) as f64) as usize)
                && (!distinct || drawn.insert(cell.member.clone()))
            {
                names.push(cell.member.clone());
            }
        }
        self.end_attempt(attempt)?;
        Ok(Some(names).filter(|it| it.len() == count))
    }

    fn position_of(&self, data_type: DataType, hash: u64) -> Key {
        Subkey::position(self.key, Section::Cells(data_type), hash)
    }

    /// The hash of the first cell from a hash on.
    fn next_hash(&mut self, data_type: DataType, from: u64) -> Result<Option<u64>, Stop> {
        let mut attempt = Attempt::default();
        self.warm_rows(&self.position_of(data_type, from), PLACES, &mut attempt);
        self.end_attempt(attempt)?;
        Ok(self.cells_of(data_type, from).next().map(|cell| cell.hash))
    }

    /// A range that has the hashes of all members, and little more. It is narrow if a client has
    /// removed or copied members in the order of a scan.
    fn hashes_in_use(&mut self, data_type: DataType) -> Result<Option<Range<u64>>, Stop> {
        let Some(start) = self.next_hash(data_type, 0)? else { return Ok(None) };
        let mut end = HASH_END;
        loop {
            let earlier = end - (end - start).div_ceil(8);
            if self.next_hash(data_type, earlier)?.is_some() {
                return Ok(Some(start..end));
            }
            end = earlier;
        }
    }
}
