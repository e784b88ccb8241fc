//! What a request with commands does about the values of its key that seem to have expired.

use ringdove_protocol::ring::{Slot, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{Command, Expiry, Level, Options};

/// A request whose key has something that seems expired.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Request<'a> {
    pub(crate) commands: &'a [Command],
    pub(crate) options: Options,
    pub(crate) writes: bool,
    /// Whether it stands for a read and then a write, each with its own level.
    pub(crate) is_read_and_write: bool,
    /// Whether the local copy has all that a majority had when the request's time was taken.
    pub(crate) has_majority: bool,
    /// Whether a majority was asked already, whatever came of it.
    pub(crate) has_asked_majority: bool,
    /// Whether it must leave the expired values in place, although it may be allowed to delete them.
    pub(crate) only_hides: bool,
}

/// What the request does before its commands run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Treatment {
    Delete,
    Hide,
    /// It asks a majority, and is then judged again.
    AskMajority,
    Refuse,
    /// It is refused if its commands would see less than the copy has, and otherwise runs as if
    /// nothing had expired.
    RefuseIfHidden,
}

impl Request<'_> {
    pub(crate) fn treatment(self, view: &View, slot: Slot) -> Treatment {
        let allowed = |treatment| if self.only_hides { Treatment::Hide } else { treatment };
        if self.has_majority || !holds(Rule::ExpiryAsksMajority) {
            return allowed(Treatment::Delete);
        }
        // A replica that has not answered may have a longer TTL record.
        let unconfirmed = self.without_majority();
        let needs_majority = unconfirmed == Treatment::RefuseIfHidden;
        // As two requests, it hides the value and then writes, without waiting for another zone.
        if self.options.local && needs_majority && self.is_read_and_write {
            return Treatment::Refuse;
        }
        // A local write waits for another zone only if it would be refused otherwise.
        let stays_near = self.options.local && !needs_majority;
        if self.writes && !self.has_asked_majority && reaches_majority(view, slot, stays_near) {
            return Treatment::AskMajority;
        }
        allowed(unconfirmed)
    }

    /// The treatment if no majority confirms the expiry.
    fn without_majority(self) -> Treatment {
        let changes_data = |it: &&Command| {
            it.writes() && !matches!(it, Command::Expire { .. } | Command::Get { .. })
        };
        match self.commands.iter().find(changes_data) {
            None => Treatment::Hide,
            // It replaces the hidden value in one write, so that a missed renewal can be passed on.
            Some(Command::Set { expiry: Expiry::Kept, .. })
                if self.commands.len() == 1 && holds(Rule::KeptTtlFollows) =>
            {
                Treatment::Hide
            }
            // These would remove the values even if they had not expired.
            Some(Command::Delete) => Treatment::Delete,
            Some(Command::Set { expiry, .. }) if *expiry != Expiry::Kept => Treatment::Delete,
            Some(_) if self.options.available || !holds(Rule::ExpiryNeedsMajority) => {
                Treatment::Delete
            }
            Some(_) => Treatment::RefuseIfHidden,
        }
    }
}

/// Whether a majority of the slot's replicas is up, and with `stays_near` also in this zone.
fn reaches_majority(view: &View, slot: Slot, stays_near: bool) -> bool {
    let replicas = view.ring.replica_set(slot);
    replicas.iter().filter(|it| view.is_up(**it) && (!stays_near || view.is_near(**it))).count()
        >= Level::Quorum.needed(replicas.len())
}
