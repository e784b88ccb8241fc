//! The effect of a new ring on the known members, new ones and removed ones.

mod believing;
mod comparing;
mod probing;
mod spreading;
mod world;

use ringdove_protocol::causality::Secret;
use ringdove_protocol::ring::{ClusterId, Epoch, Member, Settings, found};
use ringdove_protocol::wire::gossip::{DiskState, Gossip, Heartbeat, MemberState};

use super::*;

/// A ring whose members are derived from their numbers.
fn ring(epoch: u32, numbers: impl IntoIterator<Item = u16>) -> Ring {
    let member = |number: u16| Member {
        number: MemberNumber(number),
        id: NodeId(u128::from(number) << 64),
        name: format!("n{number}"),
        addr: ([10, 0, 0, number as u8], 7400).into(),
        zone: String::new(),
        weight: 1,
        since: Epoch(1),
        leaving: false,
    };
    let members = numbers.into_iter().map(member).collect();
    let ring = found(ClusterId(1), Secret([0; 16]), members, Settings::default());
    Ring { epoch: Epoch(epoch), ..ring }
}

/// The gossip state of a ring's first member.
fn voice(ring: &Ring) -> LocalMember {
    let me = &ring.members[0];
    LocalMember {
        id: me.id,
        boot: 1,
        process_nonce: 1,
        name: me.name.clone(),
        addr: me.addr,
        shards: 1,
        log: Vec::new(),
        incarnation: 0,
        stall: None,
        disk_was_slow: false,
        latency: None,
        expiry_backlog_s: 0,
        cut_off_from: None,
        space: None,
        disks: DiskState::Fine,
        announced: ChangingDetails::initial(ring.epoch),
        version: 1,
        secret: 0,
        plain: false,
        older_secrets: false,
        redis_off: false,
        left: false,
        cannot_lead: false,
        protocols: Default::default(),
        notices: Vec::new(),
        wall_ms: 0,
        start_time: Default::default(),
        addr_version: 1,
    }
}

/// A heartbeat that says nothing else.
fn beat(head: GossipHeader, seq: u64) -> Heartbeat {
    let (log, notices, news, protocols) = Default::default();
    Heartbeat {
        head,
        seq,
        log,
        rolled_back: false,
        secret: 0,
        plain: false,
        older_secrets: false,
        redis_off: false,
        protocols,
        time_ms: 0,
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
        notices,
        news,
    }
}

fn membership(effects: &mut Vec<Effect>) -> Membership {
    let ring = ring(1, [1, 2, 3]);
    let voice = voice(&ring);
    Membership::new(ring, &[], voice, 1, Duration::ZERO, effects)
}

/// The address and datagram header of another member that sends to the first, and has a ring of
/// this epoch.
fn speaker(members: &Membership, from: u16, epoch: u32) -> (SocketAddr, GossipHeader) {
    let ring = ring(epoch, [1, 2, 4]);
    let from = ring.member(MemberNumber(from)).expect("a member");
    let head = GossipHeader {
        cluster: ring.cluster,
        from: from.id,
        to: members.local.id,
        boot: 3,
        process_nonce: 9,
        incarnation: 0,
        epoch: ring.epoch,
        ring: ring.hash(),
        fingerprint: 0,
    };
    (from.addr, head)
}

/// Another member sends news to the first.
fn say(
    members: &mut Membership,
    from: u16,
    epoch: u32,
    news: Vec<News>,
    effects: &mut Vec<Effect>,
) {
    let (at, head) = speaker(members, from, epoch);
    let datagram = Datagram::Rumours(Gossip { head, news });
    members.on_datagram(Duration::ZERO, at, datagram, effects).expect("a member speaks");
}

/// The update with which a member refutes a suspicion.
fn refuted(of: u16) -> News {
    let (of, claim) = (MemberNumber(of), Claim::alive(1, 1));
    News { of, claim, accusers: Vec::new(), contact: None, details: None }
}

fn alive(of: u16) -> News {
    let (claim, of) = (Claim::alive(3, 0), MemberNumber(of));
    News { of, claim, accusers: Vec::new(), contact: None, details: None }
}

/// A removed member is forgotten for ever, and no claim brings it back. New members are known at
/// once.
#[test]
fn ghosts() {
    let mut effects = Vec::new();
    let mut members = membership(&mut effects);
    say(&mut members, 2, 2, vec![alive(3), alive(4)], &mut effects);
    let known = |members: &Membership| -> Vec<(u16, Option<MemberState>)> {
        members.others.iter().map(|(number, known)| (number.0, known.state())).collect()
    };
    assert_eq!(
        known(&members),
        [(2, Some(MemberState::Alive)), (3, Some(MemberState::Alive))],
        "4 is no member"
    );
    let before = members.fingerprints.all();
    members.adopt(Arc::new(ring(2, [1, 2, 4])), Duration::ZERO);
    assert_eq!(known(&members), [(2, Some(MemberState::Alive)), (4, None)]);
    assert_ne!(members.fingerprints.all(), before);
    for _ in 0..3 {
        say(&mut members, 2, 2, vec![alive(3), alive(4)], &mut effects);
        members.tick(Duration::from_secs(1), &mut effects);
    }
    assert_eq!(known(&members), [(2, Some(MemberState::Alive)), (4, Some(MemberState::Alive))]);
    members.publish(Duration::ZERO, &mut effects);
    assert_eq!(members.view().ring.epoch, Epoch(2));
}

/// A member's newer ring is noticed at its first datagram, whatever is claimed of it.
#[test]
fn a_newer_ring_is_noticed() {
    let mut effects = Vec::new();
    let mut members = membership(&mut effects);
    assert_eq!(members.newer_ring(), None);
    let down = News { claim: Claim::alive(3, 0).with_state(MemberState::Down), ..alive(2) };
    say(&mut members, 2, 2, vec![down], &mut effects);
    assert_eq!(members.newer_ring(), Some(MemberNumber(2)));
    members.adopt(Arc::new(ring(2, [1, 2, 4])), Duration::ZERO);
    assert_eq!(members.newer_ring(), None);
}

/// The register is told of a member's ring once: when the member names another ring, when it comes
/// up, and when this node's own ring changes. A newer ring is pulled instead.
#[test]
fn rings_are_compared_when_something_has_changed() {
    let mut effects = Vec::new();
    let mut members = membership(&mut effects);
    let mut now = Duration::ZERO;
    let mut told = |members: &mut Membership| {
        now += Duration::from_secs(1);
        members.publish(now, &mut effects);
        let rings = members.rings_to_compare().into_iter();
        rings.map(|(id, epoch, ring)| ((id.0 >> 64) as u16, epoch.0, ring)).collect::<Vec<_>>()
    };
    let place = |of: u16| {
        let stamp = ringdove_protocol::wire::gossip::FactVersion { boot: 3, version: 1 };
        let addr = ([10, 0, 0, of as u8], 7400).into();
        let essentials =
            Some(ringdove_protocol::wire::gossip::ContactInfo { stamp, addr, shards: 4 });
        News { contact: essentials, ..alive(of) }
    };
    assert_eq!(told(&mut members), [], "no member is up");
    let first = ring(1, [1, 2, 4]).hash();
    let next = ring(2, [1, 2, 4]).hash();
    say(&mut members, 2, 1, vec![alive(2)], &mut Vec::new());
    assert_eq!(told(&mut members), [], "it is not known where it is");
    say(&mut members, 2, 1, vec![place(2), place(3)], &mut Vec::new());
    assert_eq!(told(&mut members), [(2, 1, first), (3, 0, 0)], "they are up");
    say(&mut members, 2, 1, vec![place(2)], &mut Vec::new());
    assert_eq!(told(&mut members), [], "nothing is new");
    say(&mut members, 2, 2, vec![], &mut Vec::new());
    assert_eq!(told(&mut members), [], "a newer one is pulled");
    assert_eq!(members.newer_ring(), Some(MemberNumber(2)));
    members.adopt(Arc::new(ring(2, [1, 2, 3])), Duration::ZERO);
    assert_eq!(told(&mut members), [(2, 2, next), (3, 0, 0)], "another ring of the same epoch");
    let details = ringdove_protocol::wire::gossip::MemberDetails {
        stamp: ringdove_protocol::wire::gossip::FactVersion { boot: 3, version: 2 },
        name: "n3".to_owned(),
        epoch: Epoch(2),
        ring: 7,
        disks: DiskState::Fine,
        cannot_lead: false,
    };
    let hearsay = News { details: Some(details), ..alive(3) };
    say(&mut members, 2, 2, vec![hearsay], &mut Vec::new());
    assert_eq!(told(&mut members), [(3, 2, 7)], "others say what it said");
    let down = |rank, boot| News { claim: Claim { boot, incarnation: 0, state: rank }, ..alive(3) };
    say(&mut members, 2, 2, vec![down(MemberState::Down, 3)], &mut Vec::new());
    assert_eq!(told(&mut members), [], "it is down");
    say(&mut members, 2, 2, vec![down(MemberState::Alive, 4)], &mut Vec::new());
    assert_eq!(told(&mut members), [(3, 2, 7)], "it is up again");
}
