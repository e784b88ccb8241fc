//! The tokens that the ring lists as revoked, and the warning when that list may have been rolled
//! back.
//!
//! Revocations are part of the ring. So a cluster that continues from an old ring, after a restore
//! or a forced epoch, accepts the tokens that were revoked since then. No node can know their
//! numbers.

use ringdove_control::{Notice, Severity};
use ringdove_io::security::number_text;
use ringdove_protocol::ring::Ring;

/// The code of the notice that revocations may have been undone.
pub(super) const REVOCATIONS_UNDONE: &str = "revocations-undone";
/// The most token numbers in one message.
const LISTED_MAX: usize = 20;

/// The revoked tokens.
#[derive(Debug, Default)]
pub(super) struct Revocations {
    /// The numbers of the revoked tokens, in ascending order.
    numbers: Vec<u32>,
    /// The lineage of the ring that lists them; `None` before the first ring.
    lineage: Option<u16>,
}

/// What a new ring means for the revocations.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Update {
    /// The revocations have not changed.
    Same,
    /// An operator has changed the revocations.
    Changed,
    /// The ring was created without a quorum of the previous one, so later revocations may be
    /// missing.
    MaybeUndone,
}

impl Revocations {
    pub(super) fn contains(&self, number: u32) -> bool {
        self.numbers.binary_search(&number).is_ok()
    }

    /// Accepts the lineage of `ring`, so that it does not cause [`Update::MaybeUndone`].
    pub(super) fn trust_lineage(&mut self, ring: &Ring) {
        self.lineage = Some(ring.lineage);
    }

    /// Replaces the revocations by those that `ring` lists.
    pub(super) fn update_from_ring(&mut self, ring: &Ring) -> Update {
        let is_new_lineage =
            self.lineage.replace(ring.lineage).is_some_and(|it| it != ring.lineage);
        let is_changed = self.numbers != ring.settings.revoked;
        self.numbers.clone_from(&ring.settings.revoked);
        match (is_new_lineage, is_changed) {
            (true, _) => Update::MaybeUndone,
            (false, true) => Update::Changed,
            (false, false) => Update::Same,
        }
    }

    /// The notice for [`Update::MaybeUndone`].
    pub(super) fn undone_notice(&self) -> Notice {
        let fact = "The cluster continues from a backup or a forced epoch, so tokens that were revoked \
                    after that ring was saved may be valid again.";
        Notice::new(REVOCATIONS_UNDONE, Severity::Note, fact).effect(still_revoked(&self.numbers)).remedy(
            "Revoke any others again with `ringdove token revoke NUMBER`. This note ends with the next \
             revocation or restart.",
        )
    }

    /// The warning of a node that starts on an old copy of its data.
    pub(super) fn restore_warning(&self) -> String {
        format!(
            "this node starts from an old copy of its data. Unless it rejoins a running cluster, tokens \
             that were revoked after the copy was made are valid again: revoke them again with \
             `ringdove token revoke NUMBER`. {}",
            still_revoked(&self.numbers)
        )
    }
}

/// A sentence that names the tokens which stay revoked.
fn still_revoked(numbers: &[u32]) -> String {
    let listed: Vec<String> = numbers.iter().take(LISTED_MAX).copied().map(number_text).collect();
    match numbers.len() {
        0 => "No token is listed as revoked.".to_owned(),
        count if count <= LISTED_MAX => format!("Still revoked: {}.", listed.join(", ")),
        count => format!("Still revoked: {}, and {} more.", listed.join(", "), count - LISTED_MAX),
    }
}
