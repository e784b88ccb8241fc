//! Tests of the choice of nodes, of its events, and of the bytes of the replies.

use std::sync::Arc;

use ringdove_protocol::causality::Secret;
use ringdove_protocol::ring::{self, ClusterId, Member, MemberNumber, Ring, Roster, RosterEntry};
use ringdove_protocol::testing::rings::member;

use super::*;
use crate::parse::{Parsed, Parser};
use crate::{Chunks, Login, Session, Switches};

/// A ring whose members 1, 2 and so on are in the zones with these letters.
fn ring(zones: &str, copies: u8) -> Ring {
    let zoned = |(zone, number): (char, u16)| Member { zone: zone.into(), ..member(number) };
    let members = zones.chars().zip(1..).map(zoned).collect();
    ring::found(
        ClusterId(1),
        Secret([7; 16]),
        members,
        ring::Settings { copies, ..Default::default() },
    )
}

fn roster(ring: &Ring, me: u16, down: &[u16]) -> Roster {
    let entry = |member: &Member| RosterEntry {
        number: member.number,
        addr: member.addr,
        is_up: !down.contains(&member.number.0),
        takes_writes: true,
        is_slow: false,
        serves_redis: true,
    };
    Roster {
        me: MemberNumber(me),
        epoch: ring.epoch,
        members: ring.members.iter().map(entry).collect(),
    }
}

fn seen(ring: &Ring, me: u16, down: &[u16]) -> Topology {
    Topology::of(ring, &roster(ring, me, down)).expect("a member")
}

/// The numbers of the primary and its replicas.
fn named(topology: &Topology) -> Vec<u16> {
    let all = [topology.primary()].into_iter().chain(topology.replicas(topology.primary()));
    all.map(|node| node.port() - 7400).collect()
}

fn session(topology: Option<Topology>) -> Session {
    let mut session = Session::new(Settings::new(1, 0));
    session.set_topology(topology.map(Arc::new));
    session
}

/// The reply to a command at 1,000 ms, with spaces in place of line endings.
fn ask(session: &mut Session, line: &str) -> String {
    let Ok(Parsed::Command(arguments, _)) = Parser::default().parse(format!("{line}\n").as_bytes())
    else {
        panic!("{line} is a command")
    };
    let mut out = Chunks::default();
    session.command(arguments, 1_000, &mut Vec::new(), &mut out);
    spaced(out.first())
}

fn spaced(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).replace("\r\n", " ").trim_end().to_owned()
}

#[test]
fn live_nodes_of_the_own_zone_come_first() {
    let racks = ring("abcabc", 3);
    assert_eq!(named(&seen(&racks, 5, &[])), [2, 5, 1, 3, 4, 6]);
    assert_eq!(named(&seen(&racks, 2, &[])), [2, 5, 1, 3, 4, 6], "the zone agrees");
    assert_eq!(named(&seen(&racks, 5, &[2, 3])), [5, 1, 4, 6]);
}

#[test]
fn another_site_is_named_only_when_no_second_node_is_near() {
    let sites = ring("ababab", 6);
    assert_eq!(named(&seen(&sites, 4, &[])), [2, 4, 6]);
    assert_eq!(named(&seen(&sites, 4, &[2])), [4, 6]);
    assert_eq!(named(&seen(&sites, 4, &[2, 6])), [4, 1, 3, 5]);
    assert_eq!(named(&seen(&sites, 4, &[1, 3, 5])), [2, 4, 6], "a cut changes nothing");
}

#[test]
fn nodes_that_cannot_take_clients_are_passed_over() {
    let mut ring = ring("aaaab", 3);
    ring.members[0].leaving = true;
    let mut roster = roster(&ring, 2, &[]);
    roster.members[1].takes_writes = false;
    roster.members[2].serves_redis = false;
    let named = |roster: &Roster| named(&Topology::of(&ring, roster).expect("a member"));
    // Lettuce needs the answering node in the list.
    assert_eq!(named(&roster), [4, 5, 2]);
    roster.members[3].is_up = false;
    assert_eq!(named(&roster), [5, 2]);
    roster.members[4].is_up = false;
    assert_eq!(named(&roster), [2]);
}

#[test]
fn a_slow_node_is_the_primary_only_if_its_site_has_no_other() {
    let named = |zones, copies, slow: &[u16]| {
        let ring = ring(zones, copies);
        let mut roster = roster(&ring, 1, &[]);
        roster.members.iter_mut().for_each(|it| it.is_slow = slow.contains(&it.number.0));
        named(&Topology::of(&ring, &roster).expect("a member"))
    };
    assert_eq!(named("aaa", 3, &[1]), [2, 1, 3]);
    assert_eq!(named("abc", 3, &[1]), [2, 1, 3], "a rack is no site");
    assert_eq!(named("ababab", 6, &[1]), [3, 1, 5]);
    assert_eq!(named("ababab", 6, &[1, 3, 5]), [1, 3, 5]);
}

#[test]
fn numbered_services_are_spread_and_only_those_of_a_failed_node_move() {
    let ring = ring("aaaa", 3);
    let primaries = |down: &[u16]| {
        let services = seen(&ring, 4, down).services;
        Vec::from_iter(services.iter().take(8).map(|service| service.primary.port() - 7400))
    };
    assert_eq!(primaries(&[]), [1, 1, 1, 2, 3, 4, 1, 2]);
    assert_eq!(primaries(&[2]), [1, 1, 1, 3, 3, 4, 1, 3]);
}

#[test]
fn a_node_that_is_being_cut_off_sends_clients_away_again() {
    let (ring, mut switches) = (ring("aaa", 3), Switches::default());
    let mut events = |down: &[u16]| {
        let all = switches.update(&seen(&ring, 2, down));
        let main = all.iter().filter_map(|it| it.strip_prefix("ringdove "));
        main.map(|it| it.replace("127.0.0.1 740", "")).collect::<String>()
    };
    assert_eq!(events(&[1, 3]), "", "it has just started");
    assert_eq!(events(&[]), "");
    assert_eq!(events(&[3]), "");
    assert_eq!(events(&[1, 3]), "", "its clients are at another node already");
    assert_eq!(events(&[]), "");
    assert_eq!(events(&[1]), "1 2");
    assert_eq!(events(&[1, 3]), "2 3");
    assert_eq!(events(&[1, 3]), "");
    assert_eq!(events(&[]), "3 1");
}

#[test]
fn a_node_that_cannot_serve_names_no_primary() {
    let cut_off = seen(&ring("aaa", 3), 2, &[1, 3]);
    for (topology, code) in [(None, "-LOADING "), (Some(cut_off), "-CLUSTERDOWN ")] {
        let mut session = session(topology);
        for line in
            ["SENTINEL MASTERS", "SENTINEL GET-MASTER-ADDR-BY-NAME ringdove", "CLUSTER SLOTS"]
        {
            assert!(ask(&mut session, line).starts_with(code), "{line}");
        }
        assert!(ask(&mut session, "CLUSTER INFO").contains("cluster_state:fail "));
    }
    assert!(!seen(&ring("aa", 3), 2, &[1]).is_cut_off);
    assert!(!seen(&ring("aaaa", 3), 2, &[1, 3]).is_cut_off, "the other half is no better off");
    assert!(!seen(&ring("aaaaa", 3), 2, &[1, 3]).is_cut_off);
    assert!(seen(&ring("aaa", 1), 2, &[1, 3]).is_cut_off);

    let mut ring = ring("aaa", 3);
    for available in [false, true] {
        let policy = ring::BucketPolicy::default().changed(|it| it.available = available);
        ring.policies.set(&"default".parse().expect("a name"), Some(policy));
        assert_eq!(seen(&ring, 2, &[1, 3]).is_cut_off, !available);
    }
}

#[test]
fn a_minority_names_a_primary_only_if_it_serves_the_default_bucket() {
    let plain = ring::BucketPolicy::default();
    let available = plain.changed(|it| it.available = true);
    for (bucket, policy, is_cut_off) in [
        ("default", plain, true),
        ("default", plain.changed(|it| it.read_level = ring::Level::One), true),
        ("default", plain.changed(|it| it.local = true), false),
        ("default", available, false),
        ("*", available, false),
        ("carts", available, true),
    ] {
        let mut ring = ring("aabbb", 5);
        ring.policies.set(&bucket.parse().expect("a pattern"), Some(policy));
        assert_eq!(seen(&ring, 2, &[3, 4, 5]).is_cut_off, is_cut_off, "{bucket} {policy:?}");
    }
}

#[test]
fn a_node_that_is_cut_off_names_itself_only_for_the_buckets_that_it_serves() {
    let mut ring = ring("aaa", 3);
    let available = ring::BucketPolicy::default().changed(|it| it.available = true);
    let local = ring::BucketPolicy::default().changed(|it| it.local = true);
    for (pattern, policy) in [("carts", available), ("cache-*", available), ("orders", local)] {
        ring.policies.set(&pattern.parse().expect("a pattern"), Some(policy));
    }
    let mut session = session(Some(seen(&ring, 2, &[1, 3])));
    let mut ask = |line: &str| ask(&mut session, &format!("SENTINEL {line}"));
    for name in ["ringdove:carts", "ringdove:cache-*"] {
        assert_eq!(ask(&format!("GET-MASTER-ADDR-BY-NAME {name}")), "*2 $9 127.0.0.1 $4 7402");
        assert_eq!(ask(&format!("SENTINELS {name}")), "*0");
    }
    for name in ["ringdove", "ringdove-1", "ringdove:orders", "ringdove:other"] {
        assert!(ask(&format!("GET-MASTER-ADDR-BY-NAME {name}")).starts_with("-CLUSTERDOWN "));
    }
    assert!(ask("MASTER ringdove:orders").contains("too few replicas of that bucket"));
    assert!(ask("MASTERS").starts_with("*2 *20 "));

    let mut switches = Switches::default();
    switches.update(&seen(&ring, 2, &[]));
    switches.update(&seen(&ring, 2, &[3]));
    let mut events = switches.update(&seen(&ring, 2, &[1, 3]));
    events.sort();
    let moved = |name| format!("ringdove:{name} 127.0.0.1 7401 127.0.0.1 7402");
    events.retain(|it| it.ends_with("7402"));
    assert_eq!(events, [moved("cache-*"), moved("carts")]);
}

#[test]
fn a_minority_sends_its_subscribers_to_the_other_side() {
    let ring = ring("aaaaa", 3);
    let mut switches = Switches::default();
    switches.update(&seen(&ring, 2, &[3, 5]));
    let events = switches.update(&seen(&ring, 2, &[3, 4, 5]));
    assert_eq!(events[0], "ringdove 127.0.0.1 7401 127.0.0.1 7404");
    assert!(events.iter().all(|event| event.ends_with(" 7404")), "{events:?}");
}

#[test]
fn full_nodes_are_named_if_all_are_full() {
    let ring = ring("aaa", 3);
    let mut roster = roster(&ring, 2, &[]);
    roster.members.iter_mut().for_each(|entry| entry.takes_writes = false);
    assert_eq!(named(&Topology::of(&ring, &roster).expect("a member")), [1, 2, 3]);
}

#[test]
fn replies_have_the_shapes_of_redis() {
    let ring = ring("aa", 3);
    let mut roster = roster(&ring, 2, &[]);
    roster.members[0].addr = "[2001:db8::1]:7401".parse().expect("an address");
    let mut session = session(Topology::of(&ring, &roster));
    let [one, two] = [1, 2].map(|id| format!("{id:040}"));
    let slots = |empty: &str| {
        format!(
            "*1 *4 :0 :16383 *4 $11 2001:db8::1 :7401 $40 {one} {empty} \
             *4 $9 127.0.0.1 :7402 $40 {two} {empty}"
        )
    };
    let mut ask = |line: &str| ask(&mut session, line);
    assert_eq!(ask("sentinel get-master-addr-by-name mymaster"), "*2 $11 2001:db8::1 $4 7401");
    assert_eq!(ask("SENTINEL GET-MASTER-ADDR-BY-NAME other"), "$-1");
    assert_eq!(ask("CLUSTER SLOTS"), slots("*0"));
    assert_eq!(ask("CLUSTER MYID"), format!("$40 {two}"));
    assert_eq!(ask("ROLE"), "*3 $6 master :0 *0");
    let replica = format!("{two} 127.0.0.1:7402@7402 myself,slave {one} 0 0 1 connected");
    let nodes = format!(" {one} 2001:db8::1:7401@7401 master - 0 0 1 connected 0-16383\n{replica}");
    assert!(ask("CLUSTER NODES").ends_with(&nodes));
    assert!(ask(&format!("CLUSTER REPLICAS {one}")).ends_with(&replica));
    let beginnings = [
        (
            "SENTINEL MASTER ringdove",
            "*20 $4 name $8 ringdove $2 ip $11 2001:db8::1 $4 port $4 7401",
        ),
        ("SENTINEL SLAVES ringdove", "*1 *22 $4 name $14 127.0.0.1:7402 $2 ip $9 127.0.0.1"),
        ("SENTINEL MASTER other", "-ERR No such master with that name"),
        ("SENTINEL MASTER", "-ERR wrong number of arguments for 'sentinel|master'"),
        ("SENTINEL FAILOVER ringdove", "-ERR SENTINEL FAILOVER is not supported"),
        ("CLUSTER MEET 127.0.0.1 1", "-ERR CLUSTER MEET is not supported"),
        ("CLUSTER nothing", "-ERR unknown subcommand 'nothing'"),
        ("CLUSTER SHARDS", "*1 *4 $5 slots *2 :0 :16383 $5 nodes *2 *14 $2 id"),
        ("READONLY", "+OK"),
        ("RESET", "+RESET"),
        ("HELLO 3", "%7"),
        ("CLUSTER SHARDS", "*1 %2 $5 slots *2 :0 :16383 $5 nodes *2 %7 $2 id"),
        ("SENTINEL MASTERS", "*18 %10 $4 name $8 ringdove"),
        ("SENTINEL SENTINELS ringdove", "*1 %5 $4 name $40"),
    ];
    for (line, beginning) in beginnings {
        let reply = ask(line);
        assert!(reply.starts_with(beginning), "{line}: {reply}");
    }
    assert_eq!(ask("CLUSTER SLOTS"), slots("%0"));
}

#[test]
fn hash_slots_are_those_of_redis() {
    let mut session = session(None);
    let mut slot = |key: &str| ask(&mut session, &format!("CLUSTER KEYSLOT {key}"));
    // The check value of CRC-16/XMODEM is 0x31c3.
    assert_eq!(slot("123456789"), format!(":{}", 0x31c3));
    assert_eq!(slot("foo"), ":12182");
    assert_eq!(slot("a{foo}{b}"), ":12182");
    assert_eq!(slot("a{{foo}}"), slot("{foo"));
    assert_ne!(slot("{}{foo}"), ":12182");
    assert_ne!(slot("{}a"), slot("{}b"));
}

#[test]
fn subscribers_get_events_in_both_versions() {
    let event = |session: &Session| {
        let mut out = Chunks::default();
        assert!(session.publish_switches(&["x".to_owned()], 1_000, &mut out));
        spaced(out.first())
    };
    let mut session = session(None);
    let both = "*3 $9 subscribe $14 +switch-master :1 *3 $9 subscribe $6 +sdown :2";
    assert_eq!(ask(&mut session, "SUBSCRIBE +switch-master +sdown"), both);
    assert_eq!(event(&session), "*3 $7 message $14 +switch-master $1 x");
    assert_eq!(ask(&mut session, "PING"), "*2 $4 pong $0");
    assert!(ask(&mut session, "GET k").starts_with("-ERR Can't execute 'get'"));
    assert!(ask(&mut session, "UNSUBSCRIBE").ends_with("*3 $11 unsubscribe $6 +sdown :0"));
    assert_eq!(ask(&mut session, "UNSUBSCRIBE"), "*3 $11 unsubscribe $-1 :0");

    ask(&mut session, "HELLO 3");
    assert_eq!(ask(&mut session, "psubscribe *"), ">3 $10 psubscribe $1 * :1");
    assert_eq!(event(&session), ">4 $8 pmessage $1 * $14 +switch-master $1 x");
    assert_eq!(ask(&mut session, "PING"), "+PONG");
    ask(&mut session, "RESET");
    assert!(!session.is_subscribed());
}

#[test]
fn the_number_of_patterns_is_limited() {
    let mut session = session(None);
    for number in 1..=256 {
        let reply = ask(&mut session, &format!("PSUBSCRIBE {number}*"));
        assert!(reply.ends_with(&format!(":{number}")), "{reply}");
    }
    assert!(ask(&mut session, "PSUBSCRIBE 1*").ends_with(":256"));
    let refused = ask(&mut session, "PSUBSCRIBE 257*");
    assert!(refused.starts_with("-ERR a connection subscribes to at most 256 patterns"));
}

#[test]
fn nothing_is_published_before_the_node_has_a_ring() {
    let mut starting = session(None);
    assert!(ask(&mut starting, "PUBLISH news x").starts_with("-LOADING "));
    let first = ring("aaa", 3);
    let mut session = session(Some(seen(&first, 1, &[])));
    let view = |ring| ring::View {
        me: MemberNumber(1),
        ring: Arc::new(ring),
        rolled_back: false,
        memory_rollbacks: 0,
        is_retired: false,
        is_misplaced: false,
        is_avoided: false,
        slow: Vec::new(),
        silent: Vec::new(),
        peers: Default::default(),
    };
    session.set_view(Some(&view(first)));
    assert_eq!(ask(&mut session, "PUBLISH news x"), ":0");
    assert_eq!(session.take_published().len(), 1);
}

#[test]
fn only_clients_with_a_valid_token_learn_of_nodes() {
    let mut session = session(Some(seen(&ring("aaa", 3), 1, &[])));
    let all_begin = |session: &mut Session, beginning: &str| {
        for line in
            ["SENTINEL MASTERS", "CLUSTER SLOTS", "CLUSTER INFO", "SUBSCRIBE +switch-master"]
        {
            assert!(ask(session, line).starts_with(beginning), "{line}");
        }
        assert!(!session.publish_switches(&["x".to_owned()], 1_000, &mut Chunks::default()));
    };
    session.set_login(Login::Needed);
    all_begin(&mut session, "-NOAUTH ");
    session.set_login(Login::Done);
    session.set_token_expiry(Some(1_000));
    all_begin(&mut session, "-NOPERM ");
    session.set_token_expiry(Some(1_001));
    assert!(ask(&mut session, "CLUSTER SLOTS").starts_with("*1 *5 "));
}
