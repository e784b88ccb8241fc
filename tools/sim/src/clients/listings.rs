//! The client that lists keys a page at a time, and exports them by reading each one.
//!
//! Invariant: it has one page in flight, and asks any node for the next. As in the real driver, the
//! question goes to all shards of that node, and their parts are merged.
//!
//! Not here: the promises (`checkers::listings`).

use std::time::Duration;

use ringdove_core::shard::{Origin, merge_pages, merge_sorted_pages};
use ringdove_protocol::key::DEFAULT_BUCKET;
use ringdove_protocol::ring::{Epoch, Slot, Token};
use ringdove_protocol::wire::{
    ClusterAnswer, Frame, KeyBounds, KeyPage, KeyQuery, Request, Response, TypedKeyPage,
};

use crate::checkers::listings::Page;
use crate::cluster::Cluster;
use crate::event_queue::SimEvent;
use crate::random::SimRng;

/// The driver in the origin of a request for a page.
pub(crate) const DRIVER: u16 = 4;
/// How long the client waits for a page. Both of its attempts may use a question's whole timeout.
pub(crate) const PATIENCE: Duration = Duration::from_secs(6);
/// The pause before the client tries another node.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How many slots before that of the keys a partial listing begins, at most.
const SLOTS_BEFORE_MAX: u64 = 4;

/// A listing that has begun.
#[derive(Debug)]
struct Listing {
    /// The request for its next page.
    query: KeyQuery,
    /// The range of a listing in byte order.
    bounds: Option<KeyBounds>,
    is_export: bool,
}

/// A page whose parts are being collected.
#[derive(Debug)]
struct Asked {
    node: usize,
    invoked: Duration,
    parts: Vec<TypedKeyPage>,
}

/// The client, and all pages that it has got.
#[derive(Debug)]
pub(crate) struct Lister {
    rng: SimRng,
    /// How many listings are yet to begin.
    left: usize,
    /// Counts the requests and pauses, so that a late event is recognised.
    turn: u64,
    listing: Option<Listing>,
    asked: Option<Asked>,
    pub(crate) pages: Vec<Page>,
}

/// Whether listings in token order go through the whole ring, and not only the slots of the keys.
fn is_whole(cluster: &Cluster) -> bool {
    cluster.mix.lists.as_ref().is_some_and(|it| it.is_whole)
}

impl Lister {
    /// The client of this seed. It does nothing unless the mix has listings.
    pub(crate) fn new(seed: u64, cluster: &Cluster) -> Self {
        Lister {
            rng: SimRng::new(seed, "listings"),
            left: cluster.mix.lists.as_ref().map_or(0, |it| it.listings),
            turn: 0,
            listing: None,
            asked: None,
            pages: Vec::new(),
        }
    }

    /// Whether no listing is in progress.
    pub(crate) fn is_idle(&self) -> bool {
        self.listing.is_none()
    }

    /// Schedules the next listing.
    pub(crate) fn think(&mut self, cluster: &mut Cluster) {
        self.listing = None;
        if let Some(mix) = &cluster.mix.lists {
            let wait = self.rng.around(mix.think);
            self.pause(cluster, wait);
        }
    }

    fn pause(&mut self, cluster: &mut Cluster, wait: Duration) {
        self.turn += 1;
        self.asked = None;
        cluster.schedule_in(wait, SimEvent::List { turn: self.turn });
    }

    /// Asks for the next page, after a pause or in place of one without an answer.
    pub(crate) fn act(&mut self, cluster: &mut Cluster, turn: u64) {
        if turn != self.turn {
            return;
        }
        if self.listing.is_none() {
            if cluster.healed || self.left == 0 {
                return;
            }
            self.left -= 1;
            self.listing = Some(self.draw_listing(cluster));
        }
        self.ask(cluster);
    }

    /// Begins a listing of all keys, in a cluster that has converged.
    pub(crate) fn begin_final(&mut self, cluster: &mut Cluster) {
        let Listing { query, bounds, .. } = self.draw_listing(cluster);
        // A node whose index is still in memory cannot list names, and would be missing.
        let may_sort = cluster.mix.index.is_some();
        let bounds = bounds.filter(|_| may_sort).map(|_| KeyBounds::default());
        let needs_cursor = bounds.is_none() && query.after.is_empty() && !is_whole(cluster);
        let first = cluster.calls.keys[0].at.slot.first_token();
        let after = if needs_cursor { first.0.to_string() } else { query.after };
        let query = KeyQuery { prefix: Vec::new(), after, ..query };
        self.listing = Some(Listing { query, bounds, is_export: false });
        self.ask(cluster);
    }

    fn draw_listing(&mut self, cluster: &Cluster) -> Listing {
        let mix = cluster.mix.lists.as_ref().expect("the run has listings");
        let keys = &cluster.calls.keys;
        let key = &keys[self.rng.index(keys.len())].at;
        let before = self.rng.range(0, SLOTS_BEFORE_MAX) as u16;
        let first = Slot::new(key.slot.number().saturating_sub(before)).expect("a lower slot");
        let query = KeyQuery {
            bucket: self.rng.chance(0.6).then(|| DEFAULT_BUCKET.to_owned()),
            // With a prefix, a replica that lacks one key leaves the slot out of a sparse list.
            prefix: if self.rng.chance(0.4) { key.name.clone().into_bytes() } else { Vec::new() },
            after: if mix.is_whole { String::new() } else { first.first_token().0.to_string() },
            limit: if mix.is_whole { 100 } else { self.rng.pick(&[1, 2, 100]) },
            for_deletion: false,
            patience_ms: 0,
        };
        let is_export = self.rng.chance(mix.exports);
        // Byte order needs an index with files.
        let is_sorted = cluster.mix.index.is_some();
        if !is_sorted || self.rng.chance(0.3) {
            return Listing { query, bounds: None, is_export };
        }
        let mut bound = || match self.rng.chance(0.3) {
            true => keys[self.rng.index(keys.len())].at.name.clone(),
            false => String::new(),
        };
        let bounds = Some(KeyBounds::new(bound(), bound()));
        Listing { query: KeyQuery { after: String::new(), ..query }, bounds, is_export }
    }

    fn ask(&mut self, cluster: &mut Cluster) {
        let node = self.rng.index(cluster.nodes.len());
        let Some(process) = &cluster.nodes[node].process else {
            return self.pause(cluster, RETRY_PAUSE);
        };
        let start = process.start;
        self.pause(cluster, PATIENCE);
        self.asked = Some(Asked { node, invoked: cluster.now, parts: Vec::new() });
        let Listing { query, bounds, .. } = self.listing.as_ref().expect("a listing has begun");
        cluster
            .trace
            .line(cluster.now, || format!("invoke {query:?} in {bounds:?} at n{}", node + 1));
        let origin = Origin { driver: DRIVER, connection: 0, request: self.turn };
        let message = match bounds {
            Some(_) => query.clone().into_request(bounds.clone()),
            None => Request::Question(query.clone().into()),
        };
        let frame = Frame {
            slot: Slot::FIRST,
            epoch: Epoch(1),
            request: self.turn,
            token: Token(0),
            message,
        };
        if let Some(frame) = cluster.round_trip(&frame) {
            let wait = self.rng.micros(50, 2_000);
            cluster.schedule_in(wait, SimEvent::Request { node, start, origin, frame });
        }
    }

    /// Breaks the client's connection to a node.
    pub(crate) fn lose(&mut self, cluster: &mut Cluster, node: usize) {
        if self.asked.as_ref().is_some_and(|it| it.node == node) {
            self.pause(cluster, RETRY_PAUSE);
        }
    }

    /// Handles a shard's part of a page. Returns the page if it is complete and part of an export.
    pub(crate) fn hear(
        &mut self,
        cluster: &mut Cluster,
        origin: Origin,
        response: Response,
    ) -> Option<&Page> {
        let asked = self.asked.as_mut().filter(|_| origin.request == self.turn)?;
        match response {
            Response::ClusterAnswer(ClusterAnswer::Keys(part)) => asked.parts.push(part),
            Response::Failure(reason) if reason.code().is_retryable() => {
                self.pause(cluster, RETRY_PAUSE);
                return None;
            }
            other => cluster.violate("refusal", format!("a listing gets {other:?}")),
        }
        let shards = usize::from(cluster.mix.shards[asked.node]);
        let Asked { node, invoked, parts } = self.asked.take_if(|it| it.parts.len() == shards)?;
        let Listing { query, bounds, is_export } = self.listing.take()?;
        let merge = if bounds.is_some() { merge_sorted_pages } else { merge_pages };
        let answer = merge(parts, query.limit);
        let page = Page {
            query: query.clone(),
            bounds: bounds.clone(),
            node,
            invoked,
            ended: cluster.now,
            answer,
        };
        cluster.trace.line(cluster.now, || format!("ended {page}"));
        let next = &page.answer.next;
        let is_past_keys =
            KeyPage::first_token(next).is_some_and(|it| it.slot() > cluster.calls.keys[0].at.slot);
        if next.is_empty() || is_past_keys && !is_whole(cluster) {
            self.think(cluster);
        } else {
            let query = KeyQuery { after: next.clone(), ..query };
            self.listing = Some(Listing { query, bounds, is_export });
            self.pause(cluster, Duration::ZERO);
        }
        self.pages.push(page);
        self.pages.last().filter(|_| is_export)
    }
}
