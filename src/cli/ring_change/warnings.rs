//! Repeats the warnings of a change's plan, for users who have not seen it.
//!
//! Invariant: a change never fails for want of its plan, but the user hears that there was none.

use ringdove_protocol::wire::{ChangeSet, ProposedChange};

use crate::cli::connection::Client;
use crate::cli::output::Output;

/// The warnings that `lost_copies` gives in its own words.
const NOTED_ANYWAY: [&str; 2] = ["few-members", "zone-without-copies"];

/// The warnings of a change, or why they are not known.
pub(crate) struct Warnings(Result<Vec<String>, String>);

impl Warnings {
    /// Asks for the warnings. That must come before the change, because a plan starts from the present ring.
    pub(crate) async fn of(client: &Client, set: &ChangeSet) -> Self {
        use ProposedChange::{Leave, Rebalance, Replace, Weight, Zone};
        let moves_data = set.changes.iter().any(|change| {
            matches!(
                change,
                Leave { .. } | Replace { .. } | Weight { .. } | Zone { .. } | Rebalance
            )
        });
        if !moves_data && set.copies.is_none() && set.forced.is_none() {
            return Warnings(Ok(Vec::new()));
        }
        let plan = client.plan(set.clone()).await.map_err(|error| error.to_string());
        Warnings(plan.map(|plan| {
            let new = plan.warnings.into_iter().filter(|it| !NOTED_ANYWAY.contains(&&*it.code));
            new.map(|warning| warning.text).collect()
        }))
    }

    /// The warnings of forcing an epoch with these members.
    pub(crate) async fn of_forced_epoch(client: &Client, left: &[String]) -> Self {
        let mut set = ChangeSet::default();
        set.forced = Some(left.to_vec());
        Warnings::of(client, &set).await
    }

    pub(crate) fn print(&self, output: &mut Output) {
        match &self.0 {
            Ok(texts) => texts.iter().for_each(|text| output.note(&output.advice.complete(text))),
            Err(why) => {
                output.note(&format!("the node could not say what this change breaks: {why}"))
            }
        }
    }
}
