//! The ring's list of retired actors, and the sets of dots that cover a prefix of it.
//!
//! Without the list, every actor ID that a node ever used would stay in every clock and context for
//! ever. The ring lists the retired actors in order, and a [`DotSet`] says `closed = n` instead of
//! naming the dots of the first n one by one. The list only grows at its end, so the first n are
//! the same in every ring that lists as many.
//!
//! A decoded set knows n, but not the list. The code that receives it must *resolve* it once, which
//! gives it the list. After that it can be used like any other set.
//!
//! Invariant: no actor is listed twice. Not here: adding actors to the list, and when a replica may
//! forget the single dots of one (`shard::actor_gc`).

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::Actor;

/// Retired actors, which never write again, in the order in which the ring listed them. Cheap to
/// clone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "Vec<Actor>", into = "Vec<Actor>")]
pub struct RetiredActors(Option<Arc<List>>);

#[derive(Debug, PartialEq, Eq, Hash)]
struct List {
    order: Vec<Actor>,
    /// The position of each actor in `order`, from 1. Sorted by actor, for binary search.
    positions: Vec<(Actor, u32)>,
}

/// An actor is listed as retired twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("actor {0} is listed as retired twice")]
pub struct ListedTwice(pub Actor);

/// Why a decoded set of dots cannot be resolved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Unresolved {
    /// The set covers more retired actors than this node's ring lists.
    #[error("it speaks of {0} retired actors, and this node's ring does not list so many yet")]
    Ahead(u32),
    /// The set names dots of an actor that its `closed` covers already.
    #[error("it names dots of {0}, of which it covers all")]
    Twice(Actor),
}

/// A type that contains sets of dots, which may have been decoded.
pub trait Resolve {
    /// Gives each of its sets the list that `closed` refers to. The value must not be used after an
    /// error.
    fn resolve(&mut self, retired: &RetiredActors) -> Result<(), Unresolved>;
}

/// For entries that carry only the dots of their values.
impl Resolve for () {
    fn resolve(&mut self, _: &RetiredActors) -> Result<(), Unresolved> {
        Ok(())
    }
}

impl<T: Resolve> Resolve for Option<T> {
    fn resolve(&mut self, retired: &RetiredActors) -> Result<(), Unresolved> {
        self.iter_mut().try_for_each(|one| one.resolve(retired))
    }
}

impl RetiredActors {
    /// The empty list.
    pub const NONE: RetiredActors = RetiredActors(None);

    /// The list of these actors, in this order.
    pub fn new(order: Vec<Actor>) -> Result<Self, ListedTwice> {
        if order.is_empty() {
            return Ok(RetiredActors::NONE);
        }
        let mut positions: Vec<(Actor, u32)> = order.iter().copied().zip(1..).collect();
        positions.sort_unstable();
        match positions.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            Some(pair) => Err(ListedTwice(pair[0].0)),
            None => Ok(RetiredActors(Some(Arc::new(List { order, positions })))),
        }
    }

    /// A copy of the list with `more` appended.
    pub fn and(&self, more: impl IntoIterator<Item = Actor>) -> Result<Self, ListedTwice> {
        RetiredActors::new(self.actors().iter().copied().chain(more).collect())
    }

    /// Whether `actors` is not empty, and follows the first `before` actors in this list.
    pub fn continues(&self, before: u32, actors: &[Actor]) -> bool {
        let rest = self.actors().get(before as usize..);
        !actors.is_empty() && rest.is_some_and(|rest| rest.starts_with(actors))
    }

    /// The actors, in order.
    pub fn actors(&self) -> &[Actor] {
        self.0.as_ref().map_or(&[], |list| &list.order)
    }

    /// The number of retired actors.
    pub fn count(&self) -> u32 {
        self.actors().len() as u32
    }

    /// Whether no actor is retired.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// An actor's position in the list, from 1.
    pub fn place(&self, actor: Actor) -> Option<u32> {
        let list = self.0.as_ref()?;
        let at = list.positions.binary_search_by_key(&actor, |(actor, _)| *actor).ok()?;
        Some(list.positions[at].1)
    }

    /// Whether an actor is in the list.
    pub fn contains(&self, actor: Actor) -> bool {
        self.place(actor).is_some()
    }
}

impl TryFrom<Vec<Actor>> for RetiredActors {
    type Error = ListedTwice;

    fn try_from(order: Vec<Actor>) -> Result<Self, ListedTwice> {
        RetiredActors::new(order)
    }
}

impl From<RetiredActors> for Vec<Actor> {
    fn from(retired: RetiredActors) -> Self {
        retired.actors().to_vec()
    }
}
