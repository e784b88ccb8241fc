//! The null store: three processes of this tool that pass messages on and keep nothing.

use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use super::{Cluster, Environment, loopback};
use crate::Fallible;
use crate::load::{Polled, Protocol, Work};
use crate::null_node::{Kind, append, first};
use crate::options::Store;
use crate::process::{Process, wait_until};

pub fn start(env: &mut Environment<'_>, synced: bool) -> Fallible<Cluster> {
    let ports = [env.ports.take()?, env.ports.take()?, env.ports.take()?];
    let addrs = ports.map(loopback);
    let tool = std::env::current_exe()?;
    let mut servers = Vec::new();
    // The coordinator is the last, because it connects to the others when it starts.
    for (at, addr) in addrs.iter().enumerate() {
        let home = env.home.join(format!("null-{}", addr.port()));
        let mut command = Command::new(&tool);
        command.args(["null-node", "--log", "log", "--listen", &addr.to_string()]);
        if synced {
            command.arg("--sync");
        }
        if at == 2 {
            command.arg("--replicas").arg(format!("{},{}", addrs[0], addrs[1]));
        }
        servers.push(Process::start(&mut command, &home)?);
        wait_until("a node of the null store listens", &mut servers, || {
            Ok(TcpStream::connect(addr).is_ok())
        })?;
    }
    let client = client(addrs[2]);
    Ok(Cluster {
        store: Store::Null,
        synced,
        servers,
        client: Box::new(client),
        commands: None,
        conditional: None,
    })
}

fn client(addr: SocketAddr) -> Polled<Null> {
    Polled { addr, protocol: Null }
}

struct Null;

impl Protocol for Null {
    fn requests(&mut self, work: &Work<'_>, keys: &[u32], out: &mut Vec<u8>) -> Fallible<usize> {
        for key in keys {
            let key = super::key(*key);
            if work.write {
                append(out, Kind::Put, 0, &[&key, work.value]);
            } else {
                append(out, Kind::Get, 0, &[&key, &(work.value.len() as u32).to_le_bytes()]);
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
