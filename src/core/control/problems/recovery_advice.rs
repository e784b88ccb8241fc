//! Advice on how to bring back members that are down, or to do without them. Its commands run as
//! printed.
//!
//! Invariant: nothing is advised that was done already, and no ring change unless it could be
//! decided.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use ringdove_protocol::ring::{MemberNumber, NodeId, Ring};

use crate::control::ring_analysis::member_names::{command_name, name};

/// A member that can replace the one that is down.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Heir {
    addr: SocketAddr,
    /// The ID of the member that is down.
    old: NodeId,
    new: NodeId,
}

/// What can be done about members that are down.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::control) struct RecoveryAdvice {
    /// The names of the members to start again. A member that has rejoined with a new node ID
    /// cannot be started.
    start: Vec<String>,
    /// The members that can be removed instead, as commands name them.
    remove: Vec<String>,
    /// Whether removing them gives up data that only they have.
    lost: bool,
    heir: Option<Box<Heir>>,
}

impl RecoveryAdvice {
    /// The advice for these down members. `lost` says that data that only they have is waited for,
    /// and `decides` that the ring can be changed.
    pub fn of(ring: &Ring, down: &[MemberNumber], lost: bool, decides: bool) -> Self {
        let is_reborn = |number: &MemberNumber| {
            ring.member(*number).is_some_and(|member| ring.is_reborn(member))
        };
        if !decides {
            return RecoveryAdvice::start(ring, down);
        }
        let done = |number: &MemberNumber| {
            let leaves = ring.member(*number).is_none_or(|member| member.leaving);
            if lost { ring.lost.contains(number) } else { leaves }
        };
        let back = down.iter().filter(|number| !is_reborn(number));
        let others = down.iter().filter(|number| !done(number));
        RecoveryAdvice {
            start: sorted(back.map(|number| name(ring, *number))),
            remove: sorted(others.map(|number| command_name(ring, *number))),
            lost,
            heir: None,
        }
    }

    /// The advice to start these members, without an alternative.
    pub fn start(ring: &Ring, down: &[MemberNumber]) -> Self {
        let start = sorted(down.iter().map(|it| name(ring, *it)));
        RecoveryAdvice { start, ..RecoveryAdvice::default() }
    }

    /// The advice for a member whose data has joined again as another member, which runs at `addr`.
    pub fn replace(old: NodeId, new: NodeId, addr: SocketAddr) -> Self {
        RecoveryAdvice {
            heir: Some(Box::new(Heir { addr, old, new })),
            ..RecoveryAdvice::default()
        }
    }

    /// The advice as sentences.
    pub fn words(&self) -> String {
        if let Some(Heir { addr, old, new }) = self.heir.as_deref() {
            return format!(
                "Unless it will return, let {addr} replace it: `ringdove apply replace {old} {new}`. Add --lost if its disk is gone."
            );
        }
        let (start, remove) = (self.start.join(", "), self.remove.join(" "));
        let (its, it_is, it) = match self.start.len() {
            0 | 1 => ("its disk is", "it is", "it"),
            _ => ("their disks are", "they are", "they"),
        };
        match (self.start.is_empty(), self.remove.is_empty(), self.lost) {
            (true, true, _) | (true, false, false) => {
                "Other members take over by themselves.".to_owned()
            }
            (true, false, true) => {
                format!("If its old data is gone for good: `ringdove apply leave {remove} --lost`.")
            }
            (false, true, _) => format!("Start {start}."),
            (false, false, false) => {
                format!("Start {start}. If {it_is} gone for good: `ringdove apply leave {remove}`.")
            }
            (false, false, true) => format!(
                "Start {start}. If {its} lost: `ringdove apply leave {remove} --lost` gives up data only {it} had."
            ),
        }
    }
}

/// Sorts and deduplicates names, so that equal advice has equal text.
fn sorted(names: impl Iterator<Item = String>) -> Vec<String> {
    names.collect::<BTreeSet<_>>().into_iter().collect()
}

#[cfg(test)]
impl RecoveryAdvice {
    /// One member that can be started, or removed.
    pub fn sample(name: &str, lost: bool) -> Self {
        let names = vec![name.to_owned()];
        RecoveryAdvice { start: names.clone(), remove: names, lost, heir: None }
    }
}
