//! The clients of a bank and of a queue, which use several keys of a serial or a tagged bucket at once.
//!
//! Invariant: a write adds the bit of its call to each of its accounts, and pushes the number of its
//! call. So every value tells which writes it has seen.
//!
//! Not here: the promises (`checkers::transactions`).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ringdove_core::shard::Origin;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Epoch, Token};
use ringdove_protocol::types::{Content, DataType};
use ringdove_protocol::wire::{
    Action, Basis, Command, CommandResult, Commands, Condition, End, Expiry, FailureReason, Frame,
    Get, Increment, Level, ListCommand, Operation, Outcome, Put, Request, Response,
};

use crate::checkers::transactions::{BankCall, QUEUE, Verdict};
use crate::cluster::Cluster;
use crate::event_queue::SimEvent;
use crate::mix::{ACCOUNTS, BankMix, LISTS};
use crate::random::SimRng;

/// The driver in the origin of a request to the bank.
pub(crate) const DRIVER: u16 = 9;
/// The most calls during the faults. Each has a bit of a positive 64-bit integer.
const CALLS_MAX: usize = 60;

/// What the result of a command tells.
#[derive(Debug, Clone, Copy)]
enum Meaning {
    Nothing,
    /// The balance of this account, which may include the call's own bit.
    Balance(usize),
    Taken,
    Waiting,
    /// The job that the call has moved.
    Moved,
}

/// The commands of a request, with the meaning of each result.
#[derive(Default)]
struct Script {
    commands: Vec<Command>,
    meanings: Vec<Meaning>,
}

impl Script {
    fn add(&mut self, key: &'static str, command: Command, meaning: Meaning) {
        self.commands.extend([Command::UseKey(key.into()), command]);
        self.meanings.extend([Meaning::Nothing, meaning]);
    }

    fn read_queue(&mut self) {
        self.add(LISTS[1], Command::List(ListCommand::ALL), Meaning::Taken);
        self.add(LISTS[0], Command::List(ListCommand::ALL), Meaning::Waiting);
    }
}

/// What a client knows.
#[derive(Debug, Clone, Default)]
struct Teller {
    /// The balances that it has last seen.
    balances: BTreeMap<usize, u64>,
    /// The account, the balance and the context of its last plain read.
    context: Option<(usize, u64, Bytes)>,
    /// Its call in flight, and until when it waits for the answer.
    waits: Option<(usize, Duration)>,
}

/// The clients of the bank, and all their calls.
#[derive(Debug)]
pub(crate) struct Bank {
    rng: SimRng,
    tellers: Vec<Teller>,
    pub(crate) calls: Vec<BankCall>,
    /// For each call, its client and the meanings of its results.
    asked: Vec<(usize, Vec<Meaning>)>,
    /// The answers that only the loss of a majority can explain, such as siblings.
    pub(crate) misfits: Vec<String>,
}

fn number(bytes: &[u8]) -> Option<u64> {
    str::from_utf8(bytes).ok()?.parse().ok()
}

fn mix_of(cluster: &Cluster) -> BankMix {
    cluster.mix.bank.expect("the run has a bank")
}

fn key_of(cluster: &Cluster, name: &[u8]) -> Key {
    Key::new(mix_of(cluster).bucket, name).expect("the name is valid")
}

impl Bank {
    pub(crate) fn new(seed: u64, mix: Option<BankMix>) -> Self {
        let tellers = vec![Teller::default(); mix.map_or(0, |it| it.tellers)];
        Bank {
            rng: SimRng::new(seed, "bank"),
            tellers,
            calls: Vec::new(),
            asked: Vec::new(),
            misfits: Vec::new(),
        }
    }

    /// Schedules the first request of each client.
    pub(crate) fn begin(&mut self, cluster: &mut Cluster) {
        for teller in 0..self.tellers.len() {
            cluster.schedule_in(Duration::from_millis(50), SimEvent::Teller { teller });
        }
    }

    /// Whether the clients have made all their calls.
    pub(crate) fn is_done(&self) -> bool {
        self.tellers.is_empty() || self.calls.len() >= CALLS_MAX
    }

    /// Lets a client make its next request, unless it still waits for an answer.
    pub(crate) fn act(&mut self, cluster: &mut Cluster, teller: usize) {
        if cluster.healed || self.is_done() {
            return;
        }
        let mix = mix_of(cluster);
        let waits = self.tellers[teller].waits.is_some_and(|(_, until)| cluster.now < until);
        let pause = self.rng.around(if waits {
            mix.think.max(Duration::from_millis(30))
        } else {
            mix.think
        });
        cluster.schedule_in(pause + Duration::from_micros(1), SimEvent::Teller { teller });
        let node = self.rng.index(cluster.nodes.len());
        if waits || cluster.nodes[node].process.is_none() {
            return;
        }
        let mut call = BankCall::new(self.calls.len(), cluster.now);
        let mut accounts = Vec::from_iter(0..mix.accounts);
        self.rng.shuffle(&mut accounts);
        accounts.truncate(self.rng.pick(&[1, 2, 2, 2, 3, 5]));
        let timeout_ms =
            if mix.is_calm { 5_000 } else { self.rng.pick(&[300, 2_000, 8_000, 8_000]) };
        let mut script = Script::default();
        match self.rng.weighted(&mix.deeds) {
            0 => accounts
                .iter()
                .for_each(|it| script.add(ACCOUNTS[*it], Command::GET, Meaning::Balance(*it))),
            1 => self.transfer(&mut call, &mut script, &accounts),
            2 => self.transfer_if_unchanged(teller, &mut call, &mut script, &accounts),
            3 => {
                let request = self.plain(cluster, teller, &mut call, (accounts[0], timeout_ms));
                self.asked.push((teller, vec![Meaning::Balance(accounts[0])]));
                return self.send(cluster, node, call, request);
            }
            _ => {
                self.use_queue(&mut call, &mut script);
                let count = self.rng.index(2);
                self.transfer(&mut call, &mut script, &accounts[..count]);
            }
        }
        self.asked.push((teller, script.meanings));
        let request = operation(cluster, script.commands, timeout_ms);
        self.send(cluster, node, call, request);
    }

    /// Adds to most of these accounts, and only reads the others.
    fn transfer(&mut self, call: &mut BankCall, script: &mut Script, accounts: &[usize]) {
        for &account in accounts {
            let mut command = Command::GET;
            if self.rng.chance(0.85) {
                call.writes.push(account);
                command = Command::increment(
                    DataType::String,
                    Bytes::new(),
                    Increment::Integer(1 << call.id),
                );
            }
            script.add(ACCOUNTS[account], command, Meaning::Balance(account));
        }
    }

    /// Writes some of these accounts, if all have the balances that the client has last seen.
    fn transfer_if_unchanged(
        &mut self,
        teller: usize,
        call: &mut BankCall,
        script: &mut Script,
        accounts: &[usize],
    ) {
        for &account in accounts {
            let balance = self.tellers[teller].balances.get(&account).copied().unwrap_or(0);
            call.saw.insert(account, balance);
            let condition = if balance == 0 {
                Condition::Absent
            } else {
                Condition::Equals(balance.to_string().into())
            };
            script.add(ACCOUNTS[account], Command::Check { condition }, Meaning::Nothing);
        }
        for &account in &accounts[..self.rng.range(1, accounts.len() as u64) as usize] {
            call.writes.push(account);
            let value = (call.saw[&account] | 1 << call.id).to_string().into();
            script.add(
                ACCOUNTS[account],
                Command::Set { value, expiry: Expiry::Never, get: false },
                Meaning::Nothing,
            );
        }
    }

    fn use_queue(&mut self, call: &mut BankCall, script: &mut Script) {
        script.read_queue();
        if self.rng.chance(0.55) {
            call.writes.push(QUEUE);
            let elements = vec![call.id.to_string().into()];
            let push = ListCommand::Push { end: End::Right, elements, creates: true };
            script.add(LISTS[0], Command::List(push), Meaning::Nothing);
        } else {
            call.takes = true;
            let take =
                ListCommand::Move { from: End::Left, target: LISTS[1].into(), to: End::Right };
            script.add(LISTS[0], Command::List(take), Meaning::Moved);
        }
    }

    /// A read at the lowest level, or a write with the context of the client's last such read.
    fn plain(
        &mut self,
        cluster: &Cluster,
        teller: usize,
        call: &mut BankCall,
        (account, timeout_ms): (usize, u32),
    ) -> Request {
        let Some((account, balance, context)) = self.tellers[teller].context.take() else {
            let key = key_of(cluster, ACCOUNTS[account].as_bytes());
            return Get {
                key,
                floor: Bytes::new(),
                level: Level::One,
                timeout_ms,
                forwarded: false,
            }
            .into();
        };
        call.writes.push(account);
        call.saw.insert(account, balance);
        Request::Put(
            Put {
                key: key_of(cluster, ACCOUNTS[account].as_bytes()),
                value: Some((balance | 1 << call.id).to_string().into()),
                basis: if context.is_empty() { Basis::Blind } else { Basis::Context(context) },
                level: Level::One,
                strict: false,
                operation: 0,
                again: false,
                writer: format!("b{}", call.id),
                timeout_ms,
                forwarded: false,
            }
            .into(),
        )
    }

    /// Reads all accounts and the queue at once, after the faults. Returns the number of the call.
    pub(crate) fn audit(&mut self, cluster: &mut Cluster) -> usize {
        let mut script = Script::default();
        for (account, name) in ACCOUNTS.into_iter().enumerate().take(mix_of(cluster).accounts) {
            script.add(name, Command::GET, Meaning::Balance(account));
        }
        script.read_queue();
        let id = self.calls.len();
        self.asked.push((0, script.meanings));
        let (request, node) =
            (operation(cluster, script.commands, 8_000), self.rng.index(cluster.nodes.len()));
        self.send(cluster, node, BankCall::new(id, cluster.now), request);
        id
    }

    fn send(&mut self, cluster: &mut Cluster, node: usize, call: BankCall, message: Request) {
        let keyed = message.spec().keyed().expect("a request about a key");
        let token = Token::of(keyed.key);
        let patience = Duration::from_millis(keyed.timeout_ms.min(3_000).into());
        self.tellers[self.asked[call.id].0].waits = Some((call.id, cluster.now + patience));
        cluster.trace.line(cluster.now, || format!("invoke {call} at n{}", node + 1));
        let request = u64::from(DRIVER) << 40 | call.id as u64;
        let frame = Frame { slot: token.slot(), epoch: Epoch(1), request, token, message };
        let origin = Origin { driver: DRIVER, connection: call.id as u64, request };
        let start = cluster.nodes[node].starts;
        let wait = self.rng.micros(50, 2_000);
        if let Some(frame) = cluster.round_trip(&frame) {
            cluster.schedule_in(wait, SimEvent::Request { node, start, origin, frame });
        }
        self.calls.push(call);
    }

    /// Records the answer to a request, however late it comes.
    pub(crate) fn hear(&mut self, cluster: &mut Cluster, id: usize, response: &Response) {
        let (teller, meanings) = &self.asked[id];
        let (teller, call) = (&mut self.tellers[*teller], &mut self.calls[id]);
        teller.waits.take_if(|(awaited, _)| *awaited == id);
        let verdict = match response {
            Response::Failure(FailureReason::NotSeen) => Some(Verdict::Unmet),
            Response::Failure(_) => Some(Verdict::Refused),
            Response::PutReply(reply) if reply.outcome == Outcome::Unknown => {
                Some(Verdict::Unknown)
            }
            Response::PutReply(_) => Some(Verdict::Done),
            Response::Results(answer)
                if matches!(answer.results.last(), Some(CommandResult::Unmet(_))) =>
            {
                Some(Verdict::Unmet)
            }
            Response::Results(answer) if answer.results.len() == meanings.len() => {
                let mut all = meanings.iter().zip(&answer.results);
                all.try_for_each(|(meaning, result)| note(call, *meaning, result))
                    .map(|()| Verdict::Done)
            }
            Response::GetReply(got) => match (&meanings[..], &got.values[..]) {
                ([Meaning::Balance(account)], [] | [_]) => {
                    let balance = got.values.first().map_or(Some(0), |(_, it)| number(&it.bytes));
                    call.saw.extend(balance.map(|it| (*account, it)));
                    teller.context = balance.map(|it| (*account, it, got.context.clone()));
                    balance.map(|_| Verdict::Done)
                }
                _ => None,
            },
            _ => None,
        };
        let Some(verdict) = verdict.filter(|_| call.ended.is_none()) else {
            call.ended = Some(cluster.now);
            return self.misfits.push(format!("{call} gets {response:?}"));
        };
        (call.verdict, call.ended) = (verdict, Some(cluster.now));
        if verdict == Verdict::Done {
            let own = |account: &usize| u64::from(call.writes.contains(account)) << (id % 64);
            teller
                .balances
                .extend(call.saw.iter().map(|(account, it)| (*account, it | own(account))));
        }
        cluster.trace.line(cluster.now, || format!("ended {call}"));
    }
}

fn operation(cluster: &Cluster, commands: Vec<Command>, timeout_ms: u32) -> Request {
    let first = commands[0].other_keys().next().expect("a script begins with its first key");
    let key = key_of(cluster, first);
    let mut commands = Commands::new(commands, Level::Quorum, "teller");
    commands.is_transaction = true;
    Request::Operation(Operation::new(key, Action::Commands(commands)).with_timeout_ms(timeout_ms))
}

/// Adds what a result tells to its call. Returns `None` if the command cannot have that result.
fn note(call: &mut BankCall, meaning: Meaning, result: &CommandResult) -> Option<()> {
    let of = |content: &Content| number(&content.clone().into_bytes());
    match (meaning, result) {
        (_, CommandResult::Error(_)) => return None,
        (Meaning::Nothing, _) => {}
        (Meaning::Balance(account), CommandResult::Content(content)) => {
            let own = if call.writes.contains(&account) { 1 << call.id } else { 0 };
            call.saw.insert(account, content.as_ref().map_or(Some(0), of)?.checked_sub(own)?);
        }
        (Meaning::Taken | Meaning::Waiting, CommandResult::Members { members, next: None }) => {
            let jobs = members.iter().map(|(_, it)| of(it).filter(|it| *it < 64));
            call.jobs.extend(jobs.collect::<Option<Vec<_>>>()?);
            call.taken_before.get_or_insert(members.len());
            call.saw.insert(QUEUE, call.jobs.iter().fold(0, |bits, job| bits | 1 << job));
        }
        (Meaning::Moved, CommandResult::Content(job)) => {
            let oldest = call.jobs.get(call.taken_before?).copied();
            call.takes = oldest.is_some();
            return (job.as_ref().and_then(of) == oldest).then_some(());
        }
        _ => return None,
    }
    Some(())
}
