//! The requests of one line: sent, retried where that may help, and their outcome.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use async_channel::{Receiver, Sender};

use super::read_only::{ReadOnly, Refusals};
use super::room::Place;
use super::ttls::{Counter, Ttls};
use super::turns::Turn;
use crate::cli::error::CliError;
use crate::cli::expiry::{self, Expiry};
use crate::cli::input::{Entry, Flaw};
use crate::client::{Client, ClientError, GetResponse};
use crate::key::Key;
use crate::rt;
use crate::wire::{Level, Message};

/// The number of attempts at a request that may succeed later, and the first pause between them.
const TRIES: u32 = 6;
const PAUSE: Duration = Duration::from_millis(50);
/// The longest pause before a line that a full disk refused is sent again.
const PAUSE_MAX: Duration = Duration::from_millis(800);

/// A line as it was read.
pub(super) struct Line {
    /// Its number in the file, from 1.
    pub number: u64,
    /// Its place among the lines that are not empty, from 0.
    pub place: u64,
    pub entry: Result<Entry, Flaw>,
    /// Held until the line has its answer; only writes take turns.
    pub turn: Option<Turn>,
    /// Held until the line is reported.
    pub room: Place,
}

/// What the workers report.
pub(super) enum News {
    /// The first refusal of a node that is read-only, as a sentence.
    ReadOnly(String),
    Ended(Ended),
}

/// The outcome of a line.
pub(super) struct Ended {
    pub number: u64,
    pub place: u64,
    pub how: How,
    pub room: Place,
}

pub(super) enum How {
    Written,
    /// The key has all values of the line already.
    Unchanged,
    /// The key has other values, and was left alone.
    Skipped,
    /// The line names a key without a value.
    Nothing,
    /// All values of the line had expired.
    Expired,
    Read(Box<(Key, GetResponse)>),
    /// The value may have been written.
    Unknown(String),
    /// The line was not written or read.
    Failed(String),
    /// No endpoint could be reached.
    Unreachable(CliError),
    /// The node refused the line for so long that the load stops.
    ReadOnly(ReadOnly),
    /// The load stopped before the line was sent.
    Left,
}

/// The data that every worker needs.
#[derive(Clone)]
pub(super) struct Work {
    pub client: Client,
    /// The bucket from the command line, if any.
    pub bucket: Option<String>,
    pub stop: Arc<AtomicBool>,
    pub request: Request,
    pub refusals: Refusals,
    /// Whether problems name the key, because the user does not know the line.
    pub named: bool,
    pub ttls: Arc<Ttls>,
    /// Values of an import that are in the cluster.
    pub imported: Arc<Counter>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Request {
    Put { level: Level, strict: bool, blind: bool, ttl: Option<Duration> },
    Get { level: Level },
    Export { level: Level },
    Delete { level: Level, strict: bool },
    Import { level: Level, strict: bool, skip_existing: bool },
}

impl Work {
    /// Handles one line after another, until there are no more or the command stops.
    pub(super) async fn run(self, lines: Receiver<Line>, done: Sender<News>) {
        while let Ok(Line { number, place, entry, turn, mut room }) = lines.recv().await {
            let how = match entry {
                _ if self.is_stopped() => How::Left,
                Ok(entry) => self.line(entry, &done).await,
                Err(flaw) => How::Failed(flaw.what()),
            };
            drop(turn);
            match &how {
                How::Unreachable(_) | How::ReadOnly(_) => {
                    self.stop.store(true, Ordering::Relaxed);
                    // The reader may wait for more input; the lines that it has read are still received.
                    lines.close();
                }
                How::Read(read) => {
                    room.grow(read.1.values.iter().map(|(_, value)| value.bytes.len()).sum());
                }
                _ => {}
            }
            if done.send(News::Ended(Ended { number, place, how, room })).await.is_err() {
                return;
            }
        }
    }

    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    async fn line(&self, entry: Entry, done: &Sender<News>) -> How {
        let bucket = self.bucket.as_deref().or(entry.bucket.as_deref());
        let key = match Key::new(bucket.unwrap_or(crate::key::DEFAULT_BUCKET), &entry.key) {
            Ok(key) => key,
            Err(why) => return How::Failed(why.to_string()),
        };
        let how = match self.request {
            Request::Get { level } => {
                self.send(&key, self.client.get(&key).level(level).into_message(), done).await
            }
            Request::Export { level } => self.export(&key, level, entry.siblings, done).await,
            Request::Delete { level, strict } => {
                let mut delete = self.client.delete(&key).level(level);
                if strict {
                    delete = delete.strict();
                }
                self.send(&key, delete.into_message(), done).await
            }
            Request::Import { level, strict, skip_existing } => {
                self.import(&key, entry, (level, strict), skip_existing, done).await
            }
            Request::Put { level, strict, blind, ttl } => {
                self.put(&key, entry, (level, strict), blind, ttl, done).await
            }
        };
        match how {
            How::Failed(why) if self.named => How::Failed(format!("{key}: {why}")),
            How::Unknown(why) if self.named => How::Unknown(format!("{key}: {why}")),
            how => how,
        }
    }

    pub(super) async fn send(&self, key: &Key, message: Message, done: &Sender<News>) -> How {
        self.send_expiring(key, message, None, done).await
    }

    /// Sends a request whose value may expire. A retry has only the TTL that is left by then.
    pub(super) async fn send_expiring(
        &self,
        key: &Key,
        message: Message,
        expiry: Option<Expiry>,
        done: &Sender<News>,
    ) -> How {
        let mut pause = PAUSE;
        let mut refused: Option<Instant> = None;
        for attempt in 1.. {
            // The same message has the same operation ID, so a repeated write is never shown twice.
            let Some(mut message) = expiry::attempt(&message, expiry) else { return How::Expired };
            if let Message::Put(put) = &mut message {
                put.again = attempt > 1;
            }
            let answer = self.client.submit(message).await;
            if let Some(why) = answer.as_ref().err().and_then(ReadOnly::of) {
                if let Some(said) = self.refusals.first(why) {
                    // If nobody receives it, the command has ended.
                    let _ = done.send(News::ReadOnly(said)).await;
                }
                let since = *refused.get_or_insert_with(Instant::now);
                if self.is_stopped() {
                    return How::Left;
                }
                if !self.refusals.repeats(why, since) {
                    return How::ReadOnly(why);
                }
                rt::sleep(pause).await;
                pause = (pause * 2).min(PAUSE_MAX);
                continue;
            }
            match answer {
                Ok(Message::PutReply(_)) => return How::Written,
                Ok(Message::GetReply(reply)) => {
                    return How::Read(Box::new((key.clone(), GetResponse::from(reply))));
                }
                Ok(other) => {
                    return How::Failed(format!("the node answered with {}", other.kind()));
                }
                Err(error) if error.retryable() && attempt < TRIES && !self.is_stopped() => {
                    rt::sleep(pause).await;
                    pause *= 2;
                }
                Err(error @ ClientError::Unreachable { .. }) => {
                    return How::Unreachable(error.into());
                }
                Err(error) if error.may_have_applied() => return How::Unknown(error.what()),
                Err(error) => return How::Failed(error.what()),
            }
        }
        unreachable!("the last attempt returns")
    }
}
