//! Chooses how many members of a collection are asked for at once.
//!
//! Redis counts the replies that wait for a client as used memory, and evicts keys to make room for them.
//! It does not tell the size of a member before it sends it. So the pages of a large collection begin with
//! one member, and grow as far as the members that have come, and the mean of the rest, allow.
//!
//! That is enough for hashes and sets, whose members come in the order of a seeded hash function, so that
//! each page is a random sample. The large elements of a list can all be neighbours. So the server measures
//! each page of a large list first, or else sends one element at a time.

use std::io;

use bytes::Bytes;

use super::server::Server;
use crate::resp::SourceReply;

/// About the most bytes that are asked for at once, unless one member is larger.
pub(super) const ASKED_BYTES_MAX: u64 = 1 << 20;
const PAGE_MEMBERS_MAX: u64 = 256;
/// What the first page is assumed to have if the server does not tell the size of its collection.
const UNKNOWN_PAGE_BYTES: u64 = ASKED_BYTES_MAX / 8;

/// Given a list, an index, a count and a number of bytes, returns how many of those elements fit. It copies
/// few at a time, and frees them, because newer servers count a script's garbage as used memory too.
const MEASURE_PAGE: &str = "\
local first, count, room, fitting = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3]), 0
for at = first, first + count - 1, 16 do
    for _, element in ipairs(redis.call('LRANGE', KEYS[1], at, math.min(at + 16, first + count) - 1)) do
        room = room - #element
        if room >= 0 then fitting = fitting + 1 end
    end
    if room < 0 then
        collectgarbage()
        return fitting
    end
end
return count";

/// Measures the pages of lists at one server.
pub(super) struct ListMeasurer {
    /// The commands for a script that the server has not refused yet.
    commands: &'static [&'static str],
}

impl ListMeasurer {
    pub(super) fn new() -> Self {
        ListMeasurer { commands: &["EVAL_RO", "EVAL"] }
    }

    /// Shortens the next page of a list to the elements that are known to fit, or to one.
    pub(super) fn shorten(
        &mut self,
        server: &mut Server,
        list: &[u8],
        paging: &mut Paging,
    ) -> io::Result<()> {
        if paging.is_small || paging.count == 1 {
            return Ok(());
        }
        let numbers = [paging.cursor, paging.count, ASKED_BYTES_MAX];
        paging.count = 1;
        while let [name, others @ ..] = self.commands {
            let mut command = Vec::from([*name, MEASURE_PAGE, "1"].map(Bytes::from));
            command.push(Bytes::copy_from_slice(list));
            command.extend(numbers.map(|it| Bytes::from(it.to_string())));
            match server.ask_all(&[command])?.remove(0) {
                SourceReply::Number(fitting) => {
                    paging.count = fitting.clamp(1, numbers[1] as i64) as u64;
                    break;
                }
                // The read of the page reports what has become of this key.
                SourceReply::Error(why) if is_about_the_key(&why) => break,
                _ => self.commands = others,
            }
        }
        Ok(())
    }
}

fn is_about_the_key(error: &str) -> bool {
    error.contains("WRONGTYPE") || error.starts_with("MOVED") || error.starts_with("ASK")
}

/// The next page of a key.
#[derive(Debug, Clone, Copy)]
pub(super) struct Paging {
    pub(super) cursor: u64,
    /// How many members are asked for.
    pub(super) count: u64,
    /// Whether all members together may be asked for at once.
    is_small: bool,
    members_left: u64,
    /// The memory that they take in the server, if it tells that.
    bytes_left: Option<u64>,
    largest_member: u64,
}

impl Paging {
    /// The first page of a key that has this many members, and takes this much memory.
    pub(super) fn new(members: u64, bytes: Option<u64>) -> Self {
        let is_small = bytes.is_some_and(|it| it <= ASKED_BYTES_MAX);
        let count = if is_small { PAGE_MEMBERS_MAX } else { 1 };
        Paging {
            cursor: 0,
            count,
            is_small,
            members_left: members,
            bytes_left: bytes,
            largest_member: 0,
        }
    }

    /// The bytes that the first page may have. One member may be most of its collection.
    pub(super) fn expected_bytes(&self) -> u64 {
        self.bytes_left.unwrap_or(UNKNOWN_PAGE_BYTES)
    }

    /// Goes on to this cursor, after a page whose members had these sizes.
    pub(super) fn advance(&mut self, cursor: u64, sizes: impl Iterator<Item = u64>) {
        for size in sizes {
            self.members_left = self.members_left.saturating_sub(1);
            self.bytes_left = self.bytes_left.map(|it| it.saturating_sub(size));
            self.largest_member = self.largest_member.max(size);
        }
        let mean_left = self.bytes_left.unwrap_or(0) / self.members_left.max(1);
        let fitting = ASKED_BYTES_MAX / self.largest_member.max(mean_left).max(1);
        self.count = fitting.clamp(1, PAGE_MEMBERS_MAX.min(2 * self.count));
        self.cursor = cursor;
        // One large member must not keep the pages of all others small.
        self.largest_member /= 2;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes of each page of a collection whose members have these sizes.
    fn pages(mut members: &[u64], is_size_told: bool) -> Vec<u64> {
        let bytes = is_size_told.then(|| members.iter().sum());
        let mut paging = Paging::new(members.len() as u64, bytes);
        let mut pages = Vec::new();
        while !members.is_empty() {
            let page;
            (page, members) = members.split_at(members.len().min(paging.count as usize));
            paging.advance(1, page.iter().copied());
            pages.push(page.iter().sum());
        }
        pages
    }

    #[test]
    fn pages_of_large_members_are_short_and_those_of_small_ones_are_long() {
        let large_last = [vec![10; 10_000], vec![200_000; 500]].concat();
        let large_first = [vec![200_000; 500], vec![10; 10_000]].concat();
        for (members, is_size_told) in
            [(&large_last, true), (&large_first, true), (&large_first, false)]
        {
            let pages = pages(members, is_size_told);
            assert!(pages.iter().all(|it| *it <= 2 * ASKED_BYTES_MAX), "{pages:?}");
            assert!(pages.len() < 500, "{} pages", pages.len());
        }
        assert_eq!(pages(&[100; 256], true), [25_600]);
    }
}
