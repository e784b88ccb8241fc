//! Keeps this shard in step with the ring's list of retired actors.

use ringdove_protocol::ring::View;
use ringdove_protocol::rules::{Rule, holds};

use crate::shard::Shard;

impl Shard {
    /// Appends the actors that a new view's ring lists to the list in this shard's log.
    pub(in crate::shard) fn update_retired_actors(&mut self, view: &View) {
        // A node that has left can copy nothing again, and its disk may have the only copy of
        // writes of these actors. So it keeps its slots and hints as they are.
        if !view.is_member() {
            return;
        }
        if self.core.view.is_none() {
            // Hints of listed actors were delivered before the listing, but the record of that may
            // be in a part of the log that was lost.
            let known = self.core.store.retired().actors().to_vec();
            self.hints.drop_retired(&mut self.core, &known);
        }
        let (known, listed) = (self.core.store.retired().actors(), view.ring.dead.actors());
        let Some(more) = listed.strip_prefix(known) else {
            // The log may know more retired actors than an older ring. Any other difference means
            // that the log belongs to another history of the cluster.
            assert!(
                known.starts_with(listed),
                "the data here belong to a ring that was replaced; start this node with an empty directory"
            );
            return self.core.retire_if_needed(view);
        };
        if !more.is_empty() {
            let more = more.to_vec();
            // This comes first, because listing an actor removes the record of its fence, which
            // tells a current slot from a stale one.
            let replay = self.reset_stale_slots(&more);
            self.core.store.stage_retired(&more);
            self.core.staged();
            self.replay(replay);
            // Pages that a peer read before it fenced these actors may still be in flight.
            self.anti_entropy.end_exchanges(&mut self.core, |_| true);
            self.hints.drop_retired(&mut self.core, &more);
            // Earlier reports do not cover these actors.
            self.anti_entropy.folding.forget_reports();
        }
        // On its first view, a node that lost data may be a new member on an old member's disk.
        if self.core.view.is_none() && self.core.store.recovering() && holds(Rule::StartOver) {
            self.rebuild_inherited_slots(view);
        }
        self.core.retire_if_needed(view);
    }

    /// Looks for actor IDs that the ring has not retired yet. After each scan, slots that no other
    /// member holds fold their retired actor IDs, because no replica will report on them.
    pub(in crate::shard) fn look_for_actors_to_retire(&mut self) {
        if self.actor_votes.look_for_actors_to_retire(&mut self.core) {
            self.anti_entropy.folding.fold_unshared_slots(&mut self.core);
        }
    }
}
