//! Tests of datagrams that the network loses, replays, alters and delays, between processes that
//! restart.

use super::*;
use proptest::prelude::*;

fn at(port: usize) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port as u16))
}

/// Three processes, by their ports, and all packets that were ever sent.
struct Net {
    secrets: Secrets,
    nodes: Vec<Envelope>,
    sent: Vec<(usize, usize, Vec<u8>)>,
    /// The payloads that each process has accepted since its last start.
    taken: Vec<Vec<Vec<u8>>>,
}

impl Net {
    fn new(secrets: Secrets) -> Self {
        let nodes = (0..3).map(|_| Envelope::new(Some(&secrets))).collect();
        Net { secrets, nodes, sent: Vec::new(), taken: vec![Vec::new(); 3] }
    }

    fn say(&mut self, from: usize, to: usize, what: u64) {
        let packets = self.nodes[from].seal(at(to), what.to_be_bytes().to_vec());
        self.sent.extend(packets.into_iter().map(|packet| (from, to, packet)));
    }

    /// Delivers the sent packet with this index, for the first time or as a replay.
    fn deliver(&mut self, index: usize) {
        let (from, to, packet) = self.sent[index].clone();
        match self.nodes[to].open(at(from), &packet) {
            Opened::Datagram(payload) => self.taken[to].push(payload),
            Opened::Send(address, packets) => {
                let port = usize::from(address.port());
                self.sent.extend(packets.into_iter().map(|packet| (to, port, packet)));
            }
            Opened::Nothing | Opened::Foreign => {}
        }
    }

    /// Delivers all packets from the index `from` on, in order, including those that they cause.
    fn settle(&mut self, mut from: usize) {
        while from < self.sent.len() {
            self.deliver(from);
            from += 1;
        }
    }
}

#[derive(Debug, Clone)]
enum Step {
    Say(usize, usize),
    Deliver(prop::sample::Index),
    Restart(usize),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..3usize, 1..3usize).prop_map(|(from, by)| Step::Say(from, (from + by) % 3)),
        8 => any::<prop::sample::Index>().prop_map(Step::Deliver),
        1 => (0..3usize).prop_map(Step::Restart),
    ]
}

proptest! {
    #[test]
    fn no_datagram_counts_twice_and_pairs_always_find_each_other(
        steps in prop::collection::vec(step(), 1..120),
        two in any::<bool>(),
    ) {
        let mut secrets = Secrets::from(ClusterSecret::random());
        secrets.all.extend(two.then(ClusterSecret::random));
        let mut net = Net::new(secrets);
        let mut said = 0;
        // The payloads that each process accepted before a restart must not be accepted again.
        let mut before: Vec<Vec<Vec<u8>>> = vec![Vec::new(); 3];
        for step in steps {
            match step {
                Step::Say(from, to) => {
                    said += 1;
                    net.say(from, to, said);
                }
                Step::Deliver(_) if net.sent.is_empty() => {}
                Step::Deliver(which) => net.deliver(which.index(net.sent.len())),
                Step::Restart(node) => {
                    net.nodes[node] = Envelope::new(Some(&net.secrets));
                    before[node].append(&mut net.taken[node]);
                }
            }
        }
        for (from, to) in [(0, 1), (1, 2), (2, 0), (1, 0)] {
            let (first, what) = (net.sent.len(), 1_000_000 + (from * 3 + to) as u64);
            net.say(from, to, what + 100);
            net.settle(first);
            let first = net.sent.len();
            net.say(from, to, what);
            net.settle(first);
            prop_assert!(net.taken[to].contains(&what.to_be_bytes().to_vec()), "{from} to {to}");
        }
        for (before, since) in before.iter().zip(&net.taken) {
            let mut all = [before.clone(), since.clone()].concat();
            let count = all.len();
            all.sort_unstable();
            all.dedup();
            prop_assert_eq!(all.len(), count, "a payload came twice");
        }
    }

    #[test]
    fn an_altered_packet_has_no_effect(byte in any::<prop::sample::Index>(), bit in 0..8u8, cut in any::<bool>()) {
        let mut net = Net::new(ClusterSecret::random().into());
        net.say(0, 1, 7);
        net.settle(0);
        let (_, _, mut packet) = net.sent.last().expect("it was sent again").clone();
        let at_byte = byte.index(packet.len());
        if cut { packet.truncate(at_byte) } else { packet[at_byte] ^= 1 << bit }
        prop_assert!(matches!(net.nodes[1].open(at(0), &packet), Opened::Nothing | Opened::Foreign));
    }
}

#[test]
fn nothing_counts_from_another_secret_or_without_one() {
    let mut net = Net::new(ClusterSecret::random().into());
    let mut outsider = Envelope::new(Some(&ClusterSecret::random().into()));
    for packet in outsider.seal(at(1), b"b is down".to_vec()) {
        assert_eq!(net.nodes[1].open(at(0), &packet), Opened::Foreign);
    }
    let plain = b"RDOV\x02\0\0\0b is down";
    assert_eq!(net.nodes[1].open(at(0), plain), Opened::Foreign);
}

#[test]
fn while_a_secret_is_turned_on_old_nodes_are_heard_until_they_have_it() {
    let mut secrets = Secrets::from(ClusterSecret::random());
    secrets.plain = true;
    let mut net = Net::new(secrets);
    let plain = b"RDOV\x02\0\0\0from before".to_vec();
    assert_eq!(net.nodes[1].open(at(0), &plain), Opened::Datagram(plain.clone()));
    assert!(net.nodes[1].seal(at(0), plain.clone()).contains(&plain), "it is told without one");
    net.say(1, 0, 7);
    net.settle(0);
    assert_eq!(net.nodes[1].open(at(0), &plain), Opened::Nothing, "it can do better now");
    assert!(!net.nodes[1].seal(at(0), plain.clone()).contains(&plain));
}

#[test]
fn a_window_takes_each_count_once_and_none_that_is_too_old() {
    let mut window = ReplayWindow::default();
    let taken = [5, 3, 5, 3, 200, 72, 73, 200, 5].map(|count| window.check_and_record(count));
    assert_eq!(taken, [true, true, false, false, true, false, true, false, false]);
}
