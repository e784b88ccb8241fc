//! The Redis connection of one batched command, with the session that a server would keep for it.
//!
//! Each command has a connection of its own, whose name tells the checkers who has written a value.

use ringdove_protocol::ring::View;
use ringdove_protocol::wire::{
    BatchTerms, BatchedCommand, BatchedReply, CommandBatchBuilder, Frame, KeyAccess, Request,
    Response, encode,
};
use ringdove_resp::{Batchable, Chunks, Session, Settings, SourceReply, put_batched_delete};

use super::commands::{RedisCommand, commands_of};
use super::{replies, split};

/// A connection whose command is in a batch.
#[derive(Debug)]
pub(crate) struct Connection {
    /// The request that the command stands for.
    pub(crate) request: Frame<Request>,
    access: KeyAccess,
    terms: BatchTerms,
    body: Vec<u8>,
    /// A bare delete has no session.
    pending: Option<Pending>,
}

/// A session, and the number that it has given to the command.
#[derive(Debug)]
struct Pending {
    session: Box<Session>,
    number: u64,
}

impl Connection {
    /// Begins a request as a batched command, if a node with this view would batch it.
    pub(crate) fn begin(request: &Frame<Request>, view: &View, now_ms: u64) -> Option<Self> {
        let command = RedisCommand::of(&request.message)?;
        let mut settings = Settings::new(request.request, 0);
        let keyed = request.message.keyed()?;
        if !keyed.options.by_policy {
            settings.read = Some(commands_of(&request.message).map_or(keyed.level, |it| it.read));
            settings.write.level = Some(keyed.level);
        }
        settings.write.local = keyed.options.local;
        settings.write.available = keyed.options.available;
        if let RedisCommand::Sent { writer, is_strict, .. } = command {
            settings.name = writer.to_owned();
            settings.write.strict = is_strict;
        }
        let mut session = Box::new(Session::new(settings));
        session.set_view(Some(view));
        if !session.may_batch() {
            return None;
        }
        let request = request.clone();
        let mut body = Vec::new();
        match command {
            RedisCommand::BareDelete(key) => {
                put_batched_delete(key, &mut body);
                Some(Connection {
                    request,
                    access: KeyAccess::Overwrite,
                    terms: BatchTerms::QUORUM,
                    body,
                    pending: None,
                })
            }
            RedisCommand::Sent { bytes, .. } => {
                let command = Batchable::of(&bytes)?;
                let number = session.begin_batched(&command, now_ms)?;
                session.put_batched(&command, &mut body);
                let terms = session.batch_terms(&command);
                let pending = Some(Pending { session, number });
                Some(Connection { request, access: command.access, terms, body, pending })
            }
        }
    }

    /// The levels and options that the session has given to the command.
    pub(crate) fn terms(&self) -> BatchTerms {
        self.terms
    }

    /// Adds the command to a batch.
    pub(crate) fn add_to(&self, batch: &mut CommandBatchBuilder) {
        batch.push(self.request.token, self.access, self.terms, |out| {
            encode(&self.request, out).expect("it has come in a frame");
            out.extend_from_slice(&self.body);
        });
    }

    /// The response that the reply of a shard amounts to. It is `None` for a read that the checkers
    /// cannot judge, and an error if the reply does not fit the command.
    pub(crate) fn end(&mut self, reply: &[u8]) -> Result<Option<Frame<Response>>, String> {
        let (observed, reply) = split::<Response>(reply);
        let Some(Pending { mut session, number }) = self.pending.take() else {
            return Ok(Some(observed));
        };
        let command = BatchedCommand {
            token: self.request.token,
            access: self.access,
            terms: self.terms,
            fingerprint: None,
            body: &self.body,
            offset: 0,
        };
        let mut out = Chunks::default();
        session.end_batched(
            (number, command),
            BatchedReply::Done(reply),
            &mut Vec::new(),
            &mut out,
        );
        let misfit = || format!("\"{}\"", out.first().escape_ascii());
        let mut unread = out.first();
        let reply = SourceReply::read(&mut unread).ok().filter(|_| unread.is_empty());
        let reply = reply.ok_or_else(misfit)?;
        let response = replies::response(&self.request, &observed.message, &reply);
        Ok(response.map_err(|replies::Misfit| misfit())?.map(|it| observed.map(|_| it)))
    }
}
