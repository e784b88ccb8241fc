//! Samples of watches and the feed of changes.

use ringdove_protocol::ring::{ClusterId, MemberNumber};
use ringdove_protocol::wire::*;

use super::Sample;
use super::parts::{dot, framed, key};
use super::serial::key_state;
use crate::Spoken;

/// The answer to a watch that has seen a change.
pub(super) fn watched() -> Sample {
    let answer = Response::Watched(Watched::new(key_state(), "sealed".into()));
    Sample { spoken: Spoken::of(framed(answer)), fields: Vec::new() }
}

pub(super) fn between_members(message: WaitMessage) -> Sample {
    Sample { spoken: Spoken::of(framed(message)), fields: Vec::new() }
}

fn position() -> JournalPosition {
    JournalPosition { journal: 0x1122_3344_5566_7788, next: 300, gap: Gap::Before(200) }
}

pub(super) fn read_journal() -> Sample {
    between_members(WaitMessage::ReadJournal(ReadJournal {
        from: JournalStart::At(position()),
        wanted: KeyFilter { bucket: Some("cart".to_owned()), prefix: b"an".to_vec() },
        conflicts_only: true,
        limit: 1000,
        bytes: 65_536,
        wait_ms: 30_000,
    }))
}

pub(super) fn journal_page() -> Sample {
    let changes = vec![(299, ChangedKey::new("cart", "ann", true))];
    between_members(WaitMessage::JournalPage(JournalPage {
        changes,
        position: position(),
        end: 400,
    }))
}

fn cursor() -> FeedCursor {
    let members = [
        (MemberNumber(1), MemberPositions { has_left: false, shards: [(0, position())].into() }),
        (MemberNumber(2), MemberPositions { has_left: true, shards: [].into() }),
    ];
    FeedPositions { cluster: ClusterId(0xc1), highest: 2, members: members.into() }.encode()
}

/// The forms that watches and the feed add to other kinds, each with the name of its vector.
pub fn with_watches() -> [(&'static str, Sample); 3] {
    let operation = |action| Spoken::of(framed(Request::Operation(Operation::new(key(), action))));
    let watch = Watch::new(Some(Version::of([dot(1, 2)])), 30_000).with_floor("sealed".into());
    let query = ChangeQuery::new(Some("cart".to_owned())).with_prefix("an").with_wait_ms(30_000);
    let query = ClusterRequest::Changes(query.with_cursor(Some(cursor())));
    let mut page = ChangePage::new(vec![ChangedKey::new("cart", "ann", false)], cursor());
    page.missing.push("blue".to_owned());
    [
        ("watch", operation(Action::Watch(watch))),
        ("feed-query", Spoken::of(framed(Request::Cluster(query)))),
        ("feed-page", Spoken::of(framed(Response::ClusterAnswer(ClusterAnswer::Changes(page))))),
    ]
    .map(|(name, spoken)| (name, Sample { spoken, fields: Vec::new() }))
}
