//! `SENTINEL` and `ROLE`: every node acts as a sentinel, and as a primary. Not here: the events
//! (`discovery::switches`).

use super::{help, not_supported, topology, topology_for};
use crate::discovery::topology::{Endpoint, Service, Topology};
use crate::parse::Arguments;
use crate::reply::Reply;
use crate::step::{Settings, Step, StepResult, unknown_subcommand, wrong_arity};

const HELP: [&str; 8] = [
    "SENTINEL <subcommand>. The services are ringdove, mymaster, and ringdove-1 to ringdove-16.",
    "A bucket with an available or local policy has the service ringdove:<bucket>.",
    "GET-MASTER-ADDR-BY-NAME <service>: the address of the node to use",
    "MASTER <service>: that node in detail",
    "MASTERS: that node for each service",
    "REPLICAS <service>: the other live nodes to use",
    "SENTINELS <service>: the other live nodes to ask",
    "MYID: the ID of this node",
];

/// `SENTINEL subcommand`
pub fn sentinel(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let what = String::from_utf8_lossy(&arguments[1]).to_ascii_uppercase();
    let settings = &*settings;
    let topology_of = |name: &[u8]| {
        let topology = topology_for(settings, |it| it.name.as_bytes() == name);
        let is_cut_off = match &topology {
            Ok(topology) => service(topology, name).is_ok_and(|it| it.is_cut_off),
            // The general advice would be to use the service of a bucket, as this client does.
            Err(error) => error.error_code() == Some("CLUSTERDOWN") && name.contains(&b':'),
        };
        if is_cut_off {
            return Err(Reply::Error(
                "CLUSTERDOWN this node reaches too few replicas of that bucket; ask another node"
                    .to_owned(),
            ));
        }
        topology
    };
    let reply = match (what.as_str(), &arguments[2..]) {
        ("GET-MASTER-ADDR-BY-NAME", [name]) => match service(topology_of(name)?, name) {
            Ok(Service { primary, .. }) => Reply::Array(vec![
                Reply::text(primary.ip()),
                Reply::text(primary.port().to_string()),
            ]),
            // Clients take this reply, and no error, to mean that the name is wrong.
            Err(_) => Reply::Null,
        },
        ("MASTER", [name]) => {
            let topology = topology_of(name)?;
            primary(topology, service(topology, name)?)
        }
        ("MASTERS", []) => {
            let topology = topology_for(settings, |_| true)?;
            let served = topology.services.iter().filter(|it| !it.is_cut_off);
            Reply::Array(served.map(|it| primary(topology, it)).collect())
        }
        ("REPLICAS" | "SLAVES", [name]) => {
            let topology = topology_of(name)?;
            let primary = service(topology, name)?.primary;
            Reply::Array(topology.replicas(primary).map(|it| replica(it, primary)).collect())
        }
        ("SENTINELS", [name]) => {
            let topology = topology_of(name)?;
            service(topology, name)?;
            let others = topology.nodes.iter().filter(|node| **node != topology.me);
            Reply::Array(others.map(|it| instance(it.id(), *it, "sentinel", &[])).collect())
        }
        ("MYID", []) => Reply::text(topology(settings)?.me.id()),
        ("HELP", []) => help(&HELP),
        (
            "GET-MASTER-ADDR-BY-NAME"
            | "MASTER"
            | "MASTERS"
            | "REPLICAS"
            | "SLAVES"
            | "SENTINELS"
            | "MYID"
            | "HELP",
            _,
        ) => return Err(wrong_arity(&format!("sentinel|{what}"))),
        ("CKQUORUM" | "CONFIG" | "FAILOVER" | "FLUSHCONFIG" | "MONITOR", _)
        | ("REMOVE" | "RESET" | "SET", _) => return Err(not_supported("SENTINEL", &what)),
        _ => return Err(unknown_subcommand(arguments)),
    };
    Ok(Step::Done(reply))
}

/// `ROLE`. Clients send it to the node that a sentinel has named, and any node may have been named.
pub fn role(settings: &mut Settings, _: &Arguments) -> StepResult {
    settings.discovery.check_not_left()?;
    let fields = vec![Reply::text("master"), Reply::Number(0), Reply::Array(Vec::new())];
    Ok(Step::Done(Reply::Array(fields)))
}

fn service<'a>(topology: &'a Topology, name: &[u8]) -> Result<&'a Service, Reply> {
    topology.services.iter().find(|service| service.name.as_bytes() == name).ok_or_else(|| {
        Reply::error("No such master with that name; use ringdove, or see SENTINEL MASTERS")
    })
}

fn primary(topology: &Topology, service: &Service) -> Reply {
    let more = [
        ("role-reported", "master".to_owned()),
        ("config-epoch", "1".to_owned()),
        ("num-slaves", topology.replicas(service.primary).count().to_string()),
        ("num-other-sentinels", (topology.nodes.len() - 1).to_string()),
        // Each node chooses the primary by itself.
        ("quorum", "1".to_owned()),
    ];
    instance(service.name.clone(), service.primary, "master", &more)
}

fn replica(node: Endpoint, primary: Endpoint) -> Reply {
    let more = [
        ("role-reported", "slave".to_owned()),
        ("master-link-status", "ok".to_owned()),
        ("master-host", primary.ip()),
        ("master-port", primary.port().to_string()),
        ("slave-priority", "100".to_owned()),
        ("slave-repl-offset", "0".to_owned()),
    ];
    instance(node.addr.to_string(), node, "slave", &more)
}

/// The description of a node. Sentinel sends all values as strings, even numbers.
fn instance(name: String, node: Endpoint, flags: &str, more: &[(&str, String)]) -> Reply {
    let common = [
        ("name", name),
        ("ip", node.ip()),
        ("port", node.port().to_string()),
        ("runid", node.id()),
        ("flags", flags.to_owned()),
    ];
    let fields = common.iter().chain(more);
    Reply::Map(fields.map(|(name, value)| (Reply::text(*name), Reply::text(value))).collect())
}
