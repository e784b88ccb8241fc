//! Cassandra: three nodes with three replicas, written and read at quorum through one of them.

mod protocol;
mod transactions;

use std::fs::{create_dir_all, remove_dir_all, rename, write};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{Cluster, Environment, Missing};
use crate::Fallible;
use crate::conditional::{Measure, measure};
use crate::load::Polled;
use crate::options::Store;
use crate::process::{Process, is_installed, wait_until};
use crate::stores::victim::{Front, Victim};
use protocol::{Cassandra, Session};
use transactions::Transactions;

/// Nodes cannot share an address, because all use the same port among themselves.
const HOSTS: [Ipv4Addr; 3] =
    [Ipv4Addr::new(127, 0, 0, 1), Ipv4Addr::new(127, 0, 0, 2), Ipv4Addr::new(127, 0, 0, 3)];
/// Internal Java packages that must be opened for Cassandra.
const OPENED: [&str; 22] = [
    "java.base/java.io",
    "java.base/java.lang",
    "java.base/java.lang.module",
    "java.base/java.lang.ref",
    "java.base/java.lang.reflect",
    "java.base/java.math",
    "java.base/java.nio",
    "java.base/java.util",
    "java.base/java.util.concurrent",
    "java.base/java.util.concurrent.atomic",
    "java.base/jdk.internal.loader",
    "java.base/jdk.internal.math",
    "java.base/jdk.internal.misc",
    "java.base/jdk.internal.module",
    "java.base/jdk.internal.ref",
    "java.base/jdk.internal.reflect",
    "java.base/jdk.internal.util.jar",
    "java.base/sun.nio.ch",
    "java.management.rmi/com.sun.jmx.remote.internal.rmi",
    "java.rmi/sun.rmi.registry",
    "java.rmi/sun.rmi.server",
    "jdk.management/com.sun.management.internal",
];
const SYSTEM: [&str; 8] = [
    "-Xms1g",
    "-Xmx1g",
    "-Djdk.attach.allowAttachSelf=true",
    // Temporary files are then deleted with the process's directory.
    "-Djava.io.tmpdir=.",
    "-Dcassandra.storagedir=.",
    "-Dcassandra.config=file:cassandra.yaml",
    "-Dlogback.configurationFile=logback.xml",
    // The three start at once, and hold no data that others would have to know of.
    "-Dcassandra.ring_delay_ms=1000",
];

/// The directory of Cassandra's libraries, which exists once all are downloaded.
fn libraries(env: &Environment<'_>) -> PathBuf {
    env.cassandra.join("5.0.9")
}

pub fn missing(env: &Environment<'_>) -> Fallible<Option<Missing>> {
    if !is_installed(Path::new("java"), "-version")? {
        return Ok(Some(Missing::new("java", "apt-get install openjdk-17-jre-headless")));
    }
    if !libraries(env).exists() && !is_installed(Path::new("mvn"), "-version")? {
        return Ok(Some(Missing::new("mvn", "apt-get install maven")));
    }
    Ok(None)
}

pub fn start(env: &mut Environment<'_>, synced: bool) -> Fallible<Cluster> {
    fetch(env)?;
    let libraries = libraries(env).canonicalize()?.join("*");
    let (nodes, clients) = (env.ports.take_on(&HOSTS)?, env.ports.take_on(&HOSTS)?);
    let mut servers = Vec::new();
    for host in HOSTS {
        let home = env.home.join(format!("cassandra-{clients}-{host}"));
        create_dir_all(&home)?;
        write(home.join("cassandra.yaml"), settings(host, nodes, clients, synced))?;
        write(home.join("logback.xml"), include_str!("logback.xml"))?;
        let mut command = Command::new("java");
        for part in OPENED {
            command.arg("--add-opens").arg(format!("{part}=ALL-UNNAMED"));
        }
        command.args(SYSTEM).arg("-cp").arg(&libraries);
        command.arg("org.apache.cassandra.service.CassandraDaemon");
        servers.push(Process::start(&mut command, &home)?);
    }
    let addrs = HOSTS.map(|host| SocketAddr::from((host, clients)));
    wait_until("all nodes of Cassandra listen", &mut servers, || {
        Ok(addrs.iter().all(|addr| Session::open(*addr).is_ok()))
    })?;
    let mut session = Session::open(addrs[0])?;
    session.create_table()?;
    let protocol = Cassandra::prepare(&mut session)?;
    wait_until("each node of Cassandra takes writes", &mut servers, || {
        Ok(session.write_to_all().is_ok())
    })?;
    let client = Polled { addrs: vec![addrs[0]], protocol: protocol.clone() };
    let front = Front::of(Store::Cassandra.name(), addrs[0], move || protocol.clone());
    let victims =
        move || Ok(vec![Victim { role: "any other", server: 2, fronts: vec![front.clone()] }]);
    let conditional = Some((measure::<Transactions> as Measure, addrs.to_vec()));
    Ok(Cluster {
        conditional,
        victims: Some(Box::new(victims)),
        ..Cluster::new(Store::Cassandra, synced, servers, client)
    })
}

/// The settings of a node. Timeouts are longer than the defaults, because all nodes share a disk.
fn settings(host: Ipv4Addr, nodes: u16, clients: u16, synced: bool) -> String {
    let seeds = HOSTS.map(|host| host.to_string()).join(",");
    // Nodes of two comparisons must not join each other.
    let tool = std::process::id();
    let sync = if synced {
        "commitlog_sync: batch"
    } else {
        "commitlog_sync: periodic\ncommitlog_sync_period: 10000ms"
    };
    format!(
        "\
cluster_name: compare-{tool}
partitioner: org.apache.cassandra.dht.Murmur3Partitioner
endpoint_snitch: SimpleSnitch
auto_bootstrap: false
{sync}
listen_address: {host}
rpc_address: {host}
storage_port: {nodes}
native_transport_port: {clients}
read_request_timeout: 60s
write_request_timeout: 60s
cas_contention_timeout: 60s
paxos_variant: v2
seed_provider:
  - class_name: org.apache.cassandra.locator.SimpleSeedProvider
    parameters:
      - seeds: \"{seeds}\"
"
    )
}

/// Fetches Cassandra unless an earlier run did.
fn fetch(env: &Environment<'_>) -> Fallible<()> {
    let libraries = libraries(env);
    if libraries.exists() {
        return Ok(());
    }
    eprintln!("Fetching Cassandra to {}", libraries.display());
    create_dir_all(env.cassandra)?;
    // The directory is renamed when the download is complete.
    let part = env.cassandra.canonicalize()?.join("part");
    if part.exists() {
        remove_dir_all(&part)?;
    }
    let home = env.home.join("maven");
    create_dir_all(&home)?;
    write(home.join("pom.xml"), include_str!("pom.xml"))?;
    let mut maven = Command::new("mvn");
    maven.args(["--batch-mode", "dependency:copy-dependencies"]);
    maven.arg(format!("-DoutputDirectory={}", part.display()));
    Process::start(&mut maven, &home)?.finish()?;
    Ok(rename(part, libraries)?)
}
