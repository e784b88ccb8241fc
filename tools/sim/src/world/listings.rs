//! Connects the listing client with the nodes and with the readers of an export, and compares the
//! last listing with the final reads.
//!
//! Not here: the promises of each page (`checkers::listings`).

use ringdove_core::shard::Origin;
use ringdove_protocol::wire::{Frame, Response};

use crate::calls::Call;
use crate::clients::listings::PATIENCE;
use crate::world::World;

/// How many pages of the last listing may time out.
const TIMEOUTS_MAX: u32 = 10;

impl World {
    /// Delivers a shard's part of a page, and reads the keys of a page that is exported.
    pub(super) fn answer_lister(&mut self, origin: Origin, frame: &Frame<Response>) {
        let cluster = &mut self.cluster;
        let Some(frame) = cluster.round_trip(frame) else { return };
        let Some(page) = self.lister.hear(cluster, origin, frame.message) else { return };
        for key in 0..cluster.calls.keys.len() {
            if page.has(&cluster.calls.keys[key].at) && !cluster.healed {
                self.callers.export(cluster, key, page.node);
            }
        }
    }

    /// Lists the keys of a cluster that has converged. Returns the index of the first page.
    pub(super) fn list_everything(&mut self) -> usize {
        let first = self.lister.pages.len();
        if self.cluster.mix.lists.is_some() {
            self.lister.begin_final(&mut self.cluster);
            self.run_until(self.cluster.now + PATIENCE * TIMEOUTS_MAX, |it| it.lister.is_idle());
            let is_stuck = !self.lister.is_idle();
            self.report("list", is_stuck.then(|| "the last listing does not end".to_owned()));
        }
        first
    }

    /// Checks that the pages from `first` on have exactly the keys in which the final reads have
    /// found something.
    pub(super) fn check_last_listing(&mut self, first: usize) {
        let pages = &self.lister.pages[first..];
        if pages.is_empty() {
            return;
        }
        let calls = &self.cluster.calls;
        let differs = calls.keys.iter().enumerate().find_map(|(index, key)| {
            let is_final = |it: &&Call| it.key == index && it.session.is_none() && it.saw.is_some();
            let read = calls.all.iter().find(is_final)?;
            let exists = read.saw.as_ref().is_some_and(|it| !it.is_empty());
            let verb = if exists { "lacks" } else { "has" };
            (exists != pages.iter().any(|page| page.has(&key.at)))
                .then(|| format!("the last listing {verb} {}, unlike {read}", key.at.name))
        });
        let incomplete = pages.iter().find(|it| !it.answer.missing.is_empty());
        let incomplete = incomplete.map(|page| format!("{page} is incomplete without a fault"));
        self.report("list", incomplete.or(differs));
    }
}
