//! The null store: processes of this tool that pass messages on and keep nothing.

use std::net::TcpStream;
use std::process::Command;

use super::placement::Placement;
use super::{Cluster, Environment, loopback};
use crate::Fallible;
use crate::load::{Polled, Protocol, Work};
use crate::null_node::{Kind, append, first};
use crate::options::Store;
use crate::process::{Process, wait_until};

pub fn start(env: &mut Environment<'_>, synced: bool) -> Fallible<Cluster> {
    let mut addrs = Vec::from_iter(env.ports.take_several(env.nodes)?.into_iter().map(loopback));
    let tool = std::env::current_exe()?;
    let mut servers = Vec::new();
    for (at, addr) in addrs.iter().enumerate() {
        let home = env.home.join(format!("null-{}", addr.port()));
        let mut command = Command::new(&tool);
        command.args(["null-node", "--log", "log", "--listen", &addr.to_string()]);
        if synced {
            command.arg("--sync");
        }
        for earlier in &addrs[..at] {
            command.args(["--peer", &earlier.to_string()]);
        }
        servers.push(Process::start(&mut command, &home)?);
        wait_until("a node of the null store listens", &mut servers, || {
            Ok(TcpStream::connect(addr).is_ok())
        })?;
    }
    if !env.routed {
        addrs.truncate(1);
    }
    let client = Polled { addrs, protocol: Null(Placement::new(env.nodes)) };
    Ok(Cluster::new(Store::Null, synced, servers, client))
}

/// The client names the replicas in each request, so that the nodes have nothing to look up.
struct Null(Placement);

impl Protocol for Null {
    fn node_of(&self, _: &Work<'_>, key: u32) -> usize {
        self.0.replicas(key)[0].into()
    }

    fn requests(&mut self, work: &Work<'_>, keys: &[u32], out: &mut Vec<u8>) -> Fallible<usize> {
        for key in keys {
            let (replicas, key) = (self.0.replicas(*key), super::key(*key));
            if work.write {
                append(out, Kind::Put, 0, &[&replicas, &key, work.value]);
            } else {
                append(
                    out,
                    Kind::Get,
                    0,
                    &[&replicas, &key, &(work.value.len() as u32).to_le_bytes()],
                );
            }
        }
        Ok(keys.len())
    }

    fn reply(&self, work: &Work<'_>, unread: &[u8]) -> Fallible<Option<usize>> {
        let Some(frame) = first(unread)? else { return Ok(None) };
        let awaited = if work.write { (Kind::Stored, 0) } else { (Kind::Value, work.value.len()) };
        if (frame.kind, frame.body.len()) == awaited {
            Ok(Some(frame.bytes))
        } else {
            Err(format!("the null store answered with {:?}", frame.kind).into())
        }
    }
}
