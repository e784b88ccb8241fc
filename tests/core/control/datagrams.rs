//! The encoding of datagrams and of the control file: golden vectors, corrupted bytes and random
//! bytes.
//!
//! `RINGDOVE_WRITE_VECTORS=1 cargo test-optimised --test control` rewrites the frozen files.
//! Review the difference: a change to a released format is always wrong.

use std::fmt::Write;
use std::net::SocketAddr;
use std::path::PathBuf;

use data_encoding::HEXLOWER;
use proptest::prelude::*;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use ringdove_control::{Control, ControlConfig, ControlState, Effect, Event, Ignored, Moved};
use ringdove_protocol::causality::Secret;
use ringdove_protocol::ring::{ClusterId, Epoch, MemberNumber, NodeId};
use ringdove_protocol::wire::datagram::{
    ClusterSize, Datagram, Expectation, FounderInfo, FoundingStage, Hello, JoinRefusal,
    MAX_DATAGRAM, MAX_IDS, MAX_NAME, MAX_SEEDS_SHOWN, MAX_SHARDS, NodeHistory, Sighting,
    SoughtMember,
};
use ringdove_protocol::wire::gossip::{
    BUCKETS, BucketHashes, Claim, ContactInfo, Digest, Digests, DiskState, FactVersion, Gossip,
    GossipHeader, Heartbeat, IndirectProbe, Latency, LatencyCause, MAX_ACCUSERS, MAX_NOTICE_CODE,
    MAX_NOTICES, MemberDetails, MemberState, News, Protocols, Pull, heartbeat_bytes, take_fitting,
};

use super::net::{Net, addr, seconds};

fn card() -> FounderInfo {
    FounderInfo {
        id: NodeId(0x0123_4567_89ab_cdef_0011_2233_4455_6677),
        name: "anna".to_owned(),
        addr: addr(0),
        zone: "east".to_owned(),
        copies: 3,
        seeds: 0x1122_3344_5566_7788,
        share: Secret(*b"0123456789abcdef"),
    }
}

/// The hello of the golden vectors. Tests change the fields that they are about.
fn of_this_release(stage: FoundingStage) -> Hello {
    let newest = ringdove_protocol::ring::PROTOCOL_MAX;
    Hello {
        protocols: Protocols { speaks: newest, offers: newest, ..Protocols::default() },
        ..hello(stage)
    }
}

fn hello(stage: FoundingStage) -> Hello {
    Hello {
        answer: false,
        round: 7,
        boot: 3,
        process_nonce: 0xfeed,
        stage,
        seeds: "10.0.0.1:7400, 10.0.0.2:7400".to_owned(),
        protocols: Protocols::default(),
        ..Hello::anonymous(card(), addr(1))
    }
}

fn head() -> GossipHeader {
    GossipHeader {
        cluster: ClusterId(0xc1),
        from: card().id,
        to: NodeId(2),
        boot: 3,
        process_nonce: 0xfeed,
        incarnation: 1,
        epoch: Epoch(1),
        ring: 0xdead_beef,
        fingerprint: 0x0fed_cba9_8765_4321,
    }
}

fn beat() -> Heartbeat {
    Heartbeat {
        head: head(),
        seq: 300,
        log: vec![70_000, 5],
        rolled_back: false,
        secret: 0,
        plain: false,
        older_secrets: false,
        redis_off: false,
        keys_full: false,
        stall: None,
        disk_was_slow: false,
        latency: None,
        expiry_backlog_s: 0,
        cut_off_from: None,
        space: None,
        correction_ms: 0,
        clock_unchecked: false,
        time_guessed: false,
        latest_probe: None,
        protocols: Protocols::default(),
        time_ms: 0,
        notices: Vec::new(),
        news: Vec::new(),
    }
}

fn news() -> Vec<News> {
    let stamp = FactVersion { boot: 3, version: 1 };
    let addr = "[2001:db8::1]:7400".parse().expect("an address");
    let essentials = ContactInfo { stamp, addr, shards: 2 };
    let (epoch, ring, name) = (Epoch(1), 0xdead_beef, "anna".to_owned());
    let details =
        MemberDetails { stamp, name, epoch, ring, disks: DiskState::Full, cannot_lead: false };
    let full = News {
        of: MemberNumber(1),
        claim: Claim::alive(3, 1),
        accusers: Vec::new(),
        contact: Some(essentials),
        details: Some(details),
    };
    let suspect = News {
        of: MemberNumber(300),
        claim: Claim::alive(9, 0).with_state(MemberState::Suspect),
        accusers: vec![MemberNumber(1), MemberNumber(2)],
        contact: None,
        details: None,
    };
    vec![full, suspect]
}

fn digest() -> Digest {
    let (essentials, details) =
        (FactVersion { boot: 3, version: 1 }, FactVersion { boot: 3, version: 4 });
    Digest { of: MemberNumber(1), claim: Some(Claim::alive(3, 0)), contact: essentials, details }
}

/// A sample of each datagram that gossips about members.
fn gossip() -> Vec<(&'static str, Datagram)> {
    let (head, seq, target) = (head(), 300, MemberNumber(7));
    let errand = |answered, news| IndirectProbe { head, seq, target, answered, news };
    let unknown = Digest {
        of: MemberNumber(2),
        claim: None,
        contact: FactVersion::default(),
        details: FactVersion::default(),
    };
    let buckets = (0..BUCKETS as u32).map(|n| n * 0x0101_0101).collect();
    vec![
        ("ask", Datagram::Ask(errand(false, Vec::new()))),
        ("told", Datagram::Told(errand(true, news()))),
        ("rumours", Datagram::Rumours(Gossip { head, news: news() })),
        ("root", Datagram::Root(BucketHashes { head, buckets })),
        ("digests", Datagram::Digests(Digests { head, digests: vec![digest(), unknown] })),
        ("pull", Datagram::Pull(Pull { head, want: vec![unknown], news: news() })),
        ("facts", Datagram::Facts(Gossip { head, news: news() })),
    ]
}

fn samples() -> Vec<(&'static str, Datagram)> {
    let (cluster, proposal, ring) = (ClusterId(0xc1), 0xabc, 0xdead_beef);
    let hello = |stage| Datagram::Hello(hello(stage));
    let mut samples = vec![
        ("hello-gathering", hello(FoundingStage::Gathering)),
        ("hello-voted", hello(FoundingStage::Voted { proposal, ring })),
        ("hello-doubting", hello(FoundingStage::Doubting)),
        ("hello-founded", hello(FoundingStage::Founded { cluster, proposal, ring })),
        ("hello-ready", hello(FoundingStage::Ready { cluster })),
        (
            "hello-refusing",
            Datagram::Hello(Hello {
                cluster_name: "shop".to_owned(),
                expect: Some(Expectation { nodes: 3, seeds: 0x99 }),
                seed: Some(1),
                peer: Some(addr(2)),
                size: Some(ClusterSize { members: 3, keys: Some(120) }),
                refusal: Some(JoinRefusal::Taken),
                ..self::hello(FoundingStage::Founded { cluster, proposal, ring })
            }),
        ),
        ("probe", Datagram::Probe(beat())),
        (
            "ack-reporting",
            Datagram::Ack(Heartbeat {
                protocols: Protocols { speaks: 7, offers: 7, committed: 0, asks: 7 },
                time_ms: 1_700_000_000_000,
                notices: vec![(0, "log-salvaged".to_owned())],
                ..beat()
            }),
        ),
        (
            "probe-slow",
            Datagram::Probe(Heartbeat {
                latency: Some(Latency::from((200, LatencyCause::Pauses, true))),
                ..beat()
            }),
        ),
        ("ack", Datagram::Ack(Heartbeat { log: Vec::new(), news: news(), ..beat() })),
    ];
    samples.extend(gossip());
    samples
}

/// A state with every field set: a founder's disk after its cluster is founded.
fn state() -> ControlState {
    let mut net = Net::empty(1);
    net.add_all(2, &[0, 1]);
    (0..2).for_each(|place| net.start(place));
    assert!(net.run_until(seconds(10.0), Net::settled));
    let mut state = net.nodes[0].disk.clone();
    state.moved = vec![Moved { id: NodeId(9), addr: addr(9), boot: 4 }];
    state
}

/// Bytes in hex beside their printable text, after a line for the header.
fn annotate(name: &str, bytes: &[u8]) -> String {
    let (header, body) = bytes.split_at(12);
    let mut text =
        format!("# {name}\n{}  # magic, version, crc32c\n# MessagePack\n", HEXLOWER.encode(header));
    for replica_set in body.chunks(16) {
        let letter = |byte: &u8| if (b' '..=b'~').contains(byte) { char::from(*byte) } else { '.' };
        let seen: String = replica_set.iter().map(letter).collect();
        writeln!(text, "{:<32}  # {seen}", HEXLOWER.encode(replica_set)).expect("a string grows");
    }
    text
}

fn frozen(name: &str, bytes: &[u8]) -> Vec<u8> {
    let file = format!("../vectors/datagram/{name}.txt");
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(file);
    if std::env::var_os("RINGDOVE_WRITE_VECTORS").is_some() {
        std::fs::write(&path, annotate(name, bytes)).expect("written");
    }
    frozen_bytes(&std::fs::read_to_string(&path).expect("a frozen file"))
}

fn frozen_bytes(text: &str) -> Vec<u8> {
    let digits = text.lines().map(|line| line.split('#').next().unwrap_or("").trim());
    HEXLOWER.decode(digits.collect::<String>().as_bytes()).expect("hex")
}

#[test]
fn datagrams_keep_their_bytes() {
    for (name, datagram) in samples() {
        let bytes = datagram.encode();
        let frozen = frozen(name, &bytes);
        assert_eq!(HEXLOWER.encode(&bytes), HEXLOWER.encode(&frozen), "{name} changed its bytes");
        assert_eq!(Datagram::decode(&frozen), Ok(datagram), "{name}");
    }
}

#[test]
fn the_control_file_keeps_its_bytes() {
    // Only the reading of frozen bytes is fixed: every later release must read them.
    assert_eq!(state().encode()[4], 3);
    let second = frozen_bytes(include_str!("../../vectors/datagram/control-state-2.txt"));
    for bytes in [second, frozen("control-state-3", &state().encode())] {
        let read = ControlState::decode(&bytes).expect("a state");
        // Behind the version are the checksum and the fields, from which hashes are computed.
        assert_eq!(read.encode()[8..], bytes[8..]);
        assert_eq!(read.vote.map(|vote| vote.ring()), read.ring);
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 0x10;
            assert!(ControlState::decode(&changed).is_err(), "byte {at} does not matter");
            assert!(ControlState::decode(&bytes[..at]).is_err(), "the end does not matter");
        }
    }
}

/// Version 1 of the file has no votes.
#[test]
fn a_control_file_without_votes_is_read() {
    let bytes = frozen_bytes(include_str!("../../vectors/datagram/control-state.txt"));
    let read = ControlState::decode(&bytes).expect("a state");
    assert_eq!((read.votes.promised, read.bound), (None, None));
    assert_eq!(read.vote.map(|vote| vote.ring()), read.ring);
}

#[test]
fn the_largest_datagrams_fit() {
    let long = "é".repeat(MAX_NAME / 2);
    let far = "[ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff]:65535".parse().expect("an address");
    let (big, id) = (u64::MAX, NodeId(u128::MAX));
    let card = FounderInfo {
        id,
        name: long.clone(),
        addr: far,
        zone: long.clone(),
        copies: u8::MAX,
        seeds: big,
        share: Secret([255; 16]),
    };
    let stage = FoundingStage::Founded { cluster: ClusterId(big), proposal: big, ring: big };
    let history = Some(NodeHistory {
        cluster: ClusterId(big),
        lineage: u16::MAX,
        epoch: Epoch(u32::MAX),
        ring: big,
        ids: vec![id; MAX_IDS],
        retired: u32::MAX,
        may_vote: true,
        is_complete: true,
        calls_for_founding: true,
        vote: Some(big),
        original: true,
        backup_epoch: None,
    });
    let protocols = Protocols::from([u16::MAX; 4]);
    let any = Hello {
        round: big,
        at: far,
        boot: big,
        process_nonce: big,
        card,
        seeds: String::new(),
        protocols,
        cluster_name: long.clone(),
        expect: Some(Expectation { nodes: u16::MAX, seeds: big }),
        ..hello(stage)
    };
    let seeks = Some(SoughtMember { id, name: long.clone() });
    let size = Some(ClusterSize { members: u32::MAX, keys: Some(big) });
    let member = Hello { history: history.clone(), size, is_reached: true, ..any.clone() };
    let stage = FoundingStage::Voted { proposal: big, ring: big };
    let new = Hello {
        stage,
        seed: Some(u16::MAX),
        peer: Some(far),
        is_reached: true,
        replaces_by_name: true,
        has_own_disk: true,
        ..any
    };
    let history = history.map(|it| NodeHistory { backup_epoch: Some(Epoch(u32::MAX)), ..it });
    let hellos = [
        Hello { seeks: seeks.clone(), ..member.clone() },
        Hello {
            leader: Some(far),
            sighting: Some(Sighting::Up { addr: far, heard_ms: Some(big) }),
            refusal: Some(JoinRefusal::Unreachable),
            ..member
        },
        Hello { seeds: "s".repeat(MAX_SEEDS_SHOWN), seeks, ..new.clone() },
        Hello { seeds: "s".repeat(100), history, ..new },
    ];
    let head = GossipHeader {
        cluster: ClusterId(big),
        from: id,
        to: id,
        boot: big,
        process_nonce: big,
        incarnation: big,
        epoch: Epoch(u32::MAX),
        ring: big,
        fingerprint: big,
    };
    let (of, stamp) = (MemberNumber(u16::MAX), FactVersion { boot: big, version: big });
    let claim = Claim { boot: big, incarnation: big, state: MemberState::Left };
    let news = News {
        of,
        claim,
        accusers: vec![of; MAX_ACCUSERS],
        contact: Some(ContactInfo { stamp, addr: far, shards: MAX_SHARDS }),
        details: Some(MemberDetails {
            stamp,
            name: long,
            epoch: Epoch(u32::MAX),
            ring: big,
            disks: DiskState::Failed,
            cannot_lead: true,
        }),
    };
    // Sizes of addresses are upper bounds, all others are exact.
    let unplaced = News { contact: None, ..news.clone() };
    let told = |count| Gossip { head, news: vec![unplaced.clone(); count] };
    let [one, two] = [1, 2].map(|count| Datagram::Rumours(told(count)).encode().len());
    assert_eq!(two - one, unplaced.bytes());
    let digest = Digest { of, claim: Some(claim), contact: stamp, details: stamp };
    let log = vec![big; usize::from(MAX_SHARDS)];
    let notices = vec![(u8::MAX, "c".repeat(MAX_NOTICE_CODE)); MAX_NOTICES];
    let beside = heartbeat_bytes(&log, &notices);
    let news = |beside| take_fitting(&mut vec![news.clone(); 100], beside, News::bytes);
    let beat = Datagram::Probe(Heartbeat {
        head,
        seq: big,
        log,
        rolled_back: true,
        secret: big,
        plain: true,
        older_secrets: true,
        protocols,
        redis_off: true,
        keys_full: true,
        stall: Some(ringdove_protocol::wire::gossip::StallCause::Shard),
        space: Some(ringdove_protocol::wire::gossip::DiskSpace { used_kib: big, room_kib: big }),
        disk_was_slow: true,
        latency: Some(Latency::from((u16::MAX, LatencyCause::Link, true))),
        expiry_backlog_s: u32::MAX,
        cut_off_from: Some(of),
        correction_ms: i64::MIN,
        clock_unchecked: true,
        time_guessed: false,
        latest_probe: None,
        time_ms: big,
        notices,
        news: news(beside),
    });
    let errand = IndirectProbe { head, seq: big, target: of, answered: true, news: news(40) };
    let digests = take_fitting(&mut vec![digest; 100], 0, Digest::bytes);
    let want = vec![digest; 10];
    let beside = 10 + want.iter().map(Digest::bytes).sum::<usize>();
    let pull = Pull { head, want, news: news(beside) };
    let gossip = Datagram::Rumours(Gossip { head, news: news(0) });
    let digests = Datagram::Digests(Digests { head, digests });
    let root = Datagram::Root(BucketHashes { head, buckets: vec![u32::MAX; BUCKETS] });
    let rest = [gossip, digests, root, Datagram::Told(errand), Datagram::Pull(pull)];
    for datagram in hellos.map(Datagram::Hello).into_iter().chain([beat]).chain(rest) {
        let bytes = datagram.encode();
        assert!(bytes.len() <= MAX_DATAGRAM);
        assert_eq!(Datagram::decode(&bytes), Ok(datagram));
    }
}

/// Datagrams whose checksum is right and whose fields are not.
#[test]
fn fields_beyond_their_limits_are_refused() {
    let one = |news: News| Datagram::Ack(Heartbeat { news: vec![news], ..beat() });
    let first = || news().swap_remove(0);
    let names = |name: String| {
        let details = first().details.map(|it| MemberDetails { name, ..it });
        one(News { details, ..first() })
    };
    let shards = |shards| {
        let essentials = first().contact.map(|it| ContactInfo { shards, ..it });
        one(News { contact: essentials, ..first() })
    };
    let log = |len| Datagram::Ack(Heartbeat { log: vec![1; len], ..beat() });
    let accusers = |len| one(News { accusers: vec![MemberNumber(1); len], ..first() });
    let buckets = |len| Datagram::Root(BucketHashes { head: head(), buckets: vec![0; len] });
    let copies = |copies| {
        Datagram::Hello(Hello {
            card: FounderInfo { copies, ..card() },
            ..hello(FoundingStage::Gathering)
        })
    };
    for (fine, wrong) in [
        (names("n".repeat(MAX_NAME)), names("n".repeat(MAX_NAME + 1))),
        (shards(64), shards(0)),
        (shards(1), shards(3)),
        (shards(2), shards(128)),
        (log(64), log(65)),
        (copies(1), copies(0)),
        (accusers(MAX_ACCUSERS), accusers(MAX_ACCUSERS + 1)),
        (buckets(BUCKETS), buckets(BUCKETS - 1)),
    ] {
        assert_eq!(Datagram::decode(&fine.encode()), Ok(fine));
        assert!(Datagram::decode(&wrong.encode()).is_err(), "{wrong:?}");
    }
}

/// Puts a valid header in front of any body.
fn sealed(body: &[u8]) -> Vec<u8> {
    let mut bytes = samples()[0].1.encode()[..8].to_vec();
    bytes.extend_from_slice(&crc32c::crc32c(body).to_le_bytes());
    bytes.extend_from_slice(body);
    bytes
}

proptest! {
    #[test]
    fn no_bytes_are_too_strange(bytes in prop::collection::vec(any::<u8>(), 0..1400)) {
        let _ = Datagram::decode(&bytes);
        let _ = Datagram::decode(&sealed(&bytes));
        let _ = ControlState::decode(&bytes);
    }

    #[test]
    fn a_changed_byte_is_noticed(which in 0usize..14, at: prop::sample::Index, bit in 0u8..8) {
        let (_, datagram) = samples().swap_remove(which);
        let mut bytes = datagram.encode();
        let at = at.index(bytes.len());
        bytes[at] ^= 1 << bit;
        prop_assert!(Datagram::decode(&bytes).is_err());
        // With a valid checksum it may be another datagram, and nothing worse.
        let _ = Datagram::decode(&sealed(&bytes[12..]));
    }
}

/// Malformed datagrams at any stage leave the machine as it would be without them.
#[test]
fn malformed_datagrams_stop_no_node() {
    let mut random = ChaCha8Rng::seed_from_u64(16);
    let mut net = Net::empty(16);
    net.add_all(3, &[0, 1, 2]);
    net.start(0);
    net.start(1);
    for round in 0..400 {
        if round == 200 {
            net.start(2);
        }
        let place = usize::from(random.random_bool(0.5));
        let bytes = if random.random_bool(0.5) {
            let (_, datagram) = samples().swap_remove(random.random_range(0..14));
            let mut body = datagram.encode().split_off(12);
            for _ in 0..random.random_range(0..3) {
                let at = random.random_range(0..body.len());
                body[at] ^= 1 << random.random_range(0..8);
            }
            sealed(&body)
        } else {
            (0..random.random_range(0..1300)).map(|_| random.random()).collect()
        };
        net.step(place, Event::Datagram(addr(60), bytes));
        net.run(0.05);
    }
    // What looks like a heartbeat holds the founding up for a while.
    assert!(net.run_until(seconds(20.0), Net::settled));
    net.assert_one_cluster();
    let ignored = net.machine(0).ignored();
    assert!(ignored.get(&Ignored::Malformed).is_some_and(|count| *count > 20), "{ignored:?}");
}

#[test]
fn what_cannot_work_is_refused_with_words() {
    let fine = ControlConfig {
        name: "n1".to_owned(),
        advertise: addr(0),
        zone: String::new(),
        seeds: vec!["10.0.0.1:7400".to_owned(), " Node-2.test:7400 ".to_owned()],
        expect: None,
        cluster: None,
        copies: 3,
        shards: 2,
    };
    let state = ControlState::new(&mut ChaCha8Rng::seed_from_u64(1));
    let refusal = |config: ControlConfig| {
        let refused = Control::new(config, state.clone(), 1).err();
        refused.map(|error| error.to_string())
    };
    assert_eq!(refusal(fine.clone()), None);
    let seeds = |seed: &str| ControlConfig { seeds: vec![seed.to_owned()], ..fine.clone() };
    let anywhere = "0.0.0.0:7400".parse().expect("an address");
    for (config, words) in [
        (ControlConfig { name: String::new(), ..fine.clone() }, "1 to 64 bytes"),
        (ControlConfig { name: "n".repeat(65), ..fine.clone() }, "1 to 64 bytes"),
        (ControlConfig { name: "a\nb".to_owned(), ..fine.clone() }, "control characters"),
        (ControlConfig { copies: 0, ..fine.clone() }, "copies"),
        (ControlConfig { shards: 3, ..fine.clone() }, "power of two"),
        (ControlConfig { advertise: anywhere, ..fine.clone() }, "--advertise"),
        (seeds("10.0.0.1"), "HOST:PORT"),
        (seeds("10.0.0.1:0"), "HOST:PORT"),
        (seeds("10.0.0.1:99999"), "HOST:PORT"),
        (seeds("http://a:7400"), "HOST:PORT"),
        (seeds("::1:7400"), "HOST:PORT"),
        (seeds(":7400"), "HOST:PORT"),
        (seeds("bücher.test:7400"), "HOST:PORT"),
        (
            ControlConfig { seeds: (1..300).map(|n| format!("h:{n}")).collect(), ..fine.clone() },
            "at most",
        ),
    ] {
        let said = refusal(config.clone());
        assert!(said.as_ref().is_some_and(|said| said.contains(words)), "{config:?}: {said:?}");
    }
}

#[test]
fn nothing_is_sent_before_the_boot_counter_is_on_the_disk() {
    let config = ControlConfig {
        name: "n1".to_owned(),
        advertise: addr(0),
        zone: String::new(),
        seeds: vec![addr(0).to_string(), addr(1).to_string()],
        expect: None,
        cluster: None,
        copies: 3,
        shards: 1,
    };
    let state = ControlState::new(&mut ChaCha8Rng::seed_from_u64(1));
    let mut machine = Control::new(config, state, 1).expect("a fine configuration");
    let mut effects = Vec::new();
    let hello = Datagram::Hello(of_this_release(FoundingStage::Gathering)).encode();
    for tick in 0..20 {
        machine.step(
            seconds(f64::from(tick)),
            Event::Datagram(addr(1), hello.clone()),
            &mut effects,
        );
    }
    let persists: Vec<(u64, u64)> = effects
        .iter()
        .map(|effect| match effect {
            Effect::Persist(number, state) => (*number, state.boot),
            other => panic!("{other:?} came too early"),
        })
        .collect();
    assert_eq!(persists, [(1, 1)]);
    machine.step(seconds(21.0), Event::PersistFailed(1, "no space".to_owned()), &mut effects);
    assert!(machine.status_part().waiting.contains("no space"));
    effects.clear();
    machine.step(seconds(30.0), Event::Persisted(1), &mut effects);
    assert!(!effects.iter().any(|effect| matches!(effect, Effect::Datagram(..))), "{effects:?}");
    // The state is retried, and once the disk takes it the node goes on.
    assert!(matches!(effects[..], [Effect::Persist(2, _)]), "{effects:?}");
    machine.step(seconds(30.0), Event::Persisted(2), &mut effects);
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Datagram(..))), "{effects:?}");
    assert!(!machine.status_part().waiting.contains("no space"));
}

/// Only the leader admits new nodes, so a waiting one asks the last leader that was named, not
/// earlier ones.
#[test]
fn a_joining_node_asks_the_last_leader_that_was_named() {
    let config = ControlConfig {
        name: "n1".to_owned(),
        advertise: addr(0),
        zone: String::new(),
        seeds: Vec::new(),
        expect: None,
        cluster: None,
        copies: 3,
        shards: 1,
    };
    let cluster = ClusterId(0xc1);
    let state = ControlState::new(&mut ChaCha8Rng::seed_from_u64(1));
    let state = ControlState { bound: Some(cluster), ..state };
    let mut machine = Control::new(config, state, 1).expect("a fine configuration");
    let mut effects = Vec::new();
    machine.step(seconds(0.0), Event::Tick, &mut effects);
    machine.step(seconds(0.1), Event::Persisted(1), &mut effects);
    let leaders: Vec<SocketAddr> = (20..40).rev().map(addr).collect();
    for leader in &leaders {
        let founded = of_this_release(FoundingStage::Founded { cluster, proposal: 1, ring: 1 });
        let named = Hello { answer: true, leader: Some(*leader), ..founded };
        let bytes = Datagram::Hello(named).encode();
        machine.step(seconds(0.2), Event::Datagram(addr(1), bytes), &mut effects);
    }
    effects.clear();
    machine.step(seconds(1.0), Event::Tick, &mut effects);
    let asked: Vec<SocketAddr> = effects.iter().filter_map(question).map(|it| it.at).collect();
    assert!(asked.contains(&leaders[19]) && asked.len() < 20, "{asked:?}");
}

/// Releases that build different rings from the same founders must not found a cluster, and both
/// say why.
#[test]
fn another_ring_of_the_same_founders_is_refused() {
    for end in ["voted", "founded"] {
        let config = ControlConfig {
            name: "n1".to_owned(),
            advertise: addr(0),
            zone: String::new(),
            seeds: vec![addr(0).to_string(), addr(1).to_string()],
            expect: None,
            cluster: None,
            copies: 3,
            shards: 1,
        };
        let state = ControlState::new(&mut ChaCha8Rng::seed_from_u64(1));
        let mut machine = Control::new(config, state, 1).expect("a fine configuration");
        let (mut now, mut vote, mut asked) = (0.0, None, None);
        for _ in 0..200 {
            now += 0.1;
            let mut effects = Vec::new();
            let event = match (asked.take(), &vote) {
                (Some(Hello { round, at, card, seeds, protocols, .. }), vote) => {
                    let id = NodeId(u128::MAX);
                    let card = FounderInfo { id, name: "n2".to_owned(), addr: at, ..card };
                    let stage = match vote {
                        None => FoundingStage::Gathering,
                        Some(proposal) if end == "voted" => {
                            FoundingStage::Voted { proposal: *proposal, ring: 1 }
                        }
                        Some(proposal) => FoundingStage::Founded {
                            cluster: ClusterId(1),
                            proposal: *proposal,
                            ring: 1,
                        },
                    };
                    let hello =
                        Hello { answer: true, round, at, card, seeds, protocols, ..hello(stage) };
                    // The other node tries this one's address, too.
                    let call =
                        Datagram::Hello(Hello { answer: false, at: addr(0), ..hello.clone() });
                    machine.step(
                        seconds(now),
                        Event::Datagram(addr(1), call.encode()),
                        &mut effects,
                    );
                    Event::Datagram(addr(1), Datagram::Hello(hello).encode())
                }
                (None, _) => Event::Tick,
            };
            machine.step(seconds(now), event, &mut effects);
            for effect in effects {
                match effect {
                    Effect::Persist(number, state) => {
                        vote = state.vote.as_ref().map(|vote| vote.hash());
                        assert_eq!(state.ring, None, "founded with another ring");
                        let mut later = Vec::new();
                        machine.step(seconds(now), Event::Persisted(number), &mut later);
                        asked = asked.or_else(|| later.iter().find_map(question));
                    }
                    other => asked = question(&other).or(asked),
                }
            }
        }
        assert!(vote.is_some(), "it never voted");
        let waiting = machine.status_part().waiting;
        assert!(waiting.contains("n2 (10.0.0.2:7400) makes a different ring"), "{end}: {waiting}");
        assert!(machine.view().is_none());
    }
}

fn question(effect: &Effect) -> Option<Hello> {
    match effect {
        Effect::Datagram(_, bytes) => match Datagram::decode(bytes) {
            Ok(Datagram::Hello(hello)) if !hello.answer && hello.at != addr(0) => Some(hello),
            _ => None,
        },
        _ => None,
    }
}
