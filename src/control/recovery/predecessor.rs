//! Keeps a copy of a member out of the cluster while that member may still run.
//!
//! A restored or copied data directory has a *predecessor*: the member that it was taken from. If
//! the copy joined beside it, a trial of a backup would read and write the live data.
//!
//! What the copy does depends on what it finds:
//!
//! - It has the predecessor's address, and the predecessor is not up at another one: it replaces
//!   the predecessor at once.
//! - The predecessor answers, or a member has heard from it since the copy started: it never joins,
//!   not even after a restart.
//! - It has another address, and no seeds but itself: it does not join, because nothing says that
//!   it should.
//! - Members say that the predecessor is up, or has been down for less than [`MIN_DOWNTIME`]: it
//!   waits.
//! - No member answers: it may found the next ring with other restored nodes (`succession`).
//!
//! An operator overrides all of this with `--rejoin`.
//!
//! Invariant: while a copy is held back, its hellos name neither its earlier IDs nor a wish to
//! join, so the members decide nothing because of it. The questions are sent by `roll_call`.

use std::net::SocketAddr;
use std::time::Duration;

use ringdove_protocol::wire::datagram::{Hello, Sighting};

use super::roll_call::RollCall;
use crate::core::Core;
use crate::event::{Effect, Now};
use crate::state::{ControlState, Predecessor};

/// How long a predecessor at another address must have been down before its copy joins. A restart
/// takes less.
const MIN_DOWNTIME: Duration = Duration::from_secs(30);
/// How long nodes have to answer.
const ANSWER_TIME: Duration = Duration::from_secs(1);
/// How long a start waits for members to notice that a killed process is no longer up.
const DETECTION_TIME: Duration = Duration::from_secs(5);

impl ControlState {
    /// The member that this state belongs to, as the predecessor of a copy. `addr` is where its
    /// node last ran, if that is known better than from the ring.
    pub fn as_predecessor(&self, addr: Option<SocketAddr>) -> Option<Predecessor> {
        let member = self
            .newest_ring()
            .and_then(|ring| ring.member(self.own_numbers(ring).into_iter().max()?));
        Some(Predecessor {
            id: member.map_or(self.id, |member| member.id),
            name: member.map(|member| member.name.clone()).unwrap_or_default(),
            addr: addr.or(member.map(|member| member.addr))?,
            found_from: None,
        })
    }

    /// The predecessor that this node has to look for before it joins.
    pub fn predecessor(&self) -> Option<&Predecessor> {
        self.former.as_ref()?.predecessor.as_ref()
    }

    /// Sets the predecessor of a node that has given up its ID and has no ring yet. With `None` it
    /// joins in any case.
    pub fn set_predecessor(&mut self, predecessor: Option<Predecessor>) {
        if let Some(former) = self.former.as_mut().filter(|_| self.ring.is_none()) {
            former.predecessor = predecessor;
        }
    }
}

impl RollCall {
    /// Whether the sought member runs, for a node that is about to start under that member's ID.
    /// `None` while it is too early to tell. The timeout is short, because every member that moves
    /// to a new address waits for it.
    pub fn original_runs(&self, now: Now) -> Option<bool> {
        let patience = if self.is_said_to_be_up(now) { DETECTION_TIME } else { ANSWER_TIME };
        (self.found || self.echoed || now >= self.began + patience).then_some(self.found)
    }
}

/// What a successor may do, as far as its predecessor is concerned.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Clearance {
    /// The successor may join, or found the next ring.
    #[default]
    Full,
    /// The successor may found the next ring with others, but not ask to join, because no member
    /// has answered yet.
    FoundingOnly,
    /// The successor must stay out.
    Held(Hold),
}

/// Why a successor is held back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hold {
    /// The answers are not in yet.
    Asking,
    /// The predecessor has run beside this node.
    Alive,
    /// This node has another address than its predecessor, and no seeds.
    NoSeeds,
    /// The predecessor is up as far as members know, or has not been down for long.
    MayReturn,
}

/// The search of a successor for its predecessor.
#[derive(Debug, Default)]
pub(super) struct PredecessorCheck {
    roll_call: Option<RollCall>,
    next_round: Now,
    pub(super) clearance: Clearance,
}

impl PredecessorCheck {
    /// Handles a hello that this node has received.
    pub(crate) fn on_hello(&mut self, now: Now, hello: &Hello) {
        if let Some(roll_call) = &mut self.roll_call {
            roll_call.on_hello(now, hello);
        }
    }

    /// Sends questions when they are due, and updates the clearance.
    pub(crate) fn tick(&mut self, core: &mut Core) {
        let (now, state) = (core.me.now, &core.me.state);
        // Once a ring may name this node, it is too late to stay out.
        let undecided = state.former.as_ref().is_some_and(|it| !it.offered && it.vote.is_none());
        let Some(predecessor) = state.predecessor().filter(|_| undecided).cloned() else {
            *self = PredecessorCheck::default();
            return;
        };
        let addr = core.me.config.advertise;
        if self.roll_call.is_none() {
            self.roll_call =
                RollCall::new(state, addr, Some(predecessor.clone()), now, &mut core.random);
        }
        let Some(roll_call) = &mut self.roll_call else { return };
        roll_call.has_own_disk = core.me.has_own_disk;
        // A trial that is moved to the predecessor's own address is meant to replace it.
        let found_earlier =
            predecessor.found_from.is_some_and(|from| from == addr || predecessor.addr != addr);
        let clearance = if roll_call.found || found_earlier {
            Clearance::Held(Hold::Alive)
        } else {
            judge(core, roll_call)
        };
        // Save the finding. Otherwise a forgotten trial could restart during a later outage of its
        // predecessor, and join.
        if roll_call.found && !found_earlier {
            core.me
                .state
                .set_predecessor(Some(Predecessor { found_from: Some(addr), ..predecessor }));
            core.persist(false);
        }
        if now >= self.next_round && clearance != Clearance::Held(Hold::Alive) {
            self.next_round = now + RollCall::INTERVAL;
            let questions = roll_call.questions(&core.me.seeds.addrs());
            core.effects
                .extend(questions.into_iter().map(|(to, bytes)| Effect::Datagram(to, bytes)));
        }
        if std::mem::replace(&mut self.clearance, clearance) != clearance
            && let Some((waits, next)) = self.hold_reason(core).filter(|(_, next)| !next.is_empty())
        {
            core.effects.push(Effect::Log(log::Level::Warn, format!("{waits}. {next}")));
        }
    }

    /// Why this node is held back, and what an operator can do, if it is.
    pub(super) fn hold_reason(&self, core: &Core) -> Option<(String, String)> {
        let (Clearance::Held(hold), Some(predecessor)) =
            (self.clearance, core.me.state.predecessor())
        else {
            return None;
        };
        let name = if predecessor.name.is_empty() {
            predecessor.addr.to_string()
        } else {
            predecessor.name.clone()
        };
        let choices = "To try a backup, restore it with --detach. To join all the same, restart this node with --rejoin.";
        let (waits, next) = match hold {
            Hold::Asking => (format!("it is asking whether {name} still runs"), ""),
            Hold::Alive => {
                (format!("it does not join, because it has seen {name} running"), choices)
            }
            Hold::NoSeeds => (
                "it does not join, because it has another address and no seeds".to_owned(),
                choices,
            ),
            Hold::MayReturn => (
                format!("it joins once {name} has been down for {} s", MIN_DOWNTIME.as_secs()),
                choices,
            ),
        };
        Some((format!("this node has a copy of the data of {name}; {waits}"), next.to_owned()))
    }
}

/// The clearance of a node that has not found its predecessor running.
fn judge(core: &Core, roll_call: &RollCall) -> Clearance {
    let now = core.me.now;
    let had_time = |since: Now| now >= since + ANSWER_TIME;
    if roll_call.sought_is_here() {
        if roll_call.is_said_to_be_up(now) {
            // The predecessor has moved since the copy was made.
            return Clearance::Held(Hold::MayReturn);
        }
        // The echo of this node's own question shows that nothing else runs at the address.
        let is_told = roll_call.answers(now).any(|(_, answer)| answer.sighting.is_some());
        let is_known = roll_call.echoed && is_told || had_time(roll_call.began);
        return if is_known { Clearance::Full } else { Clearance::Held(Hold::Asking) };
    }
    let answers = roll_call.answers(now).map(|(_, answer)| answer);
    let Some(first) = answers.clone().map(|answer| answer.since).min() else {
        // Twice the time, because with a secret the first question only begins a handshake.
        let is_known = had_time(roll_call.began + ANSWER_TIME);
        return if is_known { Clearance::FoundingOnly } else { Clearance::Held(Hold::Asking) };
    };
    // With `--expect`, one seed stands for this node and for all others.
    let is_itself = |seed: &[SocketAddr]| {
        seed.contains(&core.me.config.advertise) && core.me.config.expect.is_none()
    };
    if core.me.seeds.iter().all(|(_, seed)| is_itself(&seed.addrs)) {
        return Clearance::Held(Hold::NoSeeds);
    }
    // Wait for the other members' answers, because one of them may still see the predecessor.
    if !had_time(first) {
        return Clearance::Held(Hold::Asking);
    }
    let mut sightings = answers.filter_map(|answer| answer.sighting).peekable();
    // Without any sighting, only the predecessor's own silence counts.
    let is_told = sightings.peek().is_some() || now >= first + MIN_DOWNTIME;
    let is_gone = sightings.all(|sighting| match sighting {
        Sighting::Up { .. } => false,
        Sighting::Down { for_ms } => Duration::from_millis(for_ms) >= MIN_DOWNTIME,
        Sighting::Absent => true,
    });
    if is_told && is_gone { Clearance::Full } else { Clearance::Held(Hold::MayReturn) }
}
