//! Keeps the members that a client can fail over to up to date.
//!
//! A node is asked for the members when the client has opened, and again whenever the client has moved
//! to another node or a reply has named a newer ring. An idle client reconnects by itself, or it would
//! know none of the members by the time of its next request.
//!
//! Invariant: a member is dialled only if the cluster's ID is known, so that its address cannot lead to
//! another cluster. Not here: which members are kept (`endpoints`).

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use rand::seq::SliceRandom;
use ringdove_io::rt;
use ringdove_protocol::wire::{Answer, FailureReason, Question, Response};

use super::Pool;
use crate::connection::Connection;

/// The interval at which the task looks whether the members may have changed.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The longest that it waits after attempts that have failed.
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// The least time between two questions to one node, because a rebalancing has many rings.
const ASK_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// The longest such time. A member can change its address without a new ring.
const ASK_INTERVAL_MAX: Duration = Duration::from_secs(300);
/// The same while the client knows no second node, and so sends no heartbeats that would show a new ring.
const ASK_INTERVAL_ALONE: Duration = Duration::from_secs(30);

/// The last answer.
struct Learnt {
    from: Weak<Connection>,
    /// The newest epoch that the node had named before it was asked.
    epoch: u32,
    at: Instant,
}

impl Pool {
    /// Learns the members, and follows them from now on. If the node does not answer soon, this
    /// returns without them.
    pub(crate) async fn follow_members(self: &Arc<Self>) {
        if self.follows_members.swap(true, Ordering::Relaxed) {
            return;
        }
        let first = rt::timeout(self.timeouts.failover, self.learn_members()).await;
        rt::spawn(follow(Arc::downgrade(self), first.ok().flatten())).detach();
    }

    /// Asks the node in use for the members.
    async fn learn_members(self: &Arc<Self>) -> Option<Learnt> {
        let connection = self.connection().await.ok()?;
        self.identity.cluster.get()?;
        let epoch = connection.epoch();
        match connection.ask_in_background(Question::Members).await? {
            Response::Answer(Answer::Members(mut members))
                if members.iter().any(|it| it.number > 0) =>
            {
                members.shuffle(&mut rand::rng());
                self.endpoints().choose(&members, connection.endpoint);
                Some(Learnt { from: Arc::downgrade(&connection), epoch, at: Instant::now() })
            }
            Response::Failure(FailureReason::Forbidden(_) | FailureReason::QueueFull) => None,
            // A node that has left its cluster may go on running. It lists only itself, without a number.
            _ => {
                if self.knows_members() {
                    self.abandon(&connection);
                }
                None
            }
        }
    }

    fn knows_members(&self) -> bool {
        let endpoints = self.endpoints();
        endpoints.len() > endpoints.given().len()
    }

    /// Whether the members should be asked for now.
    fn is_due(&self, learnt: Option<&Learnt>) -> bool {
        let Some(connection) = self.usable_connection() else { return self.knows_members() };
        let Some(learnt) = learnt.filter(|it| it.from.as_ptr() == Arc::as_ptr(&connection)) else {
            return true;
        };
        let interval = if connection.epoch() > learnt.epoch {
            ASK_INTERVAL_MIN
        } else if self.len() > 1 {
            ASK_INTERVAL_MAX
        } else {
            ASK_INTERVAL_ALONE
        };
        learnt.at.elapsed() >= interval
    }
}

/// The task, which ends when the client is dropped.
async fn follow(pool: Weak<Pool>, mut learnt: Option<Learnt>) {
    let mut pause = LOOK_INTERVAL;
    loop {
        rt::sleep(pause).await;
        let Some(pool) = pool.upgrade() else { return };
        // The connection may be from the time when the client had no other node to go to.
        pool.usable_connection().inspect(|connection| pool.start_heartbeats(connection));
        if pool.is_due(learnt.as_ref()) {
            learnt = rt::timeout(pool.timeouts.dial * 2, pool.learn_members()).await.ok().flatten();
            pause = if learnt.is_some() { LOOK_INTERVAL } else { BACKOFF_MAX.min(pause * 2) };
        }
    }
}
