//! The commands of the golden scripts. A command in parentheses runs without showing its output.
//!
//! `renew` and a `do` that writes go to the preferred replica
//! of their key, except at level one. A script chooses that replica by its key. Of n1, n2 and n3,
//! `e` and `q` prefer n1 and then n2, `x` prefers n1 and then n3, `k` prefers n2, and `j` prefers n3.
//! Only a script that needs several coordinators for a key, or another one, has `coordinator=any`.
//!
//! ```text
//! cluster [nodes=5] [replicas=1,2,3] [shards=1,…] [anti-entropy] [scrub]
//!         [siblings=N] [page=BYTES] [frame=BYTES] [hints=BYTES] [log=N]
//!         [zones=a,a,b,…] [step=N [write=N]] [transaction=N]
//!         [coordinator=any]        every bucket has this policy: the replica that is asked coordinates
//!         [history=MS]             the bucket keeps history
//! put n1 k v [level=L] [strict] [seen=NAME | overwrite] [op=N] [again] [age=MS] [ttl=MS] [as=NAME]
//!         [routed]                 as a Redis client sends it
//! delete n1 k …                    takes the options of put
//! renew n1 k [ttl=MS] [nx] [xx] [gt] [lt] [level=L] [read=L] [strict] [only=NAME]
//!                                  without a TTL, the value no longer expires
//! get n1 k [level=L] [floor=NAME] [as=NAME]
//! do n1 k "incr 5" "get" … [level=L] [read=L] [strict] [multi] [serial] [begin] [plain]
//!                                  sends commands, waits a moment, and shows only the answer
//!                                  with `begin`, no time passes
//!                                  with `plain`, they stand for a plain read and write
//!                                  all of these take [local] [available] [timeout=MS]
//!                                  a key such as "tagged:b/k" is in that bucket
//! batch n1 "k incr 5" "j get" …    sends commands for these keys in one batch, to a node with one shard
//!                                  it takes [level=L] [read=L] [local] [available]
//!
//! cut n1 n2 · mend                 loses messages in one direction; ends that
//!                                  the sender notices no loss, and waits for its timeout or a `break`
//! hold n1 n2 · hold kind=Page      holds messages back
//! deliver · drop · release         delivers the first held one; loses all; stops holding
//! break n1 n2                      breaks the connection
//! double                           delivers every message twice
//! later n1                         makes disk reads asynchronous
//! split "1,2" "3,4,5" · suspect n1 n2 · up · stop n1 · start n1 · crash n1 · heal
//! suspect n1 n2 relayed            n1 also knows that other members reach n2
//! resume n1                        restarts with the actor ID that the process began with
//! reboot n1                        starts a stopped node, which cannot prove that it has lost nothing
//! return n1                        starts a stopped node, which takes its keys back with a handover
//! slow n1 · well n1                begins and ends the verdict that the node is slow
//! clock n1 behind=MS               sets the node's wall clock back
//!
//! hold-fsync n1 · fsync n1         holds the node's fsyncs back; lets them complete
//! fail-fsync n1 · poison n1        fails the next fsync; fails all that wait
//! full n1                          restarts without memory for any key
//! corrupt n1 k                     flips a bit of k's first value
//! save n1 [copy=NAME]              makes a backup of the disks
//! restore n1 [copy=NAME] [noticed] replaces the disks with the backup
//! rewind n1 · report-rollback n1   the same with its memory; a member tells it so
//! wake n1                          the node finds that a minute has passed
//! salvage n1 k                     corrupts the batch that stored k, and salvages the rest
//!
//! refuse n1 actor=N                proposes the actor ID of n1's N-th start for retirement
//! list n1 actor=N [late=n2]        lists it as retired, if all nodes agree
//!                                  with `serial`, both mean the ID of its serial operations
//! outdate n1                       gives a node the previous ring
//! learn [n1]                       gives one node, or all, the newest ring
//! ring STEP [late="n2,n3"]         decides a ring, which the late nodes do not learn of:
//!   prepare n4 [for n1] · switch · give n5 · take-out · lose n1 · finish · forget n1
//!   finish-if-done                 ends the step if the leader would, by the reports so far
//!   copies "a=3" "b=3"             sets the replication factor
//!   leave n1 · left n1             a member is leaving; it has left
//!   zone n1 a                      a member changes its zone at once
//!   apply-zone n1 a                an operator asks for that
//!   restores                       the restores that were reported get their new epoch
//!   history MS · history off       changes the period of the bucket's history
//!   prepare-history                advances its preparation if the leader would
//!   give-up n1                     an operator gives up the data of a member
//!
//! wait 2s · show k · live k · segments k · hints n4 · short n1 · relayed n1 · status n1 · backlog n1
//! mark NAME                        notes the time, which commands name as @NAME, and lets 10 ms pass
//! intents k · versions k · diverted n1 · explain n1 k · siblings n1 · keys n1 [prefix] [bucket=NAME] · answer
//! ```

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Write as _;
use std::time::Duration;

use bytes::Bytes;
use ringdove_protocol::causality::Actor;
use ringdove_protocol::key::{Key, is_serial_bucket};
use ringdove_protocol::ring::{Epoch, Token};
use ringdove_protocol::types::{Subkey, VersionName};
use ringdove_protocol::wire::{
    Action, Answer, Basis, BatchTerms, Commands, Conditions, Frame, Get, Level, Operation, Put,
    Question, Renew, Request, Response, Ttl, Write,
};

use super::cluster::{Cluster, Plan, keep_history};
use super::steps::member;
use super::{batches, commands, trace};
use crate::shard::{BatchOrigin, Event};
use crate::storage::{DiskCall, Options, Store};

#[derive(Default)]
pub(super) struct ScriptRunner {
    cluster: Option<Cluster>,
    contexts: BTreeMap<String, Bytes>,
    /// The requests whose returned context will be kept, and the name for each context.
    wanted: BTreeMap<u64, String>,
    requests: u64,
    /// The times that `mark` has noted.
    times: BTreeMap<String, u64>,
}

struct Args {
    named: BTreeMap<String, String>,
    plain: Vec<String>,
}

impl Args {
    fn of(command: &goldenscript::Command) -> Result<Self, Box<dyn Error>> {
        let (mut named, mut plain) = (BTreeMap::new(), Vec::new());
        for argument in &command.args {
            match argument {
                goldenscript::Argument::Positional(value) => plain.push(value.clone()),
                goldenscript::Argument::KeyValue(key, value) => {
                    named.insert(key.clone(), value.clone());
                }
                other => return Err(format!("unknown kind of argument: {other:?}").into()),
            }
        }
        Ok(Args { named, plain })
    }

    fn node(&self, at: usize) -> Result<u16, Box<dyn Error>> {
        let name = self.plain.get(at).ok_or("a node is missing")?;
        Ok(name.trim_start_matches('n').parse()?)
    }

    fn key(&self, at: usize) -> Result<Key, Box<dyn Error>> {
        let name = self.plain.get(at).ok_or("a key is missing")?;
        let in_serial = name.split_once('/').filter(|(bucket, _)| is_serial_bucket(bucket));
        let (bucket, key) = in_serial.unwrap_or(("default", name));
        Ok(Key::new(bucket, key.as_bytes())?)
    }

    fn has(&self, word: &str) -> bool {
        self.plain.iter().any(|plain| plain == word)
    }

    fn number(&self, name: &str) -> Result<Option<u64>, Box<dyn Error>> {
        Ok(self.named.get(name).map(|number| number.parse()).transpose()?)
    }

    fn actor(&self) -> Result<Actor, Box<dyn Error>> {
        let actor = Actor::new(self.node(0)?, self.number("actor")?.ok_or("actor=")?);
        Ok(if self.plain.iter().any(|it| it == "serial") { actor.serial() } else { actor })
    }

    /// The nodes that do not learn of the new ring.
    fn late(&self) -> Result<Vec<u16>, Box<dyn Error>> {
        let names = self.named.get("late").into_iter().flat_map(|names| names.split(','));
        names.map(|name| Ok(member(name)?.0)).collect()
    }

    fn level(&self) -> Result<Level, Box<dyn Error>> {
        Ok(self.named.get("level").map_or(Ok(Level::Quorum), |level| level.parse())?)
    }
}

impl ScriptRunner {
    fn cluster(&mut self) -> &mut Cluster {
        self.cluster.get_or_insert_with(|| Cluster::new(Plan::default()))
    }

    fn found(&mut self, args: &Args) -> Result<(), Box<dyn Error>> {
        let mut plan = Plan::default();
        plan.nodes = args.number("nodes")?.map_or(plan.nodes, |nodes| nodes as u16);
        if let Some(shards) = args.named.get("shards") {
            plan.shards = shards.split(',').map(str::parse).collect::<Result<_, _>>()?;
        }
        if let Some(replicas) = args.named.get("replicas") {
            plan.replica_set = replicas.split(',').map(str::parse).collect::<Result<_, _>>()?;
        }
        if let Some(zones) = args.named.get("zones") {
            plan.zones = zones.split(',').map(str::to_owned).collect();
        }
        if let Some(coordinator) = args.named.get("coordinator") {
            plan.coordinator = coordinator.parse()?;
        }
        let history_ms = args.number("history")?;
        if history_ms.is_some() {
            keep_history(&mut plan.policies, history_ms);
            plan.policies.end_preparation(0);
        }
        if args.has("scrub") {
            plan.config.scrub_interval = Duration::from_secs(3);
        }
        if args.has("anti-entropy") {
            plan.config.anti_entropy_interval = Duration::from_secs(1);
        }
        if let Some(most) = args.number("siblings")? {
            (plan.config.siblings_max, plan.config.siblings_warn) = (most as usize, most as usize);
        }
        plan.config.page_bytes = args.number("page")?.unwrap_or(plan.config.page_bytes);
        plan.config.frame_values_max =
            args.number("frame")?.unwrap_or(plan.config.frame_values_max);
        plan.config.delete_log_max = args.number("log")?.unwrap_or(plan.config.delete_log_max);
        plan.config.hint_bytes_max = args.number("hints")?.unwrap_or(plan.config.hint_bytes_max);
        if let Some(members) = args.number("step")? {
            plan.config.members_per_step = members as usize;
            plan.config.members_per_write = args.number("write")?.unwrap_or(members) as usize;
        }
        if let Some(members) = args.number("transaction")? {
            plan.config.members_per_transaction = members as usize;
        }
        self.cluster = Some(Cluster::new(plan));
        Ok(())
    }

    fn put(&mut self, args: &Args, value: Option<Bytes>) -> Result<(), Box<dyn Error>> {
        let put = self.put_of(args, value)?;
        let write = Write::from(put).with_ttl(args.number("ttl")?.map(Ttl::of_ms));
        let write = Write { age_ms: args.number("age")?, ..write };
        self.request(args, Token::of(&write.put.key), Request::Put(write))
    }

    fn renew(&mut self, args: &Args) -> Result<(), Box<dyn Error>> {
        let now_ms = self.cluster().now(args.node(0)?).wall_ms;
        let read = args.named.get("read").map_or(args.level(), |level| Ok(level.parse()?))?;
        let mut renew = Renew::new(args.number("ttl")?.map(|ms| now_ms + ms), read);
        let [without_ttl, with_ttl, later, earlier] =
            ["nx", "xx", "gt", "lt"].map(|it| args.has(it));
        renew.conditions = Conditions { without_ttl, with_ttl, later, earlier };
        if let Some(name) = args.named.get("only") {
            renew.only = self.contexts.get(name).ok_or("no such context")?.clone();
        }
        let Put { key, level, strict, timeout_ms, .. } = self.put_of(args, None)?;
        let operation = Operation::new(key, Action::Renew(renew))
            .with_level(level, strict)
            .with_timeout_ms(timeout_ms);
        self.request(args, Token::of(&operation.key), Request::Operation(operation))
    }

    fn send_commands(&mut self, args: &Args) -> Result<(), Box<dyn Error>> {
        let is_command = |word: &&String| {
            !["strict", "local", "available", "multi", "serial", "begin", "plain"]
                .contains(&word.as_str())
        };
        let parsed =
            args.plain.iter().skip(2).filter(is_command).map(|it| commands::parse(it, &self.times));
        let Put { key, level, strict, writer, timeout_ms, .. } = self.put_of(args, None)?;
        let read = args.named.get("read").map_or(Ok(level), |it| it.parse())?;
        let mut commands = Commands::new(parsed.collect::<Result<_, _>>()?, read, writer);
        if commands.history().is_some() {
            "admin".clone_into(&mut commands.writer);
        }
        commands.operation = args.number("op")?.and_then(|it| u128::from(it).try_into().ok());
        commands.age_ms = args.number("age")?;
        commands.is_transaction = args.has("multi");
        commands.is_read_and_write = args.has("plain");
        commands.is_serial |= args.has("serial");
        let operation = Operation::new(key, Action::Commands(commands))
            .with_level(level, strict)
            .with_timeout_ms(timeout_ms);
        self.request(args, Token::of(&operation.key), Request::Operation(operation))?;
        self.cluster().settle();
        // A node that is behind waits for writes in flight before it pulls the slot.
        if !args.has("begin") {
            self.cluster().wait(Duration::from_millis(30));
        }
        self.cluster().trace.retain(|line| line.contains("=> client"));
        Ok(())
    }

    fn put_of(&self, args: &Args, value: Option<Bytes>) -> Result<Put, Box<dyn Error>> {
        let basis = match args.named.get("seen") {
            Some(name) => Basis::Context(self.contexts.get(name).ok_or("no such context")?.clone()),
            None if args.has("overwrite") => Basis::Overwrite,
            None => Basis::Blind,
        };
        Ok(Put {
            key: args.key(1)?,
            value,
            basis,
            level: args.level()?,
            strict: args.has("strict"),
            operation: args.number("op")?.unwrap_or(0).into(),
            again: args.has("again"),
            writer: "ann".into(),
            timeout_ms: args.number("timeout")?.unwrap_or(3_000).try_into()?,
            forwarded: false,
        })
    }

    fn request(
        &mut self,
        args: &Args,
        token: Token,
        message: Request,
    ) -> Result<(), Box<dyn Error>> {
        self.requests += 1;
        let request = self.requests;
        if let Some(name) = args.named.get("as") {
            self.wanted.insert(request, name.clone());
        }
        let options = ringdove_protocol::wire::Options::NONE.with_local(args.has("local"));
        let options = options.with_routed(args.has("routed"));
        let message = message.with_options(options.with_available(args.has("available")));
        let frame = Frame { slot: token.slot(), epoch: Epoch(1), request, token, message };
        self.cluster().client(args.node(0)?, frame);
        Ok(())
    }

    /// Keeps the contexts of the replies to requests with `as=NAME`.
    fn note_contexts(&mut self) {
        let Some(cluster) = &self.cluster else { return };
        for (request, name) in &self.wanted {
            match cluster.reply(*request).map(|frame| &frame.message) {
                Some(Response::PutReply(reply)) => {
                    self.contexts.insert(name.clone(), reply.context.clone());
                }
                Some(Response::GetReply(reply)) => {
                    self.contexts.insert(name.clone(), reply.context.clone());
                }
                Some(_) | None => {}
            }
        }
    }

    fn show(&mut self, key: &Key) -> Result<String, Box<dyn Error>> {
        let (mut out, slot) = (String::new(), Token::of(key).slot());
        let cluster = self.cluster();
        for node in cluster.nodes() {
            if !cluster.runs(node) {
                writeln!(out, "n{node} does not run")?;
                continue;
            }
            let store = cluster.shard(node, slot).store();
            let (entry, clock) = (store.entry(slot, key).unwrap_or_default(), store.clock(slot));
            if entry.is_empty() && clock.is_empty() {
                continue;
            }
            let dots = entry.dots().map(trace::dot).chain(trace::renewals(entry.renewals()));
            let dots: Vec<String> = dots.collect();
            let residual = if entry.residual().is_empty() {
                String::new()
            } else {
                format!(" residual={}", trace::set(entry.residual()))
            };
            let deletes: Vec<String> =
                store.deletes(slot).map(|(dot, _)| trace::dot(dot)).collect();
            let log = if deletes.is_empty() {
                String::new()
            } else {
                format!(" log=[{}]", deletes.join(" "))
            };
            let mark = if store.mark(slot).is_empty() {
                String::new()
            } else {
                format!(" mark={}", trace::set(store.mark(slot)))
            };
            let (dots, clock) = (dots.join(" "), trace::set(clock));
            writeln!(out, "n{node} holds [{dots}] clock={clock}{residual}{log}{mark}")?;
        }
        Ok(out)
    }

    /// Shows how many intents and commit records the first replica of a key's slot has.
    fn intents(&mut self, key: &Key) -> String {
        let slot = Token::of(key).slot();
        let cluster = self.cluster();
        let node = cluster.ring.replica_set(slot)[0].0;
        let store = cluster.shard(node, slot).store();
        let count = |key: Key| store.entry(slot, &key).map_or(0, |it| it.values().len());
        let intents = count(Subkey::intent_of(slot));
        format!("{key}: intents={intents} records={}\n", count(Subkey::commit_records_of(slot)))
    }

    /// Shows the versions that each node has of a key.
    fn versions(&mut self, key: &Key) -> Result<String, Box<dyn Error>> {
        let mut out = String::new();
        let token = Token::of(key);
        let cluster = self.cluster();
        for node in cluster.ring.replica_set(token.slot()) {
            let store = cluster.shard(node.0, token.slot()).store();
            let rows = store.subkeys(token, &Subkey::first_position(&key.history()));
            let names = rows
                .filter(|(_, entry)| !entry.values().is_empty())
                .filter_map(|(it, _)| VersionName::of(&it));
            let text = |it: VersionName| {
                format!("{} at {}", if it.is_marker { "marker" } else { "value" }, it.stamp)
            };
            writeln!(out, "n{node} has [{}]", Vec::from_iter(names.map(text)).join(", "))?;
        }
        Ok(out)
    }

    /// Shows why each node's log keeps records of a key.
    fn live(&mut self, key: &Key) -> Result<String, Box<dyn Error>> {
        let (mut out, cluster) = (String::new(), self.cluster());
        for node in cluster.nodes() {
            let (mut store, _) = Store::open(cluster.disk(node).copy(0), Options::default())?;
            let live = store.live()?.into_iter().filter(|live| live.key == *key);
            let kept_for: Vec<&str> = live.map(|live| live.kept_for).collect();
            if !kept_for.is_empty() {
                writeln!(out, "n{node} keeps records for {}", kept_for.join(", "))?;
            }
        }
        Ok(out)
    }

    /// Shows the segments in which each node's log has the values of a key.
    fn segments(&mut self, key: &Key) -> Result<String, Box<dyn Error>> {
        let mut out = String::new();
        let cluster = self.cluster();
        for node in cluster.nodes() {
            let (store, _) = Store::open(cluster.disk(node).copy(0), Options::default())?;
            let entry = store.entry(Token::of(key).slot(), key).unwrap_or_default();
            for (dot, pointer) in entry.values() {
                writeln!(
                    out,
                    "n{node} has counter {} in segment {}",
                    dot.counter, pointer.segment
                )?;
            }
        }
        Ok(out)
    }

    fn hints(&mut self, node: u16) -> Result<String, Box<dyn Error>> {
        let mut out = String::new();
        let slot = ringdove_protocol::ring::Slot::new(0).expect("slot 0");
        let shard = self.cluster().shard(node, slot);
        for (_, hint) in shard.store().hints() {
            let dots: Vec<String> = hint.delta.dots().map(trace::dot).collect();
            writeln!(out, "n{node} owes n{} {} [{}]", hint.owed_to, hint.key, dots.join(" "))?;
        }
        let m = shard.metrics();
        writeln!(
            out,
            "n{node} created={} delivered={} superseded={} pending={}",
            m.hints_created, m.hints_delivered, m.hints_superseded, m.hints_pending
        )?;
        Ok(out)
    }

    fn explained(&self) -> Result<String, Box<dyn Error>> {
        let cluster = self.cluster.as_ref().ok_or("nothing was asked")?;
        let reply = cluster.reply(self.requests).ok_or("no answer")?;
        let mut out = String::new();
        match &reply.message {
            Response::Answer(Answer::Explain(explanation)) => {
                for replica in &explanation.replicas {
                    let role = if replica.owner { "replica" } else { "not a replica" };
                    writeln!(out, "{} ({role})", replica.name)?;
                    for value in &replica.values {
                        let text = String::from_utf8_lossy(&value.head);
                        writeln!(
                            out,
                            "  {text:?} written by {} via {}, saw {} others",
                            value.written_by,
                            value.via,
                            value.saw.len()
                        )?;
                    }
                    if !replica.replaced.is_empty() {
                        writeln!(out, "  replaced there: {}", replica.replaced.len())?;
                    }
                    for hint in &replica.hints {
                        let text = hint.values.iter().map(|v| String::from_utf8_lossy(&v.head));
                        writeln!(out, "  owes {} {:?}", hint.owed_to, text.collect::<Vec<_>>())?;
                    }
                }
                writeln!(out, "missing {:?}", explanation.missing)?;
            }
            Response::Answer(Answer::Siblings(list)) => {
                for line in &list.keys {
                    let key = String::from_utf8_lossy(&line.key);
                    writeln!(out, "{}/{key} has {} values", line.bucket, line.siblings)?;
                }
                writeln!(out, "more={} missing {:?}", list.more, list.missing)?;
            }
            Response::ClusterAnswer(ringdove_protocol::wire::ClusterAnswer::Keys(page)) => {
                for line in page.keys.iter().map(|line| &line.info) {
                    let key = String::from_utf8_lossy(&line.key);
                    writeln!(out, "{}/{key} has {} values", line.bucket, line.siblings)?;
                }
                writeln!(out, "more={} missing {:?}", !page.next.is_empty(), page.missing)?;
            }
            other => return Err(format!("not an answer: {other:?}").into()),
        }
        Ok(out)
    }

    fn ask(&mut self, args: &Args, token: Token, question: Question) -> Result<(), Box<dyn Error>> {
        self.request(args, token, Request::Question(question))
    }

    fn faults(&mut self, name: &str, args: &Args) -> Result<(), Box<dyn Error>> {
        let cluster = self.cluster();
        match name {
            "cut" => drop(cluster.cut.insert((args.node(0)?, args.node(1)?))),
            "mend" => cluster.cut.clear(),
            "hold" => match args.named.get("kind") {
                Some(kind) => cluster.held_kind = Some(kind.clone()),
                None => drop(cluster.held.insert((args.node(0)?, args.node(1)?))),
            },
            "deliver" => cluster.deliver_held().ok_or("nothing waits")?,
            "drop" => cluster.drop_held(),
            "release" => {
                cluster.held.clear();
                cluster.held_kind = None;
            }
            "up" => cluster.all_up(),
            "hold-fsync" => drop(cluster.unsyncing.insert(args.node(0)?)),
            "fsync" => drop(cluster.unsyncing.remove(&args.node(0)?)),
            "fail-fsync" => cluster.disk(args.node(0)?).fail_next(DiskCall::Sync),
            "break" => cluster.break_lane(args.node(0)?, args.node(1)?),
            "suspect" => {
                let (node, other) = (args.node(0)?, args.node(1)?);
                cluster.cut_off.extend(args.has("relayed").then_some((node, other)));
                cluster.suspect(node, other);
            }
            "slow" | "well" => cluster.set_slow(args.node(0)?, name == "slow"),
            "stop" => cluster.stop(args.node(0)?),
            "start" => cluster.start(args.node(0)?),
            "return" => {
                cluster.returning.insert(args.node(0)?);
                cluster.start(args.node(0)?);
            }
            "reboot" => {
                cluster.rebooted.insert(args.node(0)?);
                cluster.start(args.node(0)?);
            }
            "resume" => cluster.resume(args.node(0)?),
            "rewind" => cluster.rewind(args.node(0)?),
            "report-rollback" => cluster.report_rollback(args.node(0)?),
            "wake" => cluster.wake(args.node(0)?),
            "crash" => cluster.crash(args.node(0)?),
            "save" | "restore" => {
                let copy = args.named.get("copy").map_or("", String::as_str);
                match name {
                    "save" => cluster.save(args.node(0)?, copy),
                    _ => cluster.restore(args.node(0)?, copy, args.has("noticed")),
                }
            }
            "full" => {
                cluster.full.insert(args.node(0)?);
                cluster.crash(args.node(0)?);
            }
            "corrupt" => {
                let key = args.key(1)?;
                cluster.corrupt(args.node(0)?, &key);
            }
            "salvage" => {
                let key = args.key(1)?;
                cluster.salvage(args.node(0)?, &key);
            }
            "heal" => cluster.heal(),
            "refuse" => cluster.refuse(args.actor()?),
            "outdate" => cluster.forget_retired(args.node(0)?, 1),
            "learn" if args.plain.is_empty() => cluster.all_learn(),
            "learn" => cluster.learns(args.node(0)?),
            "poison" => cluster.poison(args.node(0)?),
            "clock" => {
                let behind = args.number("behind")?.ok_or("behind=")?;
                cluster.behind_ms.insert(args.node(0)?, behind);
            }
            "later" => cluster.delay_reads(args.node(0)?),
            "double" => cluster.doubling = true,
            "split" => {
                let sides: Vec<Vec<u16>> = args
                    .plain
                    .iter()
                    .map(|side| side.split(',').map(str::parse).collect::<Result<_, _>>())
                    .collect::<Result<_, _>>()?;
                let [left, right] = sides.as_slice() else { return Err("two sides".into()) };
                cluster.split(left, right);
            }
            "wait" => {
                let time = args.plain.first().ok_or("how long?")?;
                let time = match time.strip_suffix("ms") {
                    Some(ms) => Duration::from_millis(ms.parse()?),
                    None => Duration::from_secs(time.trim_end_matches('s').parse()?),
                };
                cluster.wait(time);
            }
            other => return Err(format!("no such command: {other}").into()),
        }
        Ok(())
    }
}

impl goldenscript::Runner for ScriptRunner {
    type Command = goldenscript::Command;

    fn run(
        &mut self,
        command: &goldenscript::Command,
        _context: &goldenscript::Context,
    ) -> Result<String, Box<dyn Error>> {
        let args = Args::of(command)?;
        let mut shown = String::new();
        match command.name.as_str() {
            "cluster" => self.found(&args)?,
            "put" => {
                let text = args.plain.get(2).ok_or("a value is missing")?;
                let size = args.number("size")?.unwrap_or(0) as usize;
                let mut value = text.clone().into_bytes();
                value.resize(value.len().max(size), b'.');
                self.put(&args, Some(value.into()))?;
            }
            "delete" => self.put(&args, None)?,
            "renew" => self.renew(&args)?,
            "do" => self.send_commands(&args)?,
            "get" => {
                let (key, level) = (args.key(1)?, args.level()?);
                let floor = match args.named.get("floor") {
                    Some(name) => self.contexts.get(name).ok_or("no such context")?.clone(),
                    None => Bytes::new(),
                };
                let get = Get { key, floor, level, timeout_ms: 3_000, forwarded: false };
                self.request(&args, Token::of(&get.key), Request::from(get))?;
            }
            "list" => {
                let (actor, late) = (args.actor()?, args.late()?);
                if let Err(node) = self.cluster().list_retired(actor, &late) {
                    shown = format!("n{node} does not confirm\n");
                }
            }
            "ring" => self.cluster().step_ring(&args.plain, &args.late()?)?,
            "show" => shown = self.show(&args.key(0)?)?,
            "intents" => shown = self.intents(&args.key(0)?),
            "versions" => shown = self.versions(&args.key(0)?)?,
            "mark" => {
                let now_ms = self.cluster().now(1).wall_ms;
                self.times.insert(args.plain.first().ok_or("a name is missing")?.clone(), now_ms);
                self.cluster().wait(Duration::from_millis(10));
            }
            "segments" => shown = self.segments(&args.key(0)?)?,
            "live" => shown = self.live(&args.key(0)?)?,
            "hints" => shown = self.hints(args.node(0)?)?,
            "backlog" => {
                let node = args.node(0)?;
                let late_ms = self.cluster().shard(node, Token(0).slot()).expiry_backlog_ms();
                shown = format!("n{node} removes keys that expired {} s ago\n", late_ms / 1000);
            }
            "short" => {
                let (node, slot) = (args.node(0)?, Token(0).slot());
                let metrics = self.cluster().shard(node, slot).metrics();
                let (reads, writes) = (metrics.short_reads, metrics.short_writes);
                shown = format!("n{node} short reads={reads} writes={writes}\n");
            }
            "relayed" => {
                let (node, slot) = (args.node(0)?, Token(0).slot());
                let metrics = self.cluster().shard(node, slot).metrics();
                let (writes, resends) = (metrics.relayed_writes, metrics.relay_resends);
                shown = format!("n{node} relayed writes={writes} resends={resends}\n");
            }
            "diverted" => {
                let node = args.node(0)?;
                let diverted = self.cluster().shard(node, Token(0).slot()).metrics().diverted;
                shown = format!("n{node} diverted={diverted}\n");
            }
            "batch" => {
                let node = args.node(0)?;
                let write = args.level()?;
                let terms = BatchTerms {
                    read: args.named.get("read").map_or(Ok(write), |it| it.parse())?,
                    write,
                    local: args.has("local"),
                    available: args.has("available"),
                };
                let bodies = args.plain.iter().filter(|it| it.contains(' '));
                let batch = batches::batch_of(bodies, terms)?;
                let origin = BatchOrigin { driver: 0, batch: 0 };
                self.cluster().step(node, 0, Event::Commands(origin, batch));
            }
            "answer" => shown = self.explained()?,
            "explain" => {
                let key = args.key(1)?;
                let (bucket, bytes) = (key.bucket().to_owned(), key.key().to_vec());
                self.ask(&args, Token::of(&key), Question::Explain { bucket, key: bytes })?;
            }
            "siblings" => {
                let question = Question::Siblings { bucket: None, limit: 10 };
                self.ask(&args, Token(0), question)?;
            }
            "keys" => {
                let prefix = args.plain.get(1).cloned().unwrap_or_default().into_bytes();
                let bucket = args.named.get("bucket").cloned();
                let after = String::new();
                self.ask(&args, Token(0), Question::Keys { bucket, prefix, after, limit: 10 })?;
            }
            "status" => self.ask(&args, Token(0), Question::Status)?,
            other => self.faults(other, &args)?,
        }
        self.cluster().settle();
        self.note_contexts();
        let traced: Vec<String> = std::mem::take(&mut self.cluster().trace);
        let mut out = String::new();
        for line in traced {
            writeln!(out, "{line}")?;
        }
        Ok(out + &shown)
    }
}
