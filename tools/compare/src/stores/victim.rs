//! What a store tells the measurement of pauses: which of its nodes to pause, and how to reach it meanwhile.

use std::sync::Arc;

use crate::Fallible;
use crate::load::Work;

/// A connection that makes one request for the key with this number, and waits for its success.
pub type Caller = Box<dyn FnMut(&Work<'_>, u32) -> Fallible<()>>;

/// A way to reach a store.
#[derive(Clone)]
pub struct Front {
    /// The name in the table.
    pub name: &'static str,
    pub dial: Arc<dyn Fn() -> Fallible<Caller> + Send + Sync>,
}

/// A node that is paused, and the fronts that are measured meanwhile. They are at another node, unless
/// all clients must use that one.
pub struct Victim {
    /// Its role in the table.
    pub role: &'static str,
    /// Its position among the store's processes.
    pub server: usize,
    pub fronts: Vec<Front>,
}
