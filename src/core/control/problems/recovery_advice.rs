//! How to get back members that something waits for, or do without them: commands that work as they stand.
//!
//! Invariant: it advises nothing that was done already, and no change of the ring unless that could be decided.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::super::member_names::{command_name, name};
use crate::ring::{MemberNumber, NodeId, Ring};

/// What can be done about members that are down.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::control) struct RecoveryAdvice {
    /// Those to start again, by name. One that rejoined with a new node ID will not be that member again.
    start: Vec<String>,
    /// Those that can be removed instead, as commands name them.
    remove: Vec<String>,
    /// Whether that gives up data that only they have.
    lost: bool,
    /// A member that can replace the one that is down: its address, and the IDs of the old and the new one.
    heir: Option<Box<(SocketAddr, NodeId, NodeId)>>,
}

impl RecoveryAdvice {
    /// What to do about these members; `lost` if data that only they have is waited for, `decides` if the ring can be
    /// changed.
    pub fn of(ring: &Ring, down: &[MemberNumber], lost: bool, decides: bool) -> Self {
        let is_reborn = |number: &MemberNumber| {
            ring.member(*number).is_some_and(|member| ring.is_reborn(member))
        };
        if !decides {
            return RecoveryAdvice {
                start: sorted(down.iter().map(|it| name(ring, *it))),
                ..RecoveryAdvice::default()
            };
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

    /// For a member whose data has joined again as another member, which runs at `addr`.
    pub fn replace(old: NodeId, new: NodeId, addr: SocketAddr) -> Self {
        RecoveryAdvice { heir: Some(Box::new((addr, old, new))), ..RecoveryAdvice::default() }
    }

    /// As sentences.
    pub fn words(&self) -> String {
        if let Some((addr, old, new)) = self.heir.as_deref() {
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

/// Each once, in order, so that the same is told in the same words.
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
