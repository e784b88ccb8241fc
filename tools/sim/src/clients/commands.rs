//! The clients of counters and collections: which calls they choose, and the requests for them.
//!
//! Invariant: a session has one call at a time. After an unknown outcome it repeats a removal or a
//! change of the TTL, as the error advises, but no addition, whose amount must be unique.
//!
//! Not here: their answers (`results`), and the promises (`checkers::commands`).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ringdove_core::shard::Origin;
use ringdove_protocol::ring::Epoch;
use ringdove_protocol::types::{Content, DataType, Range};
use ringdove_protocol::wire::{
    Action, Basis, Command, Commands, Condition, Conditions, Expiry, Frame, Get, Level, Operation,
    Options, Put, Renew, Request, Version, Write,
};

use crate::calls::{Call, CallId, Calls, Deed, FIRST_REQUEST, TypedKey, member};
use crate::cluster::Cluster;
use crate::event_queue::SimEvent;
use crate::history::Outcome;
use crate::mix::{Stage, Target};
use crate::node::{Node, WALL_START_MS};
use crate::random::SimRng;

/// For how long after its reply a write may be on its way to the other replicas, without faults.
const RIVAL_LAG: Duration = Duration::from_millis(100);

/// The driver in the origin of a call, which tells its answer from that of a plain operation.
pub(crate) const DRIVER: u16 = 1;
/// The least and greatest TTL, in milliseconds.
const TTL_MS: (u64, u64) = (50, 4_000);
/// The same where writes must have a serial order. These TTLs end after the last call.
const LONG_TTL_MS: (u64, u64) = (8_000, 12_000);
/// How likely a change of the TTL takes it away.
const PERSISTS: f64 = 0.1;
/// How likely a serial write of a string or a field has a condition.
const CONDITIONAL: f64 = 0.6;
/// How likely a serial write of a string, or a delete, requires the version of the latest read.
const IF_VERSION: f64 = 0.4;
/// The most calls in a transaction.
const PARTS_MAX: u64 = 4;
/// The first command of a serial call.
const READ_VERSION: Command = Command::Read { bytes: false };

/// The clients that send commands.
#[derive(Debug)]
pub(crate) struct Callers {
    pub(crate) rng: SimRng,
    /// How many calls are yet to be made.
    left: usize,
    /// How many sessions wait for the time of their next call.
    thinking: usize,
    /// The current stage of a directed history.
    stage: Option<Stage>,
    /// The call that each session will repeat.
    to_repeat: BTreeMap<usize, CallId>,
}

impl Callers {
    /// The clients of this seed, which make this many calls.
    pub(crate) fn new(seed: u64, calls: usize) -> Self {
        Callers {
            rng: SimRng::new(seed, "calls"),
            left: calls,
            thinking: 0,
            stage: None,
            to_repeat: BTreeMap::new(),
        }
    }

    /// Whether all calls have been made and have ended.
    pub(crate) fn done(&self, cluster: &Cluster) -> bool {
        self.left == 0 && cluster.calls.open.is_empty()
    }

    /// Whether all calls have ended, and no session is about to wake up.
    pub(crate) fn rest(&self, cluster: &Cluster) -> bool {
        self.done(cluster) && self.thinking == 0
    }

    /// Lets the sessions make the calls of a stage.
    pub(crate) fn begin_stage(&mut self, cluster: &mut Cluster, stage: Stage) {
        (self.left, self.stage) = (stage.calls, Some(stage));
        self.to_repeat.clear();
        (0..cluster.command_mix().sessions).for_each(|session| self.think(cluster, session));
    }

    /// Schedules a session's next call.
    pub(crate) fn wake_in(&mut self, cluster: &mut Cluster, session: usize, wait: Duration) {
        self.thinking += 1;
        cluster.schedule_in(wait, SimEvent::Call { session });
    }

    fn think(&mut self, cluster: &mut Cluster, session: usize) {
        let wait = self.rng.around(cluster.command_mix().think);
        self.wake_in(cluster, session, wait + Duration::from_micros(1));
    }

    /// Lets a client make its next call.
    pub(crate) fn act(&mut self, cluster: &mut Cluster, session: usize) {
        self.thinking -= 1;
        if cluster.healed || self.left == 0 {
            return;
        }
        let node = self.choose_node(cluster, session);
        if cluster.nodes[node].process.is_none() {
            return self.think(cluster, session);
        }
        self.left -= 1;
        let id = cluster.calls.all.len();
        let repeated = self.to_repeat.remove(&session).map(|id| &cluster.calls.all[id]);
        cluster.counts.repeated_calls += u64::from(repeated.is_some());
        let key = repeated.map(|it| it.key).or(self.stage.map(|it| it.key));
        let key = key.unwrap_or_else(|| self.rng.index(cluster.calls.keys.len()));
        let deed = repeated.map(|it| it.deed).unwrap_or_else(|| match self.stage {
            Some(Stage { target: Target::OthersBesideReader, .. }) if session == 0 => Deed::Read,
            _ => self.choose_deed(cluster, id, key),
        });
        let later = self.choose_later_deeds(cluster, key, deed);
        let (mix, workload) = (cluster.command_mix(), &cluster.mix.workload);
        let types = &cluster.calls.keys[key].types;
        let has_plain_form = match deed {
            Deed::Read => types[0] == DataType::String,
            Deed::Write { cell, .. } => types[cell] == DataType::String,
            Deed::Delete => true,
            // Redis clients send a command for that.
            Deed::Expire(_) => !mix.is_exact,
            Deed::Increment { .. } | Deed::Remove { .. } => false,
        };
        let mut call = Call {
            session: Some(session),
            deed,
            parts: id..id + 1 + later.len(),
            is_plain: has_plain_form && later.is_empty() && self.rng.chance(mix.plain),
            level: Level::Quorum,
            ..Call::read(id, key, node, cluster.now)
        };
        call.is_serial = self.rng.chance(mix.serial[key]);
        if call.is_serial {
            let has_condition = |cell| matches!(types[cell], DataType::String | DataType::Hash);
            call.is_plain = false;
            let takes_version = has_plain_form
                && later.is_empty()
                && matches!(deed, Deed::Write { .. } | Deed::Delete);
            if takes_version && self.rng.chance(IF_VERSION) {
                let is_read = |it: &&Call| it.deed == Deed::Read && it.saw_version.is_some();
                let reads = cluster.calls.all.iter().filter(|it| it.key == key).filter(is_read);
                call.if_version_of = reads.max_by_key(|it| it.ended).map(|it| it.id);
            }
            call.is_conditional = matches!(deed, Deed::Write { cell, .. } if has_condition(cell))
                && call.if_version_of.is_none()
                && later.is_empty()
                && self.rng.chance(CONDITIONAL);
        } else if let Some(stage) = self.stage {
            call.level = if stage.target == Target::NodeAlone { Level::One } else { Level::Quorum };
            call.strict = stage.target == Target::NodeAlone;
            // A stage has no faults but those that it began with.
            call.is_connected = cluster.network.cut_pairs().is_empty()
                && cluster.nodes.iter().all(Node::answers)
                && cluster.nodes.iter().all(|node| node.peer_is_up.values().all(|is_up| *is_up));
        } else if !mix.is_strict || deed == Deed::Read {
            call.level = self.rng.pick(&mix.levels);
            call.options = Options::NONE
                .with_local(self.rng.chance(workload.local))
                .with_available(self.rng.chance(workload.available));
            call.strict = !call.options.local && self.rng.chance(0.5);
        }
        let deeds = call.parts.clone().zip([deed].into_iter().chain(later));
        self.invoke(cluster, deeds.map(|(id, deed)| Call { id, deed, ..call.clone() }).collect());
    }

    /// Reads a key that an export has listed.
    pub(crate) fn export(&mut self, cluster: &mut Cluster, key: usize, node: usize) {
        let read = Call::read(cluster.calls.all.len(), key, node, cluster.now);
        cluster.counts.exported_keys += 1;
        let read = Call { session: Some(0), is_export: true, level: Level::Quorum, ..read };
        self.invoke(cluster, vec![read]);
    }

    /// Chooses the deeds that follow the `first` in its request. If there are any, that is a
    /// transaction.
    fn choose_later_deeds(&mut self, cluster: &mut Cluster, key: usize, first: Deed) -> Vec<Deed> {
        if first == Deed::Read || !self.rng.chance(cluster.command_mix().transactions) {
            return Vec::new();
        }
        let mut deeds = vec![first];
        for _ in 1..self.rng.range(2, PARTS_MAX) {
            let id = cluster.calls.all.len() + deeds.len();
            let deed = self.choose_deed(cluster, id, key);
            let is_write_of = |it: &Deed, of| matches!(it, Deed::Write { cell, .. } if *cell == of);
            match deed {
                Deed::Read => {}
                // Two values of one cell would have the same writer, and could not be told apart.
                Deed::Write { cell, .. } if deeds.iter().any(|it| is_write_of(it, cell)) => {
                    cluster.calls.keys[key].amounts[cell].pop_if(|it| *it == id);
                }
                _ => deeds.push(deed),
            }
        }
        deeds.split_off(1)
    }

    fn choose_node(&mut self, cluster: &Cluster, session: usize) -> usize {
        let nodes = cluster.nodes.len();
        if let Some(pipelines) = cluster.mix.pipelines() {
            return pipelines.node(cluster.now, nodes);
        }
        let Some(Stage { target, node, .. }) = self.stage else {
            let stays = self.rng.chance(cluster.mix.workload.sticky * 0.9);
            return if stays { session } else { self.rng.index(1 << 16) } % nodes;
        };
        match target {
            Target::Any => self.rng.index(nodes),
            Target::OthersBesideReader if session == 0 => node,
            Target::Others | Target::OthersBesideReader => {
                (node + 1 + self.rng.index(nodes - 1)) % nodes
            }
            Target::Node | Target::NodeAlone => node,
        }
    }

    fn choose_deed(&mut self, cluster: &mut Cluster, id: CallId, key: usize) -> Deed {
        let mix = cluster.command_mix();
        let ttl_ms = if mix.is_exact { LONG_TTL_MS } else { TTL_MS };
        let (deeds, ttl_ms) = self.stage.map_or((mix.deeds, ttl_ms), |it| (it.deeds, it.ttl_ms));
        let kind = self.rng.weighted(&deeds);
        let key = &mut cluster.calls.keys[key];
        let cell = self.rng.index(key.amounts.len());
        match (kind, key.types[cell]) {
            (1 | 2, DataType::Set) => Deed::Write { cell, amount: 0 },
            (1, _) => key
                .draw_amount(cell, id)
                .map_or(Deed::Read, |amount| Deed::Increment { cell, amount }),
            (2, _) => {
                key.draw_amount(cell, id).map_or(Deed::Read, |amount| Deed::Write { cell, amount })
            }
            (3, DataType::String) | (4, _) => Deed::Delete,
            (3, _) => Deed::Remove { cell },
            (5, _) => {
                let at = cluster.now.as_millis() as u64 + self.rng.range(ttl_ms.0, ttl_ms.1);
                Deed::Expire((!self.rng.chance(PERSISTS)).then_some(Duration::from_millis(at)))
            }
            _ => Deed::Read,
        }
    }

    /// Sends the calls of one request to their node, which must be running.
    pub(crate) fn invoke(&mut self, cluster: &mut Cluster, parts: Vec<Call>) {
        let call = &parts[0];
        let (low, high) = cluster.mix.workload.timeout_ms;
        let timeout_ms = if cluster.healed { 10_000 } else { self.rng.range(low, high) };
        let (id, node, key) = (call.id, call.node, &cluster.calls.keys[call.key]);
        let wall_start_ms = (WALL_START_MS + cluster.nodes[node].wall_skew_ms) as u64;
        let message = request(&cluster.calls, &parts, wall_start_ms, timeout_ms as u32);
        let message = as_from_redis(cluster, message, id);
        let request = FIRST_REQUEST + id as u64;
        let (slot, token) = (key.at.slot, key.at.token);
        let frame = Frame { slot, epoch: Epoch(1), request, token, message };
        for call in parts {
            cluster.trace.line(cluster.now, || format!("invoke {call}"));
            cluster.calls.open.insert(call.id);
            cluster.calls.all.push(call);
        }
        let origin = Origin { driver: DRIVER, connection: id as u64, request };
        let (start, wait) = (cluster.nodes[node].starts, self.rng.micros(50, 2_000));
        if let Some(frame) = cluster.round_trip(&frame) {
            cluster.schedule_in(wait, SimEvent::Request { node, start, origin, frame });
        }
        let patience = Duration::from_millis(timeout_ms + 1_000);
        cluster.schedule_in(patience, SimEvent::Abandon { call: id });
    }

    /// Ends the calls at a node whose process has ended.
    pub(crate) fn lose(&mut self, cluster: &mut Cluster, node: usize) {
        for id in cluster.calls.open.clone() {
            if cluster.calls.all[id].node == node {
                self.end(cluster, id, Outcome::Unknown, true);
            }
        }
    }

    /// Records the end of a request, unless its client has given up before. `is_over` says that the
    /// call's own node has stopped working on it.
    pub(crate) fn end(
        &mut self,
        cluster: &mut Cluster,
        id: CallId,
        outcome: Outcome,
        is_over: bool,
    ) {
        if !cluster.calls.open.contains(&id) {
            return;
        }
        for id in cluster.calls.all[id].parts.clone() {
            cluster.calls.open.remove(&id);
            let call = &mut cluster.calls.all[id];
            call.outcome = outcome;
            // Another node may finish the turn of a serial call.
            if outcome != Outcome::Unknown || is_over && !call.is_forwarded && !call.is_serial {
                call.ended = cluster.now;
            }
            cluster.trace.line(cluster.now, || format!("ended {call} saw {:?}", call.saw));
        }
        let call = &cluster.calls.all[id];
        cluster.counts.transactions += u64::from(outcome == Outcome::Ok && call.parts.len() > 1);
        cluster.counts.ok_calls += u64::from(outcome == Outcome::Ok);
        cluster.counts.unknown_calls += u64::from(outcome == Outcome::Unknown);
        let (session, line) = (call.session.filter(|_| !call.is_export), call.to_string());
        if outcome == Outcome::Unknown && call.deed != Deed::Read && call.deed.adds_to().is_none() {
            self.to_repeat.extend(session.map(|session| (session, id)));
        }
        // A write at level one has its own coordinator, and so may be a rival without any fault.
        let is_rival = |it: &Call| {
            it.id != id
                && it.key == call.key
                && it.level.is_one()
                && it.deed != Deed::Read
                && it.ended >= call.invoked.saturating_sub(RIVAL_LAG)
        };
        let may_have_rival = outcome == Outcome::Unknown && cluster.calls.all.iter().any(is_rival);
        if outcome != Outcome::Ok
            && !may_have_rival
            && cluster.command_mix().faults_of == crate::Profile::Calm
        {
            cluster.violate("refusal", format!("{line} has met no fault"));
        }
        session.into_iter().for_each(|session| self.think(cluster, session));
    }
}

/// Makes a request as a Redis client would. With faults that applies to
/// every other request.
fn as_from_redis(cluster: &Cluster, mut request: Request, id: usize) -> Request {
    let is_exact = cluster.mix.commands.as_ref().is_some_and(|mix| mix.is_exact);
    if !is_exact && id % 2 == 1 {
        return request;
    }
    match &mut request {
        Request::Put(write) => write.options.routed = true,
        Request::Operation(Operation { action: Action::Commands(commands), .. }) => {
            let reads_and_writes = matches!(
                commands.commands.last(),
                Some(Command::Delete | Command::Expire { .. } | Command::Set { .. })
            );
            commands.is_read_and_write =
                reads_and_writes && !commands.is_serial && !commands.is_transaction;
        }
        _ => {}
    }
    request
}

fn request(calls: &Calls, parts: &[Call], wall_start_ms: u64, timeout_ms: u32) -> Request {
    let call = &parts[0];
    let key = &calls.keys[call.key];
    let (name, writer, level) = (key.at.key.clone(), Calls::writer(call.id), call.level);
    let wall_ms = |at: Duration| wall_start_ms + at.as_millis() as u64;
    let operation = |action| {
        let operation = Operation::new(name.clone(), action).with_level(level, call.strict);
        Request::Operation(operation.with_timeout_ms(timeout_ms))
    };
    let overwrite = |value: Option<Bytes>| {
        Request::Put(Write::from(Put {
            key: name.clone(),
            value,
            basis: Basis::Overwrite,
            level,
            strict: call.strict,
            operation: 0,
            again: false,
            writer: writer.clone(),
            timeout_ms,
            forwarded: false,
        }))
    };
    let request = match call.deed {
        Deed::Read if call.is_plain => {
            let (key, floor) = (name.clone(), Bytes::new());
            Request::from(Get { key, floor, level, timeout_ms, forwarded: false })
        }
        Deed::Write { amount, .. } if call.is_plain => overwrite(Some(key.text(amount).into())),
        Deed::Delete if call.is_plain => overwrite(None),
        Deed::Expire(at) if call.is_plain => {
            operation(Action::Renew(Renew::new(at.map(wall_ms), level)))
        }
        _ => {
            let mut commands = Vec::new();
            for call in parts {
                commands.extend(call.is_serial.then_some(READ_VERSION));
                commands.extend(reads(key));
                commands.push(match calls.required_version(call) {
                    Some(version) => if_version(version, command(call, key, wall_ms)),
                    None => command(call, key, wall_ms),
                });
            }
            let mut commands = Commands::new(commands, level, writer.clone());
            commands.is_serial = call.is_serial;
            commands.is_transaction = parts.len() > 1;
            operation(Action::Commands(commands))
        }
    };
    request.with_options(call.options)
}

/// The commands that read a key: its description, and the content and the writes of each cell.
fn reads(key: &TypedKey) -> Vec<Command> {
    let mut commands = vec![Command::Describe];
    for (cell, &data_type) in key.types.iter().enumerate() {
        let member = member(key, cell);
        commands.push(match data_type {
            DataType::String => Command::GET,
            _ => Command::Lookup { data_type, members: vec![member.clone()], contents: true },
        });
        commands.push(Command::Explain { data_type, member });
    }
    commands
}

/// The command that does a call's deed. That of a read lists the members of one type.
fn command(call: &Call, key: &TypedKey, wall_ms: impl Fn(Duration) -> u64) -> Command {
    let data_type = key.types[key.cell_of(call)];
    match (call.deed, data_type) {
        (Deed::Read, DataType::String) => Command::GET,
        (Deed::Read, DataType::SortedSet) => {
            Command::Range { range: Range::ALL, reverse: false, after: None, skip: 0, limit: None }
        }
        (Deed::Read, _) => Command::all(data_type, true),
        (Deed::Increment { cell, amount }, _) => {
            Command::increment(data_type, member(key, cell), key.increment(cell, amount))
        }
        (Deed::Write { amount, .. }, DataType::String) if call.is_conditional => {
            let (condition, value) = (Condition::Absent, key.text(amount).into());
            Command::SetIf { condition, value, expiry: Expiry::Never, get: false }
        }
        (Deed::Write { cell, amount }, DataType::Hash) if call.is_conditional => {
            Command::PutIfAbsent { field: member(key, cell), value: key.text(amount).into() }
        }
        (Deed::Write { amount, .. }, DataType::String) => {
            Command::Set { value: key.text(amount).into(), expiry: Expiry::Never, get: false }
        }
        (Deed::Write { cell, amount }, _) => {
            let content = match data_type {
                DataType::SortedSet => Content::Score(key.score(amount)),
                DataType::Set => Content::EMPTY,
                DataType::String | DataType::Hash => Content::Bytes(key.text(amount).into()),
            };
            Command::put(data_type, vec![(member(key, cell), content)])
        }
        (Deed::Remove { cell }, _) => {
            Command::Remove { data_type, members: vec![member(key, cell)] }
        }
        (Deed::Delete, _) => Command::Delete,
        (Deed::Expire(at), _) => Command::Expire {
            expiry: at.map_or(Expiry::Never, |at| Expiry::At(wall_ms(at))),
            conditions: Conditions::default(),
        },
    }
}

/// Adds a condition on the key's version to a write of a string or to a delete.
fn if_version(version: Version, command: Command) -> Command {
    let condition = Condition::Version(vec![version]);
    match command {
        Command::Set { value, expiry, get } => Command::SetIf { condition, value, expiry, get },
        Command::Delete => Command::DeleteIf { condition },
        other => unreachable!("{other:?} takes no version"),
    }
}
