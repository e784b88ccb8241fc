//! The limits that a shard sets for scripts, just below and just above.
//!
//! A stand-in for Lua only claims to take time, so that no result depends on the machine's speed.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringdove_protocol::types::{Content, DataType};
use ringdove_protocol::wire::{
    Action, Command, CommandResult, Commands, FailureReason, Level, Operation, Request, Response,
    RunCommand, Script, ScriptBudget, ScriptEngine, ScriptFailure, ScriptInvocation, ScriptReply,
};

use crate::shard::tests::cluster::Plan;
use crate::shard::tests::watches::{World, add, key};

/// Runs scripts whose source is the microseconds that they take. Each lists the set at its key.
struct StandIn;

impl ScriptEngine for StandIn {
    fn run(
        &self,
        ScriptInvocation { script, key, .. }: ScriptInvocation<'_>,
        budget: &mut ScriptBudget,
        run_command: &mut RunCommand<'_>,
    ) -> Result<ScriptReply, ScriptFailure> {
        let source = str::from_utf8(&script.source).expect("text");
        let needed = Duration::from_micros(source.trim().parse().expect("a number"));
        let left = budget.time.checked_sub(needed);
        budget.time = left.unwrap_or_default();
        left.ok_or(ScriptFailure::Time)?;
        let listed = match run_command(key, &Command::all(DataType::Set, false))? {
            CommandResult::Members { members, .. } => members.len(),
            other => panic!("not a list: {other:?}"),
        };
        Ok(ScriptReply {
            encoded: listed.to_string().into(),
            discards_writes: false,
            messages: Vec::new(),
        })
    }
}

fn world() -> World {
    let mut world = World::new(Plan { nodes: 3, ..Plan::default() });
    let engine: Arc<dyn ScriptEngine> = Arc::new(StandIn);
    world.cluster.set_script_engine(&engine);
    world
}

fn taking(micros: u64) -> Script {
    Script {
        source: micros.to_string().into(),
        keys: 1,
        arguments: Vec::new(),
        is_read_only: false,
        is_resp3: false,
    }
}

/// Runs scripts in one request, and returns the result of the last.
fn run(world: &mut World, scripts: Vec<Script>) -> Result<CommandResult, FailureReason> {
    let scripts = scripts
        .into_iter()
        .map(|it| Command::Eval { script: Box::new(it), keys: Vec::new() })
        .collect();
    let mut commands = Commands::new(scripts, Level::Quorum, "");
    commands.is_serial = true;
    let operation = Operation::new(key("k"), Action::Commands(commands));
    let id = world.ask(1, Request::Operation(operation));
    for _ in 0..100 {
        match world.cluster.reply(id).map(|frame| frame.message.clone()) {
            Some(Response::Results(mut it)) => return Ok(it.results.pop().expect("a result")),
            Some(Response::Failure(reason)) => return Err(reason),
            Some(other) => panic!("not the answer to commands: {other:?}"),
            None => world.cluster.wait(Duration::from_millis(1)),
        }
    }
    panic!("no answer");
}

/// Why scripts were abandoned, if they were.
fn failure(world: &mut World, scripts: Vec<Script>) -> Option<ScriptFailure> {
    run(world, scripts).err().map(|reason| match reason {
        FailureReason::ScriptAbandoned { cause, .. } => cause,
        other => panic!("not abandoned: {other:?}"),
    })
}

/// A cluster in which slow scripts have used up their share of the first node's time.
fn busy_world() -> World {
    let mut world = world();
    for _ in 0..2 {
        assert_eq!(failure(&mut world, vec![taking(100_000)]), None);
    }
    world
}

#[test]
fn the_scripts_of_a_request_may_take_100_ms_together() {
    let alone = |micros| failure(&mut world(), vec![taking(micros)]);
    assert_eq!([100_000, 100_001].map(alone), [None, Some(ScriptFailure::Time)]);
    let second = |micros| failure(&mut world(), vec![taking(60_000), taking(micros)]);
    assert_eq!([40_000, 40_001].map(second), [None, Some(ScriptFailure::Time)]);
}

#[test]
fn beyond_the_share_of_slow_scripts_a_script_may_take_2_ms() {
    let mut world = busy_world();
    let with_time = |micros| failure(&mut world, vec![taking(micros)]);
    assert_eq!([2_000, 2_001].map(with_time), [None, Some(ScriptFailure::Busy)]);
}

#[test]
fn beyond_the_share_of_slow_scripts_a_script_may_have_4_kib_with_its_arguments() {
    let with_source = |len: usize| Script { source: format!("{:len$}", 1).into(), ..taking(1) };
    // The source has one byte, and the argument counts 32 more than it has.
    let with_argument =
        |len: usize| Script { arguments: vec![vec![b'a'; len - 33].into()], ..taking(1) };
    let mut world = busy_world();
    for script in [with_source(4_096), with_argument(4_096)] {
        assert_eq!(failure(&mut world, vec![script]), None);
    }
    for script in [with_source(4_097), with_argument(4_097)] {
        assert_eq!(failure(&mut world, vec![script]), Some(ScriptFailure::Busy));
    }
    world.cluster.wait(Duration::from_secs(1));
    assert_eq!(failure(&mut world, vec![with_source(4_097)]), None, "there is time again");
}

#[test]
fn a_script_may_read_16_384_members() {
    let mut world = world();
    for first in (0..16_384).step_by(512) {
        let members = (first..first + 512).map(|it| (Bytes::from(it.to_string()), Content::EMPTY));
        world.run(1, "k", Command::put(DataType::Set, members.collect()));
    }
    assert_eq!(run(&mut world, vec![taking(1)]), Ok(CommandResult::Script("16384".into())));
    world.run(1, "k", add("one more"));
    let above = run(&mut world, vec![taking(1)]);
    let is_refused =
        matches!(above, Err(FailureReason::SerialTooLarge { limit_members: 16_384, .. }));
    assert!(is_refused, "{above:?}");
}
