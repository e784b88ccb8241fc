//! `INFO`: the node's state under the field names of Redis, for Redis tools and for monitoring.
//!
//! Invariant: a field either has the meaning that it has in Redis, or is left out.
//! Not here: collecting the statistics (`server`), and counting keys (`keyspace`).

use std::sync::Arc;

use ringdove_protocol::wire::{Question, Request, Status};

use super::clients::CommandNames;
use super::connection::{COMPATIBLE, status};
use super::keyspace::Keyspace;
use crate::node_stats::NodeStats;
use crate::parse::Arguments;
use crate::publishing::reads_all_buckets;
use crate::reply::Reply;
use crate::statistics::{COMMANDS_MAX, CommandCounts};
use crate::step::{Settings, Step, StepResult};

/// How many keys are listed unless the section `keyspace` is named. Libraries send a plain `INFO`
/// for each connection, so it must be cheap.
const SAMPLED_KEYS: u64 = 1_000;
/// How many keys are listed for a client that names that section.
const COUNTED_KEYS: u64 = 100_000;
/// The fields that tell what happens to the keys of every bucket.
const ABOUT_ALL_BUCKETS: [&str; 4] =
    ["blocked_clients", "expired_keys", "keyspace_hits", "keyspace_misses"];

/// `INFO [section ...]`
pub fn info(settings: &mut Settings, arguments: &Arguments, names: CommandNames) -> StepResult {
    let lower = |section: &bytes::Bytes| String::from_utf8_lossy(section).to_ascii_lowercase();
    let sections: Vec<String> = arguments[1..].iter().map(lower).collect();
    let figures = settings.figures;
    // These counts are of all buckets together, so a token for some gets none.
    let broker = settings.channels.broker.as_ref().filter(|_| reads_all_buckets(settings));
    let counts = broker.map_or(Vec::new(), |it| it.command_counts());
    Ok(Step::Ask(
        Request::Question(Question::Status),
        Box::new(move |answer, _| {
            let status = status(answer)?;
            let mut texts = render(&status, figures, &counts, &sections);
            // As in Redis, this section is not among the default ones.
            if sections.iter().any(|it| ["commandstats", "all", "everything"].contains(&&it[..])) {
                texts.push(command_stats(&counts, names));
            }
            let reply = |texts: Vec<String>| Ok(Step::Done(Reply::text(texts.join("\r\n"))));
            if !is_wanted("Keyspace", &sections) {
                return reply(texts);
            }
            let is_named = sections.iter().any(|section| section == "keyspace");
            let most = if is_named { COUNTED_KEYS } else { SAMPLED_KEYS };
            Keyspace::new(status.keys, most).count(move |lines| {
                texts.push(format!("# Keyspace\r\n{lines}"));
                reply(texts)
            })
        }),
    ))
}

fn is_wanted(name: &str, wanted: &[String]) -> bool {
    let names = [name, "all", "default", "everything"];
    wanted.is_empty()
        || wanted.iter().any(|it| names.iter().any(|name| it.eq_ignore_ascii_case(name)))
}

fn command_stats(counts: &[Arc<CommandCounts>], names: CommandNames) -> String {
    let line = |index: usize| {
        let calls: u64 = counts.iter().map(|it| it.calls[index].get()).sum();
        let micros: u64 = counts.iter().map(|it| it.micros[index].get()).sum();
        (calls > 0).then(|| {
            let name = names(index).to_lowercase();
            let mean = micros as f64 / calls as f64;
            match micros {
                0 => format!("cmdstat_{name}:calls={calls}\r\n"),
                _ => format!(
                    "cmdstat_{name}:calls={calls},usec={micros},usec_per_call={mean:.2}\r\n"
                ),
            }
        })
    };
    format!("# Commandstats\r\n{}", String::from_iter((0..COMMANDS_MAX).filter_map(line)))
}

/// The wanted sections, except for the keyspace and the commands.
fn render(
    status: &Status,
    figures: NodeStats,
    counts: &[Arc<CommandCounts>],
    wanted: &[String],
) -> Vec<String> {
    let NodeStats { uptime, memory, clients, connections, commands, .. } = figures;
    let sum = |of: fn(&CommandCounts) -> u64| counts.iter().map(|it| of(it)).sum::<u64>();
    let health = status.health.clone();
    let count = |number: u64| number.to_string();
    let sections: [(&str, Vec<(&str, String)>); 7] = [
        (
            "Server",
            vec![
                ("redis_version", COMPATIBLE.to_owned()),
                ("redis_mode", "standalone".to_owned()),
                ("arch_bits", usize::BITS.to_string()),
                ("uptime_in_seconds", count(uptime.as_secs())),
                ("uptime_in_days", count(uptime.as_secs() / 86_400)),
                ("ringdove_version", env!("CARGO_PKG_VERSION").to_owned()),
                ("ringdove_node", status.node.to_string()),
                ("ringdove_cluster", status.cluster_id.clone()),
            ],
        ),
        (
            "Clients",
            vec![
                ("connected_clients", count(clients)),
                ("maxclients", count(figures.clients_max)),
                ("blocked_clients", count(sum(|it| it.blocked.get()))),
            ],
        ),
        (
            "Memory",
            vec![
                ("used_memory", count(memory)),
                ("used_memory_human", format!("{:.2}M", memory as f64 / f64::from(1 << 20))),
                ("used_memory_rss", count(memory)),
                ("maxmemory", count(0)),
                ("maxmemory_policy", "noeviction".to_owned()),
            ],
        ),
        // Clients poll `loading` to wait until a server is ready.
        (
            "Persistence",
            vec![
                ("loading", count(u64::from(!status.waiting.is_empty()))),
                ("aof_enabled", count(1)),
            ],
        ),
        (
            "Stats",
            vec![
                ("total_connections_received", count(connections)),
                ("total_commands_processed", count(commands)),
                ("total_net_input_bytes", count(figures.bytes_in)),
                ("total_net_output_bytes", count(figures.bytes_out)),
                ("rejected_connections", count(figures.refused_clients)),
                ("expired_keys", count(figures.expired_keys)),
                // No key is ever deleted to make room.
                ("evicted_keys", count(0)),
                ("keyspace_hits", count(sum(|it| it.hits.get()))),
                ("keyspace_misses", count(sum(|it| it.misses.get()))),
            ],
        ),
        ("Replication", vec![("role", "master".to_owned()), ("connected_slaves", count(0))]),
        (
            "Cluster",
            vec![
                ("cluster_enabled", count(0)),
                ("ringdove_health", health),
                ("ringdove_members", status.members.to_string()),
                ("ringdove_members_up", status.members_up.to_string()),
                ("ringdove_keys", count(status.keys)),
            ],
        ),
    ];
    let section = |(name, fields): (&str, Vec<(&str, String)>)| {
        let is_shown = |field: &str| !counts.is_empty() || !ABOUT_ALL_BUCKETS.contains(&field);
        let fields = fields.into_iter().filter(|(field, _)| is_shown(field));
        let lines = fields.map(|(field, value)| format!("{field}:{value}\r\n"));
        format!("# {name}\r\n{}", lines.collect::<String>())
    };
    sections.into_iter().filter(|(name, _)| is_wanted(name, wanted)).map(section).collect()
}
