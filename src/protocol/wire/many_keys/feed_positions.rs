//! The content of a [`FeedCursor`]: a position for each shard of each member.
//!
//! | field | form |
//! |---|---|
//! | format | u8, 1 |
//! | cluster | u64 |
//! | highest member number | u16 |
//! | members | count, then by ascending number: number u16, has left u8, shards |
//! | shards | count, then by ascending number: number u8, journal u64, next varint, gap |
//! | gap | varint: 0 none, 1 replicated, otherwise 1 more than the number before which it lies |
//!
//! Invariant: a cursor comes from a client, so nothing in it is trusted. A wrong position can only
//! make its own consumer miss changes, or get a reset.

use std::collections::BTreeMap;

use crate::fields::{Malformed, Reader, WriteFields};
use crate::ring::{ClusterId, MemberNumber};
use crate::wire::control_plane::limits::MAX_SHARDS;
use crate::wire::{BadFeedCursor, FeedCursor, Gap, JournalPosition};

/// The longest cursor that a node accepts, in bytes. It has room for about 4,000 shards.
pub const FEED_CURSOR_BYTES_MAX: usize = 64 << 10;
const FORMAT: u8 = 1;
const MEMBER_BYTES_MIN: usize = 4;
const SHARD_BYTES_MIN: usize = 11;
const INVALID: Malformed = Malformed("an invalid cursor");

/// How far a consumer has read the journals of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedPositions {
    /// The cluster.
    pub cluster: ClusterId,
    /// The highest member number that the cluster had assigned. It reveals a member that has joined
    /// and left between two pages.
    pub highest: u16,
    /// The members, including those that have never answered.
    pub members: BTreeMap<MemberNumber, MemberPositions>,
}

/// How far a consumer has read the journals of one member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberPositions {
    /// Whether the member has left, and the others have yet to make up for its unread changes.
    pub has_left: bool,
    /// The positions by the number of the shard.
    pub shards: BTreeMap<u16, JournalPosition>,
}

impl FeedPositions {
    /// The position in the journal of a member's shard.
    pub fn of(&self, member: MemberNumber, shard: u16) -> Option<JournalPosition> {
        self.members.get(&member)?.shards.get(&shard).copied()
    }

    /// The cursor with these positions.
    pub fn encode(&self) -> FeedCursor {
        let mut out = vec![FORMAT];
        out.put_u64_le(self.cluster.0);
        out.put_u16_le(self.highest);
        out.put_varint(self.members.len() as u64);
        for (member, positions) in &self.members {
            out.put_u16_le(member.0);
            out.put_byte(positions.has_left.into());
            out.put_varint(positions.shards.len() as u64);
            for (shard, position) in &positions.shards {
                out.put_byte(*shard as u8);
                out.put_u64_le(position.journal);
                out.put_varint(position.next);
                out.put_varint(match position.gap {
                    Gap::None => 0,
                    Gap::Replicated => 1,
                    Gap::Before(number) => number.max(1).saturating_add(1),
                });
            }
        }
        FeedCursor::seal(out)
    }

    /// The positions in a cursor.
    pub fn decode(cursor: &FeedCursor) -> Result<Self, BadFeedCursor> {
        if cursor.size() > FEED_CURSOR_BYTES_MAX {
            return Err(BadFeedCursor);
        }
        Self::read(Reader::new(cursor.content()?)).map_err(|_| BadFeedCursor)
    }

    fn read(mut reader: Reader<'_>) -> Result<Self, Malformed> {
        if reader.byte()? != FORMAT {
            return Err(INVALID);
        }
        let (cluster, highest) = (ClusterId(reader.u64_le()?), reader.u16_le()?);
        let mut members = BTreeMap::new();
        for _ in 0..reader.count(MEMBER_BYTES_MIN)? {
            let (member, has_left) = (MemberNumber(reader.u16_le()?), reader.byte()?);
            if has_left > 1 || members.last_key_value().is_some_and(|(last, _)| *last >= member) {
                return Err(INVALID);
            }
            let shards = read_shards(&mut reader)?;
            members.insert(member, MemberPositions { has_left: has_left == 1, shards });
        }
        reader.finish()?;
        Ok(FeedPositions { cluster, highest, members })
    }
}

fn read_shards(reader: &mut Reader<'_>) -> Result<BTreeMap<u16, JournalPosition>, Malformed> {
    let mut shards = BTreeMap::new();
    for _ in 0..reader.count(SHARD_BYTES_MIN)? {
        let shard = u16::from(reader.byte()?);
        if shard >= MAX_SHARDS || shards.last_key_value().is_some_and(|(last, _)| *last >= shard) {
            return Err(INVALID);
        }
        let (journal, next) = (reader.u64_le()?, reader.varint()?);
        let gap = match reader.varint()? {
            0 => Gap::None,
            1 => Gap::Replicated,
            number => Gap::Before(number - 1),
        };
        shards.insert(shard, JournalPosition { journal, next, gap });
    }
    Ok(shards)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> FeedPositions {
        let at = |next, gap| JournalPosition { journal: u64::MAX - next, next, gap };
        let shards =
            [(0, at(1, Gap::None)), (1, at(900, Gap::Before(1))), (63, at(5, Gap::Replicated))];
        let members = [
            (MemberNumber(1), MemberPositions { has_left: false, shards: shards.into() }),
            (MemberNumber(4), MemberPositions { has_left: true, shards: BTreeMap::new() }),
        ];
        FeedPositions { cluster: ClusterId(7), highest: 4, members: members.into() }
    }

    #[test]
    fn positions_come_back_from_the_text_of_their_cursor() {
        let text = sample().encode().to_string();
        assert!(text.starts_with(|c: char| c.is_ascii_alphabetic()), "{text}");
        assert_eq!(FeedPositions::decode(&text.parse().expect("a cursor")), Ok(sample()));
    }

    #[test]
    fn a_cursor_has_room_for_4000_shards_with_billions_of_changes_each() {
        let position = JournalPosition { journal: u64::MAX, next: 1 << 34, gap: Gap::None };
        let shards = BTreeMap::from_iter((0..8).map(|shard| (shard, position)));
        let member = MemberPositions { has_left: false, shards };
        for (members, fits) in [(500, true), (550, false)] {
            let members = (1..=members).map(|number| (MemberNumber(number), member.clone()));
            let cursor = FeedPositions { members: members.collect(), ..sample() }.encode();
            assert_eq!(FeedPositions::decode(&cursor).is_ok(), fits);
        }
    }

    #[test]
    fn content_that_is_cut_short_or_too_long_is_refused() {
        let cursor = sample().encode();
        let content = cursor.content().expect("it is sealed");
        let cut = (0..content.len()).map(|len| content[..len].to_vec());
        for wrong in cut.chain([[content, &[0]].concat()]) {
            assert_eq!(FeedPositions::decode(&FeedCursor::seal(wrong)), Err(BadFeedCursor));
        }
    }
}
