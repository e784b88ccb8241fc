//! Advice on how to bring back members that are down, or to do without them. Its commands run as
//! printed.
//!
//! Invariants: nothing is advised that was done already, and no ring change unless it could be
//! decided. Nobody is told to start a node that is known to run.

use std::net::SocketAddr;

use ringdove_protocol::ring::NodeId;
use ringdove_protocol::shell::Command;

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
pub(crate) struct RecoveryAdvice {
    /// The names of the members to start again.
    start: Vec<String>,
    /// The names of the members that run, but do not answer this node.
    reconnect: Vec<String>,
    /// The members that can be removed instead, as commands name them.
    remove: Vec<String>,
    /// Whether removing them gives up data that only they have.
    lost: bool,
    heir: Option<Box<Heir>>,
}

impl RecoveryAdvice {
    /// The advice to start some members, and to mend the connections to those that run.
    pub fn bring_back(start: Vec<String>, reconnect: Vec<String>) -> Self {
        RecoveryAdvice { start, reconnect, ..RecoveryAdvice::default() }
    }

    /// Adds the alternative to remove these members, which gives up their data if they are `lost`.
    pub fn or_remove(self, remove: Vec<String>, lost: bool) -> Self {
        RecoveryAdvice { remove, lost, ..self }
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
            let replace =
                Command::new("apply replace").arguments([old, new].map(NodeId::to_string));
            return format!(
                "Unless it will return, let {addr} replace it: {}. Add --lost if its disk is gone.",
                replace.in_backticks()
            );
        }
        let mut sentences = Vec::new();
        if !self.reconnect.is_empty() {
            sentences.push(format!("Mend the connection to {}.", self.reconnect.join(", ")));
        }
        if !self.start.is_empty() {
            sentences.push(format!("Start {}.", self.start.join(", ")));
        }
        sentences.extend(self.removal());
        if sentences.is_empty() {
            return "Other members take over by themselves.".to_owned();
        }
        sentences.join(" ")
    }

    /// How to do without the members, if that needs an operator.
    fn removal(&self) -> Option<String> {
        if self.remove.is_empty() {
            return None;
        }
        let leave = Command::new("apply leave").arguments(&self.remove);
        let leave = leave.flags(if self.lost { "--lost" } else { "" }).in_backticks();
        match (self.start.len(), self.lost) {
            (0, false) => None,
            (0, true) => Some(format!("If its old data is gone for good: {leave}.")),
            (1, false) => Some(format!("If it is gone for good: {leave}.")),
            (_, false) => Some(format!("If they are gone for good: {leave}.")),
            (1, true) => Some(format!("If its disk is lost: {leave} gives up data only it had.")),
            (_, true) => {
                Some(format!("If their disks are lost: {leave} gives up data only they had."))
            }
        }
    }
}

#[cfg(test)]
impl RecoveryAdvice {
    /// One member that can be started, or removed.
    pub fn sample(name: &str, lost: bool) -> Self {
        let names = vec![name.to_owned()];
        RecoveryAdvice { start: names.clone(), remove: names, lost, ..RecoveryAdvice::default() }
    }
}
