//! Gives batched commands to the runner of `resp`, and observes it for the checkers.
//!
//! Invariant: that runner alone decides whether a command is served, what it writes, and what it
//! replies. Only the operation ID of a `SET` is replaced, because the checkers know a write by it.

use bytes::Bytes;
use ringdove_protocol::causality::{Dot, Value};
use ringdove_protocol::fields::Reader;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::View;
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{
    BatchedCommand, CommandError, CommandResult, CommandRunner, Commands, ConfirmedReplica, Frame,
    GetReply, Level, Outcome, PlainKey, PutReply, Request, Response, Results, Source, Write,
    encode,
};
use ringdove_resp::Runner;

use super::commands::commands_of;
use super::split;

/// The runner of one shard.
#[derive(Debug)]
pub(crate) struct ObservedRunner(Runner);

impl ObservedRunner {
    /// A runner whose operation IDs begin at a point that this seed chooses.
    pub(crate) fn new(seed: u64) -> Self {
        // The IDs of the simulated clients are small numbers.
        ObservedRunner(Runner::new(u128::from(seed | 1 << 63) << 64))
    }
}

impl CommandRunner for ObservedRunner {
    fn run(
        &mut self,
        command: BatchedCommand<'_>,
        replica: &mut dyn ConfirmedReplica,
        reply: &mut Vec<u8>,
    ) -> bool {
        let (frame, body) = split::<Request>(command.body);
        let Frame { slot, request, token, message, .. } = frame;
        let reads = read_before(&message, replica).unwrap_or_default();
        let mut tap = Tap {
            replica,
            request: &message,
            value: None,
            other_type: None,
            has_written: false,
            is_strict: false,
        };
        let mut redis_reply = Vec::new();
        if !self.0.run(BatchedCommand { body, ..command }, &mut tap, &mut redis_reply) {
            return false;
        }
        let view = tap.replica.view();
        let ring = &view.ring;
        let copies = ring.replica_set(slot).len();
        let terms = command.terms;
        let counted = ring.replica_set(slot).iter().filter(|it| !terms.local || view.is_near(**it));
        let level = if command.access.writes() { terms.write } else { terms.read };
        let needed = level.needed(counted.count()) as u8;
        let observed = match (&message, tap.other_type) {
            (Request::Get(_), Some(data_type)) => {
                let error = CommandResult::Error(CommandError::WrongType(data_type));
                Response::Results(Results::new(vec![error], false))
            }
            (Request::Get(_), None) => Response::GetReply(GetReply {
                values: Vec::from_iter(tap.value),
                context: Bytes::new(),
                answered: needed,
                needed,
                omitted: 0,
                source: Source::Owners,
            }),
            (Request::Put(_), _) => {
                // A batched reply does not say who has the write. It may rest on hints at level one, and
                // if it is available, in which case it is short.
                let takes_hints = ring.members.len() > copies && !tap.is_strict;
                let (owners, fallbacks) = match takes_hints {
                    true if level.is_one() => (0, needed),
                    true if terms.available => (0, needed.saturating_sub(1)),
                    _ => (needed, 0),
                };
                Response::PutReply(PutReply {
                    outcome: Outcome::Ok,
                    dot: None,
                    context: Bytes::new(),
                    owners,
                    fallbacks,
                    needed,
                    siblings: 0,
                })
            }
            (Request::Operation(_) | Request::Question(_) | Request::Cluster(_), _) => {
                Response::Results(Results::new(reads, tap.has_written))
            }
        };
        let observed = Frame { slot, epoch: ring.epoch, request, token, message: observed };
        encode(&observed, reply).expect("an observation is small");
        reply.extend_from_slice(&redis_reply);
        true
    }
}

/// Makes the reads with which a call begins. Nothing can change the key between them and the
/// command. The replica may decline them and still serve the command, which then goes unobserved.
fn read_before(
    request: &Request,
    replica: &mut dyn ConfirmedReplica,
) -> Option<Vec<CommandResult>> {
    let (_, reads) = commands_of(request)?.commands.split_last()?;
    let reads = Commands::new(reads.to_vec(), Level::Quorum, "");
    let mut results = Vec::new();
    replica.run(request.keyed()?.key, &reads, false, &mut results)?;
    Some(results)
}

/// Passes the calls of the runner on to the replica, and notes what they return.
struct Tap<'a> {
    replica: &'a mut dyn ConfirmedReplica,
    request: &'a Request,
    /// The value that a read has found.
    value: Option<(Dot, Value)>,
    /// The type that a command has met instead of its own.
    other_type: Option<DataType>,
    has_written: bool,
    /// Whether an overwrite was strict, by its connection or its bucket's policy.
    is_strict: bool,
}

impl ConfirmedReplica for Tap<'_> {
    fn view(&self) -> &View {
        self.replica.view()
    }

    fn now_ms(&self) -> u64 {
        self.replica.now_ms()
    }

    fn get(&mut self, key: &[u8]) -> Option<PlainKey<'_>> {
        let found = self.replica.get(key)?;
        if let PlainKey::Value(dot, bytes) = found {
            self.value = Value::decode(&mut Reader::new(bytes)).ok().map(|value| (dot, value));
        }
        Some(found)
    }

    fn run(
        &mut self,
        key: &Key,
        commands: &Commands,
        is_strict: bool,
        results: &mut Vec<CommandResult>,
    ) -> Option<bool> {
        self.has_written = self.replica.run(key, commands, is_strict, results)?;
        if let Some(CommandResult::Error(CommandError::WrongType(found))) = results.last() {
            self.other_type = Some(*found);
        }
        Some(self.has_written)
    }

    fn overwrite(&mut self, mut write: Write) -> bool {
        // A call has no ID, and neither has a bare delete.
        if let Request::Put(asked) = self.request
            && asked.put.operation != 0
            && write.put.operation != 0
        {
            write.put.operation = asked.put.operation;
        }
        self.is_strict = write.put.strict;
        self.replica.overwrite(write)
    }
}
