//! Ringdove: three nodes with three replicas, written and read at quorum through one of them.

mod serial;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use bytes::{Bytes, BytesMut};
use ringdove::key::Key;
use ringdove::ring::{Epoch, Token};
use ringdove::wire::{
    self, Basis, Frame, Get, Greeting, Hello, Kind, Level, Message, Purpose, Put,
};

use super::redis::Redis;
use super::{Cluster, Environment, Missing, loopback};
use crate::Fallible;
use crate::conditional::{Measure, measure};
use crate::load::{Polled, Protocol, Work};
use crate::options::Store;
use crate::process::{Process, is_installed};
use serial::Serial;

const TIMEOUT_MS: u32 = 10_000;

pub fn missing(env: &Environment<'_>) -> Fallible<Option<Missing>> {
    let is_there = is_installed(env.ringdove, "--version")?;
    let program = env.ringdove.display().to_string();
    let build = "cargo build --profile dist --bin ringdove";
    Ok((!is_there).then(|| Missing::new(&program, build)))
}

pub fn start(env: &mut Environment<'_>, synced: bool) -> Fallible<Cluster> {
    let ports = [env.ports.take()?, env.ports.take()?, env.ports.take()?];
    let seeds = ports.map(|port| loopback(port).to_string()).join(",");
    // A relative path would not resolve from the working directory of the node.
    let program = if env.ringdove.components().count() > 1 {
        env.ringdove.canonicalize()?
    } else {
        env.ringdove.to_owned()
    };
    let mut servers = Vec::new();
    for port in ports {
        let home = env.home.join(format!("ringdove-{port}"));
        let mut command = Command::new(&program);
        command.args(["start", "--listen", &loopback(port).to_string(), "--seeds", &seeds]);
        command.args(["--data", "data", "--pages", "."]);
        command.args(["--sync", if synced { "always" } else { "os" }]);
        servers.push(Process::start(&mut command, &home)?);
    }
    let home = env.home.join(format!("ringdove-status-{}", ports[0]));
    let mut status = Command::new(&program);
    status.args(["--endpoint", &seeds, "status", "--wait", "1m"]);
    Process::start(&mut status, &home)?.finish()?;
    let protocol = Ringdove { value: Bytes::new(), request: 0 };
    let client = Polled { addr: loopback(ports[0]), protocol };
    let commands = Some(Polled { addr: client.addr, protocol: Redis { waits: false } });
    let conditional = Some((measure::<Serial> as Measure, ports.map(loopback).to_vec()));
    Ok(Cluster {
        store: Store::Ringdove,
        synced,
        servers,
        client: Box::new(client),
        commands,
        conditional,
    })
}

struct Ringdove {
    /// The value of the last batch, which the next one shares.
    value: Bytes,
    request: u64,
}

impl Protocol for Ringdove {
    fn greet(&mut self, stream: &mut TcpStream) -> Fallible<()> {
        let mut hello = Vec::new();
        let purpose = Purpose::Client { name: "compare".to_owned() };
        Greeting::Hello(Hello::new(purpose)).encode(&mut hello)?;
        stream.write_all(&hello)?;
        let (mut unread, mut buffer) = (BytesMut::new(), [0; 4096]);
        while wire::split_raw(&mut unread)?.is_none() {
            let read = stream.read(&mut buffer)?;
            if read == 0 {
                return Err("Ringdove refused the connection".into());
            }
            unread.extend_from_slice(&buffer[..read]);
        }
        Ok(())
    }

    fn requests(&mut self, work: &Work<'_>, keys: &[u32], out: &mut Vec<u8>) -> Fallible<usize> {
        if self.value != work.value {
            self.value = Bytes::copy_from_slice(work.value);
        }
        for key in keys {
            self.request += 1;
            let key = Key::new("default", &super::key(*key))?;
            let token = Token::of(&key);
            let (level, timeout_ms, forwarded) = (Level::Quorum, TIMEOUT_MS, false);
            let message = if work.write {
                Message::Put(Put {
                    key,
                    value: Some(self.value.clone()),
                    basis: Basis::Overwrite,
                    level,
                    strict: true,
                    operation: rand::random(),
                    again: false,
                    writer: "compare".to_owned(),
                    timeout_ms,
                    forwarded,
                })
            } else {
                Message::Get(Get { key, floor: Bytes::new(), level, timeout_ms, forwarded })
            };
            let (slot, epoch, request) = (token.slot(), Epoch(0), self.request);
            wire::encode(&Frame { slot, epoch, request, token, message }, out)?;
        }
        Ok(keys.len())
    }

    fn reply(&self, work: &Work<'_>, unread: &[u8]) -> Fallible<Option<usize>> {
        let Some(header) = wire::peek(unread)? else { return Ok(None) };
        let bytes = header.frame_bytes();
        if unread.len() < bytes {
            return Ok(None);
        }
        match header.kind {
            Kind::PutReply if work.write => Ok(Some(bytes)),
            // A reply that is not longer than the value cannot contain it.
            Kind::GetReply if !work.write && bytes > work.value.len() => Ok(Some(bytes)),
            _ => {
                let body = Bytes::copy_from_slice(&unread[wire::HEADER_BYTES..bytes]);
                let message = wire::decode(header, body)?.message;
                Err(format!("Ringdove answered {message:?}").into())
            }
        }
    }
}
