//! The human-readable trace of a run, with one line per event.
//!
//! Invariant: the same seed gives the same lines, byte for byte. Nothing is formatted unless the
//! lines are kept.

use std::fmt::Write;
use std::time::Duration;

use ringdove_protocol::causality::{Delta, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::types::{Section, Subkey};
use ringdove_protocol::wire::{
    Basis, BatchedMessage, BatchedReply, Frame, Operation, Payload, PeerMessage, Relay, Relayed,
    Request, Response,
};

use crate::batched::{requests_in, split};

/// The lines so far, if they are kept.
#[derive(Debug, Default)]
pub(crate) struct Trace {
    lines: Option<String>,
}

impl Trace {
    /// A trace that keeps its lines, or one that drops them.
    pub(crate) fn new(kept: bool) -> Self {
        Trace { lines: kept.then(String::new) }
    }

    /// Adds a line.
    pub(crate) fn line(&mut self, now: Duration, text: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.lines {
            // Writing to a string cannot fail.
            let _ = writeln!(lines, "{:>13.6} {}", now.as_secs_f64(), text());
        }
    }

    /// All lines, each ended by a newline.
    pub(crate) fn into_text(self) -> String {
        self.lines.unwrap_or_default()
    }
}

/// A frame in a few words.
pub(crate) fn brief<M: Brief>(frame: &Frame<M>) -> String {
    format!("slot {} #{:x} {}", frame.slot, frame.request, frame.message.brief())
}

/// A message that the trace shows.
pub(crate) trait Brief {
    /// The message in a few words.
    fn brief(&self) -> String;
}

impl Brief for Request {
    fn brief(&self) -> String {
        match self {
            Request::Put(ringdove_protocol::wire::Write { put, .. }) => {
                let basis = match &put.basis {
                    Basis::Blind => "blind",
                    Basis::Overwrite => "overwrite",
                    Basis::Context(_) => "context",
                };
                let verb = if put.value.is_some() { "put" } else { "delete" };
                let strict = if put.strict { " strict" } else { "" };
                let forwarded = if put.forwarded { " forwarded" } else { "" };
                let (key, level, operation) = (&put.key, put.level, put.operation);
                format!(
                    "{verb} {key} {basis} level {level}{strict} operation {operation}{forwarded}"
                )
            }
            Request::Get(ringdove_protocol::wire::Read { get, .. }) => {
                let forwarded = if get.forwarded { " forwarded" } else { "" };
                format!("get {} level {}{forwarded}", get.key, get.level)
            }
            Request::Question(_) | Request::Cluster(_) => "question".to_owned(),
            Request::Operation(Operation { action, key, level, forwarded, .. }) => {
                let forwarded = if *forwarded { " forwarded" } else { "" };
                format!("{action:?} {key} level {level}{forwarded}")
            }
        }
    }
}

impl Brief for Response {
    fn brief(&self) -> String {
        match self {
            Response::PutReply(reply) => {
                let dot = reply.dot.map_or_else(|| "unknown".to_owned(), |dot| dot.to_string());
                let (outcome, needed) = (reply.outcome, reply.needed);
                let (replicas, fallbacks) = (reply.owners, reply.fallbacks);
                format!(
                    "put-reply {outcome:?} dot {dot} replicas {replicas} fallbacks {fallbacks} of {needed}"
                )
            }
            Response::GetReply(reply) => format!(
                "get-reply {} answered {} of {} by {:?}",
                values(&reply.values),
                reply.answered,
                reply.needed,
                reply.source
            ),
            Response::Watched(watched) => format!("{watched:?}"),
            Response::Results(results) => format!("{results:?}"),
            Response::Failure(failure) => {
                format!("failure {:?}: {failure}", failure.code())
            }
            Response::Answer(_) | Response::Policies(_) | Response::ClusterAnswer(_) => {
                "answer".to_owned()
            }
        }
    }
}

impl Brief for Payload {
    fn brief(&self) -> String {
        match self {
            Payload::Request(request) => request.brief(),
            Payload::Response(response) => response.brief(),
            Payload::Peer(message) => brief_peer_message(message),
            Payload::Relay(Relay { recipients, store }) => {
                let members = Vec::from_iter(recipients.iter().map(|it| it.member.0));
                format!("relay {} to {members:?} {}", store.key, delta(&store.delta))
            }
            Payload::Relayed(Relayed { coordinator, store, .. }) => {
                format!("relayed {} for n{coordinator} {}", store.key, delta(&store.delta))
            }
            Payload::Wait(message) => format!("{message:?}"),
            Payload::Publish(_) | Payload::Activity(_) => {
                unreachable!("only the server sends these")
            }
            Payload::Batched(BatchedMessage::Confirm(confirm)) => {
                format!("confirm {} slots", confirm.slots.len())
            }
            Payload::Batched(BatchedMessage::Confirmed(answer)) => {
                let clocks = answer.clocks.iter().map(|(slot, clock)| format!(" {slot} {clock}"));
                format!("confirmed{}", String::from_iter(clocks))
            }
            Payload::Batched(BatchedMessage::Commands(batch)) => {
                format!(
                    "commands {}",
                    Vec::from_iter(requests_in(batch).map(|it| it.brief())).join(", ")
                )
            }
            Payload::Batched(BatchedMessage::Replies(replies)) => {
                let brief = |(_, reply)| match reply {
                    BatchedReply::Done(bytes) | BatchedReply::Short(bytes) => {
                        let (observed, reply) = split::<Response>(bytes);
                        format!("{} \"{}\"", observed.message.brief(), reply.escape_ascii())
                    }
                    other => format!("{other:?}"),
                };
                format!("replies {}", Vec::from_iter(replies.iter().map(brief)).join(", "))
            }
            Payload::Copy(ringdove_protocol::wire::CopyMessage::Piece(piece)) => {
                format!("piece of {} bytes", piece.len())
            }
            Payload::Copy(message) => format!("{message:?}"),
            Payload::Time(time) => format!("time {}", time.0),
            Payload::WriteBatch(batch) => {
                let deltas =
                    batch.deltas.iter().map(|(key, it)| format!("{} {}", subkey(key), delta(it)));
                let hint = batch.owed_to.map_or(String::new(), |member| format!(" for n{member}"));
                format!("batch{hint} needs {}: {}", batch.needs, Vec::from_iter(deltas).join(", "))
            }
        }
    }
}

fn brief_peer_message(message: &PeerMessage) -> String {
    match message {
        PeerMessage::Store(store) => {
            format!("store {} {:?} {}", subkey(&store.key), store.reason, delta(&store.delta))
        }
        PeerMessage::KeepHint(hint) => {
            format!("keep-hint {} for n{} {}", hint.key, hint.owed_to, delta(&hint.delta))
        }
        PeerMessage::Stored => "stored".to_owned(),
        PeerMessage::StoredBeside(uncovered) => format!("stored beside {uncovered}"),
        PeerMessage::Kept => "kept".to_owned(),
        PeerMessage::Remember(it) => {
            format!("remember operation {} as {}", it.operation, it.attempt.dot)
        }
        PeerMessage::Declined(why) => format!("declined {why:?}"),
        PeerMessage::Fetch(fetch) => {
            format!("fetch {} have {}", fetch.key, dots(&fetch.have))
        }
        PeerMessage::Fetched(fetched) => {
            let held: Vec<_> = fetched.entry.dots().collect();
            let residual = fetched.entry.residual();
            format!("fetched clock {} values {} residual {residual}", fetched.clock, dots(&held))
        }
        PeerMessage::Summary(summary) => {
            let (class, classes) = (summary.class, summary.classes);
            format!("summary class {class}/{classes} partitions {}", summary.partitions.len())
        }
        PeerMessage::SlotHashes(hashes) => {
            let (class, classes) = (hashes.class, hashes.classes);
            format!("slot-hashes class {class}/{classes} slots {}", hashes.slots.len())
        }
        PeerMessage::ClocksWanted(wanted) => {
            format!("clocks-wanted {}", wanted.slots.len())
        }
        PeerMessage::ClosingWanted(wanted) => {
            format!("closing-wanted {}", wanted.slots.len())
        }
        PeerMessage::Closing(closing) => {
            let reports: Vec<String> =
                closing.reports.iter().map(|(slot, report)| format!("{slot} {report}")).collect();
            format!("closing of {} listed: {}", closing.listed, reports.join(" "))
        }
        PeerMessage::Clocks(clocks) => {
            let clocks = clocks.clocks.iter().map(|(slot, clock)| format!("{slot} {clock}"));
            format!("clocks {}", clocks.collect::<Vec<_>>().join(", "))
        }
        PeerMessage::Ask(ask) => format!("ask {:x} clock {}", ask.nonce, ask.clock),
        PeerMessage::Page(page) => {
            let entries = page.entries.iter().map(|(key, entry)| {
                let held: Vec<_> = entry.dots().collect();
                format!("{}={} residual {}", subkey(key), dots(&held), entry.residual())
            });
            let entries = entries.collect::<Vec<_>>().join(", ");
            let (nonce, clock, began) = (page.nonce, &page.clock, &page.began);
            let last = if page.upto.is_none() { " last" } else { "" };
            let deletes = page.deletes.iter().map(|(dot, key)| format!(" {dot} deletes {key}"));
            let deletes: String = deletes.collect();
            let mark =
                page.mark.as_ref().map_or(String::new(), |mark| format!(" full, mark {mark}"));
            format!("page {nonce:x} clock {clock} began {began}{last} [{entries}]{deletes}{mark}")
        }
        PeerMessage::Inspect(inspect) => format!("inspect {}", inspect.key),
        PeerMessage::Inspected(_) => "inspected".to_owned(),
        PeerMessage::Count(_) => "count".to_owned(),
        PeerMessage::List(list) => format!("list from {}", list.from),
        PeerMessage::Listed(listed) => format!("listed through {}", listed.through),
        PeerMessage::Counted(_) => "counted".to_owned(),
    }
}

/// A key, with the member and the subtotal if it is a subkey.
fn subkey(key: &Key) -> String {
    let Some(Subkey { section, member, subtotal, .. }) = Subkey::of(key) else {
        return key.to_string();
    };
    let subtotal = subtotal.map_or(String::new(), |subtotal| format!("/{subtotal}"));
    let member = if section == Section::TtlRecord { b"ttl" } else { member };
    format!("{key}/{}{subtotal}", member.escape_ascii())
}

fn dots(dots: &[ringdove_protocol::causality::Dot]) -> String {
    let names: Vec<String> = dots.iter().map(ToString::to_string).collect();
    format!("[{}]", names.join(" "))
}

fn values(values: &[(ringdove_protocol::causality::Dot, Value)]) -> String {
    let shown = values.iter().map(|(dot, value)| match value.meta.operation.checked_sub(1) {
        Some(op) => format!("{dot}=op{op}"),
        // Commands have no operation ID.
        None => dot.to_string(),
    });
    format!("[{}]", shown.collect::<Vec<_>>().join(" "))
}

fn delta(delta: &Delta<Value>) -> String {
    let mut text = values(&delta.values);
    if let Some(dot) = delta.deleted {
        text.push_str(&format!(" deleted {dot}"));
    }
    text.push_str(&format!(" context {}", delta.context));
    text
}
