//! Commands say what they did, where that may not be what their user meant.

use super::process::{Peer, directory};

fn assert_notes(peer: &Peer, line: &str, code: i32, expected: &str) {
    let notes = peer.typed(line).with(code).err;
    assert!(notes.contains(expected) && notes.is_empty() == expected.is_empty(), "{line}: {notes}");
}

#[test]
fn a_delete_says_that_it_found_nothing_or_left_a_value() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let written = peer.typed("put k tea -o json").with(0).json();
    peer.typed("put k jam --blind").with(0);
    let context = written["context"].as_str().expect("a context");
    assert_notes(&peer, &format!("delete k --context={context}"), 0, "k still has a value");
    assert_notes(&peer, "delete k", 0, "");
    assert_notes(&peer, "delete k", 0, "k had no value");
    peer.typed("set add s a").with(0);
    assert_notes(&peer, "delete s", 0, "");
}

#[test]
fn a_key_that_looks_like_one_of_another_bucket_is_told_apart() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    peer.typed("put ann open -b sessions").with(0);
    for (line, code) in [
        ("get sessions/ann", 3),
        ("expire sessions/ann 1m", 3),
        ("delete sessions/ann", 0),
        ("explain sessions/ann", 0),
        ("set remove sessions/ann a", 0),
        ("put sessions/ann v", 0),
    ] {
        assert_notes(&peer, line, code, "`ann -b sessions`");
    }
    assert_notes(&peer, "put cart/ann v", 0, "");
    assert_notes(&peer, "delete --prefix carts/ --yes", 0, "name another bucket with -b");
}

#[test]
fn a_ttl_of_months_is_named() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    assert_notes(&peer, "put k v --ttl 30m", 0, "");
    assert_notes(&peer, "put k v --ttl 1y", 0, "about 12 months");
    for line in ["put k v --ttl 30M", "expire k 30M", "bucket set b --ttl 30M --strict --available"]
    {
        assert_notes(&peer, line, 0, "30 months: counted from now, it expires at 2");
    }
}
