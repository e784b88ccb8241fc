//! Imports a counter, or members of a collection.
//!
//! Invariant: an import replaces nothing, and repeating it changes nothing. A counter is therefore
//! set and not added, and only the members that the key lacks are written.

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
use crate::cli::args::expiry::{self, is_same_deadline};
use crate::cli::connection::Client;
use crate::cli::error::type_names::{actual_type, value_noun};
use crate::cli::words::count;

/// What an import did with a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The key has all of it now.
    Written,
    /// The key had all of it already.
    Unchanged,
    /// The key has other contents, and was left alone on request.
    Skipped,
    /// It had expired.
    Expired,
    /// Some of it could be written only by replacing what the key has. The text says what.
    Contradicted(String),
}

/// The outcome of an import, and what else it saw.
#[derive(Debug)]
pub(crate) struct Report {
    pub outcome: Outcome,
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
    /// Whether a key with other contents is left alone.
    pub skip_existing: bool,
    /// How many members of the key came from earlier parts of the same collection.
    pub earlier: u64,
    /// Whether a collection is written although the key has other types.
    pub beside: bool,
}

impl Import<'_> {
    /// Writes what the key lacks.
    pub(crate) async fn run(&self) -> Result<Report, RequestError> {
        let mut report =
            Report { outcome: Outcome::Expired, has_other_deadline: false, is_short: false };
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
            Err(_) if self.skip_existing => Outcome::Skipped,
            Err(_) => {
                let ours = value_noun(self.value);
                Outcome::Contradicted(format!("it is not a {ours} in the cluster"))
            }
        };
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
            let differs = members.iter().zip(part).any(|(there, ours)| there.1 != ours.1);
            if differs || about.map_or(0, |it| it.members) < start as u64 {
                let why = if differs { "has other elements" } else { "lacks the earlier elements" };
                let contradicted = Outcome::Contradicted(format!("it {why} in the cluster"));
                return Ok(if self.skip_existing { Outcome::Skipped } else { contradicted });
            }
            report.has_other_deadline |=
                about.is_some_and(|it| !is_same_deadline(self.value.expires_at, it.expires_at));
            let missing = part.iter().skip(members.len()).map(|(_, it)| it.clone().into_bytes());
            let elements = Vec::from_iter(missing);
            // A list that is shorter than the export has more likely been popped than left incomplete.
            if self.skip_existing
                && about.is_some()
                && outcome != Outcome::Written
                && !elements.is_empty()
            {
                return Ok(Outcome::Skipped);
            }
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
            self.create(false, report).await?;
            return Ok(Outcome::Written);
        };
        let Some(members) = self.count(&about, report).await? else {
            return self.add_type(&about, report).await.map(|()| Outcome::Written);
        };
        let (missing, differing) = self.compare(report).await?;
        let equal = self.value.members.len() - missing.len() - differing;
        let has_others = !self.value.is_counter() && members > self.earlier + equal as u64;
        let is_complete = missing.is_empty() && differing == 0;
        if self.skip_existing && !is_complete && (has_others || differing > 0) {
            return Ok(Outcome::Skipped);
        }
        report.has_other_deadline = !is_same_deadline(self.value.expires_at, about.expires_at);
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

    /// The number of the key's members that are of our type. `None` if it has only other types, and
    /// ours may be written beside them.
    async fn count(
        &self,
        about: &Description,
        report: &mut Report,
    ) -> Result<Option<u64>, RequestError> {
        let data_type = self.value.data_type;
        if about.data_type == data_type || self.value.is_counter() {
            return Ok(Some(about.members));
        }
        match self.send([Command::Count { data_type }], report).await {
            Ok([CommandResult::Count(members)]) => Ok(Some(members)),
            Ok(_) => Err(unfitting()),
            Err(error) if self.beside && actual_type(&error).is_some() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Writes a collection beside the key's other types. They share one TTL, and the longest wins.
    async fn add_type(&self, about: &Description, report: &mut Report) -> Result<(), RequestError> {
        if !is_same_deadline(later(self.value.expires_at, about.expires_at), about.expires_at) {
            return self.create(true, report).await;
        }
        report.has_other_deadline = !is_same_deadline(self.value.expires_at, about.expires_at);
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
