//! The faults and repairs of the demo's prompt, with the sentences that report them.
//!
//! Invariant: after every change to the network or to a node, the demo waits until the nodes
//! themselves have noticed it, so that the next command finds the cluster in the expected state.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use ringdove_protocol::wire::{Answer, Question};

use super::nodes::Nodes;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::words::list;

impl Nodes {
    /// Fails if the node does not run.
    pub(super) fn check_runs(&self, at: usize) -> Result<(), CliError> {
        let name = self.name(at);
        if self.runs(at) {
            return Ok(());
        }
        let running = self.all().find(|other| self.runs(*other));
        let other = running.map_or_else(String::new, |other| format!("\nuse {}", self.name(other)));
        Err(CliError::new(
            Exit::Unreachable,
            format!("{name} is not running, and commands go to it"),
            "nothing was sent",
            format!("restart {name}{other}"),
        ))
    }

    fn named(&self, members: &[usize]) -> String {
        list(&members.iter().map(|at| self.name(*at)).collect::<Vec<_>>())
    }

    /// The nodes' states, and which of them can reach each other.
    pub(super) fn shown(&self, current: usize) -> String {
        let mut text = String::new();
        for at in self.all() {
            let runs = if self.runs(at) { "running" } else { "killed" };
            let mark = if at == current { "  <- commands go here" } else { "" };
            text.push_str(&format!("{}  {}  {runs}{mark}\n", self.name(at), self.addr(at)));
        }
        if self.groups.len() > 1 {
            let groups: Vec<String> = self.groups.iter().map(|group| self.named(group)).collect();
            text.push_str(&format!("split: {}\n", groups.join(" | ")));
        } else {
            text.push_str("the network is not split\n");
        }
        text
    }

    /// Splits the nodes into groups. Nodes that are not named form one more.
    pub(super) fn split(&mut self, names: &[Vec<String>]) -> Result<String, CliError> {
        let mut groups: Vec<Vec<usize>> = Vec::new();
        let mut left: BTreeSet<usize> = self.all().collect();
        for names in names {
            let mut group = Vec::new();
            for name in names {
                let at = self.find(name)?;
                if !left.remove(&at) {
                    let what = format!("{name} is in two groups");
                    return Err(CliError::usage(what, "name each node once: split a,b | c,d,e"));
                }
                group.push(at);
            }
            groups.push(group);
        }
        if !left.is_empty() {
            groups.push(left.into_iter().collect());
        }
        if groups.len() < 2 {
            return Err(CliError::usage(
                "these nodes form one group, so nothing would be split",
                "split a,b | c,d,e",
            ));
        }
        self.links().heal();
        let addrs: Vec<Vec<SocketAddr>> =
            groups.iter().map(|group| group.iter().map(|at| self.addr(*at)).collect()).collect();
        let addrs: Vec<&[SocketAddr]> = addrs.iter().map(Vec::as_slice).collect();
        self.links().split(&addrs);
        self.groups = groups;
        self.wait("each side noticed the split", || self.has_converged())?;
        let groups: Vec<String> = self.groups.iter().map(|group| self.named(group)).collect();
        Ok(format!("split: {}. Each side has noticed, and goes on alone.\n", groups.join(" | ")))
    }

    /// Reconnects all groups. If all members run, also waits until hinted handoff is complete.
    pub(super) fn heal(&mut self) -> Result<String, CliError> {
        self.links().heal();
        self.groups = vec![self.all().collect()];
        self.wait("all nodes reached each other", || self.has_converged())?;
        let members = self.members();
        if !members.iter().all(|at| self.runs(*at)) {
            return Ok("healed: all running nodes reach each other.\n".to_owned());
        }
        let one = members.first().copied().unwrap_or_default();
        self.wait("all hints were delivered", || self.hints(one) == Some(0))?;
        Ok("healed: all nodes reach each other, and all hints are delivered.\n".to_owned())
    }

    /// Kills a node, and waits until the others have noticed.
    pub(super) fn kill_and_wait(&mut self, name: &str) -> Result<String, CliError> {
        self.kill(self.find(name)?)?;
        self.wait("the other nodes noticed", || self.has_converged())?;
        Ok(format!("{name} is killed, and the other nodes have noticed. Its disk is unchanged.\n"))
    }

    /// Restarts a node, and waits until the others have noticed.
    pub(super) fn restart_and_wait(&mut self, name: &str) -> Result<String, CliError> {
        self.restart(self.find(name)?)?;
        self.wait("all nodes reached each other", || self.has_converged())?;
        Ok(format!("{name} is back, with the data on its disk.\n"))
    }

    /// The number of pending hints in the whole cluster, according to node `at`. `None` if some
    /// members did not answer.
    fn hints(&self, at: usize) -> Option<u64> {
        match self.ask(at, Question::Status)? {
            Answer::Status(status) if status.missing.is_empty() => Some(status.hints_pending),
            _ => None,
        }
    }
}
