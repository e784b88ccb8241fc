//! The commands that only sets have. Not here: those that hashes or sorted sets have too, such as
//! `SREM`, `SMEMBERS`, `SISMEMBER`, `SCARD` and `SPOP` (`collection`).

use std::collections::BTreeSet;

use bytes::Bytes;
use ringdove_protocol::key::Key;
use ringdove_protocol::types::DataType::Set;
use ringdove_protocol::types::{Content, member_hash};
use ringdove_protocol::wire::{Command, CommandResult};

use super::collection::lookup;
use crate::parse::Arguments;
use crate::plan::{
    Call, Combine, Layout, List, Plan, PlanResult, SetOperation as Operation, fetch, request,
    results,
};
use crate::reply::Reply;
use crate::step::{Settings, Step, StepResult, wrong_type};

/// The number of members that are read at a time.
const PAGE: u32 = 1_000;
/// The memory of a pending member besides its bytes.
const PENDING_OVERHEAD: usize = size_of::<(u64, Bytes)>();

/// `SADD key member [member ...]`
pub fn sadd(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let members = arguments[2..].iter().map(|member| (member.clone(), Content::EMPTY));
    Plan::standard(settings, &arguments[1], Command::put(Set, members.collect()))
}

/// `SMISMEMBER key member [member ...]`
pub fn smismember(settings: &Settings, arguments: &Arguments) -> PlanResult {
    Plan::new(settings, &arguments[1], lookup(arguments, false), |result, _| match result {
        CommandResult::Contents(all) => {
            Reply::Array(all.iter().map(|it| Reply::Number(it.is_some().into())).collect())
        }
        _ => Reply::misfit(),
    })
}

/// `SINTER key [key ...]`, `SDIFF` and `SUNION`. The sets have different replicas, so the
/// connection's node reads them page by page and combines them. The result is not a snapshot.
pub fn combine(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let operation = Operation::of(arguments);
    let keys = arguments[1..].iter().map(|key| settings.key(key)).collect::<Result<Vec<_>, _>>()?;
    // Counting checks all types first, as Redis does, and tells which sets need no reading.
    let count = |key: &Key| request(settings, key.clone(), vec![Command::Count { data_type: Set }]);
    Ok(Step::AskAll(
        keys.iter().map(count).collect(),
        Box::new(move |answers, settings| {
            let mut sets = Vec::new();
            for (answer, key) in answers.into_iter().zip(keys) {
                match results(answer)?.results.swap_remove(0) {
                    // Its pages are read in any case, because only they come with its version.
                    _ if settings.is_watched(&key) => sets.push((1, key)),
                    CommandResult::Count(count) => sets.push((count, key)),
                    CommandResult::Error(_) => return Err(wrong_type()),
                    _ => return Err(Reply::misfit()),
                }
            }
            if operation == Operation::Intersection {
                sets.sort_by_key(|(count, _)| *count);
            }
            let filters =
                sets.split_off(if operation == Operation::Union { sets.len() } else { 1 });
            let filled = |sets: Vec<(u64, Key)>| {
                sets.into_iter().filter(|(count, _)| *count > 0).map(|(_, key)| key)
            };
            let list = List::new(Layout::Set, settings.version);
            let sources = filled(sets).map(|key| (0, key)).collect();
            let (filters, pending) = (filled(filters).collect(), BTreeSet::new());
            Combination { operation, sources, filters, pending, list }.read_page(settings)
        }),
    ))
}

/// The plan of [`combine`] in a serial bucket, which reads all sets in one turn.
pub fn plan_combine(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let combine = Combine::Sets(Operation::of(arguments), settings.version);
    Plan::each_key(settings, &arguments[1..], combine, |key| {
        Call::new(key, Command::all(Set, false), |result, _| match result {
            CommandResult::Members { members, .. } => {
                Reply::Array(members.into_iter().map(|(name, _)| Reply::Bulk(name)).collect())
            }
            _ => Reply::misfit(),
        })
    })
}

/// An `SINTER`, `SDIFF` or `SUNION` in progress.
struct Combination {
    operation: Operation,
    /// The sets that are still to be listed, each after its cursor.
    sources: BTreeSet<(u64, Key)>,
    /// The sets in which the members of each page are looked up.
    filters: Vec<Key>,
    /// The members that another source may still bring, each after its hash. Sets are read in the
    /// order of these hashes, so a union needs to remember only a page of each.
    pending: BTreeSet<(u64, Bytes)>,
    list: List,
}

impl Combination {
    /// Reads the next page of the source that is furthest behind.
    fn read_page(mut self, settings: &mut Settings) -> StepResult {
        let next = self.sources.pop_first();
        let is_settled = |hash: u64| next.as_ref().is_none_or(|(cursor, _)| hash < *cursor);
        while self.pending.first().is_some_and(|(hash, _)| is_settled(*hash))
            && let Some((_, member)) = self.pending.pop_first()
        {
            settings.held -= PENDING_OVERHEAD + member.len() + self.list.size();
            self.list.push(member, Content::EMPTY);
            settings.held += self.list.size();
        }
        let Some((cursor, source)) = next else {
            return Ok(Step::Done(self.list.finish()));
        };
        let scan = Command::Scan { data_type: Set, cursor, limit: Some(PAGE), contents: false };
        fetch(settings, &source.clone(), vec![scan], move |mut results, settings| {
            let Some(CommandResult::Members { members, next }) = results.pop() else {
                return Err(Reply::misfit());
            };
            self.sources.extend(next.map(|cursor| (cursor, source)));
            self.filter(0, members.into_iter().map(|(name, _)| name).collect(), settings)
        })
    }

    /// Passes the members of a page through the filters from this index on, and keeps the rest.
    fn filter(mut self, at: usize, mut members: Vec<Bytes>, settings: &mut Settings) -> StepResult {
        if let Some(key) = self.filters.get(at).filter(|_| !members.is_empty()).cloned() {
            let lookup =
                Command::Lookup { data_type: Set, members: members.clone(), contents: false };
            return fetch(settings, &key, vec![lookup], move |mut results, settings| {
                let Some(CommandResult::Contents(found)) = results.pop() else {
                    return Err(Reply::misfit());
                };
                let mut is_found = found.iter().map(Option::is_some);
                members
                    .retain(|_| is_found.next() == Some(self.operation == Operation::Intersection));
                self.filter(at + 1, members, settings)
            });
        }
        for member in members {
            let bytes = PENDING_OVERHEAD + member.len();
            if self.pending.insert((member_hash(&member), member)) {
                settings.held += bytes;
            }
        }
        self.read_page(settings)
    }
}
