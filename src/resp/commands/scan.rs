//! `SCAN` and `KEYS`, which list keys page by page.
//!
//! A pattern that begins with a prefix is looked up in byte order, so that no other key is visited.
//! The cursor of `SCAN` is a number, so that works only if all its matches fit into one page.

use bytes::Bytes;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Level, MemberNumber, Partition, Token};
use ringdove_protocol::wire::{
    Answer, ClusterAnswer, KeyBounds, KeyPage, KeyQuery, Request, Response, TypedKeyPage,
};

use crate::glob::{self, Glob};
use crate::parse::Arguments;
use crate::reply::Reply;
use crate::step::{Options, Settings, Step, StepResult, number, refusal, syntax, type_of};

/// The number of a token's low bits that a cursor leaves out. JavaScript clients keep a cursor as a
/// floating-point number, which is exact only below 2^53.
const LEFT_OUT: u32 = 11;
/// The number of keys in a page unless `COUNT` says otherwise.
const COUNT: u32 = 10;
/// `SCAN` returns all keys with a prefix at once if they are no more than this, or than its `COUNT`.
const AT_ONCE_KEYS: u32 = 100;
/// The maximum number of keys that `KEYS` returns.
const KEYS_MAX: usize = 100_000;
/// The number of keys that `KEYS` requests at a time.
pub(super) const KEYS_PAGE: u32 = 1_000;

/// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`
pub fn scan(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let cursor = std::str::from_utf8(&arguments[1]).ok().and_then(|text| text.parse::<u64>().ok());
    let cursor = cursor.filter(|cursor| cursor.leading_zeros() >= LEFT_OUT);
    let cursor = cursor.ok_or_else(|| Reply::error("invalid cursor"))?;
    let (mut pattern, mut count, mut wanted) = (Bytes::from_static(b"*"), COUNT, None);
    let mut options = Options::from(arguments, 2);
    while let Some(option) = options.next() {
        let value = options.value()?;
        match option.as_str() {
            "MATCH" => pattern = value.clone(),
            "COUNT" => {
                let wanted = Some(number(value)?).filter(|count| *count > 0).ok_or_else(syntax)?;
                count = u32::try_from(wanted).unwrap_or(u32::MAX);
            }
            "TYPE" => wanted = Some(value.clone()),
            _ => return Err(syntax()),
        }
    }
    // Request one key more, because the keys at the next cursor are left to the next page.
    let scan = Scan { pattern, wanted, limit: count.saturating_add(1), cursor, found: Vec::new() };
    let after = if cursor == 0 { String::new() } else { (cursor << LEFT_OUT).to_string() };
    if cursor != 0 || glob::prefix(&scan.pattern).is_empty() {
        return scan.ask(settings, after);
    }
    Ok(Step::Ask(
        sorted_page(settings, &scan.pattern, String::new(), count.max(AT_ONCE_KEYS)),
        Box::new(move |answer, settings| match listed(answer, settings)? {
            page if page.next.is_empty() => scan.on_page(settings, page),
            _ => scan.ask(settings, after),
        }),
    ))
}

/// The state of one `SCAN` command.
struct Scan {
    pattern: Bytes,
    /// The name of the type that the keys must have.
    wanted: Option<Bytes>,
    limit: u32,
    cursor: u64,
    /// The keys found so far, each with its own cursor value.
    found: Vec<(u64, Bytes)>,
}

impl Scan {
    fn ask(self, settings: &Settings, after: String) -> StepResult {
        let page = page(settings, &self.pattern, after, self.limit);
        Ok(Step::Ask(
            page,
            Box::new(move |answer, settings| {
                let page = listed(answer, settings)?;
                self.on_page(settings, page)
            }),
        ))
    }

    fn on_page(mut self, settings: &Settings, page: KeyPage) -> StepResult {
        let glob = Glob::new(&self.pattern);
        for line in page.keys {
            if glob.matches(&line.key) {
                let key = Key::new(&line.bucket, &line.key).map_err(Reply::error)?;
                self.found.push((Token::of(&key).0 >> LEFT_OUT, line.key.into()));
            }
        }
        let next = page.next.parse::<u64>().ok();
        let cursor = next.map_or(0, |next| next >> LEFT_OUT);
        if next.is_some() && cursor == self.cursor {
            // The cursor has not advanced, so the client would get this page again for ever.
            return self.ask(settings, page.next);
        }
        let ends = next.is_none();
        // The next page starts at the rounded-down cursor, and will return the keys from there on.
        let keys = self.found.into_iter().filter(|(at, _)| ends || *at < cursor);
        let keys = Vec::from_iter(keys.map(|(_, key)| key));
        let reply = move |keys: Vec<Bytes>| {
            let keys = Reply::Array(keys.into_iter().map(Reply::Bulk).collect());
            Ok(Step::Done(Reply::Array(vec![Reply::text(cursor.to_string()), keys])))
        };
        let Some(wanted) = self.wanted else { return reply(keys) };
        // A list does not tell the types, so each key is read.
        let gets = keys.iter().map(|key| settings.get(key)).collect::<Result<_, _>>()?;
        Ok(Step::Inspect(
            gets,
            Box::new(move |answers, _| {
                let types = answers.into_iter().map(type_of).collect::<Result<Vec<_>, _>>()?;
                let fits = |it: &&str| wanted.eq_ignore_ascii_case(it.as_bytes());
                reply(
                    keys.into_iter()
                        .zip(types)
                        .filter_map(|(key, it)| it.filter(fits).map(|_| key))
                        .collect(),
                )
            }),
        ))
    }
}

/// `KEYS pattern`
pub fn keys(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    more(settings, arguments[1].clone(), String::new(), Vec::new())
}

/// Requests the next page of `KEYS`, until there is none.
fn more(settings: &Settings, pattern: Bytes, after: String, mut found: Vec<Reply>) -> StepResult {
    // For all keys, token order is cheaper than byte order.
    let page = if glob::prefix(&pattern).is_empty() { page } else { sorted_page };
    Ok(Step::Ask(
        page(settings, &pattern, after, KEYS_PAGE),
        Box::new(move |answer, settings| {
            let KeyPage { keys, next, .. } = listed(answer, settings)?;
            let glob = Glob::new(&pattern);
            let keys = keys.into_iter().filter(|line| glob.matches(&line.key));
            let keys = keys.map(|line| Reply::Bulk(line.key.into()));
            found.extend(keys.inspect(|key| settings.held += key.size()));
            if found.len() > KEYS_MAX {
                let words =
                    format!("more than {KEYS_MAX} keys match; list them in pages with SCAN");
                return Err(Reply::error(words));
            }
            if next.is_empty() {
                return Ok(Step::Done(Reply::Array(found)));
            }
            more(settings, pattern, next, found)
        }),
    ))
}

pub(super) fn query(settings: &Settings, pattern: &[u8], after: String, limit: u32) -> KeyQuery {
    KeyQuery {
        bucket: Some(settings.bucket.clone()),
        prefix: glob::prefix(pattern),
        after,
        limit,
        for_deletion: false,
        patience_ms: 0,
    }
}

pub(super) fn page(settings: &Settings, pattern: &[u8], after: String, limit: u32) -> Request {
    Request::Question(query(settings, pattern, after, limit).into())
}

fn sorted_page(settings: &Settings, pattern: &[u8], after: String, limit: u32) -> Request {
    query(settings, pattern, after, limit).into_request(Some(KeyBounds::default()))
}

pub(super) fn listed(answer: Response, settings: &mut Settings) -> Result<KeyPage, Reply> {
    listed_with_types(answer, settings).map(KeyPage::from)
}

/// The keys of a page, which all count as plain unless their types were asked for.
pub(super) fn listed_with_types(
    answer: Response,
    settings: &mut Settings,
) -> Result<TypedKeyPage, Reply> {
    let page = match answer {
        Response::Answer(Answer::Keys(page)) => TypedKeyPage::of_plain(page),
        Response::ClusterAnswer(ClusterAnswer::Keys(page)) => page,
        other => return Err(refusal(other)),
    };
    if page.missing.is_empty() || can_do_without(&page.missing, settings) {
        page.keys.iter().for_each(|it| settings.note_existing(&it.info.key));
        return Ok(page);
    }
    Err(incomplete(&page.missing))
}

/// The error for a list to which too few replicas have answered.
pub(super) fn incomplete(missing: &[String]) -> Reply {
    Reply::Error(format!(
        "NOREPLICAS keys may be missing, because these members did not answer: {}",
        missing.join(", ")
    ))
}

/// Whether the connection's reads are local or available, and need none of these members. A list
/// then has every key that such a read is sure to find, although it lacks a cluster-wide quorum.
fn can_do_without(missing: &[String], settings: &Settings) -> bool {
    let Some((ring, me)) = &settings.ring else { return false };
    let chosen = settings.reading();
    let policy = if chosen.level.is_none() { settings.policy() } else { Default::default() };
    let (local, available) = (chosen.local || policy.local, chosen.available || policy.available);
    let has_answered = |number: &&MemberNumber| {
        ring.member(**number).is_some_and(|it| !missing.contains(&it.name))
    };
    let is_served = |partition: &Partition| {
        if available {
            return partition.row.iter().any(|replica| has_answered(&replica));
        }
        let near = ring.part(ring.zone_of(*me), &partition.row);
        near.iter().filter(has_answered).count() >= Level::Quorum.needed(near.len()).max(1)
    };
    // A name that this ring lacks is from another ring, so it could stand for any replica.
    let is_known = |name: &String| ring.members.iter().any(|member| member.name == *name);
    (local || available) && missing.iter().all(is_known) && ring.partitions.iter().all(is_served)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ringdove_protocol::ring::{BucketPolicy, Slot};
    use ringdove_protocol::testing::rings::{member, ring_of};

    use super::*;

    /// A connection to member 1. Members 1 to 3 are in one zone, and 4 to 6 in another.
    fn connection(local: bool, available: bool) -> Settings {
        let mut ring = ring_of((1..=6).map(member));
        for (member, zone) in ring.members.iter_mut().zip("aaabbb".chars()) {
            member.zone = zone.into();
        }
        let replicas = (1..=6).map(MemberNumber).collect();
        ring.partitions = vec![Partition::settled(Slot::FIRST, replicas)];
        let policy = BucketPolicy::default().changed(|it| {
            it.local = local;
            it.available = available;
        });
        ring.policies.set(&"default".parse().expect("a bucket"), Some(policy));
        Settings { ring: Some((Arc::new(ring), MemberNumber(1))), ..Settings::new(1, 0) }
    }

    fn lists_without(settings: &mut Settings, missing: std::ops::RangeInclusive<u16>) -> bool {
        let missing = missing.map(|number| member(number).name).collect();
        let page = KeyPage { keys: Vec::new(), next: String::new(), missing };
        listed(Response::Answer(Answer::Keys(page)), settings).is_ok()
    }

    #[test]
    fn a_list_without_a_quorum_is_returned_if_reads_would_be_answered() {
        assert!(!lists_without(&mut connection(false, false), 4..=6));

        let mut local = connection(true, false);
        assert!(lists_without(&mut local, 3..=6));
        assert!(!lists_without(&mut local, 2..=4), "the other zone does not count");
        assert!(!lists_without(&mut local, 4..=7), "a member of another ring");

        let mut available = connection(false, true);
        assert!(lists_without(&mut available, 1..=5));
        assert!(!lists_without(&mut available, 1..=6), "no list is better than an empty one");
        available.read = Some(Level::Quorum);
        assert!(!lists_without(&mut available, 4..=6), "a named level gets nothing of the policy");
        available.write.local = true;
        assert!(lists_without(&mut available, 4..=6));
    }
}
