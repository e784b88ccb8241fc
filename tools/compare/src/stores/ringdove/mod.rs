//! Ringdove: three replicas of each key, written and read through one node or at a replica.

mod http;
mod serial;

use std::io::{Read as _, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use bytes::{Bytes, BytesMut};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Epoch, Token};
use ringdove_protocol::wire::{
    self, Answer, Basis, Frame, Get, Greeting, Hello, Kind, Level, Purpose, Put, Question, Request,
    Response,
};

use super::placement::Placement;
use super::redis::Redis;
use super::{Cluster, Environment, Missing, loopback};
use crate::Fallible;
use crate::conditional::Measure;
use crate::load::{Client, Polled, Protocol, Work};
use crate::options::{Read, Store};
use crate::process::{Process, is_installed};
use crate::stores::victim::{Front, Victim};
use http::Http;

const TIMEOUT_MS: u32 = 10_000;

pub fn missing(env: &Environment<'_>) -> Fallible<Option<Missing>> {
    let is_there = is_installed(env.ringdove, "--version")?;
    let program = env.ringdove.display().to_string();
    let build = "cargo build --profile dist --bin ringdove";
    Ok((!is_there).then(|| Missing::new(&program, build)))
}

pub fn start(env: &mut Environment<'_>, synced: bool) -> Fallible<Cluster> {
    let ports = env.ports.take_several(env.nodes)?;
    let seeds = Vec::from_iter(ports.iter().map(|port| loopback(*port).to_string())).join(",");
    // A relative path would not resolve from the working directory of the node.
    let program = if env.ringdove.components().count() > 1 {
        env.ringdove.canonicalize()?
    } else {
        env.ringdove.to_owned()
    };
    let mut servers = Vec::new();
    for &port in &ports {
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
    let all = members(loopback(ports[0]), env.nodes)?;
    let nodes = env.nodes;
    let protocol = move |level| Ringdove {
        placement: Placement::new(nodes),
        level,
        value: Bytes::new(),
        request: 0,
    };
    let native = |level| {
        let addrs = if env.routed { all.clone() } else { vec![all[0]] };
        Polled { addrs, protocol: protocol(level) }
    };
    let fronts = vec![
        Front::of(Store::Ringdove.name(), loopback(ports[0]), move || protocol(Level::Quorum)),
        Front::of("ringdove-redis", loopback(ports[0]), || Redis::RINGDOVE),
    ];
    let victims = move || Ok(vec![Victim { role: "any other", server: 2, fronts: fronts.clone() }]);
    let redis = || Polled { addrs: vec![all[0]], protocol: Redis::RINGDOVE };
    let readers: [(Read, Box<dyn Client>); 3] = [
        (Read::One, Box::new(native(Level::One))),
        (Read::Redis, Box::new(redis())),
        (Read::Http, Box::new(Polled { addrs: vec![all[0]], protocol: Http })),
    ];
    Ok(Cluster {
        victims: Some(Box::new(victims)),
        readers: readers.into(),
        commands: Some(redis()),
        conditional: Some((serial::measure as Measure, all.clone())),
        ..Cluster::new(Store::Ringdove, synced, servers, native(Level::Quorum))
    })
}

/// The addresses of the members in their order. Fails unless all of them have founded the cluster
/// together, because only then does it have the ring of [`Placement`].
fn members(node: SocketAddr, nodes: u8) -> Fallible<Vec<SocketAddr>> {
    let mut stream = TcpStream::connect(node)?;
    greet(&mut stream)?;
    let mut ask = |question| {
        let (mut out, token, message) = (Vec::new(), Token(0), Request::Question(question));
        let frame = Frame { slot: token.slot(), epoch: Epoch(0), request: 1, token, message };
        wire::encode(&frame, &mut out)?;
        let (header, body) = exchange(&mut stream, &out)?;
        Fallible::Ok(Frame::<Response>::decode(header, &body)?.message)
    };
    let (Response::Answer(Answer::Ring(ring)), Response::Answer(Answer::Members(mut members))) =
        (ask(Question::Ring)?, ask(Question::Members)?)
    else {
        return Err("Ringdove does not tell its ring".into());
    };
    members.sort_by_key(|member| member.number);
    let position = |name: &String| members.iter().position(|member| member.name == *name);
    let replica_sets = ring.partitions.iter().map(|it| it.owners.iter().filter_map(position));
    if !Placement::new(nodes).is(replica_sets) {
        return Err("the nodes of Ringdove have not founded their cluster together".into());
    }
    members.iter().map(|member| Ok(member.addr.parse()?)).collect()
}

fn greet(stream: &mut TcpStream) -> Fallible<()> {
    let mut hello = Vec::new();
    let purpose = Purpose::Client { name: "compare".to_owned() };
    Greeting::Hello(Hello::new(purpose)).encode(&mut hello)?;
    exchange(stream, &hello).map(drop)
}

/// Sends a frame, and awaits the one that answers it.
fn exchange(stream: &mut TcpStream, frame: &[u8]) -> Fallible<(wire::Header, Bytes)> {
    stream.write_all(frame)?;
    let (mut unread, mut buffer) = (BytesMut::new(), [0; 4096]);
    loop {
        if let Some(answer) = wire::split_raw(&mut unread)? {
            return Ok(answer);
        }
        let read = stream.read(&mut buffer)?;
        if read == 0 {
            return Err("Ringdove closed the connection".into());
        }
        unread.extend_from_slice(&buffer[..read]);
    }
}

struct Ringdove {
    placement: Placement,
    level: Level,
    /// The value of the last batch, which the next one shares.
    value: Bytes,
    request: u64,
}

impl Protocol for Ringdove {
    fn greet(&mut self, stream: &mut TcpStream) -> Fallible<()> {
        greet(stream)
    }

    fn node_of(&self, _: &Work<'_>, key: u32) -> usize {
        self.placement.replicas(key)[0].into()
    }

    fn requests(&mut self, work: &Work<'_>, keys: &[u32], out: &mut Vec<u8>) -> Fallible<usize> {
        if self.value != work.value {
            self.value = Bytes::copy_from_slice(work.value);
        }
        for key in keys {
            self.request += 1;
            let key = Key::new("default", &super::key(*key))?;
            let token = Token::of(&key);
            let (level, timeout_ms, forwarded) = (self.level, TIMEOUT_MS, false);
            let message = if work.write {
                Request::from(Put {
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
                Request::from(Get { key, floor: Bytes::new(), level, timeout_ms, forwarded })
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
                let message = Frame::<Response>::decode(header, &body)?.message;
                Err(format!("Ringdove answered {message:?}").into())
            }
        }
    }
}
