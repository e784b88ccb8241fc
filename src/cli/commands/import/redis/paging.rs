//! Chooses how many members of a collection are asked for at once.
//!
//! Redis counts the replies that wait for a client as used memory, and evicts keys to make room for them.
//! It does not tell the size of a member before it sends it, and a few members can be far larger than all
//! others. So a script measures each page of a large collection first. A server that refuses scripts is
//! asked for one member at a time.

use std::io;

use bytes::Bytes;

use super::server::{Server, Words};

/// About the most bytes that are asked for at once, unless one member is larger.
pub(super) const ASKED_BYTES_MAX: u64 = 1 << 20;
const PAGE_MEMBERS_MAX: u64 = 256;
/// What the first page is assumed to have if the server does not tell the size of its collection.
const UNKNOWN_PAGE_BYTES: u64 = ASKED_BYTES_MAX / 8;

/// Given a collection, the command that reads it, a cursor, a count and a number of bytes, returns how many
/// of those members fit.
///
/// Its steps begin with one member, so that it does not copy many large ones for each that fits. It frees
/// the copies, because newer servers count a script's garbage as used memory too.
const MEASURE_PAGE: &str = "\
local command, cursor, count, room = ARGV[1], ARGV[2], tonumber(ARGV[3]), tonumber(ARGV[4])
local share = (command == 'HSCAN' or command == 'ZSCAN') and 0.5 or 1
local fitting, step = 0, 1
repeat
    local parts
    if command == 'LRANGE' then
        parts = redis.call(command, KEYS[1], cursor, cursor + step - 1)
        cursor = #parts == step and cursor + step or '0'
    else
        cursor, parts = unpack(redis.call(command, KEYS[1], cursor, 'COUNT', step))
    end
    for at = 1, #parts do
        room = room - #parts[at]
        if room < 0 then
            parts = nil
            collectgarbage()
            return math.floor(fitting)
        end
        fitting = fitting + share
    end
    step = math.min(2 * step, 32)
until fitting >= count or cursor == '0'
return count";

/// Measures the pages of collections at one server.
#[derive(Debug, Clone, Copy)]
pub(super) struct PageMeasurer {
    /// The command with which the server runs a script, if it does.
    eval: Option<&'static str>,
}

impl PageMeasurer {
    /// Finds out how a server runs scripts. `EVAL_RO` exists since Redis 7.
    pub(super) fn of(server: &mut Server) -> io::Result<Self> {
        for eval in ["EVAL_RO", "EVAL"] {
            if server.ask_all(&[vec![eval, "return 1", "0"]])?[0].number() == Some(1) {
                return Ok(PageMeasurer { eval: Some(eval) });
            }
        }
        Ok(PageMeasurer { eval: None })
    }

    /// A warning if the server refuses scripts.
    pub(super) fn warning(&self, server: &Server) -> Option<String> {
        self.eval.is_none().then(|| {
            format!(
                "the source at {} refuses scripts, so large collections are read one member \
                 at a time, which is slow; to avoid that, give the user +eval_ro, or before Redis 7 +eval",
                server.location.address
            )
        })
    }

    /// Sets the length of the next page to the members that are known to fit, or to one. `read` is the
    /// command that reads the collection, and its key.
    pub(super) fn fit(
        &self,
        server: &mut Server,
        read: Words,
        paging: &mut Paging,
    ) -> io::Result<()> {
        let Some(eval) = self.eval.filter(|_| !paging.is_small()) else { return Ok(()) };
        let mut command = Vec::from([eval, MEASURE_PAGE, "1"].map(Bytes::from));
        // A script gets its key first.
        command.extend(read.into_iter().rev());
        let numbers = [paging.cursor, PAGE_MEMBERS_MAX, ASKED_BYTES_MAX];
        command.extend(numbers.map(|it| Bytes::from(it.to_string())));
        // After an error, the read of the page reports what has become of the key.
        let fitting = server.ask_all(&[command])?[0].number().unwrap_or(1);
        paging.count = fitting.clamp(1, PAGE_MEMBERS_MAX as i64) as u64;
        Ok(())
    }
}

/// The next page of a key.
#[derive(Debug, Clone, Copy)]
pub(super) struct Paging {
    pub(super) cursor: u64,
    /// How many members are asked for.
    pub(super) count: u64,
    /// The most bytes that the key can have, if the server tells its size.
    bytes: Option<u64>,
}

impl Paging {
    /// The first page of a key that has at most this many bytes.
    pub(super) fn new(bytes: Option<u64>) -> Self {
        let single = Paging { cursor: 0, count: 1, bytes };
        if single.is_small() { Paging { count: PAGE_MEMBERS_MAX, ..single } } else { single }
    }

    /// Whether all members together may be asked for at once.
    fn is_small(&self) -> bool {
        self.bytes.is_some_and(|it| it <= ASKED_BYTES_MAX)
    }

    /// The bytes that the first page may have. One member may be most of its collection.
    pub(super) fn expected_bytes(&self) -> u64 {
        self.bytes.unwrap_or(UNKNOWN_PAGE_BYTES)
    }
}
