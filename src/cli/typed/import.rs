//! Imports a counter, or members of a collection.
//!
//! Invariant: an import replaces nothing, and repeating it changes nothing. A counter is therefore
//! set and not added, and only the members that the key lacks are written.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use ringdove_client::{RequestError, Terms};
use ringdove_core::storage::TypedValue;
use ringdove_protocol::causality::later;
use ringdove_protocol::key::Key;
use ringdove_protocol::types::{DataType, parse_integer};
use ringdove_protocol::wire::{
    Command, CommandError, CommandResult, Conditions, Consistency, Description, End, Expiry,
    Increment, ListCommand, Member,
};

use super::lines::parts;
use super::{run, unfitting};
use crate::cli::args::Existing;
use crate::cli::args::expiry::{self, is_same_deadline};
use crate::cli::connection::Client;
use crate::cli::error::type_names::{actual_type, value_noun};
use crate::cli::words::count;

/// The words for [`Outcome::MayExist`].
pub(crate) const MAY_EXIST: &str = "too few replicas have answered to tell whether the key exists, so \
    it is left alone; repeat the import when more are reachable";

/// The words for a key that exists with other contents.
pub(crate) const LEFT_ALONE: &str = "it is left alone; --replace replaces it";

/// What an import did with a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The key has all of it now.
    Written,
    /// The key had all of it already.
    Unchanged,
    /// The key existed with other contents, and was left alone.
    Skipped,
    /// The key was left alone, because too few replicas could tell whether it exists.
    MayExist,
    /// It had expired.
    Expired,
    /// Some of it could be written only by replacing what the key has. The text says what.
    Contradicted(String),
}

/// How much of an imported value the key has afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Presence {
    /// The key holds something else.
    Absent,
    /// The key is such a collection, and lacks some of the members.
    Partial,
    /// The key has all the members, though perhaps with other contents.
    Whole,
}

/// Decides whether the import of a key may write to it. It is shared by all attempts, because a later
/// one finds what an earlier one has written.
#[derive(Debug)]
pub(crate) struct KeyOrigin {
    keeps_existing: bool,
    is_new: AtomicBool,
}

impl KeyOrigin {
    /// `is_new` says whether an earlier line of this import has found the key missing.
    pub(crate) fn new(existing: Existing, is_new: bool) -> Self {
        KeyOrigin { keeps_existing: existing != Existing::Add, is_new: is_new.into() }
    }

    /// Whether this import has found the key missing, and so creates it.
    pub(crate) fn is_new(&self) -> bool {
        self.is_new.load(Ordering::Relaxed)
    }

    /// Whether the key must be left alone.
    pub(crate) fn is_kept(&self) -> bool {
        self.keeps_existing && !self.is_new()
    }

    /// Records that a read has not found the key, and returns whether it may be written. A short read
    /// may have missed a key that must be left alone.
    pub(crate) fn note_missing(&self, is_short: bool) -> bool {
        if is_short && self.is_kept() {
            return false;
        }
        self.is_new.store(true, Ordering::Relaxed);
        true
    }
}

/// The outcome of an import, and what else it saw.
#[derive(Debug)]
pub(crate) struct Report {
    pub outcome: Outcome,
    pub presence: Presence,
    /// Whether the key exists with another deadline, which stays.
    pub has_other_deadline: bool,
    /// Whether any request fell short of its level.
    pub is_short: bool,
}

/// One value on its way into a cluster.
pub(crate) struct Import<'a> {
    pub client: &'a Client,
    pub key: &'a Key,
    pub value: &'a TypedValue,
    pub chosen: Consistency,
    pub origin: &'a KeyOrigin,
    /// Whether a collection is written although the key has other types.
    pub beside: bool,
    /// Whether the value has all members of its collection, and not only those of one line.
    pub is_whole: bool,
}

impl Import<'_> {
    /// Writes what the key lacks.
    pub(crate) async fn run(&self) -> Result<Report, RequestError> {
        let mut report = Report {
            outcome: Outcome::Expired,
            presence: Presence::Absent,
            has_other_deadline: false,
            is_short: false,
        };
        if self.value.expires_at.is_some_and(|at| expiry::Expiry::At(at).has_passed()) {
            return Ok(report);
        }
        let written = match self.value.is_list {
            true => self.append_missing(&mut report).await,
            false => self.write_missing(&mut report).await,
        };
        let has_other_type = |error: &RequestError| {
            actual_type(error).is_some() || *error == RequestError::Command(CommandError::IsList)
        };
        report.outcome = match written {
            Ok(outcome) => outcome,
            Err(error) if !has_other_type(&error) => return Err(error),
            Err(_) if self.origin.is_kept() => Outcome::Skipped,
            Err(_) => {
                let ours = value_noun(self.value);
                Outcome::Contradicted(format!("it is not a {ours} in the cluster"))
            }
        };
        if matches!(report.outcome, Outcome::Written | Outcome::Unchanged) {
            report.presence = Presence::Whole;
        }
        Ok(report)
    }

    /// Appends the elements that a list lacks, if it has those before them.
    async fn append_missing(&self, report: &mut Report) -> Result<Outcome, RequestError> {
        let mut outcome = Outcome::Unchanged;
        for part in parts(&self.value.members) {
            let start = parse_integer(&part[0].0).ok_or_else(unfitting)?;
            let range =
                ListCommand::Range { start, stop: start + part.len() as i64 - 1, from: None };
            let [CommandResult::Description(about), CommandResult::Members { members, .. }] =
                self.send([Command::Describe, Command::List(range)], report).await?
            else {
                return Err(unfitting());
            };
            if about.is_none() && !self.origin.note_missing(report.is_short) {
                return Ok(Outcome::MayExist);
            }
            let differs = members.iter().zip(part).any(|(there, ours)| there.1 != ours.1);
            report.presence = if differs { Presence::Absent } else { Presence::Partial };
            if self.origin.is_kept() && (differs || members.len() < part.len()) {
                return Ok(Outcome::Skipped);
            }
            if self.origin.is_kept()
                && about.is_some_and(|it| self.has_more(&it) || self.expires_otherwise(&it))
            {
                report.presence = Presence::Whole;
                return Ok(Outcome::Skipped);
            }
            if differs || about.map_or(0, |it| it.members) < start as u64 {
                let why = if differs { "has other elements" } else { "lacks the earlier elements" };
                return Ok(Outcome::Contradicted(format!("it {why} in the cluster")));
            }
            report.has_other_deadline |= about.is_some_and(|it| self.expires_otherwise(&it));
            let missing = part.iter().skip(members.len()).map(|(_, it)| it.clone().into_bytes());
            let elements = Vec::from_iter(missing);
            if !elements.is_empty() {
                let push = ListCommand::Push { end: End::Right, elements, creates: true };
                let deadline = self.value.expires_at.filter(|_| about.is_none());
                let expiry = deadline.map_or(Expiry::Kept, Expiry::At);
                let expire = Command::Expire { expiry, conditions: Conditions::default() };
                self.send([Command::List(push), expire], report).await?;
                outcome = Outcome::Written;
            }
        }
        Ok(outcome)
    }

    async fn write_missing(&self, report: &mut Report) -> Result<Outcome, RequestError> {
        let [CommandResult::Description(about)] = self.send([Command::Describe], report).await?
        else {
            return Err(unfitting());
        };
        let Some(about) = about else {
            if !self.origin.note_missing(report.is_short) {
                return Ok(Outcome::MayExist);
            }
            self.create(false, report).await?;
            return Ok(Outcome::Written);
        };
        if self.lacks_type(&about, report).await? {
            if self.origin.is_kept() {
                return Ok(Outcome::Skipped);
            }
            return self.add_type(&about, report).await.map(|()| Outcome::Written);
        }
        let (missing, differing) = self.compare(report).await?;
        let is_complete = missing.is_empty() && differing == 0;
        report.presence = Presence::Whole;
        if self.origin.is_kept()
            && (!is_complete || self.has_more(&about) || self.expires_otherwise(&about))
        {
            if !missing.is_empty() {
                report.presence = Presence::Partial;
            }
            return Ok(Outcome::Skipped);
        }
        report.has_other_deadline = self.expires_otherwise(&about);
        if self.value.is_counter() && !missing.is_empty() {
            // It has been deleted since it was described.
            self.create(false, report).await?;
        } else {
            self.put(parts(&missing).collect(), report).await?;
        }
        Ok(match differing {
            0 if is_complete => Outcome::Unchanged,
            0 => Outcome::Written,
            _ if self.value.is_counter() => {
                Outcome::Contradicted("it has another value in the cluster".to_owned())
            }
            _ => Outcome::Contradicted(format!(
                "{} other contents in the cluster",
                count(differing as u64, "member has", "members have")
            )),
        })
    }

    /// Whether the key has another deadline than the value.
    fn expires_otherwise(&self, about: &Description) -> bool {
        !is_same_deadline(self.value.expires_at, about.expires_at)
    }

    /// Whether the key is such a collection, and has more members than the value.
    fn has_more(&self, about: &Description) -> bool {
        let is_alike = about.data_type == self.value.data_type && !self.value.is_counter();
        self.is_whole && is_alike && about.members > self.value.members.len() as u64
    }

    /// Whether the key has only other types, and ours may be written beside them.
    async fn lacks_type(
        &self,
        about: &Description,
        report: &mut Report,
    ) -> Result<bool, RequestError> {
        let data_type = self.value.data_type;
        if about.data_type == data_type || self.value.is_counter() {
            return Ok(false);
        }
        match self.send([Command::Count { data_type }], report).await {
            Ok(_) => Ok(false),
            Err(error) if self.beside && actual_type(&error).is_some() => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Writes a collection beside the key's other types. They share one TTL, and the longest wins.
    async fn add_type(&self, about: &Description, report: &mut Report) -> Result<(), RequestError> {
        if !is_same_deadline(later(self.value.expires_at, about.expires_at), about.expires_at) {
            return self.create(true, report).await;
        }
        report.has_other_deadline = self.expires_otherwise(about);
        self.put(parts(&self.value.members).collect(), report).await
    }

    fn put_command(&self, part: &[Member]) -> Command {
        let put = if self.beside { Command::put_beside } else { Command::put };
        put(self.value.data_type, part.to_vec())
    }

    /// The members that the key lacks, and the number of those that it has with other contents.
    async fn compare(&self, report: &mut Report) -> Result<(Vec<Member>, usize), RequestError> {
        let (data_type, mut missing, mut differing) = (self.value.data_type, Vec::new(), 0);
        for part in parts(&self.value.members) {
            let members = part.iter().map(|(name, _)| name.clone()).collect();
            let lookup = match data_type {
                DataType::String => Command::GET,
                _ => Command::Lookup { data_type, members, contents: true },
            };
            let there = match self.send([lookup], report).await? {
                [CommandResult::Content(content)] => vec![content],
                [CommandResult::Contents(contents)] if contents.len() == part.len() => contents,
                _ => return Err(unfitting()),
            };
            for (member, there) in part.iter().zip(there) {
                match there {
                    Some(content) => differing += usize::from(content != member.1),
                    None => missing.push(member.clone()),
                }
            }
        }
        Ok((missing, differing))
    }

    /// Writes a value of which the key has nothing. The deadline goes with the first members, so
    /// that an interrupted import leaves no key without it.
    async fn create(&self, replaces_ttl: bool, report: &mut Report) -> Result<(), RequestError> {
        let expiry = self.value.expires_at.map_or(Expiry::Never, Expiry::At);
        let mut parts = parts(&self.value.members);
        let Some(first) = parts.next() else { return Ok(()) };
        if self.value.is_counter() {
            let set = Command::Set { value: first[0].1.clone().into_bytes(), expiry, get: false };
            // Adding 0 makes the value a counter again. It is refused for a sum beyond 64 bits,
            // which no increment could change either, so its result does not matter.
            let add =
                Command::increment(DataType::String, Bytes::new(), Increment::Decimal(0.into()));
            report.is_short |=
                self.client.run(self.key, vec![set, add], self.terms()).await?.is_short;
            return Ok(());
        }
        if expiry == Expiry::Never && !replaces_ttl {
            self.put(vec![first], report).await?;
        } else {
            let put = self.put_command(first);
            let expire = Command::Expire { expiry, conditions: Conditions::default() };
            self.send([put, expire], report).await?;
        }
        self.put(parts.collect(), report).await
    }

    async fn put(&self, parts: Vec<&[Member]>, report: &mut Report) -> Result<(), RequestError> {
        for part in parts {
            let put = self.put_command(part);
            match self.value.expires_at {
                // If the key expires between two parts, the later one begins it anew. The
                // condition keeps the deadline of a key that is still there.
                Some(at) if !report.has_other_deadline => {
                    let conditions = Conditions { without_ttl: true, ..Conditions::default() };
                    let expire = Command::Expire { expiry: Expiry::At(at), conditions };
                    self.send([put, expire], report).await?;
                }
                _ => drop(self.send([put], report).await?),
            }
        }
        Ok(())
    }

    async fn send<const N: usize>(
        &self,
        commands: [Command; N],
        report: &mut Report,
    ) -> Result<[CommandResult; N], RequestError> {
        let (results, is_short) = run(self.client, self.key, commands, self.terms()).await?;
        report.is_short |= is_short;
        Ok(results)
    }

    /// An imported key keeps its expiry, also if it has none.
    fn terms(&self) -> Terms {
        Terms { write: self.chosen, no_default_ttl: true, ..Terms::default() }
    }
}
