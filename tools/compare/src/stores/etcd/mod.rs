//! etcd: three members. Writes and linearizable reads go through all of them, and etcd fsyncs each
//! write.

mod grpc;
mod message;
mod transactions;

use std::cell::RefCell;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::runtime::Runtime;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::timeout;

use super::{Cluster, Environment, Missing, Victims, loopback};
use crate::Fallible;
use crate::conditional::Measure;
use crate::load::{Client, REPLY_TIMEOUT, Work};
use crate::options::Store;
use crate::process::{Process, check_interrupted, is_installed, wait_until};
use crate::stores::victim::{Caller, Front, Victim};
use crate::window::{Cell, Data, Run, Window};
use grpc::{Channel, Reply};

const PROGRAM: &str = "etcd";
/// etcd takes at most 128 operations and 1.5 MiB at once.
const FILLED_AT_ONCE: usize = 100;
const BYTES_AT_ONCE: usize = 1 << 20;

pub fn missing() -> Fallible<Option<Missing>> {
    let is_there = is_installed(Path::new(PROGRAM), "--version")?;
    Ok((!is_there).then(|| Missing::new(PROGRAM, "apt-get install etcd-server")))
}

pub fn start(env: &mut Environment<'_>) -> Fallible<Cluster> {
    let mut ports = Vec::new();
    for _ in 0..3 {
        ports.push((env.ports.take()?, env.ports.take()?));
    }
    let url = |port: u16| format!("http://{}", loopback(port));
    let members = ports.iter().map(|(_, peers)| format!("member-{peers}={}", url(*peers)));
    let members = Vec::from_iter(members).join(",");
    let mut servers = Vec::new();
    for (clients, peers) in &ports {
        let mut command = Command::new(PROGRAM);
        command.args(["--name", &format!("member-{peers}"), "--data-dir", "data"]);
        for option in ["--listen-peer-urls", "--initial-advertise-peer-urls"] {
            command.args([option, &url(*peers)]);
        }
        for option in ["--listen-client-urls", "--advertise-client-urls"] {
            command.args([option, &url(*clients)]);
        }
        command.args(["--initial-cluster", &members, "--initial-cluster-state", "new"]);
        // etcd keeps old revisions, and must not reach its quota.
        command.args(["--quota-backend-bytes", &(8_u64 << 30).to_string()]);
        servers.push(Process::start(&mut command, &env.home.join(format!("etcd-{peers}")))?);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let members = ports.iter().map(|(clients, _)| loopback(*clients)).collect();
    let client = Etcd { runtime, members };
    wait_until("each member of etcd takes writes", &mut servers, || {
        Ok(client.members.iter().all(|member| client.write_first(*member).is_ok()))
    })?;
    let conditional = Some((transactions::measure as Measure, client.members.clone()));
    let members = client.members.clone();
    let victims: Option<Victims> = Some(Box::new(move || victims(&members)));
    Ok(Cluster { conditional, victims, ..Cluster::new(Store::Etcd, true, servers, client) })
}

/// A follower and the leader. The clients use the other follower.
fn victims(members: &[SocketAddr]) -> Fallible<Vec<Victim>> {
    let leads = members.iter().map(|it| is_leader(*it)).collect::<Fallible<Vec<_>>>()?;
    let leader = leads.iter().position(|it| *it).ok_or("etcd has no leader")?;
    let member = members[(leader + 1) % members.len()];
    let front = Front { name: Store::Etcd.name(), dial: Arc::new(move || caller(member)) };
    let victim = |role, server| Victim { role, server, fronts: vec![front.clone()] };
    Ok(vec![victim("a follower", (leader + 2) % members.len()), victim("the leader", leader)])
}

fn is_leader(member: SocketAddr) -> Fallible<bool> {
    let mut stream = TcpStream::connect(member)?;
    stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
    Ok(std::io::read_to_string(stream)?.lines().any(|line| line == "etcd_server_is_leader 1"))
}

fn caller(member: SocketAddr) -> Fallible<Caller> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let tasks = LocalSet::new();
    let mut channel = tasks.block_on(&runtime, Channel::connect(member))?;
    Ok(Box::new(move |work, key| {
        tasks.block_on(&runtime, async {
            let reply = send(&mut channel, work, key).await?;
            check(work, &timeout(REPLY_TIMEOUT, reply.finish()).await??)
        })
    }))
}

async fn send(channel: &mut Channel, work: &Work<'_>, key: u32) -> Fallible<Reply> {
    let key = super::key(key);
    if work.write {
        channel.send("Put", &message::put(&key, work.value)).await
    } else {
        channel.send("Range", &message::get(&key)).await
    }
}

fn check(work: &Work<'_>, reply: &[u8]) -> Fallible<()> {
    if !work.write && message::value_bytes(reply)? != Some(work.value.len()) {
        return Err("etcd answered without the value".into());
    }
    Ok(())
}

struct Etcd {
    runtime: Runtime,
    members: Vec<SocketAddr>,
}

impl Etcd {
    fn write_first(&self, member: SocketAddr) -> Fallible<()> {
        LocalSet::new().block_on(&self.runtime, async {
            let write = async {
                let mut channel = Channel::connect(member).await?;
                channel.send("Put", &message::put(b"first", b"1")).await?.finish().await
            };
            timeout(Duration::from_secs(2), write).await?.map(drop)
        })
    }
}

impl Client for Etcd {
    fn fill(&mut self, data: &Data) -> Fallible<()> {
        let at_once = (BYTES_AT_ONCE / data.value.len()).clamp(1, FILLED_AT_ONCE);
        let keys = Vec::from_iter(0..data.keys);
        LocalSet::new().block_on(&self.runtime, async {
            let mut channel = Channel::connect(self.members[0]).await?;
            for keys in keys.chunks(at_once) {
                check_interrupted()?;
                let puts = keys.iter().map(|key| message::put(&super::key(*key), &data.value));
                let reply = channel.send("Txn", &message::transaction(puts)).await?;
                timeout(REPLY_TIMEOUT, reply.finish()).await??;
            }
            Ok(())
        })
    }

    fn measure(
        &mut self,
        cell: Cell,
        data: &Data,
        seconds: f64,
        servers: &[Process],
    ) -> Fallible<Run> {
        let window = Rc::new(RefCell::new(Window::new(servers, seconds)?));
        LocalSet::new().block_on(&self.runtime, async {
            let mut connections = JoinSet::new();
            for at in 0..usize::from(cell.connections) {
                let channel = Channel::connect(self.members[at % self.members.len()]).await?;
                let (keys, value) = (data.keys, Bytes::copy_from_slice(&data.value));
                let load = Load { cell, keys, value, window: window.clone() };
                connections.spawn_local(load.keep_busy(channel));
            }
            while let Some(ended) = connections.join_next().await {
                ended??;
            }
            Fallible::Ok(())
        })?;
        let window = Rc::into_inner(window).ok_or("a connection of etcd did not end")?;
        window.into_inner().finish()
    }
}

/// What one connection does.
struct Load {
    cell: Cell,
    keys: u32,
    value: Bytes,
    window: Rc<RefCell<Window>>,
}

impl Load {
    async fn keep_busy(self, mut channel: Channel) -> Fallible<()> {
        while !self.window.borrow().is_closed() {
            check_interrupted()?;
            let sent_at = Instant::now();
            timeout(REPLY_TIMEOUT, self.batch(&mut channel)).await??;
            self.window.borrow_mut().count(self.cell.pipe.into(), sent_at)?;
        }
        Ok(())
    }

    async fn batch(&self, channel: &mut Channel) -> Fallible<()> {
        let work = Work { write: self.cell.writes(), command: None, value: &self.value };
        let mut replies = Vec::new();
        for _ in 0..self.cell.pipe {
            replies.push(send(channel, &work, rand::random_range(0..self.keys)).await?);
        }
        for reply in replies {
            check(&work, &reply.finish().await?)?;
        }
        Ok(())
    }
}
