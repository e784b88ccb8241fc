//! The simulator's front for batched commands. Its commands are the clients' requests as frames, and
//! its replies are the responses that those requests would get, but without a causal context.
//!
//! So the shards run the same code as for Redis clients, and the same checkers judge the result.
//!
//! Not here: sending the batches (`world::batched`).

use bytes::{Bytes, BytesMut};
use ringdove::causality::Value;
use ringdove::fields::Reader;
use ringdove::ring::Token;
use ringdove::wire::{
    Action, Basis, BatchedCommand, Command, CommandBatch, CommandRunner, ConfirmedReplica, Content,
    Frame, GetReply, KeyAccess, Level, Options, Outcome, PlainKey, PutReply, Request, Response,
    Results, Source, encode,
};

/// What a request does with its key, if it qualifies for a batch.
pub(crate) fn access_of(request: &Request) -> Option<KeyAccess> {
    let keyed = request.keyed()?;
    let is_plain = keyed.level == Level::Quorum
        && keyed.options.with_routed(false) == Options::NONE
        && !keyed.key.is_serial();
    let is_set = |it: &Command| matches!(it, Command::Set { .. });
    let access = match request {
        Request::Get(read) => read.get.floor.is_empty().then_some(KeyAccess::Read),
        Request::Put(write) => (write.put.basis == Basis::Overwrite && !write.put.again)
            .then_some(KeyAccess::Overwrite),
        Request::Operation(operation) => match &operation.action {
            Action::Commands(it) if it.read != Level::Quorum => None,
            Action::Commands(it) if it.is_read_and_write && it.commands.iter().any(is_set) => None,
            Action::Commands(it) if it.commands.iter().any(Command::needs_exclusion) => None,
            Action::Commands(it) if it.writes() => Some(KeyAccess::Update),
            Action::Commands(_) => Some(KeyAccess::Read),
            _ => None,
        },
        Request::Question(_) | Request::Cluster(_) => None,
    };
    access.filter(|_| is_plain)
}

/// Decodes the body of a command or a reply.
pub(crate) fn decode<M: Content>(bytes: &[u8]) -> Frame<M> {
    Frame::split(&mut BytesMut::from(bytes)).ok().flatten().expect("the simulator has encoded it")
}

/// The requests in a batch.
pub(crate) fn requests_in(batch: &CommandBatch) -> impl Iterator<Item = Request> {
    batch.iter().map(|command| decode::<Request>(command.body).message)
}

/// Runs the requests of the simulated clients.
#[derive(Debug)]
pub(crate) struct Runner;

impl CommandRunner for Runner {
    fn run(
        &mut self,
        command: BatchedCommand<'_>,
        replica: &mut dyn ConfirmedReplica,
        reply: &mut Vec<u8>,
    ) -> bool {
        let Frame { slot, request, token, message, .. } = decode::<Request>(command.body);
        let ring = &replica.view().ring;
        let epoch = ring.epoch;
        let needed = Level::Quorum.needed(ring.replica_set(slot).len()) as u8;
        respond(message, needed, replica).is_some_and(|message| {
            encode(&Frame { slot, epoch, request, token, message }, reply).is_ok()
        })
    }
}

fn respond(request: Request, needed: u8, replica: &mut dyn ConfirmedReplica) -> Option<Response> {
    match request {
        Request::Get(read) => {
            let values = match replica.get(read.get.key.as_bytes())? {
                PlainKey::Missing => Vec::new(),
                PlainKey::Value(dot, bytes) => {
                    vec![(dot, Value::decode(&mut Reader::new(bytes)).ok()?)]
                }
                PlainKey::Typed => return None,
            };
            let context = Bytes::new();
            let source = Source::Owners;
            let reply = GetReply { values, context, answered: needed, needed, omitted: 0, source };
            Some(Response::GetReply(reply))
        }
        Request::Put(write) => {
            // A batched reply does not say who has the write, and a sloppy one may rest on hints.
            let ring = &replica.view().ring;
            let slot = Token::of(&write.put.key).slot();
            let has_fallbacks = ring.members.len() > ring.replica_set(slot).len();
            let fallbacks = if has_fallbacks && !write.put.strict { needed } else { 0 };
            replica.overwrite(write).then(|| {
                Response::PutReply(PutReply {
                    outcome: Outcome::Ok,
                    dot: None,
                    context: Bytes::new(),
                    owners: needed - fallbacks,
                    fallbacks,
                    needed,
                    siblings: 0,
                })
            })
        }
        Request::Operation(operation) => {
            let Action::Commands(commands) = &operation.action else { return None };
            let mut results = Vec::new();
            let wrote = replica.run(&operation.key, commands, operation.strict, &mut results)?;
            Some(Response::Results(Results::new(results, wrote)))
        }
        Request::Question(_) | Request::Cluster(_) => None,
    }
}
