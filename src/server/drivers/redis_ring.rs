//! Keeps a driver's Redis clients in step with the cluster: the buckets of their databases, and the
//! scripts that the members have.
//!
//! Invariant: a member gets each new script on an open lane, or with all others when its lane opens.
//! Not here: the cache (`resp`), and `SCRIPT LOAD`, which waits for the members (`activity.rs`).

use ringdove_protocol::ring::{MemberNumber, Ring};
use ringdove_protocol::wire::{ActivityMessage, SharedScripts};

use super::connection::{Connection, Role};
use super::driver::Driver;

/// No question has this ID, so the answers to a message with it are dropped.
const UNAWAITED: u64 = 0;

impl Driver {
    /// Acts on the differences between the current ring and the one before it.
    pub(super) fn follow_ring(&mut self, before: Option<&Ring>) {
        let Some(ring) = self.lanes.view().map(|view| &view.ring) else { return };
        let mapped = ring.policies.redis().mapped();
        if before.is_none_or(|it| !it.policies.redis().mapped().eq(mapped)) {
            self.move_redis_clients();
        }
        if before.is_none() {
            self.send_all_scripts(|_| true);
        }
        self.answer_early_queries();
    }

    /// Moves the clients that would not notice by their next command that their database has another
    /// bucket: those that subscribe or are blocked.
    fn move_redis_clients(&mut self) {
        let all = self.sockets.connections.iter();
        let clients = all.filter(|(_, connection)| matches!(connection.role, Role::Redis(_)));
        for at in Vec::from_iter(clients.map(|(at, _)| at)) {
            let connection = self.sockets.connections.get_mut(at);
            let Some((redis, _)) = connection.and_then(Connection::as_redis) else { continue };
            redis.session.set_view(self.shard.view());
            if redis.session.is_blocked_in_old_bucket() {
                self.close(at, "its database was mapped to another bucket");
            } else if redis.session.uses_channels() {
                self.serve_channels(at);
            }
        }
    }

    /// Sends the scripts that `EVAL` has added to the other members.
    #[inline]
    pub(super) fn send_new_scripts(&mut self) {
        if let Some(shared) = self.context.scripts.as_ref().and_then(|it| it.take_unsent()) {
            self.send_scripts(&shared, |_| true);
        }
    }

    /// Sends the cache to the members that may have missed a part of it.
    pub(super) fn send_all_scripts(&mut self, is_chosen: impl Fn(MemberNumber) -> bool) {
        let shared = self.context.scripts.as_ref().map(|it| it.share_all());
        if let Some(shared) = shared.filter(|it| *it != SharedScripts::default()) {
            self.send_scripts(&shared, is_chosen);
        }
    }

    /// Sends scripts to the chosen members to which this driver has a lane.
    pub(super) fn send_scripts(
        &mut self,
        shared: &SharedScripts,
        is_chosen: impl Fn(MemberNumber) -> bool,
    ) {
        let Some(view) = self.lanes.view() else {
            return;
        };
        let slot = self.own_slot();
        let members = view.ring.members.iter().map(|it| it.number);
        let members =
            members.filter(|it| is_chosen(*it) && self.lanes.connection_for(*it, slot).is_some());
        for member in Vec::from_iter(members) {
            self.send_activity(member, (slot, UNAWAITED), ActivityMessage::Scripts(shared.clone()));
        }
    }
}
