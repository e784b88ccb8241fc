//! A front for batched commands in scripts. A body is a key and a command in words (`commands`), and so is
//! a reply.

use std::collections::BTreeMap;
use std::error::Error;

use ringdove_protocol::key::{DEFAULT_BUCKET, Key};
use ringdove_protocol::ring::Token;
use ringdove_protocol::wire::{
    BatchTerms, BatchedCommand, Command, CommandBatch, CommandBatchBuilder, CommandRunner,
    Commands, ConfirmedReplica, KeyAccess, Level,
};

use super::commands::{describe, parse};

/// Parses a body such as `j sadd a`.
fn key_and_command(body: &str) -> Result<(Key, Command), Box<dyn Error>> {
    let (key, command) = body.split_once(' ').ok_or("a key and a command")?;
    Ok((Key::new(DEFAULT_BUCKET, key.as_bytes())?, parse(command, &BTreeMap::new())?))
}

/// The batch with these bodies.
pub(super) fn batch_of<'a>(
    bodies: impl Iterator<Item = &'a String>,
    terms: BatchTerms,
) -> Result<CommandBatch, Box<dyn Error>> {
    let mut batch = CommandBatchBuilder::default();
    for body in bodies {
        let (key, command) = key_and_command(body)?;
        let access = if command.writes() { KeyAccess::Update } else { KeyAccess::Read };
        batch.push(Token::of(&key), access, terms, |out| out.extend_from_slice(body.as_bytes()));
    }
    Ok(batch.finish())
}

pub(super) struct Runner;

impl CommandRunner for Runner {
    fn run(
        &mut self,
        batched: BatchedCommand<'_>,
        replica: &mut dyn ConfirmedReplica,
        reply: &mut Vec<u8>,
    ) -> bool {
        let body = String::from_utf8_lossy(batched.body);
        let (key, command) = key_and_command(&body).expect("it was parsed for its batch");
        let is_read_and_write = matches!(command, Command::Expire { .. } | Command::Get { .. });
        let commands =
            Commands { is_read_and_write, ..Commands::new(vec![command], Level::Quorum, "ann") };
        let mut results = Vec::new();
        let has_run = replica.run(&key, &commands, false, &mut results).is_some();
        reply.extend(results.iter().flat_map(|it| describe(it).into_bytes()));
        has_run
    }
}
