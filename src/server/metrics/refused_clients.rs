//! Counts the clients that a node refuses for lack of room, and tells the operator of them: in the
//! log, and as a notice.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ringdove_control::{CLIENTS_REFUSED, Notice, Severity};

use super::descriptors::{CLIENTS_MAX, ConnectionLimits};

/// The least time between two warnings in the log.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// For how long a node still counts as full after it last was. It has room whenever a client leaves,
/// and must not draw Sentinel clients back each time.
const FULL_HOLD: Duration = Duration::from_secs(10);
/// For how long after that `doctor` mentions the refusals.
const NOTE_HOLD: Duration = Duration::from_secs(60);

/// A node's limits on connections, and how many clients it has refused because of them.
#[derive(Debug)]
pub(in crate::server) struct Admission {
    pub(in crate::server) limits: ConnectionLimits,
    refused: AtomicU64,
}

impl Admission {
    pub(in crate::server) fn new(limits: ConnectionLimits) -> Self {
        Admission { limits, refused: AtomicU64::new(0) }
    }

    pub(in crate::server) fn count_refusal(&self) {
        self.refused.fetch_add(1, Ordering::Relaxed);
    }

    /// The clients that were refused since the node started.
    pub(in crate::server) fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }
}

/// What the operator has been told of the refusals.
#[derive(Debug, Default)]
pub(in crate::server) struct RefusalReports {
    /// The count of refusals at the last review.
    seen: u64,
    /// The count at the last warning.
    logged: u64,
    next_warning: Duration,
    /// When the node last refused a client, or was still nearly full after that.
    last_full: Option<Duration>,
}

impl RefusalReports {
    /// Logs new refusals, and returns the notice for a node that has this many clients now.
    pub(in crate::server) fn review(
        &mut self,
        admission: &Admission,
        clients: usize,
        now: Duration,
    ) -> Option<Notice> {
        let refused = admission.refused();
        let limit = admission.limits.clients;
        let remedy = remedy(limit);
        if refused > self.logged && now >= self.next_warning {
            log::warn!(
                "this node refuses new clients at its limit of {limit} connections, {} since the \
                 last warning. {remedy}",
                refused - self.logged
            );
            self.logged = refused;
            self.next_warning = now + WARNING_INTERVAL;
        }
        let was_full = self.last_full.is_some_and(|last| now < last + FULL_HOLD);
        if refused > self.seen || was_full && clients >= limit - limit / 20 {
            self.last_full = Some(now);
        }
        self.seen = refused;
        let since_full = now.saturating_sub(self.last_full?);
        let counted = format!("It has refused {refused} since it started.");
        if since_full < FULL_HOLD {
            let fact = format!("This node has reached its limit of {limit} clients. {counted}");
            let effect = "New clients must use another node, and Sentinel replies name one. \
                          Connected clients and members are served as usual.";
            return Some(
                Notice::new(CLIENTS_REFUSED, Severity::Bad, fact).effect(effect).remedy(remedy),
            );
        }
        let fact = format!("This node was recently at its limit of {limit} clients. {counted}");
        (since_full < FULL_HOLD + NOTE_HOLD)
            .then(|| Notice::new(CLIENTS_REFUSED, Severity::Note, fact).remedy(remedy))
    }
}

fn remedy(limit: usize) -> &'static str {
    if limit < CLIENTS_MAX {
        "Look for a program that leaks connections, spread the clients over more nodes, or raise \
         the node's limit on open files, or its memory if that is less than 2 GiB."
    } else {
        "Look for a program that leaks connections, or spread the clients over more nodes."
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_counts_as_full_from_a_refusal_until_it_has_had_room_for_a_while() {
        let admission =
            Admission::new(ConnectionLimits { clients: 100, handshakes: 1, observers: 1 });
        let mut reports = RefusalReports::default();
        let mut severity = |clients, seconds| {
            reports.review(&admission, clients, Duration::from_secs(seconds)).map(|it| it.severity)
        };
        assert_eq!(severity(100, 0), None);
        admission.count_refusal();
        assert_eq!(severity(100, 1), Some(Severity::Bad));
        assert_eq!(severity(99, 9), Some(Severity::Bad));
        assert_eq!(severity(50, 18), Some(Severity::Bad));
        assert_eq!(severity(50, 19), Some(Severity::Note));
        assert_eq!(severity(50, 79), None);
    }
}
