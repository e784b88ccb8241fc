//! What a plain read owes to an expired value that it hides.

use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{Level, Options};

/// A read that has met an expired value.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Read {
    /// The number of the key's replicas in all zones.
    pub(crate) replicas: usize,
    /// How many of them count for the read.
    pub(crate) counting: usize,
    /// How many answers its level needs.
    pub(crate) needed: usize,
    pub(crate) options: Options,
}

/// What a read does about the delete of a value that it hides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Duty {
    /// It deletes nothing.
    Hide,
    /// It waits briefly for the delete, and answers in any case.
    Try,
    /// The same, but without the delete its answer is short.
    TryOrAnswerShort,
    /// It waits for the delete until its timeout, and fails without it.
    Delete,
}

impl Read {
    fn majority(self) -> usize {
        Level::Quorum.needed(self.replicas)
    }

    pub(crate) fn duty(self) -> Duty {
        // The other zones may have acknowledged a renewal, and a local read does not ask them.
        if self.options.local && self.counting < self.majority() && holds(Rule::QuorumLook) {
            return Duty::Hide;
        }
        // A quorum read promises that no later one shows the value. A lower level does not.
        match self.needed >= self.majority() {
            true if self.options.available => Duty::TryOrAnswerShort,
            true => Duty::Delete,
            false => Duty::Try,
        }
    }

    /// How many more replicas must answer before the value may be deleted.
    pub(crate) fn missing_answers(self, answered: usize) -> usize {
        if holds(Rule::QuorumLook) { self.majority().saturating_sub(answered) } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUORUM: Read = Read { replicas: 3, counting: 3, needed: 2, options: Options::NONE };

    #[test]
    fn only_a_strict_quorum_read_fails_without_the_delete() {
        let mut available = Options::NONE;
        available.available = true;
        assert_eq!(QUORUM.duty(), Duty::Delete);
        assert_eq!(Read { options: available, ..QUORUM }.duty(), Duty::TryOrAnswerShort);
        assert_eq!(Read { needed: 1, ..QUORUM }.duty(), Duty::Try);
    }

    #[test]
    fn a_local_read_deletes_only_if_its_zone_has_a_majority() {
        let local = Read { options: Options::NONE.with_local(true), ..QUORUM };
        assert_eq!(Read { counting: 1, needed: 1, ..local }.duty(), Duty::Hide);
        assert_eq!(Read { counting: 2, ..local }.duty(), Duty::Delete);
    }
}
