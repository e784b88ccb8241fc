//! Where the replies of a node may differ from those of Redis, and why.
//!
//! What a node refuses on purpose is not sent: the commands under "Not supported" in `redis.md`,
//! `WATCH` with several keys of an ordinary bucket, empty keys, and keys and values beyond the limits.

use std::time::Duration;

use super::{Command, Raw, name_of};

/// The beginnings of the command forms that never get an argument too few or too many.
pub const ALWAYS_WELL_FORMED: [&str; 4] = [
    // Redis lacks these commands, so it cannot tell what is wrong with them.
    "RD.",
    // Redis 7.0 lacks the option `WITHSCORE`, and so has another arity.
    "ZSCORE|ZRANK",
    // Redis 7.0 applies the options before a wrong one; a node applies none.
    "HELLO",
    // Without its count, each server would take another member.
    "SPOP",
];

/// The commands that Redis 7.0 lacks. `serial.rs`, `leases.rs` and `watches.rs` cover them.
pub const NEWER_COMMANDS: [&str; 4] = ["DELIFEQ", "DELEX", "RD.LEASE", "RD.WATCH"];

/// The commands that tell of the server itself. `monitoring.rs` covers them.
pub const MONITORING_COMMANDS: [&str; 4] = ["MEMORY", "OBJECT", "PUBSUB", "SLOWLOG"];

/// The commands by which clients find a live node. A standalone Redis refuses them or means
/// something else by them, so they are not compared. `discovery.rs` and the tests of
/// `resp::commands::failover` cover them, and `pubsub.rs` covers subscriptions.
pub const FAILOVER_COMMANDS: [&str; 10] = [
    "SENTINEL",
    "ROLE",
    "CLUSTER",
    "READONLY",
    "READWRITE",
    "ASKING",
    "SUBSCRIBE",
    "PSUBSCRIBE",
    "UNSUBSCRIBE",
    "PUNSUBSCRIBE",
];

/// A command, and the two servers' replies to it, neither of which is an error.
struct Case<'a> {
    command: &'a Command,
    ours: &'a Raw,
    theirs: &'a Raw,
    /// The time since both servers were empty.
    elapsed: Duration,
}

/// The allowed differences: the commands, the reason, and what must still be true of the replies.
type Difference = (&'static [&'static str], &'static str, fn(&Case<'_>) -> bool);

const DIFFERENCES: &[Difference] = &[
    (&["TTL", "PTTL"], "the two servers run a command at different moments", close_in_time),
    (
        &["EXPIRETIME", "PEXPIRETIME"],
        "the same holds for the deadline of a TTL, and a node stores the deadline of SET as a TTL \
         from the moment when a shard takes the write",
        close_in_time,
    ),
    (&["KEYS"], "keys come in the order of the ring", |case| {
        sorted(case.ours) == sorted(case.theirs)
    }),
    (
        &["HKEYS", "HVALS", "SMEMBERS", "SPOP", "SINTER", "SUNION", "SDIFF"],
        "members come in the order of their hashes, and a field moves when it is written again",
        |case| same_type(case) && sorted(case.ours) == sorted(case.theirs),
    ),
    (&["HGETALL"], "a field moves when it is written again", |case| {
        same_type(case) && sorted_pairs(case.ours) == sorted_pairs(case.theirs)
    }),
    (
        &["HSCAN", "SSCAN", "ZSCAN"],
        "members come in the order of their hashes, and in Redis `**` misses the empty name",
        |case| {
            let width = if name_of(case.command).starts_with('S') { 1 } else { 2 };
            let has_stars = case.command.iter().any(|word| word.starts_with(b"**"));
            let [ours, theirs] = [case.ours, case.theirs].map(|page| {
                let mut members = Vec::from_iter(page.items[1].items.chunks(width));
                members.retain(|member| !(has_stars && member[0].bytes.is_empty()));
                members.sort_unstable_by_key(|member| &member[0].bytes);
                (&page.items[0], members)
            });
            ours == theirs
        },
    ),
    (&["HRANDFIELD", "SRANDMEMBER", "ZRANDMEMBER"], "each server picks at random", |case| {
        // No collection is this large, so both list all members.
        let lists_all = case.command.get(2).is_some_and(|count| count == b"1000");
        same_type(case) && (!lists_all || leaves(case.ours) == leaves(case.theirs))
    }),
    (&["SCAN"], "cursors are opaque, and each server decides where a page ends", |case| {
        let is_whole = |page: &Raw| page.items[0].bytes == b"0";
        let (ours, theirs) = (sorted(&case.ours.items[1]), sorted(&case.theirs.items[1]));
        match (is_whole(case.ours), is_whole(case.theirs)) {
            (true, true) => ours == theirs,
            (false, true) => ours.iter().all(|key| theirs.contains(key)),
            (true, false) => theirs.iter().all(|key| ours.contains(key)),
            (false, false) => true,
        }
    }),
    (&["DBSIZE"], "the count comes from replicas that may lag behind a quorum", same_type),
    (&["TIME", "CLIENT ID", "COMMAND COUNT"], "each server tells of itself", same_type),
    (
        &["INFO", "CLIENT INFO"],
        "each tells of itself, and a node sends no verbatim strings",
        |case| {
            let is_empty = |text: &Raw| matches!(&text.bytes[..], b"" | b"txt:");
            case.ours.kind == b'$' && is_empty(case.ours) == is_empty(case.theirs)
        },
    ),
    (&["HELLO"], "each server has its own name, version and client IDs", |case| {
        let pairs = case.ours.items.chunks(2).zip(case.theirs.items.chunks(2));
        let is_own = |name: &Raw| matches!(&name.bytes[..], b"server" | b"version" | b"id");
        same_type(case) && pairs.into_iter().all(|(a, b)| a == b || a[0] == b[0] && is_own(&a[0]))
    }),
    (&["COMMAND "], "without a subcommand, each lists its own commands", |case| {
        case.ours.kind == case.theirs.kind
    }),
    (
        &["COMMAND INFO"],
        "a node has no categories and no key specifications, and `introspection.rs` compares flags",
        |case| {
            let basics = |info: &Raw| [0, 1, 3, 4, 5].map(|at| info.items.get(at).cloned());
            let all = |reply: &Raw| reply.items.iter().map(basics).collect::<Vec<_>>();
            // Without a name, each lists all its commands.
            case.command.len() == 2 || all(case.ours) == all(case.theirs)
        },
    ),
    (
        &["RD.GET"],
        "Redis lacks it and gets GET; the only value must be the same",
        |case| match &case.ours.items[3].items[..] {
            [] => case.theirs.is_null(),
            [only] => only.items[1] == *case.theirs,
            _ => false,
        },
    ),
    (
        &["RD.SET", "RD.DEL", "RD.SIBLINGS", "RD.LEVEL"],
        "Redis lacks them and gets SET, DEL or PING; later commands show their effects",
        |_| true,
    ),
];

/// The command that Redis gets in place of one that only a node has.
pub fn stand_in(command: &Command) -> Command {
    match name_of(command).strip_prefix("RD.") {
        Some(name @ ("GET" | "SET" | "DEL")) => [&[name.into()], &command[1..]].concat(),
        Some("BUCKET") if command.len() > 1 => vec![b"SELECT".to_vec(), b"0".to_vec()],
        Some(_) => vec![b"PING".to_vec()],
        None => command.clone(),
    }
}

/// Compares the replies to `EXEC`, each with regard to the command that it answers.
pub fn compare_transaction(
    queued: &[Command],
    ours: &Raw,
    theirs: &Raw,
    elapsed: Duration,
) -> Result<(), String> {
    if (ours.items.len(), theirs.items.len()) != (queued.len(), queued.len()) {
        return Err("each queued command has one reply".to_owned());
    }
    let mut all = queued.iter().zip(&ours.items).zip(&theirs.items);
    all.try_for_each(|((command, ours), theirs)| compare(command, ours, theirs, elapsed))
}

/// Compares two replies. An error explains what may differ, if anything may.
pub fn compare(
    command: &Command,
    ours: &Raw,
    theirs: &Raw,
    elapsed: Duration,
) -> Result<(), String> {
    if ours == theirs {
        return Ok(());
    }
    if ours.kind == b'-' || theirs.kind == b'-' {
        // A node's errors are valid UTF-8, and name its own commands where Redis got a stand-in.
        let [our_text, their_text] =
            [ours, theirs].map(|error| String::from_utf8_lossy(&error.bytes));
        let is_same = ours.kind == theirs.kind && our_text.replace("'rd.", "'") == their_text;
        return if is_same { Ok(()) } else { Err("errors must be the same".to_owned()) };
    }
    let name = name_of(command);
    let with_subcommand = format!("{name} {}", name_of(&command[1..]));
    let applies = |names: &[&str]| names.contains(&&*name) || names.contains(&&*with_subcommand);
    match DIFFERENCES.iter().find(|(names, ..)| applies(names)) {
        Some((.., agree)) if agree(&Case { command, ours, theirs, elapsed }) => Ok(()),
        Some((_, reason, _)) => Err(format!("they may differ only because {reason}")),
        None => Err("no difference is meant".to_owned()),
    }
}

fn same_type(case: &Case<'_>) -> bool {
    (case.ours.kind, case.ours.items.len()) == (case.theirs.kind, case.theirs.items.len())
}

fn sorted(keys: &Raw) -> Vec<&[u8]> {
    let mut keys: Vec<_> = keys.items.iter().map(|key| &key.bytes[..]).collect();
    keys.sort_unstable();
    keys
}

fn sorted_pairs(map: &Raw) -> Vec<&[Raw]> {
    let mut pairs: Vec<_> = map.items.chunks(2).collect();
    pairs.sort_unstable_by_key(|pair| &pair[0].bytes);
    pairs
}

/// The simple replies within an aggregate, at any depth, in order of their bytes.
fn leaves(reply: &Raw) -> Vec<(&[u8], u8)> {
    let mut all: Vec<_> = reply.items.iter().flat_map(leaves).collect();
    all.push((&reply.bytes, reply.kind));
    all.sort_unstable();
    all
}

/// Whether two times differ by no more than the test has taken. Negative replies are no times.
fn close_in_time(case: &Case<'_>) -> bool {
    let time = |reply: &Raw| String::from_utf8_lossy(&reply.bytes).parse::<u64>().ok();
    let scale = if name_of(case.command).starts_with('P') { 1 } else { 1_000 };
    // Each of the two is rounded.
    let slack = case.elapsed.as_millis() as u64 / scale + 2;
    let times = time(case.ours).zip(time(case.theirs));
    same_type(case) && times.is_some_and(|(ours, theirs)| ours.abs_diff(theirs) <= slack)
}
