//! Lists of keys over several shards, page by page, as a node puts them together.

use std::time::Duration;

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Epoch, Slot, Token};
use ringdove_protocol::rules::without;
use ringdove_protocol::testing::guards::LIST_TEST;
use ringdove_protocol::wire::{
    Basis, ClusterAnswer, FailureCode, Frame, KeyBounds, KeyPage, KeyQuery, Level, Put, Question,
    Request, Response, TypedKeyPage,
};

use super::cluster::{Cluster, Plan};
use crate::shard::{merge_pages, merge_sorted_pages};
use crate::storage::IndexOptions;

/// Writes a key at a node, or deletes it there. The key may begin with a bucket and a slash.
fn write(cluster: &mut Cluster, node: u16, request: u64, key: &str, value: Option<&str>) {
    let (bucket, key) = key.split_once('/').unwrap_or(("default", key));
    let put = Put {
        key: Key::new(bucket, key.as_bytes()).expect("a key"),
        value: value.map(|value| value.to_owned().into()),
        basis: if value.is_some() { Basis::Blind } else { Basis::Overwrite },
        level: Level::One,
        strict: false,
        operation: request.into(),
        again: false,
        writer: String::new(),
        timeout_ms: 1_000,
        forwarded: false,
    };
    let token = Token::of(&put.key);
    let frame =
        Frame { slot: token.slot(), epoch: Epoch(1), request, token, message: Request::from(put) };
    cluster.client(node, frame);
    cluster.settle();
}

/// One page, asked of every shard of a node. The prefix may begin with a bucket and a slash.
fn page(
    cluster: &mut Cluster,
    (node, shards): (u16, u16),
    prefix: &str,
    after: &str,
    limit: u32,
) -> KeyPage {
    let request = Request::Question(query(prefix, after, limit).into());
    merge_pages(parts(cluster, (node, shards), &request), limit).into()
}

fn query(prefix: &str, after: &str, limit: u32) -> KeyQuery {
    let (bucket, prefix) = prefix.split_once('/').map_or((None, prefix), |it| (Some(it.0), it.1));
    KeyQuery {
        bucket: bucket.map(str::to_owned),
        prefix: prefix.into(),
        after: after.to_owned(),
        limit,
        for_deletion: false,
        patience_ms: 0,
    }
}

/// What each shard of a node answers to a request for a page.
fn parts(cluster: &mut Cluster, (node, shards): (u16, u16), asked: &Request) -> Vec<TypedKeyPage> {
    let mut parts = Vec::new();
    for shard in 0..shards {
        let request = 1_000_000 + u64::from(shard);
        let slot = Slot::new(shard).expect("a slot");
        let message = asked.clone();
        cluster.client(node, Frame { slot, epoch: Epoch(1), request, token: Token(0), message });
        cluster.settle();
        cluster.wait(Duration::from_secs(3));
        match cluster.reply(request).map(|frame| &frame.message) {
            Some(Response::ClusterAnswer(ClusterAnswer::Keys(page))) => parts.push(page.clone()),
            other => panic!("not a page: {other:?}"),
        }
    }
    parts
}

/// Lists all keys, in pages of `limit` keys.
fn all(cluster: &mut Cluster, at: (u16, u16), prefix: &str, limit: u32) -> Vec<String> {
    let (mut keys, mut after) = (Vec::new(), String::new());
    for _ in 0..10_000 {
        let page = page(cluster, at, prefix, &after, limit);
        assert!(page.keys.len() <= limit as usize);
        assert_eq!(page.missing, [""; 0]);
        keys.extend(page.keys.into_iter().map(|line| String::from_utf8(line.key).expect("text")));
        if page.next.is_empty() {
            return keys;
        }
        after = page.next;
    }
    panic!("the list does not end");
}

#[test]
fn every_node_lists_the_same_keys_in_the_same_order() {
    let shards = vec![1, 4, 2, 1];
    let mut cluster = Cluster::new(Plan { nodes: 4, shards, partitions: 8, ..Plan::default() });
    // Each write reaches only one replica at first: the others lack the key.
    cluster.split(&[1], &[2, 3, 4]);
    cluster.split(&[2], &[3, 4]);
    for number in 0..120 {
        write(&mut cluster, 1 + number % 3, number.into(), &format!("k{number}"), Some("v"));
    }
    cluster.heal();
    let list = all(&mut cluster, (1, 1), "", 7);
    let token = |key: &String| Token::of(&Key::new("default", key.as_bytes()).expect("a key"));
    assert!(list.is_sorted_by_key(token), "{list:?}");
    assert_eq!(list.len(), 120);
    for (at, limit) in [((2, 4), 7), ((3, 2), 1), ((4, 1), 50), ((4, 1), 10_000)] {
        assert_eq!(all(&mut cluster, at, "", limit), list, "{at:?}");
    }
    let some: Vec<String> = list.into_iter().filter(|key| key.starts_with("k11")).collect();
    assert_eq!(all(&mut cluster, (2, 4), "k11", 5), some);
    assert_eq!(all(&mut cluster, (3, 2), "default/k11", 5), some);
}

#[test]
fn a_list_of_a_small_bucket_looks_only_at_its_slots() {
    let mut plan = Plan { filled: 600, ..Plan::default() };
    plan.config.list_steps = 100;
    let mut cluster = Cluster::new(plan);
    write(&mut cluster, 1, 1, "small/k", Some("v"));
    cluster.trace.clear();
    let first = page(&mut cluster, (2, 1), "small/", "", 10);
    assert_eq!((first.keys.len(), &*first.next), (1, ""), "{first:?}");
    let answers = cluster.trace.iter().filter(|line| line.contains(" Listed ")).count();
    assert_eq!(answers, 2, "each other replica is asked once");
    write(&mut cluster, 1, 2, "small/k", None);
    let slot = Token::of(&Key::new("small", b"k").expect("a key")).slot();
    assert_eq!(cluster.shard(2, slot).store().slots_of_bucket("small", Slot::FIRST).count(), 0);
}

#[test]
fn a_list_of_a_bucket_omits_a_key_whose_delete_one_replica_has_missed() {
    let mut cluster = Cluster::new(Plan { nodes: 3, ..Plan::default() });
    write(&mut cluster, 1, 1, "small/gone", Some("v"));
    write(&mut cluster, 1, 2, "small/kept", Some("v"));
    cluster.cut.insert((1, 3));
    write(&mut cluster, 1, 3, "small/gone", None);
    write(&mut cluster, 1, 4, "small/new", Some("v"));
    cluster.cut.clear();
    for node in 1..=3 {
        let mut keys = all(&mut cluster, (node, 1), "small/", 10);
        keys.sort();
        assert_eq!(keys, ["kept", "new"], "at n{node}");
    }
}

#[test]
fn a_walk_over_many_keys_is_cut_into_steps() {
    let mut plan = Plan { filled: 600, ..Plan::default() };
    // A page stops after this many keys and slots, so some pages end within a slot.
    plan.config.list_steps = 100;
    let mut cluster = Cluster::new(plan);
    let first = page(&mut cluster, (1, 1), "filled 59", "", 1_000);
    assert!(first.keys.len() < 11 && !first.next.is_empty(), "{first:?}");
    assert_eq!(all(&mut cluster, (1, 1), "filled 59", 1_000).len(), 11);
}

#[test]
fn an_invalid_cursor_is_refused() {
    let mut cluster = Cluster::new(Plan::default());
    let question =
        Question::Keys { bucket: None, prefix: vec![], after: "k1".to_owned(), limit: 1 };
    let (slot, token, message) = (Slot::FIRST, Token(0), Request::Question(question));
    cluster.client(1, Frame { slot, epoch: Epoch(1), request: 1, token, message });
    match cluster.reply(1).map(|frame| &frame.message) {
        Some(Response::Failure(failure)) => assert_eq!(failure.code(), FailureCode::Refused),
        other => panic!("not refused: {other:?}"),
    }
}

#[test]
fn a_list_reflects_writes_and_deletes_that_only_hints_have() {
    let plan = Plan { nodes: 6, partitions: 8, ..Plan::default() };
    let mut cluster = Cluster::new(plan);
    for number in 0..40 {
        write(&mut cluster, 1, number, &format!("k{number}"), Some("v"));
    }
    // The far side has all replicas of some keys, so only hints have the writes to those keys.
    let far: Vec<u16> = cluster.ring.partitions[0].row.iter().map(|member| member.0).collect();
    let near: Vec<u16> = (1..=6).filter(|member| !far.contains(member)).collect();
    cluster.split(&near, &far);
    for number in 40..80 {
        write(&mut cluster, near[0], number, &format!("k{number}"), Some("v"));
    }
    for number in 0..20 {
        write(&mut cluster, near[1], 100 + number, &format!("k{number}"), None);
    }
    let of_bucket = page(&mut cluster, (near[2], 1), "default/", "", 1_000);
    let page = page(&mut cluster, (near[2], 1), "", "", 1_000);
    assert_eq!(of_bucket, page);
    let names = page.keys.iter().map(|line| String::from_utf8(line.key.clone()).expect("text"));
    let names: std::collections::BTreeSet<String> = names.collect();
    let mut only_hints = 0;
    for number in 0..80 {
        let name = format!("k{number}");
        let token = Token::of(&Key::new("default", name.as_bytes()).expect("a key"));
        let replicas = cluster.ring.replica_set(token.slot());
        let here = replicas.iter().any(|replica| near.contains(&replica.0));
        only_hints += usize::from(number >= 40 && !here);
        let expected = number >= 40 || number >= 20 && here;
        assert_eq!(names.contains(&name), expected, "{name}, with replicas {replicas:?}");
    }
    assert!(only_hints > 0);
}

/// A plan whose nodes have their index in files, and keep next to nothing in memory.
fn with_files(plan: Plan) -> Plan {
    let index = IndexOptions { is_on_disk: true, memory: 2_000, ..IndexOptions::IN_MEMORY };
    Plan { index, ..plan }
}

fn sorted_page(
    cluster: &mut Cluster,
    node: u16,
    query: KeyQuery,
    bounds: &KeyBounds,
) -> TypedKeyPage {
    let limit = query.limit;
    let at = (node, cluster.shards(node));
    merge_sorted_pages(parts(cluster, at, &query.into_request(Some(bounds.clone()))), limit)
}

/// Lists a range as `bucket/key`, with each page from the next of these nodes.
fn range(cluster: &mut Cluster, nodes: &[u16], first: KeyQuery, bounds: &KeyBounds) -> Vec<String> {
    let mut keys = Vec::new();
    let mut query = first;
    for node in nodes.iter().cycle().take(10_000) {
        let page = sorted_page(cluster, *node, query.clone(), bounds);
        assert!(page.keys.len() <= query.limit as usize && page.missing.is_empty(), "{page:?}");
        let names =
            page.keys.iter().map(|it| format!("{}/{}", it.info.bucket, it.info.key.escape_ascii()));
        keys.extend(names);
        if page.next.is_empty() {
            return keys;
        }
        query.after = page.next;
    }
    panic!("the list does not end");
}

#[test]
fn a_sorted_page_skips_no_key_that_only_one_replica_has() {
    let first_page = || {
        let mut plan = Plan { nodes: 3, ..Plan::default() };
        plan.config.list_steps = 2;
        let mut cluster = Cluster::new(with_files(plan));
        cluster.split(&[1], &[2, 3]);
        for number in 0..6 {
            write(&mut cluster, 1, number, &format!("a{number}"), Some("v"));
            write(&mut cluster, 2, 10 + number, &format!("z{number}"), Some("v"));
        }
        cluster.heal();
        let page = sorted_page(&mut cluster, 1, query("", "", 100), &KeyBounds::default());
        Vec::from_iter(page.keys.iter().map(|it| it.info.key.escape_ascii().to_string()))
    };
    assert_eq!(first_page(), ["a0", "a1"]);
    assert_eq!(without(LIST_TEST.0, first_page), ["a0", "a1", "z0", "z1"]);
}

#[test]
fn any_node_continues_a_range_in_byte_order_although_replicas_differ() {
    for list_steps in [2, 20_000] {
        let mut plan =
            Plan { nodes: 4, shards: vec![1, 4, 2, 1], partitions: 8, ..Plan::default() };
        plan.config.list_steps = list_steps;
        let mut cluster = Cluster::new(with_files(plan));
        // The shorter bucket name sorts later, unlike in the encoding of keys.
        let names =
            ["aa", "b"].map(|bucket| (0..30).map(move |number| format!("{bucket}/k{number:02}")));
        let mut names = Vec::from_iter(names.into_iter().flatten());
        for (number, name) in (0..).zip(&names).step_by(2) {
            write(&mut cluster, 1, number, name, Some("v"));
        }
        // Some replicas miss the other writes, and the deletes.
        cluster.split(&[1], &[2, 3, 4]);
        for (number, name) in (0..).zip(&names).skip(1).step_by(2) {
            write(&mut cluster, 1 + number as u16 % 4, number, name, Some("v"));
        }
        for (number, name) in (100..).zip(names.drain(10..20).step_by(2)) {
            write(&mut cluster, 2, number, &name, None);
        }
        names.splice(10..10, (11..20).step_by(2).map(|number| format!("aa/k{number}")));
        cluster.heal();

        let mut check = |prefix: &str, bounds: KeyBounds, limit: u32| {
            let asked = query(prefix, "", limit);
            let is_wanted = |name: &&String| {
                let (bucket, key) = name.split_once('/').expect("it has a bucket");
                asked.bucket.as_ref().is_none_or(|it| it == bucket)
                    && key.as_bytes().starts_with(&asked.prefix)
                    && bounds.has(key.as_bytes())
            };
            let expected = Vec::from_iter(names.iter().filter(is_wanted).cloned());
            assert_eq!(
                range(&mut cluster, &[1, 2, 3, 4], asked, &bounds),
                expected,
                "{prefix} {bounds:?}"
            );
            expected.len()
        };
        assert_eq!(check("", KeyBounds::default(), 7), 55);
        assert_eq!(check("k1", KeyBounds::default(), 1), 15);
        assert_eq!(check("b/", KeyBounds::new("k05", "k08"), 100), 3);
        assert_eq!(check("k2", KeyBounds::new("a", "k215"), 100), 4);
        assert_eq!(check("aa/", KeyBounds::new("k28", ""), 2), 2);
        assert_eq!(check("", KeyBounds::new("k2", "k1"), 2), 0);
        assert_eq!(check("a/", KeyBounds::default(), 2), 0);
    }
}

#[test]
fn a_range_visits_no_key_outside_it() {
    let mut plan = Plan { filled: 600, ..Plan::default() };
    // In token order this would take many pages.
    plan.config.list_steps = 20;
    let mut cluster = Cluster::new(with_files(plan));
    let page =
        sorted_page(&mut cluster, 4, query("default/filled 59", "", 100), &KeyBounds::default());
    assert_eq!((page.keys.len(), &*page.next), (11, ""));
}

#[test]
fn a_range_has_the_keys_and_the_missing_members_of_a_list_in_token_order() {
    let mut cluster = Cluster::new(with_files(Plan { nodes: 6, partitions: 8, ..Plan::default() }));
    // The far side has all replicas of some keys, so only hints have the writes to those keys.
    let far: Vec<u16> = cluster.ring.partitions[0].row.iter().map(|member| member.0).collect();
    let near: Vec<u16> = (1..=6).filter(|member| !far.contains(member)).collect();
    cluster.split(&near, &far);
    for number in 0..40 {
        write(&mut cluster, near[0], number, &format!("k{number}"), Some("v"));
    }
    let mut expected = page(&mut cluster, (near[2], 1), "", "", 1_000);
    expected.keys.sort();
    assert!(expected.keys.len() == 40 && !expected.missing.is_empty());
    let sorted = sorted_page(&mut cluster, near[2], query("", "", 1_000), &KeyBounds::default());
    assert_eq!(KeyPage::from(sorted), expected);
}

#[test]
fn a_list_does_not_hold_up_its_shard_while_its_rows_are_read() {
    let sorted = query("default/filled 1", "", 1_000).into_request(Some(KeyBounds::default()));
    for asked in [sorted, Request::Question(query("default/filled 1", "", 1_000).into())] {
        let mut cluster = Cluster::new(with_files(Plan { filled: 200, ..Plan::default() }));
        // Node 1 lists its own keys, and asks the other two.
        for node in 1..=3 {
            cluster.kill_and_restart(node, false);
        }
        cluster.all_up();
        (1..=3).for_each(|node| cluster.delay_reads(node));
        let waits = |it: &Cluster| {
            [1, 2, 3].map(|node| it.shard(node, Slot::FIRST).metrics().deferred_reads)
        };
        let before = waits(&cluster);
        assert!(!parts(&mut cluster, (1, 1), &asked)[0].keys.is_empty());
        assert!(waits(&cluster).iter().zip(before).all(|(now, before)| *now > before), "{asked:?}");
    }
}

#[test]
fn a_list_for_deletion_has_a_key_until_a_quorum_has_its_delete() {
    let mut cluster = Cluster::new(Plan { nodes: 3, ..Plan::default() });
    write(&mut cluster, 1, 1, "k", Some("v"));
    for (request, reached, missed, expected) in
        [(2, &[1][..], &[2, 3][..], [0, 1]), (3, &[1, 2], &[3], [0, 0])]
    {
        cluster.split(reached, missed);
        write(&mut cluster, 1, request, "k", None);
        cluster.heal();
        let listed = [false, true].map(|for_deletion| {
            let asked = KeyQuery { for_deletion, ..query("", "", 10) }.into_request(None);
            parts(&mut cluster, (1, 1), &asked)[0].keys.len()
        });
        assert_eq!(listed, expected);
    }
}

#[test]
fn a_page_waits_for_silent_members_only_as_long_as_its_client_wants() {
    for (patience_ms, is_answered) in [(100, true), (0, false)] {
        let mut cluster = Cluster::new(Plan::default());
        cluster.held.extend([(1, 2), (1, 3)]);
        let message = KeyQuery { patience_ms, ..query("", "", 10) }.into_request(None);
        let frame =
            Frame { slot: Slot::FIRST, epoch: Epoch(1), request: 1, token: Token(0), message };
        cluster.client(1, frame);
        cluster.settle();
        cluster.wait(Duration::from_millis(300));
        assert_eq!(cluster.reply(1).is_some(), is_answered, "{patience_ms}");
    }
}
