//! Leaves an endpoint that is steadily slower than another one in its zone.
//!
//! Slow requests only start a *trial*, because they may wait for other nodes or for each other. In a
//! trial, the endpoint and one other node get the same heartbeats, on connections that carry nothing
//! else. So equal load, the client's own queue and its own pauses favour neither.
//!
//! Invariant: no request waits for a trial, and those in flight end on the connection that has them.
//! Not here: when a trial is due (`failover`), and the order of a key's requests (`route`).

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use ringdove_io::rt;
use ringdove_protocol::wire::{Answer, MemberInfo, Question, Response};

use super::Pool;
use crate::connection::Connection;
use crate::dial::dial;
use crate::latency::{is_slow, is_slower};

/// The interval of a trial's heartbeats, which is the shortest pause that it should notice.
const PROBE_INTERVAL: Duration = Duration::from_millis(50);
/// The most heartbeats that a node gets in one trial.
const PROBES_MAX: u32 = 160;

/// The two connections of a trial.
pub(super) struct Trial {
    /// To the node that may be slow.
    pub(super) suspect: Arc<Connection>,
    pub(super) other: Arc<Connection>,
}

impl Trial {
    /// Whether the suspect is steadily slower than the other node at its worst. `None` if a connection
    /// has failed, or the client was dropped.
    pub(super) async fn finds_slower(&self, pool: &Weak<Pool>) -> Option<bool> {
        let Trial { suspect, other } = self;
        for _ in 0..PROBES_MAX {
            suspect.probe();
            other.probe();
            rt::sleep(PROBE_INTERVAL).await;
            if pool.strong_count() == 0 || !suspect.is_usable() || !other.is_usable() {
                return None;
            }
            let now = Instant::now();
            if is_slower(suspect.steady_latency(), other.estimate(now).worst) {
                return Some(true);
            }
            // An overloaded cluster is spared the remaining heartbeats.
            let usual = other.steady_latency();
            if is_slow(usual) && !is_slower(suspect.estimate(now).worst, usual) {
                break;
            }
        }
        Some(false)
    }
}

impl Pool {
    /// Compares the endpoint with another node in the background, and moves there if that is faster.
    pub(super) fn start_trial(self: &Arc<Self>, in_use: &Arc<Connection>) {
        let pool = Arc::downgrade(self);
        let in_use = Arc::downgrade(in_use);
        let trying = async move {
            let trial = pool.upgrade()?.prepare_trial(&in_use.upgrade()?).await?;
            if trial.finds_slower(&pool).await? {
                pool.upgrade()?.leave_slow(&in_use.upgrade()?, &trial.other);
            }
            Some(())
        };
        rt::spawn(trying).detach();
    }

    /// A further connection to the same node. `None` if its endpoint now leads to another, as a load
    /// balancer's may.
    pub(super) async fn dial_again(&self, open: &Connection) -> Option<Arc<Connection>> {
        let at = open.endpoint;
        let endpoint = self.endpoints().get(at)?.clone();
        let opened = dial(&endpoint, &self.identity, self.timeouts.dial).await.ok()?;
        (opened.welcome.node == open.welcome.node).then(|| self.start(at, opened))
    }

    /// Connects to the node in use, and to another node that could take its place.
    async fn prepare_trial(self: &Arc<Self>, in_use: &Arc<Connection>) -> Option<Trial> {
        let suspect = self.dial_again(in_use).await?;
        let asking = rt::timeout(self.timeouts.dial, suspect.ask_in_background(Question::Members));
        let Response::Answer(Answer::Members(members)) = asking.await.ok()?? else { return None };
        let mut asked = vec![in_use.endpoint];
        loop {
            let other = self.spare(&asked).await?;
            if is_neighbour(&members, &other.welcome.name) {
                return Some(Trial { suspect, other });
            }
            asked.push(other.endpoint);
        }
    }

    /// Uses the connection `to` from now on, unless the client has left `slow` already. That is not
    /// abandoned, because the keys with requests in flight still need it.
    fn leave_slow(&self, slow: &Arc<Connection>, to: &Arc<Connection>) {
        let mut current = self.current();
        if current.is_in_use(slow) {
            current.failover.on_left_slow(slow.endpoint);
            current.spares.remove(to.endpoint, |spare| Arc::ptr_eq(spare, to));
            current.install(to);
        }
    }
}

/// Whether a node is another member in the zone of the one that has listed the members, is up, and
/// stays. A local request counts the replicas in the zone of its node, so the zone must not change.
fn is_neighbour(members: &[MemberInfo], name: &str) -> bool {
    let Some(own) = members.iter().find(|it| it.me) else { return false };
    let is_well = |it: &MemberInfo| it.state.starts_with('U') && !it.state.ends_with('L');
    members.iter().any(|it| it.name == name && !it.me && it.zone == own.zone && is_well(it))
}
