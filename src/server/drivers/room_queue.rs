//! Lets a driver's clients queue for room in the node's client buffers, and go on once they have it.
//!
//! Invariant: room that a client has waited for is used or released in the step that collects it.
//! Not here: what needs room (`uploads.rs`, `large_replies.rs`), and who loses it (`eviction.rs`).

use std::sync::Arc;
use std::task::{Wake, Waker};

use super::driver::Driver;
use crate::server::queues::inbox::{Completion, Mailbox};

/// What a client does if there is no room.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IfFull {
    /// It asks again when one of its own requests or replies has released memory.
    AskLater,
    /// It joins the node's queue.
    Queue,
}

/// Tells a driver that one of its clients has been granted room.
struct RoomWaker {
    driver: Mailbox,
    connection: u64,
}

impl Wake for RoomWaker {
    fn wake(self: Arc<Self>) {
        self.driver.complete(Completion::Room(self.connection));
    }
}

impl Driver {
    /// Raises a client's claim to its usage, in which the caller has included what it wants to
    /// reserve. Returns whether there is room; otherwise the caller takes that out again.
    pub(super) fn cover_usage(&mut self, at: usize, if_full: IfFull) -> bool {
        let id = self.sockets.connections.id(at);
        let Some(connection) = self.sockets.connections.get_mut(at) else { return false };
        let variable = connection.usage().variable;
        let Some(room) = &mut connection.room else { return false };
        let driver = &self.context.drivers[usize::from(self.context.number)];
        let waker = || Waker::from(Arc::new(RoomWaker { driver: driver.clone(), connection: id }));
        match if_full {
            IfFull::AskLater => room.claim.try_grow(variable),
            IfFull::Queue => room.claim.grow_or_wait(variable, waker),
        }
    }

    /// Lets a client go on with the room that it has waited for.
    pub(super) fn on_room(&mut self, connection: u64) {
        let Some(at) = self.sockets.connections.index_of(connection) else { return };
        self.refuse_late_writes(at);
        let room = self.sockets.connections.get_mut(at).and_then(|it| it.room.as_mut());
        let Some(room) = room else { return };
        room.claim.collect();
        // Replies come first, because they release memory and an upload may depend on them.
        let has_waiting_upload = std::mem::take(&mut room.has_waiting_upload);
        let repeats = self.reserve_postponed_replies(at);
        if has_waiting_upload {
            self.read_limit(at);
            self.sockets.schedule_read(at);
        }
        self.sockets.account_memory(at);
        self.repeat_requests(at, repeats);
    }
}
