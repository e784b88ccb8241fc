//! The mixes of the profile `transactions`: a bank and a queue in a serial or a tagged bucket.

use std::time::Duration;

use ringdove_protocol::ring::{CoordinatorChoice, Slot, Token};

use super::commands::FAULTS_OF;
use super::{Mix, Profile};
use crate::random::SimRng;

/// In a tagged bucket, the fourth account shares the slot of the first.
pub(crate) const ACCOUNTS: [&str; 5] = ["ann", "bob", "cyd", "{ann}dan", "eve"];
/// The list of jobs, and the list to which a client moves the job that it takes.
pub(crate) const LISTS: [&str; 2] = ["{jobs}waiting", "{jobs}taken"];

/// The clients of the bank and of its queue.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct BankMix {
    pub(crate) bucket: &'static str,
    pub(crate) accounts: usize,
    pub(crate) tellers: usize,
    /// The mean time between two requests of a client.
    pub(crate) think: Duration,
    /// The weights of: an audit, a transfer, a conditional transfer, a plain read or write, and a use
    /// of the queue.
    pub(crate) deeds: [f64; 5],
    /// Whether nothing fails, so that every request must be answered soon.
    pub(crate) is_calm: bool,
}

impl BankMix {
    /// The slots of the accounts and of the queue.
    pub(crate) fn slots(&self) -> impl Iterator<Item = Slot> {
        let names = ACCOUNTS[..self.accounts].iter().chain(&LISTS);
        names.map(|name| Token::of_parts(self.bucket, name.as_bytes()).slot())
    }
}

impl Mix {
    /// Draws the mix of another profile, and adds a bank to it.
    pub(super) fn draw_with_bank(seed: u64, nodes: Option<usize>) -> Mix {
        let rng = &mut SimRng::new(seed, "bank mix");
        let faults_of = rng.pick(&FAULTS_OF);
        let mut mix = Mix::draw(seed, nodes, faults_of);
        mix.make_room_for_commands();
        let is_calm = faults_of == Profile::Calm;
        // A transaction takes fifteen rounds, so hardly any would end in time on the slowest disks.
        let slowest = if is_calm { 1_000 } else { rng.pick(&[2_000, 20_000, 100_000]) };
        mix.disks.sync = (mix.disks.sync.0.min(slowest), mix.disks.sync.1.min(slowest));
        if is_calm {
            mix.conditions.delay = (100, 1_000);
            (mix.disks.read, mix.disks.gather) = ((50, 500), mix.disks.gather.min(500));
        }
        // The rounds of several slots are in flight at once, and each needs room at two replicas.
        mix.config.requests_max = mix.config.requests_max.max(8);
        mix.config.unsynced_max = mix.config.unsynced_max.max(8);
        let bank = BankMix {
            bucket: rng.pick(&["serial:bank", "tagged:bank", "tagged:bank"]),
            accounts: rng.pick(&[2, 3, 5]),
            tellers: rng.pick(&[2, 3, 6]),
            think: Duration::from_millis(rng.pick(&[5, 100, 600])),
            deeds: [2.0, 4.0, rng.pick(&[0.0, 2.0]), rng.pick(&[0.0, 2.0]), rng.pick(&[0.0, 3.0])],
            is_calm,
        };
        Mix { coordinator: CoordinatorChoice::Preferred, bank: Some(bank), ..mix }
    }
}
