//! `SINTER`, `SDIFF` and `SUNION`. The sets have different replicas, so the connection's node reads
//! them page by page and combines them. The result is not a snapshot.

use bytes::Bytes;
use foldhash::HashSet;

use super::list::{Layout, List};
use super::run::{fetch, request, results};
use crate::key::Key;
use crate::resp::parse::Arguments;
use crate::resp::reply::Reply;
use crate::resp::step::{Settings, Step, StepResult, wrong_type};
use crate::types::Content;
use crate::types::DataType::Set;
use crate::wire::{Command, CommandResult};

/// The number of members that are read at a time.
const PAGE: u32 = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    Intersection,
    Difference,
    Union,
}

/// A command in progress.
struct Combination {
    operation: Operation,
    /// The sets that are still to be listed, the current one last.
    sources: Vec<Key>,
    /// The sets in which the members of each page are looked up.
    filters: Vec<Key>,
    /// The members of a union so far.
    listed: HashSet<Bytes>,
    list: List,
}

/// `SINTER key [key ...]`, `SDIFF` and `SUNION`
pub fn combine(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let operation = match arguments[0][1].to_ascii_uppercase() {
        b'I' => Operation::Intersection,
        b'D' => Operation::Difference,
        _ => Operation::Union,
    };
    let keys = arguments[1..].iter().map(|key| settings.key(key)).collect::<Result<Vec<_>, _>>()?;
    // Counting checks all types first, as Redis does, and tells which sets need no reading.
    let count = |key: &Key| request(settings, key.clone(), vec![Command::Count { data_type: Set }]);
    Ok(Step::AskAll(
        keys.iter().map(count).collect(),
        Box::new(move |answers, settings| {
            let mut sets = Vec::new();
            for (answer, key) in answers.into_iter().zip(keys) {
                match results(answer)?.results.swap_remove(0) {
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
                sets.into_iter().filter(|(count, _)| *count > 0).map(|(_, key)| key).collect()
            };
            let list = List::new(Layout::Set, settings.version);
            let (sources, filters, listed) = (filled(sets), filled(filters), HashSet::default());
            Combination { operation, sources, filters, listed, list }.read_page(0, settings)
        }),
    ))
}

impl Combination {
    fn read_page(self, cursor: u64, settings: &mut Settings) -> StepResult {
        let Some(source) = self.sources.last().cloned() else {
            return Ok(Step::Done(self.list.finish()));
        };
        let scan = Command::Scan { data_type: Set, cursor, limit: Some(PAGE), contents: false };
        fetch(settings, &source, vec![scan], move |mut results, settings| {
            let Some(CommandResult::Members { members, next }) = results.pop() else {
                return Err(Reply::misfit());
            };
            self.filter(0, members.into_iter().map(|(name, _)| name).collect(), next, settings)
        })
    }

    /// Passes the members of a page through the filters from this index on, and lists the rest.
    fn filter(
        mut self,
        at: usize,
        mut members: Vec<Bytes>,
        next: Option<u64>,
        settings: &mut Settings,
    ) -> StepResult {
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
                self.filter(at + 1, members, next, settings)
            });
        }
        for member in members {
            if self.operation != Operation::Union || self.listed.insert(member.clone()) {
                self.list.push(member, Content::EMPTY);
            }
        }
        if next.is_none() {
            self.sources.pop();
        }
        self.read_page(next.unwrap_or(0), settings)
    }
}
