//! Reads the keys of one database of a Redis server, a batch at a time.
//!
//! ```text
//! SCAN ─▶ TYPE and deadline ─▶ size ─▶ first page, in groups ─▶ further pages of a large collection
//! ```
//!
//! Invariant: memory is bounded whatever the number of keys and members, and so are the replies that the
//! server holds at once (`paging`).

use std::io;

use async_channel::{Receiver, Sender};
use bytes::Bytes;
use ringdove_protocol::key::{Key, VALUE_BYTES_MAX, is_serial_bucket};
use ringdove_protocol::types::{Content, DataType, MEMBER_BYTES_MAX, Score};
use ringdove_protocol::wire::Member;
use ringdove_resp::SourceReply;

use super::paging::{ASKED_BYTES_MAX, PageMeasurer, Paging};
use super::server::{Server, Words};
use crate::cli::args::expiry::now_ms;
use crate::cli::bulk::{InFlightBudget, Permit};
use crate::cli::words::size;

const SCAN_COUNT: u64 = 500;
/// The most members that the server looks at to tell the size of a collection. It serves nobody meanwhile.
const SAMPLES_MAX: &str = "65536";
/// A server may keep a list compressed with LZF, which stores up to 264 bytes in 3.
const LIST_COMPRESSION_MAX: u64 = 88;

/// A type of Redis that Ringdove has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Typed(DataType),
    List,
}

impl Kind {
    fn of(name: &[u8]) -> Option<Self> {
        let typed = DataType::ALL.into_iter().find(|it| it.name().as_bytes() == name);
        typed.map(Kind::Typed).or((name == b"list").then_some(Kind::List))
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Kind::Typed(data_type) => data_type.name(),
            Kind::List => "list",
        }
    }

    /// The commands that tell the size of a key, and that read it.
    fn commands(self) -> [&'static str; 2] {
        match self {
            Kind::Typed(DataType::String) => ["STRLEN", "GET"],
            Kind::Typed(DataType::Hash) => ["HLEN", "HSCAN"],
            Kind::Typed(DataType::Set) => ["SCARD", "SSCAN"],
            Kind::Typed(DataType::SortedSet) => ["ZCARD", "ZSCAN"],
            Kind::List => ["LLEN", "LRANGE"],
        }
    }
}

/// What is known of a key before its contents are read.
#[derive(Debug, Clone)]
pub(super) struct Header {
    pub(super) key: Key,
    pub(super) kind: Kind,
    /// The number of its members, or the length of a string.
    pub(super) size: u64,
    /// When it expires, in milliseconds since 1970.
    pub(super) deadline: Option<u64>,
    /// Whether the server has told the deadline, and not just the time that is left.
    pub(super) is_deadline_exact: bool,
}

/// Members of a key. A string, and each element of a list, is one without a name.
#[derive(Debug, Default)]
pub(super) struct Page {
    pub(super) members: Vec<Member>,
    pub(super) is_last: bool,
    /// Whether the key was deleted while it was read, so that its pages are only a part of it.
    pub(super) is_cut_short: bool,
    _permit: Option<Permit>,
}

/// A key of the source.
pub(super) struct SourceKey {
    pub(super) header: Header,
    pub(super) first: Page,
    /// The further pages, or why the key does not fit after all. Dropping it ends their reading.
    pub(super) rest: Receiver<Result<Page, String>>,
}

/// What the reader finds.
pub(super) enum Found {
    Key(Box<SourceKey>),
    /// The key with this name cannot be copied, for this reason.
    Unfit(Bytes, String),
    /// A key has expired or was deleted since it was listed.
    Gone,
}

/// Reads one database of one server.
pub(super) struct KeyReader<'a> {
    pub(super) server: &'a mut Server,
    pub(super) bucket: &'a str,
    pub(super) has_field_ttls: bool,
    /// Whether a collection of several pages is read twice, so that it is known to fit before its first page
    /// replaces anything.
    pub(super) checks_first: bool,
    pub(super) budget: &'a InFlightBudget,
    pub(super) pages: PageMeasurer,
    /// Takes what is found. It fails when the command has stopped.
    pub(super) emit: &'a mut dyn FnMut(Found) -> io::Result<()>,
}

fn words(command: &'static str, name: &[u8]) -> Words {
    vec![command.into(), Bytes::copy_from_slice(name)]
}

/// Why a key could not be read.
fn unreadable(reply: &SourceReply) -> String {
    match reply {
        SourceReply::Error(why) if why.starts_with("WRONGTYPE") => {
            "it has changed its type while it was read; run the command again".to_owned()
        }
        SourceReply::Error(why) if why.starts_with("MOVED") || why.starts_with("ASK") => {
            "it has moved to another node while it was read; run the command again".to_owned()
        }
        SourceReply::Error(why) => format!("the source refuses to read it: {}", why.escape_debug()),
        _ => "the source's reply for it is not understood".to_owned(),
    }
}

impl KeyReader<'_> {
    /// Reads all keys. Blocks.
    pub(super) fn run(mut self) -> io::Result<()> {
        // Before Redis 7 only the time that is left can be asked for.
        let probe = self.server.try_ask("PEXPIRETIME probe")?;
        let is_exact = !matches!(probe, SourceReply::Error(why) if why.starts_with("ERR"));
        let mut cursor = "0".to_owned();
        loop {
            let reply = self.server.ask(&format!("SCAN {cursor} COUNT {SCAN_COUNT}"))?;
            let [SourceReply::Text(next), names] = reply.elements() else {
                return Err(io::Error::other("its reply to SCAN is not understood"));
            };
            self.server.has_cursor = true;
            let names = Vec::from_iter(names.elements().iter().filter_map(SourceReply::text));
            let headers = self.describe(&names, is_exact)?;
            let headers = self.measure(headers)?;
            let keys = self.plan_pages(headers)?;
            self.read_groups(keys)?;
            cursor = String::from_utf8_lossy(next).into_owned();
            if cursor == "0" {
                self.server.has_cursor = false;
                return Ok(());
            }
        }
    }

    /// Asks for the types and the deadlines of keys.
    fn describe(&mut self, names: &[&Bytes], is_exact: bool) -> io::Result<Vec<Header>> {
        let ttl = if is_exact { "PEXPIRETIME" } else { "PTTL" };
        let commands = names.iter().flat_map(|name| [words("TYPE", name), words(ttl, name)]);
        let origin = if is_exact { 0 } else { now_ms() };
        let replies = self.server.ask_all(&Vec::from_iter(commands))?;
        let mut headers = Vec::new();
        for (name, replies) in names.iter().zip(replies.chunks(2)) {
            let described = match replies {
                [SourceReply::Text(kind), _] if kind == "none" => None,
                [_, SourceReply::Number(-2)] => None,
                [SourceReply::Text(kind), SourceReply::Number(time)] => {
                    let deadline = u64::try_from(*time).ok().map(|it| it.saturating_add(origin));
                    Some(self.fit(name, kind).map(|(key, kind)| Header {
                        key,
                        kind,
                        size: 0,
                        deadline,
                        is_deadline_exact: is_exact,
                    }))
                }
                [SourceReply::Text(_), failed] | [failed, ..] => Some(Err(unreadable(failed))),
                [] => unreachable!("a chunk is not empty"),
            };
            match described {
                Some(Ok(header)) => headers.push(header),
                Some(Err(why)) => (self.emit)(Found::Unfit((*name).clone(), why))?,
                None => (self.emit)(Found::Gone)?,
            }
        }
        Ok(headers)
    }

    /// The key and its type in Ringdove, or why it has none.
    fn fit(&self, name: &[u8], kind: &[u8]) -> Result<(Key, Kind), String> {
        let key = Key::new(self.bucket, name).map_err(|why| why.to_string())?;
        match Kind::of(kind) {
            Some(Kind::List) if !is_serial_bucket(self.bucket) => {
                Err("only serial buckets have lists; map its database to one first, as `ringdove bucket map --help` shows"
                    .to_owned())
            }
            Some(kind) => Ok((key, kind)),
            None => Err(format!("Ringdove does not have its type, {}", kind.escape_ascii())),
        }
    }

    /// A serial operation can write only half as much as a plain one.
    fn value_bytes_max(&self) -> usize {
        if is_serial_bucket(self.bucket) { VALUE_BYTES_MAX / 2 } else { VALUE_BYTES_MAX }
    }

    fn unfit(&mut self, header: &Header, why: String) -> io::Result<()> {
        (self.emit)(Found::Unfit(Bytes::copy_from_slice(header.key.key()), why))
    }

    /// Asks for the sizes of keys.
    fn measure(&mut self, headers: Vec<Header>) -> io::Result<Vec<Header>> {
        let commands = headers.iter().map(|it| words(it.kind.commands()[0], it.key.key()));
        let replies = self.server.ask_all(&Vec::from_iter(commands))?;
        let mut measured = Vec::new();
        for (header, reply) in headers.into_iter().zip(replies) {
            match reply.number().and_then(|it| u64::try_from(it).ok()) {
                Some(bytes)
                    if header.kind == Kind::Typed(DataType::String)
                        && bytes > self.value_bytes_max() as u64 =>
                {
                    self.unfit(&header, too_long("it", bytes as usize, self.value_bytes_max()))?;
                }
                Some(size) => measured.push(Header { size, ..header }),
                None => self.unfit(&header, unreadable(&reply))?,
            }
        }
        Ok(measured)
    }

    /// Asks for the memory that collections take. The pages of a small one need not be measured.
    fn plan_pages(&mut self, headers: Vec<Header>) -> io::Result<Vec<(Header, Paging)>> {
        let is_string = |header: &Header| header.kind == Kind::Typed(DataType::String);
        let commands = Vec::from_iter(headers.iter().filter(|it| !is_string(it)).map(|it| {
            vec![&b"MEMORY"[..], b"USAGE", it.key.key(), b"SAMPLES", SAMPLES_MAX.as_bytes()]
        }));
        let mut replies = self.server.ask_all(&commands)?.into_iter();
        let planned = headers.into_iter().map(|header| {
            let paging = match is_string(&header) {
                true => Paging::new(Some(header.size)),
                false => {
                    let memory = replies.next().and_then(|it| u64::try_from(it.number()?).ok());
                    let factor = if header.kind == Kind::List { LIST_COMPRESSION_MAX } else { 1 };
                    Paging::new(memory.map(|it| it.saturating_mul(factor)))
                }
            };
            (header, paging)
        });
        Ok(planned.collect())
    }

    fn read_groups(&mut self, keys: Vec<(Header, Paging)>) -> io::Result<()> {
        let mut group = Vec::new();
        let mut bytes = 0;
        for (header, paging) in keys {
            bytes += paging.expected_bytes();
            if bytes > ASKED_BYTES_MAX {
                self.read_group(std::mem::take(&mut group))?;
                bytes = paging.expected_bytes();
            }
            group.push((header, paging));
        }
        self.read_group(group)
    }

    fn read_group(&mut self, mut group: Vec<(Header, Paging)>) -> io::Result<()> {
        // A collection that may be large is alone in its group. If it turns out small, one page has
        // all of it, so that no write can come in between.
        if let [(header, paging)] = &mut group[..]
            && header.kind != Kind::Typed(DataType::String)
        {
            self.fit_page(header, paging)?;
        }
        let commands = Vec::from_iter(group.iter().map(|(it, paging)| page_command(it, paging)));
        let replies = self.server.ask_all(&commands)?;
        for ((header, mut paging), reply) in group.into_iter().zip(replies) {
            let mut first = self.page(&header, &mut paging, &reply)?;
            if self.checks_first && first.as_ref().is_ok_and(|it| !it.is_last) {
                first = self.check_rest(&header, paging)?.and(first);
            }
            match first {
                Err(why) => self.unfit(&header, why)?,
                Ok(page) if page.is_last && page.members.is_empty() => (self.emit)(Found::Gone)?,
                Ok(first) => {
                    let (pages, rest) = async_channel::bounded(1);
                    let large = (!first.is_last).then(|| header.clone());
                    let first = self.counted(first);
                    (self.emit)(Found::Key(Box::new(SourceKey { header, first, rest })))?;
                    if let Some(header) = large {
                        self.read_rest(&header, paging, &pages)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Reads the further pages of a collection only to learn whether they fit.
    fn check_rest(
        &mut self,
        header: &Header,
        mut paging: Paging,
    ) -> io::Result<Result<(), String>> {
        loop {
            match self.next_page(header, &mut paging)? {
                Ok(page) if !page.is_last => {}
                ended => return Ok(ended.map(drop)),
            }
        }
    }

    fn read_rest(
        &mut self,
        header: &Header,
        mut paging: Paging,
        pages: &Sender<Result<Page, String>>,
    ) -> io::Result<()> {
        loop {
            let mut page = self.next_page(header, &mut paging)?.map(|it| self.counted(it));
            // The end of a collection looks the same as a page of a key that has gone.
            if let Ok(last @ Page { is_last: true, .. }) = &mut page {
                let kind = self.server.ask_all(&[words("TYPE", header.key.key())])?.remove(0);
                last.is_cut_short = kind.text().is_some_and(|it| it == "none");
            }
            let goes_on = page.as_ref().is_ok_and(|it| !it.is_last);
            if pages.send_blocking(page).is_err() || !goes_on {
                return Ok(());
            }
        }
    }

    fn next_page(
        &mut self,
        header: &Header,
        paging: &mut Paging,
    ) -> io::Result<Result<Page, String>> {
        self.fit_page(header, paging)?;
        let reply = self.server.ask_all(&[page_command(header, paging)])?.remove(0);
        self.page(header, paging, &reply)
    }

    fn fit_page(&mut self, header: &Header, paging: &mut Paging) -> io::Result<()> {
        self.pages.fit(self.server, words(header.kind.commands()[1], header.key.key()), paging)
    }

    /// Waits until the workers have room for a page.
    fn counted(&self, page: Page) -> Page {
        let bytes = page.members.iter().map(member_bytes).sum();
        Page { _permit: Some(self.budget.acquire(bytes)), ..page }
    }

    /// The page in a reply, or why the key does not fit. Moves `paging` on to the next page.
    fn page(
        &mut self,
        header: &Header,
        paging: &mut Paging,
        reply: &SourceReply,
    ) -> io::Result<Result<Page, String>> {
        let Some((members, next)) = members_of(header.kind, paging, reply) else {
            return Ok(Err(unreadable(reply)));
        };
        let limit = self.value_bytes_max();
        for (name, content) in &members {
            if name.len() > MEMBER_BYTES_MAX {
                return Ok(Err(too_long("the name of a member", name.len(), MEMBER_BYTES_MAX)));
            }
            if content.size() > limit {
                return Ok(Err(too_long("a value in it", content.size(), limit)));
            }
        }
        if self.any_field_expires(header, &members)? {
            return Ok(
                Err("its fields have TTLs, and Ringdove has one for a whole key".to_owned()),
            );
        }
        paging.cursor = next;
        Ok(Ok(Page { members, is_last: next == 0, ..Page::default() }))
    }

    fn any_field_expires(&mut self, header: &Header, fields: &[Member]) -> io::Result<bool> {
        if !self.has_field_ttls || header.kind != Kind::Typed(DataType::Hash) || fields.is_empty() {
            return Ok(false);
        }
        let mut command = words("HPTTL", header.key.key());
        command.extend(["FIELDS".into(), fields.len().to_string().into()]);
        command.extend(fields.iter().map(|(name, _)| name.clone()));
        Ok(match self.server.ask_all(&[command])?.remove(0) {
            SourceReply::Array(ttls) => ttls.iter().any(|it| it.number() >= Some(0)),
            reply => {
                return Err(io::Error::other(format!("{}: {}", header.key, unreadable(&reply))));
            }
        })
    }
}

fn too_long(what: &str, bytes: usize, limit: usize) -> String {
    format!("{what} has {bytes} bytes, and the limit is {}", size(limit as u64))
}

fn member_bytes((name, content): &Member) -> usize {
    name.len() + content.size()
}

fn page_command(header: &Header, paging: &Paging) -> Words {
    let Paging { cursor, count, .. } = *paging;
    let mut command = words(header.kind.commands()[1], header.key.key());
    let number = |number: u64| Bytes::from(number.to_string());
    match header.kind {
        Kind::Typed(DataType::String) => {}
        Kind::Typed(_) => command.extend([number(cursor), "COUNT".into(), number(count)]),
        Kind::List => command.extend([number(cursor), number(cursor + count - 1)]),
    }
    command
}

/// The members in the reply to a [`page_command`], and the next cursor, which is 0 at the end.
fn members_of(kind: Kind, paging: &Paging, reply: &SourceReply) -> Option<(Vec<Member>, u64)> {
    let Paging { cursor, count, .. } = *paging;
    let unnamed = |it: &SourceReply| Some((Bytes::new(), Content::Bytes(it.text()?.clone())));
    let data_type = match (kind, reply) {
        (Kind::Typed(DataType::String), SourceReply::Null) => return Some((Vec::new(), 0)),
        (Kind::Typed(DataType::String), _) => return Some((vec![unnamed(reply)?], 0)),
        (Kind::List, SourceReply::Array(elements)) => {
            let next = if elements.len() as u64 == count { cursor + count } else { 0 };
            return Some((elements.iter().map(unnamed).collect::<Option<_>>()?, next));
        }
        (Kind::List, _) => return None,
        (Kind::Typed(data_type), _) => data_type,
    };
    let [next, parts] = reply.elements() else { return None };
    let member = |parts: &[SourceReply]| {
        let content = match data_type {
            DataType::Set => Content::EMPTY,
            DataType::SortedSet => Content::Score(Score::parse(parts.get(1)?.text()?)?),
            DataType::Hash | DataType::String => Content::Bytes(parts.get(1)?.text()?.clone()),
        };
        Some((parts[0].text()?.clone(), content))
    };
    let members = parts.elements().chunks(if data_type == DataType::Set { 1 } else { 2 });
    let next = str::from_utf8(next.text()?).ok()?.parse().ok()?;
    Some((members.map(member).collect::<Option<_>>()?, next))
}
