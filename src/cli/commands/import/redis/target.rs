//! What is done in the cluster with one key of the source: it is copied, compared, or only measured.
//!
//! Invariant: every request has the same effect when it is repeated, and a collection has its deadline
//! from its first members on.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringdove_client::{RequestError, Terms};
use ringdove_protocol::key::Key;
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{
    Command, CommandResult, Conditions, Consistency, Description, End, Expiry, FailureReason,
    ListCommand, Member,
};
use ringdove_resp::stored_bytes;

use super::keys::{Header, Kind, Page, SourceKey};
use crate::cli::args::Existing;
use crate::cli::args::expiry::{self, is_same_deadline};
use crate::cli::connection::Client;
use crate::cli::requests::retries::{retried, retryable_if_idempotent};
use crate::cli::typed::import::{LEFT_ALONE, MAY_EXIST};
use crate::cli::typed::lines::parts;
use crate::cli::typed::{run, unfitting};
use crate::cli::words::time;

/// The number of attempts at a request that may succeed later.
const ATTEMPTS_MAX: u32 = 8;
/// Deleting a large collection takes a while.
const TIMEOUT: Duration = Duration::from_secs(60);

/// What has become of a key.
#[derive(Debug)]
pub(super) enum Outcome {
    /// It is copied, is equal, or would fit. One copy takes about this many bytes on the disk.
    Done(u64),
    /// The cluster had an equal key already.
    Unchanged,
    /// The cluster has the key, and keeps it on request.
    Skipped,
    /// It has expired or was deleted meanwhile.
    Gone,
    /// It cannot be copied, for this reason.
    Unfit(String),
    /// The two sides differ in this way.
    Differs(String),
}

/// Why the work on a key has ended early.
enum Stop {
    Key(Outcome),
    /// The reader has stopped in the middle of the key, and reports why.
    Source,
    Cluster(RequestError),
}

impl From<RequestError> for Stop {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Command(_)
            | RequestError::Invalid(_)
            | RequestError::Refused(FailureReason::SerialTooLarge { .. }) => {
                Stop::Key(Outcome::Unfit(error.problem()))
            }
            error => Stop::Cluster(error),
        }
    }
}

/// What the command does with each key.
#[derive(Clone)]
pub(super) enum Target {
    Measure,
    Copy { cluster: Cluster, existing: Existing },
    Verify(Cluster),
}

/// The cluster, and the level of the requests to it.
#[derive(Clone)]
pub(super) struct Cluster {
    pub(super) client: Client,
    pub(super) chosen: Consistency,
    /// The collections of several writes whose copy has begun, and has not ended.
    pub(super) begun: Arc<Mutex<BTreeSet<Key>>>,
}

/// Goes through the pages of a key, and counts what it has passed.
struct Pages {
    source: SourceKey,
    has_begun: bool,
    members: u64,
    bytes: u64,
}

impl Pages {
    /// The next page, and the number of members before it.
    async fn next(&mut self) -> Result<Option<(Page, u64)>, Stop> {
        let page = match std::mem::replace(&mut self.has_begun, true) {
            false => std::mem::take(&mut self.source.first),
            true if self.source.first.is_last => return Ok(None),
            true => {
                let page = self.source.rest.recv().await.map_err(|_| Stop::Source)?;
                page.map_err(|why| Stop::Key(Outcome::Unfit(why)))?
            }
        };
        if page.is_cut_short {
            return Err(Stop::Key(Outcome::Gone));
        }
        self.source.first.is_last = page.is_last;
        let before = self.members;
        let key_bytes = self.source.header.key.as_bytes().len();
        for (name, content) in &page.members {
            self.members += 1;
            self.bytes += stored_bytes(key_bytes + name.len(), content.size());
        }
        Ok(Some((page, before)))
    }
}

impl Target {
    /// Handles a key. `None` means that the source has failed in the middle of it.
    pub(super) async fn take(&self, source: SourceKey) -> Result<Option<Outcome>, RequestError> {
        let header = source.header.clone();
        let mut pages = Pages { source, has_begun: false, members: 0, bytes: 0 };
        let ended = match self {
            Target::Measure => measure(&mut pages).await,
            Target::Copy { cluster, existing } => {
                cluster.copy(&header, &mut pages, *existing).await
            }
            Target::Verify(cluster) => cluster.verify(&header, &mut pages).await,
        };
        let has_expired = header.deadline.is_some_and(|at| expiry::Expiry::At(at).has_passed());
        match ended {
            Ok(()) | Err(Stop::Key(Outcome::Differs(_))) if has_expired => Ok(Some(Outcome::Gone)),
            Ok(()) => Ok(Some(Outcome::Done(pages.bytes))),
            Err(Stop::Key(outcome)) => Ok(Some(outcome)),
            Err(Stop::Source) => Ok(None),
            Err(Stop::Cluster(error)) => Err(error),
        }
    }
}

async fn measure(pages: &mut Pages) -> Result<(), Stop> {
    while pages.next().await?.is_some() {}
    Ok(())
}

fn kind_of(about: &Description) -> Kind {
    if about.is_list { Kind::List } else { Kind::Typed(about.data_type) }
}

fn takes_several_writes(SourceKey { first, .. }: &SourceKey) -> bool {
    !first.is_last || parts(&first.members).count() > 1
}

/// The outcome for a key that the cluster keeps. One that takes several writes and has too few
/// members is named, because an interrupted import may have left it.
fn kept(source: &SourceKey, about: &Description) -> Outcome {
    let header = &source.header;
    if !takes_several_writes(source)
        || kind_of(about) != header.kind
        || about.members >= header.size
    {
        return Outcome::Skipped;
    }
    let sizes = both("the number of its members", header.size, about.members);
    Outcome::Differs(format!(
        "it is kept, but {sizes}; if an interrupted import has left it, delete it and import again"
    ))
}

fn differs<T>(how: String) -> Result<T, Stop> {
    Err(Stop::Key(Outcome::Differs(how)))
}

impl Cluster {
    /// The collections of which the cluster may have only a part.
    pub(super) fn begun(&self) -> MutexGuard<'_, BTreeSet<Key>> {
        self.begun.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn send<const N: usize>(
        &self,
        header: &Header,
        commands: [Command; N],
    ) -> Result<[CommandResult; N], RequestError> {
        Ok(self.exchange(header, commands).await?.0)
    }

    /// Also returns whether the answer is short.
    async fn exchange<const N: usize>(
        &self,
        header: &Header,
        commands: [Command; N],
    ) -> Result<([CommandResult; N], bool), RequestError> {
        // A key keeps its deadline, also if it has none.
        let terms =
            Terms { write: self.chosen, no_default_ttl: true, timeout: Some(TIMEOUT), read: None };
        let attempt = || run(&self.client, &header.key, commands.clone(), terms);
        retried(ATTEMPTS_MAX, retryable_if_idempotent, attempt).await
    }

    /// Also returns whether the answer is short.
    async fn describe(&self, header: &Header) -> Result<(Option<Description>, bool), RequestError> {
        match self.exchange(header, [Command::Describe]).await? {
            ([CommandResult::Description(about)], is_short) => Ok((about, is_short)),
            _ => Err(unfitting()),
        }
    }

    /// Writes the key, unless the cluster must keep what it has under the key's name.
    async fn copy(
        &self,
        header: &Header,
        pages: &mut Pages,
        existing: Existing,
    ) -> Result<(), Stop> {
        if existing != Existing::Replace {
            match self.describe(header).await? {
                (Some(about), _) if existing == Existing::Skip => {
                    return Err(Stop::Key(kept(&pages.source, &about)));
                }
                (Some(_), _) => {
                    return match self.verify(header, pages).await {
                        Ok(()) => Err(Stop::Key(Outcome::Unchanged)),
                        Err(Stop::Key(Outcome::Differs(how))) => {
                            differs(format!("{how}; {LEFT_ALONE}"))
                        }
                        Err(other) => Err(other),
                    };
                }
                (None, true) => return Err(Stop::Key(Outcome::Unfit(MAY_EXIST.to_owned()))),
                (None, false) => {}
            }
        }
        if takes_several_writes(&pages.source) {
            self.begun().insert(header.key.clone());
        }
        let is_string = header.kind == Kind::Typed(DataType::String);
        if !is_string {
            self.send(header, [Command::Delete]).await?;
        }
        let mut written = self.write_pages(header, pages).await;
        // A part of a collection must not pass for all of it.
        if !is_string && matches!(written, Err(Stop::Key(_) | Stop::Source)) {
            self.send(header, [Command::Delete]).await?;
            if let Err(Stop::Key(Outcome::Unfit(why))) = &mut written {
                why.push_str("; its copy had begun, so the cluster's key of that name is deleted");
            }
        }
        if !matches!(written, Err(Stop::Cluster(_))) {
            self.begun().remove(&header.key);
        }
        written
    }

    async fn write_pages(&self, header: &Header, pages: &mut Pages) -> Result<(), Stop> {
        while let Some((page, mut before)) = pages.next().await? {
            for part in parts(&page.members) {
                self.write(header, part, before).await?;
                before += part.len() as u64;
            }
        }
        Ok(())
    }

    /// Writes members that follow `before` others.
    async fn write(
        &self,
        header: &Header,
        part: &[Member],
        before: u64,
    ) -> Result<(), RequestError> {
        let expiry = header.deadline.map_or(Expiry::Never, Expiry::At);
        // If the key expires between two parts, the later one begins it anew, and needs the deadline.
        let conditions = Conditions { without_ttl: true, ..Conditions::default() };
        let expire = Command::Expire { expiry, conditions };
        match header.kind {
            Kind::Typed(DataType::String) => {
                let value = part[0].1.clone().into_bytes();
                self.send(header, [Command::Set { value, expiry, get: false }]).await?;
            }
            Kind::Typed(data_type) => {
                self.send(header, [Command::put(data_type, part.to_vec()), expire]).await?;
            }
            Kind::List => {
                // An earlier attempt may have pushed these elements. An empty range removes all.
                let (start, stop) = if before == 0 { (1, 0) } else { (0, before as i64 - 1) };
                let elements = part.iter().map(|(_, it)| it.clone().into_bytes()).collect();
                let push = ListCommand::Push { end: End::Right, elements, creates: true };
                let trim = ListCommand::Trim { start, stop };
                self.send(header, [Command::List(trim), Command::List(push), expire]).await?;
            }
        }
        Ok(())
    }

    async fn verify(&self, header: &Header, pages: &mut Pages) -> Result<(), Stop> {
        let (Some(about), _) = self.describe(header).await? else {
            return differs("only the source has it".to_owned());
        };
        let kind = kind_of(&about);
        if kind != header.kind {
            return differs(both("its type", header.kind.name(), kind.name()));
        }
        let is_same = match header.is_deadline_exact {
            true => header.deadline == about.expires_at,
            false => is_same_deadline(header.deadline, about.expires_at),
        };
        if !is_same {
            let [theirs, ours] =
                [header.deadline, about.expires_at].map(|it| it.map_or("none".to_owned(), time));
            return differs(both("its deadline", theirs, ours));
        }
        if kind != Kind::Typed(DataType::String) && about.members != header.size {
            return differs(both("the number of its members", header.size, about.members));
        }
        while let Some((page, mut before)) = pages.next().await? {
            for part in parts(&page.members) {
                self.compare(header, part, before).await?;
                before += part.len() as u64;
            }
        }
        Ok(())
    }

    /// Compares members that follow `before` others.
    async fn compare(&self, header: &Header, part: &[Member], before: u64) -> Result<(), Stop> {
        let command = match header.kind {
            Kind::Typed(DataType::String) => Command::GET,
            Kind::Typed(data_type) => {
                let members = part.iter().map(|(name, _)| name.clone()).collect();
                Command::Lookup { data_type, members, contents: true }
            }
            Kind::List => {
                let start = before as i64;
                Command::List(ListCommand::Range {
                    start,
                    stop: start + part.len() as i64 - 1,
                    from: None,
                })
            }
        };
        let ours = match self.send(header, [command]).await? {
            [CommandResult::Content(content)] => vec![content],
            [CommandResult::Contents(contents)] => contents,
            [CommandResult::Members { members, .. }] => {
                members.into_iter().map(|(_, it)| Some(it)).collect()
            }
            _ => return Err(unfitting().into()),
        };
        let is_equal = |at: usize| ours.get(at).is_some_and(|it| it.as_ref() == Some(&part[at].1));
        match ((0..part.len()).find(|at| !is_equal(*at)), header.kind) {
            (None, _) => Ok(()),
            (Some(_), Kind::Typed(DataType::String)) => differs("its value differs".to_owned()),
            (Some(at), Kind::List) => {
                differs(format!("its element at index {} differs", before + at as u64))
            }
            (Some(at), Kind::Typed(_)) => {
                let name = crate::cli::render::key_text(&part[at].0);
                differs(format!("its member {name} differs, or only the source has it"))
            }
        }
    }
}

fn both(what: &str, theirs: impl std::fmt::Display, ours: impl std::fmt::Display) -> String {
    format!("{what} is {theirs} in the source, and {ours} in the cluster")
}
