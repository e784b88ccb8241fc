//! The tokens that the ring lists as revoked, and whether that list may have been rolled back.
//!
//! Revocations are part of the ring. So a cluster that continues from an old ring, after a restore
//! or a forced epoch, lacks those that came later. No node can know their numbers, so all tokens are
//! refused until the holder of the secret has confirmed the list.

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
    /// A lineage that is known to have lost no revocation.
    trusted: Option<u16>,
    pub(super) is_in_doubt: bool,
}

impl Revocations {
    pub(super) fn contains(&self, number: u32) -> bool {
        self.numbers.binary_search(&number).is_ok()
    }

    /// Notes that no revocation was lost when the lineage of `ring` began.
    pub(super) fn trust_lineage(&mut self, ring: &Ring) {
        self.trusted = Some(ring.lineage);
    }

    /// Replaces the revocations by those that `ring` lists. Returns whether anything has changed.
    pub(super) fn update_from_ring(&mut self, ring: &Ring) -> bool {
        let is_new_lineage =
            self.lineage.replace(ring.lineage).is_some_and(|it| it != ring.lineage);
        let is_changed = self.numbers != ring.settings.revoked;
        self.numbers.clone_from(&ring.settings.revoked);
        // Until the protocol switch, only this process remembers the doubt.
        let remembered = is_new_lineage || self.is_in_doubt && !is_changed;
        let is_in_doubt =
            ring.doubts_revocations().unwrap_or(remembered) && self.trusted != self.lineage;
        std::mem::replace(&mut self.is_in_doubt, is_in_doubt) != is_in_doubt || is_changed
    }

    /// The notice while the revocations are in doubt.
    pub(super) fn undone_notice(&self) -> Notice {
        let fact = "All tokens are refused: the cluster continues from a backup or a forced epoch, and \
                    lacks any revocation that came after that ring.";
        Notice::new(REVOCATIONS_UNDONE, Severity::Bad, fact).effect(still_revoked(&self.numbers)).remedy(
            "With the secret, revoke all others in one `ringdove token revoke NUMBER`. If there are none: \
             `ringdove token confirm`.",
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
