//! Whether the count of conflicts in a [`Status`] is final.
//!
//! A status has no field for members that are catching up. It has a sentence with a fixed beginning.

use crate::wire::Status;

/// How the sentence of [`not_final_sentence`] begins. Clients look for these words, so they must
/// not change.
const NOT_FINAL: &str = "The count of conflicts is not final";

/// The sentence by which a status says that members may still get conflicting values. `reason`
/// begins with a word such as "until".
pub fn not_final_sentence(reason: &str) -> String {
    format!("{NOT_FINAL} {reason}.")
}

impl Status {
    /// Whether [`Status::conflicts`] is final. It may be too low while members do not answer, hints
    /// wait for delivery, or members are catching up after a restart or a split.
    pub fn is_conflict_count_final(&self) -> bool {
        !self.cluster_id.is_empty()
            && self.missing.is_empty()
            && self.hints_pending == 0
            && !self.sentences.iter().any(|sentence| sentence.starts_with(NOT_FINAL))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conflicts_are_final_only_if_every_write_has_reached_its_replicas() {
        let sentences = vec!["1 key has conflicts.".to_owned()];
        let settled = Status { cluster_id: "c1".to_owned(), sentences, ..Status::default() };
        assert!(settled.is_conflict_count_final());
        let sentence = "The count of conflicts is not final until bob has finished catching up.";
        for unsettled in [
            Status { sentences: vec![sentence.to_owned()], ..settled.clone() },
            Status { missing: vec!["bob".to_owned()], ..settled.clone() },
            Status { hints_pending: 1, ..settled.clone() },
            Status { cluster_id: String::new(), ..settled },
        ] {
            assert!(!unsettled.is_conflict_count_final(), "{unsettled:?}");
        }
    }
}
