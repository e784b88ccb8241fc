//! The parts of a [`Status`] that exist only as English: the progress that nodes up to release
//! 0.1.3 report, the label of the sentence about the health, and whether members are catching up.
//!
//! Invariant: no other code reads the sentences of a status.

use crate::wire::{PlacementInfo, ProgressInfo, RebalancingInfo, Status};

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
    /// wait for delivery, or members are catching up after a restart or a split. Nodes up to release
    /// 0.1.3 do not report the last of these.
    pub fn is_conflict_count_final(&self) -> bool {
        !self.cluster_id.is_empty()
            && self.missing.is_empty()
            && self.hints_pending == 0
            && !self.sentences.iter().any(|sentence| sentence.starts_with(NOT_FINAL))
    }
}

/// The progress that a node has sent with its placement. If the node is too old for that, it is
/// read from the sentences of the status.
pub fn progress(status: &Status, placement: Option<&PlacementInfo>) -> ProgressInfo {
    if let Some(progress) = placement.and_then(|placement| placement.progress.clone()) {
        return progress;
    }
    let beginning_with =
        |start| status.sentences.iter().filter(move |it| it.starts_with(start)).cloned();
    ProgressInfo {
        rebalancing: status.sentences.iter().find_map(|sentence| rebalancing(sentence)),
        catching_up: beginning_with("Catching up: ").next(),
        stuck_copies: beginning_with("The copy to ").collect(),
    }
}

fn rebalancing(sentence: &str) -> Option<RebalancingInfo> {
    let (done, rest) = sentence.strip_prefix("Rebalancing replicas: ")?.split_once(" of ")?;
    let (total, outlook) = rest.split_once(" done, ")?;
    let percent = outlook.split_once(" %)").and_then(|(front, _)| front.rsplit_once('('));
    Some(RebalancingInfo {
        replicas_done: done.parse().ok()?,
        replicas_total: total.parse().ok()?,
        bytes_percent: percent.and_then(|(_, digits)| digits.parse().ok()),
        text: sentence.to_owned(),
    })
}

/// The label and the rest of a sentence, if it is the one about the health of this status, such as
/// `Degraded: …`.
pub fn split_health_label<'a>(sentence: &'a str, status: &Status) -> Option<(&'a str, &'a str)> {
    sentence.split_once(':').filter(|(label, _)| label.eq_ignore_ascii_case(&status.health))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::Copies;

    // The sentences in these tests are those that the releases send. They must not follow changes
    // of the present wording.

    fn status(sentences: &[&str]) -> Status {
        let sentences = sentences.iter().map(|it| (*it).to_owned()).collect();
        Status { health: "degraded".to_owned(), sentences, ..Status::default() }
    }

    #[test]
    fn the_figures_of_a_rebalancing_are_read_from_every_released_sentence() {
        for (outlook, bytes_percent) in [
            ("paused", None),
            ("no estimate yet", None),
            ("about 45 s left", None),
            ("no estimate while it waits for members that are down or have no room", None),
            ("no estimate without an answer from bob (old)", None),
            (
                "stuck where it needs bob, which is down or stalled; `ringdove doctor` says why",
                None,
            ),
            ("stuck at 0 bytes of 4.6 GiB (0 %); `ringdove doctor` says why", Some(0)),
            ("4.6 GiB of 4.6 GiB (100 %), no estimate yet", Some(100)),
            ("1.2 GiB of 4.6 GiB (26 %), no estimate while bob reaches too few replicas", Some(26)),
            (
                "1.2 GiB of 4.6 GiB (26 %) at 21.4 MiB/s, limited by the disk of bob (7 %), about \
                 3 minutes left",
                Some(26),
            ),
        ] {
            let text = format!("Rebalancing replicas: 12 of 48 done, {outlook}.");
            let read = progress(&status(&["Tolerates 1 more failure at quorum.", &text]), None);
            let expected =
                RebalancingInfo { replicas_done: 12, replicas_total: 48, bytes_percent, text };
            assert_eq!(read.rebalancing, Some(expected));
        }
    }

    #[test]
    fn catching_up_and_stuck_copies_are_told_from_other_sentences() {
        let sentences = [
            "Catching up: 3.0 MiB copied at 1.0 MiB/s, limited by the cluster's copy rate.",
            "The copy to bob has been stuck for 31 s: its disk does not finish an fsync. It goes \
             on by itself once the cause is gone. Check the disk of bob.",
            "Rebalancing is paused. To continue: `ringdove resume`.",
        ];
        let expected = ProgressInfo {
            rebalancing: None,
            catching_up: Some(sentences[0].to_owned()),
            stuck_copies: vec![sentences[1].to_owned()],
        };
        assert_eq!(progress(&status(&sentences), None), expected);
    }

    #[test]
    fn sentences_are_read_only_if_the_node_sends_no_fields() {
        let status = status(&["Rebalancing replicas: 0 of 50 done, paused."]);
        let mut placement = PlacementInfo {
            epoch: 1,
            copies: Copies::Total(3),
            previous: None,
            zones: Vec::new(),
            zone_changes: Vec::new(),
            copy_rate: None,
            progress: None,
            node_memory: None,
            latencies: Default::default(),
        };
        assert_eq!(progress(&status, Some(&placement)).summary(), Some(&*status.sentences[0]));
        placement.progress = Some(ProgressInfo::default());
        assert_eq!(progress(&status, Some(&placement)).summary(), None);
    }

    #[test]
    fn conflicts_are_final_only_if_every_write_has_reached_its_replicas() {
        let settled = Status { cluster_id: "c1".to_owned(), ..status(&["1 key has conflicts."]) };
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

    #[test]
    fn only_the_sentence_about_the_health_has_a_label() {
        let status = status(&[]);
        let label = |sentence| split_health_label(sentence, &status).map(|(label, _)| label);
        assert_eq!(label("Degraded: 48 of 80 partitions miss a replica."), Some("Degraded"));
        assert_eq!(label("Healthy: all replicas of all 80 partitions answer."), None);
        assert_eq!(label("ALARM: c has a different ring of epoch 1 than this node."), None);
    }
}
