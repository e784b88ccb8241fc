//! The same random commands go to three nodes and to a real Redis, and their keyspace notifications are
//! compared.

use std::net::SocketAddr;

use ringdove_protocol::testing::histories;

use super::commands::{Bucket, Generator};
use super::{Command, Raw, RealRedis, differences, inline, name_of};
use crate::Cluster;
use crate::redis::{Redis, encoded, turn_on_events};

const COMMANDS_PER_SEED: usize = 400;

/// A server with a client that writes, and one that subscribes.
struct Side {
    writer: Redis,
    subscriber: Redis,
    /// A connection to each node.
    nodes: Vec<Redis>,
}

/// The key of an event, and its channel.
type Event = (String, String);

impl Side {
    fn new(addrs: &[SocketAddr], database: i64) -> Self {
        let mut subscriber = Redis::to(addrs[addrs.len() - 1]);
        subscriber.pipeline(&["PSUBSCRIBE __keyevent@*", "SUBSCRIBE end"]);
        let mut writer = Redis::to(addrs[0]);
        writer.pipeline(&[format!("SELECT {database}"), "FLUSHDB".to_owned()]);
        let mut side =
            Side { writer, subscriber, nodes: addrs.iter().copied().map(Redis::to).collect() };
        side.events_of(&[]);
        side
    }

    /// Runs commands, and returns the events of each key in their order.
    fn events_of(&mut self, commands: &[Command]) -> Vec<Event> {
        for command in commands {
            self.writer.send_raw(&encoded(command));
            Raw::read(&mut self.writer);
        }
        // Each node has one shard, so this message follows all events that the node has sent.
        self.nodes.iter_mut().for_each(|node| drop(node.ask("PUBLISH end end")));
        let mut events = Vec::new();
        for _ in &self.nodes {
            while let [_, _, channel, key] = self.subscriber.reply().items() {
                events.push((key.text(), channel.text()));
            }
        }
        events.sort_by(|one, other| one.0.cmp(&other.0));
        events
    }
}

/// Whether a command is left out, because its events are meant to differ or it changes the connection.
fn is_left_out(command: &Command) -> bool {
    let has = |option: &str| command.iter().any(|it| it.eq_ignore_ascii_case(option.as_bytes()));
    match &*name_of(command) {
        // A node reports each key that it deletes, and Redis none.
        "FLUSHDB" => true,
        // With a deadline that has passed, Redis 7.0 stores the value and lets it expire later.
        "SET" | "RD.SET" => has("EXAT") || has("PXAT"),
        name => ["SELECT", "RESET"].contains(&name),
    }
}

/// Whether the events of some commands are those of Redis, apart from the differences in the manual.
fn agree(commands: &[Command], mut events: [Vec<Event>; 2]) -> bool {
    // An `MSET` that names a key twice writes it once.
    if commands.iter().any(|it| name_of(it) == "MSET") {
        events.iter_mut().for_each(Vec::dedup);
    }
    // An increment is a write even if the score stays the same.
    let is_increment = |(_, channel): &Event| channel.ends_with(":zincr");
    let [ours, theirs] = events.map(|it| it.into_iter().partition::<Vec<_>, _>(is_increment));
    ours.1 == theirs.1 && theirs.0.iter().all(|it| ours.0.contains(it))
}

#[test]
#[ignore = "needs redis-server"]
fn random_commands_cause_the_events_of_redis() {
    let (cluster, real) = (Cluster::start(&[1, 1, 1]), RealRedis::start());
    turn_on_events(&cluster, "EAn");
    assert_eq!(Redis::to(real.addr).ask("CONFIG SET notify-keyspace-events EAn").text(), "OK");
    let seeds = |bucket, seeds| histories::some_of(seeds).map(move |seed| (bucket, seed));
    let runs = seeds(Bucket::Ordinary, 0..12).chain(seeds(Bucket::Serial, 100..108));
    let mut wrong = Vec::new();
    let mut count = 0;
    for (bucket, seed) in runs.chain(seeds(Bucket::Tagged, 200..204)) {
        let database = [0, 256, 512][bucket as usize];
        let mut ours = Side::new(&cluster.addrs, database);
        let mut theirs = Side::new(&[real.addr], database);
        let mut generator = Generator::new(seed, bucket);
        for _ in 0..COMMANDS_PER_SEED {
            let commands = generator.commands();
            if commands.iter().any(is_left_out) {
                continue;
            }
            let stand_ins = Vec::from_iter(commands.iter().map(differences::stand_in));
            let mut events = [ours.events_of(&commands), theirs.events_of(&stand_ins)];
            if commands.len() > 1 && bucket == Bucket::Ordinary {
                // The events of `RENAME` come from the client's node, and the others from the key's.
                events.iter_mut().for_each(|it| it.sort());
            }
            count += events[1].len();
            if !agree(&commands, events.clone()) {
                let [ours, theirs] = events;
                let commands =
                    Vec::from_iter(commands.iter().map(|it| format!("{:.80}", inline(it))));
                wrong.push(format!(
                    "seed {seed}: {commands:?}\n  Ringdove: {ours:?}\n  Redis:    {theirs:?}"
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(count > 100, "only {count} events were compared");
}
