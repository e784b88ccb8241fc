//! Messages and replies in words, for scripts.

use std::fmt::Display;

use ringdove_protocol::causality::{Delta, Dot, DotSet, Renewals, Value};
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::ring::steps::{Report, Stage};
use ringdove_protocol::wire::{
    Action, BatchedReply, CopyMessage, Frame, GetReply, Outcome, Payload, PeerMessage, PutReply,
    Relay, Relayed, Request, Response, Source, Store, StoreReason,
};

use super::commands;
use crate::shard::Effect;

/// A dot as text. `n1:2` is the second write of node 1, and `n1'3:2` its second write after its
/// third start.
pub(super) fn dot(dot: Dot) -> String {
    let (member, actor_nonce) = (dot.actor.member(), dot.actor.nonce());
    let actor_nonce = if actor_nonce == 1 { String::new() } else { format!("'{actor_nonce}") };
    format!("n{member}{actor_nonce}:{}", dot.counter)
}

fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    format!("[{}]", items.join(" "))
}

/// A set of dots as text, such as `{n1:1-3 n2:1}`.
pub(super) fn set(set: &DotSet) -> String {
    let actors = set.by_actor().map(|(actor, ranges)| {
        let name = dot(Dot::new(actor, 0)).trim_end_matches(":0").to_owned();
        let ranges = ranges.iter().map(|(first, last)| {
            if first == last { first.to_string() } else { format!("{first}-{last}") }
        });
        format!("{name}:{}", ranges.collect::<Vec<_>>().join(","))
    });
    let closed = (set.closed() > 0).then(|| format!("closed={}", set.closed()));
    format!("{{{}}}", actors.chain(closed).collect::<Vec<_>>().join(" "))
}

fn text(value: &Value) -> String {
    match std::str::from_utf8(&value.bytes) {
        Ok(text) if text.len() <= 20 => format!("{text:?}"),
        _ => format!("{} bytes", value.bytes.len()),
    }
}

/// Each renewal as text, such as `(n1:1 renews n2:1 until 5000)`.
pub(super) fn renewals(renewals: &Renewals) -> impl Iterator<Item = String> {
    renewals.all().iter().map(|(at, renewal)| {
        let until = renewal.deadline.map_or("for ever".to_owned(), |at| format!("until {at}"));
        format!("({} renews {} {until})", dot(*at), dot(renewal.value))
    })
}

fn delta(delta: &Delta<Value>) -> String {
    let mut parts: Vec<String> =
        delta.values.iter().map(|(at, value)| format!("{}={}", dot(*at), text(value))).collect();
    parts.extend(delta.deleted.map(|at| format!("{} deletes", dot(at))));
    parts.extend(delta.replaced.iter().map(|at| format!("{} replaced", dot(*at))));
    parts.extend(renewals(&delta.renewals));
    format!("{} having seen {}", list(parts), set(&delta.context))
}

fn name(member: MemberNumber) -> String {
    format!("n{member}")
}

/// The trace line of a message that is delivered or lost.
pub(super) fn message(from: u16, to: u16, frame: &Frame<Payload>, lost: bool) -> String {
    let arrow = if lost { "-x" } else { "->" };
    format!("n{from} {arrow} n{to} {}", describe(&frame.message))
}

pub(super) fn describe(message: &Payload) -> String {
    match message {
        Payload::Request(request) => {
            let options = request.options();
            let local = if options.local { " local" } else { "" };
            let available = if options.available { " available" } else { "" };
            format!("{}{local}{available}", describe_request(request))
        }
        Payload::Response(response) => describe_response(response),
        Payload::Peer(message) => describe_peer_message(message),
        Payload::Relay(Relay { recipients, store }) => {
            let recipients = list(recipients.iter().map(|recipient| name(recipient.member)));
            format!("Relay to {recipients} {}", describe_relayed(store))
        }
        Payload::Relayed(Relayed { coordinator, epoch, store }) => {
            format!("Relayed for {} epoch={epoch} {}", name(*coordinator), describe_relayed(store))
        }
        Payload::Wait(message) => message.kind().to_string(),
        Payload::Publish(_) | Payload::Activity(_) => unreachable!("only the server sends these"),
        Payload::Batched(message) => message.kind().to_string(),
        Payload::Copy(message) => describe_copy_message(message),
        Payload::Time(_) => "Time".to_owned(),
        Payload::WriteBatch(batch) => {
            let hint = batch.owed_to.map_or(String::new(), |it| format!(" for {}", name(it)));
            let dots = batch.deltas.iter().flat_map(|(_, delta)| delta.dots()).map(dot);
            format!("WriteBatch{hint} {} {} needs {}", batch.key, list(dots), set(&batch.needs))
        }
    }
}

fn describe_copy_message(message: &CopyMessage) -> String {
    match message {
        CopyMessage::Offer(_) => "Copy (offer)".into(),
        CopyMessage::Wanted { offset, bytes, .. } => {
            format!("Copy (wanted) {bytes} bytes from {offset}")
        }
        CopyMessage::Piece(bytes) => format!("Copy (piece) {} bytes", bytes.len()),
        CopyMessage::Unwanted(_) => "Copy (unwanted)".into(),
        CopyMessage::Progress(_) => "Copy (progress)".into(),
    }
}

fn describe_relayed(store: &Store) -> String {
    let local = if store.local { " local" } else { "" };
    format!("{} {}{local}", store.key, delta(&store.delta))
}

fn describe_request(request: &Request) -> String {
    match request {
        Request::Put(ringdove_protocol::wire::Write { put, .. }) => {
            let kind = if put.value.is_some() { "Put" } else { "Put (delete)" };
            format!("{kind} {} level={}", put.key, put.level)
        }
        Request::Get(read) => format!("Get {} level={}", read.get.key, read.get.level),
        Request::Question(question) => format!("{question:?}"),
        Request::Cluster(request) => format!("{request:?}"),
        Request::Operation(operation) => match operation.action {
            Action::Renew(_) => format!("Renew {} level={}", operation.key, operation.level),
            Action::Watch(_) => format!("Watch {} level={}", operation.key, operation.level),
            Action::Commands(_) => format!("Commands {} level={}", operation.key, operation.level),
        },
    }
}

fn describe_response(response: &Response) -> String {
    let short = if response.spec().is_short { " (short)" } else { "" };
    match response {
        Response::PutReply(reply) => put_reply(reply) + short,
        Response::GetReply(reply) => get_reply(reply) + short,
        Response::Failure(failure) => format!("failed ({:?}): {failure}", failure.code()),
        Response::Results(results) => {
            Vec::from_iter(results.results.iter().map(commands::describe)).join(", ") + short
        }
        Response::Watched(watched) => format!("{watched:?}"),
        Response::Answer(answer) => format!("{answer:?}"),
        Response::Policies(list) => format!("{list:?}"),
        Response::ClusterAnswer(ringdove_protocol::wire::ClusterAnswer::Keys(page)) => {
            format!("Keys({:?})", ringdove_protocol::wire::KeyPage::from(page.clone()))
        }
        Response::ClusterAnswer(answer) => format!("{answer:?}"),
    }
}

fn describe_peer_message(message: &PeerMessage) -> String {
    match message {
        PeerMessage::Store(store) => {
            let reason = match store.reason {
                StoreReason::Write => "write",
                StoreReason::Repair => "repair",
                StoreReason::Hint => "hint",
                StoreReason::Sync => "anti-entropy",
            };
            format!("Store ({reason}) {} {}", store.key, delta(&store.delta))
        }
        PeerMessage::KeepHint(hint) => {
            format!("KeepHint for {} {} {}", name(hint.owed_to), hint.key, delta(&hint.delta))
        }
        PeerMessage::Stored => "Stored".into(),
        PeerMessage::StoredBeside(uncovered) => {
            format!("Stored beside {}", set(uncovered))
        }
        PeerMessage::Kept => "Kept".into(),
        PeerMessage::Remember(it) => {
            format!("Remember op={} {}", it.operation, dot(it.attempt.dot))
        }
        PeerMessage::Declined(why) => format!("Declined ({why:?})"),
        PeerMessage::Fetch(fetch) => {
            let synced = if fetch.synced { " synced" } else { "" };
            let have = list(fetch.have.iter().map(|at| dot(*at)));
            let digest = if fetch.digest { " digest" } else { "" };
            let operation = fetch.operation.map(|it| format!(" op={it}")).unwrap_or_default();
            format!("Fetch {} have={have}{synced}{digest}{operation}", fetch.key)
        }
        PeerMessage::Fetched(fetched) => {
            let values = fetched.entry.values().iter().map(|(at, value)| match value {
                Some(value) => format!("{}={}", dot(*at), text(value)),
                None => dot(*at),
            });
            let values = values.chain(renewals(fetched.entry.renewals()));
            let attempt = fetched.recalled.and_then(|it| it.attempt);
            let attempt =
                attempt.map(|it| format!(" remembers {}", dot(it.dot))).unwrap_or_default();
            format!("Fetched {} clock={}{attempt}", list(values), set(&fetched.clock))
        }
        PeerMessage::Summary(summary) => {
            format!("Summary of {} partitions", summary.partitions.len())
        }
        PeerMessage::SlotHashes(hashes) => {
            format!("SlotHashes of {} slots", hashes.slots.len())
        }
        PeerMessage::ClocksWanted(wanted) => {
            format!("ClocksWanted of {} slots", wanted.slots.len())
        }
        PeerMessage::Clocks(clocks) => {
            let clocks = clocks.clocks.iter().map(|(_, clock)| set(clock));
            format!("Clocks {}", list(clocks))
        }
        PeerMessage::ClosingWanted(wanted) => {
            format!("ClosingWanted of {} slots", wanted.slots.len())
        }
        PeerMessage::Closing(closing) => {
            let reports = closing.reports.iter().map(|(_, report)| set(report));
            format!("Closing listed={} {}", closing.listed, list(reports))
        }
        PeerMessage::Ask(ask) => {
            let after = ask.after.as_ref().map_or(String::new(), |after| format!(" after {after}"));
            format!("Ask clock={}{after}", set(&ask.clock))
        }
        PeerMessage::Page(page) => {
            let entries = page.entries.iter().map(|(key, entry)| {
                let values = entry.values().iter().map(|(at, value)| match value {
                    Some(value) => format!("{}={}", dot(*at), text(value)),
                    None => dot(*at),
                });
                format!("{key}{}", list(values.chain(renewals(entry.renewals()))))
            });
            let upto = page.upto.as_ref().map_or("the end".to_owned(), |key| key.to_string());
            let (entries, clock) = (list(entries), set(&page.clock));
            let deletes = page.deletes.iter().map(|(at, key)| format!("{}={key}", dot(*at)));
            let deletes = if page.deletes.is_empty() {
                String::new()
            } else {
                format!(" deletes={}", list(deletes))
            };
            let mark = page
                .mark
                .as_ref()
                .map_or(String::new(), |mark| format!(" full mark={}", set(mark)));
            let began = set(&page.began);
            format!("Page upto {upto} {entries}{deletes} clock={clock} began={began}{mark}")
        }
        PeerMessage::Inspect(inspect) => format!("Inspect {}", inspect.key),
        PeerMessage::Inspected(_) => "Inspected".into(),
        PeerMessage::List(list) => format!("List from {}", list.from),
        PeerMessage::Listed(listed) => {
            let keys = listed.slots.iter().flat_map(|slot| &slot.keys);
            format!("Listed {}", list(keys.map(|(key, _)| key)))
        }
        PeerMessage::Count(_) => "Count".into(),
        PeerMessage::Counted(counted) => {
            format!(
                "Counted keys={} conflicts={} hints={}",
                counted.keys, counted.conflicts, counted.hints
            )
        }
    }
}

fn put_reply(reply: &PutReply) -> String {
    let outcome = match reply.outcome {
        Outcome::Ok => "ok",
        Outcome::Unknown => "unknown",
    };
    let named = reply.dot.map_or("?".to_owned(), dot);
    format!(
        "{outcome} {named} replicas={} fallbacks={} needed={} siblings={}",
        reply.owners, reply.fallbacks, reply.needed, reply.siblings
    )
}

fn get_reply(reply: &GetReply) -> String {
    let values = reply.values.iter().map(|(at, value)| {
        let until = value.meta.expires_at().map(|at| format!(" until {at}"));
        format!("{}={}{}", dot(*at), text(value), until.unwrap_or_default())
    });
    let source = match reply.source {
        Source::Owners => "",
        Source::Hints => " from hints",
        Source::Recovering => " from a replica that is catching up",
    };
    let omitted =
        if reply.omitted > 0 { format!(" and {} more", reply.omitted) } else { String::new() };
    format!(
        "values {}{omitted} answered={} needed={}{source}",
        list(values),
        reply.answered,
        reply.needed
    )
}

/// An effect, as scripts show it.
pub(super) fn effect(node: u16, effect: &Effect) -> String {
    match effect {
        Effect::Reply(_, frame) => {
            format!("n{node} => client {}", describe_response(&frame.message))
        }
        Effect::Send(to, frame) => message(node, to.0, frame, false),
        Effect::Report(Report { stage: Stage::Restored(_), .. }) => {
            format!("n{node} => node asks for a new epoch")
        }
        Effect::Report(report) => {
            let Report { first, since, stage, by: _ } = report;
            format!("n{node} => node {stage:?} partition {first} since epoch {since}")
        }
        Effect::Replies(_, replies) => {
            let reply = |(index, reply)| match reply {
                BatchedReply::Short(bytes) => {
                    format!("#{index} short {}", String::from_utf8_lossy(bytes))
                }
                BatchedReply::Done(bytes) => format!("#{index} {}", String::from_utf8_lossy(bytes)),
                BatchedReply::Declined => format!("#{index} declined"),
                BatchedReply::Unknown { .. } => format!("#{index} unknown"),
            };
            format!("n{node} => client {}", list(replies.iter().map(reply)))
        }
        Effect::Step(_, frame) => format!("n{node} => node step in slot {}", frame.slot),
        Effect::Retired(old, new) => format!("n{node} => node gives up {old} for {new}"),
        Effect::Seen(actors) => format!("n{node} => node sees {}", list(actors.iter())),
        Effect::Refused(verdicts) => format!("n{node} => node {verdicts:?}"),
        Effect::Notify(all) => {
            format!("n{node} => node {}", list(all.iter().map(|it| it.event.name())))
        }
        Effect::FeedPart(_, part) => format!("n{node} => node {} journals", part.pages.len()),
        Effect::Gathered(_, gathered) => format!(
            "n{node} => node keys={} conflicts={} hints={} missing={}{}{}",
            gathered.keys,
            gathered.conflicts,
            gathered.hints,
            list(gathered.missing.iter().map(|member| name(*member))),
            gathered
                .recovering
                .iter()
                // A member is also listed for the progress of a copy, although it lacks nothing.
                .filter(|(_, it)| it.is_catching_up())
                .map(|(member, it)| format!(" {} catches up in {} slots", name(*member), it.slots))
                .collect::<String>(),
            gathered
                .recovering
                .iter()
                .filter(|(_, it)| it.copy.may_be_behind)
                .map(|(member, _)| format!(" {} may be behind", name(*member)))
                .collect::<String>()
        ),
    }
}
