//! Requests with the smallest and largest numbers that the protocol can carry: each gets an answer.

use std::time::Duration;

use bytes::Bytes;
use ringdove_protocol::types::{Content, DataType, Range, Score};
use ringdove_protocol::wire::{
    Action, Basis, Command, Commands, Conditions, Expiry, Increment, LeaseCommand, Level,
    Operation, Renew, Request, Response, Ttl, Version, Watch,
};

use crate::shard::tests::cluster::Plan;
use crate::shard::tests::watches::{World, add, key};

const SECOND: Duration = Duration::from_secs(1);
const EXTREMES: [u64; 5] = [1, u32::MAX as u64, i64::MAX as u64, i64::MIN as u64, u64::MAX];
/// A node that is a replica of every key, and one that forwards every request.
const NODES: [u16; 2] = [1, 4];

fn operation(action: Action) -> Operation {
    Operation::new(key("k"), action)
}

fn running(command: Command) -> Operation {
    operation(Action::Commands(Commands::new(vec![command], Level::Quorum, "")))
}

/// Commands that have `number` as each of their counts, cursors, ranks and times.
fn commands_with(number: u64, data_type: DataType) -> Vec<Command> {
    let signed = number as i64;
    let mut commands = vec![
        Command::Scan { data_type, cursor: number, limit: Some(number as u32), contents: true },
        Command::Snapshot { data_type, cursor: number },
        Command::Sample { data_type, count: number, distinct: true, contents: true },
        Command::Sample { data_type, count: number, distinct: false, contents: true },
        Command::Pop { data_type: DataType::Set, count: number, reverse: false },
        Command::Pop { data_type: DataType::SortedSet, count: number, reverse: true },
        Command::increment(DataType::String, Bytes::new(), Increment::Integer(signed)),
        Command::Lease(LeaseCommand::Acquire { holder: String::new(), ttl_ms: number, id: number }),
    ];
    for range in [Range::Ranks(signed, -1), Range::Ranks(0, signed)] {
        commands.push(Command::Range {
            range: range.clone(),
            reverse: true,
            after: Some((Score::MAX, Bytes::new())),
            skip: number,
            limit: Some(number),
        });
        commands.push(Command::RemoveRange { range });
    }
    for expiry in [Expiry::In(number), Expiry::At(number)] {
        commands.push(Command::Expire { expiry, conditions: Conditions::default() });
        commands.push(Command::Set { value: "1".into(), expiry, get: false });
    }
    commands
}

#[test]
fn commands_with_extreme_numbers_are_answered() {
    let filled = [
        (DataType::Set, Content::EMPTY),
        (DataType::Hash, Content::Bytes("1".into())),
        (DataType::SortedSet, Content::Score(Score::MAX)),
    ];
    let mut world = World::new(Plan::default());
    for (data_type, content) in filled {
        let members = Vec::from_iter(["a", "b"].map(|name| (name.into(), content.clone())));
        for command in EXTREMES.into_iter().flat_map(|it| commands_with(it, data_type)) {
            world.run(1, "k", Command::Delete);
            world.run(1, "k", Command::put(data_type, members.clone()));
            world.run(4, "k", command.clone());
            // The second run finds what the first has left, such as a counter at its limit.
            world.run(1, "k", command);
            world.cluster.wait(Duration::from_millis(2));
        }
    }
}

#[test]
fn values_with_extreme_ttls_can_be_read_and_renewed() {
    let mut world = World::new(Plan::default());
    for number in EXTREMES {
        for ttl in [Ttl::of_ms(number), Ttl::until(number, 0)] {
            let write = world.write(key("k"), Some("v"), Basis::Overwrite).with_ttl(ttl);
            let requests = [
                Request::Put(write),
                Request::Operation(operation(Action::Watch(Watch::new(None, u32::MAX)))),
                Request::Operation(operation(Action::Renew(Renew::for_ms(number, Level::Quorum)))),
                Request::Operation(running(Command::Describe)),
            ];
            for (node, request) in NODES.iter().flat_map(|it| requests.clone().map(|r| (*it, r))) {
                let id = world.ask(node, request);
                let reply = world.cluster.reply(id).expect("an answer");
                assert!(!matches!(reply.message, Response::Failure(_)), "{reply:?}");
            }
            world.cluster.wait(SECOND);
        }
    }
}

/// Sends a request of each kind to a replica and to a node that forwards it, neither of which hears
/// its peers. Returns the IDs of the requests.
fn ask_among_silent_peers(world: &mut World, timeout_ms: u32) -> Vec<u64> {
    for node in NODES {
        world.cluster.cut.extend((1..=5).map(|other| (other, node)));
    }
    let mut write = world.write(key("k"), Some("v"), Basis::Overwrite);
    write.put.level = Level::Quorum;
    write.put.timeout_ms = timeout_ms;
    let operations = [
        running(add("member")),
        running(Command::Describe),
        running(Command::Version),
        operation(Action::Renew(Renew::for_ms(1_000, Level::Quorum))),
        operation(Action::Watch(Watch::new(None, 0))),
    ];
    let operations = operations.map(|it| Request::Operation(it.with_timeout_ms(timeout_ms)));
    let requests = [&[Request::Put(write)], &operations[..]].concat();
    let mut ids = Vec::new();
    for node in NODES {
        ids.extend(requests.iter().map(|request| world.ask(node, request.clone())));
    }
    ids
}

fn answered(world: &World, ids: &[u64]) -> Vec<bool> {
    ids.iter().map(|id| world.cluster.reply(*id).is_some()).collect()
}

#[test]
fn a_timeout_of_one_millisecond_ends_each_request() {
    let mut world = World::new(Plan::default());
    let ids = ask_among_silent_peers(&mut world, 1);
    world.cluster.wait(Duration::from_millis(10));
    assert_eq!(answered(&world, &ids), vec![true; ids.len()]);
}

#[test]
fn a_longer_timeout_is_reduced_to_60_seconds() {
    for timeout_ms in [60_000, u32::MAX] {
        let mut world = World::new(Plan::default());
        let ids = ask_among_silent_peers(&mut world, timeout_ms);
        world.cluster.wait(59 * SECOND);
        assert_eq!(answered(&world, &ids), vec![false; ids.len()]);
        world.cluster.wait(2 * SECOND);
        assert_eq!(answered(&world, &ids), vec![true; ids.len()]);
    }
}

#[test]
fn a_longer_wait_is_reduced_to_60_seconds() {
    let mut world = World::new(Plan::default());
    let mut ids = Vec::new();
    for wait_ms in [60_000, u32::MAX] {
        let watch = operation(Action::Watch(Watch::new(Some(Version::ABSENT), wait_ms)));
        ids.extend(NODES.map(|node| world.ask(node, Request::Operation(watch.clone()))));
    }
    // The end of a long wait is rounded down to a second, at each node that it passes.
    world.cluster.wait(57 * SECOND);
    assert_eq!(answered(&world, &ids), [false; 4]);
    world.cluster.wait(4 * SECOND);
    assert_eq!(answered(&world, &ids), [true; 4]);
}
