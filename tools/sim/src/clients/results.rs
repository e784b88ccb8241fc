//! Records the answers to calls, and checks each by itself: every sum consists of distinct amounts,
//! and the results of one request agree with each other.
//!
//! Not here: the promises that relate several calls (`checkers::commands`).

use std::collections::BTreeSet;
use std::time::Duration;

use ringdove_protocol::types::{Content, DataType};
use ringdove_protocol::wire::{
    self, CommandError, CommandResult, FailureCode, FailureReason, Response,
};

use super::commands::Callers;
use super::requests::may_have_corrupt_value;
use crate::calls::member;
use crate::calls::{Call, CallId, Calls, Deed};
use crate::checkers::Violation;
use crate::cluster::Cluster;
use crate::history::Outcome;
use crate::node::WALL_START_MS;

impl Callers {
    /// Handles the answer to a call.
    pub(crate) fn hear(&mut self, cluster: &mut Cluster, id: CallId, response: &Response) {
        if !cluster.calls.open.contains(&id) {
            return;
        }
        let mut outcome = Outcome::Pending;
        for id in cluster.calls.all[id].parts.clone() {
            let mut call = cluster.calls.all[id].clone();
            call.is_short = response.spec().is_short;
            outcome = match record(cluster, &mut call, response) {
                Ok(outcome) => outcome,
                Err(Violation { checker, what }) => {
                    return cluster.violate(checker, format!("{call} {what}: {response:?}"));
                }
            };
            cluster.counts.wrong_types += u64::from(call.is_wrong_type);
            cluster.counts.met_versions +=
                u64::from(call.if_version_of.is_some() && outcome == Outcome::Ok);
            cluster.counts.mixed_reads += u64::from(shows_several_types(&cluster.calls, &call));
            cluster.calls.all[id] = call;
        }
        self.end(cluster, id, outcome, true);
    }
}

fn shows_several_types(calls: &Calls, call: &Call) -> bool {
    let cells = call.saw.iter().flatten().filter_map(|id| calls.all[*id].deed.adds_to());
    BTreeSet::from_iter(cells.map(|cell| calls.keys[call.key].types[cell])).len() > 1
}

/// Whether a response is that of a plain read which has found one of the key's other types.
fn finds_collection(calls: &Calls, call: &Call, response: &Response) -> bool {
    let found = match response {
        Response::Failure(FailureReason::WrongType { data_type, .. }) => data_type,
        // A batched `GET` gets the error of a command.
        Response::Results(results) => match &results.results[..] {
            [CommandResult::Error(CommandError::WrongType(data_type))] => data_type,
            _ => return false,
        },
        _ => return false,
    };
    let is_plain_read = call.is_plain && call.deed == Deed::Read;
    is_plain_read && *found != DataType::String && calls.keys[call.key].types.contains(found)
}

fn record(cluster: &Cluster, call: &mut Call, response: &Response) -> Result<Outcome, Violation> {
    match response {
        _ if finds_collection(&cluster.calls, call, response) => {
            // The key has no string. A failure does not tell whether the read has met its level.
            (call.saw, call.is_short) = (Some(BTreeSet::new()), call.options.available);
            call.is_wrong_type = true;
            Ok(Outcome::Ok)
        }
        Response::Failure(failure) => match failure.code() {
            FailureCode::Damaged if may_have_corrupt_value(cluster) => Ok(Outcome::Failed),
            FailureCode::Refused | FailureCode::BadContext | FailureCode::Damaged => {
                Err(Violation::new("refusal", "is refused"))
            }
            _ => Ok(Outcome::Failed),
        },
        Response::PutReply(reply) if reply.outcome == wire::Outcome::Unknown => {
            Ok(Outcome::Unknown)
        }
        Response::PutReply(reply) if call.is_plain => {
            // An overwrite always writes, but a batched one is not told its dot.
            let is_batched_write =
                cluster.mix.batches.is_some() && matches!(call.deed, Deed::Write { .. });
            call.wrote = reply.dot.is_some() || is_batched_write;
            Ok(Outcome::Ok)
        }
        Response::GetReply(reply) if call.is_plain => {
            let mut saw = BTreeSet::new();
            for (_, value) in &reply.values {
                let content = Content::Bytes(value.bytes.clone());
                saw.extend(summands(&cluster.calls, call, 0, &content)?);
            }
            call.saw = Some(saw);
            Ok(Outcome::Ok)
        }
        Response::Results(results) if !call.is_plain => {
            call.wrote = results.wrote;
            if let [result] = &results.results[..]
                && cluster.mix.batches.is_some()
            {
                return record_unobserved(&cluster.calls, call, result).map(|()| Outcome::Ok);
            }
            // The calls of a transaction have equally many commands.
            let (place, each) =
                (call.id - call.parts.start, results.results.len() / call.parts.len());
            record_results(cluster, call, &results.results[place * each..][..each])?;
            let before = (place > 0).then(|| &cluster.calls.all[call.id - 1]);
            let has_added = |it: &&Call| it.deed.adds_to().is_some() && !it.is_wrong_type;
            let follows = before.filter(has_added).is_none_or(|it| call.shows(it));
            expect(follows, "lacks the previous write of its transaction").map(|()| Outcome::Ok)
        }
        _ => Err(Violation::new("replies", "gets another kind of answer")),
    }
}

fn summands(
    calls: &Calls,
    call: &Call,
    cell: usize,
    content: &Content,
) -> Result<BTreeSet<CallId>, Violation> {
    let summands = calls.keys[call.key].summands(cell, content);
    summands.ok_or_else(|| Violation::new("counted once", format!("reads {content:?}")))
}

fn expect(holds: bool, what: &str) -> Result<(), Violation> {
    holds.then_some(()).ok_or_else(|| Violation::new("results", what))
}

/// The content of a cell, and the calls that it comes from, hidden siblings included.
fn read_cell(
    calls: &Calls,
    call: &Call,
    cell: usize,
    results: &[CommandResult],
) -> Result<(Option<Content>, BTreeSet<CallId>), Violation> {
    let (content, writes) = match results {
        [CommandResult::Content(it), CommandResult::Contributions(writes)] => (it, writes),
        [CommandResult::Contents(it), CommandResult::Contributions(writes)] if it.len() == 1 => {
            (&it[0], writes)
        }
        [CommandResult::Error(CommandError::WrongType(_)), again] if *again == results[0] => {
            expect(calls.keys[call.key].is_mixed(), "finds a type that was never written")?;
            return Ok((None, BTreeSet::new()));
        }
        _ => return Err(Violation::new("results", "cannot read a cell")),
    };
    let values = writes.iter().filter(|it| it.value.is_some());
    let values = BTreeSet::from_iter(values.filter_map(|it| calls.by_writer(&it.writer, cell)));
    let Some(content) = content else {
        return expect(writes.is_empty(), "finds writes and no content").map(|()| (None, values));
    };
    let mut saw = summands(calls, call, cell, content)?;
    let is_value = |id: &&CallId| matches!(calls.all[**id].deed, Deed::Write { .. });
    let shown = Vec::from_iter(saw.iter().filter(is_value));
    let has_number = !values.is_empty() && calls.keys[call.key].types[cell] != DataType::Set;
    let shows_one = shown.len() == usize::from(has_number);
    expect(shows_one && shown.iter().all(|id| values.contains(id)), "shows none of the values")?;
    saw.extend(values);
    Ok((Some(content.clone()), saw))
}

/// Records the result of a batched write whose key could not be read before it.
fn record_unobserved(
    calls: &Calls,
    call: &mut Call,
    result: &CommandResult,
) -> Result<(), Violation> {
    let is_possible = match (call.deed, result) {
        (Deed::Read, _) => false,
        (Deed::Expire(_), CommandResult::Count(count @ (0 | 1))) => {
            call.wrote = *count == 1;
            true
        }
        (Deed::Delete | Deed::Remove { .. }, CommandResult::Count(0 | 1)) => true,
        (Deed::Delete | Deed::Expire(_), _) => false,
        (_, CommandResult::Error(CommandError::WrongType(_))) => {
            call.is_wrong_type = true;
            calls.keys[call.key].is_mixed()
        }
        (Deed::Increment { cell, amount }, CommandResult::Content(Some(sum))) => {
            summands(calls, call, cell, sum)?.contains(&call.id) == (amount > 0)
        }
        (Deed::Write { .. }, CommandResult::Written { added: 0 | 1, .. }) => true,
        _ => false,
    };
    expect(is_possible, "gets a result that its command cannot have")
}

fn record_results(
    cluster: &Cluster,
    call: &mut Call,
    results: &[CommandResult],
) -> Result<(), Violation> {
    let (calls, key) = (&cluster.calls, &cluster.calls.keys[call.key]);
    let results = match results {
        [CommandResult::State(state), rest @ ..] if call.is_serial => {
            call.saw_version = state.version;
            rest
        }
        _ => results,
    };
    let has_version = calls.required_version(call).map(|it| Some(it) == call.saw_version);
    let [CommandResult::Description(about), cells @ .., last] = results else {
        return Err(Violation::new("results", "gets no description"));
    };
    expect(cells.len() == 2 * key.amounts.len(), "gets too few results")?;
    let (mut contents, mut saw) = (Vec::new(), BTreeSet::new());
    for (cell, results) in cells.chunks(2).enumerate() {
        let (content, writes) = read_cell(calls, call, cell, results)?;
        contents.push(content);
        saw.extend(writes);
    }
    let since_start = |at: u64| Duration::from_millis(at.saturating_sub(WALL_START_MS as u64));
    call.saw_deadline = about.and_then(|it| it.expires_at).map(since_start);
    let count = |exists: bool| CommandResult::Count(exists.into());
    // Other requests may change the key between two steps.
    let is_atomic = !cluster.command_mix().is_stepped;
    let present = key.types.iter().zip(&contents).filter(|(_, it)| it.is_some());
    let present = Vec::from_iter(present.map(|(data_type, _)| *data_type));
    let members = |data_type| present.iter().filter(|it| **it == data_type).count() as u64;
    let is_described =
        about.map(|it| (it.data_type, it.members)) == present.first().map(|it| (*it, members(*it)));
    expect(is_described || !is_atomic, "gets a wrong description")?;
    // A command sees its own type, and names the first of the others only if the key lacks that.
    let is_typed_rightly = |data_type, result: &CommandResult| {
        let other = present.first().filter(|_| members(data_type) == 0);
        match result {
            CommandResult::Error(CommandError::WrongType(named)) => other == Some(named),
            _ => other.is_none(),
        }
    };
    let data_type = key.types[key.cell_of(call)];
    let takes_any_type = match call.deed {
        Deed::Delete | Deed::Expire(_) => true,
        Deed::Write { .. } => data_type == DataType::String,
        Deed::Read | Deed::Increment { .. } | Deed::Remove { .. } => false,
    };
    let reads = key.types.iter().copied().zip(cells.iter().step_by(2));
    let mut typed = reads.chain((!takes_any_type).then_some((data_type, last)));
    let are_typed_rightly = typed.all(|(data_type, result)| is_typed_rightly(data_type, result));
    expect(are_typed_rightly || !is_atomic, "is judged by a wrong type")?;
    // A conditional write replaces nothing: no field, and for a string no content of any type.
    let would_replace =
        (0..contents.len()).any(|it| contents[it].is_some() && key.is_reset_by(it, call.deed));
    let agrees = match (call.deed, last) {
        (_, CommandResult::Error(CommandError::WrongType(_))) => {
            call.is_wrong_type = true;
            key.is_mixed() && !takes_any_type
        }
        (_, CommandResult::Error(_)) => false,
        _ if has_version == Some(false) => {
            (call.deed, call.if_version_of) = (Deed::Read, None);
            *last == CommandResult::Unmet(None)
        }
        (Deed::Write { .. }, CommandResult::Unmet(None)) => {
            call.deed = Deed::Read;
            call.is_conditional && would_replace
        }
        (Deed::Write { .. }, _) if call.is_conditional && would_replace => false,
        (Deed::Increment { cell, amount }, CommandResult::Content(Some(sum))) => {
            let mut sum = summands(calls, call, cell, sum)?;
            let before = contents[cell].as_ref().and_then(|it| key.summands(cell, it));
            sum.remove(&call.id) == (amount > 0)
                && (!is_atomic || sum == before.unwrap_or_default())
        }
        (Deed::Increment { .. }, _) => false,
        (Deed::Expire(_), _) => {
            call.wrote = *last == count(true);
            // A key of which a part is only hidden as expired takes no new TTL.
            !is_atomic || !call.wrote || !present.is_empty()
        }
        _ if !is_atomic => true,
        (Deed::Read, CommandResult::Members { members, next: None }) => {
            let found = contents.iter().enumerate().filter(|it| key.types[it.0] == data_type);
            let found = found.filter_map(|(cell, it)| Some((member(key, cell), it.clone()?)));
            let is_ordered = members.is_sorted_by_key(|(_, it)| it.score());
            let mut members = members.clone();
            members.sort_by(|a, b| a.0.cmp(&b.0));
            is_ordered && members == Vec::from_iter(found)
        }
        (Deed::Read, _) => *last == CommandResult::Content(contents[0].clone()),
        (Deed::Write { cell, .. }, CommandResult::Written { added, .. }) => {
            *added == u64::from(contents[cell].is_none())
        }
        (Deed::Write { .. }, _) => *last == CommandResult::Content(None),
        (Deed::Remove { cell }, _) => *last == count(contents[cell].is_some()),
        (Deed::Delete, _) => *last == count(!present.is_empty()),
    };
    call.saw = Some(saw);
    expect(agrees, "gets a result that contradicts what it has read")
}
