//! A node's interpreter, and the scripts that its clients can name by their digests.
//!
//! Invariant: every cached script compiles, and the cache is bounded. Only the node that a client
//! talks to needs a script, because requests carry the source.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use foldhash::HashMap;

use super::interpreter::Interpreter;
use super::reply::Reply;
use crate::wire::{SCRIPT_BYTES_MAX, ScriptBudget, ScriptFailure, ScriptShare};

/// The most scripts in the cache. A further one replaces the least recently used.
const SCRIPTS_MAX: usize = 1_024;

/// The scripts of one node.
#[derive(Debug)]
pub struct Scripts {
    pub(super) interpreter: Box<dyn Interpreter>,
    cache: Mutex<Cache>,
    /// The time that compiling takes on the threads of the clients.
    share: Mutex<ScriptShare>,
}

#[derive(Debug, Default)]
struct Cache {
    /// Each source by its digest, with the number of its last use.
    sources: HashMap<String, (Bytes, u64)>,
    uses: u64,
}

impl Scripts {
    /// An empty cache.
    pub fn new(interpreter: impl Interpreter + 'static) -> Self {
        Scripts {
            interpreter: Box::new(interpreter),
            cache: Mutex::default(),
            share: Mutex::default(),
        }
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The source with this digest, in either case.
    pub(super) fn get(&self, digest: &[u8]) -> Option<Bytes> {
        let digest = std::str::from_utf8(digest).ok().filter(|it| it.len() == 40)?;
        let Cache { sources, uses } = &mut *self.cache();
        let (source, used) = sources.get_mut(&digest.to_ascii_lowercase())?;
        *uses += 1;
        *used = *uses;
        Some(source.clone())
    }

    /// Adds a script if it compiles, and returns its digest.
    pub(super) fn load(&self, source: &[u8], now_ms: u64) -> Result<String, Reply> {
        if source.len() > SCRIPT_BYTES_MAX {
            return Err(Reply::error(ScriptFailure::Source));
        }
        let digest = self.interpreter.digest(source);
        if self.get(digest.as_bytes()).is_some() {
            return Ok(digest);
        }
        self.check(source, now_ms)?;
        let Cache { sources, uses } = &mut *self.cache();
        if sources.len() >= SCRIPTS_MAX
            && let Some(oldest) = sources.values().map(|(_, used)| *used).min()
        {
            sources.retain(|_, (_, used)| *used != oldest);
        }
        *uses += 1;
        sources.insert(digest.clone(), (Bytes::copy_from_slice(source), *uses));
        Ok(digest)
    }

    /// Compiles a source within the limits that running it has.
    fn check(&self, source: &[u8], now_ms: u64) -> Result<(), Reply> {
        let share = || self.share.lock().unwrap_or_else(PoisonError::into_inner);
        let limit = share().limit(Duration::from_millis(now_ms));
        let time = limit.unwrap_or(ScriptBudget::FULL.time);
        let mut budget = ScriptBudget { time, ..ScriptBudget::FULL };
        let checked = self.interpreter.check(source, &mut budget);
        share().record(time - budget.time);
        match checked {
            Ok(None) => Ok(()),
            Ok(Some(invalid)) => Err(Reply::Error(invalid)),
            Err(ScriptFailure::Time) if limit.is_some() => {
                Err(Reply::Error(format!("TRYAGAIN {}; try again later", ScriptFailure::Busy)))
            }
            Err(failure) => Err(Reply::error(format!("{failure} to compile; simplify it"))),
        }
    }

    /// Removes all scripts.
    pub(super) fn flush(&self) {
        *self.cache() = Cache::default();
    }
}
