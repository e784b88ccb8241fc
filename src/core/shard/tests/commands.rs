//! The commands on counters and sets that scripts can send, and their results in words.

use std::collections::BTreeMap;
use std::error::Error;

use bytes::Bytes;
use ringdove_protocol::types::{Content, DataType};
use ringdove_protocol::wire::{
    Command, CommandResult, Condition, Conditions, Expiry, HistoryCommand, HistoryResult,
    Increment, LeaseCommand, PastMember, ShownValue,
};

/// Parses `use KEY`, `get`, `getex MS`, `set V`, `setnx V`, `setxx V`, `keepttl V`, `incr N`, `del`, `expire MS`,
/// `persist`, `ttl`, `sadd M …`, `srem M`, `smembers`, `scard`, `acquire HOLDER`, `past @TIME`,
/// `revert @TIME @UNTIL`, `ancestry`, `purge` or `sweep`.
pub(super) fn parse(text: &str, times: &BTreeMap<String, u64>) -> Result<Command, Box<dyn Error>> {
    let time = |name: &str| times.get(name.trim_start_matches('@')).copied().ok_or("no such time");
    let (name, argument) = text.split_once(' ').unwrap_or((text, ""));
    let member = Bytes::from(argument.to_owned());
    Ok(match name {
        "get" => Command::GET,
        "getex" => Command::Get { expiry: Expiry::In(argument.parse()?) },
        "ttl" => Command::Describe,
        "setnx" | "setxx" => {
            let condition = if name == "setnx" { Condition::Absent } else { Condition::Present };
            Command::SetIf { condition, value: member, expiry: Expiry::Never, get: false }
        }
        "use" => Command::UseKey(member),
        "set" => Command::Set { value: member, expiry: Expiry::Never, get: false },
        "keepttl" => Command::Set { value: member, expiry: Expiry::Kept, get: false },
        "persist" => Command::Expire { expiry: Expiry::Never, conditions: Conditions::default() },
        "incr" => {
            let by = Increment::Integer(argument.parse()?);
            Command::increment(DataType::String, Bytes::new(), by)
        }
        "del" => Command::Delete,
        "expire" => {
            let expiry = Expiry::In(argument.parse()?);
            Command::Expire { expiry, conditions: Conditions::default() }
        }
        "sadd" => {
            let members = argument.split(' ').map(|it| (it.to_owned().into(), Content::EMPTY));
            Command::put(DataType::Set, members.collect())
        }
        "srem" => Command::Remove { data_type: DataType::Set, members: vec![member] },
        "smembers" => Command::all(DataType::Set, false),
        "scard" => Command::Count { data_type: DataType::Set },
        "acquire" => {
            let holder = argument.to_owned();
            Command::Lease(LeaseCommand::Acquire { holder, ttl_ms: 600_000, id: 0 })
        }
        "past" => Command::History(HistoryCommand::Past { at: time(argument)?, after: None }),
        "revert" => {
            let (to, until) = argument.split_once(' ').ok_or("two times")?;
            Command::History(HistoryCommand::Revert {
                to: time(to)?,
                until: time(until)?,
                dry_run: false,
            })
        }
        "ancestry" => Command::History(HistoryCommand::Ancestry),
        "purge" => Command::History(HistoryCommand::Purge),
        "sweep" => Command::History(HistoryCommand::Sweep),
        other => return Err(format!("no such command for a key: {other}").into()),
    })
}

/// A result as text. Members are sorted by name.
pub(super) fn describe(result: &CommandResult) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match result {
        CommandResult::Content(Some(content)) => text(&content.clone().into_bytes()),
        CommandResult::Content(None) => "nothing".to_owned(),
        CommandResult::Description(Some(about)) => {
            (if about.expires_at.is_some() { "has a TTL" } else { "has no TTL" }).to_owned()
        }
        CommandResult::Count(count) => format!("count {count}"),
        CommandResult::Written { added, .. } => format!("added {added}"),
        CommandResult::Members { members, .. } => {
            let mut names = Vec::from_iter(members.iter().map(|(name, _)| text(name)));
            names.sort();
            format!("members [{}]", names.join(" "))
        }
        CommandResult::Lease { lease: Some(lease), .. } => {
            format!("{} holds it with fence {}", lease.holder, lease.fence)
        }
        CommandResult::History(result) => describe_history(result),
        other => format!("{other:?}"),
    }
}

fn describe_history(result: &HistoryResult) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let values = |all: &[ShownValue]| {
        format!("[{}]", Vec::from_iter(all.iter().map(|it| text(&it.bytes))).join(" "))
    };
    match result {
        HistoryResult::Past(page) => {
            let member = |it: &PastMember| text(&it.name) + &text(&it.content.clone().into_bytes());
            let mut members = Vec::from_iter(page.members.iter().map(member));
            members.sort();
            format!(
                "had the values {} and the members [{}]",
                values(&page.values),
                members.join(" ")
            )
        }
        HistoryResult::Ancestry(ancestry) => {
            let found = [&ancestry.ancestors].into_iter().chain(&ancestry.merge_bases);
            let found = found.map(|it| it.as_deref().map_or("unknown".to_owned(), values));
            format!(
                "{} descend from {}",
                values(&ancestry.siblings),
                Vec::from_iter(found).join(", ")
            )
        }
        HistoryResult::Reverted(reverted) => reverted.outcome.name().to_owned(),
        other => format!("{other:?}"),
    }
}
