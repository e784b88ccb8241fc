//! Decides from the kernel's reports which clients have stopped answering, which have vanished, and which
//! only wait for a congested network.
//!
//! Keepalive ends only an idle connection, and `TCP_USER_TIMEOUT` also ends that of a live client which
//! does not read. Such a client answers the kernel's window probes, but those become as rare as one in
//! two minutes. So the time counts from the first packet without an answer, and not from the last answer.

use std::collections::BTreeMap;
use std::os::fd::AsFd;
use std::time::Duration;

use super::sock_diag::{SocketId, SocketReport};

/// A client has vanished when it has answered nothing for this long. Retransmissions double their
/// distance, so one of them reaches a client within this time after an outage of half of it.
const VANISHED_AFTER: Duration = Duration::from_secs(31);
/// A single packet may have been lost, or its answer may be on its way.
const UNANSWERED_MIN: u8 = 2;

/// A client behind a congested link has acknowledged something within this time.
const CONGESTED_SILENCE_MAX: Duration = Duration::from_secs(3);

/// What is known of a client that does not answer, or makes little progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::server) enum Verdict {
    /// It reads all that arrives. Its lack of progress may be the fault of the node's own link.
    Congested,
    /// It may still come back, but is the first to be disconnected if memory is short.
    Unresponsive,
    /// It must be disconnected.
    Vanished,
}

/// The connections about which there is a verdict.
pub(in crate::server) type Verdicts = BTreeMap<SocketId, Verdict>;

/// For each connection that owes an answer, when that was first seen.
#[derive(Debug, Default)]
pub(in crate::server) struct Silences(BTreeMap<SocketId, Duration>);

impl Silences {
    /// Takes the reports on all connections, and judges those that do not answer.
    pub(in crate::server) fn review(
        &mut self,
        reports: &[SocketReport],
        now: Duration,
    ) -> Verdicts {
        let before = std::mem::take(&mut self.0);
        let mut verdicts = Verdicts::new();
        for report in reports {
            if report.waits_for_network && report.silence < CONGESTED_SILENCE_MAX {
                verdicts.insert(report.id, Verdict::Congested);
            }
            // The count starts again when data follows keepalive probes, so only an answer ends a silence.
            let earlier = before.get(&report.id).filter(|since| report.silence + **since >= now);
            let Some(since) = earlier.copied().or((report.unanswered > 0).then_some(now)) else {
                continue;
            };
            self.0.insert(report.id, since);
            let is_repeated = report.unanswered >= UNANSWERED_MIN;
            if is_repeated && now >= since + VANISHED_AFTER {
                verdicts.insert(report.id, Verdict::Vanished);
            } else if is_repeated || earlier.is_some() {
                verdicts.entry(report.id).or_insert(Verdict::Unresponsive);
            }
        }
        verdicts
    }
}

/// Makes the kernel drop a socket's unsent bytes when it is closed. It would otherwise keep them, and
/// retransmit them for minutes.
pub(in crate::server) fn discard_unsent(socket: impl AsFd) {
    if let Err(error) = rustix::net::sockopt::set_socket_linger(socket, Some(Duration::ZERO)) {
        log::debug!("a connection is closed without a reset: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The last verdict on a connection, after reports of the time, the count and the silence.
    fn verdict(reports: &[(u64, u8, u64)]) -> Option<Verdict> {
        let mut silences = Silences::default();
        let id = SocketId(1);
        let verdicts = reports.iter().map(|&(now, unanswered, silence)| {
            let silence = Duration::from_secs(silence);
            let report = SocketReport { id, unanswered, silence, waits_for_network: false };
            silences.review(&[report], Duration::from_secs(now))
        });
        Vec::from_iter(verdicts).pop()?.remove(&id)
    }

    #[test]
    fn a_client_vanishes_half_a_minute_after_the_first_packet_without_an_answer() {
        assert_eq!(verdict(&[(100, 2, 9), (130, 7, 39)]), Some(Verdict::Unresponsive));
        assert_eq!(verdict(&[(100, 2, 9), (131, 7, 40)]), Some(Verdict::Vanished));
        let data_after_keepalive = [(100, 1, 10), (115, 0, 25), (131, 6, 41)];
        assert_eq!(verdict(&data_after_keepalive), Some(Verdict::Vanished));
    }

    #[test]
    fn a_client_behind_a_congested_link_is_not_blamed_while_it_acknowledges() {
        let id = SocketId(1);
        let verdict = |silence| {
            let silence = Duration::from_secs(silence);
            let report = SocketReport { id, unanswered: 2, silence, waits_for_network: true };
            Silences::default().review(&[report], Duration::from_secs(100)).remove(&id)
        };
        assert_eq!([1, 4].map(verdict), [Some(Verdict::Congested), Some(Verdict::Unresponsive)]);
    }

    #[test]
    fn a_client_that_answers_stays() {
        assert_eq!(verdict(&[(200, 0, 60), (250, 0, 110)]), None, "it does not read");
        assert_eq!(verdict(&[(200, 1, 110)]), None, "a probe is on its way");
        let lost_probe = [(200, 1, 110), (300, 1, 210)];
        assert_eq!(verdict(&lost_probe), Some(Verdict::Unresponsive));
        assert_eq!(verdict(&[(100, 2, 1), (115, 0, 0)]), None, "an outage has ended");
        let two_outages = [(100, 2, 1), (120, 3, 2), (140, 6, 22)];
        assert_eq!(verdict(&two_outages), Some(Verdict::Unresponsive));
    }
}
