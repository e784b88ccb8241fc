//! The cursors of the feed of changes, the HTTP requests for it, and its saved journals.

use ringdove::fuzzing::feed_query;
use ringdove_core::storage::{Batch, JournalEnd, LogEnd, SavedJournal};
use ringdove_protocol::ring::{ClusterId, MemberNumber};
use ringdove_protocol::wire::{
    CHANGES_MAX, FeedCursor, FeedPositions, Gap, JournalPosition, MemberPositions, WAIT_MS_MAX,
};

use crate::memory;

/// The size of the checksum at the end of a cursor.
const CHECKSUM_BYTES: usize = 4;

/// The input is read as the text of a cursor, and as the content of one with a correct checksum.
pub(crate) fn check_cursor(input: &[u8]) {
    if let Ok(text) = str::from_utf8(input)
        && let Ok(cursor) = text.parse::<FeedCursor>()
    {
        assert_eq!(cursor.to_string(), text, "a cursor has two texts");
    }
    let cursor = FeedCursor::seal(input.to_vec());
    if let Ok(positions) = memory::packed(input.len(), || FeedPositions::decode(&cursor)) {
        let text = positions.encode().to_string();
        assert_eq!(FeedPositions::decode(&text.parse().expect("an own cursor")), Ok(positions));
    }
}

/// The input is a query string, and optionally a line feed and the header `last-event-id`.
pub(crate) fn check_request(input: &[u8]) {
    let mut lines = input.splitn(2, |byte| *byte == b'\n');
    // hyper passes on only valid UTF-8.
    let Ok(parameters) = str::from_utf8(lines.next().unwrap_or_default()) else { return };
    let Some(query) = feed_query(parameters, lines.next().unwrap_or_default()) else { return };
    assert!((1..=CHANGES_MAX).contains(&query.limit) && query.wait_ms <= WAIT_MS_MAX, "{query:?}");
    if let Some(cursor) = query.cursor {
        let again = feed_query(&format!("after={cursor}"), b"").expect("a cursor fits a query");
        assert_eq!(again.cursor, Some(cursor));
    }
}

fn cursor() -> FeedCursor {
    let at = |next, gap| JournalPosition { journal: u64::MAX / 3, next, gap };
    let shards = [(0, at(1, Gap::None)), (1, at(900, Gap::Before(7))), (9, at(5, Gap::Replicated))];
    let members = [
        (MemberNumber(1), MemberPositions { has_left: false, shards: shards.into() }),
        (MemberNumber(4), MemberPositions { has_left: true, shards: [].into() }),
    ];
    FeedPositions { cluster: ClusterId(7), highest: 4, members: members.into() }.encode()
}

pub(crate) fn cursors() -> Vec<Vec<u8>> {
    let text = cursor().to_string().into_bytes();
    let mut content = data_encoding::BASE64URL_NOPAD.decode(&text).expect("base64url");
    content.truncate(content.len() - CHECKSUM_BYTES);
    vec![text, content]
}

pub(crate) fn requests() -> Vec<Vec<u8>> {
    let cursor = cursor();
    let all = format!("after={cursor}&prefix=a%2Fb&conflicts&limit=10&wait=30s");
    vec![all.into_bytes(), format!("conflicts=false&limit=0\n{cursor}").into_bytes()]
}

/// The input is a saved journal without its checksum.
pub(crate) fn check_journal(input: &[u8]) {
    let file = [input, &crc32c::crc32c(input).to_le_bytes()].concat();
    if let Ok(saved) = memory::packed(file.len(), || SavedJournal::decode(&file)) {
        assert_eq!(saved.encode(), file, "a journal has two encodings");
    }
}

pub(crate) fn journals() -> Vec<Vec<u8>> {
    let processes = vec![JournalEnd { journal: u64::MAX / 3, end: 902 }];
    let keys = vec![&b"\x07defaultcart"[..], b"\x01bk"];
    let log = LogEnd { batch: Batch(9), link: 7 };
    let mut file = SavedJournal { log, processes, first: 900, keys }.encode();
    file.truncate(file.len() - CHECKSUM_BYTES);
    vec![file]
}
