//! `CLIENT LIST`, `CLIENT KILL` and `SLOWLOG`: what the Redis clients of this node are doing.
//!
//! Invariant: a client sees only the connections and commands in buckets that its token may read, and
//! needs the admin role for a bucket to end or forget them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ringdove_protocol::wire::{ClientFront, RequiredRole, Scope};

use crate::parse::Arguments;
use crate::publishing::check;
use crate::reply::Reply;
use crate::statistics::{ClientRecord, ClientState, SlowEntry};
use crate::step::{
    Options, Settings, Step, StepResult, number, syntax, text, unknown_subcommand, wrong_arity,
};

const SLOWLOG_HELP: [&str; 7] = [
    "SLOWLOG <subcommand> [<arg> ...]. Subcommands are:",
    "GET [<count>]",
    "    Return the latest of this node's slowest recent commands: 10, or all for -1.",
    "LEN",
    "    Return their number.",
    "RESET",
    "    Forget them.",
];

/// The name of the command at an index of the table. Handlers cannot name the table, which names them.
pub type CommandNames = fn(usize) -> &'static str;

fn may(settings: &Settings, role: RequiredRole, bucket: &str) -> bool {
    check(settings, role, Scope::Bucket(bucket)).is_ok()
}

/// Which connections a command is about.
#[derive(Debug, Default)]
struct Filter {
    ids: Vec<u64>,
    address: Option<String>,
    local_address: Option<String>,
    /// The `TYPE`, in capitals.
    kind: Option<String>,
    age_min_ms: u64,
    skips_own: bool,
}

impl Filter {
    fn set_kind(&mut self, kind: &Bytes) -> Result<(), Reply> {
        let given = text(kind)?;
        let kind = given.to_ascii_uppercase();
        if !["NORMAL", "PUBSUB", "MASTER", "REPLICA", "SLAVE"].contains(&kind.as_str()) {
            return Err(Reply::error(format!("Unknown client type '{given}'")));
        }
        self.kind = Some(kind);
        Ok(())
    }

    /// The matching connections for whose buckets the client has this role, by ascending ID.
    fn apply(&self, settings: &Settings, role: RequiredRole) -> Vec<Arc<ClientRecord>> {
        let matches = |record: &Arc<ClientRecord>| {
            let state = record.state();
            let kind = if state.channels + state.patterns > 0 { "PUBSUB" } else { "NORMAL" };
            (self.ids.is_empty() || self.ids.binary_search(&record.id).is_ok())
                && self.address.as_ref().is_none_or(|it| *it == record.address)
                && self.local_address.as_ref().is_none_or(|it| *it == record.local_address)
                && self.kind.as_ref().is_none_or(|it| it == kind)
                && settings.now_ms.saturating_sub(record.connected_ms) >= self.age_min_ms
                && !record.is_killed.load(Ordering::Relaxed)
                && match record.id == settings.id {
                    true => !self.skips_own,
                    false => may(settings, role, &state.bucket),
                }
        };
        let mut records = settings.channels.broker.as_ref().map_or(Vec::new(), |it| it.clients());
        records.retain(matches);
        records.sort_by_key(|it| it.id);
        records
    }
}

fn client_id(argument: &Bytes) -> Result<u64, Reply> {
    let id = number(argument).ok().and_then(|it| u64::try_from(it).ok());
    id.filter(|it| *it > 0).ok_or_else(|| Reply::error("client-id should be greater than 0"))
}

fn age_ms(seconds: &Bytes) -> Result<u64, Reply> {
    match number(seconds) {
        Ok(seconds @ 1..) => Ok((seconds as u64).saturating_mul(1_000)),
        Ok(_) => Err(Reply::error("maxage should be greater than 0")),
        Err(_) => Err(Reply::error("maxage is not an integer or out of range")),
    }
}

/// The line of a connection. Fields of Redis that have no counterpart are left out.
pub fn line(record: &ClientRecord, settings: &Settings, names: CommandNames) -> String {
    let state = record.state();
    let ClientState { name, bucket, database, channels, patterns, .. } = &*state;
    let flags = [
        (channels + patterns > 0, 'P'),
        (state.is_in_transaction, 'x'),
        (record.blocking.get() > 0, 'b'),
    ];
    let flags =
        String::from_iter(flags.into_iter().filter_map(|(is_set, it)| is_set.then_some(it)));
    let seconds_since = |time_ms: u64| settings.now_ms.saturating_sub(time_ms) / 1_000;
    let index = (record.last_command.get() as usize).checked_sub(1);
    let mut command = index.map_or("NULL".to_owned(), |it| names(it).to_lowercase());
    let subcommand = state.subcommand.as_ref().filter(|(of, _)| Some(*of) == index);
    command.extend(subcommand.map(|(_, name)| format!("|{name}")));
    format!(
        "id={} addr={} laddr={} name={name} age={} idle={} flags={} db={database} sub={channels} \
         psub={patterns} cmd={command} resp={} lib-name={} lib-ver={} bucket={bucket}\n",
        record.id,
        record.address,
        record.local_address,
        seconds_since(record.connected_ms),
        seconds_since(record.active_ms.get()),
        if flags.is_empty() { "N" } else { &flags },
        if state.is_resp3 { 3 } else { 2 },
        state.library,
        state.library_version,
    )
}

/// `CLIENT LIST [TYPE type | ID id [id ...]]`
pub fn list(settings: &Settings, options: &[Bytes], names: CommandNames) -> Result<Reply, Reply> {
    let mut filter = Filter::default();
    match options {
        [] => {}
        [option, kind] if option.eq_ignore_ascii_case(b"TYPE") => filter.set_kind(kind)?,
        [option, ids @ ..] if option.eq_ignore_ascii_case(b"ID") && !ids.is_empty() => {
            // No connection has the ID 0, so that stands for all that are not positive.
            let id = |it: &Bytes| number(it).map(|it| it.max(0) as u64);
            let ids = ids.iter().map(id).collect::<Result<_, _>>();
            filter.ids = ids.map_err(|_| Reply::error("Invalid client ID"))?;
            filter.ids.sort_unstable();
        }
        _ => return Err(syntax()),
    }
    let records = filter.apply(settings, RequiredRole::Read);
    Ok(Reply::text(String::from_iter(records.iter().map(|it| line(it, settings, names)))))
}

/// `CLIENT KILL address`, or with the filters `ID`, `ADDR`, `LADDR`, `TYPE`, `MAXAGE` and `SKIPME`.
pub fn kill(settings: &Settings, arguments: &Arguments) -> StepResult {
    check(settings, RequiredRole::Admin, Scope::Cluster)?;
    let is_old_form = arguments.len() == 3;
    let filter = match is_old_form {
        true => Filter { address: Some(text(&arguments[2])?.to_owned()), ..Filter::default() },
        false => kill_filter(arguments)?,
    };
    let victims = filter.apply(settings, RequiredRole::Admin);
    let reply = match victims.len() {
        0 if is_old_form => return Err(Reply::error("No such client")),
        _ if is_old_form => Reply::OK,
        count => Reply::Number(count as i64),
    };
    let (own, others): (Vec<_>, Vec<_>) = victims.into_iter().partition(|it| it.id == settings.id);
    others.iter().for_each(|it| it.is_killed.store(true, Ordering::Relaxed));
    if let Some(broker) = &settings.channels.broker {
        broker.disconnect(&Vec::from_iter(others.iter().map(|it| it.id)));
    }
    Ok(if own.is_empty() { Step::Done(reply) } else { Step::Close(reply) })
}

fn kill_filter(arguments: &Arguments) -> Result<Filter, Reply> {
    let mut filter = Filter { skips_own: true, ..Filter::default() };
    let mut options = Options::from(arguments, 2);
    while let Some(option) = options.next() {
        let value = options.value()?;
        match option.as_str() {
            "ID" => filter.ids = vec![client_id(value)?],
            "ADDR" => filter.address = Some(text(value)?.to_owned()),
            "LADDR" => filter.local_address = Some(text(value)?.to_owned()),
            "TYPE" => filter.set_kind(value)?,
            "MAXAGE" => filter.age_min_ms = age_ms(value)?,
            "SKIPME" if value.eq_ignore_ascii_case(b"yes") => filter.skips_own = true,
            "SKIPME" if value.eq_ignore_ascii_case(b"no") => filter.skips_own = false,
            "USER" => {
                return Err(Reply::error(
                    "there are tokens in place of users; `ringdove token revoke NUMBER` disconnects \
                     the clients of one",
                ));
            }
            _ => return Err(syntax()),
        }
    }
    Ok(filter)
}

/// The slow Redis commands in the buckets for which the client has this role, the latest first.
fn slow_entries(settings: &Settings, role: RequiredRole) -> Result<Vec<SlowEntry>, Reply> {
    check(settings, role, Scope::Cluster)?;
    let broker = settings.channels.broker.as_ref();
    let mut entries = broker.map_or(Vec::new(), |it| it.slow_entries(settings.now_ms));
    entries.retain(|SlowEntry { request, .. }| {
        request.front == ClientFront::Redis
            && request.bucket.as_ref().is_some_and(|bucket| may(settings, role, bucket))
    });
    entries.sort_by_key(|it| std::cmp::Reverse(it.id));
    Ok(entries)
}

/// `SLOWLOG GET [count] | LEN | RESET`
pub fn slowlog(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let what = String::from_utf8_lossy(&arguments[1]).to_ascii_uppercase();
    let reply = match (what.as_str(), &arguments[2..]) {
        ("GET", count @ ([] | [_])) => {
            let count = count.first().map_or(Ok(10), |it| number(it)).ok().filter(|it| *it >= -1);
            let count =
                count.ok_or_else(|| Reply::error("count should be greater than or equal to -1"))?;
            let entries = slow_entries(settings, RequiredRole::Read)?.into_iter();
            Reply::Array(entries.take(count as usize).map(slow_reply).collect())
        }
        ("LEN", []) => Reply::Number(slow_entries(settings, RequiredRole::Read)?.len() as i64),
        ("RESET", []) => {
            let entries = slow_entries(settings, RequiredRole::Admin)?;
            if let Some(broker) = &settings.channels.broker {
                broker.forget_slow(&Vec::from_iter(entries.iter().map(|it| it.id)));
            }
            Reply::OK
        }
        ("HELP", []) => Reply::Array(SLOWLOG_HELP.map(Reply::Simple).into()),
        ("GET" | "LEN" | "RESET" | "HELP", _) => {
            return Err(wrong_arity(&format!("slowlog|{what}")));
        }
        _ => return Err(unknown_subcommand(arguments)),
    };
    Ok(Step::Done(reply))
}

fn slow_reply(SlowEntry { id, request, arguments, address, name }: SlowEntry) -> Reply {
    Reply::Array(vec![
        Reply::Number(id as i64),
        Reply::Number((request.time_ms / 1_000) as i64),
        Reply::Number(request.micros as i64),
        Reply::Array(arguments.into_iter().map(Reply::Bulk).collect()),
        Reply::text(address),
        Reply::text(name),
    ])
}
